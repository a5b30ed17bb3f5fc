//! Reassigns the replicas of brokers that have been offline longer than `broker.replacement.timeout.ms`. Such brokers
//! are called lost.
//!
//! Each replacement is an ordinary reassignment, so the replica on the lost broker stays assigned until a new one is in
//! sync. Only a few run concurrently, starting with the partitions that have the smallest ISR. If the broker comes
//! back, unfinished replacements are canceled, because its replicas have less to catch up on than new ones. New
//! replicas that are already in sync are kept.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, PartitionId, TopicId};

use super::reassignments::ReplicaAssignment;
use super::{ControllerConfig, EntryBuilder};
use crate::entry::RECORD_OVERHEAD;
use crate::image::{Image, Partition};
use crate::placement::ReplicaPlacer;
use crate::record::Record;

/// The maximum number of partitions that are reassigned concurrently away from long-offline brokers. It limits the
/// extra replication load on brokers that also serve clients.
const MAX_CONCURRENT_REPLACEMENTS: usize = 50;
/// The minimum interval between scans for replicas to reassign away from long-offline brokers.
const SCAN_INTERVAL_MS: u64 = 1_000;
/// The interval between scans for replicas on long-offline brokers while none of them can be reassigned. It is longer
/// than the normal interval because each scan visits every partition.
const IDLE_SCAN_INTERVAL_MS: u64 = 60_000;
/// The time after which a reassignment away from an offline broker is considered stalled and no longer counts against
/// `MAX_CONCURRENT_REPLACEMENTS`.
const STALLED_AFTER_MS: u64 = 1_800_000;

/// Returns the effective `broker.replacement.timeout.ms`, or `None` if replicas are never reassigned away from offline
/// brokers.
pub(super) fn replacement_timeout_ms(image: &Image, config: &ControllerConfig) -> Option<u64> {
    let dynamic =
        image.broker_configs(None).get("broker.replacement.timeout.ms").and_then(|ms| ms.trim().parse::<i64>().ok());
    // A negative timeout means that replicas are never reassigned away from offline brokers.
    dynamic.map_or(config.broker_replacement_timeout_ms, |ms| ms.try_into().ok())
}

/// The original and the target replicas of a partition that this controller is reassigning away from a long-offline
/// broker.
struct Replacement {
    before: Vec<BrokerId>,
    target: Vec<BrokerId>,
}

/// The in-memory state of the automatic reassignments away from long-offline brokers. It is not replicated, so a
/// reassignment that an earlier controller started runs to completion even if the broker comes back.
#[derive(Default)]
pub(super) struct Replacements {
    last_scan_ms: Option<u64>,
    /// Which brokers were unfenced and which were long offline at the last scan for replicas to reassign. Set only if
    /// that scan found nothing to do. Scans are less frequent until these sets of brokers change.
    idle_brokers: Option<BrokerStates>,
    started: BTreeMap<(TopicId, PartitionId), Replacement>,
    /// For each partition that is being reassigned away from a long-offline broker, the monotonic time at which this
    /// controller first saw the reassignment in progress.
    copying_since_ms: BTreeMap<(TopicId, PartitionId), u64>,
}

/// A snapshot of which brokers are unfenced and which have been offline long enough to have their replicas reassigned.
/// If a scan found no replica to reassign, scans are less frequent until this snapshot changes.
#[derive(PartialEq, Eq)]
struct BrokerStates {
    lost: BTreeSet<BrokerId>,
    /// The unfenced brokers, each with whether it has `broker.drain=true` and therefore accepts no new replicas.
    serving: Vec<(BrokerId, bool)>,
}

impl BrokerStates {
    fn from_image(image: &Image, lost: &BTreeSet<BrokerId>) -> Self {
        let serving = image.brokers().filter(|broker| !broker.fenced).map(|broker| (broker.id, broker.is_drained));
        BrokerStates { lost: lost.clone(), serving: serving.collect() }
    }
}

