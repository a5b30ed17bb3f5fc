//! Measures the broker's CPU time per incremental fetch in small and large fetch sessions (KIP-227). The benchmark uses
//! raw requests, and only one partition receives records.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::plan::{FETCHES, FetchRow};
use crate::results::Metric;
use crate::subject::Broker;
use crate::under_test::{BrokerUnderTest, sync_page_cache};

const PROBE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs every fetch session benchmark once against every broker.
pub fn round(bench: &mut Bench, brokers: &mut [BrokerUnderTest], round: u32) {
    for row in &FETCHES {
        for broker in brokers.iter_mut() {
            let subject = broker.process.broker();
            if subject == Broker::Kafka && row.partitions > bench.plan.kafka_partitions {
                continue;
            }
            match measure(bench, broker, row, &format!("fetches-{round}-{}", row.partitions)) {
                Ok((idle, waiting)) => {
                    bench.record(row.idle, subject, Ok(vec![(Metric::BrokerCpu, idle)]));
                    bench.record(row.waiting, subject, Ok(vec![(Metric::BrokerCpu, waiting)]));
                }
                Err(error) => bench.record(row.waiting, subject, Err(error)),
            }
        }
    }
}

/// Returns the broker CPU time in microseconds for an empty fetch, and for one produced record plus the fetch that
/// waits for it.
fn measure(
    bench: &Bench,
    broker: &mut BrokerUnderTest,
    row: &FetchRow,
    name: &str,
) -> Result<(f64, f64), MeasureError> {
    let topic = broker.create_topic(bench, name, row.partitions, None)?;
    let bootstrap = broker.process.bootstrap();
    let pid = broker.process.pid().to_string();
    let partitions = row.partitions.to_string();
    let count = bench.plan.fetches.to_string();
    sync_page_cache();
    let output = bench.client.probe(&["fetches", &bootstrap, &topic, &partitions, &count, &pid], PROBE_TIMEOUT)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    Ok((output.fields.number("idle_us")?, output.fields.number("awaited_us")?))
}
