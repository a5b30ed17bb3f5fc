//! Checks that the metadata images published by the nodes of a cluster form a single consistent history, across nodes
//! and restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_metadata::Image;
use chronik_metadata_log::MetadataLog;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

use super::committed::{CommittedLog, Entry, read_entries};
use super::groups::Generation;

/// A metadata write that was acknowledged to a client. Each variant identifies a partition count, config value or
/// committed offset, which the workloads only ever increase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AckedWrite {
    /// The partition count of the topic with this name.
    Topic(String),
    /// The value of a numeric topic config.
    Config { topic: String, key: &'static str },
    /// A group's committed offset for a partition.
    Committed { group_id: String, topic: String, partition: PartitionId },
}

impl AckedWrite {
    fn invariant_id(&self) -> &'static str {
        if matches!(self, AckedWrite::Committed { .. }) { "G1" } else { "M4" }
    }

    /// Returns the partition count, config value or committed offset that this write set, as found in `image`. Returns
    /// `None` if the image does not contain it.
    fn value_in(&self, image: &Image) -> Option<i64> {
        match self {
            AckedWrite::Topic(name) => Some(image.topic(name)?.partitions().len() as i64),
            AckedWrite::Config { topic, key } => image.topic_configs(topic).get(*key)?.parse().ok(),
            AckedWrite::Committed { group_id, topic, partition } => {
                Some(image.group(group_id)?.offset(image.topic(topic)?.id, *partition)?.offset.0)
            }
        }
    }
}

/// The checker for published metadata images. It remembers what every node and cluster has published so far.
#[derive(Default)]
pub struct MetadataChecker {
    clusters: BTreeMap<String, ClusterHistory>,
    nodes: BTreeMap<String, NodeState>,
    /// The partition count that the test requested for each topic name. If the test runs several clusters, the count
    /// applies to all of them.
    requested_partitions: BTreeMap<String, usize>,
    /// The highest feature level of each node that runs an earlier version.
    pub old_nodes: BTreeMap<BrokerId, u32>,
}

struct NodeState {
    /// The number of times that the node had been started when it published `image`. A change means that the node
    /// restarted.
    incarnation: u64,
    cluster_id: String,
    image: Arc<Image>,
    /// Whether the node has led the metadata quorum since it last started. If so, it may have seen metadata log entries
    /// that were never committed.
    has_led: bool,
}

#[derive(Default)]
struct ClusterHistory {
    committed: CommittedLog,
    /// The controller epoch and the hash of the metadata image seen at each metadata log offset.
    seen: BTreeMap<Offset, (LeaderEpoch, u128)>,
    controllers: BTreeMap<LeaderEpoch, EpochControllers>,
    leaders: BTreeMap<(TopicId, PartitionId, LeaderEpoch), BrokerId>,
    /// The IDs of all topics that have ever existed.
    topics: BTreeSet<TopicId>,
    newest: Option<Arc<Image>>,
    /// The highest value acknowledged to a client for each partition count, numeric topic config and committed offset.
    /// The workloads only increase these values. Each value is paired with a metadata log offset: images at or after
    /// that offset must not show a lower value.
    acked: BTreeMap<AckedWrite, (i64, Offset)>,
}

impl MetadataChecker {
    /// Records the partition count that a client is about to request for a new topic, to check later that all its
    /// partitions appear atomically.
    pub fn expect_topic(&mut self, topic: &str, partitions: usize) {
        self.requested_partitions.insert(topic.to_owned(), partitions);
    }

    /// Forgets the acknowledged writes that concern a topic that a client is about to delete, and returns its ID.
    pub fn expect_deletion(&mut self, topic: &str) -> TopicId {
        let is_kept = |write: &AckedWrite| match write {
            AckedWrite::Topic(name)
            | AckedWrite::Config { topic: name, .. }
            | AckedWrite::Committed { topic: name, .. } => name != topic,
        };
        self.clusters.values_mut().for_each(|cluster| cluster.acked.retain(|write, _| is_kept(write)));
        self.newest_image().and_then(|image| Some(image.topic(topic)?.id)).unwrap_or_default()
    }

    /// Records that `node` acknowledged a metadata write of `value`. Returns a violation if the cluster's newest
    /// metadata image does not contain the write.
    pub fn record_ack(&mut self, node: &str, write: AckedWrite, value: i64) -> Vec<String> {
        // A broker serves its first requests just before the checker can see its metadata.
        let cluster = match self.nodes.get(node) {
            Some(node) => self.clusters.get_mut(&node.cluster_id),
            None => self.clusters.values_mut().next(),
        };
        let Some((cluster, newest)) =
            cluster.and_then(|cluster| cluster.newest.clone().map(|newest| (cluster, newest)))
        else {
            return vec![format!(
                "{}: {node} acknowledged {write:?} before it published any metadata image",
                write.invariant_id()
            )];
        };
        let violation = check_acked_write(&write, value, &newest);
        let highest = cluster.acked.entry(write).or_insert((value, newest.offset()));
        if highest.0 < value {
            *highest = (value, newest.offset());
        }
        violation.into_iter().collect()
    }

