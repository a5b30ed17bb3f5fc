//! Handler for JoinGroup (11), the first phase of a classic rebalance.

use bytes::Bytes;
use chronik_coordinator::{JoinRequest, JoinResponse, Protocol};
use chronik_metadata::record::GroupMember;
use chronik_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use chronik_protocol::messages::join_group_response::JoinGroupResponseMember;
use chronik_protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use super::{Context, owned};
use crate::kafka::handlers::prelude::*;

/// The first version with a rebalance timeout. Earlier versions use the session timeout instead.
const FIRST_WITH_REBALANCE_TIMEOUT: i16 = 1;
/// The first version in which a new member must obtain a member ID before it can join (KIP-394).
const FIRST_WITH_MEMBER_ID: i16 = 4;
/// The first version whose response may have a null protocol name.
const FIRST_WITHOUT_PROTOCOL: i16 = 7;
/// The first version whose response can instruct the leader to skip the assignment (KIP-814).
const FIRST_WITH_SKIP_ASSIGNMENT: i16 = 9;

define_api! {
    JoinGroupRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: LongPoll, reads: Local, throttling: Always,
    permission: "READ on the group", guard: group_acl!(Read),
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: JoinGroupRequest) -> JoinGroupResponse {
    let version = cx.version();
    if request.group_id.is_empty() {
        return to_response(JoinResponse::rejected(request.member_id.to_string(), ErrorCode::InvalidGroupId), version);
    }
    let group_id = request.group_id.to_string();
    let join = to_join(cx, request);
    to_response(cx.broker.groups.join(&group_id, cx.origin.arrival.offset, &cx.owner(), join).await, version)
}

/// Converts the request for the coordinator. Consumes it so that a waiting member does not keep the request buffer
/// alive.
fn to_join(cx: &Context<'_>, request: JoinGroupRequest) -> JoinRequest {
    let version = cx.version();
    let rebalance_timeout_ms =
        if version < FIRST_WITH_REBALANCE_TIMEOUT { request.session_timeout_ms } else { request.rebalance_timeout_ms };
    JoinRequest {
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id),
        client_id: cx.header.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: cx.client_host(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: rebalance_timeout_ms.max(0),
        protocol_type: request.protocol_type.to_string(),
        protocols: copy_protocols(request.protocols),
        requires_member_id: version >= FIRST_WITH_MEMBER_ID,
        can_skip_assignment: version >= FIRST_WITH_SKIP_ASSIGNMENT,
        reason: owned(request.reason).unwrap_or_default(),
    }
}

/// Copies the protocol metadata so that the group does not keep the request buffer alive.
fn copy_protocols(protocols: Vec<JoinGroupRequestProtocol>) -> Vec<Protocol> {
    let copy = |protocol: JoinGroupRequestProtocol| Protocol {
        name: protocol.name.to_string(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    };
    protocols.into_iter().map(copy).collect()
}

fn to_response(joined: JoinResponse, version: i16) -> JoinGroupResponse {
    let member = |member: GroupMember| {
        JoinGroupResponseMember::default()
            .with_member_id(text(member.member_id))
            .with_group_instance_id(member.instance_id.map(text))
            .with_metadata(member.metadata)
    };
    let protocol = if version < FIRST_WITHOUT_PROTOCOL {
        joined.protocol.or_else(|| Some(String::new()))
    } else {
        joined.protocol
    };
    JoinGroupResponse::default()
        .with_error_code(joined.error.code())
        .with_generation_id(joined.generation)
        .with_protocol_type(joined.protocol_type.map(text))
        .with_protocol_name(protocol.map(text))
        .with_leader(text(joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(text(joined.member_id))
        .with_members(joined.members.into_iter().map(member).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_metadata_does_not_retain_request_buffer() {
        let request = Bytes::from(b"a request with metadata".to_vec());
        let protocols = copy_protocols(vec![JoinGroupRequestProtocol::default().with_metadata(request.slice(15..))]);
        assert_eq!(&protocols[0].metadata[..], b"metadata");
        assert!(request.is_unique());
    }
}
