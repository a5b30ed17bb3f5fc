//! Transactional IDs and their transactions.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use chronik_metadata::image::TransactionalId;
use chronik_security::acl::{Operation, ResourceType};
use serde::Serialize;
use utoipa::ToSchema;

use crate::context::{Context, View};
use crate::error::Result;
use crate::json::{Int64, Order, Page, list_params};

/// A transactional ID and its latest transaction.
#[derive(Serialize, ToSchema)]
pub(crate) struct Transaction {
    transactional_id: String,
    /// Kafka's name for the state, such as `Ongoing` or `CompleteCommit`.
    state: &'static str,
    producer_id: Int64,
    producer_epoch: i16,
    timeout_ms: i32,
    /// When the open transaction started, in milliseconds since the Unix epoch, or null if none is open.
    open_since_ms: Option<i64>,
    /// When the state last changed.
    updated_ms: i64,
    /// The partitions of the open transaction, by topic.
    partitions: BTreeMap<String, Vec<i32>>,
    /// Whether the caller may abort the transaction.
    can_abort: bool,
}

list_params! {
    struct TransactionParams {
        /// Keeps the IDs with an open transaction.
        open: Option<bool>,
    }
}

/// List transactional IDs
#[utoipa::path(get, path = "/transactions", tag = "transactions", params(TransactionParams),
    responses((status = OK, description = "The open transactions, oldest first, and then the other IDs.", body = Page<Transaction>)))]
pub(crate) async fn list_transactions(
    context: Context,
    Query(params): Query<TransactionParams>,
) -> Result<Json<Page<Transaction>>> {
    let view = context.view("GET /api/v1/transactions");
    let paging = params.paging()?;
    let is_selected = |state: &&TransactionalId| {
        (params.open != Some(true) || state.open().is_some())
            && paging.matches(state.id())
            && view.can_describe(ResourceType::TransactionalId, state.id())
    };
    let compare = |a: &&TransactionalId, b: &&TransactionalId| {
        Order::Asc.compare(open_since_ms(a), open_since_ms(b)).then_with(|| a.id().cmp(b.id()))
    };
    let rows = view.image.transactional_ids().filter(is_selected).collect();
    Ok(Json(paging.sorted_page(rows, compare, |state| describe(&view, state))))
}

/// Abort a transaction
///
/// Fences the producer, which aborts its open transaction. The producer fails with `PRODUCER_FENCED`.
#[utoipa::path(post, path = "/transactions/{transactional_id}/abort", tag = "transactions",
    responses((status = NO_CONTENT, description = "The producer was fenced.")))]
pub(crate) async fn abort_transaction(context: Context, Path(transactional_id): Path<String>) -> Result<StatusCode> {
    context.client().await.fence_producer(&transactional_id).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn open_since_ms(state: &TransactionalId) -> Option<i64> {
    state.open().map(|open| open.started_ms)
}

fn describe(view: &View, state: &TransactionalId) -> Transaction {
    let mut partitions = BTreeMap::<String, Vec<i32>>::new();
    for key in state.open().into_iter().flat_map(|open| open.partitions.iter()) {
        let name = view.image.topic_by_id(key.topic_id).map(|topic| topic.name());
        if let Some(name) = name.filter(|name| view.can_describe(ResourceType::Topic, name)) {
            partitions.entry(name.to_owned()).or_default().push(key.index.0);
        }
    }
    Transaction {
        transactional_id: state.id().to_owned(),
        state: state.state_name(),
        producer_id: Int64(state.producer().id),
        producer_epoch: state.producer().epoch,
        timeout_ms: state.timeout_ms(),
        open_since_ms: open_since_ms(state),
        updated_ms: state.updated_ms(),
        partitions,
        can_abort: view.allows(Operation::Write, ResourceType::TransactionalId, state.id()),
    }
}
