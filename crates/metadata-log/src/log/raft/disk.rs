//! The on-disk log of a quorum member. Each entry is stored as its own batch so that the log can be truncated at any
//! offset.

use std::io;

use bytes::Bytes;
use chronik_env::fs::{is_disk_full, is_resource_exhausted};
use chronik_metadata::record::QuorumMember;
use chronik_metadata::timeline::Timeline;
use chronik_metadata::{Image, Record, entry};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_raft::{LogEntry, MemberChange, MemberId, RestoredState, Role, Snapshot, Vote, WriteBatch};
use chronik_storage::{AppendError, ChangeError, Log};

use super::quorum_state::{QuorumState, QuorumStateFile};
use crate::log::local::snapshots::{self, SnapshotId};
use crate::log::local::{LocalOptions, LogLocation, OpenError, RecoveredLog, batch, replay};

/// The reason that writes could not be made durable.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    /// Disk space (`is_full`) or file descriptors ran out. The same writes can be retried.
    #[error("out of disk space or file descriptors")]
    OutOfResources { is_full: bool },
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        match is_resource_exhausted(&error) {
            true => StoreError::OutOfResources { is_full: is_disk_full(&error) },
            false => StoreError::Failed(error.to_string()),
        }
    }
}

impl From<ChangeError> for StoreError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Io(error) => error.into(),
            error => StoreError::Failed(error.to_string()),
        }
    }
}

/// Returns the quorum membership change in an entry, or `None` for an ordinary entry.
pub(super) fn parse_change(value: &[u8]) -> Option<MemberChange> {
    let records = is_membership_change(value).then(|| entry::decode(value).ok())??;
    let Some(Record::QuorumMember(member)) = records.first() else { return None };
    let role = match member.role {
        QuorumMember::REMOVED => None,
        QuorumMember::OBSERVER => Some(Role::Observer),
        _ => Some(Role::Voter),
    };
    Some(MemberChange { member: member.member_id, role })
}

/// Returns whether the entry's first record is a `QuorumMember`. Only the record type is read, so that ordinary entries
/// need not be decoded.
fn is_membership_change(value: &[u8]) -> bool {
    const LENGTH_PREFIX_BYTES: usize = 4;
    let kind = value.get(1 + LENGTH_PREFIX_BYTES..1 + LENGTH_PREFIX_BYTES + 2);
    value.first() == Some(&entry::FORMAT) && kind.is_some_and(|kind| kind == Record::QUORUM_MEMBER.to_be_bytes())
}

/// Returns the quorum members in `image` and their roles.
pub(super) fn members(image: &Image) -> Vec<(MemberId, Role)> {
    let role = |role| if role == QuorumMember::OBSERVER { Role::Observer } else { Role::Voter };
    image.quorum().map(|member| (member.member_id, role(member.role))).collect()
}

/// Returns the initial Raft state for a log whose entries are all committed and applied to `image`.
pub(crate) fn fully_committed_state(image: &Image, epoch: LeaderEpoch) -> RestoredState {
    let offset = image.offset();
    RestoredState {
        vote: Vote { epoch, voted_for: None, commit_end: offset + 1 },
        applied: offset,
        members: members(image),
        log_start: offset + 1,
        prev_epoch: image.epoch(),
        entries: Vec::new(),
    }
}

