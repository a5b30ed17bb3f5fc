//! Measures the time from broker launch to the first acknowledged produce request, and the idle memory usage
//! afterwards. Brokers start with an empty data directory and with existing topics.

use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::broker::{BrokerProcess, NodeSetup};
use crate::plan::{START_EMPTY, START_TOPICS};
use crate::results::Metric;
use crate::subject::Broker;
use crate::under_test::sync_page_cache;

/// Time that a newly started broker stays idle before its memory usage is read.
pub const IDLE_DELAY: Duration = Duration::from_secs(1);
const READY_TIMEOUT: Duration = Duration::from_secs(130);
const CREATE_TIMEOUT: Duration = Duration::from_secs(600);

/// Benchmarks the startup of each broker with an empty data directory and with existing topics.
pub fn run(bench: &mut Bench) {
    let mut filled = Vec::new();
    for broker in bench.brokers.clone() {
        match with_topics(bench, broker, bench.plan.topics) {
            Ok(setup) => filled.push(setup),
            Err(error) => bench.record(START_TOPICS, broker, Err(error)),
        }
    }
    for round in 0..bench.plan.rounds {
        eprintln!("bench: round {round} of the start section");
        for broker in bench.broker_order(round) {
            let empty = NodeSetup::new(&bench.tools, broker, "start").map_err(MeasureError::from);
            let result = empty.and_then(|setup| measure(bench, &setup, round));
            bench.record(START_EMPTY, broker, result);
            if let Some(setup) = filled.iter().find(|setup| setup.broker() == broker) {
                let result = measure(bench, setup, round);
                bench.record(START_TOPICS, broker, result);
            }
        }
    }
}

fn with_topics(bench: &Bench, broker: Broker, topics: u32) -> Result<NodeSetup, MeasureError> {
    let setup = NodeSetup::new(&bench.tools, broker, "start-topics")?;
    let process = setup.launch_ready(&bench.tools, &bench.client, "first")?;
    let args = ["create", &process.bootstrap(), "topic", &topics.to_string(), "1", "1", "100"];
    let output = bench.client.probe(&args, CREATE_TIMEOUT)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    stop(process)?;
    Ok(setup)
}

fn measure(bench: &Bench, setup: &NodeSetup, round: u32) -> Result<Vec<(Metric, f64)>, MeasureError> {
    sync_page_cache();
    let process = setup.launch(&bench.tools)?;
    let first_ack = first_ack(bench, &process, &format!("start-{round}"))?;
    std::thread::sleep(IDLE_DELAY);
    let rss = process.rss_bytes();
    stop(process)?;
    Ok(vec![(Metric::FirstAck, first_ack), (Metric::Rss, rss / 1e6)])
}

/// Returns the milliseconds from broker launch until a record produced to a new topic is acknowledged. The client
/// starts immediately and retries until it connects, so its startup time is included.
///
/// # Errors
/// Fails if the record is not acknowledged.
pub fn first_ack(bench: &Bench, process: &BrokerProcess, topic: &str) -> Result<f64, MeasureError> {
    let output = bench.client.probe(&["ready", &process.bootstrap(), topic], READY_TIMEOUT)?;
    let acked_at = Instant::now();
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    Ok(acked_at.duration_since(process.launched_at()).as_secs_f64() * 1e3)
}

/// Shuts a broker down with SIGTERM.
///
/// # Errors
/// Returns [`MeasureError::ShutdownTimeout`] if the broker had to be killed.
pub fn stop(process: BrokerProcess) -> Result<(), MeasureError> {
    if process.stop() { Ok(()) } else { Err(MeasureError::ShutdownTimeout) }
}
