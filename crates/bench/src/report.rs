//! Formats benchmark results as Markdown tables.

use std::fmt::Write;

use crate::bench::Bench;
use crate::goals::goals;
use crate::machine::Machine;
use crate::plan::{
    CEILING_1K, CEILING_100B, CEILING_IDEMPOTENT, CLUSTER_COMMITS, CLUSTER_CONSUME, CLUSTER_CREATE,
    CLUSTER_CREATE_FORWARDED, CLUSTER_FAILOVER, CLUSTER_IDLE, CLUSTER_LATENCY, CLUSTER_METADATA, CLUSTER_METADATA_ONE,
    CLUSTER_PRODUCE, CLUSTER_TRANSACTIONS, CLUSTER_USED, CLUSTER_WRITE_FAILOVER, COMMITS, CONSUME, CREATE_BATCH,
    CREATE_SINGLE, FETCHES, IDLE, IDLE_FAILOVER, LATENCY_ALL, LATENCY_ONE, LOADED_FAILOVER, MANY_CREATE,
    MANY_CREATE_FEW, MANY_METADATA, METADATA, PARTITIONS_PER_TRANSACTION, PING_PONG, PRODUCE, Plan, START_CLEAN,
    START_EMPTY, START_KILLED, START_TOPICS, SYNC_RATE, Section, TRANSACTION_FAILOVER, TRANSACTION_TOPIC_PARTITIONS,
    TRANSACTIONS, WINDOWS,
};
use crate::results::{Metric, Results, Row};
use crate::subject::Subject;
use crate::wire::transactions::VALUE_BYTES;

/// Renders the full report: header, result tables, goals and failures.
pub fn markdown(bench: &Bench, machine: &Machine, part: Part) -> String {
    let mut out = String::new();
    write_header(&mut out, bench, machine, part);
    write_tables(&mut out, &bench.results);
    write_goal_table(&mut out, &bench.results);
    write_failures(&mut out, &bench.results);
    out
}

/// A group of benchmarks that is reported together and stored in one data file.
#[derive(Clone, Copy, PartialEq)]
pub enum Part {
    SingleNode,
    Cluster,
    Transactions,
    FirstRecord,
}

impl Part {
    pub fn of(section: Section) -> Self {
        match section {
            Section::Cluster => Self::Cluster,
            Section::Transactions => Self::Transactions,
            _ => Self::SingleNode,
        }
    }
}

/// Appends a line to a `String`, ignoring the `fmt::Result` because writing to a `String` cannot fail.
macro_rules! line {
    ($out:expr) => { $out.push('\n') };
    ($out:expr, $($text:tt)*) => {{ let _ = writeln!($out, $($text)*); }};
}

/// Returns the heading and description of the table that shows the time from broker start until a client reads its
/// first record.
pub fn first_record_header(machine: &Machine, rounds: u32) -> String {
    let Machine { date, commit, hardware, .. } = machine;
    format!(
        "## First record, {date}\n\n- Commit {commit}; command: `cargo xtask bench first-record`; {hardware}\n- \
         Milliseconds from starting the broker with an empty data directory until a client has produced a record to \
         a new topic and consumed it through a new consumer group. Clients use their default settings, and their \
         startup time is excluded. Values are the median (min..max) of {rounds} runs.\n"
    )
}

