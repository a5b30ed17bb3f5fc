//! Defines the benchmarks and their workload sizes. The name of each benchmark identifies it in the result tables and
//! in the performance goals.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::results::Row;

/// A produce benchmark: one producer run, after which all acknowledged records are read back.
pub struct ProduceRow {
    pub name: Row,
    /// If set, the benchmark also consumes the produced records and reports the result in this row.
    pub consume: Option<Row>,
    /// Message size in bytes.
    pub size: u32,
    pub partitions: u32,
    /// The producer's `acks` setting: 1 or -1 (all).
    pub acks: i8,
    pub idempotent: bool,
    pub lz4: bool,
}

pub const PRODUCE_100B: Row = "100 B, 1 p, acks=1";
pub const PRODUCE_100B_IDEMPOTENT: Row = "100 B, 1 p, acks=all, idempotent";
pub const PRODUCE_100B_6P_IDEMPOTENT: Row = "100 B, 6 p, acks=all, idempotent";
pub const PRODUCE_1K: Row = "1 KiB, 1 p, acks=1";
pub const CONSUME_100B: Row = "consume 100 B, 1 p";
pub const CONSUME_100B_6P: Row = "consume 100 B, 6 p";
pub const CONSUME_1K: Row = "consume 1 KiB, 1 p";
pub const CONSUME_1K_6P: Row = "consume 1 KiB, 6 p";
pub const LATENCY_ONE: Row = "1,000 msg/s, 100 B, acks=1";
pub const LATENCY_ALL: Row = "1,000 msg/s, 100 B, acks=all";
pub const CLOSED_100B: Row = "1 in flight, 100 B, acks=1";
pub const CLOSED_1K: Row = "1 in flight, 1 KiB, acks=all";
pub const WINDOW_1K: Row = "64 in flight, 1 KiB, acks=all";
pub const START_EMPTY: Row = "start with an empty data directory";
pub const START_TOPICS: Row = "start with existing topics";
pub const START_CLEAN: Row = "start with many partitions after a clean shutdown";
pub const START_KILLED: Row = "start with many partitions after kill -9";
pub const IDLE: Row = "idle after the produce benchmarks";
pub const CREATE_SINGLE: Row = "create topics, 1 per request";
pub const CREATE_BATCH: Row = "create topics, 100 per request";
pub const METADATA: Row = "metadata of all topics";
pub const MANY_CREATE_FEW: Row = "create topics, 1 per request, few exist";
pub const MANY_CREATE: Row = "create topics, 1 per request, many exist";
pub const MANY_METADATA: Row = "metadata of many topics";
pub const SYNC_RATE: Row = "append 4 KiB and fdatasync, 1 in flight";
pub const PING_PONG: Row = "ping-pong of 128 B on loopback";
pub const CEILING_100B: Row = "client against its own mock broker, 100 B";
pub const CEILING_IDEMPOTENT: Row = "client against its own mock broker, 100 B, idempotent";
pub const CEILING_1K: Row = "client against its own mock broker, 1 KiB";

const fn row(name: Row, consume: Option<Row>, size: u32, partitions: u32, acks: i8) -> ProduceRow {
    ProduceRow { name, consume, size, partitions, acks, idempotent: false, lz4: false }
}

pub const PRODUCE: [ProduceRow; 11] = [
    row(PRODUCE_100B, Some(CONSUME_100B), 100, 1, 1),
    row("100 B, 1 p, acks=all", None, 100, 1, -1),
    ProduceRow { idempotent: true, ..row(PRODUCE_100B_IDEMPOTENT, None, 100, 1, -1) },
    ProduceRow { lz4: true, ..row("100 B, 1 p, acks=1, lz4", None, 100, 1, 1) },
    row("100 B, 6 p, acks=1", Some(CONSUME_100B_6P), 100, 6, 1),
    ProduceRow { idempotent: true, ..row(PRODUCE_100B_6P_IDEMPOTENT, None, 100, 6, -1) },
    row(PRODUCE_1K, Some(CONSUME_1K), 1024, 1, 1),
    row("1 KiB, 1 p, acks=all", None, 1024, 1, -1),
    ProduceRow { idempotent: true, lz4: true, ..row("1 KiB, 1 p, acks=all, idempotent, lz4", None, 1024, 1, -1) },
    row("1 KiB, 6 p, acks=1", Some(CONSUME_1K_6P), 1024, 6, 1),
    row("1 KiB, 6 p, acks=all", None, 1024, 6, -1),
];

