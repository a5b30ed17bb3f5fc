//! Handler for OffsetFetch (9), which returns the committed offsets of one group or, from v8, several groups. A
//! partition without a committed offset is reported as -1. If the request requires stable offsets, a partition with
//! an offset in an open transaction gets `UNSTABLE_OFFSET_COMMIT` (KIP-447).
//!
//! The response includes every offset that any coordinator stored before the request arrived
//! (`docs/decisions/replication.md`).

use std::collections::{HashMap, HashSet};

use chronik_metadata::Image;
use chronik_metadata::image::CommittedOffset;
use chronik_protocol::StrBytes;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use chronik_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use chronik_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use chronik_protocol::types::{PartitionId, PartitionKey, TopicId};

use super::Context;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::wire_name;

/// The first version with a top-level error code.
const FIRST_WITH_ERROR: i16 = 2;
/// The first version that fetches offsets for multiple groups in one request (KIP-709).
const FIRST_BATCHED: i16 = 8;
/// The first version that identifies topics by ID.
const FIRST_WITH_TOPIC_IDS: i16 = 10;

/// A topic as the request identifies it. The ID is nil if the topic is identified by name.
type RequestedTopic = (TopicName, TopicId);

/// A partition index, its committed offset, if any, and its error code.
type FetchedOffset<'a> = (PartitionId, Option<&'a CommittedOffset>, ErrorCode);

define_api! {
    OffsetFetchRequest => async handle;
    handled_by: Coordinator, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the group and the topic", guard: guard,
    cost: fetched_offsets, audit: None,
}

async fn handle(cx: &Context<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let confirmed = confirm_image(cx).await;
    let image = cx.broker.controller.image();
    let require_stable = request.require_stable;
    if cx.version() >= FIRST_BATCHED {
        let mut seen = HashSet::new();
        // Duplicate groups and partitions are reported only once, so that a small request cannot produce a huge
        // response.
        let distinct_groups = request.groups.into_iter().filter(|requested| seen.insert(requested.group_id.clone()));
        let groups = distinct_groups.map(|requested| fetch_group(cx, confirmed, &image, requested, require_stable));
        return OffsetFetchResponse::default().with_groups(groups.collect());
    }
    if let Err(error) = confirmed.and_then(|()| cx.broker.groups.check_fetch(&request.group_id, None, -1)) {
        return error_response(request, cx.version(), error);
    }
    let to_requested = |topic: OffsetFetchRequestTopic| ((topic.name, TopicId::nil()), topic.partition_indexes);
    let requested = request.topics.map(|topics| topics.into_iter().map(to_requested));
    let topics = find(&image, &request.group_id, requested, require_stable).into_iter().map(|((name, _), offsets)| {
        let partitions = offsets.into_iter().map(|(index, committed, error)| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(index.0)
                .with_committed_offset(committed.map_or(-1, |committed| committed.offset.0))
                .with_committed_leader_epoch(committed.map_or(-1, |committed| committed.leader_epoch.0))
                .with_metadata(Some(offset_metadata(committed)))
                .with_error_code(error.code())
        });
        OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default().with_topics(topics.collect())
}

/// Waits until the local metadata image has all committed offsets. Otherwise this broker may have been replaced as the
/// coordinator, so the error makes the client look for the coordinator again.
async fn confirm_image(cx: &Context<'_>) -> Result<(), ErrorCode> {
    let is_standalone = cx.broker.controller.image().quorum().next().is_none();
    if is_standalone || is_injected(Fault::CommittedOffsetUnconfirmed) {
        return Ok(());
    }
    cx.broker.controller.catch_up_to(cx.origin.received).await.map_err(|_| ErrorCode::NotCoordinator)
}

/// Returns the response for a failed request. Versions without a top-level error code report the error on each
/// partition.
fn error_response(request: OffsetFetchRequest, version: i16, error: ErrorCode) -> OffsetFetchResponse {
    if version >= FIRST_WITH_ERROR {
        return OffsetFetchResponse::default().with_error_code(error.code());
    }
    OffsetFetchResponse::default().with_topics(error_topics(request.topics.unwrap_or_default(), error))
}

fn error_topics(topics: Vec<OffsetFetchRequestTopic>, error: ErrorCode) -> Vec<OffsetFetchResponseTopic> {
    let partition = |index| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_committed_offset(-1)
            .with_error_code(error.code())
    };
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().map(partition).collect();
        OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    });
    topics.collect()
}

