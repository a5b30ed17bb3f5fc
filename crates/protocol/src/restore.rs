//! The record batches that `chronik restore` sends in a private tagged field of a Produce request
//! (`docs/decisions/tools.md`).
//!
//! Unlike a produced batch, a *restored batch* keeps its offsets and its `LogAppendTime` timestamp, and may lack
//! records for some or all of its offsets, as a compacted batch does. It belongs to no producer and no transaction.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::batch::{self, BatchHeader, HEADER_LEN, LOG_OVERHEAD};
use crate::records::{self, Limits, RecordsError};
use crate::types::{LeaderEpoch, Offset};

/// The maximum number of batches for one partition in one request. Each batch can start a new segment.
pub const MAX_BATCHES: usize = 1024;
/// The maximum number of offsets that the batches for one partition in one request cover. One segment holds that many.
pub const MAX_OFFSETS: i64 = i32::MAX as i64;
/// The exclusive upper bound of restored offsets, which is below the limit of a log.
pub const MAX_END_OFFSET: i64 = 1 << 59;
/// The attribute bits of the codec and the timestamp type.
const KEPT_ATTRIBUTES: i16 = 0x0f;

/// The reason why restored batches are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRestoredBatch {
    /// The data ends inside a batch.
    #[error("a record batch is incomplete")]
    Incomplete,
    /// The batch is not in format version 2, has invalid offsets, or belongs to a producer or a transaction.
    #[error("the record batch at offset {0} has an invalid header")]
    Header(Offset),
    /// The batch does not match its CRC.
    #[error("the record batch at offset {0} does not match its CRC")]
    Crc(Offset),
    /// A batch does not start at the end of the previous one.
    #[error("the record batch at offset {0} does not start at the end of the previous batch")]
    NotContiguous(Offset),
    /// There are more than [`MAX_BATCHES`] batches, or they cover more than [`MAX_OFFSETS`] offsets.
    #[error("a request can restore at most {MAX_BATCHES} batches and {MAX_OFFSETS} offsets of a partition")]
    TooMany,
    /// The offsets of the records do not increase, or are outside the range of their batch.
    #[error("the records of the batch at offset {0} have invalid offsets")]
    RecordOffsets(Offset),
    /// The records cannot be decompressed or parsed.
    #[error("the records of the batch at offset {0} are invalid: {1}")]
    Records(Offset, RecordsError),
}

/// Returns the header that turns a fetched batch of committed records into a restored batch. `body` is the data after
/// the header, which stays the same.
///
/// The delete horizon is removed too, so that the restored tombstones are retained for `delete.retention.ms` again.
pub fn detach(header: &BatchHeader, body: &[u8]) -> BatchHeader {
    let mut detached = BatchHeader {
        partition_leader_epoch: LeaderEpoch::UNKNOWN,
        attributes: header.attributes & KEPT_ATTRIBUTES,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        ..*header
    };
    detached.crc = batch::crc_of_parts(&detached.to_bytes(), body);
    detached
}

/// Returns a batch without records that covers `offsets` offsets, starting at `base_offset`. `offsets` must be
/// positive.
pub fn gap(base_offset: Offset, offsets: i32) -> BatchHeader {
    let header = BatchHeader {
        base_offset,
        batch_length: (HEADER_LEN - LOG_OVERHEAD) as i32,
        partition_leader_epoch: LeaderEpoch::UNKNOWN,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: offsets - 1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: 0,
    };
    detach(&header, &[])
}

/// Checks the header and the CRC of a restored batch. `body` is the data after the header.
///
/// # Errors
///
/// Returns [`InvalidRestoredBatch::Header`] or [`InvalidRestoredBatch::Crc`].
pub fn check_header(header: &BatchHeader, body: &[u8]) -> Result<(), InvalidRestoredBatch> {
    let offsets = i64::from(header.last_offset_delta) + 1;
    let is_valid = header.magic == 2
        && header.attributes & !KEPT_ATTRIBUTES == 0
        && (header.producer_id, header.producer_epoch, header.base_sequence) == (-1, -1, -1)
        && (1..=MAX_OFFSETS).contains(&offsets)
        && (0..=MAX_END_OFFSET - offsets).contains(&header.base_offset.0)
        && (0..=offsets).contains(&i64::from(header.records_count));
    if !is_valid {
        return Err(InvalidRestoredBatch::Header(header.base_offset));
    }
    match batch::crc_of_parts(&header.to_bytes(), body) == header.crc {
        true => Ok(()),
        false => Err(InvalidRestoredBatch::Crc(header.base_offset)),
    }
}

/// Checks the structure and the offsets of the records in a restored batch.
///
/// # Errors
///
/// Returns [`InvalidRestoredBatch::Records`] or [`InvalidRestoredBatch::RecordOffsets`].
pub fn check_records(header: &BatchHeader, body: &[u8], limits: Limits) -> Result<(), InvalidRestoredBatch> {
    let mut previous = -1;
    let mut is_ordered = true;
    let walked = records::walk(header, body, limits, |record| {
        is_ordered = previous < record.offset_delta && record.offset_delta <= header.last_offset_delta;
        previous = record.offset_delta;
        if is_ordered { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    walked.map_err(|e| InvalidRestoredBatch::Records(header.base_offset, e))?;
    if is_ordered { Ok(()) } else { Err(InvalidRestoredBatch::RecordOffsets(header.base_offset)) }
}

/// Splits the restored batches of one partition into headers and bodies. The caller must also call [`check_records`]
/// for each of them.
///
/// # Errors
///
/// Returns an error if a batch fails [`check_header`], or the batches are incomplete, not contiguous or too many.
pub fn split(mut bytes: Bytes) -> Result<Vec<(BatchHeader, Bytes)>, InvalidRestoredBatch> {
    let mut batches: Vec<(BatchHeader, Bytes)> = Vec::new();
    while !bytes.is_empty() {
        let header = BatchHeader::parse(&bytes).ok_or(InvalidRestoredBatch::Incomplete)?;
        let size = header.size().filter(|size| *size <= bytes.len()).ok_or(InvalidRestoredBatch::Incomplete)?;
        let body = bytes.split_to(size).slice(HEADER_LEN..);
        check_header(&header, &body)?;
        if batches.last().is_some_and(|(last, _)| last.next_offset() != header.base_offset) {
            return Err(InvalidRestoredBatch::NotContiguous(header.base_offset));
        }
        let first_offset = batches.first().map_or(header.base_offset, |(first, _)| first.base_offset);
        if batches.len() == MAX_BATCHES || header.next_offset() - first_offset > MAX_OFFSETS {
            return Err(InvalidRestoredBatch::TooMany);
        }
        batches.push((header, body));
    }
    Ok(batches)
}
