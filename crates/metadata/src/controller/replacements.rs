//! The reassignments that the controller starts by itself (`docs/decisions/operations.md`). They replace the replicas
//! of *lost* brokers, which have been offline longer than `broker.replacement.timeout.ms`, and give a partition the
//! replicas and racks that were unavailable when it was created.
//!
//! An old replica stays assigned until the new one is in sync. A move is withheld if it would concentrate a partition
//! in fewer racks or fill a disk. It is canceled if the lost broker comes back or the new replica no longer fits.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, PartitionKey};

use super::disk_space::{DiskForecast, DiskReports};
use super::reassignments::ReplicaAssignment;
use super::{ControllerConfig, EntryBuilder};
use crate::availability::WithheldMoves;
use crate::entry::RECORD_OVERHEAD;
use crate::image::{Image, Partition};
use crate::record::Record;
use crate::request::ReportDiskSpace;

/// The maximum number of concurrent automatic reassignments. It limits the extra load on brokers that serve clients.
const MAX_CONCURRENT_MOVES: usize = 50;
/// The time after which a reassignment is considered stalled and no longer counts against `MAX_CONCURRENT_MOVES`.
const STALLED_AFTER_MS: u64 = 1_800_000;
/// The maximum number of partitions for which one scan searches brokers. The next scan continues after them.
const PARTITIONS_PER_SCAN: usize = 2_000;
/// The interval between scans while replicas are being moved.
const SCAN_INTERVAL_MS: u64 = 1_000;
/// A scan visits every partition, so the interval between idle scans is 1 ms for this many partitions.
const PARTITIONS_PER_IDLE_MS: u64 = 10;
const MAX_IDLE_SCAN_INTERVAL_MS: u64 = 60_000;
/// The time for which a broker receives no replicas after a copy to it was canceled for lack of disk space.
const OVERCOMMITTED_BACKOFF_MS: u64 = 60_000;

/// Returns the effective `broker.replacement.timeout.ms`, or `None` if offline nodes are never replaced.
pub(super) fn replacement_timeout_ms(image: &Image, config: &ControllerConfig) -> Option<u64> {
    let dynamic =
        image.broker_configs(None).get("broker.replacement.timeout.ms").and_then(|ms| ms.trim().parse::<i64>().ok());
    dynamic.map_or(config.broker_replacement_timeout_ms, |ms| ms.try_into().ok())
}

/// The in-memory state of the automatic reassignments. Times are monotonic milliseconds.
#[derive(Default)]
pub(super) struct Replacements {
    last_tick_ms: u64,
    next_scan_ms: u64,
    /// The brokers' reports, or `None` while no decision depends on them.
    reports: Option<DiskReports>,
    /// The time at which this controller first saw each automatic reassignment in progress.
    copying_since_ms: BTreeMap<PartitionKey, u64>,
    /// The brokers that receive no replicas until the given time; see [`OVERCOMMITTED_BACKOFF_MS`].
    backoff_until_ms: BTreeMap<BrokerId, u64>,
    /// The number of partitions that the current pass has decided on, and the moves that it has withheld.
    pass: (usize, WithheldMoves),
    /// The result of the last complete pass over the partitions.
    pub withheld: WithheldMoves,
}

impl Replacements {
    pub fn wants_reports(&self) -> bool {
        self.reports.is_some()
    }

    pub fn add_report(&mut self, image: &Image, report: ReportDiskSpace) {
        if let Some(reports) = &mut self.reports {
            let was_complete = reports.is_complete(image);
            reports.add(self.last_tick_ms, image, report);
            if !was_complete && reports.is_complete(image) {
                self.next_scan_ms = 0;
            }
        }
    }

