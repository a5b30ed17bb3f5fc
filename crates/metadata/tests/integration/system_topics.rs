//! Tests the records and offsets of `__consumer_offsets` and `__transaction_state`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use chronik_metadata::image::{SYSTEM_PARTITIONS, SystemPartition, SystemTopic};
use chronik_metadata::record::*;
use chronik_metadata::{Image, snapshot};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::compression::Limits;
use chronik_protocol::records;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::common::{Rng, random_request, with_brokers};

const OFFSETS: SystemTopic = SystemTopic::ConsumerOffsets;
const TRANSACTIONS: SystemTopic = SystemTopic::TransactionState;
const TOPIC: Id = Id { high: 1, low: 1 };
/// The partition of the ID `g`.
const G: i32 = 3;

fn apply(image: &mut Image, records: &[Record]) {
    image.apply(image.offset() + 1, LeaderEpoch(1), records);
}

/// Returns an image with the topic `t`.
fn image_with_topic() -> Image {
    let mut image = Image::default();
    let topic = Record::Topic(TopicRecord { topic_id: TOPIC, name: "t".into(), created_ms: 0 });
    apply(&mut image, &[topic]);
    image
}

fn commit(partitions: &[i32], expires_ms: Option<i64>) -> Record {
    let offset = |&partition: &i32| PartitionOffset {
        partition,
        offset: 5,
        leader_epoch: Some(2),
        metadata: "m".into(),
        committed_ms: 9,
        expires_ms,
    };
    let topics = vec![TopicOffsets { topic_id: TOPIC, partitions: partitions.iter().map(offset).collect() }];
    Record::OffsetCommit(OffsetCommit { group_id: "g".into(), topics, owner: String::new() })
}

fn generation() -> Record {
    let member = GroupMember {
        member_id: "a".into(),
        instance_id: None,
        client_id: "c".into(),
        client_host: "h".into(),
        session_timeout_ms: 1,
        rebalance_timeout_ms: 2,
        metadata: Bytes::from_static(&[3]),
        assignment: Bytes::from_static(&[4]),
    };
    Record::Group(GroupRecord {
        group_id: "g".into(),
        protocol_type: Some("p".into()),
        generation: 7,
        protocol: Some("r".into()),
        leader: Some("a".into()),
        members: vec![member],
        changed_ms: 9,
        owner: String::new(),
    })
}

fn partition(image: &Image, topic: SystemTopic, index: i32) -> SystemPartition {
    SystemPartition::new(Arc::new(image.clone()), topic, PartitionId(index)).expect("the partition exists")
}

/// Reads from `from` to the end, in batches of at most `max_bytes` or one record.
fn read(partition: &SystemPartition, mut from: Offset, max_bytes: usize) -> Vec<records::Record> {
    let mut all = Vec::new();
    while from < partition.end_offset() {
        let batch = partition.read(from, max_bytes, true);
        let header = BatchHeader::parse(&batch).expect("a read below the end offset returns a batch");
        assert!(header.base_offset >= from && (batch.len() <= max_bytes || header.records_count == 1));
        let records = records::iterate(&header, &batch.slice(HEADER_LEN..), Limits::NONE).expect("the batch is valid");
        all.extend(records.map(|record| record.expect("the record is valid")));
        from = header.next_offset();
    }
    assert_eq!(from, partition.end_offset());
    all
}

/// Returns the records for the ID `g` as "offset key value", with the key and value in hexadecimal.
fn dump(image: &Image, topic: SystemTopic) -> Vec<String> {
    let hex = |bytes: Option<Bytes>| -> String {
        bytes.map_or("null".to_owned(), |bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect())
    };
    let records = read(&partition(image, topic, G), Offset(0), 1 << 20).into_iter();
    records.map(|record| format!("{} {} {}", record.offset, hex(record.key), hex(record.value))).collect()
}

#[track_caller]
fn assert_records(image: &Image, topic: SystemTopic, expected: &[&str]) {
    assert_eq!(dump(image, topic), expected.iter().map(|record| record.replace('_', "")).collect::<Vec<_>>());
}

