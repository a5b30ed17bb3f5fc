//! Handlers for the APIs of the transaction coordinator (KIP-98, KIP-664, KIP-890, `docs/decisions/transactions.md`).
//!
//! The rules run on the active controller, which accepts a request only from the broker that has coordinated its
//! transactional ID ever since it arrived (`docs/decisions/failover.md`). A broker responds only after its own metadata
//! image has the change. These handlers share the services of the data path.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod describe_transactions;
mod end_txn;
mod list_transactions;
mod write_txn_markers;

use std::time::Duration;

use chronik_metadata::image::{Producer, TransactionalId};
use chronik_metadata::request::{Receipt, TransactionOperation};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::error::ErrorCode;

use super::data::{Context, Services};
use crate::context::log_limit::log_limited;

/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn with `PRODUCER_FENCED` (KIP-588).
const FIRST_WITH_PRODUCER_FENCED: i16 = 2;
/// The maximum time that a request waits for the markers of earlier transactions. The client then retries.
const MARKER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs an operation on the active controller. `has_producer_fenced` is whether the request's version has that error.
///
/// # Errors
///
/// Returns the coordinator's error. If the controller is unavailable, returns `COORDINATOR_NOT_AVAILABLE` or
/// `COORDINATOR_LOAD_IN_PROGRESS`, which clients retry for every transaction API.
pub(super) async fn submit(
    cx: &Context<'_>,
    operation: TransactionOperation,
    has_producer_fenced: bool,
) -> Result<Producer, ErrorCode> {
    // An administrator sends an abort to a partition's leader, not to the coordinator.
    let is_for_coordinator = !matches!(operation, TransactionOperation::Abort { .. });
    let receipt =
        is_for_coordinator.then_some(Receipt { arrival: cx.origin.arrival, sent_after: *cx.origin.sent_after.lock() });
    let epoch = cx.broker.controller.epoch();
    let result = cx.broker.partitions.transactions.submit(operation, receipt).await.map_err(|error| {
        match cx.broker.controller.is_transient(&error, epoch) {
            true => ErrorCode::CoordinatorLoadInProgress,
            false => ErrorCode::CoordinatorNotAvailable,
        }
    })?;
    *cx.origin.sent_after.lock() = cx.broker.controller.image().offset();
    result.map_err(|error| {
        let code = error.code_for(has_producer_fenced, false);
        // The responses have no error message, so only the log can name the limit that an operator may have to raise.
        if matches!(code, ErrorCode::PolicyViolation | ErrorCode::InvalidTransactionTimeout) {
            log_limited!(cx.broker.env.log_limiter, warn, cx.origin.peer.ip(),
                peer = %cx.origin.peer, client_id = cx.client_id(), "rejected a transaction request: {error}");
        }
        code
    })
}

/// Waits until enough markers of a transactional ID are replicated for `is_ready` to hold, or until the ID is removed.
/// Returns `false` after [`MARKER_WAIT_TIMEOUT`].
pub(super) async fn wait_for_markers(
    controller: &ControllerHandle,
    transactional_id: &str,
    is_ready: fn(&TransactionalId) -> bool,
) -> bool {
    let mut images = controller.subscribe();
    let ready = images.wait_for(|image| image.transactional_id(transactional_id).is_none_or(is_ready));
    tokio::time::timeout(MARKER_WAIT_TIMEOUT, ready).await.is_ok_and(|image| image.is_ok())
}
