//! A simulated machine beside its disk and its links: a name, clocks of its own, and tasks that get their turns unless it is paused.
//!
//! It knows at any time whose turn it is and who waits, so that whatever does not go on can be named. And it says in which order tasks go
//! on that were woken together: for some of what they wait for, as a `watch` channel, that is left to chance.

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
use chronik_protocol::dice::Dice;
use parking_lot::Mutex;

use crate::world::elapsed_ms;

/// Turns that the tasks of a machine may take within one simulated millisecond. Who takes more goes round in a circle: time stands
/// still meanwhile, and all others with it.
const MOST_TURNS: u64 = 1_000_000;
/// Tasks that a report names one by one.
const MOST_NAMED: usize = 20;

thread_local! {
    static RUNNING: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// Clones are the same machine.
#[derive(Clone)]
pub struct Machine(Arc<Inner>);

struct Inner {
    name: String,
    /// How far its wall clock is ahead, in milliseconds.
    wall_offset_ms: i64,
    /// What its monotonic clock showed when the simulation began.
    monotonic_offset_ms: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_paused: bool,
    /// Tasks whose turn came while the machine was paused.
    held_up: Vec<Waker>,
    tasks: BTreeMap<u64, Task>,
    last_task: u64,
    /// Whose turn it is.
    running: Option<u64>,
    /// Tasks that were woken since that turn began. Theirs come after it.
    woken: BTreeMap<u64, Waker>,
    /// What decides which of them is first.
    chance: u64,
    /// The simulated millisecond in which turns are counted, and their number.
    turns: (u64, u64),
    runaway: Option<String>,
    /// By how much its wall clock has jumped, in milliseconds.
    jumped_ms: i64,
    /// How much longer than usual its disk takes for everything.
    disk_delay: Duration,
}

/// What a task is there for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Task,
    /// Work that may block a thread.
    Job,
}

struct Task {
    kind: Kind,
    began_ms: u64,
    spawned_by: Backtrace,
}

impl Machine {
    /// With clocks that are ahead by so many milliseconds.
    pub fn new(name: &str, wall_offset_ms: i64, monotonic_offset_ms: u64) -> Self {
        let state = Mutex::default();
        Machine(Arc::new(Inner { name: name.to_owned(), wall_offset_ms, monotonic_offset_ms, state }))
    }

    /// The machine whose turn it is on this thread.
    pub fn running() -> Option<Machine> {
        RUNNING.with_borrow(Clone::clone)
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    pub fn wall_offset_ms(&self) -> i64 {
        self.0.wall_offset_ms + self.0.state.lock().jumped_ms
    }

    /// Sets its wall clock so many milliseconds off what it would show.
    pub fn set_clock_jump(&self, jumped_ms: i64) {
        self.0.state.lock().jumped_ms = jumped_ms;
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

    /// Nothing runs on the machine until [`Machine::resume`]; time goes on, and what others send arrives.
    pub fn pause(&self) {
        self.0.state.lock().is_paused = true;
    }

    pub fn resume(&self) {
        let held_up = {
            let mut state = self.0.state.lock();
            state.is_paused = false;
            std::mem::take(&mut state.held_up)
        };
        held_up.into_iter().for_each(Waker::wake);
    }

    /// The task that took more turns than any may while time stood still.
    pub fn runaway(&self) -> Option<String> {
        self.0.state.lock().runaway.clone()
    }

    /// A future that runs when the machine does.
    pub fn task<T>(&self, kind: Kind, future: BoxFuture<'static, T>) -> OnMachine<T> {
        let mut state = self.0.state.lock();
        state.last_task += 1;
        let id = state.last_task;
        // Free of cost unless RUST_BACKTRACE asks for it.
        let task = Task { kind, began_ms: elapsed_ms(), spawned_by: Backtrace::capture() };
        state.tasks.insert(id, task);
        let alarm = Arc::new(Alarm { machine: self.clone(), id, waker: Mutex::new(Waker::noop().clone()) });
        OnMachine { alarm, future }
    }

    /// Whether this task may go on now; its waker is kept if not.
    fn begin_turn(&self, id: u64, waker: &Waker) -> bool {
        let mut state = self.0.state.lock();
        if state.is_paused {
            state.held_up.push(waker.clone());
            return false;
        }
        let now_ms = elapsed_ms();
        let turns = if state.turns.0 == now_ms { state.turns.1 + 1 } else { 1 };
        state.turns = (now_ms, turns);
        if turns > MOST_TURNS {
            let task = state.tasks.get(&id).map(|task| describe(id, task)).unwrap_or_default();
            state.runaway.get_or_insert(format!("{task} took {turns} turns while time stood still"));
            return false;
        }
        state.running = Some(id);
        true
    }

    fn end_turn(&self) {
        let mut state = self.0.state.lock();
        state.running = None;
        let mut woken: Vec<_> = std::mem::take(&mut state.woken).into_values().collect();
        let mut dice = Dice(state.chance);
        let order: Vec<_> = (0..woken.len()).rev().map(|left| dice.below(left as u64 + 1) as usize).collect();
        state.chance = dice.0;
        drop(state);
        order.into_iter().for_each(|next| woken.swap_remove(next).wake());
    }
}

/// What wakes a task of a machine.
struct Alarm {
    machine: Machine,
    id: u64,
    waker: Mutex<Waker>,
}

impl Wake for Alarm {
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

/// Who runs, and who waits: for tests that hang.
impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0.state.lock();
        let jobs = state.tasks.values().filter(|task| task.kind == Kind::Job).count();
        let paused = if state.is_paused { "paused, " } else { "" };
        write!(f, "{}: {paused}{} tasks and {jobs} jobs", self.0.name, state.tasks.len() - jobs)?;
        if let Some((id, task)) = state.running.and_then(|id| state.tasks.get_key_value(&id)) {
            write!(f, "\n  runs, and does not end its turn: {}", describe(*id, task))?;
        }
        for (id, task) in state.tasks.iter().filter(|(id, _)| state.running != Some(**id)).take(MOST_NAMED) {
            write!(f, "\n  waits: {}", describe(*id, task))?;
        }
        Ok(())
    }
}

fn describe(id: u64, task: &Task) -> String {
    let kind = if task.kind == Kind::Job { "job" } else { "task" };
    let by = match task.spawned_by.status() {
        BacktraceStatus::Captured => spawner(&task.spawned_by.to_string()).to_owned(),
        _ => "RUST_BACKTRACE=1 tells by whom".to_owned(),
    };
    format!("{kind} {id}, begun at {} ms ({by})", task.began_ms)
}

/// The innermost place of a backtrace that is neither in a door to the world nor in the world itself.
fn spawner(backtrace: &str) -> &str {
    let mut places = backtrace.lines().filter_map(|line| line.trim().strip_prefix("at "));
    let is_theirs =
        |place: &&str| place.contains("/crates/") && !place.contains("/crates/env/") && !place.contains("/crates/sim/");
    places.find(is_theirs).unwrap_or("the simulation")
}

/// A future of a machine.
pub struct OnMachine<T> {
    alarm: Arc<Alarm>,
    future: BoxFuture<'static, T>,
}

impl<T> Future for OnMachine<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let alarm = self.alarm.clone();
        if !alarm.machine.begin_turn(alarm.id, cx.waker()) {
            return Poll::Pending;
        }
        let _turn = Turn::of(&alarm.machine);
        alarm.waker.lock().clone_from(cx.waker());
        self.future.as_mut().poll(&mut Context::from_waker(&Waker::from(alarm.clone())))
    }
}

