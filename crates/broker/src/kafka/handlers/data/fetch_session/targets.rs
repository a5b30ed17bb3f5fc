//! The set of partitions in a fetch or fetch session, and which of them need to be read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_protocol::Uuid;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::messages::TopicName as WireTopicName;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use chronik_protocol::types::{LeaderEpoch, MAX_TOPIC_NAME, Offset, PartitionId};

use super::{MAX_PARTITIONS, Reservation};
use crate::kafka::handlers::wire_name;
use crate::partitions::{Offsets, Waiter, Watch};

/// A partition as the client identifies it: by topic ID (Fetch v13+) or by topic name. The name is the last field so
/// that the potentially long string is compared only if the other fields are equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TargetKey {
    pub(crate) topic_id: Uuid,
    pub(crate) index: PartitionId,
    pub(crate) topic: WireTopicName,
}

/// The offsets of a partition that were last sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastSentOffsets {
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) log_start: Offset,
}

impl From<Offsets> for LastSentOffsets {
    fn from(Offsets { high_watermark, last_stable, log_start, .. }: Offsets) -> Self {
        LastSentOffsets { high_watermark, last_stable, log_start }
    }
}

/// Placeholder for a partition's last sent offsets, used before the first response and after an error. It differs from
/// any real offsets, so the partition is always included in the next response.
pub(crate) const NO_OFFSETS_SENT: LastSentOffsets =
    LastSentOffsets { high_watermark: Offset::UNKNOWN, last_stable: Offset::UNKNOWN, log_start: Offset::UNKNOWN };

/// The fetch state of one partition.
pub(crate) struct Target {
    pub(crate) key: TargetKey,
    /// The topic's name when it was first resolved, or empty if the topic ID is unknown. It lets a session distinguish
    /// a deleted topic from one that never existed.
    pub(crate) name: WireTopicName,
    pub(crate) request: FetchPartition,
    pub(crate) last_sent: LastSentOffsets,
    /// The subscription that notifies the fetch when the partition changes. `None` before the first read, and always
    /// for the metadata log and the system topics.
    pub(crate) watch: Option<Arc<Watch>>,
    /// The partition's running total of fetchable bytes when the waiting fetch last checked it. Growth since then
    /// counts toward `min_bytes`. `None` until the first check after the fetch starts watching the partition.
    pub(crate) progress: Option<u64>,
    /// For a `read_committed` fetch, the last stable offset at the last read if it was below the high watermark.
    pub(crate) first_unstable: Option<Offset>,
    /// Whether a request has listed this partition since it was last read. Only then does the leader update a
    /// follower's fetch position.
    pub(crate) is_in_request: bool,
    /// The partition's rank in the fetch order. Lower values are read first.
    order: u64,
}

impl Target {
    pub(crate) fn fetch_offset(&self) -> Offset {
        Offset(self.request.fetch_offset)
    }

    /// Returns the client's current leader epoch. As in Kafka, any negative epoch counts as unknown.
    pub(crate) fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.request.current_leader_epoch).max(LeaderEpoch::UNKNOWN)
    }
}

/// The partitions of a fetch, each with an ID that is never reused. They are read in the *fetch order*. In a session, a
/// partition that returns records moves to the end of that order, so that it cannot starve the other partitions.
#[derive(Default)]
pub(crate) struct Targets {
    by_id: BTreeMap<u64, Target>,
    ids: BTreeMap<TargetKey, u64>,
    next_id: u64,
    next_order: u64,
    /// The IDs of the partitions that need to be read. The rest have not changed since the last response.
    pending: BTreeSet<u64>,
    waiter: Arc<Waiter>,
    /// The part of a broker-wide limit on cached partitions that these use. `None` if they are not cached.
    pub(super) reservation: Option<Arc<Reservation>>,
}

impl Targets {
    /// Collects the distinct partitions of a request.
    pub(crate) fn from_request(request: &FetchRequest) -> Self {
        let mut targets = Targets::default();
        targets.replace(request);
        targets
    }

