//! One partition replica on this broker: its log, its role as leader or follower, and the produce and fetch requests
//! that wait on it.
//!
//! Writers take the state lock, which is never held across an await. Readers use the log's snapshot and the published
//! atomic offsets without the lock.

mod append;
mod append_times;
mod atomic_offset;
mod compaction;
mod delayed_produces;
mod repair;
mod replication;
mod retention;
mod role;
mod summary;
mod sync;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use chronik_config::{FlushMode, TopicConfig};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionKey, TopicName};
use chronik_storage::producers::{Eviction, ProducerAccount};
use chronik_storage::{Log, LogOptions, LogReader, ProducerStates};
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

use self::append_times::AppendTimes;
use self::atomic_offset::AtomicOffset;
use self::compaction::CleanerState;
use self::delayed_produces::DelayedProduces;
use self::repair::RepairState;
use self::role::Role;
use self::sync::SyncState;
use self::transactions::{MarkerState, first_unstable};
use crate::log_dir::{Checkpoints, DataDir};
use crate::metrics::{LogMetrics, TopicTraffic};
use crate::partitions::group_commit::GroupCommit;
use crate::partitions::purgatory::Watches;

pub(crate) use self::append::{Appended, ProduceError, ProducerChecks};
pub(crate) use self::replication::{LeaderResponse, NextFetch};
pub(crate) use self::transactions::{Transaction, WrittenMarkers};

/// Iterates over the headers of consecutive record batches.
pub(crate) fn batch_headers(mut batches: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(batches)?;
        batches = header.size().and_then(|size| batches.get(size..)).unwrap_or_default();
        Some(header)
    })
}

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

/// An open partition replica.
pub(crate) struct Partition {
    pub(crate) key: PartitionKey,
    pub(crate) topic: TopicName,
    /// The offset of the metadata image with which the log was opened.
    pub(crate) opened_at: Offset,
    dir: Arc<DataDir>,
    group_commit: Arc<GroupCommit>,
    checkpoints: Arc<Checkpoints>,
    reader: LogReader,
    state: Mutex<State>,
    high_watermark: AtomicOffset,
    /// The last stable offset if it is below the high watermark, and otherwise [`Offset::MAX`]. It is stored before a
    /// higher high watermark and loaded after it, so the lower of the two is always stable.
    first_unstable: AtomicOffset,
    /// See [`Role::earlier_high_watermark_bound`]. It is stored before the leader epoch that it belongs to.
    earlier_high_watermark_bound: AtomicOffset,
    log_start: AtomicOffset,
    /// The log start offset in the last applied metadata.
    committed_start: AtomicOffset,
    log_end: AtomicOffset,
    /// Number of bytes appended since the partition was opened that are below the high watermark.
    readable_bytes: AtomicU64,
    /// Number of bytes appended since the partition was opened. Followers can read all of them.
    appended_bytes: AtomicU64,
    /// The offset below which this log may lack tombstones, because the removal bound covers them.
    removal_offset: AtomicOffset,
    /// The offset below which compaction may remove tombstones: the lower of `removal_offset` and the first dirty
    /// offset.
    clean_offset: AtomicOffset,
    is_leader: AtomicBool,
    leader_epoch: AtomicI32,
    partition_epoch: AtomicI32,
    /// The fetches to notify when new records are readable, the log start offset moves, or the partition closes.
    watches: Arc<Watches>,
    /// Condition variable that is signaled when an fsync completes.
    sync_finished: Condvar,
    metrics: Arc<LogMetrics>,
    traffic: Arc<TopicTraffic>,
    /// Whether a request has used this partition since the last call to [`Partition::was_used`].
    used: AtomicBool,
    /// The value of [`Partition::is_incomplete`].
    is_incomplete: AtomicBool,
    /// The value of [`Partition::is_suspect`].
    is_suspect: AtomicBool,
}

