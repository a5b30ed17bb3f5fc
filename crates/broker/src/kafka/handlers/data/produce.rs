//! Handler for Produce (0). Appends one v2 record batch per partition immediately, and responds when the request's
//! `acks` requirement is met.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use chronik_config::WriteState;
use chronik_metadata::Image;
use chronik_metadata::controller::AUDIT_TOPIC_ID;
use chronik_protocol::Uuid;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_request::TopicProduceData;
use chronik_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use chronik_protocol::messages::{ProduceRequest, ProduceResponse};
use chronik_protocol::types::{LeaderEpoch, PartitionId, PartitionKey};
use chronik_protocol::validate;
use chronik_replication::Acks;
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant, timeout_at};

use self::transaction::{PreparedTransaction, transactional_producer};
use super::leadership::{check_arrival, confirm_leadership, leads_after_pause};
use super::{Context, current_leader};
use crate::context::log_limit::log_limited;
use crate::context::topics::{self, ResolvedTopic};
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::{text, wire_name};
use crate::limits::quotas::QuotaType;
use crate::limits::time_slice::TimeSlice;
use crate::metrics::LogMetrics;
use crate::partitions::{Partition, Partitions, ProduceError, ProducerChecks, produce_rules};

mod restore;
mod transaction;

/// The first version that identifies topics by ID (KIP-516).
const FIRST_WITH_TOPIC_IDS: i16 = 13;
/// The errors of an append after which a producer sends the same batch again.
const RETRIABLE_ERRORS: [ErrorCode; 7] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnknownTopicId,
    ErrorCode::LeaderNotAvailable,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::KafkaStorageError,
];
/// The decompressed size in bytes up to which a batch is validated on a worker. A few kilobytes can expand to a batch
/// that takes far longer.
const MAX_WORKER_BATCH_BYTES: usize = 4 << 20;

/// The handler's result, to which the guard may still add the topics that it has denied.
struct ProduceReply {
    response: ProduceResponse,
    is_acks_zero: bool,
    image: Arc<Image>,
    metrics: Arc<LogMetrics>,
}

/// The parameters that apply to all batches of a request.
struct AppendParams {
    acks: Result<Acks, ErrorCode>,
    deadline: Instant,
    transaction: Option<PreparedTransaction>,
}

/// The response for one partition, and the conditions to wait for before it is sent.
struct PendingPartition {
    response: PartitionProduceResponse,
    ack: Option<oneshot::Receiver<Result<(), ProduceError>>>,
    /// Whether the acknowledgment depends on followers (`acks=all` on a replicated partition).
    waits_for_followers: bool,
    /// The partition and leader epoch to verify before returning `OUT_OF_ORDER_SEQUENCE_NUMBER`, or `None` for any
    /// other result. If this broker is no longer the leader, the error may be false: the producer may have sent its
    /// earlier batches to the new leader.
    leadership: Option<AssumedLeadership>,
    /// The leadership to verify after a pause, for a write with `acks=1` to a replicated partition.
    unreplicated: Option<AssumedLeadership>,
}

/// The partition and leader epoch that this broker believed it was leading at the time of an append.
type AssumedLeadership = (PartitionKey, LeaderEpoch);

/// The response for one topic, with the pending responses of its partitions.
type PendingTopic = (TopicProduceResponse, Vec<PendingPartition>);

define_api! {
    ProduceRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: Pipelined, reads: Local, throttling: Always,
    permission: "WRITE on the topic; for transactional batches, also WRITE on the transactional ID", guard: guard,
    cost: |_, _| cost::DECIDED_BY_HANDLER, audit: None,
}

