//! Defines the benchmarks and their workload sizes. The name of each benchmark identifies it in the result tables and
//! in the performance goals.

use std::time::Duration;

use clap::ValueEnum;

use crate::cluster::NODES;
use crate::report::format_thousands;
use crate::results::Row;

/// The cluster sizes of the benchmarks that run both standalone and replicated. Topics have a replica on each node.
pub const NODE_COUNTS: [u8; 2] = [1, NODES];

/// Returns the name of the benchmark `row` on a cluster of `nodes` nodes.
pub fn on_nodes(nodes: u8, row: &str) -> String {
    format!("{}, {row}", counted(nodes.into(), "node"))
}

/// Formats a number and a noun, such as `1 node` or `1,000 partitions`.
pub fn counted(count: u32, noun: &str) -> String {
    format!("{} {noun}{}", format_thousands(count.into()), if count == 1 { "" } else { "s" })
}

/// A throughput benchmark: one producer with the default settings of its client library writes to a new topic.
#[derive(Clone, Copy)]
pub struct ProducerRow {
    /// The name of the client program.
    pub client: &'static str,
    pub value_bytes: u32,
    pub partitions: u32,
}

/// The name of the client that the probe implements. The programs of the other clients are in `tests/clients`.
pub const LIBRDKAFKA: &str = "librdkafka";

impl ProducerRow {
    /// Returns the benchmarks of the section `clients`.
    pub fn all() -> impl Iterator<Item = Self> {
        let sizes = |client| [100, 1024].map(|value_bytes| Self { client, value_bytes, partitions: 6 });
        [LIBRDKAFKA, "franz-go", "kafkajs"].into_iter().flat_map(sizes)
    }

    pub fn name(self, nodes: u8) -> String {
        let size = if self.value_bytes == 1024 { "1 KiB".to_owned() } else { format!("{} B", self.value_bytes) };
        on_nodes(nodes, &format!("{}, {size}, {}", self.client, counted(self.partitions, "partition")))
    }
}

/// A benchmark in which four Java producers send 1 KiB records to nodes that each have their own disk.
#[derive(Clone, Copy)]
pub struct SustainedRow {
    pub nodes: u8,
    /// Whether the bandwidth and the IOPS of the disks are limited.
    pub is_limited: bool,
    pub partitions: u32,
    pub has_keys: bool,
    /// The total offered load, or `None` for full speed.
    pub mb_per_s: Option<u32>,
    pub task: Option<BackgroundTask>,
    /// Whether the node loses power at the end of the load, and only its restart is measured.
    pub loses_power: bool,
}

/// Work that competes with the producers of a [`SustainedRow`]. The programs in `probe` implement it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BackgroundTask {
    /// A consumer reads records that are not in the page cache.
    Backlog,
    /// A new replica copies records that are not in the page cache.
    Replica,
    /// Retention and compaction run.
    Cleanup,
    /// Consumers commit offsets.
    Commits,
}

impl BackgroundTask {
    pub fn name(self) -> &'static str {
        match self {
            Self::Backlog => "backlog",
            Self::Replica => "replica",
            Self::Cleanup => "cleanup",
            Self::Commits => "commits",
        }
    }
}

impl SustainedRow {
    pub const FULL_SPEED: Self = Self {
        nodes: 1,
        is_limited: true,
        partitions: 6,
        has_keys: false,
        mb_per_s: None,
        task: None,
        loses_power: false,
    };
    pub const PACED: Self = Self { mb_per_s: Some(82), ..Self::FULL_SPEED };
    pub const KEYED: Self = Self { partitions: 1_000, has_keys: true, ..Self::FULL_SPEED };
    pub const KEYED_PACED: Self = Self { mb_per_s: Some(20), ..Self::KEYED };
    pub const UNLIMITED: Self = Self { is_limited: false, ..Self::FULL_SPEED };

