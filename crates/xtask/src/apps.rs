//! Runs `tests/apps/`, which tests Apache Kafka's own applications while the cluster's nodes are stopped one after
//! another.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::kill::run_with_timeout;
use crate::run::{Failed, root};
use crate::{clients, compat};

/// Timeout for all application tests together. They take about 15 minutes on two idle cores.
const APPS_TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// Installs the applications and runs their tests. `args` are passed to the test script.
///
/// # Errors
/// Fails if an application cannot be installed, a check fails, or the run times out. The script prints the details.
pub fn run(broker: &Path, args: &[String]) -> Result<(), Failed> {
    let installed = clients::apps().map_err(|e| Failed(e.to_string()))?;
    compat::build_franz_go(&installed)?;
    let mut command = Command::new(clients::python().map_err(|e| Failed(e.to_string()))?);
    command.arg(root().join("tests").join("apps").join("main.py")).arg("--broker").arg(broker);
    command.arg("--installed").arg(&installed).arg("--work").arg(installed.join("work")).args(args);
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    run_with_timeout(&mut command, "the application tests", APPS_TIMEOUT)
}
