//! Fuzzes the decoding of metadata records, metadata log entries and snapshots.

use chronik_metadata::record::{
    BrokerList, ClientQuota, ClusterCreated, Config, ControllerElected, Endpoint, FeatureLevel, FinalizedFeature,
    GroupMember, GroupRecord, Id, OffsetCommit, PartitionChange, PartitionOffset, PartitionRecord, ProducerIds,
    QuorumMember, QuotaEntityPart, RegisterBroker, RemoveGroup, RemoveOffsets, RemoveTopic, TopicOffsets,
    TopicPartitions, TopicRecord, UnregisterBroker,
};
use chronik_metadata::{Image, Record, entry, snapshot};
use chronik_protocol::types::{LeaderEpoch, Offset};

use super::split_control;
use crate::budget;

/// The bytes of memory that decoding may use per byte of fuzz input. It is high because just two input bytes can decode
/// to a whole endpoint struct, or to a partition and its index entries in the metadata image.
const PER_BYTE: usize = 512;
/// The bytes of memory that a fuzz run may use regardless of input size. It allows for the 256 KiB chunks that encoding
/// even a small snapshot allocates.
const FIXED: usize = 1024 * 1024;
const CRC_LEN: usize = 4;

/// Flag in the first input byte: decode the input as a snapshot.
const SNAPSHOT: u8 = 1;
/// Flag in the first input byte: give the snapshot a valid magic number, format, feature level, record count and
/// checksum, so that decoding reaches the records.
const FIX_HEADER: u8 = 2;
/// Flag in the first input byte: decode the input as a metadata log entry, which contains a sequence of records.
const ENTRY: u8 = 4;

pub(super) fn run(input: &[u8]) {
    let ([mode], rest) = split_control(input);
    if mode & (SNAPSHOT | ENTRY) == 0 {
        return check_record(rest);
    }
    if mode & SNAPSHOT == 0 {
        return check_entry(rest);
    }
    let bytes = if mode & FIX_HEADER == 0 { rest.to_vec() } else { build_snapshot(rest) };
    budget::proportional(bytes.len(), PER_BYTE, FIXED, || check_snapshot(&bytes));
}

/// Checks that a decodable record survives an encode/decode round trip and can be applied to an image.
fn check_record(bytes: &[u8]) {
    budget::proportional(bytes.len(), PER_BYTE, FIXED, || {
        let record = match Record::decode(bytes) {
            Ok(record) => record,
            Err(error) => return drop(error.to_string()),
        };
        let encoded = record.encode();
        assert_eq!(encoded.len(), record.encoded_len());
        assert_eq!(Record::decode(&encoded).as_ref(), Ok(&record));
        Image::default().apply(Offset(0), LeaderEpoch(0), &[record]);
    });
}

/// Checks that a decodable log entry survives an encode/decode round trip and can be applied to an image.
fn check_entry(bytes: &[u8]) {
    budget::proportional(bytes.len(), PER_BYTE, FIXED, || {
        let records = match entry::decode(bytes) {
            Ok(records) => records,
            Err(error) => return drop(error.to_string()),
        };
        let encoded = encode_entry(&records);
        assert_eq!(encoded.len(), entry::encoded_len(&records));
        assert_eq!(entry::decode(&encoded).as_ref(), Ok(&records));
        Image::default().apply(Offset(0), LeaderEpoch(0), &records);
    });
}

fn encode_entry(records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::new();
    entry::encode_into(records, &mut bytes);
    bytes
}

/// Checks that a decodable snapshot survives an encode/decode round trip.
fn check_snapshot(bytes: &[u8]) {
    let image = match snapshot::decode(bytes) {
        Ok(image) => image,
        Err(error) => return drop(error.to_string()),
    };
    let canonical = snapshot::encode(&image);
    let reloaded = snapshot::decode(&canonical).expect("an encoded snapshot can be decoded");
    assert_eq!(reloaded.hash(), image.hash());
    assert_eq!((reloaded.offset(), reloaded.epoch()), (image.offset(), image.epoch()));
    assert_eq!(snapshot::encode(&reloaded), canonical, "equal images must encode to equal bytes");
    assert_eq!(reloaded.partition_count(), image.topics().map(|topic| topic.partitions().len() as u64).sum::<u64>());
}

