//! Reads and writes the `quorum-state` file, which stores the Raft state that must survive a crash. The file is plain
//! text and is replaced atomically.
//!
//! ```text
//! version=1
//! epoch=7          the highest epoch seen, or -1 if none
//! voted.for=3      the member that this node voted for in that epoch; omitted if it has not voted
//! commit.end=1042  the exclusive end offset of the entries known to be committed; may lag
//! ```

use std::io;
use std::path::{Path, PathBuf};

use chronik_consensus::Vote;
use chronik_env::fs::{Disk, read_file, replace_file};

pub(super) const FILE_NAME: &str = "quorum-state";
const VERSION: &str = "1";
const MAX_BYTES: u64 = 4096;

/// The reason that the `quorum-state` file cannot be used. A node must not run without the file, because it could vote
/// twice in the same epoch.
#[derive(Debug, thiserror::Error)]
pub enum QuorumStateError {
    /// The file cannot be read.
    #[error("{}: {error}", file.display())]
    Io {
        /// The file's path.
        file: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A line is missing or has an invalid value.
    #[error("{}: the file is corrupt or in an unsupported format: `{key}` is missing or invalid", file.display())]
    Malformed {
        /// The file's path.
        file: PathBuf,
        /// The key that is missing or invalid in the `quorum-state` file. This is the text `version=1` if the file has
        /// the wrong format version.
        key: &'static str,
    },
    /// The file is missing from this directory although the log lists several quorum members.
    #[error("{}: the quorum-state file is missing, but the metadata log shows a quorum of several nodes; this node \
         cannot use the log because it could vote twice in the same epoch", _0.display())]
    Missing(PathBuf),
}

/// Reads the persisted vote. Returns `None` if the file does not exist, as on a node that has always been standalone.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Vote>, QuorumStateError> {
    let file = dir.join(FILE_NAME);
    let bytes =
        read_file(disk, &file, MAX_BYTES).map_err(|error| QuorumStateError::Io { file: file.clone(), error })?;
    let Some(bytes) = bytes else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let value =
        |key: &str| text.lines().find_map(|line| line.split_once('=').filter(|(k, _)| *k == key)).map(|(_, v)| v);
    let malformed = |key| QuorumStateError::Malformed { file: file.clone(), key };
    if value("version") != Some(VERSION) {
        return Err(malformed("version=1"));
    }
    let number = |key: &'static str| value(key).and_then(|value| value.parse::<i64>().ok()).ok_or(malformed(key));
    Ok(Some(Vote {
        epoch: number("epoch")?.try_into().map_err(|_| malformed("epoch"))?,
        voted_for: match value("voted.for") {
            None => None,
            Some(member) => Some(member.parse().map_err(|_| malformed("voted.for"))?),
        },
        commit_end: number("commit.end")?,
    }))
}

/// Atomically replaces the file and flushes it. Blocks on disk I/O.
pub(super) fn write(disk: &dyn Disk, dir: &Path, vote: &Vote) -> io::Result<()> {
    let voted_for = vote.voted_for.map(|member| format!("voted.for={member}\n")).unwrap_or_default();
    let text = format!("version={VERSION}\nepoch={}\n{voted_for}commit.end={}\n", vote.epoch, vote.commit_end);
    replace_file(disk, &dir.join(FILE_NAME), text.as_bytes())
}

#[cfg(test)]
mod tests {
    use chronik_env::sim_disk::SimDisk;

    use super::*;

    fn parse(text: &str) -> Result<Option<Vote>, QuorumStateError> {
        let (disk, dir) = (SimDisk::new(1), Path::new("/"));
        replace_file(&disk, &dir.join(FILE_NAME), text.as_bytes()).expect("no disk fault is injected");
        read(&disk, dir)
    }

    #[test]
    fn file_format_is_stable() {
        let (disk, dir) = (SimDisk::new(1), Path::new("/"));
        assert_eq!(read(&disk, dir).expect("no disk fault is injected"), None);
        for (vote, text) in [
            (
                Vote { epoch: 7, voted_for: Some(3), commit_end: 1042 },
                "version=1\nepoch=7\nvoted.for=3\ncommit.end=1042\n",
            ),
            (Vote { epoch: -1, voted_for: None, commit_end: 0 }, "version=1\nepoch=-1\ncommit.end=0\n"),
        ] {
            write(&disk, dir, &vote).expect("no disk fault is injected");
            let written = read_file(&disk, &dir.join(FILE_NAME), 1000)
                .expect("no disk fault is injected")
                .expect("the file exists");
            assert_eq!(String::from_utf8_lossy(&written), text);
            assert_eq!(parse(text).expect("the file is valid"), Some(vote));
        }
    }

    #[test]
    fn malformed_file_is_rejected() {
        for bad in
            ["", "version=2\nepoch=1\ncommit.end=1\n", "version=1\nepoch=x\ncommit.end=1\n", "version=1\nepoch=1\n"]
        {
            assert!(matches!(parse(bad), Err(QuorumStateError::Malformed { .. })), "{bad:?}");
        }
        assert!(parse("version=1\nepoch=1\nvoted.for=me\ncommit.end=1\n").is_err());
    }
}
