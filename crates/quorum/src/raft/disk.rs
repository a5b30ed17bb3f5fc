//! The log of a member on its disk. Each entry is a batch of its own, so that the log can be cut off before any of them.

use std::io;

use bytes::Bytes;
use chronik_consensus::{LogEntry, MemberChange, MemberId, Restored, Role, Snapshot, Vote, Write};
use chronik_env::fs::{is_full, is_shortage};
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, Record, entry};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::LeaderEpoch;
use chronik_storage::{AppendError, ChangeError, Log};

use super::{QuorumStateError, quorum_state};
use crate::local::snapshots::{self, SnapshotId};
use crate::local::{Found, LocalOptions, OpenError, Place, Tail, batch, replay};

/// Bytes read from the log at once.
const READ_BYTES: usize = 1 << 20;

/// Why writes are not durable.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    /// The same writes may be tried again.
    #[error("there is no room, or no file can be opened")]
    NoRoom { is_full: bool },
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        match is_shortage(&error) {
            true => StoreError::NoRoom { is_full: is_full(&error) },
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

/// What an entry changes of the quorum once it is committed.
pub(super) fn change_of(value: &[u8]) -> Option<MemberChange> {
    let records = is_change(value).then(|| entry::decode(value).ok())??;
    let Some(Record::QuorumMember(member)) = records.first() else { return None };
    let role = match member.role {
        QuorumMember::GONE => None,
        QuorumMember::LEARNER => Some(Role::Learner),
        _ => Some(Role::Voter),
    };
    Some(MemberChange { member: member.member_id, role })
}

/// Whether the first metadata record is one of a member: a look at its type, which is all that most entries cost.
fn is_change(value: &[u8]) -> bool {
    const LENGTH: usize = 4;
    let kind = value.get(1 + LENGTH..1 + LENGTH + 2);
    value.first() == Some(&entry::FORMAT) && kind.is_some_and(|kind| kind == Record::QUORUM_MEMBER.to_be_bytes())
}

/// The members of an image.
pub(super) fn members(image: &Image) -> Vec<(MemberId, Role)> {
    let role = |role| if role == QuorumMember::LEARNER { Role::Learner } else { Role::Voter };
    image.quorum().map(|member| (member.member_id, role(member.role))).collect()
}

/// What a member goes on with that has all of the log in its image.
pub(crate) fn all_committed(image: &Image, epoch: LeaderEpoch) -> Restored {
    let offset = image.offset();
    Restored {
        vote: Vote { epoch, member: None, commit_end: offset + 1 },
        applied: offset,
        members: members(image),
        log_start: offset + 1,
        epoch_before: image.epoch(),
        entries: Vec::new(),
    }
}

/// Opens, recovers and reads the log of a member with this vote. Blocks on the disk.
pub(crate) fn open(place: &Place, options: &LocalOptions, vote: Vote, now_ms: i64) -> Result<Found, OpenError> {
    let mut image = snapshots::load_newest(place)?.unwrap_or_default();
    let (log_start, epoch_before) = (image.offset() + 1, image.epoch());
    let (log, recovery) = replay::open_checked(place, options, log_start, now_ms)?;
    let end = log.log_end_offset();
    let (mut entries, mut tail) = (Vec::new(), Tail::default());
    let mut next = log_start;
    while next < end {
        let mut bytes =
            log.reader().read(next, READ_BYTES, true, end).map_err(|e| replay::read_error(place, next, e))?;
        while !bytes.is_empty() {
            let batch = batch::frame(&bytes).map_err(|e| replay::batch_error(place, next, e))?;
            let epoch = batch.header.partition_leader_epoch;
            let values = batch.values().map_err(|e| replay::batch_error(place, next, e))?;
            entries.extend(values.into_iter().map(|(offset, value)| LogEntry { offset, epoch, value: known(value) }));
            next = batch.header.next_offset();
            tail.bytes += batch.bytes.len() as u64;
            bytes = bytes.slice(batch.bytes.len()..);
        }
    }
    if vote.commit_end > end {
        return Err(OpenError::Behind { dir: place.dir.clone(), log_end_offset: end, recovery_point: vote.commit_end });
    }
    // No checksum covers an epoch, and a late one wins elections.
    if let Some(entry) = entries.iter().find(|entry| entry.epoch > vote.epoch) {
        return Err(OpenError::Epoch { dir: place.dir.clone(), epoch: entry.epoch });
    }
    apply(place, &mut image, entries.iter().take_while(|entry| entry.offset < vote.commit_end))?;
    tail.entries = (image.offset() + 1 - log_start) as u64;
    let (applied, members) = (image.offset(), members(&image));
    let restored = Some(Restored { vote, applied, members, log_start, epoch_before, entries });
    Ok(Found { log, image, tail, recovery, restored })
}

/// Applies entries that follow what is in the image.
pub(super) fn apply<'a>(
    place: &Place,
    image: &mut Image,
    entries: impl Iterator<Item = &'a LogEntry>,
) -> Result<(), OpenError> {
    for entry in entries {
        let records = decoded(&entry.value).map_err(|error| {
            replay::batch_error(place, entry.offset, batch::BatchError::Entry { offset: entry.offset, error })
        })?;
        image.apply(entry.offset, entry.epoch, &records);
    }
    Ok(())
}

