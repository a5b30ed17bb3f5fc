//! The state that the metadata log task publishes to its readers, and the handle through which they use it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use chronik_env::net::BoxFuture;
use chronik_metadata::Image;
use chronik_metadata::image::Fingerprint;
use chronik_metadata::timeline::{Event, Timeline};
use chronik_protocol::types::{BrokerId, Offset};
use chronik_raft::MemberId;
use chronik_storage::LogReader;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::log::local::{LogCommand, LogLocation};
use crate::log::{
    BarrierError, LeaderInfo, MemberProgress, MetadataLog, NotCommitted, Proposal, ProposeError, TransferError,
};
use crate::metrics::QuorumMetrics;

/// The maximum time in milliseconds since a member's last message for it to count as responsive. It is longer than the
/// heartbeat interval.
const RESPONSIVE_WINDOW_MS: u64 = 500;

pub(crate) struct PublishedState {
    leader: watch::Sender<LeaderInfo>,
    latest: ArcSwap<Latest>,
    images: watch::Sender<Arc<Image>>,
    /// The same images as `images`, but with fewer notifications; see [`crate::MetadataLog::subscribe_cluster`].
    cluster_images: watch::Sender<Arc<Image>>,
    /// The replication progress of each quorum member; see [`crate::MetadataLog::progress`].
    progress: ArcSwap<Vec<MemberProgress>>,
    /// The offset and hash of a recent metadata image; see [`crate::MetadataLog::fingerprint`].
    fingerprint: ArcSwapOption<Fingerprint>,
    /// The recent events. They are copied on write only while a reader holds them.
    timeline: Mutex<Arc<Timeline>>,
    /// See [`crate::MetadataLog::election_reason`].
    pub election_reason: Mutex<String>,
    /// The members that the log task has yet to expedite. They bypass its queue, so that they displace no proposal.
    pub waiting_members: Mutex<BTreeSet<MemberId>>,
    /// Wakes the log task when a member is added to `waiting_members`.
    pub member_waits: Notify,
    failed: AtomicBool,
    lost_log_end: OnceLock<Offset>,
    /// The lowest number of free bytes seen when a write failed on a full disk, or `u64::MAX` if no write has.
    disk_full_free_bytes: AtomicU64,
    reader: LogReader,
    metrics: QuorumMetrics,
}

/// Both forms of the latest image. They are replaced together, so that neither lags behind the other.
struct Latest {
    complete: Arc<Image>,
    cluster_only: Arc<Image>,
}

impl Latest {
    fn of(image: &Arc<Image>) -> Arc<Self> {
        Arc::new(Latest { complete: Arc::clone(image), cluster_only: Arc::new(image.cluster_only()) })
    }
}

