//! Tests draining nodes (`broker.drain`: no new replicas, leadership moves away) and decommissioning them: which
//! removals are rejected and how the set of voters changes.

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::error::{JoinQuorumError, RegisterBrokerError, UnregisterBrokerError};
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::image::DRAIN_CONFIG;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::*;
use chronik_metadata::{Image, Record, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId};
use uuid::Uuid;

use crate::common::*;

const SESSION_MS: u64 = 9_000;

/// A model of a cluster whose nodes join, register, send heartbeats and request promotion to voter as real nodes do.
struct Cluster {
    controller: Controller,
    epoch: LeaderEpoch,
    now_ms: u64,
    /// The data directory ID of each running node, by node ID.
    up: BTreeMap<i32, u128>,
    /// The data directory ID of each stopped node, by node ID.
    down: BTreeMap<i32, u128>,
    directories: u128,
    /// The number of entries that changed the quorum membership.
    changes: usize,
    /// The rack of each node as one letter. Further nodes have no rack.
    racks: &'static str,
}

impl Cluster {
    /// Creates a cluster of `nodes` nodes, with node 1 as the initial controller.
    fn new(nodes: i32) -> Self {
        Cluster::in_racks(nodes, "")
    }

    fn in_racks(nodes: i32, racks: &'static str) -> Self {
        let mut founder = controller(1);
        founder.handle(1, Request::RegisterBroker(register(1, 1, racks.get(..1).map(str::to_owned))));
        let mut image = founder.pending_image().clone();
        let member = QuorumMember {
            member_id: 1,
            node_id: 1,
            directory_id: Uuid::from_u128(1).into(),
            role: QuorumMember::VOTER,
            ..QuorumMember::default()
        };
        image.apply(image.offset() + 1, LeaderEpoch(1), &[Record::QuorumMember(member)]);
        let mut cluster = Cluster {
            controller: Controller::new(1, LeaderEpoch(1), image, ControllerConfig::default()),
            epoch: LeaderEpoch(1),
            now_ms: 0,
            up: BTreeMap::from([(1, 1)]),
            down: BTreeMap::new(),
            directories: 1,
            changes: 0,
            racks,
        };
        (2..=nodes).for_each(|id| cluster.add(id));
        cluster.settle();
        cluster
    }

    fn image(&self) -> &Image {
        self.controller.pending_image()
    }

    /// Returns the IDs of the nodes with this quorum role.
    fn role(&self, role: i32) -> BTreeSet<i32> {
        self.image().quorum().filter(|member| member.role == role).map(|member| member.node_id).collect()
    }

    fn voters(&self) -> BTreeSet<i32> {
        self.role(QuorumMember::VOTER)
    }

    fn survives_rack_loss(&self) -> bool {
        self.image().rack_losses().iter().all(|loss| loss.keeps_majority)
    }

    /// Makes the nodes that are down for one call of [`Cluster::settle`] count as lost.
    fn replace_quickly(&mut self) {
        self.handle(set_configs(ConfigResource::Broker(None), &[("broker.replacement.timeout.ms", Some("10000"))]));
    }

    fn has_majority(&self) -> bool {
        let voters = self.voters();
        voters.iter().filter(|id| self.up.contains_key(id)).count() * 2 > voters.len()
    }

    /// Checks a new metadata log entry: it changes at most one quorum member, the controller is still a voter, and a
    /// majority of voters is running.
    fn check_entry(&mut self, records: &[Record]) {
        let changes = records.iter().filter(|record| matches!(record, Record::QuorumMember(_))).count();
        assert!(changes == 0 || (changes == 1 && matches!(records[0], Record::QuorumMember(_))), "{records:?}");
        self.changes += changes;
        let controller = self.image().controller().expect("a controller is active").0;
        assert!(self.voters().contains(&controller), "the active controller is not a voter after {records:?}");
        assert!(self.has_majority(), "the quorum has no running majority after {records:?}");
        for record in records {
            let Record::UnregisterBroker(removed) = record else { continue };
            assert!(self.image().quorum().all(|member| member.node_id != removed.broker_id));
        }
    }

    fn handle(&mut self, request: Request) -> Response {
        let decision = self.controller.handle(self.now_ms as i64, request);
        self.check_entry(&decision.records);
        decision.response
    }

    fn tick(&mut self) {
        loop {
            let records = self.controller.tick(self.now_ms).records;
            if records.is_empty() {
                return;
            }
            self.check_entry(&records);
        }
    }

