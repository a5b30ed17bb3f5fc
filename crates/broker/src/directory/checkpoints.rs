//! The directory-wide checkpoint files: how far each log is known to be durable, where it starts, and how much of it was committed.
//!
//! They are keyed by name, as Kafka's are, so an entry must be gone from the disk before its directory may stand for another topic.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use chronik_env::fs::is_shortage;
use chronik_protocol::types::{Offset, PartitionId};
use chronik_storage::Checkpointed;
use chronik_storage::checkpoint::{self, CheckpointError};
use parking_lot::Mutex;
use tracing::warn;

use crate::directory::DataDir;

type ByPartition = BTreeMap<(String, PartitionId), Offset>;

pub(crate) struct Checkpoints {
    dir: Arc<DataDir>,
    entries: Mutex<Entries>,
    /// Held while files are written, so that an older state never replaces a newer one.
    writing: Mutex<()>,
}

#[derive(Clone, Default)]
struct Entries {
    recovery_point: ByPartition,
    log_start: ByPartition,
    high_watermark: ByPartition,
    compacted: ByPartition,
    lost_before: ByPartition,
    /// Those that are lowered here by [`Checkpoints::cut`], and may not be in the files: there was no room for that.
    unwritten_cuts: BTreeSet<(String, PartitionId)>,
    /// Whether this is not what the files say.
    changed: bool,
}

impl Checkpoints {
    /// Reads the files of a data directory.
    pub(crate) fn open(dir: Arc<DataDir>) -> Result<Self, CheckpointError> {
        let read = |name| checkpoint::read_offsets(&**dir.disk(), &dir.path().join(name));
        let high_watermark = match read(checkpoint::HIGH_WATERMARK) {
            Err(e @ CheckpointError::Malformed { .. }) => {
                // The in-sync replicas tell what is committed, only later.
                warn!("high watermarks begin at the log starts: {e}");
                None
            }
            read => Some(read?),
        };
        let entries = Entries {
            unwritten_cuts: BTreeSet::new(),
            recovery_point: read(checkpoint::RECOVERY_POINT)?,
            log_start: read(checkpoint::LOG_START)?,
            changed: high_watermark.is_none(),
            high_watermark: high_watermark.unwrap_or_default(),
            compacted: read(checkpoint::CLEANER)?,
            lost_before: read(checkpoint::LOST_START)?,
        };
        Ok(Checkpoints { entries: Mutex::new(entries), writing: Mutex::new(()), dir })
    }

    /// What is known of a partition; zeros when nothing is.
    pub(crate) fn get(&self, topic: &str, index: PartitionId) -> Checkpointed {
        let name = (topic.to_owned(), index);
        let entries = self.entries.lock();
        let of = |offsets: &ByPartition| offsets.get(&name).copied().unwrap_or(0);
        Checkpointed { log_start_offset: of(&entries.log_start), recovery_point: of(&entries.recovery_point) }
    }

    /// Notes what is durable now; on disk with the next [`Checkpoints::write`].
    pub(crate) fn note(&self, topic: &str, index: PartitionId, recovery_point: Offset, log_start: Offset) {
        let name = (topic.to_owned(), index);
        let mut entries = self.entries.lock();
        let before = entries.recovery_point.insert(name.clone(), recovery_point);
        entries.changed |= before != Some(recovery_point);
        let before = entries.log_start.insert(name, log_start);
        entries.changed |= before != Some(log_start);
    }

    /// The high watermark that a partition had, which its log may not reach any more; 0 when none is known.
    pub(crate) fn high_watermark(&self, topic: &str, index: PartitionId) -> Offset {
        self.entries.lock().high_watermark.get(&(topic.to_owned(), index)).copied().unwrap_or(0)
    }

