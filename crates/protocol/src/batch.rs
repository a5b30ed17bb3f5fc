//! The 61-byte header and the CRC of a v2 record batch (KIP-98). The header can be parsed without reading the records.

use crate::types::{LeaderEpoch, Offset};

/// The size of a v2 batch header in bytes, from the base offset through the record count.
pub const HEADER_LEN: usize = 61;
/// The number of bytes that the batch length field does not count: the base offset (8) and the length field itself (4).
pub const LOG_OVERHEAD: usize = 12;
/// The position of the attributes field. The CRC covers the bytes from this position to the end of the batch.
pub const CRC_START: usize = 21;

/// The compression codec of a record batch. The discriminant is the value in the batch attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    None = 0,
    /// The gzip codec.
    Gzip = 1,
    /// The Snappy codec.
    Snappy = 2,
    /// The LZ4 codec.
    Lz4 = 3,
    /// The Zstandard codec (KIP-110).
    Zstd = 4,
}

/// The header of a v2 record batch, with Kafka's field names. Parsing does not validate the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset that the records' offset deltas are relative to.
    pub base_offset: Offset,
    /// The number of bytes after this field. The size of the whole batch is `LOG_OVERHEAD + batch_length`.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch, or -1 if it is not set.
    pub partition_leader_epoch: LeaderEpoch,
    /// The record format version, which is 2 in a valid batch.
    pub magic: i8,
    /// The CRC-32C of the bytes from the attributes to the end of the batch.
    pub crc: u32,
    /// The bit field that holds the codec, the timestamp type, and the transactional, control and delete horizon flags.
    pub attributes: i16,
    /// The last offset of the batch, relative to `base_offset`.
    pub last_offset_delta: i32,
    /// The timestamp that the records' timestamp deltas are relative to, in milliseconds since the Unix epoch, or -1 if
    /// there is none.
    pub base_timestamp: i64,
    /// The largest record timestamp, or the append time for `LogAppendTime`, in milliseconds since the Unix epoch.
    pub max_timestamp: i64,
    /// The producer ID, or -1 if the producer is not idempotent.
    pub producer_id: i64,
    /// The producer epoch, or -1 if there is none.
    pub producer_epoch: i16,
    /// The sequence number at the base offset, or -1 if there is none.
    pub base_sequence: i32,
    /// The number of records in the batch.
    pub records_count: i32,
}

pub(crate) const COMPRESSION_MASK: i16 = 0x07;
pub(crate) const TIMESTAMP_TYPE: i16 = 0x08;
pub(crate) const TRANSACTIONAL: i16 = 0x10;
pub(crate) const CONTROL: i16 = 0x20;
const DELETE_HORIZON: i16 = 0x40;

