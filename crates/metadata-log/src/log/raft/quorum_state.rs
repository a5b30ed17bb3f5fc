//! Reads and writes the `quorum-state` file, which stores the Raft state that must survive a crash, and the evidence by
//! which a member detects that it has lost part of its log (`docs/decisions/quorum.md`).
//!
//! The file is written after every flush of the log, so it is overwritten in place. It has two slots, which are written
//! alternately, so that a failed write leaves the previous state intact. Each slot is text that is padded with
//! newlines:
//!
//! ```text
//! version=2
//! sequence=12      the number of the write; the valid slot with the higher number applies
//! epoch=7          the highest epoch seen, or -1 if none
//! voted.for=3      the member that this node voted for in that epoch; omitted if it has not voted
//! commit.end=1042  the exclusive end offset of the entries known to be committed; may lag
//! log.end=1050     the exclusive end offset of the entries that this node may have acknowledged
//! member.id=5      the member that this node runs as, or 0 if unknown
//! file.id=81       the identity of this file, which differs in a copy; 0 if the file system has none
//! checksum=0a1b2c3d
//! ```

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{File, OpenMode, read_exact_at};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_raft::{MemberId, Vote};
use chronik_storage::checksummed;
use parking_lot::Mutex;

use crate::log::local::LogLocation;

pub(crate) const FILE_NAME: &str = "quorum-state";
/// The size of a slot. It is one page, so that writing one slot does not rewrite the other.
const SLOT_BYTES: usize = 4096;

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
        /// The key that is missing or invalid in the `quorum-state` file. This is `checksum` if the file is truncated
        /// or has no intact slot.
        key: &'static str,
    },
    /// The file is missing from this directory although the log lists several quorum members.
    #[error("{}: the quorum-state file is missing, but the metadata log shows a quorum of several nodes; this node \
         cannot use the log because it could vote twice in the same epoch", _0.display())]
    Missing(PathBuf),
}

/// The contents of the `quorum-state` file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QuorumState {
    pub vote: Vote,
    /// The offset below which the log is durable and may have been acknowledged, or 0 if unknown.
    pub log_end: Offset,
    /// The member that this node runs as, or 0 if unknown.
    pub member_id: MemberId,
}

/// A handle to the `quorum-state` file, which need not exist yet. Every method waits for a write that is in progress.
#[derive(Clone)]
pub(crate) struct QuorumStateFile(Arc<Mutex<Slots>>);

struct Slots {
    location: LogLocation,
    /// The open file, or `None` if it is missing.
    file: Option<Arc<dyn File>>,
    state: Option<QuorumState>,
    /// The number of the latest write.
    sequence: u64,
    /// Whether this process has made `state` durable. A state that it has only read may be in the page cache.
    is_flushed: bool,
    is_copy: bool,
}

/// The parsed contents of a slot.
struct Slot {
    state: QuorumState,
    sequence: u64,
    file_id: u64,
}

impl QuorumState {
    /// Returns the state of a log that ends at the commit offset of `vote`.
    pub fn fully_committed(vote: Vote) -> Self {
        QuorumState { vote, log_end: vote.commit_end, member_id: 0 }
    }
}

