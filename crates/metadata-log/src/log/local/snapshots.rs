//! Reads and writes metadata snapshot files.
//!
//! As in Kafka (KIP-630), a snapshot is named `%020d-%010d.checkpoint` after its exclusive end offset and its
//! controller epoch. It is written under a temporary name, flushed and then renamed, so a file with the final name is
//! always complete.

use std::path::{Path, PathBuf};

use chronik_env::fs::{OpenMode, read_file};
use chronik_metadata::{Image, snapshot};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_storage::{ChangeError, Log};

use super::{LogLocation, OpenError};

const SUFFIX: &str = ".checkpoint";
const TMP_SUFFIX: &str = ".checkpoint.tmp";
/// The file name suffix of a snapshot received from another node. Such a snapshot only takes effect once the log has
/// been reset to start at the snapshot's end offset.
const RECEIVED_SUFFIX: &str = ".checkpoint.received";
/// The maximum size of a snapshot that can be loaded, in bytes.
pub(super) const MAX_BYTES: u64 = 16 << 30;

/// The identity of a snapshot: its exclusive end offset and the epoch of its last entry. Newer snapshots compare as
/// greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotId {
    pub end_offset: Offset,
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    fn from_image(image: &Image) -> Self {
        SnapshotId { end_offset: image.offset() + 1, epoch: image.epoch() }
    }

    pub fn file_name(&self) -> String {
        format!("{:020}-{:010}{SUFFIX}", self.end_offset, self.epoch)
    }

    pub fn parse(name: &str) -> Option<Self> {
        let (end_offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let id = SnapshotId { end_offset: end_offset.parse().ok()?, epoch: epoch.parse().ok()? };
        (id.file_name() == name).then_some(id)
    }
}

/// Returns the file names in the log directory, or an empty list if the directory does not exist.
pub(super) fn list_files(location: &LogLocation) -> std::io::Result<Vec<String>> {
    if location.disk.exists(&location.dir)? { location.disk.names(&location.dir) } else { Ok(Vec::new()) }
}

/// Loads the latest snapshot, or returns `None` if there is none. Incomplete snapshots are deleted first, because they
/// may be what filled the disk.
///
/// If the latest snapshot cannot be loaded, this fails instead of using an older one, because the log between the two
/// may have been deleted.
pub(crate) fn load_latest(location: &LogLocation) -> Result<Option<Image>, OpenError> {
    recover_staged(location).map_err(OpenError::io(&location.dir))?;
    let names = list_files(location).map_err(OpenError::io(&location.dir))?;
    for name in names.iter().filter(|name| name.ends_with(TMP_SUFFIX)) {
        let file = location.dir.join(name);
        location.disk.remove_file(&file).map_err(OpenError::io(&file))?;
    }
    let Some(id) = names.iter().filter_map(|name| SnapshotId::parse(name)).max() else { return Ok(None) };
    let file = location.dir.join(id.file_name());
    let bytes = read_file(&*location.disk, &file, MAX_BYTES).map_err(OpenError::io(&file))?.unwrap_or_default();
    let image = snapshot::decode(&bytes).map_err(|error| OpenError::Snapshot { file: file.clone(), error })?;
    let actual = SnapshotId::from_image(&image);
    if actual != id {
        return Err(OpenError::SnapshotNameMismatch {
            file,
            named: id.end_offset,
            named_epoch: id.epoch,
            found: actual.end_offset,
            found_epoch: actual.epoch,
        });
    }
    Ok(Some(image))
}

/// Writes `image` durably as a snapshot. Deletes the temporary file on failure. Blocks on disk I/O.
pub(crate) fn write(location: &LogLocation, image: &Image) -> std::io::Result<SnapshotId> {
    let id = SnapshotId::from_image(image);
    let tmp_path = location.dir.join(format!("{}{}", id.file_name().trim_end_matches(SUFFIX), TMP_SUFFIX));
    write_to(location, image, &tmp_path, id).inspect_err(|_| {
        // The file may not exist. If it cannot be deleted here, the next snapshot or the next start deletes it.
        let _ = location.disk.remove_file(&tmp_path);
    })?;
    Ok(id)
}

