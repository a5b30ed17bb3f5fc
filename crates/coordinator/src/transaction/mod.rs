//! The rules of the transaction coordinator (KIP-98, KIP-360, KIP-890, `docs/decisions/transactions.md`).
//!
//! The state is in the metadata image, and this module keeps none. The active controller calls [`handle`] and
//! [`Timers::tick`], which read its pending image and add records to one [`Entry`]. Partition leaders call [`verify`],
//! [`due_markers`] and [`resolve_unexplained`] with their local image. All times are milliseconds since the Unix epoch.

mod end;
mod extend;
mod init;
mod markers;
mod timers;

use chronik_metadata::controller::Entry;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::{Producer, TransactionalId};
use chronik_metadata::request::{Receipt, TransactionOperation, TransactionResult, Transactions};
use chronik_metadata::{Controller, Decision, Image, Record, Response};
use chronik_protocol::fault_injection::{Fault, is_injected};

pub use self::extend::can_extend;
pub use self::markers::{Marker, Resolution, due_markers, is_after, resolve_unexplained, verify};
pub use self::timers::{Now, Timers};

/// The limits and timeouts of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionSettings {
    /// `transactional.id.expiration.ms`: the time after which an ID without unfinished transactions is removed.
    pub id_expiration_ms: i64,
    /// The maximum number of transactional IDs in the cluster.
    pub max_ids: u64,
    /// The maximum number of transactional IDs that one principal or IP address has created.
    pub max_ids_per_owner: u64,
    /// The maximum size in bytes of one transaction's partitions and pending offsets. At most half of an entry's size
    /// limit is used, so that every transaction can commit.
    pub max_transaction_bytes: u64,
    /// The budget in bytes for the open and ended transactions of one owner's IDs.
    pub max_bytes_per_owner: u64,
}

impl Default for TransactionSettings {
    fn default() -> Self {
        TransactionSettings {
            id_expiration_ms: 7 * 24 * 60 * 60 * 1000,
            max_ids: 500_000,
            max_ids_per_owner: 100_000,
            max_transaction_bytes: 1 << 20,
            max_bytes_per_owner: 128 << 20,
        }
    }
}

/// Runs a batch of operations on the controller's pending image, and returns their entry and results.
pub fn handle(
    controller: &mut Controller,
    settings: &TransactionSettings,
    now_ms: i64,
    batch: &Transactions,
) -> Decision {
    let mut results = Vec::new();
    let records = controller.build_entry(now_ms, &mut |entry| {
        results.extend(batch.operations.iter().map(|(operation, receipt)| run(entry, settings, operation, *receipt)));
    });
    Decision { records, response: Response::Transactions(results) }
}

fn run(
    entry: &mut Entry<'_>,
    settings: &TransactionSettings,
    operation: &TransactionOperation,
    receipt: Option<Receipt>,
) -> TransactionResult {
    if let Some(receipt) = receipt.filter(|_| !is_injected(Fault::StaleCoordinatorAccepted)) {
        check_receipt(entry.image(), operation, receipt)?;
    }
    match operation {
        TransactionOperation::Init(request) => init::init(entry, settings, request),
        TransactionOperation::AddPartitions { transactional_id, producer, partitions } => {
            extend::add_partitions(entry, settings, transactional_id, *producer, partitions)
        }
        TransactionOperation::AddGroup { transactional_id, producer, group_id } => {
            extend::add_group(entry, settings, transactional_id, *producer, group_id)
        }
        TransactionOperation::StageOffsets(request) => extend::stage_offsets(entry, settings, request),
        TransactionOperation::End { transactional_id, producer, commit, version } => {
            end::end(entry, transactional_id, *producer, *commit, *version)
        }
        TransactionOperation::Abort { transactional_id, producer } => end::abort(entry, transactional_id, *producer),
        TransactionOperation::ReportMarkers(markers) => markers::report(entry, markers),
    }
}

/// Rejects a request that its client may have abandoned and repeated since (`docs/decisions/failover.md`).
fn check_receipt(image: &Image, operation: &TransactionOperation, receipt: Receipt) -> Result<(), TransactionError> {
    let id = operation.transactional_id().filter(|id| !id.is_empty()).ok_or(TransactionError::EmptyId)?;
    if !receipt.arrival.still_coordinates(image, id) {
        return Err(TransactionError::NotCoordinator);
    }
    // In version 1, consecutive transactions have the same epoch, so only its age ties an EndTxn to one of them.
    if let TransactionOperation::End { producer, .. } = operation
        && let Ok(state) = find_owned(image, id, *producer)
        && let Some(last) = state.last().filter(|last| last.producer == (*producer).into())
        && state.open().is_some()
        && last.ended_offset > receipt.sent_after.0
    {
        return Err(TransactionError::Delayed);
    }
    Ok(())
}

fn add(entry: &mut Entry<'_>, records: Vec<Record>) -> Result<(), TransactionError> {
    entry.add(records).map_err(|_| TransactionError::EntryFull)
}

fn find<'a>(image: &'a Image, transactional_id: &str) -> Result<&'a TransactionalId, TransactionError> {
    if transactional_id.is_empty() {
        return Err(TransactionError::EmptyId);
    }
    image.transactional_id(transactional_id).ok_or(TransactionError::UnknownProducer)
}

/// Returns the state of an ID if `producer` is its current producer.
fn find_owned<'a>(
    image: &'a Image,
    transactional_id: &str,
    producer: Producer,
) -> Result<&'a TransactionalId, TransactionError> {
    match find(image, transactional_id)? {
        state if state.producer() == producer => Ok(state),
        // A producer whose epoch was exhausted is fenced like any other.
        state if state.producer().id == producer.id || state.previous_producer() == Some(producer) => {
            Err(TransactionError::Fenced)
        }
        _ => Err(TransactionError::UnknownProducer),
    }
}
