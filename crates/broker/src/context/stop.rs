//! The shutdown signal for the broker's background tasks.

use chronik_env::net::BoxFuture;
use chronik_env::task::Tasks;
use tokio::sync::watch;

/// A receiver of the shutdown signal. Each task owns its own clone.
#[derive(Clone)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Creates a receiver whose `wait` completes when `stopping` becomes true.
    pub(crate) fn new(stopping: &watch::Sender<bool>) -> Self {
        Stop(stopping.subscribe())
    }

    /// Runs `work` on the control thread, and cancels it when the broker stops.
    pub(crate) fn spawn(&self, tasks: &dyn Tasks, work: BoxFuture<'static, ()>) {
        let mut stop = self.clone();
        tasks.spawn_control(Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.wait() => {}
                () = work => {}
            }
        }));
    }

    pub(crate) async fn wait(&mut self) {
        // An error means that the broker was dropped, which also counts as a shutdown.
        let _ = self.0.wait_for(|stopping| *stopping).await;
    }
}
