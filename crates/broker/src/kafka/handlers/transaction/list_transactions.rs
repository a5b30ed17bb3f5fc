//! Handler for ListTransactions (66, KIP-664, KIP-994, KIP-1152). Clients ask every broker and combine the results, so
//! a broker lists only the transactional IDs for which FindCoordinator returns it.

use std::collections::BTreeSet;

use chronik_coordinator::{Matcher, Pattern};
use chronik_metadata::Image;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::list_transactions_response::TransactionState;
use chronik_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};

use super::Context;
use crate::kafka::handlers::prelude::*;

/// The transaction state names that Kafka accepts as filters.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

define_api! {
    ListTransactionsRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the transactional ID", guard: guard,
    cost: examined_ids, audit: None,
}

fn handle(cx: &Context<'_>, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let response = ListTransactionsResponse::default();
    let Some(listed) = list(cx, &request) else {
        return response.with_error_code(ErrorCode::InvalidRegularExpression.code());
    };
    let unknown: BTreeSet<_> = request.state_filters.into_iter().filter(|state| !STATES.contains(&&**state)).collect();
    response.with_transaction_states(listed).with_unknown_state_filters(unknown.into_iter().collect())
}

/// Returns the IDs that pass all filters, or `None` if the pattern is malformed or too expensive.
fn list(cx: &Context<'_>, request: &ListTransactionsRequest) -> Option<Vec<TransactionState>> {
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(Pattern::new).transpose().ok()?;
    let mut matcher = pattern.as_ref().map(Matcher::new);
    let states: BTreeSet<&str> = request.state_filters.iter().map(StrBytes::as_str).collect();
    let producer_ids: BTreeSet<i64> = request.producer_id_filters.iter().copied().collect();
    let image = cx.broker.controller.image();
    let now_ms = cx.broker.env.clock.wall_ms();
    let mut listed = Vec::new();
    for state in image.transactional_ids() {
        // As in Kafka, an ID that has had no transaction passes the duration filter.
        let duration_ms = now_ms.saturating_sub(state.started_ms().unwrap_or(-1));
        let is_selected = (states.is_empty() || states.contains(state.state_name()))
            && (producer_ids.is_empty() || producer_ids.contains(&state.producer().id))
            && (request.duration_filter < 0 || duration_ms > request.duration_filter)
            && image.coordinator_of(state.id()) == Some(cx.broker.settings.node_id());
        if is_selected && matcher.as_mut().map_or(Some(true), |matcher| matcher.matches(&to_ascii(state.id())))? {
            listed.push(
                TransactionState::default()
                    .with_transactional_id(text(state.id()).into())
                    .with_producer_id(state.producer().id)
                    .with_transaction_state(text(state.state_name())),
            );
        }
    }
    Some(listed)
}

/// Replaces the characters that the matcher does not support with DEL, which wildcards and negated classes match.
fn to_ascii(id: &str) -> String {
    id.replace(|c: char| !c.is_ascii(), "\x7f")
}

fn examined_ids(request: &ListTransactionsRequest, image: &Image) -> usize {
    if request.transactional_id_pattern.is_some() { cost::UNBOUNDED } else { image.transactional_id_count() as usize }
}

fn guard(request: ListTransactionsRequest, access: &Arc<Access>) -> Guarded<ListTransactionsRequest> {
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        response.transaction_states.retain(|state| {
            access.is_allowed(Operation::Describe, ResourceType::TransactionalId, &state.transactional_id)
        });
    }))
}
