//! Runs every fuzz target on its seed inputs and on deterministic mutations of them, without instrumentation.
//!
//! `CHRONIK_FUZZ_EXECUTIONS` sets the number of executions per target (default 20,000), and `CHRONIK_FUZZ_SEED` sets
//! the RNG seed (default 0). A panic prints the failing input in hexadecimal. An abort cannot do so; set
//! `CHRONIK_FUZZ_TRACE` to print each input before it runs.

use std::fmt::Write as _;
use std::io::Write as _;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use chronik_fuzz::mutate::{Rng, mutate};
use chronik_fuzz::{TARGETS, Target};

/// Timeout for one input. It far exceeds what any input needs on a busy machine.
const INPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// A lock that runs the targets one at a time, because the memory limit applies to the whole process.
static SERIAL: Mutex<()> = Mutex::new(());

fn env_number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// A watchdog that prints the current input and aborts the process if that input runs longer than [`INPUT_TIMEOUT`].
#[derive(Default)]
struct Watchdog {
    state: Mutex<WatchdogState>,
    changed: Condvar,
}

#[derive(Default)]
struct WatchdogState {
    input: Vec<u8>,
    executions: u64,
    done: bool,
}

impl Watchdog {
    fn start_input(&self, input: &[u8]) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.input.clear();
        state.input.extend_from_slice(input);
        state.executions += 1;
    }

    fn finish(&self) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).done = true;
        self.changed.notify_all();
    }

    fn run(&self, name: &str) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        while !state.done {
            let before = state.executions;
            let (now, waited) = self.changed.wait_timeout(state, INPUT_TIMEOUT).unwrap_or_else(PoisonError::into_inner);
            state = now;
            if waited.timed_out() && state.executions == before && !state.done {
                eprintln!("{name}: input timed out after {INPUT_TIMEOUT:?}: {}", hex(&state.input));
                std::process::abort();
            }
        }
    }
}

/// A guard that stops the watchdog when dropped, and prints the current input if the target panicked.
struct RunGuard<'a>(&'a Watchdog, &'static str);

impl Drop for RunGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
            eprintln!("{}: execution {} failed on input: {}", self.1, state.executions, hex(&state.input));
        }
        self.0.finish();
    }
}

fn smoke(target: &'static Target) {
    let _serial = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    let (executions, seed) = (env_number("CHRONIK_FUZZ_EXECUTIONS", 20_000), env_number("CHRONIK_FUZZ_SEED", 0));
    let trace = std::env::var_os("CHRONIK_FUZZ_TRACE").is_some();
    let watchdog = Arc::new(Watchdog::default());
    let watchdog_thread = {
        let watchdog = Arc::clone(&watchdog);
        std::thread::spawn(move || watchdog.run(target.name))
    };
    let seeds = (target.seeds)();
    assert!(!seeds.is_empty(), "{} has no seeds", target.name);
    {
        let _guard = RunGuard(&watchdog, target.name);
        let mut rng = Rng::new(seed);
        let mutations = std::iter::from_fn(|| Some(mutate(&mut rng, &seeds)));
        for input in seeds.iter().cloned().chain(mutations).take(executions as usize) {
            if trace {
                // Write to stderr directly, because the test harness buffers `eprintln!` output until the test ends.
                writeln!(std::io::stderr(), "{}: {}", target.name, hex(&input)).expect("standard error is open");
            }
            watchdog.start_input(&input);
            (target.run)(&input);
        }
    }
    watchdog_thread.join().expect("the watchdog thread does not panic");
}

macro_rules! smoke_tests {
    ($($name:ident)*) => {
        const NAMES: &[&str] = &[$(stringify!($name)),*];
        $(#[test]
        fn $name() {
            let target = TARGETS.iter().find(|target| target.name == stringify!($name));
            smoke(target.expect("each smoke test is named after a target"));
        })*
    };
}

smoke_tests! { frame request response message records storage journal metadata metadata_log peer config authentication backup }

#[test]
fn every_target_has_a_smoke_test() {
    let names: Vec<_> = TARGETS.iter().map(|target| target.name).collect();
    assert_eq!(names, NAMES);
}
