//! Handler for Heartbeat (12), which keeps the session of a classic protocol member alive.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::Context;
use super::code;

pub(crate) async fn handle(cx: &Context<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let result = if request.group_id.is_empty() {
        Err(ErrorCode::InvalidGroupId)
    } else {
        let instance_id = request.group_instance_id.as_deref();
        cx.broker.groups.heartbeat(&request.group_id, &request.member_id, instance_id, request.generation_id).await
    };
    HeartbeatResponse::default().with_error_code(code(result))
}
