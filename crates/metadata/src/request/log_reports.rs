//! The reports in which brokers describe their partition logs, so that the controller can compare them.

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// A broker's description of its replicas of leaderless partitions, and of incomplete replicas that must leave the ISR
/// and ELR (`docs/decisions/failover.md`). It is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportLogs {
    /// The ID of the reporting broker.
    pub broker_id: BrokerId,
    /// The epoch of the reporting broker. The request is ignored if this epoch is stale.
    pub broker_epoch: i64,
    /// One report per replica.
    pub reports: Vec<LogReport>,
}

/// The description of one replica. If the partition has no leader, the log must be flushed and must accept no more
/// records from an earlier leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The partition's leader epoch in the broker's metadata. The report is ignored if this epoch is stale.
    pub leader_epoch: LeaderEpoch,
    /// The state of the log.
    pub log: LogSummary,
}

/// The end of a replica's log, and how far the controller can rely on the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// Whether the log may have lost records.
    pub trust: LogTrust,
    /// The leader epoch of the last record, or -1 if the log has no records.
    pub last_epoch: LeaderEpoch,
    /// The log end offset. For an incomplete log, it is the offset after the last record that the log still has, or 0
    /// if it has none.
    pub end_offset: Offset,
}

/// A broker's knowledge of whether a log still has the records that it had when the replica was last in the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogTrust {
    /// The broker has not restarted since then, or only after clean shutdowns.
    Trusted,
    /// The broker has crashed since then, or its disk was restored from a copy. After a crash, records are missing only
    /// if recovery mistook corruption for a torn tail.
    Crashed,
    /// Like `Crashed`, but the topic has `flush.mode=async`, and unflushed writes may have been lost.
    CrashedAsync,
    /// The log is known to lack records.
    Incomplete,
}

impl LogSummary {
    /// Returns whether this log has a later last epoch than `other`, or the same one and a higher end offset. A log
    /// without records has no epoch, so it is compared by its end offset alone.
    pub(crate) fn is_ahead_of(&self, other: &LogSummary) -> bool {
        if self.last_epoch < 0 || other.last_epoch < 0 {
            return self.end_offset > other.end_offset;
        }
        (self.last_epoch, self.end_offset) > (other.last_epoch, other.end_offset)
    }

    /// Returns whether this log is certain to have every record of `other`, because one leader wrote the ends of both.
    pub(crate) fn covers(&self, other: &LogSummary) -> bool {
        self.end_offset >= other.end_offset && (self.last_epoch == other.last_epoch || other.last_epoch < 0)
    }
}
