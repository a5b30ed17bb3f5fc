//! Randomized tests of a consumer group (KIP-848) that includes classic members. Members join, leave, leave temporarily
//! and pause, responses are lost, topics are created, expanded and deleted, writes fail, and the coordinator restarts.
//!
//! After every step, each partition has at most one owner, no member consumes a partition that it does not own, and
//! member epochs never decrease. After the faults stop, every subscribed partition is consumed and the group stops
//! writing.
//!
//! `HISTORIES` sets the number of runs. A failure prints its seed, which `SEED` replays.

use std::collections::{BTreeMap, BTreeSet};

use chronik_coordinator::{Assignment, ConsumerGroupError, Heartbeat, HeartbeatResult, LeavingMember};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::{PartitionId, TopicId};

use crate::consumer_fixture::classic::ClassicClient;
use crate::consumer_fixture::*;

/// A simulated classic protocol member, eager or cooperative.
struct ClassicMember {
    client: ClassicClient,
    is_member: bool,
    paused_until_ms: i64,
}

/// A simulated consumer protocol member.
#[derive(Default)]
struct SimulatedMember {
    client: Client,
    is_member: bool,
    /// An assignment that the member has received but not applied yet.
    pending_assignment: Option<Assignment>,
    /// Whether the next heartbeat must be a full request, for example because a response was lost.
    needs_full_request: bool,
    /// The owned partitions that the member last reported.
    reported: Option<Assignment>,
    paused_until_ms: i64,
}

struct History {
    fixture: ConsumerFixture,
    rng: Rng,
    members: Vec<SimulatedMember>,
    classic_members: Vec<ClassicMember>,
    incarnations: u32,
    /// The last epoch that each member received.
    epochs: BTreeMap<String, i32>,
}

const NAMES: [&str; 4] = ["t", "u", "tv", "w"];

/// A regex for topics that start with `t`.
const PATTERN: &str = "t[a-z]*";

/// The simulated time between rounds of heartbeats once the faults have stopped and the group no longer changes.
const QUIET_ROUND_MS: i64 = 5_000;

