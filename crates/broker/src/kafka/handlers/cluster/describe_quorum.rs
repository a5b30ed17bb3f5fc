//! Handler for DescribeQuorum (55), which reports the leader, voters and observers of the metadata log. See KIP-595,
//! KIP-836 and KIP-853.

use chronik_metadata::availability::Redundancy;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::MemberState;
use chronik_protocol::Uuid;
use chronik_protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use chronik_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use chronik_protocol::replica_image::ReplicaImage;
use chronik_protocol::types::{BrokerId, Offset};

use super::Context;
use crate::context::topics::META;
use crate::kafka::handlers::prelude::*;

/// Kafka's topic name for the metadata log, which Kafka's tools use in requests.
const CLUSTER_METADATA: &str = "__cluster_metadata";
/// The first version with replica directory IDs and node endpoints (KIP-853).
const FIRST_WITH_DIRECTORIES: i16 = 2;

define_api! {
    DescribeQuorumRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DESCRIBE on the cluster", guard: cluster_acl!(Describe, with_error_message),
    cost: |request, _| if request.include_redundancy { cost::UNBOUNDED } else { cost::PROPORTIONAL }, audit: None,
}

async fn handle(cx: &Context<'_>, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let members = cx.broker.controller.members().await.ok();
    // The log is described only once, so that a small request cannot produce a huge response.
    let mut log = Some(describe_metadata_log(cx, members.as_deref()));
    let topics = request.topics.into_iter().map(|topic| {
        let is_log = [CLUSTER_METADATA, META].contains(&topic.topic_name.as_str());
        let partitions = topic.partitions.into_iter().filter_map(|partition| match partition.partition_index {
            0 if is_log => log.take(),
            index => Some(
                PartitionData::default()
                    .with_partition_index(index)
                    .with_error_code(ErrorCode::UnknownTopicOrPartition.code())
                    .with_error_message(None)
                    .with_leader_id(BrokerId::NONE)
                    .with_leader_epoch(-1)
                    .with_high_watermark(-1),
            ),
        });
        TopicData::default().with_partitions(partitions.collect()).with_topic_name(topic.topic_name)
    });
    let nodes = if cx.version() >= FIRST_WITH_DIRECTORIES { nodes(cx) } else { Vec::new() };
    let mut response =
        DescribeQuorumResponse::default().with_error_message(None).with_topics(topics.collect()).with_nodes(nodes);
    if request.include_redundancy
        && let Some(members) = &members
    {
        response.redundancy = redundancy(cx, members).to_bytes().into();
    }
    response
}

/// Returns the report for `chronik cluster status`.
fn redundancy(cx: &Context<'_>, members: &[MemberState]) -> Redundancy {
    let image = cx.broker.controller.image();
    Redundancy {
        racks: image.rack_losses(),
        withheld: members.iter().find_map(|member| member.withheld).unwrap_or_default(),
        partitions_awaiting_replicas: image.partitions_awaiting_replicas(),
    }
}

/// Describes the metadata log partition. `members` is the active controller's report, or `None` if none responded.
fn describe_metadata_log(cx: &Context<'_>, members: Option<&[MemberState]>) -> PartitionData {
    let controller = &cx.broker.controller;
    let image = controller.image();
    let leader_id = controller.controller().unwrap_or(BrokerId::NONE);
    let partition = PartitionData::default()
        .with_partition_index(0)
        .with_error_message(None)
        .with_leader_id(leader_id)
        .with_leader_epoch(controller.log().leader().epoch.0);
    let Some(members) = members else {
        return partition.with_error_code(ErrorCode::NotLeaderOrFollower.code()).with_high_watermark(-1);
    };
    // A single-member quorum has no followers, so any follower progress that the leader still reports is stale and is
    // ignored.
    let members = if image.quorum().count() > 1 { members } else { &[] };
    let ends = members.iter().map(|member| member.log_end);
    let log_end = ends.max().unwrap_or(Offset(0)).max(controller.end_offset());
    // All reported timestamps use the leader's clock.
    let now_ms =
        members.iter().map(|member| member.caught_up_ms).max().unwrap_or_else(|| cx.broker.env.clock.wall_ms());
    let replica = |node_id: BrokerId, directory_id: Uuid, progress: Option<&MemberState>| {
        let (end, caught_up_ms) = match progress {
            _ if leader_id == node_id => (log_end, now_ms),
            Some(progress) => (progress.log_end, progress.caught_up_ms),
            None => (Offset::UNKNOWN, -1),
        };
        let silent_ms = progress.and_then(|progress| progress.silent_ms);
        let last_fetch_ms = silent_ms.map_or(caught_up_ms, |silent_ms| now_ms.saturating_sub_unsigned(silent_ms));
        let directory_id = if cx.version() >= FIRST_WITH_DIRECTORIES { directory_id } else { Uuid::nil() };
        let state = ReplicaState::default()
            .with_replica_id(node_id)
            .with_replica_directory_id(directory_id)
            .with_log_end_offset(end.0)
            .with_last_fetch_timestamp(last_fetch_ms)
            .with_last_caught_up_timestamp(caught_up_ms.min(last_fetch_ms));
        match progress.and_then(|progress| Some((progress.applied?, progress.fingerprint))) {
            Some((applied, fingerprint)) => {
                let is_fenced = image.node(node_id).is_none_or(|node| node.fenced);
                ReplicaImage {
                    applied,
                    image: fingerprint.map(|fingerprint| (fingerprint.offset, fingerprint.hash)),
                    is_fenced,
                }
                .attach_to(state)
            }
            None => state,
        }
    };
    let with_role = |role: i32| {
        let of_role = image.quorum().filter(move |member| member.role == role);
        let state = |member: &QuorumMember| {
            let progress = members.iter().find(|candidate| candidate.member_id == member.member_id);
            replica(BrokerId(member.node_id), member.directory_id.uuid(), progress)
        };
        of_role.map(state).collect::<Vec<_>>()
    };
    let mut voters = with_role(QuorumMember::VOTER);
    let observers = with_role(QuorumMember::OBSERVER);
    if voters.is_empty() {
        // A standalone node is its own only voter and is always caught up.
        voters.push(replica(cx.broker.settings.node_id(), cx.broker.identity.directory_id, None));
    }
    partition.with_high_watermark(controller.end_offset().0).with_current_voters(voters).with_observers(observers)
}

fn nodes(cx: &Context<'_>) -> Vec<Node> {
    let image = cx.broker.controller.image();
    let node = |broker: &chronik_metadata::image::Broker| {
        let listener = |endpoint: &chronik_metadata::record::Endpoint| {
            Listener::default()
                .with_name(text(endpoint.listener.clone()))
                .with_host(text(endpoint.host.clone()))
                .with_port(u16::try_from(endpoint.port).unwrap_or(0))
        };
        let listeners = broker.endpoints.iter().map(listener).collect();
        Node::default().with_node_id(broker.id).with_listeners(listeners)
    };
    image.nodes().map(node).collect()
}
