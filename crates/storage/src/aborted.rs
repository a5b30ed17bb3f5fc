//! The aborted transactions of a log, which `read_committed` fetches and compaction look up in memory.
//!
//! Every aborted record in the log belongs to a listed transaction, and the marker of every listed transaction is in
//! the log. Consumers rely on both, because they skip a producer's records from the first offset to the marker.
//!
//! A segment's `.txnindex` file lists the transactions whose markers are in that segment, in Kafka's format: a version
//! (2 bytes) and the four fields of [`AbortedTransaction`] per entry, big-endian. The format has no checksum, so each
//! producer snapshot stores the checksum of all entries below its offset.

use std::collections::BTreeSet;
use std::ops::Range;

use chronik_protocol::types::Offset;
use parking_lot::RwLock;

use crate::reader::LogReader;
use crate::shared::Shared;

const VERSION: [u8; 2] = [0, 0];
const ENTRY_LEN: usize = 34;

/// An aborted transaction that has written records to this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer ID.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub last_offset: Offset,
    /// The offset below which all transactions had ended once the marker was written.
    pub last_stable_offset: Offset,
}

/// The state of a log before a read, from [`LogReader::aborted_version`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedVersion {
    generation: u32,
    removals: u64,
}

/// The reason why the aborted transactions for a read are unknown. The records must not be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AbortedError {
    /// Compaction, retention, truncation or a repair ran during the read, which can be repeated immediately.
    #[error("the log's aborted transactions changed during the read")]
    Changed,
    /// A corrupt range after the start of the read may hide a marker.
    #[error("the outcome of transactions before offset {0} is unknown until the log is repaired")]
    Unreliable(Offset),
}

/// The aborted transactions of one log, in the order of their markers.
#[derive(Default)]
pub(crate) struct AbortedList {
    entries: Vec<AbortedTransaction>,
    /// The CRC-32C of the encoded entries.
    checksum: u32,
    /// The number of times that entries were removed or replaced.
    removals: u64,
    /// The offset below which the list may be wrong.
    pub unreliable_below: Offset,
    /// The base offsets of the segments whose `.txnindex` files are outdated.
    pub outdated_files: BTreeSet<Offset>,
}

impl LogReader {
    /// Returns the value to pass to [`LogReader::aborted_transactions`]. Call this before loading the last stable
    /// offset and reading the records.
    pub fn aborted_version(&self) -> AbortedVersion {
        let generation = self.shared.generation();
        AbortedVersion { generation, removals: self.shared.read_aborted(|list| list.removals) }
    }

    /// Returns the aborted transactions that overlap `offsets`, in the order of their markers. `offsets` must cover the
    /// records that were read and end at or below the last stable offset. This performs no I/O.
    ///
    /// # Errors
    ///
    /// Returns [`AbortedError`] if the result might not match the records that were read after `version` was taken.
    pub fn aborted_transactions(
        &self,
        version: AbortedVersion,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTransaction>, AbortedError> {
        self.shared.read_aborted(|list| {
            if version != (AbortedVersion { generation: self.shared.generation(), removals: list.removals }) {
                return Err(AbortedError::Changed);
            }
            if offsets.start < list.unreliable_below {
                return Err(AbortedError::Unreliable(list.unreliable_below));
            }
            Ok(list.overlapping(offsets))
        })
    }
}

impl Shared {
    /// Calls `f` with the aborted transactions. Takes no lock if the log has never had one.
    pub fn read_aborted<R>(&self, f: impl FnOnce(&AbortedList) -> R) -> R {
        match self.aborted.get() {
            Some(list) => f(&list.read()),
            None => f(&AbortedList::default()),
        }
    }

    /// Returns the list of aborted transactions, which is allocated on first use.
    pub fn aborted(&self) -> &RwLock<AbortedList> {
        self.aborted.get_or_init(Box::default)
    }

    /// Removes the aborted transactions whose marker offsets match `is_removed`. Returns whether there were any.
    pub fn remove_aborted(&self, is_removed: impl Fn(Offset) -> bool) -> bool {
        self.aborted.get().is_some_and(|list| list.write().remove(&is_removed))
    }

