//! The two Snappy formats found in record batches: the xerial stream of length-prefixed blocks (Java), and a single raw
//! block (librdkafka, franz-go).
//!
//! A back-reference can point as far as the start of its block, and some encoders put a whole batch in one block. Each
//! block is therefore decompressed in one piece, after checking that its declared size is plausible and within the
//! output limit.

use std::io::{self, Read};

use crate::batch::Compression;
use crate::compression::{DecompressError, Limits};

/// An upper bound on the ratio of output bytes to input bytes in a Snappy block. The densest element is a 3-byte copy
/// that produces 64 bytes.
const MAX_EXPANSION: usize = 22;

const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// The size of the xerial stream header in bytes: the magic, the version and the minimum compatible version (both
/// big-endian). The version fields are ignored, as in Kafka.
const XERIAL_HEADER: usize = 16;
const XERIAL_VERSION: u32 = 1;
const XERIAL_BLOCK: usize = 32 * 1024;

/// A streaming decoder for raw Snappy and for the xerial framing that Java clients use. It buffers one decompressed
/// block.
pub(super) struct Decoder<'a> {
    /// The compressed input that has not been consumed yet.
    rest: &'a [u8],
    started: bool,
    limits: Limits,
    /// The total decompressed size of the blocks so far, in bytes. It never exceeds `limits.max_output_bytes`.
    produced: usize,
    block: Vec<u8>,
    /// The read position. `block[start..end]` is decompressed but not yet read, and `start <= end <= block.len()`.
    start: usize,
    end: usize,
}

fn corrupt(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl<'a> Decoder<'a> {
    pub(super) fn new(compressed: &'a [u8], limits: Limits) -> Self {
        Decoder { rest: compressed, started: false, limits, produced: 0, block: Vec::new(), start: 0, end: 0 }
    }

    /// Decodes the next block. Returns `false` at the end of the stream.
    fn next_block(&mut self) -> io::Result<bool> {
        let is_raw = !self.started && !self.rest.starts_with(&XERIAL_MAGIC);
        self.started = true;
        let block = if is_raw { Some(std::mem::take(&mut self.rest)) } else { self.xerial_block()? };
        let Some(block) = block else { return Ok(false) };
        self.decode(block)?;
        Ok(true)
    }

    /// Returns the next compressed block of a xerial stream, or `None` at the end. Concatenated streams are read as
    /// one.
    fn xerial_block(&mut self) -> io::Result<Option<&'a [u8]>> {
        while self.rest.starts_with(&XERIAL_MAGIC) {
            self.rest = self.rest.get(XERIAL_HEADER..).ok_or_else(|| corrupt("xerial stream header is truncated"))?;
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (length, rest) =
            self.rest.split_first_chunk::<4>().ok_or_else(|| corrupt("block length field is truncated"))?;
        let (block, rest) = rest
            .split_at_checked(u32::from_be_bytes(*length) as usize)
            .ok_or_else(|| corrupt("block length exceeds the remaining data"))?;
        self.rest = rest;
        Ok(Some(block))
    }

    fn decode(&mut self, block: &[u8]) -> io::Result<()> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let len = snap::raw::decompress_len(block).map_err(invalid)?;
        if len > block.len().saturating_mul(MAX_EXPANSION) {
            return Err(corrupt("block declares a decompressed size that is impossible for its compressed size"));
        }
        if len > self.limits.max_output_bytes - self.produced {
            return Err(io::Error::other(DecompressError::TooLarge {
                codec: Compression::Snappy,
                max_output_bytes: self.limits.max_output_bytes,
            }));
        }
        if self.block.len() < len {
            self.block = vec![0; len];
        }
        self.end = snap::raw::Decoder::new().decompress(block, &mut self.block).map_err(invalid)?;
        self.start = 0;
        self.produced += len;
        Ok(())
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.start == self.end {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let n = out.len().min(self.end - self.start);
        out[..n].copy_from_slice(&self.block[self.start..self.start + n]);
        self.start += n;
        Ok(n)
    }
}

/// Compresses `bytes` as Java's `SnappyOutputStream` does: xerial framing version 1, with 32 KiB blocks.
pub(super) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() / 2 + 64);
    out.extend_from_slice(&XERIAL_MAGIC);
    out.extend_from_slice(&XERIAL_VERSION.to_be_bytes());
    out.extend_from_slice(&XERIAL_VERSION.to_be_bytes());
    let mut encoder = snap::raw::Encoder::new();
    let mut block = vec![0; snap::raw::max_compress_len(XERIAL_BLOCK)];
    for chunk in bytes.chunks(XERIAL_BLOCK) {
        let n = encoder
            .compress(chunk, &mut block)
            .expect("the output buffer has Snappy's worst-case size for a 32 KiB block");
        out.extend_from_slice(&(n as u32).to_be_bytes());
        out.extend_from_slice(&block[..n]);
    }
    out
}
