//! Reads bytes from a socket and splits them into length-prefixed request frames.
//!
//! Frames are slices of pooled, page-aligned blocks. A block grows only to twice the bytes received or to the size of
//! the largest complete frame on this connection, so a length prefix cannot force a large allocation.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use chronik_env::block::{Block, BlockPool};
use chronik_env::net::Stream;
use tokio::io::ReadBuf;

/// The initial size of a connection's read buffer, in bytes.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// The size of the length prefix of each frame, in bytes.
const LENGTH_PREFIX_BYTES: usize = 4;

/// The first two bytes of a TLS ClientHello record. Read as a length prefix, they exceed the default maximum frame
/// size.
const TLS_HELLO: [u8; 2] = [22, 3];

/// An error that prevents any further reads from a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InputError {
    #[error("invalid request size {0}: the size is negative")]
    NegativeSize(i32),
    #[error(
        "request of {size} bytes exceeds the limit of {max} bytes (socket.request.max.bytes, or \
         sasl.server.max.receive.size before authentication)"
    )]
    TooLarge { size: usize, max: usize },
    #[error(
        "the client started a TLS handshake on a listener that does not use TLS; check the client's security.protocol"
    )]
    Tls,
    #[error("the client closed the connection after sending {received} bytes of an incomplete request")]
    TruncatedFrame { received: usize },
    #[error("failed to read from the socket: {0}")]
    Io(io::Error),
}

/// The result of one successful socket read.
pub(crate) enum ReadStatus {
    /// Bytes arrived. Call [`FrameReader::drain_frames`] to extract any complete frames.
    Data,
    /// The peer closed the connection at a frame boundary.
    Eof,
}

/// How much one socket read may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadLimit {
    /// As much as fits into the buffer.
    Buffer,
    /// At most this positive number of bytes, and nothing of the next frame.
    WithinFrame(usize),
}

/// The read side of one connection, which buffers bytes until they form complete frames.
pub(crate) struct FrameReader {
    pool: BlockPool,
    /// The read buffer. It is returned to the pool whenever it is empty, so an idle connection has none.
    block: Option<Block>,
    /// The number of valid bytes at the start of `block`. After [`FrameReader::drain_frames`], they contain at most a
    /// partial frame.
    filled: usize,
    /// The size in bytes of the largest complete frame received, including its length prefix.
    largest_frame: usize,
    max_frame: usize,
}

impl FrameReader {
    pub(crate) fn pool(&self) -> &BlockPool {
        &self.pool
    }

    pub(crate) fn new(pool: BlockPool, max_frame: usize) -> Self {
        FrameReader { pool, block: None, filled: 0, largest_frame: 0, max_frame }
    }

    /// Sets the maximum frame size in bytes, excluding the length prefix.
    pub(crate) fn set_max_frame(&mut self, max_frame: usize) {
        self.max_frame = max_frame;
    }

