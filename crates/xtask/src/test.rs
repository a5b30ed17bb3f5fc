//! The tests, step by step, and the other things that run: fuzzing, simulation, benchmarks.

use std::path::PathBuf;
use std::time::Instant;

use crate::clients::{self, ClientsOptions};
use crate::run::{Failed, cargo, run, target_dir};
use crate::{apps, chaos, kill, security, tidy};

/// The profile of everything that is tested: a little optimised, with every assertion on.
const PROFILE: &str = "checked";

type Step = (&'static str, fn() -> Result<(), Failed>);

/// In the order they run: the cheap ones first.
const STEPS: &[Step] = &[
    ("fmt", || run(&mut cargo(&["fmt", "--all", "--check"]))),
    ("tidy", tidy::run),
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
    // The broker together with the tests: on its own it would have other features of its libraries, and all would be compiled twice.
    ("build", || run(&mut cargo(&["build", "--quiet", "--profile", PROFILE, "--workspace", "--bins", "--tests"]))),
    ("features", || run(&mut cargo(&["check", "--quiet", "--profile", PROFILE, "-p", "chronik"]))),
    ("unit", unit_tests),
    ("clients", || clients(&[])),
    ("cluster", || clients(&["--nodes", "3"].map(str::to_owned))),
    ("security", || security(&[])),
    ("chaos", || chaos::each_fault(&broker())),
    ("kill", || kill::run(&broker())),
];

/// Runs all steps, or the one that `--only` names.
pub fn steps(args: &[String]) -> Result<(), Failed> {
    let only = match args {
        [] => None,
        [flag, step] if flag == "--only" => Some(step.as_str()),
        _ => return Err(Failed("usage: cargo xtask test [--only STEP]".into())),
    };
    let chosen: Vec<_> = STEPS.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)).collect();
    if chosen.is_empty() {
        let names: Vec<_> = STEPS.iter().map(|(name, _)| *name).collect();
        return Err(Failed(format!("no such step; there are {}", names.join(", "))));
    }
    for (name, step) in chosen {
        println!("== {name}");
        let began = Instant::now();
        step().map_err(|e| Failed(format!("step {name} failed: {e}")))?;
        println!("== {name} passed in {} s", began.elapsed().as_secs());
    }
    Ok(())
}

/// The broker that is tested.
fn broker() -> PathBuf {
    target_dir().join(PROFILE).join("chronik")
}

/// The client tests alone, with arguments of their own.
pub fn clients(args: &[String]) -> Result<(), Failed> {
    let options = ClientsOptions::parse(broker(), args).and_then(|options| clients::run(&options));
    options.map_err(|e| Failed(e.to_string()))
}

/// Faults on three nodes for as long as asked for.
pub fn chaos(args: &[String]) -> Result<(), Failed> {
    chaos::drawn_faults(&broker(), args)
}

/// Apache Kafka's applications on three nodes.
pub fn apps(args: &[String]) -> Result<(), Failed> {
    let (broker, args) = named_broker(args);
    apps::run(&broker, args)
}

/// Real clients on three secured nodes.
pub fn security(args: &[String]) -> Result<(), Failed> {
    let (broker, args) = named_broker(args);
    security::run(&broker, args)
}

/// The broker that the first argument names, or else the one that is tested; and the other arguments.
fn named_broker(args: &[String]) -> (PathBuf, &[String]) {
    match args.split_first().filter(|(first, _)| !first.starts_with('-')) {
        Some((given, rest)) => (given.into(), rest),
        None => (broker(), args),
    }
}

/// The unit and wire tests, which use the broker built before.
fn unit_tests() -> Result<(), Failed> {
    let mut command = cargo(&["test", "--quiet", "--workspace", "--profile", PROFILE]);
    // The default of an optimised build, which this profile's assertions would lower.
    let images = std::env::var("CHRONIK_CRASH_IMAGES").unwrap_or_else(|_| "50000".into());
    run(command.env("CHRONIK_BIN", broker()).env("CHRONIK_CRASH_IMAGES", images))
}

fn number(args: &[String], at: usize, default: u64) -> Result<u64, Failed> {
    match args.get(at) {
        None => Ok(default),
        Some(text) => text.parse().map_err(|_| Failed(format!("{text} is not a number"))),
    }
}

/// Simulates as many seeds as asked for, from the first one on, each with so many brokers that are alone.
pub fn simulate(args: &[String]) -> Result<(), Failed> {
    simulate_with(args, 1, "histories", "no_seed_breaks_a_promise")
}

/// The same with brokers that share their metadata.
pub fn simulate_quorums(args: &[String]) -> Result<(), Failed> {
    simulate_with(args, 3, "quorums", "no_seed_splits_a_brain")
}

fn simulate_with(args: &[String], brokers: u64, target: &str, test: &str) -> Result<(), Failed> {
    let chosen = [
        ("CHRONIK_SIM_SEEDS", number(args, 0, 1_000)?),
        ("CHRONIK_SIM_FIRST", number(args, 1, 0)?),
        ("CHRONIK_SIM_BROKERS", number(args, 2, brokers)?),
    ];
    let mut command =
        cargo(&["test", "--quiet", "--profile", PROFILE, "--workspace", "--test", target, "--", "--nocapture", test]);
    run(command.envs(chosen.map(|(key, value)| (key, value.to_string()))))
}

/// Says in how many simulated worlds each planted fault is found: of consensus, of replication, and of whole brokers. One that is found
/// nowhere is a failure.
pub fn planted(args: &[String]) -> Result<(), Failed> {
    let mut command = cargo(&["test", "--quiet", "--profile", PROFILE, "--workspace"]);
    command.args(["--test", "worlds", "--test", "random_histories", "--test", "quorums"]);
    command.args(["--", "--nocapture", "each_planted_fault_is_found"]);
    run(command.env("CHRONIK_PLANTED_WORLDS", number(args, 0, 2_000)?.to_string()))
}

/// Builds the shipped binary and measures it beside its peers.
pub fn bench(args: &[String]) -> Result<(), Failed> {
    run(&mut cargo(&["build", "--quiet", "--release", "-p", "chronik", "-p", "chronik-bench"]))?;
    let mut command = cargo(&["run", "--quiet", "--release", "-p", "chronik-bench", "--"]);
    command.args(args);
    if args.first().is_some_and(|call| call == "first-record") {
        for client in clients::commands(|_| true).map_err(|e| Failed(e.to_string()))? {
            command.args(["--client", &client]);
        }
    }
    run(&mut command)
}