    /// Extends the checker's copy of the cluster's committed metadata log with any newer committed entries in `log`.
    /// Returns any violations.
    pub fn read_log(&mut self, log: &dyn MetadataLog) -> Vec<String> {
        let image = log.image();
        let Some(cluster_id) = image.cluster_id() else { return Vec::new() };
        let end = self.clusters.get(cluster_id).map_or(Offset(0), |cluster| cluster.committed.end());
        if image.offset() < end {
            return Vec::new();
        }
        match read_entries(log, end) {
            Some(entries) => self.append_committed(cluster_id, &entries),
            None => {
                self.clusters.entry(cluster_id.to_owned()).or_default().committed.skip_to(&image);
                Vec::new()
            }
        }
    }

    /// Adds committed `entries` to the checker's own copy of a cluster's metadata log. Returns a message for each entry
    /// that changes the voter set unsafely.
    pub fn append_committed(&mut self, cluster_id: &str, entries: &[Entry]) -> Vec<String> {
        let committed = &mut self.clusters.entry(cluster_id.to_owned()).or_default().committed;
        entries.iter().flat_map(|entry| committed.append(entry)).collect()
    }

    /// Records that `node` is the active leader of the metadata log in `epoch`, and checks that its last observed
    /// metadata image contains all committed entries.
    pub fn observe_leader(&mut self, node: &str, epoch: LeaderEpoch) -> Vec<String> {
        let Some(state) = self.nodes.get_mut(node) else { return Vec::new() };
        state.has_led = true;
        let cluster = self.clusters.get(&state.cluster_id);
        let violations = cluster.map(|cluster| cluster.committed.check_leader(epoch, &state.image)).unwrap_or_default();
        violations.iter().map(|violation| format!("{violation} (seen on {node}, {:?})", state.image)).collect()
    }

    /// Returns the highest metadata offset that any node in the cluster of `node` has published, or -1 if there is
    /// none.
    pub fn newest_offset(&self, node: &str) -> Offset {
        let cluster = self.nodes.get(node).and_then(|node| self.clusters.get(&node.cluster_id));
        cluster.and_then(|cluster| cluster.newest.as_ref()).map_or(Offset::UNKNOWN, |newest| newest.offset())
    }

    /// Checks, in the cluster of `node`, that the broker that accepted a consumer group request was that group's
    /// coordinator. See [`CommittedLog::check_coordinator`].
    pub fn check_coordinator(
        &self,
        node: &str,
        broker_id: BrokerId,
        group_id: &str,
        request_offset: Offset,
    ) -> Option<String> {
        let cluster = self.clusters.get(&self.nodes.get(node)?.cluster_id)?;
        cluster.committed.check_coordinator(broker_id, group_id, request_offset)
    }

    /// Returns the generation that a member knows as `number`. The member identifies it, because a response can arrive
    /// after the group was deleted. The simulation must have only one cluster.
    pub fn generation(&self, group_id: &str, member_id: &str, number: i32) -> Generation {
        let deletions = self.clusters.values().next().map_or(0, |ClusterHistory { committed, .. }| {
            let offset = committed.last_offset_with_member(group_id, member_id).unwrap_or(committed.end());
            committed.group_deletions(group_id, offset)
        });
        Generation { deletions, number }
    }

    /// Records the metadata image that `node` currently publishes, and returns any invariant violations that it
    /// reveals. `incarnation` distinguishes the node's runs across restarts.
    pub fn observe(&mut self, node: &str, incarnation: u64, image: &Arc<Image>) -> Vec<String> {
        let earlier = self.nodes.get(node).filter(|earlier| earlier.incarnation == incarnation);
        if earlier.is_some_and(|earlier| Arc::ptr_eq(&earlier.image, image)) {
            return Vec::new();
        }
        let mut violations = Vec::new();
        if let Some(earlier) = earlier.filter(|earlier| earlier.image.offset() > image.offset()) {
            violations.push(format!(
                "M13: the image offset went backward: {} was published after {}",
                image.offset(),
                earlier.image.offset()
            ));
        }
        // The cluster ID is unknown until the first log entry is applied.
        let Some(cluster_id) = image.cluster_id().map(str::to_owned) else { return violations };
        violations.extend(check_isrs(image));
        for (id, supported) in self.old_nodes.iter().filter(|(_, supported)| **supported < image.feature_level()) {
            if image.broker(*id).is_some() || image.quorum().any(|member| member.node_id() == *id) {
                violations.push(format!("M14: node {id} is a member, but supports only feature level {supported}"));
            }
        }
        violations.extend(self.requested_partitions.iter().filter_map(|(name, partitions)| {
            let count = image.topic(name)?.partitions().len();
            (count < *partitions)
                .then(|| format!("M12: topic {name} is visible with only {count} of its {partitions} partitions"))
        }));
        let has_led = earlier.is_some_and(|earlier| earlier.has_led);
        violations.extend(self.clusters.entry(cluster_id.clone()).or_default().observe(image, has_led));
        self.nodes.insert(node.to_owned(), NodeState { incarnation, cluster_id, image: image.clone(), has_led });
        violations.iter().map(|violation| format!("{violation} (seen on {node}, {image:?})")).collect()
    }

