//! Names, lists and deletes the partition directories inside the data directory.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{Disk, is_resource_exhausted};
use chronik_env::task::{Pool, Tasks};
use chronik_protocol::types::{PartitionId, TopicId, TopicName};
use chronik_storage::OpenError;
use chronik_storage::partition_metadata::{self, decode_id, encode_id};
use parking_lot::Mutex;
use tracing::error;

use crate::log_dir::DataDir;

/// Suffix of a directory that is pending deletion. It cannot collide with a partition directory, whose name ends in a
/// number.
const DELETE_SUFFIX: &str = "-delete";

pub(crate) struct PartitionDirs {
    dir: Arc<DataDir>,
    /// Queue of directories to delete. The first entry is being deleted.
    removals: Arc<Mutex<VecDeque<PathBuf>>>,
}

impl PartitionDirs {
    pub(crate) fn new(dir: Arc<DataDir>) -> Self {
        PartitionDirs { dir, removals: Arc::default() }
    }

    pub(crate) fn path_of(&self, topic: &str, index: PartitionId) -> PathBuf {
        self.dir.path().join(format!("{topic}-{index}"))
    }

    /// Lists the partitions that have a directory, excluding the metadata log.
    pub(crate) fn list_partitions(&self) -> io::Result<Vec<(TopicName, PartitionId)>> {
        let names = self.dir.disk().names(self.dir.path())?;
        Ok(names
            .iter()
            .filter_map(|name| parse_dir_name(name))
            .filter(|(topic, _)| topic.as_str() != crate::context::topics::META)
            .collect())
    }

    /// Returns the topic ID from a partition's `partition.metadata` file, or `None` if the file is missing or
    /// unreadable. Fails if the broker has run out of file descriptors, because the file may then be intact.
    pub(crate) fn read_topic_id(&self, topic: &str, index: PartitionId) -> io::Result<Option<TopicId>> {
        match partition_metadata::read(&**self.dir.disk(), &self.path_of(topic, index)) {
            Err(OpenError::Io { error, .. }) if is_resource_exhausted(&error) => Err(error),
            read => Ok(read.ok().flatten()),
        }
    }

    /// Returns the total size in bytes of a partition's `.log` files, or 0 if it has no directory.
    pub(crate) fn log_bytes(&self, topic: &str, index: PartitionId) -> io::Result<u64> {
        match self.dir.disk().list(&self.path_of(topic, index)) {
            Ok(entries) => Ok(entries.iter().filter(|entry| entry.name.ends_with(".log")).map(|entry| entry.len).sum()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(e) => Err(e),
        }
    }

    /// Renames a partition's directory and deletes it in the background. The caller must have verified that the
    /// directory belongs to `topic_id` and that no checkpoint refers to it.
    pub(super) fn remove(&self, topic: &str, index: PartitionId, topic_id: TopicId) -> io::Result<()> {
        let from = self.path_of(topic, index);
        let to = self.dir.path().join(format!("{}-{index}{DELETE_SUFFIX}", encode_id(topic_id)));
        let renamed = self.dir.disk().rename(&from, &to).or_else(|e| match e.kind() {
            // The replica was removed, assigned to this broker again, and removed again before the first deletion
            // finished.
            io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists => {
                self.dir.disk().sync_dir(self.dir.path())?;
                self.dir.disk().remove_dir_all(&to)?;
                self.dir.disk().rename(&from, &to)
            }
            _ => Err(e),
        });
        match renamed {
            Ok(()) => self.remove_later(to),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => {
                return Err(io::Error::new(e.kind(), format!("cannot rename {} for deletion: {e}", from.display())));
            }
        }
        Ok(())
    }

    /// Deletes the `.log` files of a removed partition to free disk space. `partition.metadata` is kept, because it
    /// must identify the directory's topic for as long as a checkpoint file has an entry for the partition.
    pub(super) fn remove_logs(&self, topic: &str, index: PartitionId) -> io::Result<()> {
        let dir = self.path_of(topic, index);
        let names = match self.dir.disk().names(&dir) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            names => names?,
        };
        names
            .iter()
            .filter(|name| name.ends_with(".log"))
            .try_for_each(|name| self.dir.disk().remove_file(&dir.join(name)))
    }

