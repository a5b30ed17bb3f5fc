//! Measures the cost of one librdkafka consumer that is assigned to many mostly idle partitions. librdkafka does not
//! use fetch sessions, so each of its Fetch requests lists all partitions.

use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::plan::{LIBRDKAFKA, WIDE_CONSUMER};
use crate::results::{Metric, Samples};
use crate::subject::Broker;
use crate::topic::{Batch, Load, Topic};
use crate::under_test::wait_for_idle_machine;

const RECORDS_PER_SECOND: u32 = 200;
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the benchmark on one node of each broker.
pub fn run(bench: &mut Bench) {
    let brokers = bench.builds(&[Broker::ChronikSync, Broker::ChronikAsync, Broker::Kafka]);
    let mut subjects = bench.prepare_each(WIDE_CONSUMER, brokers, prepare);
    bench.take_turns(&mut subjects, |bench, (topic, cluster)| {
        let result = measure(bench, cluster, topic);
        bench.record(WIDE_CONSUMER, cluster.broker(), result);
    });
}

/// Starts a node with a topic in which every partition has a record, and warms up Apache Kafka's JVM.
fn prepare(bench: &Bench, broker: Broker) -> Result<(Topic, Cluster), MeasureError> {
    let cluster = Cluster::launch(bench, broker, "wide-consumer", 1)?;
    // Apache Kafka limits an operation to 10,000 metadata records, so the topic is created in two steps.
    let partitions = bench.plan.assigned_partitions;
    let mut topic = Topic::create(bench, &cluster, partitions / 2)?;
    cluster.connect()?[0].create_partitions(&topic.name, partitions as i32)?;
    topic.partitions = (0..partitions as i32).collect();
    topic.write(topic.partitions.clone(), Batch::ONE_RECORD)?;
    if broker == Broker::Kafka {
        for _ in 0..bench.plan.jvm_warm_up.as_secs() / bench.plan.assigned_duration.as_secs() {
            measure(bench, &cluster, &mut topic)?;
        }
    }
    Ok((topic, cluster))
}

/// Starts a consumer, waits until it has read the existing records, and produces new ones. The broker's CPU time
/// includes the produce requests and their syncs.
fn measure(bench: &Bench, cluster: &Cluster, topic: &mut Topic) -> Result<Samples, MeasureError> {
    let target = cluster.target();
    let duration = bench.plan.assigned_duration;
    let records = u64::from(RECORDS_PER_SECOND) * duration.as_secs();
    let [partitions, existing, new] = [topic.partitions.len() as u64, topic.acked, records].map(|n| n.to_string());
    let args = ["assigned", &target.bootstrap, &topic.name, &partitions, &existing, &new];
    let consumer = bench.program(LIBRDKAFKA)?.start(&args)?;
    consumer.wait_for("ready", CONSUMER_TIMEOUT)?;
    wait_for_idle_machine();
    let cpu_before = target.cpu_us(&bench.client)?;
    let start = Instant::now();
    topic.produce(Load::records_per_second(RECORDS_PER_SECOND, duration))?;
    let cores = (target.cpu_us(&bench.client)? - cpu_before) / 1e6 / start.elapsed().as_secs_f64();
    let (fields, _) = consumer.wait_for("assigned", CONSUMER_TIMEOUT)?;
    if fields.number("received")? != records as f64 {
        return Err(MeasureError::ReadBackMismatch { acked: records, read: fields.line().to_owned() });
    }
    Ok(vec![
        (Metric::BrokerLoad, 100.0 * cores),
        (Metric::E2eP50, fields.number("e2e_p50_us")? / 1e3),
        (Metric::E2eP99, fields.number("e2e_p99_us")? / 1e3),
    ])
}
