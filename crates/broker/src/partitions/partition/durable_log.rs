//! A partition's log, with the rules that let it survive a crash: it is marked as unclean before it is written, and it
//! accepts nothing after a failure. It knows nothing of roles or readers, and starts no background work.

use std::collections::VecDeque;
use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{FlushMode, TopicConfig};
use chronik_env::fs::is_resource_exhausted;
use chronik_env::task::Pool;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::marker::Marker;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey, TopicName};
use chronik_replication::LogState;
use chronik_storage::compaction::CleanedSegment;
use chronik_storage::producers::{Eviction, ProducerAccount};
use chronik_storage::{AppendError, ChangeError, Log, LogOptions, RetentionResult, SegmentDeletion, SyncTicket};
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::append_times::AppendTimes;
use super::error::ProduceError;
use super::pacing::SyncPacer;
use crate::log_dir::LogDir;

/// Maximum number of entries in `uncommitted_appends`. The limit is reached only if the high watermark stalls.
const MAX_UNCOMMITTED_APPENDS: usize = 16_384;
/// The unflushed bytes at which a log with `flush.mode=async` starts an fsync. A much larger one would occupy the disk
/// for seconds, and delay the fsyncs of the metadata log and of other partitions.
const MAX_ASYNC_BYTES: u64 = 16 << 20;
/// The same for a log whose records are durable in the journal, in KiB. The journal's commits queue behind such an
/// fsync for about 4 ms on a disk with 125 MB/s. The values differ so that equally loaded logs do not flush together.
const MAX_JOURNALED_KIB: [u64; 8] = [288, 544, 416, 672, 352, 608, 480, 736];
/// The size in bytes of the record in a marker.
const MARKER_RECORD_BYTES: usize = 17;

/// An open log. It dereferences to a read-only [`Log`].
pub(crate) struct DurableLog {
    log: Log,
    key: PartitionKey,
    topic: TopicName,
    dir: Arc<LogDir>,
    config: Arc<TopicConfig>,
    /// The log start offset in the last applied metadata.
    committed_start: Offset,
    /// Whether the partition is in the on-disk list of logs that need recovery after a crash.
    is_marked_unclean: bool,
    /// Whether the log was truncated since its offsets were last published.
    is_truncated: bool,
    /// Whether a client's batch or a marker may start a segment. It is unset while an async thread appends.
    may_roll: bool,
    sync: SyncState,
    pacer: SyncPacer,
    /// Whether the partition is in the queue of the journal committer.
    awaits_commit: bool,
    /// The error that all further appends fail with. It is set when the partition is deleted or closed, or its log
    /// fails.
    rejection: Option<ProduceError>,
    /// The error that waiting produce requests fail with. It is set when the partition is deleted, or the data
    /// directory is found to have failed.
    ack_error: Option<ProduceError>,
    append_times: AppendTimes,
    appended_bytes: u64,
    /// For each append that is not yet below the high watermark, its end offset and the value of `appended_bytes` after
    /// it.
    uncommitted_appends: VecDeque<(Offset, u64)>,
}

/// What [`DurableLog::append`] writes. A single batch consists of its header and its body.
#[derive(Clone, Copy)]
pub(super) enum Batches<'a> {
    Client(&'a BatchHeader, &'a [u8]),
    Marker(Marker),
    Copied(&'a BatchHeader, &'a [u8]),
    Replicated(&'a [u8]),
}

/// How a follower's log is shortened.
#[derive(Clone, Copy)]
pub(super) enum Truncation {
    /// Removes the batch that contains the offset, and all later ones.
    To(Offset),
    /// Removes all records, and restarts the log at offset `at`.
    Reset { at: Offset, now_ms: i64 },
}

/// The state of a partition's fsync. Only one runs at a time, because the kernel may report a write error to only one
/// of two concurrent callers.
enum SyncState {
    Idle,
    /// The fsync is waiting for an fsync thread. A caller that needs it finished runs it directly, because waiting
    /// could deadlock if the caller occupies that thread.
    Queued(SyncTicket),
    Running,
}

impl Deref for DurableLog {
    type Target = Log;

    fn deref(&self) -> &Log {
        &self.log
    }
}

