//! Filters the records of a batch for log compaction.

use std::borrow::Cow;

use super::{Limits, RecordsError, codec_of, next_record, parse};
use crate::batch::{self, BatchHeader, Compression, HEADER_LEN, LOG_OVERHEAD};
use crate::builder::{put_varint, varint_len};
use crate::compression;
use crate::types::Offset;

/// A record that compaction can keep or remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate<'a> {
    /// The absolute offset in the partition.
    pub offset: Offset,
    /// The key, or `None` if it is null.
    pub key: Option<&'a [u8]>,
    /// Whether the value is null, which marks the key as deleted.
    pub is_tombstone: bool,
}

/// Calls `visit` with the offset, key and tombstone flag of each record in a batch. `body` is the data after the
/// 61-byte header.
///
/// # Errors
///
/// Returns an error if the batch cannot be decompressed or a record is malformed or truncated.
pub fn candidates(header: &BatchHeader, body: &[u8], mut visit: impl FnMut(Candidate<'_>)) -> Result<(), RecordsError> {
    for_each_record(header, &uncompressed(header, body)?, |candidate, _| visit(candidate))
}

/// Rewrites a batch with only the records for which `keep` returns `true`. Returns the new batch including its header,
/// or `None` if the batch is unchanged. `body` is the data after the 61-byte header.
///
/// The offset range, producer ID, producer epoch and sequence numbers are preserved, even if no records remain.
///
/// If tombstones or markers are kept and the batch has no delete horizon yet, the horizon is set to
/// `delete_horizon_ms`, the time after which they may be removed (KIP-534). The horizon replaces the base timestamp,
/// and the timestamp deltas are adjusted so that record timestamps do not change.
///
/// # Errors
///
/// Returns an error if the batch cannot be decompressed or a record is malformed or truncated.
pub fn retain(
    header: &BatchHeader,
    body: &[u8],
    delete_horizon_ms: i64,
    mut keep: impl FnMut(Candidate<'_>) -> bool,
) -> Result<Option<Vec<u8>>, RecordsError> {
    let records = uncompressed(header, body)?;
    let mut kept = Vec::new();
    let mut needs_horizon = false;
    for_each_record(header, &records, |candidate, record| {
        if keep(candidate) {
            needs_horizon |= candidate.is_tombstone || header.is_control();
            kept.push(record);
        }
    })?;
    let sets_horizon = needs_horizon && !header.has_delete_horizon();
    if kept.len() as i64 == i64::from(header.records_count) && !sets_horizon {
        return Ok(None);
    }
    let mut new_header = *header;
    if sets_horizon {
        new_header.set_delete_horizon(delete_horizon_ms);
    }
    if !header.is_log_append_time() && !kept.is_empty() {
        let timestamps = kept.iter().map(|record| header.base_timestamp.wrapping_add(record.timestamp_delta));
        new_header.max_timestamp = timestamps.max().unwrap_or(header.max_timestamp);
    }
    new_header.records_count = kept.len() as i32;
    let shift = header.base_timestamp.wrapping_sub(new_header.base_timestamp);
    Ok(Some(encode(new_header, codec_of(header)?, &kept, shift)))
}

fn uncompressed<'a>(header: &BatchHeader, body: &'a [u8]) -> Result<Cow<'a, [u8]>, RecordsError> {
    Ok(match codec_of(header)? {
        Compression::None => body.into(),
        codec => compression::decompress(codec, body, Limits::NONE)?.into(),
    })
}

fn for_each_record<'a>(
    header: &BatchHeader,
    records: &'a [u8],
    mut visit: impl FnMut(Candidate<'a>, parse::RecordView<'a>),
) -> Result<(), RecordsError> {
    let mut rest = records;
    for index in 0..header.records_count {
        let record = next_record(&mut rest, index, header.records_count)?;
        let record = parse::view(record).map_err(|fault| RecordsError::Malformed { index, fault })?;
        let offset = header.base_offset.wrapping_add(i64::from(record.offset_delta));
        visit(Candidate { offset, key: record.key, is_tombstone: !record.has_value }, record);
    }
    Ok(())
}

/// Encodes `records` as a batch, adding `shift` milliseconds to each timestamp delta.
fn encode(mut header: BatchHeader, codec: Compression, records: &[parse::RecordView<'_>], shift: i64) -> Vec<u8> {
    let mut body = Vec::new();
    for record in records {
        let timestamp_delta = record.timestamp_delta.wrapping_add(shift);
        put_varint(&mut body, (1 + varint_len(timestamp_delta) + record.rest.len()) as i64);
        body.push(record.attributes);
        put_varint(&mut body, timestamp_delta);
        body.extend_from_slice(record.rest);
    }
    if records.is_empty() {
        header.set_uncompressed();
    } else if codec != Compression::None {
        body = compression::compress(codec, None, &body);
    }
    header.batch_length = (HEADER_LEN - LOG_OVERHEAD + body.len()) as i32;
    header.crc = batch::crc_of_parts(&header.to_bytes(), &body);
    [&header.to_bytes()[..], &body].concat()
}