pub const CONSUME: [Row; 4] = [CONSUME_100B, CONSUME_100B_6P, CONSUME_1K, CONSUME_1K_6P];

/// A closed-loop benchmark that keeps `in_flight` single-record produce requests outstanding, sending a new one after
/// each response.
pub struct WindowRow {
    pub name: Row,
    pub size: u32,
    pub acks: i8,
    pub in_flight: u32,
}

pub const WINDOWS: [WindowRow; 3] = [
    WindowRow { name: CLOSED_100B, size: 100, acks: 1, in_flight: 1 },
    WindowRow { name: CLOSED_1K, size: 1024, acks: -1, in_flight: 1 },
    WindowRow { name: WINDOW_1K, size: 1024, acks: -1, in_flight: 64 },
];

/// An offset commit benchmark in which `groups` consumer groups commit concurrently.
pub struct CommitRow {
    pub name: Row,
    pub groups: u32,
    /// Number of raw `OffsetCommit` requests in flight on each group's connection. `None` commits synchronously through
    /// librdkafka.
    pub in_flight: Option<u32>,
}

pub const COMMITS_RAW: Row = "commits, 1 group, raw requests, 64 in flight";

pub const COMMITS: [CommitRow; 4] = [
    CommitRow { name: "commits, 1 group, librdkafka", groups: 1, in_flight: None },
    CommitRow { name: "commits, 8 groups, librdkafka", groups: 8, in_flight: None },
    CommitRow { name: COMMITS_RAW, groups: 1, in_flight: Some(64) },
    CommitRow { name: "commits, 8 groups, raw requests, 64 in flight each", groups: 8, in_flight: Some(64) },
];

/// A fetch session benchmark with `partitions` partitions, only one of which receives records.
pub struct FetchRow {
    /// The name of the result row for fetches that return no new records.
    pub idle: Row,
    /// The name of the result row for the combined cost of producing one record and completing the fetch that waits for
    /// it.
    pub waiting: Row,
    pub partitions: u32,
}

pub const WAITING_FETCH_FEW: Row = "waiting fetch of 1 partition, 1 new record";
pub const WAITING_FETCH_MANY: Row = "waiting fetch of 10,000 partitions, 1 new record";

pub const FETCHES: [FetchRow; 2] = [
    FetchRow { idle: "fetch of 1 partition, no new records", waiting: WAITING_FETCH_FEW, partitions: 1 },
    FetchRow { idle: "fetch of 10,000 partitions, no new records", waiting: WAITING_FETCH_MANY, partitions: 10_000 },
];

pub const CLUSTER_CREATE: Row = "3 nodes: create a topic through the controller";
pub const CLUSTER_CREATE_FORWARDED: Row = "3 nodes: create a topic through another node";
pub const CLUSTER_METADATA: Row = "3 nodes: metadata of all topics";
pub const CLUSTER_METADATA_ONE: Row = "3 nodes: metadata of one topic of many";
pub const CLUSTER_COMMITS_RAW: Row = "3 nodes: commits, 24 groups, raw requests, 16 in flight each";
pub const CLUSTER_FAILOVER: Row = "3 nodes: kill -9 of the controller, until a topic is created";
pub const CLUSTER_WRITE_FAILOVER: Row = "3 nodes: kill -9 of the controller, until partitions accept writes";
pub const CLUSTER_LATENCY: Row = "3 replicas: 1,000 msg/s, 100 B, acks=all";
/// Replication factor of the topics that the cluster benchmarks produce to.
pub const REPLICAS: u32 = 3;
pub const CLUSTER_IDLE: Row = "3 nodes: per node, idle";
pub const CLUSTER_USED: Row = "3 nodes: per node, after all benchmarks, many topics";
pub const CLUSTER_CONSUME: [Row; 2] = ["3 replicas: consume 100 B, 6 p", "3 replicas: consume 1 KiB, 6 p"];

