//! A log's use of the journal: which batches it stages, and how far commits have made it durable.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::{Offset, PartitionKey};
use tracing::debug;

use super::backlog::Backlog;
use super::format::{Location, header_crc};
use super::{Commit, Journal};
use crate::log::Log;

/// The journaled batches of one log.
pub(crate) struct JournaledBatches {
    journal: Arc<Journal>,
    /// The name of the log's directory.
    name: Arc<str>,
    key: PartitionKey,
    /// The location of a batch that directly follows the last appended one, or `None` if it is unknown.
    next_location: Option<Location>,
    /// The offset below which every record is flushed or in a completed commit. The synced offset can be higher.
    committed_offset: Offset,
    /// The offsets of the journaled batches that do not count as durable yet, in order, with their commits.
    pending: VecDeque<(Range<Offset>, Arc<Commit>)>,
    backlog: Backlog,
}

impl Log {
    /// Makes the log use `journal` while [`crate::LogOptions::uses_journal`] is set. Call this before the first append.
    /// [`Journal::checkpoint`] identifies the log by `key`.
    ///
    /// # Errors
    ///
    /// Returns an I/O error if the entries of an earlier log in the same directory cannot be revoked.
    pub fn attach_journal(&mut self, journal: Arc<Journal>, key: PartitionKey) -> io::Result<()> {
        let name = self.shared.dir.file_name().and_then(|name| name.to_str());
        let Some(name) = name.filter(|name| name.len() <= u8::MAX.into()) else { return Ok(()) };
        journal.revoke(name)?;
        self.journaled = Some(Box::new(JournaledBatches {
            journal,
            name: name.into(),
            key,
            next_location: None,
            committed_offset: Offset(0),
            pending: VecDeque::new(),
            backlog: Backlog::default(),
        }));
        Ok(())
    }

    /// Returns the offset below which all records survive a power loss, in their segment files or in the journal.
    pub fn durable_offset(&self) -> Offset {
        self.synced_offset.max(self.journaled.as_ref().map_or(Offset(0), |journaled| journaled.committed_offset))
    }

    /// Returns whether the log has batches that wait for [`Journal::commit`], or whose commit has ended since
    /// [`Log::complete_commits`] was last called.
    pub fn needs_commit(&self) -> bool {
        let Some(pending) = self.journaled.as_ref().map(|journaled| &journaled.pending) else { return false };
        pending.back().is_some_and(|(_, commit)| commit.get().is_none())
            || pending.front().is_some_and(|(offsets, _)| offsets.start <= self.durable_offset())
    }

    /// Returns whether the log has records that only a flush ([`Log::sync_ticket`]) can make durable.
    pub fn needs_flush(&self) -> bool {
        self.covered_offset() < self.log_end_offset()
    }

    /// Returns whether the last batch bypassed the journal because of the log's load.
    pub fn is_busy(&self) -> bool {
        self.journaled.as_ref().is_some_and(|journaled| journaled.backlog.is_busy())
    }

    /// Returns the offset below which the log is durable once its pending commits have succeeded.
    fn covered_offset(&self) -> Offset {
        let mut covered = self.durable_offset();
        for (offsets, commit) in self.journaled.iter().flat_map(|journaled| &journaled.pending) {
            if offsets.start > covered {
                break;
            }
            if commit.get() != Some(&false) {
                covered = covered.max(offsets.end);
            }
        }
        covered
    }

    /// Advances [`Log::durable_offset`] over the batches whose commits have succeeded.
    pub fn complete_commits(&mut self) {
        let mut durable = self.durable_offset();
        let Some(journaled) = self.journaled.as_mut().filter(|journaled| !journaled.pending.is_empty()) else { return };
        let first_kept = self.pending_deletion.as_ref().map_or(Offset(0), |pending| pending.first_kept());
        // A replay cannot restore a segment file that was deleted externally. A flush reports that as an error.
        if self.failed || !self.unsynced.are_files_linked(first_kept) {
            return journaled.pending.clear();
        }
        while let Some((offsets, commit)) = journaled.pending.front() {
            match commit.get() {
                _ if offsets.end <= durable => {}
                Some(true) if offsets.start <= durable => durable = offsets.end,
                Some(false) => {}
                _ => break,
            }
            journaled.pending.pop_front();
        }
        journaled.committed_offset = durable;
    }

    /// Stages the batch that was just written at `position` of the segment with base offset `segment`, if it qualifies.
    /// `append_bytes` is the size of all batches that are appended together with it.
    pub(crate) fn journal_batch(
        &mut self,
        (header, body): (&BatchHeader, &[u8]),
        (segment, position): (Offset, u64),
        append_bytes: usize,
        now_ms: i64,
    ) {
        let durable_offset = self.durable_offset();
        let covered = self.covered_offset();
        let Some(journaled) = &mut self.journaled else { return };
        let location = journaled.next_location.take();
        let end = u32::try_from(position + (HEADER_LEN + body.len()) as u64);
        let Some(end) = end.ok().filter(|_| self.options.uses_journal) else { return };
        let was_busy = journaled.backlog.is_busy();
        let admit = || journaled.journal.busy_logs.admit(&journaled.name, now_ms);
        journaled.backlog.add(header.next_offset(), HEADER_LEN + body.len(), durable_offset, now_ms, admit);
        if journaled.backlog.is_busy() && !was_busy {
            debug!(log = %journaled.name, "the log is busy and bypasses the journal");
        }
        let position = position as u32;
        let previous_crc = header_crc(&header.to_bytes());
        journaled.next_location = Some(Location { segment, position: end, previous_position: position, previous_crc });
        // The first batch of a segment is never journaled, so its flush also makes the new file durable.
        let location = location.filter(|location| location.segment == segment && location.position == position);
        let Some(location) = location.filter(|_| journaled.backlog.should_journal(append_bytes)) else { return };
        let durable = if covered == header.base_offset { header.next_offset() } else { covered };
        let log = (&journaled.name, journaled.key);
        let Some(commit) = journaled.journal.stage(log, location, (header, body), durable) else { return };
        match journaled.pending.back_mut() {
            Some((offsets, last)) if offsets.end == header.base_offset && Arc::ptr_eq(last, &commit) => {
                offsets.end = header.next_offset();
            }
            _ => journaled.pending.push_back((header.base_offset..header.next_offset(), commit)),
        }
    }

    /// Makes the records that are not durable yet wait for a flush, even if they are journaled.
    pub(crate) fn require_flush(&mut self) {
        self.journaled.iter_mut().for_each(|journaled| journaled.pending.clear());
    }

    /// Flushes the log and durably revokes its journal entries, so that a replay cannot restore records that the caller
    /// then removes.
    pub(crate) fn flush_and_revoke(&mut self) -> io::Result<()> {
        self.sync_now()?;
        if let Some(journaled) = &mut self.journaled {
            journaled.journal.revoke(&journaled.name)?;
            journaled.next_location = None;
            journaled.committed_offset = Offset(0);
            journaled.backlog = Backlog::default();
        }
        Ok(())
    }
}
