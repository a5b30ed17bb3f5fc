//! Handler for LeaveGroup (13), which removes one member or, from v3, several members.

use chronik_coordinator::LeavingMember;
use chronik_protocol::messages::leave_group_response::MemberResponse;
use chronik_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use super::{Context, code, owned};
use crate::kafka::handlers::prelude::*;

/// The first version that lists multiple members (KIP-345).
const FIRST_BATCHED: i16 = 3;

define_api! {
    LeaveGroupRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "READ on the group", guard: group_acl!(Read),
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: LeaveGroupRequest) -> LeaveGroupResponse {
    if request.group_id.is_empty() {
        return LeaveGroupResponse::default().with_error_code(ErrorCode::InvalidGroupId.code());
    }
    if cx.version() < FIRST_BATCHED {
        let member = LeavingMember { member_id: request.member_id.to_string(), ..LeavingMember::default() };
        let mut results = cx.broker.groups.leave(&request.group_id, cx.origin.arrival.offset, &[member]).await;
        return LeaveGroupResponse::default().with_error_code(results.pop().map_or(0, code));
    }
    let leaving: Vec<LeavingMember> = request
        .members
        .into_iter()
        .map(|member| LeavingMember {
            member_id: member.member_id.to_string(),
            instance_id: owned(member.group_instance_id),
            reason: owned(member.reason).unwrap_or_default(),
        })
        .collect();
    let results = cx.broker.groups.leave(&request.group_id, cx.origin.arrival.offset, &leaving).await;
    let members = leaving.into_iter().zip(results).map(|(member, result)| {
        MemberResponse::default()
            .with_member_id(text(member.member_id))
            .with_group_instance_id(member.instance_id.map(text))
            .with_error_code(code(result))
    });
    LeaveGroupResponse::default().with_members(members.collect())
}
