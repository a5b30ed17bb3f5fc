//! Produces records.

use std::collections::BTreeMap;
use std::fmt;

use axum::Json;
use axum::extract::Path;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_client::{Producer, ProducerOptions, partition_for_key};
use chronik_security::acl::{Operation, ResourceType};
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::{Encoding, MAX_LIMIT, select_partitions};
use crate::clients::KAFKA_REQUEST_TIMEOUT;
use crate::context::Context;
use crate::error::{Error, ErrorBody, Result};
use crate::json::Int64;

/// The records to produce. Those for the same partition form one batch, which is written completely or not at all.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRecords {
    #[schema(min_items = 1, max_items = 1000)]
    #[serde(deserialize_with = "first_records")]
    records: Vec<NewRecord>,
}

/// A record to produce.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<NewPayload>,
    /// The value. Null or no value produces a tombstone.
    value: Option<NewPayload>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    /// The default is the partition that the Java client would choose for the key, or any partition if there is no key.
    partition: Option<i32>,
    /// The timestamp in milliseconds since the Unix epoch. The default is the current time.
    timestamp_ms: Option<u64>,
}

/// A header to produce.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    name: String,
    value: Option<NewPayload>,
}

/// A string, which is stored as UTF-8, or an object as in the records that the API returns.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum NewPayload {
    Text(String),
    Encoded { encoding: Encoding, data: String },
}

// A derived implementation would first copy any JSON value into a tree that is many times as large.
impl<'de> Deserialize<'de> for NewPayload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_any(PayloadVisitor)
    }
}

struct PayloadVisitor;

impl<'de> Visitor<'de> for PayloadVisitor {
    type Value = NewPayload;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, or an object with the fields encoding and data")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<NewPayload, E> {
        Ok(NewPayload::Text(text.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> std::result::Result<NewPayload, A::Error> {
        #[derive(Deserialize)]
        struct Encoded {
            encoding: Encoding,
            data: String,
        }
        let Encoded { encoding, data } = Encoded::deserialize(MapAccessDeserializer::new(map))?;
        Ok(NewPayload::Encoded { encoding, data })
    }
}

/// Keeps at most one record more than is allowed, because a body can have over a million empty ones.
fn first_records<'de, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Vec<NewRecord>, D::Error> {
    deserializer.deserialize_seq(RecordsVisitor)
}

struct RecordsVisitor;

impl<'de> Visitor<'de> for RecordsVisitor {
    type Value = Vec<NewRecord>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> std::result::Result<Vec<NewRecord>, A::Error> {
        let mut records = Vec::new();
        while let Some(record) = items.next_element::<NewRecord>()? {
            records.push(record);
            if records.len() > MAX_LIMIT {
                IgnoredAny.visit_seq(items)?;
                break;
            }
        }
        Ok(records)
    }
}

/// The result of each record, in the order of the request.
#[derive(Serialize, ToSchema)]
pub(crate) struct ProducedRecords {
    records: Vec<ProducedRecord>,
}

/// Where a record was written, or why it was not.
#[derive(Serialize, ToSchema)]
struct ProducedRecord {
    partition: i32,
    offset: Option<Int64>,
    error: Option<ErrorBody>,
}

/// Produce records
///
/// Needs WRITE on the topic, which must exist. The records are written with `acks=all`. If no record is written, the
/// response is an error. If only some partitions fail, their records have an `error`.
#[utoipa::path(post, path = "/topics/{topic}/records", tag = "records", request_body = NewRecords,
    responses((status = OK, description = "The results.", body = ProducedRecords)))]
pub(crate) async fn produce_records(
    context: Context,
    Path(topic): Path<String>,
    Json(NewRecords { records }): Json<NewRecords>,
) -> Result<Json<ProducedRecords>> {
    if !(1..=MAX_LIMIT).contains(&records.len()) {
        return Err(Error::invalid(format!("the number of records must be between 1 and {MAX_LIMIT}")));
    }
    let view = context.view("POST /api/v1/topics/{topic}/records");
    view.require(Operation::Write, ResourceType::Topic, &topic)?;
    let account = context.state.accounts.of(&context.caller);
    let mut client = context.client().await;
    let options = ProducerOptions { auto_create: false, delivery_timeout: KAFKA_REQUEST_TIMEOUT, ..Default::default() };
    let mut producer = match view.image.topic(&topic).and_then(|topic| account.take_producer(topic)) {
        Some(producer) => producer,
        None => Producer::open(&mut client, &topic, options).await?,
    };
    let info = producer.topic();
    let count = info.partitions.len();
    let online = info.partitions.iter().filter(|p| p.leader >= 0).collect::<Vec<_>>();
    let choice = context.state.gateway.env().random.next_u64() as usize % online.len().max(1);
    let any_partition = online.get(choice).map_or(0, |partition| partition.index);
    let mut partitions = Vec::new();
    for record in records {
        let key = decode(record.key)?;
        let value = decode(record.value)?;
        let all = select_partitions(count, &topic, record.partition)?;
        let by_key = || key.as_ref().map_or(any_partition, |key| partition_for_key(key, all.end));
        let partition = record.partition.unwrap_or_else(by_key);
        let headers = record.headers.into_iter().map(|header| Ok((header.name, decode(header.value)?)));
        let headers = headers.collect::<Result<Vec<_>>>()?;
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        let timestamp_ms = record.timestamp_ms.map_or(Ok(context.now_ms()), i64::try_from);
        let timestamp_ms =
            timestamp_ms.map_err(|_| Error::invalid("timestamp_ms must fit into a signed 64-bit integer"))?;
        producer.push(Some(partition), timestamp_ms, key.as_deref(), value.as_deref(), &headers);
        partitions.push(partition);
    }
    let batches = producer.flush(&mut client).await.into_iter();
    let mut results: BTreeMap<_, _> =
        batches.map(|batch| (batch.partition, batch.result.map_err(Error::from))).collect();
    if results.values().all(Result::is_ok) {
        account.keep_producer(producer);
    } else if results.values().all(Result::is_err)
        && let Some((_, Err(error))) = results.pop_first()
    {
        return Err(error);
    }
    let result = |partition| match results.get_mut(&partition) {
        Some(Ok(next)) => {
            ProducedRecord { partition, offset: Some(Int64(std::mem::replace(next, *next + 1))), error: None }
        }
        failed => {
            ProducedRecord { partition, offset: None, error: failed.and_then(|r| Some(r.as_ref().err()?.body.clone())) }
        }
    };
    Ok(Json(ProducedRecords { records: partitions.into_iter().map(result).collect() }))
}

fn decode(payload: Option<NewPayload>) -> Result<Option<Vec<u8>>> {
    let decode = |payload| match payload {
        NewPayload::Encoded { encoding: Encoding::Base64, data } => {
            BASE64.decode(data).map_err(|error| Error::invalid(format!("data is not valid base64: {error}")))
        }
        NewPayload::Text(data) | NewPayload::Encoded { data, .. } => Ok(data.into_bytes()),
    };
    payload.map(decode).transpose()
}
