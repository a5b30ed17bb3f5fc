//! Handler for ConsumerGroupHeartbeat (68, KIP-848), which members use to join a consumer group, keep their session
//! alive, receive assignments and leave.

use chronik_coordinator::{Assignment, Heartbeat};
use chronik_protocol::messages::consumer_group_heartbeat_response::{Assignment as WireAssignment, TopicPartitions};
use chronik_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use chronik_protocol::types::PartitionId;

use super::{Context, has_consumer_protocol, owned};
use crate::kafka::handlers::prelude::*;

/// The first version in which the client generates its member ID (KIP-1082).
const FIRST_WITH_MEMBER_ID: i16 = 1;
/// The `rebalance_timeout_ms` value that means unchanged since the last heartbeat.
const UNCHANGED: i32 = -1;

define_api! {
    ConsumerGroupHeartbeatRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "READ on the group and DESCRIBE on the topics", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

async fn handle(cx: &Context<'_>, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    if !has_consumer_protocol(cx) {
        return ConsumerGroupHeartbeatResponse::default().with_error_code(ErrorCode::UnsupportedVersion.code());
    }
    let owned_partitions = request.topic_partitions.map(|topics| {
        let mut owned = Assignment::new();
        for topic in topics {
            owned.entry(topic.topic_id).or_default().extend(topic.partitions.into_iter().map(PartitionId));
        }
        owned
    });
    let heartbeat = Heartbeat {
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        instance_id: owned(request.instance_id),
        rack_id: owned(request.rack_id),
        client_id: cx.header.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: cx.client_host(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED),
        subscribed_names: request
            .subscribed_topic_names
            .map(|names| names.into_iter().map(|name| name.to_string()).collect()),
        subscribed_regex: owned(request.subscribed_topic_regex),
        server_assignor: owned(request.server_assignor),
        owned: owned_partitions,
    };
    let needs_member_id = cx.version() >= FIRST_WITH_MEMBER_ID;
    let access = cx.access.cloned();
    let may_describe = Box::new(move |name: &str| access.as_ref().is_none_or(|access| access.can_describe_topic(name)));
    let groups = &cx.broker.groups;
    let owner = cx.owner();
    let since = cx.origin.arrival.offset;
    match groups.consumer_heartbeat(&request.group_id, since, &owner, heartbeat, needs_member_id, may_describe).await {
        Err(rejection) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(rejection.error.code())
            .with_error_message(Some(text(rejection.message))),
        Ok(response) => ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(text(response.member_id)))
            .with_member_epoch(response.member_epoch)
            .with_heartbeat_interval_ms(response.heartbeat_interval_ms)
            .with_assignment(response.assignment.map(assignment)),
    }
}

fn assignment(assignment: Assignment) -> WireAssignment {
    let topics = assignment.into_iter().map(|(topic_id, partitions)| {
        TopicPartitions::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions.into_iter().map(i32::from).collect())
    });
    WireAssignment::default().with_topic_partitions(topics.collect())
}

fn guard(request: ConsumerGroupHeartbeatRequest, access: &Arc<Access>) -> Guarded<ConsumerGroupHeartbeatRequest> {
    let response = ConsumerGroupHeartbeatResponse::default().with_error_message(None);
    if !access.authorize_group(Operation::Read, &request.group_id) {
        return Err(response.with_error_code(GROUP_DENIED));
    }
    // Only topics subscribed by name are checked here. A regex subscription matches only topics that the member may
    // describe.
    let mut names = request.subscribed_topic_names.iter().flatten();
    match names.all(|name| access.authorize_topic(Operation::Describe, name)) {
        true => Ok(Allowed::whole(request)),
        false => Err(response.with_error_code(TOPIC_DENIED)),
    }
}
