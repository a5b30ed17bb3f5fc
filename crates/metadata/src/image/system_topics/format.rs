//! Encodes keys and values in the formats of Kafka's `__consumer_offsets` and `__transaction_state`.
//!
//! Each value uses the last version without tagged fields, because tools such as Burrow decode no later one.

use bytes::BufMut;
use chronik_protocol::MAX_STRING_BYTES;
use chronik_protocol::messages::{GroupMetadataKey, OffsetCommitKey, TransactionLogKey};

use super::{Source, SystemTopic};
use crate::image::{CommittedOffset, Image, PartitionSet, TransactionalId};
use crate::record::GroupRecord;

const TRANSACTION_KEY: i16 = TransactionLogKey::RECORD_TYPE;
const OFFSET_KEY: i16 = OffsetCommitKey::RECORD_TYPE;
const GROUP_KEY: i16 = GroupMetadataKey::RECORD_TYPE;
/// The names of the transaction states, in order of their numbers in Kafka's records.
const TRANSACTION_STATES: [&str; 6] =
    ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"];

impl Source<'_> {
    /// Returns the record's timestamp in milliseconds since the Unix epoch, or -1 for a tombstone.
    pub(super) fn timestamp_ms(self) -> i64 {
        match self {
            Source::Offset(_, committed) => committed.committed_ms,
            Source::Generation(generation) => generation.changed_ms,
            Source::Transaction(state) => state.updated_ms().max(state.started_ms().unwrap_or(-1)),
            Source::Tombstone(..) => -1,
        }
    }

    pub(super) fn key(self, image: &Image, topic: SystemTopic) -> Vec<u8> {
        let (key_type, id, partition) = match self {
            Source::Offset(group_id, committed) => {
                let name = image.consumable_by_id(committed.topic_id).map_or("", |topic| topic.name);
                (OFFSET_KEY, group_id, Some((name, committed.partition.0)))
            }
            Source::Generation(generation) => (GROUP_KEY, &*generation.group_id, None),
            Source::Transaction(state) => (TRANSACTION_KEY, state.id(), None),
            Source::Tombstone(deletion, Some(index)) => (OFFSET_KEY, &*deletion.id, Some((&*deletion.topic, index))),
            Source::Tombstone(deletion, None) => match topic {
                SystemTopic::ConsumerOffsets => (GROUP_KEY, &*deletion.id, None),
                SystemTopic::TransactionState => (TRANSACTION_KEY, &*deletion.id, None),
            },
        };
        let mut out = key_type.to_be_bytes().to_vec();
        put_string(&mut out, Some(id));
        if let Some((name, index)) = partition {
            put_string(&mut out, Some(name));
            out.put_i32(index);
        }
        out
    }

    /// Returns the record's value, or `None` for a tombstone.
    pub(super) fn value(self, image: &Image) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        match self {
            Source::Offset(_, committed) => put_offset(&mut out, committed),
            Source::Generation(generation) => put_generation(&mut out, generation),
            Source::Transaction(state) => put_transaction(&mut out, image, state),
            Source::Tombstone(..) => return None,
        }
        Some(out)
    }
}

/// Writes an `OffsetCommitValue`. As in Kafka, an offset with an expiry time uses version 1, the only one that has it.
fn put_offset(out: &mut Vec<u8>, committed: &CommittedOffset) {
    let expires = committed.expires_ms >= 0;
    out.put_i16(if expires { 1 } else { 3 });
    out.put_i64(committed.offset.0);
    if !expires {
        out.put_i32(committed.leader_epoch.0);
    }
    put_string(out, Some(committed.metadata()));
    out.put_i64(committed.committed_ms);
    if expires {
        out.put_i64(committed.expires_ms);
    }
}

/// Writes a `GroupMetadataValue` of version 3.
fn put_generation(out: &mut Vec<u8>, generation: &GroupRecord) {
    out.put_i16(3);
    put_string(out, Some(generation.protocol_type.as_deref().unwrap_or_default()));
    out.put_i32(generation.generation);
    put_string(out, generation.protocol.as_deref());
    put_string(out, generation.leader.as_deref());
    out.put_i64(generation.changed_ms);
    out.put_i32(generation.members.len() as i32);
    for member in &generation.members {
        put_string(out, Some(&member.member_id));
        put_string(out, member.instance_id.as_deref());
        put_string(out, Some(&member.client_id));
        put_string(out, Some(&member.client_host));
        out.put_i32(member.rebalance_timeout_ms);
        out.put_i32(member.session_timeout_ms);
        for bytes in [&member.metadata, &member.assignment] {
            out.put_i32(bytes.len() as i32);
            out.put_slice(bytes);
        }
    }
}

/// Writes a `TransactionLogValue` of version 0. After a transaction has ended, it lists the partitions that still need
/// a marker.
fn put_transaction(out: &mut Vec<u8>, image: &Image, state: &TransactionalId) {
    let status = TRANSACTION_STATES.iter().position(|name| *name == state.state_name()).unwrap_or(0);
    out.put_i16(0);
    out.put_i64(state.producer().id);
    out.put_i16(state.producer().epoch);
    out.put_i32(state.timeout_ms());
    out.put_i8(status as i8);
    let topics = state.latest_partitions().map(PartitionSet::by_topic).unwrap_or_default();
    // Kafka writes a null array in the state `Empty`.
    out.put_i32(if status == 0 { -1 } else { topics.len() as i32 });
    for topic in topics {
        put_string(out, Some(image.topic_by_id(topic.topic_id.uuid()).map_or("", |topic| topic.name())));
        out.put_i32(topic.partitions.len() as i32);
        topic.partitions.iter().for_each(|index| out.put_i32(*index));
    }
    out.put_i64(Source::Transaction(state).timestamp_ms());
    out.put_i64(state.started_ms().unwrap_or(-1));
}

/// Writes a nullable string with a 16-bit length. A longer string is truncated.
fn put_string(out: &mut Vec<u8>, text: Option<&str>) {
    let Some(text) = text else { return out.put_i16(-1) };
    let bytes = &text.as_bytes()[..text.len().min(MAX_STRING_BYTES)];
    out.put_i16(bytes.len() as i16);
    out.put_slice(bytes);
}
