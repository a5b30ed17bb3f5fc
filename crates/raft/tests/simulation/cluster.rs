//! A simulated Raft cluster: nodes with disks, and a network that delays, duplicates, reorders and drops messages.

mod lost_entries;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use bytes::Bytes;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_raft::fault_injection::{Fault, is_injected};
use chronik_raft::{
    Engine, EngineOptions, LogEntry, MemberChange, MemberId, OutgoingMessage, ProposalRejected, RestoredState, Role,
    Snapshot, Vote, WriteBatch,
};

const STEPS: usize = 6_000;
pub const ELECTION_TICKS: usize = 10;
/// The number of tick rounds within which the cluster must converge after faults have stopped.
const CONVERGENCE_TIMEOUT_ROUNDS: usize = 400;
/// The first payload byte that marks a simulated log entry as a quorum membership change.
const MEMBERSHIP_CHANGE_TAG: u8 = 2;
const MAX_MEMBERS: usize = 6;

fn parse_change(value: &[u8]) -> Option<MemberChange> {
    let [MEMBERSHIP_CHANGE_TAG, role, member @ ..] = value else { return None };
    let role = [None, Some(Role::Observer), Some(Role::Voter)][usize::from(*role)];
    Some(MemberChange { member: MemberId::from_be_bytes(member.try_into().expect("a member ID has 8 bytes")), role })
}

fn change(role: u8, member: MemberId) -> Bytes {
    [&[MEMBERSHIP_CHANGE_TAG, role][..], &member.to_be_bytes()].concat().into()
}

/// A stand-in for the metadata image: a digest of the entries committed up to `offset`, and the quorum membership.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AppliedState {
    offset: Offset,
    epoch: LeaderEpoch,
    digest: u64,
    members: BTreeMap<MemberId, Role>,
}

impl AppliedState {
    fn new() -> Self {
        AppliedState { offset: Offset::UNKNOWN, epoch: LeaderEpoch::UNKNOWN, digest: 0, members: BTreeMap::new() }
    }

    fn apply(&mut self, entry: &LogEntry) {
        assert_eq!(entry.offset, self.offset + 1, "entries must be applied in offset order");
        (self.offset, self.epoch) = (entry.offset, entry.epoch);
        for byte in entry.epoch.to_be_bytes().iter().chain(&entry.value[..]) {
            self.digest = (self.digest ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(5);
        }
        match parse_change(&entry.value) {
            Some(MemberChange { member, role: Some(role) }) => drop(self.members.insert(member, role)),
            Some(MemberChange { member, role: None }) => drop(self.members.remove(&member)),
            None => {}
        }
    }

    fn members(&self) -> Vec<(MemberId, Role)> {
        self.members.iter().map(|(id, role)| (*id, *role)).collect()
    }

    fn snapshot(&self) -> Snapshot {
        let bytes = self.digest.to_be_bytes().to_vec().into();
        Snapshot { offset: self.offset, epoch: self.epoch, members: self.members(), bytes }
    }

    fn from_snapshot(snapshot: &Snapshot) -> Self {
        AppliedState {
            offset: snapshot.offset,
            epoch: snapshot.epoch,
            digest: u64::from_be_bytes(snapshot.bytes[..].try_into().expect("a digest has 8 bytes")),
            members: snapshot.members.iter().copied().collect(),
        }
    }
}

/// The durable state of a node, which survives a crash.
#[derive(Clone)]
struct Disk {
    vote: Vote,
    base: AppliedState,
    entries: Vec<LogEntry>,
    /// The log end offset after the last complete write, which is stored apart from the log.
    recorded_end: Offset,
}

impl Disk {
    fn empty() -> Self {
        let vote = Vote { epoch: LeaderEpoch::UNKNOWN, voted_for: None, commit_end: Offset(0) };
        Disk { vote, base: AppliedState::new(), entries: Vec::new(), recorded_end: Offset(0) }
    }

