//! The `unclean-partitions` file, which lists the partitions of a data directory that were written to since their logs
//! were last closed. Only these partitions need recovery after a crash.
//!
//! The first line is the version, `1`. Each partition has a line `<topic ID> <partition> <CRC-32C of the preceding
//! text, in hex>`. The last line is `end`, which reveals a file that was truncated between two lines. A partition's
//! line is durable before the first write to its log. Lines are removed only by replacing the whole file. If the file
//! is missing or invalid, every partition is treated as unclean.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::fs::{Disk, File, OpenMode, is_resource_exhausted, read_file, replace_file};
use chronik_protocol::types::{PartitionId, TopicId};

use crate::checkpoint::parse_number;
use crate::partition_metadata::{decode_id, encode_id};

/// The name of the file in the data directory that lists the partitions needing recovery after a crash.
pub const FILE_NAME: &str = "unclean-partitions";

const VERSION: &str = "1\n";
const END: &str = "end\n";
/// The maximum size in bytes of the `unclean-partitions` file, which lists the partitions to recover after a crash. It
/// is enough for more than a million partitions. A larger file is treated as invalid.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// A set of partitions, identified by topic ID and partition index.
pub type Partitions = BTreeSet<(TopicId, PartitionId)>;

/// A writer for the list of partitions that need recovery after a crash.
pub struct UncleanPartitions {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The open `unclean-partitions` file, which lists the partitions that need recovery after a crash. `None` if it
    /// was rewritten and could not be reopened, for example at the open file limit.
    file: Option<Arc<dyn File>>,
    len: u64,
    marked: Partitions,
}

impl UncleanPartitions {
    /// Reads the list of partitions that need crash recovery from `dir`. Returns `None` if the file is missing, corrupt
    /// or of an unsupported version, in which case any partition may need recovery.
    ///
    /// # Errors
    ///
    /// Returns an I/O error if the file exists but cannot be read.
    pub fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Partitions>> {
        match read_file(disk, &dir.join(FILE_NAME), MAX_FILE_BYTES) {
            Ok(bytes) => Ok(bytes.and_then(|bytes| decode(&bytes))),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates or replaces the file in `dir` that lists the partitions needing recovery after a crash, filling it with
    /// `marked`. The file is durable on return.
    ///
    /// # Errors
    ///
    /// Returns any I/O error from writing, flushing or reopening the file.
    pub fn create(disk: Arc<dyn Disk>, dir: &Path, marked: Partitions) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        let contents = encode(&marked);
        replace_file(&*disk, &path, contents.as_bytes())?;
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        Ok(UncleanPartitions { disk, path, file: Some(file), len: contents.len() as u64, marked })
    }

    /// Durably adds a partition to the list of those that need recovery after a crash. Costs one fsync, or no I/O if
    /// the partition is already listed.
    ///
    /// # Errors
    ///
    /// If the disk is full or the open file limit is reached, the partition is not added. After any other error, the
    /// file's contents are unknown.
    pub fn mark(&mut self, topic: TopicId, partition: PartitionId) -> io::Result<()> {
        if self.marked.contains(&(topic, partition)) {
            return Ok(());
        }
        let file = self.file()?;
        let mut text = String::new();
        encode_line(&mut text, topic, partition);
        let position = self.len.saturating_sub(END.len() as u64);
        match file.write_all_at(&[text.as_bytes(), END.as_bytes()], position) {
            Err(error) if is_resource_exhausted(&error) => {
                file.set_len(self.len)?;
                // If the last line cannot be restored, the file is invalid until the next write, which is safe.
                _ = file.write_all_at(&[END.as_bytes()], position);
                return Err(error);
            }
            other => other?,
        }
        // The error kind is dropped so that callers do not treat `ENOSPC` as retriable. A failed fsync must never be
        // retried.
        file.sync_data().map_err(|error| io::Error::other(error.to_string()))?;
        self.len += text.len() as u64;
        self.marked.insert((topic, partition));
        Ok(())
    }

    /// Durably removes every partition for which `keep` returns `false` from the list of those that need recovery after
    /// a crash. Writes nothing if no partition is removed.
    ///
    /// # Errors
    ///
    /// If the disk is full or the open file limit is reached, the file may still list the removed partitions, which is
    /// harmless. After any other error, its contents are unknown.
    pub fn retain(&mut self, mut keep: impl FnMut(TopicId, PartitionId) -> bool) -> io::Result<()> {
        let before = self.marked.len();
        self.marked.retain(|&(topic, partition)| keep(topic, partition));
        if self.marked.len() == before {
            return Ok(());
        }
        let replaced = replace_file(&*self.disk, &self.path, encode(&self.marked).as_bytes());
        // The file is reopened even if replacing it failed, because later lines must be appended to whichever version,
        // old or new, is now at its path.
        self.file = None;
        let opened = self.file().map(drop);
        replaced.and(opened)
    }

    fn file(&mut self) -> io::Result<Arc<dyn File>> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = self.disk.open(&self.path, OpenMode::ReadWrite)?;
        self.len = file.len()?;
        Ok(self.file.insert(file).clone())
    }
}

