//! The Raft state machine of one quorum member, built on raft-rs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::{LeaderEpoch, Offset};
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, MessageType};
use raft::{Config, RawNode, ReadOnlyOption, SnapshotStatus, StateRole};

use crate::deferral::{Deferral, MAX_INFLIGHT_MESSAGES};
use crate::elections::{ElectionCause, ElectionTracker};
use crate::fault_injection::{self, Fault, is_injected};
use crate::message::{self, MessageError};
use crate::slow_votes::SlowVotes;
use crate::store::{self, Store};
use crate::types::{
    EngineOptions, LogEntry, MemberChange, MemberId, OutgoingMessage, RestoredState, Role, Snapshot, Vote, epoch,
    index, offset, term,
};
use crate::validation::{self, LostEntriesDetector};

/// State that the caller must flush to disk. Batches must be flushed completely and in order, and then reported with
/// [`Engine::on_write_durable`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    /// The sequence number of this batch of disk writes, which increases with each batch.
    pub number: u64,
    /// A snapshot that replaces the entire local log.
    pub snapshot: Option<Snapshot>,
    /// Consecutive entries to append. Existing entries at or after the first one's offset must be truncated first.
    pub entries: Vec<LogEntry>,
    /// The vote to persist, or `None` if the persisted vote does not need to be updated.
    pub vote: Option<Vote>,
    /// Raft messages that must not be sent until this batch of writes is flushed to disk.
    pub send_after_flush: Vec<OutgoingMessage>,
}

impl WriteBatch {
    /// Returns the offset from which this batch replaces or extends the log, or `None` if it leaves the log unchanged.
    /// A crash during the write can leave a log that ends anywhere from this offset on.
    pub fn first_changed_offset(&self) -> Option<Offset> {
        let after_snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.offset + 1);
        after_snapshot.or(self.entries.first().map(|entry| entry.offset))
    }
}

/// The I/O and other work that the Raft state machine hands to its caller, as returned by [`Engine::effects`].
#[derive(Debug, Default)]
pub struct Effects {
    /// Messages that can be sent immediately.
    pub messages: Vec<OutgoingMessage>,
    /// Batches of Raft state that the caller must write and flush to disk, in order.
    pub writes: VecDeque<WriteBatch>,
    /// Entries that are committed and also durable on this node. Each entry is returned once.
    pub committed: Vec<LogEntry>,
    /// Completed linearizable read requests ([`Engine::read`]) as (read ID, offset). A read can be served once the
    /// metadata log has been applied up to its offset.
    pub reads: Vec<(u64, Offset)>,
    /// The cause of each election that this node has triggered since the previous call to `Engine::effects`.
    pub elections: Vec<ElectionCause>,
}

/// This node's view of the current leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, or `None` if no leader is known.
    pub leader: Option<MemberId>,
    /// The current leader epoch, or -1 before the first election.
    pub epoch: LeaderEpoch,
    /// Whether this node is the Raft leader and has already been handed all committed log entries of earlier epochs to
    /// apply.
    pub is_active_leader: bool,
}

/// The leader's view of one member's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The member's ID.
    pub member: MemberId,
    /// The log end offset up to which the member is known to match the leader's log.
    pub log_end: Offset,
    /// Ticks since the last message from the member.
    pub silent_ticks: u64,
}

/// The reason that [`Engine::propose`] rejected a proposal. None of its entries were appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalRejected {
    /// This node is not the leader of the given epoch, has not yet applied the entries of earlier epochs, or is
    /// transferring leadership.
    #[error("this node is not accepting proposals as the leader of epoch {0}")]
    NotLeader(LeaderEpoch),
    /// The proposed entries do not start at the log end offset. Contains the actual log end offset.
    #[error("cannot append the new entries to the metadata log: their base offset is not the log end offset ({0})")]
    Stale(Offset),
    /// The proposal contains several membership changes, or contains one while another is pending.
    #[error("only one quorum membership change can be in progress at a time")]
    ChangeInProgress,
}

/// The number of log entries by which the commit offset on disk may lag behind the actual one. After a crash, the node
/// learns from the leader that the remaining entries are committed.
const MAX_PERSISTED_COMMIT_LAG: i64 = 1_000;

