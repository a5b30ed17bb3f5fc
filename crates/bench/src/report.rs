//! Formats benchmark results as Markdown tables.

use std::fmt::Write;

use crate::goals::Goal;
use crate::machine::Machine;
use crate::results::{Metric, Results, Series, summary};

/// Appends a line to a `String`, ignoring the `fmt::Result` because writing to a `String` cannot fail.
macro_rules! line {
    ($out:expr, $($text:tt)*) => {{ let _ = writeln!($out, $($text)*); }};
}

/// Returns a list that describes the run.
pub fn header(machine: &Machine, versions: &[String]) -> String {
    let mut out = String::new();
    line!(out, "- {}, commit {}; command: `{}`", machine.date, machine.commit, machine.command);
    line!(out, "- {}; load average before the run: {}", machine.hardware, machine.load);
    for version in versions {
        line!(out, "- {version}");
    }
    line!(out, "- Values are the median (min..max) of the rounds. docs/results.md describes the method.");
    out
}

/// Renders the result tables, the goals and the failures of one data file.
pub fn markdown(title: &str, results: &Results, goals: &[Goal]) -> String {
    let mut out = format!("\n## {title}\n");
    write_tables(&mut out, results);
    write_goal_table(&mut out, results, goals);
    for failure in &results.failures {
        line!(out, "\n**Failed:** {}", failure.replace('\n', " "));
    }
    out
}

/// Writes one line for each benchmark and subject. Lines that have the same metrics share a table.
fn write_tables(out: &mut String, results: &Results) {
    let mut tables: Vec<(Vec<Metric>, String)> = Vec::new();
    for (index, first) in results.series.iter().enumerate() {
        let is_on_line = |series: &&Series| series.row == first.row && series.subject == first.subject;
        if results.series[..index].iter().any(|series| is_on_line(&series)) {
            continue;
        }
        let (metrics, cells): (Vec<_>, Vec<_>) =
            results.series.iter().filter(is_on_line).map(|series| (series.metric, cell(&series.values))).unzip();
        let text = format!("| {} | {} | {} |\n", first.row, first.subject, cells.join(" | "));
        match tables.iter_mut().find(|(columns, _)| *columns == metrics) {
            Some((_, lines)) => *lines += &text,
            None => tables.push((metrics, text)),
        }
    }
    for (metrics, lines) in tables {
        let headings: Vec<&str> = metrics.iter().map(|metric| metric.heading()).collect();
        line!(out, "\n| row | subject | {} |", headings.join(" | "));
        line!(out, "| --- | --- |{}", " --- |".repeat(metrics.len()));
        out.push_str(&lines);
    }
}

/// Formats the median and the range of `values`.
pub fn cell(values: &[f64]) -> String {
    match summary(values) {
        None => "none".to_owned(),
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

/// Rounds `value` to an integer, and formats it with thousands separators.
pub fn format_thousands(value: f64) -> String {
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

fn write_goal_table(out: &mut String, results: &Results, goals: &[Goal]) {
    let evaluated: Vec<_> = goals.iter().filter_map(|goal| Some((goal, goal.evaluate(results)?))).collect();
    if evaluated.is_empty() {
        return;
    }
    let missed = evaluated.iter().filter(|(_, result)| !result.passed).count();
    line!(out, "\nRelative goals compare medians. {missed} of {} goals were missed.\n", evaluated.len());
    line!(out, "| goal | subject | bound | result |\n| --- | --- | --- | --- |");
    for (goal, result) in evaluated {
        let value = format_number(result.value);
        let outcome = if result.passed { "pass" } else { "**miss**" };
        line!(
            out,
            "| {}: {} | {} | {} | {value} {outcome} |",
            goal.row,
            goal.metric.heading(),
            goal.subject,
            goal.bound()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::goals;
    use crate::plan::{START_EMPTY, Section};
    use crate::subject::Subject;

    #[test]
    fn formats_numbers_with_three_digits_or_separators() {
        let cases = [(0.1234, "0.123"), (1.236, "1.24"), (12.34, "12.3"), (123.4, "123"), (1_234_567.8, "1,234,568")];
        for (value, text) in cases {
            assert_eq!(format_number(value), text);
        }
        assert_eq!(format_number(-1234.0), "-1,234");
    }

    #[test]
    fn lines_with_the_same_metrics_share_a_table() {
        let mut results = Results::default();
        for value in [1.0, 3.0, 2.0] {
            results.add("a", Subject::Kafka, Metric::Rss, value);
        }
        results.add("b", Subject::Kafka, Metric::P50, 4.0);
        results.add("c", Subject::Kafka, Metric::Rss, 5.0);
        let mut out = String::new();
        write_tables(&mut out, &results);
        let expected = "\n| row | subject | RSS MB |\n| --- | --- | --- |\n| a | kafka | 2.00 (1.00..3.00) |\n\
                        | c | kafka | 5.00 |\n\n| row | subject | p50 ms |\n| --- | --- | --- |\n\
                        | b | kafka | 4.00 |\n";
        assert_eq!(out, expected);
    }

    #[test]
    fn goal_table_counts_and_highlights_misses() {
        let mut results = Results::default();
        results.add(START_EMPTY, Subject::ChronikSync, Metric::FirstAck, 250.0);
        results.add(START_EMPTY, Subject::ChronikAsync, Metric::FirstAck, 50.0);
        let mut out = String::new();
        write_goal_table(&mut out, &results, &goals(Section::Start));
        assert!(out.contains("1 of 2 goals were missed"), "{out}");
        assert!(out.contains("| chronik-sync | ≤ 100 | 250 **miss** |"), "{out}");
        assert!(out.contains("| chronik-async | ≤ 100 | 50.0 pass |"), "{out}");
    }
}
