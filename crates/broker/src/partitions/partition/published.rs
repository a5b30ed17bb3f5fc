//! What readers see of a partition without its state lock. This module alone determines the order of the atomic stores
//! and loads.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU32, AtomicU64};

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_replication::{Condition, ReplicaHealth};

use super::cleaner_state::RemovalOffsets;
use super::durable_log::DurableLog;
use super::role::ReplicaRole;
use crate::partitions::purgatory::Watches;

/// The offsets and leader epoch of a partition, as reported to readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offsets {
    pub(crate) high_watermark: Offset,
    /// The offset below which every transaction has a committed marker. It is at most the high watermark, and is -1
    /// while a truncation or repair changes the transaction state.
    pub(crate) last_stable: Offset,
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl Offsets {
    /// Returns the last stable offset if a transaction keeps it below the high watermark.
    pub(crate) fn first_unstable(&self) -> Option<Offset> {
        (self.last_stable < self.high_watermark).then_some(self.last_stable)
    }
}

/// The offsets of a leader, from which clients choose their positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedOffsets {
    pub(crate) offsets: Offsets,
    /// Whether the high watermark is known to be at least that of every earlier leader (KIP-207).
    pub(crate) is_current: bool,
}

/// A copy of a partition's state. Only the holder of the state lock stores to it.
#[derive(Default)]
pub(crate) struct PublishedOffsets {
    /// It lies within the log, and only a truncation lowers it.
    high_watermark: AtomicOffset,
    /// The last stable offset if it is below the high watermark, and otherwise [`Offset::MAX`]. It is stored before a
    /// higher high watermark and loaded after it, so the lower of the two is always stable.
    first_unstable: AtomicOffset,
    /// See [`ReplicaRole::earlier_high_watermark_bound`]. It is stored before the leader epoch that it belongs to.
    earlier_high_watermark_bound: AtomicOffset,
    log_start: AtomicOffset,
    committed_start: AtomicOffset,
    log_end: AtomicOffset,
    /// It is at most `appended_bytes`.
    readable_bytes: AtomicU64,
    appended_bytes: AtomicU64,
    removal_offset: AtomicOffset,
    /// It is at most `removal_offset`, and is stored before it.
    clean_offset: AtomicOffset,
    health: AtomicU32,
    leader_epoch: AtomicI32,
    partition_epoch: AtomicI32,
    watches: Arc<Watches>,
}

impl PublishedOffsets {
    pub(super) fn offsets(&self) -> Offsets {
        // The high watermark is read first, so that it never exceeds the log end offset that is read afterward.
        let high_watermark = self.high_watermark.get();
        Offsets {
            high_watermark,
            last_stable: high_watermark.min(self.first_unstable.get()),
            log_start: self.log_start.get(),
            log_end: self.log_end.get(),
            leader_epoch: LeaderEpoch(self.leader_epoch.load(Acquire)),
        }
    }

    /// Returns the offsets and whether the high watermark is current.
    pub(crate) fn listed_offsets(&self) -> ListedOffsets {
        // The leader epoch is read first, so that a concurrent role change cannot attribute older offsets to it.
        let leader_epoch = LeaderEpoch(self.leader_epoch.load(Acquire));
        let bound = self.earlier_high_watermark_bound.get();
        let offsets = Offsets { leader_epoch, ..self.offsets() };
        ListedOffsets { offsets, is_current: offsets.high_watermark >= bound }
    }

    /// Returns the number of bytes that have become readable by consumers since the partition was opened. Call this
    /// before reading the offsets, or the count may include records above their high watermark.
    pub(crate) fn readable_bytes(&self) -> u64 {
        self.readable_bytes.load(Acquire)
    }

