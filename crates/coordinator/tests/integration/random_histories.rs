//! Randomized tests of a classic group. Members join, leave, pause and lose connections, writes fail, and the
//! coordinator restarts. Every response is checked against the protocol's guarantees.
//!
//! In each generation one member owns a single partition and commits its position. The next owner must resume from that
//! offset.
//!
//! `HISTORIES` sets the number of runs. A failure prints its seed, which `SEED` replays.

use std::collections::BTreeMap;

use chronik_coordinator::{ClassicGroup, ClassicSettings, JoinRequest, Waiter};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::rng::Rng;

use crate::common::*;

/// A client's phase in the group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientPhase {
    Idle,
    Joining(Waiter),
    Syncing(Waiter),
    Consuming,
}

/// The state of a simulated client.
struct Client {
    instance: Option<String>,
    requires_member_id: bool,
    member_id: String,
    generation: i32,
    /// The IDs of the members that this client must assign partitions to as the group leader. Empty if it is not the
    /// leader.
    assigned: Vec<String>,
    phase: ClientPhase,
    last_beat_ms: i64,
    /// The client's position in the partition, or `None` if it does not own the partition.
    position: Option<i64>,
}

/// An offset commit that is in flight.
struct Commit {
    member_id: String,
    instance: Option<String>,
    generation: i32,
    offset: i64,
}

/// A model of the group's committed offset for the test's only partition. Commits become durable in order with the
/// group's other writes.
#[derive(Default)]
struct OffsetStore {
    durable: i64,
    /// Offset commits that the group accepted but that are not durable or acknowledged yet, in order.
    queued: Vec<i64>,
    acknowledged: i64,
    /// The group generation of the last accepted offset commit.
    generation: i32,
    accepted: u64,
}

impl OffsetStore {
    fn accept(&mut self, generation: i32, offset: i64) {
        assert!(
            generation >= self.generation,
            "commit from generation {generation} was accepted after one from generation {}",
            self.generation
        );
        let latest = self.queued.last().copied().unwrap_or(self.durable);
        assert!(
            offset > latest,
            "commit of offset {offset} in generation {generation} does not advance past offset {latest}"
        );
        self.generation = generation;
        self.queued.push(offset);
        self.accepted += 1;
    }

    /// Makes the first `count` pending offset commits durable and drops the rest.
    fn persist(&mut self, count: usize) {
        self.durable = self.queued.drain(..).take(count).next_back().unwrap_or(self.durable);
        assert!(self.durable >= self.acknowledged, "an acknowledged commit was lost");
    }
}

/// Assignments in this test are plain strings. This suffix marks the one whose member owns the test's only partition.
const PARTITION: &str = " with the partition";

