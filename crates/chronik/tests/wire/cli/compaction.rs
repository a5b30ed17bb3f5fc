//! Tests log compaction through the command line.

use crate::cli::harness::{Cli, wait_until};

#[test]
fn a_compacted_topic_keeps_the_last_record_of_each_key() {
    let cli = Cli::start();
    let topic = cli.name("t");
    let settings = ["cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0.01"];
    cli.run(0, &["topic", "create", &topic, "-c", settings[0], "-c", settings[1], "-c", settings[2]]);
    for round in 1..=3 {
        cli.run_with_input(0, &["produce", &topic, "-K", ":"], &format!("a:{round}\nb:{round}\n"));
    }
    // The active segment is never compacted, so this record starts a new one and makes the earlier records eligible.
    cli.run_with_input(0, &["produce", &topic, "-K", ":"], "c:1\n");
    let consumed = || cli.run(0, &["consume", &topic, "-e", "-f", "%o %k=%s\\n"]).lines();
    wait_until("the old values are compacted away", || consumed() == ["4 a=3", "5 b=3", "6 c=1"]);
    assert_eq!(
        cli.run(0, &["consume", &topic, "--from", "1", "-c", "1", "-f", "%o"]).out,
        "4",
        "a fetch from a removed offset must return the next record"
    );
}