/// Blocks on the disk.
pub(crate) fn write_vote(place: &Place, vote: &Vote) -> io::Result<()> {
    place.disk.create_dir_all(&place.dir)?;
    quorum_state::write(&*place.disk, &place.dir, vote)
}

/// The value of the entry with which a leader begins its epoch is empty to the engine.
fn known(value: Bytes) -> Bytes {
    if value[..] == [entry::FORMAT] { Bytes::new() } else { value }
}

/// The metadata records of an entry.
pub(super) fn decoded(value: &[u8]) -> Result<Vec<Record>, entry::EntryError> {
    if value.is_empty() { Ok(Vec::new()) } else { entry::decode(value) }
}

/// Makes writes durable, in their order. Blocks on the disk.
pub(super) fn store(place: &Place, log: &mut Log, writes: &[Write], now_ms: i64) -> Result<(), StoreError> {
    let vote = writes.iter().rev().find_map(|write| write.vote);
    if let Some(vote) = vote.filter(|_| writes.iter().any(|write| !write.entries.is_empty())) {
        announce_epoch(place, vote)?;
    }
    for write in writes {
        if let Some(snapshot) = &write.snapshot {
            install(place, log, snapshot, now_ms)?;
        }
        append(log, &write.entries, now_ms)?;
    }
    log.checkpoint_epochs();
    if let Some(ticket) = log.unsynced() {
        ticket.run()?;
        log.synced(&ticket);
    }
    match vote {
        Some(vote) => Ok(quorum_state::write(&*place.disk, &place.dir, &vote)?),
        None => Ok(()),
    }
}

/// A new epoch is durable before its entries, so that an entry of a later one is known to be damaged. What is committed is said after them.
fn announce_epoch(place: &Place, vote: Vote) -> Result<(), StoreError> {
    let before = quorum_state::read(&*place.disk, &place.dir).map_err(|error| match error {
        QuorumStateError::Io { error, .. } => error.into(),
        error => StoreError::Failed(error.to_string()),
    })?;
    if before.is_none_or(|before| before.epoch < vote.epoch) {
        let commit_end = before.unwrap_or_default().commit_end;
        quorum_state::write(&*place.disk, &place.dir, &Vote { commit_end, ..vote })?;
    }
    Ok(())
}

fn append(log: &mut Log, entries: &[LogEntry], now_ms: i64) -> Result<(), StoreError> {
    let Some(first) = entries.first() else { return Ok(()) };
    if first.offset < log.log_end_offset() {
        log.truncate_to(first.offset)?;
    }
    for LogEntry { offset, epoch, value } in entries {
        let value = if value.is_empty() { &[entry::FORMAT][..] } else { &value[..] };
        let bytes = batch::encode_values([value], *offset, *epoch, log.synced_offset(), now_ms)
            .map_err(|e| StoreError::Failed(format!("an entry of {} bytes", e.bytes)))?;
        let header = BatchHeader::parse(&bytes).expect("a built batch has a whole header");
        log.append(&header, &bytes[HEADER_LEN..], now_ms).map_err(|error| match error {
            AppendError::NoRoom(error) => StoreError::NoRoom { is_full: is_full(&error) },
            error => StoreError::Failed(error.to_string()),
        })?;
    }
    Ok(())
}

/// Puts an image in the place of all that is there.
fn install(place: &Place, log: &mut Log, snapshot: &Snapshot, now_ms: i64) -> Result<(), StoreError> {
    let id = SnapshotId { end_offset: snapshot.offset + 1, epoch: snapshot.epoch };
    snapshots::receive(place, id, &snapshot.bytes)?;
    log.truncate_fully_and_start_at(id.end_offset, now_ms)?;
    snapshots::take_over(place, id)?;
    Ok(snapshots::remove_older(place, id)?)
}

