//! Runs the system tests in `tests/system`, which use real clients against real broker processes.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::python;
use crate::run::{self, Failed, cargo, target_dir};

/// Builds the broker and the Rust tests with the `test` profile. A build of only the broker would enable different
/// features of the dependencies, and so compile most of them a second time.
pub fn build() -> Result<(), Failed> {
    run::run(&mut cargo(&["test", "--locked", "--no-run"]))
}

/// Returns the path of the binary that [`build`] builds.
pub fn test_broker() -> PathBuf {
    target_dir().join("debug").join("chronik")
}

/// Builds the broker with the `release` profile, and returns its path.
pub fn release_broker() -> Result<PathBuf, Failed> {
    run::run(&mut cargo(&["build", "--locked", "--release", "--package", "chronik"]))?;
    Ok(target_dir().join("release").join("chronik"))
}

/// Returns a pytest command that tests `broker`. A `--broker=PATH` in the arguments that the caller adds overrides it.
pub fn pytest(broker: &Path) -> Result<Command, Failed> {
    let mut command = python::test_tool("pytest")?;
    command.arg(format!("--broker={}", broker.display())).stdin(Stdio::null());
    command.arg(format!("--override-ini=cache_dir={}", target_dir().join("python-caches/pytest").display()));
    Ok(command)
}

/// Runs pytest with `args`, on the test build of the broker unless `args` name a broker. Long tests are excluded unless
/// `args` select them with `-m long`.
pub fn run(args: &[impl AsRef<OsStr>]) -> Result<(), Failed> {
    if needs_broker(args) {
        build()?;
    }
    run::run(pytest(&test_broker())?.args(["-m", "not long"]).args(args))
}

/// Returns whether pytest needs a broker to be built for these arguments.
pub fn needs_broker(args: &[impl AsRef<OsStr>]) -> bool {
    let mut args = args.iter().map(|arg| arg.as_ref().to_string_lossy());
    !args.any(|arg| arg.starts_with("--broker") || arg == "--help")
}