    fn join(&mut self, id: i32, has_log: bool) -> bool {
        let directory_id = Uuid::from_u128(self.up[&id]);
        let request = JoinQuorum {
            node_id: BrokerId(id),
            directory_id,
            host: format!("h{id}"),
            port: 9092,
            has_log,
            is_empty: !has_log,
            supported_level: LATEST_LEVEL,
            is_broker_only: false,
        };
        matches!(self.handle(Request::JoinQuorum(request)), Response::JoinQuorum(Ok(_)))
    }

    /// Starts a node with an empty disk.
    fn add(&mut self, id: i32) {
        self.directories += 1;
        self.down.remove(&id);
        self.up.insert(id, self.directories);
        // If the quorum still has a member with this node ID, the first join attempt only removes that member, and the
        // second one succeeds.
        assert!(self.join(id, false) || self.join(id, false), "node {id} could not join the quorum");
        self.register(id);
    }

    fn register(&mut self, id: i32) {
        let rack = self.racks.chars().nth(id as usize - 1).map(String::from);
        let request =
            RegisterBroker { directory_id: Uuid::from_u128(self.up[&id]), ..register(id, self.now_ms.into(), rack) };
        self.handle(Request::RegisterBroker(request));
    }

    fn stop(&mut self, id: i32) {
        let directory = self.up.remove(&id).expect("the node is running");
        self.down.insert(id, directory);
        if self.has_majority() {
            self.elect_controller();
        }
    }

    fn start(&mut self, id: i32) {
        let directory = self.down.remove(&id).expect("the node is stopped");
        self.up.insert(id, directory);
        if self.has_majority() {
            self.elect_controller();
            self.register(id);
        }
    }

    /// Moves the controller role to another voter if the controller's node is stopped, or if that node has
    /// `broker.drain=true` and a voter without it is running.
    fn elect_controller(&mut self) {
        let may_lead = |id: &i32| self.up.contains_key(id);
        let is_preferred = |id: &i32| may_lead(id) && !self.image().is_drained(BrokerId(*id));
        let controller = self.image().controller().expect("a controller is active").0;
        let voters = self.voters();
        let successor = voters.iter().find(|id| is_preferred(id)).or_else(|| voters.iter().find(|id| may_lead(id)));
        if is_preferred(&controller) || (may_lead(&controller) && successor.is_none_or(|id| !is_preferred(id))) {
            return;
        }
        let node_id = *successor.expect("a majority of voters is running");
        self.epoch = self.epoch.next();
        self.controller = Controller::new(1, self.epoch, self.image().clone(), ControllerConfig::default());
        let incarnation_id = self.image().broker(BrokerId(node_id)).map_or(Uuid::nil(), |broker| broker.incarnation_id);
        self.handle(Request::Activate(Activate {
            node_id: BrokerId(node_id),
            cluster_id: "cluster".to_owned(),
            incarnation_id,
            ..Activate::default()
        }));
    }

    /// Advances time by three session timeouts while all running nodes send heartbeats.
    fn settle(&mut self) {
        for _ in 0..12 {
            if !self.has_majority() {
                return;
            }
            self.elect_controller();
            self.now_ms += SESSION_MS / 4;
            for id in self.up.keys().copied().collect::<Vec<_>>() {
                let committed = self.image().clone();
                if self.controller.heartbeat(self.now_ms, &committed, heartbeat(id)(&committed)).is_err() {
                    self.register(id);
                }
                let directory = Uuid::from_u128(self.up[&id]);
                let member = self.image().quorum().find(|member| member.directory_id.uuid() == directory);
                if member.is_some_and(|member| self.image().should_promote(member)) {
                    self.join(id, true);
                }
                self.tick();
            }
        }
    }

    fn remove(&mut self, id: i32) -> Result<(), UnregisterBrokerError> {
        match self.handle(Request::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(id) })) {
            Response::UnregisterBroker(removed) => removed,
            other => panic!("{other:?}"),
        }
    }

    fn drain(&mut self, id: i32, value: Option<&str>) {
        self.handle(set_configs(ConfigResource::Broker(Some(BrokerId(id))), &[(DRAIN_CONFIG, value)]));
    }
}

fn ids(ids: &[i32]) -> BTreeSet<i32> {
    ids.iter().copied().collect()
}

