//! Elects leaders for partitions with an empty ISR from the brokers' log reports (unclean recovery in KIP-966), and
//! removes incomplete replicas from the ISR and ELR. The same election lets an ELR member replace a leader that its
//! followers cannot connect to, but only if the reports verify that it has all committed records.
//!
//! Reports exist only in the memory of the active controller. Brokers repeat them until the partition has a leader.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionKey};

use super::log_comparison::{Choice, ElectionKind, ElectionRules, Replica, choose};
use super::sessions::BrokerStatus;
use super::{ControllerConfig, EntryBuilder};
use crate::entry::RECORD_OVERHEAD;
use crate::error::LimitError;
use crate::image::{Image, Partition, Topic};
use crate::record::{BrokerList, PartitionChange, Record};
use crate::request::{LogReport, LogSummary, LogTrust, ReportLogs};

const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";
/// The most time in milliseconds that counts toward a delay between two ticks. A stalled controller reads no reports,
/// so the stall must not use up the time that brokers have to send them.
const MAX_TICK_GAP_MS: u64 = 1_000;

/// An election that the controller decided by comparing logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    /// The topic ID and partition index.
    pub key: PartitionKey,
    /// The new leader.
    pub leader: BrokerId,
    /// The evidence that the leader has all committed records.
    pub kind: ElectionKind,
    /// The compared logs, each with the ID of its broker.
    pub logs: Vec<(BrokerId, LogSummary)>,
}

/// The reports for one leaderless partition in one leader epoch.
#[derive(Default)]
struct Reports {
    leader_epoch: LeaderEpoch,
    /// The logs, each with the ID and epoch of the broker that reported it.
    logs: Vec<(BrokerId, i64, LogSummary)>,
    /// The kind of election that is waiting for more reports, and the value of `clock_ms` when it became possible.
    waiting: Option<(ElectionKind, u64)>,
}

impl Reports {
    /// Returns the value of `clock_ms` from which `choice` may be elected, and records when its delay began.
    fn due_ms(&mut self, choice: Option<&Choice>, clock_ms: u64) -> Option<u64> {
        self.waiting = choice.map(|choice| self.waiting_for(choice, clock_ms));
        Some(self.waiting?.1.saturating_add(choice?.delay_ms?))
    }

    fn waiting_for(&self, choice: &Choice, clock_ms: u64) -> (ElectionKind, u64) {
        // The reports that verify an election must not restart its delay.
        let kind = choice.kind.max(ElectionKind::Unverified);
        self.waiting.filter(|(waiting, _)| *waiting == kind).unwrap_or((kind, clock_ms))
    }
}

/// The controller's reports and timers for leaderless partitions.
#[derive(Default)]
pub(super) struct UncleanRecovery {
    partitions: BTreeMap<PartitionKey, Reports>,
    /// The partitions to examine again, each with the value of `clock_ms` at which to do so.
    due: BTreeSet<(u64, PartitionKey)>,
    /// The state of the brokers at the last tick.
    brokers: BTreeMap<BrokerId, BrokerStatus>,
    /// The time in milliseconds for which this controller has been running without a stall.
    clock_ms: u64,
    last_tick_ms: Option<u64>,
}

impl UncleanRecovery {
    /// Advances the timers to the monotonic time `now_ms`, and records the state of the brokers.
    pub fn update(&mut self, now_ms: u64, brokers: BTreeMap<BrokerId, BrokerStatus>) {
        let last_tick_ms = self.last_tick_ms.replace(now_ms).unwrap_or(now_ms);
        self.clock_ms += now_ms.saturating_sub(last_tick_ms).min(MAX_TICK_GAP_MS);
        if brokers != self.brokers {
            self.brokers = brokers;
            self.recheck_all();
        }
    }

    /// Makes the next tick examine every partition that has reports.
    pub fn recheck_all(&mut self) {
        self.due = self.partitions.keys().map(|key| (0, *key)).collect();
    }

