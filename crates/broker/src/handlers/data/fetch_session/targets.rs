//! The set of partitions in a fetch or fetch session, and which of them need to be read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_protocol::Uuid;
use chronik_protocol::messages::TopicName as WireTopicName;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use chronik_protocol::types::{MAX_TOPIC_NAME, Offset, PartitionId};

use super::{MAX_PARTITIONS, Reservation};
use crate::handlers::wire_name;
use crate::partitions::{Waiter, Watch};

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
}

impl Target {
    pub(crate) fn fetch_offset(&self) -> Offset {
        Offset(self.request.fetch_offset)
    }
}

/// The partitions of a fetch, ordered by an increasing position number. In a session, a partition that returns records
/// moves to the end, so that it cannot starve the other partitions.
#[derive(Default)]
pub(crate) struct Targets {
    by_position: BTreeMap<u64, Target>,
    positions: BTreeMap<TargetKey, u64>,
    next_position: u64,
    /// The partitions that need to be read, by position in the fetch order. The rest have not changed since the last
    /// response.
    pending: BTreeSet<u64>,
    waiter: Arc<Waiter>,
    /// The session's part of the broker-wide limit on partitions. `None` if they are not part of a cached session.
    pub(super) reservation: Option<Arc<Reservation>>,
}

impl Targets {
    /// Collects the distinct partitions of a request. As in Kafka, a duplicate keeps its first position and uses the
    /// parameters of its last occurrence.
    pub(crate) fn from_request(request: &FetchRequest) -> Self {
        let mut targets = Targets::default();
        for target in requested_targets(request) {
            if !targets.update_existing(&target) {
                targets.add(target);
            }
        }
        targets
    }

    pub(crate) fn len(&self) -> usize {
        self.by_position.len()
    }

    pub(crate) fn get(&self, position: u64) -> Option<&Target> {
        self.by_position.get(&position)
    }

    pub(crate) fn get_mut(&mut self, position: u64) -> Option<&mut Target> {
        self.by_position.get_mut(&position)
    }

    pub(crate) fn waiter(&self) -> &Arc<Waiter> {
        &self.waiter
    }

    /// Returns the partitions that need to be read, as ascending positions in the fetch session's partition order.
    pub(crate) fn pending(&self) -> Vec<u64> {
        self.pending.iter().copied().collect()
    }

    /// Marks the partitions that have changed since the last call as needing a read, and returns their positions in the
    /// fetch order. The result may include partitions that have since been removed from the session.
    pub(crate) fn collect_changes(&mut self) -> Vec<u64> {
        let changed = self.waiter.take_changed();
        self.pending.extend(changed.iter().filter(|position| self.by_position.contains_key(position)));
        changed
    }

    /// Marks a partition as having nothing to report, so that fetches skip it until it changes again.
    pub(crate) fn mark_up_to_date(&mut self, position: u64) {
        self.pending.remove(&position);
    }

    /// Records the offsets that are about to be sent for a partition, and moves it to the end of the fetch order if
    /// `has_records`. Returns whether the response must include the partition, because it has records or its offsets
    /// changed.
    pub(crate) fn record_sent(&mut self, position: u64, offsets: LastSentOffsets, has_records: bool) -> bool {
        let Some(target) = self.by_position.get_mut(&position) else { return true };
        let has_changed = has_records || target.last_sent != offsets;
        target.last_sent = offsets;
        if has_records && let Some(target) = self.remove(position) {
            // Moving the partition to the end of the fetch order invalidates its change subscription (`watch`), which
            // refers to the old position. The next read subscribes again.
            self.add(Target { watch: None, ..target });
        }
        has_changed
    }

    /// Adds a partition at the end of the fetch order and marks it as needing a read.
    fn add(&mut self, target: Target) {
        self.positions.insert(target.key.clone(), self.next_position);
        self.pending.insert(self.next_position);
        self.by_position.insert(self.next_position, target);
        self.next_position += 1;
    }

    fn remove(&mut self, position: u64) -> Option<Target> {
        let target = self.by_position.remove(&position)?;
        self.positions.remove(&target.key);
        self.pending.remove(&position);
        Some(target)
    }

    /// Updates the fetch parameters of a partition. Returns false if the partition is not in this set.
    fn update_existing(&mut self, target: &Target) -> bool {
        let Some(position) = self.positions.get(&target.key) else { return false };
        let Some(existing) = self.by_position.get_mut(position) else { return false };
        existing.request = target.request.clone();
        existing.is_in_request = true;
        if existing.name.is_empty() {
            existing.name = target.name.clone();
        }
        self.pending.insert(*position);
        true
    }

    /// Applies the added, updated and forgotten partitions of an incremental fetch. Returns false if a partition limit
    /// is exceeded or a name is too long to be a valid topic name.
    pub(super) fn update(&mut self, request: &FetchRequest) -> bool {
        self.forget_all(request);
        let fits = requested_targets(request).all(|target| self.update_existing(&target) || self.try_add(target));
        // As in Kafka, a partition that is both requested and forgotten is forgotten.
        self.forget_all(request);
        fits
    }

    fn try_add(&mut self, target: Target) -> bool {
        let may_exist = target.name.len() <= MAX_TOPIC_NAME;
        let try_reserve = || self.reservation.as_ref().is_some_and(|reservation| reservation.try_grow(1));
        let fits = may_exist && self.len() < MAX_PARTITIONS && try_reserve();
        if fits {
            self.add(target);
        }
        fits
    }

    fn forget_all(&mut self, request: &FetchRequest) {
        for topic in &request.forgotten_topics_data {
            for index in topic.partitions.iter().copied().map(PartitionId) {
                let key = TargetKey { topic_id: topic.topic_id, topic: topic.topic.clone(), index };
                if let Some(&position) = self.positions.get(&key) {
                    self.remove(position);
                    self.reservation.iter().for_each(|reservation| reservation.shrink());
                }
            }
        }
    }

    /// Returns whether these partitions can be cached in a session.
    pub(super) fn is_cacheable(&self) -> bool {
        let may_exist = |target: &Target| target.name.len() <= MAX_TOPIC_NAME;
        (1..=MAX_PARTITIONS).contains(&self.len()) && self.by_position.values().all(may_exist)
    }
}

/// Returns the partitions listed in a Fetch request. If a topic is given by ID, the fetch session identifies it by that
/// ID alone. The topic name, which the handler has already looked up, is stored separately.
fn requested_targets(request: &FetchRequest) -> impl Iterator<Item = Target> {
    request.topics.iter().flat_map(|topic| {
        let (key_name, name) = if topic.topic_id.is_nil() {
            // The name is copied so that the session does not keep the request buffer alive.
            let name = wire_name(&topic.topic);
            (name.clone(), name)
        } else {
            (WireTopicName::default(), topic.topic.clone())
        };
        topic.partitions.iter().map(move |partition| Target {
            key: TargetKey {
                topic_id: topic.topic_id,
                topic: key_name.clone(),
                index: PartitionId(partition.partition),
            },
            name: name.clone(),
            request: partition.clone(),
            last_sent: NO_OFFSETS_SENT,
            watch: None,
            progress: None,
            first_unstable: None,
            is_in_request: true,
        })
    })
}
