//! Validates the records that a Produce request sends to one partition, before the broker assigns their offsets.
//!
//! The order of the checks and the error codes match Apache Kafka 4.x (as observed on 4.3.1). Chronik also rejects the
//! following, which Kafka accepts but no known client sends:
//!
//! - bytes after the batch or after its compressed data
//! - LZ4 content that does not match its checksum
//! - gaps in the offset deltas of an uncompressed batch
//! - attribute bits that are unused or that only a broker may set
//! - a producer ID with a negative producer epoch
//! - lengths less than -1
//!
//! In cases for which Kafka returns `UNKNOWN_SERVER_ERROR`, such as data that cannot be decompressed, Chronik returns
//! `INVALID_RECORD`.

mod error;

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::batch::{self, BatchHeader, COMPRESSION_MASK, Compression, HEADER_LEN, LOG_OVERHEAD, TIMESTAMP_TYPE};
use crate::compression::{self, Limits};
use crate::records::{self, RecordMeta};
pub use error::{InvalidBatch, RecordError};

/// The maximum number of per-record errors reported for one batch. The client fails any unlisted records with a generic
/// message.
pub const MAX_RECORD_ERRORS: usize = 1000;

/// The value of a topic's `message.timestamp.type` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// Records keep the timestamps that the producer set.
    CreateTime,
    /// Records get the broker's time when they are appended.
    LogAppendTime,
}

/// The value of a topic's `compression.type` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicCompression {
    /// `producer`: batches keep the codec that the producer used.
    Producer,
    /// A fixed codec. Batches that use a different codec are recompressed.
    Codec {
        /// The codec in which batches are stored.
        codec: Compression,
        /// The compression level, as in [`compression::compress`].
        level: Option<i32>,
    },
}

/// The topic settings and request properties that a produced batch is validated against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceRules {
    /// The version of the Produce request. zstd requires version 7 or later.
    pub request_version: i16,
    /// `max.message.bytes`: the maximum size of a batch including its header, both as received and after any
    /// recompression.
    pub max_message_bytes: usize,
    /// `segment.bytes`: a batch must fit in one segment.
    pub segment_bytes: usize,
    /// The maximum decompressed size of a batch's records, in bytes. A larger batch is rejected with
    /// `MESSAGE_TOO_LARGE`, which makes clients split it.
    pub max_decompressed_bytes: usize,
    /// The topic's `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a `CreateTime` timestamp may be behind the broker's clock.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a `CreateTime` timestamp may be ahead of the broker's clock.
    pub timestamp_after_max_ms: i64,
    /// Whether `cleanup.policy` includes `compact`, in which case every record must have a key.
    pub compacted: bool,
    /// The topic's `compression.type`.
    pub compression: TopicCompression,
}

impl Default for ProduceRules {
    /// Returns Kafka's default topic settings, with no restriction from the request version.
    fn default() -> Self {
        const MAX_MESSAGE_BYTES: usize = 1_048_588;
        ProduceRules {
            request_version: i16::MAX,
            max_message_bytes: MAX_MESSAGE_BYTES,
            segment_bytes: 1 << 30,
            max_decompressed_bytes: 64 << 20,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compacted: false,
            compression: TopicCompression::Producer,
        }
    }
}

/// A batch that passed validation and is ready to be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedBatch {
    /// The header, with a correct CRC. The caller sets the base offset and the leader epoch, which the CRC does not
    /// cover.
    pub header: BatchHeader,
    /// The encoded records to store. This is a slice of the request unless the batch was recompressed.
    pub body: Bytes,
    /// The `log_append_time_ms` for the Produce response, or -1 if the topic uses `CreateTime`.
    pub log_append_time_ms: i64,
}

const MAGIC_V2: i8 = 2;
/// The first Produce version that allows zstd (KIP-110).
const ZSTD_VERSION: i16 = 7;
/// The smallest valid value of the length field in any record format version.
const MIN_LENGTH: i32 = 14;
/// The number of bytes from the start of a batch through its magic byte.
const MAGIC_END: usize = 17;
/// The mask of the codec, timestamp type, transactional and control bits. A producer must not set any other attribute
/// bit. The control bit is rejected by a separate check.
const PRODUCER_BITS: i16 = 0x3f;
const NO_TIMESTAMP: i64 = -1;

