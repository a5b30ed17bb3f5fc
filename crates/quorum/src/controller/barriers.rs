//! Shares read barriers between concurrent callers, so that a flood of client requests causes only one Raft ReadIndex
//! request at a time.

use std::sync::Arc;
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

/// A handle to the task that runs the read barriers. The task ends when all handles are dropped.
#[derive(Clone)]
pub(crate) struct Barriers(mpsc::Sender<oneshot::Sender<Result<(), BarrierError>>>);

impl Barriers {
    pub fn start(tasks: &dyn Tasks, log: Arc<dyn MetadataLog>) -> Self {
        let (sender, mut queue) = mpsc::channel::<oneshot::Sender<Result<(), BarrierError>>>(MAX_WAITERS);
        // A separate task runs the barrier, because a pipelined request is not always polled and would hold up the
        // callers that share its barrier.
        tasks.spawn_control(Box::pin(async move {
            let mut waiters = Vec::new();
            // A caller that arrives during a barrier waits for the next one, because the running one may miss a change
            // that was acknowledged after it started.
            while queue.recv_many(&mut waiters, MAX_WAITERS).await > 0 {
                let confirmed = timeout(READ_BARRIER_TIMEOUT, log.read_barrier()).await;
                let result = confirmed.unwrap_or(Err(BarrierError::TimedOut)).map(drop);
                for waiter in waiters.drain(..) {
                    // A send error is ignored because the caller may have stopped waiting.
                    let _ = waiter.send(result.clone());
                }
            }
        }));
        Barriers(sender)
    }

    /// Waits for a read barrier that starts after this call.
    pub async fn wait(&self) -> Result<(), BarrierError> {
        let (waiter, result) = oneshot::channel();
        let confirm = async {
            self.0.try_send(waiter).ok()?;
            result.await.ok()
        };
        timeout(READ_BARRIER_TIMEOUT, confirm).await.ok().flatten().unwrap_or(Err(BarrierError::TimedOut))
    }
}
