//! Defines the charts and tables of the results page.

use Lines::{Matching, Named, Totals};
use View::{Chart, Table};

/// The part of the results page that presents one data file.
pub struct Section {
    /// The base name of the data file, and the name of the generated block in the page.
    pub name: &'static str,
    pub views: &'static [View],
}

/// One chart or table.
pub enum View {
    /// A bar chart, with the base name of its file and its title.
    Chart(&'static str, &'static str, Lines),
    Table(Lines),
}

/// The measurements of a chart or table.
pub enum Lines {
    /// For each line, its label on the page, and the benchmark and the metric in the data file.
    Named(&'static [(&'static str, &'static str, &'static str)]),
    /// All benchmarks whose names start with the prefix, in one metric. They are labeled with their names.
    Matching(&'static str, &'static str),
    /// For each line, its label and a metric that counts events. The line shows the sum over all benchmarks.
    Totals(&'static [(&'static str, &'static str)]),
}

const FULL_SPEED: &str = "1 node, limited disk, 6 partitions, full speed";
const PACED: &str = "1 node, limited disk, 6 partitions, 82 MB/s";
const KEYED: &str = "1 node, limited disk, 1,000 keyed partitions, full speed";
const KEYED_PACED: &str = "1 node, limited disk, 1,000 keyed partitions, 20 MB/s";
const UNLIMITED: &str = "1 node, unlimited disk, 6 partitions, full speed";
const CLUSTER_FULL_SPEED: &str = "3 nodes, limited disk, 6 partitions, full speed";
const CLUSTER_PACED: &str = "3 nodes, limited disk, 6 partitions, 82 MB/s";
const CLUSTER_KEYED: &str = "3 nodes, limited disk, 1,000 keyed partitions, full speed";
const CLUSTER_KEYED_PACED: &str = "3 nodes, limited disk, 1,000 keyed partitions, 20 MB/s";
const CLUSTER_UNLIMITED: &str = "3 nodes, unlimited disk, 6 partitions, full speed";
const BACKLOG: &str = "1 node, backlog, limited disk, 6 partitions, 20 MB/s";
const CLEANUP: &str = "1 node, cleanup, limited disk, 6 partitions, 20 MB/s";
const REPLICA: &str = "3 nodes, replica, limited disk, 6 partitions, 20 MB/s";
const COMMITS: &str = "3 nodes, commits, limited disk, 6 partitions, 20 MB/s";

