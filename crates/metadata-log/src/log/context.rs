//! The state and the background jobs that the standalone writer and the Raft driver have in common.

use std::io;
use std::sync::Arc;

use chronik_env::Env;
use chronik_env::net::BoxFuture;
use chronik_env::task::{Pool, blocking_on};

use super::local::snapshots::{self, SnapshotId};
use super::local::{LocalOptions, LogLocation, SinceSnapshot};
use super::published::PublishedState;
use super::raft::quorum_state::QuorumStateFile;

/// The number of items in the metadata image for which the amount of log between snapshots grows by its configured
/// value. The cost of snapshots per entry then does not depend on the size of the image.
const ITEMS_PER_SCALE_STEP: u64 = 100_000;
/// The highest multiple of the configured amount of log between snapshots, which bounds disk use and replay time.
const MAX_SNAPSHOT_SCALE: u64 = 16;

/// The result of a job on a blocking pool, or `None` if no such job is running.
pub(crate) type JobSlot<T> = Option<BoxFuture<'static, Option<T>>>;

/// The part of the log task's state that passes from the standalone writer to the Raft driver.
pub(crate) struct LogContext {
    pub env: Env,
    pub location: LogLocation,
    pub state_file: QuorumStateFile,
    pub options: LocalOptions,
    pub published: Arc<PublishedState>,
    /// The amount of log written since the latest snapshot was started.
    pub since_snapshot: SinceSnapshot,
    pub snapshot: JobSlot<io::Result<SnapshotId>>,
}

impl LogContext {
    /// Starts to write the published metadata image as a snapshot, if one is due and none is being written.
    pub fn maybe_start_snapshot(&mut self) {
        let SinceSnapshot { entries, bytes } = self.since_snapshot;
        let scale = snapshot_scale(self.published.image().item_count());
        let is_due = entries / scale >= self.options.snapshot_entries
            || bytes / scale >= self.options.snapshot_bytes
            // A node with a full disk must keep following the log, so it reclaims each segment as early as it can.
            || bytes >= u64::from(self.options.segment_bytes) && self.env.disk.is_using_reserve();
        if !is_due || self.snapshot.is_some() {
            return;
        }
        self.since_snapshot = SinceSnapshot::default();
        let location = self.location.clone();
        let image = self.published.image();
        let written = blocking_on(&*self.env.tasks, Pool::Background, move || snapshots::write(&location, &image));
        self.snapshot = Some(Box::pin(written));
    }
}

/// Returns the factor for the amount of log between snapshots of an image with this many items.
fn snapshot_scale(items: u64) -> u64 {
    (1 + items / ITEMS_PER_SCALE_STEP).min(MAX_SNAPSHOT_SCALE)
}

/// Waits for a background job and clears its slot. Returns `None` if the slot is empty or the job was dropped without a
/// result. This function is cancel safe.
pub(crate) async fn join_job<T>(job: &mut JobSlot<T>) -> Option<T> {
    let value = job.as_mut()?.await;
    *job = None;
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_images_are_written_less_often_up_to_a_bound() {
        assert_eq!([0, 99_999, 100_000, 1_000_000, u64::MAX].map(snapshot_scale), [1, 1, 2, 11, 16]);
    }
}
