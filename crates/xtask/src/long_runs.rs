//! The tests and measurements that take too long for CI.

use std::hash::{BuildHasher, RandomState};

use crate::run::{Failed, cargo, output, run};
use crate::steps::{self, Step};
use crate::{fuzz, python, system};

/// The pytest file of `cargo xtask soak`.
pub const SOAK: &str = "system/soak/test_soak.py";
/// The pytest file of `cargo xtask floods`.
pub const FLOODS: &str = "system/floods/test_floods.py";
/// The pytest file of `cargo xtask gray-failures`.
pub const GRAY_FAILURES: &str = "system/measurements/test_gray_failures.py";
/// The pytest file of `cargo xtask corruption`.
pub const CORRUPTION: &str = "system/measurements/test_corruption.py";
/// The pytest file of `cargo xtask tls-cost`.
pub const TLS_COST: &str = "system/measurements/test_tls_cost.py";
/// The pytest file of `cargo xtask console-cost`.
pub const CONSOLE_COST: &str = "system/measurements/test_console_cost.py";
/// The pytest file of `cargo xtask auth-timing`.
pub const AUTH_TIMING: &str = "system/measurements/test_auth_timing.py";

/// The options of `cargo xtask sim`.
#[derive(clap::Args)]
pub struct Simulation {
    /// Stop after this many seeds, and report which rare branches they reached
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed [default: random]
    #[arg(long)]
    first: Option<u64>,
    /// Print the trace of this seed
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "first"])]
    replay: Option<u64>,
}

/// The options of `cargo xtask chaos`.
#[derive(clap::Args)]
pub struct Chaos {
    /// Duration in minutes
    #[arg(default_value_t = 10)]
    minutes: u32,
    /// The seed that determines the faults [default: random]
    seed: Option<u32>,
    /// Secure the nodes with `chronik secure init`
    #[arg(long)]
    secure: bool,
    /// Inject only the faults whose name contains this text
    #[arg(long, value_name = "TEXT")]
    fault: Option<String>,
}

/// The options of `cargo xtask nightly`.
#[derive(clap::Args)]
pub struct Nightly {
    /// Repeat the run that printed this seed [default: random]
    #[arg(long)]
    seed: Option<u32>,
}

/// Runs the randomized tests with seeds that CI does not use, and the other long tests.
pub fn nightly(options: &Nightly) -> Result<(), Failed> {
    let seed = options.seed.unwrap_or_else(random_seed);
    println!("seed {seed}: repeat this run with `cargo xtask nightly --seed {seed}`");
    let seeds = Simulation { seeds: Some(10_000), first: Some(seed.into()), replay: None };
    let chaos = |secure| chaos(&Chaos { minutes: 15, seed: Some(seed), secure, fault: None });
    let result = steps::run(&[
        Step::new("build", &system::build),
        Step::new("sim", &|| simulate(&seeds)).after("build"),
        Step::new("injected-faults", &|| injected_faults(2_000)).after("build"),
        Step::new("chaos", &|| chaos(false)).after("build"),
        Step::new("secure-chaos", &|| chaos(true)).after("build"),
        Step::new("kill", &|| system::run(&["system/kill", &format!("--seed={seed}")])).after("build"),
        Step::new("apps", &|| apps(&[])).after("build"),
        Step::new("bank", &|| bank(&[format!("--seed={seed}")])).after("build"),
        Step::new("floods", &|| measure(FLOODS, &[])),
        Step::new("fuzz", &|| fuzz::run(&fuzz::Options { seconds: 60, targets: Vec::new() })),
    ]);
    result.map_err(|e| Failed(format!("{e}\nxtask: the seed was {seed}")))
}

fn random_seed() -> u32 {
    RandomState::new().hash_one(0) as u32
}