#[test]
fn offset_and_group_records_are_pinned() {
    let mut image = image_with_topic();
    apply(&mut image, &[commit(&[0], None), commit(&[1], Some(10)), generation()]);
    let member = "000161_ffff_000163_000168_00000002_00000001_0000000103_0000000104";
    let expected = [
        "0 0001_000167_000174_00000000 0003_0000000000000005_00000002_00016d_0000000000000009",
        "1 0001_000167_000174_00000001 0001_0000000000000005_00016d_0000000000000009_000000000000000a",
        &format!("2 0002_000167 0003_000170_00000007_000172_000161_0000000000000009_00000001_{member}"),
    ];
    assert_records(&image, OFFSETS, &expected);
}

#[test]
fn transaction_records_are_pinned() {
    let mut image = image_with_topic();
    let id = || "g".to_owned();
    let topics = vec![TopicPartitions { topic_id: TOPIC, partitions: vec![4] }];
    let producer = ProducerRecord { id: 7, epoch: 1 };
    let init = TransactionalIdRecord { transactional_id: id(), producer, timeout_ms: 2, ..Default::default() };
    let extend = ExtendTransaction { transactional_id: id(), started_ms: 8, topics: topics.clone(), group_ids: vec![] };
    let end = EndTransaction { transactional_id: id(), is_committed: true, bumps_epoch: false, ended_ms: 9 };
    let markers = MarkersReplicated { producer_id: 7, sequence: 0, topics };
    let steps = [
        (Record::TransactionalId(init), "00_ffffffff_0000000000000000_ffffffffffffffff"),
        (Record::ExtendTransaction(extend), "01_00000001_000174_00000001_00000004_0000000000000008_0000000000000008"),
        (Record::EndTransaction(end), "02_00000001_000174_00000001_00000004_0000000000000009_0000000000000008"),
        (Record::MarkersReplicated(markers), "04_00000000_0000000000000009_0000000000000008"),
    ];
    for (offset, (record, state)) in steps.into_iter().enumerate() {
        apply(&mut image, &[record]);
        let expected = format!("{offset} 0000_000167 0000_0000000000000007_0001_00000002_{state}");
        assert_records(&image, TRANSACTIONS, &[&expected]);
    }
    apply(&mut image, &[Record::RemoveTransactionalId(RemoveTransactionalId { transactional_id: id() })]);
    assert_records(&image, TRANSACTIONS, &["4 0000_000167 null"]);
}

#[test]
fn every_kind_of_deletion_appends_tombstones() {
    let group_id = || "g".to_owned();
    let topics = vec![TopicPartitions { topic_id: TOPIC, partitions: vec![0, 1] }];
    let (offset, group) = ("2 0001_000167_000174_00000000 null", "0002_000167 null");
    let deletions = [
        (Record::RemoveOffsets(RemoveOffsets { group_id: group_id(), topics }), vec![offset.to_owned()]),
        (Record::RemoveTopic(RemoveTopic { topic_id: TOPIC }), vec![offset.to_owned()]),
        (Record::RemoveGroup(RemoveGroup { group_id: group_id() }), vec![offset.to_owned(), format!("3 {group}")]),
        (
            Record::ConsumerGroup(ConsumerGroupRecord { group_id: group_id(), ..Default::default() }),
            vec![format!("2 {group}")],
        ),
    ];
    for (deletion, expected) in deletions {
        let mut image = image_with_topic();
        apply(&mut image, &[commit(&[0], None), generation(), deletion.clone()]);
        let mut tombstones = dump(&image, OFFSETS);
        tombstones.retain(|record| record.ends_with("null"));
        let expected: Vec<_> = expected.iter().map(|record| record.replace('_', "")).collect();
        assert_eq!(tombstones, expected, "{}", deletion.name());
    }
}