fn fetch_group(
    cx: &Context<'_>,
    confirmed: Result<(), ErrorCode>,
    image: &Image,
    requested: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let member_id = requested.member_id.as_deref();
    let check = |()| cx.broker.groups.check_fetch(&requested.group_id, member_id, requested.member_epoch);
    if let Err(error) = confirmed.and_then(check) {
        return OffsetFetchResponseGroup::default().with_group_id(requested.group_id).with_error_code(error.code());
    }
    let to_requested = |topic: OffsetFetchRequestTopics| ((topic.name, topic.topic_id), topic.partition_indexes);
    let topics = requested.topics.map(|topics| topics.into_iter().map(to_requested));
    let topics =
        find(image, &requested.group_id, topics, require_stable).into_iter().map(|((name, topic_id), offsets)| {
            let is_unknown = cx.version() >= FIRST_WITH_TOPIC_IDS && image.consumable_by_id(topic_id).is_none();
            let partitions = offsets.into_iter().map(|(index, committed, error)| {
                let error = if is_unknown { ErrorCode::UnknownTopicId } else { error };
                OffsetFetchResponsePartitions::default()
                    .with_partition_index(index.0)
                    .with_committed_offset(committed.map_or(-1, |committed| committed.offset.0))
                    .with_committed_leader_epoch(committed.map_or(-1, |committed| committed.leader_epoch.0))
                    .with_metadata(Some(offset_metadata(committed)))
                    .with_error_code(error.code())
            });
            OffsetFetchResponseTopics::default()
                .with_name(name)
                .with_topic_id(topic_id)
                .with_partitions(partitions.collect())
        });
    OffsetFetchResponseGroup::default().with_topics(topics.collect()).with_group_id(requested.group_id)
}

/// Returns the committed offsets of the requested partitions, or all of the group's offsets if `requested` is `None`.
fn find<'a>(
    image: &'a Image,
    group_id: &str,
    requested: Option<impl Iterator<Item = (RequestedTopic, Vec<i32>)>>,
    require_stable: bool,
) -> Vec<(RequestedTopic, Vec<FetchedOffset<'a>>)> {
    let group = image.group(group_id);
    let unstable = image.unstable_offsets(group_id).filter(|_| require_stable);
    let fetched = |topic_id: TopicId, index: PartitionId, committed: Option<&'a CommittedOffset>| {
        let is_unstable = unstable.is_some_and(|unstable| unstable.contains(PartitionKey { topic_id, index }));
        if is_unstable { (index, None, ErrorCode::UnstableOffsetCommit) } else { (index, committed, ErrorCode::None) }
    };
    let mut seen = HashMap::<_, HashSet<_>>::new();
    match requested {
        Some(requested) => requested
            .map(|(topic, indexes)| {
                let (name, id) = &topic;
                let metadata = if id.is_nil() { image.consumable(name) } else { image.consumable_by_id(*id) };
                let offset_of = |index: PartitionId| match metadata {
                    Some(topic) => fetched(topic.id, index, group.and_then(|group| group.offset(topic.id, index))),
                    None => (index, None, ErrorCode::None),
                };
                let seen = seen.entry(topic.clone()).or_default();
                let distinct_indexes = indexes.into_iter().map(PartitionId).filter(|index| seen.insert(*index));
                let offsets = distinct_indexes.map(offset_of).collect();
                (topic, offsets)
            })
            .collect(),
        None => {
            let all: Vec<_> = group.into_iter().flat_map(|group| group.offsets().iter()).collect();
            let topics = all.chunk_by(|a, b| a.topic_id == b.topic_id).filter_map(|offsets| {
                let topic = image.consumable_by_id(offsets[0].topic_id)?;
                let offsets = offsets.iter().map(|committed| fetched(topic.id, committed.partition, Some(*committed)));
                Some(((wire_name(topic.name), topic.id), offsets.collect()))
            });
            topics.collect()
        }
    }
}

