//! Replay of the journal after a crash. It writes the intact batches to their segment files, and leaves a [`Hint`] for
//! log recovery about everything else that the journal proves (`docs/decisions/corruption.md`).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use chronik_env::fs::{Disk, File, OpenMode, is_disk_full, is_unreadable, map_concurrently, read_exact_at, read_file};
use chronik_env::random::Random;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{Offset, PartitionId};
use tracing::{error, info, warn};

use super::contents::{Contents, LogEntries};
use super::file::JournalFile;
use super::format::{Batch, Location, PAGE_BYTES, header_crc};
use crate::error::OpenError;
use crate::hints::Hint;
use crate::scan::{Scan, ScanItem};
use crate::unclean::UncleanPartitions;
use crate::{names, partition_metadata};

/// The size in bytes above which a file is not read. A journal file stays far below it.
const MAX_READ_BYTES: u64 = 1 << 30;

/// The result of replaying one log.
#[derive(Default)]
struct Replayed {
    /// The number of batches that were missing or torn.
    restored: usize,
    /// Whether a batch that was durable does not follow the batch before it.
    has_hole: bool,
    /// Whether batches were skipped because the segment file has other batches in their place.
    has_conflict: bool,
    /// Whether intact batches could not be written again, because the disk is full.
    has_unwritten: bool,
}

/// Replays and then removes the journal in the data directory `dir`. An interrupted replay can be repeated.
pub(super) fn replay(disk: &dyn Disk, dir: &Path, random: &Random) -> io::Result<()> {
    let files = JournalFile::both(dir);
    let mut stored = Vec::new();
    for file in &files {
        let bytes = read_journal(disk, &file.path).map_err(|error| with_path(&file.path, error))?;
        stored.push((bytes, disk.exists(&file.witness)?));
    }
    let (contents, order) = Contents::read(&stored).map_err(|_| {
        let reason = "the journal has an unsupported format; start and stop the version of Chronik that wrote it";
        with_path(dir, io::Error::new(io::ErrorKind::InvalidData, reason))
    })?;

    let replayed = replay_logs(disk, dir, &contents)?;
    let restored: usize = replayed.iter().map(|log| log.restored).sum();
    if restored > 0 {
        info!(batches = restored, "restored record batches from the journal after a power loss");
    }
    if contents.is_corrupt {
        error!(dir = %dir.display(),
            "a part of the journal is corrupt or missing. If the machine lost power, this broker has lost the \
             records in that part. Unless the disk is full, the files are kept as *.corrupt-*; check the disk");
    }

    // Log recovery needs the reserved space that the replay has used, and the segments now have all intact batches.
    let is_kept = (contents.is_corrupt && !disk.is_using_reserve()) || replayed.iter().any(|log| log.has_conflict);
    let extension = is_kept.then(|| format!("journal.corrupt-{:016x}", random.next_u64()));
    order.into_iter().try_for_each(|index| match &extension {
        Some(extension) if !stored[index].0.is_empty() => files[index].set_aside(disk, extension),
        _ => files[index].delete(disk),
    })
}

fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot replay the journal: {}: {error}", path.display()))
}

/// Reads a file, which may be missing. A bad sector is read as zeros if a later page shows that the disk works.
fn read_journal(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    match read_file(disk, path, MAX_READ_BYTES) {
        Err(error) if is_unreadable(&error) => {}
        read => return read.map(Option::unwrap_or_default),
    }
    let file = disk.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; file.len()?.min(MAX_READ_BYTES) as usize];
    let mut last_read = Ok(());
    for (page, position) in bytes.chunks_mut(PAGE_BYTES).zip((0..).step_by(PAGE_BYTES)) {
        last_read = read_exact_at(&*file, page, position).or_else(|_| read_exact_at(&*file, page, position));
    }
    last_read.map(|()| bytes)
}