    /// Makes the partitions and their order those of a full fetch. A partition that is requested as before keeps its
    /// state. As in Kafka, a duplicate keeps its first position and uses the parameters of its last occurrence.
    pub(super) fn replace(&mut self, request: &FetchRequest) {
        let first_order = self.next_order;
        let mut expected_id = 0;
        for topic in &request.topics {
            let (mut key, name) = key_and_name(topic);
            for partition in &topic.partitions {
                key.index = PartitionId(partition.partition);
                // Clients repeat the order of their partitions, which saves most lookups by key.
                let existing = match self.by_id.get_mut(&expected_id).filter(|target| target.key == key) {
                    Some(target) => Some((expected_id, target)),
                    None => self.ids.get(&key).and_then(|id| Some((*id, self.by_id.get_mut(id)?))),
                };
                let Some((id, target)) = existing else {
                    self.add(key.clone(), name.clone(), partition);
                    continue;
                };
                if target.order < first_order {
                    (target.order, self.next_order) = (self.next_order, self.next_order + 1);
                }
                if target.request != *partition || target.name != name {
                    (target.request, target.name) = (partition.clone(), name.clone());
                    self.pending.insert(id);
                }
                expected_id = id + 1;
            }
        }
        if self.next_order - first_order < self.len() as u64 {
            let omitted = self.by_id.iter().filter(|(_, target)| target.order < first_order);
            Vec::from_iter(omitted.map(|(id, _)| *id)).into_iter().for_each(|id| self.remove(id));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the memory that the partitions use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.by_id.values().map(|target| partition_bytes(&target.name)).sum()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Target> {
        self.by_id.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Target> {
        self.by_id.get_mut(&id)
    }

    pub(crate) fn waiter(&self) -> &Arc<Waiter> {
        &self.waiter
    }

    /// Returns all partitions with their IDs, in fetch order.
    pub(crate) fn in_order(&self) -> Vec<(u64, &Target)> {
        let mut all = Vec::from_iter(self.by_id.iter().map(|(id, target)| (*id, target)));
        all.sort_by_key(|(_, target)| target.order);
        all
    }

    /// Returns the IDs of the partitions that need to be read, in fetch order.
    pub(crate) fn pending(&self) -> Vec<u64> {
        let mut pending = Vec::from_iter(self.pending.iter().copied());
        pending.sort_by_cached_key(|id| self.get(*id).map(|target| target.order));
        pending
    }

    /// Marks the partitions that have changed since the last call as needing a read, and returns their IDs. The result
    /// may include partitions that have since been removed from the session.
    pub(crate) fn collect_changes(&mut self) -> Vec<u64> {
        let changed = self.waiter.take_changed();
        if !is_injected(Fault::SessionIgnoresChanges) {
            self.pending.extend(changed.iter().filter(|id| self.by_id.contains_key(id)));
        }
        changed
    }

    /// Marks a partition as having nothing to report, so that fetches skip it until it changes again.
    pub(crate) fn mark_up_to_date(&mut self, id: u64) {
        self.pending.remove(&id);
    }

    /// Records the offsets that are about to be sent for a partition, and moves it to the end of the fetch order if
    /// `has_records`. Returns whether the response must include the partition, because it has records or its offsets
    /// changed.
    pub(crate) fn record_sent(&mut self, id: u64, offsets: LastSentOffsets, has_records: bool) -> bool {
        let Some(target) = self.by_id.get_mut(&id) else { return true };
        let has_changed = has_records || target.last_sent != offsets;
        target.last_sent = offsets;
        if has_records {
            (target.order, self.next_order) = (self.next_order, self.next_order + 1);
        }
        has_changed
    }

    /// Adds a partition at the end of the fetch order and marks it as needing a read.
    fn add(&mut self, key: TargetKey, name: WireTopicName, request: &FetchPartition) {
        self.ids.insert(key.clone(), self.next_id);
        self.pending.insert(self.next_id);
        let target = Target {
            key,
            name,
            request: request.clone(),
            last_sent: NO_OFFSETS_SENT,
            watch: None,
            progress: None,
            first_unstable: None,
            is_in_request: true,
            order: self.next_order,
        };
        self.by_id.insert(self.next_id, target);
        (self.next_id, self.next_order) = (self.next_id + 1, self.next_order + 1);
    }

    fn remove(&mut self, id: u64) {
        if let Some(target) = self.by_id.remove(&id) {
            self.ids.remove(&target.key);
            self.pending.remove(&id);
        }
    }

    /// Updates the fetch parameters of a partition. Returns false if the partition is not in this set.
    fn update_existing(&mut self, key: &TargetKey, name: &WireTopicName, request: &FetchPartition) -> bool {
        let Some(id) = self.ids.get(key) else { return false };
        let Some(existing) = self.by_id.get_mut(id) else { return false };
        existing.request = request.clone();
        existing.is_in_request = true;
        if existing.name.is_empty() {
            existing.name = name.clone();
        }
        self.pending.insert(*id);
        true
    }

    /// Applies the added, updated and forgotten partitions of an incremental fetch. Returns false if a partition limit
    /// is exceeded or a name is too long to be a valid topic name.
    pub(super) fn update(&mut self, request: &FetchRequest) -> bool {
        self.forget_all(request);
        let fits = request.topics.iter().all(|topic| {
            let (mut key, name) = key_and_name(topic);
            topic.partitions.iter().all(|partition| {
                key.index = PartitionId(partition.partition);
                self.update_existing(&key, &name, partition) || self.try_add(&key, &name, partition)
            })
        });
        // As in Kafka, a partition that is both requested and forgotten is forgotten.
        self.forget_all(request);
        fits
    }

    fn try_add(&mut self, key: &TargetKey, name: &WireTopicName, request: &FetchPartition) -> bool {
        let may_exist = name.len() <= MAX_TOPIC_NAME;
        let try_reserve =
            || self.reservation.as_ref().is_some_and(|reservation| reservation.try_grow(partition_bytes(name)));
        let fits = may_exist && self.len() < MAX_PARTITIONS && try_reserve();
        if fits {
            self.add(key.clone(), name.clone(), request);
        }
        fits
    }

    fn forget_all(&mut self, request: &FetchRequest) {
        for topic in &request.forgotten_topics_data {
            for index in topic.partitions.iter().copied().map(PartitionId) {
                let key = TargetKey { topic_id: topic.topic_id, topic: topic.topic.clone(), index };
                if let Some(&id) = self.ids.get(&key) {
                    let bytes = self.get(id).map_or(0, |target| partition_bytes(&target.name));
                    self.remove(id);
                    self.reservation.iter().for_each(|reservation| reservation.shrink(bytes));
                }
            }
        }
    }

    /// Returns whether these partitions can be cached in a session.
    pub(super) fn is_cacheable(&self) -> bool {
        let may_exist = |target: &Target| target.name.len() <= MAX_TOPIC_NAME;
        (1..=MAX_PARTITIONS).contains(&self.len()) && self.by_id.values().all(may_exist)
    }
}

/// Returns the memory in bytes of one cached partition of the topic `name`. An empty name may be resolved later.
pub(super) fn partition_bytes(name: &str) -> usize {
    /// The reference counts of the name and the watch, and the partition's pointer to the watch.
    const SHARING_BYTES: usize = 64;
    let entry_bytes = size_of::<(u64, Target)>() + size_of::<(TargetKey, u64)>() + size_of::<u64>();
    let name_bytes = if name.is_empty() { MAX_TOPIC_NAME } else { name.len() };
    // Inserting in ascending order leaves the nodes of a B-tree about half full.
    2 * entry_bytes + size_of::<Watch>() + SHARING_BYTES + name_bytes
}

/// Returns the key of a requested topic's first partition, and the topic's name. If a topic is given by ID, the key has
/// only that ID, and the name is the one that the handler has looked up.
fn key_and_name(topic: &FetchTopic) -> (TargetKey, WireTopicName) {
    let (key_name, name) = if topic.topic_id.is_nil() {
        // The name is copied so that the session does not keep the request buffer alive.
        let name = wire_name(&topic.topic);
        (name.clone(), name)
    } else {
        (WireTopicName::default(), topic.topic.clone())
    };
    (TargetKey { topic_id: topic.topic_id, topic: key_name, index: PartitionId(0) }, name)
}
