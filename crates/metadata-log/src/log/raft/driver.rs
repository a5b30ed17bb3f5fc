//! The task that drives the Raft engine. It flushes the engine's writes one job at a time, sends its messages and
//! publishes the metadata image as entries commit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_env::task::{Pool, blocking, blocking_on};
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, Record, snapshot, timeline};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_raft::{
    Engine, EngineOptions, LogEntry, MemberId, MessageError, OutgoingMessage, Progress, ProposalRejected,
    RestoredState, Snapshot, Vote, WriteBatch,
};
use chronik_storage::Log;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};

use super::disk::{self, StoreError};
use super::elections::{Campaign, Origin};
use super::fingerprints::Fingerprints;
use super::{Peers, TICK_MS, elections, recovery};
use crate::log::context::{JobSlot, LogContext, join_job};
use crate::log::local::snapshots::{self, SnapshotId};
use crate::log::local::{LogCommand, Reply, batch};
use crate::log::{BarrierError, LeaderInfo, MemberProgress, Proposal, ProposeError, TransferError};

/// The number of heartbeat intervals without a response after which a member that refuses connections is considered
/// down. A refused connection alone is not sufficient, because the refusal may be outdated.
const MISSED_HEARTBEATS_UNTIL_DOWN: u64 = 4;
/// The approximate maximum number of queued commands that are handled before the Raft engine's output (messages, writes
/// and commits) is processed.
const MAX_COMMANDS_PER_ROUND: usize = 256;
/// The number of Raft ticks after which a pending ReadIndex request is retried, or fails if no leader is known.
const READ_RETRY_TICKS: u64 = 20;
/// The number of ticks to wait before retrying writes that failed for lack of disk space or file descriptors.
const WRITE_RETRY_TICKS: u64 = 10;
/// The number of ticks for which a leader's flush may lag behind a majority of the voters before the leader resigns.
const MAX_FLUSH_LAG_TICKS: u64 = 40;

type ReadReply = oneshot::Sender<Result<Offset, BarrierError>>;

/// A proposal that has been appended and is waiting to commit.
struct PendingProposal {
    proposal: Proposal,
    reply: Reply,
}

/// A read barrier that is waiting for the leader to confirm its read offset.
struct PendingRead {
    reply: ReadReply,
    requested_tick: u64,
}

/// The result of writing and flushing the log on a background thread. It also returns ownership of the log to the Raft
/// task.
struct FlushResult {
    log: Box<Log>,
    writes: Vec<WriteBatch>,
    result: Result<(), StoreError>,
    /// The snapshot, if any, whose redundant log segments could not be deleted, for example because the disk is full.
    failed_cleanup: Option<SnapshotId>,
}

/// This node's identity in the quorum and its means of reaching the other members.
pub(crate) struct Membership {
    pub member_id: MemberId,
    /// Quorum members that this node knows of but that may not appear in its metadata image yet.
    pub known_members: Vec<QuorumMember>,
    pub peers: Arc<dyn Peers>,
}

impl Membership {
    fn find<'a>(&'a self, image: &'a Image, id: MemberId) -> Option<&'a QuorumMember> {
        image.quorum().chain(&self.known_members).find(|member| member.member_id == id)
    }
}

