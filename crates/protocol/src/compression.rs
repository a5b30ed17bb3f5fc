//! Compression and size-limited streaming decompression for the four record batch codecs. Compressed output uses the
//! same framing as Kafka's Java client.
//!
//! The decoders do not trust sizes declared in the input, and count the bytes that they produce. Each needs memory for
//! its codec's window: 32 KiB for gzip, one block of up to 4 MiB for LZ4, one whole block for Snappy, and up to 128 MiB
//! for zstd. For Snappy and zstd, the memory in use is also bounded by the output limit.

mod lz4;
mod snappy;

use std::io::{self, Read, Write};

use crate::batch::Compression;

/// The limit on the output of decompressing one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum decompressed size in bytes. Exceeding it causes [`DecompressError::TooLarge`].
    pub max_output_bytes: usize,
}

impl Limits {
    /// No limit. Use it only for batches that were validated when they were appended.
    pub const NONE: Limits = Limits { max_output_bytes: usize::MAX };
}

/// An error from decompressing a record batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// The compressed data is invalid.
    #[error("corrupt {codec:?} data: {detail}")]
    Corrupt {
        /// The codec of the data.
        codec: Compression,
        /// The decoder's description of the problem.
        detail: String,
    },
    /// The decompressed size exceeds the limit.
    #[error("{codec:?} data decompresses to more than the limit of {max_output_bytes} bytes")]
    TooLarge {
        /// The codec of the data.
        codec: Compression,
        /// The limit in bytes.
        max_output_bytes: usize,
    },
}

/// The base-2 logarithm of the largest accepted zstd window (128 MiB), which Java clients can need at compression level
/// 22. The decoder touches only as much of the window as the output limit allows.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// A reader that decompresses an in-memory buffer, and fails with [`DecompressError::TooLarge`] if the output exceeds
/// its limit.
///
/// Use [`Decoder::classify_error`] to convert its `io::Error` into a [`DecompressError`].
pub struct Decoder<'a> {
    codec: Compression,
    inner: CodecReader<'a>,
    remaining: usize,
    limits: Limits,
}

enum CodecReader<'a> {
    Uncompressed(&'a [u8]),
    Gzip(Box<flate2::bufread::MultiGzDecoder<&'a [u8]>>),
    Snappy(snappy::Decoder<'a>),
    Lz4(lz4::Decoder<'a>),
    Zstd(Box<zstd::stream::read::Decoder<'static, &'a [u8]>>),
}

/// Creates a streaming decoder for `compressed`.
///
/// # Errors
///
/// Returns an error only if the zstd decoder cannot be initialized. Invalid data is reported when it is read.
pub fn decoder(codec: Compression, compressed: &[u8], limits: Limits) -> Result<Decoder<'_>, DecompressError> {
    let inner = match codec {
        Compression::None => CodecReader::Uncompressed(compressed),
        Compression::Gzip => CodecReader::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(compressed))),
        Compression::Snappy => CodecReader::Snappy(snappy::Decoder::new(compressed, limits)),
        Compression::Lz4 => CodecReader::Lz4(lz4::Decoder::new(compressed)),
        Compression::Zstd => {
            let open = || -> io::Result<_> {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(compressed)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Ok(Box::new(decoder))
            };
            CodecReader::Zstd(open().map_err(|e| DecompressError::Corrupt { codec, detail: e.to_string() })?)
        }
    };
    Ok(Decoder { codec, inner, remaining: limits.max_output_bytes, limits })
}

impl Decoder<'_> {
    /// Converts an `io::Error` returned by this reader into a [`DecompressError`].
    pub fn classify_error(&self, error: &io::Error) -> DecompressError {
        match error.get_ref().and_then(|e| e.downcast_ref::<DecompressError>()) {
            Some(inner) => inner.clone(),
            None => DecompressError::Corrupt { codec: self.codec, detail: error.to_string() },
        }
    }

    fn read_inner(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.inner {
            CodecReader::Uncompressed(bytes) => bytes.read(buf),
            CodecReader::Gzip(gzip) => gzip.read(buf),
            CodecReader::Snappy(snappy) => snappy.read(buf),
            CodecReader::Lz4(lz4) => lz4.read(buf),
            CodecReader::Zstd(zstd) => zstd.read(buf),
        }
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }
        if self.remaining == 0 {
            return match self.read_inner(&mut [0])? {
                0 => Ok(0),
                _ => Err(io::Error::other(DecompressError::TooLarge {
                    codec: self.codec,
                    max_output_bytes: self.limits.max_output_bytes,
                })),
            };
        }
        let max_len = buf.len().min(self.remaining);
        let read = self.read_inner(&mut buf[..max_len])?;
        self.remaining -= read;
        Ok(read)
    }
}

/// Decompresses all of `compressed`. The output buffer grows as data is produced, and is never preallocated from a size
/// declared in the input.
///
/// # Errors
///
/// Returns [`DecompressError::Corrupt`] if the data is invalid, or [`DecompressError::TooLarge`] if the output exceeds
/// `limits`.
pub fn decompress(codec: Compression, compressed: &[u8], limits: Limits) -> Result<Vec<u8>, DecompressError> {
    let mut decoder = decoder(codec, compressed, limits)?;
    let mut out = Vec::new();
    match decoder.read_to_end(&mut out) {
        Ok(_) => Ok(out),
        Err(error) => Err(decoder.classify_error(&error)),
    }
}

/// Compresses `bytes` with the framing of Kafka's Java client: xerial blocks of 32 KiB for Snappy, and one frame of
/// independent 64 KiB blocks for LZ4.
///
/// `level` is clamped to the codec's range (gzip: 0 to 9, zstd: -131072 to 22). `None`, or a negative level for gzip,
/// selects the default. Snappy and LZ4 ignore the level.
pub fn compress(codec: Compression, level: Option<i32>, bytes: &[u8]) -> Vec<u8> {
    match codec {
        Compression::None => bytes.to_vec(),
        Compression::Gzip => gzip(level, bytes),
        Compression::Snappy => snappy::compress(bytes),
        Compression::Lz4 => lz4::compress(bytes),
        Compression::Zstd => {
            let range = zstd::compression_level_range();
            let level = level.map_or(zstd::DEFAULT_COMPRESSION_LEVEL, |l| l.clamp(*range.start(), *range.end()));
            zstd::bulk::compress(bytes, level)
                .expect("zstd compression cannot fail with a valid level and a worst-case output buffer")
        }
    }
}

fn gzip(level: Option<i32>, bytes: &[u8]) -> Vec<u8> {
    let level = match level {
        Some(l) if l >= 0 => flate2::Compression::new(l.min(9) as u32),
        _ => flate2::Compression::default(),
    };
    let mut encoder = flate2::write::GzEncoder::new(Vec::with_capacity(bytes.len() / 2 + 64), level);
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
}
