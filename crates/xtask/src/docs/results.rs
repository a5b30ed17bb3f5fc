//! Generates the tables and charts of `docs/results.md` from the runs that `cargo xtask bench --out docs/data` and
//! `cargo xtask console-cost --record` stored.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::chart::{Group, bar_chart};
use super::{Page, page_with_blocks};
use crate::run::{Failed, read, root};

/// The brokers that the page compares, by their names in the data files.
const SUBJECTS: [&str; 3] = ["chronik-sync", "chronik-async", "kafka"];
const SUBJECT_LABELS: [&str; 3] = ["Chronik (fsync)", "Chronik (flush.mode=async)", "Apache Kafka (no fsync)"];

/// One line of a table or chart: its label on the page, then the benchmark name and metric to look up in the results
/// file.
type Line = (&'static str, &'static str, &'static str);

/// The part of the benchmark results page that presents one file of measurements.
struct Section {
    /// The name of this group of benchmarks. It is the base name of the group's measurement file and chart file, and it
    /// names the generated block in the results page.
    name: &'static str,
    chart_title: &'static str,
    chart: &'static [Line],
    table: &'static [Line],
}

#[rustfmt::skip]
const SECTIONS: [Section; 4] = [
    Section {
        name: "single-node",
        chart_title: "One node: records per second (higher is better)",
        chart: &[
            ("Produce 100 B, acks=all", "100 B, 1 p, acks=all", "per s"),
            ("Produce 100 B, acks=all, idempotent", "100 B, 1 p, acks=all, idempotent", "per s"),
            ("Produce 1 KiB, acks=all", "1 KiB, 1 p, acks=all", "per s"),
            ("Produce 1 KiB, acks=all, idempotent, lz4", "1 KiB, 1 p, acks=all, idempotent, lz4", "per s"),
            ("Consume 100 B", "consume 100 B, 1 p", "per s"),
            ("Consume 1 KiB", "consume 1 KiB, 1 p", "per s"),
        ],
        table: &[
            ("Broker CPU time per 100 B record produced (µs)", "100 B, 1 p, acks=all", "broker CPU us/msg"),
            ("Broker CPU time per 1 KiB record produced (µs)", "1 KiB, 1 p, acks=all", "broker CPU us/msg"),
            ("Produce latency at 1,000 records/s, p50 (ms)", "1,000 msg/s, 100 B, acks=all", "p50 ms"),
            ("Produce latency at 1,000 records/s, p99 (ms)", "1,000 msg/s, 100 B, acks=all", "p99 ms"),
            ("Records/s with 1 record in flight", "1 in flight, 1 KiB, acks=all", "per s"),
            ("Records/s with 64 records in flight", "64 in flight, 1 KiB, acks=all", "per s"),
            ("Offset commits/s, 1 in flight", "commits, 1 group, librdkafka", "per s"),
            ("Offset commits/s, 64 in flight", "commits, 1 group, raw requests, 64 in flight", "per s"),
            ("Topics created per second, 1 per request", "create topics, 1 per request", "per s"),
            ("Launch to first acknowledged record (ms)", "start with an empty data directory", "first ack ms"),
            ("Resident memory after startup (MB)", "start with an empty data directory", "RSS MB"),
            ("Resident memory after the produce benchmarks (MB)", "idle after the produce benchmarks", "RSS MB"),
        ],
    },
    Section {
        name: "cluster",
        chart_title: "Three nodes, three replicas: records per second (higher is better)",
        chart: &[
            ("Produce 100 B, acks=all", "3 replicas: 100 B, 6 p, acks=all", "per s"),
            ("Produce 100 B, acks=all, idempotent", "3 replicas: 100 B, 6 p, acks=all, idempotent", "per s"),
            ("Produce 1 KiB, acks=all", "3 replicas: 1 KiB, 6 p, acks=all", "per s"),
            ("Consume 100 B", "3 replicas: consume 100 B, 6 p", "per s"),
            ("Consume 1 KiB", "3 replicas: consume 1 KiB, 6 p", "per s"),
        ],
        table: &[
            ("Broker CPU time per 100 B record produced (µs)", "3 replicas: 100 B, 6 p, acks=all", "broker CPU us/msg"),
            ("Broker CPU time per 1 KiB record produced (µs)", "3 replicas: 1 KiB, 6 p, acks=all", "broker CPU us/msg"),
            ("Produce latency at 1,000 records/s, p50 (ms)", "3 replicas: 1,000 msg/s, 100 B, acks=all", "p50 ms"),
            ("Produce latency at 1,000 records/s, p99 (ms)", "3 replicas: 1,000 msg/s, 100 B, acks=all", "p99 ms"),
            ("Offset commits/s, 24 groups", "3 nodes: commits, 24 groups, librdkafka", "per s"),
            ("Create a topic, p99 (ms)", "3 nodes: create a topic through the controller", "p99 ms"),
            ("Metadata request for 10,000 topics, p99 (ms)", "3 nodes: metadata of all topics", "p99 ms"),
            ("Controller killed, until a topic can be created (ms)",
                "3 nodes: kill -9 of the controller, until a topic is created", "failover ms"),
            ("Controller killed, until partitions accept writes (ms)",
                "3 nodes: kill -9 of the controller, until partitions accept writes", "failover ms"),
            ("Resident memory per idle node (MB)", "3 nodes: per node, idle", "RSS MB"),
            ("Resident memory per node after the run (MB)",
                "3 nodes: per node, after all benchmarks, many topics", "RSS MB"),
        ],
    },
    Section {
        name: "transactions",
        chart_title: "Transactions per second (higher is better)",
        chart: &[
            ("One node, 1 producer", "transactions, 1 producer", "per s"),
            ("One node, 100 producers", "transactions, 100 producers", "per s"),
            ("One node, 1,000 producers", "transactions, 1,000 producers", "per s"),
            ("Three nodes, 1 producer", "3 nodes: transactions, 1 producer", "per s"),
            ("Three nodes, 100 producers", "3 nodes: transactions, 100 producers", "per s"),
            ("Three nodes, 1,000 producers", "3 nodes: transactions, 1,000 producers", "per s"),
        ],
        table: &[
            ("Commit p99, one node, 1 producer (ms)", "transactions, 1 producer", "p99 ms"),
            ("Commit p99, one node, 100 producers (ms)", "transactions, 100 producers", "p99 ms"),
            ("Commit p99, one node, 1,000 producers (ms)", "transactions, 1,000 producers", "p99 ms"),
            ("Commit p99, three nodes, 1 producer (ms)", "3 nodes: transactions, 1 producer", "p99 ms"),
            ("Commit p99, three nodes, 100 producers (ms)", "3 nodes: transactions, 100 producers", "p99 ms"),
            ("Commit p99, three nodes, 1,000 producers (ms)", "3 nodes: transactions, 1,000 producers", "p99 ms"),
            ("Controller killed without load, until partitions accept writes (ms)",
                "kill -9 without load, until partitions accept writes", "failover ms"),
            ("The same with 1,000 producers (ms)",
                "kill -9 with 1,000 producers, until partitions accept writes", "failover ms"),
            ("The same, until every producer has committed again (ms)",
                "kill -9 with 1,000 producers, until every producer has committed", "failover ms"),
        ],
    },
    Section {
        name: "first-record",
        chart_title: "Broker launch to first record consumed, in ms (lower is better)",
        chart: &[
            ("Java", "java", "ms"),
            ("confluent-kafka (Python)", "confluent", "ms"),
            ("franz-go", "franz-go", "ms"),
            ("KafkaJS", "kafkajs", "ms"),
        ],
        table: &[],
    },
];

/// One JSON line of a benchmark results file. The `data` module of `chronik-bench` defines the format, except
/// for `Figure`, which `tests/system/measurements/figures.py` writes.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Entry {
    Run { date: String, commit: String, command: String, machine: String, rounds: u32 },
    Measurement { row: String, subject: String, metric: String, median: Option<f64> },
    Figure { label: String, result: String, goal: String },
    Goal { met: bool },
    Failure { message: String },
}