#[test]
fn decommission_removes_broker_and_quorum_member() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.voters(), ids(&[1, 2, 3]));
    cluster.stop(3);
    cluster.settle();
    let decision = cluster.controller.handle(1, Request::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(3) }));
    assert!(
        matches!(&decision.records[..], [Record::QuorumMember(removed), Record::UnregisterBroker(_)] if removed.role == 0)
    );
    assert_eq!(cluster.voters(), ids(&[1, 2]));
    cluster.settle();
    assert_eq!(cluster.voters(), ids(&[1]), "a second voter would add no fault tolerance");
    // With a third node, the controller promotes both observers, so that the quorum has three voters again.
    cluster.add(4);
    cluster.settle();
    assert_eq!(cluster.voters(), ids(&[1, 2, 4]));
}

/// Registration and join requests that a node sent while it was a quorum member can arrive after its removal. They must
/// not restore it.
#[test]
fn delayed_requests_do_not_restore_a_removed_node() {
    let mut cluster = Cluster::new(4);
    cluster.stop(3);
    cluster.settle();
    let directory_id = Uuid::from_u128(cluster.down[&3]);
    assert!(!cluster.image().is_removed_from_quorum(directory_id));
    assert_eq!(cluster.remove(3), Ok(()));
    assert!(
        cluster.image().is_removed_from_quorum(directory_id) && !Image::default().is_removed_from_quorum(directory_id)
    );
    let members = cluster.image().quorum().count();
    let late = RegisterBroker { directory_id, previous_epoch: Some(9), ..register(3, 77, None) };
    let response = cluster.handle(Request::RegisterBroker(late));
    assert_eq!(response, Response::RegisterBroker(Err(RegisterBrokerError::Removed(BrokerId(3)))));
    let late = JoinQuorum {
        node_id: BrokerId(3),
        directory_id,
        host: "h3".to_owned(),
        port: 9092,
        has_log: true,
        is_empty: false,
        supported_level: LATEST_LEVEL,
        is_broker_only: false,
    };
    let response = cluster.handle(Request::JoinQuorum(late.clone()));
    assert_eq!(response, Response::JoinQuorum(Err(JoinQuorumError::Removed(BrokerId(3)))));
    assert_eq!((cluster.image().quorum().count(), cluster.image().broker(BrokerId(3)).is_some()), (members, false));
    // With an empty disk, the removed node can join as a new member.
    let new = JoinQuorum { has_log: false, directory_id: Uuid::from_u128(99), ..late };
    assert!(matches!(cluster.handle(Request::JoinQuorum(new)), Response::JoinQuorum(Ok(_))));
}

#[test]
fn unsafe_decommission_is_rejected() {
    use UnregisterBrokerError::{Controller, HasReplicas, NoMajority, NotFenced, Unknown};
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.remove(9), Err(Unknown(BrokerId(9))));
    assert_eq!(cluster.remove(1), Err(Controller(BrokerId(1))));
    assert_eq!(cluster.remove(2), Err(NotFenced(BrokerId(2))));
    let topic = NewTopic {
        assignments: vec![(PartitionId(0), vec![BrokerId(3)]), (PartitionId(1), vec![BrokerId(3)])],
        ..new_topic("t", -1, -1)
    };
    create_topic(&mut cluster.controller, topic);
    assert_eq!(cluster.remove(3), Err(HasReplicas { broker: BrokerId(3), replicas: 2 }));
    cluster.controller.handle(1, delete(vec![by_name("t")]));
    cluster.stop(3);
    cluster.settle();
    // Voter 2 is running but fenced, so the controller does not count it toward the remaining majority.
    let committed = cluster.image().clone();
    let unready = BrokerHeartbeat { want_fence: true, ..heartbeat(2)(&committed) };
    cluster.controller.heartbeat(cluster.now_ms, &committed, unready).expect("the broker is registered");
    cluster.tick();
    assert_eq!(cluster.remove(3), Err(NoMajority { up: 1, voters: 2 }));
    cluster.settle();
    assert_eq!(cluster.remove(3), Ok(()));
}