impl History {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let mut fixture = ConsumerFixture::new(&[("t", 1 + rng.below(6) as i32), ("u", 1 + rng.below(3) as i32)]);
        fixture.settings.assignment_interval_ms = if rng.one_in(2) { 1_000 } else { 0 };
        let count = 2 + rng.below(4);
        let members = (0..count).map(|n| {
            let mut client = Client::new("", &[]);
            client.instance = rng.one_in(3).then(|| format!("i{n}"));
            client.assignor = rng.one_in(3).then(|| "range".to_owned());
            SimulatedMember { client, ..SimulatedMember::default() }
        });
        let members = members.collect();
        let mut classic_members = Vec::new();
        for n in 0..rng.below(3) {
            let topics: Vec<_> = NAMES.into_iter().filter(|_| !rng.one_in(3)).collect();
            let client = ClassicClient { eager: rng.one_in(2), ..ClassicClient::new(&format!("old{n}"), &topics) };
            classic_members.push(ClassicMember { client, is_member: false, paused_until_ms: 0 });
        }
        let mut history = History { fixture, rng, members, classic_members, incarnations: 0, epochs: BTreeMap::new() };
        (0..count as usize).for_each(|index| history.restart_client(index));
        history
    }

    /// Simulates a client restart, which creates a new member ID.
    fn restart_client(&mut self, index: usize) {
        self.incarnations += 1;
        let member = &mut self.members[index];
        member.client.member_id = format!("m{index}.{}", self.incarnations);
        member.client.epoch = 0;
        member.client.owned.clear();
        (member.is_member, member.pending_assignment, member.needs_full_request, member.reported) =
            (false, None, true, None);
        self.resubscribe(index);
    }

    fn resubscribe(&mut self, index: usize) {
        let by_pattern = self.rng.one_in(4);
        let names = NAMES.iter().filter(|_| !self.rng.one_in(3)).map(|name| (*name).to_owned()).collect();
        let client = &mut self.members[index].client;
        client.regex = Some(if by_pattern { PATTERN.to_owned() } else { String::new() });
        client.names = if by_pattern { Vec::new() } else { names };
        self.members[index].needs_full_request = true;
    }

    fn step(&mut self) {
        let index = self.rng.below(self.members.len() as u64) as usize;
        match self.rng.below(40) {
            0 => self.resubscribe(index),
            1 => self.leave(index, -1),
            2 => self.leave(index, -2),
            // The client crashes without leaving the group.
            3 => self.restart_client(index),
            4 => self.members[index].paused_until_ms = self.fixture.now_ms + self.rng.below(90_000) as i64,
            5 => {
                let name = NAMES[self.rng.below(4) as usize];
                let partitions = 1 + self.rng.below(8) as i32;
                let existing =
                    self.fixture.topics.all().find(|(existing, _)| *existing == name).map_or(0, |(_, t)| t.partitions);
                self.fixture.topics.put(name, partitions.max(existing));
            }
            6 if self.rng.one_in(2) => self.fixture.topics.remove(NAMES[self.rng.below(4) as usize]),
            7 => self.fixture.restart(),
            8..=12 => {
                let ms = self.rng.below(4_000) as i64;
                self.fixture.advance(ms);
            }
            13..=20 if !self.classic_members.is_empty() => self.classic_step(),
            _ => self.heartbeat(index),
        }
        self.check();
    }

    fn classic_step(&mut self) {
        let index = self.rng.below(self.classic_members.len() as u64) as usize;
        match self.rng.below(12) {
            0 => self.classic_members[index].paused_until_ms = self.fixture.now_ms + self.rng.below(30_000) as i64,
            1 => {
                let member_id = self.classic_members[index].client.member_id.clone();
                let leaver = LeavingMember { member_id, ..LeavingMember::default() };
                // The result of the request to leave is ignored, because the simulated client exits either way.
                let _ = self.fixture.with(|group, _| group.leave_classic(&[leaver]));
                self.fixture.store();
                self.classic_members[index].is_member = false;
                self.classic_members[index].client.owned.clear();
            }
            _ => self.classic_heartbeat(index),
        }
    }

    fn classic_heartbeat(&mut self, index: usize) {
        let classic = &mut self.classic_members[index];
        if classic.paused_until_ms > self.fixture.now_ms {
            return;
        }
        let result = if classic.is_member {
            classic.client.heartbeat(&mut self.fixture)
        } else {
            classic.client.rejoin(&mut self.fixture)
        };
        match result {
            Ok(()) | Err(ErrorCode::RebalanceInProgress) => classic.is_member = true,
            Err(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                classic.is_member = false;
                classic.client.owned.clear();
            }
            Err(other) => panic!("unexpected error for a classic member: {other:?}"),
        }
    }

    fn leave(&mut self, index: usize, member_epoch: i32) {
        let member = &self.members[index];
        if member_epoch == -2 && member.client.instance.is_none() {
            return;
        }
        let request = Heartbeat { member_epoch, ..member.client.minimal_request() };
        // The result of the request to leave is ignored, because the simulated client exits either way.
        let _ = self.fixture.heartbeat(request);
        self.restart_client(index);
    }

    fn heartbeat(&mut self, index: usize) {
        let member = &mut self.members[index];
        if member.paused_until_ms > self.fixture.now_ms {
            return;
        }
        // The simulated member first applies the assignment that it last received. At random, it postpones this to a
        // later heartbeat.
        if let Some(pending) = member.pending_assignment.take_if(|_| !self.rng.one_in(3)) {
            member.client.owned = pending;
        }
        let mut request = if member.needs_full_request || self.rng.one_in(8) {
            member.client.full_request()
        } else {
            member.client.minimal_request()
        };
        if member.client.epoch == 0 {
            member.client.owned.clear();
            member.pending_assignment = None;
            request = member.client.full_request();
        } else if request.owned.is_none() && member.reported.as_ref() != Some(&member.client.owned) {
            request.owned = Some(member.client.owned.clone());
        }
        let reported = request.owned.clone();
        let result = self.fixture.heartbeat_unstored(request);
        if self.fixture.group.has_changes() && self.rng.one_in(20) {
            // This step simulates a failed write of the group's state: the unstored changes are lost and no response is
            // sent.
            self.fixture.restart();
            self.members[index].needs_full_request = true;
            return;
        }
        self.fixture.store();
        if self.rng.one_in(10) {
            self.members[index].needs_full_request = true;
            return;
        }
        match result {
            Ok(response) => self.on_response(index, response, reported),
            Err(rejection) => self.on_error(index, &rejection),
        }
    }

    fn on_response(&mut self, index: usize, response: HeartbeatResult, reported: Option<Assignment>) {
        let last = self.epochs.entry(response.member_id.clone()).or_default();
        assert!(response.member_epoch >= *last, "epoch of member {} decreased from {last}", response.member_id);
        *last = response.member_epoch;
        let member = &mut self.members[index];
        (member.client.epoch, member.is_member, member.needs_full_request) = (response.member_epoch, true, false);
        member.reported = reported.or(member.reported.take());
        let Some(assignment) = response.assignment else { return };
        // The simulated member starts consuming newly assigned partitions immediately, but may delay giving up revoked
        // ones.
        let mut kept = Assignment::new();
        for (topic_id, partitions) in &member.client.owned {
            let assigned = assignment.get(topic_id);
            let both: BTreeSet<PartitionId> = partitions
                .iter()
                .copied()
                .filter(|partition| assigned.is_some_and(|assigned| assigned.contains(partition)))
                .collect();
            if !both.is_empty() {
                kept.insert(*topic_id, both);
            }
        }
        if kept == member.client.owned {
            member.client.owned = assignment;
            member.pending_assignment = None;
        } else {
            member.pending_assignment = Some(assignment);
        }
    }

    fn on_error(&mut self, index: usize, rejection: &ConsumerGroupError) {
        match rejection.error {
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                let member = &mut self.members[index];
                self.epochs.remove(&member.client.member_id);
                member.client.epoch = 0;
                member.client.owned.clear();
                (member.is_member, member.pending_assignment, member.reported) = (false, None, None);
            }
            // The previous member with this instance ID is still in the group.
            ErrorCode::UnreleasedInstanceId => {}
            ErrorCode::FencedInstanceId => self.restart_client(index),
            other => panic!("unexpected error {other:?}: {}", rejection.message),
        }
    }

    fn check(&self) {
        let (mut owners, mut present) = (Vec::with_capacity(32), Vec::with_capacity(8));
        for (member_id, epoch, owned_sets) in self.fixture.group.member_partitions() {
            if epoch >= 0 {
                present.push(member_id);
            }
            for (topic_id, partitions) in owned_sets.into_iter().flatten() {
                owners.extend(partitions.keys().map(|partition| ((*topic_id, *partition), member_id)));
            }
        }
        owners.sort_unstable();
        for pair in owners.windows(2) {
            let [(key, one), (other_key, other)] = pair else { unreachable!("windows(2) yields pairs") };
            assert!(key != other_key, "partition {key:?} is owned by both {one} and {other}");
        }
        let consumers = self.members.iter().filter(|member| member.is_member);
        let consumers = consumers.map(|member| (&member.client.member_id, &member.client.owned));
        let classic = self
            .classic_members
            .iter()
            .filter(|classic| classic.is_member)
            .map(|classic| (&classic.client.member_id, &classic.client.owned));
        for (member_id, owned) in consumers.chain(classic) {
            if !present.contains(&member_id.as_str()) {
                // The coordinator removed this member, which does not find out until its next heartbeat.
                continue;
            }
            for key in topic_partitions(owned) {
                let owner = owners.binary_search_by_key(&key, |(key, _)| *key).ok().map(|index| owners[index].1);
                assert_eq!(owner, Some(member_id.as_str()), "{member_id} consumes partition {key:?} without owning it");
            }
        }
    }

    /// Stops injecting faults and sends heartbeats until the group converges.
    fn run_until_stable(&mut self) {
        self.members.iter_mut().for_each(|member| member.paused_until_ms = 0);
        self.classic_members.iter_mut().for_each(|classic| classic.paused_until_ms = 0);
        let mut quiet = 0;
        for _ in 0..400 {
            let before = self.fixture.writes;
            self.fixture.advance(if quiet == 0 { 1_000 } else { QUIET_ROUND_MS });
            for index in 0..self.members.len() {
                self.reliable_heartbeat(index);
                self.check();
            }
            for index in 0..self.classic_members.len() {
                self.classic_heartbeat(index);
                self.check();
            }
            quiet = if self.fixture.writes == before { quiet + 1 } else { 0 };
            // One minute is long enough for stale sessions to expire and for regexes to be resolved again.
            if quiet * QUIET_ROUND_MS > 60_000 {
                return self.check_converged();
            }
        }
        panic!("group did not converge: {:?}", self.fixture.group);
    }

    fn reliable_heartbeat(&mut self, index: usize) {
        let member = &mut self.members[index];
        if let Some(pending) = member.pending_assignment.take() {
            member.client.owned = pending;
        }
        let request = member.client.full_request();
        let reported = request.owned.clone();
        match self.fixture.heartbeat(request) {
            Ok(response) => self.on_response(index, response, reported),
            Err(rejection) => self.on_error(index, &rejection),
        }
    }

    fn check_converged(&self) {
        assert_eq!(self.fixture.state(), "Stable");
        let mut consumed: BTreeSet<_> = BTreeSet::new();
        for member in &self.members {
            consumed.extend(topic_partitions(&member.client.owned));
        }
        for classic in &self.classic_members {
            consumed.extend(topic_partitions(&classic.client.owned));
        }
        for (name, topic) in self.fixture.topics.all() {
            let subscribes = |client: &Client| {
                client.names.contains(name) || (client.regex.as_deref() == Some(PATTERN) && name.starts_with('t'))
            };
            let by_classic = self.classic_members.iter().any(|classic| classic.client.topics.contains(name));
            let subscribed = by_classic || self.members.iter().any(|member| subscribes(&member.client));
            for partition in 0..topic.partitions {
                assert_eq!(consumed.contains(&(topic.id, PartitionId(partition))), subscribed, "{name}-{partition}");
            }
        }
    }
}

fn topic_partitions(assignment: &Assignment) -> impl Iterator<Item = (TopicId, PartitionId)> {
    assignment.iter().flat_map(|(topic_id, partitions)| partitions.iter().map(|partition| (*topic_id, *partition)))
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn invariants_hold_for_all_seeds() {
    let seeds = match env_number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..env_number("HISTORIES").unwrap_or(1_000),
    };
    let (mut epochs, mut restarts) = (0, 0);
    for seed in seeds {
        let run = std::panic::catch_unwind(|| {
            let mut history = History::new(seed);
            for _ in 0..300 {
                history.step();
            }
            history.run_until_stable();
            (history.fixture.group.epoch(), history.fixture.restarts)
        });
        match run {
            Ok((run_epochs, restarts_of_run)) => {
                epochs += i64::from(run_epochs);
                restarts += u64::from(restarts_of_run);
            }
            Err(payload) => {
                eprintln!("SEED={seed}");
                std::panic::resume_unwind(payload);
            }
        }
    }
    println!("{epochs} epochs, {restarts} restarts");
}
