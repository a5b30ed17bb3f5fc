//! One partition replica on this broker. [`Partition`] coordinates six parts, each of which owns its state:
//!
//! | Part | Owns |
//! |---|---|
//! | [`PublishedOffsets`] | What readers see without a lock, and the fetches that wait for it |
//! | [`DurableLog`] | The log, its configuration, its unclean mark, and the progress of fsyncs and commits |
//! | [`ReplicaRole`] | The leader or follower state, and the waiting produce requests |
//! | [`MarkerState`] | Transaction checks and the deletion limit |
//! | [`CleanerState`] | The progress of compaction and the removal bound |
//! | [`RepairState`] | The verdicts about corrupt ranges |
//!
//! One lock guards the last five, and is never held across an await. Every change ends with [`Partition::publish`].
//! Rolls, truncations and repairs hold the lock during fsyncs, so async code first awaits [`Partition::unlocked`].

// The parts.
mod append_times;
mod cleaner_state;
mod delayed_produces;
mod durable_log;
mod error;
mod marker_state;
mod pacing;
mod published;
mod repair_state;
mod role;
mod state_lock;

// The operations that combine them.
mod append;
mod compaction;
mod repair;
mod replication;
mod retention;
mod sync;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_config::{FlushMode, TopicConfig};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, Offset, PartitionKey, TopicName};
use chronik_replication::{Condition, ReplicaHealth};
use chronik_storage::{Log, LogOptions, LogReader, ProducerStates};
use parking_lot::Condvar;

use self::cleaner_state::CleanerState;
use self::durable_log::DurableLog;
use self::marker_state::MarkerState;
use self::published::PublishedOffsets;
use self::repair_state::RepairState;
use self::role::ReplicaRole;
use self::state_lock::StateLock;
use crate::log_dir::LogDir;
use crate::metrics::TopicTraffic;

pub(crate) use self::append::{AppendOrigin, Appended, ProducerChecks, Transaction, WrittenMarkers};
pub(crate) use self::error::ProduceError;
pub(crate) use self::published::{ListedOffsets, Offsets};
pub(crate) use self::replication::{LeaderResponse, NextFetch};

/// An open partition replica.
pub(crate) struct Partition {
    pub(crate) key: PartitionKey,
    pub(crate) topic: TopicName,
    /// The offset of the metadata image with which the log was opened.
    pub(crate) opened_at: Offset,
    log_dir: Arc<LogDir>,
    reader: LogReader,
    published: PublishedOffsets,
    state: StateLock<State>,
    /// Condition variable that is signaled when an fsync completes.
    sync_finished: Condvar,
    traffic: Arc<TopicTraffic>,
    /// Whether a request has used this partition since the last call to [`Partition::was_used`].
    used: AtomicBool,
}

struct State {
    log: DurableLog,
    role: ReplicaRole,
    markers: MarkerState,
    cleaner: CleanerState,
    repair: RepairState,
}

/// The opened log and the metadata from which a [`Partition`] is created.
pub(crate) struct PartitionParams<'a> {
    pub(crate) key: PartitionKey,
    pub(crate) topic: TopicName,
    /// The offset of the metadata image with which the log was opened.
    pub(crate) opened_at: Offset,
    pub(crate) log: Log,
    pub(crate) config: Arc<TopicConfig>,
    pub(crate) metadata: &'a chronik_metadata::Partition,
    /// The checkpointed high watermark.
    pub(crate) high_watermark: Offset,
}

impl Partition {
    /// Creates a partition in the role that the metadata assigns to `node_id`. `now_ms` is monotonic time, which a
    /// leader uses to measure follower lag.
    pub(crate) fn new(params: PartitionParams<'_>, node_id: BrokerId, now_ms: i64, log_dir: Arc<LogDir>) -> Self {
        let PartitionParams { key, topic, opened_at, log, config, metadata, high_watermark } = params;
        let mut log = DurableLog::new(log, key, topic.clone(), config, metadata.log_start_offset, log_dir.clone());
        let role = ReplicaRole::new(node_id, metadata, &mut log, high_watermark, now_ms);
        let repair = RepairState::new(&log);
        let markers = MarkerState::default();
        let partition = Partition {
            key,
            topic,
            opened_at,
            traffic: log_dir.metrics().get_or_create(key.topic_id),
            log_dir,
            reader: log.reader(),
            published: PublishedOffsets::default(),
            state: StateLock::new(State { log, role, markers, cleaner: CleanerState::default(), repair }),
            sync_finished: Condvar::new(),
            used: AtomicBool::new(true),
        };
        partition.publish(&mut partition.state.lock());
        partition
    }

    pub(crate) fn published(&self) -> &PublishedOffsets {
        &self.published
    }

    pub(crate) fn offsets(&self) -> Offsets {
        self.published.offsets()
    }

    /// Returns whether this broker leads the partition according to the last applied metadata.
    pub(crate) fn is_leader(&self) -> bool {
        self.published.health().has(Condition::Leading)
    }

    pub(crate) fn reader(&self) -> &LogReader {
        &self.reader
    }