fn encode_line(out: &mut String, topic: TopicId, partition: PartitionId) {
    let key = format!("{} {partition}", encode_id(topic));
    _ = writeln!(out, "{key} {:08x}", crc32c::crc32c(key.as_bytes()));
}

fn encode(partitions: &Partitions) -> String {
    let mut text = VERSION.to_owned();
    for &(topic, partition) in partitions {
        encode_line(&mut text, topic, partition);
    }
    text + END
}

fn decode(bytes: &[u8]) -> Option<Partitions> {
    let text = std::str::from_utf8(bytes).ok()?;
    let lines = text.strip_prefix(VERSION)?.strip_suffix(END)?;
    lines.split_inclusive('\n').map(|line| decode_line(line.strip_suffix('\n')?)).collect()
}

fn decode_line(line: &str) -> Option<(TopicId, PartitionId)> {
    let (key, crc) = line.rsplit_once(' ')?;
    if crc != format!("{:08x}", crc32c::crc32c(key.as_bytes())) {
        return None;
    }
    let (topic, partition) = key.split_once(' ')?;
    Some((decode_id(topic)?, PartitionId(parse_number(partition)?)))
}

#[cfg(test)]
mod tests {
    use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};

    use super::*;

    const DIR: &str = "/data";

    fn disk() -> SimDisk {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new(DIR))
            .and_then(|()| disk.sync_dir(Path::new("/")))
            .expect("create the data directory");
        disk
    }

    fn create(disk: &SimDisk, marked: Partitions) -> UncleanPartitions {
        UncleanPartitions::create(Arc::new(disk.clone()), Path::new(DIR), marked)
            .expect("create the unclean partition list")
    }

    fn read(disk: &SimDisk) -> Option<Partitions> {
        UncleanPartitions::read(disk, Path::new(DIR)).expect("read the unclean partition list")
    }

    fn id(n: u8) -> TopicId {
        TopicId::from_bytes([n; 16])
    }

    fn key(topic: u8, partition: i32) -> (TopicId, PartitionId) {
        (id(topic), PartitionId(partition))
    }

    #[test]
    fn file_format_is_stable() {
        let text = encode(&BTreeSet::from([key(1, 0), key(2, 99_999)]));
        let lines = "AQEBAQEBAQEBAQEBAQEBAQ 0 36368a26\nAgICAgICAgICAgICAgICAg 99999 01d5f95d\n";
        assert_eq!(text, format!("1\n{lines}end\n"));
        assert_eq!(decode(text.as_bytes()), Some(BTreeSet::from([key(1, 0), key(2, 99_999)])));
    }

    #[test]
    fn marks_survive_power_loss() {
        let disk = disk();
        let mut file = create(&disk, Partitions::new());
        file.mark(id(1), PartitionId(7))
            .and_then(|()| file.mark(id(1), PartitionId(7)))
            .and_then(|()| file.mark(id(2), PartitionId(0)))
            .expect("mark partitions");
        let after = disk.image(CrashMode::KeepNone, 1);
        assert_eq!(read(&after), Some(BTreeSet::from([key(1, 7), key(2, 0)])));
    }

    #[test]
    fn retain_unmarks_partitions_and_allows_new_marks() {
        let disk = disk();
        let mut file = create(&disk, BTreeSet::from([key(1, 0), key(1, 1)]));
        file.retain(|_, partition| partition == 1)
            .and_then(|()| file.mark(id(3), PartitionId(2)))
            .expect("unmark and mark partitions");
        let after = disk.image(CrashMode::KeepNone, 1);
        assert_eq!(read(&after), Some(BTreeSet::from([key(1, 1), key(3, 2)])));
        file.mark(id(1), PartitionId(0)).expect("mark a partition again");
        assert_eq!(read(&disk), Some(BTreeSet::from([key(1, 0), key(1, 1), key(3, 2)])));
    }

    #[test]
    fn full_disk_errors_are_retriable() {
        let disk = disk();
        let mut file = create(&disk, BTreeSet::from([key(1, 0), key(1, 1)]));
        disk.set_capacity(1);
        let assert_disk_full = |result: io::Result<()>| {
            assert_eq!(result.expect_err("write should fail on a full disk").kind(), io::ErrorKind::StorageFull)
        };
        assert_disk_full(file.mark(id(2), PartitionId(0)));
        assert_disk_full(file.retain(|_, partition| partition == 0));
        disk.set_capacity(u64::MAX);
        file.mark(id(1), PartitionId(1))
            .and_then(|()| file.mark(id(2), PartitionId(0)))
            .expect("mark partitions after freeing disk space");
        assert_eq!(read(&disk.image(CrashMode::KeepNone, 1)), Some(BTreeSet::from([key(1, 0), key(1, 1), key(2, 0)])));
    }

    #[test]
    fn marks_are_never_written_to_replaced_file() {
        let disk = disk();
        let mut file = create(&disk, BTreeSet::from([key(1, 0), key(1, 1)]));
        let no_second_open = FaultRule {
            call: DiskCall::Open,
            path_contains: FILE_NAME.into(),
            after: 1,
            times: 2,
            failure: Failure::NoSpace,
        };
        disk.inject_fault(no_second_open);
        assert!(file.retain(|_, partition| partition == 0).is_err_and(|e| is_resource_exhausted(&e)));
        assert!(
            file.mark(id(2), PartitionId(0)).is_err_and(|e| is_resource_exhausted(&e)),
            "marking should fail while the file cannot be reopened"
        );
        file.mark(id(2), PartitionId(1)).expect("mark a partition after the file is reopened");
        assert_eq!(read(&disk.image(CrashMode::KeepNone, 1)), Some(BTreeSet::from([key(1, 0), key(2, 1)])));
    }

    #[test]
    fn enospc_from_directory_fsync_is_not_retriable() {
        let disk = disk();
        let mut file = create(&disk, BTreeSet::from([key(1, 0), key(1, 1)]));
        let rule = FaultRule {
            call: DiskCall::SyncDir,
            path_contains: String::new(),
            after: 0,
            times: 1,
            failure: Failure::NoSpace,
        };
        disk.inject_fault(rule);
        assert!(file.retain(|_, partition| partition == 0).is_err_and(|e| !is_resource_exhausted(&e)));
    }

    #[test]
    fn directory_open_failure_leaves_list_unchanged() {
        let disk = disk();
        let mut file = create(&disk, BTreeSet::from([key(1, 0), key(1, 1)]));
        let rule = FaultRule {
            call: DiskCall::OpenDir,
            path_contains: String::new(),
            after: 0,
            times: 1,
            failure: Failure::NoSpace,
        };
        disk.inject_fault(rule);
        assert!(file.retain(|_, partition| partition == 0).is_err_and(|e| is_resource_exhausted(&e)));
        file.mark(id(2), PartitionId(0)).expect("mark a partition");
        assert_eq!(read(&disk.image(CrashMode::KeepNone, 1)), Some(BTreeSet::from([key(1, 0), key(1, 1), key(2, 0)])));
    }

    #[test]
    fn fatal_error_is_not_masked_by_retriable_error() {
        let disk = disk();
        let mut file = create(&disk, BTreeSet::from([key(1, 0), key(1, 1)]));
        let rule = |call, after, failure| FaultRule { call, path_contains: FILE_NAME.into(), after, times: 1, failure };
        disk.inject_fault(rule(DiskCall::Entry, 0, Failure::Eio));
        disk.inject_fault(rule(DiskCall::Open, 1, Failure::NoSpace));
        let retained = file.retain(|_, partition| partition == 0);
        assert!(retained.is_err_and(|e| !is_resource_exhausted(&e)));
        assert_eq!(disk.pending_fault_rules(), 0);
    }

    #[test]
    fn missing_or_corrupt_file_makes_all_partitions_unclean() {
        let disk = disk();
        assert_eq!(read(&disk), None, "file is missing");
        let good = encode(&BTreeSet::from([key(1, 0), key(2, 1)]));
        let put = |contents: &[u8]| {
            replace_file(&disk, &Path::new(DIR).join(FILE_NAME), contents).expect("write the test file");
            read(&disk)
        };
        assert_eq!(put(b"0\n"), None, "file has version 0");
        assert!(put(good.as_bytes()).is_some_and(|all| all.len() == 2));
        for len in 0..good.len() {
            assert_eq!(put(&good.as_bytes()[..len]), None, "file truncated to {len} bytes");
        }
        for at in 0..good.len() {
            let mut bytes = good.clone().into_bytes();
            bytes[at] ^= 1;
            assert_eq!(put(&bytes), None, "bit flipped in byte {at}");
        }
        assert_eq!(put(&[good.as_bytes(), &[0; 40]].concat()), None, "file has trailing zeros");
    }
}
