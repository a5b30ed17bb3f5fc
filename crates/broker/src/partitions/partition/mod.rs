//! One partition that this broker holds: its log, what the broker is to it, and who waits for either.
//!
//! Writers take the state's lock, which no await crosses; readers use the log's snapshot and the published offsets without it.

mod append;
mod append_times;
mod compaction;
mod delayed_produces;
mod mending;
mod replication;
mod retention;
mod role;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering};

use chronik_config::{FlushMode, TopicConfig};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionKey, TopicName};
use chronik_storage::{DamagedRange, Log, LogOptions, LogReader, ProducerStates};
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

use self::append_times::AppendTimes;
use self::delayed_produces::DelayedProduces;
use self::role::Role;
use self::sync::Sync;
use crate::directory::{Checkpoints, DataDir};
use crate::metrics::{LogMetrics, TopicTraffic};
use crate::partitions::purgatory::Watches;

pub(crate) use self::append::ProduceError;
pub(crate) use self::replication::{Followed, FromLeader};

/// What a reader is told beside the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offsets {
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
}

pub(crate) struct Partition {
    pub(crate) key: PartitionKey,
    pub(crate) topic: TopicName,
    dir: Arc<DataDir>,
    checkpoints: Arc<Checkpoints>,
    reader: LogReader,
    state: Mutex<State>,
    high_watermark: AtomicI64,
    log_start: AtomicI64,
    log_end: AtomicI64,
    /// Bytes appended since the partition was opened that are below the high watermark.
    readable_bytes: AtomicU64,
    /// As many as followers may read.
    appended_bytes: AtomicU64,
    is_leader: AtomicBool,
    leader_epoch: AtomicI32,
    partition_epoch: AtomicI32,
    /// The fetches to tell when there is more to read, the log start moves, or the partition goes away.
    watches: Arc<Watches>,
    /// Signalled when a sync ends.
    sync_ended: Condvar,
    metrics: Arc<LogMetrics>,
    traffic: Arc<TopicTraffic>,
    /// Whether a request asked for this partition since [`Partition::was_used`] was last called.
    used: AtomicBool,
    /// Where files are gone with which the log began: where it started then. -1 = none are.
    lost_before: AtomicI64,
}

struct State {
    log: Log,
    role: Role,
    config: Arc<TopicConfig>,
    produces: DelayedProduces,
    /// Whether the partition is marked as one whose log is being written to.
    marked: bool,
    sync: Sync,
    /// Set when the partition is deleted or closed: what every later append is refused with.
    refusal: Option<ProduceError>,
    append_times: AppendTimes,
    /// How many there were at the end of each append that is not below the high watermark yet.
    unheld: VecDeque<(Offset, u64)>,
    /// What is damaged here, and was not to be had from the others then.
    accepted: Vec<(DamagedRange, Instant)>,
    /// When a leader was asked for more the last time, which may count on this replica since.
    fetched_at: Option<Instant>,
    /// Why a leader's answer was not carried out, as it was logged last. It is asked again many times a second.
    cannot_follow: Option<String>,
}

/// Appends that the high watermark is told of one by one. More of them wait only while it stands still.
const MAX_UNHELD: usize = 16_384;

/// What a partition is opened with.
pub(crate) struct Opened<'a> {
    pub(crate) key: PartitionKey,
    pub(crate) topic: TopicName,
    pub(crate) log: Log,
    pub(crate) config: Arc<TopicConfig>,
    pub(crate) known: &'a chronik_metadata::Partition,
    /// The high watermark that was written down.
    pub(crate) high_watermark: Offset,
    /// Where the log started when files were gone with which it began, -1 = none were.
    pub(crate) lost_before: Offset,
}

impl Partition {
    /// `now_ms` is of the monotonic clock, by which a leader counts how long a follower lags.
    pub(crate) fn new(
        opened: Opened<'_>,
        node_id: BrokerId,
        now_ms: i64,
        checkpoints: Arc<Checkpoints>,
        dir: Arc<DataDir>,
        metrics: Arc<LogMetrics>,
    ) -> Self {
        let Opened { key, topic, mut log, config, known, high_watermark, lost_before } = opened;
        let role = Role::new(node_id, known, &mut log, high_watermark, &config, now_ms);
        Partition {
            key,
            traffic: metrics.of(key.topic_id),
            metrics,
            topic,
            dir,
            checkpoints,
            reader: log.reader(),
            high_watermark: AtomicI64::new(role.high_watermark()),
            log_start: AtomicI64::new(log.log_start_offset()),
            log_end: AtomicI64::new(log.log_end_offset()),
            readable_bytes: AtomicU64::new(0),
            appended_bytes: AtomicU64::new(0),
            is_leader: AtomicBool::new(role.is_leader()),
            leader_epoch: AtomicI32::new(role.epoch()),
            partition_epoch: AtomicI32::new(known.partition_epoch),
            state: Mutex::new(State {
                log,
                role,
                config,
                produces: DelayedProduces::default(),
                marked: false,
                sync: Sync::default(),
                refusal: None,
                append_times: AppendTimes::default(),
                unheld: VecDeque::new(),
                accepted: Vec::new(),
                fetched_at: None,
                cannot_follow: None,
            }),
            watches: Arc::default(),
            sync_ended: Condvar::new(),
            used: AtomicBool::new(true),
            lost_before: AtomicI64::new(lost_before),
        }
    }

