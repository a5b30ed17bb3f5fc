//! Runs the integration tests in `tests/clients/` with unmodified Kafka clients, starting a new broker for each client.
//! Afterwards it fetches the raw batches to verify that they were stored with the requested compression codec.
//!
//! Debian packages are installed system-wide and everything else under the build directory. The only other files that
//! are touched are the package managers' caches.

mod install;
pub mod process;
mod wire;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::run::{root, target_dir};
use install::{CLIENTS, Client, Installer};
use process::{Broker, run_logged};

/// Timeout for one client's test program. The slowest takes about a minute on a busy two-core machine.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(1200);
/// Minimum number of records in the large batch of text that each client must produce (about 400 KB).
const LARGE_BATCH_RECORDS: i32 = 2_000;

/// Options for `cargo xtask clients`.
pub struct ClientsOptions {
    /// Path to the broker binary.
    pub broker: PathBuf,
    /// `HOST:PORT` of a running broker. If set, all clients use it and no broker is started.
    pub bootstrap: Option<String>,
    /// Number of nodes in the cluster started for each client. `None` starts a standalone broker.
    pub nodes: Option<String>,
    /// The only client to test. `None` tests all clients.
    pub only: Option<String>,
    /// Directory for client and broker logs.
    pub logs: PathBuf,
}

impl ClientsOptions {
    /// Returns options that test every client against its own instance of the `broker` binary.
    pub fn new(broker: impl Into<PathBuf>) -> Self {
        let logs = target_dir().join("clients").join("logs");
        Self { broker: broker.into(), bootstrap: None, nodes: None, only: None, logs }
    }

    /// Parses `[BROKER] [--bootstrap HOST:PORT] [--nodes N] [--only CLIENT] [--logs DIR]`. A positional argument
    /// overrides `broker`.
    pub fn parse(broker: impl Into<PathBuf>, args: &[String]) -> Result<Self, ClientsError> {
        let mut options = Self::new(broker);
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().cloned().ok_or_else(|| ClientsError::Usage(arg.clone()));
            match arg.as_str() {
                "--bootstrap" => options.bootstrap = Some(value()?),
                "--nodes" => options.nodes = Some(value()?),
                "--only" => options.only = Some(value()?),
                "--logs" => options.logs = value()?.into(),
                _ if arg.starts_with('-') => return Err(ClientsError::Usage(arg.clone())),
                _ => options.broker = arg.into(),
            }
        }
        Ok(options)
    }
}

/// The reason that the client tests did not pass.
#[derive(Debug)]
pub enum ClientsError {
    /// An argument is unknown or has no value.
    Usage(String),
    /// `--only` names an unknown client.
    Unknown(String),
    /// The test harness could not access a file or directory.
    Io(PathBuf, io::Error),
    /// The named client could not be installed.
    Installation(&'static str, String),
    /// The number of checks that failed. The printed summary lists them.
    Failed(u32),
}

impl std::fmt::Display for ClientsError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Usage(arg) => {
                write!(
                    f,
                    "invalid argument {arg}; usage: [BROKER] [--bootstrap HOST:PORT] [--nodes N] [--only CLIENT] \
                     [--logs DIR]"
                )
            }
            Self::Unknown(name) => {
                let names: Vec<_> = CLIENTS.iter().map(|client| client.name).collect();
                write!(f, "unknown client {name}: expected one of {}", names.join(", "))
            }
            Self::Io(path, error) => write!(f, "{}: {error}", path.display()),
            Self::Installation(name, reason) => write!(f, "{name} could not be installed: {reason}"),
            Self::Failed(count) => write!(f, "{count} client checks failed"),
        }
    }
}

impl std::error::Error for ClientsError {}

/// The check counts of one client's test run.
#[derive(Debug, Default, PartialEq, Eq)]
struct TestSummary {
    passed: u32,
    failed: u32,
    /// One message per failed check.
    failures: Vec<String>,
}

impl TestSummary {
    fn add_failure(&mut self, line: impl Into<String>) {
        self.failed += 1;
        self.failures.push(line.into());
    }
}

