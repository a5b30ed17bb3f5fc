//! The reasons for rejecting a produced batch, and their error codes and messages.

use crate::compression::DecompressError;
use crate::error::ErrorCode;
use crate::records::RecordsError;
use crate::types::Offset;

/// An entry in a partition's `record_errors` in the Produce response (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The zero-based index of the record in the batch.
    pub batch_index: i32,
    /// The reason why the record was rejected.
    pub message: String,
}

/// The reason why a produced batch was rejected. Its `Display` text is the error message in the Produce response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// The data is empty or ends before the first batch is complete.
    #[error("produce request must contain one complete record batch per partition")]
    NoBatch,
    /// The data contains more than one batch.
    #[error("produce request must not contain more than one record batch per partition")]
    MoreThanOneBatch,
    /// The batch is followed by bytes that are not a complete batch.
    #[error("{bytes} unexpected bytes after the end of the record batch")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// The length field is too small for any record format version.
    #[error("record batch length {0} is less than the minimum of 14 bytes")]
    Length(i32),
    /// The length field is too small for a v2 batch header.
    #[error("record batch length {length} is too small for a v2 batch header")]
    ShortLength {
        /// The value of the length field.
        length: usize,
    },
    /// The magic byte is not a known record format version.
    #[error("record batch has an unknown magic value {0}")]
    UnknownMagic(i8),
    /// The batch uses record format v0 or v1.
    #[error("record format version (magic) {0} is not supported; only version 2 is accepted")]
    OldMagic(i8),
    /// The batch uses zstd in a Produce version earlier than 7.
    #[error("zstd compression requires Produce version 7 or later, but the request has version {0}")]
    ZstdVersion(i16),
    /// The base offset is not 0.
    #[error("the base offset of a produced record batch must be 0, but it is {0}")]
    BaseOffset(Offset),
    /// The batch exceeds `max.message.bytes`.
    #[error("record batch of {size} bytes is larger than max.message.bytes ({max})")]
    TooLarge {
        /// The size of the batch in bytes.
        size: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The batch exceeds `segment.bytes`.
    #[error("record batch of {size} bytes is larger than segment.bytes ({max})")]
    LargerThanSegment {
        /// The size of the batch in bytes.
        size: usize,
        /// The segment size in bytes.
        max: usize,
    },
    /// The CRC does not match the contents of the batch.
    #[error("record batch is corrupt (stored crc = {stored}, computed crc = {computed})")]
    Crc {
        /// The CRC in the batch header.
        stored: u32,
        /// The CRC of the received bytes.
        computed: u32,
    },
    /// The last offset delta is negative.
    #[error("record batch has a negative last offset delta ({0})")]
    OffsetRange(i32),
    /// The record count is zero or negative.
    #[error("record batch must contain at least one record, but its record count is {0}")]
    Count(i32),
    /// The record count is not the last offset delta plus one.
    #[error("record count {count} does not match the batch's last offset delta {last_offset_delta}")]
    CountAndOffsets {
        /// The record count in the batch header.
        count: i32,
        /// The last offset delta in the batch header.
        last_offset_delta: i32,
    },
    /// A record's offset delta differs from its index.
    #[error("record at index {index} has offset delta {delta}; offset deltas must be consecutive and start at 0")]
    OffsetDelta {
        /// The zero-based index of the record in the batch.
        index: i32,
        /// The record's offset delta.
        delta: i32,
    },
    /// The batch is a control batch, which only a broker may write.
    #[error("clients are not allowed to write control records")]
    Control,
    /// The attributes contain the delete horizon flag or an unused bit.
    #[error("record batch attributes {0:#06x} include bits that a producer is not allowed to set")]
    Attributes(i16),
    /// The attributes contain an unknown codec ID.
    #[error("unknown compression type {0}")]
    Codec(i16),
    /// The batch has a producer ID and a negative base sequence.
    #[error("invalid sequence number {sequence} in a record batch from producer ID {producer_id}")]
    Sequence {
        /// The base sequence of the batch.
        sequence: i32,
        /// The producer ID of the batch.
        producer_id: i64,
    },
    /// The batch has a producer ID and a negative producer epoch.
    #[error("invalid producer epoch {epoch} in a record batch from producer ID {producer_id}")]
    Epoch {
        /// The producer epoch of the batch.
        epoch: i16,
        /// The producer ID of the batch.
        producer_id: i64,
    },
    /// The batch is transactional but has no producer ID.
    #[error("transactional record batch has no producer ID")]
    TransactionalWithoutProducer,
    /// The producer set the `LogAppendTime` flag on a batch for a `LogAppendTime` topic.
    #[error("a producer must not set the timestamp type to LogAppendTime; only the broker sets it")]
    TimestampType,
    /// A record is malformed, or the record count does not match the data.
    #[error(transparent)]
    MalformedRecords(RecordsError),
    /// The records cannot be decompressed, or exceed the limit on the decompressed size.
    #[error(transparent)]
    Decompress(DecompressError),
    /// One or more records have no key although the topic is compacted.
    #[error("One or more records have been rejected due to {total} record errors in total")]
    Records {
        /// The number of rejected records.
        total: usize,
        /// The first [`MAX_RECORD_ERRORS`](super::MAX_RECORD_ERRORS) errors.
        errors: Vec<RecordError>,
    },
    /// One or more records were rejected, at least one of them because its timestamp is out of range.
    #[error("One or more records have been rejected due to invalid timestamp")]
    Timestamps {
        /// The number of rejected records.
        total: usize,
        /// The first [`MAX_RECORD_ERRORS`](super::MAX_RECORD_ERRORS) errors.
        errors: Vec<RecordError>,
    },
}