    pub(crate) fn config(&self) -> Arc<TopicConfig> {
        self.state.lock().config.clone()
    }

    /// Goes by other settings from now on.
    pub(crate) fn set_config(self: &Arc<Self>, config: Arc<TopicConfig>, options: LogOptions) {
        let mut state = self.state.lock();
        if *state.log.options() != options {
            state.log.set_options(options);
        }
        if *state.config == *config {
            return;
        }
        let moved = match &mut state.role {
            Role::Leader(leader) => leader.set_min_insync_replicas(config.min_insync_replicas),
            Role::Follower(_) => false,
        };
        state.config = config;
        if self.dir.has_failed() {
            // Nothing more is held, whatever the mode.
            state.produces.refuse(&ProduceError::DirectoryFailed);
        } else if state.config.flush_mode == FlushMode::Async {
            // Nobody waits any more for what is in the page cache.
            let end = state.log.log_end_offset();
            self.held(&mut state, end);
        } else {
            // Nobody waited for what is in the page cache, and whoever reads this setting counts on the disk. A sync that
            // runs now may not cover it all: it looks again when it ends.
            self.sync_soon(&mut state);
        }
        if moved {
            self.advanced(&mut state, true);
        }
    }

    pub(crate) fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    /// About when the record at `offset` was appended, in milliseconds: as seen by this broker since its start, else as its
    /// batch says. `None` when there is no such record.
    pub(crate) fn appended_ms(&self, offset: Offset) -> Option<i64> {
        if let Some(seen) = self.state.lock().append_times.at(offset) {
            return Some(seen);
        }
        let batch = self.reader.read(offset, 1, true, self.offsets().high_watermark).ok()?;
        BatchHeader::parse(&batch).map(|header| header.max_timestamp)
    }

    pub(crate) fn offsets(&self) -> Offsets {
        // The high watermark is read first: it never passes a log end read later.
        let high_watermark = self.high_watermark.load(Ordering::Acquire);
        Offsets {
            high_watermark,
            log_start: self.log_start.load(Ordering::Acquire),
            log_end: self.log_end.load(Ordering::Acquire),
            leader_epoch: self.leader_epoch.load(Ordering::Acquire),
        }
    }

    /// Counts up by the bytes that come below the high watermark; from 0 when the partition is opened. Read before
    /// [`Partition::offsets`], it covers no more than those.
    pub(crate) fn readable_bytes(&self) -> u64 {
        self.readable_bytes.load(Ordering::Acquire)
    }

    /// As [`Partition::readable_bytes`], for followers, who read all that is in the log.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Acquire)
    }

    /// Bytes were appended, and the log ends at `end` now.
    fn count_appended(&self, state: &mut State, end: Offset, bytes: usize) {
        self.log_end.store(end, Ordering::Release);
        let appended = self.appended_bytes.fetch_add(bytes as u64, Ordering::AcqRel) + bytes as u64;
        if state.unheld.len() >= MAX_UNHELD {
            // The high watermark stands still. Whoever waits for it is told by larger steps.
            let mut is_kept = false;
            state.unheld.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
        state.unheld.push_back((end, appended));
    }

    pub(crate) fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// Who is told of what changes here.
    pub(crate) fn watches(&self) -> &Arc<Watches> {
        &self.watches
    }

    /// The newest leader epoch of any record in the log, -1 = none.
    pub(crate) fn log_epoch(&self) -> LeaderEpoch {
        self.state.lock().log.latest_epoch()
    }

    /// The largest epoch not above `epoch` and its end offset (KIP-320); (-1, -1) when unknown. The current epoch is known before
    /// its first record.
    pub(crate) fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let state = self.state.lock();
        match &state.role {
            Role::Leader(leader) if leader.epoch() == epoch => (epoch, leader.log_end_offset()),
            _ => state.log.end_offset_for_epoch(epoch),
        }
    }

    /// Notes that a request asked for this partition.
    pub(crate) fn set_used(&self) {
        // Mostly it is set already, and then the line stays shared between cores.
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a request asked for this partition since this was last called.
    pub(crate) fn was_used(&self) -> bool {
        // A session's fetches do not come here where nothing has changed.
        self.watches.were_used() | self.used.swap(false, Ordering::Relaxed)
    }

    /// Whether a fetch waits for this partition.
    pub(crate) fn has_waiters(&self) -> bool {
        self.watches.has_fetches()
    }

    /// Shows what is known of idempotent producers.
    pub(crate) fn with_producers<R>(&self, show: impl FnOnce(&ProducerStates) -> R) -> R {
        show(self.state.lock().log.producers())
    }

    /// Bytes on disk.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.state.lock().log.size_bytes()
    }

    /// Whether there are files that a checkpoint could speak of.
    pub(crate) fn has_files(&self) -> bool {
        self.state.lock().log.has_files()
    }

    /// The topic is gone: refuses everything from now on, and touches no file of the directory's any more. Blocks.
    pub(crate) fn delete(&self) {
        let mut state = self.state.lock();
        state.refusal = Some(ProduceError::Deleted);
        state.log.abandon();
        state.produces.refuse(&ProduceError::Deleted);
        drop(state);
        self.watches.tell();
    }
}