    /// Marks the `.txnindex` file of the segment at `base_offset` as outdated, if the log can have such files.
    pub fn outdate_transaction_index(&self, base_offset: Offset) {
        if let Some(list) = self.aborted.get() {
            list.write().outdated_files.insert(base_offset);
        }
    }
}

impl AbortedList {
    /// Adds a transaction whose marker follows those of all listed ones.
    pub fn push(&mut self, entry: AbortedTransaction) {
        self.checksum = crc32c::crc32c_append(self.checksum, &entry.encode());
        self.entries.push(entry);
    }

    /// Replaces the transactions whose markers are at or after `start` with `entries`.
    pub fn replace_from(&mut self, start: Offset, entries: &[AbortedTransaction]) {
        self.remove(&|marker| marker >= start);
        // A rebuild can also lower the last stable offset, so reads in progress must be repeated in any case.
        self.removals += 1;
        entries.iter().filter(|entry| entry.last_offset >= start).for_each(|entry| self.push(*entry));
    }

    fn remove(&mut self, is_removed: &dyn Fn(Offset) -> bool) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| !is_removed(entry.last_offset));
        if self.entries.len() == before {
            return false;
        }
        self.entries.shrink_to_fit();
        self.checksum = checksum(&self.entries);
        self.removals += 1;
        true
    }

    /// Returns the checksum of the transactions whose markers are below `offset`.
    pub fn checksum_below(&self, offset: Offset) -> u32 {
        let entries = self.with_markers_in(Offset::MIN..offset);
        if entries.len() == self.entries.len() { self.checksum } else { checksum(entries) }
    }

    pub fn with_markers_in(&self, offsets: Range<Offset>) -> &[AbortedTransaction] {
        let rest = &self.entries[self.entries.partition_point(|entry| entry.last_offset < offsets.start)..];
        &rest[..rest.partition_point(|entry| entry.last_offset < offsets.end)]
    }

    pub fn overlapping(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let mut found = Vec::new();
        for entry in self.with_markers_in(offsets.start..Offset::MAX) {
            if entry.first_offset < offsets.end {
                found.push(*entry);
            }
            if entry.last_stable_offset >= offsets.end {
                break;
            }
        }
        found
    }
}

impl AbortedTransaction {
    fn encode(&self) -> [u8; ENTRY_LEN] {
        let fields = [self.producer_id, self.first_offset.0, self.last_offset.0, self.last_stable_offset.0];
        let mut out = [0; ENTRY_LEN];
        out[..2].copy_from_slice(&VERSION);
        for (bytes, field) in out[2..].chunks_exact_mut(8).zip(fields) {
            bytes.copy_from_slice(&field.to_be_bytes());
        }
        out
    }
}

/// Returns the CRC-32C of the encoded `entries`, which is 0 if there are none.
pub(crate) fn checksum(entries: &[AbortedTransaction]) -> u32 {
    entries.iter().fold(0, |crc, entry| crc32c::crc32c_append(crc, &entry.encode()))
}

/// Encodes the contents of a `.txnindex` file.
pub(crate) fn encode(entries: &[AbortedTransaction]) -> Vec<u8> {
    entries.iter().flat_map(AbortedTransaction::encode).collect()
}

/// Decodes the `.txnindex` file of a segment that covers `offsets`. Returns `None` if the file is empty or malformed.
pub(crate) fn decode(bytes: &[u8], mut offsets: Range<Offset>) -> Option<Vec<AbortedTransaction>> {
    if bytes.is_empty() || !bytes.len().is_multiple_of(ENTRY_LEN) {
        return None;
    }
    let decode_entry = |entry: &[u8]| {
        let field = |index: usize| i64::from_be_bytes(std::array::from_fn(|k| entry[2 + 8 * index + k]));
        let [first_offset, last_offset, last_stable_offset] = [1, 2, 3].map(|index| Offset(field(index)));
        let is_valid = entry[..2] == VERSION && offsets.contains(&last_offset) && first_offset < last_offset;
        offsets.start = last_offset.saturating_add(1);
        is_valid.then(|| AbortedTransaction { producer_id: field(0), first_offset, last_offset, last_stable_offset })
    };
    bytes.chunks_exact(ENTRY_LEN).map(decode_entry).collect()
}
