//! Generates the tables and charts of `docs/results.md` from the runs that `cargo xtask bench --out docs/data` and
//! `cargo xtask console-cost --record` stored.

mod sections;

use plotters::style::RGBColor;
use serde::Deserialize;

use self::sections::{Lines, SECTIONS, Section, View};
use super::chart::{Group, Series, bar_chart};
use super::{Page, page_with_blocks};
use crate::run::{Failed, read, root};

/// The subjects that the page shows, by their names in the data files. The colors are from the Okabe-Ito palette, which
/// color-blind readers can distinguish.
const SUBJECTS: [(&str, Series); 5] = [
    ("chronik-sync", ("Chronik (fsync)", RGBColor(0, 114, 178))),
    ("chronik-async", ("Chronik (flush.mode=async)", RGBColor(86, 180, 233))),
    ("chronik-previous", ("Previous build (fsync)", RGBColor(204, 121, 167))),
    ("kafka", ("Apache Kafka (no fsync)", RGBColor(230, 159, 0))),
    ("machine", ("Without a broker", RGBColor(0, 158, 115))),
];
const NOT_MEASURED: &str = "not measured";

/// One JSON line of a benchmark results file. The `data` module of `chronik-bench` defines the format, except
/// for `Figure`, which `tests/system/measurements/figures.py` writes.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Entry {
    Run {
        date: String,
        commit: String,
        command: String,
        machine: String,
        rounds: u32,
        #[serde(default)]
        versions: Vec<String>,
    },
    Measurement(Measurement),
    Figure {
        label: String,
        result: String,
        goal: String,
    },
    Goal(Goal),
    Failure {
        message: String,
    },
}

#[derive(Deserialize)]
struct Measurement {
    row: String,
    subject: String,
    metric: String,
    median: Option<f64>,
}

/// A goal and its outcome, which is `None` if a measurement is missing. The goal of a `Figure` has only an outcome.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Goal {
    row: String,
    metric: String,
    bound: String,
    value: Option<f64>,
    met: Option<bool>,
}

/// The results of one benchmark run, parsed from its data file.
#[derive(Default)]
struct Run {
    /// A Markdown list that states the command, commit, date and machine.
    provenance: String,
    /// The version of the earlier Chronik build, if the run had one.
    previous_build: Option<String>,
    measurements: Vec<Measurement>,
    /// The Markdown table rows of a run that measures only Chronik.
    figures: String,
    goals: Vec<Goal>,
    /// Error messages for the measurements that have no result or completed only some of the benchmark's rounds.
    failures: Vec<String>,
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
                Entry::Run { date, commit, command, machine, rounds, versions } => {
                    let previous = versions.iter().find_map(|version| version.strip_prefix("chronik-previous: "));
                    run.previous_build = previous.map(str::to_owned);
                    let rounds = if rounds == 1 { "One round".into() } else { format!("Medians of {rounds} rounds") };
                    run.provenance = format!(
                        "- Command: `{command}`\n- {rounds}, commit `{commit}`, {date}\n- Machine: {machine}\n"
                    );
                }
                Entry::Measurement(measurement) => run.measurements.push(measurement),
                Entry::Figure { label, result, goal } => run.figures += &format!("| {label} | {result} | {goal} |\n"),
                Entry::Goal(goal) => run.goals.push(goal),
                Entry::Failure { message } => run.failures.push(message.replace('\n', " ")),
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

    /// Returns the subjects that have a result in any of `lines`, and one group of their results for each line.
    fn groups(&self, lines: &Lines) -> (Vec<Series>, Vec<Group>) {
        let lines: Vec<(&str, &str, &str)> = match *lines {
            Lines::Named(lines) => lines.to_vec(),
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
        let has_result = |subject| lines.iter().any(|(_, row, metric)| self.median(row, metric, subject).is_some());
        let (subjects, series): (Vec<_>, Vec<_>) = SUBJECTS.into_iter().filter(|(name, _)| has_result(*name)).unzip();
        let group = |(label, row, metric): &(&str, &str, &str)| {
            let bar = |subject: &&str| match self.median(row, metric, subject) {
                Some(median) => (median, three_significant_digits(median)),
                None => (0.0, NOT_MEASURED.to_owned()),
            };
            Group { label: (*label).to_owned(), bars: subjects.iter().map(bar).collect() }
        };
        (series, lines.iter().map(group).collect())
    }

    /// Returns the Markdown for `section`, and adds its charts to `pages`. Omits the views that have no results.
    fn markdown(&self, section: &Section, pages: &mut Vec<Page>) -> Result<String, Failed> {
        let mut text = String::new();
        for view in section.views {
            let (series, groups) = match view {
                View::Chart(_, _, lines) | View::Table(lines) => self.groups(lines),
                View::Goals => Default::default(),
            };
            match view {
                View::Goals => text += &self.goal_table(),
                _ if series.is_empty() => continue,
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

    fn goal_table(&self) -> String {
        let mut text = "| Benchmark | Metric | Goal | Measured | Outcome |\n|---|---|---|--:|---|\n".to_owned();
        for Goal { row, metric, bound, value, met } in &self.goals {
            let value = value.map(three_significant_digits).unwrap_or_default();
            let outcome = met.map_or(NOT_MEASURED, |met| if met { "met" } else { "**missed**" });
            text += &format!("| {row} | {metric} | {bound} | {value} | {outcome} |\n");
        }
        text
    }

    /// Returns the Markdown list that follows a run's table.
    fn notes(&self, name: &str) -> String {
        let mut text = self.provenance.clone();
        let has_previous = self.measurements.iter().any(|found| found.subject == "chronik-previous");
        text.extend(
            self.previous_build.iter().filter(|_| has_previous).map(|build| format!("- Previous build: {build}\n")),
        );
        text += &format!("- Raw data: [{name}.jsonl](data/{name}.jsonl)\n");
        if !self.goals.is_empty() {
            let missed = self.goals.iter().filter(|goal| goal.met != Some(true)).count();
            text += &format!("- Goals missed or not measured: {missed} of {}\n", self.goals.len());
        }
        text.extend(self.failures.iter().map(|failure| format!("- Failed measurement: {failure}\n")));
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
    let console = Run::load("console")?.ok_or_else(|| Failed("docs/data/console.jsonl is missing".into()))?;
    let table = format!("| | Result | Goal |\n|---|---|---|\n{}\n{}", console.figures, console.notes("console"));
    blocks.push(("console".to_owned(), table));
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
            View::Goals,
        ];
        let mut pages = Vec::new();
        let text = Run::parse(text).expect("valid").markdown(&Section { name: "run", views: VIEWS }, &mut pages);
        let text = text.expect("the chart can be drawn");
        assert_eq!(pages.len(), 1);
        for expected in [
            "![Shown](charts/shown.svg)\n\n| | Chronik (fsync) | Apache Kafka (no fsync) |\n",
            "| b | 1.00 | not measured |\n| a | 2.00 | 3.00 |\n",
            "| a | m | ≤ 1 | 2.00 | **missed** |\n| b | m | ≤ 1 |  | not measured |\n",
            "- Goals missed or not measured: 2 of 3\n- Failed measurement: lost\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