    /// Returns the sustained benchmarks of `section`.
    pub fn of(section: Section) -> Vec<Self> {
        use BackgroundTask::{Backlog, Cleanup, Commits, Replica};
        let rows = [Self::FULL_SPEED, Self::PACED, Self::KEYED_PACED, Self::KEYED, Self::UNLIMITED];
        let at_rate = |rate| Self { mb_per_s: Some(rate), ..Self::FULL_SPEED };
        match section {
            Section::Sustained => rows.into(),
            Section::SustainedCluster => rows.map(|row| Self { nodes: NODES, ..row }).into(),
            Section::OfferedLoad => [20, 50, 80, 110].map(at_rate).into(),
            Section::Background => [(1, Backlog), (1, Cleanup), (NODES, Replica), (NODES, Commits)]
                .map(|(nodes, task)| Self { nodes, task: Some(task), ..at_rate(20) })
                .into(),
            Section::PowerLoss => [Self::PACED, Self::KEYED_PACED].map(|row| Self { loses_power: true, ..row }).into(),
            _ => Vec::new(),
        }
    }

    pub fn name(self) -> String {
        let disk = if self.is_limited { "limited" } else { "unlimited" };
        let partitions = counted(self.partitions, if self.has_keys { "keyed partition" } else { "partition" });
        let load = self.mb_per_s.map_or_else(|| "full speed".to_owned(), |rate| format!("{rate} MB/s"));
        let event = self.task.map(BackgroundTask::name).or(self.loses_power.then_some("power loss"));
        let event = event.map(|name| format!("{name}, ")).unwrap_or_default();
        on_nodes(self.nodes, &format!("{event}{disk} disk, {partitions}, {load}"))
    }
}

pub const LATENCY: Row = "1,000 records/s";
pub const SLOW_DISK: Row = "5 ms per sync";
pub const WIDE_CONSUMER: Row = "10,000 partitions, 200 records/s";
pub const PLAINTEXT_FETCH: Row = "fetch in plaintext";
pub const TLS_FETCH: Row = "fetch over TLS";
pub const FOOTPRINT_EMPTY: Row = "empty data directory";
pub const FOOTPRINT_WRITTEN: Row = "after small batches";
pub const FOOTPRINT_STOPPED: Row = "after a clean stop";
pub const FOOTPRINT_KILLED: Row = "after kill -9";
pub const LARGE_BATCHES: Row = "large batches";

pub const CLOSED_100B: Row = "1 in flight, 100 B, acks=1";
pub const CLOSED_1K: Row = "1 in flight, 1 KiB, acks=all";
pub const WINDOW_1K: Row = "64 in flight, 1 KiB, acks=all";
pub const START_EMPTY: Row = "start with an empty data directory";
pub const START_TOPICS: Row = "start with existing topics";
pub const START_CLEAN: Row = "start with many partitions after a clean shutdown";
pub const START_KILLED: Row = "start with many partitions after kill -9";
pub const CREATE_SINGLE: Row = "create topics, 1 per request";
pub const CREATE_BATCH: Row = "create topics, 100 per request";
pub const METADATA: Row = "metadata of all topics";
pub const MANY_CREATE_FEW: Row = "create topics, 1 per request, few exist";
pub const MANY_CREATE: Row = "create topics, 1 per request, many exist";
pub const MANY_METADATA: Row = "metadata of many topics";
pub const SYNC_RATE: Row = "append 4 KiB and fdatasync, 1 in flight";
pub const PING_PONG: Row = "ping-pong of 128 B on loopback";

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
/// Replication factor of the topics that the cluster benchmarks produce to.
pub const REPLICAS: u32 = 3;
pub const CLUSTER_IDLE: Row = "3 nodes: per node, idle";
pub const CLUSTER_USED: Row = "3 nodes: per node, after all benchmarks, many topics";