impl DurableLog {
    /// Charges the state of a producer to `account`, if the partition has any.
    pub(crate) fn charge_producer(&mut self, producer_id: i64, account: ProducerAccount) {
        self.log.charge_producer(producer_id, account);
    }

    /// Applies one step of `eviction`, and returns the producer ID at which the next step starts.
    pub(crate) fn evict_producers(&mut self, eviction: &mut Eviction<'_>, first_id: i64) -> Option<i64> {
        self.log.evict_producers(eviction, first_id)
    }

    /// Remembers a rejected batch that its producer may send again, so that no later batch is appended first.
    pub(super) fn record_rejection(&mut self, header: &BatchHeader, now_ms: i64) {
        self.log.record_rejection(header, now_ms);
    }

    /// Ends the suspicion against a replica that is in the ISR. Blocks the calling thread.
    pub(crate) fn clear_suspect(&mut self) {
        if self.is_open() {
            self.log.clear_suspect();
        }
    }

    /// Returns the times at which this replica appended records as the leader.
    pub(crate) fn append_times(&self) -> &AppendTimes {
        &self.append_times
    }

    /// Returns `false` if the log is deleted, closed or failed.
    pub(crate) fn is_open(&self) -> bool {
        self.rejection.is_none()
    }

    pub(super) fn new(
        log: Log,
        key: PartitionKey,
        topic: TopicName,
        config: Arc<TopicConfig>,
        committed_start: Offset,
        dir: Arc<LogDir>,
    ) -> Self {
        DurableLog {
            log,
            key,
            topic,
            dir,
            config,
            committed_start,
            is_marked_unclean: false,
            is_truncated: false,
            may_roll: true,
            sync: SyncState::Idle,
            pacer: SyncPacer::default(),
            awaits_commit: false,
            rejection: None,
            ack_error: None,
            append_times: AppendTimes::default(),
            appended_bytes: 0,
            uncommitted_appends: VecDeque::new(),
        }
    }

    pub(super) fn key(&self) -> PartitionKey {
        self.key
    }

    pub(super) fn name(&self) -> (&str, PartitionId) {
        (self.topic.as_str(), self.key.index)
    }

    pub(super) fn log_dir(&self) -> &LogDir {
        &self.dir
    }

    pub(super) fn config(&self) -> &Arc<TopicConfig> {
        &self.config
    }

    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub(super) fn ack_error(&self) -> Option<&ProduceError> {
        self.ack_error.as_ref()
    }

    pub(super) fn check_open(&self) -> Result<(), ProduceError> {
        self.rejection.clone().map_or(Ok(()), Err)
    }

    /// Returns the offsets that the replication protocol works with.
    pub(super) fn state(&self) -> LogState {
        let end = self.log_end_offset();
        // A failed truncation can leave the other offsets above the log end offset.
        let flushed = if self.config.flush_mode == FlushMode::Async { end } else { self.durable_offset().min(end) };
        LogState { start: self.log_start_offset().min(end), end, flushed, last_epoch: self.latest_epoch() }
    }

    /// Applies everything except `min.insync.replicas`, and returns whether the topic configuration has changed.
    pub(super) fn set_config(&mut self, mut config: Arc<TopicConfig>, options: LogOptions) -> bool {
        if *self.log.options() != options {
            self.log.set_options(options);
        }
        if config.min_insync_replicas != self.config.min_insync_replicas {
            Arc::make_mut(&mut config).min_insync_replicas = self.config.min_insync_replicas;
        }
        let has_changed = *self.config != *config;
        self.config = config;
        has_changed
    }

    pub(super) fn set_min_insync_replicas(&mut self, min_insync_replicas: MinIsr) {
        Arc::make_mut(&mut self.config).min_insync_replicas = min_insync_replicas.0;
    }

    pub(super) fn assign_epoch(&mut self, epoch: LeaderEpoch) {
        self.log.assign_epoch(epoch);
    }

    pub(super) fn snapshot_producers(&mut self) {
        self.log.snapshot_producers();
    }

    pub(super) fn allow_rolls(&mut self, may_roll: bool) {
        self.may_roll = may_roll;
    }

