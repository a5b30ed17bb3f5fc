//! Builds v2 record batches (KIP-98) whose fields tests can override with invalid values, and parses fetched batches.

use crate::support::codec;
use crate::support::dec::{Dec, DecError};
use crate::support::enc::Enc;

/// Size of a record batch header, in bytes.
pub const HEADER_LEN: usize = 61;
/// Attribute bit that selects `LogAppendTime` timestamps.
pub const TIMESTAMP_TYPE_BIT: i16 = 0x08;
/// Attribute bit of a transactional batch.
pub const TRANSACTIONAL_BIT: i16 = 0x10;
/// Attribute bit of a control batch.
pub const CONTROL_BIT: i16 = 0x20;

/// A record in a [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Milliseconds since the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// The key, or `None` for null.
    pub key: Option<Vec<u8>>,
    /// The value, or `None` for null.
    pub value: Option<Vec<u8>>,
    /// Headers as (key, value) pairs.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Record {
    /// Creates a record with the key `k` and no headers.
    pub fn new(offset_delta: i32, value: &[u8]) -> Self {
        Record {
            timestamp_delta: 0,
            offset_delta,
            key: Some(b"k".to_vec()),
            value: Some(value.to_vec()),
            headers: Vec::new(),
        }
    }

    /// Encodes the record, including its length prefix.
    pub fn encode(&self) -> Vec<u8> {
        length_prefixed(self.encode_fields().done())
    }

    fn encode_fields(&self) -> Enc {
        let head = Enc::new(false).i8(0).varint(self.timestamp_delta).varint(i64::from(self.offset_delta));
        let head = opt_varbytes(head, self.key.as_deref());
        let head = opt_varbytes(head, self.value.as_deref()).varint(self.headers.len() as i64);
        self.headers
            .iter()
            .fold(head, |e, (key, value)| opt_varbytes(opt_varbytes(e, Some(key.as_bytes())), value.as_deref()))
    }
}

fn opt_varbytes(e: Enc, bytes: Option<&[u8]>) -> Enc {
    match bytes {
        None => e.varint(-1),
        Some(b) => e.varint(b.len() as i64).raw(b),
    }
}

/// Prefixes the encoded fields of a record with their length as a varint.
pub fn length_prefixed(inner: Vec<u8>) -> Vec<u8> {
    Enc::new(false).varint(inner.len() as i64).raw(&inner).done()
}

/// A record batch to encode. Each `Option` field overrides a value that is otherwise computed from the records.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Offset of the first record. Producers send 0.
    pub base_offset: i64,
    /// Partition leader epoch. Producers send -1.
    pub leader_epoch: i32,
    /// Record format version.
    pub magic: i8,
    /// Compression codec (lowest three bits) and flags.
    pub attributes: i16,
    /// Base of the records' timestamp deltas, in milliseconds since the Unix epoch.
    pub base_timestamp: i64,
    /// Producer ID, or -1 if the producer is not idempotent.
    pub producer_id: i64,
    /// Producer epoch, or -1.
    pub producer_epoch: i16,
    /// Sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// The records.
    pub records: Vec<Record>,
    /// Bytes to write after the header instead of the encoded and compressed records.
    pub body: Option<Vec<u8>>,
    /// Override for the batch length.
    pub batch_length: Option<i32>,
    /// Override for the CRC-32C.
    pub crc: Option<u32>,
    /// Override for the last offset delta.
    pub last_offset_delta: Option<i32>,
    /// Override for the maximum timestamp.
    pub max_timestamp: Option<i64>,
    /// Override for the record count.
    pub records_count: Option<i32>,
}

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| d.as_millis() as i64)
}

impl Batch {
    /// Creates a valid uncompressed batch with one record per value, timestamped with the current time.
    pub fn of(values: &[&[u8]]) -> Self {
        Batch {
            base_offset: 0,
            leader_epoch: -1,
            magic: 2,
            attributes: 0,
            base_timestamp: now_ms(),
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            records: values.iter().enumerate().map(|(i, v)| Record::new(i as i32, v)).collect(),
            body: None,
            batch_length: None,
            crc: None,
            last_offset_delta: None,
            max_timestamp: None,
            records_count: None,
        }
    }

    /// Creates a valid batch with a single record.
    pub fn one(value: &[u8]) -> Self {
        Batch::of(&[value])
    }

    /// Sets the compression codec.
    pub fn compressed(mut self, codec: i16) -> Self {
        self.attributes |= codec;
        self
    }

