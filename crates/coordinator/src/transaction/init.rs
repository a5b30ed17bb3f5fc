//! InitProducerId: creates transactional IDs, fences earlier producers, and enforces the limits on IDs.

use chronik_metadata::controller::Entry;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::{Producer, TransactionalId};
use chronik_metadata::record::{ProducerIds, RemoveTransactionalId, TransactionalIdRecord};
use chronik_metadata::request::{InitProducer, TransactionResult};
use chronik_metadata::{Image, Record};

use super::{TransactionSettings, add, find};

pub(super) fn init(entry: &mut Entry<'_>, settings: &TransactionSettings, request: &InitProducer) -> TransactionResult {
    let InitProducer { transactional_id, expected, timeout_ms, max_timeout_ms, .. } = request;
    if transactional_id.is_empty() {
        return Err(TransactionError::EmptyId);
    }
    if !(1..=*max_timeout_ms).contains(timeout_ms) {
        return Err(TransactionError::InvalidTimeout(*max_timeout_ms));
    }
    let Some(state) = entry.image().transactional_id(transactional_id) else {
        return create(entry, settings, request);
    };
    if let Some(expected) = expected.filter(|expected| *expected != state.producer()) {
        if state.previous_producer() != Some(expected) || state.open().is_some() {
            return Err(TransactionError::Fenced);
        }
        // A delayed retry must not erase the outcome of a transaction that has used the new epoch since.
        if state.last().is_some_and(|last| last.producer == state.producer().into()) {
            return Ok(state.producer());
        }
    }
    if state.open().is_some() {
        let abort = state.abort_record(entry.now_ms());
        add(entry, vec![Record::EndTransaction(abort)])?;
    }
    let state = find(entry.image(), transactional_id)?;
    let mut records = Vec::new();
    // The client's epoch has already been raised if this is a retry or if its transaction has just been aborted.
    let producer = match expected.is_some_and(|expected| expected != state.producer()) {
        true => state.producer(),
        false => state.producer().bumped().unwrap_or_else(|| allocate(entry.image(), &mut records)),
    };
    records.push(Record::TransactionalId(TransactionalIdRecord {
        producer: producer.into(),
        previous_producer: expected.map(Into::into),
        timeout_ms: *timeout_ms,
        updated_ms: entry.now_ms(),
        last: None,
        ..state.record()
    }));
    add(entry, records).map(|()| producer)
}

/// Creates an ID. As in Kafka, the expected producer is ignored, so that a client can continue after its ID expired.
fn create(entry: &mut Entry<'_>, settings: &TransactionSettings, request: &InitProducer) -> TransactionResult {
    evict(entry, settings, &request.owner, TransactionalId::weight_of(&request.transactional_id))?;
    let mut records = Vec::new();
    let producer = allocate(entry.image(), &mut records);
    records.push(Record::TransactionalId(TransactionalIdRecord {
        transactional_id: request.transactional_id.clone(),
        producer: producer.into(),
        // This lets the client retry if the response is lost.
        previous_producer: request.expected.map(Into::into),
        timeout_ms: request.timeout_ms,
        updated_ms: entry.now_ms(),
        owner: request.owner.clone(),
        sequence: 0,
        last: None,
    }));
    add(entry, records).map(|()| producer)
}

/// Returns a new producer ID at epoch 0, and appends the record that allocates it.
fn allocate(image: &Image, records: &mut Vec<Record>) -> Producer {
    let id = image.next_producer_id();
    let broker_id = image.controller().map_or(-1, |id| id.0);
    records.push(Record::ProducerIds(ProducerIds { broker_id, next_producer_id: id.saturating_add(1) }));
    Producer { id, epoch: 0 }
}

/// Evicts finished IDs until `owner` may create one with this weight. It evicts the IDs of other owners only if the
/// cluster's limit is reached and `owner` has no finished ID, or so few IDs that they are probably all in use.
fn evict(
    entry: &mut Entry<'_>,
    settings: &TransactionSettings,
    owner: &str,
    weight: u64,
) -> Result<(), TransactionError> {
    // If a limit has been lowered, evicting only as much as is added keeps the work bounded.
    let limit = |owner, max: u64| max.max(entry.image().transaction_usage(owner).ids);
    let max_own = limit(Some(owner), settings.max_ids_per_owner);
    let max_all = limit(None, settings.max_ids);
    loop {
        let image = entry.image();
        let oldest_own = || image.oldest_finished_transactional_id(owner);
        let evicted = if image.transaction_usage(Some(owner)).ids + weight > max_own {
            oldest_own().ok_or(TransactionError::TooManyIds(settings.max_ids_per_owner))?
        } else if image.transaction_usage(None).ids + weight > max_all {
            let has_many = image.transaction_usage(Some(owner)).ids > max_all / 16;
            let oldest = oldest_own().filter(|_| has_many).or_else(|| image.finished_transactional_ids().next());
            oldest.ok_or(TransactionError::TooManyIds(settings.max_ids))?
        } else {
            return Ok(());
        };
        let transactional_id = evicted.id().to_owned();
        add(entry, vec![Record::RemoveTransactionalId(RemoveTransactionalId { transactional_id })])?;
    }
}
