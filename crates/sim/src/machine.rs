//! A simulated machine: a host name, clock offsets, and a set of tasks that can be paused.
//!
//! The machine tracks which task is running and which are waiting, so that a stalled simulation can be diagnosed. It
//! also determines the order of tasks that are woken during the same poll, because some primitives, such as Tokio's
//! `watch` channel, wake their waiters in a nondeterministic order.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use chronik_env::net::BoxFuture;
use chronik_protocol::rng::Rng;
use parking_lot::{Mutex, MutexGuard};

use crate::network_faults::NetworkFaults;
use crate::sim_env::elapsed_ms;

/// The maximum number of task polls per machine within one simulated millisecond. More polls indicate a busy loop,
/// which would prevent simulated time from advancing.
const MAX_POLLS_PER_MS: u64 = 1_000_000;
/// The maximum number of waiting tasks listed in a report.
const MAX_REPORTED_TASKS: usize = 20;

thread_local! {
    static RUNNING: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// A handle to a simulated machine. Clones share the same state.
#[derive(Clone)]
pub struct Machine(Arc<Inner>);

struct Inner {
    name: String,
    /// The offset of the wall clock from true time, in milliseconds. Positive values are ahead.
    wall_offset_ms: i64,
    /// The reading of the monotonic clock at the start of the simulation, in milliseconds.
    monotonic_offset_ms: u64,
    state: Mutex<State>,
    network: Mutex<NetworkFaults>,
}

#[derive(Default)]
struct State {
    is_paused: bool,
    /// The wakers of tasks that were polled while the machine was paused.
    suspended: Vec<Waker>,
    tasks: BTreeMap<u64, Task>,
    last_task: u64,
    /// The ID of the task that is being polled.
    running: Option<u64>,
    /// The tasks woken during the current poll. Their wakeups are deferred until the poll ends.
    woken: BTreeMap<u64, Waker>,
    /// The state of the RNG that picks the wakeup order when one task poll wakes several other tasks.
    rng_state: u64,
    /// The current simulated millisecond and the number of task polls within it, for detecting busy loops.
    polls: (u64, u64),
    busy_loop: Option<String>,
    /// The injected wall clock jump, in milliseconds.
    jump_ms: i64,
    /// The extra latency added to every blocking job, to simulate a slow disk.
    disk_delay: Duration,
}

/// The type of a task: an async task or a blocking job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    Task,
    /// Work that runs on the blocking thread pool in a real broker.
    Job,
}

struct Task {
    kind: TaskKind,
    started_ms: u64,
    spawned_by: Backtrace,
}

impl Machine {
    /// Creates a machine whose wall clock and monotonic clock are ahead by the given offsets, in milliseconds.
    pub fn new(name: &str, wall_offset_ms: i64, monotonic_offset_ms: u64) -> Self {
        let (state, network) = (Mutex::default(), Mutex::default());
        Machine(Arc::new(Inner { name: name.to_owned(), wall_offset_ms, monotonic_offset_ms, state, network }))
    }

    /// Returns the machine whose task is being polled on this thread, if any.
    pub fn running() -> Option<Machine> {
        RUNNING.with_borrow(Clone::clone)
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the faults and counters of this machine's DNS lookups and outgoing connections.
    pub fn network(&self) -> MutexGuard<'_, NetworkFaults> {
        self.0.network.lock()
    }

    pub fn wall_offset_ms(&self) -> i64 {
        self.0.wall_offset_ms + self.0.state.lock().jump_ms
    }

    /// Shifts the wall clock by `jump_ms` milliseconds, replacing any previous jump. Zero restores the original time.
    pub fn set_clock_jump(&self, jump_ms: i64) {
        self.0.state.lock().jump_ms = jump_ms;
    }

    pub fn disk_delay(&self) -> Duration {
        self.0.state.lock().disk_delay
    }

    pub fn set_disk_delay(&self, delay: Duration) {
        self.0.state.lock().disk_delay = delay;
    }

    pub fn monotonic_offset_ms(&self) -> u64 {
        self.0.monotonic_offset_ms
    }

    /// Suspends all tasks until [`Machine::resume`] is called. Time keeps advancing and network traffic still arrives.
    pub fn pause(&self) {
        self.0.state.lock().is_paused = true;
    }

    pub fn resume(&self) {
        let suspended = {
            let mut state = self.0.state.lock();
            state.is_paused = false;
            std::mem::take(&mut state.suspended)
        };
        suspended.into_iter().for_each(Waker::wake);
    }

    /// Returns a description of the task that is stuck in a busy loop, if any. A task counts as stuck if it is polled
    /// too many times within one simulated millisecond.
    pub fn busy_loop(&self) -> Option<String> {
        self.0.state.lock().busy_loop.clone()
    }

    /// Wraps `future` so that it is tracked by this machine and only runs while the machine is not paused.
    pub fn task<T>(&self, kind: TaskKind, future: BoxFuture<'static, T>) -> MachineTask<T> {
        let mut state = self.0.state.lock();
        state.last_task += 1;
        let id = state.last_task;
        // Capturing a backtrace is free unless `RUST_BACKTRACE` is set.
        let task = Task { kind, started_ms: elapsed_ms(), spawned_by: Backtrace::capture() };
        state.tasks.insert(id, task);
        let task_waker = Arc::new(TaskWaker { machine: self.clone(), id, waker: Mutex::new(Waker::noop().clone()) });
        MachineTask { task_waker, future }
    }

