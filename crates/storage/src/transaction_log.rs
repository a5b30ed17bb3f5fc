//! The transaction operations of a [`Log`]: appending markers, the last stable offset, and keeping the `.txnindex`
//! files and the transaction state consistent with the records.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use chronik_env::fs::{is_resource_exhausted, is_unreadable, read_file};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::marker::Marker;
use chronik_protocol::types::{LeaderEpoch, Offset};
use tracing::warn;

use crate::aborted::{self, AbortedTransaction};
use crate::corruption::CorruptRange;
use crate::error::AppendError;
use crate::log::Log;
use crate::names;
use crate::producers::ProducerStates;
use crate::scan::{Scan, ScanItem};
use crate::segment::Segment;
use crate::transactions::UnreadRange;

/// The maximum size of a `.txnindex` file in bytes, which is enough for a segment that consists of abort markers.
const MAX_INDEX_BYTES: u64 = 1 << 30;

/// The information about aborted transactions that recovery has collected.
#[derive(Default)]
pub(crate) struct RecoveredAborts {
    /// The base offsets of the segments that have a `.txnindex` file, in ascending order.
    pub files: Vec<Offset>,
    /// The offset of the producer snapshot that recovery used, or 0 if it replayed the whole log.
    pub snapshot_offset: Offset,
    /// The snapshot's checksum of the aborted transactions before it.
    pub checksum: u32,
    /// The aborted transactions whose markers follow the snapshot.
    pub replayed: Vec<AbortedTransaction>,
}

impl Log {
    /// Appends a marker as the leader, and returns its offset. It is not durable until the log is flushed.
    ///
    /// The marker ends the producer's open transaction, whichever that is. Call [`ProducerStates::is_marker_due`]
    /// first.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Log::append`].
    pub fn append_marker(&mut self, marker: Marker, epoch: LeaderEpoch, now_ms: i64) -> Result<Offset, AppendError> {
        let offset = self.log_end_offset();
        let batch = marker.to_batch(offset, epoch, now_ms);
        let header = BatchHeader::parse(&batch).expect("an encoded batch has a header");
        self.append(&header, &batch[HEADER_LEN..], now_ms).map(|()| offset)
    }