pub const CLUSTER_COMMITS: [CommitRow; 2] = [
    CommitRow { name: "3 nodes: commits, 24 groups, librdkafka", groups: 24, in_flight: None },
    CommitRow { name: CLUSTER_COMMITS_RAW, groups: 24, in_flight: Some(16) },
];

pub const CLUSTER_PRODUCE_100B: Row = "3 replicas: 100 B, 6 p, acks=all";
pub const CLUSTER_PRODUCE_1K: Row = "3 replicas: 1 KiB, 6 p, acks=all";

pub const CLUSTER_PRODUCE: [ProduceRow; 3] = [
    row(CLUSTER_PRODUCE_100B, Some(CLUSTER_CONSUME[0]), 100, 6, -1),
    ProduceRow { idempotent: true, ..row("3 replicas: 100 B, 6 p, acks=all, idempotent", None, 100, 6, -1) },
    row(CLUSTER_PRODUCE_1K, Some(CLUSTER_CONSUME[1]), 1024, 6, -1),
];

/// A transaction benchmark in which `producers` producers, each with its own transactional ID, commit concurrently.
pub struct TransactionRow {
    pub name: Row,
    pub producers: u32,
}

/// Number of partitions of the topic that the producers of a transaction benchmark share.
pub const TRANSACTION_TOPIC_PARTITIONS: u32 = 6;
/// Number of partitions to which each transaction writes one record.
pub const PARTITIONS_PER_TRANSACTION: u32 = 3;

pub const TRANSACTIONS: [TransactionRow; 3] = [
    TransactionRow { name: "transactions, 1 producer", producers: 1 },
    TransactionRow { name: "transactions, 100 producers", producers: 100 },
    TransactionRow { name: "transactions, 1,000 producers", producers: 1_000 },
];

pub const CLUSTER_TRANSACTIONS: [TransactionRow; 3] = [
    TransactionRow { name: "3 nodes: transactions, 1 producer", producers: 1 },
    TransactionRow { name: "3 nodes: transactions, 100 producers", producers: 100 },
    TransactionRow { name: "3 nodes: transactions, 1,000 producers", producers: 1_000 },
];

/// The result rows for one kill of the controller in the transaction benchmarks.
pub struct FailoverRows {
    pub create: Row,
    pub write: Row,
}

/// Number of transactional producers that run during a failover under load.
pub const FAILOVER_PRODUCERS: u32 = 1_000;

pub const IDLE_FAILOVER: FailoverRows = FailoverRows {
    create: "kill -9 without load, until a topic is created",
    write: "kill -9 without load, until partitions accept writes",
};
pub const LOADED_FAILOVER: FailoverRows = FailoverRows {
    create: "kill -9 with 1,000 producers, until a topic is created",
    write: "kill -9 with 1,000 producers, until partitions accept writes",
};
pub const TRANSACTION_FAILOVER: Row = "kill -9 with 1,000 producers, until every producer has committed";

/// A group of benchmarks that can be selected with `--sections`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Limits,
    Produce,
    Latency,
    Window,
    Commits,
    Fetches,
    Start,
    Partitions,
    Topics,
    Many,
    Cluster,
    Transactions,
}

impl Section {
    pub const ALL: [Self; 12] = [
        Self::Limits,
        Self::Produce,
        Self::Latency,
        Self::Window,
        Self::Commits,
        Self::Fetches,
        Self::Start,
        Self::Partitions,
        Self::Topics,
        Self::Many,
        Self::Cluster,
        Self::Transactions,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Limits => "limits",
            Self::Produce => "produce",
            Self::Latency => "latency",
            Self::Window => "window",
            Self::Commits => "commits",
            Self::Fetches => "fetches",
            Self::Start => "start",
            Self::Partitions => "partitions",
            Self::Topics => "topics",
            Self::Many => "many",
            Self::Cluster => "cluster",
            Self::Transactions => "transactions",
        }
    }
}

impl fmt::Display for Section {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.name())
    }
}

/// The error for a name that is not in [`Section::ALL`].
#[derive(Debug, thiserror::Error)]
#[error(
    "unknown section {0:?}: expected one of limits, produce, latency, window, commits, fetches, start, partitions, \
     topics, many, cluster, transactions"
)]
pub struct UnknownSection(String);

