//! Measures, for each client library, the time from broker start until the client reads its first record through a
//! consumer group.
//!
//! The client program starts first and loads its libraries, so its own startup is not measured. As soon as the broker
//! accepts connections, the client produces one record to an auto-created topic and consumes it with a new group, using
//! its default settings.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::bench::MeasureError;
use crate::broker::NodeSetup;
use crate::data::DataFile;
use crate::process::wait_until;
use crate::program::ClientProgram;
use crate::report::cell;
use crate::subject::Broker;
use crate::tools::Tools;

/// Maximum time for a client program to initialize, or for a broker to accept a connection.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const RECORD_TIMEOUT: Duration = Duration::from_secs(90);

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
        for (broker, values) in brokers.iter().zip(cells) {
            data.add_measurement(name, (*broker).into(), "ms", values);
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

fn measure(tools: &Tools, broker: Broker, client: &ClientProgram) -> Result<Timings, MeasureError> {
    let setup = NodeSetup::new(tools, broker, "first-record")?;
    let mut client = client.start(&["--bootstrap", &setup.bootstrap(), "--first-record", "first-record"])?;
    client.wait_for("ready", READY_TIMEOUT)?;
    let process = setup.launch(tools)?;
    let since = |at: Instant| at.duration_since(process.launched_at()).as_secs_f64() * 1e3;
    if !wait_until(READY_TIMEOUT, || TcpStream::connect(setup.bootstrap()).is_ok()) {
        return Err(setup.not_ready().into());
    }
    let listening = since(Instant::now());
    client.send("go")?;
    let (_, received_at) = client.wait_for("record", RECORD_TIMEOUT)?;
    Ok(Timings { listening, record: since(received_at) })
}
