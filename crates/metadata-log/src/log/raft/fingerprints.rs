//! Chooses the metadata images whose fingerprints (hashes) nodes compare to detect divergence.
//!
//! Nodes publish images at different offsets, so they need a common rule. A fingerprint is computed at every multiple
//! of an interval, which grows with the size of the image to bound the cost, and for the latest image when the log is
//! idle.

use std::sync::Arc;

use chronik_env::task::Tasks;
use chronik_metadata::Image;
use chronik_protocol::types::Offset;

use crate::log::Proposal;
use crate::log::published::PublishedState;

/// The minimum number of log entries between two periodic hashes of the metadata image.
const MIN_INTERVAL: u64 = 1024;
/// Scales how often the metadata image is hashed. The number of log entries between two hashes is about this value
/// times [`Image::item_count`]. Larger images are hashed less often because hashing reads the whole image.
const ENTRIES_PER_ITEM: u64 = 4;
/// The number of Raft ticks without a new log entry after which the latest metadata image is hashed.
const IDLE_TICKS: u64 = 20;

pub(super) struct Fingerprints {
    tasks: Arc<dyn Tasks>,
    published: Arc<PublishedState>,
    /// The number of log entries between two hashes of the metadata image. It is a power of two, so that nodes with
    /// different intervals still hash at some of the same offsets.
    interval: u64,
    /// The offset of the latest metadata image, and the Raft tick at which that offset was first seen. Used to detect
    /// that the log is idle.
    last_change: (Offset, u64),
}

impl Fingerprints {
    pub fn new(tasks: Arc<dyn Tasks>, published: Arc<PublishedState>) -> Self {
        let image = published.image();
        Fingerprints { tasks, published, interval: interval(&image), last_change: (image.offset(), 0) }
    }

    /// Returns the first log offset greater than `after` at which the metadata image is due to be hashed.
    fn next_offset(&self, after: Offset) -> Offset {
        let interval = self.interval as i64;
        Offset((after.0 / interval + 1) * interval)
    }

    /// Hashes `image` for comparison with other nodes, if a hash is due at the offset of the log entry that was just
    /// applied.
    pub fn on_entry_applied(&mut self, image: &Image) {
        if image.offset() == self.next_offset(image.offset() - 1) {
            self.compute(image.clone());
        }
    }

    /// Handles the commit of `entries`, which this node proposed. If one of their offsets is due for a periodic hash,
    /// hashes the metadata image at that offset. Nodes compare these hashes to detect divergence. `before` is the image
    /// that precedes `entries`.
    pub fn on_proposal_committed(&mut self, before: &Image, proposal: &Proposal) {
        let base = before.offset() + 1;
        let next = self.next_offset(before.offset());
        if next >= base + proposal.entries.len() as i64 {
            return;
        }
        let mut image = before.clone();
        for (offset, records) in base.until(next + 1).zip(&proposal.entries) {
            image.apply(offset, proposal.epoch, records);
        }
        self.compute(image);
    }

    /// Hashes the latest metadata image for comparison with other nodes, once it has been unchanged for `IDLE_TICKS`.
    pub fn tick(&mut self, tick: u64) {
        let image = self.published.image();
        if image.offset() != self.last_change.0 {
            self.last_change = (image.offset(), tick);
        } else if tick - self.last_change.1 == IDLE_TICKS {
            self.compute(Image::clone(&image));
        }
    }

    fn compute(&mut self, image: Image) {
        self.interval = interval(&image);
        let published = Arc::clone(&self.published);
        self.tasks.run_blocking(Box::new(move || published.set_fingerprint(image.fingerprint())));
    }
}

fn interval(image: &Image) -> u64 {
    (image.item_count() * ENTRIES_PER_ITEM).max(MIN_INTERVAL).next_power_of_two()
}
