//! One member of the quorum.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use chronik_protocol::dice::Dice;
use chronik_protocol::types::{LeaderEpoch, Offset};
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, MessageType};
use raft::{Config, RawNode, ReadOnlyOption, SnapshotStatus, StateRole};

use crate::elections::{Cause, Watch};
use crate::message::{self, MessageError};
use crate::planted::{self, Fault, planted};
use crate::store::{self, Store};

/// A member of the quorum: one past the offset of the entry that admitted it, and so never used twice.
pub type MemberId = u64;

/// What a member of the quorum does. A learner has the log and no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Learner,
    Voter,
}

/// What an entry changes of the quorum once it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberChange {
    pub member: MemberId,
    /// `None`: it is no member any more.
    pub role: Option<Role>,
}

/// An entry of the log at its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    /// Empty in the entry with which a leader begins its epoch.
    pub value: Bytes,
}

/// What has to survive a crash beside the log. Durable before it is acted upon, or two leaders may share an epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// The newest epoch seen; -1 = none.
    pub epoch: LeaderEpoch,
    /// Who got this node's vote in it.
    pub member: Option<MemberId>,
    /// One past the last entry known to be committed. May be behind.
    pub commit_end: Offset,
}

/// The image up to an entry, in place of all that led to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Of the last entry in it.
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    pub members: Vec<(MemberId, Role)>,
    pub bytes: Bytes,
}

/// What a node begins with: what it finds on its disk.
#[derive(Clone, Debug)]
pub struct Restored {
    pub vote: Vote,
    /// The offset up to which the image has everything, and who the members are there. Not behind `log_start` - 1.
    pub applied: Offset,
    pub members: Vec<(MemberId, Role)>,
    /// Offset of the first entry given here, and the epoch of the one before it.
    pub log_start: Offset,
    pub epoch_before: LeaderEpoch,
    /// Up to the end of the log, committed or not.
    pub entries: Vec<LogEntry>,
}

/// How a node takes part. Times in ticks.
#[derive(Clone, Debug)]
pub struct Options {
    pub id: MemberId,
    /// A follower that has not heard of a leader for this long, or up to twice as long, stands for election.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    /// Bytes of entries that are kept for followers; who lacks more gets a snapshot. As many again may wait to be written.
    pub kept_bytes: usize,
    /// What an entry changes of the quorum.
    pub change_of: fn(&[u8]) -> Option<MemberChange>,
}

/// Bytes for another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub to: MemberId,
    pub bytes: Bytes,
    /// Whether it carries a snapshot: then its sender is told what became of it, by [`Engine::sent_snapshot`].
    pub is_snapshot: bool,
}

/// What is to be made durable, as a whole and in the order in which it is given; then [`Engine::written`] is told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    pub number: u64,
    /// Stands for all that is there.
    pub snapshot: Option<Snapshot>,
    /// They follow each other, and replace what is there from the first one on.
    pub entries: Vec<LogEntry>,
    pub vote: Option<Vote>,
    /// To be sent after it, and not before.
    pub then_send: Vec<Outgoing>,
}

/// What follows from what the engine was told.
#[derive(Debug, Default)]
pub struct Effects {
    pub messages: Vec<Outgoing>,
    pub writes: VecDeque<Write>,
    /// Entries that are committed, and durable here. Each comes once.
    pub committed: Vec<LogEntry>,
    /// Reads that may be served by an image of this offset.
    pub reads: Vec<(u64, Offset)>,
    /// Why elections have begun.
    pub elections: Vec<Cause>,
}

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<MemberId>,
    /// -1 before the first election.
    pub epoch: LeaderEpoch,
    /// Whether this node leads, and has been given all that was committed before it did.
    pub is_here: bool,
}

/// How far a member is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub member: MemberId,
    /// One past the last entry that it is known to have.
    pub log_end: Offset,
    /// For how long it has not answered.
    pub silent_ticks: u64,
}

