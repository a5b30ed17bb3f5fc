//! Measures, for each client library, the time from broker start until the client reads its first record through a
//! consumer group.
//!
//! The client program starts first and loads its libraries, so its own startup is not measured. As soon as the broker
//! accepts connections, the client produces one record to an auto-created topic and consumes it with a new group, using
//! its default settings.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::str::FromStr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::broker::{BrokerProcess, LaunchError, NodeSetup};
use crate::data::DataFile;
use crate::process::{ChildGuard, wait_until};
use crate::results::summary;
use crate::subject::Broker;
use crate::tools::Tools;

/// Maximum time for a client program to initialize, or for a broker to accept a connection.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const RECORD_TIMEOUT: Duration = Duration::from_secs(90);

/// A named client command, parsed from `NAME=PROGRAM ARGUMENT...`. Arguments are separated by whitespace.
#[derive(Clone, Debug)]
pub struct ClientProgram {
    name: String,
    argv: Vec<String>,
}

impl FromStr for ClientProgram {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, command) = text.split_once('=').ok_or("expected NAME=PROGRAM ARGUMENT...")?;
        let argv: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
        if argv.is_empty() {
            return Err(format!("no program is specified for client {name}"));
        }
        Ok(ClientProgram { name: name.to_owned(), argv })
    }
}

/// The reason that measuring the time from broker start to a client's first consumed record failed.
#[derive(Debug, thiserror::Error)]
enum FirstRecordError {
    #[error(transparent)]
    Launch(#[from] LaunchError),
    #[error("I/O error while running the client program: {0}")]
    Client(#[from] std::io::Error),
    #[error("the client was not ready within {READY_TIMEOUT:?}")]
    ClientNotReady,
    #[error("the broker did not accept a connection within {READY_TIMEOUT:?}")]
    NotListening,
    #[error("the client did not receive a record within {RECORD_TIMEOUT:?}")]
    NoRecord,
    #[error("the client exited before it received a record")]
    ClientExited,
}

/// Times from broker launch until the first accepted connection and the first consumed record, in milliseconds.
struct Timings {
    listening: f64,
    record: f64,
}

/// Measures each client against each broker `rounds` times. Adds the results to `data` and also returns
/// them as a Markdown table.
pub fn run(tools: &Tools, brokers: &[Broker], clients: &[ClientProgram], rounds: u32, data: &mut DataFile) -> String {
    let mut listening = vec![Vec::new(); brokers.len()];
    let mut records = vec![vec![Vec::new(); brokers.len()]; clients.len()];
    let mut failures = Vec::new();
    for round in 0..rounds {
        for (c, client) in clients.iter().enumerate() {
            eprintln!("bench: round {round}, {}", client.name);
            for (b, broker) in brokers.iter().enumerate() {
                match measure(tools, *broker, client) {
                    Ok(timings) => {
                        listening[b].push(timings.listening);
                        records[c][b].push(timings.record);
                    }
                    Err(error) => failures.push(format!("{broker}, {}: {error}", client.name)),
                }
            }
        }
    }
    failures.iter().for_each(|failure| data.add_failure(failure));
    let mut row = |name: &str, cells: &[Vec<f64>]| {
        for (broker, stats) in brokers.iter().zip(cells).filter_map(|(broker, values)| Some((broker, summary(values)?)))
        {
            data.add_measurement(name, (*broker).into(), "ms", stats);
        }
        let cells: Vec<String> = cells.iter().map(|values| cell(values)).collect();
        format!("| {name} | {} |\n", cells.join(" | "))
    };
    let names: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let mut text = format!("| ms | {} |\n|---|{}\n", names.join(" | "), "---|".repeat(brokers.len()));
    text += &row("accepts connections", &listening);
    for (client, cells) in clients.iter().zip(&records) {
        text += &row(&client.name, cells);
    }
    if !failures.is_empty() {
        text += &format!("\nFailed measurements:\n\n- {}\n", failures.join("\n- "));
    }
    text
}

fn cell(values: &[f64]) -> String {
    match summary(values) {
        Some(stats) => format!("{:.0} ({:.0}..{:.0})", stats.median, stats.min, stats.max),
        None => "none".to_owned(),
    }
}

fn measure(tools: &Tools, broker: Broker, client: &ClientProgram) -> Result<Timings, FirstRecordError> {
    let setup = NodeSetup::new(tools, broker, "first-record")?;
    let mut child = start(client, &setup.bootstrap())?;
    let lines = read_lines(&mut child);
    let input = child.stdin.take();
    // The client process is killed when this variable is dropped at the end of the function.
    let _client = ChildGuard::new(child);
    wait_for("ready", &lines, READY_TIMEOUT, FirstRecordError::ClientNotReady)?;
    let process = setup.launch(tools)?;
    let timings = first_record(&setup, &process, input, &lines);
    process.kill();
    timings
}

fn first_record(
    setup: &NodeSetup,
    process: &BrokerProcess,
    input: Option<ChildStdin>,
    lines: &Receiver<(String, Instant)>,
) -> Result<Timings, FirstRecordError> {
    let since = |at: Instant| at.duration_since(process.launched_at()).as_secs_f64() * 1e3;
    if !wait_until(READY_TIMEOUT, || TcpStream::connect(setup.bootstrap()).is_ok()) {
        return Err(FirstRecordError::NotListening);
    }
    let listening = since(Instant::now());
    input.ok_or(FirstRecordError::ClientExited)?.write_all(b"go\n")?;
    let at = wait_for("record", lines, RECORD_TIMEOUT, FirstRecordError::NoRecord)?;
    Ok(Timings { listening, record: since(at) })
}

fn start(client: &ClientProgram, bootstrap: &str) -> std::io::Result<Child> {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).args(&client.argv);
    command.args(["--bootstrap", bootstrap, "--first-record", "first-record"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn()
}

/// Returns a channel of the child's stdout lines, each with the time at which it was read.
fn read_lines(child: &mut Child) -> Receiver<(String, Instant)> {
    let (send, receive) = channel();
    if let Some(output) = child.stdout.take() {
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if send.send((line, Instant::now())).is_err() {
                    break;
                }
            }
        });
    }
    receive
}

fn wait_for(
    expected: &str,
    lines: &Receiver<(String, Instant)>,
    timeout: Duration,
    timeout_error: FirstRecordError,
) -> Result<Instant, FirstRecordError> {
    let deadline = Instant::now() + timeout;
    loop {
        match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok((line, at)) if line == expected => return Ok(at),
            Ok(_) => {}
            Err(RecvTimeoutError::Timeout) => return Err(timeout_error),
            Err(RecvTimeoutError::Disconnected) => return Err(FirstRecordError::ClientExited),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_client_name_and_command() {
        let client: ClientProgram = "java=java -cp a:b Main".parse().expect("the argument is valid");
        assert_eq!((client.name.as_str(), client.argv.len()), ("java", 4));
        assert!("java".parse::<ClientProgram>().is_err());
        assert!("java= ".parse::<ClientProgram>().is_err());
    }

    #[test]
    fn cell_shows_median_and_range() {
        assert_eq!(cell(&[30.0, 10.0, 20.4]), "20 (10..30)");
        assert_eq!(cell(&[]), "none");
    }
}
