//! Benchmarks three-node clusters. Only one cluster runs at a time because its nodes and the client already compete for
//! few cores. Each round starts with a different broker implementation.

use std::net::SocketAddr;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::cluster::{Cluster, NODES};
use crate::plan::{
    CLUSTER_COMMITS, CLUSTER_CREATE, CLUSTER_CREATE_FORWARDED, CLUSTER_FAILOVER, CLUSTER_IDLE, CLUSTER_METADATA,
    CLUSTER_METADATA_ONE, CLUSTER_USED, CLUSTER_WRITE_FAILOVER, REPLICAS,
};
use crate::process::wait_until;
use crate::results::{Metric, Row};
use crate::section::commits;
use crate::section::limits::percentiles;
use crate::section::start::IDLE_DELAY;
use crate::subject::Broker;
use crate::under_test::{flush_subject_for, sync_page_cache};
use crate::wire::Connection;

const CREATE_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum time for a new topic to become visible on all nodes, or for a restarted replica to rejoin the ISR.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);
/// Apache Kafka's internal topic for committed offsets.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Name prefix of the topics used in the failover benchmarks.
const FAILOVER_TOPIC_PREFIX: &str = "filled";
/// Interval between topic creation attempts during a controller failover.
const CREATE_RETRY_INTERVAL: Duration = Duration::from_millis(25);
const MAX_CREATE_ATTEMPTS: u32 = 2_400;

type MeasureResult = Result<Vec<(Metric, f64)>, MeasureError>;

/// Runs two clusters per broker implementation and round: one for the failover benchmarks and one for all other
/// benchmarks.
pub fn run(bench: &mut Bench) {
    for round in 0..bench.plan.rounds {
        for broker in bench.broker_order(round) {
            eprintln!("bench: round {round} of the cluster section, {broker}");
            if let Err(error) = run_steady_state(bench, broker) {
                bench.record_failure(format!("{broker}, three nodes: {error}"));
            }
            if let Err(error) = run_failovers(bench, broker) {
                bench.record(CLUSTER_FAILOVER, broker, Err(error));
            }
        }
    }
}

fn run_steady_state(bench: &mut Bench, broker: Broker) -> Result<(), MeasureError> {
    let cluster = Cluster::launch(bench, broker, "cluster", NODES)?;
    std::thread::sleep(IDLE_DELAY);
    record_memory(bench, &cluster, CLUSTER_IDLE);
    bench.run_rounds(1, |bench, pass| {
        run_topic_creation(bench, &cluster, pass);
        run_offset_commits(bench, &cluster, pass);
    });
    create_topics(bench, &cluster, "many", bench.plan.many_topics, 1, 1)?;
    bench.run_rounds(1, |bench, _| {
        for (row, topic) in [(CLUSTER_METADATA, None), (CLUSTER_METADATA_ONE, Some("many-0"))] {
            let result = measure_metadata(bench, &cluster, topic);
            bench.record(row, broker, result);
        }
    });
    record_memory(bench, &cluster, CLUSTER_USED);
    Ok(())
}

/// Records one resident set size sample per node.
fn record_memory(bench: &mut Bench, cluster: &Cluster, row: Row) {
    for node in cluster.nodes() {
        bench.record(row, node.broker(), Ok(vec![(Metric::Rss, node.rss_bytes() / 1e6)]));
    }
}

/// Measures topic creation latency through each node in turn.
fn run_topic_creation(bench: &mut Bench, cluster: &Cluster, pass: u32) {
    for node_index in 0..cluster.nodes().len() {
        let is_controller = cluster.controller().is_ok_and(|controller| controller == node_index);
        let row = if is_controller { CLUSTER_CREATE } else { CLUSTER_CREATE_FORWARDED };
        let result = measure_topic_creation(bench, cluster, node_index, &format!("one-{pass}-{node_index}"));
        bench.record(row, cluster.broker(), result);
    }
}

