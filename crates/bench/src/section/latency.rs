//! Measures produce and end-to-end latency in an open loop: the producer sends 1,000 records per second with `acks=all`
//! regardless of response times, and a consumer reads at the log end. The measurement fails if any record is not
//! received, so no separate read-back is needed.

use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::results::{Metric, Samples};
use crate::topic::Topic;
use crate::under_test::wait_for_idle_machine;

/// Measures latency on a new topic with one partition.
///
/// # Errors
/// Fails if any record is not acknowledged or not received.
pub fn measure(bench: &Bench, cluster: &Cluster) -> Result<Samples, MeasureError> {
    let topic = Topic::create(bench, cluster, 1)?;
    let duration = bench.plan.latency_duration;
    wait_for_idle_machine();
    let args =
        ["latency", &cluster.target().bootstrap, &topic.name, "1000", &duration.as_secs().to_string(), "-1", "100"];
    let output = bench.client.probe(&args, duration + Duration::from_secs(90))?;
    if !output.complete {
        return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
    }
    Ok(vec![
        (Metric::P50, output.fields.number("ack_p50_us")? / 1e3),
        (Metric::P99, output.fields.number("ack_p99_us")? / 1e3),
        (Metric::E2eP50, output.fields.number("e2e_p50_us")? / 1e3),
        (Metric::E2eP99, output.fields.number("e2e_p99_us")? / 1e3),
    ])
}
