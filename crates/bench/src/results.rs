//! Collects benchmark samples by benchmark, measured system and metric, together with the measurements that failed.

use crate::subject::Subject;

/// The name of a benchmark, which labels its row in the result tables. The names are defined in `plan.rs`.
pub type Row = &'static str;

/// A measured quantity. Each metric has a fixed unit, which its column heading shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// Operations per second: messages, requests, transactions, topics or fsyncs, depending on the benchmark.
    Rate,
    /// Payload throughput in MB (10^6 bytes) per second.
    Megabytes,
    /// Payload throughput until the last acknowledgment, in a benchmark whose `Megabytes` includes the final flush.
    AckedMegabytes,
    /// The speed of the work that competes with the producers, in MB per second.
    BackgroundMegabytes,
    /// Bytes written to a node's device for each byte of record values, averaged over the nodes.
    WriteAmplification,
    /// Write operations per second on a node's device, averaged over the nodes.
    DeviceWrites,
    /// Number of observed changes of a partition's ISR size. `LeaderChanges` counts those of its leader.
    IsrChanges,
    LeaderChanges,
    /// Increase of the metadata quorum's epoch.
    ControllerElections,
    /// The speed at which the records of a produce benchmark were read back, in MB per second.
    ReadBack,
    /// Broker CPU time per message, in microseconds.
    BrokerCpu,
    /// Broker CPU time per GB (10^9 bytes), in seconds.
    BrokerCpuPerGb,
    /// CPU usage of the broker, as a percentage of one core.
    BrokerLoad,
    /// Allocated disk space in MB.
    Disk,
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
            Self::AckedMegabytes => "acknowledged MB/s",
            Self::BackgroundMegabytes => "background MB/s",
            Self::WriteAmplification => "device bytes/record byte",
            Self::DeviceWrites => "device writes/s",
            Self::IsrChanges => "ISR changes",
            Self::LeaderChanges => "leader changes",
            Self::ControllerElections => "controller elections",
            Self::BrokerCpu => "broker CPU us/msg",
            Self::ReadBack => "read back MB/s",
            Self::BrokerCpuPerGb => "broker CPU s/GB",
            Self::BrokerLoad => "broker CPU %",
            Self::Disk => "disk MB",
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
            Self::Ready => "ready ms",
            Self::FirstAck => "first ack ms",
            Self::Failover => "failover ms",
        }
    }
}

/// The samples of one measurement.
pub type Samples = Vec<(Metric, f64)>;

/// The median, minimum and maximum of a set of samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
    pub samples: usize,
}

/// The samples of one metric of one benchmark and subject.
pub struct Series {
    pub row: String,
    pub subject: Subject,
    pub metric: Metric,
    pub values: Vec<f64>,
}

/// The samples and failures of a benchmark run.
#[derive(Default)]
pub struct Results {
    /// The series in the order of their first samples.
    pub series: Vec<Series>,
    pub failures: Vec<String>,
}

impl Results {
    pub fn add(&mut self, row: &str, subject: Subject, metric: Metric, value: f64) {
        match self.position(row, subject, metric) {
            Some(index) => self.series[index].values.push(value),
            None => self.series.push(Series { row: row.to_owned(), subject, metric, values: vec![value] }),
        }
    }

    pub fn median(&self, row: &str, subject: Subject, metric: Metric) -> Option<f64> {
        Some(summary(&self.series[self.position(row, subject, metric)?].values)?.median)
    }

    fn position(&self, row: &str, subject: Subject, metric: Metric) -> Option<usize> {
        self.series.iter().position(|series| series.row == row && series.subject == subject && series.metric == metric)
    }
}

pub fn summary(samples: &[f64]) -> Option<Summary> {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let min = *sorted.first()?;
    let max = *sorted.last()?;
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
}