    /// Scans the partitions if that is due, and returns the records that cancel or else start reassignments.
    pub fn run(
        &mut self,
        builder: &EntryBuilder<'_>,
        now_ms: u64,
        lost: &BTreeSet<BrokerId>,
        healthy: &BTreeSet<BrokerId>,
    ) -> Vec<Record> {
        let image = &builder.image;
        self.last_tick_ms = now_ms;
        if now_ms < self.next_scan_ms {
            return Vec::new();
        }
        let mut partitions: Vec<_> = image.partitions().filter(|(_, partition)| partition.may_be_copied()).collect();
        partitions.sort_by_key(|(_, partition)| partition.isr().len());
        let slots = MAX_CONCURRENT_MOVES.saturating_sub(self.count_copying(now_ms, &partitions));
        let mut reports = self.reports.take().unwrap_or_else(|| DiskReports::new(now_ms));
        reports.expire(now_ms, image);
        self.backoff_until_ms.retain(|_, until_ms| now_ms < *until_ms);

        let available = image.brokers().filter(|broker| !broker.fenced && !broker.is_drained);
        let mut scan = Scan {
            image,
            now_ms,
            lost,
            healthy,
            reports: &reports,
            disks: reports.forecasts(&partitions),
            loads: available.map(|broker| (broker.id, image.load(broker.id).replicas)).collect(),
            backoff_until_ms: &mut self.backoff_until_ms,
            withheld: self.pass.1,
            awaits_reports: false,
        };
        let mut changes: Vec<_> =
            partitions.iter().filter_map(|(key, p)| Some((*key, scan.cancel(*key, p)?))).collect();
        if changes.is_empty() {
            partitions.retain(|(_, p)| p.intended_replicas > 0 || p.replicas().iter().any(|id| lost.contains(id)));
            let batch = partitions.iter().skip(self.pass.0).take(PARTITIONS_PER_SCAN);
            changes = batch.filter_map(|(key, p)| Some((*key, scan.start(*key, p)?))).take(slots).collect();
            if changes.len() < slots && !scan.awaits_reports {
                self.pass = (self.pass.0 + PARTITIONS_PER_SCAN, scan.withheld);
            }
            if self.pass.0 >= partitions.len() {
                self.withheld = std::mem::take(&mut self.pass).1;
            }
        }

        let is_busy = scan.awaits_reports || !changes.is_empty() || !self.copying_since_ms.is_empty();
        let idle_ms = if is_busy || self.pass.0 > 0 && !lost.is_empty() {
            0
        } else {
            image.partition_count() / PARTITIONS_PER_IDLE_MS
        };
        self.next_scan_ms = now_ms + idle_ms.clamp(SCAN_INTERVAL_MS, MAX_IDLE_SCAN_INTERVAL_MS);
        if !changes.is_empty() {
            reports.invalidate(now_ms, builder.offset);
        }
        self.reports = (is_busy || self.withheld.disk_space + self.pass.1.disk_space > 0).then_some(reports);
        builder.automatic_reassignment_records(changes)
    }

    /// Returns the number of automatic reassignments that have been copying for less than [`STALLED_AFTER_MS`].
    fn count_copying(&mut self, now_ms: u64, partitions: &[(PartitionKey, &Partition)]) -> usize {
        let copying = partitions.iter().filter(|(_, partition)| partition.is_automatic_move && partition.leader >= 0);
        self.copying_since_ms =
            copying.map(|(key, _)| (*key, self.copying_since_ms.get(key).copied().unwrap_or(now_ms))).collect();
        self.copying_since_ms.values().filter(|since_ms| now_ms < **since_ms + STALLED_AFTER_MS).count()
    }
}

/// One round of decisions. It tracks the load and the disk space that its own decisions add.
struct Scan<'a> {
    image: &'a Image,
    now_ms: u64,
    lost: &'a BTreeSet<BrokerId>,
    healthy: &'a BTreeSet<BrokerId>,
    reports: &'a DiskReports,
    disks: BTreeMap<BrokerId, DiskForecast>,
    /// The number of replicas on each broker that may receive more.
    loads: BTreeMap<BrokerId, u64>,
    backoff_until_ms: &'a mut BTreeMap<BrokerId, u64>,
    withheld: WithheldMoves,
    /// Whether a decision was postponed until the brokers have reported their disk space.
    awaits_reports: bool,
}