    /// Checks that `node` has caught up with the newest metadata image that any node of its cluster has published. Call
    /// this after all faults have ended.
    pub fn check_caught_up(&self, node: &str) -> Vec<String> {
        let Some(state) = self.nodes.get(node) else {
            return vec![format!("M4: {node} has not published any metadata image")];
        };
        let newest = self.clusters.get(&state.cluster_id).and_then(|cluster| cluster.newest.as_ref());
        let behind = newest.filter(|newest| newest.offset() > state.image.offset());
        let text = |newest: &Arc<Image>| {
            format!("M4: {node} has not caught up: its last image is {:?}, but {newest:?} was published", state.image)
        };
        behind.map(text).into_iter().collect()
    }

    /// Returns the newest metadata image that any node has published. The simulation must have only one cluster.
    pub fn newest_image(&self) -> Option<Arc<Image>> {
        self.clusters.values().find_map(|cluster| cluster.newest.clone())
    }

    /// Returns the number of different cluster IDs that the nodes have published.
    pub fn cluster_count(&self) -> usize {
        self.clusters.len()
    }

    /// Forgets all images and acknowledged writes of the cluster of `node`. Used when a standalone broker's disk is
    /// replaced.
    pub fn forget_cluster_of(&mut self, node: &str) {
        if let Some(node) = self.nodes.remove(node) {
            self.clusters.remove(&node.cluster_id);
        }
    }
}

/// The controllers seen in one epoch, each with the first and last offset at which it was seen. The first images of an
/// epoch may still name the previous epoch's controller.
#[derive(Default)]
struct EpochControllers(BTreeMap<Option<BrokerId>, (Offset, Offset)>);

impl EpochControllers {
    /// Records that the metadata image at `offset` names `controller`. Returns `false` if the images of this epoch
    /// switch controllers more than once. One switch is allowed, because the first images of an epoch may still name
    /// the previous epoch's controller.
    fn record(&mut self, offset: Offset, controller: Option<BrokerId>) -> bool {
        let range = self.0.entry(controller).or_insert((offset, offset));
        *range = (range.0.min(offset), range.1.max(offset));
        let mut ranges: Vec<_> = self.0.values().collect();
        ranges.sort_unstable();
        ranges.len() <= 2 && ranges.windows(2).all(|pair| pair[0].1 < pair[1].0)
    }
}

impl ClusterHistory {
    fn observe(&mut self, image: &Arc<Image>, has_led: bool) -> Vec<String> {
        let mut violations = Vec::new();
        let offset = image.offset();
        let epoch = image.epoch();
        let actual = (epoch, image.hash());
        let replayed = || self.committed.image(offset).map_or(actual, |replayed| (replayed.epoch(), replayed.hash()));
        let expected = *self.seen.entry(offset).or_insert_with(replayed);
        if expected.0 != epoch {
            violations.push(format!(
                "M2: offset {offset} was first seen in epoch {}, but is now in epoch {epoch}",
                expected.0
            ));
        }
        if expected.1 != actual.1 {
            let id = if has_led { "M6" } else { "M5" };
            violations.push(format!(
                "{id}: the image at offset {offset} should have hash {:032x}, but has hash {:032x}",
                expected.1, actual.1
            ));
        }
        if !self.controllers.entry(epoch).or_default().record(offset, image.controller()) {
            violations
                .push(format!("M1: epoch {epoch} has more than one controller: {:?}", self.controllers[&epoch].0));
        }
        for topic in image.topics() {
            self.check_topic(topic, offset, &mut violations);
        }
        match self.newest.clone() {
            Some(newest) if newest.offset() >= offset => {
                violations.extend(check_monotonic(image, &newest, &self.committed))
            }
            newest => {
                violations.extend(newest.iter().flat_map(|newest| check_monotonic(newest, image, &self.committed)));
                self.newest = Some(image.clone());
            }
        }
        let due = self.acked.iter().filter(|(_, (_, since))| *since <= offset);
        violations.extend(due.filter_map(|(write, (value, _))| check_acked_write(write, *value, image)));
        violations
    }

