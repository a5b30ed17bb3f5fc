//! The metadata that nodes publish: of each cluster one history, whichever node shows it, before or after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_metadata::Image;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use chronik_quorum::MetadataLog;

use super::committed::{Committed, Entry, entries};

/// What clients were promised, each with a number that only rises.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// A topic, of so many partitions.
    Topic(String),
    /// A config of a topic.
    Config { topic: String, key: &'static str },
    /// A group's offset in a partition of a topic.
    Committed { group_id: String, topic: String, partition: PartitionId },
}

impl Promise {
    fn id(&self) -> &'static str {
        if matches!(self, Promise::Committed { .. }) { "G1" } else { "M4" }
    }

    /// The number in an image; `None` where there is nothing.
    fn found(&self, image: &Image) -> Option<i64> {
        match self {
            Promise::Topic(name) => Some(image.topic(name)?.partitions().len() as i64),
            Promise::Config { topic, key } => image.topic_configs(topic).get(*key)?.parse().ok(),
            Promise::Committed { group_id, topic, partition } => {
                Some(image.group(group_id)?.offset(image.topic(topic)?.id, *partition)?.offset)
            }
        }
    }
}

/// All that is known of what the nodes have published.
#[derive(Default)]
pub struct Published {
    clusters: BTreeMap<String, Cluster>,
    nodes: BTreeMap<String, Node>,
    /// With how many partitions a topic is asked for, by its name: the same in every cluster.
    asked: BTreeMap<String, usize>,
}

struct Node {
    /// Which of its processes.
    process: u64,
    cluster_id: String,
    image: Arc<Image>,
    /// Whether it has led the metadata log: then it knew of entries that may never have been committed.
    has_led: bool,
}

#[derive(Default)]
struct Cluster {
    committed: Committed,
    /// Epoch and hash by offset.
    seen: BTreeMap<Offset, (LeaderEpoch, u128)>,
    controllers: BTreeMap<LeaderEpoch, Controllers>,
    leaders: BTreeMap<(TopicId, PartitionId, LeaderEpoch), BrokerId>,
    /// Every topic that there was.
    topics: BTreeSet<TopicId>,
    newest: Option<Arc<Image>>,
    /// With the offset by which it was kept.
    promised: BTreeMap<Promise, (i64, Offset)>,
}

impl Published {
    /// A topic will be asked for with so many partitions.
    pub fn asked(&mut self, topic: &str, partitions: usize) {
        self.asked.insert(topic.to_owned(), partitions);
    }

    /// A node has told a client that this is so.
    pub fn promised(&mut self, node: &str, promise: Promise, value: i64) -> Vec<String> {
        let cluster = self.nodes.get(node).and_then(|node| self.clusters.get_mut(&node.cluster_id));
        let Some((cluster, newest)) =
            cluster.and_then(|cluster| cluster.newest.clone().map(|newest| (cluster, newest)))
        else {
            return vec![format!("{}: {node} promised {promise:?} before it had published anything", promise.id())];
        };
        let broken = broken(&promise, value, &newest);
        let known = cluster.promised.entry(promise).or_insert((value, newest.offset()));
        if known.0 < value {
            *known = (value, newest.offset());
        }
        broken.into_iter().collect()
    }

    /// Reads what a node has of its cluster's log and no other has shown before.
    pub fn read(&mut self, log: &dyn MetadataLog) -> Vec<String> {
        let image = log.image();
        let Some(cluster_id) = image.cluster_id() else { return Vec::new() };
        let end = self.clusters.get(cluster_id).map_or(0, |cluster| cluster.committed.end());
        if image.offset() < end {
            return Vec::new();
        }
        match entries(log, end) {
            Some(entries) => self.committed(cluster_id, &entries),
            None => {
                self.clusters.entry(cluster_id.to_owned()).or_default().committed.go_on_from(&image);
                Vec::new()
            }
        }
    }

    /// These entries follow in the log of a cluster.
    pub fn committed(&mut self, cluster_id: &str, entries: &[Entry]) -> Vec<String> {
        let committed = &mut self.clusters.entry(cluster_id.to_owned()).or_default().committed;
        entries.iter().flat_map(|entry| committed.add(entry)).collect()
    }

    /// A node leads the log under this epoch, and has the image that it showed last.
    pub fn leads(&mut self, node: &str, epoch: LeaderEpoch) -> Vec<String> {
        let Some(known) = self.nodes.get_mut(node) else { return Vec::new() };
        known.has_led = true;
        let cluster = self.clusters.get(&known.cluster_id);
        let problems = cluster.map(|cluster| cluster.committed.leads(epoch, &known.image)).unwrap_or_default();
        problems.iter().map(|problem| format!("{problem} (seen on {node}, {:?})", known.image)).collect()
    }

