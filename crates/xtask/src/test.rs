//! The steps of `cargo xtask test`. `docs/internals/testing.md` describes them.

use std::process::Command;

use clap::builder::PossibleValuesParser;

use crate::run::{self, Failed, cargo, root, target_dir};
use crate::steps::{self, Step};
use crate::{console, dist, python, system, tidy};

/// pytest-xdist arguments for tests that mostly wait, so that more of them than there are cores can run at once.
const IN_PARALLEL: &[&str] = &["--numprocesses=3", "--dist=loadgroup"];

/// The steps that need only Rust, a C compiler and Python.
const DEFAULT_STEPS: &[Step] = &[
    Step::new("fmt", &|| run::run(&mut cargo(&["fmt", "--all", "--check"]))),
    Step::new("tidy", &tidy::run),
    Step::new("typos", &|| run::run(python::test_tool("typos")?.current_dir(root()))),
    Step::new("ruff", &ruff),
    Step::new("mypy", &|| run::run(&mut python::test_tool("mypy")?)),
    Step::new("clippy", &clippy),
    Step::new("build", &system::build),
    Step::new("rust", &rust_tests).after("build"),
    Step::new("python-clients", &|| pytest("system", "quick", IN_PARALLEL)).after("build"),
];

/// The steps that `--full` adds. They need the packages from `cargo xtask setup`.
const EXTRA_STEPS: &[Step] = &[
    Step::new("rustdoc", &rustdoc),
    // Tests enable more features of the dependencies than the broker has on its own.
    Step::new("features", &|| run::run(&mut cargo(&["check", "--locked", "--quiet", "--package", "chronik"]))),
    // The simulations use the CPU time that the later steps leave while they wait.
    Step::in_background("simulations", &simulations).after("build"),
    Step::new("clients", &|| suite("clients", IN_PARALLEL)).after("build"),
    Step::new("console", &console::test).after("build"),
    Step::new("examples", &|| suite("examples", &[])).after("build"),
    Step::new("guides", &|| suite("guides", IN_PARALLEL)).after("build"),
    Step::new("security", &|| suite("security", &[])).after("build"),
    Step::new("api", &|| suite("api", &["--numprocesses=3", "--dist=loadfile"])).after("build"),
    Step::new("ordinary", &|| suite("ordinary", &[])).after("build"),
    Step::new("chaos", &chaos).after("build"),
    Step::new("bank", &|| suite("bank", &[])).after("build"),
    Step::new("kill", &|| suite("kill", &[])).after("build"),
    Step::new("soak", &|| suite("soak", &[])).after("build"),
    Step::new("deploy", &|| suite("deploy", IN_PARALLEL)).after("build"),
    Step::new("packages", &packages).after("build"),
];

/// The options of `cargo xtask test`.
#[derive(clap::Args)]
#[group(multiple = false)]
pub struct Options {
    /// Add the other clients, the security, fault and package tests, and more lints. Run `cargo xtask setup` first
    #[arg(long)]
    full: bool,
    /// Run only the steps that --full adds
    #[arg(long)]
    extra: bool,
    /// Run only this step; can be repeated
    #[arg(long, value_name = "STEP", value_parser = PossibleValuesParser::new(all_steps().map(|step| step.name)))]
    only: Vec<String>,
}

fn all_steps() -> impl Iterator<Item = &'static Step<'static>> + Clone {
    DEFAULT_STEPS.iter().chain(EXTRA_STEPS)
}

/// Runs the selected steps.
pub fn run(options: &Options) -> Result<(), Failed> {
    steps::run(select(options))
}

/// Returns the steps that `options` select and the steps that those need, so that no test uses a stale binary.
fn select(options: &Options) -> Vec<&'static Step<'static>> {
    let is_requested = |step: &&Step| match options.only.is_empty() {
        true => options.full || options.extra == EXTRA_STEPS.iter().any(|extra| extra.name == step.name),
        false => options.only.iter().any(|name| name == step.name),
    };
    let is_needed = |step: &Step| all_steps().filter(is_requested).any(|other| other.needs == Some(step.name));
    all_steps().filter(|step| is_requested(step) || is_needed(step)).collect()
}

