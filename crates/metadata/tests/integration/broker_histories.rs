//! Randomized test of broker restarts, leader changes and controller failovers. Checks that the metadata is consistent
//! after every log entry, and that a replica that lacks an acknowledged record never becomes the leader.

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::image::{Configs, Partition, Topic};
use chronik_metadata::request::*;
use chronik_metadata::{Image, Record, snapshot};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

use crate::common::*;

const BROKERS: u64 = 5;
type PartitionKey = (TopicId, PartitionId);

/// A simulated cluster: the controller's state, plus ground truth about which replicas have which records.
struct Simulation {
    rng: Rng,
    config: ControllerConfig,
    controller: Controller,
    epoch: LeaderEpoch,
    now_ms: u64,
    next_ms: Option<u64>,
    /// The epoch and records of each entry. Entries after the committed image can be lost in a failover.
    log: Vec<(LeaderEpoch, Vec<Record>)>,
    committed: Image,
    /// For each partition, the replicas that have every acknowledged record. A partition that is not in the map has
    /// those records on all of its replicas.
    complete: BTreeMap<PartitionKey, BTreeSet<BrokerId>>,
    /// For each partition with ISR change requests from its leader: the partition epoch that they were based on, and
    /// every broker that any of them listed.
    requested_isrs: BTreeMap<PartitionKey, (i32, BTreeSet<BrokerId>)>,
    acknowledged: usize,
    lost_entries: usize,
    /// The number of times that replicas were removed from a partition.
    moved: usize,
    /// The number of reassignments started to move replicas off offline brokers. `canceled` counts those that were
    /// canceled because the broker came back.
    replaced: usize,
    canceled: usize,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        // The size limit for metadata log entries is low, so that fencing one broker takes several entries.
        let limits = Limits { max_entry_bytes: 300 + rng.below(2_000) as usize, ..Limits::default() };
        let config = ControllerConfig {
            limits,
            // `broker.replacement.timeout.ms` is unrealistically short, so that replicas are often moved off offline
            // brokers.
            broker_replacement_timeout_ms: Some(1_000 * rng.below(4)).filter(|ms| *ms > 0),
            ..ControllerConfig::default()
        };
        let mut sim = Simulation {
            controller: Controller::new(seed, LeaderEpoch(0), Image::default(), config.clone()),
            rng,
            config,
            epoch: LeaderEpoch(0),
            now_ms: 0,
            next_ms: None,
            log: Vec::new(),
            committed: Image::default(),
            complete: BTreeMap::new(),
            requested_isrs: BTreeMap::new(),
            acknowledged: 0,
            lost_entries: 0,
            moved: 0,
            replaced: 0,
            canceled: 0,
        };
        sim.elect_controller();
        sim
    }

    fn push(&mut self, records: Vec<Record>) {
        if records.is_empty() {
            return;
        }
        self.log.push((self.epoch, records));
        let pending = self.controller.pending_image();
        check_invariants(pending);
        for (key, complete) in &self.complete {
            let Some(partition) = pending.partition(key.0, key.1) else { continue };
            let may_lead = partition.isr().iter().chain(partition.elr());
            let lacking: Vec<_> = may_lead.filter(|id| !complete.contains(id)).collect();
            assert!(
                lacking.is_empty(),
                "replicas {lacking:?} are in the ISR or ELR of {partition:?}, but only {complete:?} have all \
                 acknowledged records"
            );
        }
    }

    fn submit(&mut self, request: Request) {
        let decision = self.controller.handle(self.now_ms as i64, request);
        self.push(decision.records);
    }

    /// Commits a random number of the oldest uncommitted metadata log entries.
    fn commit(&mut self) {
        let from = (self.committed.offset() + 1).0 as usize;
        let to = from + self.rng.below((self.log.len() - from) as u64 + 1) as usize;
        for (epoch, records) in &self.log[from..to] {
            self.committed.apply(self.committed.offset() + 1, *epoch, records);
            for (key, complete) in &mut self.complete {
                // A broker deletes its log when it is no longer a replica of the partition.
                let partition = self.committed.partition(key.0, key.1);
                complete.retain(|id| partition.is_none_or(|partition| partition.has_replica_on(*id)));
            }
        }
    }

    /// Fails over to a new controller, which keeps all committed entries and possibly some uncommitted ones.
    fn elect_controller(&mut self) {
        self.commit();
        let kept = (self.committed.offset() + 1).0 as usize;
        self.lost_entries += self.log.len() - kept;
        self.log.truncate(kept);
        self.epoch = self.epoch.next();
        self.controller = Controller::new(self.rng.next_u64(), self.epoch, self.committed.clone(), self.config.clone());
        let node_id = BrokerId(1 + self.rng.below(3) as i32);
        self.submit(Request::Activate(Activate {
            node_id,
            cluster_id: "c".to_owned(),
            incarnation_id: uuid::Uuid::from_u128(1),
            ..Activate::default()
        }));
        self.next_ms = Some(self.now_ms);
    }

    fn tick(&mut self) {
        let before = self.controller.pending_image().clone();
        if self.controller.wants_disk_reports() {
            // Large replicas leave no headroom, so moves are also withheld and canceled.
            let replica_bytes = if self.rng.below(20) == 0 { 300_000_000 } else { 1_000 };
            before.brokers().for_each(|broker| self.submit(disk_report(&before, broker.id, replica_bytes)));
        }
        let tick = self.controller.tick(self.now_ms);
        self.next_ms = tick.next_ms;
        self.check_replaced(&before, &tick.records);
        self.push(tick.records);
    }

    /// Checks the reassignments that move replicas off offline brokers: they must remove only fenced brokers, add only
    /// unfenced brokers, and keep the replication factor.
    fn check_replaced(&mut self, before: &Image, records: &[Record]) {
        let pending = self.controller.pending_image();
        let is_up = |id: &BrokerId| pending.broker(*id).is_some_and(|broker| !broker.fenced);
        for record in records {
            let Record::PartitionChange(change) = record else { continue };
            let lookup =
                |image: &Image| image.partition(change.topic_id.uuid(), PartitionId(change.partition)).cloned();
            let (Some(before), Some(after)) = (lookup(before), lookup(pending)) else { continue };
            let removed = after.removing().iter().filter(|id| !before.removing().contains(id));
            if removed.clone().count() > 0 {
                let mut added = after.adding().iter().filter(|id| !before.adding().contains(id)).peekable();
                assert!(added.peek().is_some() && added.all(is_up), "{before:?} became {after:?}");
                assert!(!removed.clone().any(is_up), "{before:?} became {after:?}");
                assert_eq!(
                    after.target_replicas().count(),
                    before.target_replicas().count(),
                    "{before:?} became {after:?}"
                );
                self.replaced += 1;
            } else if !after.is_reassigning() && before.adding().iter().any(|id| !after.has_replica_on(*id)) {
                self.canceled += 1;
            }
        }
    }

    /// Advances the clock and runs the controller's timers whenever they are due. One call in ten skips the timers to
    /// simulate a stalled controller.
    fn advance_time(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        let is_stalled = self.rng.below(10) == 0;
        while let Some(next_ms) = self.next_ms.filter(|next_ms| *next_ms <= end_ms && !is_stalled) {
            self.now_ms = self.now_ms.max(next_ms);
            self.tick();
            if self.rng.below(4) == 0 {
                return;
            }
        }
        self.now_ms = end_ms;
    }

    fn heartbeat_from(&mut self, broker_id: BrokerId, random_flags: bool) {
        const BAD_DISKS: [DiskState; 3] = [DiskState::Low, DiskState::Full, DiskState::Failed];
        let heartbeat = BrokerHeartbeat {
            broker_id,
            broker_epoch: self.committed.broker(broker_id).map_or(0, |broker| broker.epoch),
            metadata_offset: self.committed.offset(),
            want_fence: random_flags && self.rng.below(8) == 0,
            want_shut_down: random_flags && self.rng.below(8) == 0,
            fingerprint: None,
            sync_latency: Default::default(),
            supported_level: LATEST_LEVEL,
            unreachable_brokers: Vec::new(),
            disk: if random_flags && self.rng.below(8) == 0 {
                *self.rng.pick(&BAD_DISKS)
            } else {
                DiskState::default()
            },
        };
        let response = self.controller.heartbeat(self.now_ms, &self.committed, heartbeat);
        if response.is_ok_and(|response| response.should_shut_down) {
            assert_eq!(self.committed.load(broker_id).leaders, 0, "a broker that may shut down still leads partitions");
        }
        self.report_logs_from(broker_id);
    }

    /// Reports a broker's logs and runs the controller's timers. A replica outside the ELR has more records of a later
    /// epoch, which must not get it elected.
    fn report_logs_from(&mut self, broker_id: BrokerId) {
        let log = |partition: &Partition| match partition.elr().contains(&broker_id) {
            true => LogSummary { last_epoch: LeaderEpoch(0), end_offset: Offset(5), ..TRUSTED_LOG },
            false => LogSummary { last_epoch: LeaderEpoch(1), end_offset: Offset(9), ..TRUSTED_LOG },
        };
        let request = log_reports(self.controller.pending_image(), broker_id, log);
        self.submit(request);
        self.tick();
    }

    /// Simulates a write to each partition. It reaches the whole ISR and is acknowledged if the ISR meets
    /// `min.insync.replicas`.
    fn produce(&mut self) {
        for topic in self.committed.topics() {
            for (index, partition) in topic.indexed_partitions() {
                // While an ISR expansion is pending, a real leader waits for the larger ISR before it acknowledges a
                // write. This simulation simply acknowledges nothing in that state; other tests cover the leader's
                // behavior.
                let requested = self
                    .requested_isrs
                    .get(&(topic.id, index))
                    .filter(|(epoch, _)| *epoch == partition.partition_epoch);
                let waits =
                    requested.is_some_and(|(_, members)| members.iter().any(|id| !partition.isr().contains(id)));
                if !waits && partition.leader >= 0 && meets_min_isr(&self.committed, topic.name(), partition) {
                    self.complete.insert((topic.id, index), partition.isr().iter().copied().collect());
                    self.acknowledged += 1;
                }
            }
        }
    }

    /// Has a random leader remove a follower from its ISR, or add one that has caught up.
    fn alter_isr(&mut self) {
        let topics: Vec<_> = self.committed.topics().collect();
        if topics.is_empty() {
            return;
        }
        let topic = *self.rng.pick(&topics);
        let index = PartitionId(self.rng.below(topic.partitions().len() as u64) as i32);
        let partition = &topic.partitions()[index.0 as usize];
        let epoch = |id: BrokerId| self.committed.broker(id).map_or(-1, |broker| broker.epoch);
        let changed = *self.rng.pick(partition.replicas());
        let mut isr: Vec<_> = partition.isr().iter().filter(|id| **id != changed).map(|id| (*id, -1)).collect();
        if !partition.isr().contains(&changed) {
            isr.push((changed, epoch(changed)));
            if let Some(complete) = self.complete.get_mut(&(topic.id, index)) {
                complete.insert(changed);
            }
        }
        // Some requests carry a stale partition epoch, like delayed or duplicated ones.
        let late = (self.rng.below(10) == 0) as i32;
        let requested = self.requested_isrs.entry((topic.id, index)).or_default();
        if requested.0 != partition.partition_epoch {
            *requested = (partition.partition_epoch, BTreeSet::new());
        }
        requested.1.extend(isr.iter().map(|(id, _)| *id));
        let request = AlterPartition {
            broker_id: partition.leader,
            broker_epoch: epoch(partition.leader),
            topic_id: topic.id,
            partition: index,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch - late,
            isr,
        };
        let in_sync = request.isr.iter().map(|(id, _)| *id).collect();
        self.submit_for((topic.id, index), in_sync, Request::AlterPartition(request));
    }

    /// Starts or cancels a reassignment of a random partition.
    fn reassign(&mut self) {
        let topics: Vec<_> = self.committed.topics().collect();
        if topics.is_empty() {
            return;
        }
        let topic = *self.rng.pick(&topics);
        let partition = PartitionId(self.rng.below(topic.partitions().len() as u64) as i32);
        let mut brokers: Vec<_> = (1..=BROKERS as i32).map(BrokerId).collect();
        let count = 1 + self.rng.below(4);
        let mut draw = |_| brokers.swap_remove(self.rng.below(brokers.len() as u64) as usize);
        let replicas = (0..count).map(&mut draw).collect();
        let key = (topic.id, partition);
        let reassignment = Reassignment {
            topic: topic.name().to_owned(),
            partition,
            replicas: (self.rng.below(5) > 0).then_some(replicas),
        };
        let request = AlterPartitionReassignments {
            partitions: vec![reassignment],
            allow_replication_factor_change: self.rng.below(5) > 0,
        };
        let in_sync = self.controller.pending_image().partition(key.0, key.1).map(|partition| partition.isr().to_vec());
        self.submit_for(key, in_sync.unwrap_or_default(), Request::AlterPartitionReassignments(request));
    }

    /// Submits a request that may remove replicas from a partition whose ISR is `in_sync`. If replicas are removed,
    /// checks the new ISR size. It must be at least the old ISR size or the new replica count, whichever is smaller.
    /// The old size excludes replicas that a reassignment was still adding.
    fn submit_for(&mut self, key: PartitionKey, in_sync: Vec<BrokerId>, request: Request) {
        let before = self.controller.pending_image().partition(key.0, key.1).cloned();
        self.submit(request);
        let after = self.controller.pending_image().partition(key.0, key.1);
        let Some((before, after)) = before.as_ref().zip(after) else { return };
        if before.replicas().iter().any(|id| !after.has_replica_on(*id)) {
            let original = in_sync.iter().filter(|id| !before.adding().contains(id)).count();
            let enough = after.replicas().len().min(original).max(usize::from(!in_sync.is_empty()));
            assert!(after.isr().len() >= enough, "{before:?} with {in_sync:?} in sync became {after:?}");
            self.moved += 1;
        }
    }

    /// Adds all replicas to their ISRs and checks that this completes every reassignment.
    fn catch_up(&mut self) {
        let partitions = |image: &Image| -> Vec<(TopicId, PartitionId, Partition)> {
            let of_topic =
                |topic: &Topic| topic.indexed_partitions().map(|(at, p)| (topic.id, at, p.clone())).collect::<Vec<_>>();
            image.topics().flat_map(of_topic).collect()
        };
        for (topic_id, partition, state) in partitions(self.controller.pending_image()) {
            if let Some(complete) = self.complete.get_mut(&(topic_id, partition)) {
                complete.extend(state.replicas());
            }
            let epoch = |id: BrokerId| self.controller.pending_image().broker(id).map_or(-1, |broker| broker.epoch);
            let isr: Vec<_> = state.replicas().iter().map(|id| (*id, epoch(*id))).collect();
            self.submit(Request::AlterPartition(AlterPartition {
                broker_id: state.leader,
                broker_epoch: epoch(state.leader),
                topic_id,
                partition,
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr,
            }));
        }
        for (_, _, partition) in partitions(self.controller.pending_image()) {
            assert!(
                !partition.is_reassigning() && partition.isr().len() == partition.replicas().len(),
                "{partition:?}"
            );
        }
    }

    fn step(&mut self) {
        let broker_id = BrokerId(1 + self.rng.below(BROKERS) as i32);
        match self.rng.below(42) {
            0..=11 => self.heartbeat_from(broker_id, true),
            12..=16 => {
                let ms = *self.rng.pick(&[100, 1_000, 3_000, 10_000]);
                self.advance_time(ms);
            }
            17..=20 => {
                let incarnation = self.rng.below(3).into();
                self.submit(Request::RegisterBroker(register(broker_id, incarnation, None)));
            }
            21 | 22 => {
                let (name, partitions) = (*self.rng.pick(&["a", "b", "c"]), 1 + self.rng.below(4) as i32);
                let topic = new_topic(name, partitions, 1 + self.rng.below(4) as i16);
                self.submit(create(vec![topic]));
            }
            23 => self.submit(delete(vec![by_name("a")])),
            24 => {
                let resources = [ConfigResource::Topic("b".to_owned()), ConfigResource::Broker(None)];
                let (resource, min) = (self.rng.pick(&resources).clone(), (1 + self.rng.below(3)).to_string());
                self.submit(set_configs(resource, &[("min.insync.replicas", Some(&min))]));
            }
            25..=29 => self.alter_isr(),
            30..=33 => self.produce(),
            34 => self.elect_controller(),
            35 | 36 => self.reassign(),
            _ => self.commit(),
        }
    }

    /// Restarts all brokers without further faults and checks that every partition has a leader again.
    fn heal(&mut self) {
        // The broker that runs in the controller's process can restart only together with the controller.
        self.elect_controller();
        for id in (1..=BROKERS as i32).map(BrokerId) {
            self.submit(Request::RegisterBroker(register(id, 9, None)));
        }
        for _ in 0..12 {
            self.now_ms += 2_000;
            for id in (1..=BROKERS as i32).map(BrokerId) {
                if self.controller.pending_image().broker(id).is_some_and(|broker| broker.incarnation_id.as_u128() != 9)
                {
                    self.submit(Request::RegisterBroker(register(id, 9, None)));
                    self.report_logs_from(id);
                    continue;
                }
                self.committed = self.controller.pending_image().clone();
                self.heartbeat_from(id, false);
            }
            while self.next_ms.is_some_and(|next_ms| next_ms <= self.now_ms) {
                self.tick();
            }
        }
        let pending = self.controller.pending_image();
        assert!(pending.brokers().count() == BROKERS as usize && pending.brokers().all(|broker| !broker.fenced));
        assert!(pending.topics().flat_map(|topic| topic.partitions()).all(|partition| partition.leader > 0));
        self.catch_up();
    }
}