    /// Reads from the socket once. The read stops at the end of the current frame if `read_limit` requires it or the
    /// frame is larger than the initial buffer, so that a large frame does not share its buffer with the next one.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut dyn Stream,
        read_limit: ReadLimit,
    ) -> Poll<Result<ReadStatus, InputError>> {
        let frame_size = self.parse_frame_size(self.data())?;
        let max_filled = match read_limit {
            ReadLimit::Buffer => usize::MAX,
            ReadLimit::WithinFrame(bytes) => self.filled.saturating_add(bytes),
        };
        let mut block = match self.block.take() {
            Some(block) => self.grow(block, frame_size.unwrap_or(0).min(max_filled)),
            None => self.pool.take(READ_BUFFER_BYTES.min(max_filled)),
        };
        let stop_at_frame_end =
            read_limit != ReadLimit::Buffer || frame_size.is_some_and(|frame_size| frame_size > READ_BUFFER_BYTES);
        let limit = if stop_at_frame_end {
            frame_size.unwrap_or(LENGTH_PREFIX_BYTES).min(block.capacity()).min(max_filled)
        } else {
            block.capacity()
        };
        let filled = self.filled;
        let mut buf = ReadBuf::new(&mut block.first_mut(limit)[filled..]);
        let result = match Pin::new(stream).poll_read(cx, &mut buf) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(e)) => Poll::Ready(Err(InputError::Io(e))),
            Poll::Ready(Ok(())) if buf.filled().is_empty() && filled == 0 => Poll::Ready(Ok(ReadStatus::Eof)),
            Poll::Ready(Ok(())) if buf.filled().is_empty() => {
                Poll::Ready(Err(InputError::TruncatedFrame { received: filled }))
            }
            Poll::Ready(Ok(())) => {
                self.filled += buf.filled().len();
                Poll::Ready(Ok(ReadStatus::Data))
            }
        };
        if self.filled > 0 {
            self.block = Some(block);
        }
        result
    }

    /// Returns the number of bytes received for the current partial frame.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.filled
    }

    /// Returns the memory in bytes that the partial frame occupies. The buffer of a large frame is ahead of its bytes.
    pub(crate) fn allocated_bytes(&self) -> usize {
        match self.block.as_ref().map(Block::capacity).zip(self.frame_size()) {
            Some((capacity, size)) if capacity > READ_BUFFER_BYTES => capacity.min(LENGTH_PREFIX_BYTES + size),
            _ => self.filled,
        }
    }

    /// Returns the memory in bytes that the partial frame still needs.
    pub(crate) fn unallocated_bytes(&self) -> usize {
        (LENGTH_PREFIX_BYTES + self.frame_size().unwrap_or(0)).saturating_sub(self.allocated_bytes())
    }

    /// Returns the received bytes of the partial frame, without its length prefix.
    pub(crate) fn partial_frame(&self) -> &[u8] {
        self.data().get(LENGTH_PREFIX_BYTES..).unwrap_or_default()
    }

    /// Returns the announced size of the current partial frame in bytes, or `None` if it is unknown or invalid.
    pub(crate) fn frame_size(&self) -> Option<usize> {
        self.parse_frame_size(self.data()).ok()?.map(|size| size - LENGTH_PREFIX_BYTES)
    }

    fn data(&self) -> &[u8] {
        self.block.as_ref().map_or(&[], |block| &block.as_ref()[..self.filled])
    }

    /// Returns the buffer for the next read. If the frame does not fit, the buffer grows toward `frame_size` bytes, but
    /// only in proportion to what the client has actually sent, so that a false length prefix cannot force a large
    /// allocation.
    fn grow(&self, block: Block, frame_size: usize) -> Block {
        let allowed = frame_size.min(self.largest_frame.max(self.filled * 2));
        if frame_size <= block.capacity() || (self.filled < block.capacity() && allowed <= block.capacity()) {
            return block;
        }
        let mut larger = self.pool.take(allowed.max(self.filled + 1));
        larger.first_mut(self.filled).copy_from_slice(&block.as_ref()[..self.filled]);
        larger
    }

    /// Removes all complete frames from the buffer and passes each to `on_frame` without its length prefix.
    pub(crate) fn drain_frames(&mut self, mut on_frame: impl FnMut(Bytes)) -> Result<(), InputError> {
        let mut end = 0;
        let next_frame = loop {
            let data = &self.data()[end..];
            match self.parse_frame_size(data) {
                Ok(Some(size)) if size <= data.len() => end += size,
                incomplete_or_malformed => break incomplete_or_malformed,
            }
        };
        if end > 0
            && let Some(block) = self.block.take()
        {
            let full = block.freeze(self.filled);
            let rest = &full[end..];
            if !rest.is_empty() {
                let mut next = self.pool.take(rest.len().max(READ_BUFFER_BYTES));
                next.first_mut(rest.len()).copy_from_slice(rest);
                self.block = Some(next);
            }
            self.filled = rest.len();
            let mut at = 0;
            while at < end {
                let size = LENGTH_PREFIX_BYTES + length_at(&full, at).unwrap_or_default() as usize;
                self.largest_frame = self.largest_frame.max(size);
                on_frame(full.slice(at + LENGTH_PREFIX_BYTES..at + size));
                at += size;
            }
        }
        next_frame.map(drop)
    }

    fn parse_frame_size(&self, data: &[u8]) -> Result<Option<usize>, InputError> {
        let Some(len) = length_at(data, 0) else { return Ok(None) };
        let len = usize::try_from(len).map_err(|_| InputError::NegativeSize(len))?;
        if len > self.max_frame && data.starts_with(&TLS_HELLO) {
            return Err(InputError::Tls);
        }
        if len > self.max_frame {
            return Err(InputError::TooLarge { size: len, max: self.max_frame });
        }
        Ok(Some(LENGTH_PREFIX_BYTES + len))
    }
}

