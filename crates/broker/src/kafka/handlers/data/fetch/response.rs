//! Builds a Fetch response from the partitions that were read, and stores the state for the client's next fetch.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::FetchResponse;
use chronik_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

use super::{Context, FetchParams, FetchResult, partition_data, session_owner};
use crate::kafka::handlers::data::fetch_session::{FetchKind, NO_OFFSETS_SENT, Target};

/// The errors of a partition that does not exist or that the client may not read.
const UNREADABLE: [ErrorCode; 3] =
    [ErrorCode::TopicAuthorizationFailed, ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];
/// The number of unreadable partitions that an existing session may always have, such as those of a deleted topic.
const TOLERATED_UNREADABLE: usize = 16;

pub(super) fn respond(
    cx: &Context<'_>,
    mut kind: FetchKind,
    result: FetchResult<'_>,
    params: &FetchParams,
) -> FetchResponse {
    let is_incremental = matches!(kind, FetchKind::Incremental(_));
    let targets = kind.targets();
    let mut reads = result.partitions;
    // What the broker stores for a client is proportional to what that client may read.
    let codes = UNREADABLE.map(ErrorCode::code);
    let unreadable = reads.iter().filter(|(_, read)| codes.contains(&read.data.error_code)).count();
    let may_store = params.is_node || unreadable <= targets.len() / 2;
    reads.retain(|(id, read)| {
        // After an error, the session forgets which offsets it last sent for the partition, so the partition is always
        // included in the next response.
        let sent_offsets = read.sent_offsets.unwrap_or(NO_OFFSETS_SENT);
        let has_changed = targets.record_sent(*id, sent_offsets, is_incremental && read.has_records());
        has_changed || !is_incremental || read.sent_offsets.is_none() || read.is_diverging()
    });
    let listed = match is_incremental {
        true => reads.iter().filter_map(|(id, _)| Some((*id, targets.get(*id)?))).collect(),
        false => targets.in_order(),
    };
    let mut reads = reads.into_iter().peekable();
    let mut response = group_by_topic(&listed, |id, target| match reads.next_if(|(read_id, _)| *read_id == id) {
        Some((_, read)) => read.data,
        // A full response also lists the partitions that have not changed since the previous one.
        None => partition_data(target, target.last_sent, params.read_committed),
    });
    let sessions = &cx.broker.fetch_sessions;
    match kind {
        FetchKind::Sessionless(_) => {}
        FetchKind::Repeated(..) | FetchKind::New(_) if !may_store => {}
        FetchKind::Repeated(targets, mode) => sessions.keep_repeated(cx.origin, targets, mode),
        FetchKind::New(targets) => {
            let is_privileged = params.is_node && params.follower.is_some();
            let now_ms = cx.broker.env.clock.monotonic_ms();
            response.session_id =
                sessions.create(session_owner(cx), cx.owner(), targets, params.by_topic_id, is_privileged, now_ms);
        }
        FetchKind::Incremental(session) => {
            response.session_id = session.id();
            if !may_store && unreadable > TOLERATED_UNREADABLE {
                sessions.close(session.id());
            }
        }
    }
    response
}

/// Returns a response with the `data` of each listed partition. Consecutive partitions of a topic share an entry.
fn group_by_topic(listed: &[(u64, &Target)], mut data: impl FnMut(u64, &Target) -> PartitionData) -> FetchResponse {
    let runs = listed.chunk_by(|(_, a), (_, b)| a.key.topic_id == b.key.topic_id && a.key.topic == b.key.topic);
    let topics = runs.map(|run| {
        let key = &run[0].1.key;
        let partitions = run.iter().map(|(id, target)| data(*id, target)).collect();
        FetchableTopicResponse::default()
            .with_topic(key.topic.clone())
            .with_topic_id(key.topic_id)
            .with_partitions(partitions)
    });
    FetchResponse::default().with_responses(topics.collect())
}