impl FromStr for Section {
    type Err = UnknownSection;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|section| section.name() == text);
        found.ok_or_else(|| UnknownSection(text.to_owned()))
    }
}

/// The workload sizes of a benchmark run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of measured rounds. Reported medians are taken over these rounds.
    pub rounds: u32,
    /// Number of initial rounds whose samples are discarded, so that the JVM's JIT compiler can warm up.
    pub warm_ups: u32,
    /// Number of messages per produce benchmark with 100-byte messages. `messages_1k` applies to 1 KiB messages.
    pub messages_100b: u64,
    pub messages_1k: u64,
    pub latency_duration: Duration,
    /// Number of requests per closed-loop benchmark with one request in flight. `pipelined_requests` applies with more
    /// in flight.
    pub serial_requests: u32,
    pub pipelined_requests: u32,
    /// Duration of each offset commit benchmark.
    pub commit_duration: Duration,
    /// Duration of one round of a transaction benchmark.
    pub transaction_duration: Duration,
    /// Duration per node of the transaction load that warms up Apache Kafka before the transaction benchmarks. Three
    /// JVMs that share two cores spent most of their time compiling after a warm-up of 30 seconds.
    pub jvm_warm_up: Duration,
    /// Number of requests in each fetch session benchmark.
    pub fetches: u32,
    /// Number of topics in the topic creation and startup benchmarks. The topic creation benchmark creates half of them
    /// one per request and half 100 per request.
    pub topics: u32,
    /// Number of topics in the benchmarks of a broker with many topics (`--sections many`) and in the cluster metadata
    /// benchmarks.
    pub many_topics: u32,
    /// Number of topics in the benchmark of startup with many partitions. Each has `partitions_per_topic` partitions
    /// that contain one record each.
    pub partition_topics: u32,
    pub partitions_per_topic: u32,
    /// Number of topics that the cluster benchmarks create through each node, one per request. The next field,
    /// `cluster_reads`, is the number of metadata requests sent to each node per benchmark.
    pub cluster_topics: u32,
    pub cluster_reads: u32,
    /// Number of controller kills per failover benchmark. `failover_partitions` is the number of partitions in that
    /// cluster.
    pub failovers: u32,
    pub failover_partitions: u32,
}

impl Plan {
    /// Returns the default benchmark plan: three measured rounds with the workload sizes that the performance goals
    /// assume.
    pub fn full() -> Self {
        Self {
            rounds: 3,
            warm_ups: 1,
            messages_100b: 1_000_000,
            messages_1k: 300_000,
            latency_duration: Duration::from_secs(5),
            serial_requests: 2_000,
            pipelined_requests: 20_000,
            commit_duration: Duration::from_secs(4),
            transaction_duration: Duration::from_secs(2),
            jvm_warm_up: Duration::from_secs(60),
            fetches: 1_000,
            topics: 1_000,
            many_topics: 10_000,
            partition_topics: 1_000,
            partitions_per_topic: 100,
            cluster_topics: 100,
            cluster_reads: 100,
            failovers: 3,
            failover_partitions: 1_000,
        }
    }

    /// Returns a smoke test plan: one small round that takes a few minutes. Its results are not meaningful.
    pub fn quick() -> Self {
        Self {
            rounds: 1,
            warm_ups: 0,
            messages_100b: 50_000,
            messages_1k: 20_000,
            latency_duration: Duration::from_secs(1),
            serial_requests: 200,
            pipelined_requests: 1_000,
            commit_duration: Duration::from_secs(1),
            transaction_duration: Duration::from_secs(1),
            jvm_warm_up: Duration::from_secs(1),
            fetches: 50,
            topics: 100,
            many_topics: 500,
            partition_topics: 20,
            partitions_per_topic: 50,
            cluster_topics: 10,
            cluster_reads: 10,
            failovers: 1,
            failover_partitions: 100,
        }
    }

    pub fn messages(&self, size: u32) -> u64 {
        if size >= 1024 { self.messages_1k } else { self.messages_100b }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn section_names_round_trip() {
        for section in Section::ALL {
            assert_eq!(section.name().parse::<Section>().expect("the name is valid"), section);
        }
        let error = "speed".parse::<Section>().expect_err("the name is unknown");
        assert!(Section::ALL.iter().all(|section| error.to_string().contains(section.name())));
    }
}
