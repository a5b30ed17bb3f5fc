//! Produce (0): one v2 batch per partition, appended at once, acknowledged when held as widely as was asked for.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_metadata::controller::AUDIT_TOPIC_ID;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use chronik_protocol::messages::{ProduceRequest, ProduceResponse};
use chronik_protocol::types::{LeaderEpoch, PartitionKey};
use chronik_protocol::validate;
use chronik_replication::Acks;
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant, timeout_at};

use super::{Context, current_leader};
use crate::handlers::text;
use crate::partitions::{ProduceError, produce_rules};
use crate::quotas::Use;
use crate::topics::{self, Found};
use crate::turn::Turn;

/// The first version that names topics by id.
const FIRST_WITH_TOPIC_IDS: i16 = 13;

pub(crate) enum Answer {
    Response(ProduceResponse),
    Silence,
    Close(String),
}

/// A partition's answer, and what still has to happen before it is given.
struct Outcome {
    response: PartitionProduceResponse,
    ack: Option<oneshot::Receiver<Result<(), ProduceError>>>,
    /// Whether other replicas have to have the records.
    waits_for_others: bool,
    /// Set where records before these are missing here: whether they are elsewhere is to be found out before that is told.
    led: Option<Led>,
}

/// A partition that this broker leads, as far as it knew.
struct Led {
    key: PartitionKey,
    epoch: LeaderEpoch,
}

/// A topic's answer, and those of its partitions.
type Appended = (TopicProduceResponse, Vec<Outcome>);

pub(crate) async fn handle(cx: &Context<'_>, request: ProduceRequest) -> Answer {
    let acks = match request.acks {
        _ if names_twice(&request) => Err(ErrorCode::InvalidRequest),
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        _ => Err(ErrorCode::InvalidRequiredAcks),
    };
    let (is_silent, bytes) = (request.acks == 0, bytes_of(&request));
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let topics = append_all(cx, request.topic_data, acks).await;
    let is_in_doubt = topics.iter().flat_map(|(_, outcomes)| outcomes).any(|outcome| outcome.led.is_some());
    // One that is cut off does not know of a new leader.
    let is_caught_up = is_in_doubt && cx.broker.controller.catch_up().await.is_ok();
    let mut responses = Vec::with_capacity(topics.len());
    for (mut topic, outcomes) in topics {
        for outcome in outcomes {
            let is_refused_elsewhere = outcome.led.as_ref().is_some_and(|led| !is_caught_up || !still_leads(cx, led));
            topic.partition_responses.push(match is_refused_elsewhere {
                true => refused(ErrorCode::NotLeaderOrFollower, None).response(outcome.response.index),
                false => settle(outcome, deadline).await,
            });
        }
        responses.push(topic);
    }
    cx.charge(Use::Produce, bytes);
    if is_silent {
        return silence(&responses);
    }
    let mut response = ProduceResponse::default().with_responses(responses);
    current_leader::add_to_produce(cx, &mut response);
    Answer::Response(response)
}

/// Whether a partition is named more than once. Kafka stores only the last batch of such a one; no client names it so.
fn names_twice(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut seen = BTreeMap::<_, BTreeSet<_>>::new();
    partitions.take(2).count() > 1
        && request.topic_data.iter().any(|topic| {
            let seen = seen.entry((&topic.name, topic.topic_id)).or_default();
            topic.partition_data.iter().any(|data| !seen.insert(data.index))
        })
}

/// Bytes of records.
fn bytes_of(request: &ProduceRequest) -> usize {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|partition| partition.records.as_ref()).map(Bytes::len).sum()
}

/// With acks=0 there is no response to carry an error: the connection ends instead.
fn silence(responses: &[TopicProduceResponse]) -> Answer {
    let failed = responses
        .iter()
        .flat_map(|t| t.partition_responses.iter().map(move |p| (t, p)))
        .find(|(_, p)| p.error_code != 0);
    match failed {
        None => Answer::Silence,
        Some((topic, partition)) => {
            let error = ErrorCode::from_code(partition.error_code).map_or("an error", ErrorCode::name);
            Answer::Close(format!("produce with acks=0 to {}-{} failed: {error}", topic.name.0, partition.index))
        }
    }
}

/// Appends in the order of the request, at once unless that takes long: then other connections have their turn in between, and
/// later requests of this one wait.
async fn append_all(cx: &Context<'_>, topics: Vec<TopicProduceData>, acks: Result<Acks, ErrorCode>) -> Vec<Appended> {
    let image = cx.broker.controller.image();
    let clock = &*cx.broker.env.clock;
    let mut appended: Vec<Appended> = Vec::with_capacity(topics.len());
    let mut turn = Turn::begin(clock);
    for topic in topics {
        let found = if cx.version() >= FIRST_WITH_TOPIC_IDS {
            topics::find_by_id(&image, topic.topic_id)
        } else {
            topics::find_by_name(&image, &topic.name)
        };
        let mut outcomes = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            cx.pass_on(&mut turn, clock).await;
            let index = data.index;
            let outcome = append_partition(cx, &found, data, acks);
            outcomes.push(outcome.unwrap_or_else(|refused| refused.outcome(index)));
        }
        appended.push((TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.topic_id), outcomes));
    }
    cx.took_effect();
    appended
}

