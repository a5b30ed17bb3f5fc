//! Forced recovery after a majority of voters is permanently lost. One surviving node becomes the only member of the
//! quorum, which may lose committed metadata.

use chronik_env::task::blocking;
use chronik_metadata::controller::RECOVERY_EPOCH_BUMP;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, snapshot};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_raft::{MemberId, RestoredState, Snapshot, Vote, WriteBatch};

use super::disk;
use crate::log::local::{OpenError, OpenedLog};

/// The number of offsets that forced recovery skips. Member IDs are derived from offsets, so the gap avoids reusing an
/// ID that the lost voters assigned without the survivor's knowledge.
const RECOVERY_OFFSET_GAP: i64 = 1_000_000;

/// Returns whether the last change of a log is the forced recovery that added `member_id`. A recovery leaves a snapshot
/// without entries after it, at an offset and an epoch that have skipped ahead.
pub(super) fn is_recovered(restored: &RestoredState, member_id: MemberId) -> bool {
    restored.entries.is_empty()
        && member_id == (restored.applied.0 + 1) as MemberId
        && restored.applied >= RECOVERY_OFFSET_GAP
        && restored.prev_epoch >= RECOVERY_EPOCH_BUMP
}

/// The end position of one copy of the metadata log. After a majority of voters is lost, the surviving copy with the
/// greatest position contains every committed entry that any survivor has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The leader epoch of the last entry.
    pub epoch: LeaderEpoch,
    /// The log end offset.
    pub log_end: Offset,
}

/// A surviving copy of the metadata log from a quorum that has lost its majority.
pub struct SurvivingLog {
    opened: OpenedLog,
    /// The image with every log entry applied. Entries that are not known to be committed are included because they may
    /// have been acknowledged.
    image: Image,
}

impl SurvivingLog {
    /// Applies the entries of `opened` that are not known to be committed, in memory only.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Batch`] if an entry cannot be decoded.
    pub fn new(opened: OpenedLog) -> Result<Self, OpenError> {
        Ok(SurvivingLog { image: opened.uncommitted_image()?, opened })
    }

    /// Returns the image with every log entry applied, including those not known to be committed.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Returns the last epoch and the end offset of this copy of the log.
    pub fn log_position(&self) -> LogPosition {
        LogPosition { epoch: self.image.epoch(), log_end: self.image.offset() + 1 }
    }

    /// Returns the metadata image built only from the log entries that are known to be committed. Raft elections use
    /// the quorum membership in this image.
    pub fn committed_image(&self) -> &Image {
        self.opened.image()
    }

    /// Returns the exclusive end offset of the entries that are known to be committed.
    pub fn committed_end(&self) -> Offset {
        self.opened.image().offset() + 1
    }

    /// Closes the log without changing the quorum.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Write`] if the log cannot be closed, and [`OpenError::Stopped`] if the I/O thread does not
    /// finish.
    pub async fn close(self) -> Result<(), OpenError> {
        self.write(None).await
    }

    /// Durably makes `survivor` the only member of the quorum. The change is atomic: a crash leaves either the old
    /// quorum or the new one.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Write`] if the new snapshot or vote cannot be written, and [`OpenError::Stopped`] if the
    /// I/O thread does not finish.
    pub async fn recover(mut self, survivor: &QuorumMember) -> Result<(), OpenError> {
        let offset = self.image.offset() + 1 + RECOVERY_OFFSET_GAP;
        let records = self.image.recover_quorum(survivor, offset);
        let vote_epoch =
            self.opened.recovered.restored.as_ref().map_or(LeaderEpoch::UNKNOWN, |restored| restored.vote.epoch);
        // The epoch jumps ahead because other nodes may have seen elections that this node missed.
        let epoch = vote_epoch.max(self.image.epoch()).saturating_add(RECOVERY_EPOCH_BUMP);
        self.image.apply(offset, epoch, &records);
        let members = disk::members(&self.image);
        let bytes = snapshot::encode(&self.image).into();
        let write = WriteBatch {
            snapshot: Some(Snapshot { offset, epoch, members, bytes }),
            vote: Some(Vote { epoch, voted_for: None, commit_end: offset + 1 }),
            ..WriteBatch::default()
        };
        self.write(Some(write)).await
    }

    async fn write(self, write: Option<WriteBatch>) -> Result<(), OpenError> {
        let OpenedLog { env, location, state_file, recovered, .. } = self.opened;
        let mut log = recovered.log;
        let now_ms = env.clock.wall_ms();
        let dir = location.dir.clone();
        let written = blocking(&*env.tasks, move || {
            if let Some(write) = write {
                disk::store(&location, &state_file, &mut log, &[write], now_ms)?;
            }
            Ok::<_, disk::StoreError>(log.close()?)
        });
        let written = written.await.ok_or(OpenError::Stopped)?;
        written.map_err(|error| OpenError::Write { dir, reason: error.to_string() })
    }
}