struct History {
    fixture: ClassicFixture,
    rng: Rng,
    clients: Vec<Client>,
    /// The leader's assignment by generation and member ID.
    plans: BTreeMap<(i32, String), String>,
    /// The members of each generation, as listed in the leader's JoinGroup response.
    rosters: BTreeMap<i32, Vec<String>>,
    /// The latest generation in which a member received an assignment.
    last_assigned_generation: i32,
    restarts: u32,
    offsets: OffsetStore,
    /// Offset commits that are still in flight from clients that have since crashed.
    delayed_commits: Vec<Commit>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let settings = ClassicSettings {
            initial_rebalance_delay_ms: if rng.one_in(3) { 3000 } else { 0 },
            max_size: if rng.one_in(8) { 2 } else { usize::MAX },
            ..SETTINGS
        };
        let clients = (0..2 + rng.below(3)).map(|n| Client {
            instance: (rng.one_in(3)).then(|| format!("i{n}")),
            requires_member_id: !rng.one_in(3),
            member_id: String::new(),
            generation: -1,
            assigned: Vec::new(),
            phase: ClientPhase::Idle,
            last_beat_ms: 0,
            position: None,
        });
        let clients = clients.collect();
        History {
            fixture: ClassicFixture::new(settings),
            rng,
            clients,
            plans: BTreeMap::new(),
            rosters: BTreeMap::new(),
            last_assigned_generation: 0,
            restarts: 0,
            offsets: OffsetStore::default(),
            delayed_commits: Vec::new(),
        }
    }

    fn step(&mut self) {
        let index = self.rng.below(self.clients.len() as u64) as usize;
        match self.rng.below(24) {
            0..=6 => self.advance_client(index),
            7 => self.join(index),
            8 => self.leave(index),
            9 => self.crash_client(index),
            10..=14 => self.complete_writes(),
            15 => {
                self.offsets.persist(0);
                self.fixture.complete_write(Err(ErrorCode::KafkaStorageError));
            }
            16 => self.restart(),
            17 => self.stale_heartbeat(index),
            18 if !self.delayed_commits.is_empty() => self.late_commit(),
            18 => {
                let far = self.rng.below(70_000) as i64;
                self.fixture.advance(far);
            }
            _ => {
                let near = self.rng.below(900) as i64;
                self.fixture.advance(near);
            }
        }
        for client in 0..self.clients.len() {
            self.poll_response(client);
        }
    }

    /// Completes all pending writes successfully.
    fn complete_writes(&mut self) {
        self.offsets.persist(usize::MAX);
        self.offsets.acknowledged = self.offsets.durable;
        self.fixture.complete_write(Ok(()));
    }

    /// Performs the client's next regular action: join, wait or heartbeat.
    fn advance_client(&mut self, index: usize) {
        match self.clients[index].phase {
            ClientPhase::Idle => self.join(index),
            ClientPhase::Joining(_) | ClientPhase::Syncing(_) => {}
            ClientPhase::Consuming => self.heartbeat(index),
        }
    }

    /// Sends JoinGroup, even if a request is still pending, as a client does after losing its connection.
    fn join(&mut self, index: usize) {
        let client = &self.clients[index];
        let protocols: &[&str] = if self.rng.one_in(4) { &["sticky", "range"] } else { &["range", "sticky"] };
        let request = JoinRequest {
            instance_id: client.instance.clone(),
            requires_member_id: client.requires_member_id,
            protocols: protocols_of(protocols),
            ..join(&client.member_id)
        };
        self.clients[index].phase = ClientPhase::Joining(self.fixture.begin_join(request));
    }

    fn sync(&mut self, index: usize) {
        let client = &self.clients[index];
        let (generation, member_id) = (client.generation, client.member_id.clone());
        let mut plan = Vec::new();
        for (number, member) in client.assigned.iter().enumerate() {
            let has_partition = number == generation as usize % client.assigned.len();
            let share = format!("{generation} {member} by {member_id}{}", if has_partition { PARTITION } else { "" });
            plan.push((member.clone(), share));
        }
        for (member, share) in &plan {
            // Only the leader's first assignment in a generation counts, although the leader may send it again.
            self.plans.entry((generation, member.clone())).or_insert_with(|| share.clone());
        }
        let plan: Vec<_> = plan.iter().map(|(member, share)| (member.as_str(), share.as_str())).collect();
        let waiter = self.fixture.begin_sync(&member_id, generation, &plan);
        self.clients[index].phase = ClientPhase::Syncing(waiter);
    }

    fn heartbeat(&mut self, index: usize) {
        let now_ms = self.fixture.now_ms;
        let client = &mut self.clients[index];
        let instance = client.instance.as_deref();
        let result = self.fixture.group.heartbeat(now_ms, &client.member_id, instance, client.generation);
        let commit = self.fixture.group.check_commit(now_ms, &client.member_id, instance, client.generation);
        match result {
            Ok(()) => {
                assert_eq!(
                    client.generation,
                    self.fixture.group.generation(),
                    "a heartbeat from an old generation was accepted"
                );
                client.last_beat_ms = now_ms;
            }
            Err(ErrorCode::RebalanceInProgress) => {
                assert_eq!(commit, Ok(()), "a member should be able to commit before it rejoins");
                client.phase = ClientPhase::Idle;
            }
            Err(error) => client.on_error(error),
        }
        if commit.is_ok() {
            assert_eq!(
                client.generation,
                self.fixture.group.generation(),
                "a commit from an old generation was accepted"
            );
            if let Some(position) = &mut client.position {
                *position += 1;
                self.offsets.accept(client.generation, *position);
            }
        }
    }

    /// Checks that a delayed heartbeat and a delayed offset commit from the previous generation are rejected.
    fn stale_heartbeat(&mut self, index: usize) {
        let client = &self.clients[index];
        let (now_ms, instance) = (self.fixture.now_ms, client.instance.as_deref());
        let old = self.fixture.group.generation() - 1;
        if old > 0 {
            assert!(self.fixture.group.heartbeat(now_ms, &client.member_id, instance, old).is_err());
            assert!(self.fixture.group.check_commit(now_ms, &client.member_id, instance, old).is_err());
        }
    }

    /// Delivers an offset commit that was still in flight when its client crashed.
    fn late_commit(&mut self) {
        let Commit { member_id, instance, generation, offset } = self.delayed_commits.remove(0);
        let group = &mut self.fixture.group;
        if group.check_commit(self.fixture.now_ms, &member_id, instance.as_deref(), generation).is_ok() {
            self.offsets.accept(generation, offset);
        }
    }

    fn leave(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let (member_id, instance) = (std::mem::take(&mut client.member_id), client.instance.clone());
        (client.phase, client.position) = (ClientPhase::Idle, None);
        self.fixture.leave(&[(&member_id, instance.as_deref())]);
    }

    /// Simulates a client that crashes without leaving the group and restarts.
    fn crash_client(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let (member_id, instance) = (std::mem::take(&mut client.member_id), client.instance.clone());
        client.phase = ClientPhase::Idle;
        if let Some(position) = client.position.take() {
            self.delayed_commits.push(Commit {
                member_id,
                instance,
                generation: client.generation,
                offset: position + 1,
            });
        }
    }

    /// Simulates a coordinator failover. The group is restored from storage, and pending responses are lost.
    fn restart(&mut self) {
        self.restarts += 1;
        self.fixture.storing = None;
        self.fixture.responses.clear();
        let kept = self.rng.below(self.offsets.queued.len() as u64 + 1) as usize;
        self.offsets.persist(kept);
        let settings = self.fixture.group.settings();
        self.fixture.group = match self.fixture.disk.clone() {
            Some(stored) => ClassicGroup::restore(settings, &stored, self.fixture.now_ms),
            None => ClassicGroup::new(settings),
        };
        assert!(
            self.fixture.group.generation() >= self.last_assigned_generation,
            "a generation whose assignment was delivered should survive a restart"
        );
        // After a restart, the group reuses generation IDs that were never stored, so the test forgets what it recorded
        // for them.
        let kept = self.fixture.group.generation();
        self.plans.retain(|(generation, _), _| *generation <= kept);
        self.rosters.retain(|generation, _| *generation <= kept);
        for client in &mut self.clients {
            if client.phase != ClientPhase::Consuming {
                client.phase = ClientPhase::Idle;
            }
        }
    }

    /// Processes the client's pending response, if it has arrived.
    fn poll_response(&mut self, index: usize) {
        match self.clients[index].phase {
            ClientPhase::Joining(waiter) => {
                let Some(joined) = self.fixture.take_join_response(waiter) else { return };
                let client = &mut self.clients[index];
                if joined.error != ErrorCode::None {
                    if joined.error == ErrorCode::MemberIdRequired {
                        client.member_id = joined.member_id;
                    }
                    return client.on_error(joined.error);
                }
                client.member_id = joined.member_id.clone();
                if joined.generation != client.generation {
                    client.position = None;
                }
                client.generation = joined.generation;
                assert!(joined.generation <= self.fixture.group.generation());
                let leads = joined.leader == joined.member_id;
                assert!(leads || joined.members.is_empty(), "only the leader should receive the member list");
                client.assigned.clear();
                if leads && !joined.skip_assignment {
                    let members: Vec<_> = joined.members.iter().map(|member| member.member_id.clone()).collect();
                    assert!(members.contains(&joined.member_id));
                    self.rosters.entry(joined.generation).or_insert_with(|| members.clone());
                    client.assigned = members;
                }
                self.sync(index);
            }
            ClientPhase::Syncing(waiter) => {
                let Some(synced) = self.fixture.take_sync_response(waiter) else { return };
                let client = &mut self.clients[index];
                match synced {
                    Ok(synced) => {
                        let share = String::from_utf8(synced.assignment.to_vec()).expect("assignment should be UTF-8");
                        self.last_assigned_generation = self.last_assigned_generation.max(client.generation);
                        client.phase = ClientPhase::Consuming;
                        client.last_beat_ms = self.fixture.now_ms;
                        // A client that already owned the partition continues from its own position.
                        let committed = self.offsets.durable;
                        let position = client.position.unwrap_or(committed).max(committed);
                        client.position = share.ends_with(PARTITION).then_some(position);
                        // The received assignment is compared with the leader's only for dynamic members, because a
                        // static member's assignment may have been made under its previous member ID.
                        if client.instance.is_none() {
                            let plan = self.plans.get(&(client.generation, client.member_id.clone()));
                            assert_eq!(
                                Some(&share),
                                plan,
                                "the member should receive the leader's assignment for its generation"
                            );
                        }
                    }
                    Err(error) => client.on_error(error),
                }
            }
            ClientPhase::Idle | ClientPhase::Consuming => {}
        }
    }

    /// Stops injecting faults and checks that the clients converge on one generation: all of them, or as many as
    /// `group.max.size` allows.
    fn run_until_stable(&mut self) {
        let expected_members = self.fixture.group.settings().max_size.min(self.clients.len());
        for _ in 0..4000 {
            self.complete_writes();
            for index in 0..self.clients.len() {
                self.poll_response(index);
                self.advance_client(index);
            }
            self.fixture.advance(200);
            let generation = self.fixture.group.generation();
            let settled = |client: &&Client| client.phase == ClientPhase::Consuming && client.generation == generation;
            let consuming = self.clients.iter().filter(settled).count();
            if consuming == expected_members && self.fixture.group.members().len() == consuming {
                return;
            }
        }
        let phases: Vec<_> = self.clients.iter().map(|client| (client.phase, client.generation)).collect();
        panic!(
            "group did not converge: clients {phases:?}, generation {}, state {:?}",
            self.fixture.group.generation(),
            self.fixture.group.state()
        );
    }
}

