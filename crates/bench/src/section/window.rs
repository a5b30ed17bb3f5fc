//! Closed-loop produce benchmarks that keep a fixed number of single-record requests in flight. One request in flight
//! measures the round-trip time, and 64 show the benefit of group commit.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::plan::{WINDOWS, WindowRow};
use crate::results::Metric;
use crate::topic::Topic;
use crate::under_test::{BrokerUnderTest, flush_subject_for, sync_page_cache};

/// The topic config that makes Apache Kafka fsync before it acknowledges a write.
const FLUSH_EVERY_MESSAGE: &str = "flush.messages=1";

/// Runs every closed-loop benchmark once against every broker, and against Apache Kafka also with `flush.messages=1`.
pub fn round(bench: &mut Bench, brokers: &mut [BrokerUnderTest], round: u32) {
    for (index, row) in WINDOWS.iter().enumerate() {
        for broker in brokers.iter_mut() {
            let subject = broker.process.broker();
            let result = measure(bench, broker, row, &format!("window-{round}-{index}"), None);
            bench.record(row.name, subject, result);
            if let Some(flush_subject) = flush_subject_for(subject) {
                let name = format!("window-flush-{round}-{index}");
                let result = measure(bench, broker, row, &name, Some(FLUSH_EVERY_MESSAGE));
                bench.record(row.name, flush_subject, result);
            }
        }
    }
}

fn measure(
    bench: &Bench,
    broker: &mut BrokerUnderTest,
    row: &WindowRow,
    name: &str,
    setting: Option<&str>,
) -> Result<Vec<(Metric, f64)>, MeasureError> {
    let topic = broker.create_topic(bench, name, 1, setting)?;
    let bootstrap = broker.process.bootstrap();
    let pid = broker.process.pid();
    let count = if row.in_flight == 1 { bench.plan.serial_requests } else { bench.plan.pipelined_requests };
    let size = row.size.to_string();
    let acks = row.acks.to_string();
    sync_page_cache();
    let before = bench.client.cpu_us(pid)?;
    let args = ["window", &bootstrap, &topic, &count.to_string(), &acks, &size, &row.in_flight.to_string()];
    let output = bench.client.probe(&args, Duration::from_secs(180))?;
    let after = bench.client.cpu_us(pid)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    // The benchmark client sends one extra, untimed record to establish the connection.
    Topic { name: topic, nodes: vec![broker.process.address()], partitions: vec![0], acked: u64::from(count) + 1 }
        .read_back()?;
    let fields = &output.fields;
    let acked = fields.number("acked")?;
    Ok(vec![
        (Metric::Rate, acked * 1e6 / fields.number("elapsed_us")?),
        (Metric::P50, fields.number("ack_p50_us")? / 1e3),
        (Metric::P99, fields.number("ack_p99_us")? / 1e3),
        (Metric::BrokerCpu, (after - before) / acked),
    ])
}
