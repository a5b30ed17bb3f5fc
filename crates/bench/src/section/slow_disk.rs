//! Measures the produce latency of many lightly used partitions if every sync is as slow as on cloud block storage.
//! `flush.mode=async` does not wait for syncs, so its result shows the latency that the client and the machine add.

use std::path::Path;

use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::plan::{NODE_COUNTS, SLOW_DISK, on_nodes};
use crate::results::{Metric, Samples};
use crate::section::limits::percentiles;
use crate::subject::Broker;
use crate::topic::{Load, Topic};
use crate::under_test::wait_for_idle_machine;

const SYNC_DELAY_MS: f64 = 5.0;
const PARTITIONS: u32 = 1_000;
const RECORDS_PER_PARTITION_AND_SECOND: u32 = 10;

/// Runs the benchmark on one node and then on three.
pub fn run(bench: &mut Bench) {
    for nodes in NODE_COUNTS {
        let row = on_nodes(nodes, SLOW_DISK);
        if !bench.matches_filter(&row) {
            continue;
        }
        let brokers = [Broker::ChronikSync, Broker::ChronikAsync]
            .into_iter()
            .filter(|broker| bench.brokers.contains(broker))
            .collect();
        let mut subjects = bench.prepare_each(&row, brokers, |bench, broker| {
            // The files of the partitions are created without the delay.
            let delay_file = bench.tools.root().join(format!("{broker}.sync-delay"));
            std::fs::write(&delay_file, "0")?;
            let cluster =
                Cluster::launch_with(bench, broker, "slow-disk", nodes, |node| node.delay_syncs(&delay_file))?;
            Ok((Topic::create_with_files(bench, &cluster, PARTITIONS)?, cluster, delay_file))
        });
        bench.take_turns(&mut subjects, |bench, (topic, cluster, delay_file)| {
            let result = measure(bench, cluster.broker(), topic, delay_file);
            bench.record(&row, cluster.broker(), result);
        });
    }
}

fn measure(bench: &Bench, broker: Broker, topic: &mut Topic, delay_file: &Path) -> Result<Samples, MeasureError> {
    std::fs::write(delay_file, SYNC_DELAY_MS.to_string())?;
    wait_for_idle_machine();
    let load = Load::records_per_second(PARTITIONS * RECORDS_PER_PARTITION_AND_SECOND, bench.plan.slow_disk_duration);
    let (p50, p99) = percentiles(topic.produce(load)?);
    topic.read_back()?;
    if broker != Broker::ChronikAsync && p50 < SYNC_DELAY_MS {
        let line = format!("the median latency of {p50} ms shows that the broker's syncs were not delayed");
        return Err(MeasureError::Incomplete { line });
    }
    Ok(vec![(Metric::P50, p50), (Metric::P99, p99)])
}