#[test]
fn only_the_newest_tombstones_are_retained() {
    let mut image = image_with_topic();
    let before = image.memory_bytes();
    for _ in 0..2_000 {
        apply(&mut image, &[commit(&[0], None), Record::RemoveGroup(RemoveGroup { group_id: "g".into() })]);
    }
    let retained = read(&partition(&image, OFFSETS, G), Offset(0), 1 << 20);
    assert!((500..700).contains(&retained.len()), "{}", retained.len());
    assert_eq!(retained.last().map(|record| record.offset), Some(Offset(3_999)));
    assert!(image.memory_bytes() - before <= 64 * 1024);
}

#[test]
fn large_partition_is_read_completely_and_in_order() {
    let mut image = image_with_topic();
    apply(&mut image, &[commit(&(0..25_000).rev().collect::<Vec<_>>(), None)]);
    let partition = partition(&image, OFFSETS, G);
    assert!(read(&partition, Offset(0), usize::MAX).iter().map(|record| record.offset.0).eq(0..25_000));
    assert!(partition.read(Offset(0), 10, false).is_empty());
}

#[test]
fn offsets_are_found_by_timestamp() {
    let mut image = image_with_topic();
    apply(&mut image, &[commit(&[0, 1], None), commit(&[0], None)]);
    let partition = partition(&image, OFFSETS, G);
    assert_eq!([partition.offset_for_timestamp(9), partition.max_timestamp()], [Some((Offset(1), 9)); 2]);
    assert_eq!(partition.offset_for_timestamp(10), None);
}

/// A consumer that keeps its positions and a map of the latest values.
#[derive(Default)]
struct Consumer {
    positions: BTreeMap<i32, Offset>,
    values: BTreeMap<Bytes, Bytes>,
    tombstones: usize,
}

impl Consumer {
    fn poll(&mut self, image: &Image, max_bytes: usize) {
        let image = Arc::new(image.clone());
        for index in 0..SYSTEM_PARTITIONS as i32 {
            let partition = SystemPartition::new(image.clone(), OFFSETS, PartitionId(index)).expect("it exists");
            let position = self.positions.insert(index, partition.end_offset()).unwrap_or(Offset(0));
            for record in read(&partition, position, max_bytes) {
                let key = record.key.expect("every record has a key");
                self.tombstones += usize::from(record.value.is_none());
                match record.value {
                    Some(value) => self.values.insert(key, value),
                    None => self.values.remove(&key),
                };
            }
        }
    }
}

/// The tailing consumer alternates between a node that has applied every entry and one that has just restarted.
#[test]
fn tailing_consumer_and_new_consumer_see_every_current_value() {
    let mut tombstones = 0;
    for seed in 0..100 {
        let (mut rng, mut controller, mut tailing) = (Rng(seed), with_brokers(seed, 3, false), Consumer::default());
        for now_ms in 0..120 {
            controller.handle(now_ms, random_request(&mut rng, controller.pending_image()));
            let image = controller.pending_image();
            match rng.below(8) {
                0 => tailing.poll(image, 1),
                1 => tailing.poll(&snapshot::decode(&snapshot::encode(image)).expect("the snapshot decodes"), 1 << 20),
                _ => {}
            }
        }
        let (image, mut new) = (controller.pending_image(), Consumer::default());
        tailing.poll(image, 200);
        new.poll(image, 200);
        let generations = image.groups().filter(|(_, group)| group.generation.is_some()).count();
        assert_eq!(new.values.len(), generations + image.committed_offset_count() as usize, "seed {seed}");
        assert_eq!(tailing.values, new.values, "seed {seed}");
        tombstones += tailing.tombstones;
    }
    assert!(tombstones > 0, "the random requests deleted nothing");
}

#[test]
fn replicas_are_three_brokers_and_leaders_are_spread() {
    for brokers in [1, 2, 5] {
        let controller = with_brokers(1, brokers, false);
        let replicas = |index| controller.pending_image().system_replicas(index);
        let all: Vec<_> = PartitionId::range(SYSTEM_PARTITIONS as i32).map(replicas).collect();
        assert!(all.iter().all(|replicas| replicas.len() == brokers.min(3) as usize));
        assert!((1..=brokers).all(|id| all.iter().any(|replicas| replicas[0] == BrokerId(id))));
    }
}