    fn apply_write(&mut self, write: &WriteBatch) {
        self.install_snapshot(write);
        self.append_entries(&write.entries);
        if let Some(vote) = write.vote {
            self.vote = vote;
        }
        self.recorded_end = self.log_end();
    }

    fn install_snapshot(&mut self, write: &WriteBatch) {
        if let Some(snapshot) = &write.snapshot {
            self.base = AppliedState::from_snapshot(snapshot);
            self.entries.clear();
        }
    }

    fn append_entries(&mut self, entries: &[LogEntry]) {
        if let Some(first) = entries.first() {
            self.entries.truncate((first.offset - self.base.offset - 1) as usize);
            self.entries.extend_from_slice(entries);
        }
    }

    /// Simulates a node's recovery from this disk: applies the log entries below offset `end` that are known to be
    /// committed. Returns the resulting state and the state from which the Raft engine restarts.
    fn restore(&self, end: Offset) -> (AppliedState, RestoredState) {
        let mut state = self.base.clone();
        for entry in self.entries.iter().take_while(|entry| entry.offset < end.min(self.vote.commit_end)) {
            state.apply(entry);
        }
        let restored = RestoredState {
            vote: self.vote,
            applied: state.offset,
            members: state.members(),
            log_start: self.base.offset + 1,
            prev_epoch: self.base.epoch,
            entries: self.entries.clone(),
        };
        (state, restored)
    }
}

struct Node {
    id: MemberId,
    disk: Disk,
    /// The Raft engine, or `None` while the node is down.
    engine: Option<Engine>,
    state: AppliedState,
    /// The node's proposals whose result is not yet known, by offset.
    proposed: BTreeMap<Offset, Bytes>,
    writes: VecDeque<WriteBatch>,
    is_active_leader: bool,
    is_removed: bool,
}

pub struct Simulation {
    /// A node crashes with a probability of 1 in this number each time it writes its Raft vote.
    vote_crash_one_in: usize,
    rng: Cell<Rng>,
    nodes: Vec<Node>,
    messages: Vec<(MemberId, OutgoingMessage)>,
    /// The nodes that a simulated network partition currently separates from the rest of the cluster.
    partitioned: Vec<MemberId>,
    /// The checker's copy of the committed log, indexed by offset. Nodes have no access to it.
    log: Vec<LogEntry>,
    /// The expected state of a node's state machine after it applies each entry of the committed `log`.
    states: Vec<AppliedState>,
    leaders: BTreeMap<LeaderEpoch, MemberId>,
    /// Pending linearizable reads by ID, each with the number of log entries that were committed when it was requested.
    reads: BTreeMap<u64, usize>,
    proposed: u64,
    changes: u64,
    /// The number of voters to maintain, if members lose entries in this simulation.
    target_voters: Option<usize>,
    /// The members that have lost entries.
    lost: Vec<MemberId>,
    snapshots: u64,
    trace: Vec<String>,
}

type CheckResult = Result<(), String>;

impl Simulation {
    pub fn new(seed: u64) -> Self {
        let first = AppliedState::new();
        // Each of the three initial voters was added by a log entry, and every node starts with all three entries.
        let entry = |id: u64| LogEntry { offset: Offset(id as i64 - 1), epoch: LeaderEpoch(0), value: change(2, id) };
        let entries: Vec<_> = (1..=3).map(entry).collect();
        let vote = Vote { epoch: LeaderEpoch(0), voted_for: None, commit_end: Offset(3) };
        let disk = Disk { vote, base: first.clone(), entries: entries.clone(), recorded_end: Offset(3) };
        let mut sim = Simulation {
            vote_crash_one_in: 2 + 50 * (seed % 4) as usize,
            rng: Cell::new(Rng(seed)),
            nodes: Vec::new(),
            messages: Vec::new(),
            partitioned: Vec::new(),
            log: Vec::new(),
            states: Vec::new(),
            leaders: BTreeMap::new(),
            reads: BTreeMap::new(),
            proposed: 0,
            changes: 0,
            target_voters: None,
            lost: Vec::new(),
            snapshots: 0,
            trace: Vec::new(),
        };
        let mut state = first;
        for entry in entries {
            state.apply(&entry);
            sim.log.push(entry);
            sim.states.push(state.clone());
        }
        (1..=3).for_each(|id| sim.add_node(id, disk.clone()));
        sim
    }