impl PublishedState {
    pub fn new(leader: LeaderInfo, image: Arc<Image>, timeline: Timeline, reader: LogReader) -> Self {
        let metrics = QuorumMetrics::default();
        metrics.record_leader(leader.controller, leader.epoch);
        PublishedState {
            leader: watch::Sender::new(leader),
            latest: ArcSwap::new(Latest::of(&image)),
            cluster_images: watch::Sender::new(Arc::clone(&image)),
            images: watch::Sender::new(image),
            progress: ArcSwap::default(),
            fingerprint: ArcSwapOption::empty(),
            timeline: Mutex::new(Arc::new(timeline)),
            election_reason: Mutex::default(),
            waiting_members: Mutex::default(),
            member_waits: Notify::new(),
            failed: AtomicBool::new(false),
            lost_log_end: OnceLock::new(),
            disk_full_free_bytes: AtomicU64::new(u64::MAX),
            reader,
            metrics,
        }
    }

    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.latest.load().complete)
    }

    pub fn subscribe_leader(&self) -> watch::Receiver<LeaderInfo> {
        self.leader.subscribe()
    }

    /// Makes `image` the latest committed metadata image and notifies subscribers.
    pub fn publish(&self, image: Arc<Image>) {
        self.latest.store(Latest::of(&image));
        self.cluster_images.send_if_modified(|last| {
            let before = std::mem::replace(last, Arc::clone(&image));
            !image.shares_cluster_state(&before)
        });
        self.images.send_replace(image);
    }

    /// Adds the events of committed entries to the timeline. Call this before their image is published.
    pub fn add_events(&self, events: Vec<Event>) {
        if !events.is_empty() {
            Arc::make_mut(&mut self.timeline.lock()).extend(events);
        }
    }

    /// Publishes the current leader and returns the previous one.
    pub fn set_leader(&self, leader: LeaderInfo) -> LeaderInfo {
        let mut previous = leader;
        self.leader.send_if_modified(|current| {
            previous = std::mem::replace(current, leader);
            previous != leader
        });
        if previous != leader {
            self.metrics.record_leader(leader.controller, leader.epoch);
        }
        previous
    }

    /// Marks the log as failed and clears the leader, because a failed log can neither lead nor follow.
    pub fn fail(&self) {
        self.failed.store(true, Ordering::Release);
        self.leader.send_modify(|leader| *leader = LeaderInfo { controller: None, is_active_leader: false, ..*leader });
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Records that the log once reached `log_end` but no longer does. Call this before [`PublishedState::fail`].
    pub fn set_lost_log_end(&self, log_end: Offset) {
        // A failed log processes no more messages, so the value is set only once.
        let _ = self.lost_log_end.set(log_end);
    }

    pub fn lost_log_end(&self) -> Option<Offset> {
        self.lost_log_end.get().copied()
    }

    pub fn metrics(&self) -> &QuorumMetrics {
        &self.metrics
    }

    /// Publishes each quorum member's replication progress. A member counts as caught up if it is responsive and has
    /// reached the highest log end offset that any member had at the previous call.
    pub fn set_progress(&self, now_ms: i64, members: impl Iterator<Item = MemberProgress>) {
        let last = self.progress.load();
        let target_offset = last.iter().map(|member| member.log_end).max().unwrap_or(Offset(0));
        let progress = members.map(|member| {
            let is_caught_up = member.silent_ms <= RESPONSIVE_WINDOW_MS && member.log_end >= target_offset;
            let previous =
                last.iter().find(|previous| previous.member_id == member.member_id).filter(|_| !is_caught_up);
            MemberProgress { caught_up_ms: previous.map_or(now_ms, |previous| previous.caught_up_ms), ..member }
        });
        self.progress.store(Arc::new(progress.collect()));
    }

    pub fn set_fingerprint(&self, fingerprint: Fingerprint) {
        self.fingerprint.store(Some(Arc::new(fingerprint)));
    }

    /// Records the free disk space immediately after a write failed on a full disk. Blocks on disk I/O.
    pub fn record_disk_full(&self, location: &LogLocation) {
        let free_bytes = location.disk.space(&location.dir).map_or(0, |space| space.free_bytes);
        self.disk_full_free_bytes.fetch_min(free_bytes, Ordering::Relaxed);
    }
}

/// A handle to the running metadata log. See [`MetadataLog`].
pub struct LocalLog {
    pub(super) published: Arc<PublishedState>,
    pub(super) commands: mpsc::Sender<LogCommand>,
}

impl LocalLog {
    /// Delivers a Raft message from another member. The message is dropped if the queue is full, which Raft tolerates
    /// like any network loss.
    pub fn receive(&self, message: Bytes) {
        let _ = self.commands.try_send(LogCommand::Receive(message));
    }

    /// Returns whether the log has neither failed nor been closed.
    pub fn is_running(&self) -> bool {
        !self.commands.is_closed() && !self.published.has_failed()
    }

    /// Returns whether the leader has shown that this node lost entries that it had acknowledged. The log has then
    /// failed. Closing it records the loss, so that it cannot be opened again.
    pub fn has_lost_entries(&self) -> bool {
        self.published.lost_log_end().is_some()
    }

    /// Waits until [`LocalLog::has_lost_entries`] is true.
    pub async fn wait_for_lost_entries(&self) {
        // The failure notifies the subscribers. The wait cannot fail, because `self.published` holds the sender.
        let _ = self.published.subscribe_leader().wait_for(|_| self.has_lost_entries()).await;
    }

