//! Runs the benchmarks that put long-running brokers under load. Each benchmark runs against every broker before the
//! next one starts, so changes in machine performance affect all brokers equally.

use std::time::{Duration, Instant};

use crate::bench::Bench;
use crate::broker::NodeSetup;
use crate::plan::{IDLE, Section};
use crate::results::Metric;
use crate::section::{commits, fetches, latency, limits, produce, window};
use crate::subject::Subject;
use crate::under_test::{BrokerUnderTest, sync_page_cache};

/// Time over which the CPU usage of an idle broker is measured.
const IDLE_SAMPLE_DURATION: Duration = Duration::from_secs(3);

/// Starts the brokers, runs the warm-up and measured rounds, and stops the brokers.
pub fn run(bench: &mut Bench) {
    // Dropping a `NodeSetup` deletes its data directory, so each must outlive its broker process.
    let (_setups, mut brokers) = launch_all(bench);
    bench.run_rounds(bench.plan.rounds, |bench, round| run_round(bench, &mut brokers, round));
    stop_all(bench, brokers);
}

fn launch_all(bench: &mut Bench) -> (Vec<NodeSetup>, Vec<BrokerUnderTest>) {
    let (mut setups, mut brokers) = (Vec::new(), Vec::new());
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
            Err(error) => bench.results.add_failure(error.to_string()),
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
    if bench.is_selected(Section::Produce) {
        produce::round(bench, brokers, round);
        record_idle_usage(bench, brokers);
    }
    if bench.is_selected(Section::Latency) {
        latency::round(bench, brokers, round);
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
            bench.results.add_failure(format!("{} exited unexpectedly", broker.process.broker()));
        }
        alive
    });
}

/// Records the memory and CPU usage of each broker while it has no clients.
fn record_idle_usage(bench: &mut Bench, brokers: &[BrokerUnderTest]) {
    sync_page_cache();
    let cpu_times = |bench: &Bench| -> Vec<Option<f64>> {
        brokers.iter().map(|broker| bench.client.cpu_us(broker.process.pid()).ok()).collect()
    };
    let (before, start) = (cpu_times(bench), Instant::now());
    std::thread::sleep(IDLE_SAMPLE_DURATION);
    let (after, elapsed) = (cpu_times(bench), start.elapsed());
    for (broker, (before, after)) in brokers.iter().zip(before.into_iter().zip(after)) {
        let subject = Subject::from(broker.process.broker());
        bench.results.add(IDLE, subject, Metric::Rss, broker.process.rss_bytes() / 1e6);
        if let (Some(before), Some(after)) = (before, after) {
            let percent = (after - before) / elapsed.as_secs_f64() / 1e4;
            bench.results.add(IDLE, subject, Metric::IdleCpu, percent);
        }
    }
}

fn stop_all(bench: &mut Bench, brokers: Vec<BrokerUnderTest>) {
    for broker in brokers {
        let subject = broker.process.broker();
        if !broker.process.stop() {
            bench.results.add_failure(format!("{subject} did not exit after SIGTERM and was killed"));
        }
    }
}
