//! Shares read barriers between concurrent callers, so that a flood of client requests causes only one Raft ReadIndex
//! request at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_env::task::Tasks;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::log::{BarrierError, MetadataLog};

/// The maximum time that a linearizable read waits for a majority of voters to confirm the commit offset and for the
/// local metadata image to reach it.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of callers that wait for the next barrier.
const MAX_WAITERS: usize = 65_536;

/// A moment in the life of this process, given as the number of read barriers that had started by then.
#[derive(Clone, Copy, Debug)]
pub struct ReadMark(u64);

impl ReadMark {
    /// The moment at which the mark is used, so that no earlier barrier counts for it.
    pub const NOW: ReadMark = ReadMark(u64::MAX);
}

/// A handle to the task that runs the read barriers. The task ends when all handles are dropped.
#[derive(Clone)]
pub(crate) struct Barriers {
    queue: mpsc::Sender<Waiter>,
    rounds: Arc<Rounds>,
}

type Waiter = (ReadMark, oneshot::Sender<Result<(), BarrierError>>);

/// The progress of the barriers, which are numbered from 1.
#[derive(Default)]
struct Rounds {
    started: AtomicU64,
    /// The number of the latest barrier that succeeded.
    confirmed: AtomicU64,
}

impl Barriers {
    pub fn start(tasks: &dyn Tasks, log: Arc<dyn MetadataLog>) -> Self {
        let (queue, receiver) = mpsc::channel(MAX_WAITERS);
        let rounds = Arc::new(Rounds::default());
        // A separate task runs the barrier, because a pipelined request is not always polled and would hold up the
        // callers that share its barrier.
        tasks.spawn_control(Box::pin(run(log, receiver, Arc::clone(&rounds))));
        Barriers { queue, rounds }
    }

    pub fn mark(&self) -> ReadMark {
        self.rounds.mark()
    }

    /// Waits for the success of a read barrier that started after `mark`.
    pub async fn wait(&self, mark: ReadMark) -> Result<(), BarrierError> {
        if self.rounds.covers(mark) {
            return Ok(());
        }
        let (waiter, result) = oneshot::channel();
        let confirm = async {
            self.queue.try_send((mark, waiter)).ok()?;
            result.await.ok()
        };
        timeout(READ_BARRIER_TIMEOUT, confirm).await.ok().flatten().unwrap_or(Err(BarrierError::TimedOut))
    }
}

impl Rounds {
    fn mark(&self) -> ReadMark {
        ReadMark(self.started.load(Ordering::SeqCst))
    }

    fn start(&self) {
        self.started.fetch_add(1, Ordering::SeqCst);
    }

    /// Records the success of the running barrier.
    fn confirm(&self) {
        self.confirmed.store(self.started.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Returns whether a barrier that started after `mark` has succeeded. One that was already running may have missed
    /// a change that was acknowledged before `mark`.
    fn covers(&self, mark: ReadMark) -> bool {
        self.confirmed.load(Ordering::SeqCst) > mark.0
    }
}

async fn run(log: Arc<dyn MetadataLog>, mut queue: mpsc::Receiver<Waiter>, rounds: Arc<Rounds>) {
    let mut waiters = Vec::new();
    // Send errors are ignored because a caller may have stopped waiting.
    while queue.recv_many(&mut waiters, MAX_WAITERS).await > 0 {
        let mut uncovered = Vec::new();
        for (mark, waiter) in waiters.drain(..) {
            if rounds.covers(mark) {
                let _ = waiter.send(Ok(()));
            } else {
                uncovered.push(waiter);
            }
        }
        if uncovered.is_empty() {
            continue;
        }

        rounds.start();
        log.metrics().read_barriers.fetch_add(1, Ordering::Relaxed);
        let confirmed = timeout(READ_BARRIER_TIMEOUT, log.read_barrier()).await;
        let result = confirmed.unwrap_or(Err(BarrierError::TimedOut)).map(drop);
        if result.is_ok() {
            rounds.confirm();
        }
        for waiter in uncovered {
            let _ = waiter.send(result.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn barrier_counts_only_if_it_started_after_the_mark_and_succeeded() {
        let rounds = Rounds::default();
        let before = rounds.mark();
        rounds.start();
        let during = rounds.mark();
        assert!(!rounds.covers(before));

        rounds.confirm();
        assert!(rounds.covers(before));
        assert!(!rounds.covers(during));

        rounds.start();
        rounds.confirm();
        assert!(rounds.covers(during));
        assert!(!rounds.covers(rounds.mark()));
        assert!(!rounds.covers(ReadMark::NOW));
    }
}