    /// Writes checked batches in the leader epoch `epoch`, and returns the previous log end offset. After an error,
    /// some replicated batches may have been appended.
    pub(super) fn append(
        &mut self,
        batches: Batches<'_>,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offset, ProduceError> {
        let may_roll = self.may_roll;
        let log = self.writable()?;
        let base_offset = log.log_end_offset();
        let (bytes, written) = match batches {
            Batches::Client(header, body) => {
                let header = BatchHeader { base_offset, partition_leader_epoch: epoch, ..*header };
                if !may_roll && log.needs_roll(&header, now_ms) {
                    return Err(ProduceError::WouldBlock);
                }
                (HEADER_LEN + body.len(), log.append(&header, body, now_ms))
            }
            Batches::Marker(marker) => {
                let header = || BatchHeader::parse(&marker.to_batch(base_offset, epoch, now_ms));
                if !may_roll && header().is_some_and(|header| log.needs_roll(&header, now_ms)) {
                    return Err(ProduceError::WouldBlock);
                }
                (HEADER_LEN + MARKER_RECORD_BYTES, log.append_marker(marker, epoch, now_ms).map(|_| ()))
            }
            Batches::Copied(header, body) => {
                let batch = [&BatchHeader { partition_leader_epoch: epoch, ..*header }.to_bytes()[..], body].concat();
                // Like a follower, a copy must accept a batch that exceeds the current `segment.bytes`.
                (batch.len(), log.append_as_follower(&batch, now_ms))
            }
            Batches::Replicated(records) => (records.len(), log.append_as_follower(records, now_ms)),
        };

        let is_replicated = matches!(batches, Batches::Replicated(_));
        if self.log_end_offset() > base_offset {
            self.count_appended(bytes);
            if !is_replicated {
                self.append_times.record(base_offset, now_ms);
            }
        }
        written.map(|()| base_offset).map_err(|e| self.handle_append_error(e, is_replicated))
    }

    /// Records a higher high watermark. Returns how many of the appended bytes are below it, if that has changed.
    pub(super) fn on_high_watermark(&mut self, high_watermark: Offset) -> Option<u64> {
        self.log.advance_high_watermark(high_watermark);
        let committed = self.uncommitted_appends.partition_point(|(end, _)| *end <= high_watermark);
        self.uncommitted_appends.drain(..committed).next_back().map(|(_, bytes)| bytes)
    }

    /// Adds the partition to the on-disk list of logs that need recovery after a crash, and returns the log for a
    /// write. The caller must call [`DurableLog::fail`] if that write fails the log.
    pub(super) fn writable(&mut self) -> Result<&mut Log, ProduceError> {
        self.check_open()?;
        if self.is_marked_unclean {
            return Ok(&mut self.log);
        }
        let data_dir = self.dir.data_dir();
        if !data_dir.check_in_place() {
            self.ack_error = Some(ProduceError::DirectoryFailed);
            return Err(ProduceError::DirectoryFailed);
        }
        match data_dir.unclean().mark(self.key) {
            Ok(()) => self.is_marked_unclean = true,
            Err(e) if is_resource_exhausted(&e) => {
                data_dir.record_write_error(&e);
                return Err(ProduceError::OutOfResources);
            }
            Err(e) => {
                error!(topic = %self.topic, partition = %self.key.index,
                    "cannot add the partition to the unclean partition list (the logs to recover after a crash) \
                     before writing to it; marking the data directory as failed: {e}");
                self.fail(&e.to_string());
                return Err(ProduceError::DirectoryFailed);
            }
        }
        Ok(&mut self.log)
    }

    /// Returns `false` if the data directory has failed. The waiting produce requests then fail too.
    pub(super) fn check_dir(&mut self) -> bool {
        let has_failed = self.dir.has_failed();
        if has_failed {
            self.ack_error = Some(ProduceError::DirectoryFailed);
        }
        !has_failed
    }

    /// Marks the log and its data directory as failed after a write or fsync error. No partition in the directory
    /// acknowledges writes afterward.
    pub(super) fn fail(&mut self, reason: &str) {
        self.log.mark_failed();
        self.rejection = Some(ProduceError::DirectoryFailed);
        self.ack_error = Some(ProduceError::DirectoryFailed);
        self.dir.data_dir().fail(reason);
    }

