//! Measures produce and end-to-end latency in an open loop: the producer sends 1,000 messages per second regardless of
//! response times, and a consumer reads at the log end. The measurement fails if any message is not received, so no
//! separate read-back is needed.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::Target;
use crate::client::Fields;
use crate::plan::{LATENCY_ALL, LATENCY_ONE};
use crate::process::ToolError;
use crate::results::Metric;
use crate::under_test::{BrokerUnderTest, sync_page_cache};

/// Runs the benchmark with `acks=1` and `acks=all` against every broker.
pub fn round(bench: &mut Bench, brokers: &mut [BrokerUnderTest], round: u32) {
    for (row, acks) in [(LATENCY_ONE, "1"), (LATENCY_ALL, "-1")] {
        for broker in brokers.iter_mut() {
            let topic = broker.create_topic(bench, &format!("latency-{round}-{acks}"), 1, None);
            let result = topic.and_then(|topic| measure(bench, &broker.process.target(), acks, &topic));
            bench.record(row, broker.process.broker(), result);
        }
    }
}

/// Measures latency on partition 0 of `topic`.
///
/// # Errors
/// Fails if any message is not acknowledged or not received.
pub fn measure(bench: &Bench, target: &Target, acks: &str, topic: &str) -> Result<Vec<(Metric, f64)>, MeasureError> {
    let duration = bench.plan.latency_duration;
    sync_page_cache();
    let before = target.cpu_us(&bench.client)?;
    let args = ["latency", &target.bootstrap, topic, "1000", &duration.as_secs().to_string(), acks, "100"];
    let output = bench.client.probe(&args, duration + Duration::from_secs(90))?;
    let after = target.cpu_us(&bench.client)?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    Ok(latency_metrics(&output.fields, after - before)?)
}

fn latency_metrics(fields: &Fields, broker_cpu_us: f64) -> Result<Vec<(Metric, f64)>, ToolError> {
    Ok(vec![
        (Metric::P50, fields.number("ack_p50_us")? / 1e3),
        (Metric::P99, fields.number("ack_p99_us")? / 1e3),
        (Metric::E2eP50, fields.number("e2e_p50_us")? / 1e3),
        (Metric::E2eP99, fields.number("e2e_p99_us")? / 1e3),
        (Metric::BrokerSeconds, broker_cpu_us / 1e6),
    ])
}
