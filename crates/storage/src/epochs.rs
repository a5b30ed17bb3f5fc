//! The leader epoch cache (KIP-101, KIP-279, KIP-320) and its `leader-epoch-checkpoint` file.
//!
//! The file's checksum also covers the topic ID. A valid file therefore identifies the topic of a partition directory
//! whose `partition.metadata` is corrupt.

use std::fmt::Write;
use std::path::Path;

use chronik_env::fs::Disk;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};

use crate::checkpoint::{self, CheckpointError, parse_number};

pub(crate) const FILE_NAME: &str = "leader-epoch-checkpoint";

/// A leader epoch and the offset at which it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEntry {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The offset of the first record in the epoch.
    pub start_offset: Offset,
}

/// The leader epochs of one log. Both epochs and start offsets are strictly increasing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochCache {
    entries: Vec<EpochEntry>,
}

impl EpochCache {
    /// Reads the leader epoch checkpoint in `dir`. Returns `None` if the file does not exist.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path, topic_id: TopicId) -> Result<Option<EpochCache>, CheckpointError> {
        let mut cache = EpochCache::default();
        let exists = checkpoint::read(disk, &dir.join(FILE_NAME), checksum_seed(topic_id), |fields| {
            let [epoch, start_offset] = fields else { return false };
            let (Some(epoch), Some(start_offset)) =
                (parse_number(epoch).map(LeaderEpoch), parse_number(start_offset).map(Offset))
            else {
                return false;
            };
            let increases =
                cache.entries.last().is_none_or(|last| last.epoch < epoch && last.start_offset < start_offset);
            cache.entries.push(EpochEntry { epoch, start_offset });
            increases
        })?;
        Ok(exists.then_some(cache))
    }

    /// Encodes the cache in the checkpoint file format.
    pub(crate) fn encode(&self, topic_id: TopicId) -> Vec<u8> {
        let mut text = format!("0\n{}\n", self.entries.len());
        for entry in &self.entries {
            _ = writeln!(text, "{} {}", entry.epoch, entry.start_offset);
        }
        checkpoint::with_checksum(text, checksum_seed(topic_id))
    }

    /// Returns the entries in ascending order.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Returns the latest leader epoch, or -1 if the cache is empty.
    pub fn latest(&self) -> LeaderEpoch {
        self.entries.last().map_or(LeaderEpoch::UNKNOWN, |entry| entry.epoch)
    }

    /// Adds an entry if `epoch` is newer than the latest epoch. Returns whether an entry was added.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, offset: Offset) -> bool {
        if epoch <= self.latest() {
            return false;
        }
        self.entries.push(EpochEntry { epoch, start_offset: offset });
        true
    }

    /// Restores the entry of a leader epoch whose first batches are corrupt or missing: inserts it, or lowers its start
    /// offset if it already exists. Does nothing if epochs and start offsets would no longer be increasing.
    pub(crate) fn insert(&mut self, new: EpochEntry) {
        let at = self.entries.partition_point(|entry| entry.start_offset <= new.start_offset);
        let fits = |before: &EpochEntry| before.epoch < new.epoch && before.start_offset < new.start_offset;
        match self.entries.get(at) {
            _ if !self.entries[..at].last().is_none_or(fits) => {}
            Some(next) if next.epoch < new.epoch => {}
            Some(next) if next.epoch == new.epoch => self.entries[at] = new,
            _ => self.entries.insert(at, new),
        }
    }

    /// Returns the leader epoch of the record at `offset`, or `None` if `offset` precedes all entries.
    pub fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let containing = self.entries.partition_point(|entry| entry.start_offset <= offset).checked_sub(1)?;
        Some(self.entries[containing].epoch)
    }

    /// Returns whether a batch's leader epoch matches the cached epoch for its base offset. Also returns `true` if
    /// either epoch is unknown.
    pub(crate) fn matches_batch(&self, header: &BatchHeader) -> bool {
        let batch_epoch = header.partition_leader_epoch;
        batch_epoch == -1 || self.at(header.base_offset).is_none_or(|cached| cached == batch_epoch)
    }

    /// Removes the epochs that start at or after `offset`. Returns whether any were removed.
    pub(crate) fn truncate_end(&mut self, offset: Offset) -> bool {
        let keep = self.entries.partition_point(|entry| entry.start_offset < offset);
        let changes = keep < self.entries.len();
        self.entries.truncate(keep);
        changes
    }

    /// Removes the epochs that end at or before `offset`, and moves the start of the epoch containing `offset` up to
    /// it. Returns whether the cache changed.
    pub(crate) fn truncate_start(&mut self, offset: Offset) -> bool {
        let Some(containing) = self.entries.partition_point(|entry| entry.start_offset <= offset).checked_sub(1) else {
            return false;
        };
        if self.entries[containing].start_offset == offset && containing == 0 {
            return false;
        }
        self.entries[containing].start_offset = offset;
        self.entries.drain(..containing);
        true
    }

    /// Returns the largest epoch that is at most `requested_epoch` and its end offset, with the semantics of Kafka's
    /// `OffsetForLeaderEpoch` (KIP-320).
    ///
    /// `current` is the current leader epoch, which may have no batches yet. Returns `(-1, -1)` if `requested_epoch` is
    /// negative or newer than all known epochs. If it is older than all known epochs, returns `requested_epoch` and the
    /// first known start offset.
    pub fn end_offset_for(
        &self,
        requested_epoch: LeaderEpoch,
        current: LeaderEpoch,
        log_end_offset: Offset,
    ) -> (LeaderEpoch, Offset) {
        let newest = self.latest().max(current);
        if requested_epoch < 0 || requested_epoch > newest {
            return (LeaderEpoch::UNKNOWN, Offset::UNKNOWN);
        }
        if requested_epoch == newest {
            return (requested_epoch, log_end_offset);
        }
        let next = self.entries.partition_point(|entry| entry.epoch <= requested_epoch);
        let end = self.entries.get(next).map_or(log_end_offset, |entry| entry.start_offset);
        let epoch = next.checked_sub(1).map_or(requested_epoch, |floor| self.entries[floor].epoch);
        (epoch, end)
    }
}

fn checksum_seed(topic_id: TopicId) -> u32 {
    crc32c::crc32c(topic_id.as_bytes())
}
