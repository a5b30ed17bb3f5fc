//! Checks that simulations are deterministic: a seed must produce an identical trace in this process and in a child
//! process.

use std::process::Command;

use chronik_sim::SimulationResult;

/// The environment variable that names the file to which the child process writes its traces.
const TRACE_FILE_VAR: &str = "CHRONIK_SIM_TRACES_TO";

/// Returns the concatenated traces of the given (seed, broker count) runs.
pub fn traces(seeds: impl Iterator<Item = (u64, usize)>, run: impl Fn(u64, usize) -> SimulationResult) -> String {
    let trace = |(seed, brokers)| {
        let trace = run(seed, brokers).trace;
        assert!(trace.len() > 100 * brokers, "the trace is too short to be a meaningful determinism check");
        format!("seed {seed} with {brokers} brokers\n{}\n", trace.join("\n"))
    };
    seeds.map(trace).collect()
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

/// Asserts that `traces` returns the same text twice in this process and once in a child process, which has different
/// memory addresses, hash map seeds and task IDs. The child runs `write_traces_in_child_process` in `module`.
pub fn assert_replays(module: &str, traces: impl Fn() -> String) {
    let file = std::env::temp_dir().join(format!("chronik-{module}-traces-{}", std::process::id()));
    let child = Command::new(std::env::current_exe().expect("the test binary should have a path"))
        .args(["--exact", &format!("{module}::write_traces_in_child_process"), "--ignored"])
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

/// Writes the child process's traces to the file named by `CHRONIK_SIM_TRACES_TO`.
pub fn write(traces: &str) {
    let file = std::env::var_os(TRACE_FILE_VAR).expect("CHRONIK_SIM_TRACES_TO should be set by the parent test");
    std::fs::write(file, traces).expect("failed to write the traces");
}
