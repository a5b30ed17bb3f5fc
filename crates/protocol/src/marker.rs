//! Transaction markers: the control batches that commit or abort a producer's transaction in a partition (KIP-98).
//!
//! A marker is an uncompressed batch with one record. The key is a version and the control record type, and the value
//! is a version and the coordinator epoch.

use bytes::Bytes;

use crate::batch::{BatchHeader, Compression};
use crate::builder::BatchBuilder;
use crate::records::{self, Limits};
use crate::types::{LeaderEpoch, Offset};

const VERSION: [u8; 2] = [0, 0];
/// The size in bytes above which the body of a control batch is not parsed. The body of a marker has about 20 bytes.
const MAX_BODY_BYTES: usize = 256;

/// The outcome of a transaction. The discriminant is Kafka's control record type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerType {
    /// The transaction's records are hidden from `read_committed` consumers.
    Abort = 0,
    /// The transaction's records are visible to all consumers.
    Commit = 1,
}

/// The contents of a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer whose transaction ends.
    pub producer_id: i64,
    /// The producer epoch. In transaction version 2 (KIP-890), it is one higher than that of the transaction's records.
    pub producer_epoch: i16,
    /// The outcome of the transaction.
    pub marker_type: MarkerType,
    /// Kafka's coordinator epoch field, in which Chronik stores the transaction sequence number.
    pub coordinator_epoch: i32,
}

impl Marker {
    /// Encodes the marker as a complete batch.
    pub fn to_batch(&self, offset: Offset, leader_epoch: LeaderEpoch, timestamp_ms: i64) -> Bytes {
        let mut builder = BatchBuilder::new()
            .base_offset(offset)
            .leader_epoch(leader_epoch)
            .producer(self.producer_id, self.producer_epoch, -1)
            .transactional()
            .control();
        let key = [VERSION, (self.marker_type as i16).to_be_bytes()].concat();
        let value = [&VERSION[..], &self.coordinator_epoch.to_be_bytes()].concat();
        builder.push(timestamp_ms, Some(&key), Some(&value), &[]);
        builder.build().expect("a record of 10 bytes fits in a batch")
    }

    /// Parses a batch as a marker. `body` is the data after the 61-byte header. Returns `None` for any other batch.
    ///
    /// As in Kafka, a later version of the key or value is accepted, and its additional fields are ignored.
    pub fn parse(header: &BatchHeader, body: &[u8]) -> Option<Marker> {
        let is_plain = header.compression() == Some(Compression::None) && body.len() <= MAX_BODY_BYTES;
        if !(header.is_control() && header.has_producer_id() && is_plain) {
            return None;
        }
        let record = records::iterate(header, &Bytes::copy_from_slice(body), Limits::NONE).ok()?.next()?.ok()?;
        let marker_type = match i16::from_be_bytes(versioned_field(&record.key?)?) {
            0 => MarkerType::Abort,
            1 => MarkerType::Commit,
            _ => return None,
        };
        let coordinator_epoch = i32::from_be_bytes(versioned_field(&record.value?)?);
        let BatchHeader { producer_id, producer_epoch, .. } = *header;
        Some(Marker { producer_id, producer_epoch, marker_type, coordinator_epoch })
    }
}

/// Returns the `N` bytes after the version, or `None` if they are missing or the version is negative.
fn versioned_field<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    let (version, rest) = bytes.split_first_chunk()?;
    rest.first_chunk().copied().filter(|_| i16::from_be_bytes(*version) >= 0)
}
