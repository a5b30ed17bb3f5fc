//! Developer tasks, run as `cargo xtask <command>`. Run it without a command to list them.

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
Usage: cargo xtask <command>

Commands:
  test [--only STEP]
      Install the test dependencies and run all test steps, or only STEP.
  clients [BROKER] [--bootstrap HOST:PORT] [--nodes N] [--only CLIENT] [--logs DIR]
      Run the integration tests with real Kafka clients. BROKER is the path of a Chronik binary.
  compat [--only SUITE] [--test NAME,..]
      Run the Kafka clients' own test suites and record the results. See docs/compatibility.md for more options.
  tidy
      Check crate dependencies, module layering, banned calls, file sizes and generated documentation.
  docs
      Regenerate the generated documentation pages.
  fuzz [SECONDS] [TARGET...]
      Fuzz the given targets (default: all) for SECONDS each (default: 60).
  sim [SEEDS] [FIRST] [BROKERS]
      Simulate BROKERS standalone brokers (default: 1) for SEEDS seeds (default: 1000) from seed FIRST (default: 0).
  sim-quorum [SEEDS] [FIRST] [BROKERS]
      Like sim, but simulate a cluster of BROKERS nodes (default: 3) that share a metadata quorum.
  chaos [MINUTES] [SEED] [--secure] [--previous BINARY]
      Inject random faults into a three-node cluster for MINUTES (default: 10). --previous first upgrades from BINARY.
  apps [BROKER] [--only APP] [--apache | --secure]
      Run Apache Kafka's applications against a three-node cluster while its nodes are killed and stopped in turn.
  floods [MINUTES]
      Flood a secured broker with connections for MINUTES (default: 10), and check its memory use and client latency.
  tls-cost
      Compare the CPU time and throughput of large produce and fetch requests with and without TLS.
  auth-timing
      Compare how long authentication takes to fail for an unknown user and for a wrong password.
  security [BROKER] [--only PART]
      Test real clients with each authentication mechanism against a secured three-node cluster.
  injected-faults [SEEDS]
      Inject known bugs into the simulations and report how many seeds detect each one. The consensus simulation
      runs SEEDS seeds (default: 2000), the replication simulation SEEDS * 10, and the broker simulation SEEDS / 100.
  bench [ARGS...]
      Benchmark Chronik against other brokers. See `cargo xtask bench --help`.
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
        Some(name @ ("floods" | "tls-cost")) => floods::run(name, rest),
        Some("auth-timing") => floods::run("refusals", rest),
        Some("security") => test::security(rest),
        Some("injected-faults") => test::injected_faults(rest),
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
