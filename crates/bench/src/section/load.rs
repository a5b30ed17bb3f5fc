//! Runs the benchmarks that share one long-running node of each broker. Each benchmark runs against every broker
//! before the next one starts, so changes in machine performance affect all brokers equally.

use crate::bench::Bench;
use crate::broker::NodeSetup;
use crate::plan::Section;
use crate::section::{commits, fetches, limits, window};
use crate::under_test::BrokerUnderTest;

/// Starts the brokers, runs the warm-up and measured rounds, and stops the brokers.
pub fn run(bench: &mut Bench) {
    // Dropping a `NodeSetup` deletes its data directory, so each must outlive its broker process.
    let (_setups, mut brokers) = launch_all(bench);
    bench.run_rounds(bench.plan.rounds, |bench, round| run_round(bench, &mut brokers, round));
    stop_all(bench, brokers);
}

fn launch_all(bench: &mut Bench) -> (Vec<NodeSetup>, Vec<BrokerUnderTest>) {
    let mut setups = Vec::new();
    let mut brokers = Vec::new();
    for broker in bench.brokers.clone() {
        let launched = NodeSetup::new(&bench.tools, broker, "load").and_then(|setup| {
            let process = setup.launch_ready(&bench.tools, &bench.client, "first")?;
            Ok((setup, process))
        });
        match launched {
            Ok((setup, process)) => {
                setups.push(setup);
                brokers.push(BrokerUnderTest::new(process));
            }
            Err(error) => bench.record_failure(error.to_string()),
        }
    }
    (setups, brokers)
}

fn run_round(bench: &mut Bench, brokers: &mut Vec<BrokerUnderTest>, round: u32) {
    eprintln!("bench: round {round} of the load sections");
    remove_exited(bench, brokers);
    let count = brokers.len().max(1);
    brokers.rotate_left(1 % count);
    if bench.is_selected(Section::Limits) {
        limits::round(bench);
    }
    if bench.is_selected(Section::Window) {
        window::round(bench, brokers, round);
    }
    if bench.is_selected(Section::Commits) {
        commits::round(bench, brokers, round);
    }
    if bench.is_selected(Section::Fetches) {
        fetches::round(bench, brokers, round);
    }
    for broker in brokers {
        broker.delete_topics(bench);
    }
}

/// Removes brokers that have exited unexpectedly and records a failure for each.
fn remove_exited(bench: &mut Bench, brokers: &mut Vec<BrokerUnderTest>) {
    brokers.retain_mut(|broker| {
        let alive = broker.process.is_alive();
        if !alive {
            bench.record_failure(format!("{} exited unexpectedly", broker.process.broker()));
        }
        alive
    });
}

fn stop_all(bench: &mut Bench, brokers: Vec<BrokerUnderTest>) {
    for broker in brokers {
        let subject = broker.process.broker();
        if !broker.process.stop() {
            bench.record_failure(format!("{subject} did not exit after SIGTERM and was killed"));
        }
    }
}
