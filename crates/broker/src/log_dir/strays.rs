//! Stray partitions: directories of partitions that the metadata neither assigns to this broker nor records as deleted.
//!
//! They are moved aside instead of being deleted, because the metadata may be lost, truncated or older than the data. A
//! stray partition is restored when the metadata assigns it to this broker again.
//!
//! ```text
//! stray/<topic id>/<topic>-<partition>/                the unchanged partition directories
//!                  recovery-point-offset-checkpoint    their entries from the data directory's checkpoint files
//!                  log-start-offset-checkpoint
//!                  replication-offset-checkpoint
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_protocol::types::{Offset, PartitionKey, TopicId, TopicName};
use chronik_storage::checkpoint::{self, Offsets};
use chronik_storage::partition_metadata::{decode_id, encode_id};
use chronik_storage::{CheckpointedOffsets, OpenError};
use parking_lot::Mutex;
use tracing::warn;

use crate::log_dir::partition_dirs::parse_dir_name;
use crate::log_dir::{DataDir, LogDir};

const STRAY_DIR: &str = "stray";

/// Names of the checkpoint files in `stray/<topic id>/`.
const CHECKPOINTS: [&str; 3] = [checkpoint::RECOVERY_POINT, checkpoint::LOG_START, checkpoint::HIGH_WATERMARK];

/// Config key in a CreateTopics request that restores a topic from partitions that were moved to `stray/` because the
/// metadata did not assign them to this broker. The value is the topic ID. It may be empty if `stray/` holds only one
/// topic with that name.
pub(crate) const STRAY_TOPIC_ID: &str = "stray.topic.id";

#[derive(Clone)]
pub(crate) struct Stray {
    pub(crate) key: PartitionKey,
    pub(crate) topic: TopicName,
    /// The log's recovery point and log start offset when it was moved.
    pub(crate) checkpointed: CheckpointedOffsets,
    /// The log's checkpointed high watermark when it was moved.
    pub(crate) high_watermark: Offset,
}

/// The partitions in `stray/`. Callers must not change them while a log is being opened.
pub(crate) struct Strays {
    dir: Arc<DataDir>,
    partitions: Mutex<BTreeMap<PartitionKey, Stray>>,
}

impl Strays {
    pub(crate) fn new(dir: Arc<DataDir>) -> Self {
        Strays { dir, partitions: Mutex::default() }
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join(STRAY_DIR)
    }

    fn dir_of(&self, topic_id: TopicId) -> PathBuf {
        self.root().join(encode_id(topic_id))
    }

    /// Loads the list of partitions that earlier runs moved to `stray/`.
    pub(crate) fn load(&self) -> io::Result<()> {
        let disk = self.dir.disk();
        let mut found = BTreeMap::new();
        if disk.exists(&self.root())? {
            for id in disk.names(&self.root())? {
                let Some(topic_id) = decode_id(&id) else { continue };
                let dir = self.root().join(id);
                let [recovery_points, log_starts, high_watermarks] = self.read_checkpoints(&dir);
                for (topic, index) in disk.names(&dir)?.iter().filter_map(|name| parse_dir_name(name)) {
                    let offset_in = |offsets: &Offsets| {
                        offsets.get(&(topic.as_str().to_owned(), index)).copied().unwrap_or(Offset(0))
                    };
                    let checkpointed = CheckpointedOffsets {
                        log_start_offset: offset_in(&log_starts),
                        recovery_point: offset_in(&recovery_points),
                    };
                    let key = PartitionKey { topic_id, index };
                    let high_watermark = offset_in(&high_watermarks);
                    found.insert(key, Stray { key, topic, checkpointed, high_watermark });
                }
            }
        }
        *self.partitions.lock() = found;
        Ok(())
    }