    fn add_node(&mut self, id: MemberId, disk: Disk) {
        let state = AppliedState::new();
        self.nodes.push(Node {
            id,
            disk,
            engine: None,
            state,
            proposed: BTreeMap::new(),
            writes: VecDeque::new(),
            is_active_leader: false,
            is_removed: false,
        });
        self.start(self.nodes.len() - 1);
    }

    pub fn committed(&self) -> usize {
        self.log.len()
    }

    pub fn elections(&self) -> usize {
        self.leaders.len()
    }

    pub fn changes(&self) -> usize {
        self.changes as usize
    }

    pub fn snapshots(&self) -> usize {
        self.snapshots as usize
    }

    pub fn trace(&self) -> &[String] {
        &self.trace
    }

    pub fn trace_tail(&self) -> String {
        self.trace[self.trace.len().saturating_sub(40)..].join("\n")
    }

    fn next_random(&self) -> u64 {
        let mut rng = self.rng.get();
        let number = rng.next_u64();
        self.rng.set(rng);
        number
    }

    fn random_below(&self, n: usize) -> usize {
        (self.next_random() % n as u64) as usize
    }

    fn record(&mut self, line: impl std::fmt::Display) {
        self.trace.push(line.to_string());
    }

    pub fn run(&mut self) -> CheckResult {
        // The fault rate varies from seed to seed.
        let fault_rate = 1 + self.random_below(40);
        for _ in 0..STEPS {
            match self.random_below(1_000) {
                0..300 => self.tick_all()?,
                300..650 => self.deliver()?,
                650..850 => self.write_one()?,
                850..950 => self.propose()?,
                950..957 => self.change_members()?,
                957 => self.read()?,
                958 if self.target_voters.is_some() => self.lose_entries(),
                958..960 => self.compact(),
                roll if roll - 960 >= fault_rate => self.deliver()?,
                _ => self.apply_random_fault()?,
            }
        }
        self.check_loss_detection()?;
        self.converge()
    }

    /// Crashes the Raft leader and waits for a new one. Returns the number of ticks since the old leader was last heard
    /// from, as the new leader reports it right after its election.
    pub fn previous_leader_silent_ticks(&mut self) -> Result<u64, String> {
        self.converge()?;
        let old_leader = self.leader().expect("a converged cluster has a leader");
        self.crash(old_leader);
        let old_leader = self.nodes[old_leader].id;
        for _ in 0..CONVERGENCE_TIMEOUT_ROUNDS {
            self.run_round()?;
            if let Some(leader) = self.leader() {
                let progress = self.nodes[leader].engine.as_ref().expect("the leader is running").progress();
                return Ok(progress
                    .iter()
                    .find(|progress_entry| progress_entry.member == old_leader)
                    .expect("the old leader is still a member")
                    .silent_ticks);
            }
        }
        Err("no new leader was elected".to_owned())
    }

    fn tick_all(&mut self) -> CheckResult {
        // Node clocks drift apart, but often advance together.
        let (at, count) =
            (self.random_below(self.nodes.len()), if self.random_below(3) == 0 { self.nodes.len() } else { 1 });
        let nodes = self.nodes.len();
        for at in (at..at + count).map(|at| at % nodes) {
            if let Some(engine) = &mut self.nodes[at].engine {
                engine.tick();
            }
            self.process_effects(at)?;
        }
        Ok(())
    }

