//! Measures Chronik's startup time with many non-empty partitions, after a clean shutdown and after `kill -9`.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::{BrokerProcess, NodeSetup};
use crate::plan::{START_CLEAN, START_KILLED};
use crate::results::Metric;
use crate::section::start::{first_ack, stop};
use crate::under_test::sync_page_cache;

const FILL_TIMEOUT: Duration = Duration::from_secs(1800);

/// Measures startup time with many partitions. For each Chronik configuration, writes records to many partitions, then
/// repeatedly times a start after a clean shutdown and a start after a kill.
pub fn run(bench: &mut Bench) {
    for broker in bench.brokers.clone() {
        if !broker.is_chronik() {
            continue;
        }
        eprintln!("bench: filling partitions of {broker}");
        let filled = NodeSetup::new(&bench.tools, broker, "partitions").map_err(MeasureError::from);
        let filled = filled.and_then(|setup| fill(bench, &setup).map(|()| setup));
        let setup = match filled {
            Ok(setup) => setup,
            Err(error) => {
                bench.record(START_CLEAN, broker, Err(error));
                continue;
            }
        };
        for round in 0..bench.plan.rounds {
            let result = launch(bench, &setup, &format!("clean-{round}")).map(|(process, samples)| {
                process.kill();
                samples
            });
            bench.record(START_CLEAN, broker, result);
            let result = launch(bench, &setup, &format!("killed-{round}"));
            let result = result.and_then(|(process, samples)| stop(process).map(|()| samples));
            bench.record(START_KILLED, broker, result);
        }
    }
}

fn fill(bench: &Bench, setup: &NodeSetup) -> Result<(), MeasureError> {
    let process = setup.launch_ready(&bench.tools, &bench.client, "first")?;
    let bootstrap = process.bootstrap();
    let topics = bench.plan.partition_topics.to_string();
    let partitions = bench.plan.partitions_per_topic.to_string();
    for args in [
        &["create", &bootstrap, "many", &topics, &partitions, "1", "10"][..],
        &["fill", &bootstrap, "many", &topics, &partitions][..],
    ] {
        let output = bench.client.probe(args, FILL_TIMEOUT)?;
        if !output.complete {
            return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
        }
    }
    stop(process)
}

fn launch(bench: &Bench, setup: &NodeSetup, topic: &str) -> Result<(BrokerProcess, Vec<(Metric, f64)>), MeasureError> {
    sync_page_cache();
    let mut process = setup.launch(&bench.tools)?;
    if !process.wait_for_readyz() {
        return Err(setup.not_ready().into());
    }
    let ready = process.launched_at().elapsed().as_secs_f64() * 1e3;
    let acked = first_ack(bench, &process, topic)?;
    let rss = process.rss_bytes() / 1e6;
    Ok((process, vec![(Metric::Ready, ready), (Metric::FirstAck, acked), (Metric::Rss, rss)]))
}
