//! Collects benchmark samples by benchmark, measured system and metric, together with the measurements that failed.

use std::collections::BTreeMap;

use crate::subject::Subject;

/// The name of a benchmark, which labels its row in the result tables. The names are defined in `plan.rs`.
pub type Row = &'static str;

/// A measured quantity. Each metric has a fixed unit, which its column heading shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// Operations per second: messages, requests, transactions, topics or fsyncs, depending on the benchmark.
    Rate,
    /// Payload throughput in MB (10^6 bytes) per second.
    Megabytes,
    /// Broker CPU time per message, in microseconds.
    BrokerCpu,
    /// Client CPU time per message, in microseconds.
    ClientCpu,
    /// Broker CPU time for the whole measurement, in seconds.
    BrokerSeconds,
    /// CPU usage of an idle broker, as a percentage of one core.
    IdleCpu,
    /// Resident set size in MB (10^6 bytes).
    Rss,
    /// Resident set size per topic in kB (10^3 bytes).
    RssPerTopic,
    /// Median latency of a request or produce acknowledgment, in milliseconds. `P99` is the 99th percentile.
    P50,
    P99,
    /// Median latency of EndTxn including its retries, in milliseconds. `EndTxnP99` is the 99th percentile.
    EndTxnP50,
    EndTxnP99,
    /// Median time until a new topic is visible on all nodes, in milliseconds. `VisibleP99` is the 99th percentile.
    VisibleP50,
    VisibleP99,
    /// Median latency from producer send to consumer receipt, in milliseconds. `E2eP99` is the 99th percentile.
    E2eP50,
    E2eP99,
    /// Time from creating a consumer until it receives its first record, in milliseconds.
    FirstMessage,
    /// Time from broker launch until `/readyz` returns 200, in milliseconds.
    Ready,
    /// Time from broker launch until the first acknowledged produce request, in milliseconds.
    FirstAck,
    /// Time from killing the active controller until the benchmark's operation succeeds again, in milliseconds.
    Failover,
}

impl Metric {
    pub fn heading(self) -> &'static str {
        match self {
            Self::Rate => "per s",
            Self::Megabytes => "MB/s",
            Self::BrokerCpu => "broker CPU us/msg",
            Self::ClientCpu => "client CPU us/msg",
            Self::BrokerSeconds => "broker CPU s",
            Self::IdleCpu => "broker CPU %",
            Self::Rss => "RSS MB",
            Self::RssPerTopic => "RSS kB/topic",
            Self::P50 => "p50 ms",
            Self::P99 => "p99 ms",
            Self::EndTxnP50 => "EndTxn p50 ms",
            Self::EndTxnP99 => "EndTxn p99 ms",
            Self::VisibleP50 => "on all nodes p50 ms",
            Self::VisibleP99 => "on all nodes p99 ms",
            Self::E2eP50 => "end to end p50 ms",
            Self::E2eP99 => "end to end p99 ms",
            Self::FirstMessage => "first message ms",
            Self::Ready => "ready ms",
            Self::FirstAck => "first ack ms",
            Self::Failover => "failover ms",
        }
    }
}

/// The median, minimum and maximum of a set of samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
    pub samples: usize,
}

/// The samples and failures of a benchmark run.
#[derive(Default)]
pub struct Results {
    samples: BTreeMap<(Row, Subject, Metric), Vec<f64>>,
    failures: Vec<String>,
}

impl Results {
    pub fn add(&mut self, row: Row, subject: Subject, metric: Metric, value: f64) {
        self.samples.entry((row, subject, metric)).or_default().push(value);
    }

    /// Records a failed measurement and prints its description to stderr.
    pub fn add_failure(&mut self, text: String) {
        eprintln!("bench: {text}");
        self.failures.push(text);
    }

    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    /// Discards the samples but keeps the failures. Called after a warm-up round.
    pub fn clear_samples(&mut self) {
        self.samples.clear();
    }

    /// Appends the samples and failures of `other`.
    pub fn merge(&mut self, other: Self) {
        for (key, values) in other.samples {
            self.samples.entry(key).or_default().extend(values);
        }
        self.failures.extend(other.failures);
    }

    pub fn summary(&self, row: Row, subject: Subject, metric: Metric) -> Option<Summary> {
        summary(self.samples.get(&(row, subject, metric))?)
    }

    /// Returns the median, minimum and maximum of every measurement, ordered by benchmark, measured system and metric.
    pub fn summaries(&self) -> impl Iterator<Item = ((Row, Subject, Metric), Summary)> {
        self.samples.iter().filter_map(|(key, samples)| Some((*key, summary(samples)?)))
    }

    pub fn median(&self, row: Row, subject: Subject, metric: Metric) -> Option<f64> {
        self.summary(row, subject, metric).map(|stats| stats.median)
    }
}

pub fn summary(samples: &[f64]) -> Option<Summary> {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let (min, max) = (*sorted.first()?, *sorted.last()?);
    let middle = sorted.len() / 2;
    let median = if sorted.len() % 2 == 1 { sorted[middle] } else { f64::midpoint(sorted[middle - 1], sorted[middle]) };
    Some(Summary { median, min, max, samples: sorted.len() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_median_of_odd_and_even_sample_counts() {
        let odd = summary(&[9.0, 1.0, 4.0]).expect("there are samples");
        assert_eq!(odd, Summary { median: 4.0, min: 1.0, max: 9.0, samples: 3 });
        assert_eq!(summary(&[4.0, 2.0]).expect("there are samples").median, 3.0);
        assert_eq!(summary(&[]), None);
    }

    #[test]
    fn warm_up_keeps_failures_and_discards_samples() {
        let mut results = Results::default();
        results.add("row", Subject::Tansu, Metric::Rate, 1.0);
        let mut warm_up = Results::default();
        warm_up.add("row", Subject::Tansu, Metric::Rate, 100.0);
        warm_up.add_failure("warm-up failed".to_owned());
        warm_up.clear_samples();
        results.merge(warm_up);
        assert_eq!(results.summary("row", Subject::Tansu, Metric::Rate).expect("one sample").samples, 1);
        assert_eq!(results.failures(), ["warm-up failed"]);
    }
}
