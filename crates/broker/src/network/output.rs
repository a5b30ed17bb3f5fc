//! Queues the responses of one connection and writes them to the socket, from memory or directly from segment files.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::fs::{FileSlice, read_exact_at};
use chronik_env::net::Stream;

use crate::kafka::dispatch::Outgoing;
use crate::limits::backpressure::ResponseMemory;

/// The number of unsent response bytes at which a connection stops starting new requests.
pub(super) const MAX_UNSENT_BYTES: usize = 1024 * 1024;
/// The number of unsent responses at which a connection stops starting new requests, however small they are.
const MAX_UNSENT_RESPONSES: usize = 1024;
/// The number of bytes copied from a file per write if the stream does not support `sendfile`, as with TLS.
/// It is a multiple of the TLS record size, and fits into the send buffer of a TLS stream
/// (`docs/decisions/protocol.md`).
const COPY_CHUNK_BYTES: usize = 240 * 1024;
/// The position of the copied bytes in their page-aligned block. TLS copies each record to 5 bytes past a page
/// boundary, which is several times slower on some CPUs if the source is at that boundary.
const COPY_OFFSET: usize = 512;
/// The maximum number of buffers in one vectored write.
const MAX_SLICES: usize = 64;

/// The write side of one connection.
pub(super) struct ResponseWriter {
    /// The responses that are not completely written. A partly written response still counts toward `unsent_bytes` with
    /// its full size.
    responses: VecDeque<Outgoing>,
    /// The total size of `responses` in bytes.
    unsent_bytes: usize,
    /// The broker-wide total of unsent response bytes in memory.
    memory: Arc<ResponseMemory>,
    /// Whether the stream has buffered bytes that still need to be flushed, as a TLS stream can.
    needs_flush: bool,
    /// The next bytes of the file range that is being copied to a stream without `sendfile`.
    copied: Bytes,
}

impl Drop for ResponseWriter {
    fn drop(&mut self) {
        self.memory.remove(self.memory_bytes());
    }
}

impl ResponseWriter {
    pub(super) fn new(memory: Arc<ResponseMemory>) -> Self {
        ResponseWriter { responses: VecDeque::new(), unsent_bytes: 0, memory, needs_flush: false, copied: Bytes::new() }
    }

    /// Returns whether all responses have been written and flushed.
    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty() && !self.needs_flush
    }

    /// Returns whether this connection's backlog of unsent responses is small enough to start another request. If the
    /// unsent responses of all connections exceed the broker's soft memory limit, the backlog must be empty.
    pub(super) fn has_capacity(&self) -> bool {
        let limit = if self.memory.exceeds_soft_limit() { 1 } else { MAX_UNSENT_BYTES };
        self.unsent_bytes < limit && self.responses.len() < MAX_UNSENT_RESPONSES
    }

    /// Returns this connection's part of the broker's response memory.
    pub(super) fn memory_bytes(&self) -> usize {
        let queued_bytes: usize = self.responses.iter().map(|response| response.memory_bytes).sum();
        queued_bytes + chunk_bytes(&self.copied)
    }

    pub(super) fn push(&mut self, response: Outgoing) {
        self.unsent_bytes += response.size;
        self.memory.add(response.memory_bytes);
        self.memory.record_demand(response.size);
        self.responses.push_back(response);
    }

    /// Writes responses until the socket would block. Returns whether any bytes were written.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut dyn Stream,
        pool: &BlockPool,
    ) -> io::Result<bool> {
        let mut wrote = false;
        while let Some(first) = self.responses.front() {
            let written = match first.next_in_file() {
                Some(bytes) => match stream.poll_send_file(cx, bytes) {
                    Some(sent) => sent,
                    None => {
                        self.memory.remove(chunk_bytes(&self.copied));
                        let written = copy_file(stream, cx, bytes, &mut self.copied, pool);
                        self.memory.add(chunk_bytes(&self.copied));
                        written
                    }
                },
                None => write_slices(stream, cx, &self.responses),
            };
            match written {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Err(e)) => {
                    if first.next_in_file().is_some_and(|bytes| !is_readable(bytes)) {
                        self.memory.disable_zero_copy(&e);
                    }
                    return Err(e);
                }
                Poll::Ready(Ok(n)) => self.advance(n),
            }
            wrote = true;
        }
        if wrote || self.needs_flush {
            self.needs_flush = match Pin::new(stream).poll_flush(cx) {
                Poll::Pending => true,
                Poll::Ready(flushed) => flushed.map(|()| false)?,
            };
        }
        Ok(wrote)
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(response) = self.responses.front_mut() {
            written -= response.advance(written);
            if !response.is_sent() {
                break;
            }
            self.unsent_bytes -= response.size;
            self.memory.remove(response.memory_bytes);
            self.responses.pop_front();
        }
    }
}

/// Writes the in-memory buffers of the queued responses, up to the first file region.
fn write_slices(stream: &mut dyn Stream, cx: &mut Context<'_>, output: &VecDeque<Outgoing>) -> Poll<io::Result<usize>> {
    let mut slices = [IoSlice::new(&[]); MAX_SLICES];
    let mut count = 0;
    for response in output {
        let (added, is_complete) = response.slices(&mut slices[count..]);
        count += added;
        if !is_complete {
            break;
        }
    }
    Pin::new(stream).poll_write_vectored(cx, &slices[..count])
}

/// Returns the memory that the rest of a copied chunk keeps allocated.
fn chunk_bytes(copied: &[u8]) -> usize {
    if copied.is_empty() { 0 } else { COPY_CHUNK_BYTES }
}

fn is_readable(bytes: &FileSlice) -> bool {
    read_exact_at(&*bytes.file, &mut [0], bytes.offset).is_ok()
}

/// Copies part of a file region to a stream that does not support `sendfile`. `copied` keeps the bytes that were read
/// but not written.
fn copy_file(
    stream: &mut dyn Stream,
    cx: &mut Context<'_>,
    bytes: &FileSlice,
    copied: &mut Bytes,
    pool: &BlockPool,
) -> Poll<io::Result<usize>> {
    if copied.is_empty() {
        let end = COPY_OFFSET + bytes.len.min(COPY_CHUNK_BYTES);
        let mut block = pool.take(end);
        read_exact_at(&*bytes.file, &mut block.first_mut(end)[COPY_OFFSET..], bytes.offset)?;
        *copied = block.freeze(end).slice(COPY_OFFSET..);
    }
    let written = ready!(Pin::new(stream).poll_write(cx, copied))?;
    // Slicing to the end releases the block.
    *copied = copied.slice(written..);
    Poll::Ready(Ok(written))
}
