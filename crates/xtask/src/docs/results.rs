//! Generates the tables and charts of `docs/results.md` from the runs that `cargo xtask bench --out docs/data` stored.

mod sections;

use plotters::style::RGBColor;
use serde::Deserialize;

use self::sections::{Lines, SECTIONS, Section, View};
use super::chart::{Group, Series, bar_chart};
use super::{Page, page_with_blocks};
use crate::run::{Failed, read, root};

/// The subjects that the page shows, by their names in the data files. The colors are from the Okabe-Ito palette, which
/// color-blind readers can distinguish.
const SUBJECTS: [(&str, Series); 3] = [
    ("chronik-sync", ("Chronik (fsync)", RGBColor(0, 114, 178))),
    ("chronik-async", ("Chronik (flush.mode=async)", RGBColor(86, 180, 233))),
    ("kafka", ("Apache Kafka (no fsync)", RGBColor(230, 159, 0))),
];
const NOT_MEASURED: &str = "not measured";

/// One JSON line of a benchmark results file. The `data` module of `chronik-bench` defines the format.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Entry {
    Run { commit: String, command: String },
    Measurement(Measurement),
    Goal { met: Option<bool> },
    Failure {},
}

#[derive(Deserialize)]
struct Measurement {
    row: String,
    subject: String,
    metric: String,
    median: Option<f64>,
}

/// The results of one benchmark run, parsed from its data file.
#[derive(Default)]
struct Run {
    command: String,
    commit: String,
    measurements: Vec<Measurement>,
    /// Whether each goal was met. A goal that was not measured counts as missed.
    goals: Vec<bool>,
    /// The number of measurements that have no result or completed only some of the benchmark's rounds.
    failures: usize,
}

impl Run {
    /// Returns `None` if the data file does not exist.
    fn load(name: &str) -> Result<Option<Run>, Failed> {
        let path = root().join(format!("docs/data/{name}.jsonl"));
        let parse = || Run::parse(&read(&path)?).map_err(|e| Failed(format!("{}: {e}", path.display())));
        path.exists().then(parse).transpose()
    }

    fn parse(text: &str) -> Result<Run, serde_json::Error> {
        let mut run = Run::default();
        for entry in serde_json::Deserializer::from_str(text).into_iter() {
            match entry? {
                Entry::Run { commit, command } => {
                    run.commit = commit;
                    run.command = command;
                }
                Entry::Measurement(measurement) => run.measurements.push(measurement),
                Entry::Goal { met } => run.goals.push(met == Some(true)),
                Entry::Failure {} => run.failures += 1,
            }
        }
        Ok(run)
    }

    fn median(&self, row: &str, metric: &str, subject: &str) -> Option<f64> {
        self.measurements
            .iter()
            .find(|found| found.row == row && found.metric == metric && found.subject == subject)?
            .median
    }

    fn total(&self, metric: &str, subject: &str) -> Option<f64> {
        let matching = self.measurements.iter().filter(|found| found.metric == metric && found.subject == subject);
        matching.filter_map(|found| found.median).reduce(|sum, median| sum + median)
    }

    /// Returns the subjects that have a result in any of `lines`, and one group of their results for each line.
    fn groups(&self, lines: &Lines) -> (Vec<Series>, Vec<Group>) {
        let result = |row: &str, metric: &str, subject: &str| match lines {
            Lines::Totals(_) => self.total(metric, subject).map(|total| (total, total.to_string())),
            _ => self.median(row, metric, subject).map(|median| (median, three_significant_digits(median))),
        };
        let lines: Vec<(&str, &str, &str)> = match *lines {
            Lines::Named(lines) => lines.to_vec(),
            Lines::Totals(lines) => lines.iter().map(|&(label, metric)| (label, "", metric)).collect(),
            Lines::Matching(prefix, metric) => {
                let mut lines = Vec::new();
                for found in self.measurements.iter().filter(|found| found.metric == metric) {
                    let line = (found.row.as_str(), found.row.as_str(), metric);
                    if found.row.starts_with(prefix) && !lines.contains(&line) {
                        lines.push(line);
                    }
                }
                lines
            }
        };
        let has_result = |subject| lines.iter().any(|(_, row, metric)| result(row, metric, subject).is_some());
        let (subjects, series): (Vec<_>, Vec<_>) = SUBJECTS.into_iter().filter(|(name, _)| has_result(*name)).unzip();
        let group = |(label, row, metric): &(&str, &str, &str)| {
            let bar = |subject: &&str| result(row, metric, subject).unwrap_or_else(|| (0.0, NOT_MEASURED.to_owned()));
            Group { label: (*label).to_owned(), bars: subjects.iter().map(bar).collect() }
        };
        (series, lines.iter().map(group).collect())
    }

