//! Three nodes under faults, while real clients change topics, settings and offsets: runs `tests/cluster/`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::clients;
use crate::kill::to_the_end;
use crate::run::{Failed, root, target_dir};

/// How long each fault once may take; it takes about a minute, and begins none after that.
const SHORT_LIMIT: Duration = Duration::from_secs(300);
/// What a longer run may take beyond the time asked for.
const MORE: Duration = Duration::from_secs(300);
/// How soon all nodes have to agree, in seconds, where the machine may do much else.
const WITHIN: &str = "30";
const MINUTES: u32 = 10;

/// Makes each fault once.
///
/// # Errors
/// When the clients cannot be installed, a check fails, or the time limit is over. The program's output, which goes to
/// ours, has the details.
pub fn each_fault(broker: &Path) -> Result<(), Failed> {
    run(broker, &["--within", WITHIN], SHORT_LIMIT)
}

/// Draws faults, while Java and franz-go produce as well: `[MINUTES] [SEED]`, and anything that the program takes.
///
/// # Errors
/// As [`each_fault`].
pub fn drawn_faults(broker: &Path, args: &[String]) -> Result<(), Failed> {
    let (minutes, args) = drawn(args)?;
    let mut args: Vec<_> = args.iter().map(String::as_str).collect();
    // They do not log in.
    let relays = if args.contains(&"--secure") {
        Ok(Vec::new())
    } else {
        clients::commands(|name| ["java", "franz-go"].contains(&name))
    };
    let relays = relays.map_err(|e| Failed(e.to_string()))?;
    args.extend(relays.iter().flat_map(|client| ["--client", client.as_str()]));
    run(broker, &args, Duration::from_secs(60) * minutes + MORE)
}

/// The minutes, and the program's own arguments.
fn drawn(args: &[String]) -> Result<(u32, Vec<String>), Failed> {
    let (mut minutes, mut rest, mut all) = (MINUTES, args, Vec::new());
    for flag in ["--minutes", "--seed"] {
        let Some((number, more)) = rest.split_first().filter(|(first, _)| !first.starts_with('-')) else { break };
        if flag == "--minutes" {
            minutes = number.parse().map_err(|_| Failed(format!("{number} is not a number of minutes")))?;
        }
        all.extend([flag.to_owned(), number.clone()]);
        rest = more;
    }
    if all.is_empty() {
        all.extend(["--minutes".to_owned(), minutes.to_string()]);
    }
    all.extend_from_slice(rest);
    Ok((minutes, all))
}

fn run(broker: &Path, args: &[&str], limit: Duration) -> Result<(), Failed> {
    let python = clients::python().map_err(|e| Failed(e.to_string()))?;
    if let Err(error) = clients::iproute() {
        println!("{error}: no links are cut");
    }
    let mut command = Command::new(&python);
    command.arg(root().join("tests").join("cluster").join("main.py")).arg("--broker").arg(broker);
    command.arg("--work").arg(target_dir().join("chaos")).args(args);
    command.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    to_the_end(&mut command, "the tests of faults on several nodes", limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_and_seed_come_first_and_may_be_left_out() {
        let read = |text: &str| drawn(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let all = |text: &str| read(text).map(|(minutes, all)| (minutes, all.join(" "))).unwrap();
        assert_eq!(all(""), (10, "--minutes 10".into()));
        assert_eq!(all("3 7 --previous old"), (3, "--minutes 3 --seed 7 --previous old".into()));
        assert_eq!(all("--only killed"), (10, "--minutes 10 --only killed".into()));
        assert!(read("old").is_err());
    }
}
