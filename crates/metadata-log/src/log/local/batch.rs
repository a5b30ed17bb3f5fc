//! Encodes metadata entries as v2 record batches. Each record's value is one [`entry`]. Entries that are written
//! together may share a batch, which is atomic.
//!
//! The first record of a batch has a `synced` header: the offset (big-endian `i64`) below which the log was durable
//! when the batch was written. If recovery finds an intact batch after a corrupt one, this header shows whether the
//! corrupt batch had been flushed or was part of the same torn write. The header describes the local copy of the log
//! and is not part of the replicated entry.
//!
//! On a quorum member, the record also has a `position` header: the batch's base offset (big-endian `i64`) and leader
//! epoch (big-endian `i32`). Raft identifies an entry by these two fields, which the batch CRC does not cover.

use bytes::Bytes;
use chronik_metadata::entry::{self, EntryError};
use chronik_metadata::record::Record;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::builder::{BatchBuilder, BatchTooLarge};
use chronik_protocol::records::{self, Limits, RecordsError};
use chronik_protocol::types::{LeaderEpoch, Offset};

const SYNCED_HEADER_KEY: &str = "synced";
const POSITION_HEADER_KEY: &str = "position";
/// The maximum fixed overhead of a metadata log batch, in bytes: the batch header plus the `synced` record header,
/// which stores the log's flushed offset.
pub const BATCH_OVERHEAD: usize = HEADER_LEN + 24;
/// The maximum number of bytes that the Kafka record encoding adds to one metadata entry.
pub const ENTRY_OVERHEAD: usize = 24;

/// The reason that a record batch in the metadata log cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The header is malformed or inconsistent with the batch's size or records.
    #[error("the batch header or length is invalid")]
    Header,
    /// The batch's checksum does not match its contents.
    #[error("checksum mismatch: computed {computed:08x}, stored {stored:08x}")]
    Crc {
        /// The checksum computed from the contents.
        computed: u32,
        /// The checksum in the batch header.
        stored: u32,
    },
    /// The batch does not start at the offset that follows the previous batch.
    #[error("the batch has base offset {found}, expected {expected}")]
    Offset {
        /// The batch's base offset.
        found: Offset,
        /// The next offset in the log.
        expected: Offset,
    },
    /// The batch has a lower epoch than the metadata before it.
    #[error("the batch's epoch {found} is lower than the preceding epoch {latest}")]
    Epoch {
        /// The batch's epoch.
        found: LeaderEpoch,
        /// The epoch of the preceding entry.
        latest: LeaderEpoch,
    },
    /// The records in the batch cannot be parsed.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// The record at this offset has a null value.
    #[error("the entry at offset {0} has a null value")]
    NoValue(Offset),
    /// An entry cannot be decoded, for example because a newer version wrote it.
    #[error("cannot decode the entry at offset {offset}: {error}")]
    Entry {
        /// The entry's offset.
        offset: Offset,
        /// The decoding error.
        error: EntryError,
    },
}

/// Serializes the metadata records of one entry.
pub fn encode_entry(records: &[Record]) -> Bytes {
    let mut value = Vec::with_capacity(entry::encoded_len(records));
    entry::encode_into(records, &mut value);
    value.into()
}

/// Encodes one or more serialized entries as a single batch. `now_ms` is the record timestamp in milliseconds since the
/// Unix epoch.
pub fn encode(
    values: impl IntoIterator<Item = impl AsRef<[u8]>>,
    base_offset: Offset,
    epoch: LeaderEpoch,
    synced_offset: Offset,
    now_ms: i64,
) -> Result<Bytes, BatchTooLarge> {
    let mut builder = BatchBuilder::new().base_offset(base_offset).leader_epoch(epoch);
    let synced = synced_offset.to_be_bytes();
    let mut headers = &[(SYNCED_HEADER_KEY, Some(&synced[..]))][..];
    for value in values {
        builder.push(now_ms, None, Some(value.as_ref()), headers);
        headers = &[];
    }
    builder.build()
}

