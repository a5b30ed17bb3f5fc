//! Collects the date, commit and hardware details for the report header.

use std::path::Path;
use std::process::Command;

/// A description of the environment in which the benchmarks ran.
pub struct Machine {
    pub date: String,
    pub commit: String,
    pub hardware: String,
    pub load: String,
    pub command: String,
}

impl Machine {
    /// Inspects the machine. Call this before the benchmarks start. `directory` is the location of the broker data; its
    /// file system type is reported.
    pub fn detect(directory: &Path) -> Self {
        Self {
            date: command_output("date", &["-u", "+%Y-%m-%d %H:%M UTC"]),
            commit: commit(),
            hardware: hardware(directory),
            load: first_words(&read("/proc/loadavg"), 3),
            command: command_line(std::env::args().skip(1)),
        }
    }
}

/// Returns the command that repeats a run with `args`, without the local paths in them.
fn command_line(mut args: impl Iterator<Item = String>) -> String {
    let mut command = "cargo xtask bench".to_owned();
    while let Some(arg) = args.next() {
        let option = arg.split('=').next().unwrap_or_default();
        if !["--chronik", "--client", "--dir", "--out", "--previous"].contains(&option) {
            command += &format!(" {arg}");
            continue;
        }
        if option == arg {
            args.next();
        }
        if option == "--previous" {
            command += " --previous BINARY";
        }
    }
    command
}

fn commit() -> String {
    let commit = command_output("git", &["rev-parse", "--short=12", "HEAD"]);
    let changed = command_output("git", &["status", "--porcelain", "--untracked-files=no", ":!docs/data"]);
    if changed.is_empty() { commit } else { format!("{commit} with uncommitted changes") }
}

fn hardware(directory: &Path) -> String {
    let cpu_info = read("/proc/cpuinfo");
    let model = cpu_info.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or("unknown CPU");
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let memory = read("/proc/meminfo");
    let kib: f64 = memory.split_ascii_whitespace().nth(1).and_then(|word| word.parse().ok()).unwrap_or(0.0);
    let directory = directory.to_string_lossy();
    let file_system = command_output("stat", &["-f", "-c", "%T", &directory]);
    format!(
        "{}, {cores} cores, {:.0} GiB, Linux {}, {file_system}",
        model.trim_start_matches([' ', '\t', ':']),
        kib / 1024.0 / 1024.0,
        command_output("uname", &["-r"])
    )
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn first_words(text: &str, count: usize) -> String {
    text.split_ascii_whitespace().take(count).collect::<Vec<_>>().join(" ")
}

/// Runs `program` and returns its stdout joined into one line, or an empty string if it cannot be run.
fn command_output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.split_ascii_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_command_has_no_local_paths() {
        let args = "--dir /a --sections tls --previous=/b --chronik /c --rounds 3".split(' ').map(str::to_owned);
        assert_eq!(command_line(args), "cargo xtask bench --sections tls --previous BINARY --rounds 3");
    }
}
