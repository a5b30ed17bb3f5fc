//! Benchmarks producers with the default settings of their client libraries, on one node and on three.
//!
//! The sections `clients` and `latency` share their clusters, because Apache Kafka needs a long warm-up. The
//! clusters of one size run at the same time and take turns.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::plan::{LATENCY, NODE_COUNTS, ProducerRow, Section, on_nodes};
use crate::program::RunningProgram;
use crate::results::{Metric, Samples};
use crate::section::{latency, limits};
use crate::subject::Broker;
use crate::topic::Topic;
use crate::under_test::{delete_topics, wait_for_idle_machine};

pub const SECTIONS: [Section; 2] = [Section::Clients, Section::Latency];

/// Maximum time for a producer to connect, or to finish a measurement.
const PRODUCER_TIMEOUT: Duration = Duration::from_secs(60);
/// The warm-up of a Chronik cluster is this many times shorter than that of Apache Kafka. It warms up the client.
const CHRONIK_WARM_UP_DIVISOR: u32 = 20;

/// One benchmark of these sections.
struct Case {
    section: Section,
    row: String,
    /// The producer of a throughput benchmark, or `None` for the latency benchmark.
    producer: Option<ProducerRow>,
}

/// The running client programs by name. Each serves all of its measurements, so that its JIT compiler stays warm.
#[derive(Default)]
pub struct Producers(BTreeMap<&'static str, RunningProgram>);

/// Runs the selected benchmarks on one node and then on three.
pub fn run(bench: &mut Bench) {
    let mut producers = Producers::default();
    for nodes in NODE_COUNTS {
        let cases = selected_cases(bench, nodes);
        let Some(first) = cases.first() else { continue };
        bench.section = first.section;
        let launch = |bench: &Bench, broker| Cluster::launch(bench, broker, "producers", nodes);
        let mut clusters = bench.prepare_each(&first.row, bench.brokers.clone(), launch);
        bench.is_warming_up = true;
        for cluster in &clusters {
            warm_up(bench, cluster, &cases, &mut producers);
        }
        bench.is_warming_up = false;
        run_cases(bench, &mut clusters, &cases, &mut producers);
    }
}

fn selected_cases(bench: &Bench, nodes: u8) -> Vec<Case> {
    let mut cases = Vec::new();
    for row in ProducerRow::all() {
        cases.push(Case { section: Section::Clients, row: row.name(nodes), producer: Some(row) });
    }
    cases.push(Case { section: Section::Latency, row: on_nodes(nodes, LATENCY), producer: None });
    cases.retain(|case| bench.is_selected(case.section) && bench.matches_filter(&case.row));
    cases
}

/// Runs `cases` in rotation until the broker has been under load for its warm-up time.
fn warm_up(bench: &mut Bench, cluster: &Cluster, cases: &[Case], producers: &mut Producers) {
    let duration = match cluster.broker() {
        Broker::Kafka => bench.plan.produce_warm_up * cluster.nodes().len() as u32,
        _ => bench.plan.produce_warm_up / CHRONIK_WARM_UP_DIVISOR,
    };
    eprintln!("bench: warming up {} for {duration:?}", cluster.broker());
    for case in cases.iter().cycle().take(duration.div_duration_f64(bench.plan.produce_duration).ceil() as usize) {
        if !measure(bench, cluster, case, producers) {
            return;
        }
    }
}

fn run_cases(bench: &mut Bench, clusters: &mut [Cluster], cases: &[Case], producers: &mut Producers) {
    for case in cases {
        bench.section = case.section;
        let is_cold = case.producer.is_some_and(|row| !producers.0.contains_key(row.client));
        if let Some(cluster) = clusters.first().filter(|_| is_cold && bench.plan.warm_ups > 0) {
            bench.is_warming_up = true;
            measure(bench, cluster, case, producers);
            bench.is_warming_up = false;
        }
        bench.take_turns(clusters, |bench, cluster| {
            // Only Chronik's default configuration has a goal that depends on the disk.
            if case.producer.is_none() && cluster.broker() == Broker::ChronikSync {
                limits::record_sync_rate(bench);
            }
            measure(bench, cluster, case, producers);
        });
    }
}

/// Runs and records one measurement, and returns true if it succeeded.
fn measure(bench: &mut Bench, cluster: &Cluster, case: &Case, producers: &mut Producers) -> bool {
    let result = match case.producer {
        Some(row) => producers.measure(bench, cluster, row),
        None => latency::measure(bench, cluster),
    };
    let has_succeeded = result.is_ok();
    bench.section = case.section;
    bench.record(&case.row, cluster.broker(), result);
    has_succeeded
}

impl Producers {
    /// Produces to a new topic as fast as the client can, reads the topic back, and deletes it.
    ///
    /// # Errors
    /// Fails if a record is not acknowledged or not read back.
    pub fn measure(&mut self, bench: &Bench, cluster: &Cluster, row: ProducerRow) -> Result<Samples, MeasureError> {
        let mut topic = Topic::create_with_files(bench, cluster, row.partitions)?;
        let result = self.produce(bench, cluster, row, &mut topic).and_then(|mut samples| {
            let start = Instant::now();
            let bytes = topic.read_back()?;
            samples.push((Metric::ReadBack, bytes as f64 / 1e6 / start.elapsed().as_secs_f64()));
            Ok(samples)
        });
        let deleted = delete_topics(bench, topic.nodes[0], &[topic.name]);
        result.and_then(|samples| deleted.map(|()| samples))
    }

    fn produce(
        &mut self,
        bench: &Bench,
        cluster: &Cluster,
        row: ProducerRow,
        topic: &mut Topic,
    ) -> Result<Samples, MeasureError> {
        // If the measurement fails, the program is killed, and the next measurement starts a new one.
        let mut program = match self.0.remove(row.client) {
            Some(program) => program,
            None => {
                bench.program(row.client)?.start(&["--load", &bench.plan.produce_duration.as_millis().to_string()])?
            }
        };
        let target = cluster.target();
        program.send(&format!("{} {} {}", target.bootstrap, topic.name, row.value_bytes))?;
        program.wait_for("ready", PRODUCER_TIMEOUT)?;
        wait_for_idle_machine();
        let cpu_before = target.cpu_us(&bench.client)?;
        program.send("go")?;
        let (fields, _) = program.wait_for("sent=", PRODUCER_TIMEOUT)?;
        let cpu_us = target.cpu_us(&bench.client)? - cpu_before;
        self.0.insert(row.client, program);
        let sent = fields.number("sent")?;
        let acked = fields.number("acked")?;
        if acked != sent {
            return Err(MeasureError::Undelivered { sent: sent as u64, failed: (sent - acked) as u64 });
        }
        // The program produces one more record before it is ready.
        topic.acked += acked as u64 + 1;
        Ok(vec![(Metric::Rate, acked * 1e6 / fields.number("elapsed_us")?), (Metric::BrokerCpu, cpu_us / acked)])
    }
}
