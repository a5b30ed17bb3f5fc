//! Runs a test script against one standalone broker. No faults are injected unless the script injects them.
//!
//! Unless the script stops the broker, the run ends as if the process were killed. The broker's files remain on the
//! given disk. The caller can then simulate a power loss with [`SimDisk::crash`], or try several crash outcomes on
//! copies from [`SimDisk::image`], and start another run.

use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_client::Connection;
use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_env::net::Stream;
use chronik_env::sim_disk::SimDisk;

use crate::cluster::{EnvFactory, Options, PORT};
use crate::machine::Machine;
use crate::script::{self, Brokers};
use crate::sim_env;

/// A script's handle to the standalone broker.
#[derive(Clone)]
pub struct Standalone(Brokers);

impl Standalone {
    /// Opens a Kafka connection, waiting until the broker is listening.
    ///
    /// # Panics
    ///
    /// Panics if the broker is not listening within 30 simulated seconds.
    pub async fn connect(&self) -> Connection {
        self.0.connect(0).await
    }

    /// Opens a raw stream to the Kafka listener, for scripts that send partial or malformed requests.
    ///
    /// # Panics
    ///
    /// Panics if the broker is not listening within 30 simulated seconds.
    pub async fn dial(&self) -> Box<dyn Stream> {
        self.0.dial(0, PORT).await
    }

    /// Opens a raw stream to the broker's HTTP server. `http.listener` must be set to `0.0.0.0` and the given port.
    ///
    /// # Panics
    ///
    /// Panics if the broker is not listening within 30 simulated seconds.
    pub async fn dial_http(&self, port: u16) -> Box<dyn Stream> {
        self.0.dial(0, port).await
    }

    /// Shuts the broker down cleanly and waits for the shutdown to complete.
    ///
    /// # Panics
    ///
    /// Panics if the broker does not stop within 30 simulated seconds.
    pub async fn stop(&self) {
        self.0.stop(0).await;
    }
}

/// Starts a simulated broker on `disk`, runs `script` against it, and returns the script's result. `settings` extend or
/// override the simulator's defaults. The run is deterministic for a given disk, settings and script.
///
/// # Panics
///
/// Panics if the script panics, does not finish within 10 simulated minutes, or an invariant is violated.
pub fn simulate<T, F>(disk: &SimDisk, settings: &[(&str, &str)], script: impl FnOnce(Standalone) -> F) -> T
where
    T: 'static,
    F: Future<Output = T> + 'static,
{
    run(disk, settings, Rc::new(default_env), script)
}

/// Runs a script like [`simulate`], but with a clock that advances on every read. Long-running handlers therefore use
/// up their time slice and yield to other connections.
///
/// # Panics
///
/// Panics in the same cases as [`simulate`].
pub fn simulate_slow<T, F>(disk: &SimDisk, script: impl FnOnce(Standalone) -> F) -> T
where
    T: 'static,
    F: Future<Output = T> + 'static,
{
    let slow = |machine: &_, disk: &_| Env { clock: Arc::new(SlowClock::default()), ..default_env(machine, disk) };
    run(disk, &[], Rc::new(slow), script)
}

/// A test clock whose monotonic time advances by 5 ms on every read. This makes a connection use up its time slice
/// after two appends, so it must yield to other connections.
#[derive(Default)]
struct SlowClock(AtomicU64);

impl Clock for SlowClock {
    fn wall_ms(&self) -> i64 {
        sim_env::wall_ms()
    }

    fn monotonic_ms(&self) -> u64 {
        const STEP_MS: u64 = 5;
        sim_env::elapsed_ms() + self.0.fetch_add(STEP_MS, Ordering::Relaxed)
    }
}

fn default_env(machine: &Machine, disk: &SimDisk) -> Env {
    sim_env::env(machine, disk, 1)
}

fn run<T, F>(
    disk: &SimDisk,
    settings: &[(&str, &str)],
    make_env: Rc<EnvFactory>,
    script: impl FnOnce(Standalone) -> F,
) -> T
where
    T: 'static,
    F: Future<Output = T> + 'static,
{
    let options = Options { settings, ..Options::new("standalone script") };
    let result = script::run(options, vec![disk.clone()], make_env, |brokers| script(Standalone(brokers)));
    result.unwrap_or_else(|error| panic!("simulation failed: {error}")).0
}

/// Starts a broker on `disk` and returns its startup error, or `None` if it starts successfully.
pub fn start_error(disk: &SimDisk) -> Option<String> {
    run(disk, &[], Rc::new(default_env), async |broker| broker.0.wait_for_start(0).await.err())
}
