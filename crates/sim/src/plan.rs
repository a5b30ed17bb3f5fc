//! Derives a simulation's cluster size, settings, workloads and fault schedule from its seed.
//!
//! Each seed enables only a random subset of the fault kinds and workloads, because that reaches more rare states than
//! enabling everything in every run (Groce et al., "Swarm Testing", ISSTA 2012).
//!
//! Faults that destroy durable data or set a clock far off hit only the plan's *bad nodes*. They are a minority of the
//! voters and fewer than `min.insync.replicas`. All other faults hit any number of nodes at the same time.

use std::collections::BTreeSet;

use chronik_env::sim_disk::{CrashMode, DiskCall, Failure};
use chronik_protocol::rng::Rng;
use chronik_protocol::types::Offset;

use crate::checks::groups::SESSION_TIMEOUT_MS;
use crate::clients::placement::PARTITION_BYTES;
use crate::cluster::{self, PORT};
use crate::damage::Damage;
use crate::faults::{Fault, Outage, ScheduledFault};
use crate::network::Link;

const HOUR_MS: u64 = 3_600_000;
/// The longest default timeout that faults outlast: `replica.lag.time.max.ms` and `unclean.recovery.timeout.ms`.
pub(crate) const LONGEST_TIMEOUT_MS: u64 = 30_000;

/// A kind of fault that a seed can enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// Any subset of the nodes is killed.
    Crash,
    /// Any subset of the nodes loses power.
    PowerLoss,
    /// A node crashes between two disk operations of one blocking job.
    InterruptedJob,
    /// Any subset of the nodes is shut down cleanly.
    Shutdown,
    /// A node's process is suspended.
    Pause,
    /// A node is isolated from all nodes and clients.
    Isolation,
    /// The nodes are split into two groups, both of which clients can reach.
    Partition,
    /// Some links between nodes fail in one or both directions.
    BrokenLinks,
    /// Other nodes cannot connect to a node, or it cannot connect to them. Connections in the other direction work.
    OneWayConnections,
    /// The links of a node go down and up repeatedly.
    FlappingLinks,
    /// The requests or the responses between a node and the clients are delayed until the fault ends.
    ClientLinks,
    /// The links of a node have a high latency.
    SlowLinks,
    /// DNS lookups on any subset of the nodes are slow or fail.
    Dns,
    /// The disks of any subset of the nodes are slow or stall.
    SlowDisk,
    /// The disks of any subset of the nodes are full or nearly full.
    FullDisk,
    /// One kind of disk operation fails on a node, for all files or for some. A rare operation fails on all nodes.
    FailingDisk,
    /// A wall clock jumps or drifts: by up to a month on a bad node, and by minutes on another node.
    WrongClock,
    /// Files of a bad node get a flipped bit, or are truncated or deleted, while it is down.
    CorruptFiles,
    /// A bad node loses power, and its journal is corrupted, truncated or deleted.
    CorruptJournal,
    /// The data directory of a bad node is restored from an earlier copy of its files.
    Restore,
    /// The disk of a bad node is replaced with an empty one.
    EmptyDisk,
    /// The disk of a bad node ignores fsyncs of segments, of the journal or of both, and then loses power.
    IgnoredFsync,
    /// A standalone node starts once with an outdated, truncated or missing metadata log, which is then restored.
    ReplacedMetadata,
    /// The same record of the topic of [`Workload::UncleanElections`] is corrupted or deleted on any subset of the
    /// nodes.
    CorruptReplicas,
    /// Some nodes start with the previous version. Nodes are restarted to upgrade them, or to downgrade them while
    /// another node still runs the previous version.
    Upgrade,
}

use FaultKind::*;