async fn handle(cx: &Context<'_>, request: ProduceRequest) -> ProduceReply {
    let acks = match request.acks {
        _ if has_duplicate_partitions(&request) || restore::has_several_partitions(&request) => {
            Err(ErrorCode::InvalidRequest)
        }
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        _ => Err(ErrorCode::InvalidRequiredAcks),
    };
    let is_acks_zero = request.acks == 0;
    let bytes = record_bytes(&request);
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let is_resuming = || cx.broker.pauses.is_resuming(&cx.broker.env);
    let was_resuming = request.acks == 1 && is_resuming();
    let topics = append_all(cx, request, acks, deadline).await;
    // The frame has been dropped, so a request that waits for followers or for an fsync keeps only its results.
    let kept_bytes: usize = topics.iter().map(|(_, partitions)| size_of_val(partitions.as_slice())).sum();
    let _freed = cx.origin.freed_bytes.report(bytes.saturating_sub(kept_bytes));
    let needs_confirmation =
        topics.iter().flat_map(|(_, partitions)| partitions).any(|partition| partition.leadership.is_some());
    let confirmed = if needs_confirmation { Some(confirm_leadership(cx.broker).await) } else { None };
    let mut responses = Vec::with_capacity(topics.len());
    for (mut topic, partitions) in topics {
        for partition in partitions {
            let may_have_lost_leadership =
                partition.leadership.zip(confirmed.as_ref()).is_some_and(|((key, epoch), now)| !now.leads(key, epoch));
            let unreplicated = partition.unreplicated;
            let mut response = match may_have_lost_leadership {
                true => reject(ErrorCode::NotLeaderOrFollower, None).response(PartitionId(partition.response.index)),
                false => wait_for_ack(partition, deadline).await,
            };
            // This check follows the flush, because a pause can also begin after the append.
            if let Some((key, epoch)) = unreplicated
                && response.error_code == 0
                && (was_resuming || is_resuming())
                && !Box::pin(leads_after_pause(cx.broker, key, epoch)).await
            {
                response = reject(ErrorCode::NotLeaderOrFollower, None).response(key.index);
            }
            topic.partition_responses.push(response);
        }
        log_failure(cx, &topic);
        responses.push(topic);
    }
    cx.charge(QuotaType::Produce, bytes);
    let mut response = ProduceResponse::default().with_responses(responses);
    current_leader::add_to_produce(cx, &mut response);
    let image = cx.broker.controller.image();
    let metrics = cx.broker.partitions.metrics().clone();
    ProduceReply { response, is_acks_zero, image, metrics }
}

/// Logs the first failed batch of a topic, unless its error only makes the producer refresh its metadata.
fn log_failure(cx: &Context<'_>, response: &TopicProduceResponse) {
    use ErrorCode::{NotLeaderOrFollower, UnknownTopicId, UnknownTopicOrPartition};
    let routine = [ErrorCode::None, NotLeaderOrFollower, UnknownTopicId, UnknownTopicOrPartition].map(ErrorCode::code);
    let Some(partition) = response.partition_responses.iter().find(|p| !routine.contains(&p.error_code)) else {
        return;
    };
    let image = cx.broker.controller.image();
    let topic = topic_name(&image, response);
    log_limited!(
        cx.broker.env.log_limiter,
        warn,
        (topic, partition.error_code),
        topic,
        partition = partition.index,
        error = %chronik_protocol::error::name_of(partition.error_code),
        reason = partition.error_message.as_deref(),
        principal = cx.origin.principal.to_string(),
        client_id = cx.client_id(),
        host = %cx.origin.peer.ip(),
        "responded to a write with an error"
    );
}

/// Returns whether a partition appears more than once in the request. Kafka would store only the last batch, and no
/// client sends such requests.
fn has_duplicate_partitions(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut seen = BTreeMap::<_, BTreeSet<_>>::new();
    partitions.take(2).count() > 1
        && request.topic_data.iter().any(|topic| {
            let seen = seen.entry((&topic.name, topic.topic_id)).or_default();
            topic.partition_data.iter().any(|data| !seen.insert(data.index))
        })
}

/// Returns the total size of the request's record batches in bytes.
fn record_bytes(request: &ProduceRequest) -> usize {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.map(|data| data.records.as_ref().map_or(0, Bytes::len) + data.restored_batches.len()).sum()
}

/// Returns the reason for closing the connection if a write with `acks=0` has failed. There is no response to carry the
/// error.
fn acks_zero_failure(image: &Image, response: &ProduceResponse) -> Option<String> {
    response.responses.iter().find_map(|topic| {
        let partition = topic.partition_responses.iter().find(|partition| partition.error_code != 0)?;
        let error = chronik_protocol::error::name_of(partition.error_code);
        Some(format!("produce with acks=0 to {}-{} failed: {error}", topic_name(image, topic), partition.index))
    })
}

/// Returns the name of a response's topic for a log message.
fn topic_name<'a>(image: &'a Image, response: &'a TopicProduceResponse) -> &'a str {
    image.topic_by_id(response.topic_id).map_or(truncate_name(&response.name), |topic| topic.name())
}