pub(crate) struct Driver {
    cx: LogContext,
    membership: Membership,
    engine: Engine,
    /// The metadata log, or `None` while a background thread is writing and flushing it.
    log: Option<Box<Log>>,
    flush_job: JobSlot<FlushResult>,
    /// The time in monotonic milliseconds and the Raft tick at which the latest flush started.
    flush_started: (u64, u64),
    /// The tick at which a majority of the voters overtook the running flush of this leader.
    overtaken_at: Option<u64>,
    /// Write batches that are waiting to be flushed, in order.
    writes: VecDeque<WriteBatch>,
    /// The Raft tick until which writes are paused because disk space or file descriptors ran out.
    paused_until: u64,
    tick: u64,
    /// Proposals that are waiting to commit, in log order.
    pending_proposals: VecDeque<PendingProposal>,
    /// Committed metadata log entries that have not been applied yet. If this node proposed several entries together,
    /// they wait here until all are committed, because only the metadata image after the last one was computed.
    committed: VecDeque<LogEntry>,
    reads: BTreeMap<u64, PendingRead>,
    last_read: u64,
    /// Read barriers that complete once the metadata image reaches the given offset.
    confirmed_reads: Vec<(Offset, ReadReply)>,
    /// A snapshot that is already on disk. The next flush deletes the log segments that it makes redundant.
    pending_cleanup: Option<SnapshotId>,
    retry_cleanup: Option<SnapshotId>,
    /// A snapshot that is being serialized for a lagging follower.
    encoding: JobSlot<Snapshot>,
    fingerprints: Fingerprints,
    campaign: Campaign,
}

impl Driver {
    pub fn new(cx: LogContext, log: Box<Log>, membership: Membership, restored: RestoredState) -> Self {
        let LogContext { env, options, published, .. } = &cx;
        let engine_options = EngineOptions {
            id: membership.member_id,
            election_ticks: (options.election_timeout_ms / TICK_MS).max(2) as usize,
            heartbeat_ticks: (options.heartbeat_ms / TICK_MS).max(1) as usize,
            retained_bytes: options.retained_bytes,
            parse_change: disk::parse_change,
            is_valid_entry: |value| disk::decode_entry(value).is_ok(),
            is_valid_snapshot: |received| {
                let header = snapshot::verify(&received.bytes);
                header.is_ok_and(|header| (header.last_offset, header.epoch) == (received.offset, received.epoch))
            },
        };
        *published.metrics().voted_for.lock() = restored.vote.voted_for;
        let origin = match published.subscribe_leader().borrow().is_active_leader {
            true => Origin::Founded,
            false if recovery::is_recovered(&restored, membership.member_id) => Origin::Recovered,
            false => Origin::Started,
        };
        let engine = Engine::new(engine_options, restored, env.random.next_u64());
        let fingerprints = Fingerprints::new(Arc::clone(&env.tasks), Arc::clone(published));
        // ReadIndex request IDs start at a random value, because responses to requests from before a restart may still
        // arrive.
        let last_read = env.random.next_u64();
        Driver {
            cx,
            membership,
            engine,
            log: Some(log),
            flush_job: None,
            flush_started: (0, 0),
            overtaken_at: None,
            writes: VecDeque::new(),
            paused_until: 0,
            tick: 0,
            pending_proposals: VecDeque::new(),
            committed: VecDeque::new(),
            reads: BTreeMap::new(),
            last_read,
            confirmed_reads: Vec::new(),
            pending_cleanup: None,
            retry_cleanup: None,
            encoding: None,
            fingerprints,
            campaign: Campaign::new(origin),
        }
    }

