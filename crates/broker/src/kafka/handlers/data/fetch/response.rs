//! Builds a Fetch response from the partitions that were read, and stores the state for the client's next fetch.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::fs::FileSlice;
use chronik_protocol::clean_offset;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::frame::placeholder;
use chronik_protocol::messages::FetchResponse;
use chronik_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use chronik_protocol::types::{BrokerId, Offset};

use super::{Context, FetchParams, FetchResult, session_owner};
use crate::kafka::handlers::data::fetch_session::{FetchKind, LastSentOffsets, NO_OFFSETS_SENT, Target};
use crate::metrics::TopicTraffic;
use crate::partitions::{Batches, PartitionReader, ReadOutcome, ReadResult};

/// The errors of a partition that does not exist or that the client may not read.
const UNREADABLE: [ErrorCode; 3] =
    [ErrorCode::TopicAuthorizationFailed, ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];
/// The number of unreadable partitions that an existing session may always have, such as those of a deleted topic.
const TOLERATED_UNREADABLE: usize = 16;

/// One partition's part of a response.
pub(super) struct PartitionRead {
    /// All fields except the records, which [`respond`] takes from `batches`.
    pub(super) data: PartitionData,
    pub(super) batches: Batches,
    pub(super) sent_offsets: Option<LastSentOffsets>,
    /// The topic's traffic metrics, or `None` if no partition log was read.
    pub(super) traffic: Option<Arc<TopicTraffic>>,
    /// The offset at which the client is caught up: the high watermark for a consumer, the log end offset for a node.
    end: Offset,
}

impl PartitionRead {
    pub(super) fn new(
        target: &Target,
        reader: &PartitionReader<'_>,
        params: &FetchParams,
        ReadResult { offsets, outcome }: ReadResult,
    ) -> Result<Self, ErrorCode> {
        let mut read = Self::without_records(partition_data(target, offsets.into(), params.read_committed));
        match outcome {
            ReadOutcome::Records { batches, aborted, clean_offset } => {
                read.batches = batches;
                read.traffic = reader.replica().map(|replica| replica.traffic().clone());
                let aborted = aborted.iter().map(|entry| {
                    let listed = AbortedTransaction::default().with_producer_id(entry.producer_id);
                    listed.with_first_offset(entry.first_offset.0)
                });
                read.data.aborted_transactions = params.read_committed.then(|| aborted.collect());
                if let Some(offset) = clean_offset {
                    clean_offset::attach(&mut read.data, offset);
                }
            }
            ReadOutcome::Diverged { epoch, end_offset } => {
                read.data.diverging_epoch.epoch = epoch.0;
                read.data.diverging_epoch.end_offset = end_offset.0;
            }
            ReadOutcome::OutOfRange if params.follower.is_some() => {
                // The error includes the offsets, which saves the follower a ListOffsets request.
                read.data.high_watermark = offsets.high_watermark.max(offsets.log_start).0;
                read.data.last_stable_offset = read.data.high_watermark;
                read.data.error_code = ErrorCode::OffsetOutOfRange.code();
                return Ok(read);
            }
            ReadOutcome::OutOfRange => return Err(ErrorCode::OffsetOutOfRange),
        }
        read.sent_offsets = Some(offsets.into());
        read.end = if params.is_node { offsets.log_end } else { offsets.high_watermark };
        Ok(read)
    }

    pub(super) fn error(target: &Target, error: ErrorCode) -> Self {
        Self::without_records(partition_data(target, NO_OFFSETS_SENT, false).with_error_code(error.code()))
    }

    pub(super) fn redirect(target: &Target, offsets: LastSentOffsets, params: &FetchParams, to: BrokerId) -> Self {
        Self::without_records(partition_data(target, offsets, params.read_committed).with_preferred_read_replica(to))
    }

    fn without_records(data: PartitionData) -> Self {
        PartitionRead { data, batches: Batches::none(), sent_offsets: None, traffic: None, end: Offset::MAX }
    }

    pub(super) fn has_records(&self) -> bool {
        self.batches.size_bytes() > 0
    }

    pub(super) fn is_diverging(&self) -> bool {
        self.data.diverging_epoch.end_offset >= 0
    }

    /// Returns whether the client is caught up and already has these offsets, so there is nothing to report until the
    /// partition changes.
    pub(super) fn is_up_to_date(&self, target: &Target) -> bool {
        let is_at_end = target.fetch_offset() >= self.end;
        self.sent_offsets == Some(target.last_sent) && is_at_end && !self.has_records() && !self.is_diverging()
    }
}

/// Returns the response, and the file ranges for its placeholders in the same order.
pub(super) fn respond(
    cx: &Context<'_>,
    mut kind: FetchKind,
    result: FetchResult<'_>,
    params: &FetchParams,
) -> (FetchResponse, VecDeque<FileSlice>) {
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
    let mut files = VecDeque::new();
    let mut response = group_by_topic(&listed, |id, target| match reads.next_if(|(read_id, _)| *read_id == id) {
        Some((_, PartitionRead { data, batches: Batches::Memory(bytes), .. })) => data.with_records(Some(bytes)),
        Some((_, PartitionRead { data, batches: Batches::File(slice), .. })) => {
            let records = placeholder(slice.bytes.len);
            files.push_back(slice.bytes);
            data.with_records(Some(records))
        }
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
    (response, files)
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

fn partition_data(target: &Target, offsets: LastSentOffsets, read_committed: bool) -> PartitionData {
    PartitionData::default()
        .with_partition_index(target.key.index.0)
        .with_high_watermark(offsets.high_watermark.0)
        .with_last_stable_offset(offsets.last_stable.0)
        .with_log_start_offset(offsets.log_start.0)
        .with_aborted_transactions(read_committed.then(Vec::new))
        .with_preferred_read_replica(BrokerId::NONE)
        .with_records(Some(Bytes::new()))
}
