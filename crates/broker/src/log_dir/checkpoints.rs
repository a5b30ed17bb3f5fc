//! The data directory's checkpoint files, which record each log's recovery point, log start offset, high watermark and
//! compaction progress.
//!
//! As in Kafka, entries are keyed by topic name and partition, not by topic ID. An entry must therefore be removed from
//! disk before another topic with the same name uses the partition directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use chronik_protocol::types::{Offset, PartitionId};
use chronik_storage::checkpoint::{self, CheckpointError};
use chronik_storage::{CheckpointedOffsets, LastShutdown};
use parking_lot::Mutex;
use tracing::warn;

use crate::log_dir::DataDir;

type OffsetsByPartition = BTreeMap<(String, PartitionId), Offset>;

/// In-memory copy of the checkpoint files. Updates reach the disk with [`Checkpoints::write`].
pub(crate) struct Checkpoints {
    dir: Arc<DataDir>,
    entries: Mutex<Entries>,
    /// Lock held while the files are written, so that an older state never overwrites a newer one.
    write_lock: Mutex<()>,
}

#[derive(Clone, Default)]
struct Entries {
    recovery_point: OffsetsByPartition,
    log_start: OffsetsByPartition,
    high_watermark: OffsetsByPartition,
    first_dirty: OffsetsByPartition,
    /// Partitions whose offsets [`Checkpoints::truncate`] has lowered in memory but has not yet written successfully,
    /// for example because the disk was full.
    unwritten_truncations: BTreeSet<(String, PartitionId)>,
    /// Whether the entries differ from the files on disk.
    is_dirty: bool,
}

impl Checkpoints {
    /// Reads the checkpoint files of a data directory. A corrupt file counts as empty, and the next write replaces it.
    ///
    /// Only the recovery points reveal that a log has lost its end. If their file is corrupt or was deleted, the broker
    /// therefore starts as if it had crashed while writing to every partition.
    pub(crate) fn open(dir: Arc<DataDir>) -> Result<Self, CheckpointError> {
        let disk = dir.disk();
        let path = |name: &str| dir.path().join(name);
        let read = |name: &str| match checkpoint::read_offsets(&**disk, &path(name)) {
            Err(e) if !matches!(e, CheckpointError::Io { .. }) => {
                warn!("ignoring a corrupt checkpoint file, which will be rebuilt; check the disk: {e}");
                Ok(None)
            }
            read => read.map(Some),
        };
        let all = [
            read(checkpoint::RECOVERY_POINT)?,
            read(checkpoint::LOG_START)?,
            read(checkpoint::HIGH_WATERMARK)?,
            read(checkpoint::CLEANER)?,
        ];
        let io = |error| CheckpointError::Io { file: path(checkpoint::RECOVERY_POINT), error };
        let exists = |name: &str| disk.exists(&path(name)).map_err(io);
        // The recovery points are written before the log start offsets and before the clean shutdown marker.
        let is_deleted = !exists(checkpoint::RECOVERY_POINT)?
            && (dir.last_shutdown() == LastShutdown::Clean || exists(checkpoint::LOG_START)?);
        if is_deleted || all[0].is_none() {
            warn!("the recovery point checkpoint is missing or corrupt; recovering all logs as after a crash");
            dir.unclean().mark_all().map_err(io)?;
        }
        let is_dirty = is_deleted || all.iter().any(Option::is_none);
        let [recovery_point, log_start, high_watermark, first_dirty] = all.map(Option::unwrap_or_default);
        let unwritten_truncations = BTreeSet::new();
        let entries =
            Entries { recovery_point, log_start, high_watermark, first_dirty, unwritten_truncations, is_dirty };
        Ok(Checkpoints { entries: Mutex::new(entries), write_lock: Mutex::new(()), dir })
    }