    /// The newest offset that anybody in a node's cluster has shown.
    pub fn newest(&self, node: &str) -> Offset {
        let cluster = self.nodes.get(node).and_then(|node| self.clusters.get(&node.cluster_id));
        cluster.and_then(|cluster| cluster.newest.as_ref()).map_or(-1, |newest| newest.offset())
    }

    /// See [`Committed::coordinated`].
    pub fn coordinated(&self, node: &str, broker_id: BrokerId, group_id: &str, asked: Offset) -> Option<String> {
        let cluster = self.clusters.get(&self.nodes.get(node)?.cluster_id)?;
        cluster.committed.coordinated(broker_id, group_id, asked)
    }

    /// Looks at what a process of a node shows now.
    pub fn look(&mut self, node: &str, process: u64, image: &Arc<Image>) -> Vec<String> {
        let earlier = self.nodes.get(node).filter(|earlier| earlier.process == process);
        if earlier.is_some_and(|earlier| Arc::ptr_eq(&earlier.image, image)) {
            return Vec::new();
        }
        let mut problems = Vec::new();
        if let Some(earlier) = earlier.filter(|earlier| earlier.image.offset() > image.offset()) {
            problems.push(format!("M13: offset {} follows {}", image.offset(), earlier.image.offset()));
        }
        // Before its first entry there is no cluster.
        let Some(cluster_id) = image.cluster_id().map(str::to_owned) else { return problems };
        problems.extend(malformed(image));
        problems.extend(self.asked.iter().filter_map(|(name, partitions)| {
            let found = image.topic(name)?.partitions().len();
            (found < *partitions).then(|| format!("M12: topic {name} has {found} of {partitions} partitions"))
        }));
        let has_led = earlier.is_some_and(|earlier| earlier.has_led);
        problems.extend(self.clusters.entry(cluster_id.clone()).or_default().look(image, has_led));
        self.nodes.insert(node.to_owned(), Node { process, cluster_id, image: image.clone(), has_led });
        problems.iter().map(|problem| format!("{problem} (seen on {node}, {image:?})")).collect()
    }

    /// All faults are over: the node must have caught up with the newest that any node of its cluster has ever shown.
    pub fn settled(&self, node: &str) -> Vec<String> {
        let Some(node_now) = self.nodes.get(node) else { return vec![format!("M4: {node} has published nothing")] };
        let newest = self.clusters.get(&node_now.cluster_id).and_then(|cluster| cluster.newest.as_ref());
        let behind = newest.filter(|newest| newest.offset() > node_now.image.offset());
        let text =
            |newest: &Arc<Image>| format!("M4: {node} ends at {:?}, but {newest:?} was published", node_now.image);
        behind.map(text).into_iter().collect()
    }

    /// The disk of one node of several was taken back to an earlier state: it may show less than it did.
    pub fn forget_node(&mut self, node: &str) {
        self.nodes.remove(node);
    }

    /// The only disk of a node's cluster was taken back to an earlier state: what it showed and promised since is forgotten.
    pub fn forget_cluster_of(&mut self, node: &str) {
        if let Some(node) = self.nodes.remove(node) {
            self.clusters.remove(&node.cluster_id);
        }
    }
}

/// Who was the controller in one epoch, and from which offset to which: at the first ones perhaps still that of the epoch before.
#[derive(Default)]
struct Controllers(BTreeMap<Option<BrokerId>, (Offset, Offset)>);

impl Controllers {
    fn is_one(&mut self, offset: Offset, controller: Option<BrokerId>) -> bool {
        let known = self.0.entry(controller).or_insert((offset, offset));
        *known = (known.0.min(offset), known.1.max(offset));
        let mut ranges: Vec<_> = self.0.values().collect();
        ranges.sort_unstable();
        ranges.len() <= 2 && ranges.windows(2).all(|pair| pair[0].1 < pair[1].0)
    }
}

