//! Stores the raw data of a run as JSON Lines, from which `cargo xtask docs` generates the results page.
//!
//! Every object has a `type`. One `run` object comes first, followed by `measurement`, `goal` and `failure` objects.

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

use crate::goals::goals;
use crate::machine::Machine;
use crate::report::Part;
use crate::results::{Results, Summary};
use crate::subject::Subject;

/// The contents of the JSON file that holds the results of one benchmark run.
pub struct DataFile(Vec<Value>);

impl DataFile {
    /// Creates the contents of a benchmark results file, starting with a JSON object that describes the run. `versions`
    /// has one entry for each broker and client.
    pub fn new(machine: &Machine, rounds: u32, versions: &[String]) -> Self {
        let Machine { date, commit, hardware, load, command } = machine;
        DataFile(vec![json!({
            "type": "run", "date": date, "commit": commit, "command": command.trim_end(), "machine": hardware,
            "load": load, "rounds": rounds, "versions": versions,
        })])
    }

    /// Adds one measurement. The name of the metric includes its unit.
    pub fn add_measurement(&mut self, row: &str, subject: Subject, metric: &str, summary: Summary) {
        self.0.push(json!({
            "type": "measurement", "row": row, "subject": subject.to_string(), "metric": metric,
            "median": summary.median, "min": summary.min, "max": summary.max,
        }));
    }

    /// Adds the reason why a measurement has no result.
    pub fn add_failure(&mut self, message: &str) {
        self.0.push(json!({ "type": "failure", "message": message }));
    }

    /// Adds all measurements and failures in `results`, and every goal that can be evaluated from them.
    pub fn add_results(&mut self, results: &Results) {
        for ((row, subject, metric), summary) in results.summaries() {
            self.add_measurement(row, subject, metric.heading(), summary);
        }
        for goal in goals() {
            for subject in Subject::CHRONIK {
                let Some(result) = goal.evaluate(results, subject) else { continue };
                self.0.push(json!({
                    "type": "goal", "row": goal.row, "subject": subject.to_string(), "metric": goal.metric.heading(),
                    "bound": goal.bound(), "value": result.value, "met": result.passed,
                }));
            }
        }
        results.failures().iter().for_each(|failure| self.add_failure(failure));
    }

    /// Writes the results to a JSON Lines file in `dir`, replacing any existing file. The file is named after the
    /// benchmark group `part`, such as `cluster.jsonl`.
    pub fn write(&self, dir: &Path, part: Part) -> io::Result<()> {
        let name = match part {
            Part::SingleNode => "single-node.jsonl",
            Part::Cluster => "cluster.jsonl",
            Part::Transactions => "transactions.jsonl",
            Part::FirstRecord => "first-record.jsonl",
        };
        fs::create_dir_all(dir)?;
        fs::write(dir.join(name), self.0.iter().map(|object| format!("{object}\n")).collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::START_EMPTY;
    use crate::results::Metric;

    #[test]
    fn data_format_is_pinned() {
        let mut results = Results::default();
        results.add(START_EMPTY, Subject::ChronikSync, Metric::FirstAck, 250.0);
        let mut data = DataFile(Vec::new());
        data.add_results(&results);
        let key = r#""row":"start with an empty data directory","subject":"chronik-sync","metric":"first ack ms""#;
        let expected = [
            format!(r#"{{"type":"measurement",{key},"median":250.0,"min":250.0,"max":250.0}}"#),
            format!(r#"{{"type":"goal",{key},"bound":"≤ 100","value":250.0,"met":false}}"#),
        ];
        assert_eq!(data.0.iter().map(Value::to_string).collect::<Vec<_>>(), expected);
    }
}
