//! The log offsets and epochs that the replication protocol works with.

use chronik_protocol::types::{LeaderEpoch, Offset};

/// The current offsets of a replica's local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The offset below which all records are flushed: fsynced, or written if the broker does not wait for fsync. Never
    /// greater than `end`.
    pub flushed: Offset,
    /// The leader epoch of the last record, or -1 if there is none.
    pub last_epoch: LeaderEpoch,
}

impl LogState {
    /// Clamps `high_watermark` to the range from the log start offset to the log end offset.
    pub(crate) fn clamp_offset(&self, high_watermark: Offset) -> Offset {
        high_watermark.min(self.end).max(self.start)
    }
}

/// The result of looking up a leader epoch in a log (KIP-101).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest known epoch that does not exceed the requested one, or the requested epoch if all known epochs are
    /// newer. The current leader epoch counts as known even without records. It is -1 if the requested epoch is
    /// negative or newer than all known epochs.
    pub epoch: LeaderEpoch,
    /// The exclusive end offset of that epoch, or -1 if it is unknown.
    pub end_offset: Offset,
}

impl EpochEnd {
    pub(crate) fn is_known(self) -> bool {
        self.epoch >= 0 && self.end_offset >= 0
    }
}

/// The position in a follower's fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The current leader epoch according to the follower.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset. The follower has flushed all records below it.
    pub offset: Offset,
    /// The leader epoch of the last record below `offset`, or -1 if there is none.
    pub last_fetched_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start: Offset,
}