/// Installs and tests the selected clients one at a time, and prints a summary table.
///
/// # Errors
/// Fails if a check fails or if the options or directories are invalid. An installation failure or a broker that does
/// not start counts as a failed check for that client.
pub fn run(options: &ClientsOptions) -> Result<(), ClientsError> {
    let is_selected = |client: &&Client| match options.only.as_deref() {
        Some(name) => name == client.name,
        // A client that scrapes metrics expects a single broker, so cluster runs skip it.
        None => options.nodes.is_none() || !client.scrapes_metrics,
    };
    let selected: Vec<_> = CLIENTS.iter().filter(is_selected).collect();
    if selected.is_empty() {
        return Err(ClientsError::Unknown(options.only.clone().unwrap_or_default()));
    }
    let install = installer(&options.logs)?;
    let mut results = Vec::new();
    for client in selected {
        println!("{}: installing", client.name);
        let summary = match (client.install)(&install) {
            Ok(program) => {
                println!("{}: running", client.name);
                run_one(options, client, program)
            }
            Err(error) => {
                let mut summary = TestSummary::default();
                summary.add_failure(format!("installation failed: {error}"));
                summary
            }
        };
        results.push((client.name, summary));
    }
    report(&results)
}

/// Installs the producer and consumer clients whose names pass `include`, and returns their commands as `NAME=PROGRAM
/// ARGUMENT...`.
///
/// # Errors
/// Fails if a client cannot be installed.
pub fn commands(include: impl Fn(&str) -> bool) -> Result<Vec<String>, ClientsError> {
    let install = installer(&target_dir().join("clients").join("logs"))?;
    let selected = CLIENTS.iter().filter(|client| client.writes_codecs && include(client.name));
    let command = |client: &Client| match (client.install)(&install) {
        Ok(program) => Ok(format!("{}={}", client.name, program.command_line())),
        Err(e) => Err(ClientsError::Installation(client.name, e.to_string())),
    };
    selected.map(command).collect()
}

fn installer(logs: &Path) -> Result<Installer, ClientsError> {
    fs::create_dir_all(logs).map_err(|e| ClientsError::Io(logs.to_owned(), e))?;
    Ok(Installer::new(root().join("tests").join("clients"), target_dir().join("clients"), logs))
}

/// Returns the path of a Python interpreter that has the pinned Kafka clients, installing them if necessary.
///
/// # Errors
/// Fails if the installation fails.
pub fn python() -> Result<PathBuf, ClientsError> {
    let bin = installer(&target_dir().join("clients").join("logs"))?
        .python()
        .map_err(|e| ClientsError::Installation("the Python clients", e.to_string()))?;
    Ok(bin.join("python"))
}

/// Installs Java and the jars listed in `tests/apps/pom.xml`. Returns the directory whose `libs` subdirectory contains
/// the jars.
///
/// # Errors
/// Fails if the installation fails.
pub fn apps() -> Result<PathBuf, ClientsError> {
    let target = target_dir().join("apps");
    let logs = target.join("logs");
    fs::create_dir_all(&logs).map_err(|e| ClientsError::Io(logs.clone(), e))?;
    let install = Installer::new(root().join("tests"), target_dir(), &logs);
    install::jars(&install, "apps").map_err(|e| ClientsError::Installation("the applications", e.to_string()))?;
    Ok(target)
}

/// Installs Java and Apache Kafka's command-line tools. Returns the directory that contains their jars.
///
/// # Errors
/// Fails if the installation fails.
pub fn tools() -> Result<PathBuf, ClientsError> {
    let install = installer(&target_dir().join("clients").join("logs"))?;
    install::jars(&install, "kafka-tools").map_err(|e| ClientsError::Installation("kafka-tools", e.to_string()))
}

/// Installs the `ip` command if it is missing. The fault tests need it to set up virtual networks.
///
/// # Errors
/// Fails if the installation fails.
pub fn iproute() -> Result<(), ClientsError> {
    let install = installer(&target_dir().join("clients").join("logs"))?;
    install.iproute().map_err(|e| ClientsError::Installation("iproute2", e.to_string()))
}

fn report(results: &[(&str, TestSummary)]) -> Result<(), ClientsError> {
    println!("\n{:<14} {:>6} {:>6}", "client", "passed", "failed");
    for (name, summary) in results {
        println!("{name:<14} {:>6} {:>6}", summary.passed, summary.failed);
        for failure in &summary.failures {
            println!("    {failure}");
        }
    }
    let passed: u32 = results.iter().map(|(_, summary)| summary.passed).sum();
    let failed: u32 = results.iter().map(|(_, summary)| summary.failed).sum();
    println!("\n{passed} passed, {failed} failed");
    if failed == 0 { Ok(()) } else { Err(ClientsError::Failed(failed)) }
}

