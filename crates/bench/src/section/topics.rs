//! Measures topic creation rate, the latency of metadata requests for all topics, and memory usage per topic.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::{BrokerProcess, NodeSetup};
use crate::plan::{CREATE_BATCH, CREATE_SINGLE, MANY_CREATE, MANY_CREATE_FEW, MANY_METADATA, METADATA};
use crate::results::Metric;
use crate::section::start::stop;
use crate::subject::Broker;
use crate::under_test::sync_page_cache;

const CREATE_TIMEOUT: Duration = Duration::from_secs(900);
const METADATA_TIMEOUT: Duration = Duration::from_secs(180);
const METADATA_REQUESTS: &str = "100";
/// Number of topics created one per request to sample the creation rate at a given topic count.
const SAMPLE_TOPICS: u32 = 100;

type MeasureResult = Result<Vec<(Metric, f64)>, MeasureError>;

/// Starts a new broker in each round, creates half of the topics one per request and half 100 per request, and then
/// requests their metadata.
pub fn run(bench: &mut Bench) {
    for round in 0..bench.plan.rounds {
        eprintln!("bench: round {round} of the topics section");
        for broker in bench.broker_order(round) {
            if let Err(error) = run_broker(bench, broker) {
                bench.record(CREATE_SINGLE, broker, Err(error));
            }
        }
    }
}

fn run_broker(bench: &mut Bench, broker: Broker) -> Result<(), MeasureError> {
    let setup = NodeSetup::new(&bench.tools, broker, "topics")?;
    let process = setup.launch_ready(&bench.tools, &bench.client, "first")?;
    let half = bench.plan.topics / 2;
    let before = process.rss_bytes();
    sync_page_cache();
    let single = create(bench, &process, "single", half, 1);
    bench.record(CREATE_SINGLE, broker, single);
    let batch = create(bench, &process, "batch", half, 100);
    bench.record(CREATE_BATCH, broker, batch);
    let growth = (process.rss_bytes() - before) / f64::from(half * 2) / 1e3;
    let result = metadata(bench, &process).map(|mut samples| {
        samples.push((Metric::RssPerTopic, growth));
        samples
    });
    bench.record(METADATA, broker, result);
    stop(process)
}

/// Measures whether the cost of creating a topic grows with the number of existing topics. Runs against Chronik only.
pub fn run_many(bench: &mut Bench) {
    for round in 0..bench.plan.rounds {
        eprintln!("bench: round {round} of the many section");
        for broker in bench.broker_order(round) {
            if !broker.is_chronik() {
                continue;
            }
            if let Err(error) = run_broker_many(bench, broker) {
                bench.record(MANY_CREATE, broker, Err(error));
            }
        }
    }
}

fn run_broker_many(bench: &mut Bench, broker: Broker) -> Result<(), MeasureError> {
    let setup = NodeSetup::new(&bench.tools, broker, "many")?;
    let process = setup.launch_ready(&bench.tools, &bench.client, "first")?;
    let before = process.rss_bytes();
    sync_page_cache();
    create(bench, &process, "early", SAMPLE_TOPICS, SAMPLE_TOPICS)?;
    let few = create(bench, &process, "few", SAMPLE_TOPICS, 1);
    bench.record(MANY_CREATE_FEW, broker, few);
    create(bench, &process, "more", bench.plan.many_topics.saturating_sub(2 * SAMPLE_TOPICS).max(1), 100)?;
    let many = create(bench, &process, "many", SAMPLE_TOPICS, 1);
    bench.record(MANY_CREATE, broker, many);
    let growth = (process.rss_bytes() - before) / f64::from(bench.plan.many_topics) / 1e3;
    let result = metadata(bench, &process).map(|mut samples| {
        samples.push((Metric::RssPerTopic, growth));
        samples
    });
    bench.record(MANY_METADATA, broker, result);
    stop(process)
}

fn create(bench: &Bench, process: &BrokerProcess, prefix: &str, topics: u32, batch: u32) -> MeasureResult {
    let args = ["create", &process.bootstrap(), prefix, &topics.to_string(), "1", "1", &batch.to_string()];
    let output = bench.client.probe(&args, CREATE_TIMEOUT)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    let fields = &output.fields;
    Ok(vec![
        (Metric::Rate, fields.number("created")? * 1e6 / fields.number("elapsed_us")?),
        (Metric::P50, fields.number("request_p50_us")? / 1e3),
        (Metric::P99, fields.number("request_p99_us")? / 1e3),
    ])
}

fn metadata(bench: &Bench, process: &BrokerProcess) -> MeasureResult {
    let output = bench.client.probe(&["metadata", &process.bootstrap(), METADATA_REQUESTS], METADATA_TIMEOUT)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    let fields = &output.fields;
    Ok(vec![
        (Metric::P50, fields.number("request_p50_us")? / 1e3),
        (Metric::P99, fields.number("request_p99_us")? / 1e3),
    ])
}
