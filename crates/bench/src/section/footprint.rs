//! Measures what an optimization of the write path must not make worse: startup time, memory, disk use and the
//! throughput of large batches. Each build starts from an empty data directory in each round.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::NodeSetup;
use crate::cluster::Cluster;
use crate::plan::{
    FOOTPRINT_EMPTY, FOOTPRINT_KILLED, FOOTPRINT_STOPPED, FOOTPRINT_WRITTEN, LARGE_BATCHES, LIBRDKAFKA, ProducerRow,
};
use crate::results::{Metric, Samples};
use crate::section::producers::Producers;
use crate::section::scale::measure_restart;
use crate::subject::Broker;
use crate::topic::{Batch, Topic};
use crate::under_test::{sync_page_cache, wait_for_idle_machine};

/// Number of starts of each kind per round, because a start takes only milliseconds and varies widely.
const STARTS: u32 = 3;
const PARTITIONS: u32 = 100;
/// Number of 16 KiB batches that each partition receives before a stop or a kill, which is 33 MB in total.
const BATCHES_PER_PARTITION: u32 = 20;
/// Time that a new broker stays idle before its memory usage is read.
const IDLE_DELAY: Duration = Duration::from_millis(200);

/// Runs the benchmarks on one node of each build.
pub fn run(bench: &mut Bench) {
    let mut producers = Producers::default();
    bench.take_turns(&mut bench.builds(&[Broker::ChronikSync]), |bench, broker| {
        for _ in 0..STARTS {
            let result = measure_empty_start(bench, *broker);
            bench.record(FOOTPRINT_EMPTY, *broker, result);
        }
        if let Err(error) = run_small_batches(bench, *broker) {
            bench.record(FOOTPRINT_WRITTEN, *broker, Err(error));
        }
        let result = Cluster::launch(bench, *broker, "large-batches", 1).and_then(|cluster| {
            producers.measure(bench, &cluster, ProducerRow { client: LIBRDKAFKA, value_bytes: 1024, partitions: 6 })
        });
        bench.record(LARGE_BATCHES, *broker, result);
    });
}

fn measure_empty_start(bench: &Bench, broker: Broker) -> Result<Samples, MeasureError> {
    let setup = NodeSetup::new(&bench.tools, broker, "footprint")?;
    sync_page_cache();
    let mut process = setup.launch(&bench.tools)?;
    if !process.wait_for_readyz() {
        return Err(setup.not_ready().into());
    }
    let ready_ms = process.launched_at().elapsed().as_secs_f64() * 1e3;
    std::thread::sleep(IDLE_DELAY);
    Ok(vec![(Metric::Ready, ready_ms), (Metric::Rss, process.rss_bytes() / 1e6)])
}

fn run_small_batches(bench: &mut Bench, broker: Broker) -> Result<(), MeasureError> {
    let mut cluster = Cluster::launch(bench, broker, "footprint", 1)?;
    let mut topic = Topic::create(bench, &cluster, PARTITIONS)?;
    write_batches(&mut topic)?;
    wait_for_idle_machine();
    let disk_use = |cluster: &Cluster| cluster.setups()[0].disk_bytes().map(|bytes| (Metric::Disk, bytes as f64 / 1e6));
    let rss = (Metric::Rss, cluster.target().rss_bytes() / 1e6);
    bench.record(FOOTPRINT_WRITTEN, broker, Ok(vec![rss, disk_use(&cluster)?]));
    for _ in 0..STARTS {
        cluster.stop(0)?;
        let disk = disk_use(&cluster)?;
        let startup = measure_restart(bench, &mut cluster, &mut topic)?;
        bench.record(FOOTPRINT_STOPPED, broker, Ok(vec![startup, disk]));
    }
    write_batches(&mut topic)?;
    cluster.kill(0);
    let startup = measure_restart(bench, &mut cluster, &mut topic)?;
    topic.read_back()?;
    bench.record(FOOTPRINT_KILLED, broker, Ok(vec![startup]));
    Ok(())
}

fn write_batches(topic: &mut Topic) -> Result<(), MeasureError> {
    Ok((0..BATCHES_PER_PARTITION).try_for_each(|_| topic.write(topic.partitions.clone(), Batch::SIXTEEN_KIB))?)
}
