//! The task that carries out what the engine asks for: one write at a time, messages to the others, and the image as it is committed.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_consensus::{
    Engine, LogEntry, MemberId, MessageError, Options, Outgoing, Progress, Refused, Restored, Snapshot, Vote, Write,
};
use chronik_env::Env;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, entry, snapshot};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::Log;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};

use super::disk::{self, StoreError};
use super::fingerprints::Fingerprints;
use super::{Peers, elections};
use crate::local::snapshots::{self, SnapshotId};
use crate::local::{Input, LocalOptions, Place, Reply, Tail};
use crate::log::{BarrierError, Leader, MemberProgress, Proposal, ProposeError, TransferError};
use crate::published::Published;

/// The engine's clock, in milliseconds.
pub(super) const TICK_MS: u64 = 50;
/// A member that refuses connections is gone once it has answered none of so many heartbeats: the refusal may be an old one.
const GONE_HEARTBEATS: u64 = 4;
/// What came meanwhile is looked at together, so many at most.
const AT_ONCE: usize = 256;
/// Ticks after which a read that has no answer is asked for again, or has none where nobody leads.
const READ_TICKS: u64 = 20;
/// Ticks after which writes for which there was no room are tried again.
const PAUSE_TICKS: u64 = 10;

type ReadReply = oneshot::Sender<Result<Offset, BarrierError>>;

/// A proposal that is in the log.
struct Proposed {
    proposal: Proposal,
    reply: Reply,
}

/// A read that waits to know from which image on it may be served.
struct Read {
    reply: ReadReply,
    asked: u64,
}

/// What a thread is done with.
struct Stored {
    log: Box<Log>,
    writes: Vec<Write>,
    outcome: Result<(), StoreError>,
    /// A snapshot before which the log could not be removed for lack of room.
    to_cut: Option<SnapshotId>,
}

/// This node among the others.
pub(crate) struct Membership {
    pub own: MemberId,
    /// Members of whom the image may not tell yet.
    pub known: Vec<QuorumMember>,
    pub peers: Arc<dyn Peers>,
}

impl Membership {
    fn find<'a>(&'a self, image: &'a Image, id: MemberId) -> Option<&'a QuorumMember> {
        image.quorum().chain(&self.known).find(|member| member.member_id == id)
    }
}

/// This node's copy of the log.
pub(crate) struct OnDisk {
    pub place: Place,
    pub log: Box<Log>,
    /// Since the newest snapshot.
    pub tail: Tail,
    /// A snapshot that is being written.
    pub snapshot: Option<oneshot::Receiver<std::io::Result<SnapshotId>>>,
}

pub(crate) struct Driver {
    env: Env,
    place: Place,
    options: LocalOptions,
    membership: Membership,
    published: Arc<Published>,
    engine: Engine,
    /// While no thread has it.
    log: Option<Box<Log>>,
    storing: Option<oneshot::Receiver<Stored>>,
    /// To be stored, in this order.
    writes: VecDeque<Write>,
    /// Until this tick there is no room to write.
    paused_until: u64,
    tick: u64,
    /// In the order of the log.
    proposed: VecDeque<Proposed>,
    /// Committed, and not in the image yet: the rest of a proposal is on its way, whose image has them all.
    committed: VecDeque<LogEntry>,
    reads: BTreeMap<u64, Read>,
    last_read: u64,
    /// Reads that may be served once the image has this offset.
    served: Vec<(Offset, ReadReply)>,
    /// Since the newest snapshot.
    tail: Tail,
    snapshot: Option<oneshot::Receiver<std::io::Result<SnapshotId>>>,
    /// A snapshot that is durable: the log before it may go, now or with the next write.
    to_cut: Option<SnapshotId>,
    retry_cut: Option<SnapshotId>,
    /// An image on its way to bytes, for a follower that lacks much.
    encoding: Option<oneshot::Receiver<Snapshot>>,
    fingerprints: Fingerprints,
}