/// The Raft state machine of one quorum member. After giving it input, call [`Engine::effects`] to collect the
/// resulting work.
pub struct Engine {
    node: RawNode<Store>,
    options: EngineOptions,
    rng: Rng,
    /// The current randomized election timeout, in ticks.
    election_timeout: usize,
    /// The term and Raft role for which `election_timeout` was chosen.
    timeout_chosen_for: (u64, StateRole),
    /// The sequence number of the last batch of disk writes that was returned to the caller for flushing.
    last_issued_write: u64,
    last_durable_write: u64,
    /// The sequence number of the last disk write that contained a snapshot received from the leader. This node starts
    /// no election until that write is durable, because it has not finished installing the snapshot.
    last_snapshot_write: u64,
    /// The Raft hard state (epoch, vote and commit offset) that was last returned to the caller for flushing.
    last_issued_vote: Vote,
    /// Whether a membership change has been committed since the Raft hard state was last returned to the caller for
    /// flushing.
    membership_changed: bool,
    ticks: u64,
    /// The tick at which the last message from each member arrived.
    last_contact: BTreeMap<MemberId, u64>,
    /// The tick at which this node's term or Raft role last changed.
    role_since: u64,
    /// The last leader that this node followed.
    previous_leader: MemberId,
    election_tracker: ElectionTracker,
    lost_entries: LostEntriesDetector,
    deferral: Deferral,
    slow_votes: SlowVotes,
}