    pub(super) fn mark_deleted(&mut self) {
        self.rejection = Some(ProduceError::Deleted);
        self.ack_error = Some(ProduceError::Deleted);
        self.log.abandon();
    }

    pub(super) fn is_deleted(&self) -> bool {
        matches!(self.rejection, Some(ProduceError::Deleted))
    }

    fn count_appended(&mut self, bytes: usize) {
        self.appended_bytes += bytes as u64;
        if self.uncommitted_appends.len() >= MAX_UNCOMMITTED_APPENDS {
            // Dropping every second entry bounds memory, and only makes the readable bytes advance in larger steps.
            let mut is_kept = false;
            self.uncommitted_appends.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
        self.uncommitted_appends.push_back((self.log.log_end_offset(), self.appended_bytes));
    }

    fn handle_append_error(&mut self, e: AppendError, is_replicated: bool) -> ProduceError {
        let (topic, partition) = self.name();
        match e {
            AppendError::LargerThanSegment { .. } => ProduceError::LargerThanSegment,
            AppendError::ResourceExhausted(e) => {
                self.dir.data_dir().record_write_error(&e);
                // Every produce request can hit this error until disk space or file descriptors are available again.
                debug!(%topic, %partition, "append rejected for lack of disk space or file descriptors: {e}");
                ProduceError::OutOfResources
            }
            // The batches were corrupted in transit or do not continue this log. The local disk is fine.
            e if is_replicated && !matches!(e, AppendError::Failed | AppendError::Io(_)) => {
                ProduceError::InvalidFetchedBatch(Arc::new(e))
            }
            e => {
                error!(%topic, %partition, "cannot append to the log: {e}");
                self.fail(&e.to_string());
                ProduceError::DirectoryFailed
            }
        }
    }
}

/// Fsyncs, journal commits and closing.
impl DurableLog {
    /// Returns whether `flush.mode` is `sync` and the log has records that are not durable.
    pub(super) fn awaits_durability(&self) -> bool {
        self.config.flush_mode == FlushMode::Sync && self.durable_offset() < self.log_end_offset()
    }

    /// Returns whether `flush.mode` is `sync` and the log has records that the journal cannot make durable.
    pub(super) fn awaits_sync(&self) -> bool {
        self.config.flush_mode == FlushMode::Sync && self.log.needs_flush()
    }

    /// Returns whether an fsync should start: for an acknowledgment, to free file descriptors, or to keep it small.
    pub(super) fn is_sync_due(&self) -> bool {
        let max_bytes = match self.config.flush_mode {
            FlushMode::Sync => {
                let slot = (self.key.topic_id.as_u128() as usize).wrapping_add(self.key.index.0 as usize);
                MAX_JOURNALED_KIB[slot % MAX_JOURNALED_KIB.len()] << 10
            }
            FlushMode::Async => MAX_ASYNC_BYTES,
        };
        self.awaits_sync() || self.should_sync() || self.appended_bytes - self.pacer.covered_bytes >= max_bytes
    }

    /// Returns whether an fsync is queued or running.
    pub(super) fn is_syncing(&self) -> bool {
        !matches!(self.sync, SyncState::Idle)
    }

    /// Returns whether the caller must request a journal commit, and then call [`DurableLog::dequeue_commit`].
    pub(super) fn queue_commit(&mut self) -> bool {
        self.log.needs_commit() && !std::mem::replace(&mut self.awaits_commit, true)
    }

    pub(super) fn dequeue_commit(&mut self) {
        assert!(self.awaits_commit, "{:?} has not requested a commit", self.name());
        self.awaits_commit = false;
    }

    /// Advances the durable offset over the records that the journal has committed.
    pub(super) fn complete_commits(&mut self) {
        self.log.complete_commits();
    }

    /// Schedules a write of the leader epoch checkpoint, and returns whether one was due.
    pub(super) fn checkpoint_epochs(&mut self) -> bool {
        self.log.checkpoint_epochs()
    }

    /// Returns how long the next fsync should wait for more records. Only a busy log waits.
    pub(super) fn sync_delay(&self) -> Duration {
        let may_wait = self.is_busy() && !self.is_syncing() && self.awaits_sync();
        if may_wait { self.pacer.delay(Instant::now(), self.appended_bytes) } else { Duration::ZERO }
    }