impl Scan<'_> {
    /// Returns the target replicas that undo the unwanted part of an automatic reassignment, if it has one. New
    /// replicas that have caught up are kept.
    fn cancel(&mut self, key: PartitionKey, partition: &Partition) -> Option<Vec<BrokerId>> {
        if !partition.is_automatic_move {
            return None;
        }
        let mut target: Vec<_> = partition.target_replicas().collect();
        for &new in partition.adding().iter().filter(|id| !partition.is_in_isr_or_elr(**id)) {
            let is_overcommitted = self.disks.get(&new).is_some_and(|disk| disk.is_overcommitted());
            let peers = |id| self.rack_peers(id, &target, new);
            let old = partition.removing().iter().copied().filter(|id| !target.contains(id));
            // A replica that has come back has less to catch up on than a new one.
            let returned = old.clone().find(|id| self.loads.contains_key(id) && peers(*id) <= peers(new));
            if returned.is_none() && !is_overcommitted && !self.lost.contains(&new) {
                continue;
            }
            let restored = returned.or_else(|| old.min_by_key(|id| peers(*id)));
            target = target.iter().filter_map(|id| if *id == new { restored } else { Some(*id) }).collect();
            let freed_bytes = self.reports.replica_bytes(key).unwrap_or(0);
            self.disks.entry(new).and_modify(|disk| *disk = disk.plus(-freed_bytes));
            if is_overcommitted {
                self.backoff_until_ms.insert(new, self.now_ms + OVERCOMMITTED_BACKOFF_MS);
            }
        }
        if_changed(partition, target)
    }

    /// Returns new target replicas for a partition, if it needs them and they do no harm.
    fn start(&mut self, key: PartitionKey, partition: &Partition) -> Option<Vec<BrokerId>> {
        // A partition without a leader has no source to copy from.
        if partition.leader < 0 {
            return None;
        }
        // A reassignment in progress is left alone, unless it adds a replica on a lost broker and cannot complete.
        let replaceable = if partition.is_reassigning() { partition.adding() } else { partition.replicas() };
        let mut target: Vec<_> = partition.target_replicas().collect();
        for position in 0..target.len() {
            if self.lost.contains(&target[position]) && replaceable.contains(&target[position]) {
                target[position] = self.replacement(key, partition, &target, target[position]);
            }
        }
        let is_settled = !partition.is_reassigning() && partition.isr().len() == partition.replicas().len();
        if is_settled && partition.intended_replicas > 0 {
            self.improve(key, partition, &mut target);
        }
        if_changed(partition, target)
    }

    /// Returns the broker that takes over the replica on the `lost` broker, or `lost` if the move is withheld.
    fn replacement(
        &mut self,
        key: PartitionKey,
        partition: &Partition,
        target: &[BrokerId],
        lost: BrokerId,
    ) -> BrokerId {
        let mut candidates = self.candidates(partition, target, lost);
        if candidates.is_empty() {
            self.withheld.no_broker += 1;
            return lost;
        }
        // Racks do not matter to a partition that rejects writes or is down to one disk.
        let topic = self.image.topic_by_id(key.topic_id);
        let min_isr = topic.map_or(1, |topic| self.image.min_insync_replicas(topic).of(target.len()));
        if target.iter().filter(|id| !self.lost.contains(id)).count() >= min_isr.max(2) {
            candidates.retain(|id| self.rack_peers(*id, target, lost) <= self.rack_peers(lost, target, lost));
        }
        self.withheld.rack += u64::from(candidates.is_empty());
        self.allocate(key, &candidates).unwrap_or(lost)
    }

    /// Adds the intended replicas that `target` lacks, or else moves replicas to racks that have fewer of them.
    fn improve(&mut self, key: PartitionKey, partition: &Partition, target: &mut Vec<BrokerId>) {
        while target.len() < partition.intended_replicas.into()
            && let Some(new) = self.allocate(key, &self.candidates(partition, target, BrokerId::NONE))
        {
            target.push(new);
        }
        if target.len() > partition.replicas().len() {
            return;
        }
        for position in (1..target.len()).rev() {
            let old = target[position];
            if self.rack_peers(old, target, old) == 0 {
                continue;
            }
            let mut candidates = self.candidates(partition, target, old);
            candidates.retain(|id| self.rack_peers(*id, target, old) < self.rack_peers(old, target, old));
            target[position] = self.allocate(key, &candidates).unwrap_or(old);
        }
    }

    /// Returns the brokers that could take the place of `leaving`, ordered by the use of their racks and by their load.
    fn candidates(&self, partition: &Partition, target: &[BrokerId], leaving: BrokerId) -> Vec<BrokerId> {
        let is_spare = |id: &BrokerId| !partition.has_replica_on(*id) && !target.contains(id);
        let mut candidates: Vec<_> = self.loads.keys().copied().filter(is_spare).collect();
        candidates.sort_by_cached_key(|id| (self.rack_peers(*id, target, leaving), self.loads.get(id)));
        candidates
    }

    /// Returns the first candidate with enough disk space for a replica of the partition, and reserves that space.
    fn allocate(&mut self, key: PartitionKey, candidates: &[BrokerId]) -> Option<BrokerId> {
        if candidates.is_empty() {
            return None;
        }
        let have_all_reported = self.reports.replica_bytes(key).is_some() && self.reports.is_complete(self.image);
        if !have_all_reported && !self.reports.has_timed_out(self.now_ms) {
            self.awaits_reports = true;
            return None;
        }
        let mut usable =
            candidates.iter().filter(|id| self.healthy.contains(id) && !self.backoff_until_ms.contains_key(id));
        let with_replica = |id: &BrokerId| Some((*id, self.reports.with_replica(*self.disks.get(id)?, key)?));
        let Some((id, disk)) = usable.find_map(with_replica) else {
            self.withheld.disk_space += 1;
            return None;
        };
        self.disks.insert(id, disk);
        *self.loads.entry(id).or_default() += 1;
        Some(id)
    }

    /// Returns the number of `replicas`, apart from `leaving`, that share a rack with the broker `id`.
    fn rack_peers(&self, id: BrokerId, replicas: &[BrokerId], leaving: BrokerId) -> usize {
        self.image.rack_peers(id, replicas.iter().copied().filter(|other| *other != leaving))
    }
}