    /// Returns the time in milliseconds until a tick is needed, or `None` if no partition is waiting for one.
    pub fn next_tick_in_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| due_ms.saturating_sub(self.clock_ms).min(MAX_TICK_GAP_MS / 2))
    }

    fn store(&mut self, key: PartitionKey, leader_epoch: LeaderEpoch, report: (BrokerId, i64, LogSummary)) {
        let reports = self.partitions.entry(key).or_default();
        if reports.leader_epoch != leader_epoch {
            *reports = Reports { leader_epoch, ..Reports::default() };
        }
        reports.logs.retain(|(id, _, _)| *id != report.0);
        reports.logs.push(report);
        self.due.insert((0, key));
    }

    /// Returns the records that elect the leaders that are due, up to the size of one batch, and the elections.
    /// `node_id` is the controller's node.
    pub fn elect(
        &mut self,
        builder: &EntryBuilder<'_>,
        config: &ControllerConfig,
        node_id: BrokerId,
    ) -> (Vec<Record>, Vec<Election>) {
        let mut records = Vec::new();
        let mut elections = Vec::new();
        let mut bytes = 0;
        while let Some((_, key)) = self.due.first().copied().filter(|(due_ms, _)| *due_ms <= self.clock_ms) {
            self.due.pop_first();
            let Some(reports) = self.partitions.get_mut(&key) else { continue };
            let current = find(&builder.image, key, reports.leader_epoch);
            let Some((topic, partition)) =
                current.filter(|(topic, partition)| builder.needs_election(topic, partition))
            else {
                self.partitions.remove(&key);
                continue;
            };
            // A silent ELR member may resume with all committed records until its session expires.
            let may_resume = partition.elr().iter().any(|id| builder.reachability.is_silent(*id));
            let rules = ElectionRules {
                min_insync_replicas: builder.min_isr_of(topic, partition),
                timeout_ms: config.unclean_recovery_timeout_ms,
                allows_unclean: !may_resume
                    && dynamic_setting(&builder.image, topic.name(), node_id)
                        .unwrap_or(config.unclean_leader_election_enable),
            };
            let mut replicas = builder.describe_replicas(partition, reports, &self.brokers);
            let choice = match partition.leader < 0 {
                true => choose(&replicas, &rules),
                false => builder.choose_successor(partition, &mut replicas, &rules),
            };
            let Some((due_ms, choice)) = reports.due_ms(choice.as_ref(), self.clock_ms).zip(choice) else { continue };
            if due_ms > self.clock_ms {
                self.due.insert((due_ms, key));
                continue;
            }
            let Choice { leader, log, kind, .. } = choice;
            let record = match kind.is_unclean() {
                true => unclean_election_record(key, partition, leader, &log),
                false => builder.isr_change_record(topic, key.index, partition, vec![leader]),
            };
            let may_lose_records = kind != ElectionKind::Verified || log.trust == LogTrust::CrashedAsync;
            let abort = may_lose_records.then(|| builder.abort_record(key)).flatten();
            bytes += abort.iter().chain([&record]).map(|record| record.encoded_len() + RECORD_OVERHEAD).sum::<usize>();
            if bytes > builder.max_batch_bytes() && !records.is_empty() {
                self.due.insert((0, key));
                break;
            }
            self.partitions.remove(&key);
            records.push(record);
            records.extend(abort);
            let logs = replicas.iter().filter_map(|replica| Some((replica.id, replica.log?))).collect();
            elections.extend((partition.leader < 0).then_some(Election { key, leader, kind, logs }));
        }
        (records, elections)
    }

    /// Returns the leader and the record for a requested unclean election of a leaderless partition, or `None` if no
    /// replica is available or a running one has yet to report.
    pub fn elect_on_request(
        &self,
        builder: &EntryBuilder<'_>,
        key: PartitionKey,
        partition: &Partition,
    ) -> Option<(BrokerId, Record)> {
        let reports = self.partitions.get(&key).filter(|reports| reports.leader_epoch == partition.leader_epoch)?;
        let rules = ElectionRules { min_insync_replicas: 1, timeout_ms: None, allows_unclean: true };
        let choice = choose(&builder.describe_replicas(partition, reports, &self.brokers), &rules)?;
        let (_, since_ms) = reports.waiting_for(&choice, self.clock_ms);
        let is_due = since_ms + choice.delay_ms? <= self.clock_ms;
        is_due.then(|| (choice.leader, unclean_election_record(key, partition, choice.leader, &choice.log)))
    }
}