/// The results of one benchmark run, parsed from its data file.
#[derive(Default)]
struct Run {
    /// A Markdown list that states the command, commit, date and machine.
    provenance: String,
    /// The median of each measurement, keyed by benchmark name, metric and broker under test.
    medians: BTreeMap<[String; 3], f64>,
    /// The Markdown table rows of a run that measures only Chronik.
    figures: String,
    goals: u32,
    missed_goals: u32,
    /// Error messages for the measurements that have no result or completed only some of the benchmark's rounds.
    failures: Vec<String>,
}

impl Run {
    fn load(name: &str) -> Result<Run, Failed> {
        let path = root().join(format!("docs/data/{name}.jsonl"));
        Run::parse(&read(&path)?).map_err(|e| Failed(format!("{}: {e}", path.display())))
    }

    fn parse(text: &str) -> Result<Run, serde_json::Error> {
        let mut run = Run::default();
        for entry in serde_json::Deserializer::from_str(text).into_iter() {
            match entry? {
                Entry::Run { date, commit, command, machine, rounds } => {
                    let rounds = if rounds == 1 { "One round".into() } else { format!("Medians of {rounds} rounds") };
                    run.provenance = format!(
                        "- Command: `{command}`\n- {rounds}, commit `{commit}`, {date}\n- Machine: {machine}\n"
                    );
                }
                Entry::Measurement { row, subject, metric, median } => {
                    run.medians.extend(median.map(|median| ([row, metric, subject], median)));
                }
                Entry::Figure { label, result, goal } => run.figures += &format!("| {label} | {result} | {goal} |\n"),
                Entry::Goal { met } => {
                    run.goals += 1;
                    run.missed_goals += u32::from(!met);
                }
                Entry::Failure { message } => run.failures.push(message.replace('\n', " ")),
            }
        }
        Ok(run)
    }