/// Closes the log, and says how far it is committed. Blocks on the disk.
pub(super) fn close(place: &Place, log: &mut Log, vote: &Vote) -> Result<(), StoreError> {
    log.close()?;
    Ok(quorum_state::write(&*place.disk, &place.dir, vote)?)
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use chronik_env::fs::Disk;
    use chronik_env::sim_disk::SimDisk;
    use chronik_metadata::record::ProducerIds;
    use chronik_metadata::snapshot;
    use chronik_protocol::types::{LeaderEpoch, Offset};
    use chronik_storage::Start;

    use super::*;
    use crate::local::LocalOptions;

    const DIR: &str = "/data/__meta-0";

    fn new_disk() -> SimDisk {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new(DIR)).expect("a healthy disk");
        ["/", "/data"].iter().for_each(|dir| disk.sync_dir(Path::new(dir)).expect("a healthy disk"));
        disk
    }

    fn place(disk: &SimDisk) -> Place {
        Place { disk: Arc::new(disk.clone()), dir: PathBuf::from(DIR) }
    }

    fn found(disk: &SimDisk) -> Found {
        let options = LocalOptions { segment_bytes: 4096, ..LocalOptions::new(Start::Unclean) };
        let place = place(disk);
        let vote = quorum_state::read(&*place.disk, &place.dir).expect("it is whole").unwrap_or_default();
        open(&place, &options, vote, 0).unwrap_or_else(|error| panic!("{error}"))
    }

    fn records(offset: Offset) -> Vec<Record> {
        vec![Record::ProducerIds(ProducerIds { broker_id: 1, next_producer_id: offset + 1 })]
    }

    fn entries(offsets: std::ops::Range<Offset>, epoch: LeaderEpoch) -> Vec<LogEntry> {
        let value = |offset| {
            let mut value = Vec::new();
            entry::encode_into(&records(offset), &mut value);
            value.into()
        };
        offsets.map(|offset| LogEntry { offset, epoch, value: value(offset) }).collect()
    }

    fn write(entries: Vec<LogEntry>) -> Write {
        let end = entries.last().map_or(0, |entry| entry.offset + 1);
        let epoch = entries.last().map_or(0, |entry| entry.epoch);
        Write { entries, vote: Some(Vote { epoch, member: None, commit_end: end }), ..Write::default() }
    }

    #[test]
    fn a_later_leader_replaces_what_was_never_committed() {
        let disk = new_disk();
        let mut log = found(&disk).log;
        let writes = [write(entries(0..10, 0)), write(entries(4..6, 1)), write(entries(6..7, 2))];
        store(&place(&disk), &mut log, &writes, 0).expect("a healthy disk");
        drop(log);
        let Found { image, restored, .. } = found(&disk);
        let restored = restored.expect("a member");
        let kept = [entries(0..4, 0), entries(4..6, 1), entries(6..7, 2)].concat();
        assert_eq!(restored.entries, kept);
        assert_eq!((restored.vote.epoch, image.offset(), image.next_producer_id()), (2, 6, 7));
    }

    /// The last entry decides elections, and is seldom known to be committed after a crash.
    #[test]
    fn an_entry_of_a_later_epoch_than_the_vote_is_damaged_and_no_crash_leaves_one() {
        let disk = new_disk();
        let mut log = found(&disk).log;
        store(&place(&disk), &mut log, &[write(entries(0..3, 0))], 0).expect("a healthy disk");
        disk.record();
        let vote = Vote { epoch: 4, member: None, commit_end: 3 };
        let next = Write { vote: Some(vote), ..write(entries(3..5, 4)) };
        store(&place(&disk), &mut log, &[next], 0).expect("a healthy disk");
        let history = disk.history();
        let mut replay = history.replay();
        while replay.step().is_some() {
            replay.images(1, 6).for_each(|(_, left)| drop(found(&left)));
        }

        let rotten = Write { vote: None, ..write(entries(5..6, 4 | 256)) };
        store(&place(&disk), &mut log, &[rotten], 0).expect("a healthy disk");
        drop(log);
        let opened = open(&place(&disk), &LocalOptions::new(Start::Unclean), vote, 0);
        assert!(matches!(opened, Err(OpenError::Epoch { epoch: 260, .. })));
    }

    #[test]
    fn a_crash_while_a_snapshot_is_taken_over_leaves_the_old_log_or_the_new_one() {
        let disk = new_disk();
        let mut log = found(&disk).log;
        store(&place(&disk), &mut log, &[write(entries(0..10, 0))], 0).expect("a healthy disk");

        let mut image = Image::default();
        (0..=50).for_each(|offset| image.apply(offset, 2, &records(offset)));
        let member = QuorumMember { member_id: 7, role: 2, ..QuorumMember::default() };
        image.apply(51, 2, &[Record::QuorumMember(member)]);
        let bytes = snapshot::encode(&image).into();
        let snapshot = Snapshot { offset: 51, epoch: 2, members: members(&image), bytes };
        disk.record();
        let writes = [Write { snapshot: Some(snapshot), ..write(Vec::new()) }, write(entries(52..55, 2))];
        store(&place(&disk), &mut log, &writes, 0).expect("a healthy disk");
        drop(log);

        let history = disk.history();
        let mut replay = history.replay();
        let (mut old, mut new) = (0, 0);
        loop {
            for (cut, left) in replay.images(1, 6) {
                let Found { image, restored, .. } = found(&left);
                let restored = restored.expect("a member");
                match restored.log_start {
                    0 => {
                        assert_eq!(restored.entries, entries(0..10, 0), "{cut:?} at {}", replay.boundary());
                        old += 1;
                    }
                    52 => {
                        assert_eq!(image.quorum().count(), 1);
                        assert!(entries(52..55, 2).starts_with(&restored.entries));
                        new += 1;
                    }
                    other => panic!("{cut:?} at {}: the log begins at {other}", replay.boundary()),
                }
            }
            if replay.step().is_none() {
                break;
            }
        }
        assert!(old > 10 && new > 10, "{old} old, {new} new");
    }
}
