//! Handler for ListOffsets (2), which returns the earliest offset, the latest offset, or the offset of the first record
//! at or after a timestamp. Timestamp lookups are exact to the record. For a `read_committed` client, the log ends
//! at the last stable offset.
//!
//! The offsets never go backward without an unclean leader election. A broker that may have an outdated offset returns
//! a retriable error instead (KIP-207, `docs/decisions/replication.md`). The exception is a request with the debugging
//! replica ID (-2), which describes the whole local log of a leader or follower, including records that are not
//! committed.

use std::collections::HashMap;

use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::list_offsets_request::ListOffsetsPartition;
use chronik_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use chronik_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use chronik_protocol::types::{DEBUGGING_CONSUMER, LeaderEpoch, Offset, PartitionId};
use chronik_storage::{ReadError, TimestampedOffset};

use super::leadership::{Leadership, catch_up, confirmed_offsets};
use super::{Context, READ_COMMITTED};
use crate::context::log_limit::log_limited;
use crate::context::topics;
use crate::kafka::handlers::prelude::*;
use crate::partitions::{Isolation, ListedOffsets, PartitionReader, ReadFrom, TimestampQuery};

const FIRST_WITH_LEADER_EPOCH: i16 = 4;
const FIRST_WITH_OFFSET_NOT_AVAILABLE: i16 = 5;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// Requests the first offset on local disk (KIP-405). Without tiered storage, this is the log start offset.
const EARLIEST_LOCAL: i64 = -4;
/// Requests the last offset in tiered storage (KIP-1005). The result is always -1, because there is no tiered storage.
const LATEST_TIERED: i64 = -5;
/// Requests the first offset that awaits upload to tiered storage (KIP-1023). The result is always -1.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

define_api! {
    ListOffsetsRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DESCRIBE on the topic", guard: guard,
    cost: estimate_cost, audit: None,
}

async fn handle(cx: &Context<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let image = cx.broker.controller.image();
    // Count the occurrences of each partition to detect duplicates.
    let mut counts = HashMap::<&str, HashMap<i32, u32>>::new();
    for topic in &request.topics {
        let topic_counts = counts.entry(&topic.name).or_default();
        for partition in &topic.partitions {
            *topic_counts.entry(partition.partition_index).or_default() += 1;
        }
    }
    let isolation = match request.isolation_level {
        _ if request.replica_id == DEBUGGING_CONSUMER => Isolation::LogEnd,
        READ_COMMITTED => Isolation::LastStable,
        _ => Isolation::HighWatermark,
    };
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut leadership = None;
    for topic in &request.topics {
        let topic_counts = &counts[topic.name.as_str()];
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let response = match topic_counts.get(&index) {
                // As in Kafka, every occurrence of a duplicated partition gets an error.
                Some(2..) => Err(ErrorCode::InvalidRequest),
                _ => look_up(cx, &image, &topic.name, partition, isolation, &mut leadership).await,
            };
            let response =
                if cx.version() == 0 { response.map(|found| to_version_0(&found, partition)) } else { response };
            let response =
                response.unwrap_or_else(|e| ListOffsetsPartitionResponse::default().with_error_code(e.code()));
            let epoch = if cx.version() >= FIRST_WITH_LEADER_EPOCH { response.leader_epoch } else { -1 };
            partitions.push(response.with_partition_index(index).with_leader_epoch(epoch));
        }
        topics.push(ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions));
    }
    ListOffsetsResponse::default().with_topics(topics)
}

/// Returns a result in the form of version 0, which is a list of offsets. The list has at most one.
fn to_version_0(found: &ListOffsetsPartitionResponse, request: &ListOffsetsPartition) -> ListOffsetsPartitionResponse {
    let offset = Some(found.offset).filter(|offset| *offset >= 0 && request.max_num_offsets > 0);
    ListOffsetsPartitionResponse::default().with_old_style_offsets(offset.into_iter().collect())
}

