//! Reads the records in a batch.
//!
//! - [`walk`] visits the metadata of each record without retaining its data, for validation and searches.
//! - [`iterate`] decodes complete records, for tools and clients.
//! - [`retain()`] rewrites a batch without some of its records, for compaction.

mod parse;
mod retain;
mod stream;

use std::io::Read;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::batch::{BatchHeader, Compression};
pub use crate::compression::Limits;
use crate::compression::{self, DecompressError};
use crate::types::Offset;
use parse::Slice;
pub use retain::{Candidate, candidates, retain};

/// The metadata of a record, without its key, value or header contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordMeta {
    /// The record's offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// The record's timestamp relative to the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// The record attributes, which Kafka does not currently use.
    pub attributes: i8,
    /// The key size in bytes, or `None` for a null key.
    pub key_len: Option<usize>,
    /// The value size in bytes, or `None` for a null value.
    pub value_len: Option<usize>,
    /// The number of headers.
    pub headers: usize,
}

/// A record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// The header key. It is UTF-8 by convention, but this is not validated.
    pub key: Bytes,
    /// The header value, or `None` if it is null.
    pub value: Option<Bytes>,
}

/// A fully decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The absolute offset in the partition.
    pub offset: Offset,
    /// The timestamp in milliseconds since the Unix epoch, or -1 if there is none. For `LogAppendTime` it is the
    /// batch's append time.
    pub timestamp: i64,
    /// The record attributes, which Kafka does not currently use.
    pub attributes: i8,
    /// The key, or `None` if it is null.
    pub key: Option<Bytes>,
    /// The value, or `None` if it is null.
    pub value: Option<Bytes>,
    /// The headers, in their original order.
    pub headers: Vec<RecordHeader>,
}

/// The reason why a single record is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The record's length prefix is negative.
    #[error("record length is negative")]
    NegativeLength,
    /// A field extends past the end of the record.
    #[error("a field extends past the end of the record")]
    FieldPastEnd,
    /// The record's fields end before its declared length.
    #[error("unexpected bytes after the last field of the record")]
    TrailingBytes,
    /// A varint has more bytes or bits than its type allows.
    #[error("a varint is too long for its type")]
    Varint,
    /// The length of a key or value is less than -1.
    #[error("a key or value length is less than -1")]
    FieldLength,
    /// The header count is negative, or the record is too short for that many headers.
    #[error("header count is negative or too large for the record's size")]
    HeaderCount,
    /// A header has a null key.
    #[error("a header key is null")]
    HeaderKey,
}

/// An error from reading the records of a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordsError {
    /// The batch attributes contain an unknown codec ID.
    #[error("unknown compression type {0}")]
    UnknownCodec(i16),
    /// The batch cannot be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    /// A record cannot be parsed.
    #[error("record {index} is malformed: {fault}")]
    Malformed {
        /// The zero-based index of the record in the batch.
        index: i32,
        /// The problem with the record.
        fault: RecordFault,
    },
    /// The data ends before all of the records declared in the batch header.
    #[error("record batch is truncated at record index {index}; its header declares {count} records")]
    Truncated {
        /// The zero-based index of the first incomplete record.
        index: i32,
        /// The record count in the batch header.
        count: i32,
    },
    /// The data continues after the last record declared in the batch header.
    #[error("record batch has unexpected bytes after the {count} records that its header declares")]
    Trailing {
        /// The record count in the batch header.
        count: i32,
    },
    /// The record count in the batch header is negative.
    #[error("record batch has a negative record count ({0})")]
    NegativeCount(i32),
}

fn codec_of(header: &BatchHeader) -> Result<Compression, RecordsError> {
    header.compression().ok_or(RecordsError::UnknownCodec(header.attributes & 0x07))
}

/// Calls `visit` with the metadata of each record in a batch, in order. `body` is the data after the 61-byte header.
///
/// This validates the structure of each record, and that the body contains exactly `records_count` records. The visitor
/// is responsible for validating offsets and timestamps. If it returns `Break`, the function returns `Ok` without
/// checking the remaining records.
///
/// An uncompressed body is read in place. A compressed body is streamed through a fixed-size buffer, in addition to the
/// codec's own window, regardless of the size of its records.
///
/// # Errors
///
/// Returns a [`RecordsError`] if the codec is unknown, decompression fails or exceeds `limits`, a record is malformed,
/// or the record count does not match the data.
pub fn walk(
    header: &BatchHeader,
    body: &[u8],
    limits: Limits,
    visit: impl FnMut(RecordMeta) -> ControlFlow<()>,
) -> Result<(), RecordsError> {
    let codec = codec_of(header)?;
    let count = header.records_count;
    if count < 0 {
        return Err(RecordsError::NegativeCount(count));
    }
    match codec {
        Compression::None => walk_slice(count, body, visit),
        _ => stream::walk(count, compression::decoder(codec, body, limits)?, visit),
    }
}

