//! Truncation of a torn tail during recovery. A tail that contains valid batches is first saved to `.cut-*` files.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, File, OpenMode, read_exact_at};
use chronik_protocol::types::Offset;

use crate::error::OpenError;
use crate::listing::SegmentFile;
use crate::names;
use crate::recovery::Recoverer;
use crate::scan::{Scan, ScanItem};
use crate::sync::remove_if_exists;
use crate::walk::TornTail;

const CHUNK_BYTES: usize = 256 << 10;
/// The maximum number of backup copies that recovery keeps of log tails truncated at the same offset.
const MAX_COPIES_PER_OFFSET: u32 = 100;

/// Durably truncates the log to `end`, and updates recovery's list of segment files so that the shortened segment is
/// the last one.
///
/// The order of the steps lets recovery repeat an interrupted truncation: back up the bytes to be removed, remove the
/// later segments from last to first, then shorten the torn segment.
pub(crate) fn truncate(recoverer: &mut Recoverer<'_>, torn: TornTail, end: Offset) -> Result<(), OpenError> {
    let later: Vec<SegmentFile> = recoverer.listing.segments.split_off(torn.segment + 1);
    let segment_file = recoverer.listing.segments[torn.segment];
    let (file, path) = recoverer.open(segment_file)?;
    let disk = recoverer.shared.files.disk();
    let dir = &recoverer.shared.dir;
    let has_valid_batches = torn.has_valid_batches || contains_valid_batch(recoverer, &later)?;
    let mut saved_files = Vec::new();
    if has_valid_batches && torn.position < segment_file.len {
        let name = format!("{}.cut-{end}", names::log(segment_file.base_offset));
        saved_files.extend(
            save_tail(disk, dir, &name, &*file, torn.position, segment_file.len).map_err(OpenError::io(&path))?,
        );
    }
    for removed in later.iter().rev() {
        let path = dir.join(names::log(removed.base_offset));
        let saved = discard(disk, dir, *removed, has_valid_batches && removed.len > 0).map_err(OpenError::io(&path))?;
        saved_files.extend(saved);
    }
    file.set_len(torn.position).and_then(|()| file.sync_data()).map_err(OpenError::io(&path))?;
    let remove_summaries =
        |summaries: &mut crate::summary::Summaries| drop(summaries.split_off(&segment_file.base_offset));
    recoverer.shared.with_summaries(remove_summaries).map_err(OpenError::io(dir))?;
    let report = &mut recoverer.report;
    report.truncated_at = Some(end);
    report.truncated_bytes = segment_file.len - torn.position + later.iter().map(|removed| removed.len).sum::<u64>();
    report.saved_files = saved_files;
    recoverer.listing.segments[torn.segment].len = torn.position;
    Ok(())
}

fn contains_valid_batch(recoverer: &Recoverer<'_>, segments: &[SegmentFile]) -> Result<bool, OpenError> {
    for segment_file in segments {
        let (file, path) = recoverer.open(*segment_file)?;
        let mut scan = Scan::new(file, segment_file.len, segment_file.base_offset, Offset::MAX, Offset(0), &[]);
        let valid = match scan.next().map_err(OpenError::io(&path))? {
            ScanItem::Batch { .. } => true,
            ScanItem::Invalid { .. } => scan.resync().map_err(OpenError::io(&path))?.is_some(),
            ScanItem::End => false,
        };
        if valid {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes a segment from the log. If `keep` is set, renames its file instead of deleting it and returns the new path.
fn discard(disk: &dyn Disk, dir: &Path, removed: SegmentFile, keep: bool) -> io::Result<Option<PathBuf>> {
    let path = dir.join(names::log(removed.base_offset));
    for index in names::indexes(removed.base_offset) {
        remove_if_exists(disk, &dir.join(index))?;
    }
    let kept = if keep {
        disk.open(&path, OpenMode::ReadWrite)?.sync_data()?;
        let to = unused_path(disk, dir, &format!("{}.cut-{}", names::log(removed.base_offset), removed.base_offset))?;
        disk.rename(&path, &to)?;
        Some(to)
    } else {
        disk.remove_file(&path)?;
        None
    };
    disk.sync_dir(dir)?;
    Ok(kept)
}

/// Backs up the bytes that recovery is about to truncate (`from..to` of `file`) to a new file, and returns its path.
/// Reuses an identical backup left by an interrupted recovery. Returns `None` if `MAX_COPIES_PER_OFFSET` different
/// backups already exist for this offset.
pub(crate) fn save_tail(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    file: &dyn File,
    from: u64,
    to: u64,
) -> io::Result<Option<PathBuf>> {
    for attempt in 0..MAX_COPIES_PER_OFFSET {
        let path = dir.join(numbered(name, attempt));
        if disk.exists(&path)? {
            if has_same_bytes(disk, &path, file, from, to)? {
                return Ok(Some(path));
            }
            continue;
        }
        copy_to_file(disk, file, from..to, &path)?;
        return Ok(Some(path));
    }
    Ok(None)
}

/// Atomically and durably creates the file at `path` with the bytes at `positions` of `file`.
pub(crate) fn copy_to_file(disk: &dyn Disk, file: &dyn File, positions: Range<u64>, path: &Path) -> io::Result<()> {
    let Range { start, end } = positions;
    let mut tmp = path.to_owned();
    tmp.as_mut_os_string().push(".tmp");
    let dir = disk.open_dir(path.parent().unwrap_or(Path::new(".")))?;
    let copy = disk.open(&tmp, OpenMode::Create)?;
    copy.set_len(0)?;
    each_chunk(file, start, end, |chunk, at| copy.write_all_at(&[chunk], at - start).map(|()| true))
        .inspect_err(|_| _ = disk.remove_file(&tmp))?;
    copy.sync_data()?;
    disk.rename(&tmp, path)?;
    dir.sync()
}

fn numbered(name: &str, attempt: u32) -> String {
    if attempt == 0 { name.to_owned() } else { format!("{name}.{attempt}") }
}

pub(crate) fn unused_path(disk: &dyn Disk, dir: &Path, name: &str) -> io::Result<PathBuf> {
    for attempt in 0..MAX_COPIES_PER_OFFSET {
        let path = dir.join(numbered(name, attempt));
        if !disk.exists(&path)? {
            return Ok(path);
        }
    }
    Ok(dir.join(name))
}

/// Returns whether the file at `path` equals the byte range `from..to` of `file`.
fn has_same_bytes(disk: &dyn Disk, path: &Path, file: &dyn File, from: u64, to: u64) -> io::Result<bool> {
    let copy = disk.open(path, OpenMode::Read)?;
    if copy.len()? != to - from {
        return Ok(false);
    }
    let mut other = Vec::new();
    each_chunk(file, from, to, |chunk, at| {
        other.resize(chunk.len(), 0);
        read_exact_at(&*copy, &mut other, at - from)?;
        Ok(other == chunk)
    })
}

/// Calls `each` with every chunk of the byte range `from..to` and its position. Stops and returns `false` as soon as
/// `each` returns `false`.
pub(crate) fn each_chunk(
    file: &dyn File,
    from: u64,
    to: u64,
    mut each: impl FnMut(&[u8], u64) -> io::Result<bool>,
) -> io::Result<bool> {
    let mut buf = vec![0; CHUNK_BYTES.min((to - from) as usize)];
    let mut at = from;
    while at < to {
        let len = buf.len().min((to - at) as usize);
        read_exact_at(file, &mut buf[..len], at)?;
        if !each(&buf[..len], at)? {
            return Ok(false);
        }
        at += len as u64;
    }
    Ok(true)
}
