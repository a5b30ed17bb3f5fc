//! Handler for AddOffsetsToTxn (25), which adds a group to a transaction in transaction version 1.

use chronik_metadata::image::Producer;
use chronik_metadata::request::TransactionOperation;
use chronik_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{Context, FIRST_WITH_PRODUCER_FENCED, submit};
use crate::kafka::handlers::prelude::*;

define_api! {
    AddOffsetsToTxnRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "WRITE on the transactional ID and READ on the group", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let operation = TransactionOperation::AddGroup {
        transactional_id: request.transactional_id.to_string(),
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        group_id: request.group_id.to_string(),
    };
    let error = submit(cx, operation, cx.version() >= FIRST_WITH_PRODUCER_FENCED).await.err();
    AddOffsetsToTxnResponse::default().with_error_code(error.unwrap_or(ErrorCode::None).code())
}

fn guard(request: AddOffsetsToTxnRequest, access: &Arc<Access>) -> Guarded<AddOffsetsToTxnRequest> {
    if !access.authorize_transactional_id(Operation::Write, &request.transactional_id) {
        return Err(AddOffsetsToTxnResponse::default().with_error_code(TRANSACTIONAL_ID_DENIED));
    }
    if !access.authorize_group(Operation::Read, &request.group_id) {
        return Err(AddOffsetsToTxnResponse::default().with_error_code(GROUP_DENIED));
    }
    Ok(Allowed::whole(request))
}