impl Replacements {
    /// Returns whether the next partition scan is due, and if so records `now_ms` as its time. The scan starts or
    /// cancels reassignments away from long-offline brokers.
    pub fn try_start_scan(&mut self, now_ms: u64, lost: &BTreeSet<BrokerId>, image: &Image) -> bool {
        let has_elapsed =
            |interval_ms| self.last_scan_ms.is_none_or(|last_scan_ms| now_ms >= last_scan_ms + interval_ms);
        if !has_elapsed(SCAN_INTERVAL_MS) || lost.is_empty() && self.started.is_empty() {
            return false;
        }
        if !has_elapsed(IDLE_SCAN_INTERVAL_MS)
            && self.idle_brokers.as_ref().is_some_and(|idle| *idle == BrokerStates::from_image(image, lost))
        {
            return false;
        }
        self.last_scan_ms = Some(now_ms);
        true
    }

    /// Records `all` as the partitions that are being reassigned away from long-offline brokers. Returns how many of
    /// these reassignments have been running for less than `STALLED_AFTER_MS`.
    fn count_copying(&mut self, now_ms: u64, all: impl Iterator<Item = (TopicId, PartitionId)>) -> usize {
        self.copying_since_ms =
            all.map(|key| (key, self.copying_since_ms.get(&key).copied().unwrap_or(now_ms))).collect();
        self.copying_since_ms.values().filter(|since_ms| now_ms < **since_ms + STALLED_AFTER_MS).count()
    }

    /// Stops tracking reassignments away from offline brokers that have completed or that another reassignment has
    /// superseded.
    fn retain_current(&mut self, image: &Image) {
        self.started.retain(|(topic_id, index), replacement| {
            let partition = image.partition(*topic_id, *index);
            partition.is_some_and(|partition| {
                partition.is_reassigning() && partition.target_replicas().eq(replacement.target.iter().copied())
            })
        });
    }
}

