//! Listing of a partition directory, including cleanup after interrupted operations.

use std::io;
use std::path::Path;

use chronik_protocol::types::Offset;

use crate::corruption::{self, CorruptRange};
use crate::error::OpenError;
use crate::hints::Hint;
use crate::names;
use crate::replace;
use crate::reset;
use crate::shared::Shared;
use crate::sync::remove_if_exists;

/// A segment's log file, as found in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentFile {
    pub base_offset: Offset,
    /// The file size in bytes.
    pub len: u64,
}

/// The suffixes of temporary files left by an interrupted deletion, replacement or compaction.
const TEMP_SUFFIXES: [&str; 4] = [names::DELETED, names::CLEANED, names::SWAP, ".tmp"];

/// The segments, producer snapshots and indexes in a partition directory. Segments and snapshots are sorted by offset.
#[derive(Default)]
pub(crate) struct Listing {
    pub segments: Vec<SegmentFile>,
    pub snapshots: Vec<Offset>,
    /// The base offsets that have an `.index` file.
    pub offset_indexes: Vec<Offset>,
    /// The base offsets that have a `.timeindex` file.
    pub time_indexes: Vec<Offset>,
    /// The base offsets that have a `.txnindex` file, in ascending order.
    pub transaction_indexes: Vec<Offset>,
    /// The base offsets that have an index file but no `.log` file. These segments were lost, because a normal deletion
    /// removes the indexes first.
    ///
    /// Their index files are kept as evidence until the loss is recorded in the `damaged-ranges` file. Segments lost
    /// from the start of the log need no such evidence, because the log start offset reveals the loss.
    pub lost: Vec<Offset>,
    /// Whether the directory has a `damaged-ranges` file, which lists the corrupt or missing parts of the log.
    pub has_corrupt_ranges: bool,
    pub hints: Vec<Hint>,
}

impl Listing {
    /// The largest valid offset. No real log reaches it, and sums of smaller offsets cannot overflow.
    pub const MAX_OFFSET: Offset = Offset(1 << 60);
    /// The maximum size of a producer snapshot file in bytes.
    pub const MAX_SNAPSHOT_BYTES: u64 = 1 << 30;

    /// Lists the partition directory and deletes temporary files. Also completes any interrupted operation that was
    /// emptying the log or swapping in a compacted segment. Returns `None` if the directory does not exist.
    pub fn read(shared: &Shared) -> Result<Option<Listing>, OpenError> {
        let entries = match shared.files.disk().list(&shared.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(OpenError::Io { path: shared.dir.clone(), error }),
        };
        let mut listing = Listing::default();
        let mut leftovers = Vec::new();
        let mut swaps = Vec::new();
        for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
            let offset = |suffix| names::parse_offset(&entry.name, suffix).filter(|&offset| offset <= Self::MAX_OFFSET);
            if let Some(base_offset) = offset(".log.begin") {
                reset::resume(shared, base_offset).map_err(OpenError::io(&shared.dir))?;
                return Listing::read(shared);
            } else if let Some(base_offset) = offset(".log") {
                listing.segments.push(SegmentFile { base_offset, len: entry.len });
            } else if let Some(at) = offset(".snapshot") {
                listing.snapshots.push(at);
            } else if let Some(base_offset) = offset(".index") {
                listing.offset_indexes.push(base_offset);
            } else if let Some(base_offset) = offset(".timeindex") {
                listing.time_indexes.push(base_offset);
            } else if let Some(base_offset) = offset(".txnindex") {
                listing.transaction_indexes.push(base_offset);
            } else if let Some(hint) = Hint::parse(&entry.name) {
                listing.hints.push(hint);
            } else if entry.name == corruption::FILE_NAME {
                listing.has_corrupt_ranges = true;
            } else if let Some(base_offset) = offset(".log.swap") {
                swaps.push(SegmentFile { base_offset, len: entry.len });
            } else if TEMP_SUFFIXES.iter().any(|suffix| entry.name.ends_with(suffix)) {
                leftovers.push(entry.name);
            }
        }
        listing.segments.sort_unstable_by_key(|file| file.base_offset);
        listing.snapshots.sort_unstable();
        for swap in swaps {
            replace::resume(shared, &mut listing.segments, swap).map_err(OpenError::io(&shared.dir))?;
        }
        let mut orphans = |bases: &mut Vec<Offset>, name: fn(Offset) -> String, leftovers: &mut Vec<String>| {
            bases.retain(|&base| {
                let has_log_file = listing.segments.iter().any(|file| file.base_offset == base);
                if !has_log_file {
                    if listing.segments.first().is_none_or(|first| base < first.base_offset) {
                        leftovers.push(name(base));
                    }
                    listing.lost.push(base);
                }
                has_log_file
            });
        };
        orphans(&mut listing.offset_indexes, names::offset_index, &mut leftovers);
        orphans(&mut listing.time_indexes, names::time_index, &mut leftovers);
        orphans(&mut listing.transaction_indexes, names::transaction_index, &mut leftovers);
        listing.transaction_indexes.sort_unstable();
        listing.lost.sort_unstable();
        listing.lost.dedup();
        for name in leftovers {
            let path = shared.dir.join(name);
            remove_if_exists(shared.files.disk(), &path).map_err(OpenError::io(Path::new(&path)))?;
        }
        Ok(Some(listing))
    }

    /// Returns the index of the last segment that starts at or before `offset`, or 0 if there is none.
    pub fn floor(&self, offset: Offset) -> usize {
        self.segments.partition_point(|file| file.base_offset <= offset).saturating_sub(1)
    }

    /// Returns whether a segment has both an `.index` and a `.timeindex` file.
    pub fn has_indexes(&self, file: SegmentFile) -> bool {
        self.offset_indexes.contains(&file.base_offset) && self.time_indexes.contains(&file.base_offset)
    }

    /// Returns whether the segment of `range` exists and is long enough to contain it.
    pub fn contains_range(&self, range: &CorruptRange) -> bool {
        self.segments.iter().any(|file| file.base_offset == range.segment && range.to_position <= file.len)
    }
}
