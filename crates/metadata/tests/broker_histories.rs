//! Brokers, leaders and controllers come and go at random. Whatever happens, the metadata stays in order after each
//! entry, and nobody leads who lacks an acknowledged record.

mod common;

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::controller::{Controller, Rules};
use chronik_metadata::image::{Configs, Partition, Topic};
use chronik_metadata::request::*;
use chronik_metadata::{Image, Record, snapshot};
use chronik_protocol::types::TopicId;
use common::*;

const BROKERS: u64 = 5;
type Key = (TopicId, i32);

/// A cluster as its controllers see it, and what no node sees.
struct World {
    rng: Rng,
    rules: Rules,
    controller: Controller,
    epoch: i32,
    now_ms: u64,
    next_ms: Option<u64>,
    /// Epoch and records of each entry. What follows the committed image may be lost.
    log: Vec<(i32, Vec<Record>)>,
    committed: Image,
    /// The replicas that have all that was acknowledged; of partitions that are not here, all.
    complete: BTreeMap<Key, BTreeSet<i32>>,
    /// The members of the ISRs that a leader has asked for, and the partition epoch under which it did.
    asked: BTreeMap<Key, (i32, BTreeSet<i32>)>,
    acknowledged: usize,
    lost: usize,
    /// How often replicas were taken away.
    moved: usize,
    /// How often others were to hold what a broker held that stays away, and how often that was given up when it came back.
    replaced: usize,
    given_up: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        // Small entries, so that one broker's fencing takes several.
        let limits = Limits { max_entry_bytes: 300 + rng.below(2_000) as usize, ..Limits::default() };
        let rules = Rules {
            limits,
            // Much shorter than anybody would have it.
            broker_replacement_timeout_ms: Some(1_000 * rng.below(4)).filter(|ms| *ms > 0),
            ..Rules::default()
        };
        let mut world = World {
            controller: Controller::new(seed, 0, Image::default(), rules.clone()),
            rng,
            rules,
            epoch: 0,
            now_ms: 0,
            next_ms: None,
            log: Vec::new(),
            committed: Image::default(),
            complete: BTreeMap::new(),
            asked: BTreeMap::new(),
            acknowledged: 0,
            lost: 0,
            moved: 0,
            replaced: 0,
            given_up: 0,
        };
        world.elect();
        world
    }

    fn push(&mut self, records: Vec<Record>) {
        if records.is_empty() {
            return;
        }
        self.log.push((self.epoch, records));
        let tip = self.controller.tip();
        check(tip);
        for (key, complete) in &self.complete {
            let Some(partition) = tip.partition(key.0, key.1) else { continue };
            let may_lead = partition.isr().iter().chain(partition.elr());
            let lacking: Vec<_> = may_lead.filter(|id| !complete.contains(id)).collect();
            assert!(lacking.is_empty(), "{lacking:?} may lead {partition:?}, and only {complete:?} have everything");
        }
    }

    fn submit(&mut self, request: Request) {
        let decision = self.controller.handle(self.now_ms as i64, request);
        self.push(decision.records);
    }

    /// Some of what is decided is committed, or all.
    fn commit(&mut self) {
        let from = (self.committed.offset() + 1) as usize;
        let to = from + self.rng.below((self.log.len() - from) as u64 + 1) as usize;
        for (epoch, records) in &self.log[from..to] {
            self.committed.apply(self.committed.offset() + 1, *epoch, records);
            for (key, complete) in &mut self.complete {
                // Whoever is not to hold a partition any more deletes it.
                let known = self.committed.partition(key.0, key.1);
                complete.retain(|id| known.is_none_or(|known| known.is_held_by(*id)));
            }
        }
    }

    /// A node becomes the controller, with all that is committed and perhaps more.
    fn elect(&mut self) {
        self.commit();
        let kept = (self.committed.offset() + 1) as usize;
        self.lost += self.log.len() - kept;
        self.log.truncate(kept);
        self.epoch += 1;
        self.controller = Controller::new(self.rng.roll(), self.epoch, self.committed.clone(), self.rules.clone());
        let node_id = 1 + self.rng.below(3) as i32;
        self.submit(Request::Activate(Activate {
            node_id,
            cluster_id: "c".to_owned(),
            incarnation_id: uuid::Uuid::from_u128(1),
            ..Activate::default()
        }));
        self.next_ms = Some(self.now_ms);
    }

    fn tick(&mut self) {
        let before = self.controller.tip().clone();
        let tick = self.controller.tick(self.now_ms);
        self.next_ms = tick.next_ms;
        self.check_replaced(&before, &tick.records);
        self.push(tick.records);
    }

    /// Whoever is replaced is down, whoever comes is up, and there are to be as many replicas as before.
    fn check_replaced(&mut self, before: &Image, records: &[Record]) {
        let tip = self.controller.tip();
        let is_up = |id: &i32| tip.broker(*id).is_some_and(|broker| !broker.fenced);
        for record in records {
            let Record::PartitionChange(change) = record else { continue };
            let known = |image: &Image| image.partition(change.topic_id.uuid(), change.partition).cloned();
            let (Some(before), Some(after)) = (known(before), known(tip)) else { continue };
            let goes = after.removing().iter().filter(|id| !before.removing().contains(id));
            if goes.clone().count() > 0 {
                let mut comes = after.adding().iter().filter(|id| !before.adding().contains(id)).peekable();
                assert!(comes.peek().is_some() && comes.all(is_up), "{before:?} became {after:?}");
                assert!(!goes.clone().any(is_up), "{before:?} became {after:?}");
                assert_eq!(after.target().count(), before.target().count(), "{before:?} became {after:?}");
                self.replaced += 1;
            } else if !after.is_reassigned() && before.adding().iter().any(|id| !after.is_held_by(*id)) {
                self.given_up += 1;
            }
        }
    }

    /// Time passes. The controller is told when it wants to be, unless it is away itself.
    fn pass(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        let is_away = self.rng.below(10) == 0;
        while let Some(next_ms) = self.next_ms.filter(|next_ms| *next_ms <= end_ms && !is_away) {
            self.now_ms = self.now_ms.max(next_ms);
            self.tick();
            if self.rng.below(4) == 0 {
                return;
            }
        }
        self.now_ms = end_ms;
    }

    fn beat(&mut self, broker_id: i32, wishes: bool) {
        const BAD_DISKS: [DiskState; 3] = [DiskState::Low, DiskState::Full, DiskState::Failed];
        let heartbeat = BrokerHeartbeat {
            broker_id,
            broker_epoch: self.committed.broker(broker_id).map_or(0, |broker| broker.epoch),
            metadata_offset: self.committed.offset(),
            want_fence: wishes && self.rng.below(8) == 0,
            want_shut_down: wishes && self.rng.below(8) == 0,
            fingerprint: None,
            disk: if wishes && self.rng.below(8) == 0 { *self.rng.pick(&BAD_DISKS) } else { DiskState::default() },
        };
        let answer = self.controller.heartbeat(self.now_ms, &self.committed, heartbeat);
        if answer.is_ok_and(|answer| answer.should_shut_down) {
            assert_eq!(self.committed.load(broker_id).leaders, 0, "it may stop, and leads");
        }
        self.tick();
    }

    /// Each leader writes a record that its whole ISR takes, and acknowledges it where that is enough.
    fn produce(&mut self) {
        for topic in self.committed.topics() {
            for (index, partition) in (0..).zip(topic.partitions()) {
                // Until an image tells what became of a larger ISR, its leader waits for all of that. Leaders have tests of
                // their own.
                let asked = self.asked.get(&(topic.id, index)).filter(|(epoch, _)| *epoch == partition.partition_epoch);
                let waits = asked.is_some_and(|(_, members)| members.iter().any(|id| !partition.isr().contains(id)));
                if !waits && partition.leader >= 0 && is_enough(&self.committed, topic.name(), partition) {
                    self.complete.insert((topic.id, index), partition.isr().iter().copied().collect());
                    self.acknowledged += 1;
                }
            }
        }
    }

    /// A leader drops a follower from its ISR, or takes in one that has fetched everything.
    fn alter(&mut self) {
        let topics: Vec<_> = self.committed.topics().collect();
        if topics.is_empty() {
            return;
        }
        let topic = *self.rng.pick(&topics);
        let index = self.rng.below(topic.partitions().len() as u64) as i32;
        let partition = &topic.partitions()[index as usize];
        let epoch = |id: i32| self.committed.broker(id).map_or(-1, |broker| broker.epoch);
        let changed = *self.rng.pick(partition.replicas());
        let mut isr: Vec<_> = partition.isr().iter().filter(|id| **id != changed).map(|id| (*id, -1)).collect();
        if !partition.isr().contains(&changed) {
            isr.push((changed, epoch(changed)));
            if let Some(complete) = self.complete.get_mut(&(topic.id, index)) {
                complete.insert(changed);
            }
        }
        // Some of these come late, or twice.
        let late = (self.rng.below(10) == 0) as i32;
        let asked = self.asked.entry((topic.id, index)).or_default();
        if asked.0 != partition.partition_epoch {
            *asked = (partition.partition_epoch, BTreeSet::new());
        }
        asked.1.extend(isr.iter().map(|(id, _)| *id));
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

    /// Other brokers are to hold a partition, or what is under way is given up.
    fn reassign(&mut self) {
        let topics: Vec<_> = self.committed.topics().collect();
        if topics.is_empty() {
            return;
        }
        let topic = *self.rng.pick(&topics);
        let partition = self.rng.below(topic.partitions().len() as u64) as i32;
        let mut brokers: Vec<_> = (1..=BROKERS as i32).collect();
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
        let in_sync = self.controller.tip().partition(key.0, key.1).map(|known| known.isr().to_vec());
        self.submit_for(key, in_sync.unwrap_or_default(), Request::AlterPartitionReassignments(request));
    }

    /// Submits what may take replicas from a partition while `in_sync` are. As many are in sync then as without the reassignment, or
    /// as there are replicas.
    fn submit_for(&mut self, key: Key, in_sync: Vec<i32>, request: Request) {
        let before = self.controller.tip().partition(key.0, key.1).cloned();
        self.submit(request);
        let after = self.controller.tip().partition(key.0, key.1);
        let Some((before, after)) = before.as_ref().zip(after) else { return };
        if before.replicas().iter().any(|id| !after.is_held_by(*id)) {
            let original = in_sync.iter().filter(|id| !before.adding().contains(id)).count();
            let enough = after.replicas().len().min(original).max(usize::from(!in_sync.is_empty()));
            assert!(after.isr().len() >= enough, "{before:?} with {in_sync:?} in sync became {after:?}");
            self.moved += 1;
        }
    }

    /// All replicas fetch what they lack. No reassignment is under way then.
    fn catch_up(&mut self) {
        let partitions = |image: &Image| -> Vec<(TopicId, i32, Partition)> {
            let of_topic = |topic: &Topic| {
                (0..).zip(topic.partitions().to_vec()).map(|(at, p)| (topic.id, at, p)).collect::<Vec<_>>()
            };
            image.topics().flat_map(of_topic).collect()
        };
        for (topic_id, partition, known) in partitions(self.controller.tip()) {
            if let Some(complete) = self.complete.get_mut(&(topic_id, partition)) {
                complete.extend(known.replicas());
            }
            let epoch = |id: i32| self.controller.tip().broker(id).map_or(-1, |broker| broker.epoch);
            let isr: Vec<_> = known.replicas().iter().map(|id| (*id, epoch(*id))).collect();
            self.submit(Request::AlterPartition(AlterPartition {
                broker_id: known.leader,
                broker_epoch: epoch(known.leader),
                topic_id,
                partition,
                leader_epoch: known.leader_epoch,
                partition_epoch: known.partition_epoch,
                isr,
            }));
        }
        for (_, _, partition) in partitions(self.controller.tip()) {
            assert!(!partition.is_reassigned() && partition.isr().len() == partition.replicas().len(), "{partition:?}");
        }
    }

    fn step(&mut self) {
        let broker_id = 1 + self.rng.below(BROKERS) as i32;
        match self.rng.below(42) {
            0..=11 => self.beat(broker_id, true),
            12..=16 => {
                let ms = *self.rng.pick(&[100, 1_000, 3_000, 10_000]);
                self.pass(ms);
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
                self.submit(set(resource, &[("min.insync.replicas", Some(&min))]));
            }
            25..=29 => self.alter(),
            30..=33 => self.produce(),
            34 => self.elect(),
            35 | 36 => self.reassign(),
            _ => self.commit(),
        }
    }

    /// Everybody is there and nothing is lost any more: all partitions have a leader again.
    fn heal(&mut self) {
        // The broker of a controller's process can only be another one together with its controller.
        self.elect();
        for id in 1..=BROKERS as i32 {
            self.submit(Request::RegisterBroker(register(id, 9, None)));
        }
        for _ in 0..12 {
            self.now_ms += 2_000;
            for id in 1..=BROKERS as i32 {
                if self.controller.tip().broker(id).is_some_and(|broker| broker.incarnation_id.as_u128() != 9) {
                    self.submit(Request::RegisterBroker(register(id, 9, None)));
                    continue;
                }
                self.committed = self.controller.tip().clone();
                self.beat(id, false);
            }
            while self.next_ms.is_some_and(|next_ms| next_ms <= self.now_ms) {
                self.tick();
            }
        }
        let tip = self.controller.tip();
        assert!(tip.brokers().count() == BROKERS as usize && tip.brokers().all(|broker| !broker.fenced));
        assert!(tip.topics().flat_map(|topic| topic.partitions()).all(|partition| partition.leader > 0));
        self.catch_up();
    }
}

