//! Benchmarks Chronik, Tansu and Apache Kafka side by side on one machine.
//!
//! This crate starts the brokers and generates load with `rdkafka_performance` and a small C client (the probe), both
//! built on librdkafka. It verifies acknowledged records by reading them back, and prints the medians and how they
//! compare with the performance goals.
//!
//! The crate does not link any Chronik code: every broker runs as a separate process on a loopback port. It is a
//! development tool and is not released, so it uses the system clock, files and processes directly.

mod bench;
mod broker;
mod client;
mod cluster;
mod data;
mod first_record;
mod goals;
mod machine;
mod plan;
mod process;
mod producer;
mod report;
mod results;
mod scripts;
mod section;
mod subject;
mod tools;
mod under_test;
mod wire;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use crate::bench::Bench;
use crate::data::DataFile;
use crate::first_record::ClientProgram;
use crate::plan::{Plan, Section};
use crate::report::Part;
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
    /// Run external benchmark scripts (kbench.c and produce.sh in one directory) against each broker.
    Scripts(ScriptsArgs),
}

#[derive(Args)]
struct CommonArgs {
    /// Directory for downloads, build output, broker data and logs.
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Path to the Chronik binary.
    #[arg(long, default_value = "target/dist/chronik")]
    chronik: PathBuf,
    /// Comma-separated names of the brokers to benchmark.
    #[arg(long, value_delimiter = ',', default_values_t = Broker::ALL)]
    brokers: Vec<Broker>,
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    shared: CommonArgs,
    /// Comma-separated names of the benchmark sections to run.
    #[arg(long, value_delimiter = ',', default_values_t = Section::ALL)]
    sections: Vec<Section>,
    /// Run one round with small workloads. Use this as a smoke test; the results are not meaningful.
    #[arg(long, conflicts_with = "out")]
    quick: bool,
    /// Number of measured rounds, excluding warm-up.
    #[arg(long)]
    rounds: Option<u32>,
    /// Number of partitions in the controller failover benchmark.
    #[arg(long)]
    failover_partitions: Option<u32>,
    /// Store the raw data in this directory, replacing that of the previous run. The documentation's benchmark results
    /// page is generated from docs/data.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Args)]
struct FirstRecordArgs {
    #[command(flatten)]
    shared: CommonArgs,
    /// Client program to measure, as NAME=PROGRAM ARGUMENT... Repeat the option for each client.
    #[arg(long = "client", required = true)]
    clients: Vec<ClientProgram>,
    /// Number of times to start each broker with each client.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Store the raw data in this directory, replacing that of the previous run. The documentation's benchmark results
    /// page is generated from docs/data.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Args)]
struct ScriptsArgs {
    #[command(flatten)]
    shared: CommonArgs,
    /// Directory that contains kbench.c and produce.sh.
    #[arg(long)]
    scripts: PathBuf,
    /// Number of times to run each script.
    #[arg(long, default_value_t = 1)]
    rounds: u32,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.call {
        None => run(&cli.run),
        Some(BenchCommand::Run(args)) => run(&args),
        Some(BenchCommand::Prepare(shared)) => prepare(&shared).map(|_| ()),
        Some(BenchCommand::FirstRecord(args)) => first_record(&args),
        Some(BenchCommand::Scripts(args)) => prepare(&args.shared)
            .and_then(|tools| scripts::run(&tools, &args.shared.brokers, &args.scripts, args.rounds)),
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
    let tools = Tools::new(absolute(&shared.dir)?, absolute(&shared.chronik)?);
    tools.prepare(&shared.brokers)?;
    Ok(tools)
}

fn absolute(path: &std::path::Path) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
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
    for part in [Part::SingleNode, Part::Cluster, Part::Transactions] {
        let sections: Vec<Section> =
            args.sections.iter().copied().filter(|section| Part::of(*section) == part).collect();
        if sections.is_empty() {
            continue;
        }
        let machine = machine::Machine::detect(tools.root());
        let mut bench = Bench::new(tools.clone(), plan.clone(), args.shared.brokers.clone(), sections);
        section::run(&mut bench);
        println!("{}", report::markdown(&bench, &machine, part));
        let mut data = DataFile::new(&machine, plan.rounds, &tools.versions(&bench.brokers));
        data.add_results(&bench.results);
        args.out.as_ref().map_or(Ok(()), |dir| data.write(dir, part))?;
    }
    Ok(())
}

fn first_record(args: &FirstRecordArgs) -> Result<(), FatalError> {
    let tools = prepare(&args.shared)?;
    let machine = machine::Machine::detect(tools.root());
    let mut data = DataFile::new(&machine, args.rounds, &tools.versions(&args.shared.brokers));
    let table = first_record::run(&tools, &args.shared.brokers, &args.clients, args.rounds, &mut data);
    println!("{}\n{table}", report::first_record_header(&machine, args.rounds));
    Ok(args.out.as_ref().map_or(Ok(()), |dir| data.write(dir, Part::FirstRecord))?)
}
