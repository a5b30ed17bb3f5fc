//! The state that the benchmark sections share, which records their results and failures.

use crate::broker::LaunchError;
use crate::client::Client;
use crate::plan::{Plan, Section};
use crate::process::ToolError;
use crate::results::{Metric, Results, Row};
use crate::subject::{Broker, Subject};
use crate::tools::Tools;
use crate::wire::WireError;

/// The reason that a measurement produced no result.
#[derive(Debug, thiserror::Error)]
pub enum MeasureError {
    #[error(transparent)]
    Tool(#[from] ToolError),
    #[error(transparent)]
    Launch(#[from] LaunchError),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("{failed} of {sent} messages were not acknowledged")]
    Undelivered { sent: u64, failed: u64 },
    #[error("read-back mismatch: {acked} records ({bytes} bytes) were acknowledged, but the consumer reported: {read}")]
    ReadBackMismatch { acked: u64, bytes: u64, read: String },
    #[error("measurement did not complete: {line}")]
    Incomplete { line: String },
    #[error("the broker did not exit after SIGTERM and was killed")]
    ShutdownTimeout,
}

/// The configuration and results of a benchmark run, shared by all sections.
pub struct Bench {
    pub tools: Tools,
    pub client: Client,
    pub plan: Plan,
    pub brokers: Vec<Broker>,
    pub sections: Vec<Section>,
    pub results: Results,
}

impl Bench {
    pub fn new(tools: Tools, plan: Plan, brokers: Vec<Broker>, sections: Vec<Section>) -> Self {
        let client = Client::new(&tools);
        Self { tools, client, plan, brokers, sections, results: Results::default() }
    }

    pub fn is_selected(&self, section: Section) -> bool {
        self.sections.contains(&section)
    }

    /// Calls `round` once per warm-up round and then `measured_rounds` times. Samples from warm-up rounds are
    /// discarded, but their failures are kept.
    pub fn run_rounds(&mut self, measured_rounds: u32, mut round: impl FnMut(&mut Self, u32)) {
        for index in 0..self.plan.warm_ups + measured_rounds {
            let previous = std::mem::take(&mut self.results);
            round(self, index);
            let mut current = std::mem::replace(&mut self.results, previous);
            if index < self.plan.warm_ups {
                current.clear_samples();
            }
            self.results.merge(current);
        }
    }

    /// Records the samples of a successful measurement, or the error of a failed one.
    pub fn record(&mut self, row: Row, subject: impl Into<Subject>, result: Result<Vec<(Metric, f64)>, MeasureError>) {
        let subject = subject.into();
        match result {
            Ok(values) => {
                for (metric, value) in values {
                    self.results.add(row, subject, metric, value);
                }
            }
            Err(error) => self.results.add_failure(format!("{subject}, {row}: {error}")),
        }
    }

    /// Returns the selected brokers rotated by `round`, so that each round starts with a different broker.
    pub fn broker_order(&self, round: u32) -> Vec<Broker> {
        let mut order = self.brokers.clone();
        let count = order.len().max(1);
        order.rotate_left(round as usize % count);
        order
    }
}