fn walk_slice(
    count: i32,
    body: &[u8],
    mut visit: impl FnMut(RecordMeta) -> ControlFlow<()>,
) -> Result<(), RecordsError> {
    let mut rest = body;
    for index in 0..count {
        let record = next_record(&mut rest, index, count)?;
        let meta = parse::meta(&mut Slice::new(record)).map_err(|fault| RecordsError::Malformed { index, fault })?;
        if visit(meta).is_break() {
            return Ok(());
        }
    }
    if rest.is_empty() { Ok(()) } else { Err(RecordsError::Trailing { count }) }
}

/// Removes the next record from `rest` and returns it without its length prefix.
#[inline]
fn next_record<'a>(rest: &mut &'a [u8], index: i32, count: i32) -> Result<&'a [u8], RecordsError> {
    let mut slice = Slice::new(rest);
    let len = parse::varint(&mut slice).map_err(|fault| match fault {
        RecordFault::FieldPastEnd => RecordsError::Truncated { index, count },
        fault => RecordsError::Malformed { index, fault },
    })?;
    let len =
        usize::try_from(len).map_err(|_| RecordsError::Malformed { index, fault: RecordFault::NegativeLength })?;
    let (record, after) = slice.rest().split_at_checked(len).ok_or(RecordsError::Truncated { index, count })?;
    *rest = after;
    Ok(record)
}

/// An iterator over the records of a batch, created by [`iterate`]. It ends after the first error.
#[derive(Debug)]
pub struct Records {
    header: BatchHeader,
    body: Bytes,
    index: i32,
}

/// Returns an iterator over the records of a batch. `body` is the data after the 61-byte header.
///
/// The keys and values of an uncompressed batch are slices of `body`. A compressed body is fully decompressed first,
/// subject to `limits`.
///
/// # Errors
///
/// Returns an error if the codec is unknown, the record count is negative, or decompression fails or exceeds `limits`.
/// The iterator reports errors in individual records.
pub fn iterate(header: &BatchHeader, body: &Bytes, limits: Limits) -> Result<Records, RecordsError> {
    let codec = codec_of(header)?;
    if header.records_count < 0 {
        return Err(RecordsError::NegativeCount(header.records_count));
    }
    let body = match codec {
        Compression::None => body.clone(),
        _ => Bytes::from(compression::decompress(codec, body, limits)?),
    };
    Ok(Records { header: *header, body, index: 0 })
}

impl Records {
    fn read(&mut self) -> Result<Record, RecordsError> {
        let index = self.index;
        let count = self.header.records_count;
        let mut rest: &[u8] = &self.body;
        let record = next_record(&mut rest, index, count)?;
        let record = self.body.slice_ref(record);
        let consumed = self.body.len() - rest.len();
        self.body = self.body.slice(consumed..);
        let parsed = parse::record(&record).map_err(|fault| RecordsError::Malformed { index, fault })?;
        Ok(Record {
            offset: self.header.base_offset.wrapping_add(i64::from(parsed.offset_delta)),
            timestamp: match self.header.is_log_append_time() {
                true => self.header.max_timestamp,
                false => self.header.base_timestamp.wrapping_add(parsed.timestamp_delta),
            },
            attributes: parsed.attributes,
            key: parsed.key,
            value: parsed.value,
            headers: parsed.headers,
        })
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        let count = self.header.records_count;
        if self.index >= count {
            let trailing = self.index == count && !self.body.is_empty();
            self.body = Bytes::new();
            return trailing.then_some(Err(RecordsError::Trailing { count }));
        }
        let result = self.read();
        match &result {
            Ok(_) => self.index += 1,
            Err(_) => {
                self.index = count;
                self.body = Bytes::new();
            }
        }
        Some(result)
    }
}

/// Reads once from `source` into `buf`, retrying if the read is interrupted.
fn read_some(source: &mut impl Read, buf: &mut [u8]) -> std::io::Result<usize> {
    loop {
        match source.read(buf) {
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
