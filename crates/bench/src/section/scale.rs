//! Measures how throughput, latency, memory, startup time and failover time grow with the number of partitions. Each
//! measurement has a new cluster, and only one cluster runs at a time.

use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::cluster::{Cluster, NODES};
use crate::plan::{NODE_COUNTS, counted, on_nodes};
use crate::results::{Metric, Samples};
use crate::section::limits::percentiles;
use crate::subject::Broker;
use crate::topic::{Batch, Load, Pace, Topic};
use crate::under_test::{sync_page_cache, wait_for_idle_machine};

/// Chronik's limit for one topic. On one node, only the first topic receives records, because creating the files of
/// 100,000 partitions takes minutes.
const MAX_PARTITIONS_PER_TOPIC: u32 = 10_000;
/// Maximum number of partitions that receive records on three nodes. They are spread evenly over all topics.
const MAX_FAILOVER_PARTITIONS: u32 = 1_000;
/// The rate at which latency is measured.
const RECORDS_PER_SECOND: u32 = 5_000;
/// Maximum time for a restarted node to rejoin every ISR and to lead its partitions again.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(120);
const REJOIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the benchmarks for each partition count.
pub fn run(bench: &mut Bench) {
    for nodes in NODE_COUNTS {
        for &partitions in bench.plan.scale_partitions {
            let row = on_nodes(nodes, &counted(partitions, "partition"));
            for broker in bench.brokers.clone() {
                let is_too_large = broker == Broker::Kafka && partitions > bench.plan.kafka_partitions;
                if broker == Broker::ChronikAsync || is_too_large || !bench.matches_filter(&row) {
                    continue;
                }
                if let Err(error) = run_cluster(bench, &row, broker, nodes, partitions) {
                    bench.record(&row, broker, Err(error));
                }
            }
        }
    }
}

fn run_cluster(bench: &mut Bench, row: &str, broker: Broker, nodes: u8, partitions: u32) -> Result<(), MeasureError> {
    let mut cluster = Cluster::launch(bench, broker, "scale", nodes)?;
    let per_topic = partitions.min(MAX_PARTITIONS_PER_TOPIC);
    let topics = (0..partitions / per_topic).map(|_| Topic::create(bench, &cluster, per_topic));
    let mut topics = topics.collect::<Result<Vec<_>, _>>()?;
    // Apache Kafka restarts only once, because each restart takes several seconds.
    let restarts = if broker == Broker::Kafka { 1 } else { bench.plan.rounds };
    if nodes == NODES {
        let step = partitions.div_ceil(MAX_FAILOVER_PARTITIONS) as i32;
        for topic in &mut topics {
            topic.partitions.retain(|partition| partition % step == 0);
            topic.write(topic.partitions.clone(), Batch::ONE_RECORD)?;
        }
        return run_failovers(bench, row, &mut cluster, &mut topics, restarts);
    }
    let topic = &mut topics[0];
    for samples in measure_loads(bench, &cluster, topic)? {
        bench.record(row, broker, Ok(samples));
    }
    for _ in 0..restarts {
        cluster.stop(0)?;
        let startup = measure_restart(bench, &mut cluster, topic)?;
        bench.record(row, broker, Ok(vec![startup]));
    }
    Ok(())
}

/// Returns the throughput, the latency and the memory usage of each round, after reading all records back.
fn measure_loads(bench: &Bench, cluster: &Cluster, topic: &mut Topic) -> Result<Vec<Samples>, MeasureError> {
    let unlimited = Load { pace: Pace::Unlimited, batch: Batch::SIXTEEN_KIB, duration: bench.plan.produce_duration };
    let steady = Load::records_per_second(RECORDS_PER_SECOND, bench.plan.latency_duration);
    topic.write(topic.partitions.clone(), Batch::ONE_RECORD)?;
    if cluster.broker() == Broker::Kafka {
        // Small requests warm up the JIT compiler without filling the disk.
        let duration = bench.plan.produce_warm_up / 3;
        topic.produce(Load { batch: Batch::ONE_RECORD, duration, ..unlimited })?;
    }
    let mut rounds = Vec::new();
    for _ in 0..bench.plan.rounds {
        wait_for_idle_machine();
        let (_, p99) = percentiles(topic.produce(steady)?);
        wait_for_idle_machine();
        let start = Instant::now();
        let records = topic.produce(unlimited)?.len() * unlimited.batch.records;
        let rate = records as f64 / start.elapsed().as_secs_f64();
        rounds.push(vec![(Metric::Rate, rate), (Metric::P99, p99), (Metric::Rss, cluster.target().rss_bytes() / 1e6)]);
    }
    topic.read_back()?;
    Ok(rounds)
}

/// Starts the stopped node of a standalone `cluster`, and measures the time until `topic` acknowledges a record.
///
/// # Errors
/// Fails if the node does not start or does not acknowledge the record.
pub fn measure_restart(bench: &Bench, cluster: &mut Cluster, topic: &mut Topic) -> Result<(Metric, f64), MeasureError> {
    sync_page_cache();
    let launched_at = cluster.relaunch(bench, 0)?;
    topic.write(vec![0], Batch::ONE_RECORD)?;
    Ok((Metric::FirstAck, launched_at.elapsed().as_secs_f64() * 1e3))
}

/// Kills the active controller, which leads a third of the partitions, and measures the time until each of those that
/// receive records has acknowledged one.
fn run_failovers(
    bench: &mut Bench,
    row: &str,
    cluster: &mut Cluster,
    topics: &mut [Topic],
    kills: u32,
) -> Result<(), MeasureError> {
    for kill in 1..=kills {
        restore_leaders(cluster, topics)?;
        let victim = cluster.controller()?;
        let address = cluster.addresses()[victim];
        let led = topics.iter().map(|topic| Ok(topic.partitions_by_leader()?.remove(&address).unwrap_or_default()));
        let led = led.collect::<Result<Vec<_>, MeasureError>>()?;
        wait_for_idle_machine();
        let killed_at = Instant::now();
        cluster.kill(victim);
        for (topic, partitions) in topics.iter_mut().zip(led) {
            topic.write(partitions, Batch::ONE_RECORD)?;
        }
        let failover_ms = killed_at.elapsed().as_secs_f64() * 1e3;
        wait_for_idle_machine();
        topics.iter().try_for_each(|topic| topic.read_back().map(drop))?;
        bench.record(row, cluster.broker(), Ok(vec![(Metric::Failover, failover_ms)]));
        if kill < kills {
            cluster.restart(bench, victim)?;
        }
    }
    Ok(())
}

/// Waits until every node reports that all replicas are in sync and that the preferred replicas lead.
fn restore_leaders(cluster: &Cluster, topics: &[Topic]) -> Result<(), MeasureError> {
    let start = Instant::now();
    for mut node in cluster.connect()? {
        for topic in topics {
            loop {
                let metadata = node.metadata(Some(&topic.name))?;
                match (metadata.min_isr_size == i32::from(NODES), metadata.has_preferred_leaders) {
                    (true, true) => break,
                    (true, false) => node.elect_preferred_leaders()?,
                    (false, _) => {}
                }
                if start.elapsed() > REJOIN_TIMEOUT {
                    let line = format!("the ISRs and the leaders were not restored within {REJOIN_TIMEOUT:?}");
                    return Err(MeasureError::Incomplete { line });
                }
                std::thread::sleep(REJOIN_POLL_INTERVAL);
            }
        }
    }
    Ok(())
}