    /// Returns the number of bytes appended since the partition was opened. Followers can read all of them.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Acquire)
    }

    /// Returns the log start offset in the last applied metadata.
    pub(crate) fn committed_start(&self) -> Offset {
        self.committed_start.get()
    }

    /// Returns the highest partition epoch that has been applied to this replica.
    pub(crate) fn partition_epoch(&self) -> i32 {
        self.partition_epoch.load(Acquire)
    }

    /// Returns the clean offset for a follower's fetch from `offset`, or `None` if no tombstone at or after `offset`
    /// can have been removed.
    pub(crate) fn clean_offset_for(&self, offset: Offset) -> Option<Offset> {
        (offset < self.removal_offset.get()).then(|| self.clean_offset.get())
    }

    /// Returns the conditions of the log and the role. `Partitions::health` adds those of the metadata, which also
    /// decide whom the replica serves.
    pub(crate) fn health(&self) -> ReplicaHealth {
        self.health.load(Acquire).into()
    }

    /// Returns the subscriptions through which waiting fetches are notified when this partition changes.
    pub(crate) fn watches(&self) -> &Arc<Watches> {
        &self.watches
    }

    /// Reports the last stable offset as unknown until the next [`PublishedOffsets::store`]. Call this before a change
    /// that can reopen a transaction below the high watermark.
    pub(super) fn withdraw_last_stable(&self) {
        self.first_unstable.set(Offset::UNKNOWN);
    }

    /// Stores the last stable offset, and returns whether it has changed.
    pub(super) fn store_last_stable(&self, log: &DurableLog, high_watermark: Offset) -> bool {
        let last_stable = log.last_stable_offset(high_watermark);
        let is_held = last_stable < high_watermark && !is_injected(Fault::StableOffsetPassesOpenTransaction);
        self.first_unstable.set(if is_held { last_stable } else { Offset::MAX })
    }

    /// Stores the current state, and returns whether the waiting fetches must be notified.
    pub(super) fn store(
        &self,
        log: &mut DurableLog,
        role: &ReplicaRole,
        removal: RemovalOffsets,
        health: ReplicaHealth,
    ) -> bool {
        assert!(removal.clean_offset <= removal.removal_offset, "{removal:?} are out of order in {:?}", log.name());
        self.clean_offset.set(removal.clean_offset);
        self.removal_offset.set(removal.removal_offset);
        self.committed_start.set(log.committed_start());
        self.earlier_high_watermark_bound.set(role.earlier_high_watermark_bound());
        self.partition_epoch.store(role.partition_epoch(), Release);

        // A failed truncation may have dropped the corrupt ranges, but the old offsets stay published.
        let health = health.with(Condition::Incomplete, log.is_failed() && self.health().has(Condition::Incomplete));
        let is_new_epoch = self.leader_epoch.load(Acquire) != role.epoch().0;
        if is_new_epoch {
            // The health includes the role, which must not be older than the epoch.
            self.health.store(health.into(), Release);
            self.leader_epoch.store(role.epoch().0, Release);
        }
        let has_moved = if log.is_failed() { self.store_failed(log, role) } else { self.store_offsets(log, role) };
        // A replica that is rebuilt counts as complete only with its new offsets.
        self.health.store(health.into(), Release);
        is_new_epoch || has_moved
    }

    fn store_offsets(&self, log: &mut DurableLog, role: &ReplicaRole) -> bool {
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let high_watermark = role.high_watermark();
        if log.take_truncated() {
            // The high watermark is lowered before the log end offset, so that it never exceeds that.
            self.high_watermark.set(high_watermark.min(self.high_watermark.get()));
        }
        let published = self.high_watermark.get();
        assert!(
            high_watermark == published || (start.max(published)..=end).contains(&high_watermark),
            "the high watermark of {:?} cannot go from {published} to {high_watermark} in the log {start}..{end}",
            log.name()
        );

        // Followers are woken by an append, so that replication overlaps with the leader's fsync.
        let wakes_followers = self.log_end.set(end) && role.has_followers();
        self.appended_bytes.store(log.appended_bytes(), Release);
        self.store_readable(log, start, high_watermark) || wakes_followers
    }

    /// Stores the offsets of a log whose last change may be half done. They advance only over what is committed,
    /// because the segments that a failed log could not delete are readable again after a restart.
    fn store_failed(&self, log: &mut DurableLog, role: &ReplicaRole) -> bool {
        let old = self.offsets();
        let high_watermark = role.high_watermark().min(old.log_end).max(old.high_watermark);
        let start = log.log_start_offset().min(log.committed_start()).min(high_watermark).max(old.log_start);
        (high_watermark > old.high_watermark || start > old.log_start)
            && self.store_readable(log, start, high_watermark)
    }

    /// Stores the range that consumers can read, and returns whether it has changed.
    fn store_readable(&self, log: &mut DurableLog, start: Offset, high_watermark: Offset) -> bool {
        let is_new_stable = self.store_last_stable(log, high_watermark);
        let has_advanced = self.high_watermark.set(high_watermark);
        if has_advanced && let Some(bytes) = log.on_high_watermark(high_watermark) {
            assert!(bytes <= log.appended_bytes(), "more bytes are readable than appended in {:?}", log.name());
            self.readable_bytes.store(bytes, Release);
        }
        // The log start offset comes last, so that it never exceeds the high watermark.
        self.log_start.set(start) || has_advanced || is_new_stable
    }
}

/// An offset with one writer at a time.
#[derive(Default)]
struct AtomicOffset(AtomicI64);

impl AtomicOffset {
    fn get(&self) -> Offset {
        Offset(self.0.load(Acquire))
    }

    /// Returns whether the offset has changed.
    fn set(&self, offset: Offset) -> bool {
        let is_new = self.get() != offset;
        if is_new {
            self.0.store(offset.0, Release);
        }
        is_new
    }
}