/// Builds a snapshot with a valid header and checksum around the length-prefixed records in `bytes`.
pub(super) fn build_snapshot(bytes: &[u8]) -> Vec<u8> {
    let empty = snapshot::encode(&Image::default());
    let (header, _) = empty.split_at(empty.len() - CRC_LEN);
    let mut out = header.to_vec();
    let ([offset, epoch], body) = split_control(bytes);
    out[14..22].copy_from_slice(&i64::from(offset as i8).to_be_bytes());
    out[22..26].copy_from_slice(&i32::from(epoch as i8).to_be_bytes());
    let mut records = 0u64;
    let mut level = 0;
    let mut rest = body;
    // Each record in the fuzz input has a one-byte length prefix, which is enough because the inputs are short.
    while let Some((&length, after)) = rest.split_first() {
        let (record, after) = after.split_at(usize::from(length).min(after.len()));
        rest = after;
        if let Ok(Record::FeatureLevel(feature)) = Record::decode(record) {
            level = feature.level;
        }
        out.extend_from_slice(&(record.len() as u32).to_be_bytes());
        out.extend_from_slice(record);
        records += 1;
    }
    out[10..14].copy_from_slice(&level.to_be_bytes());
    out[26..34].copy_from_slice(&records.to_be_bytes());
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

/// Returns sample metadata records of the common types.
pub(super) fn records() -> Vec<Record> {
    let topic_id = Id { high: 1, low: 2 };
    let endpoint = Endpoint { listener: "PLAINTEXT".into(), host: "h".into(), port: 9092, security_protocol: 0 };
    let broker = RegisterBroker {
        broker_id: 1,
        broker_epoch: 3,
        incarnation_id: Id { high: 3, low: 4 },
        endpoints: vec![endpoint],
        rack: Some("r".into()),
        fenced: false,
        registered_ms: 6,
        state_change_offset: 12,
        fenced_offset: 0,
        is_controller_only: false,
    };
    let partition = PartitionRecord {
        topic_id,
        partition: 0,
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        log_start_offset: 0,
        elr: vec![],
        adding: vec![2],
        removing: vec![],
        is_automatic_move: true,
        intended_replicas: 3,
    };
    let change = PartitionChange {
        topic_id,
        partition: 0,
        replicas: None,
        isr: Some(BrokerList { ids: vec![1, 2] }),
        leader: Some(-1),
        leader_epoch: Some(1),
        partition_epoch: Some(1),
        log_start_offset: Some(7),
        elr: None,
        adding: Some(BrokerList { ids: vec![] }),
        removing: None,
        is_automatic_move: Some(false),
        intended_replicas: None,
    };
    let config =
        Config { resource_type: 2, resource_name: "t".into(), key: "retention.ms".into(), value: Some("5".into()) };
    let unset = Config { value: None, ..config.clone() };
    vec![
        Record::ClusterCreated(ClusterCreated { cluster_id: "AAECAwQFBgcICQoLDA0ODw".into(), created_ms: 1 }),
        Record::FeatureLevel(FeatureLevel { level: 6 }),
        Record::ControllerElected(ControllerElected { controller_id: 1, elected_ms: 2, reason: "r".into() }),
        Record::FinalizedFeature(FinalizedFeature { name: "group.version".into(), level: 0 }),
        Record::QuorumMember(QuorumMember {
            member_id: 4,
            node_id: 1,
            directory_id: topic_id,
            role: 2,
            ..Default::default()
        }),
        Record::RegisterBroker(broker),
        Record::Topic(TopicRecord { topic_id, name: "t".into(), created_ms: 3 }),
        Record::Partition(partition),
        Record::Config(config),
        Record::ProducerIds(ProducerIds { broker_id: 1, next_producer_id: 1000 }),
        Record::PartitionChange(change),
        Record::Config(unset),
        Record::Group(GroupRecord {
            group_id: "g".into(),
            protocol_type: Some("consumer".into()),
            generation: 1,
            protocol: Some("range".into()),
            leader: Some("m".into()),
            members: vec![GroupMember { member_id: "m".into(), assignment: "all".into(), ..GroupMember::default() }],
            changed_ms: 8,
            owner: String::new(),
        }),
        Record::OffsetCommit(OffsetCommit {
            owner: String::new(),
            group_id: "g".into(),
            topics: vec![TopicOffsets {
                topic_id,
                partitions: vec![PartitionOffset { offset: 5, leader_epoch: Some(1), ..PartitionOffset::default() }],
            }],
        }),
        Record::RemoveOffsets(RemoveOffsets {
            group_id: "g".into(),
            topics: vec![TopicPartitions { topic_id, partitions: vec![0] }],
        }),
        Record::ClientQuota(ClientQuota {
            entity: vec![QuotaEntityPart { kind: "user".into(), name: None }],
            key: "producer_byte_rate".into(),
            value_bits: Some(1024f64.to_bits()),
        }),
        Record::RemoveGroup(RemoveGroup { group_id: "g".into() }),
        Record::RemoveTopic(RemoveTopic { topic_id }),
        Record::UnregisterBroker(UnregisterBroker { broker_id: 1, broker_epoch: 3 }),
    ]
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let records = records();
    let mut seeds: Vec<_> = records.iter().map(|record| [&[0], &record.encode()[..]].concat()).collect();
    let entries = [&records[..0], &records[..2], &records[5..8], &records[..]];
    seeds.extend(entries.map(|records| [&[ENTRY], &encode_entry(records)[..]].concat()));
    seeds.push([&[ENTRY], &records[0].encode()[..]].concat());
    // After each record, add two seed inputs: a snapshot of the metadata image so far, and the raw records so far.
    let mut image = Image::default();
    let mut sequence = vec![SNAPSHOT | FIX_HEADER, 5, 1];
    for (offset, record) in Offset(0).onward().zip(&records) {
        image.apply(offset, LeaderEpoch(1), std::slice::from_ref(record));
        seeds.push([&[SNAPSHOT], &snapshot::encode(&image)[..]].concat());
        let bytes = record.encode();
        sequence.push(bytes.len() as u8);
        sequence.extend_from_slice(&bytes);
        seeds.push(sequence.clone());
    }
    seeds
}