    /// Notes the high watermark of a partition; on disk with the next [`Checkpoints::write`].
    pub(crate) fn note_high_watermark(&self, topic: &str, index: PartitionId, high_watermark: Offset) {
        let mut entries = self.entries.lock();
        let before = entries.high_watermark.insert((topic.to_owned(), index), high_watermark);
        entries.changed |= before != Some(high_watermark);
    }

    /// Where the compaction of a partition goes on; 0 where nothing is compacted.
    pub(crate) fn first_dirty_offset(&self, topic: &str, index: PartitionId) -> Offset {
        self.entries.lock().compacted.get(&(topic.to_owned(), index)).copied().unwrap_or(0)
    }

    /// Notes how far a partition is compacted; on disk with the next [`Checkpoints::write`].
    pub(crate) fn note_compacted(&self, topic: &str, index: PartitionId, first_dirty_offset: Offset) {
        let mut entries = self.entries.lock();
        let before = entries.compacted.insert((topic.to_owned(), index), first_dirty_offset);
        entries.changed |= before != Some(first_dirty_offset);
    }

    /// Where the log of a partition started when files were gone with which it began; -1 where none were.
    pub(crate) fn lost_before(&self, topic: &str, index: PartitionId) -> Offset {
        self.entries.lock().lost_before.get(&(topic.to_owned(), index)).copied().unwrap_or(-1)
    }

    /// Notes that files are gone with which a log began, which starts at `log_start` now; on disk with the next [`Checkpoints::write`].
    pub(crate) fn note_lost(&self, topic: &str, index: PartitionId, log_start: Offset) {
        let mut entries = self.entries.lock();
        let before = entries.lost_before.insert((topic.to_owned(), index), log_start);
        entries.changed |= before != Some(log_start);
    }

    /// Durably notes that a log is about to end at `end`: nothing of it is above that any more.
    pub(crate) fn cut(&self, topic: &str, index: PartitionId, end: Offset) -> io::Result<()> {
        let name = (topic.to_owned(), index);
        let is_unwritten = {
            let mut entries = self.entries.lock();
            let Entries { recovery_point, log_start, high_watermark, compacted, .. } = &mut *entries;
            let mut is_cut = false;
            for offset in [recovery_point, log_start, high_watermark, compacted].map(|all| all.get_mut(&name)) {
                if let Some(offset) = offset.filter(|offset| **offset > end) {
                    (*offset, is_cut) = (end, true);
                }
            }
            // It begins anew, and has again what was lost, or has others in its place.
            if entries.lost_before.get(&name).is_some_and(|lost_before| *lost_before > end) {
                is_cut = entries.lost_before.remove(&name).is_some();
            }
            if is_cut {
                entries.changed = true;
                entries.unwritten_cuts.insert(name.clone());
            }
            entries.unwritten_cuts.contains(&name)
        };
        if is_unwritten {
            self.write()?;
            self.entries.lock().unwritten_cuts.remove(&name);
        }
        Ok(())
    }

    /// Forgets a partition; on disk with the next [`Checkpoints::write`].
    pub(crate) fn forget(&self, topic: &str, index: PartitionId) {
        let name = (topic.to_owned(), index);
        let mut entries = self.entries.lock();
        let Entries { recovery_point, log_start, high_watermark, compacted, lost_before, .. } = &mut *entries;
        let known = [recovery_point, log_start, high_watermark, compacted, lost_before]
            .map(|offsets| offsets.remove(&name).is_some());
        entries.changed |= known.contains(&true);
        entries.unwritten_cuts.remove(&name);
    }

    /// Writes the files, durably, unless they are as they should be. Where that fails for more than a
    /// [shortage](is_shortage), the directory has failed.
    pub(crate) fn write(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let entries = {
            let mut entries = self.entries.lock();
            if !entries.changed {
                return Ok(());
            }
            entries.changed = false;
            entries.clone()
        };
        let written = match self.dir.check_in_place() {
            true => self.write_files(&entries),
            false => Err(io::Error::other("the data directory has failed")),
        };
        if let Err(e) = &written {
            self.entries.lock().changed = true;
            if !is_shortage(e) {
                self.dir.fail(&format!("the checkpoints: {e}"));
            }
        }
        written
    }