impl EntryBuilder<'_> {
    /// Stores the reports for leaderless partitions, and removes incomplete replicas from the ISR and ELR of the other
    /// partitions. An incomplete replica that is in neither gets a new leader epoch. Ignores reports with a stale
    /// broker epoch or leader epoch.
    pub(super) fn report_logs(
        &mut self,
        request: ReportLogs,
        recovery: &mut UncleanRecovery,
    ) -> Result<(), LimitError> {
        let ReportLogs { broker_id, broker_epoch, reports } = request;
        if !self.image.has_broker_epoch(broker_id, broker_epoch) {
            return Ok(());
        }
        let mut lossy = Vec::new();
        for LogReport { topic_id, partition: index, leader_epoch, mut log } in reports {
            let key = PartitionKey { topic_id, index };
            let current = find(&self.image, key, leader_epoch);
            let Some((topic, partition)) = current.filter(|(_, partition)| partition.has_replica_on(broker_id)) else {
                continue;
            };
            // A partition's only replica leads again without an election.
            if log.trust == LogTrust::Incomplete && partition.replicas().len() == 1 {
                lossy.push(key);
            }
            if partition.leader < 0 {
                // No leader has had this epoch, so it is probably corrupt and must not win a comparison.
                if log.last_epoch >= leader_epoch {
                    log.trust = LogTrust::Incomplete;
                }
                recovery.store(key, leader_epoch, (broker_id, broker_epoch, log));
            } else if log.trust == LogTrust::Incomplete && partition.is_in_isr_or_elr(broker_id) {
                let record = if partition.isr() == [broker_id] {
                    // The last ISR member moves to the ELR, because the other replicas may have even fewer records.
                    self.isr_change_record(topic, index, partition, Vec::new())
                } else {
                    self.isr_removal_record(topic_id, index, partition, broker_id)
                };
                self.try_add(vec![record])?;
            } else if log.trust == LogTrust::Incomplete {
                // In a new epoch, the leader cannot add the replica to the ISR because of its earlier fetches.
                self.try_add(vec![Record::PartitionChange(PartitionChange {
                    leader_epoch: Some(leader_epoch.saturating_add(1).0),
                    ..partition.next_change(topic_id, index)
                })])?;
            } else if log.last_epoch <= leader_epoch && self.needs_election(topic, partition) {
                recovery.store(key, leader_epoch, (broker_id, broker_epoch, log));
            }
        }
        self.try_add(lossy.into_iter().filter_map(|key| self.abort_record(key)).collect())
    }

    fn needs_election(&self, topic: &Topic, partition: &Partition) -> bool {
        let min_isr = self.min_isr_of(topic, partition);
        partition.leader < 0 || self.reachability.must_hand_over(partition.leader, partition.replicas(), min_isr)
    }

    /// Returns the ELR member that can replace an unreachable leader without any risk to committed records.
    fn choose_successor(
        &self,
        partition: &Partition,
        replicas: &mut [Replica],
        rules: &ElectionRules,
    ) -> Option<Choice> {
        for replica in replicas.iter_mut() {
            replica.log = replica.log.filter(|_| replica.is_in_elr);
            replica.is_running &= replica.is_in_elr;
            replica.can_lead &=
                self.reachability.can_take_over(replica.id, partition.replicas(), rules.min_insync_replicas);
            // The ISR members count as eligible replicas that are absent.
            replica.is_in_elr = partition.is_in_isr_or_elr(replica.id);
        }
        choose(replicas, rules).filter(|choice| choice.kind == ElectionKind::Verified)
    }

    fn describe_replicas(
        &self,
        partition: &Partition,
        reports: &Reports,
        brokers: &BTreeMap<BrokerId, BrokerStatus>,
    ) -> Vec<Replica> {
        let describe = |id: BrokerId| {
            let status = brokers.get(&id);
            let epoch = self.image.broker(id).map(|broker| broker.epoch);
            let report = reports.logs.iter().find(|report| report.0 == id && Some(report.1) == epoch);
            Replica {
                id,
                is_in_elr: partition.elr().contains(&id),
                is_running: status.is_some_and(|status| status.is_running),
                can_lead: status.is_some_and(|status| status.can_lead) && self.is_serving(id),
                is_avoided: self.should_avoid_leading(id) || partition.adding().contains(&id),
                log: report.map(|report| report.2),
            }
        };
        partition.replicas().iter().copied().map(describe).collect()
    }
}

/// Returns a partition and its topic if the partition exists and is in `leader_epoch`.
fn find(image: &Image, key: PartitionKey, leader_epoch: LeaderEpoch) -> Option<(&Topic, &Partition)> {
    let topic = image.topic_by_id(key.topic_id)?;
    Some((topic, topic.partition(key.index).filter(|partition| partition.leader_epoch == leader_epoch)?))
}

/// Returns the record that elects a leader that may be missing records. Its log becomes the partition's log, so no
/// other replica stays eligible.
fn unclean_election_record(key: PartitionKey, partition: &Partition, leader: BrokerId, log: &LogSummary) -> Record {
    Record::PartitionChange(PartitionChange {
        isr: Some(BrokerList::new(&[leader])),
        elr: Some(BrokerList::default()),
        leader: Some(leader.0),
        // A log rejects records with an epoch below its last one.
        leader_epoch: Some(partition.leader_epoch.max(log.last_epoch).saturating_add(1).0),
        ..partition.next_change(key.topic_id, key.index)
    })
}

/// Returns `unclean.leader.election.enable` from the configs of the topic, the controller's broker or the cluster.
fn dynamic_setting(image: &Image, topic: &str, node_id: BrokerId) -> Option<bool> {
    let all = [image.topic_configs(topic), image.broker_configs(Some(node_id)), image.broker_configs(None)];
    let value = all.into_iter().find_map(|configs| configs.get(UNCLEAN_LEADER_ELECTION))?;
    Some(value.trim().eq_ignore_ascii_case("true"))
}