/// Whether records can be acknowledged.
fn is_enough(image: &Image, topic: &str, partition: &Partition) -> bool {
    let min = |configs: &Configs| configs.get("min.insync.replicas").map(|min| min.parse().expect("a number"));
    let min = min(image.topic_configs(topic)).or(min(image.broker_configs(None))).unwrap_or(1);
    partition.isr().len() >= min.min(partition.replication_factor())
}

/// What holds in every image.
fn check(image: &Image) {
    for topic in image.topics() {
        for partition in topic.partitions() {
            let (replicas, isr, elr) = (partition.replicas(), partition.isr(), partition.elr());
            let is_up = |id: &i32| image.broker(*id).is_some_and(|broker| !broker.fenced);
            let leads = if isr.is_empty() { partition.leader == -1 } else { isr.contains(&partition.leader) };
            assert!(leads && isr.iter().all(is_up), "{partition:?}");
            assert!(isr.iter().chain(elr).all(|id| replicas.contains(id)), "{partition:?}");
            assert!(!elr.iter().any(|id| isr.contains(id)), "{partition:?}");
            let passing = || partition.adding().iter().chain(partition.removing());
            assert!(partition.replication_factor() > 0 && passing().all(|id| replicas.contains(id)), "{partition:?}");
            assert!(partition.target().next().is_some(), "{partition:?}");
            assert!(elr.is_empty() || !is_enough(image, topic.name(), partition), "{partition:?}");
        }
    }
}