    /// Reads the checkpoint files of a topic whose partitions were set aside in `stray/` because they were not assigned
    /// to this broker. An unreadable file is treated as empty. A log without a recovery point is scanned in full when
    /// it is restored.
    fn read_checkpoints(&self, dir: &Path) -> [Offsets; 3] {
        CHECKPOINTS.map(|name| {
            let read = checkpoint::read_offsets(&**self.dir.disk(), &dir.join(name));
            read.inspect_err(|e| {
                warn!(
                    "ignoring an unreadable checkpoint file of a stray topic (one that was moved to stray/); its logs \
                 are scanned in full if they are restored: {e}"
                )
            })
            .unwrap_or_default()
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.partitions.lock().len()
    }

    pub(crate) fn all(&self) -> Vec<Stray> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Returns whether `stray/` holds partitions of a topic with this name.
    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.partitions.lock().values().any(|stray| stray.topic.as_str() == name)
    }

    /// Selects the topic to restore from the partitions that were moved to `stray/`, and returns its ID and partition
    /// count. `id` is the value of [`STRAY_TOPIC_ID`]. If `num_partitions` is -1, the count is the highest partition
    /// index in `stray/` plus one.
    ///
    /// # Errors
    ///
    /// Returns a message for the client if no stray topic matches, if `id` is empty and several match, or if
    /// `num_partitions` is too small to include all stray partitions.
    pub(crate) fn find_topic(&self, name: &str, id: &str, num_partitions: i32) -> Result<(TopicId, i32), String> {
        let mut topics = BTreeMap::new();
        for (key, _) in self.partitions.lock().iter().filter(|(_, stray)| stray.topic.as_str() == name) {
            // Keys are sorted by partition index, so the highest index is inserted last.
            topics.insert(key.topic_id, key.index.0.saturating_add(1));
        }
        let ids = topics.keys().copied().map(encode_id).collect::<Vec<_>>().join(", ");
        let found = match (id, topics.len()) {
            (_, 0) => {
                return Err(format!(
                    "there are no stray partitions of topic '{name}' on this broker, so the topic cannot be \
                     restored; stray partitions are partition directories that the broker moved to stray/ because \
                     the metadata did not assign them to it"
                ));
            }
            ("", 1) => topics.pop_first(),
            ("", _) => {
                return Err(format!(
                    "several topics named '{name}' have stray partitions; set {STRAY_TOPIC_ID} to one of these topic \
                     IDs: {ids}"
                ));
            }
            (id, _) => decode_id(id).and_then(|id| topics.remove_entry(&id)),
        };
        let (topic_id, min_partitions) = found.ok_or_else(|| {
            format!(
                "cannot restore topic '{name}': none of its partitions set aside in this broker's stray/ directory \
                 has the topic ID {id}; available topic IDs: {ids}"
            )
        })?;
        match num_partitions {
            -1 => Ok((topic_id, min_partitions)),
            fewer if fewer < min_partitions => {
                Err(format!("cannot restore topic '{name}' with {fewer} partitions: it had at least {min_partitions}"))
            }
            more => Ok((topic_id, more)),
        }
    }

    /// Creates `stray/<topic id>/` for each topic in `strays`, and writes their checkpoint entries there.
    fn prepare(&self, strays: &[Stray]) -> io::Result<()> {
        let disk = self.dir.disk();
        for topic_strays in strays.chunk_by(|a, b| a.key.topic_id == b.key.topic_id) {
            let dir = self.dir_of(topic_strays[0].key.topic_id);
            disk.create_dir_all(&dir)?;
            let mut offsets = self.read_checkpoints(&dir);
            for Stray { key, topic, checkpointed, high_watermark } in topic_strays {
                let name = (topic.as_str().to_owned(), key.index);
                let values = [checkpointed.recovery_point, checkpointed.log_start_offset, *high_watermark];
                for (offsets, value) in offsets.iter_mut().zip(values) {
                    offsets.insert(name.clone(), value);
                }
            }
            for (file, offsets) in CHECKPOINTS.iter().zip(&offsets) {
                checkpoint::write_offsets(&**disk, &dir.join(file), offsets)?;
            }
        }
        // The new directories must be durable before partitions are moved into them, or a power loss could make the
        // partitions unreachable.
        disk.sync_dir(&self.root())?;
        disk.sync_dir(self.dir.path())
    }

    /// Moves the directories of stray partitions (those that the metadata does not assign to this broker) into the
    /// directories created by [`Strays::prepare`]. Returns the partitions that could not be moved, each with its error.
    fn set_aside<'a>(&self, strays: &'a [Stray]) -> Vec<(&'a Stray, io::Error)> {
        let disk = self.dir.disk();
        let mut failed = Vec::new();
        for stray in strays {
            let name = format!("{}-{}", stray.topic, stray.key.index);
            match disk.rename(&self.dir.path().join(&name), &self.dir_of(stray.key.topic_id).join(&name)) {
                Ok(()) => drop(self.partitions.lock().insert(stray.key, stray.clone())),
                Err(e) => failed.push((stray, e)),
            }
        }
        failed
    }