    /// Records whether a timer for [`DurableLog::sync_delay`] is running, and returns the previous value.
    pub(super) fn set_sync_timer(&mut self, is_running: bool) -> bool {
        std::mem::replace(&mut self.pacer.has_timer, is_running)
    }

    /// Queues an fsync if none is queued or running and the log has unflushed data. Returns the pool that suits it.
    pub(super) fn queue_sync(&mut self) -> Option<Pool> {
        if self.is_syncing() || self.is_deleted() || self.dir.has_failed() {
            return None;
        }
        let ticket = self.log.sync_ticket()?;
        // An fsync that no acknowledgment waits for can cover whole segments, so appends must not queue behind it.
        let pool = if ticket.has_new_segment() && self.awaits_sync() { Pool::NewSegments } else { Pool::Sync };
        self.sync = SyncState::Queued(ticket);
        self.pacer.queued_at = Some(Instant::now());
        Some(pool)
    }

    /// Takes the queued fsync, if there is one. The caller must run it and call [`DurableLog::end_sync`].
    pub(super) fn begin_sync(&mut self) -> Option<SyncTicket> {
        match std::mem::replace(&mut self.sync, SyncState::Running) {
            SyncState::Queued(ticket) => {
                self.pacer.covered_bytes = self.appended_bytes;
                self.log.snapshot_if_due();
                // A new ticket also covers the records that were appended while the fsync was queued.
                Some(self.log.sync_ticket().unwrap_or(ticket))
            }
            other => {
                self.sync = other;
                None
            }
        }
    }

    /// Applies the result of an fsync, and returns whether its records may be acknowledged.
    pub(super) fn end_sync(&mut self, ticket: &SyncTicket, result: io::Result<()>) -> bool {
        assert!(matches!(self.sync, SyncState::Running), "no fsync of {:?} is running", self.name());
        self.sync = SyncState::Idle;
        self.pacer.on_end(Instant::now());
        // If another log in the same directory has failed, nothing more may be acknowledged.
        let is_durable = result.is_ok() && self.check_dir();
        if is_durable {
            self.log.complete_sync(ticket);
        }
        // The files of a deleted topic may already be removed.
        if let Err(e) = result
            && !self.is_deleted()
        {
            error!(topic = %self.topic, partition = %self.key.index, "fsync of the log failed: {e}");
            self.fail(&e.to_string());
        }
        is_durable
    }

    /// Rejects all further changes.
    pub(super) fn begin_close(&mut self) {
        self.rejection.get_or_insert(ProduceError::Closed);
    }

    /// Accepts changes again, unless the data directory has failed.
    pub(super) fn cancel_close(&mut self) {
        self.rejection = self.dir.has_failed().then_some(ProduceError::DirectoryFailed);
    }

    /// Writes and flushes all that a clean log needs, and returns whether that has succeeded.
    pub(super) fn flush_all(&mut self) -> bool {
        assert!(!self.is_syncing(), "{:?} is being closed during an fsync", self.name());
        let Err(e) = self.log.close() else { return true };
        let (topic, partition) = self.name();
        if self.is_failed() {
            error!(%topic, %partition, "cannot flush and close the log: {e}");
            self.fail(&e.to_string());
        } else {
            warn!(%topic, %partition,
                "cannot close the partition's log (for example, when unloading an idle partition); the log stays open \
                 and usable. Check free disk space and the open file limit: {e}");
        }
        false
    }
}

/// Removal of records. The checkpoints change first, so that recovery does not take a removal for a loss.
impl DurableLog {
    pub(super) fn committed_start(&self) -> Offset {
        self.committed_start
    }

    /// Records the log start offset in the metadata.
    pub(super) fn commit_start(&mut self, offset: Offset) {
        self.committed_start = self.committed_start.max(offset);
    }

    pub(super) fn advance_log_start(&mut self, offset: Offset) {
        assert!(offset <= self.committed_start, "the log start offset {offset} of {:?} is uncommitted", self.name());
        self.log.advance_log_start(offset);
    }