/// Replays several logs at a time, because each needs an fsync.
fn replay_logs(disk: &dyn Disk, dir: &Path, contents: &Contents<'_>) -> io::Result<Vec<Replayed>> {
    let unclean = if contents.unknown_offsets > 0 { unclean_directories(disk, dir)? } else { Vec::new() };
    let names: BTreeSet<&str> = contents.logs.keys().copied().chain(unclean.iter().map(String::as_str)).collect();
    if names.is_empty() || is_injected(Fault::ReplaySkipped) {
        return Ok(Vec::new());
    }
    let no_entries = LogEntries::default();
    let replay = |name: &str| {
        let log_dir = dir.join(name);
        let log = contents.logs.get(name).unwrap_or(&no_entries);
        replay_log(disk, &log_dir, log, contents).map_err(|error| with_path(&log_dir, error))
    };
    let results = map_concurrently(disk, names.into_iter(), |name| (name, replay(name)));
    // Another thread may have released the rest of the reserved disk space just after a write failed.
    let retry = |(name, result): (&str, io::Result<Replayed>)| match result {
        Err(error) if is_disk_full(&error) => replay(name),
        result => result,
    };
    results.into_iter().map(retry).collect()
}

/// Returns the names of the partition directories that the broker may have been writing to.
fn unclean_directories(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    let unclean = UncleanPartitions::read(disk, dir)?;
    let mut names = Vec::new();
    for entry in disk.list(dir)?.into_iter().filter(|entry| entry.is_dir) {
        let Some(index) = entry.name.rsplit_once('-').and_then(|(_, index)| index.parse().ok()) else { continue };
        let topic_id = match partition_metadata::read(disk, &dir.join(&entry.name)) {
            Err(OpenError::Io { path, error }) => return Err(with_path(&path, error)),
            read => read.ok().flatten(),
        };
        if unclean.as_ref().zip(topic_id).is_none_or(|(all, id)| all.contains(&(id, PartitionId(index)))) {
            names.push(entry.name);
        }
    }
    Ok(names)
}

/// Writes and flushes the batches of one log, and then writes its hints.
fn replay_log(disk: &dyn Disk, dir: &Path, log: &LogEntries<'_>, contents: &Contents<'_>) -> io::Result<Replayed> {
    let mut replayed = Replayed::default();
    let files = match disk.names(dir) {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(replayed),
        files => files?,
    };
    // The log is durable below its latest producer snapshot, and compaction may have rewritten it there.
    let flushed = files.iter().filter_map(|name| names::parse_offset(name, ".snapshot")).max().unwrap_or(Offset(0));
    let needed = &log.batches[log.batches.partition_point(|batch| batch.header.base_offset < flushed)..];
    let durable_offset = if is_injected(Fault::JournalLossUnnoticed) { Offset(0) } else { log.durable_offset };
    for batches in needed.chunk_by(|previous, next| previous.location.segment == next.location.segment) {
        let name = names::log(batches[0].location.segment);
        if files.contains(&name) {
            replayed.restore_segment(&disk.open(&dir.join(name), OpenMode::ReadWrite)?, batches, durable_offset)?;
        } else {
            replayed.has_hole = true;
        }
    }

    if replayed.has_conflict {
        warn!(dir = %dir.display(),
            "skipping journaled batches, because the segment file has other batches in their place; the file is \
             corrupt or was replaced");
    } else if durable_offset > flushed {
        let has_all_markers = log.has_lost_block && contents.unknown_offsets == 0;
        let has_loss = contents.is_corrupt || log.has_lost_block || replayed.has_hole;
        let hint = if has_all_markers {
            Hint::MarkersRestored(durable_offset)
        } else if !(has_loss || replayed.has_unwritten) {
            Hint::Replayed(durable_offset)
        } else {
            Hint::Durable(durable_offset)
        };
        match hint.write(disk, dir) {
            // A disk without free inodes must not prevent a start that has found nothing wrong.
            Err(error) if is_disk_full(&error) && !log.has_lost_block && !replayed.has_hole => {}
            written => written?,
        }
    }
    let hidden_offsets = (contents.unknown_offsets - log.passed_offsets) as i64;
    let is_suspect = hidden_offsets > 0 || log.torn_offset > flushed || replayed.has_conflict;
    if is_suspect {
        Hint::Suspect { hidden_offsets }.write(disk, dir)?;
    }
    if is_suspect || log.has_lost_block || replayed.has_hole {
        disk.sync_dir(dir)?;
    }
    Ok(replayed)
}

