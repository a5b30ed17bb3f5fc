//! Runs the benchmark clients (`rdkafka_performance` and a small C program called the probe) and parses their output.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::process::{ToolError, last_line, run_tool};
use crate::tools::Tools;

/// Maximum duration of a produce benchmark. The slowest broker needs only seconds.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(120);

/// A launcher for the benchmark clients. They share one output file, so only one can run at a time.
pub struct Client {
    probe: PathBuf,
    performance: PathBuf,
    output_file: PathBuf,
}

/// The result of one run of the probe (the C benchmark client): its output fields, whether the measurement completed,
/// and its CPU time in microseconds.
#[derive(Debug)]
pub struct ProbeOutput {
    pub fields: Fields,
    pub complete: bool,
    pub cpu_us: f64,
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

/// The parameters of one produce benchmark.
#[derive(Clone, Copy, Debug)]
pub struct ProduceParams<'a> {
    pub topic: &'a str,
    /// Message size in bytes.
    pub size: u32,
    pub messages: u64,
    pub partitions: u32,
    /// The producer's `acks` setting: 0, 1 or -1 (all).
    pub acks: i8,
    pub idempotent: bool,
    pub lz4: bool,
}

/// The producer's statistics for one produce benchmark.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProduceStats {
    /// Number of messages that the broker acknowledged.
    pub delivered: u64,
    /// Number of messages whose delivery failed.
    pub failed: u64,
    /// Time from the first send to the last acknowledgment, in microseconds.
    pub elapsed_us: f64,
    /// Client CPU time in microseconds, with a resolution of 10 ms.
    pub cpu_us: f64,
}

impl Client {
    pub fn new(tools: &Tools) -> Self {
        let output_file = tools.root().join("client.log");
        Self { probe: tools.probe(), performance: tools.rdkafka_performance(), output_file }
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
                Ok(ProbeOutput { fields, complete: run.success, cpu_us: run.cpu_us })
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

    /// Runs one produce benchmark with `rdkafka_performance`.
    ///
    /// # Errors
    /// Fails if the client cannot be started, times out, or prints no summary. Delivery failures are not errors; they
    /// are counted in the result.
    pub fn produce(&self, bootstrap: &str, params: &ProduceParams<'_>) -> Result<ProduceStats, ToolError> {
        self.run_producer(self.produce_command(params).args(["-b", bootstrap]))
    }

    /// Runs one produce benchmark against librdkafka's in-process mock broker, to measure the client's maximum
    /// throughput.
    ///
    /// # Errors
    /// Returns the same errors as [`Client::produce`].
    pub fn produce_to_mock(&self, params: &ProduceParams<'_>) -> Result<ProduceStats, ToolError> {
        self.run_producer(self.produce_command(params).args(["-b", "unused", "-X", "test.mock.num.brokers=1"]))
    }

    fn run_producer(&self, command: &mut Command) -> Result<ProduceStats, ToolError> {
        let run = run_tool(command, PRODUCE_TIMEOUT, &self.output_file)?;
        let summary = run.output.lines().rev().find_map(parse_summary);
        let missing = || ToolError::Failed { program: run.program.clone(), output: last_line(&run.output) };
        summary.map(|stats| ProduceStats { cpu_us: run.cpu_us, ..stats }).ok_or_else(missing)
    }

    fn produce_command(&self, params: &ProduceParams<'_>) -> Command {
        let mut command = Command::new(&self.performance);
        command.args(["-P", "-q", "-t", params.topic, "-s", &params.size.to_string()]);
        command.args(["-c", &params.messages.to_string(), "-a", &params.acks.to_string()]);
        command.args(["-X", "linger.ms=5", "-X", "queue.buffering.max.messages=2000000"]);
        command.args(["-X", "queue.buffering.max.kbytes=1000000"]);
        if params.partitions == 1 {
            command.args(["-p", "0"]);
        }
        if params.idempotent {
            command.args(["-X", "enable.idempotence=true"]);
        }
        if params.lz4 {
            command.args(["-z", "lz4"]);
        }
        command
    }
}

/// Parses the summary line of `rdkafka_performance`: `% N messages produced (B bytes), D delivered (offset O, F failed)
/// in Tms: R msgs/s and M MB/s, ...`.
fn parse_summary(line: &str) -> Option<ProduceStats> {
    let after = |text: &str| {
        let rest = &line[line.find(text)? + text.len()..];
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        rest[..digits].parse::<u64>().ok()
    };
    let before = |text: &str| line[..line.find(text)?].rsplit(' ').next()?.parse::<u64>().ok();
    let delivered = before(" delivered (")?;
    let failed = before(" failed)")?;
    let rate = before(" msgs/s")?;
    // The duration is derived from the rate, which the client computes with microsecond precision. The printed
    // milliseconds are too coarse for a short run.
    let elapsed_us = if rate > 0 { delivered as f64 * 1e6 / rate as f64 } else { after(" in ")? as f64 * 1e3 };
    Some(ProduceStats { delivered, failed, elapsed_us, cpu_us: 0.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_produce_summary() {
        let line = "% 200 messages produced (20000 bytes), 190 delivered (offset 189, 10 failed) in 100ms: 1900 msgs/s \
                    and 0.19 MB/s, 7 produce failures, 0 in queue, no compression";
        let stats = parse_summary(line).expect("the summary line is valid");
        assert_eq!(stats, ProduceStats { delivered: 190, failed: 10, elapsed_us: 100_000.0, cpu_us: 0.0 });
    }

    #[test]
    fn summary_without_deliveries_uses_printed_duration() {
        let line =
            "% 5 messages produced (500 bytes), 0 delivered (offset 0, 5 failed) in 3000ms: 0 msgs/s and 0.00 MB/s";
        let stats = parse_summary(line).expect("the summary line is valid");
        assert_eq!((stats.delivered, stats.failed, stats.elapsed_us), (0, 5, 3_000_000.0));
        assert_eq!(parse_summary("% Sending 5 messages of size 100 bytes"), None);
    }

    #[test]
    fn missing_or_non_numeric_field_is_an_error() {
        let fields = Fields::parse("probe x", "x sent=3 error=_TIMED_OUT".to_owned());
        assert_eq!(fields.number("sent").expect("the field is numeric"), 3.0);
        let error = fields.number("error").expect_err("the field is not numeric");
        assert_eq!(error.to_string(), "probe x printed no numeric `error` field: x sent=3 error=_TIMED_OUT");
        assert!(fields.number("acked").is_err());
    }
}