/// Returns whether the ISR is large enough to acknowledge records.
fn meets_min_isr(image: &Image, topic: &str, partition: &Partition) -> bool {
    let min = |configs: &Configs| {
        configs.get("min.insync.replicas").map(|min| min.parse().expect("min.insync.replicas is a number"))
    };
    let default = if partition.replication_factor() >= 3 { 2 } else { 1 };
    let min = min(image.topic_configs(topic)).or(min(image.broker_configs(None))).unwrap_or(default);
    partition.isr().len() >= min.min(partition.replication_factor())
}

/// Asserts the invariants that must hold in every image.
fn check_invariants(image: &Image) {
    for topic in image.topics() {
        for partition in topic.partitions() {
            let (replicas, isr, elr) = (partition.replicas(), partition.isr(), partition.elr());
            let is_up = |id: &BrokerId| image.broker(*id).is_some_and(|broker| !broker.fenced);
            let leads = if isr.is_empty() { partition.leader == -1 } else { isr.contains(&partition.leader) };
            assert!(leads && isr.iter().all(is_up), "{partition:?}");
            assert!(isr.iter().chain(elr).all(|id| replicas.contains(id)), "{partition:?}");
            assert!(!elr.iter().any(|id| isr.contains(id)), "{partition:?}");
            let reassigning = || partition.adding().iter().chain(partition.removing());
            assert!(
                partition.replication_factor() > 0 && reassigning().all(|id| replicas.contains(id)),
                "{partition:?}"
            );
            assert!(partition.target_replicas().next().is_some(), "{partition:?}");
            assert!(elr.is_empty() || !meets_min_isr(image, topic.name(), partition), "{partition:?}");
        }
    }
}

