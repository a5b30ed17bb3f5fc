//! Handler for ListTransactions (66, KIP-664). Chronik does not support transactions, so the list is always empty.
//! Invalid filters are reported as in Kafka.

use std::collections::BTreeSet;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use regex_syntax::ast::parse::Parser;

use super::Context;
use crate::handlers::prelude::*;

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
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    // Chronik has no transactions to list.
    permission: "DESCRIBE on the transactional ID", guard: allow_all,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handle(_: &Context<'_>, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let response = ListTransactionsResponse::default();
    // The pattern is only parsed, because compiling a short pattern can take minutes.
    if request.transactional_id_pattern.is_some_and(|pattern| Parser::new().parse(&pattern).is_err()) {
        return response.with_error_code(ErrorCode::InvalidRegularExpression.code());
    }
    let unknown: BTreeSet<_> = request.state_filters.into_iter().filter(|state| !STATES.contains(&&**state)).collect();
    response.with_unknown_state_filters(unknown.into_iter().collect())
}
