//! One of the two files of a journal.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::fs::{Disk, File, OpenMode, is_disk_full};
use chronik_protocol::fault_injection::{Fault, is_injected};

use super::format::{self, FILE_HEADER_BYTES, Generation, PAGE_BYTES};

/// The step in bytes in which a file grows. Growing makes an fsync more than twice as slow, because the file system
/// must also write its own metadata. The new space is therefore filled with zeros, which later blocks overwrite.
const GROWTH_BYTES: usize = 64 * PAGE_BYTES;

static ZEROS: [u8; FILE_HEADER_BYTES] = [0; FILE_HEADER_BYTES];

pub(super) struct JournalFile {
    pub path: PathBuf,
    /// The open file, or `None` until it has been created durably.
    file: Option<Arc<dyn File>>,
    /// The number of bytes in the flushed blocks of the current generation.
    pub used_bytes: u64,
    /// The size of the file in bytes.
    len: u64,
    /// Whether the file may contain a generation, which a failed write can also leave.
    pub is_written: bool,
}

impl JournalFile {
    pub fn new(path: PathBuf) -> Self {
        JournalFile { path, file: None, used_bytes: 0, len: 0, is_written: false }
    }

    /// Appends a block with the encoded `entries`, and flushes it. If the error is a lack of disk space or file
    /// descriptors, the next block takes its place.
    pub fn append(&mut self, disk: &dyn Disk, generation: Generation, entries: &[u8]) -> io::Result<()> {
        let file = self.open(disk)?;
        let file_header = if self.used_bytes == 0 { format::file_header(generation) } else { Vec::new() };
        let block_header = format::block_header(generation, entries);
        let mut parts = vec![&file_header[..], &block_header, entries];
        let data_end = self.used_bytes + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let block_end = data_end.next_multiple_of(PAGE_BYTES as u64);
        let write_end = if block_end > self.len { block_end.next_multiple_of(GROWTH_BYTES as u64) } else { block_end };
        let padding = (write_end - data_end) as usize;
        parts.extend(std::iter::repeat_n(&ZEROS[..], padding / ZEROS.len()));
        parts.push(&ZEROS[..padding % ZEROS.len()]);
        self.is_written = true;
        file.write_all_at(&parts, self.used_bytes)?;
        if !is_injected(Fault::AcknowledgedBeforeSynced) {
            sync(&*file)?;
        }
        if !file.is_linked()? {
            return Err(io::Error::other(format!("{} was deleted externally", self.path.display())));
        }
        (self.used_bytes, self.len) = (block_end, self.len.max(write_end));
        Ok(())
    }

    fn open(&mut self, disk: &dyn Disk) -> io::Result<Arc<dyn File>> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let dir = disk.open_dir(self.path.parent().unwrap_or(Path::new(".")))?;
        let file = disk.open(&self.path, OpenMode::Create)?;
        dir.sync()?;
        Ok(self.file.insert(file).clone())
    }

    /// Durably discards the generation in the file. If `keeps_space` is set, the file keeps the space that the
    /// generation used, so that the next one can overwrite it.
    pub fn retire(&mut self, keeps_space: bool) -> io::Result<()> {
        if let Some(file) = &self.file {
            let mut kept_bytes = if keeps_space { self.used_bytes } else { 0 };
            if kept_bytes > 0 {
                match file.write_all_at(&[&ZEROS], 0) {
                    // A copy-on-write file system needs free space to overwrite a page.
                    Err(error) if is_disk_full(&error) => kept_bytes = 0,
                    written => written?,
                }
            }
            file.set_len(kept_bytes)?;
            sync(&**file)?;
            self.len = kept_bytes;
        }
        (self.used_bytes, self.is_written) = (0, false);
        Ok(())
    }

    /// Returns whether the file occupies disk space.
    pub fn has_space(&self) -> bool {
        self.len > 0
    }
}

/// Flushes a file. The error is wrapped so that `ENOSPC` does not count as retriable.
fn sync(file: &dyn File) -> io::Result<()> {
    file.sync_data().map_err(io::Error::other)
}
