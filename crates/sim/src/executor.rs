//! A deterministic executor for the tasks of all simulated machines.
//!
//! All tasks run on one thread, inside a Tokio runtime whose clock is paused. When no task is ready, the clock jumps to
//! the next timer or network event, so idle time costs nothing. Tasks that are woken together run in an order that
//! depends only on the seed, because some primitives, such as Tokio's `watch` channel, wake their waiters in a
//! nondeterministic order.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use chronik_env::net::BoxFuture;
use chronik_protocol::rng::Rng;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{coop, yield_now};
use tokio::time::{Instant, sleep_until};

use crate::machine::{Machine, TaskInfo, TaskKind};
use crate::network::Network;

/// The maximum number of task polls within one simulated millisecond. More polls indicate a busy loop, which would
/// prevent simulated time from advancing.
const MAX_POLLS_PER_MS: u64 = 1_000_000;

thread_local! {
    static NOW_MS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the simulated time since the start of the simulation, in milliseconds.
pub fn elapsed_ms() -> u64 {
    NOW_MS.get()
}

/// The index of a task. Indexes are never reused.
pub type TaskId = usize;

/// The part of the executor that wakers and spawners share.
#[derive(Default)]
pub struct Inbox(Mutex<Pending>);

#[derive(Default)]
struct Pending {
    woken: Vec<TaskId>,
    /// New tasks, each with the time in milliseconds at which it is first polled.
    spawned: Vec<(Machine, TaskInfo, u64, BoxFuture<'static, ()>)>,
    /// The executor's waker while it waits for Tokio's timers.
    executor: Option<Waker>,
}

impl Inbox {
    /// Adds a task to `machine` that is first polled after `delay_ms`.
    pub fn spawn(&self, machine: &Machine, info: TaskInfo, delay_ms: u64, future: BoxFuture<'static, ()>) {
        self.update(|pending| pending.spawned.push((machine.clone(), info, elapsed_ms() + delay_ms, future)));
    }

    pub fn wake(&self, ids: impl IntoIterator<Item = TaskId>) {
        self.update(|pending| pending.woken.extend(ids));
    }

    fn update(&self, change: impl FnOnce(&mut Pending)) {
        let mut pending = self.0.lock();
        change(&mut pending);
        if let Some(executor) = pending.executor.take() {
            executor.wake();
        }
    }
}

struct TaskWaker(TaskId, Arc<Inbox>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.1.wake([self.0]);
    }
}

struct Task {
    machine: Machine,
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
    is_ready: bool,
}

pub struct Executor {
    runtime: Rc<Runtime>,
    started_at: Instant,
    inbox: Arc<Inbox>,
    network: Arc<Network>,
    tasks: Vec<Option<Task>>,
    ready: VecDeque<TaskId>,
    /// The tasks that have not started yet, each with its start time in milliseconds.
    delayed: BinaryHeap<Reverse<(u64, TaskId)>>,
    rng: Rng,
    /// The number of polls in the current millisecond.
    polls: u64,
}

impl Executor {
    pub fn new(seed: u64, network: Arc<Network>) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = Rc::new(runtime.expect("a runtime without threads or I/O should start"));
        NOW_MS.set(0);
        Executor {
            started_at: runtime.block_on(async { Instant::now() }),
            runtime,
            inbox: Arc::default(),
            network,
            tasks: Vec::new(),
            ready: VecDeque::new(),
            delayed: BinaryHeap::new(),
            rng: Rng(seed),
            polls: 0,
        }
    }

    /// Adds a machine to the network. The offsets of its clocks are in milliseconds.
    pub fn add_machine(&self, name: &str, wall_offset_ms: i64, monotonic_offset_ms: u64) -> Machine {
        Machine::new(name, wall_offset_ms, monotonic_offset_ms, self.network.clone(), self.inbox.clone())
    }

    /// Adds a task that need not be `Send`.
    pub fn spawn(&mut self, machine: &Machine, future: impl Future<Output = ()> + 'static) {
        self.add_task(machine.clone(), TaskInfo::new(TaskKind::Task), elapsed_ms(), Box::pin(future));
    }

    fn add_task(&mut self, machine: Machine, info: TaskInfo, at_ms: u64, future: Pin<Box<dyn Future<Output = ()>>>) {
        let id = self.tasks.len();
        machine.add_task(id, info);
        let waker = Waker::from(Arc::new(TaskWaker(id, self.inbox.clone())));
        self.tasks.push(Some(Task { machine, future, waker, is_ready: false }));
        match at_ms > elapsed_ms() {
            true => self.delayed.push(Reverse((at_ms, id))),
            false => self.inbox.wake([id]),
        }
    }

    /// Drops all tasks of a machine without polling them again.
    pub fn kill(&mut self, machine: &Machine) {
        let runtime = self.runtime.clone();
        let _context = runtime.enter();
        self.accept_spawned();
        for id in machine.end_process() {
            self.tasks[id] = None;
        }
    }

    /// Runs the tasks until `deadline_ms`, or until `should_stop` returns true. That function is called whenever no
    /// task is ready.
    ///
    /// # Errors
    ///
    /// Fails if a task is in a busy loop.
    pub fn run(&mut self, deadline_ms: u64, should_stop: &mut dyn FnMut() -> bool) -> Result<(), String> {
        self.runtime.clone().block_on(coop::unconstrained(async {
            let mut timer = pin!(sleep_until(self.started_at));
            let result = poll_fn(|cx| {
                loop {
                    self.run_ready()?;
                    if should_stop() || elapsed_ms() >= deadline_ms {
                        return Poll::Ready(Ok(()));
                    }
                    self.inbox.0.lock().executor = Some(cx.waker().clone());
                    let next_job_ms = self.delayed.peek().map_or(u64::MAX, |next| next.0.0);
                    let next_ms = deadline_ms.min(next_job_ms).min(self.network.next_event_ms(cx.waker()));
                    let next = self.started_at + Duration::from_millis(next_ms);
                    if timer.deadline() != next {
                        timer.as_mut().reset(next);
                    }
                    std::task::ready!(timer.as_mut().poll(cx));
                }
            })
            .await;
            // Tokio wakes the tasks that have called `yield_now` only when this future yields too.
            yield_now().await;
            result
        }))
    }

    /// Delivers the events that are due, and polls tasks until none is ready.
    fn run_ready(&mut self) -> Result<(), String> {
        self.inbox.0.lock().executor = None;
        let now_ms = self.started_at.elapsed().as_millis() as u64;
        if NOW_MS.replace(now_ms) != now_ms {
            self.polls = 0;
        }
        self.network.deliver();
        while let Some(Reverse((_, id))) = self.delayed.peek().copied().filter(|next| next.0.0 <= now_ms) {
            self.delayed.pop();
            self.inbox.wake([id]);
        }
        loop {
            self.enqueue_woken();
            let Some(id) = self.ready.pop_front() else { return Ok(()) };
            let Some(task) = &mut self.tasks[id] else { continue };
            task.is_ready = false;
            self.polls += 1;
            if self.polls > MAX_POLLS_PER_MS {
                return Err(format!(
                    "{}: {} is in a busy loop: simulated time did not advance during {MAX_POLLS_PER_MS} polls",
                    task.machine.name(),
                    task.machine.describe_task(id)
                ));
            }
            if task.machine.poll(id, || task.future.as_mut().poll(&mut Context::from_waker(&task.waker))).is_ready() {
                self.tasks[id] = None;
            }
        }
    }

    fn accept_spawned(&mut self) {
        let spawned = std::mem::take(&mut self.inbox.0.lock().spawned);
        for (machine, info, at_ms, future) in spawned {
            self.add_task(machine, info, at_ms, future);
        }
    }

    fn enqueue_woken(&mut self) {
        self.accept_spawned();
        let woken = &mut self.inbox.0.lock().woken;
        woken.sort_unstable();
        woken.dedup();
        while !woken.is_empty() {
            let id = woken.swap_remove(self.rng.below(woken.len() as u64) as usize);
            if let Some(task) = self.tasks[id].as_mut().filter(|task| !task.is_ready) {
                task.is_ready = true;
                self.ready.push_back(id);
            }
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        let runtime = self.runtime.clone();
        let _context = runtime.enter();
        // Dropping a task can spawn another.
        while !self.tasks.is_empty() {
            self.tasks.clear();
            self.accept_spawned();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn executor() -> (Executor, Machine) {
        let executor = Executor::new(0, Arc::new(Network::new(0, 1)));
        let machine = executor.add_machine("m", 0, 0);
        (executor, machine)
    }

    #[test]
    fn paused_or_killed_machine_runs_no_tasks() {
        let ((mut executor, machine), ticks) = (executor(), Rc::new(Cell::new(0)));
        let counted = ticks.clone();
        executor.spawn(&machine, async move {
            loop {
                tokio::time::sleep(Duration::from_millis(10)).await;
                counted.set(counted.get() + 1);
            }
        });
        let ticks_at = |executor: &mut Executor, at_ms| executor.run(at_ms, &mut || false).map(|()| ticks.get());
        assert_eq!(ticks_at(&mut executor, 35), Ok(3));
        machine.pause();
        assert_eq!(ticks_at(&mut executor, 100), Ok(3));
        machine.resume();
        assert_eq!(ticks_at(&mut executor, 115), Ok(5));
        executor.kill(&machine);
        assert_eq!(ticks_at(&mut executor, 200), Ok(5));
    }

    #[test]
    fn busy_loop_is_stopped_and_reported() {
        let (mut executor, machine) = executor();
        let spin = poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        executor.spawn(&machine, spin);
        assert!(executor.run(1, &mut || false).is_err_and(|error| error.starts_with("m: task 0, ")));
    }
}