fn write_header(out: &mut String, bench: &Bench, machine: &Machine, part: Part) {
    let Plan { rounds, warm_ups, messages_100b, messages_1k, .. } = bench.plan;
    let title = match part {
        Part::Cluster => "Three-node clusters",
        Part::Transactions => "Transactions",
        _ => "Benchmarks",
    };
    line!(out, "## {title}, {}", machine.date);
    line!(out);
    line!(out, "- Commit {}; command: `{}`", machine.commit, machine.command);
    line!(out, "- {}; load average before the run: {}", machine.hardware, machine.load);
    for version in bench.tools.versions(&bench.brokers) {
        line!(out, "- {version}");
    }
    if part == Part::Transactions {
        return write_transaction_method(out, &bench.plan);
    }
    line!(
        out,
        "- Values are the median (min..max) of {rounds} round{} after {warm_ups} warm-up round(s). Each produce \
         benchmark sends {messages_100b} messages of 100 B or {messages_1k} messages of 1 KiB, with `linger.ms=5` \
         and otherwise librdkafka's defaults. The client and the broker run on one machine and share its cores.",
        if rounds == 1 { "" } else { "s" }
    );
    line!(
        out,
        "- Every produce and closed-loop benchmark is verified by consuming the topic from the beginning. A result \
         is reported only if the record and byte counts match what was acknowledged and the offsets have no gaps. \
         chronik-sync and kafka-flush (`flush.messages=1`) acknowledge after fsync, chronik-async and kafka after \
         writing to the page cache, and tansu after storing in memory."
    );
    line!(
        out,
        "- With any broker, librdkafka waits a fixed 500 ms before an idempotent producer sends its first message. \
         The idempotent results include this delay, as does the mock broker baseline. Consumers look up the \
         partition leaders before they start, because the same delay would otherwise dominate the time to the first \
         message."
    );
    if part == Part::Cluster {
        line!(
            out,
            "- The metadata benchmarks used {} topics. The failover benchmarks used {} partitions and each killed \
             the controller {} time(s) per round.",
            bench.plan.many_topics,
            bench.plan.failover_partitions,
            bench.plan.failovers
        );
        return;
    }
    line!(
        out,
        "- The `start` and `topics` sections used {} topics, `many` used {}, and `partitions` used {} topics with {} \
         partitions each.",
        bench.plan.topics,
        bench.plan.many_topics,
        bench.plan.partition_topics,
        bench.plan.partitions_per_topic
    );
}

fn write_transaction_method(out: &mut String, plan: &Plan) {
    let Plan { rounds, transaction_duration, jvm_warm_up, .. } = plan;
    line!(
        out,
        "- Values are the median (min..max) of {rounds} consecutive round(s) of {transaction_duration:?}. Apache Kafka \
         first ran transactions for {jvm_warm_up:?} per node. The client and the brokers share the cores of one \
         machine. chronik-sync acknowledges after fsync, and kafka after writing to the page cache."
    );
    line!(
        out,
        "- A transaction writes one record of {VALUE_BYTES} B to each of {PARTITIONS_PER_TRANSACTION} of a topic's \
         {TRANSACTION_TOPIC_PARTITIONS} partitions, with raw requests in transaction version 2 and the Java client's \
         backoff. p50 and p99 run from the first Produce request to the EndTxn response. CPU time is per transaction. \
         A result is reported only if a `read_committed` consumer counts exactly the committed records."
    );
}