fn length_at(bytes: &[u8], at: usize) -> Option<i32> {
    let field: [u8; LENGTH_PREFIX_BYTES] = bytes.get(at..at + LENGTH_PREFIX_BYTES)?.try_into().ok()?;
    Some(i32::from_be_bytes(field))
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn next(
        input: &mut FrameReader,
        stream: &mut dyn Stream,
        frames: &mut Vec<Bytes>,
    ) -> Result<bool, InputError> {
        let read = poll_fn(|cx| input.poll_fill(cx, stream, ReadLimit::Buffer)).await?;
        input.drain_frames(|frame| frames.push(frame))?;
        Ok(matches!(read, ReadStatus::Data))
    }

    fn framed(body: &[u8]) -> Vec<u8> {
        [&(body.len() as i32).to_be_bytes()[..], body].concat()
    }

    #[tokio::test]
    async fn frames_of_any_size_are_reassembled_from_any_chunking() {
        let bodies: Vec<Vec<u8>> = [0, 1, 70_000, 3, 65_532, 65_536, 1_000_000, 2, 300_000, 64 * 1024 - 4]
            .iter()
            .map(|&n| (0..n).map(|i| (i * 7) as u8).collect())
            .collect();
        for chunk in [1_777, 65_536, 1 << 20] {
            let (mut ours, mut theirs) = tokio::io::duplex(chunk);
            let wire: Vec<u8> = bodies.iter().flat_map(|b| framed(b)).collect();
            let writer = tokio::spawn(async move {
                theirs.write_all(&wire).await.expect("reader should still be open");
            });
            let (mut input, mut frames) = (FrameReader::new(BlockPool::default(), 1 << 20), Vec::new());
            while next(&mut input, &mut ours, &mut frames).await.expect("frames should be valid") {}
            writer.await.expect("writer task should finish");
            assert!(frames.iter().map(|f| &f[..]).eq(bodies.iter().map(|b| &b[..])));
        }
    }

    #[tokio::test]
    async fn limited_read_stops_at_its_limit_and_at_the_end_of_the_frame() {
        let (mut ours, mut theirs) = tokio::io::duplex(1 << 16);
        let mut input = FrameReader::new(BlockPool::default(), 1 << 20);
        theirs.write_all(&framed(b"value").repeat(2)).await.expect("write should succeed");
        for expected in [4, 8, 0] {
            poll_fn(|cx| input.poll_fill(cx, &mut ours, ReadLimit::WithinFrame(4))).await.expect("read should succeed");
            input.drain_frames(|frame| assert_eq!(&frame[..], b"value")).expect("frame should be valid");
            assert_eq!(input.buffered_bytes(), expected);
        }
    }

    #[tokio::test]
    async fn length_prefix_does_not_allocate_the_announced_size() {
        let (mut ours, mut theirs) = tokio::io::duplex(1 << 16);
        let (mut input, mut frames) = (FrameReader::new(BlockPool::default(), 100 << 20), Vec::new());
        theirs.write_all(&(90i32 << 20).to_be_bytes()).await.expect("write should succeed");
        next(&mut input, &mut ours, &mut frames).await.expect("size within the limit should be accepted");
        theirs.write_all(&[0; 100]).await.expect("write should succeed");
        next(&mut input, &mut ours, &mut frames).await.expect("partial frame should be accepted");
        assert_eq!(input.block.as_ref().map(Block::capacity), Some(READ_BUFFER_BYTES));
        drop(theirs);
        assert!(matches!(
            next(&mut input, &mut ours, &mut frames).await,
            Err(InputError::TruncatedFrame { received: 104 })
        ));
    }

    #[tokio::test]
    async fn negative_and_oversized_lengths_are_rejected() {
        for (len, expected) in [(-1i32, "negative"), (i32::MIN, "negative"), (i32::MAX, "exceeds"), (1025, "exceeds")] {
            let (mut ours, mut theirs) = tokio::io::duplex(64);
            let mut input = FrameReader::new(BlockPool::default(), 1024);
            theirs.write_all(&len.to_be_bytes()).await.expect("write should succeed");
            let error = next(&mut input, &mut ours, &mut Vec::new())
                .await
                .expect_err("invalid length should be rejected")
                .to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
