//! An in-memory partition log. Epoch lookups scan the records.

use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_replication::{EpochEnd, LogState};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub epoch: LeaderEpoch,
    pub value: u32,
}

#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The log start offset.
    pub start: Offset,
    pub records: Vec<Record>,
    /// The offset below which records survive a crash.
    pub flushed: Offset,
}

impl Log {
    pub fn end(&self) -> Offset {
        self.start + self.records.len() as i64
    }

    pub fn last_epoch(&self) -> LeaderEpoch {
        self.records.last().map_or(LeaderEpoch::UNKNOWN, |record| record.epoch)
    }

    pub fn state(&self) -> LogState {
        LogState { start: self.start, end: self.end(), flushed: self.flushed, last_epoch: self.last_epoch() }
    }

    /// Returns the records in the offset range `from..to`, clamped to the log.
    pub fn between(&self, from: Offset, to: Offset) -> &[Record] {
        let index = |offset: Offset| (offset - self.start).clamp(0, self.records.len() as i64) as usize;
        &self.records[index(from).min(index(to))..index(to)]
    }

    /// Looks up where the epoch `requested` ends. `current` is the current leader epoch, which may have no records yet.
    pub fn epoch_end(&self, requested: LeaderEpoch, current: LeaderEpoch) -> EpochEnd {
        let newest = current.max(self.last_epoch());
        if requested < 0 || requested > newest {
            return EpochEnd { epoch: LeaderEpoch::UNKNOWN, end_offset: Offset::UNKNOWN };
        }
        if requested == newest {
            return EpochEnd { epoch: requested, end_offset: self.end() };
        }
        let until = self.records.iter().take_while(|record| record.epoch <= requested).count();
        let epoch = until.checked_sub(1).map_or(requested, |last| self.records[last].epoch);
        EpochEnd { epoch, end_offset: self.start + until as i64 }
    }

    pub fn truncate(&mut self, to: Offset) {
        assert!(to >= self.start, "{to} is below the log start {}", self.start);
        self.records.truncate((to - self.start) as usize);
        self.flushed = self.flushed.min(to);
    }

    pub fn reset(&mut self, at: Offset) {
        *self = Log { start: at, records: Vec::new(), flushed: at };
    }

    /// Advances the log start offset to `to`. The log start offset never decreases.
    pub fn advance_start(&mut self, to: Offset) {
        let to = to.max(self.start);
        assert!(to <= self.end());
        self.records.drain(..(to - self.start) as usize);
        self.start = to;
        self.flushed = self.flushed.max(to);
    }
}