    /// Moves a partition from `stray/`, where it was kept while the metadata did not assign it to this broker, back to
    /// `path`. Does nothing if the partition is not in `stray/` or `path` exists.
    ///
    /// `recover` runs first and must leave the log cleanly closed, so that after a crash the partition is either still
    /// in `stray/` or fully recovered.
    pub(super) fn restore(
        &self,
        key: PartitionKey,
        path: &Path,
        recover: impl FnOnce(&Path, &Stray) -> Result<(), OpenError>,
    ) -> Result<(), OpenError> {
        let stray = self.partitions.lock().get(&key).cloned();
        let disk = self.dir.disk();
        let Some(stray) = stray else { return Ok(()) };
        let io = |error| OpenError::Io { path: path.to_owned(), error };
        let dir = self.dir_of(key.topic_id);
        let from = dir.join(format!("{}-{}", stray.topic, key.index));
        if !disk.exists(path).map_err(io)? {
            recover(&from, &stray)?;
            disk.rename(&from, path).map_err(io)?;
        } else if disk.exists(&from).map_err(io)? {
            return Ok(());
        }

        // The journal is replayed only into `path`, so the move must be durable before the log accepts a record.
        disk.sync_dir(self.dir.path()).and_then(|()| disk.sync_dir(&dir)).map_err(io)?;
        let mut partitions = self.partitions.lock();
        partitions.remove(&key);
        if !partitions.keys().any(|other| other.topic_id == key.topic_id)
            && let Err(e) = disk.remove_dir_all(&dir)
        {
            warn!(dir = %dir.display(),
                "cannot delete the topic's stray directory after restoring its last partition; the leftover \
                 directory in stray/ holds no records: {e}");
        }
        Ok(())
    }

    /// Stops tracking a deleted topic. Returns its subdirectory, if it has one, for the caller to delete.
    fn forget(&self, topic_id: TopicId) -> Option<PathBuf> {
        let mut partitions = self.partitions.lock();
        let before = partitions.len();
        partitions.retain(|key, _| key.topic_id != topic_id);
        (partitions.len() < before).then(|| self.dir_of(topic_id))
    }
}

impl LogDir {
    /// Describes a log that is about to be moved to `stray/`.
    pub(crate) fn stray(&self, topic: &TopicName, key: PartitionKey) -> Stray {
        Stray {
            key,
            topic: topic.clone(),
            checkpointed: self.checkpoints.get(topic.as_str(), key.index),
            high_watermark: self.checkpoints.high_watermark(topic.as_str(), key.index),
        }
    }

    /// Moves the directories of partitions that are not assigned to this broker to `stray/`, and removes their entries
    /// from the checkpoint files. Returns the partitions that could not be moved, each with its error.
    pub(crate) fn set_aside(&self, strays: &[Stray]) -> io::Result<Vec<(PartitionKey, io::Error)>> {
        if strays.is_empty() {
            return Ok(Vec::new());
        }
        for Stray { key, topic, .. } in strays {
            warn!(
                topic = %topic, partition = %key.index, topic_id = %encode_id(key.topic_id),
                "the partition is not assigned to this broker and the metadata does not record its topic as deleted; \
                 moving its data to stray/ instead of deleting it"
            );
        }
        self.strays.prepare(strays)?;
        // The partitions' checkpointed offsets must be removed before their directories move to `stray/`. In the
        // opposite order, a new topic with the same name could be created in between and inherit the old offsets.
        strays.iter().for_each(|stray| self.checkpoints.remove(stray.topic.as_str(), stray.key.index));
        self.checkpoints.write()?;
        let not_moved = self.strays.set_aside(strays);
        for (Stray { key, topic, checkpointed, high_watermark }, e) in &not_moved {
            warn!(topic = %topic, partition = %key.index,
                "cannot move the partition to stray/ (where partitions not assigned to this broker are kept); \
                 leaving its directory in place: {e}");
            let CheckpointedOffsets { recovery_point, log_start_offset } = *checkpointed;
            self.checkpoints.set_offsets(topic.as_str(), key.index, recovery_point, log_start_offset);
            self.checkpoints.set_high_watermark(topic.as_str(), key.index, *high_watermark);
        }
        Ok(not_moved.into_iter().map(|(stray, e)| (stray.key, e)).collect())
    }