fn write_to(location: &LogLocation, image: &Image, tmp_path: &Path, id: SnapshotId) -> std::io::Result<()> {
    let dir = location.disk.open_dir(&location.dir)?;
    let file = location.disk.open(tmp_path, OpenMode::Create)?;
    file.set_len(0)?;
    let mut position = 0;
    snapshot::encode_to(image, |chunk| file.write_all_at(&[chunk], position).map(|()| position += chunk.len() as u64))?;
    file.sync_data()?;
    location.disk.rename(tmp_path, &location.dir.join(id.file_name()))?;
    dir.sync()
}

/// Durably stores a snapshot from another node under a staging name until [`promote_received`] is called. Blocks on
/// disk I/O.
pub(crate) fn stage_received(location: &LogLocation, id: SnapshotId, bytes: &[u8]) -> std::io::Result<()> {
    let dir = location.disk.open_dir(&location.dir)?;
    let file = location.disk.open(&staged_path(location, id), OpenMode::Create)?;
    file.set_len(0)?;
    file.write_all_at(&[bytes], 0)?;
    file.sync_data()?;
    dir.sync()
}

/// Renames a snapshot received from another node from its temporary name to its final one. The log must already have
/// been reset to start at the snapshot's end offset. Blocks on disk I/O.
pub(crate) fn promote_received(location: &LogLocation, id: SnapshotId) -> std::io::Result<()> {
    location.disk.rename(&staged_path(location, id), &location.dir.join(id.file_name()))?;
    location.disk.sync_dir(&location.dir)
}

fn staged_path(location: &LogLocation, id: SnapshotId) -> PathBuf {
    location.dir.join(format!("{}{RECEIVED_SUFFIX}", id.file_name().trim_end_matches(SUFFIX)))
}

/// Finishes or undoes the installation of a snapshot received from another node, if a crash interrupted it. The
/// snapshot gets its final name if the log was already reset to its end offset, and is deleted otherwise.
fn recover_staged(location: &LogLocation) -> std::io::Result<()> {
    let names = list_files(location)?;
    for name in names.iter().filter(|name| name.ends_with(RECEIVED_SUFFIX)) {
        let Some(id) = SnapshotId::parse(&name.replace(RECEIVED_SUFFIX, SUFFIX)) else { continue };
        let first = names.iter().filter(|name| name.ends_with(".log")).min();
        let reset_segment = format!("{:020}.log", id.end_offset);
        if first == Some(&reset_segment) || names.contains(&format!("{reset_segment}.begin")) {
            promote_received(location, id)?;
        } else {
            location.disk.remove_file(&location.dir.join(name))?;
        }
    }
    Ok(())
}

/// Deletes the log segments and older snapshots that the durable snapshot `id` covers. Blocks on disk I/O.
pub(crate) fn delete_covered_log(
    location: &LogLocation,
    log: &mut Log,
    id: SnapshotId,
    now_ms: i64,
) -> Result<(), ChangeError> {
    log.advance_log_start(id.end_offset);
    while log.apply_retention(now_ms, log.synced_offset())?.removed_segments > 0 {}
    Ok(remove_older(location, id)?)
}

/// Deletes incomplete snapshots and those older than `latest`. Blocks on disk I/O.
pub(crate) fn remove_older(location: &LogLocation, latest: SnapshotId) -> std::io::Result<()> {
    for name in location.disk.names(&location.dir)? {
        let older = SnapshotId::parse(&name).is_some_and(|id| id < latest);
        if older || name.ends_with(TMP_SUFFIX) {
            location.disk.remove_file(&location.dir.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_match_kafka_and_ids_sort_by_age() {
        let id = SnapshotId { end_offset: Offset(1234), epoch: LeaderEpoch(5) };
        assert_eq!(id.file_name(), "00000000000000001234-0000000005.checkpoint");
        assert_eq!(SnapshotId::parse(&id.file_name()), Some(id));
        for other in
            ["", "1234-5.checkpoint", "00000000000000001234.log", "00000000000000001234-0000000005.checkpoint.tmp"]
        {
            assert_eq!(SnapshotId::parse(other), None, "{other}");
        }
        assert!(id < SnapshotId { end_offset: Offset(1235), epoch: LeaderEpoch(5) });
    }
}