    /// Detaches the next group of segments below the log start offset. If there are none and `applies_limits` is set,
    /// detaches those below `end` that exceed the retention limits.
    pub(super) fn detach_segments(
        &mut self,
        end: Offset,
        applies_limits: bool,
        has_other_replicas: bool,
        now_ms: i64,
    ) -> Result<Option<Arc<SegmentDeletion>>, Box<dyn std::error::Error>> {
        // Only `detach_below_start` deletes an active segment whose records were all deleted, so it runs first.
        let has_deleted_records = self.segments_below_start() > 0;
        let applies_limits = applies_limits && !has_deleted_records;
        if has_deleted_records || applies_limits && self.is_retention_due(now_ms, end)? {
            self.writable()?;
            if has_other_replicas {
                self.announce_deletion(match applies_limits {
                    true => self.start_after_retention(now_ms, end)?,
                    false => self.log_start_offset(),
                });
            }
        }
        self.log.trim_memory(now_ms)?;
        Ok(if applies_limits { self.log.detach_expired(now_ms, end)? } else { self.log.detach_below_start(now_ms)? })
    }

    /// Ends a deletion that has run. Returns `None` if it has failed or the log is out of service.
    pub(super) fn complete_deletion(&mut self, deletion: &Arc<SegmentDeletion>) -> Option<RetentionResult> {
        if self.is_failed() {
            return None;
        }
        self.log.complete_deletion(deletion).inspect_err(|e| self.handle_retention_error(e)).ok()
    }

    pub(super) fn handle_retention_error(&mut self, e: &dyn std::fmt::Display) {
        error!(topic = %self.topic, partition = %self.key.index, "cannot apply retention to the log: {e}");
        if self.is_failed() {
            self.fail(&e.to_string());
        }
    }

    /// Replaces segments with their compacted form, and returns whether it did.
    pub(super) fn replace_segments(&mut self, cleaned: CleanedSegment) -> Result<bool, ChangeError> {
        // The directory of a closed log may have been opened again.
        if self.is_open() { self.log.replace_segments(cleaned) } else { Ok(false) }
    }

    /// Lowers the checkpoints to `end`, because startup treats a log that ends below its recovery point as corrupt.
    pub(super) fn prepare_truncation(&mut self, end: Offset) -> Result<(), String> {
        self.writable().map_err(|e| e.to_string())?;
        self.dir.checkpoints().truncate(self.topic.as_str(), self.key.index, end).map_err(|e| e.to_string())?;
        Ok(())
    }

    /// Carries out a prepared truncation, after saving the records from `save_from` on. If it runs out of disk space,
    /// it may still have shortened the log.
    pub(super) fn truncate(&mut self, truncation: Truncation, save_from: Option<Offset>) -> Result<(), String> {
        // The result of a pending fsync would refer to the log before the truncation.
        assert!(self.is_marked_unclean && !self.is_syncing(), "{:?} is not ready for a truncation", self.name());
        self.is_truncated = true;
        self.append_times = AppendTimes::default();
        self.uncommitted_appends = VecDeque::new();

        let saved = save_from.map_or(Ok(()), |offset| self.log.save_records_from(offset));
        let truncated = saved.and_then(|()| match truncation {
            Truncation::To(offset) => self.log.truncate_to(offset),
            Truncation::Reset { at, now_ms } => {
                self.announce_deletion(at);
                self.log.truncate_fully_and_start_at(at, now_ms)
            }
        });
        truncated.map_err(|e| e.to_string()).inspect_err(|reason| {
            if self.is_failed() {
                self.fail(reason);
            }
        })
    }

    /// Returns whether the log was truncated since the last call.
    pub(super) fn take_truncated(&mut self) -> bool {
        std::mem::take(&mut self.is_truncated)
    }

    /// Checkpoints `log_start` if it is above the committed log start offset, as it can be on a full disk. Call this
    /// before segments are deleted up to it, because after a crash they would otherwise count as lost.
    fn announce_deletion(&self, log_start: Offset) {
        if log_start > self.committed_start {
            let (topic, index) = self.name();
            let checkpoints = self.dir.checkpoints();
            checkpoints.set_offsets(topic, index, checkpoints.get(topic, index).recovery_point, log_start);
            // The deletion proceeds after an error, because it may free the space that the write needs.
            let _ = checkpoints.write();
        }
    }
}
