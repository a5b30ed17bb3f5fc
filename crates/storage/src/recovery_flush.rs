//! The last step of recovery: flushes the recovered records and rewrites the index files and the leader epoch
//! checkpoint to match them.

use chronik_env::fs::replace_file;
use tracing::debug;

use crate::epochs::{self, EpochCache};
use crate::error::OpenError;
use crate::names;
use crate::options::LastShutdown;
use crate::recovery::Recoverer;
use crate::summary::{self, Summary};
use crate::torn_tail::each_chunk;
use crate::walk::Walk;

/// Flushes everything above the recovery point, then rewrites the index files and the leader epoch checkpoint if they
/// do not match the log.
///
/// `full_walk` is `true` if recovery scanned more than the tail of the last segment. `checkpointed_epochs` is the
/// content of the leader epoch checkpoint, or `None` if that file is missing or malformed.
pub(crate) fn make_durable(
    recoverer: &Recoverer<'_>,
    walk: &Walk,
    full_walk: bool,
    checkpointed_epochs: Option<&EpochCache>,
) -> Result<(), OpenError> {
    if full_walk {
        sync_segments(recoverer, walk)?;
    }
    let disk = recoverer.shared.files.disk();
    let dir = &recoverer.shared.dir;
    let io = OpenError::io;
    if checkpointed_epochs != Some(&walk.epochs) && (checkpointed_epochs.is_some() || !walk.epochs.entries().is_empty())
    {
        let path = dir.join(epochs::FILE_NAME);
        replace_file(disk, &path, &walk.epochs.encode(recoverer.topic_id)).map_err(io(&path))?;
    }
    write_indexes(recoverer, walk)
}

/// Flushes segments and directories after an unclean shutdown, because the writes, truncations and deletions of a
/// killed process may exist only in the page cache.
///
/// Bytes that no fsync is known to have covered are rewritten first. A failed fsync marks unwritten pages as clean, so
/// a later fsync would skip them (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
fn sync_segments(recoverer: &Recoverer<'_>, walk: &Walk) -> Result<(), OpenError> {
    let disk = recoverer.shared.files.disk();
    let dir = &recoverer.shared.dir;
    if recoverer.last_shutdown == LastShutdown::Clean {
        return Ok(());
    }
    let first_dirty = recoverer.listing.floor(recoverer.checkpointed.recovery_point);
    let flushed = recoverer.flushed_offset().max(recoverer.listing.replayed_offset());
    if flushed > recoverer.flushed_offset() {
        debug!(dir = %dir.display(), offset = %flushed, "not rewriting the batches that the replay has flushed");
    }
    for (at, segment_file) in recoverer.listing.segments.iter().enumerate().skip(first_dirty) {
        let (file, path) = recoverer.open(*segment_file)?;
        let indexes = at.checked_sub(walk.first).and_then(|walked| walk.indexes.get(walked));
        let end = recoverer.listing.segments.get(at + 1).map_or(walk.end, |next| next.base_offset);
        let from = match end <= flushed {
            true => segment_file.len,
            false => indexes.and_then(|indexes| indexes.floor(flushed)).map_or(0, |(position, _)| position),
        };
        let rewrite = |chunk: &[u8], position| file.write_all_at(&[chunk], position).map(|()| true);
        each_chunk(&*file, from.min(segment_file.len), segment_file.len, rewrite).map_err(OpenError::io(&path))?;
        file.sync_data().map_err(OpenError::io(&path))?;
    }
    disk.sync_dir(dir).map_err(OpenError::io(dir))?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => disk.sync_dir(parent).map_err(OpenError::io(parent)),
        _ => Ok(()),
    }
}

/// Rewrites the index files of each closed segment that recovery scanned, if they are missing or their recorded lengths
/// and checksums do not match the indexes rebuilt from the log.
fn write_indexes(recoverer: &Recoverer<'_>, walk: &Walk) -> Result<(), OpenError> {
    let shared = recoverer.shared;
    let listing = &recoverer.listing;
    let disk = shared.files.disk();
    let dir = &shared.dir;
    let io = OpenError::io;
    let closed = listing.segments.len() - usize::from(walk.appendable);
    let mut changed = recoverer.report.truncated_at.is_some();
    for (at, indexes) in (walk.first..closed).zip(&walk.indexes) {
        let segment_file = listing.segments[at];
        let offsets = indexes.encode_offsets();
        let times = indexes.encode_times();
        let summary = Summary::new(indexes, segment_file.len, &offsets, &times);
        let stored_summary = shared.summary(segment_file.base_offset, segment_file.len).map_err(io(dir))?;
        let files_exist = listing.has_indexes(segment_file);
        // The old summary of a segment with missing records is kept, because it is evidence of the loss.
        if (stored_summary == Some(summary) && files_exist) || recoverer.has_missing_range(segment_file) {
            continue;
        }
        for (name, contents) in [
            (names::offset_index(segment_file.base_offset), offsets),
            (names::time_index(segment_file.base_offset), times),
        ] {
            let path = dir.join(name);
            replace_file(disk, &path, &contents).map_err(io(&path))?;
        }
        shared.with_summaries(|all| all.insert(segment_file.base_offset, summary)).map_err(io(dir))?;
        changed = true;
    }
    if changed {
        let path = dir.join(summary::FILE_NAME);
        let contents = shared.with_summaries(|all| summary::encode(all)).map_err(io(&path))?;
        replace_file(disk, &path, &contents).map_err(io(&path))?;
    }
    Ok(())
}