impl Engine {
    /// Creates an engine from the state on disk. `seed` seeds the RNG that chooses election timeouts.
    ///
    /// # Panics
    ///
    /// Panics if `options` is invalid or `restored` is inconsistent.
    pub fn new(options: EngineOptions, mut restored: RestoredState, seed: u64) -> Self {
        if is_injected(Fault::AppliedOffsetAheadOfImage) {
            restored.applied = restored.applied.max(restored.vote.commit_end - 1);
        }
        let config = Config {
            id: options.id,
            election_tick: options.election_ticks,
            heartbeat_tick: options.heartbeat_ticks,
            applied: index(restored.applied),
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: MAX_INFLIGHT_MESSAGES,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            max_committed_size_per_ready: 8 << 20,
            ..Config::default()
        };
        let last_issued_vote = restored.vote;
        let store = Store::new(restored, options.parse_change);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, store, &logger)
            .expect("the Raft configuration is valid and the in-memory store cannot fail");
        let mut engine = Engine {
            node,
            options,
            rng: Rng(seed),
            election_timeout: 0,
            timeout_chosen_for: (0, StateRole::Leader),
            last_issued_write: 0,
            last_durable_write: 0,
            last_snapshot_write: 0,
            last_issued_vote,
            membership_changed: false,
            ticks: 0,
            last_contact: BTreeMap::new(),
            role_since: 0,
            previous_leader: raft::INVALID_ID,
            election_tracker: ElectionTracker::default(),
            lost_entries: LostEntriesDetector::default(),
            deferral: Deferral::default(),
            slow_votes: SlowVotes::new(config.election_tick),
        };
        engine.after_step();
        engine
    }

    /// Advances the election and heartbeat timers by one tick. The timers are paused while a snapshot is being
    /// installed, and while an election waits for a slow disk.
    pub fn tick(&mut self) {
        self.ticks += 1;
        if !self.is_installing_snapshot() && !self.is_waiting_for_slow_vote() {
            self.node.tick();
            self.deferral.on_tick(&self.node.raft);
            self.after_step();
        }
    }

    fn is_waiting_for_slow_vote(&self) -> bool {
        self.slow_votes.is_flush_slow(self.ticks)
            || (self.node.raft.state == StateRole::Candidate && self.slow_votes.expects_votes(self.ticks))
    }

    fn is_installing_snapshot(&self) -> bool {
        self.last_durable_write < self.last_snapshot_write
    }

    /// Starts an election immediately if this node is a voter. A single-voter quorum uses this to avoid waiting for the
    /// election timeout.
    pub fn campaign(&mut self) {
        if !self.is_installing_snapshot() && self.node.raft.promotable() {
            // An error from raft-rs only means that no election was started, so it is ignored.
            let _ = self.node.campaign();
            self.after_step();
        }
    }

    /// Handles a message from another member. Stale or misaddressed messages and responses from removed members are
    /// ignored.
    ///
    /// # Errors
    ///
    /// Returns [`MessageError::Protobuf`] or [`MessageError::UnknownType`] if the message cannot be decoded,
    /// [`MessageError::Invalid`] if no correct member could have sent it, and [`MessageError::LostAcknowledgedEntries`]
    /// if it shows that this node has lost entries that it acknowledged.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<(), MessageError> {
        let mut message = message::decode(bytes, self.options.parse_change)?;
        if self.node.raft.prs().get(message.from).is_some() {
            self.last_contact.insert(message.from, self.ticks);
        }
        fault_injection::tamper_with_message(&mut message, self.node.raft.term, self.node.store());
        if message.to == self.options.id && !self.should_drop(&message) {
            let raft = &self.node.raft;
            validation::check(&message, raft, &self.options)?;
            if self.lost_entries.check(&message, raft, self.ticks)? && validation::is_expected(&message, raft) {
                let is_grant = message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject;
                if is_grant && message.term == raft.term {
                    self.slow_votes.on_vote_granted(self.ticks);
                }
                if message.get_msg_type() == MessageType::MsgReadIndex {
                    self.expedite(message.from);
                }
                let _ = self.node.step(message);
                self.after_step();
            }
        }
        Ok(())
    }

    /// Returns whether to drop a message because this node has a backlog of unflushed writes. The leader sends dropped
    /// entries and snapshots again.
    fn should_drop(&self, message: &eraftpb::Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow | MessageType::MsgSnapshot => self.is_installing_snapshot(),
            // The response would be sent together with the vote, and would depose the leader that the vote elects.
            MessageType::MsgRequestPreVote => self.slow_votes.is_flush_slow(self.ticks),
            // If the disk is full, writes can stay unflushed for a long time while the leader keeps sending entries.
            // Dropping the entries bounds memory use.
            MessageType::MsgAppend if !message.entries.is_empty() => {
                self.last_durable_write < self.last_issued_write
                    && self.node.store().bytes() > 2 * self.options.retained_bytes
            }
            _ => false,
        }
    }

    /// Appends `values` as consecutive entries starting at `base_offset`, provided that this node is the leader of
    /// `epoch`. Either all values are appended or none are.
    ///
    /// # Errors
    ///
    /// Returns [`ProposalRejected`] if this node is not the active leader of `epoch`, if `base_offset` is not the log
    /// end offset, or if more than one membership change would be in progress.
    pub fn propose(
        &mut self,
        epoch: LeaderEpoch,
        base_offset: Offset,
        values: &[Bytes],
    ) -> Result<(), ProposalRejected> {
        self.append(epoch, base_offset, values, false)
    }

    /// Appends entries like [`Engine::propose`], but may defer sending them to an observer until the next heartbeat,
    /// the next other entry, or a call to [`Engine::expedite`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Engine::propose`].
    pub fn propose_deferrable(
        &mut self,
        epoch: LeaderEpoch,
        base_offset: Offset,
        values: &[Bytes],
    ) -> Result<(), ProposalRejected> {
        self.append(epoch, base_offset, values, true)
    }

    /// Sends `member` its deferred entries, and defers none for the next few heartbeats. Has no effect unless this node
    /// is the leader and `member` is an observer. A ReadIndex request expedites its sender automatically.
    pub fn expedite(&mut self, member: MemberId) {
        self.deferral.expedite(&self.node.raft, member);
    }

    fn append(
        &mut self,
        epoch: LeaderEpoch,
        base_offset: Offset,
        values: &[Bytes],
        is_deferrable: bool,
    ) -> Result<(), ProposalRejected> {
        if is_injected(Fault::ConcurrentMembershipChanges) {
            self.node.raft.pending_conf_index = 0;
        }
        let raft = &self.node.raft;
        // A leader that is transferring leadership rejects proposals so that the caller can retry them on its
        // successor.
        if !self.leadership().is_active_leader || raft.term != term(epoch) || raft.lead_transferee.is_some() {
            return Err(ProposalRejected::NotLeader(epoch));
        }
        let log_end = offset(raft.raft_log.last_index()) + 1;
        if base_offset != log_end {
            return Err(ProposalRejected::Stale(log_end));
        }
        let changes = values.iter().filter(|value| (self.options.parse_change)(value).is_some()).count();
        if changes > 1 || (changes == 1 && raft.has_pending_conf()) {
            return Err(ProposalRejected::ChangeInProgress);
        }
        self.deferral.on_append(raft.term, raft.raft_log.last_index(), is_deferrable && changes == 0);
        const PROPOSAL_ACCEPTED: &str = "raft-rs must accept the proposal, because this node is the leader, no leadership transfer is in \
             progress and no size limit is set";
        if changes == 0 {
            // A single proposal message lets raft-rs replicate the entries together.
            let entries = values.iter().map(|value| Entry { data: value.clone(), ..Entry::default() });
            let mut message = eraftpb::Message { from: self.options.id, ..eraftpb::Message::default() };
            message.set_msg_type(MessageType::MsgPropose);
            message.entries = entries.collect::<Vec<_>>().into();
            self.node.step(message).expect(PROPOSAL_ACCEPTED);
        }
        for value in values.iter().filter(|_| changes > 0) {
            let proposed = match (self.options.parse_change)(value) {
                Some(change) => self.node.propose_conf_change(value.to_vec(), conf_change(change)),
                None => self.node.propose(Vec::new(), value.to_vec()),
            };
            proposed.expect(PROPOSAL_ACCEPTED);
        }
        self.after_step();
        Ok(())
    }

    /// Requests the offset at which a read is linearizable (Raft ReadIndex). The result is returned in
    /// [`Effects::reads`].
    ///
    /// The request can be lost, for example if no leader is known, so the caller must retry it. `id` must be unique
    /// among this member's reads, even across restarts.
    pub fn read(&mut self, id: u64) {
        // The leader tells the ReadIndex requests of all members apart only by their context bytes, so the context
        // includes the member ID.
        self.node.read_index([self.options.id.to_be_bytes(), id.to_be_bytes()].concat());
        self.after_step();
    }

    /// Starts transferring leadership to the voter `to`. Intended to be called on the leader.
    pub fn transfer(&mut self, to: MemberId) {
        self.node.transfer_leader(to);
        self.after_step();
    }

    /// Returns the voter with the longest log, if this node is the leader and a majority of voters are responsive and
    /// have flushed more entries than it has. Returns `None` while a leadership transfer is in progress.
    ///
    /// A leader that cannot write to its disk transfers leadership to that voter. Its followers still receive
    /// heartbeats, so they would never elect a replacement themselves.
    pub fn voter_ahead(&self) -> Option<MemberId> {
        let progress = self.progress();
        let own = progress.iter().find(|peer| peer.member == self.options.id)?;
        let members = self.node.raft.prs();
        let is_ahead = |peer: &&Progress| {
            let is_responsive = peer.silent_ticks < self.options.election_ticks as u64;
            is_responsive && peer.log_end > own.log_end && members.conf().voters().contains(peer.member)
        };
        let ahead = progress.iter().filter(is_ahead);
        let can_transfer = self.node.raft.lead_transferee.is_none()
            && members.has_quorum(&ahead.clone().map(|peer| peer.member).collect());
        ahead.min_by_key(|peer| Reverse(peer.log_end)).filter(|_| can_transfer).map(|peer| peer.member)
    }

    /// Notifies the Raft state machine that `write` and all earlier batches of writes have been flushed to disk.
    pub fn on_write_durable(&mut self, write: &WriteBatch) {
        self.last_durable_write =
            if is_injected(Fault::WritesOutOfOrder) { self.last_issued_write } else { write.number };
        self.node.on_persist_ready(self.last_durable_write);
        self.slow_votes.on_write_durable(self.last_durable_write, self.ticks);
        if let Some(snapshot) = &write.snapshot {
            self.node.advance_apply_to(index(snapshot.offset));
        }
        self.after_step();
    }

    /// Returns whether a follower needs entries that are no longer retained, in which case the caller should call
    /// [`Engine::offer_snapshot`].
    pub fn needs_snapshot(&self) -> bool {
        self.node.store().needs_snapshot()
    }

    /// Supplies the snapshot for followers whose next entry is no longer retained. It must contain committed state
    /// only.
    pub fn offer_snapshot(&mut self, snapshot: &Snapshot) {
        self.node.mut_store().offer_snapshot(snapshot);
    }

    /// Notifies the Raft state machine whether sending a snapshot to the member `to` succeeded.
    pub fn on_snapshot_sent(&mut self, to: MemberId, is_sent: bool) {
        self.node.report_snapshot(to, if is_sent { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
        self.after_step();
    }

    /// Returns the current epoch, vote and commit offset. These can be newer than the values persisted through
    /// [`WriteBatch`]es.
    pub fn vote(&self) -> Vote {
        store::vote_of(&self.node.raft.hard_state())
    }

    /// Returns this node's view of the current leader and epoch.
    pub fn leadership(&self) -> Leadership {
        let raft = &self.node.raft;
        Leadership {
            leader: Some(raft.leader_id).filter(|id| *id != raft::INVALID_ID),
            epoch: epoch(raft.term),
            is_active_leader: raft.state == StateRole::Leader && raft.apply_to_current_term(),
        }
    }

    /// Returns each member's replication progress, ordered by member ID. Returns an empty list if this node is not the
    /// leader.
    pub fn progress(&self) -> Vec<Progress> {
        if self.node.raft.state != StateRole::Leader {
            return Vec::new();
        }
        let to_progress = |(member, raft_progress): (&MemberId, &raft::Progress)| {
            // Followers talk only to the leader, so a new leader has not heard from most members. It measures their
            // silence from when it won the election. For the previous leader it adds one election timeout, so that a
            // failed leader is fenced sooner. It adds no more than that, because the node may be reachable again.
            let extra_ticks = if *member == self.previous_leader { self.options.election_ticks as u64 } else { 0 };
            let measured_since = self.role_since.saturating_sub(extra_ticks);
            let last_contact = self.last_contact.get(member).copied().unwrap_or(0).max(measured_since);
            let is_self = *member == self.options.id;
            let silent_ticks = if is_self { 0 } else { self.ticks - last_contact };
            Progress { member: *member, log_end: Offset(raft_progress.matched as i64), silent_ticks }
        };
        let mut progress: Vec<_> = self.node.raft.prs().iter().map(to_progress).collect();
        progress.sort_unstable_by_key(|progress| progress.member);
        progress
    }

    /// Updates derived state after each Raft step. This includes choosing the election timeout from the seeded RNG, so
    /// that a run can be replayed from its seed.
    fn after_step(&mut self) {
        self.election_tracker.observe(&self.node.raft);
        let raft = &mut self.node.raft;
        if ![raft::INVALID_ID, self.options.id].contains(&raft.leader_id) {
            self.previous_leader = raft.leader_id;
        }
        if raft.leader_id != raft::INVALID_ID {
            self.slow_votes = SlowVotes::new(self.options.election_ticks);
        }
        if self.timeout_chosen_for != (raft.term, raft.state) || self.election_timeout == 0 {
            self.role_since = self.ticks;
            self.timeout_chosen_for = (raft.term, raft.state);
            let ticks = self.options.election_ticks;
            self.election_timeout = ticks + self.rng.below(ticks as u64) as usize;
        }
        raft.set_randomized_election_timeout(self.election_timeout);
        // raft-rs can resend entries that a follower has already acknowledged (raft-rs#555). This prevents that until
        // the fix is released.
        for (_, progress) in raft.mut_prs().iter_mut() {
            progress.next_idx = progress.next_idx.max(progress.matched + 1);
        }
    }

    /// Returns the messages, writes, committed entries and read results produced since the previous call.
    pub fn effects(&mut self) -> Effects {
        let mut effects = Effects::default();
        self.deferral.update(&mut self.node.raft);
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            effects.messages.extend(ready.take_messages().into_iter().map(message::encode));
            let mut persisted = ready.take_persisted_messages();
            let can_send_now = |message: &mut eraftpb::Message| {
                !requires_flush(message) || fault_injection::is_sent_before_flush(message)
            };
            effects.messages.extend(persisted.extract_if(.., can_send_now).map(message::encode));
            let send_after_flush: Vec<_> = persisted.into_iter().map(message::encode).collect();
            let committed = ready.take_committed_entries();
            for read in ready.take_read_states() {
                if let Some(id) = read.request_ctx.last_chunk() {
                    let index = if is_injected(Fault::ReadBeforeApplied) { 0 } else { read.index };
                    effects.reads.push((u64::from_be_bytes(*id), offset(index)));
                }
            }
            let snapshot = (!ready.snapshot().is_empty()).then(|| store::snapshot_of(ready.snapshot()));
            let entries: Vec<_> = ready.entries().iter().map(store::log_entry).collect();
            let hard_state = self.node.raft.hard_state();
            self.membership_changed |=
                committed.iter().any(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2);
            let must_write = ready.must_sync() || self.membership_changed;
            let vote = must_write.then(|| self.vote_to_write()).flatten().map(fault_injection::tamper_with_vote);
            let write = WriteBatch { number: ready.number(), snapshot, entries, vote, send_after_flush };
            self.node.mut_store().apply_ready(&ready, hard_state);
            self.node.advance_append_async(ready);
            if write.snapshot.is_some() {
                self.last_snapshot_write = write.number;
            }
            if write.vote.is_some() {
                self.slow_votes.on_vote_issued(write.number, self.ticks);
            }
            self.issue_write(write, &mut effects);
            self.apply(&committed);
            effects.committed.extend(committed.iter().map(store::log_entry));
        }
        self.after_step();
        effects.elections = self.election_tracker.take_causes();
        effects
    }

    /// Returns the Raft hard state (epoch, vote and commit offset) to persist, or `None` if the persisted state is
    /// still sufficient.
    ///
    /// Persisting it costs an extra fsync. If only the commit offset has changed, it is skipped until the persisted
    /// offset lags by `MAX_PERSISTED_COMMIT_LAG` entries. It is always persisted after a membership change, because a
    /// restarted node finds its peers through the committed membership.
    fn vote_to_write(&mut self) -> Option<Vote> {
        let last = self.last_issued_vote;
        let vote = self.vote();
        let is_new = (vote.epoch, vote.voted_for) != (last.epoch, last.voted_for);
        let is_commit_lagging = vote.commit_end >= last.commit_end + MAX_PERSISTED_COMMIT_LAG;
        if !is_new && !is_commit_lagging && !self.membership_changed {
            return None;
        }
        (self.last_issued_vote, self.membership_changed) = (vote, false);
        Some(vote)
    }

    /// Adds the batch of disk writes `write` to `effects` for the caller to flush. An empty batch is instead marked as
    /// durable immediately, unless earlier batches are still pending, because batches must complete in order.
    fn issue_write(&mut self, write: WriteBatch, effects: &mut Effects) {
        let has_log = !write.entries.is_empty() || write.snapshot.is_some();
        let has_content = has_log || write.vote.is_some() || !write.send_after_flush.is_empty();
        if has_content || self.last_durable_write < self.last_issued_write {
            self.last_issued_write = write.number;
            effects.writes.push_back(write);
        } else {
            self.node.on_persist_ready(write.number);
        }
    }

    fn apply(&mut self, committed: &[raft::eraftpb::Entry]) {
        let Some(last) = committed.last() else { return };
        for entry in committed.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2) {
            let Some(change) = (self.options.parse_change)(&entry.context) else { continue };
            // Every member skips a change that would leave no voter, which only a faulty leader proposes.
            if let Ok(members) = self.node.apply_conf_change(&conf_change(change)) {
                self.node.mut_store().set_members(members);
            }
        }
        self.node.advance_apply_to(last.index);
        let raft = &self.node.raft;
        let members = raft.prs().iter().filter(|_| raft.state == StateRole::Leader);
        let replicated = members.map(|(_, progress)| progress.matched).min().unwrap_or(last.index);
        self.node.mut_store().trim(last.index, replicated, self.options.retained_bytes);
    }
}

/// Returns whether a Raft message depends on the sender's durable state and must therefore wait for the flush.
///
/// Heartbeat responses are sent without waiting. A slow disk must not delay them, because a leader resigns if a
/// majority stops responding.
fn requires_flush(message: &eraftpb::Message) -> bool {
    let kind = message.get_msg_type();
    !matches!(kind, MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}

fn conf_change(change: MemberChange) -> ConfChangeV2 {
    let mut single = ConfChangeSingle { node_id: change.member, ..ConfChangeSingle::default() };
    single.set_change_type(match change.role {
        None => ConfChangeType::RemoveNode,
        Some(Role::Observer) => ConfChangeType::AddLearnerNode,
        Some(Role::Voter) => ConfChangeType::AddNode,
    });
    ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() }
}
