//! Checks that simulations are deterministic: a seed must produce an identical trace in this process and in a child
//! process.

use std::process::Command;

use chronik_sim::plan::Plan;

/// The environment variable that names the file to which the child process writes its traces.
const TRACE_FILE_VAR: &str = "CHRONIK_SIM_TRACES_TO";
const SEEDS: u64 = 25;

/// Returns the concatenated traces of the first seeds.
fn traces() -> String {
    let trace = |seed| format!("seed {seed}\n{}\n", chronik_sim::run(&Plan::new(seed)).trace.join("\n"));
    let traces: String = (0..SEEDS).map(trace).collect();
    assert!(traces.lines().count() as u64 > 100 * SEEDS, "the traces are too short for a meaningful check");
    traces
}

/// Asserts that two traces are equal. Reports only the first differing line, because later differences usually follow
/// from it.
fn assert_same(one: &str, other: &str) {
    let mut seed = "";
    for (number, (one, other)) in one.lines().zip(other.lines()).enumerate() {
        assert!(one == other, "traces differ at line {number} ({seed}):\n  {one}\n  {other}");
        seed = if one.starts_with("seed ") { one } else { seed };
    }
    assert_eq!(one.len(), other.len(), "the traces have different lengths");
}

/// The child process has different memory addresses and hash map seeds.
#[test]
fn seeds_replay_identically_across_processes() {
    let file = std::env::temp_dir().join(format!("chronik-traces-{}", std::process::id()));
    let child = Command::new(std::env::current_exe().expect("the test binary should have a path"))
        .args(["--exact", "random::replay::write_traces_in_child_process", "--ignored"])
        .env(TRACE_FILE_VAR, &file)
        .output()
        .expect("failed to rerun the test binary");
    let child_traces = std::fs::read_to_string(&file);
    // The file does not exist if the child process failed early.
    let _ = std::fs::remove_file(&file);
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stdout));
    let own_traces = traces();
    assert_same(&own_traces, &child_traces.expect("the child process should write its traces"));
    assert_same(&own_traces, &traces());
}

#[test]
#[ignore = "run by seeds_replay_identically_across_processes"]
fn write_traces_in_child_process() {
    let file = std::env::var_os(TRACE_FILE_VAR).expect("CHRONIK_SIM_TRACES_TO should be set by the parent test");
    std::fs::write(file, traces()).expect("failed to write the traces");
}