    pub async fn run(mut self, mut inbox: mpsc::Receiver<LogCommand>) {
        let mut ticks = interval(Duration::from_millis(TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        if self.is_sole_member() {
            self.engine.campaign();
        }
        let done = 'running: loop {
            self.process_effects();
            let command = tokio::select! {
                biased;
                flushed = join_job(&mut self.flush_job), if self.flush_job.is_some() => {
                    self.on_flush_complete(flushed);
                    continue;
                }
                // The only member of a quorum needs no heartbeat or election timer, so Raft ticks run only while a
                // ReadIndex request or a log write may need a retry.
                _ = ticks.tick(), if !self.is_sole_member() || self.has_pending_retry() => {
                    self.on_tick();
                    continue;
                }
                written = join_job(&mut self.cx.snapshot), if self.cx.snapshot.is_some() => {
                    self.finish_snapshot(written);
                    continue;
                }
                encoded = join_job(&mut self.encoding), if self.encoding.is_some() => {
                    encoded.iter().for_each(|snapshot| self.engine.offer_snapshot(snapshot));
                    continue;
                }
                command = inbox.recv() => command,
                () = self.cx.published.member_waits.notified() => continue,
            };
            let Some(command) = command else { break None };
            let queued = std::iter::from_fn(|| inbox.try_recv().ok()).take(MAX_COMMANDS_PER_ROUND);
            for command in std::iter::once(command).chain(queued) {
                match command {
                    LogCommand::Close(done) => break 'running Some(done),
                    command => self.handle_command(command),
                }
            }
        };
        inbox.close();
        self.close().await;
        if let Some(done) = done {
            // A send error is ignored because the caller may have stopped waiting.
            let _ = done.send(());
        }
    }

    fn is_sole_member(&self) -> bool {
        self.cx.published.image().quorum().all(|member| member.member_id == self.membership.member_id)
    }

    /// Returns whether a ReadIndex request or a log write may need to be retried on a later Raft tick.
    fn has_pending_retry(&self) -> bool {
        !self.reads.is_empty() || (self.flush_job.is_none() && !self.writes.is_empty())
    }

    fn handle_command(&mut self, command: LogCommand) {
        match command {
            LogCommand::Propose { proposal, reply } => self.propose(proposal, reply),
            // The log has failed, so the command is dropped. The closed reply channel tells the caller that this node
            // has no usable leader.
            _ if self.cx.published.has_failed() => {}
            LogCommand::Receive(message) => self.receive(&message),
            LogCommand::SnapshotSent { to, is_sent } => self.engine.on_snapshot_sent(to, is_sent),
            LogCommand::Read(reply) => {
                self.last_read = self.last_read.wrapping_add(1);
                self.reads.insert(self.last_read, PendingRead { reply, requested_tick: self.tick });
                self.engine.read(self.last_read);
            }
            LogCommand::Transfer { to, reply } => {
                let _ = reply.send(self.transfer(to));
            }
            LogCommand::Fail(reason) => self.fail(&reason),
            LogCommand::Close(done) => drop(done),
        }
    }

    fn receive(&mut self, message: &[u8]) {
        self.cx.published.metrics().received.record(message);
        match self.engine.receive(message) {
            Ok(()) => {}
            Err(MessageError::LostAcknowledgedEntries { log_end }) => {
                self.cx.published.set_lost_log_end(log_end);
                self.fail(&MessageError::LostAcknowledgedEntries { log_end }.to_string());
            }
            Err(error) => tracing::warn!(%error, "ignoring an invalid Raft message"),
        }
    }

    fn propose(&mut self, proposal: Proposal, reply: Reply) {
        if self.cx.published.has_failed() {
            let reason = "see this node's earlier log messages for the cause".to_owned();
            return drop(reply.send(Err(ProposeError::Failed { reason }.into())));
        }
        let values: Vec<_> = proposal.entries.iter().map(|records| batch::encode_entry(records)).collect();
        let limit = self.cx.options.max_batch_bytes as usize / 2;
        if let Some(large) = values.iter().find(|value| value.len() > limit) {
            return drop(reply.send(Err(ProposeError::TooLarge { bytes: large.len() }.into())));
        }
        let epoch = proposal.epoch;
        let offset = proposal.base_offset();
        let has_only_offsets =
            proposal.entries.iter().flatten().all(|record| matches!(record, Record::OffsetCommit(_)));
        let proposed = match has_only_offsets {
            true => self.engine.propose_deferrable(epoch, offset, &values),
            false => self.engine.propose(epoch, offset, &values),
        };
        match proposed {
            Ok(()) => self.pending_proposals.push_back(PendingProposal { proposal, reply }),
            Err(rejection) => {
                let error = match rejection {
                    ProposalRejected::NotLeader(epoch) => ProposeError::NotController { epoch },
                    ProposalRejected::Stale(log_end_offset) => ProposeError::Stale { offset, log_end_offset },
                    ProposalRejected::ChangeInProgress => ProposeError::Busy,
                };
                let _ = reply.send(Err(error.into()));
            }
        }
    }

    fn transfer(&mut self, to: BrokerId) -> Result<(), TransferError> {
        if !self.engine.leadership().is_active_leader {
            return Err(TransferError::NotLeader);
        }
        let image = self.cx.published.image();
        let voter = image.voters().find(|voter| voter.node_id() == to);
        self.engine.transfer(voter.ok_or(TransferError::NotAVoter(to))?.member_id);
        Ok(())
    }

    fn on_tick(&mut self) {
        if self.cx.published.has_failed() {
            return;
        }
        self.tick += 1;
        self.engine.tick();
        self.resign_if_stalled();
        let image = self.cx.published.image();
        let is_connection_refused = |id| {
            self.membership.find(&image, id).is_some_and(|member| self.membership.peers.is_connection_refused(member))
        };
        let to_member_progress = |Progress { member, log_end, silent_ticks }| MemberProgress {
            member_id: member,
            log_end,
            silent_ms: silent_ticks * TICK_MS,
            is_down: silent_ticks * TICK_MS >= MISSED_HEARTBEATS_UNTIL_DOWN * self.cx.options.heartbeat_ms
                && is_connection_refused(member),
            caught_up_ms: -1,
        };
        self.cx
            .published
            .set_progress(self.cx.env.clock.wall_ms(), self.engine.progress().into_iter().map(to_member_progress));
        self.fingerprints.tick(self.tick);
        // Drops the ReadIndex requests whose callers have stopped waiting. They would otherwise accumulate while the
        // metadata image is not advancing.
        self.reads.retain(|_, read| !read.reply.is_closed());
        self.confirmed_reads.retain(|(_, reply)| !reply.is_closed());
        let overdue: Vec<_> = self
            .reads
            .iter()
            .filter(|(_, read)| read.requested_tick + READ_RETRY_TICKS <= self.tick)
            .map(|(id, _)| *id)
            .collect();
        for id in overdue {
            if self.engine.leadership().leader.is_none()
                && let Some(read) = self.reads.remove(&id)
            {
                let _ = read.reply.send(Err(BarrierError::NoController));
            } else if let Some(read) = self.reads.get_mut(&id) {
                read.requested_tick = self.tick;
                self.engine.read(id);
            }
        }
    }

    /// Transfers leadership if this node's flush takes several times as long as a majority of the voters needed for the
    /// same entries. If all disks are slow, the others are not far ahead, and leadership stays here. It also stays
    /// while the disk is saturated.
    fn resign_if_stalled(&mut self) {
        let Some(voter) = self.flush_job.as_ref().and_then(|_| self.engine.voter_ahead()) else { return };
        let overtaken_at = *self.overtaken_at.get_or_insert(self.tick);
        let is_late = self.tick - overtaken_at >= MAX_FLUSH_LAG_TICKS.max(3 * (overtaken_at - self.flush_started.1));
        if is_late && !self.cx.published.metrics().is_disk_saturated.load(Ordering::Relaxed) {
            tracing::warn!(
                elapsed_ms = (self.tick - self.flush_started.1) * TICK_MS,
                "a write to the metadata log has not finished, although the other voters have finished it; this \
                 node resigns as the controller. Check the storage device"
            );
            self.engine.transfer(voter);
            // If the transfer fails, it is retried after the same time.
            (self.flush_started.1, self.overtaken_at) = (self.tick, None);
        }
    }

    /// Processes the Raft engine's pending output (messages, writes and commits), and starts any flush or snapshot that
    /// is due.
    fn process_effects(&mut self) {
        if self.cx.published.has_failed() {
            return;
        }
        let waiting = std::mem::take(&mut *self.cx.published.waiting_members.lock());
        waiting.into_iter().for_each(|member| self.engine.expedite(member));
        let effects = self.engine.effects();
        self.send(effects.messages);
        let is_leader = self.engine.leadership().leader == Some(self.membership.member_id);
        effects.writes.iter().for_each(|write| self.cx.published.metrics().record_write(write, is_leader));
        self.writes.extend(effects.writes);
        self.committed.extend(effects.committed);
        for (id, offset) in effects.reads {
            self.confirmed_reads.extend(self.reads.remove(&id).map(|read| (offset, read.reply)));
        }
        for cause in effects.elections {
            let node = |id| self.membership.find(&self.cx.published.image(), id).map(|member| member.node_id());
            elections::report(cause, &self.cx.published.metrics().elections, node);
            self.campaign.observe(cause);
        }
        let leadership = self.engine.leadership();
        if !leadership.is_active_leader
            || self.pending_proposals.front().is_some_and(|first| first.proposal.epoch != leadership.epoch)
        {
            self.abandon_proposals();
        }
        self.publish();
        self.complete_reads();
        if leadership.is_active_leader {
            let is_refused = |member: &QuorumMember| self.membership.peers.is_connection_refused(member);
            if let Some(reason) = self.campaign.win(&self.cx.published.image(), is_refused) {
                *self.cx.published.election_reason.lock() = reason;
            }
        } else if leadership.leader.is_some() && !is_leader {
            self.campaign.concede();
        }
        self.publish_leader(leadership.leader, leadership.epoch, leadership.is_active_leader);
        self.start_flush();
        self.cx.maybe_start_snapshot();
        self.maybe_encode_snapshot();
    }

    /// Fails the pending proposals. Their outcome is unknown, because the next leader may still commit their entries.
    fn abandon_proposals(&mut self) {
        for PendingProposal { reply, .. } in self.pending_proposals.drain(..) {
            let _ = reply.send(Err(ProposeError::OutcomeUnknown.into()));
        }
    }

    fn send(&self, messages: Vec<OutgoingMessage>) {
        if messages.is_empty() {
            return;
        }
        let image = self.cx.published.image();
        for message in messages {
            self.cx.published.metrics().sent.record(&message.bytes);
            self.membership.peers.send(self.membership.find(&image, message.to), message);
        }
    }

    /// Applies committed log entries and publishes the resulting metadata image. For entries that this node proposed
    /// together, it publishes their precomputed image once all of them are committed.
    fn publish(&mut self) {
        let mut image = self.cx.published.image();
        let previous_offset = image.offset();
        let now_ms = self.cx.env.clock.wall_ms();
        while let Some(next) = self.committed.front().map(|entry| entry.offset) {
            match self.pending_proposals.front() {
                Some(first) if first.proposal.base_offset() <= next => {
                    let last = first.proposal.image.offset();
                    if self.committed.back().is_some_and(|entry| entry.offset < last) {
                        break;
                    }
                    self.committed.drain(..(last - next + 1) as usize);
                    let Some(PendingProposal { proposal, reply }) = self.pending_proposals.pop_front() else { break };
                    self.fingerprints.on_proposal_committed(&image, &proposal);
                    self.cx.published.add_events(timeline::proposal_events(&image, now_ms, &proposal.entries));
                    image = proposal.image;
                    self.cx.published.publish(Arc::clone(&image));
                    let _ = reply.send(Ok(()));
                }
                _ => {
                    let Some(entry) = self.committed.pop_front() else { break };
                    let records = match disk::decode_entry(&entry.value) {
                        Ok(records) => records,
                        Err(error) => {
                            return self.fail(&format!(
                                "cannot decode the committed entry at offset {}: {error}",
                                entry.offset
                            ));
                        }
                    };
                    self.cx.published.add_events(timeline::events(&image, entry.offset, now_ms, &records));
                    Arc::make_mut(&mut image).apply(entry.offset, entry.epoch, &records);
                    self.fingerprints.on_entry_applied(&image);
                }
            }
        }
        self.cx.since_snapshot.entries += (image.offset() - previous_offset).max(0) as u64;
        if !Arc::ptr_eq(&image, &self.cx.published.image()) {
            self.cx.published.publish(image);
        }
    }

    /// Completes the read barriers whose offset the metadata image has reached.
    fn complete_reads(&mut self) {
        let offset = self.cx.published.image().offset();
        for (at, reply) in self.confirmed_reads.extract_if(.., |(at, _)| *at <= offset) {
            let _ = reply.send(Ok(at));
        }
    }

    fn publish_leader(&self, leader: Option<MemberId>, epoch: LeaderEpoch, is_active_leader: bool) {
        let image = self.cx.published.image();
        let controller = leader.and_then(|id| self.membership.find(&image, id)).map(|member| member.node_id());
        // This node is reported as the active leader only after it has applied all committed entries, so that its
        // controller starts with complete metadata. The check ignores entries from this node's own pending proposals.
        // Those are applied only when their whole proposal has committed.
        let first_proposed = self.pending_proposals.front().map(|first| first.proposal.base_offset());
        let is_caught_up =
            self.committed.front().is_none_or(|entry| first_proposed.is_some_and(|first| first <= entry.offset));
        let current = LeaderInfo { controller, epoch, is_active_leader: is_active_leader && is_caught_up };
        let previous = self.cx.published.set_leader(current);
        if previous.controller != controller {
            match controller {
                Some(node) => tracing::info!(%node, %epoch, "the metadata quorum has a leader"),
                None => tracing::info!(%epoch, "the metadata quorum has no known leader"),
            }
        }
    }

    /// Starts writing and flushing all queued Raft writes on a background thread, unless a flush is already running or
    /// writes are paused for lack of disk space or file descriptors.
    fn start_flush(&mut self) {
        if (self.writes.is_empty() && self.pending_cleanup.is_none()) || self.paused_until > self.tick {
            return;
        }
        let Some(mut log) = self.log.take() else { return };
        let writes = Vec::from(std::mem::take(&mut self.writes));
        let location = self.cx.location.clone();
        let now_ms = self.cx.env.clock.wall_ms();
        let pending_cleanup = self.pending_cleanup.take().or(self.retry_cleanup.take());
        let published = Arc::clone(&self.cx.published);
        let state_file = self.cx.state_file.clone();
        self.flush_job = Some(Box::pin(blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || {
            // Deleting old segments first frees disk space for the writes.
            let mut failed_cleanup = None;
            if let Some(id) = pending_cleanup
                && let Err(error) = snapshots::delete_covered_log(&location, &mut log, id, now_ms)
            {
                tracing::warn!(%error,
                    "cannot delete the metadata log segments or older snapshots that the latest snapshot covers; \
                     retrying with the next write");
                failed_cleanup = Some(id);
            }
            let result = disk::store(&location, &state_file, &mut log, &writes, now_ms);
            if let Err(StoreError::OutOfResources { is_full: true }) = result {
                published.record_disk_full(&location);
            }
            FlushResult { log, writes, result, failed_cleanup }
        })));
        let started_ms = self.cx.published.metrics().flushes.start(self.cx.env.clock.monotonic_ms());
        (self.flush_started, self.overtaken_at) = ((started_ms, self.tick), None);
    }