    pub(crate) fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    /// Waits until the state lock is free, while the thread serves other tasks. Async code calls this immediately
    /// before a method that takes the lock.
    pub(crate) async fn unlocked(&self) -> &Self {
        if self.state.is_locked() {
            self.state.with(|_| ()).await;
        }
        self
    }

    pub(crate) fn config(&self) -> Arc<TopicConfig> {
        self.state.lock().log.config().clone()
    }

    /// Returns the configuration like [`Partition::config`], but lets the thread serve other tasks while it waits.
    pub(crate) async fn read_config(&self) -> Arc<TopicConfig> {
        self.state.with(|state| state.log.config().clone()).await
    }

    /// Remembers a rejected batch that its producer may send again, so that no later batch is appended first.
    pub(crate) async fn record_rejection(&self, header: &BatchHeader, now_ms: i64) {
        self.state.with(|state| state.log.record_rejection(header, now_ms)).await;
    }

    /// Calls `access` with the log, under the state lock. Only the methods that affect no other part are visible.
    pub(crate) fn with_log<R>(&self, access: impl FnOnce(&mut DurableLog) -> R) -> R {
        self.change(|state| access(&mut state.log))
    }

    /// Calls `access` with the role, under the state lock. Only the methods that affect no other part are visible.
    pub(crate) fn with_role<R>(&self, access: impl FnOnce(&mut ReplicaRole, &DurableLog) -> R) -> R {
        self.change(|state| access(&mut state.role, &state.log))
    }

    /// Calls `inspect` with the state of the partition's idempotent producers, under the state lock.
    pub(crate) fn with_producers<R>(&self, inspect: impl FnOnce(&ProducerStates) -> R) -> R {
        inspect(self.state.lock().log.producers())
    }

    /// Applies the partition's leader, leader epoch, replicas and ISR from the metadata. State with an older epoch is
    /// ignored.
    pub(crate) fn apply_metadata(&self, node_id: BrokerId, metadata: &chronik_metadata::Partition, now_ms: i64) {
        self.change(|State { log, role, cleaner, .. }| {
            if role.apply_metadata(node_id, metadata, log, now_ms) {
                cleaner.update_offsets(log);
            }
        });
    }

    /// Applies a new `min.insync.replicas`, which can advance the high watermark.
    pub(crate) fn set_min_insync_replicas(&self, min_insync_replicas: MinIsr) {
        self.change(|State { log, role, .. }| {
            log.set_min_insync_replicas(min_insync_replicas);
            role.set_min_insync_replicas(min_insync_replicas);
        });
    }

    /// Applies a new topic configuration and log options, except for `min.insync.replicas`, which changes in step with
    /// the ISR.
    pub(crate) fn set_config(self: &Arc<Self>, config: Arc<TopicConfig>, options: LogOptions) {
        self.change(|state| {
            // After the data directory has failed, no produce request is acknowledged, regardless of `flush.mode`.
            if !state.log.set_config(config, options) || !state.log.check_dir() {
                return;
            }
            match state.log.config().flush_mode {
                // Records in the page cache now count as flushed, so waiting producers can be acknowledged.
                FlushMode::Async => state.role.on_flush(state.log.log_end_offset()),
                // Records that are only in the page cache must now be fsynced.
                FlushMode::Sync => self.make_durable(state),
            }
        });
    }

    /// Marks the partition as recently used, so that its log is not closed as idle.
    pub(crate) fn mark_used(&self) {
        // The flag is usually set already, and skipping the store keeps its cache line shared between cores.
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether a request has used this partition since the previous call, and clears the flag.
    pub(crate) fn was_used(&self) -> bool {
        // The partition also counts as recently used if a fetch is only watching it for changes. An incremental fetch
        // never reads an unchanged partition, which would otherwise appear idle.
        self.published.watches().were_used() | self.used.swap(false, Ordering::Relaxed)
    }

    /// Marks the partition as deleted: waiting and future appends fail, and the log no longer accesses its files. The
    /// caller removes the files. Blocks the calling thread.
    pub(crate) fn delete(&self) {
        self.change(|state| state.log.mark_deleted());
        self.published.watches().notify();
    }

    /// Runs `change` under the state lock, and publishes its effects.
    fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state.lock();
        let result = change(&mut state);
        self.publish(&mut state);
        result
    }

    /// Makes the state visible to readers, and completes the requests that were waiting for it. Call this after a
    /// change, before the state lock is released.
    fn publish(&self, state: &mut State) {
        let health = state.health();
        let State { log, role, cleaner, .. } = state;
        // The offsets come first, so that a client can read a record as soon as it is acknowledged.
        let affects_fetches = self.published.store(log, role, cleaner.offsets(), health);
        role.complete_produces(log);
        if affects_fetches {
            self.published.watches().notify();
        }
    }
}

impl State {
    /// Returns the conditions of the log and the role.
    fn health(&self) -> ReplicaHealth {
        self.role.add_conditions(self.repair.conditions(&self.log))
    }
}
