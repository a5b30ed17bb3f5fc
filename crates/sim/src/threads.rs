//! Runs one broker on a simulated disk but with real threads and loopback sockets, for concurrency tests. These runs
//! are not deterministic.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};

use chronik_broker::{Broker, NoLoggers};
use chronik_client::Connection;
use chronik_env::net::Net;
use chronik_env::real::{self, RealNet};
use chronik_env::sim_disk::SimDisk;
use chronik_env::task::Tasks;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::settings;

/// The number of broker worker threads. Connections are spread evenly over them, so a blocked connection does not
/// block the next few.
pub const WORKERS: usize = 4;

/// A test's handle to a broker that runs on real threads.
pub struct Threaded {
    /// The running broker.
    pub broker: Arc<Broker>,
    tasks: Arc<dyn Tasks>,
}

impl Threaded {
    /// Opens a Kafka connection to the broker over the loopback interface.
    ///
    /// # Errors
    ///
    /// Returns the I/O error if the TCP connection cannot be established.
    pub async fn connect(&self) -> io::Result<Connection> {
        let port = self.broker.addresses()[0].port();
        let net: &dyn Net = &RealNet;
        Connection::connect(net, SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port), "threaded").await
    }

    /// Occupies every thread of the blocking pool until the returned senders are dropped.
    ///
    /// # Panics
    ///
    /// Panics if the blocking pool has shut down.
    pub async fn occupy_blocking_threads(&self) -> Vec<oneshot::Sender<()>> {
        let mut guards = Vec::new();
        for _ in 0..real::BLOCKING_THREADS {
            let (entered, has_entered) = oneshot::channel();
            let (release, released) = oneshot::channel::<()>();
            self.tasks.run_blocking(Box::new(move || {
                _ = entered.send(());
                _ = released.blocking_recv();
            }));
            has_entered.await.expect("the blocking job should start");
            guards.push(release);
        }
        guards
    }

    /// Blocks every worker and the handshake thread until the returned senders are dropped.
    ///
    /// # Panics
    ///
    /// Panics if the threads have shut down.
    pub async fn occupy_client_threads(&self) -> Vec<mpsc::SyncSender<()>> {
        let mut guards = Vec::new();
        for thread in 0..=WORKERS {
            let (entered, has_entered) = oneshot::channel();
            let (release, released) = mpsc::sync_channel(0);
            let block = Box::pin(async move {
                _ = entered.send(());
                _ = released.recv();
            });
            match thread {
                WORKERS => self.tasks.spawn_handshake(block),
                worker => self.tasks.spawn_on(worker, block),
            }
            has_entered.await.expect("the task should start");
            guards.push(release);
        }
        guards
    }
}

/// Starts a broker on real OS threads, runs the async test body `script` against it, and returns the result.
/// `overrides` extend or replace the simulator's default broker settings. `script` runs on the calling thread, so it
/// makes progress while broker threads are blocked.
///
/// # Panics
///
/// Panics if the broker fails to start or `script` panics.
pub fn on_threads<T, F>(disk: &SimDisk, overrides: &[(&str, &str)], script: impl FnOnce(Threaded) -> F) -> T
where
    F: Future<Output = T>,
{
    let options = real::Options { workers: WORKERS, ..real::Options::default() };
    let (mut env, tasks) = real::env(&options).expect("failed to create the broker's threads");
    env.disk = Arc::new(disk.clone());
    let shared = env.tasks.clone();
    let listener = [("listeners", "PLAINTEXT://127.0.0.1:0")];
    let (settings, config) = settings::resolve(&[&listener, overrides].concat());
    let started = tasks.run(async move { Broker::start(env, Arc::new(NoLoggers), settings, config).await });
    let broker = started.expect("the broker's threads should be running").expect("the broker should start");
    let runtime = Builder::new_current_thread().enable_all().build().expect("failed to create the script's runtime");
    let result = runtime.block_on(script(Threaded { broker, tasks: shared }));
    tasks.shutdown();
    result
}