fn protocols_of(names: &[&str]) -> Vec<chronik_coordinator::Protocol> {
    protocols(names)
}

impl Client {
    fn on_error(&mut self, error: ErrorCode) {
        self.phase = ClientPhase::Idle;
        match error {
            ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress | ErrorCode::KafkaStorageError => {}
            ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::FencedInstanceId
            | ErrorCode::GroupMaxSizeReached => {
                self.member_id.clear();
                self.position = None;
            }
            other => panic!("unexpected error for a member: {other:?}"),
        }
    }
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("environment variable should be a number"))
}

#[test]
fn invariants_hold_for_all_seeds() {
    let seeds = match env_number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..env_number("HISTORIES").unwrap_or(5_000),
    };
    let (mut generations, mut restarts, mut commits) = (0, 0, 0);
    for seed in seeds {
        let run = std::panic::catch_unwind(|| {
            let mut history = History::new(seed);
            for _ in 0..20 + history.rng.below(200) {
                history.step();
            }
            history.run_until_stable();
            (history.fixture.group.generation(), history.restarts, history.offsets.accepted)
        });
        match run {
            Ok((run_generations, restarts_of_run, commits_of_run)) => {
                generations += i64::from(run_generations);
                restarts += restarts_of_run;
                commits += commits_of_run;
            }
            Err(payload) => {
                eprintln!("seed {seed}");
                std::panic::resume_unwind(payload);
            }
        }
    }
    println!("{generations} generations, {restarts} restarts, {commits} commits");
}