    fn check_topic(&mut self, topic: &chronik_metadata::Topic, offset: Offset, violations: &mut Vec<String>) {
        for (index, partition) in topic.indexed_partitions().filter(|(_, partition)| partition.leader >= 0) {
            let key = (topic.id, index, partition.leader_epoch);
            let leader = *self.leaders.entry(key).or_insert(partition.leader);
            if leader != partition.leader {
                violations.push(format!(
                    "M8: {}-{index} has two leaders, {leader} and {}, in leader epoch {}",
                    topic.name(),
                    partition.leader,
                    partition.leader_epoch
                ));
            }
        }
        let is_new = self.topics.insert(topic.id);
        let was_deleted = |newest: &Arc<Image>| newest.offset() < offset && newest.topic_by_id(topic.id).is_none();
        if !is_new && self.newest.as_ref().is_some_and(was_deleted) {
            violations.push(format!("M8: topic {} reuses the ID of a deleted topic", topic.name()));
        }
    }
}

/// Checks that in every partition of `image`, the leader is in the ISR and all ISR members are unfenced replicas.
/// Returns the violations.
fn check_isrs(image: &Image) -> Vec<String> {
    let is_fenced = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.fenced);
    let mut violations = Vec::new();
    for topic in image.topics() {
        for (index, partition) in topic.partitions().iter().enumerate() {
            let replicas = partition.replicas();
            let isr = partition.isr();
            let is_leader_in_isr = partition.leader < 0 || isr.contains(&partition.leader);
            if !is_leader_in_isr || !isr.iter().all(|id| replicas.contains(id)) || isr.iter().any(is_fenced) {
                violations.push(format!("M9: {}-{index} has an invalid leader or ISR: {partition:?}", topic.name()));
            }
        }
    }
    violations
}

fn check_acked_write(write: &AckedWrite, value: i64, image: &Image) -> Option<String> {
    let actual = write.value_in(image);
    let id = write.invariant_id();
    (actual < Some(value))
        .then(|| format!("{id}: {write:?} was acknowledged with value {value}, but has value {actual:?} in {image:?}"))
}

/// Returns a violation for each epoch, ID, offset or count that is lower in `later` than in `earlier`. Both images must
/// come from the same cluster.
fn check_monotonic(earlier: &Image, later: &Image, committed: &CommittedLog) -> Vec<String> {
    let mut violations = Vec::new();
    let mut check = |id: &str, what: &dyn Fn() -> String, before: i64, after: i64| {
        if after < before {
            violations.push(format!("{id}: {} decreased from {before} to {after}", what()));
        }
    };
    check("M8", &|| "the controller epoch".into(), earlier.epoch().0.into(), later.epoch().0.into());
    check("M8", &|| "the next producer ID".into(), earlier.next_producer_id(), later.next_producer_id());
    for broker in earlier.brokers() {
        let epoch = later.broker(broker.id).map_or(broker.epoch, |broker| broker.epoch);
        check("M8", &|| format!("the epoch of broker {}", broker.id), broker.epoch, epoch);
    }
    for topic in earlier.topics() {
        let Some(now) = later.topic_by_id(topic.id) else { continue };
        let name = topic.name();
        let before = topic.partitions().len();
        let after = now.partitions().len();
        check("M4", &|| format!("the number of partitions of {name}"), before as i64, after as i64);
        for (index, (before, after)) in topic.partitions().iter().zip(now.partitions()).enumerate() {
            let label = |what: &str| format!("the {what} of {name}-{index}");
            check("M8", &|| label("leader epoch"), before.leader_epoch.0.into(), after.leader_epoch.0.into());
            check("M8", &|| label("partition epoch"), before.partition_epoch.into(), after.partition_epoch.into());
            check("D8", &|| label("log start offset"), before.log_start_offset.0, after.log_start_offset.0);
        }
    }
    for (group_id, group) in earlier.groups() {
        let generations = (&group.generation, later.group(group_id).map(|group| &group.generation));
        let deletions = |image: &Image| committed.group_deletions(group_id, image.offset());
        if let (Some(before), Some(Some(after))) = generations
            && after.generation < before.generation
            && deletions(earlier) == deletions(later)
        {
            let before = before.generation.into();
            let after = after.generation.into();
            check("M8", &|| format!("the generation of group {group_id}"), before, after);
        }
    }
    violations
}