/// The fault kinds that need neither other nodes nor other replicas.
const LOCAL_FAULTS: [FaultKind; 11] = [
    Crash,
    PowerLoss,
    InterruptedJob,
    Shutdown,
    Pause,
    Isolation,
    ClientLinks,
    SlowLinks,
    SlowDisk,
    FullDisk,
    FailingDisk,
];
const DATA_LOSS_FAULTS: [FaultKind; 5] = [CorruptFiles, CorruptJournal, Restore, EmptyDisk, IgnoredFsync];
const CLUSTER_FAULTS: [FaultKind; 5] = [Partition, BrokenLinks, OneWayConnections, FlappingLinks, Dns];
/// Disk operations that are too rare to fail by chance, each with a part of its path.
const RARE_CALLS: [(DiskCall, &str); 18] = [
    (DiskCall::Inspect, ""),
    (DiskCall::Inspect, "-"),
    (DiskCall::Entry, "-delete"),
    (DiskCall::Entry, "audited"),
    (DiskCall::Entry, "__meta"),
    (DiskCall::Entry, ".swap"),
    (DiskCall::Open, "stray"),
    (DiskCall::Open, ".log"),
    (DiskCall::Open, "quorum-"),
    (DiskCall::Open, "unclean-partitions"),
    (DiskCall::Read, "index"),
    (DiskCall::Read, "stray"),
    (DiskCall::Write, ".checkpoint"),
    (DiskCall::Write, ".cleaned"),
    (DiskCall::Write, "quorum-state"),
    (DiskCall::Write, ".journal"),
    (DiskCall::SyncData, ".cleaned"),
    (DiskCall::SyncData, ".journal"),
];

/// A workload that a seed can enable in addition to the producers and consumers of the test topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// A producer of the test topic has five requests in flight, each for several partitions.
    Pipelining,
    /// That producer also sends a few batches that are read without a copy, or are too large for the journal.
    LargeBatches,
    /// Clients create topics.
    Topics,
    /// A client changes a topic config while another reads it.
    Configs,
    /// Clients commit offsets without joining a group.
    Commits,
    /// Members of a classic group commit offsets while another client reads them.
    Group,
    /// Clients check that the earliest and latest offsets never decrease.
    ListOffsets,
    /// A client reassigns partitions, elects preferred leaders and deletes records.
    Reassignments,
    /// A client drains nodes, which moves their leaderships and changes the set of voters.
    Drains,
    /// A client deletes and recreates a topic.
    RecreatedTopic,
    /// A client writes and deletes keys in a compacted topic.
    Compaction,
    /// The first records of one partition are older than the topic's retention.
    Retention,
    /// The controller receives delayed requests from brokers that have restarted.
    StaleRequests,
    /// Members of a consumer group (KIP-848) commit offsets.
    ConsumerGroup,
    /// Clients use a topic with `min.insync.replicas=1` and unclean leader elections.
    UncleanElections,
    /// A peer sends malformed inter-node requests.
    Garbage,
    /// Transactional producers transfer amounts between accounts, and `read_committed` consumers read the balances.
    Transactions,
}

const WORKLOADS: [Workload; 16] = {
    use Workload::*;
    [
        Pipelining,
        Topics,
        Configs,
        Commits,
        Group,
        ListOffsets,
        Reassignments,
        Drains,
        RecreatedTopic,
        Compaction,
        Retention,
        StaleRequests,
        ConsumerGroup,
        UncleanElections,
        Garbage,
        Transactions,
    ]
};

/// An ordinary event that happens alone, after the cluster has recovered from the random faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drill {
    /// Nothing is written for longer than `replica.lag.time.max.ms`. The next writes must shrink no ISR.
    Idle,
    /// A leader's inter-node traffic is held for three seconds. No broker may be fenced, and no leader replaced.
    Interruption,
    /// The links to a leader allow no connections. Writes must resume.
    UnreachableLeader(Link),
    /// The replicas of a partition are shut down in turn. The last one receives writes, and then loses its disk.
    LastReplicaLost,
    /// All nodes of one rack crash. Writes must resume.
    RackLost,
    /// A node stays down for longer than `broker.replacement.timeout.ms`. Its replacement must fill no disk.
    NodeLost {
        /// The node that crashes.
        node: usize,
        /// The free space above `log.dirs.min.free.bytes` on each other disk.
        spare_bytes: u64,
    },
}

/// A last fault, which follows the random ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finale {
    /// This node stays down after the faults end, and the other nodes must serve without it.
    NodeStaysDown(usize),
    /// All disks fill up, and a topic must still be deletable.
    AllDisksFull,
    /// The disk of a bad node is rolled back to a block-level snapshot while the other nodes are healthy. At other
    /// times such a rollback can be undetectable (`docs/decisions/quorum.md`).
    Rollback,
    /// All nodes are shut down, and start again on copies of their data directories.
    MovedCluster,
    /// One of three nodes is behind when all lose power. The journal of a bad node is corrupted, and the only complete
    /// replica stays down for longer than `unclean.recovery.timeout.ms`.
    LateIntactReplica,
    /// All nodes are shut down, and a bad node starts again without the directories of a topic.
    LostDirectories,
}

