//! Real clients, each with every way to log in that it has, on three secured nodes: runs `tests/security/`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::clients;
use crate::kill::to_the_end;
use crate::run::{Failed, root, target_dir};

/// How long all parts together may take on a machine that does much else.
const LIMIT: Duration = Duration::from_secs(1200);
/// Those whose programs take `--secured`.
const CLIENTS: [&str; 7] = ["kcat", "confluent", "kafka-python", "aiokafka", "kafkajs", "java", "franz-go"];

/// `args` are the program's own.
///
/// # Errors
/// When a client cannot be installed, a check fails, or the time limit is over. The program's output, which goes to ours, has the details.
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
    to_the_end(&mut command, "the tests of security", LIMIT)
}
