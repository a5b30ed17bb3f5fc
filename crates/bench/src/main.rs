//! Benchmarks Chronik and Apache Kafka side by side on one machine.
//!
//! This crate starts the brokers and generates load with the client programs in `tests/clients`, with a small C client
//! built on librdkafka (the probe), and with raw requests. It verifies acknowledged records by reading them back, and
//! prints the medians and how they compare with the performance goals.
//!
//! The crate does not link any Chronik code: every broker runs as a separate process on a loopback port. It is a
//! development tool and is not released, so it uses the system clock, files and processes directly.

mod bench;
mod broker;
mod client;
mod cluster;
mod data;
mod disk;
mod first_record;
mod goals;
mod machine;
mod plan;
mod process;
mod producer;
mod program;
mod report;
mod results;
mod section;
mod subject;
mod tools;
mod topic;
mod under_test;
mod wire;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::bench::Bench;
use crate::data::DataFile;
use crate::plan::{Plan, Section};
use crate::program::ClientProgram;
use crate::subject::Broker;
use crate::tools::Tools;

/// Benchmarks brokers side by side on loopback.
#[derive(Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    call: Option<BenchCommand>,
    /// Arguments for `run`, the default subcommand.
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Subcommand)]
enum BenchCommand {
    /// Download and build the benchmark clients and the brokers to compare against. The other subcommands do this
    /// automatically.
    Prepare(CommonArgs),
    /// Run the benchmarks and print the results as Markdown tables.
    Run(RunArgs),
    /// Measure the time from broker start until each given client reads its first record through a consumer group.
    FirstRecord(FirstRecordArgs),
}

#[derive(Args)]
struct CommonArgs {
    /// Directory for downloads, build output, broker data and logs.
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Path to the Chronik binary.
    #[arg(long, default_value = "target/release/chronik")]
    chronik: PathBuf,
    /// Path to an earlier Chronik build, which the sections wide-consumer, tls and footprint compare with.
    /// To use it in other sections, also add chronik-previous to --brokers.
    #[arg(long, value_name = "BINARY")]
    previous: Option<PathBuf>,
    /// Comma-separated names of the brokers to benchmark.
    #[arg(long, value_delimiter = ',', default_values_t = [Broker::ChronikSync, Broker::ChronikAsync, Broker::Kafka])]
    brokers: Vec<Broker>,
    /// Client program, as NAME=PROGRAM ARGUMENT... Repeat the option for each client. `cargo xtask bench` adds it.
    #[arg(long = "client")]
    clients: Vec<ClientProgram>,
    /// Store the raw data in this directory. The files of sections that do not run are kept. The documentation's
    /// benchmark results page is generated from docs/data.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    shared: CommonArgs,
    /// Comma-separated names of the benchmark sections to run.
    #[arg(long, value_delimiter = ',', default_values_t = Section::value_variants().to_vec(), value_enum)]
    sections: Vec<Section>,
    /// In the sections clients, latency, slow-disk and scale, and in those with a sustained load, run only the
    /// benchmarks whose names contain this text, such as "3 nodes". Repeat the option to require several texts.
    #[arg(long, value_name = "TEXT", conflicts_with = "out")]
    filter: Vec<String>,
    /// Run one round with small workloads. Use this as a smoke test; the results are not meaningful.
    #[arg(long, conflicts_with = "out")]
    quick: bool,
    /// Number of measured rounds, excluding warm-up.
    #[arg(long)]
    rounds: Option<u32>,
    /// Number of partitions in the controller failover benchmark.
    #[arg(long)]
    failover_partitions: Option<u32>,
}

#[derive(Args)]
struct FirstRecordArgs {
    #[command(flatten)]
    shared: CommonArgs,
    /// Number of times to start each broker with each client.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.call {
        None => run(&cli.run),
        Some(BenchCommand::Run(args)) => run(&args),
        Some(BenchCommand::Prepare(shared)) => prepare(&shared).map(|_| ()),
        Some(BenchCommand::FirstRecord(args)) => first_record(&args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// An error that is printed as a single line before the process exits.
type FatalError = Box<dyn std::error::Error>;

fn prepare(shared: &CommonArgs) -> Result<Tools, FatalError> {
    let tools = Tools::new(std::path::absolute(&shared.dir)?, shared.chronik.clone(), shared.previous.clone());
    tools.prepare(&shared.brokers)?;
    Ok(tools)
}

fn run(args: &RunArgs) -> Result<(), FatalError> {
    let tools = prepare(&args.shared)?;
    let mut plan = if args.quick { Plan::quick() } else { Plan::full() };
    if let Some(rounds) = args.rounds {
        plan.rounds = rounds.max(1);
    }
    if let Some(partitions) = args.failover_partitions {
        plan.failover_partitions = partitions.max(1);
    }
    let mut bench = Bench::new(tools, plan, args);
    section::run(&mut bench);
    println!("{}", bench.report());
    match bench.failure_count() {
        0 => Ok(()),
        count => Err(format!("{count} measurements failed; the report lists them").into()),
    }
}

fn first_record(args: &FirstRecordArgs) -> Result<(), FatalError> {
    let CommonArgs { brokers, clients, out, .. } = &args.shared;
    let tools = prepare(&args.shared)?;
    let machine = machine::Machine::detect(tools.root());
    let versions = tools.versions(brokers);
    let mut data = DataFile::new(&machine, args.rounds, &versions);
    let table = first_record::run(&tools, brokers, clients, args.rounds, &mut data);
    println!("{}\n{table}", report::header(&machine, &versions));
    Ok(out.as_ref().map_or(Ok(()), |dir| data.write(dir, "first-record"))?)
}