#[test]
fn drained_voter_is_replaced_by_an_observer() {
    let mut cluster = Cluster::new(4);
    assert_eq!((cluster.voters().len(), cluster.role(QuorumMember::OBSERVER).len()), (3, 1));
    assert!(cluster.voters().contains(&1));
    cluster.drain(1, Some("true"));
    cluster.settle();
    assert_eq!(cluster.voters(), ids(&[2, 3, 4]), "a drained voter is replaced even if it was the controller");
    cluster.stop(1);
    cluster.settle();
    assert_eq!(cluster.remove(1), Ok(()));
    cluster.settle();
    assert_eq!(cluster.voters(), ids(&[2, 3, 4]));
    // A two-node cluster has a single voter. Setting `broker.drain=true` must work on that node too.
    let mut cluster = Cluster::new(2);
    assert_eq!(cluster.voters(), ids(&[1]));
    cluster.drain(1, Some("true"));
    cluster.settle();
    assert_eq!((cluster.voters(), cluster.image().controller()), (ids(&[2]), Some(BrokerId(2))));
}

/// Leadership moves off a broker with `broker.drain=true` as soon as another replica is in the ISR. If there is none,
/// the broker remains the leader.
#[test]
fn leadership_moves_off_a_drained_broker() {
    let mut cluster = Cluster::new(3);
    for (name, replicas) in [("t", vec![2, 3]), ("alone", vec![2])] {
        create_topic(
            &mut cluster.controller,
            NewTopic { assignments: vec![assignment(0, &replicas)], ..new_topic(name, -1, -1) },
        );
    }
    let leaders = |cluster: &Cluster| {
        ["t", "alone"].map(|name| cluster.image().topic(name).expect("the topic exists").partitions()[0].leader)
    };
    cluster.drain(2, Some("true"));
    assert!(cluster.controller.has_pending_work());
    cluster.settle();
    assert_eq!(leaders(&cluster), [3, 2]);
    let preferred_election = Request::ElectLeaders(ElectLeaders { unclean: false, partitions: None });
    assert!(cluster.controller.handle(1, preferred_election).records.is_empty(), "the drained broker is not elected");
    let isr = cluster.image().topic("t").expect("the topic exists").partitions()[0].isr().to_vec();
    assert_eq!(isr, [2, 3], "the drained broker stays in the ISR");
    for name in ["u", "v", "w"] {
        create_topic(&mut cluster.controller, new_topic(name, 3, 2));
    }
    assert_eq!(cluster.image().load(BrokerId(2)).replicas, 2);
    // The drained broker (`broker.drain=true`) leads the partition only while the other replica is out of sync.
    cluster.stop(3);
    cluster.settle();
    assert_eq!(leaders(&cluster), [2, 2]);
    cluster.start(3);
    cluster.settle();
    let image = cluster.image().clone();
    let (topic, epoch) =
        (image.topic("t").expect("the topic exists"), |id| image.broker(id).expect("the broker is registered").epoch);
    let request = AlterPartition {
        broker_id: BrokerId(2),
        broker_epoch: epoch(BrokerId(2)),
        topic_id: topic.id,
        partition: PartitionId(0),
        leader_epoch: topic.partitions()[0].leader_epoch,
        partition_epoch: topic.partitions()[0].partition_epoch,
        isr: vec![(BrokerId(2), -1), (BrokerId(3), epoch(BrokerId(3)))],
    };
    assert_eq!(cluster.handle(Request::AlterPartition(request)), Response::AlterPartition(Ok(())));
    assert_eq!(leaders(&cluster), [3, 2]);
    cluster.drain(2, None);
    create_topic(&mut cluster.controller, new_topic("x", 3, 3));
    assert_eq!(cluster.image().load(BrokerId(2)).replicas, 5);
}

/// Nodes are randomly started, stopped, drained (`broker.drain`) and removed. A majority of voters must keep running.
/// In the end, the number of voters must be the largest odd number that exceeds neither the number of running nodes nor
/// 5.
#[test]
fn random_removals_never_break_the_quorum() {
    const NODES: u64 = 7;
    let (mut removed, mut changes) = (0, 0);
    for seed in 0..2_000 {
        let mut rng = Rng(seed);
        let mut cluster = Cluster::new(1 + rng.below(NODES) as i32);
        for _ in 0..40 {
            let id = 1 + rng.below(NODES) as i32;
            let is_known = cluster.up.contains_key(&id) || cluster.down.contains_key(&id);
            match rng.below(10) {
                0 | 1 if cluster.up.len() > 1 && cluster.up.contains_key(&id) => cluster.stop(id),
                2 | 3 if cluster.down.contains_key(&id) => cluster.start(id),
                _ if !cluster.has_majority() => {}
                4 if !is_known => cluster.add(id),
                5 | 6 if !cluster.up.contains_key(&id) && cluster.remove(id).is_ok() => {
                    removed += 1;
                    cluster.down.remove(&id);
                }
                7 if is_known => cluster.drain(id, Some("true")),
                8 if is_known => cluster.drain(id, None),
                _ => cluster.settle(),
            }
        }
        cluster.down.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| cluster.start(id));
        cluster.settle();
        assert!(cluster.voters().len() % 2 == 1, "seed {seed}: {:?}", cluster.voters());
        cluster.up.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| cluster.drain(id, None));
        cluster.settle();
        let nodes = cluster.up.len().min(5);
        assert_eq!(
            cluster.voters().len(),
            nodes - (nodes + 1) % 2,
            "seed {seed}: wrong number of voters for nodes {:?}",
            cluster.up.keys()
        );
        changes += cluster.changes;
    }
    assert!(
        removed > 1_000 && changes > 10_000,
        "the random histories cover too few events: {removed} removals, {changes} membership changes"
    );
}