    /// Resumes directory deletions that were interrupted by a shutdown or a lack of file descriptors. Does nothing
    /// while other deletions are queued.
    pub(crate) fn resume_removals(&self) -> io::Result<()> {
        if !self.removals.lock().is_empty() {
            return Ok(());
        }
        for name in self.dir.disk().names(self.dir.path())? {
            if is_pending_deletion(&name) {
                self.remove_later(self.dir.path().join(name));
            }
        }
        Ok(())
    }

    /// Queues a directory that is no longer in use for deletion in the background.
    pub(super) fn remove_later(&self, path: PathBuf) {
        let mut removals = self.removals.lock();
        removals.push_back(path);
        // Each directory is deleted by a separate job, one at a time, so that deleting a large topic does not starve
        // other blocking jobs.
        if removals.len() == 1 {
            remove_first(self.dir.env().tasks.clone(), self.dir.disk().clone(), self.removals.clone(), 0);
        }
    }
}

/// Schedules a background job that deletes the first directory in the deletion queue and then schedules the job for the
/// next directory. The new names of the first `durable` directories are known to be flushed.
fn remove_first(
    tasks: Arc<dyn Tasks>,
    disk: Arc<dyn Disk>,
    removals: Arc<Mutex<VecDeque<PathBuf>>>,
    mut durable: usize,
) {
    tasks.clone().run_on(
        Pool::LogIo,
        Box::new(move || {
            let Some(path) = removals.lock().front().cloned() else { return };
            // A power loss could otherwise undo the rename, and leave a partition directory with only some of its
            // files.
            let mut flushed = Ok(());
            if let Some(parent) = path.parent().filter(|_| durable == 0) {
                let renamed = removals.lock().iter().take_while(|queued| queued.parent() == Some(parent)).count();
                flushed = disk.sync_dir(parent).inspect(|()| durable = renamed);
            }
            if let Err(e) = flushed.and_then(|()| disk.remove_dir_all(&path))
                && e.kind() != io::ErrorKind::NotFound
            {
                error!(dir = %path.display(),
                "cannot delete a directory that is no longer in use; its files still use disk space: {e}");
            }
            let is_done = {
                let mut removals = removals.lock();
                removals.pop_front();
                removals.is_empty()
            };
            if !is_done {
                remove_first(tasks, disk, removals, durable.saturating_sub(1));
            }
        }),
    );
}

/// Parses a directory name of the form `<topic>-<partition>`. Returns `None` for any other name.
pub(crate) fn parse_dir_name(name: &str) -> Option<(TopicName, PartitionId)> {
    let (topic, index) = name.rsplit_once('-')?;
    let is_canonical =
        !index.is_empty() && index.bytes().all(|b| b.is_ascii_digit()) && (index == "0" || !index.starts_with('0'));
    Some((TopicName::new(topic).ok()?, index.parse().ok().filter(|_| is_canonical)?))
}

/// Returns whether a directory name has the form `<topic id>-<partition>-delete`.
fn is_pending_deletion(name: &str) -> bool {
    let parts = name.strip_suffix(DELETE_SUFFIX).and_then(|rest| rest.rsplit_once('-'));
    parts.is_some_and(|(id, index)| decode_id(id).is_some() && index.parse::<PartitionId>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_names_are_split_at_the_last_dash() {
        let split = |name| parse_dir_name(name).map(|(t, i)| (t.as_str().to_owned(), i));
        assert_eq!(split("a-b-3"), Some(("a-b".into(), PartitionId(3))));
        assert_eq!(split("t-0"), Some(("t".into(), PartitionId(0))));
        assert_eq!(split("x-delete-0"), Some(("x-delete".into(), PartitionId(0))));
        for other in [
            "t",
            "t-",
            "-1",
            "t-01",
            "t-x",
            "t--",
            "meta.properties",
            "AAAAAAAAAAAAAAAAAAAAAQ-0-delete",
            "t-99999999999",
        ] {
            assert_eq!(split(other), None, "{other}");
        }
    }

    #[test]
    fn only_chronik_delete_names_are_pending_deletion() {
        assert!(is_pending_deletion("AAAAAAAAAAAAAAAAAAAAAQ-0-delete"));
        for other in ["deleted-0", "x-delete", "x-0-delete", "my-files-delete", "AAAAAAAAAAAAAAAAAAAAAQ-delete", "t-0"]
        {
            assert!(!is_pending_deletion(other), "{other}");
        }
    }
}