    /// Deletes the partitions of a deleted topic from `stray/`, where the data of unassigned partitions is kept.
    pub(crate) fn remove_strays(&self, topic_id: TopicId) {
        if let Some(dir) = self.strays.forget(topic_id) {
            self.directories.remove_later(dir);
        }
    }

    /// Frees a partition directory that another topic with the same name occupies, by moving it to `stray/`.
    ///
    /// The directory may also be the partition's own, with a corrupt topic ID. If the partition `is_replicated`, its
    /// recovery point is therefore kept, so that the new log counts as having lost its records.
    pub(super) fn vacate_directory(
        &self,
        topic: &TopicName,
        occupant: PartitionKey,
        is_replicated: bool,
    ) -> io::Result<()> {
        let strays = [self.stray(topic, occupant)];
        let error = if is_replicated {
            warn!(topic = %topic, partition = %occupant.index, stray_topic_id = %encode_id(occupant.topic_id),
                "the partition's directory has an unknown or corrupt topic ID; moving it to stray/ and replicating \
                 the partition again");
            self.strays.prepare(&strays)?;
            self.strays.set_aside(&strays).pop().map(|(_, error)| error)
        } else {
            self.set_aside(&strays)?.pop().map(|(_, error)| error)
        };
        error.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use chronik_env::fs::Disk;
    use chronik_env::sim_disk::{CrashMode, SimDisk};
    use chronik_protocol::types::PartitionId;

    use super::*;
    use crate::log_dir::checkpoints::tests::data_dir;

    /// Creates the partition `events-3` and moves it to `stray/`.
    fn set_one_aside(disk: &SimDisk) -> (Strays, Stray) {
        let dir = data_dir(disk);
        let strays = Strays::new(dir.clone());
        let key = PartitionKey { topic_id: TopicId::from_u128(7), index: PartitionId(3) };
        let topic = TopicName::new("events").expect("the topic name is valid");
        let checkpointed = CheckpointedOffsets { log_start_offset: Offset(5), recovery_point: Offset(9) };
        disk.create_dir(&dir.path().join("events-3")).expect("the directory is created");
        let stray = [Stray { key, topic, checkpointed, high_watermark: Offset(8) }];
        strays.prepare(&stray).expect("the stray directory is prepared");
        assert!(strays.set_aside(&stray).is_empty());
        let [stray] = stray;
        (strays, stray)
    }

    #[test]
    fn restored_partition_survives_a_power_loss() {
        let disk = SimDisk::new(1);
        let (strays, stray) = set_one_aside(&disk);
        for dir in [strays.dir.path(), &strays.dir_of(stray.key.topic_id)] {
            disk.sync_dir(dir).expect("the directory is synced");
        }

        let path = strays.dir.path().join("events-3");
        strays.restore(stray.key, &path, |_, _| Ok(())).expect("the partition is restored");
        assert!(disk.image(CrashMode::KeepNone, 1).exists(&path).expect("the disk is readable"));
    }

    #[test]
    fn stray_partition_keeps_its_checkpointed_offsets() {
        let (strays, Stray { checkpointed, .. }) = set_one_aside(&SimDisk::new(1));

        let found = Strays::new(strays.dir.clone());
        found.load().expect("the stray partitions load");
        let loaded = found.all().iter().map(|stray| (stray.checkpointed, stray.high_watermark)).collect::<Vec<_>>();
        assert_eq!(loaded, [(checkpointed, Offset(8))]);
    }
}
