//! Repair of a corrupt leader epoch in a batch header. The batch CRC does not cover this field.
//!
//! A batch's epoch is overwritten from `leader-epoch-checkpoint` only if the adjacent batches agree with the
//! checkpoint. The checkpoint can lack the latest epochs, and an old file has no checksum. In those cases, the batch's
//! epoch must also violate the rule that epochs never decrease (KIP-101).

use std::io;
use std::sync::Arc;

use chronik_env::fs::{File, OpenMode};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::{LeaderEpoch, Offset};
use tracing::warn;

use crate::epochs::{EpochCache, EpochEntry};
use crate::error::OpenError;
use crate::names;
use crate::options::LastShutdown;
use crate::reader::scan_from;
use crate::recovery::Recoverer;
use crate::scan::{Scan, ScanItem};
use crate::shared::Shared;

/// The byte position of the partition leader epoch within a batch header.
const LEADER_EPOCH_POSITION: u64 = 12;

/// A batch with a corrupt leader epoch, and the correct epoch for it.
struct CorruptEpoch {
    file: Arc<dyn File>,
    position: u64,
    header: BatchHeader,
    epoch: LeaderEpoch,
}

impl Shared {
    /// Repairs the leader epoch of the batch that starts at `offset` in an open log, if it is provably corrupt. Returns
    /// whether the batch was repaired.
    pub fn repair_epoch(&self, offset: Offset) -> io::Result<bool> {
        let segments = self.segments.load_full();
        let corrupt_ranges = self.corrupt_ranges.load();
        let first = segments.partition_point(|segment| segment.base_offset < offset).saturating_sub(1);
        let scans = segments[first..]
            .iter()
            .map(|segment| scan_from(self, segment, (offset - 1).max(segment.base_offset), &corrupt_ranges));
        let epochs = self.epochs.load();
        let Some(corrupt) = find_corrupt_epoch(scans, offset, &epochs, epochs.latest(), LeaderEpoch::MAX)? else {
            return Ok(false);
        };
        let _truncation_guard = self.truncation_lock.lock();
        if !Arc::ptr_eq(&segments, &self.segments.load()) || self.is_abandoned() {
            return Ok(false);
        }
        corrupt.repair(self).map(|()| true)
    }
}

impl Recoverer<'_> {
    /// Compares the epochs found by the recovery scan with the checkpoint, and repairs at most one batch. Returns
    /// whether a batch was repaired.
    pub fn repair_epoch(&self, checkpointed: &EpochCache, walked: &EpochCache) -> Result<bool, OpenError> {
        // The checkpoint may lack the most recent epochs, so scanned epochs up to `max_leader_epoch` are also accepted.
        let mut extended = checkpointed.clone();
        let is_new =
            |entry: &&EpochEntry| entry.epoch > checkpointed.latest() && entry.epoch <= self.options.max_leader_epoch;
        walked.entries().iter().filter(is_new).for_each(|entry| extended.insert(*entry));
        let known_to = match self.last_shutdown {
            // Closing a log writes all of its epochs to the checkpoint.
            LastShutdown::Clean if self.options.replica.is_some() => LeaderEpoch::MAX,
            _ => checkpointed.latest(),
        };
        Ok(self.repair_first_mismatch(checkpointed, walked, known_to)?
            || self.repair_first_mismatch(&extended, walked, LeaderEpoch::MIN)?)
    }

    /// Tries to repair the leader epoch of the first batch for which the checkpoint file (`checkpointed`) and the
    /// recovery scan (`walked`) disagree.
    fn repair_first_mismatch(
        &self,
        checkpointed: &EpochCache,
        walked: &EpochCache,
        known_to: LeaderEpoch,
    ) -> Result<bool, OpenError> {
        let starts = checkpointed.entries().iter().chain(walked.entries()).map(|entry| entry.start_offset);
        let differs = |offset: &Offset| checkpointed.at(*offset).is_some_and(|epoch| walked.at(*offset) != Some(epoch));
        let Some(offset) = starts.filter(differs).min() else { return Ok(false) };
        let scans = self.listing.segments[self.listing.floor(offset - 1)..].iter().map(|segment_file| {
            let file =
                self.disk().open(&self.shared.dir.join(names::log(segment_file.base_offset)), OpenMode::ReadWrite)?;
            Ok(Scan::new(
                file,
                segment_file.len,
                segment_file.base_offset,
                Offset::MAX,
                offset - 1,
                &self.corrupt_ranges,
            ))
        });
        let found = find_corrupt_epoch(scans, offset, checkpointed, known_to, self.options.max_leader_epoch);
        let done = found.and_then(|found| found.map(|corrupt| corrupt.repair(self.shared)).transpose());
        Ok(done.map_err(OpenError::io(&self.shared.dir))?.is_some())
    }
}

