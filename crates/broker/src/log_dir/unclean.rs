//! Tracks unclean partitions, whose logs need recovery after a crash: those that the broker was writing to when its
//! previous run ended, and those that it is writing to now.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use chronik_env::fs::Disk;
use chronik_storage::LastShutdown;
use chronik_storage::unclean::{FILE_NAME, Partitions, UncleanPartitions};
use parking_lot::Mutex;

use chronik_protocol::types::PartitionKey;

pub(crate) struct UncleanTracker {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Partitions that need crash recovery because the broker was writing to them before it restarted. `None` means
    /// that this is unknown, so every partition needs recovery.
    left_unclean: Option<Partitions>,
    /// Whether [`UncleanTracker::mark_all`] has overridden `left_unclean`.
    are_all_marked: AtomicBool,
    /// The list of partitions that would need recovery after a crash, and the partitions that startup could not
    /// recover. Set when startup recovery has finished.
    recovered: OnceLock<RecoveredState>,
}

struct RecoveredState {
    /// Partitions that startup could not recover. Their recovery is retried when they are opened.
    unrecovered: Partitions,
    marks: Mutex<UncleanPartitions>,
}

impl UncleanTracker {
    /// Reads the list of partitions that the broker was writing to before it restarted, which need crash recovery. The
    /// list is ignored after a clean shutdown.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: PathBuf, was_clean: bool) -> io::Result<Self> {
        let left_unclean = if was_clean { Some(Partitions::new()) } else { UncleanPartitions::read(&*disk, &dir)? };
        Ok(UncleanTracker {
            disk,
            dir,
            left_unclean,
            are_all_marked: AtomicBool::new(false),
            recovered: OnceLock::new(),
        })
    }

    /// Makes every partition need crash recovery at this start. The list on disk is deleted, so that this also applies
    /// to the next start if this one does not finish.
    pub(crate) fn mark_all(&self) -> io::Result<()> {
        self.are_all_marked.store(true, Ordering::Relaxed);
        match self.disk.remove_file(&self.dir.join(FILE_NAME)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
            _ => self.disk.sync_dir(&self.dir),
        }
    }

    /// Returns whether [`UncleanTracker::mark_all`] has been called.
    pub(super) fn are_all_marked(&self) -> bool {
        self.are_all_marked.load(Ordering::Relaxed)
    }

    /// Returns whether a partition's log was closed cleanly or needs crash recovery when it is opened.
    pub(crate) fn start_mode(&self, key: PartitionKey) -> LastShutdown {
        let name = (key.topic_id, key.index);
        let unclean = match (self.recovered.get(), &self.left_unclean) {
            (Some(recovered), _) => recovered.unrecovered.contains(&name),
            (None, Some(left_unclean)) => left_unclean.contains(&name) || self.are_all_marked(),
            (None, None) => true,
        };
        if unclean { LastShutdown::Unclean } else { LastShutdown::Clean }
    }

    /// Records that startup has recovered and flushed every partition that needed crash recovery, except those in
    /// `unrecovered`. Call this only once.
    pub(crate) fn finish_recovery(&self, unrecovered: Partitions) -> io::Result<()> {
        let marks = UncleanPartitions::create(self.disk.clone(), &self.dir, unrecovered.clone())?;
        self.recovered
            .set(RecoveredState { unrecovered, marks: Mutex::new(marks) })
            .map_err(|_| io::Error::other("internal error: the broker tried to finish its startup log recovery twice"))
    }

    /// Returns whether startup recovery has finished.
    pub(crate) fn is_recovery_finished(&self) -> bool {
        self.recovered.get().is_some()
    }

    fn recovered_state(&self) -> io::Result<&RecoveredState> {
        self.recovered
            .get()
            .ok_or_else(|| io::Error::other("the broker has not finished recovering its partition logs at startup"))
    }

    /// Records on disk that a partition's log will need recovery if this process crashes. Call this before the first
    /// write to the log. The first call for a partition blocks on an fsync. Returns the errors of
    /// [`UncleanPartitions::mark`].
    pub(crate) fn mark(&self, key: PartitionKey) -> io::Result<()> {
        self.recovered_state()?.marks.lock().mark(key.topic_id, key.index)
    }

    /// Shrinks the on-disk list of partitions that need recovery after a crash. A partition stays listed if `keep`
    /// returns true or its startup recovery failed. No partition can be added while `keep` runs. Returns the errors of
    /// [`UncleanPartitions::retain`].
    pub(crate) fn retain(&self, keep: impl Fn(PartitionKey) -> bool) -> io::Result<()> {
        let recovered = self.recovered_state()?;
        let keep = |topic_id, index| {
            keep(PartitionKey { topic_id, index }) || recovered.unrecovered.contains(&(topic_id, index))
        };
        recovered.marks.lock().retain(keep)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use chronik_env::sim_disk::{CrashMode, SimDisk};
    use chronik_protocol::types::{PartitionId, TopicId};

    use super::*;

    const DIR: &str = "/data";

    fn key(index: i32) -> PartitionKey {
        PartitionKey { topic_id: TopicId::from_u128(7), index: PartitionId(index) }
    }

    fn name(index: i32) -> (TopicId, PartitionId) {
        (key(index).topic_id, PartitionId(index))
    }

    fn disk() -> SimDisk {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new(DIR))
            .and_then(|()| disk.sync_dir(Path::new("/")))
            .expect("the directory is created");
        disk
    }

    fn open(disk: &SimDisk, was_clean: bool) -> UncleanTracker {
        UncleanTracker::open(Arc::new(disk.clone()), DIR.into(), was_clean).expect("the unclean partition list loads")
    }

    fn start_modes(unclean: &UncleanTracker) -> [LastShutdown; 3] {
        [0, 1, 2].map(|index| unclean.start_mode(key(index)))
    }

    #[test]
    fn crash_leaves_only_marked_partitions_unclean() {
        let disk = disk();
        let first = open(&disk, false);
        assert_eq!(start_modes(&first), [LastShutdown::Unclean; 3], "without a list, every partition is unclean");
        assert!(first.mark(key(0)).is_err(), "marking must fail before recovery finishes");
        first.finish_recovery(BTreeSet::new()).expect("recovery finishes");
        [0, 1].into_iter().for_each(|index| first.mark(key(index)).expect("the partition is marked"));
        assert_eq!(
            start_modes(&first),
            [LastShutdown::Clean; 3],
            "marks set by this process do not require recovery within the same process"
        );
        first.retain(|marked| marked == key(1)).expect("the marks are updated");

        let crashed = disk.image(CrashMode::KeepNone, 1);
        assert_eq!(
            start_modes(&open(&crashed, false)),
            [LastShutdown::Clean, LastShutdown::Unclean, LastShutdown::Clean]
        );
        assert_eq!(
            start_modes(&open(&crashed, true)),
            [LastShutdown::Clean; 3],
            "the clean shutdown marker overrides the list"
        );
    }

    #[test]
    fn unrecovered_partition_stays_unclean() {
        let disk = disk();
        let first = open(&disk, false);
        first.finish_recovery(BTreeSet::from([name(2)])).expect("recovery finishes");
        first.mark(key(0)).and_then(|()| first.retain(|_| false)).expect("the marks are updated");
        assert_eq!(start_modes(&first), [LastShutdown::Clean, LastShutdown::Clean, LastShutdown::Unclean]);
        assert_eq!(
            start_modes(&open(&disk.image(CrashMode::KeepNone, 1), false)),
            [LastShutdown::Clean, LastShutdown::Clean, LastShutdown::Unclean]
        );
    }
}