fn offset_metadata(committed: Option<&CommittedOffset>) -> StrBytes {
    text(committed.map_or("", CommittedOffset::metadata))
}

/// Requires `Describe` on the group and on each topic. A request for all of a group's offsets returns only the
/// topics that the principal may describe.
fn guard(mut request: OffsetFetchRequest, access: &Arc<Access>) -> Guarded<OffsetFetchRequest> {
    if access.version >= FIRST_BATCHED {
        return Ok(guard_groups(request, access));
    }
    if !access.authorize_group(Operation::Describe, &request.group_id) {
        return Err(error_response(request, access.version, ErrorCode::GroupAuthorizationFailed));
    }
    let may_describe = |name: &str| access.authorize_topic(Operation::Describe, name);
    let denied = request.topics.as_mut().map(|topics| take_denied(topics, |topic| may_describe(&topic.name)));
    let access = access.clone();
    Ok(Allowed::with(request, move |response| match denied {
        Some(denied) => response.topics.extend(error_topics(denied, ErrorCode::TopicAuthorizationFailed)),
        None => response.topics.retain(|topic| access.can_describe_topic(&topic.name)),
    }))
}

fn guard_groups(mut request: OffsetFetchRequest, access: &Arc<Access>) -> Allowed<OffsetFetchRequest> {
    let denied = take_denied(&mut request.groups, |group| access.authorize_group(Operation::Describe, &group.group_id));
    let denied: Vec<_> = denied.into_iter().map(|group| group.group_id).collect();
    let mut denied_topics_by_group = HashMap::<_, Vec<_>>::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let denied = take_denied_with_errors(topics, |topic| {
            access.authorize_topic_by_name_or_id(Operation::Describe, &topic.name, topic.topic_id)
        });
        if !denied.is_empty() {
            denied_topics_by_group.entry(group.group_id.clone()).or_default().extend(denied);
        }
    }
    let access = access.clone();
    Allowed::with(request, move |response| {
        for group in &mut response.groups {
            group.topics.retain(|topic| {
                access.authorize_topic_by_name_or_id(Operation::Describe, &topic.name, topic.topic_id).is_ok()
            });
            let topics = denied_topics_by_group.remove(&group.group_id).unwrap_or_default();
            group.topics.extend(topics.into_iter().map(|(topic, error)| {
                let partitions = topic.partition_indexes.into_iter().map(|index| {
                    OffsetFetchResponsePartitions::default()
                        .with_partition_index(index)
                        .with_committed_offset(-1)
                        .with_error_code(error)
                });
                let partitions = partitions.collect();
                let named = OffsetFetchResponseTopics::default().with_name(topic.name).with_topic_id(topic.topic_id);
                named.with_partitions(partitions)
            }));
        }
        response.groups.extend(
            denied.into_iter().map(|group_id| {
                OffsetFetchResponseGroup::default().with_group_id(group_id).with_error_code(GROUP_DENIED)
            }),
        );
    })
}

/// Counts the offsets of the groups for which the request asks for all topics.
fn fetched_offsets(request: &OffsetFetchRequest, image: &Image) -> usize {
    let batched = request.groups.iter().filter(|group| group.topics.is_none()).map(|group| &group.group_id);
    let group_ids = batched.chain(request.topics.is_none().then_some(&request.group_id));
    group_ids.filter_map(|group_id| image.group(group_id)).map(|group| group.offsets().len()).sum()
}