/// How often what these histories are about has happened.
#[derive(Debug, Default)]
struct Seen {
    fenced: usize,
    led_again: usize,
    acknowledged: usize,
    lost: usize,
    moved: usize,
    replaced: usize,
    given_up: usize,
}

/// Goes through a log: epochs only grow, each names one leader, and no id is given twice. Returns the image it adds up
/// to.
fn replay(log: &[(i32, Vec<Record>)], seen: &mut Seen) -> Image {
    let (mut image, mut leaders, mut ids) = (Image::default(), BTreeMap::new(), BTreeSet::new());
    for (offset, (epoch, records)) in (0..).zip(log) {
        let before = image.clone();
        image.apply(offset, *epoch, records);
        for record in records {
            if let Record::Topic(topic) = record {
                assert!(ids.insert(topic.topic_id.uuid()), "{topic:?}");
            }
        }
        for broker in image.brokers() {
            let Some(known) = before.broker(broker.id) else { continue };
            assert!(broker.epoch >= known.epoch && (broker.epoch == known.epoch || broker.epoch == offset));
            seen.fenced += (broker.fenced && !known.fenced) as usize;
        }
        for topic in image.topics() {
            for (index, partition) in (0..).zip(topic.partitions()) {
                let leader = leaders.entry((topic.id, index, partition.leader_epoch)).or_insert(partition.leader);
                assert_eq!(*leader, partition.leader, "two leaders of epoch {}", partition.leader_epoch);
                let Some(known) = before.partition(topic.id, index) else { continue };
                assert!(partition.leader_epoch >= known.leader_epoch, "{known:?} became {partition:?}");
                // What was fetched before must not count for who comes back without its log.
                let stay = known.replicas().iter().all(|id| partition.is_held_by(*id));
                assert!(stay || partition.leader_epoch > known.leader_epoch, "{known:?} became {partition:?}");
                let is_later = partition.partition_epoch > known.partition_epoch;
                assert!(is_later || partition == known, "{known:?} became {partition:?}");
                seen.led_again += (known.leader < 0 && partition.leader > 0) as usize;
            }
        }
    }
    image
}

#[test]
fn the_metadata_stays_in_order_whoever_comes_and_goes() {
    let mut seen = Seen::default();
    for seed in 0..3_000 {
        let mut world = World::new(seed);
        (0..250).for_each(|_| world.step());
        world.heal();
        let live = world.controller.tip();
        let replayed = replay(&world.log, &mut seen);
        let loaded = snapshot::decode(&snapshot::encode(live)).expect("a snapshot loads");
        for other in [&replayed, &loaded] {
            assert_eq!((other.offset(), other.epoch()), (live.offset(), live.epoch()), "seed {seed}");
            assert_eq!(other.hash(), live.hash(), "seed {seed}");
        }
        seen.acknowledged += world.acknowledged;
        seen.lost += world.lost;
        seen.moved += world.moved;
        seen.replaced += world.replaced;
        seen.given_up += world.given_up;
    }
    let Seen { fenced, led_again, acknowledged, lost, moved, replaced, given_up } = seen;
    assert!(
        fenced.min(led_again).min(acknowledged).min(lost).min(moved) > 3_000 && replaced.min(given_up) > 500,
        "the histories do too little: {seen:?}"
    );
}