    /// Processes the effects of a node's engine and checks them against the invariants.
    fn process_effects(&mut self, at: usize) -> CheckResult {
        let node = &mut self.nodes[at];
        let Some(engine) = &mut node.engine else { return Ok(()) };
        if engine.needs_snapshot() && node.state.offset >= 0 {
            engine.offer_snapshot(&node.state.snapshot());
        }
        let effects = engine.effects();
        let id = node.id;
        node.writes.extend(effects.writes);
        if !engine.leadership().is_active_leader && !is_injected(Fault::OverwrittenProposalSucceeds) {
            // The next leader may either commit or overwrite the entries that this node proposed as leader.
            node.proposed.clear();
        }
        for entry in &effects.committed {
            node.state.apply(entry);
            if node.proposed.remove(&entry.offset).is_some_and(|proposed| proposed != entry.value) {
                return Err(format!("node {id} treated {entry:?} as the commit of a different entry that it proposed"));
            }
            let offset = entry.offset.0 as usize;
            match self.log.get(offset) {
                None if offset == self.log.len() => {
                    self.log.push(entry.clone());
                    self.states.push(node.state.clone());
                }
                Some(expected) if expected == entry && self.states[offset] == node.state => {}
                expected => {
                    return Err(format!("node {id} committed {entry:?}, but the committed log has {expected:?}"));
                }
            }
        }
        for (read, offset) in effects.reads {
            let committed = self.reads.remove(&read).unwrap_or_default();
            if offset + 1 < committed as i64 {
                return Err(format!(
                    "node {id} served a stale read at offset {offset}: {committed} entries were committed before the \
                     read"
                ));
            }
        }
        self.messages.extend(effects.messages.into_iter().map(|message| (id, message)));
        let node = &mut self.nodes[at];
        let leadership = node.engine.as_ref().expect("the node is running").leadership();
        if leadership.is_active_leader && !node.is_active_leader {
            let unapplied = self.log.iter().skip((node.state.offset + 1).0 as usize);
            if unapplied.clone().any(|entry| entry.epoch != leadership.epoch) {
                return Err(format!(
                    "node {id} became the active leader without applying all entries committed in earlier epochs"
                ));
            }
            let first_leader = *self.leaders.entry(leadership.epoch).or_insert(id);
            if first_leader != id {
                return Err(format!("epoch {} has two leaders, {first_leader} and {id}", leadership.epoch));
            }
            let offset = node.state.offset;
            node.is_active_leader = true;
            self.record(format_args!("node {id} is the leader of epoch {} from offset {offset}", leadership.epoch));
        }
        let node = &mut self.nodes[at];
        node.is_active_leader = leadership.is_active_leader;
        if node.state.offset >= 0 && node.id <= node.state.offset.0 as u64 + 1 && !node.state.members.contains_key(&id)
        {
            (node.engine, node.is_removed) = (None, true);
            node.writes.clear();
            self.record(format_args!("node {id} was removed from the quorum"));
        }
        Ok(())
    }

    fn index_of(&self, id: MemberId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id)
    }

    fn deliver(&mut self) -> CheckResult {
        if self.messages.is_empty() {
            return Ok(());
        }
        // Most messages arrive in order, as they do on a TCP connection.
        let at = if self.random_below(4) > 0 { 0 } else { self.random_below(self.messages.len()) };
        let (from, message) = self.messages.remove(at);
        let is_lost =
            self.partitioned.contains(&from) != self.partitioned.contains(&message.to) || self.random_below(50) == 0;
        if self.random_below(50) == 0 && !message.is_snapshot {
            self.messages.push((from, message.clone()));
        }
        let to = self.index_of(message.to).filter(|_| !is_lost);
        if let Some(to) = to
            && let Some(engine) = &mut self.nodes[to].engine
        {
            engine.receive(&message.bytes).expect("the message is valid");
            self.process_effects(to)?;
        }
        if message.is_snapshot
            && let Some(from) = self.index_of(from)
            && let Some(engine) = &mut self.nodes[from].engine
        {
            engine.on_snapshot_sent(message.to, to.is_some());
            self.process_effects(from)?;
        }
        Ok(())
    }