fn measure_topic_creation(bench: &Bench, cluster: &Cluster, node_index: usize, prefix: &str) -> MeasureResult {
    let mut nodes = cluster.connect()?;
    let mut response_times = Vec::new();
    let mut visible_times = Vec::new();
    sync_page_cache();
    for index in 0..bench.plan.cluster_topics {
        let name = format!("{prefix}-{index}");
        let sent_at = Instant::now();
        nodes[node_index].create_topic(&name)?;
        response_times.push(sent_at.elapsed());
        await_topic(&mut nodes, &name)?;
        visible_times.push(sent_at.elapsed());
    }
    let (p50, p99) = percentiles(response_times);
    let (visible_p50, visible_p99) = percentiles(visible_times);
    Ok(vec![
        (Metric::P50, p50),
        (Metric::P99, p99),
        (Metric::VisibleP50, visible_p50),
        (Metric::VisibleP99, visible_p99),
    ])
}

/// Polls each node's metadata until it contains the topic.
fn await_topic(nodes: &mut [Connection], name: &str) -> Result<(), MeasureError> {
    let start = Instant::now();
    for node in nodes {
        while node.metadata(Some(name))?.error != 0 {
            if start.elapsed() > PROPAGATION_TIMEOUT {
                return Err(MeasureError::Incomplete {
                    line: format!("topic {name} was created but did not become visible on all nodes in time"),
                });
            }
        }
    }
    Ok(())
}

/// Creates topics in batches of 100 and waits until the last one is visible on all nodes. Returns the name of the last
/// topic.
pub fn create_topics(
    bench: &Bench,
    cluster: &Cluster,
    prefix: &str,
    topics: u32,
    partitions: u32,
    replicas: u32,
) -> Result<String, MeasureError> {
    let bootstrap = cluster.target().bootstrap;
    let count = topics.to_string();
    let partitions = partitions.to_string();
    let replicas = replicas.to_string();
    let args = ["create", &bootstrap, prefix, &count, &partitions, &replicas, "100"];
    let output = bench.client.probe(&args, CREATE_TIMEOUT)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    let last = format!("{prefix}-{}", topics - 1);
    await_topic(&mut cluster.connect()?, &last)?;
    Ok(last)
}

/// Runs the offset commit benchmarks. For Apache Kafka, each one is repeated with `flush.messages=1` on the offsets
/// topic.
fn run_offset_commits(bench: &mut Bench, cluster: &Cluster, pass: u32) {
    for (index, row) in CLUSTER_COMMITS.iter().enumerate() {
        let run_benchmark = |bench: &Bench, name: &str| {
            let topic = create_topics(bench, cluster, &format!("{name}-{pass}-{index}"), 1, 1, 1)?;
            commits::measure(bench, &cluster.target(), row, &topic)
        };
        let result = run_benchmark(bench, "commits");
        bench.record(row.name, cluster.broker(), result);
        if let Some(flush_subject) = flush_subject_for(cluster.broker()) {
            let result = with_synced_offsets(cluster, || run_benchmark(bench, "commits-flush"));
            bench.record(row.name, flush_subject, result);
        }
    }
}

fn with_synced_offsets(cluster: &Cluster, run_benchmark: impl FnOnce() -> MeasureResult) -> MeasureResult {
    let mut node = cluster.connect_to(0)?;
    node.alter_topic_config(OFFSETS_TOPIC, "flush.messages", Some("1"))?;
    let result = run_benchmark();
    node.alter_topic_config(OFFSETS_TOPIC, "flush.messages", None)?;
    result
}

/// Measures the latency of metadata requests to each node, for one topic or, if `topic` is `None`, for all topics.
fn measure_metadata(bench: &Bench, cluster: &Cluster, topic: Option<&str>) -> MeasureResult {
    let mut nodes = cluster.connect()?;
    let mut latencies = Vec::new();
    sync_page_cache();
    for _ in 0..bench.plan.cluster_reads {
        for node in &mut nodes {
            let sent_at = Instant::now();
            let response = node.metadata(topic)?;
            latencies.push(sent_at.elapsed());
            if response.error != 0 || (topic.is_none() && response.topics < bench.plan.many_topics as i32) {
                return Err(MeasureError::Incomplete { line: format!("{response:?}") });
            }
        }
    }
    let (p50, p99) = percentiles(latencies);
    Ok(vec![(Metric::P50, p50), (Metric::P99, p99)])
}

