//! Benchmarks small transactions on one node and on three, and measures how they affect a failover. Only one cluster
//! runs at a time. A `read_committed` consumer verifies every measurement.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::bench::{Bench, MeasureError};
use crate::cluster::{Cluster, NODES};
use crate::plan::{
    CLUSTER_TRANSACTIONS, FAILOVER_PRODUCERS, IDLE_FAILOVER, LOADED_FAILOVER, PARTITIONS_PER_TRANSACTION, REPLICAS,
    TRANSACTION_FAILOVER, TRANSACTION_TOPIC_PARTITIONS, TRANSACTIONS, TransactionRow,
};
use crate::producer::{Commit, Producer};
use crate::results::{Metric, Row};
use crate::section::cluster::{await_in_sync, create_topics, fill, wait_for_topic_creation};
use crate::section::limits::percentiles;
use crate::subject::Broker;
use crate::under_test::sync_page_cache;
use crate::wire::WireError;
use crate::wire::transactions::VALUE_BYTES;

const WARM_UP_PRODUCERS: u32 = 100;
/// Delay between the connections of two producers, which keeps Apache Kafka's listen backlog of 50 from overflowing.
const CONNECT_INTERVAL: Duration = Duration::from_millis(1);
/// Time for which a load runs before it is measured, because all producers start their first transaction together.
const RAMP_UP: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the benchmarks on one node and then on three.
pub fn run(bench: &mut Bench) {
    // 1,000 producers need 3,000 sockets. If the limit cannot be raised, the failed connections report it.
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    for (nodes, rows) in [(1, &TRANSACTIONS), (NODES, &CLUSTER_TRANSACTIONS)] {
        for broker in bench.brokers.clone() {
            eprintln!("bench: transactions on {nodes} node(s), {broker}");
            if let Err(error) = run_cluster(bench, broker, nodes, rows) {
                bench.record_failure(format!("{broker}, transactions on {nodes} node(s): {error}"));
            }
        }
    }
}

fn run_cluster(bench: &mut Bench, broker: Broker, nodes: u8, rows: &[TransactionRow]) -> Result<(), MeasureError> {
    let mut cluster = Cluster::launch(bench, broker, &format!("transactions-{nodes}"), nodes)?;
    let warm_up = Load::start(bench, &cluster, "warm-up", WARM_UP_PRODUCERS)?;
    sleep(if broker == Broker::Kafka { bench.plan.jvm_warm_up * u32::from(nodes) } else { RAMP_UP });
    warm_up.finish(bench, cluster.addresses()[0])?;
    for row in rows {
        if let Err(error) = run_throughput(bench, &cluster, row) {
            bench.record(row.name, broker, Err(error));
        }
    }
    if nodes > 1 { run_failovers(bench, &mut cluster) } else { Ok(()) }
}

/// Measures the rounds of one benchmark as consecutive intervals of one load.
fn run_throughput(bench: &mut Bench, cluster: &Cluster, row: &TransactionRow) -> Result<(), MeasureError> {
    let target = cluster.target();
    let load = Load::start(bench, cluster, &format!("producers-{}", row.producers), row.producers)?;
    let mut boundaries = Vec::new();
    for round in 0..=bench.plan.rounds {
        sleep(if round == 0 { RAMP_UP } else { bench.plan.transaction_duration });
        boundaries.push((target.cpu_us(&bench.client)?, Instant::now()));
    }
    let commits = load.finish(bench, cluster.addresses()[0])?.concat();
    for (&(cpu_before, start), &(cpu_after, end)) in boundaries.iter().zip(&boundaries[1..]) {
        bench.record(row.name, cluster.broker(), summarize(&commits, start..end, cpu_after - cpu_before));
    }
    Ok(())
}

/// Returns the metrics of the transactions that committed during `round`. The commit latency includes the Produce
/// requests, because the Java client's `commitTransaction` also waits for the records.
fn summarize(commits: &[Commit], round: Range<Instant>, cpu_us: f64) -> Result<Vec<(Metric, f64)>, MeasureError> {
    let commits = commits.iter().filter(|commit| round.contains(&commit.committed_at));
    let count = commits.clone().count() as f64;
    if count == 0.0 {
        return Err(MeasureError::Incomplete { line: "no transaction committed during a round".to_owned() });
    }
    let (p50, p99) = percentiles(commits.clone().map(|commit| commit.committed_at - commit.started_at).collect());
    let (end_p50, end_p99) = percentiles(commits.map(|commit| commit.committed_at - commit.flushed_at).collect());
    Ok(vec![
        (Metric::Rate, count / (round.end - round.start).as_secs_f64()),
        (Metric::P50, p50),
        (Metric::P99, p99),
        (Metric::EndTxnP50, end_p50),
        (Metric::EndTxnP99, end_p99),
        (Metric::BrokerCpu, cpu_us / count),
    ])
}