/// Runs the deterministic cluster simulation.
pub fn simulate(options: &Simulation) -> Result<(), Failed> {
    let test = if options.replay.is_some() { "random::replay_one_seed" } else { "random::long_run" };
    let first = options.replay.or(options.first).unwrap_or_else(|| random_seed().into());
    println!("starting with seed {first}");
    let mut command = cargo(&["test", "--quiet", "--profile=sim", "--package=chronik-sim", "--test=integration"]);
    command.args(["--", "--nocapture", "--ignored", "--exact", test]).env("CHRONIK_SIM_FIRST", first.to_string());
    run(command.envs(options.seeds.map(|seeds| ("CHRONIK_SIM_SEEDS", seeds.to_string()))))
}

/// Reports how many seeds detect each injected fault in the consensus, replication and broker simulations. Fails if no
/// seed detects one of the faults.
pub fn injected_faults(seeds: u64) -> Result<(), Failed> {
    let mut command = cargo(&["test", "--quiet", "--test", "simulation", "--test", "integration"]);
    command.args(["--", "--nocapture", "--include-ignored", "each_injected_fault_is_detected"]);
    run(command.env("CHRONIK_INJECTED_FAULT_SEEDS", seeds.to_string()))
}

/// Injects random faults into a three-node cluster.
pub fn chaos(options: &Chaos) -> Result<(), Failed> {
    let mut args = long_tests("system/chaos");
    args.push(format!("--minutes={}", options.minutes));
    args.push(format!("--seed={}", options.seed.unwrap_or_else(random_seed)));
    args.extend(options.secure.then(|| "--secure".to_owned()));
    args.extend(options.fault.iter().map(|text| format!("--fault={text}")));
    system::run(&args)
}

/// Runs Apache Kafka's applications. `args` are passed to pytest.
pub fn apps(args: &[String]) -> Result<(), Failed> {
    system::run(&[&long_tests("system/apps"), args].concat())
}

/// Runs the bank test with a million transfers. `args` are passed to pytest.
pub fn bank(args: &[String]) -> Result<(), Failed> {
    system::run(&[&long_tests("system/bank"), args].concat())
}

/// Measures how the largest requests of every API affect a well-behaved client of the release build.
pub fn worst_case_requests() -> Result<(), Failed> {
    let mut command = cargo(&["test", "--quiet", "--test", "wire", "--", "--nocapture", "--ignored", "worst_case::"]);
    command.arg("--test-threads=1");
    run(command.env("CHRONIK_BIN", system::release_broker()?))
}

/// Runs a pytest file that measures the release build. `args` are passed to pytest.
pub fn measure(file: &str, args: &[String]) -> Result<(), Failed> {
    let mut all = long_tests(file);
    if system::needs_broker(args) {
        all.push(format!("--broker={}", system::release_broker()?.display()));
    }
    system::run(&[&all, args].concat())
}

/// Returns the pytest arguments that run the long tests in `path` and show their output.
fn long_tests(path: &str) -> Vec<String> {
    [path, "-m", "long", "--capture=no"].map(str::to_owned).into()
}

/// Returns the names of the client programs that the benchmarks in `args` need, if any. An empty list means all.
fn benchmark_clients(args: &[String]) -> Option<&'static [&'static str]> {
    let has = |prefix: &str| args.iter().any(|arg| arg.starts_with(prefix));
    let selects =
        |section| !has("--sections") || args.iter().any(|arg| arg.split([',', '=']).any(|word| word == section));
    if has("--help") || has("--client") {
        None
    } else if has("first-record") {
        Some(&[])
    } else {
        selects("clients").then_some(&["franz-go", "kafkajs"])
    }
}

/// Benchmarks the release build, unless `args` name a binary, against Apache Kafka.
pub fn bench(args: &[String]) -> Result<(), Failed> {
    let mut command = cargo(&["run", "--quiet", "--release", "--package", "chronik-bench", "--"]);
    command.args(args);
    if !args.iter().any(|arg| arg.starts_with("--chronik") || arg == "--help") {
        command.arg("--chronik").arg(system::release_broker()?);
    }
    if let Some(names) = benchmark_clients(args) {
        let clients = output(python::test_tool("python")?.args(["-m", "system.harness.programs"]).args(names))?;
        command.args(clients.lines().flat_map(|client| ["--client", client]));
    }
    run(&mut command)
}
