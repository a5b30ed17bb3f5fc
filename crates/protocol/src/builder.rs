//! Builds v2 record batches, for the broker's internal topics and for clients and tests.

use bytes::Bytes;

use crate::batch::{self, BatchHeader, CONTROL, Compression, HEADER_LEN, LOG_OVERHEAD, TIMESTAMP_TYPE, TRANSACTIONAL};
use crate::compression;
use crate::types::{LeaderEpoch, Offset};

/// A borrowed record header: its key and its value, which is `None` for null.
pub type HeaderRef<'a> = (&'a str, Option<&'a [u8]>);

/// The error returned when a batch is too large for its 32-bit length field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("record batch of {bytes} bytes exceeds the 2 GiB limit of the batch length field")]
pub struct BatchTooLarge {
    /// The size that the batch would have, in bytes.
    pub bytes: usize,
}

/// A builder that collects records and encodes them as one v2 batch.
///
/// By default the batch has base offset 0, leader epoch -1, no producer ID, no compression and the `CreateTime`
/// timestamp type.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    /// The header so far. [`BatchBuilder::build`] fills in the length, codec and CRC.
    header: BatchHeader,
    codec: Compression,
    level: Option<i32>,
    log_append_time_ms: Option<i64>,
    records: Vec<u8>,
}

const NONE: i64 = -1;

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// Creates an empty builder with the default header values.
    pub fn new() -> Self {
        let header = BatchHeader {
            base_offset: Offset(0),
            batch_length: 0,
            partition_leader_epoch: LeaderEpoch::UNKNOWN,
            magic: 2,
            crc: 0,
            attributes: 0,
            last_offset_delta: -1,
            base_timestamp: NONE,
            max_timestamp: NONE,
            producer_id: NONE,
            producer_epoch: -1,
            base_sequence: -1,
            records_count: 0,
        };
        BatchBuilder { header, codec: Compression::None, level: None, log_append_time_ms: None, records: Vec::new() }
    }

    /// Sets the base offset.
    pub fn base_offset(mut self, base_offset: Offset) -> Self {
        self.header.base_offset = base_offset;
        self
    }

    /// Sets the partition leader epoch.
    pub fn leader_epoch(mut self, partition_leader_epoch: LeaderEpoch) -> Self {
        self.header.partition_leader_epoch = partition_leader_epoch;
        self
    }

    /// Sets the compression codec. See [`compression::compress`] for the meaning of `level`.
    pub fn compression(mut self, codec: Compression, level: Option<i32>) -> Self {
        self.codec = codec;
        self.level = level;
        self
    }

    /// Sets the producer ID, producer epoch and base sequence number.
    pub fn producer(mut self, producer_id: i64, producer_epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = producer_id;
        self.header.producer_epoch = producer_epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as part of a transaction.
    pub fn transactional(mut self) -> Self {
        self.header.attributes |= TRANSACTIONAL;
        self
    }

    /// Marks the batch as a control batch (KIP-98), whose records are markers rather than user data.
    pub fn control(mut self) -> Self {
        self.header.attributes |= CONTROL;
        self
    }

    /// Sets the timestamp type to `LogAppendTime`, so that every record is read with the timestamp `now_ms`.
    pub fn log_append_time(mut self, now_ms: i64) -> Self {
        self.log_append_time_ms = Some(now_ms);
        self
    }

    /// Appends a record at the next offset. A `timestamp_ms` of -1 means no timestamp.
    pub fn push(&mut self, timestamp_ms: i64, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[HeaderRef<'_>]) {
        self.push_at(self.header.last_offset_delta + 1, timestamp_ms, key, value, headers);
    }

    /// Appends a record at `offset_delta`, which must be greater than that of the previous record. Gaps are allowed, as
    /// in a compacted log.
    pub fn push_at(
        &mut self,
        offset_delta: i32,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) {
        debug_assert!(offset_delta > self.header.last_offset_delta, "offset deltas must be strictly increasing");
        if self.header.records_count == 0 {
            self.header.base_timestamp = timestamp_ms;
        }
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp_ms);
        self.header.last_offset_delta = offset_delta;
        self.header.records_count += 1;

        let timestamp_delta = timestamp_ms.wrapping_sub(self.header.base_timestamp);
        let body_len = 1
            + varint_len(timestamp_delta)
            + varint_len(i64::from(offset_delta))
            + field_len(key)
            + field_len(value)
            + varint_len(headers.len() as i64)
            + headers.iter().map(|(k, v)| field_len(Some(k.as_bytes())) + field_len(*v)).sum::<usize>();
        self.records.reserve(body_len + 5);
        put_varint(&mut self.records, body_len as i64);
        self.records.push(0);
        put_varint(&mut self.records, timestamp_delta);
        put_varint(&mut self.records, i64::from(offset_delta));
        put_field(&mut self.records, key);
        put_field(&mut self.records, value);
        put_varint(&mut self.records, headers.len() as i64);
        for (key, value) in headers {
            put_field(&mut self.records, Some(key.as_bytes()));
            put_field(&mut self.records, *value);
        }
    }

    /// Returns the number of records appended so far.
    pub fn len(&self) -> usize {
        self.header.records_count as usize
    }

    /// Returns whether no records have been appended.
    pub fn is_empty(&self) -> bool {
        self.header.records_count == 0
    }

    /// Returns the size of the batch before compression in bytes, including the header.
    pub fn uncompressed_size(&self) -> usize {
        HEADER_LEN + self.records.len()
    }

    /// Encodes the batch and computes its length and CRC.
    ///
    /// # Errors
    ///
    /// Returns [`BatchTooLarge`] if the batch length does not fit in an `i32`.
    pub fn build(self) -> Result<Bytes, BatchTooLarge> {
        let BatchBuilder { mut header, codec, level, log_append_time_ms, records } = self;
        let compressed = match codec {
            Compression::None => None,
            _ => Some(compression::compress(codec, level, &records)),
        };
        let body = compressed.as_ref().unwrap_or(&records);
        let bytes = HEADER_LEN + body.len();
        header.batch_length = i32::try_from(bytes - LOG_OVERHEAD).map_err(|_| BatchTooLarge { bytes })?;
        header.attributes |= codec as i16;
        if let Some(now_ms) = log_append_time_ms {
            header.attributes |= TIMESTAMP_TYPE;
            header.max_timestamp = now_ms;
        }
        header.crc = batch::crc_of_parts(&header.to_bytes(), body);
        let mut out = Vec::with_capacity(bytes);
        out.extend_from_slice(&header.to_bytes());
        out.extend_from_slice(body);
        Ok(out.into())
    }
}

fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

/// Returns the size of `value` in bytes as a zigzag varint. Kafka's varint and varlong encodings are identical for
/// values that fit in 32 bits.
pub(crate) fn varint_len(value: i64) -> usize {
    (70 - (zigzag(value) | 1).leading_zeros() as usize) / 7
}

pub(crate) fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = zigzag(value);
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn field_len(field: Option<&[u8]>) -> usize {
    match field {
        Some(bytes) => varint_len(bytes.len() as i64) + bytes.len(),
        None => 1,
    }
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        Some(bytes) => {
            put_varint(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
        None => put_varint(out, -1),
    }
}