    /// Sets the producer ID, epoch and base sequence of an idempotent producer.
    pub fn with_producer(mut self, producer_id: i64, epoch: i16, sequence: i32) -> Self {
        (self.producer_id, self.producer_epoch, self.base_sequence) = (producer_id, epoch, sequence);
        self
    }

    /// Encodes the batch, applying the overrides.
    pub fn encode(&self) -> Vec<u8> {
        let uncompressed: Vec<u8> = self.records.iter().flat_map(Record::encode).collect();
        let body =
            self.body.clone().unwrap_or_else(|| codec::compress((self.attributes & 7).min(codec::ZSTD), &uncompressed));
        let count = self.records.len() as i32;
        let max_delta = self.records.iter().map(|r| r.timestamp_delta).max().unwrap_or(0);
        let crc_covered = Enc::new(false)
            .i16(self.attributes)
            .i32(self.last_offset_delta.unwrap_or(count - 1))
            .i64(self.base_timestamp)
            .i64(self.max_timestamp.unwrap_or(self.base_timestamp.wrapping_add(max_delta)))
            .i64(self.producer_id)
            .i16(self.producer_epoch)
            .i32(self.base_sequence)
            .i32(self.records_count.unwrap_or(count))
            .raw(&body)
            .done();
        let length = (HEADER_LEN - 12 + body.len()) as i32;
        Enc::new(false)
            .i64(self.base_offset)
            .i32(self.batch_length.unwrap_or(length))
            .i32(self.leader_epoch)
            .i8(self.magic)
            .i32(self.crc.unwrap_or_else(|| crc32c::crc32c(&crc_covered)) as i32)
            .raw(&crc_covered)
            .done()
    }
}

/// A record batch parsed from a Fetch response.
#[derive(Clone, Debug)]
pub struct FetchedBatch {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Partition leader epoch.
    pub leader_epoch: i32,
    /// Compression codec (lowest three bits) and flags.
    pub attributes: i16,
    /// Offset of the last record, relative to the base offset.
    pub last_offset_delta: i32,
    /// Maximum timestamp, in milliseconds since the Unix epoch.
    pub max_timestamp: i64,
    /// Whether the stored CRC matches the batch's contents.
    pub is_crc_valid: bool,
    /// Size in bytes, including the header.
    pub size: usize,
    /// The record values. Empty if the batch is compressed.
    pub values: Vec<Vec<u8>>,
}

/// Parses all complete batches in `bytes`, ignoring a partial batch at the end.
///
/// # Errors
///
/// Returns [`DecError`] if a batch length is negative or an uncompressed record is malformed.
pub fn parse_batches(mut bytes: &[u8]) -> Result<Vec<FetchedBatch>, DecError> {
    let mut out = Vec::new();
    while bytes.len() >= HEADER_LEN {
        let mut d = Dec::new(bytes, false);
        let (base_offset, length) = (d.i64()?, d.i32()?);
        let size =
            usize::try_from(length).map_err(|_| DecError::Length { position: 8, length: i64::from(length) })? + 12;
        let Some(batch) = bytes.get(..size) else { break };
        let (leader_epoch, _magic, crc) = (d.i32()?, d.i8()?, d.i32()? as u32);
        let (attributes, last_offset_delta) = (d.i16()?, d.i32()?);
        let (_base, max_timestamp) = (d.i64()?, d.i64()?);
        d.take(8 + 2 + 4)?;
        let count = d.i32()?;
        let is_crc_valid = crc32c::crc32c(&batch[21..]) == crc;
        let is_uncompressed = attributes & 7 == 0;
        let values = if is_uncompressed { parse_values(&batch[HEADER_LEN..], count)? } else { Vec::new() };
        out.push(FetchedBatch {
            base_offset,
            leader_epoch,
            attributes,
            last_offset_delta,
            max_timestamp,
            is_crc_valid,
            size,
            values,
        });
        bytes = &bytes[size..];
    }
    Ok(out)
}

fn parse_values(records: &[u8], count: i32) -> Result<Vec<Vec<u8>>, DecError> {
    let mut d = Dec::new(records, false);
    let mut values = Vec::new();
    for _ in 0..count {
        let length = d.varint()?;
        let mut r = Dec::new(d.take(length.max(0) as usize)?, false);
        r.i8()?;
        r.varint()?;
        r.varint()?;
        let key = r.varint()?;
        r.take(key.max(0) as usize)?;
        let value = r.varint()?;
        values.push(r.take(value.max(0) as usize)?.to_vec());
    }
    Ok(values)
}
