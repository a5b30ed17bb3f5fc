//! Runs `tests/floods/`, which floods a secured broker with connections and measures TLS overhead and authentication
//! timing.

use std::process::{Command, Stdio};

use crate::run::{self, Failed, root, target_dir};
use crate::{clients, compat};

/// Runs `tests/floods/main.py` with the subcommand `name` and `args`. Builds a broker unless `args` contains
/// `--broker`.
///
/// # Errors
///
/// Fails if a build or installation fails, or if a check fails. The script prints the details.
pub fn run(name: &str, args: &[String]) -> Result<(), Failed> {
    let (source, dir) = (root().join("tests").join("floods"), target_dir().join("floods"));
    let mut command = Command::new(clients::python().map_err(|e| Failed(e.to_string()))?);
    command.arg(source.join("main.py")).arg(name).arg("--work").arg(dir.join("work"));
    if !args.iter().any(|arg| arg.starts_with("--broker") || arg == "--help") {
        command.arg("--broker").arg(compat::binary(None)?);
    }
    if name == "floods" {
        let (mut go, flood) = (Command::new("go"), dir.join("flood"));
        go.args(["build", "-buildvcs=false", "-o"]).arg(&flood).current_dir(&source);
        run::run(go.env("GOTOOLCHAIN", "local").env("CGO_ENABLED", "0"))?;
        command.arg("--flood").arg(flood);
    }
    run::run(command.args(args).env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null()))
}