/// Appends the batches in request order. If it has to wait or yield, later requests on this connection wait until it
/// finishes.
async fn append_all(
    cx: &Context<'_>,
    request: ProduceRequest,
    acks: Result<Acks, ErrorCode>,
    deadline: Instant,
) -> Vec<PendingTopic> {
    let image = cx.broker.controller.image();
    let mut params = AppendParams { acks, deadline, transaction: None };
    if request.transactional_id.is_some() && acks.is_ok() {
        // The future is boxed so that it does not enlarge the future of every other request.
        params.transaction = cx.in_order(Box::pin(transaction::prepare(cx, &image, &request))).await;
    }
    let topics = request.topic_data;
    let clock = &*cx.broker.env.clock;
    let mut appended: Vec<PendingTopic> = Vec::with_capacity(topics.len());
    let mut time_slice = TimeSlice::start(clock);
    let mut max_bytes = MAX_WORKER_BATCH_BYTES;
    for topic in topics {
        let found = find_topic(cx, &image, &topic);
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            cx.yield_if_expired(&mut time_slice, clock).await;
            let index = PartitionId(data.index);
            let records = data.records.unwrap_or_default();
            let restored = &data.restored_batches;
            let key = || BuildHasherDefault::<DefaultHasher>::new().hash_one((&topic.name, topic.topic_id, index));
            let mut pending = match cx.origin.sequence_gaps.take(key, &records) {
                Some(error) => Err(reject(error, Some("the producer's previous batch was rejected".into()))),
                None => append_partition(cx, &found, index, (&records, restored), &params, max_bytes).await,
            };
            if max_bytes < usize::MAX && pending.as_ref().is_err_and(|e| e.error == ErrorCode::MessageTooLarge) {
                cx.offload(&cx.broker.env).await;
                max_bytes = usize::MAX;
                pending = append_partition(cx, &found, index, (&records, restored), &params, max_bytes).await;
            }
            if let Err(rejection) = &pending
                && RETRIABLE_ERRORS.contains(&rejection.error)
            {
                cx.origin.sequence_gaps.insert(key(), &records, rejection.error);
            }
            partitions.push(pending.unwrap_or_else(|rejection| rejection.into_pending(index)));
        }
        appended.push((topic_response(&topic.name, topic.topic_id), partitions));
    }
    cx.mark_applied();
    appended
}

/// Returns an empty response for a topic. The name is copied, because a slice would keep the whole frame in memory.
fn topic_response(name: &str, topic_id: Uuid) -> TopicProduceResponse {
    TopicProduceResponse::default().with_name(wire_name(name)).with_topic_id(topic_id)
}

fn find_topic<'a>(
    cx: &Context<'_>,
    image: &'a Image,
    topic: &TopicProduceData,
) -> Result<ResolvedTopic<'a>, ErrorCode> {
    if cx.version() >= FIRST_WITH_TOPIC_IDS {
        topics::find_by_id(image, topic.topic_id)
    } else {
        topics::find_by_name(image, &topic.name)
    }
}