/// Everything that a seed determines before its simulation starts. Times are in simulated milliseconds.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed from which the plan was derived.
    pub seed: u64,
    /// Whether the brokers run with Chronik's default settings, as in half of the seeds. The other seeds shorten the
    /// timeouts and intervals, so that more of them expire.
    pub has_default_settings: bool,
    /// The factor by which the run, its faults and the pauses of its clients are longer, so that default timeouts
    /// expire without more requests to simulate.
    pub time_scale: u64,
    /// The number of nodes, from 1 to 7.
    pub nodes: usize,
    /// The number of nodes that form the cluster. The other nodes join during the faults.
    pub founders: usize,
    /// The rack of each node as one letter, or an empty string if the nodes have no racks.
    pub racks: &'static str,
    /// The replication factor of the topics whose records are checked.
    pub replication_factor: usize,
    /// The smallest replication factor to which a partition is reassigned.
    pub min_replicas: usize,
    /// The nodes that may lose data or have a clock that is far off.
    pub bad_nodes: Vec<usize>,
    /// The nodes that start with the previous version.
    pub old_nodes: Vec<usize>,
    /// The node that an operator removes from the cluster during the faults, if any.
    pub leaving_node: Option<usize>,
    /// Whether records are acknowledged before they are flushed (`flush.mode=async`).
    pub is_async: bool,
    /// Whether the test topic and the topic of the transactions have segments so small that they get resume points.
    pub has_tiny_segments: bool,
    /// Whether a transaction's coordinator is sometimes paused right before it receives an EndTxn.
    pub pauses_coordinators: bool,
    /// The enabled fault kinds.
    pub kinds: BTreeSet<FaultKind>,
    /// The event that follows the recovery from the random faults, if any.
    pub drill: Option<Drill>,
    /// The enabled workloads.
    pub workloads: BTreeSet<Workload>,
    /// The time at which the faults and the workloads end.
    pub duration_ms: u64,
    /// The maximum one-way network latency.
    pub max_latency_ms: u64,
    /// The fault that follows the random ones, if any.
    pub finale: Option<Finale>,
    /// The settings of all brokers.
    pub settings: Vec<(&'static str, String)>,
}

/// The fault schedule of a plan, and the seeds of the parts of its simulation.
pub(crate) struct Choices {
    pub cluster_seed: u64,
    pub disk_seeds: Vec<u64>,
    pub env_seed: u64,
    pub damage_seed: u64,
    pub schedule: Vec<ScheduledFault>,
    pub fault_rng: Rng,
}