impl<T> Drop for OnMachine<T> {
    fn drop(&mut self) {
        self.alarm.machine.0.state.lock().tasks.remove(&self.alarm.id);
    }
}

/// Ends with the poll, even if that panics.
struct Turn(Machine);

impl Turn {
    fn of(machine: &Machine) -> Self {
        RUNNING.set(Some(machine.clone()));
        Turn(machine.clone())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        RUNNING.set(None);
        self.0.end_turn();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A task that counts its turns, and how often it has had one.
    fn counting(machine: &Machine) -> (OnMachine<()>, Arc<AtomicU64>) {
        let turns = Arc::new(AtomicU64::new(0));
        let counted = turns.clone();
        let count = std::future::poll_fn(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Poll::Pending
        });
        (machine.task(Kind::Task, Box::pin(count)), turns)
    }

    #[test]
    fn nothing_runs_on_a_paused_machine() {
        let machine = Machine::new("m", 0, 0);
        let (task, turns) = counting(&machine);
        let (mut task, mut cx) = (pin!(task), Context::from_waker(Waker::noop()));
        machine.pause();
        assert!(task.as_mut().poll(&mut cx).is_pending());
        assert_eq!(turns.load(Ordering::Relaxed), 0);
        machine.resume();
        assert!(task.as_mut().poll(&mut cx).is_pending());
        assert_eq!(turns.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn who_goes_round_in_a_circle_is_stopped_and_named() {
        let machine = Machine::new("m", 0, 0);
        let (task, turns) = counting(&machine);
        let (mut task, mut cx) = (pin!(task), Context::from_waker(Waker::noop()));
        for _ in 0..MOST_TURNS + 5 {
            assert!(task.as_mut().poll(&mut cx).is_pending());
        }
        assert_eq!(turns.load(Ordering::Relaxed), MOST_TURNS);
        assert!(machine.runaway().expect("it ran away").starts_with("task 1, "));
    }

    #[test]
    fn a_task_is_known_by_who_spawned_it() {
        let backtrace = "   0: task\n             at ./src/machine.rs:1:2\n   1: spawn\n             at /home/crates/env/src/task.rs:3:4\n   \
                         2: accept\n             at /home/crates/broker/src/network/listener.rs:5:6\n";
        assert_eq!(spawner(backtrace), "/home/crates/broker/src/network/listener.rs:5:6");
        assert_eq!(spawner(""), "the simulation");
    }
}