    /// Returns the checkpointed log start offset and recovery point of a partition. Each is 0 if there is no entry.
    pub(crate) fn get(&self, topic: &str, index: PartitionId) -> CheckpointedOffsets {
        let name = (topic.to_owned(), index);
        let entries = self.entries.lock();
        let offset_in = |offsets: &OffsetsByPartition| offsets.get(&name).copied().unwrap_or(Offset(0));
        CheckpointedOffsets {
            log_start_offset: offset_in(&entries.log_start),
            recovery_point: offset_in(&entries.recovery_point),
        }
    }

    /// Returns whether a partition has entries, as every closed log with files does.
    pub(crate) fn contains(&self, topic: &str, index: PartitionId) -> bool {
        self.entries.lock().recovery_point.contains_key(&(topic.to_owned(), index))
    }

    /// Sets a partition's recovery point and log start offset. The next [`Checkpoints::write`] persists them.
    pub(crate) fn set_offsets(&self, topic: &str, index: PartitionId, recovery_point: Offset, log_start: Offset) {
        let name = (topic.to_owned(), index);
        let mut entries = self.entries.lock();
        let previous = entries.recovery_point.insert(name.clone(), recovery_point);
        entries.is_dirty |= previous != Some(recovery_point);
        let previous = entries.log_start.insert(name, log_start);
        entries.is_dirty |= previous != Some(log_start);
    }

    /// Returns the checkpointed high watermark of a partition, or 0 if there is no entry. After a crash it can exceed
    /// the log end offset.
    pub(crate) fn high_watermark(&self, topic: &str, index: PartitionId) -> Offset {
        self.entries.lock().high_watermark.get(&(topic.to_owned(), index)).copied().unwrap_or(Offset(0))
    }

    /// Sets a partition's high watermark. The next [`Checkpoints::write`] persists it.
    pub(crate) fn set_high_watermark(&self, topic: &str, index: PartitionId, high_watermark: Offset) {
        let mut entries = self.entries.lock();
        let previous = entries.high_watermark.insert((topic.to_owned(), index), high_watermark);
        entries.is_dirty |= previous != Some(high_watermark);
    }

    /// Returns the offset at which compaction of a partition resumes, or 0 if it has never been compacted.
    pub(crate) fn first_dirty_offset(&self, topic: &str, index: PartitionId) -> Offset {
        self.entries.lock().first_dirty.get(&(topic.to_owned(), index)).copied().unwrap_or(Offset(0))
    }

    /// Sets the offset at which compaction of a partition resumes. The next [`Checkpoints::write`] persists it.
    pub(crate) fn set_first_dirty_offset(&self, topic: &str, index: PartitionId, first_dirty_offset: Offset) {
        let mut entries = self.entries.lock();
        let previous = entries.first_dirty.insert((topic.to_owned(), index), first_dirty_offset);
        entries.is_dirty |= previous != Some(first_dirty_offset);
    }

    /// Lowers all of a partition's checkpointed offsets to at most `end` and writes the change durably. Call this
    /// before truncating the log to `end`.
    pub(crate) fn truncate(&self, topic: &str, index: PartitionId, end: Offset) -> io::Result<()> {
        let name = (topic.to_owned(), index);
        let is_unwritten = {
            let mut entries = self.entries.lock();
            let Entries { recovery_point, log_start, high_watermark, first_dirty, .. } = &mut *entries;
            let mut is_lowered = false;
            for offset in [recovery_point, log_start, high_watermark, first_dirty].map(|all| all.get_mut(&name)) {
                if let Some(offset) = offset.filter(|offset| **offset > end) {
                    (*offset, is_lowered) = (end, true);
                }
            }
            if is_lowered {
                entries.is_dirty = true;
                entries.unwritten_truncations.insert(name.clone());
            }
            entries.unwritten_truncations.contains(&name)
        };
        if is_unwritten {
            self.write()?;
            self.entries.lock().unwritten_truncations.remove(&name);
        }
        Ok(())
    }

