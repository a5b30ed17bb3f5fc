//! Runs scripted tests, in which a single client sends requests to the brokers and injects faults step by step.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use chronik_client::Connection;
use chronik_env::net::{Net, Stream};
use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::cluster::{self, Cluster, EnvFactory, Options, PORT};
pub use crate::sim_env::address_of;
use crate::sim_env::{self, SimNet};

/// The host name and client ID of the simulated client that runs a test's steps.
pub const SCRIPT: &str = "script";
/// How long a script waits for a broker to listen or to stop, in simulated time.
const BROKER_WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

type ClusterAction = Box<dyn FnOnce(&mut Cluster)>;

/// A handle through which a test controls the simulated brokers. Brokers are identified by a zero-based index.
#[derive(Clone, Default)]
pub struct Brokers {
    actions: Rc<RefCell<VecDeque<ClusterAction>>>,
}

impl Brokers {
    /// Runs `action` on the [`Cluster`] and returns its result one simulated millisecond later.
    ///
    /// # Panics
    ///
    /// Panics if the simulation has ended.
    pub async fn with_cluster<T: 'static>(&self, action: impl FnOnce(&mut Cluster) -> T + 'static) -> T {
        let (done, result) = oneshot::channel();
        let action = |cluster: &mut Cluster| {
            // The action is applied even if the script has stopped waiting for its result.
            let _ = done.send(action(cluster));
        };
        self.actions.borrow_mut().push_back(Box::new(action));
        let result = result.await.expect("the simulation should still be running");
        sleep(Duration::from_millis(1)).await;
        result
    }

    /// Waits until a broker has started.
    ///
    /// # Errors
    ///
    /// Returns the startup error if the broker fails to start.
    pub async fn wait_for_start(&self, node: usize) -> Result<(), String> {
        loop {
            if let Some(started) = self.with_cluster(move |cluster| cluster.start_result(node)).await {
                return started;
            }
        }
    }

    /// Opens a Kafka connection to a broker, waiting until it is listening.
    ///
    /// # Panics
    ///
    /// Panics if the broker is not listening within 30 simulated seconds.
    pub async fn connect(&self, node: usize) -> Connection {
        self.connect_to_port(node, PORT).await
    }

    /// Connects like [`Brokers::connect`], but to the listener on `port`.
    pub async fn connect_to_port(&self, node: usize, port: u16) -> Connection {
        connect_with_retry(node, port, |address| Connection::connect(&SimNet, address, SCRIPT)).await
    }

    /// Opens a raw stream to any port of a broker, for scripts that send HTTP or malformed requests.
    ///
    /// # Panics
    ///
    /// Panics if the port is not listening within 30 simulated seconds.
    pub async fn dial(&self, node: usize, port: u16) -> Box<dyn Stream> {
        connect_with_retry(node, port, |address| SimNet.connect(address)).await
    }

    /// Shuts a broker down cleanly and waits for the shutdown to complete.
    ///
    /// # Panics
    ///
    /// Panics if the broker does not stop within 30 simulated seconds.
    pub async fn stop(&self, node: usize) {
        self.with_cluster(move |cluster| cluster.stop(node)).await;
        let stopped = async { while !self.with_cluster(move |cluster| cluster.has_stopped(node)).await {} };
        timeout(BROKER_WAIT_TIMEOUT, stopped)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting for {} to stop", cluster::name(node)));
    }
}

async fn connect_with_retry<T, F: Future<Output = io::Result<T>>>(
    node: usize,
    port: u16,
    connect: impl Fn(SocketAddr) -> F,
) -> T {
    let name = cluster::name(node);
    let attempts = async {
        loop {
            if let Ok(connected) = connect(address_of(&name, port)).await {
                return connected;
            }
            sleep(RETRY_BACKOFF).await;
        }
    };
    timeout(BROKER_WAIT_TIMEOUT, attempts)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for {name} to accept connections"))
}

/// Runs the test steps in `script` against `brokers` simulated brokers with empty disks, and returns the log of
/// simulation events. The same arguments always produce the same run.
///
/// # Errors
///
/// Returns a report of the waiting tasks if the script does not finish in time, or the violations if an invariant is
/// violated.
pub fn simulate<F>(
    brokers: usize,
    options: Options<'_>,
    script: impl FnOnce(Brokers) -> F,
) -> Result<Vec<String>, String>
where
    F: Future<Output = ()> + 'static,
{
    let random = Random::from_seed(options.seed);
    let disks = (0..brokers).map(|_| SimDisk::new(random.next_u64())).collect();
    let make_env = move |machine: &_, disk: &_| sim_env::env(machine, disk, random.next_u64());
    run(options, disks, Rc::new(make_env), script).map(|((), trace)| trace)
}

/// Runs the test steps in `script` like [`simulate`], but with the given disks and environment factory. Returns the
/// result of `script` and the simulation's trace.
pub(crate) fn run<T, F>(
    options: Options<'_>,
    disks: Vec<SimDisk>,
    make_env: Rc<EnvFactory>,
    script: impl FnOnce(Brokers) -> F,
) -> Result<(T, Vec<String>), String>
where
    T: 'static,
    F: Future<Output = T> + 'static,
{
    let time_limit = options.time_limit;
    let mut cluster = Cluster::new(options, disks, make_env);
    (0..cluster.size()).for_each(|node| cluster.boot(node));
    let brokers = Brokers::default();
    let result = Rc::new(RefCell::new(None));
    let script = script(brokers.clone());
    let slot = result.clone();
    cluster.add_client(SCRIPT.to_owned(), async move {
        let value = script.await;
        *slot.borrow_mut() = Some(value);
    });
    while cluster.running_clients().next().is_some() {
        let needs_attention = &mut || !brokers.actions.borrow().is_empty() || result.borrow().is_some();
        cluster.run(time_limit.as_millis() as u64, needs_attention)?;
        if !needs_attention() {
            return Err(format!("L1: simulation did not finish within {time_limit:?}\n{}", cluster.report()));
        }
        while let Some(action) = { brokers.actions.borrow_mut().pop_front() } {
            action(&mut cluster);
        }
    }
    match cluster.trace().violations().as_slice() {
        [] => Ok((result.take().expect("a finished script should have stored its result"), cluster.trace().take())),
        violations => Err(violations.join("\n")),
    }
}
