//! The threads and signal handling of the process. Four kinds of thread each run a single-threaded async runtime: the
//! workers, one thread for the controller and the metadata quorum, one for TLS and SASL handshakes, and the threads for
//! expensive requests. Each [`Pool`] has its own threads for blocking I/O.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle, Scope};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use super::{Options, usage};
use crate::net::BoxFuture;
use crate::task::{IS_WORKER, Job, Pool, Tasks, Usage};

/// The production executor. Dropping it without calling [`RealTasks::shutdown`] stops the threads but does not wait for
/// them to exit.
pub struct RealTasks {
    workers: Vec<Handle>,
    control: Handle,
    handshake: Handle,
    bulk: Vec<Handle>,
    /// The number of futures spawned on the bulk threads, which take turns.
    bulk_spawned: AtomicUsize,
    queues: Vec<(Pool, Arc<JobQueue>)>,
    running: Mutex<ThreadHandles>,
}

/// The handles for stopping and joining the threads. They are empty after shutdown.
#[derive(Default)]
struct ThreadHandles {
    /// One sender per runtime. Dropping a sender stops its runtime.
    runtime_stops: Vec<oneshot::Sender<()>>,
    runtimes: Vec<JoinHandle<()>>,
    blocking: Vec<JoinHandle<()>>,
}

impl RealTasks {
    /// Starts the threads `worker-N`, `control`, `handshake` and `bulk-N`, and the first thread of each [`Pool`].
    ///
    /// # Errors
    ///
    /// Returns an error if a thread or an async runtime cannot be created. Threads that were already started are
    /// stopped.
    pub fn start(options: &Options) -> io::Result<Self> {
        let mut running = ThreadHandles::default();
        let workers: Vec<_> = (0..options.workers.max(1))
            .map(|n| start_runtime(format!("worker-{n}"), &mut running))
            .collect::<io::Result<_>>()?;
        workers.iter().for_each(|worker| drop(worker.spawn(async { IS_WORKER.set(true) })));
        let control = start_runtime("control".to_owned(), &mut running)?;
        let handshake = start_runtime("handshake".to_owned(), &mut running)?;
        let bulk: Vec<_> = (0..(options.workers / 2).max(1))
            .map(|n| start_runtime(format!("bulk-{n}"), &mut running))
            .collect::<io::Result<_>>()?;
        bulk.iter().for_each(|thread| drop(thread.spawn(async { lower_thread_priority(10) })));
        // Clients abandon a handshake after 10 seconds, so this thread needs a larger share than the bulk threads.
        drop(handshake.spawn(async { lower_thread_priority(5) }));
        let pools = options.pools();
        let queues = pools.iter().map(|(pool, ..)| (*pool, Arc::default())).collect();
        let bulk_spawned = AtomicUsize::new(0);
        let tasks = RealTasks { workers, control, handshake, bulk, bulk_spawned, queues, running: Mutex::new(running) };
        for ((_, name, threads), (_, queue)) in pools.into_iter().zip(&tasks.queues) {
            let queue: Arc<JobQueue> = Arc::clone(queue);
            let serve = move || thread::scope(|scope| queue.serve(scope, name, threads));
            let thread = thread::Builder::new().name(format!("{name}-0")).spawn(serve)?;
            tasks.running.lock().blocking.push(thread);
        }
        Ok(tasks)
    }

    /// Runs a future on the control plane runtime and blocks the calling thread until it completes. Returns `None` if
    /// the future panicked or the executor was shut down first. Must not be called from one of this executor's threads.
    pub fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.control.spawn(async move {
            // The send cannot fail, because the receiver below waits until it has the value.
            let _ = sender.send(future.await);
        });
        receiver.recv().ok()
    }

    /// Stops all threads and waits for them to exit. The runtimes stop first and drop their unfinished futures. The
    /// blocking threads then finish their queued jobs. Futures and jobs submitted later are dropped without running.
    /// Must not be called from one of this executor's threads.
    pub fn shutdown(&self) {
        let running = std::mem::take(&mut *self.running.lock());
        drop(running.runtime_stops);
        join(running.runtimes);
        self.queues.iter().for_each(|(_, queue)| queue.close());
        join(running.blocking);
    }
}

impl Drop for RealTasks {
    fn drop(&mut self) {
        self.queues.iter().for_each(|(_, queue)| queue.close());
    }
}

impl Tasks for RealTasks {
    fn workers(&self) -> usize {
        self.workers.len()
    }

    fn spawn_on(&self, worker: usize, future: BoxFuture<'static, ()>) {
        self.workers[worker % self.workers.len()].spawn(future);
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        self.control.spawn(future);
    }

    fn spawn_handshake(&self, future: BoxFuture<'static, ()>) {
        self.handshake.spawn(future);
    }

    fn spawn_bulk(&self, future: BoxFuture<'static, ()>) {
        self.bulk[self.bulk_spawned.fetch_add(1, Ordering::Relaxed) % self.bulk.len()].spawn(future);
    }

    fn run_blocking(&self, job: Job) {
        self.run_on(Pool::Blocking, job);
    }

    fn run_on(&self, pool: Pool, job: Job) {
        self.queues.iter().find(|(found, _)| *found == pool).expect("every pool has a queue").1.push(job);
    }