/// Counts how often each kind of event occurred, to prove that the randomized test reaches it.
#[derive(Debug, Default)]
struct Coverage {
    fenced: usize,
    leaders_restored: usize,
    acknowledged: usize,
    lost_entries: usize,
    moved: usize,
    replaced: usize,
    canceled: usize,
}

/// Replays a log and returns the resulting image. Checks that epochs never decrease, that each leader epoch has one
/// leader, and that no topic ID is reused.
fn replay(log: &[(LeaderEpoch, Vec<Record>)], coverage: &mut Coverage) -> Image {
    let (mut image, mut leaders, mut ids) = (Image::default(), BTreeMap::new(), BTreeSet::new());
    for (offset, (epoch, records)) in (0..).zip(log) {
        let before = image.clone();
        image.apply(Offset(offset), *epoch, records);
        for record in records {
            if let Record::Topic(topic) = record {
                assert!(ids.insert(topic.topic_id.uuid()), "{topic:?}");
            }
        }
        for broker in image.brokers() {
            let Some(previous) = before.broker(broker.id) else { continue };
            assert!(broker.epoch >= previous.epoch && (broker.epoch == previous.epoch || broker.epoch == offset));
            coverage.fenced += (broker.fenced && !previous.fenced) as usize;
        }
        for topic in image.topics() {
            for (index, partition) in topic.indexed_partitions() {
                let leader = leaders.entry((topic.id, index, partition.leader_epoch)).or_insert(partition.leader);
                assert_eq!(
                    *leader, partition.leader,
                    "leader epoch {} has two different leaders",
                    partition.leader_epoch
                );
                let Some(previous) = before.partition(topic.id, index) else { continue };
                assert!(partition.leader_epoch >= previous.leader_epoch, "{previous:?} became {partition:?}");
                // Removing a replica must bump the leader epoch. If the replica is added again with an empty log, the
                // leader then does not mistake its old fetches for replication progress.
                let all_kept = previous.replicas().iter().all(|id| partition.has_replica_on(*id));
                assert!(
                    all_kept || partition.leader_epoch > previous.leader_epoch,
                    "{previous:?} became {partition:?}"
                );
                let is_later = partition.partition_epoch > previous.partition_epoch;
                assert!(is_later || partition == previous, "{previous:?} became {partition:?}");
                coverage.leaders_restored += (previous.leader < 0 && partition.leader > 0) as usize;
            }
        }
    }
    image
}

#[test]
fn invariants_hold_under_random_broker_and_controller_churn() {
    let mut coverage = Coverage::default();
    for seed in 0..3_000 {
        let mut sim = Simulation::new(seed);
        (0..250).for_each(|_| sim.step());
        sim.heal();
        let live = sim.controller.pending_image();
        let replayed = replay(&sim.log, &mut coverage);
        let loaded = snapshot::decode(&snapshot::encode(live)).expect("the snapshot decodes");
        for other in [&replayed, &loaded] {
            assert_eq!((other.offset(), other.epoch()), (live.offset(), live.epoch()), "seed {seed}");
            assert_eq!(other.hash(), live.hash(), "seed {seed}");
        }
        coverage.acknowledged += sim.acknowledged;
        coverage.lost_entries += sim.lost_entries;
        coverage.moved += sim.moved;
        coverage.replaced += sim.replaced;
        coverage.canceled += sim.canceled;
    }
    let Coverage { fenced, leaders_restored, acknowledged, lost_entries, moved, replaced, canceled } = coverage;
    assert!(
        fenced.min(leaders_restored).min(acknowledged).min(lost_entries).min(moved) > 3_000
            && replaced.min(canceled) > 500,
        "the random histories cover too few events: {coverage:?}"
    );
}