    /// Returns the Markdown for `section`, and adds its charts to `pages`. Omits the views that have no results.
    fn markdown(&self, section: &Section, pages: &mut Vec<Page>) -> Result<String, Failed> {
        let mut text = String::new();
        for view in section.views {
            let (View::Chart(_, _, lines) | View::Table(lines)) = view;
            let (series, groups) = self.groups(lines);
            if series.is_empty() {
                continue;
            }
            match view {
                View::Chart(file, title, _) => {
                    pages.push((root().join(format!("docs/charts/{file}.svg")), bar_chart(title, &series, &groups)?));
                    text += &format!("![{title}](charts/{file}.svg)\n");
                }
                View::Table(_) => text += &table(&series, groups),
            }
            text += "\n";
        }
        Ok(text + &self.notes(section.name))
    }

    /// Returns the Markdown list that follows a run's table.
    fn notes(&self, name: &str) -> String {
        let Run { command, commit, goals, failures, .. } = self;
        let mut text = format!("- Command: `{command}`\n- [Raw data](data/{name}.jsonl) of commit `{commit}`\n");
        let missed = goals.iter().filter(|met| !**met).count();
        if missed > 0 {
            text += &format!("- Missed goals: {missed} of {}\n", goals.len());
        }
        if *failures > 0 {
            text += &format!("- Failed measurements: {failures}\n");
        }
        text
    }
}

/// Returns the results page and its charts.
pub(super) fn pages() -> Result<Vec<Page>, Failed> {
    let mut pages = Vec::new();
    let mut blocks = Vec::new();
    for section in &SECTIONS {
        let text = Run::load(section.name)?.map(|run| run.markdown(section, &mut pages)).transpose()?;
        blocks
            .push((section.name.to_owned(), text.unwrap_or_else(|| "This section has not been measured yet.".into())));
    }
    pages.push(page_with_blocks("docs/results.md", &blocks)?);
    Ok(pages)
}

fn table(series: &[Series], groups: Vec<Group>) -> String {
    let names: Vec<_> = series.iter().map(|(name, _)| *name).collect();
    let mut text = format!("| | {} |\n|---|{}\n", names.join(" | "), "--:|".repeat(names.len()));
    for Group { label, bars } in groups {
        let captions: Vec<_> = bars.into_iter().map(|(_, caption)| caption).collect();
        text += &format!("| {label} | {} |\n", captions.join(" | "));
    }
    text
}

/// Formats a value with three significant digits and thousands separators.
fn three_significant_digits(value: f64) -> String {
    if value < 0.0 {
        return format!("-{}", three_significant_digits(-value));
    }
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
        for (value, text) in
            cases.into_iter().chain([(-0.5, "-0.500"), (218_441.0, "218,000"), (3_061_540.0, "3,060,000")])
        {
            assert_eq!(three_significant_digits(value), text);
        }
    }

    #[test]
    fn missed_goals_failures_and_missing_measurements_are_reported() {
        let text = r#"{"type":"goal","row":"a","metric":"m","bound":"≤ 1","value":2,"met":false}
            {"type":"goal","row":"b","metric":"m","bound":"≤ 1","value":null,"met":null}
            {"type":"goal","met":true} {"type":"failure","message":"lost"}
            {"type":"measurement","row":"b","subject":"chronik-sync","metric":"m","median":1}
            {"type":"measurement","row":"a","subject":"chronik-sync","metric":"m","median":2}
            {"type":"measurement","row":"a","subject":"kafka","metric":"m","median":3}"#;
        const VIEWS: &[View] = &[
            View::Chart("shown", "Shown", Lines::Matching("a", "m")),
            View::Chart("empty", "Empty", Lines::Matching("c", "m")),
            View::Table(Lines::Matching("", "m")),
            View::Table(Lines::Totals(&[("sum", "m"), ("absent", "n")])),
        ];
        let mut pages = Vec::new();
        let text = Run::parse(text).expect("valid").markdown(&Section { name: "run", views: VIEWS }, &mut pages);
        let text = text.expect("the chart can be drawn");
        assert_eq!(pages.len(), 1);
        for expected in [
            "![Shown](charts/shown.svg)\n\n| | Chronik (fsync) | Apache Kafka (no fsync) |\n",
            "| b | 1.00 | not measured |\n| a | 2.00 | 3.00 |\n",
            "| sum | 3 | 3 |\n| absent | not measured | not measured |\n",
            "- Missed goals: 2 of 3\n- Failed measurements: 1\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