/// Opens and recovers the log of a quorum member, and applies the entries that `state` records as committed. Blocks on
/// disk I/O.
pub(crate) fn open(
    location: &LogLocation,
    options: &LocalOptions,
    state: QuorumState,
    now_ms: i64,
) -> Result<RecoveredLog, OpenError> {
    let mut image = snapshots::load_latest(location)?.unwrap_or_default();
    let log_start = image.offset() + 1;
    let prev_epoch = image.epoch();
    let (log, recovery) = replay::open_checked(location, options, log_start, state.log_end > 0, now_ms)?;
    let end = log.log_end_offset();
    let mut entries = Vec::<LogEntry>::new();
    let mut last_epoch = prev_epoch;
    let mut received_ms = Vec::new();
    let mut since_snapshot = replay::read_batches(location, &log, log_start, &mut |batch, expected| {
        batch.check_position(expected, last_epoch)?;
        batch.check_position_header()?;
        last_epoch = batch.header.partition_leader_epoch;
        for (offset, value) in batch.values()? {
            entries.push(LogEntry { offset, epoch: last_epoch, value: to_engine_value(value) });
            received_ms.push(batch.header.max_timestamp);
        }
        Ok(())
    })?;
    let recovery_point = state.log_end.max(state.vote.commit_end);
    if end < recovery_point && options.accepted_end != Some(end) {
        return Err(OpenError::BehindRecoveryPoint { dir: location.dir.clone(), log_end_offset: end, recovery_point });
    }
    let vote = Vote { commit_end: state.vote.commit_end.min(end), ..state.vote };
    // An entry with a higher epoch than the `quorum-state` file is corrupt, and would let this node wrongly win
    // elections. A leader epoch checkpoint that is ahead of the entries is corrupt too, and would reject appends.
    if (!entries.is_empty() && last_epoch > vote.epoch) || log.latest_epoch() > last_epoch {
        return Err(OpenError::InvalidEpoch { dir: location.dir.clone(), epoch: last_epoch.max(log.latest_epoch()) });
    }
    let mut timeline = Timeline::default();
    let mut received_ms = received_ms.into_iter();
    let committed = entries.iter().take_while(|entry| entry.offset < vote.commit_end);
    apply(location, &mut image, committed, |before, offset, records| {
        timeline.replay(before, offset, received_ms.next().unwrap_or(now_ms), records, vote.commit_end);
    })?;
    since_snapshot.entries = (image.offset() + 1 - log_start) as u64;
    let applied = image.offset();
    let members = members(&image);
    let restored = Some(RestoredState { vote, applied, members, log_start, prev_epoch, entries });
    Ok(RecoveredLog { log, image, timeline, since_snapshot, recovery, restored })
}

/// Applies metadata log entries to `image`. They must start at the offset after the last one that `image` contains.
/// `visit` receives each entry with the image before it.
pub(crate) fn apply<'a>(
    location: &LogLocation,
    image: &mut Image,
    entries: impl Iterator<Item = &'a LogEntry>,
    mut visit: impl FnMut(&Image, Offset, &[Record]),
) -> Result<(), OpenError> {
    for entry in entries {
        let records = decode_entry(&entry.value).map_err(|error| {
            replay::batch_error(location, entry.offset, batch::BatchError::Entry { offset: entry.offset, error })
        })?;
        visit(image, entry.offset, &records);
        image.apply(entry.offset, entry.epoch, &records);
    }
    Ok(())
}

/// Converts a stored log entry to the Raft engine's representation. The two differ only for an entry without records,
/// such as a new leader's no-op, which the engine represents as empty bytes.
fn to_engine_value(value: Bytes) -> Bytes {
    if value[..] == [entry::FORMAT] { Bytes::new() } else { value }
}

/// Decodes the metadata records of an entry. An empty value has no records.
pub(super) fn decode_entry(value: &[u8]) -> Result<Vec<Record>, entry::EntryError> {
    if value.is_empty() { Ok(Vec::new()) } else { entry::decode(value) }
}

/// Writes the batches in order, flushes them, and then durably records the new log end offset. Blocks on disk I/O.
///
/// The recorded offset never exceeds the durable log, so a crash never looks like a loss. The caller acknowledges the
/// entries afterward, so a loss never looks like a torn tail (`docs/decisions/quorum.md`).
pub(super) fn store(
    location: &LogLocation,
    state_file: &QuorumStateFile,
    log: &mut Log,
    writes: &[WriteBatch],
    now_ms: i64,
) -> Result<(), StoreError> {
    let stored = state_file.state().unwrap_or_default();
    let vote = writes.iter().rev().find_map(|write| write.vote).unwrap_or(stored.vote);
    // A truncation is recorded before it happens. A new epoch is recorded before its first entry, so that recovery can
    // treat an entry with a higher epoch as corrupt. Usually neither applies, and this step writes nothing.
    if let Some(first_changed) = writes.iter().filter_map(WriteBatch::first_changed_offset).min() {
        let vote = Vote { commit_end: stored.vote.commit_end, ..vote };
        let log_end = first_changed.min(log.log_end_offset());
        state_file.write(QuorumState { vote, log_end, ..stored })?;
    }
    for write in writes {
        if let Some(snapshot) = &write.snapshot {
            install_snapshot(location, log, snapshot, now_ms)?;
        }
        append(log, &write.entries, now_ms)?;
    }
    log.checkpoint_epochs();
    if let Some(ticket) = log.sync_ticket() {
        ticket.run()?;
        log.complete_sync(&ticket);
    }
    Ok(state_file.write(QuorumState { vote, log_end: log.log_end_offset(), ..stored })?)
}

