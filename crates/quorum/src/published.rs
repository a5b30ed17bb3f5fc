//! What a metadata log shows of itself, whatever stands behind it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use chronik_metadata::Image;
use chronik_metadata::image::Fingerprint;
use chronik_storage::LogReader;
use tokio::sync::watch;

use crate::local::Place;
use crate::log::{Leader, MemberProgress};
use crate::metrics::QuorumMetrics;

/// Who was heard of within so many milliseconds is there: heartbeats come more often.
const HEARD_MS: u64 = 500;

pub(crate) struct Published {
    leader: watch::Sender<Leader>,
    image: ArcSwap<Image>,
    images: watch::Sender<Arc<Image>>,
    /// See [`crate::MetadataLog::progress`].
    progress: ArcSwap<Vec<MemberProgress>>,
    /// See [`crate::MetadataLog::fingerprint`].
    fingerprint: ArcSwapOption<Fingerprint>,
    failed: AtomicBool,
    /// See [`crate::MetadataLog::met_full_disk`]; `u64::MAX` = it has not.
    met_full_disk: AtomicU64,
    reader: LogReader,
    metrics: QuorumMetrics,
}

impl Published {
    pub fn new(leader: Leader, image: Arc<Image>, reader: LogReader) -> Self {
        let metrics = QuorumMetrics::default();
        metrics.led_by(leader);
        Published {
            leader: watch::Sender::new(leader),
            image: ArcSwap::new(Arc::clone(&image)),
            images: watch::Sender::new(image),
            progress: ArcSwap::default(),
            fingerprint: ArcSwapOption::empty(),
            failed: AtomicBool::new(false),
            met_full_disk: AtomicU64::new(u64::MAX),
            reader,
            metrics,
        }
    }

    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.images.subscribe()
    }

    pub fn subscribe_leader(&self) -> watch::Receiver<Leader> {
        self.leader.subscribe()
    }

    pub fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// The committed image from now on.
    pub fn publish(&self, image: Arc<Image>) {
        self.image.store(Arc::clone(&image));
        self.images.send_replace(image);
    }

    /// Returns who led before.
    pub fn set_leader(&self, leader: Leader) -> Leader {
        let mut before = leader;
        self.leader.send_if_modified(|known| {
            before = std::mem::replace(known, leader);
            before != leader
        });
        if before != leader {
            self.metrics.led_by(leader);
        }
        before
    }

    /// Nothing more is written, so this node leads no longer, and knows of nobody who does.
    pub fn fail(&self) {
        self.failed.store(true, Ordering::Release);
        self.leader.send_modify(|leader| *leader = Leader { controller: None, is_here: false, ..*leader });
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub fn metrics(&self) -> &QuorumMetrics {
        &self.metrics
    }

    /// A look at how far the members are; the last one tells what they should have by now.
    pub fn set_progress(&self, now_ms: i64, members: impl Iterator<Item = MemberProgress>) {
        let last = self.progress.load();
        let wanted = last.iter().map(|of| of.log_end).max().unwrap_or(0);
        let progress = members.map(|of| {
            let is_caught_up = of.silent_ms <= HEARD_MS && of.log_end >= wanted;
            let known = last.iter().find(|known| known.member_id == of.member_id).filter(|_| !is_caught_up);
            MemberProgress { caught_up_ms: known.map_or(now_ms, |known| known.caught_up_ms), ..of }
        });
        self.progress.store(Arc::new(progress.collect()));
    }

    pub fn progress(&self) -> Vec<MemberProgress> {
        self.progress.load().to_vec()
    }

    pub fn set_fingerprint(&self, fingerprint: Fingerprint) {
        self.fingerprint.store(Some(Arc::new(fingerprint)));
    }

    pub fn fingerprint(&self) -> Option<Fingerprint> {
        self.fingerprint.load().as_deref().copied()
    }

    /// Right after a write has found it so. Blocks.
    pub fn note_full_disk(&self, place: &Place) {
        let free_bytes = place.disk.space(&place.dir).map_or(0, |space| space.free_bytes);
        self.met_full_disk.fetch_min(free_bytes, Ordering::Relaxed);
    }

    /// See [`crate::MetadataLog::met_full_disk`].
    pub fn met_full_disk(&self) -> Option<u64> {
        Some(self.met_full_disk.swap(u64::MAX, Ordering::Relaxed)).filter(|free_bytes| *free_bytes != u64::MAX)
    }
}