/// Kills the active controller alternately with and without the transaction load. Apache Kafka gets one kill of each
/// kind, because its failovers and restarts are slow and no goal depends on them.
fn run_failovers(bench: &mut Bench, cluster: &mut Cluster) -> Result<(), MeasureError> {
    let broker = cluster.broker();
    let kills = 2 * if broker.is_chronik() { bench.plan.failovers } else { 1 };
    for kill in 0..kills {
        // Every kill has new topics, so that the controller leads a third of their partitions.
        let probed = format!("probed-{kill}");
        let loaded = format!("loaded-{kill}");
        create_topics(bench, cluster, &probed, 1, bench.plan.partitions_per_topic, REPLICAS)?;
        fill(bench, &cluster.target().bootstrap, &probed, 1)?;
        sync_page_cache();
        let load = (kill % 2 == 0).then(|| Load::start(bench, cluster, &loaded, FAILOVER_PRODUCERS)).transpose()?;
        let (rows, busiest) = if load.is_some() { (LOADED_FAILOVER, &loaded) } else { (IDLE_FAILOVER, &probed) };
        sleep(RAMP_UP);

        let node_index = cluster.controller()?;
        let killed_at = Instant::now();
        let survivors = cluster.kill(node_index);
        let creation = thread::spawn({
            let survivors = survivors.clone();
            move || wait_for_topic_creation(&survivors, &format!("after-{kill}"))
        });
        let written_at = fill(bench, &survivors[0].to_string(), &probed, 1).map(|()| Instant::now());
        let mut recoveries: Vec<(Row, _)> = vec![(rows.create, join(creation)), (rows.write, written_at)];
        if let Some(load) = load {
            let resumed_at = load.finish(bench, survivors[0]).map(|commits| all_committed_after(&commits, killed_at));
            recoveries.push((TRANSACTION_FAILOVER, resumed_at));
        }
        for (row, recovered_at) in recoveries {
            let result = recovered_at.map(|at| vec![(Metric::Failover, (at - killed_at).as_secs_f64() * 1e3)]);
            bench.record(row, broker, result);
        }
        if kill + 1 < kills {
            cluster.restart(bench, node_index)?;
            await_in_sync(cluster, busiest, 1)?;
        }
    }
    Ok(())
}

/// Returns the time by which every producer had committed a transaction that it started after `event`.
fn all_committed_after(producers: &[Vec<Commit>], event: Instant) -> Instant {
    let firsts = producers.iter().filter_map(|commits| commits.iter().find(|commit| commit.started_at > event));
    firsts.map(|commit| commit.committed_at).max().unwrap_or(event)
}

/// Producers that commit one transaction after another on a new topic, each on its own thread. Dropping this value
/// stops them.
struct Load {
    topic: String,
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<Vec<Commit>, WireError>>>,
}

impl Load {
    /// Creates the topic and connects all producers, and then starts the load.
    fn start(bench: &Bench, cluster: &Cluster, name: &str, producers: u32) -> Result<Self, MeasureError> {
        let nodes = cluster.addresses();
        let topic = create_topics(bench, cluster, name, 1, TRANSACTION_TOPIC_PARTITIONS, nodes.len() as u32)?;
        sync_page_cache();
        let connect = |index| {
            let nodes = nodes.clone();
            let topic = topic.clone();
            sleep(CONNECT_INTERVAL);
            thread::spawn(move || connect_producer(nodes, topic, index))
        };
        let connecting: Vec<_> = (0..producers).map(connect).collect();
        let producers = connecting.into_iter().map(join).collect::<Result<Vec<_>, _>>()?;
        let mut load = Self { topic, stopping: Arc::default(), threads: Vec::new() };
        for producer in producers {
            let stopping = Arc::clone(&load.stopping);
            load.threads.push(thread::spawn(move || commit_until(producer, &stopping)));
        }
        Ok(load)
    }

