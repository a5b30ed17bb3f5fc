//! A simulated machine: a host on the network, its clocks, the speed of its disk, and the tasks of its process.
//!
//! The machine tracks which task is running and which are waiting, so that a stalled simulation can be diagnosed.

use std::backtrace::Backtrace;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::Duration;

use chronik_env::net::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use crate::executor::{Inbox, TaskId, elapsed_ms};
use crate::network::{HostId, Network};
use crate::network_faults::NetworkFaults;

/// The maximum number of waiting tasks listed in a report.
const MAX_REPORTED_TASKS: usize = 20;

/// Whether reports say where each task was spawned. This makes the simulation several times slower.
static HAS_BACKTRACES: LazyLock<bool> = LazyLock::new(|| std::env::var_os("CHRONIK_SIM_BACKTRACES").is_some());

thread_local! {
    static RUNNING: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// A handle to a simulated machine. Clones share the same state.
#[derive(Clone)]
pub struct Machine(Arc<Inner>);

struct Inner {
    name: String,
    host: HostId,
    /// The offset of the wall clock from true time, in milliseconds. Positive values are ahead.
    wall_offset_ms: i64,
    /// The reading of the monotonic clock at the start of the simulation, in milliseconds.
    monotonic_offset_ms: u64,
    state: Mutex<State>,
    faults: Mutex<NetworkFaults>,
    network: Arc<Network>,
    inbox: Arc<Inbox>,
}

#[derive(Default)]
struct State {
    /// The number of processes that have ended on this machine.
    process: u64,
    is_paused: bool,
    /// See [`DiskTiming::interrupt_at_operations`].
    is_interrupted: bool,
    /// The tasks that became ready while the machine was paused.
    suspended: Vec<TaskId>,
    tasks: BTreeMap<TaskId, TaskInfo>,
    /// The task that is being polled.
    running: Option<TaskId>,
    /// Whether a task was polled since the last call to [`Machine::take_has_run`].
    has_run: bool,
    clock_error: ClockError,
    disk: DiskTiming,
}

/// An injected error of the wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockError {
    pub jump_ms: i64,
    /// The number of milliseconds that the clock gains in each millisecond after `since_ms`.
    pub drift: i64,
    pub since_ms: u64,
}

/// The injected faults that affect a machine's blocking jobs.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskTiming {
    /// The extra latency of every job, in milliseconds.
    pub delay_ms: u64,
    /// The simulated time in milliseconds before which no new job completes.
    pub stalled_until_ms: u64,
    /// If set, no task runs after the next job that performs at least this many disk operations. The disk's history
    /// then contains that job's operations, so that the machine can crash between two of them.
    pub interrupt_at_operations: Option<usize>,
}

/// The type of a task: an async task or a blocking job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    Task,
    /// Work that runs on the blocking thread pool in a real broker.
    Job,
}

/// The description of a task in reports.
pub struct TaskInfo {
    kind: TaskKind,
    started_ms: u64,
    spawned_by: Option<Box<Backtrace>>,
}

impl TaskInfo {
    pub fn new(kind: TaskKind) -> Self {
        let spawned_by = HAS_BACKTRACES.then(|| Box::new(Backtrace::force_capture()));
        TaskInfo { kind, started_ms: elapsed_ms(), spawned_by }
    }
}

impl Machine {
    pub(crate) fn new(
        name: &str,
        wall_offset_ms: i64,
        monotonic_offset_ms: u64,
        network: Arc<Network>,
        inbox: Arc<Inbox>,
    ) -> Self {
        let state = Mutex::default();
        let faults = Mutex::default();
        let host = network.add_host(name);
        let name = name.to_owned();
        Machine(Arc::new(Inner { name, host, wall_offset_ms, monotonic_offset_ms, state, faults, network, inbox }))
    }

    /// Returns the machine whose task is being polled on this thread, if any.
    pub fn running() -> Option<Machine> {
        RUNNING.with_borrow(Clone::clone)
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the network that this machine is attached to, and the machine's ID in it.
    pub(crate) fn host(&self) -> (&Arc<Network>, HostId) {
        (&self.0.network, self.0.host)
    }

    /// Returns the faults and counters of this machine's DNS lookups and outgoing connections.
    pub fn network(&self) -> MutexGuard<'_, NetworkFaults> {
        self.0.faults.lock()
    }

    pub fn wall_offset_ms(&self) -> i64 {
        let ClockError { jump_ms, drift, since_ms } = self.0.state.lock().clock_error;
        self.0.wall_offset_ms + jump_ms + drift * elapsed_ms().saturating_sub(since_ms) as i64
    }

    /// Shifts the wall clock by `jump_ms` milliseconds, replacing any previous error. Zero restores the original time.
    pub fn set_clock_jump(&self, jump_ms: i64) {
        self.set_clock_error(ClockError { jump_ms, ..ClockError::default() });
    }

    pub(crate) fn set_clock_error(&self, error: ClockError) {
        self.0.state.lock().clock_error = error;
    }

    /// Adds `delay` to every blocking job that starts from now on, to simulate a slow disk.
    pub fn set_disk_delay(&self, delay: Duration) {
        self.0.state.lock().disk.delay_ms = delay.as_millis() as u64;
    }

    pub(crate) fn disk_timing(&self) -> DiskTiming {
        self.0.state.lock().disk
    }

    pub(crate) fn set_disk_timing(&self, timing: DiskTiming) {
        self.0.state.lock().disk = timing;
    }

