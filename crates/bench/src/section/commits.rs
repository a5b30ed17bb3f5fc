//! Benchmarks offset commits in two ways: synchronously through librdkafka, and with pipelined raw requests, which show
//! the benefit of batching commits. The raw benchmarks verify the last committed offset by fetching it.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::Target;
use crate::plan::{COMMITS, CommitRow};
use crate::results::Metric;
use crate::under_test::{BrokerUnderTest, sync_page_cache};

/// Runs every offset commit benchmark once against every broker.
pub fn round(bench: &mut Bench, brokers: &mut [BrokerUnderTest], round: u32) {
    for (index, row) in COMMITS.iter().enumerate() {
        for broker in brokers.iter_mut() {
            let subject = broker.process.broker();
            let topic = broker.create_topic(bench, &format!("commits-{round}-{index}"), 1, None);
            let result = topic.and_then(|topic| measure(bench, &broker.process.target(), row, &topic));
            bench.record(row.name, subject, result);
        }
    }
}

/// Runs one offset commit benchmark on `topic`.
///
/// # Errors
/// Fails if a commit fails or the fetched offset differs from the last committed offset.
pub fn measure(
    bench: &Bench,
    target: &Target,
    row: &CommitRow,
    topic: &str,
) -> Result<Vec<(Metric, f64)>, MeasureError> {
    let groups = row.groups.to_string();
    let seconds = bench.plan.commit_duration.as_secs().to_string();
    let in_flight = row.in_flight.map(|count| count.to_string());
    let args: Vec<&str> = match &in_flight {
        None => vec!["commit", &target.bootstrap, topic, &groups, &seconds],
        Some(in_flight) => vec!["commits", &target.bootstrap, topic, &groups, in_flight, &seconds],
    };
    sync_page_cache();
    let before = target.cpu_us(&bench.client)?;
    let output = bench.client.probe(&args, Duration::from_secs(60) + bench.plan.commit_duration)?;
    let after = target.cpu_us(&bench.client)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    let fields = &output.fields;
    let committed = fields.number("committed")?;
    Ok(vec![
        (Metric::Rate, committed * 1e6 / fields.number("elapsed_us")?),
        (Metric::P50, fields.number("commit_p50_us")? / 1e3),
        (Metric::P99, fields.number("commit_p99_us")? / 1e3),
        (Metric::BrokerCpu, (after - before) / committed),
    ])
}
