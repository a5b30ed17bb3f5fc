//! Defines the steps of `cargo xtask test`, and the commands that run individual test suites, simulations and
//! benchmarks.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use crate::clients::{self, ClientsOptions};
use crate::run::{Failed, cargo, root, run, target_dir};
use crate::{apps, chaos, kill, security, tidy};

/// The Cargo profile for all tests: lightly optimized, with debug assertions enabled.
const PROFILE: &str = "checked";

type TestStep = (&'static str, fn() -> Result<(), Failed>);

/// The test steps in execution order, fastest first.
const STEPS: &[TestStep] = &[
    ("fmt", || run(&mut cargo(&["fmt", "--all", "--check"]))),
    ("tidy", tidy::run),
    ("typos", typos),
    ("clippy", || {
        run(&mut cargo(&[
            "clippy",
            "--quiet",
            "--workspace",
            "--all-targets",
            "--profile",
            PROFILE,
            "--",
            "-D",
            "warnings",
        ]))
    }),
    ("rustdoc", rustdoc),
    // Build the broker together with the tests. A separate build would enable different dependency features and compile
    // everything twice.
    ("build", || run(&mut cargo(&["build", "--quiet", "--profile", PROFILE, "--workspace", "--bins", "--tests"]))),
    ("features", || run(&mut cargo(&["check", "--quiet", "--profile", PROFILE, "-p", "chronik"]))),
    ("unit", unit_tests),
    ("clients", || clients(&[])),
    ("cluster", || clients(&["--nodes", "3"].map(str::to_owned))),
    ("security", || security(&[])),
    ("chaos", || chaos::each_fault(&broker())),
    ("kill", || kill::run(&broker())),
];

/// Runs all test steps, or only the one given with `--only`.
pub fn steps(args: &[String]) -> Result<(), Failed> {
    let only = match args {
        [] => None,
        [flag, step] if flag == "--only" => Some(step.as_str()),
        _ => return Err(Failed("usage: cargo xtask test [--only STEP]".into())),
    };
    let selected: Vec<_> = STEPS.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)).collect();
    if selected.is_empty() {
        let names: Vec<_> = STEPS.iter().map(|(name, _)| *name).collect();
        return Err(Failed(format!("unknown step: expected one of {}", names.join(", "))));
    }
    for (name, step) in selected {
        println!("== {name}");
        let start = Instant::now();
        step().map_err(|e| Failed(format!("step {name} failed: {e}")))?;
        println!("== {name} passed in {} s", start.elapsed().as_secs());
    }
    Ok(())
}

/// Checks the spelling of all files, with the exceptions in `typos.toml`.
fn typos() -> Result<(), Failed> {
    let python = clients::python().map_err(|e| Failed(e.to_string()))?;
    run(Command::new(python.with_file_name("typos")).current_dir(root()))
}

/// Builds the API documentation and fails on warnings, such as a link to an item that does not exist.
fn rustdoc() -> Result<(), Failed> {
    let mut command = cargo(&["doc", "--quiet", "--workspace", "--no-deps", "--profile", PROFILE]);
    run(command.arg("--document-private-items").env("RUSTDOCFLAGS", "-D warnings"))
}

/// Returns the path of the broker binary under test.
fn broker() -> PathBuf {
    target_dir().join(PROFILE).join("chronik")
}

/// Runs the client integration tests with the given arguments.
pub fn clients(args: &[String]) -> Result<(), Failed> {
    let result = ClientsOptions::parse(broker(), args).and_then(|options| clients::run(&options));
    result.map_err(|e| Failed(e.to_string()))
}

/// Injects random faults into a three-node cluster for the requested duration.
pub fn chaos(args: &[String]) -> Result<(), Failed> {
    chaos::random_faults(&broker(), args)
}

/// Runs Apache Kafka's applications against a three-node cluster.
pub fn apps(args: &[String]) -> Result<(), Failed> {
    let (broker, args) = split_broker_arg(args);
    apps::run(&broker, args)
}