    /// Removes a partition's checkpointed offsets, such as its recovery point and high watermark. The next
    /// [`Checkpoints::write`] persists the removal.
    pub(crate) fn remove(&self, topic: &str, index: PartitionId) {
        let name = (topic.to_owned(), index);
        let mut entries = self.entries.lock();
        let Entries { recovery_point, log_start, high_watermark, first_dirty, .. } = &mut *entries;
        let removed =
            [recovery_point, log_start, high_watermark, first_dirty].map(|offsets| offsets.remove(&name).is_some());
        entries.is_dirty |= removed.contains(&true);
        entries.unwritten_truncations.remove(&name);
    }

    /// Writes the checkpoint files durably if any entry has changed. Any error other than a lack of disk space or file
    /// descriptors marks the data directory as failed.
    pub(crate) fn write(&self) -> io::Result<()> {
        let _writing = self.write_lock.lock();
        let entries = {
            let mut entries = self.entries.lock();
            if !entries.is_dirty {
                return Ok(());
            }
            entries.is_dirty = false;
            entries.clone()
        };
        let written = match self.dir.check_in_place() {
            true => self.write_files(&entries),
            false => Err(io::Error::other("the data directory has failed")),
        };
        if let Err(e) = &written {
            self.entries.lock().is_dirty = true;
            self.dir.handle_error("write the checkpoint files", e);
        }
        written
    }

    /// Writes only the high watermark checkpoint durably.
    pub(super) fn write_high_watermarks(&self) -> io::Result<()> {
        let _writing = self.write_lock.lock();
        let offsets = self.entries.lock().high_watermark.clone();
        checkpoint::write_offsets(&**self.dir.disk(), &self.dir.path().join(checkpoint::HIGH_WATERMARK), &offsets)
    }