fn append(log: &mut Log, entries: &[LogEntry], now_ms: i64) -> Result<(), StoreError> {
    let Some(first) = entries.first() else { return Ok(()) };
    if first.offset < log.log_end_offset() {
        log.truncate_to(first.offset)?;
    }
    for LogEntry { offset, epoch, value } in entries {
        let value = if value.is_empty() { &[entry::FORMAT][..] } else { &value[..] };
        let bytes = batch::encode_replicated(value, *offset, *epoch, log.synced_offset(), now_ms).map_err(|e| {
            StoreError::Failed(format!("a metadata entry of {} bytes is too large for a record batch", e.bytes))
        })?;
        let header = BatchHeader::parse(&bytes).expect("an encoded batch has a complete header");
        log.append(&header, &bytes[HEADER_LEN..], now_ms).map_err(|error| match error {
            AppendError::ResourceExhausted(error) => StoreError::OutOfResources { is_full: is_disk_full(&error) },
            error => StoreError::Failed(error.to_string()),
        })?;
    }
    Ok(())
}

/// Replaces the entire local log and all older snapshots with `snapshot`.
fn install_snapshot(location: &LogLocation, log: &mut Log, snapshot: &Snapshot, now_ms: i64) -> Result<(), StoreError> {
    let id = SnapshotId { end_offset: snapshot.offset + 1, epoch: snapshot.epoch };
    snapshots::stage_received(location, id, &snapshot.bytes)?;
    log.truncate_fully_and_start_at(id.end_offset, now_ms)?;
    snapshots::promote_received(location, id)?;
    Ok(snapshots::remove_older(location, id)?)
}

