//! The shutdown signal for the broker's background tasks.

use tokio::sync::watch;

/// A receiver of the shutdown signal. Each task owns its own clone.
#[derive(Clone)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Creates a receiver whose `wait` completes when `stopping` becomes true.
    pub(crate) fn new(stopping: &watch::Sender<bool>) -> Self {
        Stop(stopping.subscribe())
    }

    pub(crate) async fn wait(&mut self) {
        // An error means that the broker was dropped, which also counts as a shutdown.
        let _ = self.0.wait_for(|stopping| *stopping).await;
    }
}