impl Driver {
    pub fn new(
        env: Env,
        OnDisk { place, log, tail, snapshot }: OnDisk,
        options: LocalOptions,
        membership: Membership,
        published: Arc<Published>,
        restored: Restored,
    ) -> Self {
        let engine_options = Options {
            id: membership.own,
            election_ticks: (options.election_timeout_ms / TICK_MS).max(2) as usize,
            heartbeat_ticks: (options.heartbeat_ms / TICK_MS).max(1) as usize,
            kept_bytes: options.kept_bytes,
            change_of: disk::change_of,
        };
        let engine = Engine::new(engine_options, restored, env.random.next_u64());
        let fingerprints = Fingerprints::new(&published.image());
        // Those of before a restart may still be on their way.
        let last_read = env.random.next_u64();
        Driver {
            env,
            place,
            options,
            membership,
            published,
            engine,
            log: Some(log),
            storing: None,
            writes: VecDeque::new(),
            paused_until: 0,
            tick: 0,
            proposed: VecDeque::new(),
            committed: VecDeque::new(),
            reads: BTreeMap::new(),
            last_read,
            served: Vec::new(),
            tail,
            snapshot,
            to_cut: None,
            retry_cut: None,
            encoding: None,
            fingerprints,
        }
    }

    pub async fn run(mut self, mut inbox: mpsc::Receiver<Input>) {
        let mut ticks = interval(Duration::from_millis(TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        if self.is_alone() {
            self.engine.campaign();
        }
        let done = loop {
            self.guard(Self::follow);
            let input = tokio::select! {
                biased;
                stored = result(&mut self.storing), if self.storing.is_some() => {
                    self.guard(|driver| driver.stored(stored));
                    continue;
                }
                // Nobody else's silence or election is waited for by a member alone.
                _ = ticks.tick(), if !self.is_alone() || self.is_waiting() => {
                    self.guard(Self::pass_time);
                    continue;
                }
                written = result(&mut self.snapshot), if self.snapshot.is_some() => {
                    self.finish_snapshot(written);
                    continue;
                }
                encoded = result(&mut self.encoding), if self.encoding.is_some() => {
                    encoded.iter().for_each(|snapshot| self.engine.offer_snapshot(snapshot));
                    continue;
                }
                input = inbox.recv() => input,
            };
            let Some(mut input) = input else { break None };
            let mut left = AT_ONCE;
            let closing = loop {
                if let Input::Close(done) = input {
                    break Some(done);
                }
                self.guard(|driver| driver.take(input));
                left -= 1;
                match inbox.try_recv() {
                    Ok(next) if left > 0 => input = next,
                    Ok(next) => {
                        self.guard(|driver| driver.take(next));
                        break None;
                    }
                    Err(_) => break None,
                }
            };
            if closing.is_some() {
                break closing;
            }
        };
        inbox.close();
        self.close().await;
        if let Some(done) = done {
            // Nobody may be waiting any more.
            let _ = done.send(());
        }
    }

    /// The engine panics where other members contradict what is committed here, as when this disk or theirs has lost what was synced.
    fn guard(&mut self, work: impl FnOnce(&mut Self)) {
        if catch_unwind(AssertUnwindSafe(|| work(self))).is_err() {
            self.fail("this copy and those of other members contradict each other; see the panic above");
        }
    }

    fn is_alone(&self) -> bool {
        self.published.image().quorum().all(|member| member.member_id == self.membership.own)
    }

    /// Whether something is to be tried again by the clock.
    fn is_waiting(&self) -> bool {
        !self.reads.is_empty() || (self.storing.is_none() && !self.writes.is_empty())
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Propose { proposal, reply } => self.propose(proposal, reply),
            // Whoever asked hears that nobody leads here.
            _ if self.published.has_failed() => {}
            Input::Receive(message) => match self.engine.receive(&message) {
                Ok(()) => {}
                Err(error @ MessageError::Forgotten) => {
                    self.fail(&format!("{error}. Without its __meta-0, and with --join, it has them from the others"));
                }
                Err(error) => tracing::warn!(%error, "a message about the metadata log cannot be read"),
            },
            Input::SentSnapshot { to, is_sent } => self.engine.sent_snapshot(to, is_sent),
            Input::Read(reply) => {
                self.last_read = self.last_read.wrapping_add(1);
                self.reads.insert(self.last_read, Read { reply, asked: self.tick });
                self.engine.read(self.last_read);
            }
            Input::Transfer { to, reply } => {
                let _ = reply.send(self.transfer(to));
            }
            Input::GiveUp(reason) => self.fail(&reason),
            Input::Close(done) => drop(done),
        }
    }

    fn propose(&mut self, proposal: Proposal, reply: Reply) {
        if self.published.has_failed() {
            let reason = "it failed before".to_owned();
            return drop(reply.send(Err(ProposeError::Failed { reason }.into())));
        }
        let values = proposal.entries.iter().map(|records| {
            let mut value = Vec::with_capacity(entry::encoded_len(records));
            entry::encode_into(records, &mut value);
            Bytes::from(value)
        });
        let values: Vec<_> = values.collect();
        let limit = self.options.segment_bytes as usize / 2;
        if let Some(large) = values.iter().find(|value| value.len() > limit) {
            return drop(reply.send(Err(ProposeError::TooLarge { bytes: large.len() }.into())));
        }
        let (epoch, offset) = (proposal.epoch, proposal.base_offset());
        match self.engine.propose(epoch, offset, &values) {
            Ok(()) => self.proposed.push_back(Proposed { proposal, reply }),
            Err(refused) => {
                let error = match refused {
                    Refused::NotLeader(epoch) => ProposeError::NotController { epoch },
                    Refused::Stale(log_end_offset) => ProposeError::Stale { offset, log_end_offset },
                    Refused::Busy => ProposeError::Busy,
                };
                let _ = reply.send(Err(error.into()));
            }
        }
    }

    fn transfer(&mut self, to: BrokerId) -> Result<(), TransferError> {
        if !self.engine.leadership().is_here {
            return Err(TransferError::NotLeading);
        }
        let image = self.published.image();
        let voter = image.quorum().find(|member| member.node_id == to && member.role == QuorumMember::VOTER);
        self.engine.transfer(voter.ok_or(TransferError::NotAVoter(to))?.member_id);
        Ok(())
    }

    fn pass_time(&mut self) {
        if self.published.has_failed() {
            return;
        }
        self.tick += 1;
        self.engine.tick();
        let image = self.published.image();
        let refuses = |id| self.membership.find(&image, id).is_some_and(|member| self.membership.peers.refuses(member));
        let of = |Progress { member, log_end, silent_ticks }| MemberProgress {
            member_id: member,
            log_end,
            silent_ms: silent_ticks * TICK_MS,
            is_gone: silent_ticks * TICK_MS >= GONE_HEARTBEATS * self.options.heartbeat_ms && refuses(member),
            caught_up_ms: -1,
        };
        self.published.set_progress(self.env.clock.wall_ms(), self.engine.progress().into_iter().map(of));
        self.fingerprints.tick(self.tick, &*self.env.tasks, &self.published);
        // Where the image stands still they would pile up, though nobody waits for them any more.
        self.reads.retain(|_, read| !read.reply.is_closed());
        self.served.retain(|(_, reply)| !reply.is_closed());
        let overdue: Vec<_> =
            self.reads.iter().filter(|(_, read)| read.asked + READ_TICKS <= self.tick).map(|(id, _)| *id).collect();
        for id in overdue {
            if self.engine.leadership().leader.is_none()
                && let Some(read) = self.reads.remove(&id)
            {
                let _ = read.reply.send(Err(BarrierError::NoController));
            } else if let Some(read) = self.reads.get_mut(&id) {
                read.asked = self.tick;
                self.engine.read(id);
            }
        }
    }

    /// Carries out what the engine asks for by now.
    fn follow(&mut self) {
        if self.published.has_failed() {
            return;
        }
        let effects = self.engine.effects();
        self.send(effects.messages);
        self.writes.extend(effects.writes);
        self.committed.extend(effects.committed);
        for (id, offset) in effects.reads {
            self.served.extend(self.reads.remove(&id).map(|read| (offset, read.reply)));
        }
        for cause in effects.elections {
            let node = |id| self.membership.find(&self.published.image(), id).map(|member| member.node_id);
            elections::tell(cause, &self.published.metrics().elections, node);
        }
        let leadership = self.engine.leadership();
        if !leadership.is_here || self.proposed.front().is_some_and(|first| first.proposal.epoch != leadership.epoch) {
            // Another leader may still commit them.
            for Proposed { reply, .. } in self.proposed.drain(..) {
                let _ = reply.send(Err(ProposeError::OutcomeUnknown.into()));
            }
        }
        self.publish();
        self.serve();
        self.lead(leadership.leader, leadership.epoch, leadership.is_here);
        self.store();
        self.begin_snapshot_if_due();
        self.encode_if_wanted();
    }

    fn send(&self, messages: Vec<Outgoing>) {
        if messages.is_empty() {
            return;
        }
        let image = self.published.image();
        for message in messages {
            if let Some(member) = self.membership.find(&image, message.to) {
                self.membership.peers.send(member, message);
            }
        }
    }

    /// Shows what is committed. The image of a proposal is the proposer's own, with all its entries.
    fn publish(&mut self) {
        let mut image = self.published.image();
        let before = image.offset();
        while let Some(next) = self.committed.front().map(|entry| entry.offset) {
            match self.proposed.front() {
                Some(first) if first.proposal.base_offset() <= next => {
                    let last = first.proposal.image.offset();
                    if self.committed.back().is_some_and(|entry| entry.offset < last) {
                        break;
                    }
                    self.committed.drain(..(last - next + 1) as usize);
                    let Some(Proposed { proposal, reply }) = self.proposed.pop_front() else { break };
                    let (tasks, published) = (&*self.env.tasks, &self.published);
                    self.fingerprints.committed(&image, proposal.epoch, &proposal.entries, tasks, published);
                    image = proposal.image;
                    self.published.publish(Arc::clone(&image));
                    let _ = reply.send(Ok(()));
                }
                _ => {
                    let Some(entry) = self.committed.pop_front() else { break };
                    let records = match disk::decoded(&entry.value) {
                        Ok(records) => records,
                        Err(error) => return self.fail(&format!("the entry at offset {}: {error}", entry.offset)),
                    };
                    Arc::make_mut(&mut image).apply(entry.offset, entry.epoch, &records);
                    self.fingerprints.applied(&image, &*self.env.tasks, &self.published);
                }
            }
        }
        self.tail.entries += (image.offset() - before).max(0) as u64;
        if !Arc::ptr_eq(&image, &self.published.image()) {
            self.published.publish(image);
        }
    }

    /// Answers the reads for which the image has all that they may ask for.
    fn serve(&mut self) {
        let offset = self.published.image().offset();
        for (at, reply) in self.served.extract_if(.., |(at, _)| *at <= offset) {
            let _ = reply.send(Ok(at));
        }
    }

    fn lead(&self, leader: Option<MemberId>, epoch: LeaderEpoch, is_here: bool) {
        let image = self.published.image();
        let controller = leader.and_then(|id| self.membership.find(&image, id)).map(|member| member.node_id);
        // Until the image has all that was committed before, nobody decides upon it. Of a proposal that is on its way some may be committed.
        let first_proposed = self.proposed.front().map(|first| first.proposal.base_offset());
        let is_caught_up =
            self.committed.front().is_none_or(|entry| first_proposed.is_some_and(|first| first <= entry.offset));
        let now = Leader { controller, epoch, is_here: is_here && is_caught_up };
        let before = self.published.set_leader(now);
        if before.controller != controller {
            match controller {
                Some(node) => tracing::info!(node, epoch, "the metadata log has a leader"),
                None => tracing::info!(epoch, "the metadata log has no leader that is known here"),
            }
        }
    }

    /// Hands all that is to be written to a thread, unless one is at it.
    fn store(&mut self) {
        if (self.writes.is_empty() && self.to_cut.is_none()) || self.paused_until > self.tick {
            return;
        }
        let Some(mut log) = self.log.take() else { return };
        let (sender, stored) = oneshot::channel();
        let (writes, place, now_ms) =
            (Vec::from(std::mem::take(&mut self.writes)), self.place.clone(), self.env.clock.wall_ms());
        let (to_cut, published) = (self.to_cut.take().or(self.retry_cut.take()), Arc::clone(&self.published));
        self.env.tasks.run_sync(Box::new(move || {
            // First: it makes room.
            let cut = to_cut.map(|id| (id, snapshots::cut_log(&place, &mut log, id, now_ms)));
            let to_cut = cut.and_then(|(id, cut)| cut.err().map(|error| (id, error))).map(|(id, error)| {
                tracing::warn!(%error, "the metadata log before the snapshot could not be removed");
                id
            });
            let outcome = disk::store(&place, &mut log, &writes, now_ms);
            if let Err(StoreError::NoRoom { is_full: true }) = outcome {
                published.note_full_disk(&place);
            }
            // The driver waits for this as long as the control plane lives.
            let _ = sender.send(Stored { log, writes, outcome, to_cut });
        }));
        self.storing = Some(stored);
    }

    fn stored(&mut self, stored: Option<Stored>) {
        let Some(Stored { log, writes, outcome, to_cut }) = stored else {
            return self.fail("the threads that sync are gone");
        };
        self.log = Some(log);
        // The next write tries again.
        self.retry_cut = to_cut;
        match outcome {
            Ok(()) => {
                for write in writes {
                    if let Some(snapshot) = &write.snapshot {
                        match snapshot::decode(&snapshot.bytes) {
                            Ok(image) => self.published.publish(Arc::new(image)),
                            Err(error) => return self.fail(&format!("the leader's snapshot: {error}")),
                        }
                    }
                    self.tail.bytes += write.entries.iter().map(|entry| entry.value.len() as u64).sum::<u64>();
                    self.engine.written(&write);
                    self.send(write.then_send);
                }
            }
            Err(StoreError::NoRoom { is_full }) => {
                if is_full {
                    // The image is no help in this: it stands still, and may not know of those that serve by now.
                    self.engine.transfer_to_one_ahead();
                }
                self.paused_until = self.tick + PAUSE_TICKS;
                writes.into_iter().rev().for_each(|write| self.writes.push_front(write));
            }
            Err(StoreError::Failed(reason)) => self.fail(&reason),
        }
    }

    /// This node takes no part any more: what it has on its disk is in doubt.
    fn fail(&mut self, reason: &str) {
        tracing::error!(dir = %self.place.dir.display(), %reason, "the metadata log has failed; this node takes no part in the quorum");
        self.published.fail();
        for Proposed { reply, .. } in self.proposed.drain(..) {
            let _ = reply.send(Err(ProposeError::OutcomeUnknown.into()));
        }
        self.reads.clear();
        self.served.clear();
    }

    fn begin_snapshot_if_due(&mut self) {
        let LocalOptions { snapshot_entries, snapshot_bytes, .. } = self.options;
        let is_due = self.tail.entries >= snapshot_entries || self.tail.bytes >= snapshot_bytes;
        if !is_due || self.snapshot.is_some() {
            return;
        }
        self.tail = Tail::default();
        let (sender, written) = oneshot::channel();
        let (place, image) = (self.place.clone(), self.published.image());
        self.env.tasks.run_blocking(Box::new(move || {
            let _ = sender.send(snapshots::write(&place, &image));
        }));
        self.snapshot = Some(written);
    }

    fn finish_snapshot(&mut self, written: Option<std::io::Result<SnapshotId>>) {
        match written {
            Some(Ok(id)) => self.to_cut = Some(id),
            Some(Err(error)) => tracing::warn!(%error, "a metadata snapshot could not be written; the log is kept"),
            None => {}
        }
    }

    fn encode_if_wanted(&mut self) {
        if !self.engine.wants_snapshot() || self.encoding.is_some() {
            return;
        }
        let (sender, encoded) = oneshot::channel();
        let image: Arc<Image> = self.published.image();
        self.env.tasks.run_blocking(Box::new(move || {
            let members = disk::members(&image);
            let bytes = snapshot::encode(&image).into();
            let _ = sender.send(Snapshot { offset: image.offset(), epoch: image.epoch(), members, bytes });
        }));
        self.encoding = Some(encoded);
    }

    async fn close(mut self) {
        for Proposed { reply, .. } in self.proposed.drain(..) {
            let _ = reply.send(Err(ProposeError::OutcomeUnknown.into()));
        }
        if self.storing.is_some() {
            let stored = result(&mut self.storing).await;
            self.guard(|driver| driver.stored(stored));
        }
        let Some(mut log) = self.log.take().filter(|_| !self.published.has_failed()) else { return };
        // What is in the image is durable. The engine may know of more, which is not: where that was to replace other entries, those
        // are still there.
        let vote = Vote { commit_end: self.published.image().offset() + 1, ..self.engine.vote() };
        let place = self.place.clone();
        let (sender, closed) = oneshot::channel();
        self.env.tasks.run_blocking(Box::new(move || {
            // So that the next start knows what is committed before it hears of a leader.
            let outcome = disk::close(&place, &mut log, &vote);
            let _ = sender.send(outcome);
        }));
        if let Ok(Err(error)) = closed.await {
            tracing::error!(dir = %self.place.dir.display(), ?error, "the metadata log was not closed cleanly");
            self.published.fail();
        }
    }
}

/// The result of work on a thread, `None` where the thread is gone. Cancel safe.
async fn result<T>(waiting: &mut Option<oneshot::Receiver<T>>) -> Option<T> {
    let outcome = match waiting.as_mut() {
        Some(receiver) => receiver.await.ok(),
        None => std::future::pending().await,
    };
    *waiting = None;
    outcome
}