    fn write_files(&self, entries: &Entries) -> io::Result<()> {
        let write = |name, offsets| checkpoint::write_offsets(&**self.dir.disk(), &self.dir.path().join(name), offsets);
        write(checkpoint::RECOVERY_POINT, &entries.recovery_point)?;
        write(checkpoint::LOG_START, &entries.log_start)?;
        write(checkpoint::HIGH_WATERMARK, &entries.high_watermark)?;
        for (name, offsets) in
            [(checkpoint::CLEANER, &entries.compacted), (checkpoint::LOST_START, &entries.lost_before)]
        {
            if !offsets.is_empty() || self.dir.disk().exists(&self.dir.path().join(name))? {
                write(name, offsets)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use chronik_env::fs::{read_file, replace_file};
    use chronik_env::random::Random;
    use chronik_env::real;
    use chronik_env::sim_disk::SimDisk;

    use super::*;

    const DIR: &str = "/data";

    pub(crate) fn data_dir(disk: &SimDisk) -> Arc<DataDir> {
        let options = real::Options { workers: 1, blocking_threads: 1, sync_threads: 1 };
        let (mut env, _) = real::env(&options).expect("starts");
        (env.random, env.disk) = (Random::from_seed(1), Arc::new(disk.clone()));
        Arc::new(DataDir::open(env, Path::new(DIR), (1, true), None).expect("a data directory"))
    }

    fn high_watermarks(disk: &SimDisk) -> String {
        let path = Path::new(DIR).join("replication-offset-checkpoint");
        let text = read_file(disk, &path, 1000).expect("readable").expect("there");
        String::from_utf8(text).expect("text")
    }

    #[test]
    fn high_watermarks_are_kept_in_kafkas_file() {
        let disk = SimDisk::new(1);
        let dir = data_dir(&disk);
        // As Apache Kafka leaves it.
        let kafkas = b"0\n3\n__consumer_offsets 49 0\nevents 0 1042\nevents 1 7\n";
        replace_file(&disk, &Path::new(DIR).join("replication-offset-checkpoint"), kafkas).expect("writes");
        let checkpoints = Checkpoints::open(dir.clone()).expect("reads");
        assert_eq!([0, 1, 2].map(|index| checkpoints.high_watermark("events", index)), [1042, 7, 0]);

        checkpoints.note_high_watermark("events", 1, 8);
        checkpoints.forget("events", 0);
        checkpoints.write().expect("writes");
        assert_eq!(high_watermarks(&disk), "0\n2\n__consumer_offsets 49 0\nevents 1 8\n");
        let again = Checkpoints::open(dir).expect("reads");
        assert_eq!([0, 1].map(|index| again.high_watermark("events", index)), [0, 8]);
    }

    #[test]
    fn without_a_file_that_makes_sense_no_high_watermark_is_known() {
        let whole = b"0\n2\nevents 0 1042\nevents 1 7\n";
        let damaged: [&[u8]; 5] = [b"", b"\0\0\0\0", b"0\n3\nevents 0 1042\nevents 1 7\n", &whole[..28], &[0xff; 40]];
        for contents in damaged {
            let disk = SimDisk::new(1);
            let dir = data_dir(&disk);
            let open = || Checkpoints::open(dir.clone()).expect("opens");
            assert_eq!(open().high_watermark("events", 0), 0, "there is no file");
            replace_file(&disk, &Path::new(DIR).join("replication-offset-checkpoint"), contents).expect("writes");
            let checkpoints = open();
            assert_eq!(checkpoints.high_watermark("events", 0), 0, "{contents:?}");
            checkpoints.write().expect("writes");
            assert_eq!(high_watermarks(&disk), "0\n0\n", "the next start finds a whole one");
        }
    }
}
