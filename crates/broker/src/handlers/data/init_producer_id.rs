//! Handler for InitProducerId (22, KIP-98), which assigns a new producer ID to an idempotent producer.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::Context;
use crate::handlers::prelude::*;
use crate::log_limit::log_limited;

/// The value (-1) that an InitProducerId request uses for a missing producer ID or epoch.
const NONE: i64 = -1;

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
    if let Some(transactional_id) = &request.transactional_id {
        log_limited!(cx.broker.env.log_limiter, warn, cx.origin.peer.ip(),
            peer = %cx.origin.peer, transactional_id = %transactional_id.0,
            "rejected InitProducerId request with a transactional ID: Chronik does not support transactions");
        return Err(ErrorCode::InvalidRequest);
    }
    // The producer ID and epoch must be both set or both unset (KIP-360).
    if (request.producer_id == NONE) != (i64::from(request.producer_epoch) == NONE) {
        return Err(ErrorCode::InvalidRequest);
    }
    // Without a transactional ID, Kafka ignores the producer's existing ID and epoch and assigns a new ID.
    cx.broker.producer_ids.next().await.map(|id| (id, 0)).map_err(|e| {
        log_limited!(cx.broker.env.log_limiter, warn, (), "failed to allocate a producer ID: {e}");
        // Kafka also returns `COORDINATOR_LOAD_IN_PROGRESS` if it cannot allocate a producer ID, and clients of every
        // version retry on it.
        ErrorCode::CoordinatorLoadInProgress
    })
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
