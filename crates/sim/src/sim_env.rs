//! The simulated implementation of `Env`: a machine's clocks, disk and tasks, and the simulated network.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_env::net::{BoxFuture, ListenOptions, Listener, Net, Stream};
use chronik_env::random::Random;
use chronik_env::real::Options;
use chronik_env::sim_disk::SimDisk;
use chronik_env::task::{Job, Pool, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use crate::executor::elapsed_ms;
use crate::machine::{Machine, TaskKind};
use crate::network_faults;

/// The wall clock time at which every simulation starts (2026-01-01), in milliseconds since the Unix epoch.
const EPOCH_MS: i64 = 1_767_225_600_000;

/// Returns the environment for a broker that runs on `machine` and uses `disk`.
pub fn env(machine: &Machine, disk: &SimDisk, seed: u64) -> Env {
    let random = Random::from_seed(seed);
    let pools =
        Options::for_cores(1).pools().map(|(pool, _, threads)| (pool, Arc::new(Semaphore::new(threads)))).into();
    Env {
        clock: Arc::new(SimClock(machine.clone())),
        random: random.clone(),
        disk: Arc::new(disk.clone()),
        net: Arc::new(SimNet),
        tasks: Arc::new(SimTasks {
            machine: machine.clone(),
            process: machine.process(),
            disk: disk.clone(),
            random,
            pools,
        }),
        log_limiter: Default::default(),
    }
}

/// Returns the true simulated wall clock time, without any machine's offset, in milliseconds since the Unix epoch.
pub fn wall_ms() -> i64 {
    EPOCH_MS + elapsed_ms() as i64
}

struct SimClock(Machine);

impl Clock for SimClock {
    fn wall_ms(&self) -> i64 {
        wall_ms() + self.0.wall_offset_ms()
    }

    fn monotonic_ms(&self) -> u64 {
        elapsed_ms() + self.0.monotonic_offset_ms()
    }
}

/// A task executor with one worker. A blocking job occupies a thread of its pool for a random time, at the end of
/// which it runs atomically on the simulation thread.
#[derive(Clone)]
struct SimTasks {
    machine: Machine,
    process: u64,
    disk: SimDisk,
    random: Random,
    /// The idle threads of each pool.
    pools: Arc<[(Pool, Arc<Semaphore>)]>,
}

impl Tasks for SimTasks {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, future: BoxFuture<'static, ()>) {
        self.machine.spawn(self.process, TaskKind::Task, 0, future);
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        self.machine.spawn(self.process, TaskKind::Task, 0, future);
    }

    fn run_blocking(&self, job: Job) {
        self.run_on(Pool::Blocking, job);
    }

    fn run_on(&self, pool: Pool, job: Job) {
        let (_, threads) = self.pools.iter().find(|(found, _)| *found == pool).expect("every pool has threads");
        if let Ok(thread) = threads.clone().try_acquire_owned() {
            return self.start_job(thread, job);
        }
        let tasks = self.clone();
        let next_thread = threads.clone().acquire_owned();
        let queued = async move { tasks.start_job(next_thread.await.expect("a pool is never closed"), job) };
        self.machine.spawn(self.process, TaskKind::Job, 0, Box::pin(queued));
    }

    fn after_current_task(&self, work: Job) {
        match self.machine.running_kind() {
            Some(TaskKind::Task) => self.spawn_on(0, Box::pin(async move { work() })),
            _ => work(),
        }
    }
}

impl SimTasks {
    fn start_job(&self, thread: OwnedSemaphorePermit, job: Job) {
        // The delay models disk latency: up to 4 ms, and 50 ms for one job in 64.
        let latency_ms = match self.random.next_u64() % 64 {
            0 => 50,
            n => 1 + n / 16,
        };
        let timing = self.machine.disk_timing();
        let machine = self.machine.clone();
        let disk = self.disk.clone();
        let delay_ms = latency_ms + timing.delay_ms + timing.stalled_until_ms.saturating_sub(elapsed_ms());
        let run = async move {
            let _thread = thread;
            let Some(operations) = machine.disk_timing().interrupt_at_operations else { return job() };
            disk.record();
            job();
            if disk.boundary() >= operations {
                machine.interrupt();
            }
        };
        self.machine.spawn(self.process, TaskKind::Job, delay_ms, Box::pin(run));
    }
}

/// The network interface of the machine whose task is running.
pub struct SimNet;

fn running() -> Machine {
    Machine::running().expect("only the tasks of a simulation should use its network")
}

impl Net for SimNet {
    fn bind(&self, addr: SocketAddr, _options: ListenOptions) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let machine = running();
            let (network, host) = machine.host();
            network.bind(host, addr)
        })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let machine = running();
            if network_faults::attempt_is_blocked(&machine, addr.ip()) {
                std::future::pending::<()>().await;
            }
            let (network, host) = machine.host();
            network.connect(host, addr).await
        })
    }

    fn host_name(&self) -> String {
        running().name().to_owned()
    }

    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(vec![SocketAddr::new(network_faults::resolve(&running(), host).await?, port)]) })
    }
}

/// Returns the address of `port` on a simulated host, regardless of DNS faults.
///
/// # Panics
///
/// Panics if the simulation has no such host.
pub fn address_of(host: &str, port: u16) -> SocketAddr {
    SocketAddr::new(running().host().0.lookup(host).unwrap_or_else(|| panic!("there is no host {host}")), port)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::executor::Executor;
    use crate::network::Network;

    fn tasks_with_slow_disk() -> (Executor, Arc<dyn Tasks>) {
        let executor = Executor::new(0, Arc::new(Network::new(0, 1)));
        let machine = executor.add_machine("m", 0, 0);
        machine.set_disk_delay(Duration::from_secs(1));
        (executor, env(&machine, &SimDisk::new(0), 0).tasks)
    }

    #[test]
    fn job_waits_only_for_the_threads_of_its_pool() {
        let (mut executor, tasks) = tasks_with_slow_disk();
        let (sender, finished) = mpsc::channel();
        for pool in [Pool::Blocking, Pool::Metadata].repeat(4) {
            let sender = sender.clone();
            tasks.run_on(pool, Box::new(move || sender.send((pool, elapsed_ms() / 1_000)).unwrap()));
        }
        executor.run(5_000, &mut || false).unwrap();
        let finished = Vec::from_iter(finished.try_iter());
        let seconds = |pool| Vec::from_iter(finished.iter().filter(|job| job.0 == pool).map(|job| job.1));
        assert_eq!(seconds(Pool::Blocking), [1, 1, 1, 2]);
        assert_eq!(seconds(Pool::Metadata), [1, 2, 3, 4]);
    }

    #[test]
    fn work_is_deferred_in_a_task_but_not_in_a_job() {
        let (mut executor, tasks) = tasks_with_slow_disk();
        let (sender, events) = mpsc::channel();
        let inner = tasks.clone();
        let in_job = move || {
            let deferred = sender.clone();
            inner.after_current_task(Box::new(move || deferred.send("work").unwrap()));
            sender.send("caller").unwrap();
        };
        let in_task = in_job.clone();
        tasks.spawn_on(0, Box::pin(async move { in_task() }));
        tasks.run_blocking(Box::new(in_job));
        executor.run(2_000, &mut || false).unwrap();
        assert_eq!(Vec::from_iter(events.try_iter()), ["caller", "work", "work", "caller"]);
    }
}