/// Returns the batch that starts at `offset` if its leader epoch is provably corrupt. `scans` must cover consecutive
/// segments, starting before that batch. `epochs` is known to contain all of the log's epochs up to `known_to`.
fn find_corrupt_epoch(
    scans: impl Iterator<Item = io::Result<Scan>>,
    offset: Offset,
    epochs: &EpochCache,
    known_to: LeaderEpoch,
    max_epoch: LeaderEpoch,
) -> io::Result<Option<CorruptEpoch>> {
    let Some(epoch) = epochs.at(offset) else { return Ok(None) };
    let mut before = None;
    let mut suspect = None;
    let mut after = None;
    'segments: for scan in scans {
        let mut scan = scan?;
        loop {
            match scan.next()? {
                ScanItem::Batch { header, .. } if header.base_offset < offset => before = Some(header),
                ScanItem::Batch { header, position, .. } if header.base_offset == offset => {
                    suspect = Some(CorruptEpoch { file: scan.file(), position, header, epoch });
                }
                ScanItem::Batch { header, .. } => {
                    after = Some(header);
                    break 'segments;
                }
                ScanItem::Invalid { .. } => break 'segments,
                ScanItem::End => break,
            }
        }
    }
    let bound =
        |neighbor: Option<BatchHeader>, fallback| neighbor.map_or(fallback, |header| header.partition_leader_epoch);
    let possible = bound(before, LeaderEpoch::UNKNOWN)..=bound(after, max_epoch);
    let is_confirmed =
        possible.contains(&epoch) && before.iter().chain(&after).all(|neighbor| epochs.matches_batch(neighbor));
    let is_impossible =
        |header: &BatchHeader| !epochs.matches_batch(header) && !possible.contains(&header.partition_leader_epoch);
    // An unexpected epoch in the log's last batch may be the start of a real new leader epoch, and lowering it could
    // hide log divergence. That batch is therefore repaired only if its epoch differs from the expected one by a single
    // bit.
    let is_certain =
        |header: &BatchHeader| after.is_some() || (header.partition_leader_epoch.0 ^ epoch.0).count_ones() == 1;
    let is_disproved =
        |header: &BatchHeader| header.partition_leader_epoch <= known_to && !epochs.matches_batch(header);
    let is_corrupt = |header: &BatchHeader| is_disproved(header) || is_impossible(header) && is_certain(header);
    Ok(suspect.filter(|suspect| is_confirmed && is_corrupt(&suspect.header)))
}

impl CorruptEpoch {
    /// Overwrites the corrupt leader epoch in the batch header with the correct one. The write is not flushed: if a
    /// crash loses it, the corruption is simply detected again.
    fn repair(self, shared: &Shared) -> io::Result<()> {
        let CorruptEpoch { file, position, header, epoch } = self;
        file.write_all_at(&[&epoch.to_be_bytes()], position + LEADER_EPOCH_POSITION)?;
        let offset = header.base_offset;
        let found = header.partition_leader_epoch;
        warn!(dir = %shared.dir.display(), %offset, %found, %epoch, "repaired a corrupt leader epoch in a record batch header");
        Ok(())
    }
}