    /// Returns the last stable offset: the first offset of any transaction that is open or whose marker is not below
    /// `high_watermark`, or else `high_watermark`. It is never below the log start offset.
    ///
    /// A marker that was below an earlier value passed to [`Log::advance_high_watermark`] counts as replicated.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.producers.stable_below(high_watermark).max(self.log_start_offset())
    }

    /// Forgets the transactions whose markers are below `high_watermark`, and returns the last stable offset. Call this
    /// on the leader and on followers whenever the high watermark changes.
    pub fn advance_high_watermark(&mut self, high_watermark: Offset) -> Offset {
        self.producers.forget_replicated(high_watermark);
        self.last_stable_offset(high_watermark)
    }

    /// Returns whether the log has transactions and its state was built while a range was corrupt or missing. A
    /// transaction may then appear open although it has ended, and a marker may appear due although it was written.
    ///
    /// The log rebuilds the state once the ranges are repaired, truncated or below the log start offset.
    pub fn has_unreliable_transactions(&self) -> bool {
        self.producers.uses_transactions() && self.producers.unread().is_some()
    }

    /// Adds the transaction that the latest batch has aborted.
    pub(crate) fn add_aborted(&mut self, entry: AbortedTransaction) {
        let mut list = self.shared.aborted().write();
        list.push(entry);
        list.outdated_files.extend(self.last_segment().map(|segment| segment.base_offset));
    }

    /// Schedules the outdated `.txnindex` files to be written or deleted by the next flush.
    pub(crate) fn write_transaction_indexes(&mut self) {
        let Some(list) = self.shared.aborted.get() else { return };
        let outdated = std::mem::take(&mut list.write().outdated_files);
        for segment in self.shared.segments.load().iter().filter(|segment| outdated.contains(&segment.base_offset)) {
            let contents = aborted::encode(list.read().with_markers_in(self.offsets_of(segment.base_offset)));
            let path = self.shared.dir.join(names::transaction_index(segment.base_offset));
            match contents.is_empty() {
                true => self.unsynced.schedule_remove(path),
                false => self.unsynced.schedule_write(path, contents),
            }
        }
    }

    /// Returns the offsets that the segment at `base_offset` can contain.
    fn offsets_of(&self, base_offset: Offset) -> Range<Offset> {
        base_offset..self.shared.upper_bound(base_offset).unwrap_or(Offset::MAX)
    }

    /// Loads the aborted transactions while the log is being opened. Rebuilds them from the records if the `.txnindex`
    /// files do not match the producer snapshot.
    pub(crate) fn load_transactions(&mut self, recovered: RecoveredAborts) -> io::Result<()> {
        let RecoveredAborts { files, snapshot_offset, checksum, replayed } = recovered;
        if files.is_empty() && checksum == 0 && replayed.is_empty() {
            return self.refresh_transactions();
        }
        let mut stored = Vec::new();
        for base_offset in files {
            stored.push((base_offset, self.read_transaction_index(base_offset)?));
        }
        let mut list = self.shared.aborted().write();
        let entries = stored.iter().flat_map(|(_, entries)| entries.iter().flatten());
        entries.filter(|entry| entry.last_offset < snapshot_offset).for_each(|entry| list.push(*entry));
        let is_intact = list.checksum_below(snapshot_offset) == checksum;
        list.replace_from(snapshot_offset, &replayed);
        for segment in self.shared.segments.load().iter() {
            let file = stored.binary_search_by_key(&segment.base_offset, |(base_offset, _)| *base_offset);
            let entries = file.map_or(Some(&[][..]), |at| stored[at].1.as_deref());
            if entries != Some(list.with_markers_in(self.offsets_of(segment.base_offset))) {
                list.outdated_files.insert(segment.base_offset);
            }
        }
        let has_outdated_closed_segment =
            list.outdated_files.first().is_some_and(|first| self.shared.upper_bound(*first).is_some());
        drop(list);
        if !is_intact {
            warn!(dir = %self.shared.dir.display(),
                "rebuilding the transaction indexes from the log, because one is missing, corrupt or outdated");
            self.rebuild_transactions(UnreadRange { replay_from: Offset(0), start: Offset(0), end: Offset(0) })?;
        } else if has_outdated_closed_segment {
            self.write_transaction_indexes();
        }
        self.refresh_transactions()
    }

    /// Returns the entries of a `.txnindex` file, or `None` if it is missing, unreadable or malformed.
    fn read_transaction_index(&self, base_offset: Offset) -> io::Result<Option<Vec<AbortedTransaction>>> {
        let path = self.shared.dir.join(names::transaction_index(base_offset));
        match read_file(self.shared.files.disk(), &path, MAX_INDEX_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge || is_unreadable(&error) => Ok(None),
            read => Ok(read?.and_then(|bytes| aborted::decode(&bytes, self.offsets_of(base_offset)))),
        }
    }

    /// Flushes the log, unless the disk is full or the open file limit is reached.
    pub(crate) fn try_sync_now(&mut self) -> io::Result<()> {
        self.sync_now().or_else(|error| if is_resource_exhausted(&error) { Ok(()) } else { Err(error) })
    }

    /// Prepares for a repair that restores the batches with `headers`. If they are the first transactional batches that
    /// the log is known to have, readers and recovery must distrust the transaction state before they can see them.
    pub(crate) fn expect_repaired(&mut self, headers: &[BatchHeader]) -> io::Result<()> {
        if self.producers.unread().is_none() || !headers.iter().any(BatchHeader::is_transactional) {
            return Ok(());
        }
        if !self.producers.uses_transactions() {
            self.producers.use_transactions();
            self.snapshot_producers();
        }
        self.publish_unread();
        self.sync_now()
    }

    /// Rebuilds the transaction state if it was built from a corrupt log that has become readable.
    pub(crate) fn refresh_transactions(&mut self) -> io::Result<()> {
        self.publish_unread();
        let Some(unread) = self.producers.unread() else { return Ok(()) };
        if self.unreadable_end(unread.replay_from).is_some() {
            return Ok(());
        }
        if !self.producers.uses_transactions() {
            self.producers.transactions = None;
            return Ok(());
        }
        self.rebuild_transactions(unread)
    }

    pub(crate) fn publish_unread(&self) {
        let unread = self.producers.unread().filter(|_| self.producers.uses_transactions());
        let end = unread.map_or(Offset(0), |unread| unread.end);
        if self.shared.read_aborted(|list| list.unreliable_below) != end {
            self.shared.aborted().write().unreliable_below = end;
        }
    }

    /// Returns the end of the last corrupt range that has offsets at or after both `from` and the log start offset.
    fn unreadable_end(&self, from: Offset) -> Option<Offset> {
        let from = from.max(self.log_start_offset());
        let is_needed = |range: &&CorruptRange| range.from_offset.max(from) < range.to_offset;
        self.corrupt_ranges().iter().filter(is_needed).map(|range| range.to_offset).max()
    }

    /// Replays the log to rebuild the transactions that had not ended before `unread.start`.
    fn rebuild_transactions(&mut self, unread: UnreadRange) -> io::Result<()> {
        // A corrupt range below the log start offset is never repaired. The replay starts after it, because it may hide
        // the markers of earlier records.
        let ranges = self.corrupt_ranges();
        let deleted = ranges.iter().map(|range| range.to_offset).filter(|end| *end <= self.log_start_offset());
        let from = deleted.fold(unread.replay_from, Offset::max);
        let mut replayed = ProducerStates::new(0);
        let mut entries = Vec::new();
        let segments = self.shared.segments.load_full();
        for segment in segments.iter().filter(|segment| self.offsets_of(segment.base_offset).end > from) {
            self.replay_segment(segment, from, &mut replayed, &mut entries)?;
        }
        self.producers.adopt_transactions(replayed, unread.start);
        if let Some(end) = self.unreadable_end(from) {
            self.producers.add_unread(UnreadRange { end: end.max(unread.end), ..unread });
        }
        let mut list = self.shared.aborted().write();
        list.replace_from(unread.start, &entries);
        let bases = segments.iter().map(|segment| segment.base_offset);
        list.outdated_files.extend(bases.filter(|base_offset| self.offsets_of(*base_offset).end > unread.start));
        drop(list);
        self.publish_unread();
        self.snapshot_producers();
        self.changed = true;
        Ok(())
    }

    /// Applies a segment's batches from offset `from` on, after verifying their CRCs. Records any corruption.
    fn replay_segment(
        &self,
        segment: &Arc<Segment>,
        from: Offset,
        producers: &mut ProducerStates,
        entries: &mut Vec<AbortedTransaction>,
    ) -> io::Result<()> {
        let upper = self.offsets_of(segment.base_offset).end.min(self.log_end_offset());
        let file = segment.file(&self.shared)?;
        let mut scan = Scan::new(file, segment.size(), segment.base_offset, upper, from, &self.corrupt_ranges());
        scan.tolerate_unreadable();
        loop {
            match scan.next()? {
                ScanItem::Batch { header, position, size } if header.last_offset() >= from => {
                    let marker = scan.marker(&header, position, size)?;
                    entries.extend(producers.update(&header, marker, header.max_timestamp));
                }
                ScanItem::Batch { .. } => {}
                ScanItem::Invalid { offset, .. } => {
                    self.shared.detect_corruption(segment, offset, false)?;
                    if scan.resync()?.is_none() {
                        return Ok(());
                    }
                }
                ScanItem::End => return Ok(()),
            }
        }
    }
}
