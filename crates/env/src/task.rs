//! The interface for spawning async tasks and running blocking jobs.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::net::BoxFuture;

/// A closure that may block on disk I/O.
pub type Job = Box<dyn FnOnce() + Send + 'static>;

/// A pool of threads for jobs that block. Each pool has its own queue, so a job never waits behind the jobs of another
/// pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// Short jobs that a request or a metadata change waits for.
    Blocking,
    /// Opening and removing partition logs, and reading data that is not in the page cache.
    LogIo,
    /// Appends that start a segment or are the first to an open log, and the first fsyncs of new segments. Each takes
    /// several fsyncs, and thousands can be due at once.
    NewSegments,
    /// Writes and fsyncs of the metadata log.
    Metadata,
    /// Commits of the journal that the partition logs share.
    Journal,
    /// Fsyncs of partition logs.
    Sync,
    /// Appends and fsyncs of follower replicas.
    Replication,
    /// Long jobs that no client waits for, such as retention, compaction and scrubbing.
    Background,
    /// The periodic disk check. It has its own thread so that its duration reflects only the disk.
    DiskCheck,
}

/// An executor for async tasks and blocking jobs.
///
/// In production there is one single-threaded runtime per worker, plus small pools of blocking threads. A simulation
/// has a single runtime, and runs blocking jobs inline on a later iteration of the event loop.
pub trait Tasks: Send + Sync + 'static {
    /// Returns the number of workers, which is at least 1.
    fn workers(&self) -> usize;
    /// Spawns a future on the worker with index `worker` modulo [`Tasks::workers`].
    fn spawn_on(&self, worker: usize, future: BoxFuture<'static, ()>);
    /// Spawns a future on the control plane runtime, which runs the controller and the metadata quorum.
    fn spawn_control(&self, future: BoxFuture<'static, ()>);
    /// Spawns a future on the low-priority handshake thread. Use this for work that unauthenticated clients can trigger
    /// without limit, such as TLS and SASL handshakes, so that it cannot starve the workers.
    fn spawn_handshake(&self, future: BoxFuture<'static, ()>) {
        self.spawn_on(0, future);
    }
    /// Spawns a future on one of the low-priority bulk threads. Use this for client requests that take more than a few
    /// milliseconds of CPU time, so that they cannot delay the workers.
    fn spawn_bulk(&self, future: BoxFuture<'static, ()>) {
        self.spawn_on(0, future);
    }
    /// Queues a job for [`Pool::Blocking`]. The job never runs inside this call. Callers must not depend on the order
    /// of jobs, which the simulator varies.
    fn run_blocking(&self, job: Job);
    /// Queues a job like [`Tasks::run_blocking`], but for the given pool. By default, all pools share one queue.
    fn run_on(&self, _pool: Pool, job: Job) {
        self.run_blocking(job);
    }
    /// Runs `work`, which must not block, after the calling async task has yielded. Outside of an async task, and by
    /// default, runs it immediately.
    fn after_current_task(&self, work: Job) {
        work();
    }
    /// Blocks the calling job for a short time. The default implementation is for a simulation, in which no time passes
    /// during a job.
    fn pause_thread(&self, _duration: Duration) {}
    /// Returns the resource usage of this process, or `None` if it is not available.
    fn usage(&self) -> Option<Usage> {
        None
    }
    /// Returns the maximum number of file descriptors that this process may have open, or `u64::MAX` if there is no
    /// limit.
    fn open_file_limit(&self) -> u64 {
        u64::MAX
    }
}

/// The resource usage of a process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Usage {
    /// The resident set size in bytes.
    pub resident_bytes: u64,
    /// The user and system CPU time of all threads, in seconds.
    pub cpu_seconds: f64,
    /// The number of open file descriptors.
    pub open_files: u64,
    /// The bytes that the process has read from and written to storage devices, if the kernel accounts for them.
    pub disk_bytes: Option<(u64, u64)>,
    /// The average time for which a worker thread has been running tasks, in seconds.
    pub worker_busy_seconds: f64,
}

thread_local! {
    pub(crate) static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether the calling thread is a worker. A simulation has no such thread.
pub fn is_worker_thread() -> bool {
    IS_WORKER.get()
}

/// Panics in a debug build if a worker is about to wait for the disk, which would delay all of its connections.
#[track_caller]
pub(crate) fn debug_assert_may_block() {
    debug_assert!(!is_worker_thread(), "a worker thread must not unlink, rename or sync a file; use `blocking_on`");
}

/// Runs `work` on [`Pool::Blocking`]. See [`blocking_on`].
pub fn blocking<T, W>(tasks: &dyn Tasks, work: W) -> impl Future<Output = Option<T>> + Send + use<T, W>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    blocking_on(tasks, Pool::Blocking, work)
}

/// Queues `work` for `pool` immediately, and returns a future for its result. The future yields `None` if the pool
/// has shut down.
pub fn blocking_on<T, W>(tasks: &dyn Tasks, pool: Pool, work: W) -> impl Future<Output = Option<T>> + Send + use<T, W>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    let (done, result) = oneshot::channel();
    // The send fails only if the caller dropped the future and no longer needs the result.
    tasks.run_on(pool, Box::new(move || drop(done.send(work()))));
    async move { result.await.ok() }
}
