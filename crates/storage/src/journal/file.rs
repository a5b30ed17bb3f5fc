//! One of the two files of a journal.
//!
//! An empty *witness* file exists from the file's first commit until it is emptied or deleted, so that the replay
//! notices if anything else has done that.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::fs::{Disk, File, OpenMode, is_disk_full};
use chronik_protocol::fault_injection::{Fault, is_injected};

use super::format::{self, Frame, Generation, PAGE_BYTES, Summary};
use super::{FILE_NAMES, Staged};
use crate::sync::remove_if_exists;

const WITNESS_NAMES: [&str; 2] = [".journal-0", ".journal-1"];
/// The step in bytes in which a file grows. Growing makes an fsync more than twice as slow, because the file system
/// must also write its own metadata. The new space is therefore filled with zeros, which later blocks overwrite.
pub(super) const GROWTH_BYTES: u64 = 64 * PAGE_BYTES as u64;
/// The least number of bytes after the last block. A file that was truncated is therefore shorter than its blocks
/// expect.
const SPARE_BYTES: u64 = GROWTH_BYTES / 2;

static ZEROS: [u8; 2 * PAGE_BYTES] = [0; 2 * PAGE_BYTES];

pub(super) struct JournalFile {
    pub path: PathBuf,
    pub witness: PathBuf,
    /// The open file, or `None` until it has been created durably.
    file: Option<Arc<dyn File>>,
    has_witness: bool,
    flushed: FlushedBlocks,
    /// The size of the file in bytes.
    len: u64,
    /// Whether the file may contain a generation, which a failed write can also leave.
    pub is_written: bool,
}

/// The totals of the current generation.
#[derive(Default)]
struct FlushedBlocks {
    count: u32,
    bytes: u64,
    offsets: u64,
    last_summary: Vec<u8>,
}

impl JournalFile {
    /// Returns the two files of the journal in `dir`, without accessing them.
    pub fn both(dir: &Path) -> [Self; 2] {
        [0, 1].map(|index| JournalFile {
            path: dir.join(FILE_NAMES[index]),
            witness: dir.join(WITNESS_NAMES[index]),
            file: None,
            has_witness: false,
            flushed: FlushedBlocks::default(),
            len: 0,
            is_written: false,
        })
    }

    /// Returns the number of bytes in the flushed blocks of the current generation.
    pub fn used_bytes(&self) -> u64 {
        self.flushed.bytes
    }

    /// Appends a block and flushes it. If the error is a lack of disk space or file descriptors, the next block takes
    /// its place.
    pub fn append(&mut self, disk: &dyn Disk, generation: Generation, staged: &Staged) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(create(disk, &self.path)?).clone(),
        };
        let flushed = &self.flushed;
        let file_header = match flushed.count {
            0 => format::header_page(generation, format::FILE_HEADER).repeat(2),
            _ => Vec::new(),
        };
        let entries = Frame { generation, frame_type: format::ENTRIES, block: flushed.count, payload: &staged.entries };
        let header = entries.header();
        let summary = Summary {
            file_bytes: self.len,
            position: flushed.bytes + file_header.len() as u64,
            earlier_offsets: flushed.offsets,
            parity: format::parity(&[&header, entries.payload]),
            entries: &staged.summary,
        };
        let summary = Frame { frame_type: format::SUMMARY, payload: &summary.encode(), ..entries }.encode();
        let padding = &ZEROS[..entries.size() - header.len() - entries.payload.len()];
        let mut parts = vec![&file_header[..], &header, entries.payload, padding, &summary, &flushed.last_summary];
        let data_end = flushed.bytes + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let block_end = data_end.next_multiple_of(PAGE_BYTES as u64);
        parts.push(&ZEROS[..(block_end - data_end) as usize]);

        self.is_written = true;
        // The file grows first, so that a full disk leaves no partial block.
        let len = self.len.max(len_for(block_end));
        if len > self.len {
            file.write_all_at(&vec![&ZEROS[..]; (len - self.len) as usize / ZEROS.len()], self.len)?;
        }
        file.write_all_at(&parts, flushed.bytes)?;
        if !is_injected(Fault::AcknowledgedBeforeSynced) {
            sync(&*file)?;
        }
        if !file.is_linked()? {
            return Err(io::Error::other(format!("{} was deleted externally", self.path.display())));
        }
        self.len = len;
        let offsets = flushed.offsets + staged.offsets;
        self.flushed = FlushedBlocks { count: flushed.count + 1, bytes: block_end, offsets, last_summary: summary };
        if !self.has_witness {
            create(disk, &self.witness)?;
            self.has_witness = true;
        }
        Ok(())
    }

    /// Durably discards the generation in the file. If `keeps_space` is set, the file keeps the space that the
    /// generation used, so that the next one can overwrite it. If the error is a lack of file descriptors, the call can
    /// be repeated.
    pub fn retire(&mut self, disk: &dyn Disk, keeps_space: bool) -> io::Result<()> {
        if let Some(file) = &self.file {
            let mut kept_bytes = if keeps_space && self.flushed.count > 0 { len_for(self.flushed.bytes) } else { 0 };
            if kept_bytes > 0 {
                let page = format::header_page(Generation::default(), format::RETIRED);
                match file.write_all_at(&[&page[..]; 3], 0) {
                    // A copy-on-write file system needs free space to overwrite a page.
                    Err(error) if is_disk_full(&error) => kept_bytes = 0,
                    written => written.and_then(|()| sync(&**file))?,
                }
            }
            if kept_bytes == 0 {
                remove(disk, &self.witness)?;
                self.has_witness = false;
            }
            if kept_bytes == 0 || kept_bytes < self.len {
                file.set_len(kept_bytes).map_err(io::Error::other)?;
                sync(&**file)?;
            }
            self.len = kept_bytes;
        }
        self.flushed = FlushedBlocks::default();
        self.is_written = false;
        Ok(())
    }

    /// Returns whether the file occupies disk space.
    pub fn has_space(&self) -> bool {
        self.len > 0
    }

    /// Durably deletes the file. The older generation must be deleted first, because the newer one can revoke its
    /// entries.
    pub fn delete(&self, disk: &dyn Disk) -> io::Result<()> {
        remove(disk, &self.witness)?;
        remove(disk, &self.path)
    }

    /// Like [`JournalFile::delete`], but keeps the contents under a name with `extension`.
    pub fn set_aside(&self, disk: &dyn Disk, extension: &str) -> io::Result<()> {
        remove(disk, &self.witness)?;
        disk.rename(&self.path, &self.path.with_extension(extension))?;
        disk.sync_dir(parent(&self.path))
    }
}

/// Returns the size of a file whose blocks end at `used_bytes`.
fn len_for(used_bytes: u64) -> u64 {
    (used_bytes + SPARE_BYTES).next_multiple_of(GROWTH_BYTES)
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

fn create(disk: &dyn Disk, path: &Path) -> io::Result<Arc<dyn File>> {
    let dir = disk.open_dir(parent(path))?;
    let file = disk.open(path, OpenMode::Create)?;
    dir.sync().map(|()| file)
}

fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if !disk.exists(path)? {
        return Ok(());
    }
    let dir = disk.open_dir(parent(path))?;
    remove_if_exists(disk, path)?;
    dir.sync()
}

/// Flushes a file. The error is wrapped so that `ENOSPC` does not count as retriable.
fn sync(file: &dyn File) -> io::Result<()> {
    file.sync_data().map_err(io::Error::other)
}
