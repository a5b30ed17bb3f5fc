//! Runs `tests/security/`, which tests real clients with every authentication mechanism that they support against a
//! secured three-node cluster.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::clients;
use crate::kill::run_with_timeout;
use crate::run::{Failed, root, target_dir};

/// Timeout for all security tests together, allowing for a busy machine.
const SECURITY_TESTS_TIMEOUT: Duration = Duration::from_secs(1200);
/// The clients whose test programs support `--secured`.
const CLIENTS: [&str; 7] = ["kcat", "confluent", "kafka-python", "aiokafka", "kafkajs", "java", "franz-go"];

/// Installs the clients and runs the security tests. `args` are passed to the test script.
///
/// # Errors
/// Fails if a client cannot be installed, a check fails, or the run times out. The script prints the details.
pub fn run(broker: &Path, args: &[String]) -> Result<(), Failed> {
    let failed = |e: clients::ClientsError| Failed(e.to_string());
    let mut command = Command::new(clients::python().map_err(failed)?);
    command.arg(root().join("tests").join("security").join("main.py")).arg("--broker").arg(broker);
    for client in clients::commands(|name| CLIENTS.contains(&name)).map_err(failed)? {
        command.args(["--client", &client]);
    }
    command.arg("--tools").arg(clients::tools().map_err(failed)?);
    command.arg("--work").arg(target_dir().join("security")).args(args);
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    run_with_timeout(&mut command, "the security tests", SECURITY_TESTS_TIMEOUT)
}