#[test]
fn voters_are_spread_if_nodes_start_rack_by_rack() {
    for (racks, voters) in [("aaabbbccc", 5), ("aabc", 3), ("aaabc", 3), ("aaaaabc", 3), ("aaabcb", 5), ("aaaaabcd", 5)]
    {
        let mut cluster = Cluster::in_racks(1, racks);
        for id in 2..=racks.len() as i32 {
            cluster.add(id);
            cluster.settle();
        }
        assert_eq!((cluster.voters().len(), cluster.survives_rack_loss()), (voters, true), "{racks}");
    }
}

#[test]
fn nodes_without_a_rack_are_reported_as_one_rack() {
    for (racks, groups, survives) in [("", 0, true), ("a", 2, false), ("ab", 3, true)] {
        let mut cluster = Cluster::in_racks(3, racks);
        cluster.settle();
        assert_eq!((cluster.image().rack_losses().len(), cluster.survives_rack_loss()), (groups, survives), "{racks}");
    }
}

#[test]
fn lost_voter_is_replaced_in_its_rack_and_a_lost_rack_keeps_a_vote() {
    let mut cluster = Cluster::in_racks(9, "aaabbbccc");
    cluster.replace_quickly();
    for id in 7..=9 {
        cluster.stop(id);
        cluster.settle();
        assert_eq!(cluster.survives_rack_loss(), id < 9, "without node {id}");
    }
    assert_eq!(cluster.voters().iter().filter(|id| **id >= 7).count(), 1);
    cluster.start(7);
    cluster.settle();
    assert!(cluster.survives_rack_loss());
}

#[test]
fn voters_return_to_a_stable_spread_after_random_outages_and_drains() {
    for seed in 0..200 {
        let mut rng = Rng(seed);
        let racks = *rng.pick(&["aabc", "aaabc", "aabbc", "aaabbc", "aaaabc", "aaabbbc", "aaabbcd"]);
        let nodes = racks.len() as i32;
        let mut cluster = Cluster::in_racks(nodes, racks);
        cluster.replace_quickly();
        for _ in 0..30 {
            let id = 1 + rng.below(nodes as u64) as i32;
            match rng.below(7) {
                0 | 1 if cluster.up.len() > 1 && cluster.up.contains_key(&id) => cluster.stop(id),
                _ if cluster.down.contains_key(&id) => cluster.start(id),
                2 | 3 if cluster.has_majority() => cluster.drain(id, rng.one_in(2).then_some("true")),
                _ => {}
            }
            if rng.one_in(2) {
                let changes = cluster.changes;
                cluster.settle();
                assert!(cluster.changes - changes <= 10, "seed {seed}: the voters keep changing");
            }
        }
        cluster.down.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| cluster.start(id));
        (1..=nodes).for_each(|id| cluster.drain(id, None));
        cluster.settle();
        assert!(cluster.survives_rack_loss() && cluster.voters().len() % 2 == 1, "seed {seed}: {:?}", cluster.voters());
    }
}

#[test]
fn quorum_of_three_grows_while_the_only_node_of_a_rack_is_lost() {
    let mut cluster = Cluster::in_racks(5, "aaabc");
    cluster.replace_quickly();
    cluster.stop(5);
    cluster.settle();
    assert_eq!(cluster.voters().len(), 5);
    cluster.start(5);
    cluster.settle();
    assert_eq!(cluster.voters(), ids(&[1, 4, 5]));
}
