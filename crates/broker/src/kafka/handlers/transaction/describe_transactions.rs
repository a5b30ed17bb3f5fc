//! Handler for DescribeTransactions (65, KIP-664). Any broker describes any transactional ID from its metadata image.

use std::collections::HashSet;

use chronik_metadata::Image;
use chronik_metadata::image::{PartitionSet, TransactionalId};
use chronik_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use chronik_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};

use super::Context;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::wire_name;

define_api! {
    DescribeTransactionsRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the transactional ID and the topic", guard: guard,
    cost: described_partitions, audit: None,
}

fn handle(cx: &Context<'_>, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse {
    let image = cx.broker.controller.image();
    let mut seen = HashSet::new();
    // Duplicate IDs are described only once, so that a small request cannot produce a huge response.
    let states = request.transactional_ids.into_iter().filter(|id| seen.insert(id.clone())).map(|id| {
        let described = match image.transactional_id(&id) {
            Some(state) => describe(&image, state),
            None if id.is_empty() => TransactionState::default().with_error_code(ErrorCode::InvalidRequest.code()),
            None => TransactionState::default().with_error_code(ErrorCode::TransactionalIdNotFound.code()),
        };
        described.with_transactional_id(id)
    });
    DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

fn describe(image: &Image, state: &TransactionalId) -> TransactionState {
    let topics = state.latest_partitions().into_iter().flat_map(PartitionSet::by_topic).filter_map(|topic| {
        let name = wire_name(image.topic_by_id(topic.topic_id.uuid())?.name());
        Some(TopicData::default().with_topic(name).with_partitions(topic.partitions))
    });
    TransactionState::default()
        .with_transaction_state(text(state.state_name()))
        .with_transaction_timeout_ms(state.timeout_ms())
        .with_transaction_start_time_ms(state.started_ms().unwrap_or(-1))
        .with_producer_id(state.producer().id)
        .with_producer_epoch(state.producer().epoch)
        .with_topics(topics.collect())
}

fn described_partitions(request: &DescribeTransactionsRequest, image: &Image) -> usize {
    let states = request.transactional_ids.iter().filter_map(|id| image.transactional_id(id));
    states.filter_map(TransactionalId::latest_partitions).map(PartitionSet::len).sum()
}

/// Requires `Describe` on each transactional ID, and omits the topics that the principal may not describe.
fn guard(mut request: DescribeTransactionsRequest, access: &Arc<Access>) -> Guarded<DescribeTransactionsRequest> {
    let denied =
        take_denied(&mut request.transactional_ids, |id| access.authorize_transactional_id(Operation::Describe, id));
    let access = access.clone();
    Ok(Allowed::with(request, move |response| {
        for state in &mut response.transaction_states {
            state.topics.retain(|topic| access.can_describe_topic(&topic.topic));
        }
        let error = TransactionState::default().with_error_code(TRANSACTIONAL_ID_DENIED);
        response.transaction_states.extend(denied.into_iter().map(|id| error.clone().with_transactional_id(id)));
    }))
}
