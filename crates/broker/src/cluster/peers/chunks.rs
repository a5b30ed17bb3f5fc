//! Splits metadata snapshots into chunks and reassembles them, because a snapshot can exceed the maximum frame size.

use bytes::{Bytes, BytesMut};
use chronik_protocol::peer::Chunk;

/// Chunk size in bytes, far below the default `socket.request.max.bytes`.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of a reassembled message in bytes, the same limit as for a snapshot read from disk.
const MAX_MESSAGE_BYTES: u64 = 16 << 30;

/// Splits a message into chunks, in order. `message` is the ID that all of its chunks carry.
pub(super) fn split(message: u64, bytes: &Bytes) -> impl Iterator<Item = Chunk> {
    let total = bytes.len() as u64;
    let chunk = move |position: usize| {
        let end = (position + CHUNK_BYTES).min(bytes.len());
        Chunk { message, position: position as u64, total, bytes: bytes.slice(position..end) }
    };
    (0..bytes.len()).step_by(CHUNK_BYTES).map(chunk)
}

/// Buffer for the metadata snapshot that is being received in chunks. One buffer is enough: a Raft leader sends a
/// member one snapshot at a time, and a newer snapshot comes from a newer leader.
#[derive(Default)]
pub(super) struct Reassembler {
    message: u64,
    bytes: BytesMut,
}

impl Reassembler {
    /// Appends a chunk, and returns the message once it is complete.
    ///
    /// # Errors
    ///
    /// Fails if the chunk is out of order, belongs to another message, or exceeds the size limit. The partial message
    /// is discarded, and the sender must start again from the first chunk.
    pub(super) fn add(&mut self, chunk: &Chunk) -> Result<Option<Bytes>, String> {
        let Chunk { message, position, total, bytes } = chunk;
        if *position == 0 {
            *self = Reassembler { message: *message, bytes: BytesMut::new() };
        }
        let end = position.saturating_add(bytes.len() as u64);
        if *message != self.message
            || *position != self.bytes.len() as u64
            || end > *total
            || *total > MAX_MESSAGE_BYTES
        {
            *self = Reassembler::default();
            return Err(
                "received an out-of-order or oversized metadata snapshot chunk; discarding the partial snapshot"
                    .to_owned(),
            );
        }
        self.bytes.extend_from_slice(bytes);
        Ok((end == *total).then(|| std::mem::take(&mut self.bytes).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_reassembled_only_from_all_chunks_in_order() {
        let bytes: Bytes = (0..3 * CHUNK_BYTES + 7).map(|n| n as u8).collect();
        let chunks: Vec<_> = split(5, &bytes).collect();
        assert_eq!(chunks.len(), 4);
        let mut incoming = Reassembler::default();
        assert_eq!(incoming.add(&chunks[0]), Ok(None));
        assert!(incoming.add(&chunks[2]).is_err(), "a skipped chunk must be rejected");
        assert!(incoming.add(&chunks[1]).is_err(), "after an error the transfer must restart from the first chunk");
        let received: Vec<_> =
            chunks.iter().map(|chunk| incoming.add(chunk).expect("chunks in order are accepted")).collect();
        assert_eq!(received, [None, None, None, Some(bytes)]);
        let other = Chunk { message: 6, ..chunks[1].clone() };
        assert_eq!(incoming.add(&chunks[0]), Ok(None));
        assert!(incoming.add(&other).is_err(), "a chunk of another message must be rejected");
    }
}
