//! Runs the produce benchmarks and reads back all acknowledged records. A benchmark fails and reports no result unless
//! every record is present exactly once and in order.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::Target;
use crate::client::{Fields, ProbeOutput, ProduceParams, ProduceStats};
use crate::plan::{PRODUCE, ProduceRow};
use crate::results::Metric;
use crate::subject::Subject;
use crate::under_test::{BrokerUnderTest, sync_page_cache};

/// Maximum time to read the produced records back. The benchmark client times out much earlier if the broker stops
/// responding.
const READ_TIMEOUT_SECS: u32 = 120;

/// The samples from a produce benchmark and from reading its records back.
pub struct ProduceSamples {
    pub produce: Vec<(Metric, f64)>,
    pub consume: Vec<(Metric, f64)>,
}

/// Runs every produce benchmark once against every broker.
pub fn round(bench: &mut Bench, brokers: &mut [BrokerUnderTest], round: u32) {
    for (index, row) in PRODUCE.iter().enumerate() {
        for broker in brokers.iter_mut() {
            let subject = broker.process.broker();
            let topic = broker.create_topic(bench, &format!("produce-{round}-{index}"), row.partitions, None);
            let result = topic.and_then(|topic| measure(bench, &broker.process.target(), row, &topic));
            record(bench, row, subject, result);
        }
    }
}

/// Records the samples of a produce benchmark. If `row` also defines a consume benchmark, records the samples from
/// reading the records back under that name.
pub fn record(
    bench: &mut Bench,
    row: &ProduceRow,
    subject: impl Into<Subject>,
    result: Result<ProduceSamples, MeasureError>,
) {
    let subject = subject.into();
    match result {
        Ok(samples) => {
            bench.record(row.name, subject, Ok(samples.produce));
            if let Some(consume) = row.consume {
                bench.record(consume, subject, Ok(samples.consume));
            }
        }
        Err(error) => bench.record(row.name, subject, Err(error)),
    }
}

/// Runs one produce benchmark on an empty topic and reads the records back.
///
/// # Errors
/// Fails if any record is not acknowledged or not read back.
pub fn measure(bench: &Bench, target: &Target, row: &ProduceRow, topic: &str) -> Result<ProduceSamples, MeasureError> {
    let messages = bench.plan.messages(row.size);
    let params = ProduceParams {
        topic,
        size: row.size,
        messages,
        partitions: row.partitions,
        acks: row.acks,
        idempotent: row.idempotent,
        lz4: row.lz4,
    };
    sync_page_cache();
    let before = target.cpu_us(&bench.client)?;
    let stats = bench.client.produce(&target.bootstrap, &params)?;
    let after = target.cpu_us(&bench.client)?;
    let rss = target.rss_bytes();

    let before_read = target.cpu_us(&bench.client)?;
    let output = read_back(bench, &target.bootstrap, topic, row.partitions, stats.delivered, row.size)?;
    let after_read = target.cpu_us(&bench.client)?;
    if stats.delivered < messages {
        return Err(MeasureError::Undelivered { sent: messages, failed: messages - stats.delivered });
    }
    let mut produce = produce_metrics(&stats, row.size, after - before);
    produce.push((Metric::Rss, rss / 1e6));
    Ok(ProduceSamples { produce, consume: consume_metrics(&output, after_read - before_read)? })
}

/// Consumes `topic` from the beginning, expecting `acked` records of `size` bytes each.
///
/// # Errors
/// Fails if records are missing, duplicated or out of order, or if the total size differs.
pub fn read_back(
    bench: &Bench,
    bootstrap: &str,
    topic: &str,
    partitions: u32,
    acked: u64,
    size: u32,
) -> Result<ProbeOutput, MeasureError> {
    let args =
        ["consume", bootstrap, topic, &partitions.to_string(), &acked.to_string(), &READ_TIMEOUT_SECS.to_string()];
    // The extra 60 s covers the benchmark client's 20 s metadata timeout before the read and its high watermark queries
    // after it.
    let output = bench.client.probe(&args, Duration::from_secs(u64::from(READ_TIMEOUT_SECS) + 60))?;
    verify_read_back(&output.fields, acked, size)?;
    Ok(output)
}

/// Checks that the consumed record and byte counts match what was acknowledged, and that no partition has offset gaps
/// or duplicates.
fn verify_read_back(read: &Fields, acked: u64, size: u32) -> Result<(), MeasureError> {
    let bytes = acked * u64::from(size);
    let complete = read.number("records")? == acked as f64 && read.number("bytes")? == bytes as f64;
    let in_order = read.number("holes")? == 0.0 && read.number("repeats")? == 0.0;
    if complete && in_order {
        return Ok(());
    }
    Err(MeasureError::ReadBackMismatch { acked, bytes, read: read.line().to_owned() })
}

fn produce_metrics(stats: &ProduceStats, size: u32, broker_cpu_us: f64) -> Vec<(Metric, f64)> {
    let messages = stats.delivered as f64;
    let rate = messages * 1e6 / stats.elapsed_us;
    vec![
        (Metric::Rate, rate),
        (Metric::Megabytes, rate * f64::from(size) / 1e6),
        (Metric::BrokerCpu, broker_cpu_us / messages),
        (Metric::ClientCpu, stats.cpu_us / messages),
    ]
}

fn consume_metrics(output: &ProbeOutput, broker_cpu_us: f64) -> Result<Vec<(Metric, f64)>, MeasureError> {
    let (records, elapsed_us) = (output.fields.number("records")?, output.fields.number("elapsed_us")?);
    Ok(vec![
        (Metric::Rate, records * 1e6 / elapsed_us),
        (Metric::Megabytes, output.fields.number("bytes")? / elapsed_us),
        (Metric::BrokerCpu, broker_cpu_us / records),
        (Metric::ClientCpu, output.cpu_us / records),
        (Metric::FirstMessage, output.fields.number("first_us")? / 1e3),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_back_fails_on_missing_duplicate_or_resized_records() {
        let check = |line: &str| verify_read_back(&Fields::parse("probe consume", line.to_owned()), 10, 100);
        assert!(check("consume records=10 bytes=1000 holes=0 repeats=0").is_ok());
        for bad in [
            "consume records=9 bytes=900 holes=0 repeats=0",
            "consume records=11 bytes=1100 holes=0 repeats=0",
            "consume records=10 bytes=999 holes=0 repeats=0",
            "consume records=10 bytes=1000 holes=1 repeats=0",
            "consume records=10 bytes=1000 holes=0 repeats=1",
            "consume records=10 bytes=1000 holes=0",
        ] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn produce_metrics_use_the_documented_units() {
        let stats = ProduceStats { delivered: 1_000, failed: 0, elapsed_us: 500_000.0, cpu_us: 4_000.0 };
        let samples = produce_metrics(&stats, 1024, 2_000.0);
        assert_eq!(samples[0], (Metric::Rate, 2_000.0));
        assert_eq!(samples[1], (Metric::Megabytes, 2.048));
        assert_eq!(samples[2], (Metric::BrokerCpu, 2.0));
        assert_eq!(samples[3], (Metric::ClientCpu, 4.0));
    }
}