impl Plan {
    /// Derives the plan of a seed.
    pub fn new(seed: u64) -> Self {
        let rng = &mut Rng(seed);
        let has_default_settings = seed % 4 >= 2;
        let time_scale = if has_default_settings { *rng.pick(&[1, 1, 2, 5]) } else { 1 };
        let nodes: usize = *rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 6, 7]);
        let founders = if nodes > 3 && rng.one_in(2) { 3 } else { nodes };
        let replication_factor = if founders >= 5 && rng.one_in(3) { 5 } else { nodes.min(3) };
        let min_isr = replication_factor.div_ceil(2).min(if has_default_settings { 2 } else { 3 });
        let bad_nodes = subset(rng, nodes, min_isr - 1);
        let mut kinds = choose(rng, &LOCAL_FAULTS, 3);
        kinds.insert(*rng.pick(&LOCAL_FAULTS[..4]));
        kinds.extend(choose(rng, &[WrongClock], 3));
        kinds.extend(if nodes == 1 { choose(rng, &[ReplacedMetadata], 4) } else { choose(rng, &CLUSTER_FAULTS, 3) });
        kinds.extend(choose(rng, &[CorruptReplicas], 10));
        kinds.extend(choose(rng, &[Upgrade], 4));
        let upgrades = kinds.contains(&Upgrade);
        let old_count = if upgrades { *rng.pick(&[1, 2, nodes, nodes]) } else { 0 };
        let old_nodes = subset(rng, nodes, old_count);
        // A removal can leave too few voters to tolerate a node that is down or has lost data.
        let leaving_node = (nodes > replication_factor && rng.one_in(3)).then(|| rng.below(nodes as u64) as usize);
        let loses_data = nodes >= 3 && leaving_node.is_none() && rng.one_in(2);
        if loses_data {
            kinds.extend(choose(rng, &DATA_LOSS_FAULTS, 4));
            kinds.insert(*rng.pick(&[CorruptFiles, CorruptFiles, CorruptFiles, Restore, EmptyDisk]));
        }
        // The faults that destroy data wait until an upgrade is complete, which this one cannot do.
        kinds.retain(|kind| *kind != IgnoredFsync || !upgrades);
        // These faults leave no trace in a log, so they lose records if the intact replicas outlast the timeout, as in
        // `only_survivor_leads_after_a_timeout_that_excludes_controller_stalls`.
        kinds.retain(|kind| !matches!(kind, Restore | IgnoredFsync) || time_scale <= 2);
        let pauses_coordinators = seed % 2 == 1 && nodes >= 3 && kinds.contains(&Pause);
        // Such a pause ends with the run at the latest, and must outlast the default session timeout.
        let time_scale = if pauses_coordinators && has_default_settings { time_scale.max(2) } else { time_scale };
        // A cluster may wait for a node that is down if another node has lost data.
        let finale = match rng.below(8) {
            0..3 if founders >= 3 && !loses_data && leaving_node.is_none() => {
                Some(Finale::NodeStaysDown(rng.below(nodes as u64) as usize))
            }
            0..3 if nodes == 3 && loses_data && has_default_settings => Some(Finale::LateIntactReplica),
            3 => Some(Finale::AllDisksFull),
            4 if loses_data => Some(Finale::Rollback),
            5 if nodes > 1 && rng.one_in(2) => Some(Finale::MovedCluster),
            6 if loses_data => Some(Finale::LostDirectories),
            _ => None,
        };
        let needs_replicas = loses_data || matches!(finale, Some(Finale::NodeStaysDown(_)));
        let is_async = !has_default_settings && (loses_data && !upgrades || nodes == 1) && rng.one_in(3);
        let servers: Vec<_> = (0..founders).map(|node| format!("{}:{PORT}", cluster::name(node))).collect();
        let mut number = |values: &[u64]| rng.pick(values).to_string();
        let mut settings = vec![
            ("min.insync.replicas", min_isr.to_string()),
            ("flush.mode", if is_async { "async" } else { "sync" }.to_owned()),
            ("broker.session.timeout.ms", number(&[2_000, 2_000, 4_000, 9_000])),
            ("broker.heartbeat.interval.ms", number(&[300, 600])),
            ("broker.replacement.timeout.ms", number(&[3_000, 900_000, 900_000, 900_000])),
            ("unclean.recovery.timeout.ms", if loses_data { "-1" } else { "5000" }.to_owned()),
            ("metadata.log.max.record.bytes.between.snapshots", number(&[3_000, 20_000, 20 << 20])),
            ("replica.high.watermark.checkpoint.interval.ms", number(&[500, 5_000])),
            ("replica.lag.time.max.ms", number(&[1_500, 30_000])),
            ("leader.imbalance.check.interval.seconds", number(&[1, 3, 300])),
            ("group.min.session.timeout.ms", "1000".to_owned()),
            ("group.initial.rebalance.delay.ms", "100".to_owned()),
            ("group.consumer.min.session.timeout.ms", "1000".to_owned()),
            ("group.consumer.session.timeout.ms", SESSION_TIMEOUT_MS.to_string()),
            ("group.consumer.min.heartbeat.interval.ms", "100".to_owned()),
            ("group.consumer.heartbeat.interval.ms", "300".to_owned()),
            ("group.consumer.assignment.interval.ms", number(&[0, 500])),
            ("log.flush.offset.checkpoint.interval.ms", number(&[700, 3_000, 60_000])),
            ("log.check.interval.ms", number(&[2_000, 600_000])),
            ("log.retention.check.interval.ms", number(&[500, 2_000])),
            ("log.roll.ms", number(&[1_000, 3_000, 600_000])),
            ("log.index.interval.bytes", number(&[500, 4_096])),
            ("log.cleaner.backoff.ms", "1000".to_owned()),
            ("log.cleaner.dedupe.buffer.size", "1048576".to_owned()),
        ];
        let mut workloads = choose(rng, &WORKLOADS, 3);
        // Transactions have the most states, so they run more often than the other workloads.
        workloads.extend((seed % 2 == 1).then_some(Workload::Transactions));
        workloads.extend(kinds.contains(&CorruptReplicas).then_some(Workload::UncleanElections));
        // A drain can leave too few voters to tolerate a node that is down or has lost data.
        workloads
            .retain(|workload| *workload != Workload::Drains || nodes > 1 && !needs_replicas && leaving_node.is_none());
        workloads
            .extend((workloads.contains(&Workload::Pipelining) && rng.one_in(3)).then_some(Workload::LargeBatches));
        settings.extend(workloads.contains(&Workload::Configs).then(|| ("metadata.read.quorum", "true".to_owned())));
        // This check deletes an empty group without offsets. Its epochs then start again, as in Kafka, but the checker
        // identifies an assignment by its epoch.
        let is_checked_often = rng.one_in(2) && !workloads.contains(&Workload::ConsumerGroup);
        settings.extend(is_checked_often.then(|| ("offsets.retention.check.interval.ms", "1000".to_owned())));
        if has_default_settings {
            settings.clear();
            // The simulator would otherwise use small segments.
            settings.push(("log.segment.bytes", (1 << 30).to_string()));
            // Config reads are linearizable only with `metadata.read.quorum`.
            workloads.remove(&Workload::Configs);
        }
        settings.extend((nodes > 1).then(|| ("controller.quorum.bootstrap.servers", servers.join(","))));
        let drill = match rng.below(10) {
            _ if nodes < 3 => None,
            // Damage that is discovered late changes an ISR, so a run with damage gets no drill that forbids this.
            choice if loses_data => (choice < 3 && replication_factor == 3).then_some(Drill::LastReplicaLost),
            0 | 1 => Some(Drill::Idle),
            2 if has_default_settings => Some(Drill::Interruption),
            3 | 4 => Some(Drill::UnreachableLeader(*rng.pick(&[Link::Blocked, Link::Rejected]))),
            _ => None,
        };
        // Some layouts have only three voters, which do not tolerate the two bad nodes of five replicas.
        let racks = if replication_factor == 3 { choose_racks(seed, nodes) } else { "" };
        let can_lose_nodes = nodes > replication_factor && leaving_node.is_none() && !loses_data;
        let drill = drill.or_else(|| can_lose_nodes.then(|| placement_drill(seed, nodes, racks)));
        Plan {
            seed,
            has_default_settings,
            time_scale,
            nodes,
            founders,
            racks,
            replication_factor,
            min_replicas: if needs_replicas { replication_factor } else { 1 },
            bad_nodes,
            old_nodes,
            leaving_node,
            is_async,
            has_tiny_segments: seed % 8 < 2 && !workloads.contains(&Workload::LargeBatches),
            pauses_coordinators,
            kinds,
            drill,
            workloads,
            duration_ms: 5_000 + rng.below(10_000) + 10_000 * (time_scale - 1),
            max_latency_ms: 1 + rng.below(20),
            finale,
            settings,
        }
    }

    /// Returns the value of a broker setting, if the plan sets it.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|(key, _)| *key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the nodes that are members of the cluster at the end.
    pub fn staying_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes).filter(|node| Some(*node) != self.leaving_node)
    }

    /// Returns whether one node falls behind, two more go down, and one of those is restored from a copy. The restored
    /// and the outdated node then run for a while without the third.
    pub fn outvotes_intact_node(&self) -> bool {
        let schedule = self.choices().schedule;
        let outages = schedule.iter().filter_map(|scheduled| match scheduled.fault {
            Fault::Down { node, damage, .. } => Some((node, damage, scheduled.at_ms..scheduled.until_ms)),
            _ => None,
        });
        let outages: Vec<_> = outages.collect();
        let is_down = |node, at_ms| outages.iter().any(|(other, _, time)| *other == node && time.contains(&at_ms));
        let down_at = |at_ms| (0..self.nodes).filter(|node| is_down(*node, at_ms)).collect::<Vec<_>>();
        let mut restores =
            outages.iter().filter(|(_, damage, time)| *damage == Some(Damage::Restore) && time.start > 3_000);
        restores.any(|(bad, _, time)| {
            let first_alone = (time.start..self.duration_ms).step_by(50).find(|at_ms| down_at(*at_ms).len() <= 1);
            let Some(from_ms) = first_alone else { return false };
            let outdated = down_at(time.start - 500);
            let intact = down_at(from_ms);
            outdated != intact
                && [&outdated, &intact].iter().all(|nodes| nodes.len() == 1 && nodes[0] != *bad)
                && (from_ms..from_ms + 3_000).step_by(250).all(|at_ms| down_at(at_ms) == intact)
        })
    }

    pub(crate) fn choices(&self) -> Choices {
        let mut rng = Rng(!self.seed);
        Choices {
            cluster_seed: rng.next_u64(),
            disk_seeds: (0..self.nodes).map(|_| rng.next_u64()).collect(),
            env_seed: rng.next_u64(),
            damage_seed: rng.next_u64(),
            schedule: self.schedule(&mut rng),
            fault_rng: rng,
        }
    }

    /// Returns the node of each scheduled fault that makes a disk run out of space.
    pub(crate) fn full_disk_nodes(&self) -> impl Iterator<Item = usize> {
        self.choices().schedule.into_iter().filter_map(|scheduled| match scheduled.fault {
            Fault::FullDisk { node, .. } | Fault::FailingDisk { node, failure: Failure::NoSpace, .. } => Some(node),
            _ => None,
        })
    }

    /// Returns the fault schedule in time order.
    fn schedule(&self, rng: &mut Rng) -> Vec<ScheduledFault> {
        let mut faults = Vec::new();
        for node in self.founders..self.nodes {
            let fault = Fault::Down { node, outage: Outage::Crash(CrashMode::Process), damage: None };
            faults.push(ScheduledFault { at_ms: 0, until_ms: rng.below(self.duration_ms), fault });
        }
        // The kinds with many variants or several steps are chosen more often.
        let weight = |kind: &FaultKind| if matches!(kind, CorruptFiles | FailingDisk | Upgrade) { 3 } else { 1 };
        let kinds: Vec<_> = self.kinds.iter().flat_map(|kind| vec![*kind; weight(kind)]).collect();
        // Some runs make long progress between faults, and in others many faults overlap.
        let max_interval_ms = (500 + rng.below(4_000)) * self.time_scale;
        let mut at_ms = if rng.one_in(8) { 0 } else { 1_500 };
        loop {
            at_ms += rng.below(max_interval_ms);
            if at_ms >= self.duration_ms {
                faults.sort_by_key(|scheduled| scheduled.at_ms);
                return faults;
            }
            let kind = *rng.pick(&kinds);
            // The nodes that one fault hits fail at the same time or in quick succession, and recover independently.
            let spread_ms = *rng.pick(&[1, 1, 20, 1_000]);
            let max_ms = *rng.pick(&[300, 3_000, 3_000, 10_000]);
            for fault in self.faults(kind, rng) {
                let at_ms = at_ms + rng.below(spread_ms);
                let is_long = at_ms + LONGEST_TIMEOUT_MS < self.duration_ms && rng.one_in(3);
                let min_ms = if is_long { LONGEST_TIMEOUT_MS } else { 1 };
                let until_ms = self.duration_ms.min(at_ms + min_ms + rng.below(max_ms * self.time_scale));
                if kind == FlappingLinks {
                    let period_ms = 100 + rng.below(1_500);
                    let flap = |at_ms| ScheduledFault { at_ms, until_ms: at_ms + period_ms / 2, fault: fault.clone() };
                    faults.extend((at_ms..until_ms + 2_000).step_by(period_ms as usize).map(flap));
                } else {
                    faults.push(ScheduledFault { at_ms, until_ms, fault });
                }
            }
        }
    }

    /// Returns the faults of one occurrence of `kind`.
    fn faults(&self, kind: FaultKind, rng: &mut Rng) -> Vec<Fault> {
        let node = rng.below(self.nodes as u64) as usize;
        let count = *rng.pick(&[1, 1, 2, self.nodes.div_ceil(2), self.nodes]);
        let some = subset(rng, self.nodes, count);
        let others = (0..self.nodes).filter(move |other| *other != node);
        let both_ways = |other| [(node, other), (other, node)];
        let each = |fault: &mut dyn FnMut(usize) -> Fault| some.iter().copied().map(fault).collect();
        let down = |node, outage| Fault::Down { node, outage, damage: None };
        let cut = |pairs: Vec<_>| vec![Fault::Links { pairs, link: Link::Down }];
        // In a list of links, this index stands for all clients.
        let clients = self.nodes;
        match kind {
            Crash => each(&mut |node| down(node, Outage::Crash(CrashMode::Process))),
            PowerLoss => each(&mut |node| down(node, Outage::Crash(self.power_loss(node, rng)))),
            Shutdown => each(&mut |node| down(node, Outage::Shutdown)),
            InterruptedJob => {
                let mode = if rng.one_in(3) { CrashMode::Process } else { self.power_loss(node, rng) };
                vec![Fault::InterruptJob { node, operations: 2 + rng.below(10) as usize, mode }]
            }
            Pause => vec![Fault::Pause { node }],
            Isolation => cut(others.chain([clients]).flat_map(both_ways).collect()),
            Partition | BrokenLinks => {
                let all = (0..self.nodes).flat_map(|from| (0..self.nodes).map(move |to| (from, to)));
                let side = subset(rng, self.nodes, count.min(self.nodes / 2));
                let is_cut = |(from, to): &(usize, usize)| match kind {
                    Partition => side.contains(from) != side.contains(to),
                    _ => from != to && rng.one_in(3),
                };
                cut(all.filter(is_cut).collect())
            }
            OneWayConnections => {
                let direction = *rng.pick(&[0, 1, 1]);
                let pairs = others.map(|other| both_ways(other)[direction]).collect();
                vec![Fault::Links { pairs, link: *rng.pick(&[Link::Blocked, Link::Rejected]) }]
            }
            FlappingLinks => cut(others.take(count).flat_map(both_ways).collect()),
            ClientLinks => cut(vec![*rng.pick(&both_ways(clients))]),
            SlowLinks => {
                let pairs = others.chain([clients]).flat_map(both_ways).collect();
                vec![Fault::Links { pairs, link: Link::Slow { latency_ms: 20 + rng.below(500) } }]
            }
            Dns => each(&mut |node| Fault::Dns { node, delay_ms: rng.below(3) * 1_200, fails: rng.one_in(2) }),
            SlowDisk => {
                each(&mut |node| Fault::SlowDisk { node, delay_ms: (!rng.one_in(3)).then(|| 10 << rng.below(8)) })
            }
            FullDisk => each(&mut |node| Fault::FullDisk { node, free_bytes: *rng.pick(&[0, 0, 3_000, 50 << 20]) }),
            FailingDisk => {
                let call = *rng.pick(&[
                    DiskCall::SyncData,
                    DiskCall::SyncDir,
                    DiskCall::Write,
                    DiskCall::Write,
                    DiskCall::Read,
                    DiskCall::Open,
                    DiskCall::Entry,
                ]);
                let path = *rng.pick(&["", "", "audited", "compacted", "__meta", "checkpoint", "snapshot", "index"]);
                let is_rare = rng.one_in(2);
                let times = *rng.pick(&[1, u64::MAX]);
                let (call, path) = if is_rare { *rng.pick(&RARE_CALLS) } else { (call, path) };
                let after = if is_rare { 0 } else { rng.below(20) >> rng.below(4) };
                let failure = if call == DiskCall::Write && rng.one_in(2) { Failure::NoSpace } else { Failure::Eio };
                let fault = |node| {
                    // A failed fsync can lose records that were acknowledged before they were flushed.
                    let call = if self.is_async && !self.bad_nodes.contains(&node) { DiskCall::Read } else { call };
                    Fault::FailingDisk { node, path, call, failure, after, times }
                };
                (0..self.nodes).filter(|other| is_rare || *other == node).map(fault).collect()
            }
            WrongClock => {
                let node = self.bad_nodes.first().copied().filter(|_| !rng.one_in(4)).unwrap_or(node);
                let is_far_off = self.bad_nodes.contains(&node) && self.old_nodes.is_empty();
                let sign = *rng.pick(&[-1, 1]);
                let (jump_ms, drift) = match (is_far_off, rng.one_in(3)) {
                    (true, true) => (0, 1 << rng.below(18)),
                    (true, false) => (rng.below(30 * 24 * HOUR_MS), 0),
                    (false, true) => (0, 1),
                    (false, false) => (rng.below(HOUR_MS / 6), 0),
                };
                vec![Fault::WrongClock { node, jump_ms: sign * jump_ms as i64, drift: sign * drift }]
            }
            IgnoredFsync => {
                let (segments, journal) = *rng.pick(&[(true, false), (false, true), (true, true)]);
                vec![Fault::IgnoredFsync { node: *rng.pick(&self.bad_nodes), segments, journal }]
            }
            ReplacedMetadata => vec![Fault::ReplacedMetadata],
            CorruptReplicas => {
                let damage = Damage::Record {
                    offset: Offset((rng.below(20) >> rng.below(4)) as i64),
                    deletes_segment: rng.one_in(4),
                };
                let outage = *rng.pick(&[Outage::Shutdown, Outage::Crash(CrashMode::Process)]);
                let count = count.max(*rng.pick(&[1, self.nodes]));
                let nodes = subset(rng, self.nodes, count).into_iter();
                nodes.map(|node| Fault::Down { node, outage, damage: Some(damage) }).collect()
            }
            Upgrade => {
                let outage = *rng.pick(&[Outage::Shutdown, Outage::Shutdown, Outage::Crash(CrashMode::Process)]);
                let count = *rng.pick(&[1, 2, self.nodes]);
                match rng.one_in(4) {
                    true => vec![Fault::Reinstall { node, outage, is_old: true }],
                    false => {
                        let nodes = subset(rng, self.nodes, count).into_iter();
                        nodes.map(|node| Fault::Reinstall { node, outage, is_old: false }).collect()
                    }
                }
            }
            CorruptFiles | CorruptJournal | Restore | EmptyDisk => {
                let damage = match kind {
                    CorruptFiles => Damage::CorruptFiles,
                    CorruptJournal => Damage::CorruptJournal,
                    Restore => Damage::Restore,
                    _ => Damage::EmptyDisk,
                };
                // Other nodes go down at the same time, so that the damaged node can be the first to return.
                let bad = *rng.pick(&self.bad_nodes);
                let cause = if kind == CorruptJournal { 2 } else { rng.below(3) };
                let outage = |node| {
                    let outages = [
                        Outage::Shutdown,
                        Outage::Crash(CrashMode::Process),
                        Outage::Crash(self.power_loss(node, rng)),
                    ];
                    Fault::Down { node, outage: outages[cause as usize], damage: (node == bad).then_some(damage) }
                };
                (0..self.nodes).filter(|node| *node == bad || count > 1 && some.contains(node)).map(outage).collect()
            }
        }
    }

    /// Returns a random kind of power loss, or a process crash if a power loss would lose acknowledged records on a
    /// node that is not a bad node.
    fn power_loss(&self, node: usize, rng: &mut Rng) -> CrashMode {
        match self.is_async && !self.bad_nodes.contains(&node) {
            true => CrashMode::Process,
            false if rng.one_in(4) => CrashMode::Mixed,
            false => *rng.pick(&CrashMode::POWER_LOSS),
        }
    }
}