fn write_tables(out: &mut String, results: &Results) {
    use Metric::{
        BrokerCpu, BrokerSeconds, ClientCpu, E2eP50, E2eP99, EndTxnP50, EndTxnP99, Failover, FirstAck, FirstMessage,
        IdleCpu, Megabytes, P50, P99, Rate, Ready, Rss, RssPerTopic, VisibleP50, VisibleP99,
    };
    let produce = PRODUCE.map(|row| row.name);
    let windows = WINDOWS.map(|row| row.name);
    write_table(out, results, "Produce", &produce, &[Rate, Megabytes, BrokerCpu, ClientCpu, Rss]);
    write_table(out, results, "Consume", &CONSUME, &[Rate, Megabytes, BrokerCpu, ClientCpu, FirstMessage]);
    write_table(out, results, "Latency", &[LATENCY_ONE, LATENCY_ALL], &[P50, P99, E2eP50, E2eP99, BrokerSeconds]);
    write_table(out, results, "Closed loop", &windows, &[Rate, P50, P99, BrokerCpu]);
    write_table(out, results, "Offset commits", &COMMITS.map(|row| row.name), &[Rate, P50, P99, BrokerCpu]);
    let fetches: Vec<Row> = FETCHES.iter().flat_map(|row| [row.idle, row.waiting]).collect();
    write_table(out, results, "Fetch sessions", &fetches, &[BrokerCpu]);
    write_table(out, results, "Idle", &[IDLE], &[Rss, IdleCpu]);
    let starts = [START_EMPTY, START_TOPICS, START_CLEAN, START_KILLED];
    write_table(out, results, "Start", &starts, &[Ready, FirstAck, Rss]);
    let topics = [CREATE_SINGLE, CREATE_BATCH, METADATA, MANY_CREATE_FEW, MANY_CREATE, MANY_METADATA];
    write_table(out, results, "Topics", &topics, &[Rate, P50, P99, RssPerTopic]);
    let metadata = [CLUSTER_CREATE, CLUSTER_CREATE_FORWARDED, CLUSTER_METADATA, CLUSTER_METADATA_ONE];
    write_table(out, results, "Metadata on three nodes", &metadata, &[P50, P99, VisibleP50, VisibleP99]);
    let commits = CLUSTER_COMMITS.map(|row| row.name);
    write_table(out, results, "Offset commits on three nodes", &commits, &[Rate, P50, P99, BrokerCpu]);
    let produce = CLUSTER_PRODUCE.map(|row| row.name);
    write_table(out, results, "Produce to three replicas", &produce, &[Rate, Megabytes, BrokerCpu, ClientCpu]);
    write_table(
        out,
        results,
        "Consume from three nodes",
        &CLUSTER_CONSUME,
        &[Rate, Megabytes, BrokerCpu, ClientCpu, FirstMessage],
    );
    let latency = [P50, P99, E2eP50, E2eP99, BrokerSeconds];
    write_table(out, results, "Latency with three replicas", &[CLUSTER_LATENCY], &latency);
    write_table(out, results, "Controller failover", &[CLUSTER_FAILOVER, CLUSTER_WRITE_FAILOVER], &[Failover]);
    write_table(out, results, "Memory usage on three nodes", &[CLUSTER_IDLE, CLUSTER_USED], &[Rss]);
    let transactions: Vec<Row> = TRANSACTIONS.iter().chain(&CLUSTER_TRANSACTIONS).map(|row| row.name).collect();
    write_table(out, results, "Commits", &transactions, &[Rate, P50, P99, EndTxnP50, EndTxnP99, BrokerCpu]);
    let (idle, loaded) = (IDLE_FAILOVER, LOADED_FAILOVER);
    let failovers = [idle.create, loaded.create, idle.write, loaded.write, TRANSACTION_FAILOVER];
    write_table(out, results, "Controller failover with and without transactions", &failovers, &[Failover]);
    let limits = [SYNC_RATE, PING_PONG, CEILING_100B, CEILING_IDEMPOTENT, CEILING_1K];
    write_table(out, results, "Hardware and client baselines", &limits, &[Rate, Megabytes, ClientCpu, P50, P99]);
}

/// Writes a table of the rows that have results. Writes nothing if no row has any.
fn write_table(out: &mut String, results: &Results, title: &str, rows: &[Row], metrics: &[Metric]) {
    let mut lines = String::new();
    for row in rows {
        for subject in Subject::ALL {
            let cells: Vec<String> = metrics.iter().map(|metric| cell(results, row, subject, *metric)).collect();
            if cells.iter().any(|cell| !cell.is_empty()) {
                line!(lines, "| {row} | {subject} | {} |", cells.join(" | "));
            }
        }
    }
    if lines.is_empty() {
        return;
    }
    let headings: Vec<&str> = metrics.iter().map(|metric| metric.heading()).collect();
    line!(out, "\n### {title}\n");
    line!(out, "| row | subject | {} |", headings.join(" | "));
    line!(out, "| --- | --- |{}", " --- |".repeat(metrics.len()));
    out.push_str(&lines);
}

