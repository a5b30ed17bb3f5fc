//! Handler for EndTxn (26). It responds when the outcome is committed in the metadata log. As in Kafka, the markers are
//! written afterward.

use chronik_metadata::image::Producer;
use chronik_metadata::request::{TransactionOperation, TransactionVersion};
use chronik_protocol::messages::{EndTxnRequest, EndTxnResponse};

use super::{Context, FIRST_WITH_PRODUCER_FENCED, submit};
use crate::kafka::handlers::prelude::*;

/// The first version that raises the producer epoch and returns it (KIP-890).
const FIRST_WITH_EPOCH_BUMP: i16 = 5;

define_api! {
    EndTxnRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "WRITE on the transactional ID", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: EndTxnRequest) -> EndTxnResponse {
    let operation = TransactionOperation::End {
        transactional_id: request.transactional_id.to_string(),
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        commit: request.committed,
        version: if cx.version() >= FIRST_WITH_EPOCH_BUMP { TransactionVersion::V2 } else { TransactionVersion::V1 },
    };
    match submit(cx, operation, cx.version() >= FIRST_WITH_PRODUCER_FENCED).await {
        Ok(producer) => EndTxnResponse::default().with_producer_id(producer.id).with_producer_epoch(producer.epoch),
        Err(error) => EndTxnResponse::default().with_error_code(error.code()),
    }
}

fn guard(request: EndTxnRequest, access: &Arc<Access>) -> Guarded<EndTxnRequest> {
    match access.authorize_transactional_id(Operation::Write, &request.transactional_id) {
        true => Ok(Allowed::whole(request)),
        false => Err(EndTxnResponse::default().with_error_code(TRANSACTIONAL_ID_DENIED)),
    }
}
