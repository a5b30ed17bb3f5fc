//! Tests the guarantees of the `MetadataLog` trait. An implementation runs this suite by implementing [`Backend`].

use std::sync::Arc;

use chronik_env::sim_disk::SimDisk;
use chronik_metadata::{Image, Record, entry};
use chronik_metadata_log::{MetadataLog, ProposeError};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::records::{self, Limits};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::common;
use crate::common::{commit_topic, next_proposal, proposal_after, topic_records, with_timeout};

/// A factory that can open the same log repeatedly.
trait Backend {
    async fn open(&self) -> Arc<dyn MetadataLog>;
}

struct Local(SimDisk);

impl Backend for Local {
    async fn open(&self) -> Arc<dyn MetadataLog> {
        common::open_unclean(&self.0).await.expect("the log opens")
    }
}

macro_rules! suite {
    ($($case:ident),* $(,)?) => {
        mod local {
            $(#[tokio::test]
            async fn $case() {
                super::$case(&super::Local(super::common::new_disk(1))).await;
            })*
        }
    };
}

suite! {
    entry_is_published_before_it_is_acknowledged,
    proposals_commit_in_call_order,
    proposal_with_wrong_offset_or_epoch_is_rejected,
    each_entry_is_one_log_record,
    empty_entry_occupies_an_offset,
    replaying_the_log_reproduces_the_image,
    committed_entries_survive_restart,
    epoch_increases_on_each_start,
    subscribers_receive_the_latest_image,
    read_barrier_covers_acknowledged_entries,
    closed_log_rejects_proposals,
}

async fn entry_is_published_before_it_is_acknowledged(backend: &impl Backend) {
    let log = backend.open().await;
    for number in 0..20 {
        let offset = log.image().offset() + 1;
        commit_topic(&*log, number).await;
        let image = log.image();
        assert_eq!((image.offset(), image.epoch()), (offset, log.leader().epoch));
        assert!(image.topic(&format!("topic-{number}")).is_some(), "the topic must be visible immediately");
    }
}

async fn proposals_commit_in_call_order(backend: &impl Backend) {
    let log = backend.open().await;
    let (mut tip, epoch) = (log.image(), log.leader().epoch);
    let mut pending = Vec::new();
    for number in 0..5 {
        let entries = (0..10).map(|entry| topic_records(number * 10 + entry)).collect();
        let proposal = proposal_after(&tip, epoch, entries);
        tip = proposal.image.clone();
        pending.push((log.propose(proposal), tip.offset()));
    }
    for (result, offset) in pending {
        with_timeout(result).await.expect("the proposal commits");
        assert!(log.image().offset() >= offset);
    }
    assert_eq!((log.image().topic_count(), log.image().hash()), (50, tip.hash()));
}

async fn proposal_with_wrong_offset_or_epoch_is_rejected(backend: &impl Backend) {
    let log = backend.open().await;
    commit_topic(&*log, 0).await;
    let (before, epoch) = (log.image(), log.leader().epoch);
    let end = before.offset() + 1;
    for offset in [end - 1, end + 1, Offset(0)] {
        let mut other = Image::default();
        other.apply(offset - 1, epoch, &[]);
        let result = with_timeout(log.propose(proposal_after(&other, epoch, vec![topic_records(1)]))).await;
        assert_eq!(result, Err(ProposeError::Stale { offset, log_end_offset: end }.into()));
    }
    for epoch in [LeaderEpoch(epoch.0 - 1), epoch.next()] {
        let result = with_timeout(log.propose(proposal_after(&before, epoch, vec![topic_records(1)]))).await;
        assert_eq!(result, Err(ProposeError::NotController { epoch }.into()));
    }
    assert_eq!(log.image().hash(), before.hash());
    commit_topic(&*log, 1).await;
}

/// Returns the offset, epoch and metadata records of every entry in the log.
fn entries(log: &dyn MetadataLog) -> Vec<(Offset, LeaderEpoch, Vec<Record>)> {
    let (reader, end) = (log.reader(), log.image().offset() + 1);
    let (mut next, mut decoded) = (Offset(0), Vec::new());
    while next < end {
        let mut bytes = reader.read(next, 1 << 16, true, end).expect("the log can be read");
        while !bytes.is_empty() {
            let header = BatchHeader::parse(&bytes).expect("the batch header is complete");
            let batch = bytes.split_to(header.size().expect("the batch length is valid"));
            assert_eq!(crc_of(&batch), header.crc);
            let records = records::iterate(&header, &batch.slice(HEADER_LEN..), Limits { max_output_bytes: 1 << 20 })
                .expect("the records can be parsed");
            decoded.extend(records.map(|record| {
                let record = record.expect("the record is valid");
                let entry = entry::decode(&record.value.expect("the record has a value"))
                    .expect("the value is a metadata entry");
                (record.offset, header.partition_leader_epoch, entry)
            }));
            next = header.next_offset();
        }
    }
    decoded
}