    fn write_files(&self, entries: &Entries) -> io::Result<()> {
        let write = |name, offsets| checkpoint::write_offsets(&**self.dir.disk(), &self.dir.path().join(name), offsets);
        write(checkpoint::RECOVERY_POINT, &entries.recovery_point)?;
        write(checkpoint::LOG_START, &entries.log_start)?;
        write(checkpoint::HIGH_WATERMARK, &entries.high_watermark)?;
        if !entries.first_dirty.is_empty() || self.dir.disk().exists(&self.dir.path().join(checkpoint::CLEANER))? {
            write(checkpoint::CLEANER, &entries.first_dirty)?;
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use chronik_env::fs::{Disk, read_file, replace_file};
    use chronik_env::random::Random;
    use chronik_env::real;
    use chronik_env::sim_disk::{CrashMode, SimDisk};
    use chronik_protocol::types::BrokerId;
    use chronik_protocol::types::{PartitionKey, TopicId};

    use super::*;

    const DIR: &str = "/data";

    pub(crate) fn data_dir(disk: &SimDisk) -> Arc<DataDir> {
        let options = real::Options { workers: 1, ..real::Options::default() };
        let (mut env, _) = real::env(&options).expect("the environment starts");
        (env.random, env.disk) = (Random::from_seed(1), Arc::new(disk.clone()));
        Arc::new(DataDir::open(env, Path::new(DIR), (BrokerId(1), true), None).expect("the data directory opens"))
    }

    fn high_watermarks(disk: &SimDisk) -> String {
        let path = Path::new(DIR).join("replication-offset-checkpoint");
        let text = read_file(disk, &path, 1000).expect("the file is readable").expect("the file exists");
        String::from_utf8(text).expect("the file is UTF-8")
    }

    #[test]
    fn high_watermarks_use_kafka_checkpoint_format() {
        let disk = SimDisk::new(1);
        let dir = data_dir(&disk);
        // The contents are in the format that Apache Kafka writes, followed by a checksum.
        let kafka_checkpoint = b"0\n3\n__consumer_offsets 49 0\nevents 0 1042\nevents 1 7\n# crc32c e5b1c76a\n";
        replace_file(&disk, &Path::new(DIR).join("replication-offset-checkpoint"), kafka_checkpoint)
            .expect("the file is written");
        let checkpoints = Checkpoints::open(dir.clone()).expect("the checkpoints load");
        assert_eq!([0, 1, 2].map(|index| checkpoints.high_watermark("events", PartitionId(index))), [1042, 7, 0]);

        checkpoints.set_high_watermark("events", PartitionId(1), Offset(8));
        checkpoints.remove("events", PartitionId(0));
        checkpoints.write().expect("the checkpoints are written");
        assert_eq!(high_watermarks(&disk), "0\n2\n__consumer_offsets 49 0\nevents 1 8\n# crc32c 044616b1\n");
        let reopened = Checkpoints::open(dir).expect("the checkpoints load");
        assert_eq!([0, 1].map(|index| reopened.high_watermark("events", PartitionId(index))), [0, 8]);
    }

    #[test]
    fn malformed_high_watermark_checkpoint_is_ignored() {
        let no_checksum = b"0\n2\nevents 0 1042\nevents 1 7\n";
        let malformed: [&[u8]; 6] =
            [b"", b"\0\0\0\0", b"0\n3\nevents 0 1042\nevents 1 7\n", no_checksum, &no_checksum[..28], &[0xff; 40]];
        for contents in malformed {
            let disk = SimDisk::new(1);
            let dir = data_dir(&disk);
            let open = || Checkpoints::open(dir.clone()).expect("the checkpoints load");
            assert_eq!(
                open().high_watermark("events", PartitionId(0)),
                0,
                "the high watermark should be 0 if the checkpoint file is missing"
            );
            replace_file(&disk, &Path::new(DIR).join("replication-offset-checkpoint"), contents)
                .expect("the file is written");
            let checkpoints = open();
            assert_eq!(checkpoints.high_watermark("events", PartitionId(0)), 0, "{contents:?}");
            checkpoints.write().expect("the checkpoints are written");
            assert_eq!(
                high_watermarks(&disk),
                "0\n0\n# crc32c 2ab4b802\n",
                "the malformed file must be replaced by a valid one"
            );
        }
    }

    #[test]
    fn lost_recovery_points_make_every_partition_unclean() {
        let key = PartitionKey { topic_id: TopicId::from_u128(7), index: PartitionId(0) };
        let path = Path::new(DIR).join(checkpoint::RECOVERY_POINT);
        for (damage, expected) in
            [("none", LastShutdown::Clean), ("flipped", LastShutdown::Unclean), ("deleted", LastShutdown::Unclean)]
        {
            let disk = SimDisk::new(1);
            let dir = data_dir(&disk);
            let checkpoints = Checkpoints::open(dir.clone()).expect("the checkpoints load");
            checkpoints.set_offsets("events", PartitionId(0), Offset(40), Offset(0));
            checkpoints.write().expect("the checkpoints are written");
            dir.unclean().finish_recovery(BTreeSet::new()).and_then(|()| dir.mark_clean(-1)).expect("the disk works");
            let disk = disk.image(CrashMode::KeepAll, 1);
            match damage {
                // This turns the offset 40 into 50.
                "flipped" => disk.corrupt(&path, |bytes| bytes[13] ^= 1).expect("the file exists"),
                "deleted" => disk.remove_file(&path).expect("the file exists"),
                _ => {}
            }
            let dir = data_dir(&disk);
            let checkpoints = Checkpoints::open(dir.clone()).expect("the checkpoints load");
            assert_eq!((dir.last_shutdown(), dir.unclean().start_mode(key)), (expected, expected), "{damage}");
            assert_eq!(checkpoints.get("events", PartitionId(0)).recovery_point, if damage == "none" { 40 } else { 0 });
            checkpoints.write().expect("the checkpoints are written");
            let crashed = data_dir(&disk.image(CrashMode::KeepNone, 1));
            assert_eq!(crashed.unclean().start_mode(key), expected, "{damage}, after a crash during startup");
        }
    }
}
