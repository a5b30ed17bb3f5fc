//! The model of what a log must contain after a crash, based on the operations that the test performed before the
//! crash.

use std::sync::Arc;

use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of_parts};
use chronik_protocol::types::{LeaderEpoch, Offset};

/// An appended record batch.
#[derive(Debug)]
pub struct Batch {
    pub header: BatchHeader,
    /// The encoded batch, including its header.
    pub bytes: Vec<u8>,
}

/// The contents of a log starting at offset 0, including batches that have since been deleted from the front.
pub type Version = Vec<Arc<Batch>>;

/// An expectation that the crash test checks against the recovered log, such as which records are durable. It applies
/// from a given point in the recorded sequence of disk operations.
#[derive(Debug)]
pub enum Fact {
    /// The log has these contents, or is being changed to have them.
    Contents(Version),
    /// All records below this offset are durable.
    Synced(Offset),
    /// The log is being truncated to this offset.
    Truncating(Offset),
    /// The log start offset may have advanced up to this offset.
    LogStart(Offset),
    /// A truncation or reset has become durable, so the log's earlier contents cannot reappear after a crash. Holds the
    /// log start offset at that moment, which a recovered log's start offset must not exceed.
    Truncated(Offset),
    /// The log was closed cleanly.
    Closed,
    /// No operation on the log is in progress.
    Idle,
    /// An fsync failed, so the page cache may no longer match the disk.
    SyncFailed,
}

impl Fact {
    /// Returns whether no operation on the log is in progress at this point of the workload.
    pub fn is_idle(&self) -> bool {
        matches!(self, Fact::Closed | Fact::Idle)
    }
}

/// The state that the log must have if it crashes at one point between two disk operations.
#[derive(Clone, Debug)]
pub struct Expected {
    /// The most recently recorded contents of the log.
    pub current: Version,
    /// The possible contents of the log. The recovered log must be a prefix of one of them.
    pub candidates: Vec<Version>,
    /// The offset below which all records must survive.
    pub required_end: Offset,
    pub max_log_start: Offset,
    pub closed: bool,
    pub idle: bool,
    pub sync_failed: bool,
}

impl Default for Expected {
    fn default() -> Self {
        Expected {
            current: Vec::new(),
            candidates: vec![Vec::new()],
            required_end: Offset(0),
            max_log_start: Offset(0),
            closed: false,
            idle: true,
            sync_failed: false,
        }
    }
}

impl Expected {
    pub fn apply(&mut self, fact: &Fact) {
        self.idle = fact.is_idle();
        match fact {
            Fact::Contents(version) => {
                self.candidates.retain(|candidate| !is_prefix(candidate, version));
                self.candidates.push(version.clone());
                self.current.clone_from(version);
            }
            Fact::Synced(end) => self.required_end = self.required_end.max(*end),
            Fact::Truncating(to) => self.required_end = self.required_end.min(*to),
            Fact::LogStart(offset) => self.max_log_start = self.max_log_start.max(*offset),
            Fact::Truncated(log_start) => {
                self.candidates = vec![self.current.clone()];
                self.max_log_start = *log_start;
            }
            Fact::SyncFailed => self.sync_failed = true,
            Fact::Closed => self.closed = true,
            Fact::Idle => {}
        }
    }

    /// Records that a disk operation happened, so the log no longer counts as cleanly closed or idle.
    pub fn on_disk_op(&mut self) {
        self.closed = false;
        self.idle = false;
    }
}

/// Returns whether `part` is a prefix of `whole`.
pub fn is_prefix(part: &[Arc<Batch>], whole: &[Arc<Batch>]) -> bool {
    part.len() <= whole.len() && part.iter().zip(whole).all(|(a, b)| Arc::ptr_eq(a, b) || a.bytes == b.bytes)
}

/// Returns the offset after the last batch, or 0 if there are no batches.
pub fn end_of(version: &[Arc<Batch>]) -> Offset {
    version.last().map_or(Offset(0), |batch| batch.header.next_offset())
}

/// Returns whether the offset gap before `next` exceeds the 32-bit offset range of a segment, which forces a new
/// segment. A crash may leave that segment created but empty.
pub fn follows_large_gap(before: &[Arc<Batch>], next: &Batch) -> bool {
    next.header.last_offset() - end_of(before) > i64::from(i32::MAX)
}

/// The producer ID, producer epoch and base sequence of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
    pub sequence: i32,
}

/// The producer fields of a non-idempotent batch.
pub const NO_PRODUCER: Producer = Producer { id: -1, epoch: -1, sequence: -1 };

impl Batch {
    /// Builds an uncompressed batch with one record per value, all with the same `timestamp` in milliseconds. Each
    /// record's key is its offset, so keys are unique within a log.
    pub fn new(
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        producer: Producer,
        timestamp: i64,
        values: &[Vec<u8>],
    ) -> Batch {
        let mut body = Vec::new();
        for (delta, value) in values.iter().enumerate() {
            write_record(&mut body, delta as i64, &(base_offset + delta as i64).to_be_bytes(), value);
        }
        let header = BatchHeader {
            base_offset,
            batch_length: (HEADER_LEN - 12 + body.len()) as i32,
            partition_leader_epoch: leader_epoch,
            magic: 2,
            crc: 0,
            attributes: 0,
            last_offset_delta: values.len() as i32 - 1,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: producer.sequence,
            records_count: values.len() as i32,
        };
        Batch::from_parts(header, &body)
    }

    fn from_parts(mut header: BatchHeader, body: &[u8]) -> Batch {
        header.crc = crc_of_parts(&header.to_bytes(), body);
        Batch { header, bytes: [&header.to_bytes()[..], body].concat() }
    }

    /// Extends the batch's offset range by `count`, as if compaction had removed that many records from its end.
    pub fn with_compacted_tail(self, count: i32) -> Batch {
        let header = BatchHeader { last_offset_delta: self.header.last_offset_delta + count, ..self.header };
        Batch::from_parts(header, self.body())
    }

    /// Makes the batch part of a transaction.
    pub fn transactional(self) -> Batch {
        Batch::from_parts(BatchHeader { attributes: 0x10, ..self.header }, self.body())
    }

    pub fn from_bytes(bytes: &[u8]) -> Batch {
        Batch { header: BatchHeader::parse(bytes).expect("parse the batch header"), bytes: bytes.to_vec() }
    }

    pub fn body(&self) -> &[u8] {
        &self.bytes[HEADER_LEN..]
    }
}

fn write_record(out: &mut Vec<u8>, offset_delta: i64, key: &[u8], value: &[u8]) {
    let mut record = vec![0];
    write_varint(&mut record, 0);
    write_varint(&mut record, offset_delta);
    write_varint(&mut record, key.len() as i64);
    record.extend_from_slice(key);
    write_varint(&mut record, value.len() as i64);
    record.extend_from_slice(value);
    write_varint(&mut record, 0);
    write_varint(out, record.len() as i64);
    out.extend_from_slice(&record);
}

fn write_varint(out: &mut Vec<u8>, value: i64) {
    let mut left = ((value << 1) ^ (value >> 63)) as u64;
    while left >= 0x80 {
        out.push(left as u8 | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}
