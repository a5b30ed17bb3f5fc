//! Stores the raw data of a run as JSON Lines, from which `cargo xtask docs` generates the results page.
//!
//! Every object has a `type`. One `run` object comes first, followed by `measurement`, `goal` and `failure` objects.

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

use crate::goals::Goal;
use crate::machine::Machine;
use crate::results::{Results, summary};
use crate::subject::Subject;

/// The contents of the JSON file that holds the results of one benchmark run.
pub struct DataFile(Vec<Value>);

impl DataFile {
    /// Creates the contents of a benchmark results file, starting with a JSON object that describes the run. `versions`
    /// has one entry for each broker and client.
    pub fn new(machine: &Machine, rounds: u32, versions: &[String]) -> Self {
        let Machine { date, commit, hardware, load, command } = machine;
        DataFile(vec![json!({
            "type": "run", "date": date, "commit": commit, "command": command, "machine": hardware,
            "load": load, "rounds": rounds, "versions": versions,
        })])
    }

    /// Adds one measurement, unless `values` is empty. The name of the metric includes its unit.
    pub fn add_measurement(&mut self, row: &str, subject: Subject, metric: &str, values: &[f64]) {
        let Some(summary) = summary(values) else { return };
        self.0.push(json!({
            "type": "measurement", "row": row, "subject": subject.to_string(), "metric": metric,
            "median": summary.median, "min": summary.min, "max": summary.max, "values": values,
        }));
    }

    /// Adds the reason why a measurement has no result.
    pub fn add_failure(&mut self, message: &str) {
        self.0.push(json!({ "type": "failure", "message": message }));
    }

    /// Adds all measurements and failures in `results`, and the outcome of each goal. The outcome is `null` if a
    /// measurement that the goal needs is missing.
    pub fn add_results(&mut self, results: &Results, goals: &[Goal]) {
        for series in &results.series {
            self.add_measurement(&series.row, series.subject, series.metric.heading(), &series.values);
        }
        for goal in goals {
            let result = goal.evaluate(results);
            self.0.push(json!({
                "type": "goal", "row": goal.row, "subject": goal.subject.to_string(), "metric": goal.metric.heading(),
                "bound": goal.bound(), "value": result.map(|result| result.value),
                "met": result.map(|result| result.passed),
            }));
        }
        results.failures.iter().for_each(|failure| self.add_failure(failure));
    }

    /// Writes `NAME.jsonl` in `dir`. It replaces an existing file atomically, because a run can be interrupted.
    pub fn write(&self, dir: &Path, name: &str) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        let temporary = dir.join(format!("{name}.new"));
        fs::write(&temporary, self.0.iter().map(|object| format!("{object}\n")).collect::<String>())?;
        fs::rename(&temporary, temporary.with_extension("jsonl"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::goals;
    use crate::plan::{Section, WIDE_CONSUMER};
    use crate::results::Metric;

    #[test]
    fn data_format_is_pinned() {
        let mut results = Results::default();
        results.add(WIDE_CONSUMER, Subject::ChronikSync, Metric::BrokerLoad, 9.5);
        results.add(WIDE_CONSUMER, Subject::Kafka, Metric::BrokerLoad, 4.75);
        let mut data = DataFile(Vec::new());
        data.add_results(&results, &goals(Section::WideConsumer));
        let key = r#""row":"10,000 partitions, 200 records/s","subject":"chronik-sync","metric":"broker CPU %""#;
        let kafka = key.replace("chronik-sync", "kafka");
        let latency = key.replace("broker CPU %", "end to end p99 ms");
        let expected = [
            format!(r#"{{"type":"measurement",{key},"median":9.5,"min":9.5,"max":9.5,"values":[9.5]}}"#),
            format!(r#"{{"type":"measurement",{kafka},"median":4.75,"min":4.75,"max":4.75,"values":[4.75]}}"#),
            format!(r#"{{"type":"goal",{key},"bound":"≤ 1x kafka","value":2.0,"met":false}}"#),
            format!(r#"{{"type":"goal",{latency},"bound":"≤ 1x kafka","value":null,"met":null}}"#),
        ];
        assert_eq!(data.0.iter().map(Value::to_string).collect::<Vec<_>>(), expected);
    }
}