impl QuorumStateFile {
    /// Reads the file if it exists. Blocks on disk I/O.
    pub fn open(location: &LogLocation) -> Result<Self, QuorumStateError> {
        let path = location.dir.join(FILE_NAME);
        let io_error = |error| QuorumStateError::Io { file: path.clone(), error };
        let mut slots = Slots {
            location: location.clone(),
            file: None,
            state: None,
            sequence: 0,
            is_flushed: false,
            is_copy: false,
        };
        let file = match location.disk.open(&path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self(Arc::new(Mutex::new(slots)))),
            opened => opened.map_err(io_error)?,
        };
        let mut bytes = vec![0; file.len().map_err(io_error)?.min(2 * SLOT_BYTES as u64) as usize];
        read_exact_at(&*file, &mut bytes, 0).map_err(io_error)?;
        let Slot { mut state, sequence, file_id } =
            decode(&bytes).map_err(|key| QuorumStateError::Malformed { file: path.clone(), key })?;
        slots.is_copy = file_id != file.identity().unwrap_or(0);
        slots.file = Some(file);
        if is_injected(Fault::LossyVoterVotes) {
            (state.log_end, slots.is_copy) = (Offset(0), false);
        }
        (slots.state, slots.sequence) = (Some(state), sequence);
        Ok(Self(Arc::new(Mutex::new(slots))))
    }

    /// Returns the latest state, or `None` if the file does not exist, as on a node that has always been standalone.
    pub fn state(&self) -> Option<QuorumState> {
        self.0.lock().state
    }

    /// Returns whether the file, as it was opened, was a copy of the file that this node wrote.
    pub fn is_copy(&self) -> bool {
        self.0.lock().is_copy
    }

    /// Changes the member ID in memory. The next write stores it.
    pub fn set_member_id(&self, member_id: MemberId) {
        let mut slots = self.0.lock();
        (slots.state, slots.is_flushed) = (slots.state.map(|state| QuorumState { member_id, ..state }), false);
    }

    /// Durably records that the log once reached `log_end`, although it now ends earlier. Blocks on disk I/O.
    pub fn record_loss(&self, log_end: Offset) -> io::Result<()> {
        self.write(QuorumState { log_end, ..self.state().unwrap_or_default() })
    }

    /// Makes `state` durable, and creates the file and the log directory if needed. Blocks on disk I/O.
    pub fn write(&self, mut state: QuorumState) -> io::Result<()> {
        // The commit offset is higher only if the operator has accepted the loss of committed entries.
        state.vote.commit_end = state.vote.commit_end.min(state.log_end);
        let mut slots = self.0.lock();
        let flushed = slots.state.filter(|_| slots.is_flushed);
        if flushed == Some(state) {
            return Ok(());
        }
        // If the newer slot becomes corrupt, the older one applies. That is harmless only if the two have the same vote
        // and the log has grown in between, so any other change is written to both slots.
        let is_growth = flushed.is_some_and(|old| {
            let vote = Vote { commit_end: state.vote.commit_end, ..old.vote };
            old.log_end <= state.log_end && state == QuorumState { vote, log_end: state.log_end, ..old }
        });
        slots.is_flushed = false;
        match slots.file.clone() {
            Some(file) => (0..if is_growth { 1 } else { 2 }).try_for_each(|_| slots.overwrite(&*file, &state))?,
            None => slots.create(&state)?,
        }
        (slots.state, slots.is_flushed) = (Some(state), true);
        Ok(())
    }
}

impl Slots {
    /// Overwrites the older slot and flushes it.
    fn overwrite(&mut self, file: &dyn File, state: &QuorumState) -> io::Result<()> {
        let sequence = self.sequence + 1;
        let slot = encode(state, sequence, file.identity().unwrap_or(0));
        file.write_all_at(&[&slot[..]], sequence % 2 * SLOT_BYTES as u64)?;
        // The error is wrapped so that callers do not treat `ENOSPC` as retriable.
        file.sync_data().map_err(io::Error::other)?;
        self.sequence = sequence;
        Ok(())
    }

    /// Atomically creates the file, with `state` in both slots.
    fn create(&mut self, state: &QuorumState) -> io::Result<()> {
        let LogLocation { disk, dir } = &self.location;
        disk.create_dir_all(dir)?;
        dir.parent().map_or(Ok(()), |data_dir| disk.sync_dir(data_dir))?;
        let open_dir = disk.open_dir(dir)?;
        let tmp_path = dir.join(format!("{FILE_NAME}.tmp"));
        let file = disk.open(&tmp_path, OpenMode::Create)?;
        let [first, second] = [0, 1].map(|sequence| encode(state, sequence, file.identity().unwrap_or(0)));
        file.write_all_at(&[&first[..], &second[..]], 0)?;
        file.sync_data()?;
        disk.rename(&tmp_path, &dir.join(FILE_NAME))?;
        open_dir.sync()?;
        (self.file, self.sequence) = (Some(file), 1);
        Ok(())
    }
}

fn encode(state: &QuorumState, sequence: u64, file_id: u64) -> Vec<u8> {
    let QuorumState { vote: Vote { epoch, voted_for, commit_end }, log_end, member_id } = state;
    let voted_for = voted_for.map(|member| format!("voted.for={member}\n")).unwrap_or_default();
    let lines = format!(
        "version=2\nsequence={sequence}\nepoch={epoch}\n{voted_for}commit.end={commit_end}\nlog.end={log_end}\n\
         member.id={member_id}\nfile.id={file_id}\n"
    );
    let mut slot = checksummed::encode(&lines).into_bytes();
    slot.resize(SLOT_BYTES, b'\n');
    slot
}

/// Returns the newest intact slot of a file. An error is the key that is missing or invalid.
fn decode(bytes: &[u8]) -> Result<Slot, &'static str> {
    if bytes.len() < 2 * SLOT_BYTES {
        return Err("checksum");
    }
    let intact = bytes.chunks(SLOT_BYTES).filter_map(checksummed::decode);
    let slots = intact.map(parse).collect::<Result<Vec<_>, _>>()?;
    slots.into_iter().max_by_key(|slot| slot.sequence).ok_or("checksum")
}