    pub fn monotonic_offset_ms(&self) -> u64 {
        self.0.monotonic_offset_ms
    }

    /// Suspends all tasks until [`Machine::resume`] is called. Time keeps advancing and network traffic still arrives.
    pub fn pause(&self) {
        self.0.state.lock().is_paused = true;
    }

    pub fn resume(&self) {
        let mut state = self.0.state.lock();
        state.is_paused = false;
        self.0.inbox.wake(state.suspended.drain(..));
    }

    /// Stops running tasks until the process is ended.
    pub(crate) fn interrupt(&self) {
        self.0.state.lock().is_interrupted = true;
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.0.state.lock().is_interrupted
    }

    /// Returns a number that identifies the machine's current process.
    pub(crate) fn process(&self) -> u64 {
        self.0.state.lock().process
    }

    /// Adds a task that starts after `delay_ms`, unless `process` has ended.
    pub(crate) fn spawn(&self, process: u64, kind: TaskKind, delay_ms: u64, future: BoxFuture<'static, ()>) {
        if process == self.process() {
            self.0.inbox.spawn(self, TaskInfo::new(kind), delay_ms, future);
        }
    }

    pub(crate) fn add_task(&self, id: TaskId, info: TaskInfo) {
        self.0.state.lock().tasks.insert(id, info);
    }

    /// Ends the current process, and returns its tasks for the executor to drop.
    pub(crate) fn end_process(&self) -> Vec<TaskId> {
        let mut state = self.0.state.lock();
        (state.process, state.is_paused, state.is_interrupted) = (state.process + 1, false, false);
        state.suspended.clear();
        std::mem::take(&mut state.tasks).into_keys().collect()
    }

    /// Calls `poll` to run the task `id`. If the machine is paused, the task is instead woken when it resumes.
    pub(crate) fn poll(&self, id: TaskId, poll: impl FnOnce() -> Poll<()>) -> Poll<()> {
        let mut state = self.0.state.lock();
        if state.is_paused || state.is_interrupted {
            state.suspended.push(id);
            return Poll::Pending;
        }
        (state.running, state.has_run) = (Some(id), true);
        drop(state);
        let outer = RUNNING.replace(Some(self.clone()));
        let result = poll();
        RUNNING.set(outer);
        let mut state = self.0.state.lock();
        state.running = None;
        if result.is_ready() {
            state.tasks.remove(&id);
        }
        result
    }

    /// Sets the machine to which code outside the executor's tasks belongs, such as a task that a script spawns with
    /// Tokio.
    pub(crate) fn set_default(machine: Option<Machine>) {
        RUNNING.set(machine);
    }

    /// Returns the type of the task that is being polled, if it belongs to this machine.
    pub(crate) fn running_kind(&self) -> Option<TaskKind> {
        let state = self.0.state.lock();
        Some(state.tasks.get(&state.running?)?.kind)
    }

    /// Returns whether a task has run since the previous call.
    pub(crate) fn take_has_run(&self) -> bool {
        std::mem::take(&mut self.0.state.lock().has_run)
    }

    pub(crate) fn describe_task(&self, id: TaskId) -> String {
        self.0.state.lock().tasks.get(&id).map(|task| describe(id, task)).unwrap_or_default()
    }
}

/// Lists the running and waiting tasks, for diagnosing tests that hang.
impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0.state.lock();
        let jobs = state.tasks.values().filter(|task| task.kind == TaskKind::Job).count();
        let paused = if state.is_paused { "paused, " } else { "" };
        write!(f, "{}: {paused}{} tasks and {jobs} jobs", self.0.name, state.tasks.len() - jobs)?;
        if let Some((id, task)) = state.running.and_then(|id| state.tasks.get_key_value(&id)) {
            write!(f, "\n  running and has not yielded: {}", describe(*id, task))?;
        }
        for (id, task) in state.tasks.iter().filter(|(id, _)| state.running != Some(**id)).take(MAX_REPORTED_TASKS) {
            write!(f, "\n  waiting: {}", describe(*id, task))?;
        }
        Ok(())
    }
}

fn describe(id: TaskId, task: &TaskInfo) -> String {
    let kind = if task.kind == TaskKind::Job { "job" } else { "task" };
    let location = match &task.spawned_by {
        Some(backtrace) => spawn_location(&backtrace.to_string()).to_owned(),
        None => "set CHRONIK_SIM_BACKTRACES=1 to see where it was spawned".to_owned(),
    };
    format!("{kind} {id}, started at {} ms ({location})", task.started_ms)
}

/// Returns the innermost source location in `backtrace` that is in a workspace crate other than `env` and `sim`.
fn spawn_location(backtrace: &str) -> &str {
    let mut locations = backtrace.lines().filter_map(|line| line.trim().strip_prefix("at "));
    let is_broker_code = |location: &&str| {
        location.contains("/crates/") && !location.contains("/crates/env/") && !location.contains("/crates/sim/")
    };
    locations.find(is_broker_code).unwrap_or("the simulation")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spawn_location_skips_env_and_sim_frames() {
        let backtrace = "   0: task\n             at ./src/machine.rs:1:2\n   1: spawn\n             at \
             /home/crates/env/src/task.rs:3:4\n   2: accept\n             at \
             /home/crates/broker/src/network/listener.rs:5:6\n";
        assert_eq!(spawn_location(backtrace), "/home/crates/broker/src/network/listener.rs:5:6");
        assert_eq!(spawn_location(""), "the simulation");
    }
}