async fn look_up(
    cx: &Context<'_>,
    image: &Image,
    topic: &str,
    request: &ListOffsetsPartition,
    isolation: Isolation,
    leadership: &mut Option<Leadership>,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let found = topics::find_by_name(image, topic)?;
    let is_debug = isolation == Isolation::LogEnd;
    let from = if is_debug { ReadFrom::AnyReplica } else { ReadFrom::Leader };
    let index = PartitionId(request.partition_index);
    let client_epoch = LeaderEpoch(request.current_leader_epoch);
    let mut reader = PartitionReader::open(&cx.broker.partitions, image, &found, index, from, client_epoch).await?;
    reader.check_epoch(client_epoch)?;
    if !is_debug {
        catch_up(cx, &mut reader, leadership).await?;
    }
    let ListedOffsets { offsets, is_current } = match reader.replica() {
        Some(leader) if !is_debug => confirmed_offsets(cx, leader, leadership).await?,
        _ => ListedOffsets { offsets: reader.offsets(), is_current: true },
    };
    // The last stable offset follows from the log and the high watermark, so it is current if the high watermark is.
    let (end, is_current) = match isolation {
        Isolation::LogEnd => (offsets.log_end, is_current),
        Isolation::HighWatermark => (offsets.high_watermark, is_current),
        Isolation::LastStable => (offsets.last_stable.max(offsets.log_start), is_current && offsets.last_stable >= 0),
    };
    let not_available = match cx.version() >= FIRST_WITH_OFFSET_NOT_AVAILABLE {
        true => ErrorCode::OffsetNotAvailable,
        false => ErrorCode::LeaderNotAvailable,
    };
    let at = |offset: Offset, epoch: LeaderEpoch| {
        ListOffsetsPartitionResponse::default().with_timestamp(-1).with_offset(offset.0).with_leader_epoch(epoch.0)
    };
    let timed = |found: Result<Option<TimestampedOffset>, ReadError>| match found {
        Ok(Some(found)) => Ok(at(found.offset, found.leader_epoch).with_timestamp(found.timestamp)),
        Ok(None) if is_current => Ok(at(Offset::UNKNOWN, LeaderEpoch::UNKNOWN)),
        // A committed record above this leader's high watermark may match.
        Ok(None) => Err(not_available),
        Err(ReadError::Removed) => Err(ErrorCode::UnknownTopicOrPartition),
        Err(e) => {
            log_limited!(
                cx.broker.env.log_limiter,
                warn,
                (topic, request.partition_index),
                topic,
                partition = request.partition_index,
                "failed to look up an offset by timestamp: {e}"
            );
            Err(ErrorCode::KafkaStorageError)
        }
    };
    match request.timestamp {
        special if cx.version() < first_version_of(special) => Err(ErrorCode::UnsupportedVersion),
        LATEST | MAX_TIMESTAMP if !is_current => Err(not_available),
        LATEST => Ok(at(end, offsets.leader_epoch)),
        EARLIEST | EARLIEST_LOCAL => Ok(at(offsets.log_start, reader.epoch_of(offsets.log_start).await)),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(at(Offset::UNKNOWN, LeaderEpoch::UNKNOWN)),
        MAX_TIMESTAMP | 0.. if end == 0 => timed(Ok(None)),
        time @ (MAX_TIMESTAMP | 0..) => {
            let query = if time == MAX_TIMESTAMP { TimestampQuery::Max } else { TimestampQuery::AtLeast(time) };
            let found = reader.search(query, end, cx.broker.timestamp_searches.clone()).await;
            timed(found.ok_or(ErrorCode::KafkaStorageError)?)
        }
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

/// Returns the first ListOffsets version that supports a special timestamp value.
fn first_version_of(timestamp: i64) -> i16 {
    match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => 0,
    }
}

fn guard(mut request: ListOffsetsRequest, access: &Arc<Access>) -> Guarded<ListOffsetsRequest> {
    let denied = take_denied(&mut request.topics, |topic| access.authorize_topic(Operation::Describe, &topic.name));
    Ok(Allowed::with(request, |response| {
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(TOPIC_DENIED)
            });
            let partitions = partitions.collect();
            ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
        }));
    }))
}

fn estimate_cost(request: &ListOffsetsRequest, _: &Image) -> usize {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    // A lookup by timestamp reads and decompresses records.
    let searches_records = partitions.clone().any(|partition| matches!(partition.timestamp, MAX_TIMESTAMP | 0..));
    if searches_records { cost::UNBOUNDED } else { cost::LOG * partitions.count() }
}