    fn on_flush_complete(&mut self, flushed: Option<FlushResult>) {
        self.cx.published.metrics().flushes.finish(self.flush_started.0, self.cx.env.clock.monotonic_ms());
        let Some(FlushResult { log, writes, result, failed_cleanup }) = flushed else {
            return self.fail("the flush thread was shut down");
        };
        self.log = Some(log);
        // If deleting the segments that a snapshot covers failed, it is retried with the next write.
        self.retry_cleanup = failed_cleanup;
        match result {
            Ok(()) => {
                for write in writes {
                    if let Some(snapshot) = &write.snapshot {
                        match snapshot::decode(&snapshot.bytes) {
                            Ok(image) => self.cx.published.publish(Arc::new(image)),
                            Err(error) => {
                                return self
                                    .fail(&format!("cannot decode the snapshot received from the leader: {error}"));
                            }
                        }
                    }
                    self.cx.since_snapshot.bytes +=
                        write.entries.iter().map(|entry| entry.value.len() as u64).sum::<u64>();
                    self.engine.on_write_durable(&write);
                    self.send(write.send_after_flush);
                }
            }
            Err(StoreError::OutOfResources { is_full }) => {
                // Leadership moves to a voter chosen by its Raft replication progress. The metadata image is not
                // consulted, because it cannot advance on a full disk and may be outdated.
                if let Some(voter) = self.engine.voter_ahead().filter(|_| is_full) {
                    self.engine.transfer(voter);
                }
                self.paused_until = self.tick + WRITE_RETRY_TICKS;
                writes.into_iter().rev().for_each(|write| self.writes.push_front(write));
            }
            Err(StoreError::Failed(reason)) => self.fail(&reason),
        }
    }