/// Runs real clients against a secured three-node cluster.
pub fn security(args: &[String]) -> Result<(), Failed> {
    let (broker, args) = split_broker_arg(args);
    security::run(&broker, args)
}

/// Splits an optional leading broker path from `args`. Returns the broker, which defaults to the test build, and the
/// remaining arguments.
fn split_broker_arg(args: &[String]) -> (PathBuf, &[String]) {
    match args.split_first().filter(|(first, _)| !first.starts_with('-')) {
        Some((path, rest)) => (path.into(), rest),
        None => (broker(), args),
    }
}

/// Runs the unit and wire protocol tests. They use the broker binary from the `build` step.
fn unit_tests() -> Result<(), Failed> {
    let mut command = cargo(&["test", "--quiet", "--workspace", "--profile", PROFILE]);
    // Make the storage crash test check as many post-crash disk images as in an optimized build. It defaults to fewer
    // when debug assertions are enabled.
    let images = std::env::var("CHRONIK_CRASH_IMAGES").unwrap_or_else(|_| "50000".into());
    run(command.env("CHRONIK_BIN", broker()).env("CHRONIK_CRASH_IMAGES", images))
}

fn number(args: &[String], at: usize, default: u64) -> Result<u64, Failed> {
    match args.get(at) {
        None => Ok(default),
        Some(text) => text.parse().map_err(|_| Failed(format!("{text} is not a number"))),
    }
}

/// Runs the deterministic simulation of standalone brokers. `args` are the number of seeds, the first seed and the
/// number of brokers, all optional.
pub fn simulate(args: &[String]) -> Result<(), Failed> {
    simulate_with(args, 1, "histories", "invariants_hold_for_all_seeds")
}

/// Runs the deterministic simulation of a cluster whose brokers share a metadata quorum. `args` are the number of
/// seeds, the first seed and the number of brokers, all optional.
pub fn simulate_quorums(args: &[String]) -> Result<(), Failed> {
    simulate_with(args, 3, "quorums", "cluster_invariants_hold_for_all_seeds")
}

fn simulate_with(args: &[String], brokers: u64, target: &str, test: &str) -> Result<(), Failed> {
    let env_vars = [
        ("CHRONIK_SIM_SEEDS", number(args, 0, 1_000)?),
        ("CHRONIK_SIM_FIRST", number(args, 1, 0)?),
        ("CHRONIK_SIM_BROKERS", number(args, 2, brokers)?),
    ];
    let mut command =
        cargo(&["test", "--quiet", "--profile", PROFILE, "--workspace", "--test", target, "--", "--nocapture", test]);
    run(command.envs(env_vars.map(|(key, value)| (key, value.to_string()))))
}

/// Reports how many seeds detect each injected fault in the consensus, replication and broker simulations. Fails if no
/// seed detects one of the faults.
pub fn injected_faults(args: &[String]) -> Result<(), Failed> {
    let mut command = cargo(&["test", "--quiet", "--profile", PROFILE, "--workspace"]);
    command.args(["--test", "simulation", "--test", "random_histories", "--test", "quorums"]);
    command.args(["--", "--nocapture", "each_injected_fault_is_detected"]);
    run(command.env("CHRONIK_INJECTED_FAULT_SEEDS", number(args, 0, 2_000)?.to_string()))
}

/// Builds the release binary and benchmarks it against other brokers.
pub fn bench(args: &[String]) -> Result<(), Failed> {
    run(&mut cargo(&["build", "--quiet", "--release", "-p", "chronik", "-p", "chronik-bench"]))?;
    let mut command = cargo(&["run", "--quiet", "--release", "-p", "chronik-bench", "--"]);
    command.args(args);
    if args.first().is_some_and(|subcommand| subcommand == "first-record") {
        for client in clients::commands(|_| true).map_err(|e| Failed(e.to_string()))? {
            command.args(["--client", &client]);
        }
    }
    run(&mut command)
}
