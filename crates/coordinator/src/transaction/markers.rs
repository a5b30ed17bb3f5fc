//! The rules by which a partition leader verifies transactional batches and writes markers, and the controller's
//! handling of the markers that leaders report.

use std::collections::BTreeMap;

use chronik_metadata::controller::Entry;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::{EndedTransaction, Producer};
use chronik_metadata::record::{MarkersReplicated, TopicPartitions};
use chronik_metadata::request::{ReplicatedMarker, TransactionResult};
use chronik_metadata::{Image, Record};
use chronik_protocol::types::PartitionKey;

use super::{add, find_owned};

/// The contents of a control batch that ends a transaction on one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer ID and epoch of the batch.
    pub producer: Producer,
    /// The value of the coordinator epoch field: a transaction sequence number, or -1 for none.
    pub sequence: i32,
    /// Whether this is a commit marker.
    pub is_commit: bool,
}

/// The marker for open records in a log that belong to no open or ended transaction in the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// The records belong to the ID's last transaction, whose marker was lost.
    Retained(Marker),
    /// The outcome is unknown, so the marker aborts the records. The leader must log an error and count it.
    Unknown(Marker),
}

impl From<&EndedTransaction> for Marker {
    fn from(ended: &EndedTransaction) -> Self {
        let producer = Producer { epoch: ended.marker_epoch, ..ended.producer };
        Marker { producer, sequence: ended.sequence, is_commit: ended.is_committed }
    }
}

/// Returns whether `sequence` comes after `last_marker`, comparing 31 bits with wraparound. A negative `last_marker`
/// means that the log has no marker of the producer.
pub fn is_after(sequence: i32, last_marker: i32) -> bool {
    last_marker < 0 || (1..1 << 30).contains(&(sequence.wrapping_sub(last_marker) & i32::MAX))
}

/// Returns the markers that a leader must write for a producer, in order. `last_marker` is the coordinator epoch of the
/// producer's last marker in the log, or -1. It does not allocate.
pub fn due_markers(
    image: &Image,
    key: PartitionKey,
    producer_id: i64,
    last_marker: i32,
) -> impl Iterator<Item = Marker> {
    due(image, key, producer_id, last_marker).map(Marker::from)
}

fn due(
    image: &Image,
    key: PartitionKey,
    producer_id: i64,
    last_marker: i32,
) -> impl Iterator<Item = &EndedTransaction> {
    let ended = image.ended_transactions_of(producer_id);
    ended.filter(move |ended| ended.awaits_marker(key) && is_after(ended.sequence, last_marker))
}

/// Checks that a batch of `producer` may be appended to a partition (KIP-890 part 1).
///
/// # Errors
///
/// Returns [`TransactionError`] if the producer is not the current one, or if no open transaction includes the
/// partition. An outdated image can cause either error, so the leader must confirm it before it rejects the batch.
pub fn verify(
    image: &Image,
    transactional_id: &str,
    producer: Producer,
    key: PartitionKey,
) -> Result<(), TransactionError> {
    let open = find_owned(image, transactional_id, producer)?.open();
    open.filter(|open| open.includes(key)).map(|_| ()).ok_or(TransactionError::NotInTransaction)
}

/// Returns the marker for a transaction that is open in a log, or `None` if the image explains that transaction.
/// `producer` wrote its records, and `last_marker` is as for [`due_markers`].
///
/// A leader must write this marker before the due markers, which would otherwise give the records the outcome of
/// another transaction. It may do so only if `image` is confirmed to be current.
pub fn resolve_unexplained(
    image: &Image,
    key: PartitionKey,
    producer: Producer,
    last_marker: i32,
) -> Option<Resolution> {
    // This marker keeps the sequence number, so that the due markers remain due.
    let unknown = Resolution::Unknown(Marker { producer, sequence: last_marker, is_commit: false });
    if let Some(first) = due(image, key, producer.id, last_marker).next() {
        return (first.producer != producer).then_some(unknown);
    }
    if image.is_in_transaction(producer, key) {
        return None;
    }
    let retained = image.transactional_id_of(producer.id).and_then(|state| {
        let last = state.last().filter(|last| last.producer == producer.into())?;
        let sequence = state.sequence().wrapping_sub(1) & i32::MAX;
        let follows_marker = last_marker >= 0 && last_marker.wrapping_add(1) & i32::MAX == sequence;
        let is_certain = is_after(sequence, last_marker) && (last.is_first_in_epoch || follows_marker);
        let epoch = producer.epoch.saturating_add((state.producer() != producer).into());
        is_certain.then_some(Marker {
            producer: Producer { epoch, ..producer },
            sequence,
            is_commit: last.is_committed,
        })
    });
    Some(retained.map_or(unknown, Resolution::Retained))
}

pub(super) fn report(entry: &mut Entry<'_>, markers: &[ReplicatedMarker]) -> TransactionResult {
    let mut replicated = BTreeMap::<_, Vec<_>>::new();
    for &ReplicatedMarker { topic_id, partition: index, leader_epoch, producer_id, sequence } in markers {
        let image = entry.image();
        let key = PartitionKey { topic_id, index };
        // After an unclean election, the new leader may lack a marker that an earlier leader reports.
        if image.partition(topic_id, index).is_some_and(|partition| partition.leader_epoch == leader_epoch)
            && image
                .ended_transactions_of(producer_id)
                .any(|ended| ended.sequence == sequence && ended.awaits_marker(key))
        {
            replicated.entry((producer_id, sequence)).or_default().push(key);
        }
    }
    for ((producer_id, sequence), mut keys) in replicated {
        keys.sort_unstable();
        keys.dedup();
        let topics = TopicPartitions::from_keys(&keys);
        add(entry, vec![Record::MarkersReplicated(MarkersReplicated { producer_id, sequence, topics })])?;
    }
    Ok(Producer::NONE)
}
