//! Saves the records that a follower truncates because its leader lacks them (`docs/decisions/corruption.md`). They may
//! have been acknowledged, and no other copy may exist. The files are deleted when retention passes their offsets, or
//! after [`RETENTION_MS`].

use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, OpenMode, is_disk_full, is_resource_exhausted};
use chronik_protocol::types::Offset;

use crate::error::ChangeError;
use crate::log::Log;
use crate::names;
use crate::scan::{Scan, ScanItem};
use crate::torn_tail::{save_tail, unused_path};

/// The time in milliseconds for which saved records are kept at most.
pub const RETENTION_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

/// Precedes the expiry time in a file name, in milliseconds since the Unix epoch.
const EXPIRES: &str = ".expires-";
const INFIX: &str = ".cut-diverged-";
/// The size in bytes up to which a copy is attempted on a nearly full disk.
const SMALL_COPY_BYTES: u64 = 1 << 20;

/// Returns the name of the file for the saved part of a segment, given the offset at which the log had ended.
pub(crate) fn file_name(first_offset: Offset, log_end: Offset) -> String {
    format!("{}{INFIX}{log_end}", names::log(first_offset))
}

/// Returns the names of the files with saved records in `dir`.
///
/// # Errors
///
/// Returns any I/O error from listing the directory.
pub fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    Ok(disk.names(dir)?.into_iter().filter(|name| name.contains(INFIX) && !name.ends_with(".tmp")).collect())
}

/// Deletes the expired files with saved records in `dir`, and adds the expiry time to the names of new ones.
///
/// # Errors
///
/// Returns the first I/O error. The call can be repeated.
pub fn expire(disk: &dyn Disk, dir: &Path, now_ms: i64) -> io::Result<()> {
    for name in list(disk, dir)? {
        let path = dir.join(&name);
        match name.split_once(EXPIRES).and_then(|(_, rest)| rest.split('.').next()?.parse::<i64>().ok()) {
            Some(expires_ms) if expires_ms <= now_ms => disk.remove_file(&path)?,
            Some(_) => {}
            None => disk.rename(&path, &dir.join(format!("{name}{EXPIRES}{}", now_ms.saturating_add(RETENTION_MS))))?,
        }
    }
    Ok(())
}

/// Saves the records from `offset` on in the directory of a closed log. The log must be deleted afterward, because
/// segments may be renamed.
///
/// # Errors
///
/// Returns the first I/O error. If the disk is full, the segments below `offset` are deleted to make room for a retry.
pub fn save_before_removal(disk: &dyn Disk, dir: &Path, offset: Offset) -> io::Result<()> {
    let mut bases: Vec<_> = disk.names(dir)?.iter().filter_map(|name| names::parse_offset(name, ".log")).collect();
    bases.sort_unstable();
    let (below, tail) = bases.split_at(bases.partition_point(|base| *base <= offset).saturating_sub(1));

    let saved = tail.iter().rev().try_for_each(|base| save_closed_segment(disk, dir, *base, offset));
    if saved.as_ref().is_err_and(is_disk_full) {
        below.iter().try_for_each(|base| disk.remove_file(&dir.join(names::log(*base))))?;
    }
    saved
}

fn save_closed_segment(disk: &dyn Disk, dir: &Path, base: Offset, offset: Offset) -> io::Result<()> {
    let path = dir.join(names::log(base));
    let file = disk.open(&path, OpenMode::ReadWrite)?;
    let len = file.len()?;
    let mut scan = Scan::new(file.clone(), len, base, Offset::MAX, offset, &[]);
    let from = loop {
        // An unreadable segment is kept whole.
        let Ok(item) = scan.next() else { break 0 };
        match item {
            ScanItem::Batch { header, .. } if header.last_offset() < offset => {}
            ScanItem::Batch { position, .. } | ScanItem::Invalid { position, .. } => break position,
            ScanItem::End => return Ok(()),
        }
    };

    let bytes = len - from;
    if from == 0 || (bytes > SMALL_COPY_BYTES && disk.space(dir)?.free_bytes < 2 * bytes) {
        file.sync_data()?;
        return disk.rename(&path, &unused_path(disk, dir, &file_name(base, offset))?);
    }
    save_tail(disk, dir, &file_name(offset, offset), &*file, from, len).map(drop)
}

/// Durably moves the files with saved records from `dir` to `target`, whose grandparent must exist. Returns whether
/// there were any.
///
/// # Errors
///
/// Returns the first I/O error. The call can be repeated.
pub fn move_all(disk: &dyn Disk, dir: &Path, target: &Path) -> io::Result<bool> {
    let saved = list(disk, dir)?;
    if saved.is_empty() {
        return Ok(false);
    }
    disk.create_dir_all(target)?;
    target.ancestors().skip(1).take(2).try_for_each(|parent| disk.sync_dir(parent))?;

    for name in saved {
        disk.rename(&dir.join(&name), &unused_path(disk, target, &name)?)?;
    }
    disk.sync_dir(target)?;
    Ok(true)
}

impl Log {
    /// Durably saves the batches that [`Log::truncate_to`] would remove for `offset`, and has the same preconditions.
    /// Whole segments are renamed instead of copied, so the log may become shorter.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Log::truncate_to`]. A copy that would fill the disk is not attempted.
    pub fn save_records_from(&mut self, offset: Offset) -> Result<(), ChangeError> {
        self.finish_pending_deletion()?;
        let offset = offset.max(self.log_start_offset());
        if offset < self.log_end_offset() {
            self.save_segments(offset).inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        }
        Ok(())
    }

    fn save_segments(&mut self, offset: Offset) -> io::Result<()> {
        let disk = self.shared.files.disk();
        let segments = self.shared.segments.load_full();
        let at = self.floor(offset);
        let point = self.truncation_point(offset)?;
        if point.segment < at && point.end > self.log_start_offset() {
            return self.truncate(offset, true);
        }
        let from = if point.segment == at { point.position } else { 0 };
        let to = segments[at].size();
        let bytes = to.saturating_sub(from);
        if bytes > SMALL_COPY_BYTES && disk.space(&self.shared.dir)?.free_bytes < bytes + bytes / 8 {
            let reason = format!("too little free disk space to save {bytes} bytes of records that the leader lacks");
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        if bytes > 0 {
            let name = file_name(point.end, self.log_end_offset());
            save_tail(disk, &self.shared.dir, &name, &*segments[at].file(&self.shared)?, from, to)?;
        }
        segments.get(at + 1).map_or(Ok(()), |next| self.truncate(next.base_offset, true))
    }
}

/// Deletes the saved records in `dir` that are below `log_start`. After an error, the next call tries again.
pub(crate) fn delete_below(disk: &dyn Disk, dir: &Path, log_start: Offset) {
    let log_end = |name: &str| name.split_once(INFIX)?.1.split('.').next()?.parse::<Offset>().ok();
    for name in disk.names(dir).unwrap_or_default() {
        if log_end(&name).is_some_and(|end| end <= log_start) {
            _ = disk.remove_file(&dir.join(name));
        }
    }
}
