//! Buffered writing of a compacted segment.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{File, OpenMode};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::Offset;

use super::{CompactionError, cleaned_path};
use crate::index::Indexes;
use crate::shared::Shared;

/// The number of bytes that are written and flushed at a time. One fsync of a whole segment would occupy the disk for
/// seconds, and the fsyncs of producers would queue behind it.
const WRITE_CHUNK: usize = 1 << 20;

/// A writer for a `.cleaned` segment file and its in-memory indexes.
pub(super) struct SegmentWriter {
    file: Arc<dyn File>,
    buffer: Vec<u8>,
    /// The number of bytes written to the file, excluding the buffer.
    written: u64,
    indexes: Indexes,
    index_interval: u32,
}

impl SegmentWriter {
    pub(super) fn create(shared: &Shared, base_offset: Offset) -> Result<Self, CompactionError> {
        let path = cleaned_path(shared, base_offset);
        let open = || shared.files.disk().open(&path, OpenMode::Create);
        let file = shared.unless_abandoned(open).ok_or(CompactionError::Aborted)??;
        file.set_len(0)?;
        let indexes = Indexes::new(base_offset);
        Ok(SegmentWriter { file, buffer: Vec::new(), written: 0, indexes, index_interval: shared.index_interval() })
    }

    pub(super) fn push(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), CompactionError> {
        let position = self.written + self.buffer.len() as u64;
        let size = batch.len() as u64;
        if position + size > i32::MAX as u64 {
            // The compacted segment can exceed the size limit, because setting a batch's delete horizon (KIP-534) can
            // make it slightly larger than the original.
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        self.indexes.add(header, position, size, self.index_interval);
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= WRITE_CHUNK { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), CompactionError> {
        self.file.write_all_at(&[&self.buffer], self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        self.file.sync_data().map_err(CompactionError::Sync)
    }

    /// Flushes the segment to disk. Returns its file, its size in bytes and its indexes.
    pub(super) fn finish(mut self) -> Result<(Arc<dyn File>, u64, Indexes), CompactionError> {
        self.flush()?;
        self.indexes.seal();
        Ok((self.file, self.written, self.indexes))
    }
}