/// Closes the log and persists `vote`, which includes the commit offset. Blocks on disk I/O.
pub(super) fn close(state_file: &QuorumStateFile, log: &mut Log, vote: Vote) -> Result<(), StoreError> {
    log.close()?;
    let stored = state_file.state().unwrap_or_default();
    Ok(state_file.write(QuorumState { vote, log_end: log.log_end_offset(), ..stored })?)
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use chronik_env::fs::Disk;
    use chronik_env::sim_disk::{CrashMode, SimDisk};
    use chronik_metadata::record::ProducerIds;
    use chronik_metadata::snapshot;
    use chronik_protocol::types::{LeaderEpoch, Offset};
    use chronik_storage::LastShutdown;

    use super::*;
    use crate::log::local::LocalOptions;

    const DIR: &str = "/data/__meta-0";

    fn new_disk() -> SimDisk {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new(DIR)).expect("no disk fault is injected");
        ["/", "/data"].iter().for_each(|dir| disk.sync_dir(Path::new(dir)).expect("no disk fault is injected"));
        disk
    }

    fn location_on(disk: &SimDisk) -> LogLocation {
        LogLocation { disk: Arc::new(disk.clone()), dir: PathBuf::from(DIR) }
    }

    /// A quorum member's log, opened for writing.
    struct Member {
        location: LogLocation,
        state_file: QuorumStateFile,
        recovered: RecoveredLog,
    }

    impl Member {
        fn open(disk: &SimDisk) -> Result<Self, OpenError> {
            let (location, options) =
                (location_on(disk), LocalOptions { segment_bytes: 4096, ..LocalOptions::new(LastShutdown::Unclean) });
            let state_file = QuorumStateFile::open(&location)?;
            let recovered = open(&location, &options, state_file.state().unwrap_or_default(), 0)?;
            Ok(Member { location, state_file, recovered })
        }

        fn store(&mut self, writes: &[WriteBatch]) {
            store(&self.location, &self.state_file, &mut self.recovered.log, writes, 0)
                .expect("no disk fault is injected");
        }
    }

    fn member(disk: &SimDisk) -> Member {
        Member::open(disk).unwrap_or_else(|error| panic!("{error}"))
    }

    fn reopen(disk: &SimDisk) -> RecoveredLog {
        member(disk).recovered
    }

    fn records(offset: Offset) -> Vec<Record> {
        vec![Record::ProducerIds(ProducerIds { broker_id: 1, next_producer_id: offset.0 + 1 })]
    }

    fn entries(offsets: std::ops::Range<i64>, epoch: LeaderEpoch) -> Vec<LogEntry> {
        let value = |offset| {
            let mut value = Vec::new();
            entry::encode_into(&records(offset), &mut value);
            value.into()
        };
        offsets.map(Offset).map(|offset| LogEntry { offset, epoch, value: value(offset) }).collect()
    }

    fn write(entries: Vec<LogEntry>) -> WriteBatch {
        let end = entries.last().map_or(Offset(0), |entry| entry.offset + 1);
        let epoch = entries.last().map_or(LeaderEpoch(0), |entry| entry.epoch);
        WriteBatch { entries, vote: Some(Vote { epoch, voted_for: None, commit_end: end }), ..WriteBatch::default() }
    }

    #[test]
    fn new_leader_overwrites_uncommitted_entries() {
        let disk = new_disk();
        let mut log = member(&disk);
        let writes = [
            write(entries(0..10, LeaderEpoch(0))),
            write(entries(4..6, LeaderEpoch(1))),
            write(entries(6..7, LeaderEpoch(2))),
        ];
        log.store(&writes);
        drop(log);
        let RecoveredLog { image, restored, .. } = reopen(&disk);
        let restored = restored.expect("a quorum member has Raft state");
        let expected =
            [entries(0..4, LeaderEpoch(0)), entries(4..6, LeaderEpoch(1)), entries(6..7, LeaderEpoch(2))].concat();
        assert_eq!(restored.entries, expected);
        assert_eq!((restored.vote.epoch, image.offset(), image.next_producer_id()), (LeaderEpoch(2), Offset(6), 7));
    }

    /// A corrupt, too high epoch in the last log entry would let a node win elections. Recovery must check it even if
    /// the entry is not known to be committed, as is usual after a crash.
    #[test]
    fn epoch_above_vote_is_corruption_and_never_caused_by_crash() {
        let disk = new_disk();
        let mut log = member(&disk);
        log.store(&[write(entries(0..3, LeaderEpoch(0)))]);
        disk.record();
        let vote = Vote { epoch: LeaderEpoch(4), voted_for: None, commit_end: Offset(3) };
        let next = WriteBatch { vote: Some(vote), ..write(entries(3..5, LeaderEpoch(4))) };
        log.store(&[next]);
        let history = disk.history();
        let mut replay = history.replay();
        while replay.step().is_some() {
            replay.images(1, 6).for_each(|(_, crashed_disk)| drop(reopen(&crashed_disk)));
        }

        let corrupt = WriteBatch { vote: None, ..write(entries(5..6, LeaderEpoch(4 | 256))) };
        log.store(&[corrupt]);
        drop(log);
        let opened = Member::open(&disk);
        assert!(matches!(opened, Err(OpenError::InvalidEpoch { epoch: LeaderEpoch(260), .. })));
    }

    /// Returns a write of entries that are not known to be committed.
    fn uncommitted(offsets: std::ops::Range<i64>, epoch: LeaderEpoch) -> WriteBatch {
        WriteBatch {
            vote: Some(Vote { epoch, voted_for: Some(2), commit_end: Offset(0) }),
            ..write(entries(offsets, epoch))
        }
    }

    #[test]
    fn power_loss_during_appends_and_truncations_never_looks_like_a_loss() {
        let disk = new_disk();
        let mut log = member(&disk);
        disk.record();
        for write in [
            uncommitted(0..6, LeaderEpoch(0)),
            uncommitted(6..9, LeaderEpoch(0)),
            uncommitted(4..5, LeaderEpoch(1)),
            uncommitted(5..8, LeaderEpoch(1)),
        ] {
            log.store(&[write]);
        }
        let history = disk.history();
        let mut replay = history.replay();
        while replay.step().is_some() {
            replay.images(1, 6).for_each(|(_, crashed_disk)| drop(reopen(&crashed_disk)));
        }
    }

    /// Each file gets a flipped bit in each byte and is truncated to each length. The log must then either report
    /// corruption, or have all of its entries and its vote.
    #[test]
    fn loss_of_acknowledged_entries_or_the_vote_is_always_detected() {
        /// The number of bytes at the start of each page that are changed. It excludes the padding of `quorum-state`.
        const BYTES_PER_PAGE: usize = 700;
        let disk = new_disk();
        let mut log = member(&disk);
        let writes =
            [uncommitted(0..2, LeaderEpoch(2)), uncommitted(2..4, LeaderEpoch(3)), uncommitted(4..5, LeaderEpoch(7))];
        writes.chunks(1).for_each(|write| log.store(write));
        let expected: Vec<_> = writes.iter().flat_map(|write| write.entries.clone()).collect();
        let mut detected = 0;
        for file in disk.list(Path::new(DIR)).expect("no disk fault is injected") {
            let positions = (0..file.len as usize).filter(|at| at % 4096 < BYTES_PER_PAGE);
            for (at, is_flip) in positions.flat_map(|at| [(at, true), (at, false)]) {
                let copy = disk.image(CrashMode::KeepNone, 1);
                let change = |bytes: &mut Vec<u8>| if is_flip { bytes[at] ^= 1 } else { bytes.truncate(at) };
                copy.corrupt(&Path::new(DIR).join(&file.name), change).expect("the file exists");
                let case = format!("{} at byte {at}, flipped: {is_flip}", file.name);
                match Member::open(&copy).map(|member| member.recovered.restored) {
                    Ok(restored) => {
                        let restored = restored.expect("a quorum member has Raft state");
                        assert_eq!((Some(restored.vote), &restored.entries), (writes[2].vote, &expected), "{case}");
                    }
                    Err(error) => {
                        assert!(error.is_corruption(), "{case}: {error}");
                        detected += 1;
                    }
                }
            }
        }
        assert!(detected > 1_000, "{detected}");
    }

    #[test]
    fn crash_during_snapshot_install_leaves_old_or_new_log() {
        let disk = new_disk();
        let mut log = member(&disk);
        log.store(&[write(entries(0..10, LeaderEpoch(0)))]);

        let mut image = Image::default();
        (0..=50).for_each(|offset| image.apply(Offset(offset), LeaderEpoch(2), &records(Offset(offset))));
        let member = QuorumMember { member_id: 7, role: 2, ..QuorumMember::default() };
        image.apply(Offset(51), LeaderEpoch(2), &[Record::QuorumMember(member)]);
        let bytes = snapshot::encode(&image).into();
        let snapshot = Snapshot { offset: Offset(51), epoch: LeaderEpoch(2), members: members(&image), bytes };
        disk.record();
        let writes =
            [WriteBatch { snapshot: Some(snapshot), ..write(Vec::new()) }, write(entries(52..55, LeaderEpoch(2)))];
        log.store(&writes);
        drop(log);

        let history = disk.history();
        let mut replay = history.replay();
        let (mut old, mut new) = (0, 0);
        loop {
            for (crash_mode, crashed_disk) in replay.images(1, 6) {
                let RecoveredLog { image, restored, .. } = reopen(&crashed_disk);
                let restored = restored.expect("a quorum member has Raft state");
                match restored.log_start {
                    Offset(0) => {
                        assert_eq!(
                            restored.entries,
                            entries(0..10, LeaderEpoch(0)),
                            "{crash_mode:?} at {}",
                            replay.boundary()
                        );
                        old += 1;
                    }
                    Offset(52) => {
                        assert_eq!(image.quorum().count(), 1);
                        assert!(entries(52..55, LeaderEpoch(2)).starts_with(&restored.entries));
                        new += 1;
                    }
                    other => panic!("{crash_mode:?} at {}: unexpected log start offset {other}", replay.boundary()),
                }
            }
            if replay.step().is_none() {
                break;
            }
        }
        assert!(old > 10 && new > 10, "too few crash states: {old} with the old log, {new} with the new log");
    }
}