impl Replayed {
    /// Writes batches to their positions in a segment file, and flushes it.
    ///
    /// No other valid batch is overwritten, so a journal with a lost revocation, or a log that an operator has
    /// replaced, cannot corrupt records.
    fn restore_segment(&mut self, file: &Arc<dyn File>, batches: &[Batch<'_>], durable: Offset) -> io::Result<()> {
        for run in batches.chunk_by(|previous, next| next.location.previous_crc == header_crc(previous.bytes)) {
            if !has_previous_batch(&**file, run[0].location)? {
                // The power loss has interrupted the flush of an earlier batch, so this one was not acknowledged.
                if run[0].header.base_offset >= durable {
                    continue;
                }
                self.has_hole = true;
                if overlaps_other_batch(file, run)? {
                    self.has_conflict = true;
                    continue;
                }
            }
            self.restore_run(&**file, run)?;
        }
        file.sync_data().map_err(io::Error::other)
    }

    /// Writes consecutive batches, and stops before a position that contains another valid batch.
    fn restore_run(&mut self, file: &dyn File, run: &[Batch<'_>]) -> io::Result<()> {
        let start = u64::from(run[0].location.position);
        let existing = read(file, start, run.iter().map(|batch| batch.bytes.len()).sum())?;
        let restored_before = self.restored;
        let mut parts = Vec::new();
        let mut at = 0;
        for &Batch { bytes, .. } in run {
            if existing.get(at..at + bytes.len()) != Some(bytes) {
                if has_other_batch(file, start + at as u64, bytes)? {
                    self.has_conflict = true;
                    break;
                }
                self.restored += 1;
            }
            parts.push(bytes);
            at += bytes.len();
        }
        // Intact batches are written too, because a failed fsync can leave pages in the cache that are marked as clean.
        match file.write_all_at(&parts, start) {
            // A copy-on-write file system needs space even for that, and a full disk must not prevent the start.
            Err(error) if is_disk_full(&error) && self.restored == restored_before => {
                self.has_unwritten = true;
                Ok(())
            }
            written => written,
        }
    }
}

/// Returns whether the file has the header of the batch that directly precedes `location`.
fn has_previous_batch(file: &dyn File, location: Location) -> io::Result<bool> {
    let bytes = read(file, location.previous_position.into(), HEADER_LEN)?;
    let header = BatchHeader::parse(&bytes).filter(|_| header_crc(&bytes) == location.previous_crc);
    let end = header.and_then(|header| header.size()).map(|size| u64::from(location.previous_position) + size as u64);
    Ok(end == Some(location.position.into()))
}

/// Returns whether the file has a valid batch in the place of the consecutive batches `run` that is not one of them.
fn overlaps_other_batch(file: &Arc<dyn File>, run: &[Batch<'_>]) -> io::Result<bool> {
    let start = u64::from(run[0].location.position);
    let end = start + run.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>();
    if start >= file.len()? {
        return Ok(false);
    }
    let mut scan = Scan::new(file.clone(), file.len()?, run[0].location.segment, Offset::MAX, Offset(0), &[]);
    loop {
        match scan.next()? {
            ScanItem::Batch { position, size, .. } if position + size <= start => {}
            ScanItem::Batch { position, header, .. } if position < end => {
                let found = run.binary_search_by_key(&position, |batch| batch.location.position.into());
                if !found.is_ok_and(|at| run[at].header.crc == header.crc) {
                    return Ok(true);
                }
            }
            ScanItem::Invalid { .. } if scan.resync()?.is_some() => {}
            _ => return Ok(false),
        }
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