    /// Returns one measurement's median, as a number and as text, for each of the compared brokers in [`SUBJECTS`].
    fn group(&self, (label, row, metric): Line) -> Result<Group<'static>, Failed> {
        let bar = |subject: &&str| {
            let median = self.medians.get(&[row, metric, subject].map(str::to_owned));
            let median = median.ok_or_else(|| Failed(format!("no measurement of {row:?} ({metric}) for {subject}")))?;
            Ok((*median, three_significant_digits(*median)))
        };
        Ok(Group { label, bars: SUBJECTS.iter().map(bar).collect::<Result<_, _>>()? })
    }

    fn markdown(&self, section: &Section) -> Result<String, Failed> {
        let Section { name, chart_title, table, .. } = section;
        let mut text = format!("![{chart_title}](charts/{name}.svg)\n\n");
        if !table.is_empty() {
            text += &format!("| | {} |\n|---|--:|--:|--:|\n", SUBJECT_LABELS.join(" | "));
            for line in *table {
                let Group { label, bars } = self.group(*line)?;
                let captions: Vec<_> = bars.into_iter().map(|(_, caption)| caption).collect();
                text += &format!("| {label} | {} |\n", captions.join(" | "));
            }
            text += "\n";
        }
        Ok(text + &self.notes(name))
    }

    /// Returns the Markdown list that follows a run's table.
    fn notes(&self, name: &str) -> String {
        let mut text = format!("{}- Raw data: [{name}.jsonl](data/{name}.jsonl)\n", self.provenance);
        if self.goals > 0 {
            text += &format!("- Goals missed: {} of {}\n", self.missed_goals, self.goals);
        }
        text.extend(self.failures.iter().map(|failure| format!("- Failed measurement: {failure}\n")));
        text
    }
}

/// Returns the results page and its charts.
pub(super) fn pages() -> Result<Vec<Page>, Failed> {
    let (mut pages, mut blocks) = (Vec::new(), Vec::new());
    for section in &SECTIONS {
        let run = Run::load(section.name)?;
        let groups = section.chart.iter().map(|line| run.group(*line)).collect::<Result<Vec<_>, _>>()?;
        let chart = bar_chart(section.chart_title, SUBJECT_LABELS, &groups)?;
        pages.push((root().join(format!("docs/charts/{}.svg", section.name)), chart));
        blocks.push((section.name.to_owned(), run.markdown(section)?));
    }
    let console = Run::load("console")?;
    let table = format!("| | Result | Goal |\n|---|---|---|\n{}\n{}", console.figures, console.notes("console"));
    blocks.push(("console".to_owned(), table));
    pages.push(page_with_blocks("docs/results.md", &blocks)?);
    Ok(pages)
}

/// Formats a non-negative value with three significant digits and thousands separators.
fn three_significant_digits(value: f64) -> String {
    let exponent = if value > 0.0 { value.log10().floor() as i32 - 2 } else { 0 };
    if exponent < 0 {
        return format!("{value:.*}", exponent.unsigned_abs() as usize);
    }
    let unit = 10f64.powi(exponent);
    let mut text = format!("{:.0}", (value / unit).round() * unit);
    for position in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_rounded_to_three_significant_digits() {
        let cases = [(0.0, "0"), (0.095, "0.0950"), (12.34, "12.3"), (123.4, "123"), (999.9, "1,000")];
        for (value, text) in cases.into_iter().chain([(218_441.0, "218,000"), (3_061_540.0, "3,060,000")]) {
            assert_eq!(three_significant_digits(value), text);
        }
    }

    #[test]
    fn missed_goals_and_failures_are_reported_and_a_missing_measurement_is_an_error() {
        let text = r#"{"type":"goal","met":false} {"type":"goal","met":true} {"type":"failure","message":"lost"}
            {"type":"measurement","row":"r","subject":"chronik-sync","metric":"m","median":1}"#;
        let run = Run::parse(text).expect("valid");
        let text = run.markdown(&Section { name: "run", chart_title: "", chart: &[], table: &[] }).expect("no table");
        assert!(text.ends_with("- Goals missed: 1 of 2\n- Failed measurement: lost\n"), "{text}");
        let error = run.group(("label", "r", "m")).err().expect("two subjects are missing");
        assert_eq!(error.0, "no measurement of \"r\" (m) for chronik-async");
    }
}