/// Validates the records that a Produce request sent to one partition, and prepares them for appending. `now_ms` is the
/// wall clock time.
///
/// It makes one pass over the data for the CRC and one over the records. The data is copied only if it must be
/// recompressed.
///
/// # Errors
///
/// Returns an [`InvalidBatch`] for the first check that fails. [`InvalidBatch::error_code`] gives the error code for
/// the response.
pub fn validate(records: &Bytes, rules: &ProduceRules, now_ms: i64) -> Result<ValidatedBatch, InvalidBatch> {
    let header = parse_single_batch(records, rules)?;
    check_header_and_crc(&header, records, rules)?;
    check_attributes(&header, rules)?;
    let body = records.slice(HEADER_LEN..);
    let codec = header.compression().ok_or(InvalidBatch::Codec(header.attributes & COMPRESSION_MASK))?;
    let (mut stored, body) = match rules.compression {
        TopicCompression::Codec { codec: target, level } if target != codec => {
            recompress(header, codec, &body, (target, level), rules, now_ms)?
        }
        _ => {
            let max_timestamp = check_records(&header, &body, rules, now_ms)?;
            (BatchHeader { max_timestamp, ..header }, body)
        }
    };
    let size = HEADER_LEN + body.len();
    if size > rules.segment_bytes {
        return Err(InvalidBatch::LargerThanSegment { size, max: rules.segment_bytes });
    }
    let log_append_time_ms = match rules.timestamp_type {
        TimestampType::CreateTime => {
            stored.attributes &= !TIMESTAMP_TYPE;
            NO_TIMESTAMP
        }
        TimestampType::LogAppendTime => {
            stored.attributes |= TIMESTAMP_TYPE;
            stored.max_timestamp = now_ms;
            now_ms
        }
    };
    if stored != header {
        stored.crc = batch::crc_of_parts(&stored.to_bytes(), &body);
    }
    Ok(ValidatedBatch { header: stored, body, log_append_time_ms })
}

/// Decompresses the batch, validates its records, and compresses them with the topic's codec.
fn recompress(
    mut header: BatchHeader,
    codec: Compression,
    body: &[u8],
    (target, level): (Compression, Option<i32>),
    rules: &ProduceRules,
    now_ms: i64,
) -> Result<(BatchHeader, Bytes), InvalidBatch> {
    let plain = compression::decompress(codec, body, limits(rules)).map_err(InvalidBatch::Decompress)?;
    header.attributes &= !COMPRESSION_MASK;
    header.max_timestamp = check_records(&header, &plain, rules, now_ms)?;
    header.attributes |= target as i16;
    let body = match target {
        Compression::None => plain,
        _ => compression::compress(target, level, &plain),
    };
    let size = HEADER_LEN + body.len();
    check_size(size, rules)?;
    header.batch_length =
        i32::try_from(size - LOG_OVERHEAD).map_err(|_| InvalidBatch::TooLarge { size, max: i32::MAX as usize })?;
    Ok((header, body.into()))
}

fn limits(rules: &ProduceRules) -> Limits {
    Limits { max_output_bytes: rules.max_decompressed_bytes }
}

/// Verifies that `records` contains exactly one v2 batch, and returns its header.
fn parse_single_batch(records: &[u8], rules: &ProduceRules) -> Result<BatchHeader, InvalidBatch> {
    let size = first_batch_size(records)?.ok_or(InvalidBatch::NoBatch)?;
    let magic = records[MAGIC_END - 1] as i8;
    if magic != MAGIC_V2 {
        return Err(InvalidBatch::OldMagic(magic));
    }
    // A v2 batch that is shorter than its header cannot have a valid CRC, so it is reported as corrupt.
    let header =
        BatchHeader::parse(&records[..size]).ok_or(InvalidBatch::ShortLength { length: size - LOG_OVERHEAD })?;
    if header.compression() == Some(Compression::Zstd) && rules.request_version < ZSTD_VERSION {
        return Err(InvalidBatch::ZstdVersion(rules.request_version));
    }
    match &records[size..] {
        [] => Ok(header),
        rest => Err(match first_batch_size(rest)? {
            Some(_) => InvalidBatch::MoreThanOneBatch,
            None => InvalidBatch::Trailing { bytes: rest.len() },
        }),
    }
}

/// Returns the size of the batch at the start of `bytes`, or `None` if that batch is incomplete.
fn first_batch_size(bytes: &[u8]) -> Result<Option<usize>, InvalidBatch> {
    let Some(length) = bytes.get(8..LOG_OVERHEAD) else { return Ok(None) };
    let length = i32::from_be_bytes([length[0], length[1], length[2], length[3]]);
    if length < MIN_LENGTH {
        return Err(InvalidBatch::Length(length));
    }
    let Some(&magic) = bytes.get(MAGIC_END - 1) else { return Ok(None) };
    let magic = magic as i8;
    if !(0..=MAGIC_V2).contains(&magic) {
        return Err(InvalidBatch::UnknownMagic(magic));
    }
    let size = length as usize + LOG_OVERHEAD;
    Ok((size <= bytes.len()).then_some(size))
}

fn check_size(size: usize, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    match size > rules.max_message_bytes {
        true => Err(InvalidBatch::TooLarge { size, max: rules.max_message_bytes }),
        false => Ok(()),
    }
}