impl Cluster {
    fn look(&mut self, image: &Arc<Image>, has_led: bool) -> Vec<String> {
        let mut problems = Vec::new();
        let (offset, epoch) = (image.offset(), image.epoch());
        let found = (epoch, image.hash());
        let replayed = || self.committed.image(offset).map_or(found, |replayed| (replayed.epoch(), replayed.hash()));
        let known = *self.seen.entry(offset).or_insert_with(replayed);
        if known.0 != epoch {
            problems.push(format!("M2: offset {offset} was of epoch {}, now of {epoch}", known.0));
        }
        if known.1 != found.1 {
            let id = if has_led { "M6" } else { "M5" };
            problems.push(format!("{id}: offset {offset} made the image {:032x}, now {:032x}", known.1, found.1));
        }
        if !self.controllers.entry(epoch).or_default().is_one(offset, image.controller()) {
            problems.push(format!("M1: epoch {epoch} has several controllers: {:?}", self.controllers[&epoch].0));
        }
        for topic in image.topics() {
            self.look_at_topic(topic, offset, &mut problems);
        }
        match self.newest.clone() {
            Some(newest) if newest.offset() >= offset => problems.extend(gone_back(image, &newest)),
            newest => {
                problems.extend(newest.iter().flat_map(|newest| gone_back(newest, image)));
                self.newest = Some(image.clone());
            }
        }
        let due = self.promised.iter().filter(|(_, (_, since))| *since <= offset);
        problems.extend(due.filter_map(|(promise, (value, _))| broken(promise, *value, image)));
        problems
    }

    fn look_at_topic(&mut self, topic: &chronik_metadata::Topic, offset: Offset, problems: &mut Vec<String>) {
        for (index, partition) in (0..).zip(topic.partitions()).filter(|(_, partition)| partition.leader >= 0) {
            let key = (topic.id, index, partition.leader_epoch);
            let leader = *self.leaders.entry(key).or_insert(partition.leader);
            if leader != partition.leader {
                problems.push(format!(
                    "M8: {}-{index} has the leaders {leader} and {} in epoch {}",
                    topic.name(),
                    partition.leader,
                    partition.leader_epoch
                ));
            }
        }
        let is_new = self.topics.insert(topic.id);
        let was_gone = |newest: &Arc<Image>| newest.offset() < offset && newest.topic_by_id(topic.id).is_none();
        if !is_new && self.newest.as_ref().is_some_and(was_gone) {
            problems.push(format!("M8: the id of the deleted topic {} is used again", topic.name()));
        }
    }
}

/// What is wrong with an image, whatever came before it.
fn malformed(image: &Image) -> Vec<String> {
    let is_fenced = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.fenced);
    let mut problems = Vec::new();
    for topic in image.topics() {
        for (index, partition) in topic.partitions().iter().enumerate() {
            let (replicas, isr) = (partition.replicas(), partition.isr());
            let is_led_in_sync = partition.leader < 0 || isr.contains(&partition.leader);
            if !is_led_in_sync || !isr.iter().all(|id| replicas.contains(id)) || isr.iter().any(is_fenced) {
                problems.push(format!("M9: {}-{index} is {partition:?}", topic.name()));
            }
        }
    }
    problems
}

fn broken(promise: &Promise, value: i64, image: &Image) -> Option<String> {
    let found = promise.found(image);
    let id = promise.id();
    (found < Some(value))
        .then(|| format!("{id}: {promise:?} was acknowledged as {value}, and is {found:?} in {image:?}"))
}

/// What is lower in the later of two images of a cluster than in the earlier.
fn gone_back(earlier: &Image, later: &Image) -> Vec<String> {
    let mut problems = Vec::new();
    let mut check = |id: &str, what: &dyn Fn() -> String, before: i64, after: i64| {
        if after < before {
            problems.push(format!("{id}: {} goes back from {before} to {after}", what()));
        }
    };
    check("M8", &|| "the controller epoch".into(), earlier.epoch().into(), later.epoch().into());
    check("M8", &|| "the next producer id".into(), earlier.next_producer_id(), later.next_producer_id());
    for broker in earlier.brokers() {
        let epoch = later.broker(broker.id).map_or(broker.epoch, |broker| broker.epoch);
        check("M8", &|| format!("the epoch of broker {}", broker.id), broker.epoch, epoch);
    }
    for topic in earlier.topics() {
        let Some(now) = later.topic_by_id(topic.id) else { continue };
        let name = topic.name();
        let (before, after) = (topic.partitions().len(), now.partitions().len());
        check("M4", &|| format!("the number of partitions of {name}"), before as i64, after as i64);
        for (index, (before, after)) in topic.partitions().iter().zip(now.partitions()).enumerate() {
            let of = |what: &str| format!("the {what} of {name}-{index}");
            check("M8", &|| of("leader epoch"), before.leader_epoch.into(), after.leader_epoch.into());
            check("M8", &|| of("partition epoch"), before.partition_epoch.into(), after.partition_epoch.into());
            check("D8", &|| of("log start"), before.log_start_offset, after.log_start_offset);
        }
    }
    for (group_id, group) in earlier.groups() {
        let generations = (&group.generation, later.group(group_id).map(|group| &group.generation));
        if let (Some(before), Some(Some(after))) = generations {
            let (before, after) = (before.generation.into(), after.generation.into());
            check("M8", &|| format!("the generation of group {group_id}"), before, after);
        }
    }
    problems
}