fn parse(lines: &str) -> Result<Slot, &'static str> {
    let value = |key: &str| lines.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let signed = |key: &'static str| value(key).and_then(|value| value.parse::<i64>().ok()).ok_or(key);
    let unsigned = |key: &'static str| value(key).and_then(|value| value.parse::<u64>().ok()).ok_or(key);
    if signed("version")? != 2 {
        return Err("version");
    }
    let vote = Vote {
        epoch: LeaderEpoch(signed("epoch")?.try_into().map_err(|_| "epoch")?),
        voted_for: value("voted.for").map(|_| unsigned("voted.for")).transpose()?,
        commit_end: Offset(signed("commit.end")?),
    };
    let state = QuorumState { vote, log_end: Offset(signed("log.end")?), member_id: unsigned("member.id")? };
    Ok(Slot { state, sequence: unsigned("sequence")?, file_id: unsigned("file.id")? })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use chronik_env::fs::{read_file, replace_file};
    use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
    use chronik_protocol::types::LeaderEpoch;

    use super::*;

    const PATH: &str = "/log/quorum-state";
    const STATE: QuorumState = QuorumState {
        vote: Vote { epoch: LeaderEpoch(7), voted_for: Some(3), commit_end: Offset(1042) },
        log_end: Offset(1050),
        member_id: 5,
    };

    fn open(disk: &SimDisk) -> Result<QuorumStateFile, QuorumStateError> {
        QuorumStateFile::open(&LogLocation { disk: Arc::new(disk.clone()), dir: PathBuf::from("/log") })
    }

    /// Returns a disk whose file contains [`STATE`], and the handle that wrote it.
    fn written(seed: u64) -> (SimDisk, QuorumStateFile) {
        let disk = SimDisk::new(seed);
        let file = open(&disk).expect("no disk fault is injected");
        assert_eq!(file.state(), None);
        file.write(STATE).expect("no disk fault is injected");
        (disk, file)
    }

    /// Replaces the file with a new one that has the given contents, and opens it.
    fn open_with(disk: &SimDisk, contents: &[u8]) -> Result<QuorumStateFile, QuorumStateError> {
        replace_file(disk, Path::new(PATH), contents).expect("no disk fault is injected");
        open(disk)
    }

    #[test]
    fn slot_format_is_stable() {
        let text = "version=2\nsequence=12\nepoch=7\nvoted.for=3\ncommit.end=1042\nlog.end=1050\nmember.id=5\n\
                    file.id=81\nchecksum=b53e6bb3\n";
        assert_eq!(encode(&STATE, 12, 81), (text.to_owned() + &"\n".repeat(4096 - text.len())).into_bytes());
    }

    #[test]
    fn malformed_file_is_rejected() {
        let (disk, _) = written(1);
        let in_slots = |lines: &str| format!("{:\n<SLOT_BYTES$}", checksummed::encode(lines)).repeat(2).into_bytes();
        for (bad, expected) in [
            (Vec::new(), "checksum"),
            (encode(&STATE, 0, 0), "checksum"),
            (b"version=1\nepoch=1\ncommit.end=1\n".to_vec(), "checksum"),
            (in_slots("version=3\nepoch=1\ncommit.end=1\n"), "version"),
            (in_slots("version=2\nepoch=x\ncommit.end=1\n"), "epoch"),
            (in_slots("version=2\nepoch=1\n"), "commit.end"),
            (in_slots("version=2\nepoch=1\nvoted.for=me\ncommit.end=1\n"), "voted.for"),
        ] {
            let error = open_with(&disk, &bad).err();
            assert!(matches!(error, Some(QuorumStateError::Malformed { key, .. }) if key == expected), "{error:?}");
        }
    }

    #[test]
    fn copy_is_recognized_until_it_is_written_to() {
        let (disk, _) = written(1);
        assert!(!open(&disk.image(CrashMode::KeepNone, 1)).expect("the file is valid").is_copy());
        let contents = read_file(&disk, Path::new(PATH), u64::MAX).expect("no disk fault is injected");
        let copy = open_with(&disk, &contents.expect("the file exists")).expect("the file is valid");
        assert!(copy.is_copy());
        copy.write(STATE).expect("no disk fault is injected");
        assert!(!open(&disk).expect("the file is valid").is_copy());
    }

    #[test]
    fn partial_write_leaves_a_valid_state() {
        for seed in 0..200 {
            let (disk, file) = written(seed);
            let path_contains = FILE_NAME.to_owned();
            disk.inject_fault(FaultRule {
                call: DiskCall::Write,
                path_contains,
                after: 0,
                times: 1,
                failure: Failure::Eio,
            });
            let next = QuorumState { log_end: Offset(2000), ..STATE };
            assert!(file.write(next).is_err());
            assert!([Some(STATE), Some(next)].contains(&open(&disk).expect("one slot is intact").state()));
        }
    }
}