/// The metadata records of a topic and its partitions share one log record, so a crash cannot leave a topic without its
/// partitions.
async fn each_entry_is_one_log_record(backend: &impl Backend) {
    let log = backend.open().await;
    let epoch = log.leader().epoch;
    // The test commits entries individually first, and then many in one proposal.
    for number in 0..10 {
        commit_topic(&*log, number).await;
    }
    with_timeout(log.propose(proposal_after(&log.image(), epoch, (10..100).map(topic_records).collect())))
        .await
        .expect("the proposal commits");
    assert_eq!(
        entries(&*log),
        (0..100).map(|number| (Offset(number as i64), epoch, topic_records(number))).collect::<Vec<_>>()
    );
}

/// The log must accept an entry without metadata records, because a Raft leader appends one after each election.
async fn empty_entry_occupies_an_offset(backend: &impl Backend) {
    let log = backend.open().await;
    commit_topic(&*log, 0).await;
    let before = log.image();
    with_timeout(log.propose(next_proposal(&*log, vec![]))).await.expect("the proposal commits");
    let image = log.image();
    assert_eq!((image.offset(), image.hash()), (before.offset() + 1, before.hash()));
    commit_topic(&*log, 1).await;
    let offset = log.image().offset();
    with_timeout(log.close()).await;
    assert_eq!(backend.open().await.image().offset(), offset);
}

async fn replaying_the_log_reproduces_the_image(backend: &impl Backend) {
    for restart in 0..3 {
        let log = backend.open().await;
        for number in 0..10 {
            commit_topic(&*log, restart * 10 + number).await;
        }
        let mut image = Image::default();
        for (offset, epoch, records) in entries(&*log) {
            image.apply(offset, epoch, &records);
        }
        let live = log.image();
        assert_eq!((image.offset(), image.epoch(), image.hash()), (live.offset(), live.epoch(), live.hash()));
        with_timeout(log.close()).await;
    }
}

async fn committed_entries_survive_restart(backend: &impl Backend) {
    let mut expected = (Offset::UNKNOWN, LeaderEpoch::UNKNOWN, Image::default().hash());
    for restart in 0..5 {
        let log = backend.open().await;
        let image = log.image();
        assert_eq!((image.offset(), image.epoch(), image.hash()), expected, "restart {restart}");
        for number in 0..7 {
            commit_topic(&*log, restart * 7 + number).await;
        }
        let image = log.image();
        expected = (image.offset(), image.epoch(), image.hash());
        with_timeout(log.close()).await;
    }
}

async fn epoch_increases_on_each_start(backend: &impl Backend) {
    let mut last = 0;
    for number in 0..4 {
        let log = backend.open().await;
        let leader = log.leader();
        assert!(leader.epoch > last && leader.controller == Some(BrokerId(1)), "{leader:?} after epoch {last}");
        last = leader.epoch.0;
        commit_topic(&*log, number).await;
        with_timeout(log.close()).await;
    }
}

async fn subscribers_receive_the_latest_image(backend: &impl Backend) {
    let log = backend.open().await;
    let mut images = log.subscribe();
    for number in 0..5 {
        commit_topic(&*log, number).await;
        with_timeout(images.wait_for(|image| image.topic_count() == number + 1)).await.expect("the log is running");
    }
}

async fn read_barrier_covers_acknowledged_entries(backend: &impl Backend) {
    let log = backend.open().await;
    for number in 0..5 {
        commit_topic(&*log, number).await;
        let acknowledged = log.image().offset();
        assert!(with_timeout(log.read_barrier()).await.expect("the read barrier succeeds") >= acknowledged);
        assert!(log.image().offset() >= acknowledged);
    }
}

async fn closed_log_rejects_proposals(backend: &impl Backend) {
    let log = backend.open().await;
    commit_topic(&*log, 0).await;
    let late = next_proposal(&*log, topic_records(1));
    with_timeout(log.close()).await;
    with_timeout(log.close()).await;
    assert_eq!(with_timeout(log.propose(late)).await, Err(ProposeError::Closed.into()));
    assert_eq!(log.image().topic_count(), 1, "the image can still be read");
}