fn append_partition(
    cx: &Context<'_>,
    found: &Result<Found<'_>, ErrorCode>,
    data: PartitionProduceData,
    acks: Result<Acks, ErrorCode>,
) -> Result<Outcome, Refused> {
    let acks = acks.map_err(|error| refused(error, None))?;
    let topic = match found {
        // With an authorizer only other nodes get here.
        Ok(Found::Topic(topic)) if topic.id == AUDIT_TOPIC_ID && cx.access.is_none() => {
            return Err(refused(ErrorCode::InvalidTopicException, Some("__audit is read-only".into())));
        }
        Ok(Found::Topic(topic)) => topic,
        Ok(Found::Meta) => return Err(refused(ErrorCode::InvalidTopicException, Some("__meta is read-only".into()))),
        Err(error) => return Err(refused(*error, None)),
    };
    let partition = cx
        .broker
        .partitions
        .leader(topic, data.index)
        .map_err(|e| refused(topics::gone(e, cx.version() >= FIRST_WITH_TOPIC_IDS), None))?;
    let now_ms = cx.broker.env.clock.wall_ms();
    let config = partition.config();
    let rules = produce_rules(&cx.broker.settings.config(), &config, cx.version());
    let records = data.records.unwrap_or_default();
    let size = records.len();
    let batch = validate::validate(&records, &rules, now_ms).map_err(|e| invalid(&e))?;
    if batch.header.is_transactional() {
        return Err(refused(ErrorCode::InvalidTxnState, Some("no transaction is open for this producer".into())));
    }
    let count = batch.header.records_count;
    let is_replicated = topic.partition(data.index).is_some_and(|known| known.replicas().len() > 1);
    let epoch = partition.offsets().leader_epoch;
    let appended = partition.append(batch, acks, now_ms).map_err(|e| {
        let gone_by_id = e.code() == ErrorCode::UnknownTopicOrPartition && cx.version() >= FIRST_WITH_TOPIC_IDS;
        let refused = refused(if gone_by_id { ErrorCode::UnknownTopicId } else { e.code() }, Some(e.to_string()));
        let is_in_doubt = is_replicated && e.code() == ErrorCode::OutOfOrderSequenceNumber;
        let key = PartitionKey { topic_id: topic.id, index: data.index };
        Refused { led: is_in_doubt.then_some(Led { key, epoch }), ..refused }
    })?;
    cx.broker.metrics.produced(count as u64, size as u64);
    partition.traffic().produced(count as u64, size as u64);
    let response = PartitionProduceResponse::default()
        .with_index(data.index)
        .with_base_offset(appended.base_offset)
        .with_log_append_time_ms(appended.log_append_time_ms)
        .with_log_start_offset(appended.log_start_offset);
    let waits_for_others = acks == Acks::All && is_replicated;
    Ok(Outcome { response: response.with_error_message(None), ack: appended.ack, waits_for_others, led: None })
}

/// Waits until the records are held as widely as was asked for, at most until `deadline`, which is for other replicas to catch up: a local
/// sync ends or fails by itself.
async fn settle(outcome: Outcome, deadline: Instant) -> PartitionProduceResponse {
    let Outcome { response, ack, waits_for_others, .. } = outcome;
    let Some(ack) = ack else { return response };
    let held = async {
        match waits_for_others {
            true => timeout_at(deadline, ack).await.map_err(|_| ()),
            false => Ok(ack.await),
        }
    };
    let error = match held.await {
        Ok(Ok(Ok(()))) => return response,
        Ok(Ok(Err(e))) => refused(e.code(), Some(e.to_string())),
        // The partition was dropped with the answer pending: the broker is stopping.
        Ok(Err(_)) => refused(ErrorCode::NotLeaderOrFollower, None),
        Err(()) => refused(ErrorCode::RequestTimedOut, Some("not all in-sync replicas have the records yet".into())),
    };
    error.response(response.index)
}

/// Whether no other broker has become the leader meanwhile, as far as is known here. To an idempotent producer a missing record is the end.
fn still_leads(cx: &Context<'_>, led: &Led) -> bool {
    let image = cx.broker.controller.image();
    let known = image.topic_by_id(led.key.topic_id).and_then(|topic| topic.partition(led.key.index));
    known.is_some_and(|known| known.leader == cx.broker.settings.node_id() && known.leader_epoch == led.epoch)
}

/// Why a partition's records were not taken.
struct Refused {
    error: ErrorCode,
    message: Option<String>,
    record_errors: Vec<BatchIndexAndErrorMessage>,
    /// See [`Outcome::led`].
    led: Option<Led>,
}

impl Refused {
    fn outcome(mut self, index: i32) -> Outcome {
        let led = self.led.take();
        Outcome { response: self.response(index), ack: None, waits_for_others: false, led }
    }

    fn response(self, index: i32) -> PartitionProduceResponse {
        PartitionProduceResponse::default()
            .with_index(index)
            .with_error_code(self.error.code())
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(-1)
            .with_error_message(self.message.map(text))
            .with_record_errors(self.record_errors)
    }
}

fn refused(error: ErrorCode, message: Option<String>) -> Refused {
    Refused { error, message, record_errors: Vec::new(), led: None }
}

fn invalid(e: &validate::InvalidBatch) -> Refused {
    let errors = e.record_errors().iter().map(|r| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(r.batch_index)
            .with_batch_index_error_message(Some(text(r.message.to_string())))
    });
    Refused { record_errors: errors.collect(), ..refused(e.error_code(), Some(e.to_string())) }
}
