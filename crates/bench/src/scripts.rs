//! Runs external benchmark scripts (`kbench.c` and `produce.sh`) as an independent cross-check. They use the same
//! brokers and client library, and their output is printed unmodified.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::broker::NodeSetup;
use crate::client::Client;
use crate::process::run_tool;
use crate::subject::Broker;
use crate::tools::Tools;

/// Maximum time for one external benchmark script to run against one broker.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(1800);

/// Compiles `kbench.c` from the `scripts` directory and runs `produce.sh` against each broker, passing `rounds` to the
/// script.
///
/// # Errors
/// Fails if compilation fails, a broker does not start, or the script fails.
pub fn run(tools: &Tools, brokers: &[Broker], scripts: &Path, rounds: u32) -> Result<(), Box<dyn std::error::Error>> {
    let kbench = tools.root().join("kbench");
    tools.compile_with_library(&scripts.join("kbench.c"), &kbench)?;
    let client = Client::new(tools);
    for broker in brokers {
        let setup = NodeSetup::new(tools, *broker, "scripts")?;
        let process = setup.launch_ready(tools, &client, "first")?;
        let mut produce = Command::new("bash");
        produce.arg(scripts.join("produce.sh")).args([
            process.bootstrap(),
            process.pid().to_string(),
            rounds.to_string(),
        ]);
        produce.env("RDKPERF", tools.rdkafka_performance()).env("KBENCH", &kbench);
        let run = run_tool(&mut produce, SCRIPT_TIMEOUT, &tools.root().join("scripts.log"))?;
        println!("## {broker}\n\n{}", run.output);
        run.ensure_success()?;
        if !process.stop() {
            eprintln!("bench: {broker} did not exit after SIGTERM and was killed");
        }
    }
    Ok(())
}