    fn write_one(&mut self) -> CheckResult {
        let at = self.random_below(self.nodes.len());
        self.write(at)
    }

    fn write(&mut self, at: usize) -> CheckResult {
        let node = &mut self.nodes[at];
        let (Some(engine), Some(write)) = (&mut node.engine, node.writes.pop_front()) else { return Ok(()) };
        let old_log = is_injected(Fault::SnapshotKeepsOldLog).then(|| node.disk.entries.clone());
        node.disk.apply_write(&write);
        if let Some(snapshot) = &write.snapshot {
            node.state = AppliedState::from_snapshot(snapshot);
            if let Some(entries) = old_log {
                node.disk.entries = entries;
            }
            if self.states.get(snapshot.offset.0 as usize) != Some(&node.state) {
                return Err(format!("node {} installed {snapshot:?}, which differs from the committed state", node.id));
            }
            self.snapshots += 1;
        }
        engine.on_write_durable(&write);
        let id = node.id;
        self.messages.extend(write.send_after_flush.into_iter().map(|message| (id, message)));
        self.process_effects(at)?;
        self.check_vote(at)?;
        if write.vote.is_some() && self.random_below(self.vote_crash_one_in) == 0 {
            // Crashing a node right after it votes reveals whether it sent the vote before persisting it.
            self.crash(at);
            self.start(at);
        }
        Ok(())
    }

    /// Checks that the vote is on disk once all writes have completed. Otherwise the node could vote twice in one
    /// epoch.
    fn check_vote(&self, at: usize) -> CheckResult {
        let Node { id, disk, engine: Some(engine), writes, .. } = &self.nodes[at] else { return Ok(()) };
        let (current, persisted) = (engine.vote(), disk.vote);
        let is_persisted = match current.voted_for {
            Some(_) => (current.epoch, current.voted_for) == (persisted.epoch, persisted.voted_for),
            // The node has not voted in its current epoch. The epoch counts as persisted if it is in either the stored
            // vote or the last log entry.
            None => {
                current.epoch <= disk.entries.last().map_or(disk.base.epoch, |last| last.epoch).max(persisted.epoch)
            }
        };
        match !writes.is_empty() || is_persisted {
            true => Ok(()),
            false => Err(format!("node {id} would lose its vote {current:?} in a crash: the disk has {persisted:?}")),
        }
    }

    /// Returns the index of a random node that considers itself the active leader.
    fn leader(&self) -> Option<usize> {
        let is_leader = |node: &&Node| node.engine.as_ref().is_some_and(|engine| engine.leadership().is_active_leader);
        let leaders: Vec<_> = self.nodes.iter().filter(is_leader).map(|node| node.id).collect();
        if leaders.is_empty() { None } else { self.index_of(leaders[self.random_below(leaders.len())]) }
    }

    fn propose(&mut self) -> CheckResult {
        let count = 1 + self.random_below(3);
        let values = (0..count as u64).map(|n| [&[1][..], &(self.proposed + n).to_be_bytes()].concat());
        let values: Vec<Bytes> = values.map(Bytes::from).collect();
        self.proposed += count as u64;
        self.propose_all(&values)
    }

    fn propose_all(&mut self, values: &[Bytes]) -> CheckResult {
        let Some(at) = self.leader() else { return Ok(()) };
        let node = &mut self.nodes[at];
        let engine = node.engine.as_mut().expect("the leader is running");
        let epoch = engine.leadership().epoch;
        let mut end = node.state.offset + 1;
        let propose = if values.len() == 1 { Engine::propose } else { Engine::propose_deferrable };
        if let Err(ProposalRejected::Stale(log_end)) = propose(engine, epoch, end, values) {
            // The log has uncommitted entries, so the proposal must start after them.
            propose(engine, epoch, log_end, values)
                .map_err(|e| format!("a proposal at the log end offset was rejected: {e}"))?;
            end = log_end;
        }
        node.proposed.extend(end.onward().zip(values.iter().cloned()));
        self.process_effects(at)
    }

