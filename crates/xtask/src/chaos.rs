//! Runs `tests/cluster/`, which injects faults into a three-node cluster while real clients change topics, configs and
//! offsets.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::clients;
use crate::kill::run_with_timeout;
use crate::run::{Failed, root, target_dir};

/// Timeout for the test run that injects each kind of fault once. The Python test script stops starting new faults
/// after about a minute.
const EACH_FAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// Time by which a randomized run may exceed its requested duration.
const GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Seconds within which all nodes must agree on the metadata. The value allows for a busy machine.
const CONVERGENCE_TIMEOUT_SECS: &str = "30";
const DEFAULT_MINUTES: u32 = 10;

/// Injects each kind of fault once.
///
/// # Errors
/// Fails if the clients cannot be installed, a check fails, or the run times out. The script prints the details.
pub fn each_fault(broker: &Path) -> Result<(), Failed> {
    run(broker, &["--within", CONVERGENCE_TIMEOUT_SECS], EACH_FAULT_TIMEOUT)
}

/// Injects random faults, with the Java and franz-go clients as additional producers. `args` are `[MINUTES] [SEED]`,
/// followed by options for the test script.
///
/// # Errors
/// Returns the same errors as [`each_fault`], or an error if `MINUTES` is not a number.
pub fn random_faults(broker: &Path, args: &[String]) -> Result<(), Failed> {
    let (minutes, args) = parse_args(args)?;
    let mut args: Vec<_> = args.iter().map(String::as_str).collect();
    // The Java and franz-go producers do not authenticate, so secured runs omit them.
    let producers = if args.contains(&"--secure") {
        Ok(Vec::new())
    } else {
        clients::commands(|name| ["java", "franz-go"].contains(&name))
    };
    let producers = producers.map_err(|e| Failed(e.to_string()))?;
    args.extend(producers.iter().flat_map(|client| ["--client", client.as_str()]));
    run(broker, &args, Duration::from_secs(60) * minutes + GRACE_PERIOD)
}

/// Parses `[MINUTES] [SEED] ...` into the duration in minutes and the arguments for the test script.
fn parse_args(args: &[String]) -> Result<(u32, Vec<String>), Failed> {
    let (mut minutes, mut rest, mut script_args) = (DEFAULT_MINUTES, args, Vec::new());
    for flag in ["--minutes", "--seed"] {
        let Some((number, remaining)) = rest.split_first().filter(|(first, _)| !first.starts_with('-')) else { break };
        if flag == "--minutes" {
            minutes = number.parse().map_err(|_| Failed(format!("invalid number of minutes: {number}")))?;
        }
        script_args.extend([flag.to_owned(), number.clone()]);
        rest = remaining;
    }
    if script_args.is_empty() {
        script_args.extend(["--minutes".to_owned(), minutes.to_string()]);
    }
    script_args.extend_from_slice(rest);
    Ok((minutes, script_args))
}

fn run(broker: &Path, args: &[&str], timeout: Duration) -> Result<(), Failed> {
    let python = clients::python().map_err(|e| Failed(e.to_string()))?;
    if let Err(error) = clients::iproute() {
        println!("{error}; skipping the network partition faults");
    }
    let mut command = Command::new(&python);
    command.arg(root().join("tests").join("cluster").join("main.py")).arg("--broker").arg(broker);
    command.arg("--work").arg(target_dir().join("chaos")).args(args);
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    run_with_timeout(&mut command, "the cluster fault injection tests", timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_and_seed_are_optional_leading_arguments() {
        let read = |text: &str| parse_args(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let all = |text: &str| read(text).map(|(minutes, all)| (minutes, all.join(" "))).unwrap();
        assert_eq!(all(""), (10, "--minutes 10".into()));
        assert_eq!(all("3 7 --previous old"), (3, "--minutes 3 --seed 7 --previous old".into()));
        assert_eq!(all("--only killed"), (10, "--minutes 10 --only killed".into()));
        assert!(read("old").is_err());
    }
}