/// Why entries were not appended. None of them was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("this node does not lead under epoch {0}")]
    NotLeader(LeaderEpoch),
    #[error("the log goes on at offset {0}")]
    Stale(Offset),
    #[error("another change of the quorum is on its way")]
    Busy,
}

/// Entries that may be committed before it is written down how far: after a crash they wait for a leader to say so.
const COMMIT_LAG: Offset = 1_000;

pub struct Engine {
    node: RawNode<Store>,
    options: Options,
    chance: Dice,
    /// Ticks until this node stands for election, and the term and role for which they were drawn.
    election_timeout: usize,
    drawn_for: (u64, StateRole),
    /// The last write that was given out, and the last that is durable.
    given_out: u64,
    written: u64,
    /// The last write with a snapshot. Until it is durable this node stands for no election: what is to be applied before that is in
    /// neither the image nor the log.
    last_snapshot: u64,
    /// The last vote that was given out to be written, and whether members came or went since.
    written_vote: Vote,
    has_new_members: bool,
    ticks: u64,
    /// When each member was last heard, and since when this one has its role, in ticks.
    heard: BTreeMap<MemberId, u64>,
    leads_since: u64,
    /// Whom this node followed last.
    followed: MemberId,
    watch: Watch,
}

pub(crate) fn term(epoch: LeaderEpoch) -> u64 {
    (i64::from(epoch) + 1) as u64
}

pub(crate) fn epoch(term: u64) -> LeaderEpoch {
    (term as i64 - 1) as LeaderEpoch
}

pub(crate) fn index(offset: Offset) -> u64 {
    (offset + 1) as u64
}

pub(crate) fn offset(index: u64) -> Offset {
    index as Offset - 1
}