    fn read(&mut self) -> CheckResult {
        let (at, read) = (self.random_below(self.nodes.len()), self.next_random());
        if let Some(engine) = &mut self.nodes[at].engine {
            self.reads.insert(read, self.log.len());
            engine.read(read);
        }
        self.process_effects(at)
    }

    /// Proposes a random membership change that adds, promotes, demotes or removes one member.
    fn change_members(&mut self) -> CheckResult {
        let Some(at) = self.leader() else { return Ok(()) };
        let node = &mut self.nodes[at];
        let (leader, members) = (node.id, node.state.members());
        let engine = node.engine.as_mut().expect("the leader is running");
        let epoch = engine.leadership().epoch;
        let Err(ProposalRejected::Stale(end)) = engine.propose(epoch, Offset(-5), &[]) else { return Ok(()) };
        let progress: BTreeMap<_, _> = engine
            .progress()
            .into_iter()
            .map(|progress_entry| (progress_entry.member, progress_entry.log_end))
            .collect();
        let voters = members.iter().filter(|(_, role)| *role == Role::Voter).count();
        let (member, role) = members[(self.next_random() % members.len() as u64) as usize];
        let replacement = self.target_voters.map(|target| self.replacement(&members, target, end));
        let value = match role {
            _ if replacement.is_some() => match replacement.flatten() {
                Some(value) => value,
                None => return Ok(()),
            },
            Role::Observer if progress.get(&member).is_some_and(|log_end| *log_end + 20 > end) => change(2, member),
            _ if members.len() < MAX_MEMBERS && self.next_random().is_multiple_of(2) => change(1, end.0 as u64 + 1),
            Role::Voter if member != leader && voters > 3 && self.next_random().is_multiple_of(2) => change(1, member),
            _ if member != leader && (role == Role::Observer || voters > 3) => change(0, member),
            _ => return Ok(()),
        };
        let engine = self.nodes[at].engine.as_mut().expect("the leader is running");
        if engine.propose(epoch, end, std::slice::from_ref(&value)).is_ok() {
            let proposed = &mut self.nodes[at].proposed;
            if proposed.values().any(|earlier| parse_change(earlier).is_some()) {
                return Err(format!(
                    "leader {leader} accepted a membership change at offset {end} while an earlier change was \
                     uncommitted"
                ));
            }
            proposed.insert(end, value.clone());
            self.changes += 1;
            let change = parse_change(&value).expect("the value is a membership change");
            self.record(format_args!("leader {leader} proposes {change:?} at offset {end}"));
            if !members.iter().any(|(id, _)| *id == change.member) {
                self.add_node(change.member, Disk::empty());
            }
        }
        self.process_effects(at)
    }

    /// Snapshots a random node's state and discards the log entries that the snapshot covers.
    fn compact(&mut self) {
        let at = self.random_below(self.nodes.len());
        let Node { disk, state, engine: Some(_), .. } = &mut self.nodes[at] else { return };
        let is_durable = state.offset < disk.base.offset + 1 + disk.entries.len() as i64;
        if state.offset > disk.base.offset && is_durable {
            disk.entries.drain(..(state.offset - disk.base.offset) as usize);
            disk.base = state.clone();
        }
    }

    fn apply_random_fault(&mut self) -> CheckResult {
        let at = self.random_below(self.nodes.len());
        match self.random_below(4) {
            0 if self.nodes[at].engine.is_some() => self.crash(at),
            0 | 1 => self.start(at),
            2 => {
                let ids: Vec<_> = self.nodes.iter().map(|node| node.id).collect();
                self.partitioned = ids.into_iter().filter(|_| self.next_random().is_multiple_of(3)).collect();
                let line = format!("network partition isolates {:?}", self.partitioned);
                self.record(line);
            }
            _ => self.partitioned.clear(),
        }
        Ok(())
    }