impl EntryBuilder<'_> {
    /// Returns the partition changes that cancel reassignments away from brokers that are back online. If there are
    /// none, returns the changes that start reassigning replicas away from the long-offline brokers in `lost`. Returns
    /// no records if there is nothing to do.
    pub(super) fn replacement_records(
        &self,
        now_ms: u64,
        lost: &BTreeSet<BrokerId>,
        replacements: &mut Replacements,
    ) -> Vec<Record> {
        replacements.retain_current(&self.image);
        replacements.idle_brokers = None;
        let mut changes = self.cancellations(replacements);
        if changes.is_empty() {
            changes = self.new_replacements(now_ms, lost, replacements);
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        for ((topic_id, index), target) in changes {
            let Some(topic) = self.image.topic_by_id(topic_id) else { continue };
            let Some(partition) = topic.partition(index) else { continue };
            let assignment = ReplicaAssignment::from_partition(partition).reassign_to(&target);
            let record = self.assignment_change_record(
                topic,
                index,
                partition,
                assignment,
                self.min_insync_replicas_of(topic.name()),
            );
            bytes += record.encoded_len() + RECORD_OVERHEAD;
            if bytes > self.limits.max_entry_bytes {
                break;
            }
            records.push(record);
            let before = partition.replicas().to_vec();
            match replacements.started.get_mut(&(topic_id, index)) {
                Some(replacement) => replacement.target = target,
                None if !partition.is_reassigning() => {
                    replacements.started.insert((topic_id, index), Replacement { before, target });
                }
                // This controller did not start the reassignment in progress, so it must not cancel it later.
                None => {}
            }
        }
        records
    }

    /// Finds the partitions whose offline broker came back before the reassignment away from it completed. Returns each
    /// with the target replicas that cancel the unfinished part of the reassignment.
    fn cancellations(&self, replacements: &Replacements) -> Vec<((TopicId, PartitionId), Vec<BrokerId>)> {
        let with_returned_replica = |(topic_id, index): (TopicId, PartitionId)| {
            let partition = self.image.partition(topic_id, index);
            partition.filter(|partition| partition.removing().iter().any(|id| self.is_serving(*id)))
        };
        let is_valid_target = |partition: &Partition, target: &[BrokerId]| {
            !partition.target_replicas().eq(target.iter().copied())
                && ReplicaAssignment::from_partition(partition)
                    .reassign_to(target)
                    .check_no_data_loss(partition)
                    .is_ok()
        };
        let cancel = |(key, replacement): (&(TopicId, PartitionId), &Replacement)| {
            let partition = with_returned_replica(*key)?;
            let target = self.target_after_return(partition, &replacement.before);
            is_valid_target(partition, &target).then_some((*key, target))
        };
        replacements.started.iter().filter_map(cancel).collect()
    }

    /// Returns the target replicas of a partition whose offline broker came back while its replica was being
    /// reassigned. The result has the size and order of the original replicas, `before`. Prefers new replicas that are
    /// in sync, then replicas on brokers that came back, then new replicas that are still catching up.
    fn target_after_return(&self, partition: &Partition, before: &[BrokerId]) -> Vec<BrokerId> {
        let (removing, adding) = (partition.removing(), partition.adding());
        let retained = before.iter().filter(|id| !removing.contains(id));
        let in_sync = adding.iter().filter(|id| partition.isr().contains(id));
        let returned = before.iter().filter(|id| removing.contains(id) && self.is_serving(**id));
        let catching_up = adding.iter().filter(|id| !partition.isr().contains(id));
        let chosen: Vec<_> =
            retained.chain(in_sync).chain(returned).chain(catching_up).copied().take(before.len()).collect();
        let mut new = chosen.iter().copied().filter(|id| !before.contains(id));
        before.iter().filter_map(|id| if chosen.contains(id) { Some(*id) } else { new.next() }).collect()
    }

    /// Returns the next partitions to reassign away from the long-offline brokers in `lost`, each with its new target
    /// replicas.
    fn new_replacements(
        &self,
        now_ms: u64,
        lost: &BTreeSet<BrokerId>,
        replacements: &mut Replacements,
    ) -> Vec<((TopicId, PartitionId), Vec<BrokerId>)> {
        if lost.iter().all(|id| self.image.load(*id).replicas == 0) {
            return Vec::new();
        }
        let all = || {
            let topics = self.image.topics();
            topics.flat_map(|topic| topic.indexed_partitions().map(|(index, p)| ((topic.id, index), p)))
        };
        // A partition that is already being reassigned is left alone, unless that reassignment is adding a replica on a
        // long-offline broker and therefore cannot complete.
        let is_replaced = |partition: &Partition, id: BrokerId| {
            lost.contains(&id) && (!partition.is_reassigning() || partition.adding().contains(&id))
        };
        let is_due = |partition: &Partition| partition.target_replicas().any(|id| is_replaced(partition, id));
        // A partition without a leader has no source to copy from.
        let with_leader = || all().filter(|(_, partition)| partition.leader >= 0);
        let is_in_progress = |partition: &Partition| partition.removing().iter().any(|id| lost.contains(id));
        let in_progress = with_leader().filter(|(_, partition)| is_in_progress(partition) && !is_due(partition));
        let in_progress = replacements.count_copying(now_ms, in_progress.map(|(key, _)| key));
        let mut due: Vec<_> = with_leader().filter(|(_, partition)| is_due(partition)).collect();
        due.sort_by_key(|(_, partition)| partition.isr().len());
        let mut placement = ReplicaPlacer::from_image(&self.image, false);
        let replace = |(key, partition): ((TopicId, PartitionId), &Partition)| {
            let kept: Vec<_> = partition.target_replicas().filter(|id| !is_replaced(partition, *id)).collect();
            // If too few brokers are available for the new replicas, the partition is left unchanged, because the
            // offline brokers may still come back.
            Some((key, placement.place(&kept, partition.target_replicas().count()).ok()?))
        };
        let changes: Vec<_> =
            due.into_iter().filter_map(replace).take(MAX_CONCURRENT_REPLACEMENTS.saturating_sub(in_progress)).collect();
        if changes.is_empty() && in_progress == 0 {
            replacements.idle_brokers = Some(BrokerStates::from_image(&self.image, lost));
        }
        changes
    }
}