fn cell(results: &Results, row: Row, subject: Subject, metric: Metric) -> String {
    match results.summary(row, subject, metric) {
        None => String::new(),
        Some(stats) if stats.samples == 1 => format_number(stats.median),
        Some(stats) => {
            format!("{} ({}..{})", format_number(stats.median), format_number(stats.min), format_number(stats.max))
        }
    }
}

/// Formats `value` with about three significant digits. Values of 1,000 and above are rounded to an integer with
/// thousands separators.
fn format_number(value: f64) -> String {
    let magnitude = value.abs();
    if magnitude >= 1000.0 {
        return format_thousands(value);
    }
    let digits = if magnitude >= 100.0 {
        0
    } else if magnitude >= 10.0 {
        1
    } else if magnitude >= 1.0 {
        2
    } else {
        3
    };
    format!("{value:.digits$}")
}

fn format_thousands(value: f64) -> String {
    let digits = format!("{value:.0}");
    let (sign, digits) = digits.strip_prefix('-').map_or(("", digits.as_str()), |rest| ("-", rest));
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    format!("{sign}{grouped}")
}

fn write_goal_table(out: &mut String, results: &Results) {
    let mut lines = String::new();
    let (mut evaluated, mut missed) = (0, 0);
    for goal in goals() {
        let goal_results = Subject::CHRONIK.map(|subject| goal.evaluate(results, subject));
        if goal_results.iter().all(Option::is_none) {
            continue;
        }
        let cells = goal_results.map(|result| {
            let Some(result) = result else { return String::new() };
            evaluated += 1;
            missed += u32::from(!result.passed);
            format!("{} {}", format_number(result.value), if result.passed { "pass" } else { "**miss**" })
        });
        line!(lines, "| {} | {} | {} |", goal.label(), goal.bound(), cells.join(" | "));
    }
    if lines.is_empty() {
        return;
    }
    line!(out, "\n### Goals\n");
    line!(out, "Relative goals compare medians. {missed} of {evaluated} goals were missed.\n");
    line!(out, "| goal | bound | chronik-sync | chronik-async |\n| --- | --- | --- | --- |");
    out.push_str(&lines);
}

fn write_failures(out: &mut String, results: &Results) {
    line!(out, "\n### Failed measurements\n");
    if results.failures().is_empty() {
        line!(out, "None. Every acknowledged record was read back.");
    }
    for failure in results.failures() {
        line!(out, "- {}", failure.replace('\n', " "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers_with_three_digits_or_separators() {
        let cases = [(0.1234, "0.123"), (1.236, "1.24"), (12.34, "12.3"), (123.4, "123"), (1_234_567.8, "1,234,568")];
        for (value, text) in cases {
            assert_eq!(format_number(value), text);
        }
        assert_eq!(format_number(-1234.0), "-1,234");
    }

    #[test]
    fn table_omits_rows_and_subjects_without_results() {
        let mut results = Results::default();
        for value in [1.0, 3.0, 2.0] {
            results.add(IDLE, Subject::Tansu, Metric::Rss, value);
        }
        let mut out = String::new();
        write_table(&mut out, &results, "Idle", &[IDLE, START_EMPTY], &[Metric::Rss, Metric::IdleCpu]);
        let expected = format!(
            "\n### Idle\n\n| row | subject | RSS MB | broker CPU % |\n| --- | --- | --- | --- |\n\
             | {IDLE} | tansu | 2.00 (1.00..3.00) |  |\n"
        );
        assert_eq!(out, expected);
    }

    #[test]
    fn goal_table_counts_and_highlights_misses() {
        let mut results = Results::default();
        results.add(START_EMPTY, Subject::ChronikSync, Metric::FirstAck, 250.0);
        results.add(START_EMPTY, Subject::ChronikAsync, Metric::FirstAck, 50.0);
        let mut out = String::new();
        write_goal_table(&mut out, &results);
        assert!(out.contains("1 of 2 goals were missed"), "{out}");
        assert!(out.contains("| ≤ 100 | 250 **miss** | 50.0 pass |"), "{out}");
    }
}