fn ruff() -> Result<(), Failed> {
    let ruff = |args: &[&str]| {
        run::run(python::test_tool("ruff")?.args(args).args([
            "--config=pyproject.toml",
            ".",
            "../deploy",
            "../examples",
        ]))
    };
    ruff(&["check"]).and(ruff(&["format", "--check"]))
}

fn clippy() -> Result<(), Failed> {
    run::run(&mut cargo(&["clippy", "--locked", "--quiet", "--all-targets", "--", "--deny", "warnings"]))
}

/// Builds the API documentation and fails on warnings, such as a link to an item that does not exist.
fn rustdoc() -> Result<(), Failed> {
    let mut command = cargo(&["doc", "--locked", "--quiet", "--no-deps", "--all-features", "--document-private-items"]);
    run::run(command.env("RUSTDOCFLAGS", "--deny warnings"))
}

fn rust_tests() -> Result<(), Failed> {
    // The wire tests mostly wait for brokers, so a small machine can run more of them than it has cores.
    let threads = std::thread::available_parallelism().map_or(1, usize::from).max(4);
    let mut command = cargo(&["test", "--locked", "--quiet", "--no-fail-fast", "--"]);
    // A `CHRONIK_BIN` left in the developer's shell must not replace the binary that was just built.
    run::run(command.arg(format!("--test-threads={threads}")).env_remove("CHRONIK_BIN"))
}

/// Returns the commands that run the broker simulations and the storage crash test at their full size. The `rust` step
/// runs a part of each. `build` has compiled them, and Cargo unlocks the build directory before it runs tests.
fn simulations() -> Vec<Command> {
    let test = |args: &[&str]| {
        let mut command = cargo(&["test", "--locked", "--quiet", "--no-fail-fast", "--test", "integration", "--"]);
        command.args(args).env("CHRONIK_SIM_ALL", "1").env("CHRONIK_CRASH_IMAGES", "50000");
        command
    };
    vec![test(&["random::invariants_hold", "crash::"]), test(&["--ignored", "random::injected_faults"])]
}

/// Runs the tests of one suite in `tests/system` that the default steps do not run, except for the long ones.
fn suite(name: &str, args: &[&str]) -> Result<(), Failed> {
    pytest(&format!("system/{name}"), "not quick and not long", args)
}

/// Runs the chaos tests in parallel, except for those that keep two cores busy by themselves.
fn chaos() -> Result<(), Failed> {
    let busy = "test_corruption.py or test_faults.py";
    let others = suite("chaos", &[IN_PARALLEL, &["-k", &format!("not ({busy})")]].concat());
    others.and(suite("chaos", &["-k", busy]))
}

fn pytest(path: &str, markers: &str, args: &[&str]) -> Result<(), Failed> {
    run::run(system::pytest(&system::test_broker())?.args([path, "--quiet", "-m", markers]).args(args))
}

/// Packages the test build of the broker, and installs and runs each package.
fn packages() -> Result<(), Failed> {
    let binary = Some(system::test_broker());
    let out = Some(target_dir().join("test-packages"));
    dist::run(&dist::Options { binary, out, ..dist::Options::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(full: bool, extra: bool, only: &[&str]) -> Vec<&'static str> {
        let options = Options { full, extra, only: only.iter().map(|name| (*name).to_owned()).collect() };
        select(&options).iter().map(|step| step.name).collect()
    }

    #[test]
    fn default_and_extra_steps_together_are_the_full_run() {
        let (default, extra) = (names(false, false, &[]), names(false, true, &[]));
        assert_eq!((default.len(), extra[0]), (DEFAULT_STEPS.len(), "build"));
        assert_eq!([&default[..], &extra[1..]].concat(), names(true, false, &[]));
    }

    #[test]
    fn a_single_test_step_builds_the_broker_first() {
        assert_eq!(names(false, false, &["chaos", "fmt"]), ["fmt", "build", "chaos"]);
    }

    #[test]
    fn every_step_is_documented() {
        let page = run::read(&root().join("docs/internals/testing.md")).unwrap();
        for step in all_steps() {
            assert!(page.contains(&format!("| `{}` |", step.name)), "{} is missing from testing.md", step.name);
        }
    }
}