    /// Returns whether the task may be polled now. If the machine is paused, saves the waker so that `resume` can wake
    /// the task.
    fn begin_poll(&self, id: u64, waker: &Waker) -> bool {
        let mut state = self.0.state.lock();
        if state.is_paused {
            state.suspended.push(waker.clone());
            return false;
        }
        let now_ms = elapsed_ms();
        let polls = if state.polls.0 == now_ms { state.polls.1 + 1 } else { 1 };
        state.polls = (now_ms, polls);
        if polls > MAX_POLLS_PER_MS {
            let task = state.tasks.get(&id).map(|task| describe(id, task)).unwrap_or_default();
            state.busy_loop.get_or_insert(format!(
                "{task} is in a busy loop: the machine reached {polls} polls without simulated time advancing"
            ));
            return false;
        }
        state.running = Some(id);
        true
    }

    fn end_poll(&self) {
        let mut state = self.0.state.lock();
        state.running = None;
        let mut woken: Vec<_> = std::mem::take(&mut state.woken).into_values().collect();
        let mut rng = Rng(state.rng_state);
        let order: Vec<_> = (0..woken.len()).rev().map(|left| rng.below(left as u64 + 1) as usize).collect();
        state.rng_state = rng.0;
        drop(state);
        order.into_iter().for_each(|next| woken.swap_remove(next).wake());
    }
}

/// A task's waker. It defers the wakeup while a task of the same machine is being polled.
struct TaskWaker {
    machine: Machine,
    id: u64,
    waker: Mutex<Waker>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let waker = self.waker.lock().clone();
        let mut state = self.machine.0.state.lock();
        if state.running.is_some() {
            state.woken.insert(self.id, waker);
        } else {
            drop(state);
            waker.wake();
        }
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

fn describe(id: u64, task: &Task) -> String {
    let kind = if task.kind == TaskKind::Job { "job" } else { "task" };
    let location = match task.spawned_by.status() {
        BacktraceStatus::Captured => spawn_location(&task.spawned_by.to_string()).to_owned(),
        _ => "set RUST_BACKTRACE=1 to see where it was spawned".to_owned(),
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

/// A future that is scheduled by a simulated machine.
pub struct MachineTask<T> {
    task_waker: Arc<TaskWaker>,
    future: BoxFuture<'static, T>,
}

impl<T> Future for MachineTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let task_waker = self.task_waker.clone();
        if !task_waker.machine.begin_poll(task_waker.id, cx.waker()) {
            return Poll::Pending;
        }
        let _guard = PollGuard::new(&task_waker.machine);
        task_waker.waker.lock().clone_from(cx.waker());
        self.future.as_mut().poll(&mut Context::from_waker(&Waker::from(task_waker.clone())))
    }
}

impl<T> Drop for MachineTask<T> {
    fn drop(&mut self) {
        self.task_waker.machine.0.state.lock().tasks.remove(&self.task_waker.id);
    }
}

/// A guard that marks a machine as running for the duration of one poll, and clears the mark even if the poll panics.
struct PollGuard(Machine);

impl PollGuard {
    fn new(machine: &Machine) -> Self {
        RUNNING.set(Some(machine.clone()));
        PollGuard(machine.clone())
    }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        RUNNING.set(None);
        self.0.end_poll();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Returns a task that never completes, and a counter of how often it has been polled.
    fn counting_task(machine: &Machine) -> (MachineTask<()>, Arc<AtomicU64>) {
        let polls = Arc::new(AtomicU64::new(0));
        let counted = polls.clone();
        let count = std::future::poll_fn(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Poll::Pending
        });
        (machine.task(TaskKind::Task, Box::pin(count)), polls)
    }

    #[test]
    fn paused_machine_does_not_poll_tasks() {
        let machine = Machine::new("m", 0, 0);
        let (task, polls) = counting_task(&machine);
        let (mut task, mut cx) = (pin!(task), Context::from_waker(Waker::noop()));
        machine.pause();
        assert!(task.as_mut().poll(&mut cx).is_pending());
        assert_eq!(polls.load(Ordering::Relaxed), 0);
        machine.resume();
        assert!(task.as_mut().poll(&mut cx).is_pending());
        assert_eq!(polls.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn busy_loop_is_stopped_and_reported() {
        let machine = Machine::new("m", 0, 0);
        let (task, polls) = counting_task(&machine);
        let (mut task, mut cx) = (pin!(task), Context::from_waker(Waker::noop()));
        for _ in 0..MAX_POLLS_PER_MS + 5 {
            assert!(task.as_mut().poll(&mut cx).is_pending());
        }
        assert_eq!(polls.load(Ordering::Relaxed), MAX_POLLS_PER_MS);
        assert!(machine.busy_loop().expect("the busy loop should be detected").starts_with("task 1, "));
    }

    #[test]
    fn spawn_location_skips_env_and_sim_frames() {
        let backtrace = "   0: task\n             at ./src/machine.rs:1:2\n   1: spawn\n             at \
             /home/crates/env/src/task.rs:3:4\n   2: accept\n             at \
             /home/crates/broker/src/network/listener.rs:5:6\n";
        assert_eq!(spawn_location(backtrace), "/home/crates/broker/src/network/listener.rs:5:6");
        assert_eq!(spawn_location(""), "the simulation");
    }
}
