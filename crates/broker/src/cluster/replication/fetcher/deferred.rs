//! Runs a follower's slow appends apart from its fetcher, which meanwhile replicates its other partitions
//! (`docs/decisions/partitions.md`). A partition is not fetched until its deferred append is durable, so nothing is
//! acknowledged early.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::{Pool, Tasks, blocking_on};
use chronik_protocol::types::PartitionKey;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::partitions::NextFetch;

/// The size in bytes of one fetcher's deferred records. Beyond it, the fetcher appends the records itself.
const MAX_BYTES: usize = 16 << 20;
/// The number of one fetcher's appends that the thread pool has at a time, so that the leaders' appends get their turn.
const MAX_RUNNING: usize = 4;
/// The time after a deferred append during which even a single slow append counts as part of a burst.
const BURST_GAP: Duration = Duration::from_secs(1);

/// The deferred appends of one fetcher. Dropping this cancels those that have not started.
#[derive(Default)]
pub(super) struct DeferredAppends {
    keys: BTreeSet<PartitionKey>,
    bytes: usize,
    last_finished_at: Option<Instant>,
    shared: Arc<Shared>,
}

struct Shared {
    turns: Semaphore,
    /// The partition, size and result of each finished append.
    finished: Mutex<Vec<(PartitionKey, usize, NextFetch)>>,
    on_finished: Notify,
}

impl Default for Shared {
    fn default() -> Self {
        Shared { turns: Semaphore::new(MAX_RUNNING), finished: Mutex::default(), on_finished: Notify::new() }
    }
}

impl DeferredAppends {
    pub(super) fn contains(&self, key: &PartitionKey) -> bool {
        self.keys.contains(key)
    }

    /// Returns whether to defer the `count` slow appends of a response. An isolated one, such as the segment roll of a
    /// busy partition, is not worth the additional round trip.
    pub(super) fn is_burst(&self, count: usize) -> bool {
        count > 1 || !self.keys.is_empty() || self.last_finished_at.is_some_and(|at| at.elapsed() < BURST_GAP)
    }

    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.bytes + bytes <= MAX_BYTES
    }

    /// Queues `append`, which holds `bytes` of records and blocks until they are durable.
    pub(super) fn start(
        &mut self,
        tasks: &Arc<dyn Tasks>,
        key: PartitionKey,
        bytes: usize,
        append: impl FnOnce() -> NextFetch + Send + 'static,
    ) {
        self.keys.insert(key);
        self.bytes += bytes;

        let shared = self.shared.clone();
        let pools = tasks.clone();
        let run = async move {
            let Ok(_turn) = shared.turns.acquire().await else { return };
            let next = blocking_on(&*pools, Pool::NewSegments, append).await.unwrap_or(NextFetch::BackOff);
            shared.finished.lock().push((key, bytes, next));
            shared.on_finished.notify_one();
        };
        tasks.spawn_on(0, Box::pin(run));
    }

    /// Waits until [`DeferredAppends::pop_finished`] has a result. This method is cancel safe.
    pub(super) async fn wait_for_finished(&self) {
        while self.shared.finished.lock().is_empty() {
            self.shared.on_finished.notified().await;
        }
    }

    pub(super) fn pop_finished(&mut self) -> Option<(PartitionKey, NextFetch)> {
        let (key, bytes, next) = self.shared.finished.lock().pop()?;
        self.keys.remove(&key);
        self.bytes -= bytes;
        self.last_finished_at = Some(Instant::now());
        Some((key, next))
    }
}

impl Drop for DeferredAppends {
    fn drop(&mut self) {
        self.shared.turns.close();
    }
}
