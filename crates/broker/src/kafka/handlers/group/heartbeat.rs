//! Handler for Heartbeat (12), which keeps the session of a classic protocol member alive.

use chronik_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::{Context, code};
use crate::kafka::handlers::prelude::*;

define_api! {
    HeartbeatRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "READ on the group", guard: group_acl!(Read),
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let result = if request.group_id.is_empty() {
        Err(ErrorCode::InvalidGroupId)
    } else {
        let instance_id = request.group_instance_id.as_deref();
        cx.broker.groups.heartbeat(&request.group_id, &request.member_id, instance_id, request.generation_id).await
    };
    HeartbeatResponse::default().with_error_code(code(result))
}