/// Tests one client against the `--bootstrap` broker or, by default, against a newly started broker.
fn run_one(options: &ClientsOptions, client: &Client, program: process::Program) -> TestSummary {
    if let Some(bootstrap) = &options.bootstrap {
        if client.scrapes_metrics {
            let mut summary = TestSummary::default();
            summary.add_failure("this client cannot run with --bootstrap because it needs the broker's HTTP address");
            return summary;
        }
        return run_against(options, client, program, bootstrap);
    }
    let log = options.logs.join(format!("{}-broker.log", client.name));
    let started = match &options.nodes {
        Some(nodes) => Broker::start_cluster(&options.broker, &log, nodes, &[]),
        None => Broker::start(&options.broker, &log),
    };
    let broker = match started {
        Ok(broker) => broker,
        Err(error) => {
            let mut summary = TestSummary::default();
            summary.add_failure(format!("broker: {error}"));
            return summary;
        }
    };
    let program = if client.scrapes_metrics { program.args(["--http", broker.http()]) } else { program };
    let mut summary = run_against(options, client, program, broker.bootstrap());
    if let Err(error) = broker.stop() {
        summary.add_failure(format!("broker: {error}"));
    }
    summary
}

/// Runs one client's test program and verifies the stored codecs. `bootstrap` is a comma-separated list of all brokers.
fn run_against(options: &ClientsOptions, client: &Client, program: process::Program, bootstrap: &str) -> TestSummary {
    let name = client.name;
    // Each client bootstraps from a single broker, chosen round-robin so that the clients cover all brokers.
    let position = CLIENTS.iter().take_while(|other| other.name != name).count();
    let first = bootstrap.split(',').cycle().nth(position).unwrap_or(bootstrap);
    let log = options.logs.join(format!("{name}.log"));
    let prefix = format!("{name}-{}", std::process::id());
    let program = program.args(["--bootstrap", first, "--prefix", prefix.as_str()]);
    let result = run_logged(&program, &log, PROGRAM_TIMEOUT);
    let mut summary = read_summary(&log);
    if let Err(error) = result
        && summary.failed == 0
    {
        summary.add_failure(format!("{error}; see {}", log.display()));
    }
    for codec in wire::CODECS.into_iter().filter(|_| client.writes_codecs) {
        for (topic, records) in [(codec.name.to_owned(), 1), (format!("text-{}", codec.name), LARGE_BATCH_RECORDS)] {
            match wire::verify_codec(bootstrap, &format!("{prefix}-{topic}"), codec, records) {
                Ok(()) => summary.passed += 1,
                Err(error) => {
                    summary.add_failure(format!("topic {topic} was not stored with codec {}: {error}", codec.name))
                }
            }
        }
    }
    summary
}

/// Parses a test program's log: the counts from its last `N passed, N failed` line, and its `FAIL` lines.
fn read_summary(log: &Path) -> TestSummary {
    let text = fs::read(log).unwrap_or_default();
    parse_summary(&String::from_utf8_lossy(&text))
}

fn parse_summary(text: &str) -> TestSummary {
    let failures: Vec<_> = text
        .lines()
        .filter_map(|line| line.strip_prefix("FAIL "))
        .map(|line| line.chars().take(200).collect())
        .collect();
    let Some((passed, failed)) = text.lines().rev().find_map(parse_counts) else {
        let mut summary = TestSummary { failures, ..TestSummary::default() };
        summary.add_failure("the test program printed no summary line");
        return summary;
    };
    TestSummary { passed, failed, failures }
}

fn parse_counts(line: &str) -> Option<(u32, u32)> {
    let (passed, failed) = line.trim().split_once(" passed, ")?;
    Some((passed.parse().ok()?, failed.strip_suffix(" failed")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_has_counts_and_failure_lines() {
        let summary = parse_summary("ok   a\nFAIL b: no\n1 passed, 1 failed\nnoise\n");
        assert_eq!(summary, TestSummary { passed: 1, failed: 1, failures: vec!["b: no".into()] });
    }

    #[test]
    fn missing_summary_line_counts_as_failure() {
        assert_eq!(parse_summary("ok   a\n").failed, 1);
        assert_eq!(parse_summary("x passed, 0 failed\n").failed, 1);
    }

    #[test]
    fn parses_options_and_rejects_invalid_ones() {
        let args = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let options = ClientsOptions::parse("x", &args("--only kcat bin/chronik")).unwrap();
        assert_eq!((options.only.as_deref(), options.broker), (Some("kcat"), PathBuf::from("bin/chronik")));
        assert!(ClientsOptions::parse("x", &args("--onyl kcat")).is_err());
        assert!(ClientsOptions::parse("x", &args("--only")).is_err());
    }

    #[test]
    fn unknown_client_is_reported_by_name() {
        let options = ClientsOptions { only: Some("unknown".into()), ..ClientsOptions::new("x") };
        assert!(matches!(run(&options), Err(ClientsError::Unknown(name)) if name == "unknown"));
    }
}