impl Engine {
    /// # Panics
    /// What was found makes no sense together.
    pub fn new(options: Options, mut restored: Restored, chance: u64) -> Self {
        if planted(Fault::AppliedApartFromImage) {
            restored.applied = restored.applied.max(restored.vote.commit_end - 1);
        }
        let config = Config {
            id: options.id,
            election_tick: options.election_ticks,
            heartbeat_tick: options.heartbeat_ticks,
            applied: index(restored.applied),
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 64,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            max_committed_size_per_ready: 8 << 20,
            ..Config::default()
        };
        let written_vote = restored.vote;
        let store = Store::new(restored, options.change_of);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, store, &logger)
            .expect("a configuration that is valid, and a store that does not fail");
        let mut engine = Engine {
            node,
            options,
            chance: Dice(chance),
            election_timeout: 0,
            drawn_for: (0, StateRole::Leader),
            given_out: 0,
            written: 0,
            last_snapshot: 0,
            written_vote,
            has_new_members: false,
            ticks: 0,
            heard: BTreeMap::new(),
            leads_since: 0,
            followed: raft::INVALID_ID,
            watch: Watch::default(),
        };
        engine.settle();
        engine
    }

    /// Time passes.
    pub fn tick(&mut self) {
        self.ticks += 1;
        if !self.is_installing() {
            self.node.tick();
            self.settle();
        }
    }

    fn is_installing(&self) -> bool {
        self.written < self.last_snapshot
    }

    /// Stands for election at once, if it has a vote: for a quorum of one, nobody is to be waited for.
    pub fn campaign(&mut self) {
        if !self.is_installing() && self.node.raft.promotable() {
            // Whoever may not, does not.
            let _ = self.node.campaign();
            self.settle();
        }
    }

    /// Takes a message. One that makes no sense here, or is from somebody who is no member any more, changes nothing.
    ///
    /// # Errors
    /// The bytes are no message, or show that this member has lost entries.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<(), MessageError> {
        let mut message = message::decode(bytes, self.options.change_of)?;
        if self.node.raft.prs().get(message.from).is_some() {
            self.heard.insert(message.from, self.ticks);
        }
        planted::misread(&mut message, self.node.raft.term, self.node.store());
        if message.to == self.options.id && !self.has_to_wait(&message) {
            let raft = &self.node.raft;
            let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= raft.term;
            if is_heartbeat && message.commit > raft.raft_log.last_index() {
                return Err(MessageError::Forgotten);
            }
            let _ = self.node.step(message);
            self.settle();
        }
        Ok(())
    }

    /// Whether a message is dropped, to come again later: this node is behind with what it has to write.
    fn has_to_wait(&self, message: &eraftpb::Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow | MessageType::MsgSnapshot => self.is_installing(),
            // A disk may be full for long, and entries go on coming.
            MessageType::MsgAppend if !message.entries.is_empty() => {
                self.written < self.given_out && self.node.store().bytes() > 2 * self.options.kept_bytes
            }
            _ => false,
        }
    }

    /// Appends entries that were decided under `epoch` for `base_offset` and those after it. All or none of them.
    ///
    /// # Errors
    /// This node does not lead under that epoch, or the log has gone on, or a change of the quorum has to wait.
    pub fn propose(&mut self, epoch: LeaderEpoch, base_offset: Offset, values: &[Bytes]) -> Result<(), Refused> {
        if planted(Fault::SecondChangeAtOnce) {
            self.node.raft.pending_conf_index = 0;
        }
        let raft = &self.node.raft;
        // Whoever is about to hand over takes nothing more: the next leader is at hand.
        if !self.leadership().is_here || raft.term != term(epoch) || raft.lead_transferee.is_some() {
            return Err(Refused::NotLeader(epoch));
        }
        let log_end = offset(raft.raft_log.last_index()) + 1;
        if base_offset != log_end {
            return Err(Refused::Stale(log_end));
        }
        let changes = values.iter().filter(|value| (self.options.change_of)(value).is_some()).count();
        if changes > 1 || (changes == 1 && raft.has_pending_conf()) {
            return Err(Refused::Busy);
        }
        const TAKES_ALL: &str = "a leader that hands over to nobody, and without a limit, takes what is proposed";
        if changes == 0 {
            // All in one message, so that they go to the others together.
            let entries = values.iter().map(|value| Entry { data: value.clone(), ..Entry::default() });
            let mut message = eraftpb::Message { from: self.options.id, ..eraftpb::Message::default() };
            message.set_msg_type(MessageType::MsgPropose);
            message.entries = entries.collect::<Vec<_>>().into();
            self.node.step(message).expect(TAKES_ALL);
        }
        for value in values.iter().filter(|_| changes > 0) {
            let proposed = match (self.options.change_of)(value) {
                Some(change) => self.node.propose_conf_change(value.to_vec(), conf_change(change)),
                None => self.node.propose(Vec::new(), value.to_vec()),
            };
            proposed.expect(TAKES_ALL);
        }
        self.settle();
        Ok(())
    }

    /// Asks from which image on a read is linearizable; [`Effects::reads`] has the answer. There may be none, as when no leader is known:
    /// then it is to be asked again. No two reads of this member may have the same id, not even before and after a restart.
    pub fn read(&mut self, id: u64) {
        // The leader tells reads apart by this alone, those of all members.
        self.node.read_index([self.options.id.to_be_bytes(), id.to_be_bytes()].concat());
        self.settle();
    }

    /// Hands the leadership to another voter, if this node has it.
    pub fn transfer(&mut self, to: MemberId) {
        self.node.transfer_leader(to);
        self.settle();
    }

    /// For a leader that cannot write: hands the leadership to another voter, where those that live and have written more than this one are a
    /// majority. They hear its heartbeats, and would not elect one of their own. A transfer that is under way is left to go on.
    pub fn transfer_to_one_ahead(&mut self) {
        let progress = self.progress();
        let Some(own) = progress.iter().find(|one| one.member == self.options.id) else { return };
        let members = self.node.raft.prs();
        let is_ahead = |one: &&Progress| {
            let lives = one.silent_ticks < self.options.election_ticks as u64;
            lives && one.log_end > own.log_end && members.conf().voters().contains(one.member)
        };
        let ahead = progress.iter().filter(is_ahead);
        if self.node.raft.lead_transferee.is_none()
            && members.has_quorum(&ahead.clone().map(|one| one.member).collect())
            && let Some(furthest) = ahead.min_by_key(|one| Reverse(one.log_end))
        {
            self.transfer(furthest.member);
        }
    }

    /// A write is durable, and with it all before it.
    pub fn written(&mut self, write: &Write) {
        self.written = if planted(Fault::WritesOutOfOrder) { self.given_out } else { write.number };
        self.node.on_persist_ready(self.written);
        if let Some(snapshot) = &write.snapshot {
            self.node.advance_apply_to(index(snapshot.offset));
        }
        self.settle();
    }

    /// Whether a follower lacks more than is kept, and waits for [`Engine::offer_snapshot`].
    pub fn wants_snapshot(&self) -> bool {
        self.node.store().wants_snapshot()
    }

    /// Has followers that lack much begin with this image, of what was committed here.
    pub fn offer_snapshot(&mut self, snapshot: &Snapshot) {
        self.node.mut_store().offer_snapshot(snapshot);
    }

    /// A snapshot was sent whole to a member, or could not be.
    pub fn sent_snapshot(&mut self, to: MemberId, is_sent: bool) {
        self.node.report_snapshot(to, if is_sent { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
        self.settle();
    }

    /// What is to survive now; written with [`Write`]s as far as it has to be.
    pub fn vote(&self) -> Vote {
        store::vote_of(&self.node.raft.hard_state())
    }

    pub fn leadership(&self) -> Leadership {
        let raft = &self.node.raft;
        Leadership {
            leader: Some(raft.leader_id).filter(|id| *id != raft::INVALID_ID),
            epoch: epoch(raft.term),
            is_here: raft.state == StateRole::Leader && raft.apply_to_current_term(),
        }
    }

    /// How far the members are, as the leader knows. Empty where this node does not lead.
    pub fn progress(&self) -> Vec<Progress> {
        if self.node.raft.state != StateRole::Leader {
            return Vec::new();
        }
        let of = |(member, of): (&MemberId, &raft::Progress)| {
            // Followers hear the leader alone: of the others it is not known yet for how long they are silent. And the leader before may
            // have been out of reach, and no longer be: it has some time to show that.
            let counted = if *member == self.followed { self.options.election_ticks as u64 } else { 0 };
            let known_since = self.leads_since.saturating_sub(counted);
            let heard = self.heard.get(member).copied().unwrap_or(0).max(known_since);
            let is_here = *member == self.options.id;
            let silent_ticks = if is_here { 0 } else { self.ticks - heard };
            Progress { member: *member, log_end: of.matched as Offset, silent_ticks }
        };
        let mut progress: Vec<_> = self.node.raft.prs().iter().map(of).collect();
        progress.sort_unstable_by_key(|progress| progress.member);
        progress
    }

    /// Chance comes from outside, so that a seed replays.
    fn settle(&mut self) {
        self.watch.look(&self.node.raft);
        let raft = &mut self.node.raft;
        if ![raft::INVALID_ID, self.options.id].contains(&raft.leader_id) {
            self.followed = raft.leader_id;
        }
        if self.drawn_for != (raft.term, raft.state) || self.election_timeout == 0 {
            self.leads_since = self.ticks;
            self.drawn_for = (raft.term, raft.state);
            let ticks = self.options.election_ticks;
            self.election_timeout = ticks + self.chance.below(ticks as u64) as usize;
        }
        raft.set_randomized_election_timeout(self.election_timeout);
        // raft-rs#555, mended after the last release: what a follower is known to have is not sent again.
        for (_, progress) in raft.mut_prs().iter_mut() {
            progress.next_idx = progress.next_idx.max(progress.matched + 1);
        }
    }

    /// All that is to be done by now.
    pub fn effects(&mut self) -> Effects {
        let mut effects = Effects::default();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            effects.messages.extend(ready.take_messages().into_iter().map(message::encode));
            let mut persisted = ready.take_persisted_messages();
            let goes_now = |message: &mut eraftpb::Message| !is_promise(message) || planted::goes_too_early(message);
            effects.messages.extend(persisted.extract_if(.., goes_now).map(message::encode));
            let then_send: Vec<_> = persisted.into_iter().map(message::encode).collect();
            let committed = ready.take_committed_entries();
            for read in ready.take_read_states() {
                if let Some(id) = read.request_ctx.last_chunk() {
                    let index = if planted(Fault::ReadBeforeApplied) { 0 } else { read.index };
                    effects.reads.push((u64::from_be_bytes(*id), offset(index)));
                }
            }
            let snapshot = (!ready.snapshot().is_empty()).then(|| store::snapshot_of(ready.snapshot()));
            let entries: Vec<_> = ready.entries().iter().map(store::log_entry).collect();
            let hard_state = self.node.raft.hard_state();
            self.has_new_members |=
                committed.iter().any(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2);
            let has_to_write = ready.must_sync() || self.has_new_members;
            let vote = has_to_write.then(|| self.vote_to_write()).flatten().map(planted::written);
            let write = Write { number: ready.number(), snapshot, entries, vote, then_send };
            self.node.mut_store().take(&ready, hard_state);
            self.node.advance_append_async(ready);
            if write.snapshot.is_some() {
                self.last_snapshot = write.number;
            }
            self.hand_out(write, &mut effects);
            self.apply(&committed);
            effects.committed.extend(committed.iter().map(store::log_entry));
        }
        self.settle();
        effects.elections = self.watch.take();
        effects
    }

    /// What was written last will do while it says the same but for how far the log is committed, which costs a sync of its own. Not after
    /// a change of the members: a node looks for the others by those that it knows of when it starts.
    fn vote_to_write(&mut self) -> Option<Vote> {
        let (last, vote) = (self.written_vote, self.vote());
        let is_new = (vote.epoch, vote.member) != (last.epoch, last.member);
        let is_far = vote.commit_end >= last.commit_end + COMMIT_LAG;
        if !is_new && !is_far && !self.has_new_members {
            return None;
        }
        (self.written_vote, self.has_new_members) = (vote, false);
        Some(vote)
    }

    /// One without content has to wait for those before it all the same.
    fn hand_out(&mut self, write: Write, effects: &mut Effects) {
        let has_log = !write.entries.is_empty() || write.snapshot.is_some();
        let has_content = has_log || write.vote.is_some() || !write.then_send.is_empty();
        if has_content || self.written < self.given_out {
            self.given_out = write.number;
            effects.writes.push_back(write);
        } else {
            self.node.on_persist_ready(write.number);
        }
    }

    fn apply(&mut self, committed: &[raft::eraftpb::Entry]) {
        let Some(last) = committed.last() else { return };
        for entry in committed.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2) {
            let Some(change) = (self.options.change_of)(&entry.context) else { continue };
            let members = self.node.apply_conf_change(&conf_change(change));
            self.node.mut_store().set_members(members.expect("only a change that can be made is proposed"));
        }
        self.node.advance_apply_to(last.index);
        self.node.mut_store().trim(last.index, self.options.kept_bytes);
    }
}

/// Whether a message says what is on the disk of its sender. An answer to a heartbeat does not, and must not wait for one that is slow: a leader
/// that hears of no majority gives up.
fn is_promise(message: &eraftpb::Message) -> bool {
    let kind = message.get_msg_type();
    !matches!(kind, MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}

fn conf_change(change: MemberChange) -> ConfChangeV2 {
    let mut single = ConfChangeSingle { node_id: change.member, ..ConfChangeSingle::default() };
    single.set_change_type(match change.role {
        None => ConfChangeType::RemoveNode,
        Some(Role::Learner) => ConfChangeType::AddLearnerNode,
        Some(Role::Voter) => ConfChangeType::AddNode,
    });
    ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() }
}
