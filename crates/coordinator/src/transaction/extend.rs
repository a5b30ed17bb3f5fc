//! Adds partitions, groups and offsets to a transaction, within the limits on its size.

use chronik_metadata::Record;
use chronik_metadata::budget::owner_limit;
use chronik_metadata::controller::Entry;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::{
    OpenTransaction, Producer, TRANSACTION_PARTITION_BYTES, TransactionalId, group_bytes, is_restoring,
};
use chronik_metadata::record::{ExtendTransaction, PendingOffset, TopicPartitions};
use chronik_metadata::request::{StageOffsets, TransactionResult, TransactionVersion};
use chronik_protocol::types::{PartitionId, PartitionKey, TopicId};

use super::{TransactionSettings, add, find_owned};

/// Returns whether the ID's open transaction, or a new one, can get `partitions` without waiting for markers.
///
/// In version 1, consecutive transactions have the same epoch, so a leader with an outdated image cannot tell their
/// batches apart. A partition can therefore be added again only after its leader has reported the previous marker.
pub fn can_extend(state: &TransactionalId, partitions: &[(TopicId, PartitionId)]) -> bool {
    let keys = || partitions.iter().map(|&(topic_id, index)| PartitionKey { topic_id, index });
    let mut in_same_epoch = state.ended().filter(|ended| ended.producer == state.producer());
    (state.open().is_some() || state.can_begin())
        && !in_same_epoch.any(|ended| keys().any(|key| ended.awaits_marker(key)))
}

pub(super) fn add_partitions(
    entry: &mut Entry<'_>,
    settings: &TransactionSettings,
    transactional_id: &str,
    producer: Producer,
    partitions: &[(TopicId, PartitionId)],
) -> TransactionResult {
    let state = find_owned(entry.image(), transactional_id, producer)?;
    let mut added = Vec::new();
    for &(topic_id, index) in partitions {
        entry.image().partition(topic_id, index).ok_or(TransactionError::UnknownPartition(topic_id, index))?;
        if let Some(topic) = entry.image().topic_by_id(topic_id)
            && is_restoring(entry.image().topic_configs(topic.name()))
        {
            return Err(TransactionError::Restoring(topic.name().to_owned()));
        }
        let key = PartitionKey { topic_id, index };
        if !state.open().is_some_and(|open| open.includes(key)) {
            added.push(key);
        }
    }
    if added.is_empty() && state.open().is_some() {
        return Ok(producer);
    }
    added.sort_unstable();
    added.dedup();
    if !can_extend(state, partitions) {
        return Err(TransactionError::AwaitsMarkers);
    }
    check_growth(entry, settings, state, added.len() as u64 * TRANSACTION_PARTITION_BYTES)?;
    let record = extension(entry, state, &added, None);
    add(entry, vec![record]).map(|()| producer)
}

pub(super) fn add_group(
    entry: &mut Entry<'_>,
    settings: &TransactionSettings,
    transactional_id: &str,
    producer: Producer,
    group_id: &str,
) -> TransactionResult {
    let state = find_owned(entry.image(), transactional_id, producer)?;
    if state.open().is_some_and(|open| open.group(group_id).is_some()) {
        return Ok(producer);
    }
    check_growth(entry, settings, state, group_bytes(group_id, ""))?;
    let record = extension(entry, state, &[], Some(group_id));
    add(entry, vec![record]).map(|()| producer)
}

pub(super) fn stage_offsets(
    entry: &mut Entry<'_>,
    settings: &TransactionSettings,
    request: &StageOffsets,
) -> TransactionResult {
    let state = find_owned(entry.image(), &request.transactional_id, request.producer)?;
    let group_id = request.group_id.as_str();
    let staged = state.open().and_then(|open| open.group(group_id));
    if staged.is_none() && request.version == TransactionVersion::V1 {
        return Err(TransactionError::NotInTransaction);
    }
    let record = entry.stage(request, staged)?;
    let added = group_bytes(group_id, &record.owner) + record.offsets.iter().map(PendingOffset::bytes).sum::<u64>();
    let replaced = staged.map_or(0, |staged| {
        let offsets = record.offsets.iter().filter_map(|offset| staged.get(offset.key()));
        group_bytes(group_id, &staged.owner) + offsets.map(PendingOffset::bytes).sum::<u64>()
    });
    check_growth(entry, settings, state, added.saturating_sub(replaced))?;
    let extension = staged.is_none().then(|| extension(entry, state, &[], Some(group_id)));
    add(entry, extension.into_iter().chain([Record::StagedOffsets(record)]).collect()).map(|()| request.producer)
}

/// Checks that the open transaction, or a new one, may grow by `bytes`.
fn check_growth(
    entry: &Entry<'_>,
    settings: &TransactionSettings,
    state: &TransactionalId,
    bytes: u64,
) -> Result<(), TransactionError> {
    if !can_extend(state, &[]) {
        return Err(TransactionError::AwaitsMarkers);
    }
    let max_bytes = settings.max_transaction_bytes.min(entry.max_bytes() as u64 / 2);
    if state.open().map_or(0, OpenTransaction::bytes) + bytes > max_bytes {
        return Err(TransactionError::TooLarge(max_bytes));
    }
    let own_bytes = entry.image().transaction_usage(Some(state.owner())).bytes;
    let other_bytes = entry.image().transaction_usage(None).bytes.saturating_sub(own_bytes);
    let limit_bytes = owner_limit(settings.max_bytes_per_owner, other_bytes);
    if bytes > 0 && own_bytes + bytes > limit_bytes {
        return Err(TransactionError::OwnerOverLimit(limit_bytes));
    }
    Ok(())
}

fn extension(
    entry: &Entry<'_>,
    state: &TransactionalId,
    partitions: &[PartitionKey],
    group_id: Option<&str>,
) -> Record {
    Record::ExtendTransaction(ExtendTransaction {
        transactional_id: state.id().to_owned(),
        started_ms: state.open().map_or(entry.now_ms(), |open| open.started_ms),
        topics: TopicPartitions::from_keys(partitions),
        group_ids: group_id.map(str::to_owned).into_iter().collect(),
    })
}