pub const CLUSTER_COMMITS: [CommitRow; 2] = [
    CommitRow { name: "3 nodes: commits, 24 groups, librdkafka", groups: 24, in_flight: None },
    CommitRow { name: CLUSTER_COMMITS_RAW, groups: 24, in_flight: Some(16) },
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Section {
    Clients,
    Latency,
    SlowDisk,
    WideConsumer,
    Tls,
    Footprint,
    Scale,
    Limits,
    Window,
    Commits,
    Fetches,
    Start,
    Partitions,
    Topics,
    Many,
    Cluster,
    Transactions,
    Sustained,
    SustainedCluster,
    OfferedLoad,
    Background,
    PowerLoss,
}

impl Section {
    /// Returns the base name of the file that stores the section's raw data.
    pub fn data_file(self) -> &'static str {
        match self {
            Self::Clients => "clients",
            Self::Latency => "latency",
            Self::SlowDisk => "slow-disk",
            Self::WideConsumer => "wide-consumer",
            Self::Tls => "tls",
            Self::Footprint => "footprint",
            Self::Scale => "scale",
            Self::Limits | Self::Window | Self::Commits | Self::Fetches => "single-node",
            Self::Start | Self::Partitions | Self::Topics | Self::Many => "single-node",
            Self::Cluster => "cluster",
            Self::Transactions => "transactions",
            Self::Sustained => "sustained",
            Self::SustainedCluster => "sustained-cluster",
            Self::OfferedLoad => "offered-load",
            Self::Background => "background",
            Self::PowerLoss => "power-loss",
        }
    }
}

/// The workload sizes of a benchmark run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of measured rounds. Reported medians are taken over these rounds.
    pub rounds: u32,
    /// Number of initial rounds whose samples are discarded, so that the JVM's JIT compiler can warm up.
    pub warm_ups: u32,
    /// Time for which a producer sends as fast as it can. The measurement also includes the wait for the last
    /// acknowledgment.
    pub produce_duration: Duration,
    /// Duration per node of the load that warms up Apache Kafka before the throughput and latency benchmarks.
    pub produce_warm_up: Duration,
    /// Time for which the producers of a [`SustainedRow`] send, in whole seconds.
    pub sustained_duration: Duration,
    /// Duration of a latency measurement at a fixed rate, in whole seconds.
    pub latency_duration: Duration,
    /// Duration of a latency measurement on a slow disk. It is long enough to include a checkpoint of the journal.
    pub slow_disk_duration: Duration,
    /// Number of partitions in the `wide-consumer` section.
    pub assigned_partitions: u32,
    /// Duration of a measurement in that section. Five seconds include exactly one automatic offset commit.
    pub assigned_duration: Duration,
    /// Number of bytes that each fetch measurement of the `tls` section reads.
    pub fetched_bytes: u64,
    /// The partition counts of the `scale` section.
    pub scale_partitions: &'static [u32],
    /// The most partitions with which Apache Kafka is measured. It needs minutes to create, load and delete more, and
    /// rejects a topic with 10,000.
    pub kafka_partitions: u32,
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
            produce_duration: Duration::from_millis(1500),
            produce_warm_up: Duration::from_secs(30),
            sustained_duration: Duration::from_secs(60),
            latency_duration: Duration::from_secs(2),
            slow_disk_duration: Duration::from_secs(10),
            assigned_partitions: 10_000,
            assigned_duration: Duration::from_secs(5),
            fetched_bytes: 1_000_000_000,
            scale_partitions: &[10, 100, 1_000, 10_000, 100_000],
            kafka_partitions: 1_000,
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
            produce_duration: Duration::from_millis(200),
            produce_warm_up: Duration::ZERO,
            sustained_duration: Duration::from_secs(2),
            latency_duration: Duration::from_secs(1),
            slow_disk_duration: Duration::from_secs(1),
            assigned_partitions: 500,
            assigned_duration: Duration::from_secs(1),
            fetched_bytes: 50_000_000,
            scale_partitions: &[10, 100],
            kafka_partitions: 10,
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
}
