//! Randomized simulations of independent standalone brokers, each with its own clients. Faults include crashes, power
//! loss, network partitions, pauses, and failing or replaced disks.

use std::rc::Rc;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;

use crate::clients::{PARTITIONS, RunContext, client_name, configs, members, records, topics};
use crate::cluster::{Cluster, Options};
use crate::fault_driver::FaultDriver;
use crate::faults::{FAULT_PHASE_MS, schedule};
use crate::sim_env;

/// The simulated time after which a run counts as stalled if its final checks have not finished.
const TIME_LIMIT: Duration = Duration::from_secs(90);

/// The result of simulating one seed.
pub struct SimulationResult {
    /// The seed that reproduces this run.
    pub seed: u64,
    /// The broker log lines, client events and faults, in order. Each line starts with the simulated time in
    /// milliseconds.
    pub trace: Vec<String>,
    /// The invariant violations that were detected. Empty if the run passed.
    pub violations: Vec<String>,
    /// The number of record batches that were acknowledged to producers.
    pub acked_batches: u64,
    /// The number of client requests that failed with a connection error or timed out.
    pub failed_calls: u64,
    /// The total number of successful broker starts, including restarts.
    pub starts: u64,
}

/// Simulates one seed with `brokers` independent standalone brokers under random faults.
pub fn run(seed: u64, brokers: usize) -> SimulationResult {
    let random = Random::from_seed(seed);
    let disks = (0..brokers).map(|_| SimDisk::new(random.next_u64())).collect();
    let options = Options {
        seed: random.next_u64(),
        settings: &[
            // A short checkpoint interval makes brokers close and reopen idle logs between faults.
            ("log.flush.offset.checkpoint.interval.ms", "700"),
            ("group.min.session.timeout.ms", "1000"),
            ("group.initial.rebalance.delay.ms", "100"),
        ],
        max_latency: Duration::from_millis(1 + random.next_u64() % 20),
        time_limit: TIME_LIMIT,
        ..Options::new(format!("seed {seed} with {brokers} standalone brokers"))
    };
    let rng = random.clone();
    let make_env = move |machine: &_, disk: &_| sim_env::env(machine, disk, rng.next_u64());
    let mut cluster = Cluster::new(options, disks, Rc::new(make_env));
    let mut drivers: Vec<_> = (0..brokers).map(|node| FaultDriver::new(&cluster, node, &random)).collect();
    drivers.iter().for_each(|driver| add_clients(&mut cluster, driver, brokers));
    let mut faults = schedule(seed, brokers, &random).into_iter().peekable();
    let result = loop {
        let now = cluster.now_ms();
        while let Some((_, node, fault)) = faults.next_if(|(at, ..)| *at <= now) {
            drivers[node].inject(&mut cluster, fault);
        }
        drivers.iter_mut().for_each(|driver| driver.tick(&mut cluster, now));
        match cluster.step() {
            Ok(true) => break Ok(()),
            Ok(false) => {}
            Err(error) => break Err(error),
        }
    };
    SimulationResult::collect(seed, &cluster, drivers.iter().map(|driver| &driver.run), result)
}

impl SimulationResult {
    /// Runs the final metadata check, or reports the error in `result` if the run did not finish. Then collects the
    /// violations and client statistics.
    pub(crate) fn collect<'a>(
        seed: u64,
        cluster: &Cluster,
        runs: impl Iterator<Item = &'a RunContext>,
        result: Result<(), String>,
    ) -> Self {
        let histories: Vec<_> = runs.map(|run| run.history.lock()).collect();
        match result {
            Ok(()) => cluster.check_caught_up(),
            Err(error) => {
                let in_flight: Vec<_> = histories.iter().flat_map(|history| history.describe_in_flight()).collect();
                cluster.trace().report_violation(format!("{error}\n{}", in_flight.join("\n")));
            }
        }
        SimulationResult {
            seed,
            violations: cluster.trace().violations(),
            trace: cluster.trace().take(),
            acked_batches: histories.iter().map(|history| history.acked_batches).sum(),
            failed_calls: histories.iter().map(|history| history.failed_calls).sum(),
            starts: cluster.starts(),
        }
    }
}

/// Adds one broker's workload clients, and the client that verifies its data after faults end.
fn add_clients(cluster: &mut Cluster, driver: &FaultDriver, brokers: usize) {
    let run = &driver.run;
    for (name, number, partition, idempotent) in
        [("producer-1", 1, 0, true), ("producer-2", 2, 1, true), ("producer-3", 3, 0, false)]
    {
        let run = run.clone();
        driver.add_client(cluster, name, async move {
            topics::wait_for_topic(&run).await;
            records::produce(run, number, partition, idempotent).await;
        });
    }
    for partition in 0..PARTITIONS {
        let run = run.clone();
        driver.add_client(cluster, &format!("reader-{partition}"), async move {
            topics::wait_for_topic(&run).await;
            records::consume(run, partition).await;
        });
    }
    driver.add_client(cluster, "admin", topics::run_admin(run.clone()));
    // Single-broker runs omit these clients, because adding them would change the random sequence, and the seeds kept
    // as regression tests would no longer reproduce their bugs.
    if brokers > 1 {
        for number in [1, 2] {
            let run = run.clone();
            driver.add_client(cluster, &format!("member-{number}"), async move {
                topics::wait_for_topic(&run).await;
                members::run_member(run, number).await;
            });
        }
        driver.add_client(cluster, "configurer", configs::increment(run.clone()));
        driver.add_client(cluster, "watcher", configs::watch(run.clone()));
    }
    let (run, data_lost) = (run.clone(), driver.data_lost.subscribe());
    cluster.add_client(client_name("auditor", &run.broker), async move {
        // Producers may still be retrying their last batch after faults end. The final check waits for them, so that it
        // also covers the offsets acknowledged for those retries.
        tokio::time::sleep(Duration::from_millis(FAULT_PHASE_MS + 15_000)).await;
        if *data_lost.borrow() {
            topics::audit_availability(&run).await;
        } else {
            records::audit(&run).await;
            topics::audit(&run).await;
            members::audit(&run).await;
            configs::audit(&run).await;
        }
    });
}