    /// Marks the log as failed. This node stops participating in the quorum because its copy of the log can no longer
    /// be trusted.
    fn fail(&mut self, reason: &str) {
        tracing::error!(dir = %self.cx.location.dir.display(), %reason, "the metadata log has failed; this node has stopped participating in the metadata quorum");
        self.cx.published.fail();
        self.abandon_proposals();
        self.reads.clear();
        self.confirmed_reads.clear();
    }

    fn finish_snapshot(&mut self, written: Option<std::io::Result<SnapshotId>>) {
        match written {
            Some(Ok(id)) => self.pending_cleanup = Some(id),
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot write a metadata snapshot; keeping the log and retrying at the next snapshot threshold")
            }
            None => {}
        }
    }

    fn maybe_encode_snapshot(&mut self) {
        if !self.engine.needs_snapshot() || self.encoding.is_some() {
            return;
        }
        let image = self.cx.published.image();
        self.encoding = Some(Box::pin(blocking(&*self.cx.env.tasks, move || {
            let members = disk::members(&image);
            let bytes = snapshot::encode(&image).into();
            Snapshot { offset: image.offset(), epoch: image.epoch(), members, bytes }
        })));
    }

    async fn close(mut self) {
        self.abandon_proposals();
        if self.flush_job.is_some() {
            let flushed = join_job(&mut self.flush_job).await;
            self.on_flush_complete(flushed);
        }
        let state_file = self.cx.state_file.clone();
        if let Some(log_end) = self.cx.published.lost_log_end() {
            let recorded = blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || state_file.record_loss(log_end));
            if let Some(Err(error)) = recorded.await {
                tracing::error!(%error, "cannot record in the quorum-state file that the metadata log lost entries");
            }
            // A snapshot that is still being written must not end up in the log that replaces this one.
            join_job(&mut self.cx.snapshot).await;
            return;
        }
        let Some(mut log) = self.log.take().filter(|_| !self.cx.published.has_failed()) else { return };
        // The commit offset saved to disk is that of the last applied metadata entry, because only applied entries are
        // certain to be flushed. The Raft engine's commit offset is not safe to save: it may cover unflushed entries,
        // for which the disk may still hold older, conflicting ones.
        let vote = Vote { commit_end: self.cx.published.image().offset() + 1, ..self.engine.vote() };
        // Persisting the commit offset lets the next start apply these entries before it has contact with a leader.
        let closed = blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || disk::close(&state_file, &mut log, vote));
        if let Some(Err(error)) = closed.await {
            tracing::error!(dir = %self.cx.location.dir.display(), %error, "cannot close the metadata log cleanly during shutdown; marking the log as failed");
            self.cx.published.fail();
        }
    }
}