    /// Reports whether a snapshot message was sent completely to the member `to`.
    pub fn on_snapshot_sent(&self, to: MemberId, is_sent: bool) {
        // If the queue is full, the Raft engine never learns the result of this snapshot transfer. Replication to that
        // follower can then stay paused until leadership changes.
        let _ = self.commands.try_send(LogCommand::SnapshotSent { to, is_sent });
    }

    /// Sends a command to the log task and waits for its response. Resolves to `fallback` if the command cannot be
    /// queued or is dropped.
    fn request<T: Send + 'static>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> LogCommand,
        fallback: T,
    ) -> BoxFuture<'static, T> {
        let (reply, response) = oneshot::channel();
        let is_queued = self.commands.try_send(command(reply)).is_ok();
        Box::pin(async move { if is_queued { response.await.unwrap_or(fallback) } else { fallback } })
    }
}

impl MetadataLog for LocalLog {
    fn propose(&self, proposal: Proposal) -> BoxFuture<'static, Result<(), NotCommitted>> {
        let (reply, result) = oneshot::channel();
        let rejection = match self.commands.try_send(LogCommand::Propose { proposal, reply }) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(_)) => Some(ProposeError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Some(ProposeError::Closed),
        };
        Box::pin(async move {
            match rejection {
                Some(error) => Err(error.into()),
                None => result.await.unwrap_or(Err(ProposeError::OutcomeUnknown.into())),
            }
        })
    }

    fn read_barrier(&self) -> BoxFuture<'static, Result<Offset, BarrierError>> {
        self.request(LogCommand::Read, Err(BarrierError::NoController))
    }

    fn expedite(&self, node: BrokerId) {
        let image = self.published.image();
        for member in image.quorum().filter(|member| member.node_id() == node) {
            self.published.waiting_members.lock().insert(member.member_id);
            self.published.member_waits.notify_one();
        }
    }

    fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    fn cluster_image(&self) -> Arc<Image> {
        Arc::clone(&self.published.latest.load().cluster_only)
    }

    fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.published.images.subscribe()
    }

    fn subscribe_cluster(&self) -> watch::Receiver<Arc<Image>> {
        self.published.cluster_images.subscribe()
    }

    fn subscribe_leader(&self) -> watch::Receiver<LeaderInfo> {
        self.published.subscribe_leader()
    }

    fn progress(&self) -> Vec<MemberProgress> {
        self.published.progress.load().to_vec()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.published.fingerprint.load().as_deref().copied()
    }

    fn timeline(&self) -> Arc<Timeline> {
        Arc::clone(&self.published.timeline.lock())
    }

    fn election_reason(&self) -> String {
        self.published.election_reason.lock().clone()
    }

    fn mark_failed(&self, reason: String) {
        // If the queue is full, this command to mark the metadata log as failed is dropped. It is sent again the next
        // time that this node's metadata hash is found to differ from the majority's.
        let _ = self.commands.try_send(LogCommand::Fail(reason));
    }

    fn transfer(&self, to: BrokerId) -> BoxFuture<'static, Result<(), TransferError>> {
        self.request(|reply| LogCommand::Transfer { to, reply }, Err(TransferError::NotLeader))
    }

    fn metrics(&self) -> &QuorumMetrics {
        self.published.metrics()
    }

    fn reader(&self) -> LogReader {
        self.published.reader.clone()
    }

    fn has_failed(&self) -> bool {
        self.published.has_failed()
    }

    fn take_disk_full_free_bytes(&self) -> Option<u64> {
        Some(self.published.disk_full_free_bytes.swap(u64::MAX, Ordering::Relaxed))
            .filter(|free_bytes| *free_bytes != u64::MAX)
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let commands = self.commands.clone();
        Box::pin(async move {
            let (done, closed) = oneshot::channel();
            if commands.send(LogCommand::Close(done)).await.is_ok() {
                // An error is ignored because it means that the metadata log task has already stopped.
                let _ = closed.await;
            }
        })
    }
}