struct State {
    log: Log,
    role: Role,
    /// Whether the partition has a replica on another broker, including one that a reassignment is adding.
    has_other_replicas: bool,
    config: Arc<TopicConfig>,
    produces: DelayedProduces,
    /// The end of the records that this replica may have acknowledged without waiting for followers.
    locally_acked_end: Offset,
    /// Whether the partition is in the on-disk list of logs that need recovery after a crash.
    is_marked_unclean: bool,
    sync: SyncState,
    /// Whether the partition is in the queue of the group commit.
    awaits_commit: bool,
    /// The error that all further appends fail with. It is set when the partition is deleted or closed, or its log
    /// fails.
    rejection: Option<ProduceError>,
    append_times: AppendTimes,
    cleaner: CleanerState,
    /// For each append that is not yet below the high watermark, its end offset and the value of `appended_bytes` after
    /// it.
    uncommitted_appends: VecDeque<(Offset, u64)>,
    repair: RepairState,
    markers: MarkerState,
    /// When this replica last prepared a fetch in the current leader epoch. After a recent fetch, the leader may be
    /// about to add the replica to the ISR.
    last_fetch_at: Option<Instant>,
    /// The last logged error from applying a Fetch response. It suppresses duplicate warnings, because the fetch is
    /// retried many times per second.
    last_follower_error: Option<String>,
}

