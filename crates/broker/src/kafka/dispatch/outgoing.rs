//! A response that is being sent to a client: in-memory bytes, interleaved with record data that stays in the log files
//! until it is sent.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Buf;
use chronik_env::fs::FileSlice;
use chronik_protocol::frame::{ResponseFrame, is_placeholder};

/// The unsent part of an encoded response. A "hole" in the frame is a placeholder for a range of a log file.
pub(crate) struct Outgoing {
    frame: ResponseFrame,
    /// The log file ranges to send in place of the record placeholders ("holes") in the encoded response, in order.
    files: VecDeque<FileSlice>,
    /// Total size of the response in bytes, including the file ranges.
    pub(crate) size: usize,
    /// The part of `size` that is not in files.
    pub(crate) memory_bytes: usize,
}

impl Outgoing {
    pub(crate) fn new(frame: ResponseFrame, files: VecDeque<FileSlice>) -> Self {
        let size = frame.remaining();
        let file_bytes: usize = files.iter().map(|file| file.len).sum();
        Outgoing { size, memory_bytes: size.saturating_sub(file_bytes), frame, files }
    }

    /// Returns the file range to send next, or `None` if the next bytes are in memory.
    pub(crate) fn next_in_file(&self) -> Option<&FileSlice> {
        self.files.front().filter(|_| is_placeholder(self.frame.chunk()))
    }

    /// Fills `slices` with the in-memory bytes that precede the next file range. Returns the number of slices filled
    /// and whether they are known to reach the end of the response.
    pub(crate) fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> (usize, bool) {
        let count = self.frame.chunks_vectored(slices);
        let hole =
            if self.files.is_empty() { None } else { slices[..count].iter().position(|slice| is_placeholder(slice)) };
        match hole {
            Some(hole) => (hole, false),
            None => (count, count < slices.len()),
        }
    }

    /// Advances by `sent` bytes, but not past the end of the response. Returns the number of bytes consumed.
    pub(crate) fn advance(&mut self, sent: usize) -> usize {
        let consumed = sent.min(self.frame.remaining());
        if let Some(file) = self.files.front_mut().filter(|_| is_placeholder(self.frame.chunk())) {
            file.offset += consumed as u64;
            file.len -= consumed;
            if file.len == 0 {
                self.files.pop_front();
            }
        }
        self.frame.advance(consumed);
        consumed
    }

    pub(crate) fn is_sent(&self) -> bool {
        !self.frame.has_remaining()
    }
}
