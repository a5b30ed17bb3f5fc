//! A read-only search of a partition directory for the problems that the CRCs of its batches cannot reveal.
//!
//! It uses the same evidence as recovery (see `lost_files`), but has no cluster metadata. It therefore assumes that any
//! log may be compacted, and reports an offset gap only if another file shows that records were there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, OpenMode};
use chronik_protocol::types::{Offset, TopicId};

use crate::checkpoint::CheckpointError;
use crate::corruption::{self, StoredRanges};
use crate::epochs::{self, EpochCache};
use crate::error::OpenError;
use crate::listing::{Listing, SegmentFile};
use crate::options::CheckpointedOffsets;
use crate::scan::{Scan, ScanItem};
use crate::{lost_files, names, partition_metadata, summary};

/// A problem that [`check_files`] has found.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// A file cannot be read or is malformed.
    #[error(transparent)]
    Unreadable(#[from] OpenError),
    /// The checksum of `leader-epoch-checkpoint` does not match the topic ID.
    #[error("partition.metadata is missing or corrupt, or leader-epoch-checkpoint is corrupt")]
    TopicId,
    /// Records that were durable are in no segment file.
    #[error("offsets {from} to {} are missing, because a segment file was lost or truncated", *to - 1)]
    Missing {
        /// The first missing offset.
        from: Offset,
        /// The exclusive end of the missing offsets.
        to: Offset,
    },
    /// An invalid batch is not the last one in its segment.
    #[error(
        "valid record batches follow an invalid one in segment {} at byte {position}, which is probably disk \
         corruption",
        file.display()
    )]
    Corrupt {
        /// The path of the segment.
        file: PathBuf,
        /// The position of the invalid batch, in bytes.
        position: u64,
    },
}

/// Checks the partition directory `dir` for lost segments, a corrupt topic ID, and corruption that recovery would
/// truncate as a torn tail. Changes no file.
///
/// `is_start_current` means that no segment was deleted after the log start offset was checkpointed.
///
/// # Errors
///
/// Returns the first problem found.
pub fn check_files(
    disk: &dyn Disk,
    dir: &Path,
    checkpointed: CheckpointedOffsets,
    is_start_current: bool,
) -> Result<(), CheckError> {
    let entries = disk.list(dir).map_err(OpenError::io(dir))?;
    let files = |suffix: &'static str| {
        entries.iter().filter_map(move |entry| {
            let base_offset = names::parse_offset(&entry.name, suffix).filter(|base| *base <= Listing::MAX_OFFSET)?;
            Some(SegmentFile { base_offset, len: entry.len })
        })
    };
    if files(".log.begin").next().is_some() {
        // An interrupted reset has made all other files obsolete.
        return Ok(());
    }
    // Kafka creates an empty leader epoch checkpoint, and its versions before 2.8 have no `partition.metadata`.
    let topic_id = partition_metadata::read(disk, dir)?.unwrap_or(TopicId::from_u128(0));
    if entries.iter().any(|entry| entry.name == epochs::FILE_NAME && entry.len > 0) {
        match EpochCache::read(disk, dir, topic_id) {
            // Kafka writes no checksum.
            Ok(_) | Err(CheckpointError::NoChecksum { .. }) => {}
            Err(CheckpointError::Io { file: path, error }) => return Err(OpenError::Io { path, error }.into()),
            Err(_) => return Err(CheckError::TopicId),
        }
    }

    let mut listing = Listing { segments: files(".log").collect(), ..Listing::default() };
    listing.segments.sort_unstable_by_key(|file| file.base_offset);
    listing.snapshots.extend(files(".snapshot").map(|file| file.base_offset).max());
    let start = checkpointed.log_start_offset;
    let durable_offset = listing.snapshots.iter().copied().fold(checkpointed.recovery_point, Offset::max);
    let require_empty = |from: Offset, to: Offset| match from.max(start) {
        from if from < to => Err(CheckError::Missing { from, to }),
        _ => Ok(()),
    };
    // Recovery replaces a lost segment with an empty file, after which only this list shows the loss.
    if let StoredRanges::Ranges(ranges) = corruption::read(disk, dir)? {
        let mut missing = ranges.iter().filter(|range| range.is_missing() && listing.contains_range(range));
        missing.try_for_each(|range| require_empty(range.from_offset, range.to_offset))?;
    }
    let Some(first) = listing.segments.first().map(|file| file.base_offset) else {
        return require_empty(start, durable_offset);
    };
    let summaries = summary::read(disk, dir).map_err(OpenError::io(dir))?;
    let indexed = [".index", ".timeindex", ".txnindex"].into_iter().flat_map(files).map(|file| file.base_offset);
    // Retention removes summaries after their segments, so a summary below the first segment proves nothing.
    let known: BTreeSet<_> = indexed.chain(summaries.range(first..).map(|(base_offset, _)| *base_offset)).collect();
    require_empty(if is_start_current { start } else { known.first().copied().unwrap_or(first) }, first)?;
    for (at, segment) in listing.segments.iter().map(|file| file.base_offset).enumerate() {
        let next = listing.segments.get(at + 1).map(|next| next.base_offset);
        let upper = next.unwrap_or(durable_offset);
        let lost_from = |end: Offset| known.range(end.max(segment + 1)..).next().copied().filter(|lost| *lost < upper);
        let may_be_truncated = next.is_none() || lost_files::may_be_truncated(&listing, at, &summaries, true);
        if may_be_truncated || lost_from(segment).is_some() {
            let end = verified_end(disk, dir, segment)?;
            let from = if may_be_truncated && end < durable_offset { Some(end) } else { lost_from(end) };
            require_empty(from.unwrap_or(upper), upper)?;
        }
    }
    Ok(())
}

/// Returns the offset after the last valid batch of a segment. Fails if a valid batch follows an invalid one.
fn verified_end(disk: &dyn Disk, dir: &Path, segment: Offset) -> Result<Offset, CheckError> {
    let path = dir.join(names::log(segment));
    let file = disk.open(&path, OpenMode::Read).map_err(OpenError::io(&path))?;
    let len = file.len().map_err(OpenError::io(&path))?;
    let mut scan = Scan::new(file, len, segment, Offset::MAX, Offset(0), &[]);
    loop {
        match scan.next().map_err(OpenError::io(&path))? {
            ScanItem::Batch { .. } => {}
            ScanItem::Invalid { position, .. } if scan.resync().map_err(OpenError::io(&path))?.is_some() => {
                return Err(CheckError::Corrupt { file: path, position });
            }
            ScanItem::Invalid { .. } | ScanItem::End => return Ok(scan.expected_offset()),
        }
    }
}