/// Maximum number of entries in `State::uncommitted_appends`. The limit is reached only if the high watermark stalls.
const MAX_UNCOMMITTED_APPENDS: usize = 16_384;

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
    pub(crate) fn new(
        params: PartitionParams<'_>,
        node_id: BrokerId,
        now_ms: i64,
        checkpoints: Arc<Checkpoints>,
        group_commit: Arc<GroupCommit>,
    ) -> Self {
        let dir = group_commit.dir.clone();
        let metrics = group_commit.metrics.clone();
        let PartitionParams { key, topic, opened_at, mut log, config, metadata, high_watermark } = params;
        let role = Role::new(node_id, metadata, &mut log, high_watermark, &config, now_ms);
        log.advance_high_watermark(role.high_watermark());
        let repair = RepairState::new(&log);
        Partition {
            key,
            opened_at,
            traffic: metrics.get_or_create(key.topic_id),
            metrics,
            topic,
            dir,
            group_commit,
            checkpoints,
            reader: log.reader(),
            high_watermark: AtomicOffset::new(role.high_watermark()),
            first_unstable: AtomicOffset::new(first_unstable(&log, role.high_watermark())),
            earlier_high_watermark_bound: AtomicOffset::new(role.earlier_high_watermark_bound()),
            log_start: AtomicOffset::new(log.log_start_offset()),
            committed_start: AtomicOffset::new(metadata.log_start_offset),
            is_incomplete: AtomicBool::new(repair.is_incomplete(&log)),
            is_suspect: AtomicBool::new(log.is_suspect()),
            log_end: AtomicOffset::new(log.log_end_offset()),
            readable_bytes: AtomicU64::new(0),
            appended_bytes: AtomicU64::new(0),
            removal_offset: AtomicOffset::new(Offset(0)),
            clean_offset: AtomicOffset::new(Offset(0)),
            is_leader: AtomicBool::new(role.is_leader()),
            leader_epoch: AtomicI32::new(role.epoch().0),
            partition_epoch: AtomicI32::new(metadata.partition_epoch),
            state: Mutex::new(State {
                locally_acked_end: log.log_end_offset(),
                log,
                role,
                has_other_replicas: metadata.replicas() != [node_id],
                config,
                produces: DelayedProduces::default(),
                is_marked_unclean: false,
                sync: SyncState::default(),
                awaits_commit: false,
                rejection: None,
                append_times: AppendTimes::default(),
                cleaner: CleanerState::default(),
                uncommitted_appends: VecDeque::new(),
                repair,
                markers: MarkerState::default(),
                last_fetch_at: None,
                last_follower_error: None,
            }),
            watches: Arc::default(),
            sync_finished: Condvar::new(),
            used: AtomicBool::new(true),
        }
    }

    pub(crate) fn config(&self) -> Arc<TopicConfig> {
        self.state.lock().config.clone()
    }

    /// Applies a new `min.insync.replicas`, which can advance the high watermark.
    pub(crate) fn set_min_insync_replicas(&self, min_insync_replicas: MinIsr) {
        let mut state = self.state.lock();
        Arc::make_mut(&mut state.config).min_insync_replicas = min_insync_replicas.0;
        if let Role::Leader(leader) = &mut state.role
            && leader.set_min_insync_replicas(min_insync_replicas)
        {
            self.on_progress(&mut state, true);
        }
    }

    /// Applies a new topic configuration and log options, except for `min.insync.replicas`, which changes in step with
    /// the ISR.
    pub(crate) fn set_config(self: &Arc<Self>, mut config: Arc<TopicConfig>, options: LogOptions) {
        let mut state = self.state.lock();
        if *state.log.options() != options {
            state.log.set_options(options);
        }
        if config.min_insync_replicas != state.config.min_insync_replicas {
            Arc::make_mut(&mut config).min_insync_replicas = state.config.min_insync_replicas;
        }
        if *state.config == *config {
            return;
        }
        state.config = config;
        if self.dir.has_failed() {
            // After the data directory has failed, no produce request is acknowledged, regardless of `flush.mode`.
            state.produces.fail_all(&ProduceError::DirectoryFailed);
        } else if state.config.flush_mode == FlushMode::Async {
            // With `flush.mode=async`, records in the page cache count as flushed, so waiting producers can be
            // acknowledged.
            let end = state.log.log_end_offset();
            self.on_flushed(&mut state, end);
        } else {
            // The topic may have just switched from `flush.mode=async` to `sync`, so records that are only in the page
            // cache must now be fsynced. If a running fsync does not cover them all, another one follows it.
            self.make_durable(&mut state);
        }
    }

    pub(crate) fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    /// Returns the approximate wall-clock time in milliseconds at which the record at `offset` was appended. Uses the
    /// append times that this broker sampled if they cover the offset, and otherwise the batch's maximum timestamp.
    /// Returns `None` if the record cannot be read.
    pub(crate) fn appended_ms(&self, offset: Offset) -> Option<i64> {
        if let Some(sampled_ms) = self.state.lock().append_times.estimate_ms(offset) {
            return Some(sampled_ms);
        }
        let batch = self.reader.read(offset, 1, true, self.offsets().high_watermark).ok()?;
        BatchHeader::parse(&batch).map(|header| header.max_timestamp)
    }

    /// Returns the first offset in `from..end` that is not a transaction marker, or `end` if there is none. Returns
    /// `from` without reading the log if the range is too long for one small read.
    pub(crate) fn skip_markers(&self, mut from: Offset, end: Offset) -> Offset {
        const MAX_MARKERS: i64 = 100;
        const READ_BYTES: usize = 8 << 10;
        if !(1..=MAX_MARKERS).contains(&(end.0 - from.0)) {
            return from;
        }
        let batches = self.reader.read(from, READ_BYTES, false, end).unwrap_or_default();
        let mut rest = &batches[..];
        while let Some(marker) = BatchHeader::parse(rest).filter(BatchHeader::is_control) {
            from = marker.next_offset();
            rest = marker.size().and_then(|size| rest.get(size..)).unwrap_or_default();
        }
        from
    }

    pub(crate) fn offsets(&self) -> Offsets {
        // The high watermark is read first, so that it never exceeds the log end offset that is read afterward.
        let high_watermark = self.high_watermark.load(Ordering::Acquire);
        Offsets {
            high_watermark,
            last_stable: high_watermark.min(self.first_unstable.load(Ordering::Acquire)),
            log_start: self.log_start.load(Ordering::Acquire),
            log_end: self.log_end.load(Ordering::Acquire),
            leader_epoch: LeaderEpoch(self.leader_epoch.load(Ordering::Acquire)),
        }
    }

    /// Returns the offsets and whether the high watermark is current. Does not take the state lock.
    pub(crate) fn listed_offsets(&self) -> ListedOffsets {
        // The leader epoch is read first, so that a concurrent role change cannot attribute older offsets to it.
        let leader_epoch = LeaderEpoch(self.leader_epoch.load(Ordering::Acquire));
        let bound = self.earlier_high_watermark_bound.load(Ordering::Acquire);
        let offsets = Offsets { leader_epoch, ..self.offsets() };
        ListedOffsets { offsets, is_current: offsets.high_watermark >= bound }
    }

    /// Returns the number of bytes that have become readable by consumers since the partition was opened.
    ///
    /// When using this together with [`Partition::offsets`], call this first. Otherwise the count may include records
    /// appended after `offsets` read the high watermark.
    pub(crate) fn readable_bytes(&self) -> u64 {
        self.readable_bytes.load(Ordering::Acquire)
    }

    /// Returns the number of bytes appended since the partition was opened. This is the equivalent of
    /// [`Partition::readable_bytes`] for followers, which read up to the log end offset.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Acquire)
    }

    /// Publishes the new log end offset `end` and counts the appended bytes.
    fn record_append(&self, state: &mut State, end: Offset, bytes: usize) {
        self.log_end.store(end, Ordering::Release);
        let appended = self.appended_bytes.fetch_add(bytes as u64, Ordering::AcqRel) + bytes as u64;
        if state.uncommitted_appends.len() >= MAX_UNCOMMITTED_APPENDS {
            // The list of appends above the high watermark is full, so the high watermark has stalled. Dropping every
            // second entry bounds memory, and only makes `readable_bytes` advance in larger steps.
            let mut is_kept = false;
            state.uncommitted_appends.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
        state.uncommitted_appends.push_back((end, appended));
    }

    pub(crate) fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// Returns the subscriptions through which waiting fetches are notified when this partition changes.
    pub(crate) fn watches(&self) -> &Arc<Watches> {
        &self.watches
    }

    /// Returns the latest leader epoch of any record in the log, or -1 if there is none.
    pub(crate) fn log_epoch(&self) -> LeaderEpoch {
        self.state.lock().log.latest_epoch()
    }

    /// Returns the largest leader epoch that is at most `epoch`, and its end offset (KIP-320), or (-1, -1) if there is
    /// none. The current epoch is found even if it has no records yet.
    pub(crate) fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let state = self.state.lock();
        match &state.role {
            Role::Leader(leader) if leader.epoch() == epoch => (epoch, leader.log_end_offset()),
            _ => state.log.end_offset_for_epoch(epoch),
        }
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
        self.watches.were_used() | self.used.swap(false, Ordering::Relaxed)
    }

    /// Returns whether an in-progress fetch is watching this partition.
    pub(crate) fn has_waiters(&self) -> bool {
        self.watches.has_fetches()
    }

    /// Calls `inspect` with the state of the partition's idempotent producers, under the state lock.
    pub(crate) fn with_producers<R>(&self, inspect: impl FnOnce(&ProducerStates) -> R) -> R {
        inspect(self.state.lock().log.producers())
    }

    /// Charges the state of a producer to `account`, if the partition has any.
    pub(crate) fn charge_producer(&self, producer_id: i64, account: ProducerAccount) {
        self.state.lock().log.charge_producer(producer_id, account);
    }

    /// Applies `eviction` to the partition's producers. Appends can proceed between its steps.
    pub(crate) fn evict_producers(&self, eviction: &mut Eviction<'_>) {
        let mut next_id = Some(0);
        while let Some(first_id) = next_id {
            next_id = self.state.lock().log.evict_producers(eviction, first_id);
        }
    }

    /// Returns the size of the log on disk in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.state.lock().log.size_bytes()
    }

    /// Returns whether the log has files on disk. Only such a log gets checkpoint entries.
    pub(crate) fn has_files(&self) -> bool {
        self.state.lock().log.has_files()
    }

    /// Returns the latest leader epoch in the log, which can be older than the partition's.
    pub(crate) fn latest_log_epoch(&self) -> LeaderEpoch {
        self.state.lock().log.latest_epoch()
    }

    /// Marks the partition as deleted: waiting and future appends fail, and the log no longer accesses its files. The
    /// caller removes the files. Blocks the calling thread.
    pub(crate) fn delete(&self) {
        let mut state = self.state.lock();
        state.rejection = Some(ProduceError::Deleted);
        state.log.abandon();
        state.produces.fail_all(&ProduceError::Deleted);
        drop(state);
        self.watches.notify();
    }
}
