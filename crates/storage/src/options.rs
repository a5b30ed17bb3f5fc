//! The inputs for opening a log: its configuration, its checkpointed offsets and the kind of the last shutdown.

use chronik_protocol::types::{LeaderEpoch, Offset};

/// The configuration of one partition's log, derived from the topic and broker configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// `segment.bytes`: the maximum segment size. The leader rejects larger batches. Capped at 2³¹−1, because index
    /// positions are 32-bit.
    pub segment_bytes: u32,
    /// The size up to which a batch is accepted although it exceeds `segment_bytes`. It gets a segment of its own.
    pub oversized_batch_bytes: u32,
    /// `segment.ms`: the age of a segment's first batch at which the segment is rolled, in milliseconds.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the maximum jitter subtracted from `segment.ms`. The jitter differs for each segment.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: the maximum size of an index file. The segment is rolled when an index is full.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the approximate number of log bytes between index entries.
    pub index_interval_bytes: u32,
    /// `retention.ms`: the age after which a segment is deleted, or -1 for no limit.
    pub retention_ms: i64,
    /// `retention.bytes`: the log size above which old segments are deleted, or -1 for no limit.
    pub retention_bytes: i64,
    /// Whether `cleanup.policy` includes `delete`. If not, `retention_ms` and `retention_bytes` are ignored.
    pub delete: bool,
    /// `producer.id.expiration.ms`: how long the state of an idle producer is retained.
    pub producer_id_expiration_ms: i64,
    /// The most bytes that the log appends before [`crate::Log::snapshot_if_due`] schedules a producer snapshot, at
    /// which recovery can resume. If `None`, recovery scans whole segments.
    pub snapshot_interval_bytes: Option<u32>,
    /// Whether small batches are copied to the journal, if the log has one. It is set for `flush.mode=sync`.
    pub uses_journal: bool,
    /// Whether this is a partition whose records are durable when they are acknowledged. If a crash and corruption have
    /// destroyed recent ones, recovery marks a replica as suspect, and makes the only copy skip their offsets.
    pub is_acknowledged_durably: bool,
    /// The partition's latest leader epoch at the time the log is opened. Recovery uses it to distinguish a corrupt
    /// epoch in the last batch from the start of a new epoch.
    pub max_leader_epoch: LeaderEpoch,
    /// The state of the partition at the time the log is opened, or `None` if this log is its only copy.
    ///
    /// Recovery is stricter with a log that another replica can restore. It records every lost or truncated segment as
    /// a missing range, including the first one, and treats batch headers that it cannot confirm as corrupt.
    pub replica: Option<ReplicaOptions>,
}

/// The metadata against which recovery checks one replica of a replicated partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaOptions {
    /// The log start offset in the cluster metadata. The log is expected to have all records from this offset on.
    pub log_start_offset: Offset,
    /// Whether `cleanup.policy` includes `compact`, in which case an offset gap is no evidence of lost records.
    pub is_compacted: bool,
}

impl Default for LogOptions {
    /// Returns Kafka's defaults.
    fn default() -> Self {
        LogOptions {
            segment_bytes: 1 << 30,
            oversized_batch_bytes: 0,
            segment_ms: 7 * 24 * 3600 * 1000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: 7 * 24 * 3600 * 1000,
            retention_bytes: -1,
            delete: true,
            producer_id_expiration_ms: 24 * 3600 * 1000,
            snapshot_interval_bytes: None,
            uses_journal: true,
            is_acknowledged_durably: false,
            max_leader_epoch: LeaderEpoch::MAX,
            replica: None,
        }
    }
}

impl LogOptions {
    /// Returns the maximum segment size in bytes.
    pub(crate) fn segment_limit(&self) -> u64 {
        u64::from(self.segment_bytes.min(i32::MAX as u32))
    }

    /// Returns `segment.ms` minus the jitter. `jitter_hash / 2³²` is the fraction of `segment.jitter.ms` to subtract.
    pub(crate) fn segment_age_limit_ms(&self, jitter_hash: u32) -> i64 {
        let jitter = self.segment_jitter_ms.clamp(0, self.segment_ms.max(0));
        self.segment_ms - ((i128::from(jitter) * i128::from(jitter_hash)) >> 32) as i64
    }
}

/// A partition's offsets from the data directory's checkpoint files. An offset is 0 if the file has no entry for the
/// partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointedOffsets {
    /// The offset from `log-start-offset-checkpoint`.
    pub log_start_offset: Offset,
    /// The offset from `recovery-point-offset-checkpoint`. All records below it were durable when the checkpoint was
    /// written.
    pub recovery_point: Offset,
}

/// Whether a partition's log was closed cleanly before it is opened again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastShutdown {
    /// [`crate::Log::close`] succeeded, or nothing was appended after the last checkpoint.
    Clean,
    /// The log was not closed, so it may have a torn tail above the recovery point.
    Unclean,
}