    /// Stops the load, verifies the topic through the node at `bootstrap`, and returns each producer's commits.
    fn finish(mut self, bench: &Bench, bootstrap: SocketAddr) -> Result<Vec<Vec<Commit>>, MeasureError> {
        self.stopping.store(true, Ordering::Relaxed);
        let results: Vec<_> = self.threads.drain(..).map(join).collect();
        let commits = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        let transactions = commits.iter().map(Vec::len).sum::<usize>() as u64;
        read_committed(bench, bootstrap, &self.topic, transactions * u64::from(PARTITIONS_PER_TRANSACTION))?;
        Ok(commits)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
    }
}

/// Initializes a producer and aborts its first transaction. That opens its connections, and leaves records in the topic
/// that the verification must not see.
fn connect_producer(mut nodes: Vec<SocketAddr>, topic: String, index: u32) -> Result<Producer, WireError> {
    let first_node = index as usize % nodes.len();
    nodes.rotate_left(first_node);
    let partitions = (index..index + PARTITIONS_PER_TRANSACTION).map(|n| (n % TRANSACTION_TOPIC_PARTITIONS) as i32);
    let mut producer = Producer::init(nodes, format!("{topic}-{index}"), topic, partitions.collect())?;
    producer.abort_transaction()?;
    Ok(producer)
}

/// Commits transactions until one has started after `stopping` was set. Every producer therefore commits a whole
/// transaction after a failover.
fn commit_until(mut producer: Producer, stopping: &AtomicBool) -> Result<Vec<Commit>, WireError> {
    let mut commits = Vec::new();
    loop {
        let is_last = stopping.load(Ordering::Relaxed);
        commits.push(producer.commit_transaction()?);
        if is_last {
            return Ok(commits);
        }
    }
}

/// Checks that `topic` has exactly `acked` committed records. The probe has librdkafka's default isolation level, which
/// is `read_committed`. Gaps between offsets are expected, because markers and aborted records have offsets too.
fn read_committed(bench: &Bench, bootstrap: SocketAddr, topic: &str, acked: u64) -> Result<(), MeasureError> {
    let bootstrap = bootstrap.to_string();
    let partitions = TRANSACTION_TOPIC_PARTITIONS.to_string();
    let args = ["consume", &bootstrap, topic, &partitions, &acked.to_string(), &READ_TIMEOUT.as_secs().to_string()];
    let read = bench.client.probe(&args, 2 * READ_TIMEOUT)?.fields;
    let bytes = acked * VALUE_BYTES as u64;
    if [read.number("records")?, read.number("bytes")?, read.number("repeats")?] == [acked as f64, bytes as f64, 0.0] {
        return Ok(());
    }
    Err(MeasureError::ReadBackMismatch { acked, read: read.line().to_owned() })
}

fn join<T>(thread: JoinHandle<T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(origin: Instant, times_ms: [u64; 3]) -> Commit {
        let [started_at, flushed_at, committed_at] = times_ms.map(|ms| origin + Duration::from_millis(ms));
        Commit { started_at, flushed_at, committed_at }
    }

    #[test]
    fn round_counts_only_the_transactions_that_committed_in_it() {
        let origin = Instant::now();
        let at = |seconds| origin + Duration::from_secs(seconds);
        let commits = [[0, 400, 500], [500, 1250, 1500], [1500, 2900, 3100]].map(|times| commit(origin, times));
        let metrics = summarize(&commits, at(1)..at(3), 70.0).expect("one transaction committed in the round");
        let values: Vec<f64> = metrics.into_iter().map(|(_, value)| value).collect();
        assert_eq!(values, [0.5, 1000.0, 1000.0, 250.0, 250.0, 70.0]);
        assert!(summarize(&commits, at(4)..at(5), 70.0).is_err());
    }

    #[test]
    fn failover_ends_when_the_slowest_producer_commits_a_new_transaction() {
        let origin = Instant::now();
        let fast = [[110, 120, 130], [130, 1900, 2000]].map(|times| commit(origin, times));
        let slow = [[90, 95, 105], [105, 800, 900], [900, 910, 920]].map(|times| commit(origin, times));
        let resumed_at = all_committed_after(&[fast.to_vec(), slow.to_vec()], origin + Duration::from_millis(100));
        assert_eq!(resumed_at - origin, Duration::from_millis(900));
    }
}