impl From<RecordsError> for InvalidBatch {
    fn from(error: RecordsError) -> Self {
        match error {
            RecordsError::Decompress(error) => InvalidBatch::Decompress(error),
            RecordsError::UnknownCodec(codec) => InvalidBatch::Codec(codec),
            error => InvalidBatch::MalformedRecords(error),
        }
    }
}

impl InvalidBatch {
    /// Returns the error code for the partition in the Produce response.
    pub fn error_code(&self) -> ErrorCode {
        match self {
            InvalidBatch::Length(_)
            | InvalidBatch::ShortLength { .. }
            | InvalidBatch::UnknownMagic(_)
            | InvalidBatch::Crc { .. } => ErrorCode::CorruptMessage,
            InvalidBatch::TooLarge { .. } | InvalidBatch::Decompress(DecompressError::TooLarge { .. }) => {
                ErrorCode::MessageTooLarge
            }
            InvalidBatch::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
            InvalidBatch::ZstdVersion(_) => ErrorCode::UnsupportedCompressionType,
            InvalidBatch::TimestampType | InvalidBatch::Timestamps { .. } => ErrorCode::InvalidTimestamp,
            InvalidBatch::NoBatch
            | InvalidBatch::MoreThanOneBatch
            | InvalidBatch::Trailing { .. }
            | InvalidBatch::OldMagic(_)
            | InvalidBatch::BaseOffset(_)
            | InvalidBatch::OffsetRange(_)
            | InvalidBatch::Count(_)
            | InvalidBatch::CountAndOffsets { .. }
            | InvalidBatch::OffsetDelta { .. }
            | InvalidBatch::Control
            | InvalidBatch::Attributes(_)
            | InvalidBatch::Codec(_)
            | InvalidBatch::Sequence { .. }
            | InvalidBatch::Epoch { .. }
            | InvalidBatch::TransactionalWithoutProducer
            | InvalidBatch::MalformedRecords(_)
            // The CRC matched, so the data was not corrupted in transit and a retry would fail again.
            | InvalidBatch::Decompress(DecompressError::Corrupt { .. })
            | InvalidBatch::Records { .. } => ErrorCode::InvalidRecord,
        }
    }

    /// Returns the per-record errors. The slice is empty if the error applies to the batch as a whole.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            InvalidBatch::Records { errors, .. } | InvalidBatch::Timestamps { errors, .. } => errors,
            _ => &[],
        }
    }
}
