//! Checks and tests the web console, which is the npm project in `console/`.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::run::{Failed, root, run, target_dir};
use crate::{setup, system};

/// The arguments with which npm installs exactly the packages of the lock file.
pub const INSTALL: &[&str] = &["ci", "--ignore-scripts", "--prefer-offline", "--loglevel=error"];

/// Returns the directory of the npm project.
pub fn project() -> PathBuf {
    root().join("console")
}

/// Returns an npm command that runs in the project.
pub fn npm(args: &[&str]) -> Command {
    let mut command = Command::new("npm");
    command.args(args).current_dir(project()).stdin(Stdio::null());
    command
}

/// Checks the types and the formatting, and runs the browser tests against the console in the test build of the broker.
pub fn test() -> Result<(), Failed> {
    setup::require("npm")?;
    if std::env::var_os("CHROMIUM_BIN").is_none() {
        setup::require("chromium")?;
    }
    run(npm(INSTALL).arg("--include=dev"))?;
    let checked = run(&mut npm(&["run", "--silent", "check"]));
    let mut tests = npm(&["run", "--silent", "test", "--", "--output"]);
    tests.arg(target_dir().join("console-tests")).env("CHRONIK_BIN", system::test_broker());
    checked.and(run(&mut tests))
}