fn if_changed(partition: &Partition, target: Vec<BrokerId>) -> Option<Vec<BrokerId>> {
    (!partition.target_replicas().eq(target.iter().copied())).then_some(target)
}

impl EntryBuilder<'_> {
    /// Returns the records that reassign partitions to their targets, as far as they fit into one entry.
    fn automatic_reassignment_records(&self, changes: Vec<(PartitionKey, Vec<BrokerId>)>) -> Vec<Record> {
        let mut records = Vec::new();
        let mut bytes = 0;
        for (PartitionKey { topic_id, index }, target) in changes {
            let Some(topic) = self.image.topic_by_id(topic_id) else { continue };
            let Some(partition) = topic.partition(index) else { continue };
            let mut assignment = ReplicaAssignment::from_partition(partition).reassign_to(&target);
            // An operator's reassignment stays the operator's, so the controller never cancels it.
            assignment.is_automatic_move |= !partition.is_reassigning();
            let sharing =
                |ids: &[BrokerId]| ids.iter().map(|id| self.image.rack_peers(*id, ids.iter().copied())).sum::<usize>();
            if sharing(&target) > sharing(&Vec::from_iter(partition.target_replicas())) {
                assignment.intended_replicas = assignment.intended_replicas.max(target.len() as u16);
            }
            let min_isr = self.image.min_insync_replicas(topic);
            let record = self.assignment_change_record(topic, index, partition, assignment, min_isr);
            bytes += record.encoded_len() + RECORD_OVERHEAD;
            if bytes > self.limits.max_entry_bytes {
                break;
            }
            records.push(record);
        }
        records
    }
}
