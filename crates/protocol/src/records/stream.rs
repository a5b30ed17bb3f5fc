//! Parses records from a decompression stream through a fixed-size buffer. A record that fits in the buffer is parsed
//! in place, and a larger one is parsed incrementally.

use std::ops::ControlFlow;

use super::parse::{self, Input, Slice};
use super::{RecordFault, RecordMeta, RecordsError, read_some};
use crate::compression::Decoder;

/// The size of the buffer for decompressed data, in bytes.
const WINDOW: usize = 64 * 1024;
/// The maximum size of a record's length prefix, in bytes.
const MAX_LENGTH_BYTES: usize = 5;

struct Window<'a> {
    decoder: Decoder<'a>,
    buf: Vec<u8>,
    /// The read position. `buf[start..end]` is decompressed but not yet read, and `start <= end <= buf.len()`.
    start: usize,
    end: usize,
    ended: bool,
}

impl Window<'_> {
    fn buffered(&self) -> &[u8] {
        &self.buf[self.start..self.end]
    }

    /// Decompresses until at least `n` bytes are buffered or the stream ends. `n` must not exceed [`WINDOW`].
    #[inline]
    fn ensure_buffered(&mut self, n: usize) -> Result<(), RecordsError> {
        if self.end - self.start >= n || self.ended { Ok(()) } else { self.fill(n) }
    }

    #[cold]
    fn fill(&mut self, n: usize) -> Result<(), RecordsError> {
        self.buf.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        while self.end < n && !self.ended {
            match read_some(&mut self.decoder, &mut self.buf[self.end..]) {
                Ok(0) => self.ended = true,
                Ok(read) => self.end += read,
                Err(error) => return Err(self.decoder.classify_error(&error).into()),
            }
        }
        Ok(())
    }
}

/// An [`Input`] that streams a record that is larger than the buffer.
struct LargeRecord<'w, 'a> {
    window: &'w mut Window<'a>,
    remaining: usize,
}

enum LargeRecordError {
    Fault(RecordFault),
    Stream(RecordsError),
    Truncated,
}

impl From<RecordFault> for LargeRecordError {
    fn from(fault: RecordFault) -> Self {
        LargeRecordError::Fault(fault)
    }
}

impl Input for LargeRecord<'_, '_> {
    type Error = LargeRecordError;

    fn byte(&mut self) -> Result<u8, LargeRecordError> {
        self.remaining = self.remaining.checked_sub(1).ok_or(RecordFault::FieldPastEnd)?;
        self.window.ensure_buffered(1).map_err(LargeRecordError::Stream)?;
        let byte = *self.window.buffered().first().ok_or(LargeRecordError::Truncated)?;
        self.window.start += 1;
        Ok(byte)
    }

    fn skip(&mut self, n: usize) -> Result<(), LargeRecordError> {
        self.remaining = self.remaining.checked_sub(n).ok_or(RecordFault::FieldPastEnd)?;
        let mut to_skip = n;
        while to_skip > 0 {
            self.window.ensure_buffered(1).map_err(LargeRecordError::Stream)?;
            let step = to_skip.min(self.window.buffered().len());
            if step == 0 {
                return Err(LargeRecordError::Truncated);
            }
            self.window.start += step;
            to_skip -= step;
        }
        Ok(())
    }

    fn remaining(&self) -> usize {
        self.remaining
    }
}

pub(super) fn walk(
    count: i32,
    decoder: Decoder<'_>,
    mut visit: impl FnMut(RecordMeta) -> ControlFlow<()>,
) -> Result<(), RecordsError> {
    let mut window = Window { decoder, buf: vec![0; WINDOW], start: 0, end: 0, ended: false };
    for index in 0..count {
        let meta = next(&mut window, index, count)?;
        if visit(meta).is_break() {
            return Ok(());
        }
    }
    window.ensure_buffered(1)?;
    if window.buffered().is_empty() { Ok(()) } else { Err(RecordsError::Trailing { count }) }
}

#[inline]
fn next(window: &mut Window<'_>, index: i32, count: i32) -> Result<RecordMeta, RecordsError> {
    let malformed = |fault| RecordsError::Malformed { index, fault };
    window.ensure_buffered(MAX_LENGTH_BYTES)?;
    let mut slice = Slice::new(window.buffered());
    let len = parse::varint(&mut slice).map_err(|fault| match fault {
        RecordFault::FieldPastEnd => RecordsError::Truncated { index, count },
        fault => malformed(fault),
    })?;
    let len = usize::try_from(len).map_err(|_| malformed(RecordFault::NegativeLength))?;
    window.start = window.end - slice.remaining();
    if len > WINDOW {
        return parse::meta(&mut LargeRecord { window, remaining: len }).map_err(|error| match error {
            LargeRecordError::Fault(fault) => malformed(fault),
            LargeRecordError::Stream(error) => error,
            LargeRecordError::Truncated => RecordsError::Truncated { index, count },
        });
    }
    window.ensure_buffered(len)?;
    let record = window.buffered().get(..len).ok_or(RecordsError::Truncated { index, count })?;
    let meta = parse::meta(&mut Slice::new(record)).map_err(malformed)?;
    window.start += len;
    Ok(meta)
}
