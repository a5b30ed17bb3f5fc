//! Replay of the journal after a crash. It writes the journaled batches to their segment files, so that log recovery
//! finds the same files as if each batch had been flushed there.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, File, OpenMode, is_disk_full, map_concurrently, read_exact_at, read_file};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::types::Offset;
use tracing::{error, info, warn};

use super::format::{self, Entry, Predecessor, header_crc};
use super::{FILE_NAMES, remove_files};
use crate::names;

/// The size in bytes above which a file is not read. A journal file stays far below it.
const MAX_READ_BYTES: u64 = 1 << 30;

/// The journaled batches of one log in the order of their appends, by the base offset of their segment.
type LogBatches<'a> = BTreeMap<Offset, Vec<(Predecessor, &'a [u8])>>;

/// Replays and then deletes the journal in the data directory `dir`. An interrupted replay can be repeated.
pub(super) fn replay(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let mut files = Vec::new();
    for path in FILE_NAMES.map(|name| dir.join(name)) {
        let bytes = read_file(disk, &path, MAX_READ_BYTES).map_err(|error| with_path(&path, error))?;
        files.extend(bytes.map(|bytes| (path, bytes)));
    }
    let mut files: Vec<_> = files.iter().map(|(path, bytes)| (path, format::decode(bytes))).collect();
    files.sort_by_key(|(_, contents)| contents.as_ref().map(|contents| contents.generation));
    let mut logs = BTreeMap::<&str, LogBatches<'_>>::new();
    for (path, contents) in &files {
        let Some(contents) = contents else { continue };
        if let Some(position) = contents.corrupt_position {
            error!(file = %path.display(), position,
                "skipping a corrupt part of the journal. If the machine lost power, the latest records of some \
                 partitions may be lost on this broker; check the disk");
        }
        for entry in &contents.entries {
            match *entry {
                Entry::Batch { name, follows, batch } => {
                    logs.entry(name).or_default().entry(follows.segment).or_default().push((follows, batch));
                }
                Entry::Revocation { name } => drop(logs.remove(name)),
            }
        }
    }
    let restored = if logs.is_empty() { 0 } else { replay_logs(disk, dir, &logs)? };
    if restored > 0 {
        info!(batches = restored, "restored record batches from the journal after a power loss");
    }
    remove_files(disk, dir, files.iter().map(|(path, _)| path.as_path()))
}

fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot replay the journal: {}: {error}", path.display()))
}

/// Replays several logs at a time, because each needs an fsync. Returns the number of missing or torn batches.
fn replay_logs(disk: &dyn Disk, dir: &Path, logs: &BTreeMap<&str, LogBatches<'_>>) -> io::Result<usize> {
    let results = map_concurrently(disk, logs.iter(), |(name, batches)| {
        let log_dir = dir.join(name);
        replay_log(disk, &log_dir, batches).map_err(|error| with_path(&log_dir, error))
    });
    results.into_iter().sum()
}

/// Writes and flushes the batches of one log. Returns the number of batches that were missing or torn.
fn replay_log(disk: &dyn Disk, dir: &Path, segments: &LogBatches<'_>) -> io::Result<usize> {
    let files = match disk.names(dir) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(0),
        files => files?,
    };
    // The log is durable below its latest producer snapshot, and compaction may have rewritten it there.
    let flushed = files.iter().filter_map(|name| names::parse_offset(name, ".snapshot")).max().unwrap_or(Offset(0));
    let is_needed = |batch: &[u8]| BatchHeader::parse(batch).is_some_and(|header| header.base_offset >= flushed);
    let mut restored = 0;
    for (base_offset, batches) in segments {
        let name = names::log(*base_offset);
        let needed: Vec<_> = batches.iter().copied().filter(|(_, batch)| is_needed(batch)).collect();
        if needed.is_empty() || !files.contains(&name) {
            continue;
        }
        let file = disk.open(&dir.join(name), OpenMode::ReadWrite)?;
        for run in needed.chunk_by(|(_, previous), (follows, _)| follows.header_crc == header_crc(previous)) {
            let batches = Vec::from_iter(run.iter().map(|(_, batch)| *batch));
            let (written, missing) = restore(&*file, run[0].0, &batches)?;
            restored += missing;
            if let Some(first) = batches.get(written).and_then(|batch| BatchHeader::parse(batch)) {
                warn!(dir = %dir.display(), from_offset = %first.base_offset, batches = batches.len() - written,
                    "skipping journaled batches, because they do not continue the segment file. This is harmless if \
                     the power loss interrupted an earlier write; otherwise the file is corrupt or was replaced");
            }
        }
        file.sync_data()?;
    }
    Ok(restored)
}

/// Writes consecutive batches to their position in a segment file. Returns the number of batches that the file now
/// contains, and how many of those were missing or torn.
///
/// Nothing is written if the file lacks the batch that they follow, and writing stops before a position that contains
/// another valid batch. A journal with a lost revocation, or a log that an operator has replaced, therefore cannot
/// corrupt records.
fn restore(file: &dyn File, follows: Predecessor, batches: &[&[u8]]) -> io::Result<(usize, usize)> {
    let previous = read(file, follows.position.into(), HEADER_LEN)?;
    let previous = BatchHeader::parse(&previous).filter(|_| header_crc(&previous) == follows.header_crc);
    let Some(previous_size) = previous.and_then(|header| header.size()) else { return Ok((0, 0)) };
    let start = u64::from(follows.position) + previous_size as u64;
    let existing = read(file, start, batches.iter().map(|batch| batch.len()).sum())?;
    let (mut count, mut bytes, mut restored) = (0, 0, 0);
    for batch in batches {
        if existing.get(bytes..bytes + batch.len()) != Some(batch) {
            if has_other_batch(file, start + bytes as u64, batch)? {
                break;
            }
            restored += 1;
        }
        (count, bytes) = (count + 1, bytes + batch.len());
    }
    // Intact batches are written too, because a failed fsync can leave pages in the cache that are marked as clean.
    match file.write_all_at(&batches[..count], start) {
        // A copy-on-write file system needs space even for that, and a full disk must not prevent the start.
        Err(error) if is_disk_full(&error) && restored == 0 => Ok((count, 0)),
        written => written.map(|()| (count, restored)),
    }
}

/// Returns whether the file has a valid batch at `position` that is not a torn copy of `batch`.
fn has_other_batch(file: &dyn File, position: u64, batch: &[u8]) -> io::Result<bool> {
    let found = read(file, position, HEADER_LEN)?;
    // The CRC does not cover the base offset and the leader epoch, which can therefore be lost from a valid batch.
    let is_torn_copy = found.iter().zip(batch).all(|(found, journaled)| found == journaled || *found == 0);
    let Some(header) = BatchHeader::parse(&found).filter(|_| !is_torn_copy) else { return Ok(false) };
    let Some(size) = header.size() else { return Ok(false) };
    let other = read(file, position, size)?;
    Ok(other.len() == size && crc_of(&other) == header.crc)
}

/// Returns `len` bytes at `position`, or fewer if the file ends before them.
fn read(file: &dyn File, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; file.len()?.saturating_sub(position).min(len as u64) as usize];
    read_exact_at(file, &mut bytes, position)?;
    Ok(bytes)
}