/// Measures failover time by repeatedly killing the active controller, which also leads partitions. Each killed node
/// restarts and rejoins the ISR before the next kill.
fn run_failovers(bench: &mut Bench, broker: Broker) -> Result<(), MeasureError> {
    let mut cluster = Cluster::launch(bench, broker, "failover", NODES)?;
    let partitions = bench.plan.partitions_per_topic;
    let topics = bench.plan.failover_partitions.div_ceil(partitions);
    create_topics(bench, &cluster, FAILOVER_TOPIC_PREFIX, topics, partitions, REPLICAS)?;
    fill(bench, &cluster.target().bootstrap, FAILOVER_TOPIC_PREFIX, topics)?;
    for count in 0..2 * bench.plan.failovers {
        let node_index = cluster.controller()?;
        sync_page_cache();
        let killed_at = Instant::now();
        let survivors = cluster.kill(node_index);
        let (row, recovered_at) = if count % 2 == 0 {
            (CLUSTER_FAILOVER, wait_for_topic_creation(&survivors, &format!("after-{count}")))
        } else {
            let written = fill(bench, &survivors[0].to_string(), FAILOVER_TOPIC_PREFIX, topics);
            (CLUSTER_WRITE_FAILOVER, written.map(|()| Instant::now()))
        };
        let result = recovered_at.map(|at| vec![(Metric::Failover, at.duration_since(killed_at).as_secs_f64() * 1e3)]);
        bench.record(row, broker, result);
        cluster.restart(bench, node_index)?;
        await_in_sync(&cluster, FAILOVER_TOPIC_PREFIX, topics)?;
    }
    Ok(())
}

/// Produces one acknowledged record to each of a tenth of every topic's partitions. If all partitions had records, the
/// failover benchmark would measure fsync time rather than leader election time.
pub fn fill(bench: &Bench, bootstrap: &str, prefix: &str, topics: u32) -> Result<(), MeasureError> {
    let topics = topics.to_string();
    let partitions = bench.plan.partitions_per_topic.div_ceil(10).to_string();
    let output = bench.client.probe(&["fill", bootstrap, prefix, &topics, &partitions], CREATE_TIMEOUT)?;
    output.complete.then_some(()).ok_or_else(|| MeasureError::Incomplete { line: output.fields.line().to_owned() })
}

/// Waits until the ISR of every partition contains all replicas.
pub fn await_in_sync(cluster: &Cluster, prefix: &str, topics: u32) -> Result<(), MeasureError> {
    let mut node = cluster.connect_to(0)?;
    for topic in (0..topics).map(|topic| format!("{prefix}-{topic}")) {
        let mut has_full_isr =
            || node.metadata(Some(&topic)).is_ok_and(|response| response.min_isr_size == REPLICAS as i32);
        if !wait_until(PROPAGATION_TIMEOUT, &mut has_full_isr) {
            return Err(MeasureError::Incomplete {
                line: format!("timed out waiting for all replicas of {topic} to rejoin the ISR"),
            });
        }
    }
    Ok(())
}

/// Returns the time at which a surviving node first creates a topic. Attempts run concurrently on separate connections,
/// because an earlier attempt may be blocked waiting for the killed node.
pub fn wait_for_topic_creation(survivors: &[SocketAddr], prefix: &str) -> Result<Instant, MeasureError> {
    let (created, creation_times) = channel();
    for (attempt, address) in (0..MAX_CREATE_ATTEMPTS).zip(survivors.iter().copied().cycle()) {
        let created = created.clone();
        let name = format!("{prefix}-{attempt}");
        std::thread::spawn(move || {
            if Connection::open(address).and_then(|mut node| node.create_topic(&name)).is_ok() {
                let _ = created.send(Instant::now());
            }
        });
        if let Ok(at) = creation_times.recv_timeout(CREATE_RETRY_INTERVAL) {
            return Ok(at);
        }
    }
    Err(MeasureError::Incomplete {
        line: format!(
            "no topic creation succeeded within {:?} of killing the controller",
            CREATE_RETRY_INTERVAL * MAX_CREATE_ATTEMPTS
        ),
    })
}