async fn append_partition(
    cx: &Context<'_>,
    found: &Result<ResolvedTopic<'_>, ErrorCode>,
    index: PartitionId,
    (records, restored): (&Bytes, &Bytes),
    params: &AppendParams,
    max_decompressed_bytes: usize,
) -> Result<PendingPartition, ProduceRejection> {
    let acks = params.acks.map_err(|error| reject(error, None))?;
    if index == restore::PROBE_PARTITION && !restored.is_empty() {
        return Ok(restore::probe_response());
    }
    let topic = match found {
        // Only cluster nodes may write to the audit topic. If an authorizer is configured, that was checked before this
        // handler; without one, every write is rejected here.
        Ok(ResolvedTopic::Topic(topic)) if topic.id == AUDIT_TOPIC_ID && cx.access.is_none() => {
            return Err(reject(ErrorCode::InvalidTopicException, Some("__audit is read-only".into())));
        }
        Ok(ResolvedTopic::Topic(topic)) => topic,
        Ok(derived @ (ResolvedTopic::Meta | ResolvedTopic::System(_))) => {
            return Err(reject(ErrorCode::InvalidTopicException, Some(format!("{} is read-only", derived.name()))));
        }
        Err(error) => return Err(reject(*error, None)),
    };
    let partitions = &cx.broker.partitions;
    let partition = cx
        .in_order(partitions.open(topic, index, Partitions::get_leader))
        .await
        .map_err(|e| reject(topics::deleted_topic_error(e, cx.version() >= FIRST_WITH_TOPIC_IDS), None))?;
    let mut config = cx.in_order(partition.read_config()).await;
    if config.write_state != WriteState::Writable && restored.is_empty() {
        let confirmed = cx.in_order(Box::pin(restore::confirm_write_state(cx, params.deadline))).await;
        remember_rejection(cx, &partition, records, confirmed).await?;
        config = cx.in_order(partition.read_config()).await;
    }
    let arrival = check_arrival(cx, partition.key).map_err(|error| reject(error, None));
    remember_rejection(cx, &partition, records, arrival).await?;
    if !restored.is_empty() {
        if !records.is_empty() {
            return Err(reject(ErrorCode::InvalidRequest, Some("restored batches cannot accompany records".into())));
        }
        // The future is boxed so that it does not enlarge the future of every other request.
        return Box::pin(restore::append(cx, topic.name(), &partition, restored.clone(), (acks, params.deadline)))
            .await;
    }
    let now_ms = cx.broker.env.clock.latest_wall_ms();
    let mut rules = produce_rules(&cx.broker.settings.config(), &config, cx.version());
    rules.max_decompressed_bytes = rules.max_decompressed_bytes.min(max_decompressed_bytes);
    rules.timestamp_before_max_ms = rules.timestamp_before_max_ms.saturating_add(cx.broker.env.clock.uncertainty_ms());
    let size = records.len();
    let batch = validate::validate(records, &rules, now_ms).map_err(|e| invalid(&e));
    let batch = remember_rejection(cx, &partition, records, batch).await?;
    if batch.header.is_transactional() && topic.partition(index).is_none() {
        // The partition was created after the transaction was prepared, so a failed verification would not be final.
        return Err(reject(ErrorCode::UnknownTopicOrPartition, None));
    }
    let count = batch.header.records_count;
    let is_replicated = topic.partition(index).is_some_and(|state| state.replicas().len() > 1);
    let epoch = partition.offsets().leader_epoch;
    let admit = || cx.broker.producer_budget.admit(&cx.owner(), topic.name());
    let transaction = params.transaction.as_ref().map(|prepared| &prepared.transaction);
    let checks = ProducerChecks { admit: &admit, transaction, earliest_ms: cx.broker.env.clock.wall_ms() };
    let appended =
        cx.in_order(partitions.append(&partition, batch, acks, now_ms, params.deadline, checks)).await.map_err(|e| {
            if let (ProduceError::Transaction(error), Some(prepared)) = (&e, &params.transaction) {
                return prepared.rejection(error, cx.version());
            }
            let is_unknown_topic_id =
                e.code() == ErrorCode::UnknownTopicOrPartition && cx.version() >= FIRST_WITH_TOPIC_IDS;
            let rejection =
                reject(if is_unknown_topic_id { ErrorCode::UnknownTopicId } else { e.code() }, Some(e.to_string()));
            let needs_leader_check = e.code() == ErrorCode::OutOfOrderSequenceNumber;
            ProduceRejection { leadership: needs_leader_check.then_some((partition.key, epoch)), ..rejection }
        });
    let appended = remember_rejection(cx, &partition, records, appended).await?;
    cx.broker.metrics.record_produce(count as u64, size as u64);
    partition.traffic().record_produce(count as u64, size as u64);
    let response = PartitionProduceResponse::default()
        .with_index(index.0)
        .with_base_offset(appended.base_offset.0)
        .with_log_append_time_ms(appended.log_append_time_ms)
        .with_log_start_offset(appended.log_start_offset.0);
    let waits_for_followers = acks == Acks::All && is_replicated;
    Ok(PendingPartition {
        response: response.with_error_message(None),
        ack: appended.ack,
        waits_for_followers,
        leadership: None,
        unreplicated: (acks == Acks::Leader && is_replicated).then_some((partition.key, epoch)),
    })
}

/// Keeps a producer's later batches behind a rejected one on every connection. As in Kafka, this includes an invalid
/// transactional batch, which its producer may split and send again. Returns `result` unchanged.
async fn remember_rejection<T>(
    cx: &Context<'_>,
    partition: &Partition,
    records: &[u8],
    result: Result<T, ProduceRejection>,
) -> Result<T, ProduceRejection> {
    if let Err(ProduceRejection { error, .. }) = result
        && let Some(header) = BatchHeader::parse(records).filter(BatchHeader::has_producer_id)
        && (header.is_transactional() || RETRIABLE_ERRORS.contains(&error))
    {
        let now_ms = cx.broker.env.clock.wall_ms();
        cx.in_order(partition.record_rejection(&header, now_ms)).await;
    }
    result
}

/// Waits until the records are acknowledged as `acks` requires. `deadline` applies only when waiting for followers,
/// because a local fsync always completes or fails by itself.
async fn wait_for_ack(pending: PendingPartition, deadline: Instant) -> PartitionProduceResponse {
    let PendingPartition { response, ack, waits_for_followers, .. } = pending;
    let Some(ack) = ack else { return response };
    let acknowledged = async {
        match waits_for_followers {
            true => timeout_at(deadline, ack).await.map_err(|_| ()),
            false => Ok(ack.await),
        }
    };
    let error = match acknowledged.await {
        Ok(Ok(Ok(()))) => return response,
        Ok(Ok(Err(e))) => reject(e.code(), Some(e.to_string())),
        // The partition was dropped while the acknowledgment was pending, because the broker is shutting down.
        Ok(Err(_)) => reject(ErrorCode::NotLeaderOrFollower, None),
        Err(()) => reject(
            ErrorCode::RequestTimedOut,
            Some("timed out waiting for all in-sync replicas to replicate the records".into()),
        ),
    };
    error.response(PartitionId(response.index))
}

