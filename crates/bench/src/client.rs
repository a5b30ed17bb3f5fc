//! Runs the probe, a small C client built on librdkafka, and parses its output.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::process::{ToolError, last_line, run_tool};
use crate::tools::Tools;

/// A launcher for the probe. All runs share one output file, so only one can run at a time.
pub struct Client {
    probe: PathBuf,
    output_file: PathBuf,
}

/// The result of one run of the probe: its output fields, and whether the measurement completed.
#[derive(Debug)]
pub struct ProbeOutput {
    pub fields: Fields,
    pub complete: bool,
}

/// The `key=value` pairs parsed from one line of output.
#[derive(Debug)]
pub struct Fields {
    program: String,
    line: String,
    values: BTreeMap<String, String>,
}

impl Fields {
    pub fn parse(program: &str, line: String) -> Self {
        let pairs = line.split_ascii_whitespace().filter_map(|word| word.split_once('='));
        let values = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Self { program: program.to_owned(), line, values }
    }

    /// Returns the numeric value of `key`.
    ///
    /// # Errors
    /// Returns [`ToolError::Missing`] if the key is absent or its value is not a number.
    pub fn number(&self, key: &str) -> Result<f64, ToolError> {
        let number = self.values.get(key).and_then(|value| value.parse().ok());
        number.ok_or_else(|| ToolError::Missing {
            program: self.program.clone(),
            field: key.to_owned(),
            output: self.line.clone(),
        })
    }

    /// Returns the unparsed line, for use in error messages.
    pub fn line(&self) -> &str {
        &self.line
    }
}

impl Client {
    pub fn new(tools: &Tools) -> Self {
        let output_file = tools.root().join("client.log");
        Self { probe: tools.probe(), output_file }
    }

    /// Runs the probe (the C benchmark client) with `arguments` and parses its result line.
    ///
    /// # Errors Fails if the probe cannot be started, exceeds `timeout`, or prints no result line. An incomplete
    /// measurement is not an error; check [`ProbeOutput::complete`].
    pub fn probe(&self, arguments: &[&str], timeout: Duration) -> Result<ProbeOutput, ToolError> {
        let run = run_tool(Command::new(&self.probe).args(arguments), timeout, &self.output_file)?;
        let name = format!("probe {}", arguments.first().unwrap_or(&""));
        let line = run.output.lines().rfind(|line| line.contains('='));
        match line {
            Some(line) => {
                let fields = Fields::parse(&name, line.to_owned());
                Ok(ProbeOutput { fields, complete: run.success })
            }
            None => Err(ToolError::Failed { program: name, output: last_line(&run.output) }),
        }
    }

    /// Returns the CPU time that process `pid` has used, in microseconds. The value comes from the kernel's per-process
    /// CPU clock, which is more precise than `/proc`.
    ///
    /// # Errors
    /// Fails if the process does not exist.
    pub fn cpu_us(&self, pid: u32) -> Result<f64, ToolError> {
        let output = self.probe(&["cpu", &pid.to_string()], Duration::from_secs(20))?;
        output.fields.number("used_us")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_non_numeric_field_is_an_error() {
        let fields = Fields::parse("probe x", "x sent=3 error=_TIMED_OUT".to_owned());
        assert_eq!(fields.number("sent").expect("the field is numeric"), 3.0);
        let error = fields.number("error").expect_err("the field is not numeric");
        assert_eq!(error.to_string(), "probe x printed no numeric `error` field: x sent=3 error=_TIMED_OUT");
        assert!(fields.number("acked").is_err());
    }
}