/// Returns [`Plan::racks`]. The nodes are numbered rack by rack, so the founders are often in one rack.
fn choose_racks(seed: u64, nodes: usize) -> &'static str {
    let layouts = ["abc", "aabc", "aaabc", "aabbc", "aaabbc", "aaaabc", "aaabbbc", "aaabbcc", "aaabbcd"];
    let fitting: Vec<_> = layouts.into_iter().filter(|layout| layout.len() == nodes).chain([""]).collect();
    fitting[Rng(seed.rotate_left(16)).below(fitting.len() as u64) as usize]
}

/// Returns a drill that loses a rack or a node. The other disks have space for none, some or all of a node's replicas.
fn placement_drill(seed: u64, nodes: usize, racks: &str) -> Drill {
    let rng = &mut Rng(seed.rotate_left(32));
    if !racks.is_empty() && !rng.one_in(3) {
        return Drill::RackLost;
    }
    let spare_bytes = *rng.pick(&[PARTITION_BYTES * 3 / 4, PARTITION_BYTES * 6, 1 << 30]);
    Drill::NodeLost { node: rng.below(nodes as u64) as usize, spare_bytes }
}

/// Returns each item with a probability of one in `one_in`.
fn choose<T: Copy + Ord>(rng: &mut Rng, items: &[T], one_in: u64) -> BTreeSet<T> {
    items.iter().copied().filter(|_| rng.one_in(one_in)).collect()
}

/// Returns `count` different node indexes, or all `nodes` of them if there are fewer.
fn subset(rng: &mut Rng, nodes: usize, count: usize) -> Vec<usize> {
    let mut all: Vec<_> = (0..nodes).collect();
    (0..count.min(nodes)).map(|_| all.swap_remove(rng.below(all.len() as u64) as usize)).collect()
}