/// The reason why a partition's batch was rejected.
struct ProduceRejection {
    error: ErrorCode,
    message: Option<String>,
    record_errors: Vec<BatchIndexAndErrorMessage>,
    /// Set for an `OUT_OF_ORDER_SEQUENCE_NUMBER` error. The broker must confirm that it still leads the partition
    /// before returning that error, because the missing batches may be on a newer leader.
    leadership: Option<AssumedLeadership>,
}

impl ProduceRejection {
    fn into_pending(mut self, index: PartitionId) -> PendingPartition {
        let leadership = self.leadership.take();
        PendingPartition {
            response: self.response(index),
            ack: None,
            waits_for_followers: false,
            leadership,
            unreplicated: None,
        }
    }

    fn response(self, index: PartitionId) -> PartitionProduceResponse {
        PartitionProduceResponse::default()
            .with_index(index.0)
            .with_error_code(self.error.code())
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(-1)
            .with_error_message(self.message.map(text))
            .with_record_errors(self.record_errors)
    }
}

fn reject(error: ErrorCode, message: Option<String>) -> ProduceRejection {
    ProduceRejection { error, message, record_errors: Vec::new(), leadership: None }
}

fn invalid(e: &validate::InvalidBatch) -> ProduceRejection {
    let errors = e.record_errors().iter().map(|r| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(r.batch_index)
            .with_batch_index_error_message(Some(text(r.message.to_string())))
    });
    ProduceRejection { record_errors: errors.collect(), ..reject(e.error_code(), Some(e.to_string())) }
}

fn guard(mut request: ProduceRequest, access: &Arc<Access>) -> Guarded<ProduceRequest> {
    let denied = take_denied_topics(access, &mut request);
    Ok(match denied.is_empty() {
        true => Allowed::whole(request),
        false => Allowed::with(request, |response| response.responses.extend(denied)),
    })
}

/// Removes the topics that the principal may not write to, or whose topic ID is unknown, and returns their error
/// responses. If the principal may not write to the transactional ID of a transactional batch, removes all topics.
/// Only a super user may write restored batches.
fn take_denied_topics(access: &Access, request: &mut ProduceRequest) -> Vec<TopicProduceResponse> {
    let is_transaction_denied = request.transactional_id.as_ref().is_some_and(|id| {
        let mut partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
        partitions.any(|data| transactional_producer(data).is_some())
            && !access.authorize_transactional_id(Operation::Write, id)
    });
    let denied = take_denied_with_errors(&mut request.topic_data, |topic| {
        if is_transaction_denied {
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
        let restores = topic.partition_data.iter().any(|data| !data.restored_batches.is_empty());
        if restores && !access.authorize_super_user("RESTORE") {
            return Err(ErrorCode::ClusterAuthorizationFailed);
        }
        access.authorize_topic_by_name_or_id(Operation::Write, &topic.name, topic.topic_id)
    });
    let partition_error = |index, error| {
        let response = PartitionProduceResponse::default().with_index(index).with_error_code(error);
        response.with_base_offset(-1).with_log_append_time_ms(-1).with_log_start_offset(-1).with_error_message(None)
    };
    let responses = denied.into_iter().map(|(topic, error)| {
        let partitions = topic.partition_data.iter().map(|data| partition_error(data.index, error)).collect();
        let named = topic_response(&topic.name, topic.topic_id);
        named.with_partition_responses(partitions)
    });
    responses.collect()
}

impl Output<ProduceResponse> for ProduceReply {
    type Body = ProduceResponse;

    fn finish(self, finisher: Finisher<ProduceResponse>) -> Outcome<ProduceResponse> {
        let ProduceReply { mut response, is_acks_zero, image, metrics } = self;
        if let Some(add_denied_topics) = finisher {
            add_denied_topics(&mut response);
        }
        for topic in &response.responses {
            let error_codes = topic.partition_responses.iter().map(|partition| partition.error_code);
            metrics.for_response(&image, &topic.name, topic.topic_id).produces.record(error_codes);
        }
        if !is_acks_zero {
            return response.finish(None);
        }
        let close_reason = acks_zero_failure(&image, &response);
        Outcome::Unsent(response, close_reason)
    }
}