#[rustfmt::skip]
pub const SECTIONS: [Section; 14] = [
    Section { name: "sustained", views: &[
        Table(Named(&[
            ("6 partitions, full speed (MB/s)", FULL_SPEED, "MB/s"),
            ("The same: bytes written for each byte of records", FULL_SPEED, "device bytes/record byte"),
            ("6 partitions, 82 MB/s: p50 (ms)", PACED, "p50 ms"),
            ("The same: p99 (ms)", PACED, "p99 ms"),
            ("1,000 partitions with keys, 20 MB/s: p50 (ms)", KEYED_PACED, "p50 ms"),
            ("The same: p99 (ms)", KEYED_PACED, "p99 ms"),
            ("The same: device writes per second", KEYED_PACED, "device writes/s"),
            ("1,000 partitions with keys, full speed (MB/s)", KEYED, "MB/s"),
            ("Unlimited disk, 6 partitions, full speed (MB/s)", UNLIMITED, "MB/s"),
            ("The same: broker CPU time (s/GB)", UNLIMITED, "broker CPU s/GB"),
        ])),
    ] },
    Section { name: "sustained-cluster", views: &[
        Table(Named(&[
            ("6 partitions, full speed (MB/s)", CLUSTER_FULL_SPEED, "MB/s"),
            ("The same: bytes written for each byte of records", CLUSTER_FULL_SPEED, "device bytes/record byte"),
            ("The same: resident memory per node afterward (MB)", CLUSTER_FULL_SPEED, "RSS MB"),
            ("6 partitions, 82 MB/s: p50 (ms)", CLUSTER_PACED, "p50 ms"),
            ("The same: p99 (ms)", CLUSTER_PACED, "p99 ms"),
            ("1,000 partitions with keys, 20 MB/s: p50 (ms)", CLUSTER_KEYED_PACED, "p50 ms"),
            ("The same: p99 (ms)", CLUSTER_KEYED_PACED, "p99 ms"),
            ("The same: device writes per second", CLUSTER_KEYED_PACED, "device writes/s"),
            ("1,000 partitions with keys, full speed (MB/s)", CLUSTER_KEYED, "MB/s"),
            ("Unlimited disk, 6 partitions, full speed (MB/s)", CLUSTER_UNLIMITED, "MB/s"),
            ("The same: broker CPU time (s/GB)", CLUSTER_UNLIMITED, "broker CPU s/GB"),
        ])),
        Table(Totals(&[
            ("ISR changes", "ISR changes"),
            ("Leader changes", "leader changes"),
            ("Controller elections", "controller elections"),
        ])),
    ] },
    Section { name: "offered-load", views: &[
        Chart("offered-load", "Produce latency by offered load on a disk with 125 MB/s, p99 in ms (lower is better)",
            Named(&[
                ("20 MB/s", "1 node, limited disk, 6 partitions, 20 MB/s", "p99 ms"),
                ("50 MB/s", "1 node, limited disk, 6 partitions, 50 MB/s", "p99 ms"),
                ("80 MB/s", "1 node, limited disk, 6 partitions, 80 MB/s", "p99 ms"),
                ("110 MB/s", "1 node, limited disk, 6 partitions, 110 MB/s", "p99 ms"),
            ])),
    ] },
    Section { name: "background", views: &[
        Table(Named(&[
            ("A consumer reads a backlog from the disk (MB/s)", BACKLOG, "background MB/s"),
            ("The producers' p99 meanwhile (ms)", BACKLOG, "p99 ms"),
            ("Retention and compaction (MB/s)", CLEANUP, "background MB/s"),
            ("The producers' p99 meanwhile (ms)", CLEANUP, "p99 ms"),
            ("Three nodes: a new replica catches up (MB/s)", REPLICA, "background MB/s"),
            ("The producers' p99 meanwhile (ms)", REPLICA, "p99 ms"),
            ("Three nodes: offset commits per second, of 10,500 offered", COMMITS, "per s"),
            ("The producers' p99 meanwhile (ms)", COMMITS, "p99 ms"),
        ])),
    ] },
    Section { name: "power-loss", views: &[Table(Matching("", "first ack ms"))] },
    Section { name: "clients", views: &[
        Chart("clients-1-node", "Other producers, one node: records per second (higher is better)",
            Matching("1 node", "per s")),
        Chart("clients-3-nodes", "Other producers, three nodes: records per second (higher is better)",
            Matching("3 nodes", "per s")),
        Chart("clients-cpu", "Other producers: broker CPU time per record, in µs (lower is better)",
            Matching("", "broker CPU us/msg")),
        Table(Named(&[
            ("Reading librdkafka's 1 KiB records back, one node (MB/s)",
                "1 node, librdkafka, 1 KiB, 6 partitions", "read back MB/s"),
            ("The same on three nodes (MB/s)", "3 nodes, librdkafka, 1 KiB, 6 partitions", "read back MB/s"),
        ])),
    ] },
    Section { name: "latency", views: &[
        Chart("latency", "Median produce latency at 1,000 records/s, in ms (lower is better)", Named(&[
            ("One node", "1 node, 1,000 records/s", "p50 ms"),
            ("Three nodes", "3 nodes, 1,000 records/s", "p50 ms"),
        ])),
        Table(Named(&[
            ("Produce latency on one node, p99 (ms)", "1 node, 1,000 records/s", "p99 ms"),
            ("Produce latency on three nodes, p99 (ms)", "3 nodes, 1,000 records/s", "p99 ms"),
            ("End-to-end latency on one node, p50 (ms)", "1 node, 1,000 records/s", "end to end p50 ms"),
            ("End-to-end latency on three nodes, p50 (ms)", "3 nodes, 1,000 records/s", "end to end p50 ms"),
        ])),
    ] },
    Section { name: "slow-disk", views: &[
        Table(Named(&[
            ("One node, p50 (ms)", "1 node, 5 ms per sync", "p50 ms"),
            ("One node, p99 (ms)", "1 node, 5 ms per sync", "p99 ms"),
            ("Three nodes, p50 (ms)", "3 nodes, 5 ms per sync", "p50 ms"),
            ("Three nodes, p99 (ms)", "3 nodes, 5 ms per sync", "p99 ms"),
        ])),
    ] },
    Section { name: "wide-consumer", views: &[
        Chart("wide-consumer", "Broker CPU usage, in percent of one core (lower is better)",
            Matching("", "broker CPU %")),
        Table(Named(&[
            ("End-to-end latency, p50 (ms)", "10,000 partitions, 200 records/s", "end to end p50 ms"),
            ("End-to-end latency, p99 (ms)", "10,000 partitions, 200 records/s", "end to end p99 ms"),
        ])),
    ] },
    Section { name: "tls", views: &[
        Table(Named(&[
            ("Fetch over TLS (MB/s)", "fetch over TLS", "MB/s"),
            ("Fetch in plaintext (MB/s)", "fetch in plaintext", "MB/s"),
        ])),
    ] },
    Section { name: "scale", views: &[
        Chart("scale-throughput", "Records of 1 KiB per second (higher is better)", Matching("", "per s")),
        Chart("scale-latency", "Produce latency at 5,000 records/s, p99 in ms (lower is better)",
            Matching("", "p99 ms")),
        Chart("scale-memory", "Resident memory under load, in MB (lower is better)", Matching("", "RSS MB")),
        Chart("scale-startup", "Launch to first acknowledged record, in ms (lower is better)",
            Matching("", "first ack ms")),
        Chart("scale-failover", "Leader killed, until its partitions accept writes, in ms (lower is better)",
            Matching("", "failover ms")),
    ] },
    Section { name: "single-node", views: &[
        Table(Named(&[
            ("Records/s with 1 record in flight", "1 in flight, 1 KiB, acks=all", "per s"),
            ("Records/s with 64 records in flight", "64 in flight, 1 KiB, acks=all", "per s"),
            ("Offset commits/s, 1 in flight", "commits, 1 group, librdkafka", "per s"),
            ("Offset commits/s, 64 in flight", "commits, 1 group, raw requests, 64 in flight", "per s"),
            ("Launch to first acknowledged record (ms)", "start with an empty data directory", "first ack ms"),
            ("Resident memory after startup (MB)", "start with an empty data directory", "RSS MB"),
        ])),
    ] },
    Section { name: "cluster", views: &[
        Table(Named(&[
            ("Offset commits/s, 24 groups", "3 nodes: commits, 24 groups, librdkafka", "per s"),
            ("Controller killed, until partitions accept writes (ms)",
                "3 nodes: kill -9 of the controller, until partitions accept writes", "failover ms"),
            ("Resident memory per idle node (MB)", "3 nodes: per node, idle", "RSS MB"),
            ("Resident memory per node after the run (MB)",
                "3 nodes: per node, after all benchmarks, many topics", "RSS MB"),
        ])),
    ] },
    Section { name: "transactions", views: &[
        Chart("transactions", "Transactions per second (higher is better)", Named(&[
            ("One node, 1 producer", "transactions, 1 producer", "per s"),
            ("One node, 100 producers", "transactions, 100 producers", "per s"),
            ("One node, 1,000 producers", "transactions, 1,000 producers", "per s"),
            ("Three nodes, 1 producer", "3 nodes: transactions, 1 producer", "per s"),
            ("Three nodes, 100 producers", "3 nodes: transactions, 100 producers", "per s"),
            ("Three nodes, 1,000 producers", "3 nodes: transactions, 1,000 producers", "per s"),
        ])),
    ] },
];