fn check_header_and_crc(header: &BatchHeader, records: &[u8], rules: &ProduceRules) -> Result<(), InvalidBatch> {
    if header.base_offset != 0 {
        return Err(InvalidBatch::BaseOffset(header.base_offset));
    }
    check_size(records.len(), rules)?;
    let computed = batch::crc_of(records);
    if computed != header.crc {
        return Err(InvalidBatch::Crc { stored: header.crc, computed });
    }
    if header.last_offset_delta < 0 {
        return Err(InvalidBatch::OffsetRange(header.last_offset_delta));
    }
    if header.records_count <= 0 {
        return Err(InvalidBatch::Count(header.records_count));
    }
    if i64::from(header.records_count) != i64::from(header.last_offset_delta) + 1 {
        return Err(InvalidBatch::CountAndOffsets {
            count: header.records_count,
            last_offset_delta: header.last_offset_delta,
        });
    }
    Ok(())
}

fn check_attributes(header: &BatchHeader, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    if header.is_control() {
        return Err(InvalidBatch::Control);
    }
    if header.attributes & !PRODUCER_BITS != 0 {
        return Err(InvalidBatch::Attributes(header.attributes));
    }
    // For a `CreateTime` topic, `validate` clears the batch's `LogAppendTime` flag instead of rejecting the batch, as
    // Kafka does.
    if header.is_log_append_time() && rules.timestamp_type == TimestampType::LogAppendTime {
        return Err(InvalidBatch::TimestampType);
    }
    if header.has_producer_id() {
        if header.base_sequence < 0 {
            return Err(InvalidBatch::Sequence { sequence: header.base_sequence, producer_id: header.producer_id });
        }
        if header.producer_epoch < 0 {
            return Err(InvalidBatch::Epoch { epoch: header.producer_epoch, producer_id: header.producer_id });
        }
    } else if header.is_transactional() {
        return Err(InvalidBatch::TransactionalWithoutProducer);
    }
    Ok(())
}

/// Validates each record. Returns the largest record timestamp, or -1 if no record has a timestamp.
fn check_records(header: &BatchHeader, body: &[u8], rules: &ProduceRules, now_ms: i64) -> Result<i64, InvalidBatch> {
    let mut validator = RecordValidator {
        rules,
        base_timestamp: header.base_timestamp,
        earliest: now_ms.saturating_sub(rules.timestamp_before_max_ms),
        latest: now_ms.saturating_add(rules.timestamp_after_max_ms),
        create_time: rules.timestamp_type == TimestampType::CreateTime,
        next_index: 0,
        max_timestamp: NO_TIMESTAMP,
        gap: None,
        rejected: RejectedRecords::default(),
    };
    records::walk(header, body, limits(rules), |record| validator.visit(&record))?;
    if let Some((index, delta)) = validator.gap {
        return Err(InvalidBatch::OffsetDelta { index, delta });
    }
    validator.rejected.into_result().map(|()| validator.max_timestamp)
}

#[derive(Default)]
struct RejectedRecords {
    errors: Vec<RecordError>,
    total: usize,
    has_invalid_timestamp: bool,
}

impl RejectedRecords {
    #[cold]
    fn add(&mut self, batch_index: i32, message: impl FnOnce() -> String) {
        self.total += 1;
        if self.errors.len() < MAX_RECORD_ERRORS {
            self.errors.push(RecordError { batch_index, message: message() });
        }
    }

    fn into_result(self) -> Result<(), InvalidBatch> {
        match (self.total, self.has_invalid_timestamp) {
            (0, _) => Ok(()),
            (total, true) => Err(InvalidBatch::Timestamps { total, errors: self.errors }),
            (total, false) => Err(InvalidBatch::Records { total, errors: self.errors }),
        }
    }
}

struct RecordValidator<'r> {
    rules: &'r ProduceRules,
    base_timestamp: i64,
    /// The inclusive bounds for `CreateTime` timestamps.
    earliest: i64,
    latest: i64,
    create_time: bool,
    next_index: i32,
    max_timestamp: i64,
    /// The index and offset delta of the first record whose offset delta differs from its index.
    gap: Option<(i32, i32)>,
    rejected: RejectedRecords,
}

impl RecordValidator<'_> {
    #[inline]
    fn visit(&mut self, record: &RecordMeta) -> ControlFlow<()> {
        let index = self.next_index;
        if record.offset_delta != index {
            self.gap = Some((index, record.offset_delta));
            return ControlFlow::Break(());
        }
        self.next_index += 1;
        let timestamp = self.base_timestamp.wrapping_add(record.timestamp_delta);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        if self.rules.compacted && record.key_len.is_none() {
            self.rejected.add(index, || "Compacted topic cannot accept message without key.".to_owned());
        } else if self.create_time && timestamp != NO_TIMESTAMP && !(self.earliest..=self.latest).contains(&timestamp) {
            self.rejected.has_invalid_timestamp = true;
            let earliest = self.earliest;
            let latest = self.latest;
            self.rejected.add(index, || {
                format!(
                    "Timestamp {timestamp} of message with offset {index} is out of range. The timestamp should be \
                     within [{earliest}, {latest}]"
                )
            });
        }
        ControlFlow::Continue(())
    }
}
