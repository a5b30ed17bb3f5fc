//! Recognizes a metadata log that is too old for this version of Chronik, without changing any file.
//!
//! Only intact data counts as old. Corrupt data is left to recovery, which can replace it with another node's copy.

use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, OpenMode, read_exact_at};
use chronik_metadata::entry::{self, EntryError};
use chronik_metadata::feature_level::BASE_LEVEL;
use chronik_metadata::{Record, snapshot};
use chronik_protocol::batch::BatchHeader;

use super::snapshots::{self, SnapshotId};
use super::{DIRECTORY, batch};
use crate::log::raft::quorum_state;

/// A size that covers the header of a snapshot or of a batch, and a whole `quorum-state` file of version 1.
const HEAD_BYTES: u64 = 256;

/// The part of a metadata log that this version of Chronik no longer reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OldFormat {
    /// The replay would start at this feature level. It does not help if a later entry raises the level, because the
    /// offsets of the system topics depend on the level at which each entry was applied.
    #[error("its metadata starts at feature level {0}, but this version needs at least level {BASE_LEVEL}")]
    FeatureLevel(u32),
    /// The log stores a single metadata record at each offset.
    #[error("its metadata log contains bare records instead of entries")]
    BareRecords,
    /// The `quorum-state` file has version 1.
    #[error("its quorum-state file has version 1")]
    QuorumState,
}

impl OldFormat {
    /// Examines the metadata log in `data_dir`, if there is one. Blocks on disk I/O.
    ///
    /// # Errors
    ///
    /// Returns an I/O error, with the path in its message, if the log cannot be read.
    pub fn find(disk: &dyn Disk, data_dir: &Path) -> io::Result<Option<OldFormat>> {
        let dir = data_dir.join(DIRECTORY);
        if !disk.exists(&dir)? {
            return Ok(None);
        }
        let names = disk.names(&dir).map_err(|error| with_path(&dir, &error))?;
        let read = |name: &str, max_bytes: u64| {
            let path = dir.join(name);
            read_start(disk, &path, max_bytes).map_err(|error| with_path(&path, &error))
        };
        // A file of version 2 is longer, so a corrupt digit in it cannot be mistaken for version 1.
        let state = read(quorum_state::FILE_NAME, HEAD_BYTES)?;
        if state.starts_with(b"version=1\n") && (state.len() as u64) < HEAD_BYTES {
            return Ok(Some(OldFormat::QuorumState));
        }
        if let Some(latest) = names.iter().filter_map(|name| SnapshotId::parse(name)).max() {
            let name = latest.file_name();
            let header = snapshot::decode_header(&read(&name, HEAD_BYTES)?).ok();
            let Some(old) = header.and_then(|header| OldFormat::of_level(header.feature_level)) else {
                return Ok(None);
            };
            return Ok(snapshot::verify(&read(&name, snapshots::MAX_BYTES)?).is_ok().then_some(old));
        }
        let segment = format!("{:020}.log", 0);
        let size = BatchHeader::parse(&read(&segment, HEAD_BYTES)?).and_then(|header| header.size());
        let Some(size) = size else { return Ok(None) };
        let batch = batch::parse_first(&read(&segment, size as u64)?.into());
        let entries = batch.and_then(|batch| batch.values()).unwrap_or_default();
        Ok(entries.first().and_then(|(_, value)| OldFormat::of_first_entry(value)))
    }

    fn of_first_entry(value: &[u8]) -> Option<OldFormat> {
        match entry::decode(value) {
            Ok(records) => records.iter().find_map(|record| match record {
                Record::FeatureLevel(record) => OldFormat::of_level(record.level),
                _ => None,
            }),
            // A bare record starts with the high byte of its type.
            Err(error) => (error == EntryError::Format { found: 0 }).then_some(OldFormat::BareRecords),
        }
    }

    fn of_level(level: u32) -> Option<OldFormat> {
        (1..BASE_LEVEL).contains(&level).then_some(OldFormat::FeatureLevel(level))
    }
}

/// Reads up to `max_bytes` from the start of a file. A missing file counts as empty.
fn read_start(disk: &dyn Disk, path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?,
    };
    let mut bytes = vec![0; file.len()?.min(max_bytes) as usize];
    read_exact_at(&*file, &mut bytes, 0)?;
    Ok(bytes)
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