/// Encodes one entry of a quorum member's log like [`encode`], and adds the `position` header.
pub fn encode_replicated(
    value: &[u8],
    offset: Offset,
    epoch: LeaderEpoch,
    synced_offset: Offset,
    now_ms: i64,
) -> Result<Bytes, BatchTooLarge> {
    let mut builder = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
    let synced = synced_offset.to_be_bytes();
    let position = encode_position(offset, epoch);
    let headers = [(SYNCED_HEADER_KEY, Some(&synced[..])), (POSITION_HEADER_KEY, Some(&position[..]))];
    builder.push(now_ms, None, Some(value), &headers);
    builder.build()
}

fn encode_position(offset: Offset, epoch: LeaderEpoch) -> Vec<u8> {
    [&offset.to_be_bytes()[..], &epoch.to_be_bytes()[..]].concat()
}

/// A complete record batch with a verified checksum.
pub struct VerifiedBatch {
    pub header: BatchHeader,
    /// The bytes of the batch, including its header.
    pub bytes: Bytes,
}

/// Parses the first batch in `bytes` and verifies its checksum.
pub fn parse_first(bytes: &Bytes) -> Result<VerifiedBatch, BatchError> {
    let header = BatchHeader::parse(bytes).ok_or(BatchError::Header)?;
    let size = header.size().filter(|size| *size <= bytes.len() && header.magic == 2).ok_or(BatchError::Header)?;
    let computed = crc_of(&bytes[..size]);
    if computed != header.crc {
        return Err(BatchError::Crc { computed, stored: header.crc });
    }
    Ok(VerifiedBatch { header, bytes: bytes.slice(..size) })
}

impl VerifiedBatch {
    /// Returns the offset and serialized value of each entry.
    pub fn values(&self) -> Result<Vec<(Offset, Bytes)>, BatchError> {
        let value = |record: Result<records::Record, RecordsError>| {
            let records::Record { offset, value, .. } = record?;
            Ok((offset, value.ok_or(BatchError::NoValue(offset))?))
        };
        self.iterate()?.map(value).collect()
    }

    /// Returns the offset below which the log was durable when this batch was written, or `None` if the `synced` header
    /// is missing or invalid.
    pub fn synced_offset(&self) -> Option<Offset> {
        Some(Offset::from_be_bytes(self.record_header(SYNCED_HEADER_KEY)?.try_into().ok()?))
    }

    /// Checks that the batch starts at offset `expected`, and that its epoch is at least `latest`.
    pub fn check_position(&self, expected: Offset, latest: LeaderEpoch) -> Result<(), BatchError> {
        let found = self.header.base_offset;
        let epoch = self.header.partition_leader_epoch;
        if found != expected {
            return Err(BatchError::Offset { found, expected });
        }
        if epoch < latest {
            return Err(BatchError::Epoch { found: epoch, latest });
        }
        Ok(())
    }

    /// Checks the batch's base offset and epoch against its `position` header, if it has one.
    pub fn check_position_header(&self) -> Result<(), BatchError> {
        let position = encode_position(self.header.base_offset, self.header.partition_leader_epoch);
        match self.record_header(POSITION_HEADER_KEY) {
            Some(stored) if stored != position => Err(BatchError::Header),
            _ => Ok(()),
        }
    }

    /// Returns the value of the first record's header with the given key.
    fn record_header(&self, key: &str) -> Option<Vec<u8>> {
        let first = self.iterate().ok()?.next()?.ok()?;
        let header = first.headers.iter().find(|header| *header.key == *key.as_bytes())?;
        Some(header.value.as_deref()?.to_vec())
    }

    fn iterate(&self) -> Result<records::Records, RecordsError> {
        // Chronik never compresses metadata batches. The limit bounds memory use if a compressed batch is found anyway.
        let limits = Limits { max_output_bytes: 64 << 20 };
        records::iterate(&self.header, &self.bytes.slice(HEADER_LEN..), limits)
    }
}
