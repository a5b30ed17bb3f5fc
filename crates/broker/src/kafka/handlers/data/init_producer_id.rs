//! Handler for InitProducerId (22, KIP-98), which assigns a new producer ID to an idempotent producer, or fences
//! the earlier producers of a transactional ID.

use chronik_metadata::image::Producer;
use chronik_metadata::request::{InitProducer, TransactionOperation};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::Context;
use crate::context::log_limit::log_limited;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::transaction::{submit, wait_for_markers};

/// The value (-1) that an InitProducerId request uses for a missing producer ID or epoch.
const NONE: i64 = -1;
/// The first version with `PRODUCER_FENCED` (KIP-588).
const FIRST_WITH_PRODUCER_FENCED: i16 = 4;

define_api! {
    InitProducerIdRequest => async handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "WRITE on the transactional ID; without a transactional ID, IDEMPOTENT_WRITE on the cluster or WRITE \
        on any topic", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    match producer_id(cx, &request).await {
        Ok((id, epoch)) => InitProducerIdResponse::default().with_producer_id(id).with_producer_epoch(epoch),
        Err(e) => {
            InitProducerIdResponse::default().with_error_code(e.code()).with_producer_id(-1).with_producer_epoch(-1)
        }
    }
}

async fn producer_id(cx: &Context<'_>, request: &InitProducerIdRequest) -> Result<(i64, i16), ErrorCode> {
    // The producer ID and epoch must be both set or both unset (KIP-360).
    if (request.producer_id == NONE) != (i64::from(request.producer_epoch) == NONE) {
        return Err(ErrorCode::InvalidRequest);
    }
    if let Some(transactional_id) = &request.transactional_id {
        return init_transactional(cx, transactional_id, request).await;
    }
    // Without a transactional ID, Kafka ignores the producer's existing ID and epoch and assigns a new ID.
    cx.broker.producer_ids.next().await.map(|id| (id, 0)).map_err(|e| {
        log_limited!(cx.broker.env.log_limiter, warn, (), "failed to allocate a producer ID: {e}");
        // Kafka also returns `COORDINATOR_LOAD_IN_PROGRESS` if it cannot allocate a producer ID, and clients of every
        // version retry on it.
        ErrorCode::CoordinatorLoadInProgress
    })
}

async fn init_transactional(
    cx: &Context<'_>,
    transactional_id: &str,
    request: &InitProducerIdRequest,
) -> Result<(i64, i16), ErrorCode> {
    let expected = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let operation = TransactionOperation::Init(InitProducer {
        transactional_id: transactional_id.to_owned(),
        expected: (expected != Producer::NONE).then_some(expected),
        timeout_ms: request.transaction_timeout_ms,
        max_timeout_ms: cx.broker.settings.config().transaction_max_timeout_ms,
        owner: cx.owner().to_string(),
    });
    let producer = submit(cx, operation, cx.version() >= FIRST_WITH_PRODUCER_FENCED).await?;
    // Applications rely on the earlier transactions being complete when a producer has been initialized.
    match wait_for_markers(&cx.broker.controller, transactional_id, |state| !state.awaits_markers()).await {
        true => Ok((producer.id, producer.epoch)),
        false => Err(ErrorCode::ConcurrentTransactions),
    }
}

fn guard(request: InitProducerIdRequest, access: &Arc<Access>) -> Guarded<InitProducerIdRequest> {
    let error = match &request.transactional_id {
        Some(id) if access.authorize_transactional_id(Operation::Write, id) => None,
        Some(_) => Some(ErrorCode::TransactionalIdAuthorizationFailed),
        // `Write` on any topic is sufficient for idempotent producing (KIP-679).
        None if access.is_allowed_on_any_topic(Operation::Write)
            || access.authorize_cluster(Operation::IdempotentWrite) =>
        {
            None
        }
        None => Some(ErrorCode::ClusterAuthorizationFailed),
    };
    let error_response = |error: ErrorCode| {
        let response = InitProducerIdResponse::default().with_error_code(error.code());
        response.with_producer_id(-1).with_producer_epoch(-1)
    };
    match error {
        None => Ok(Allowed::whole(request)),
        Some(error) => Err(error_response(error)),
    }
}
