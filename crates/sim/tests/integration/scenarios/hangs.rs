//! Tests that a stalled or hung simulation terminates and reports which tasks are waiting.

use std::process::Command;
use std::time::Duration;

use crate::scenarios::client::Client;
use chronik_env::sim_disk::DiskCall;
use chronik_sim::cluster::Options;
use chronik_sim::script::{Brokers, simulate};

#[test]
fn stalled_simulation_reports_waiting_tasks() {
    let options = Options { time_limit: Duration::from_secs(5), ..Options::new("stalled script") };
    let report = simulate(2, options, async |_| std::future::pending().await).unwrap_err();
    for part in ["did not finish within 5s", "broker-1: ", "broker-2: ", "waiting: task ", "last trace lines: "] {
        assert!(report.contains(part), "{part} is missing: {report}");
    }
}

/// A task that blocks the simulation's only thread cannot be unwound, so the watchdog must exit the process.
#[test]
fn watchdog_reports_blocked_thread_and_exits() {
    let hanging = Command::new(std::env::current_exe().expect("the test binary should have a path"))
        .args(["--exact", "scenarios::hangs::hang_on_blocked_fsync", "--ignored"])
        .output()
        .expect("failed to rerun the test binary");
    let report = String::from_utf8_lossy(&hanging.stderr);
    assert_eq!(hanging.status.code(), Some(101), "{report}");
    for part in ["simulation 'blocked fsync' is hung", "broker-1: ", "running and has not yielded: "] {
        assert!(report.contains(part), "{part} is missing: {report}");
    }
}

#[test]
#[ignore = "run by watchdog_reports_blocked_thread_and_exits"]
fn hang_on_blocked_fsync() {
    let script = async |brokers: Brokers| {
        let mut client = Client::new(brokers.connect(0).await);
        client.create("t", &[]).await;
        let _gate = brokers.with_cluster(|cluster| cluster.disk(0).block_calls(DiskCall::SyncData, "/data/t-0/")).await;
        client.produce("t", -1, "value").await;
    };
    let options = Options { step_timeout: Duration::from_secs(1), ..Options::new("blocked fsync") };
    simulate(1, options, script).expect("the watchdog should exit the process first");
}