    /// Crashes a node. A random prefix of its pending writes reaches the disk, possibly followed by part of the next
    /// write.
    fn crash(&mut self, at: usize) {
        let (complete_writes, torn_entries) = (self.random_below(4), self.random_below(4));
        let node = &mut self.nodes[at];
        let mut writes = std::mem::take(&mut node.writes).into_iter();
        writes.by_ref().take(complete_writes).for_each(|write| node.disk.apply_write(&write));
        if let Some(write) = writes.next().filter(|write| write.snapshot.is_none()) {
            node.disk.recorded_end = node.disk.recorded_end.min(write.first_changed_offset().unwrap_or(Offset::MAX));
            node.disk.append_entries(&write.entries[..torn_entries.min(write.entries.len())]);
        }
        node.engine = None;
        if is_injected(Fault::MemberIdReused) && complete_writes == 0 {
            node.disk = Disk::empty();
        }
        let id = node.id;
        self.record(format_args!("node {id} crashes"));
    }

    fn start(&mut self, at: usize) {
        let (seed, restore_end) = (self.next_random(), self.random_below(2 * self.log.len().max(1)));
        let node = &mut self.nodes[at];
        if node.engine.is_some() || node.is_removed || node.disk.has_lost_entries() {
            return;
        }
        // The node may restart from an outdated state machine. The Raft engine then returns the committed entries again
        // so that they are reapplied.
        let (state, restored) = node.disk.restore(Offset(restore_end as i64));
        let options = EngineOptions {
            id: node.id,
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: 2,
            retained_bytes: 6_000,
            parse_change,
            is_valid_entry: |_| true,
            is_valid_snapshot: |_| true,
        };
        let mut line = String::new();
        let _ = write!(
            line,
            "node {} starts at applied offset {} with {} log entries",
            node.id,
            state.offset,
            restored.entries.len()
        );
        node.engine = Some(Engine::new(options, restored, seed));
        (node.state, node.is_active_leader) = (state, false);
        node.proposed.clear();
        self.record(line);
    }

    /// Ticks every node once, then delivers messages and completes writes.
    fn run_round(&mut self) -> CheckResult {
        for at in 0..self.nodes.len() {
            if let Some(engine) = &mut self.nodes[at].engine {
                engine.tick();
            }
            self.process_effects(at)?;
        }
        for _ in 0..40 {
            self.deliver()?;
            (0..self.nodes.len()).try_for_each(|at| self.write(at))?;
        }
        Ok(())
    }

    /// Stops all crashes and network partitions, then checks that the cluster commits new entries and replicates them
    /// to every member.
    fn converge(&mut self) -> CheckResult {
        self.record("crashes and network partitions stop");
        self.vote_crash_one_in = usize::MAX;
        self.partitioned.clear();
        (0..self.nodes.len()).for_each(|at| self.start(at));
        let goal = self.log.len() + 10;
        for _ in 0..CONVERGENCE_TIMEOUT_ROUNDS {
            if !self.lost.is_empty() {
                self.change_members()?;
            }
            self.propose()?;
            self.run_round()?;
            let members: Vec<_> = self.leader().map(|at| self.nodes[at].state.members()).unwrap_or_default();
            let lags =
                |id: &MemberId| self.index_of(*id).is_none_or(|at| self.nodes[at].state.offset + 1 < goal as i64);
            if !members.is_empty() && !members.iter().any(|(id, _)| lags(id)) {
                return Ok(());
            }
        }
        let describe = |node: &Node| (node.id, node.engine.is_some(), node.state.offset, node.state.members());
        let nodes: Vec<_> = self.nodes.iter().map(describe).collect();
        Err(format!(
            "the cluster did not converge on {goal} entries within {CONVERGENCE_TIMEOUT_ROUNDS} rounds: {nodes:?}"
        ))
    }
}
