//! Makes producers wait while files with unflushed data use up the partition logs' budget of file descriptors.

use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::blocking;
use tokio::time::{Instant, sleep};

use super::{Partition, Partitions, ProduceError};

/// The first interval between two checks of the budget. It doubles up to `MAX_POLL_INTERVAL`. A waiter polls instead of
/// queuing, because a pipelined request is not polled while earlier ones are in flight, and would block the queue.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(64);

impl Partitions {
    /// Returns whether a producer must call [`Partitions::wait_for_descriptors`] before it appends.
    pub(crate) fn is_out_of_descriptors(&self) -> bool {
        self.files.is_exhausted()
    }

    /// Waits until enough logs are flushed that another one can be written. Fails at `deadline`.
    pub(crate) async fn wait_for_descriptors(self: &Arc<Self>, deadline: Instant) -> Result<(), ProduceError> {
        let mut interval = INITIAL_POLL_INTERVAL;
        while self.is_out_of_descriptors() {
            self.dir.check_writable()?;
            if Instant::now() >= deadline {
                return Err(ProduceError::FlushBacklog);
            }
            if interval == MAX_POLL_INTERVAL / 2 {
                // Appends schedule their own flushes, but other writes, such as segment rolls by retention, do not.
                let partitions = self.clone();
                drop(blocking(&*self.env.tasks, move || partitions.all_open().iter().for_each(Partition::start_flush)));
            }
            sleep(interval).await;
            interval = MAX_POLL_INTERVAL.min(2 * interval);
        }
        Ok(())
    }
}