fn bytes_at<const N: usize>(bytes: &[u8; HEADER_LEN], at: usize) -> [u8; N] {
    std::array::from_fn(|i| bytes[at + i])
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`. Returns `None` if there are fewer than [`HEADER_LEN`] bytes.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let b: &[u8; HEADER_LEN] = bytes.get(..HEADER_LEN)?.try_into().ok()?;
        Some(BatchHeader {
            base_offset: Offset::from_be_bytes(bytes_at(b, 0)),
            batch_length: i32::from_be_bytes(bytes_at(b, 8)),
            partition_leader_epoch: LeaderEpoch::from_be_bytes(bytes_at(b, 12)),
            magic: i8::from_be_bytes(bytes_at(b, 16)),
            crc: u32::from_be_bytes(bytes_at(b, 17)),
            attributes: i16::from_be_bytes(bytes_at(b, 21)),
            last_offset_delta: i32::from_be_bytes(bytes_at(b, 23)),
            base_timestamp: i64::from_be_bytes(bytes_at(b, 27)),
            max_timestamp: i64::from_be_bytes(bytes_at(b, 35)),
            producer_id: i64::from_be_bytes(bytes_at(b, 43)),
            producer_epoch: i16::from_be_bytes(bytes_at(b, 51)),
            base_sequence: i32::from_be_bytes(bytes_at(b, 53)),
            records_count: i32::from_be_bytes(bytes_at(b, 57)),
        })
    }

    /// Serializes the header. The CRC is written as it is, not recomputed.
    pub fn to_bytes(&self) -> [u8; HEADER_LEN] {
        let mut b = [0; HEADER_LEN];
        b[0..8].copy_from_slice(&self.base_offset.to_be_bytes());
        b[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        b[12..16].copy_from_slice(&self.partition_leader_epoch.to_be_bytes());
        b[16..17].copy_from_slice(&self.magic.to_be_bytes());
        b[17..21].copy_from_slice(&self.crc.to_be_bytes());
        b[21..23].copy_from_slice(&self.attributes.to_be_bytes());
        b[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        b[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        b[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        b[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        b[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        b[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        b[57..61].copy_from_slice(&self.records_count.to_be_bytes());
        b
    }

    /// Returns the size of the whole batch in bytes, including the header, or `None` if the length field is too small
    /// to cover a header.
    pub fn size(&self) -> Option<usize> {
        let size = usize::try_from(self.batch_length).ok()?.checked_add(LOG_OVERHEAD)?;
        (size >= HEADER_LEN).then_some(size)
    }

    /// Returns the last offset that the batch covers.
    pub fn last_offset(&self) -> Offset {
        self.base_offset.wrapping_add(i64::from(self.last_offset_delta))
    }

    /// Returns the offset that follows the batch.
    pub fn next_offset(&self) -> Offset {
        self.last_offset().wrapping_add(1)
    }

    /// Returns the compression codec, or `None` if the attributes contain an unknown codec ID.
    pub fn compression(&self) -> Option<Compression> {
        Some(match self.attributes & COMPRESSION_MASK {
            0 => Compression::None,
            1 => Compression::Gzip,
            2 => Compression::Snappy,
            3 => Compression::Lz4,
            4 => Compression::Zstd,
            _ => return None,
        })
    }

    /// Returns whether the timestamp type is `LogAppendTime` rather than `CreateTime`.
    pub fn is_log_append_time(&self) -> bool {
        self.attributes & TIMESTAMP_TYPE != 0
    }

    /// Returns whether the batch is part of a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Returns whether this is a control batch, such as a transaction marker.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// Returns whether the base timestamp holds a delete horizon (KIP-534).
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON != 0
    }

    /// Returns the time after which compaction may remove the batch's tombstones (KIP-534), in milliseconds since the
    /// Unix epoch. Returns `None` if compaction has not set it yet.
    pub fn delete_horizon_ms(&self) -> Option<i64> {
        self.has_delete_horizon().then_some(self.base_timestamp)
    }

    /// Stores the delete horizon in the base timestamp field. The caller must adjust the records' timestamp deltas to
    /// the new base.
    pub(crate) fn set_delete_horizon(&mut self, delete_horizon_ms: i64) {
        self.attributes |= DELETE_HORIZON;
        self.base_timestamp = delete_horizon_ms;
    }

    pub(crate) fn set_uncompressed(&mut self) {
        self.attributes &= !COMPRESSION_MASK;
    }

    /// Returns whether the batch has a producer ID, as batches from idempotent and transactional producers do.
    pub fn has_producer_id(&self) -> bool {
        self.producer_id >= 0
    }

    /// Returns the sequence number at the last offset, wrapping from `i32::MAX` to 0. Returns -1 if the batch has no
    /// sequence numbers.
    pub fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return -1;
        }
        let last = i64::from(self.base_sequence) + i64::from(self.last_offset_delta);
        (last % (i64::from(i32::MAX) + 1)) as i32
    }
}

/// Iterates over the headers of consecutive record batches. It checks no CRC, and the last batch can be
/// incomplete.
pub fn batch_headers(mut batches: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(batches)?;
        batches = header.size().and_then(|size| batches.get(size..)).unwrap_or_default();
        Some(header)
    })
}

/// Returns a copy of a batch without the transactional flag. `body` is the data after the 61-byte header.
pub fn without_transactional_flag(header: &BatchHeader, body: &[u8]) -> Vec<u8> {
    let mut header = BatchHeader { attributes: header.attributes & !TRANSACTIONAL, ..*header };
    header.crc = crc_of_parts(&header.to_bytes(), body);
    [&header.to_bytes()[..], body].concat()
}

/// Computes the CRC-32C of an encoded batch, from the attributes to the end. `batch` must include the complete header.
pub fn crc_of(batch: &[u8]) -> u32 {
    crc32c::crc32c(&batch[CRC_START..])
}

/// Computes the CRC-32C of a batch whose header and body are in separate buffers.
pub fn crc_of_parts(header: &[u8; HEADER_LEN], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[CRC_START..]), body)
}
