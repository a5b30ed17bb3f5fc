//! Developer commands: `cargo xtask <command>`. Run without a command for the list.

mod apps;
mod chaos;
mod clients;
mod compat;
mod docs;
mod floods;
mod fuzz;
mod kill;
mod run;
mod security;
mod test;
mod tidy;

use std::process::ExitCode;

const USAGE: &str = "\
cargo xtask <command>

  test [--only STEP]     install what the tests need and run them all; STEP is one of the steps it lists
  clients [ARGS...]      run the client tests alone: [BROKER] [--bootstrap HOST:PORT] [--nodes N] [--only CLIENT] [--logs DIR]
  compat [ARGS...]       run clients' own tests, write docs/compatibility.md: [--only SUITE] [--test NAME,..]; more in the page
  tidy                   check crate edges, banned calls, file sizes, generated pages
  docs                   write the generated pages
  fuzz [SECONDS] [TARGET...]  fuzz every target, or those named, for SECONDS each (60)
  sim [SEEDS] [FIRST] [BROKERS]  simulate SEEDS (1000) histories from seed FIRST (0) on, of BROKERS (1) each
  sim-quorum [SEEDS] [FIRST] [BROKERS]  the same of BROKERS (3) that share their metadata
  chaos [MINUTES] [SEED] [--secure] [--previous BINARY]  faults drawn from SEED for MINUTES (10) on three nodes; first they are upgraded from BINARY
  apps [BROKER] [--only APP] [--apache | --secure]  Apache Kafka's applications while three nodes are killed and stopped in turns
  floods [MINUTES]       a secured broker under floods of connections for MINUTES (10): its memory, and a client's times
  tls-cost               processor time and throughput of large produces and fetches, with TLS and without
  refusals               the time to a refusal, for unknown users and for wrong passwords
  security [BROKER] [--only PART]  real clients with each way to log in, on three secured nodes
  planted [WORLDS]       plant known faults of consensus in so many worlds (2000), of replication in ten times as many, of brokers in a
                         hundredth, and say in how many each is found
  bench [ARGS...]        measure against peers; see `cargo xtask bench --help`
";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let rest = args.get(1..).unwrap_or_default();
    let result = match args.first().map(String::as_str) {
        Some("test") => test::steps(rest),
        Some("clients") => test::clients(rest),
        Some("compat") => compat::measure(rest),
        Some("tidy") => tidy::run(),
        Some("docs") => docs::write(),
        Some("fuzz") => fuzz::run(rest),
        Some("sim") => test::simulate(rest),
        Some("sim-quorum") => test::simulate_quorums(rest),
        Some("chaos") => test::chaos(rest),
        Some("apps") => test::apps(rest),
        Some(name @ ("floods" | "tls-cost" | "refusals")) => floods::run(name, rest),
        Some("security") => test::security(rest),
        Some("planted") => test::planted(rest),
        Some("bench") => test::bench(rest),
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("xtask: {e}");
            ExitCode::FAILURE
        }
    }
}