    fn after_current_task(&self, work: Job) {
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(async move { work() })),
            Err(_) => work(),
        }
    }

    fn pause_thread(&self, duration: Duration) {
        thread::sleep(duration);
    }

    fn open_file_limit(&self) -> u64 {
        rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
    }

    fn usage(&self) -> Option<Usage> {
        let busy = self.workers.iter().map(|worker| worker.metrics().worker_total_busy_duration(0).as_secs_f64());
        usage::current(busy.sum::<f64>() / self.workers.len() as f64)
    }
}

/// Starts a thread with its own runtime. The thread runs until its sender in `runtime_stops` is dropped.
fn start_runtime(name: String, running: &mut ThreadHandles) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let (stop, stopped) = oneshot::channel::<()>();
    let thread = thread::Builder::new().name(name).spawn(move || {
        // The receiver returns an error when the sender is dropped, which is the signal to stop.
        let _ = runtime.block_on(stopped);
        runtime.shutdown_background();
    })?;
    running.runtime_stops.push(stop);
    running.runtimes.push(thread);
    Ok(handle)
}

/// Raises the calling thread's nice value. 5 gives it about a quarter of a contended CPU, and 10 about a tenth. Its
/// work then cannot starve the workers, but still makes progress while the broker is busy. Only Linux has per-thread
/// nice values. On other systems, or if the call fails, the priority is unchanged.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
fn lower_thread_priority(nice: i32) {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(nice);
}

fn join(threads: Vec<JoinHandle<()>>) {
    for thread in threads {
        // A join fails only after a panic, which the panic hook has already reported.
        let _ = thread.join();
    }
}

/// A FIFO queue of jobs for a blocking thread pool. The queue itself is unbounded, so each submitter must limit the
/// number of jobs that it has in flight.
#[derive(Default)]
struct JobQueue {
    state: Mutex<QueueState>,
    wake: Condvar,
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    closed: bool,
    idle_threads: usize,
    /// The number of threads besides the first.
    added_threads: usize,
}

impl JobQueue {
    fn push(&self, job: Job) {
        let mut state = self.state.lock();
        if state.closed {
            // The lock is released first because dropping the job can drop channel senders, which runs arbitrary code.
            drop(state);
            drop(job);
            return;
        }
        state.jobs.push_back(job);
        drop(state);
        self.wake.notify_one();
    }

    fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_all();
    }

    /// Runs jobs until the queue is closed and empty.
    ///
    /// The last idle thread starts another before it runs a job, up to `max_threads`. Submitters start none, because a
    /// thread inherits the priority of its creator.
    fn serve<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, name: &'static str, max_threads: usize) {
        while let Some((job, new_thread)) = self.next(max_threads) {
            if let Some(n) = new_thread {
                let builder = thread::Builder::new().name(format!("{name}-{n}"));
                if builder.spawn_scoped(scope, move || self.serve(scope, name, max_threads)).is_err() {
                    // The existing threads serve the queue, and the next job causes another attempt.
                    self.state.lock().added_threads -= 1;
                }
            }
            job();
        }
    }

    /// Waits for a job. Also returns the number of the thread that the caller must start, if any.
    fn next(&self, max_threads: usize) -> Option<(Job, Option<usize>)> {
        let mut state = self.state.lock();
        loop {
            if let Some(job) = state.jobs.pop_front() {
                let grows = state.idle_threads == 0 && state.added_threads + 1 < max_threads;
                state.added_threads += usize::from(grows);
                return Some((job, grows.then_some(state.added_threads)));
            }
            if state.closed {
                return None;
            }
            state.idle_threads += 1;
            self.wake.wait(&mut state);
            state.idle_threads -= 1;
        }
    }
}

/// The signal that requested a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// `SIGHUP`.
    HangUp,
    /// `SIGINT`.
    Interrupt,
    /// `SIGTERM`.
    Terminate,
}

/// Waits for `SIGINT`, `SIGTERM` or `SIGHUP`. `SIGHUP` is handled only if the process is known not to ignore it, as it
/// would under `nohup`. Once the handlers are installed, these signals no longer terminate the process.
///
/// # Errors
///
/// Returns an error if the signal handlers cannot be installed.
pub async fn stop_signal() -> io::Result<StopSignal> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = if ignores_sighup() { None } else { Some(signal(SignalKind::hangup())?) };
    let hung_up = async {
        match &mut hang_up {
            Some(signal) => signal.recv().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        _ = terminate.recv() => Ok(StopSignal::Terminate),
        _ = interrupt.recv() => Ok(StopSignal::Interrupt),
        _ = hung_up => Ok(StopSignal::HangUp),
    }
}

/// Sends `SIGTERM` to a child process. Does nothing if the process has already exited.
pub fn stop_process(pid: u32) {
    let pid = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw);
    let _ = pid.map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::TERM));
}

/// Arranges for this process to receive `SIGTERM` when its parent exits. Has no effect on systems other than Linux.
pub fn stop_with_parent() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM));
}

/// Returns whether the process ignores `SIGHUP`, as it does under `nohup`. Returns `true` if this cannot be determined,
/// so that the signal's disposition is left unchanged.
fn ignores_sighup() -> bool {
    const SIGHUP_MASK: u64 = 1;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_none_or(|mask| mask & SIGHUP_MASK != 0)
}
