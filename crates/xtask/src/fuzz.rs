//! Builds the fuzz targets in `fuzz/` and runs them with libFuzzer.
//!
//! This works on stable Rust because compiler flags enable LLVM's coverage pass and no sanitizer is used. Building
//! libFuzzer requires a C++ compiler. Corpora are stored under the build directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{Failed, cargo, root, run as run_command, target_dir};

/// Time after which libFuzzer reports an input as a hang. It exceeds what any input needs on a busy machine.
const TIMEOUT_SECONDS: u32 = 20;
/// libFuzzer's limit on resident memory. It is the only limit on allocations made by C code.
const RSS_LIMIT_MB: u32 = 1024;

/// The source file from which the target names and maximum input lengths are parsed.
const TARGETS_FILE: &str = "fuzz/src/targets/mod.rs";

/// Compiler flags that enable libFuzzer's coverage instrumentation.
const INSTRUMENTATION_FLAGS: &[&str] = &[
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "-Cllvm-args=-simplifycfg-branch-fold-threshold=0",
    "-Cforce-frame-pointers=yes",
];

/// The options of `cargo xtask fuzz`.
#[derive(clap::Args)]
pub struct Options {
    /// Seconds for each target
    #[arg(default_value_t = 60)]
    pub seconds: u64,
    /// The targets to fuzz [default: all]
    pub targets: Vec<String>,
}

/// Fuzzes each selected target for the given number of seconds and prints its execution count.
///
/// # Errors
/// Fails if a target is unknown, the build fails, or a target crashes, hangs or exceeds its memory limit. The
/// target's log file names the failing input.
pub fn run(options: &Options) -> Result<(), Failed> {
    let seconds = options.seconds;
    let selected = &options.targets;
    let table = root().join(TARGETS_FILE);
    let text = fs::read_to_string(&table).map_err(|e| Failed(format!("cannot read {}: {e}", table.display())))?;
    let all = targets(&text);
    if let Some(unknown) = selected.iter().find(|name| all.iter().all(|(target, _)| target != *name)) {
        let names: Vec<_> = all.iter().map(|(name, _)| name.as_str()).collect();
        return Err(Failed(format!("unknown target {unknown}: expected one of {}", names.join(", "))));
    }
    let binary = build()?;
    let mut failures = Vec::new();
    let mut total = 0;
    for (name, max_len) in all.iter().filter(|(name, _)| selected.is_empty() || selected.contains(name)) {
        let result = fuzz(&binary, name, *max_len, seconds)?;
        total += result.executions;
        println!("{name:<14} {:>12} executions  {}", result.executions, if result.passed { "ok" } else { "FAILED" });
        if !result.passed {
            failures.push(format!("{name}: see {}", result.log.display()));
        }
    }
    println!("{:<14} {total:>12} executions", "all");
    if failures.is_empty() { Ok(()) } else { Err(Failed(failures.join("\n"))) }
}

/// Parses the name and maximum input length of each target from the source text of the `TARGETS` table.
fn targets(text: &str) -> Vec<(String, u32)> {
    let between = |line: &str, before: &str, after: char| {
        line.split_once(before).and_then(|(_, rest)| rest.split_once(after)).map(|(value, _)| value.trim().to_owned())
    };
    let rows = text.lines().filter(|line| line.trim_start().starts_with("Target { name:"));
    rows.filter_map(|line| Some((between(line, "name: \"", '"')?, between(line, "max_len: ", '}')?.parse().ok()?)))
        .collect()
}

/// Builds the instrumented binary and returns its path. Passing `--target` explicitly keeps the instrumentation flags
/// out of build scripts.
fn build() -> Result<PathBuf, Failed> {
    let host = host()?;
    let dir = target_dir().join("fuzz");
    let mut command = cargo(&[
        "build",
        "--quiet",
        "--locked",
        "--profile",
        "fuzzed",
        "--package",
        "chronik-fuzz",
        "--features",
        "libfuzzer",
    ]);
    command.args(["--bin", "fuzz", "--target", &host]);
    run_command(command.env("RUSTFLAGS", INSTRUMENTATION_FLAGS.join(" ")).env("CARGO_TARGET_DIR", &dir))?;
    Ok(dir.join(host).join("fuzzed").join("fuzz"))
}

fn host() -> Result<String, Failed> {
    let output = Command::new("rustc").arg("-vV").output().map_err(|e| Failed(format!("cannot run rustc: {e}")))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).ok_or_else(|| Failed("the output of `rustc -vV` has no host line".into()))
}

/// The result of fuzzing one target.
struct FuzzResult {
    executions: u64,
    passed: bool,
    log: PathBuf,
}

fn fuzz(binary: &Path, name: &str, max_len: u32, seconds: u64) -> Result<FuzzResult, Failed> {
    let dir = target_dir().join("fuzz");
    let [corpus, seeds, crashes] = ["corpus", "seeds", "crashes"].map(|kind| dir.join(kind).join(name));
    for path in [&corpus, &seeds, &crashes] {
        fs::create_dir_all(path).map_err(|e| Failed(format!("cannot create {}: {e}", path.display())))?;
    }
    let log = dir.join(format!("{name}.log"));
    let output = fs::File::create(&log).map_err(|e| Failed(format!("cannot write {}: {e}", log.display())))?;
    let failed = |e| Failed(format!("cannot run {}: {e}", binary.display()));
    let mut command = Command::new(binary);
    command.env("CHRONIK_FUZZ_TARGET", name).env("CHRONIK_FUZZ_SEEDS", &seeds).args([&corpus, &seeds]);
    command.arg(format!("-max_total_time={seconds}")).arg(format!("-max_len={max_len}"));
    command.arg(format!("-timeout={TIMEOUT_SECONDS}")).arg(format!("-rss_limit_mb={RSS_LIMIT_MB}"));
    command.arg("-print_final_stats=1").arg(format!("-artifact_prefix={}/", crashes.display()));
    let status = command.stdout(output.try_clone().map_err(failed)?).stderr(output).status().map_err(failed)?;
    // The log can contain fuzzed bytes that are not valid UTF-8.
    let text = fs::read(&log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    Ok(FuzzResult { executions: executions(&text), passed: status.success(), log })
}

fn executions(text: &str) -> u64 {
    let line = text.lines().rev().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
    line.and_then(|number| number.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_targets_table() {
        let text = fs::read_to_string(root().join(TARGETS_FILE)).unwrap();
        let targets = targets(&text);
        assert_eq!(targets.len(), text.matches("Target { name:").count());
        assert!(targets.iter().any(|(name, max_len)| name == "frame" && *max_len == 4096), "{targets:?}");
    }

    #[test]
    fn execution_count_comes_from_last_statistics_line() {
        let text = "stat::number_of_executed_units: 5\nnoise\nstat::number_of_executed_units: 1232934\n";
        assert_eq!(executions(text), 1_232_934);
        assert_eq!(executions("crash"), 0);
    }
}
