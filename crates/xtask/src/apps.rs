//! Apache Kafka's own applications while the nodes that they use are ended one after the other: runs `tests/apps/`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::kill::to_the_end;
use crate::run::{Failed, root};
use crate::{clients, compat};

/// How long all applications together may take; two free cores need a quarter of an hour.
const LIMIT: Duration = Duration::from_secs(3 * 3600);

/// `args` are the program's own.
///
/// # Errors
/// When an application cannot be installed, a check fails, or the time limit is over. The program's output, which goes to ours, has the
/// details.
pub fn run(broker: &Path, args: &[String]) -> Result<(), Failed> {
    let installed = clients::apps().map_err(|e| Failed(e.to_string()))?;
    compat::build_franz_go(&installed)?;
    let mut command = Command::new(clients::python().map_err(|e| Failed(e.to_string()))?);
    command.arg(root().join("tests").join("apps").join("main.py")).arg("--broker").arg(broker);
    command.arg("--installed").arg(&installed).arg("--work").arg(installed.join("work")).args(args);
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    to_the_end(&mut command, "the tests with applications", LIMIT)
}
