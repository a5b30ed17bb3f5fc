//! Reading, searching, tailing and producing records.

mod filter;
pub(super) mod produce;
mod scan;
pub(super) mod tail;

use std::collections::BTreeMap;
use std::ops::Range;

use axum::Json;
use axum::extract::{Path, Query};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_client::{ApiError, Client, FetchLimits, FetchedRecord, Fetcher, Isolation, OffsetSpec};
use chronik_protocol::error::ErrorCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::filter::record_params;
use self::scan::{Scan, ScanLimits};
use crate::clients::{KAFKA_REQUEST_TIMEOUT, LOOKUP_TIMEOUT};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::{Int64, shortened, within};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 1_000;
const DEFAULT_SCAN_LIMIT: usize = 100_000;
const MAX_SCAN_LIMIT: usize = 10_000_000;
/// The maximum number of partitions that one request reads, so that its cursor fits into a URL.
const MAX_PARTITIONS: usize = 2_000;
/// The limit on the decoded records of one fetch, and so on the decompressed size of a batch.
const MAX_DECODED_BYTES: usize = 16 << 20;
/// The maximum number of headers that are returned for one record.
const MAX_HEADERS: usize = 1_000;
/// The length of the longest JSON escape sequence for one byte.
const MAX_ESCAPED_BYTES: usize = 6;

/// A record.
#[derive(Serialize, ToSchema)]
pub(crate) struct Record {
    partition: i32,
    offset: Int64,
    /// The timestamp in milliseconds since the Unix epoch, or -1 if there is none.
    timestamp_ms: i64,
    key: Option<Payload>,
    /// The value, or null for a tombstone.
    value: Option<Payload>,
    headers: Vec<Header>,
    /// The number of headers that were left out, if the record has more than 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_headers: Option<usize>,
}

/// A record header. A name of more than 512 bytes is shortened in the middle.
#[derive(Serialize, ToSchema)]
struct Header {
    name: String,
    value: Option<Payload>,
}

/// The bytes of a key or a value.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
struct Payload {
    encoding: Encoding,
    /// The unchanged text, or the base64 encoding of other bytes.
    data: String,
    bytes: usize,
}

/// `json` is text that is a JSON object or array. `base64` is for bytes that are not printable UTF-8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Encoding {
    Json,
    #[default]
    Text,
    Base64,
}

/// The records that one request has found.
#[derive(Serialize, ToSchema)]
pub(crate) struct RecordPage {
    /// The records of each partition in offset order, with the partitions merged by timestamp.
    records: Vec<Record>,
    /// The number of records that were examined.
    scanned: usize,
    /// Whether all partitions were read to their end, or to their start with `order=newest`.
    is_complete: bool,
    /// The `cursor` parameter that continues after these records. With `order=oldest`, it also returns later records.
    cursor: String,
    /// The reason for each partition that could not be read, by partition index.
    unavailable: BTreeMap<String, String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum RecordOrder {
    Newest,
    Oldest,
}

record_params! {
    struct ReadParams {
        /// The direction. The default is `oldest` if `offset` or `timestamp_ms` is given, and otherwise `newest`.
        #[param(inline)]
        order: Option<RecordOrder>,
        /// Starts at this offset in each partition.
        #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
        offset: Option<Int64>,
        /// Starts at this time, in milliseconds since the Unix epoch.
        timestamp_ms: Option<u64>,
        /// Continues an earlier request, whose other parameters must be repeated.
        cursor: Option<String>,
        /// The maximum number of records to return. The default is 50. A response also has at most about 8 MiB.
        #[param(minimum = 1, maximum = 1000)]
        limit: Option<usize>,
        /// The number of records after which a search stops. The default is 100,000. It also stops after 3 seconds.
        #[param(minimum = 1, maximum = 10000000)]
        scan_limit: Option<usize>,
    }
}

/// Read or search records
///
/// Needs READ on the topic. The request joins no group and commits no offsets.
#[utoipa::path(get, path = "/topics/{topic}/records", tag = "records", params(ReadParams),
    responses((status = OK, description = "The matching records.", body = RecordPage)))]
pub(crate) async fn read_records(
    context: Context,
    Path(topic): Path<String>,
    Query(params): Query<ReadParams>,
) -> Result<Json<RecordPage>> {
    let limits = ScanLimits {
        records: within("limit", params.limit.unwrap_or(DEFAULT_LIMIT), MAX_LIMIT)?,
        scanned: within("scan_limit", params.scan_limit.unwrap_or(DEFAULT_SCAN_LIMIT), MAX_SCAN_LIMIT)?,
    };
    if params.offset.is_some() && params.timestamp_ms.is_some() {
        return Err(Error::invalid("give either offset or timestamp_ms, not both"));
    }
    if params.offset.is_some_and(|Int64(offset)| offset < 0) {
        return Err(Error::invalid("offset must not be negative"));
    }
    let has_start = params.offset.is_some() || params.timestamp_ms.is_some();
    let is_backward = params.order.map_or(!has_start, |order| order == RecordOrder::Newest);
    let filter = params.filter()?;
    let cursor = params.cursor.as_deref().map(scan::parse_cursor).transpose()?;
    let mut client = context.client().await;
    let source = Source::open(&context, &mut client, topic, params.partition, params.isolation()).await?;
    let start = match (params.offset, params.timestamp_ms) {
        // The record at the start is included in both directions.
        (Some(Int64(offset)), _) => Start::Offset(offset.saturating_add(is_backward.into())),
        (_, Some(time_ms)) => {
            Start::Time(i64::try_from(time_ms).unwrap_or(i64::MAX).saturating_add(is_backward.into()))
        }
        _ => Start::Offset(if is_backward { i64::MAX } else { 0 }),
    };
    let ranges = source.ranges(&mut client, &cursor.unwrap_or_default(), start, is_backward).await?;
    let _permit = context.state.admit_record_read().await;
    Scan::new(source, filter, limits, is_backward, ranges).run(&mut client).await.map(Json)
}

/// Returns the indexes of a topic's `count` partitions, or only `selected`.
pub(super) fn select_partitions(count: usize, topic: &str, selected: Option<i32>) -> Result<Range<i32>> {
    let all = 0..i32::try_from(count).unwrap_or(i32::MAX);
    match selected {
        None => Ok(all),
        Some(index) if all.contains(&index) => Ok(index..index + 1),
        Some(index) => Err(Error::kafka(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic {topic} has no partition {index}; it has {count} partitions"),
        )),
    }
}

/// The boundary between the records that a request reads and those that it does not.
enum Start {
    Offset(i64),
    Time(i64),
}

type PartitionResult<T> = std::result::Result<T, ApiError>;

/// The partitions that a request reads.
struct Source {
    topic: String,
    partitions: Range<i32>,
    isolation: Isolation,
}

impl Source {
    async fn open(
        context: &Context,
        client: &mut Client,
        topic: String,
        partition: Option<i32>,
        isolation: Isolation,
    ) -> Result<Source> {
        use chronik_security::acl::{Operation, ResourceType};
        // Each fetch is authorized too, but an empty topic needs none.
        context.view("GET /api/v1/topics/{topic}/records").require(Operation::Read, ResourceType::Topic, &topic)?;
        let partitions = select_partitions(client.topic(&topic).await?.partitions.len(), &topic, partition)?;
        if partitions.len() > MAX_PARTITIONS {
            return Err(Error::invalid(format!("the topic has more than {MAX_PARTITIONS} partitions, so select one")));
        }
        Ok(Source { topic, partitions, isolation })
    }

    fn fetcher(&self, limits: FetchLimits) -> Fetcher {
        let mut fetcher = Fetcher::new(self.isolation, limits);
        fetcher.max_decoded_bytes = MAX_DECODED_BYTES;
        fetcher
    }

    async fn offsets(
        &self,
        client: &mut Client,
        partitions: impl Iterator<Item = i32>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, PartitionResult<i64>>> {
        let queries: Vec<_> = partitions.map(|index| (self.topic.clone(), index, spec)).collect();
        let results = client.list_offsets_once(&queries, self.isolation).await?;
        Ok(results.into_iter().map(|(_, index, offset)| (index, offset)).collect())
    }

    /// Returns the offsets to read in each partition. `start` applies to the partitions that `cursor` omits. For an
    /// unavailable partition, returns the error and the offset at which a later request should start, if that is known.
    async fn ranges(
        &self,
        client: &mut Client,
        cursor: &BTreeMap<i32, i64>,
        start: Start,
        is_backward: bool,
    ) -> Result<Vec<scan::PartitionRange>> {
        client.set_request_timeout(LOOKUP_TIMEOUT);
        let firsts = self.offsets(client, self.partitions.clone(), OffsetSpec::Earliest).await?;
        // A leader that did not respond is not asked again. The others get more time, because they may read from disk.
        client.set_request_timeout(KAFKA_REQUEST_TIMEOUT);
        let available: Vec<_> = firsts.iter().filter(|(_, first)| first.is_ok()).map(|(index, _)| *index).collect();
        let ends = self.offsets(client, available.iter().copied(), OffsetSpec::Latest).await?;
        let times = match start {
            Start::Time(time_ms) => {
                let omitted = available.into_iter().filter(|index| !cursor.contains_key(index));
                self.offsets(client, omitted, OffsetSpec::At(time_ms)).await?
            }
            Start::Offset(_) => BTreeMap::new(),
        };
        let range = |partition: i32| {
            let lookup = |offsets: &BTreeMap<i32, PartitionResult<i64>>| {
                offsets.get(&partition).cloned().unwrap_or_else(|| Err(ErrorCode::LeaderNotAvailable.into()))
            };
            let boundary = match (cursor.get(&partition), &start) {
                (Some(offset), _) | (None, Start::Offset(offset)) => Ok(*offset),
                // No record is at or after the time.
                (None, Start::Time(_)) => lookup(&times).map(|offset| if offset < 0 { i64::MAX } else { offset }),
            };
            let within_log = || {
                let first = lookup(&firsts)?;
                let end = lookup(&ends)?;
                let boundary = boundary.clone()?.clamp(first.min(end), end);
                Ok(if is_backward { first.min(end)..boundary } else { boundary..end })
            };
            let (offsets, error) = within_log().map_or_else(|error| (None, Some(error)), |range| (Some(range), None));
            // A later request reads an unavailable partition from the same boundary.
            let has_boundary = boundary.is_ok();
            let retry_at = boundary.unwrap_or(0);
            scan::PartitionRange { partition, offsets: offsets.unwrap_or(retry_at..retry_at), has_boundary, error }
        };
        Ok(self.partitions.clone().map(range).collect())
    }
}

impl Record {
    fn new(partition: i32, record: &FetchedRecord) -> Self {
        let header = |header: &chronik_protocol::records::RecordHeader| Header {
            name: shortened(&header.key),
            value: header.value.as_deref().map(Payload::new),
        };
        Record {
            partition,
            offset: Int64(record.offset.0),
            timestamp_ms: record.timestamp,
            key: record.key.as_deref().map(Payload::new),
            value: record.value.as_deref().map(Payload::new),
            headers: record.headers.iter().take(MAX_HEADERS).map(header).collect(),
            omitted_headers: record.headers.len().checked_sub(MAX_HEADERS).filter(|count| *count > 0),
        }
    }

    /// Returns the approximate size in a response.
    fn bytes(&self) -> usize {
        let len = |payload: &Option<Payload>| payload.as_ref().map_or(0, |payload| payload.data.len());
        let headers = self
            .headers
            .iter()
            .map(|header| size_of::<Header>() + header.name.len() * MAX_ESCAPED_BYTES + len(&header.value));
        size_of::<Record>() + len(&self.key) + len(&self.value) + headers.sum::<usize>()
    }
}

impl Payload {
    fn new(bytes: &[u8]) -> Self {
        let is_printable = |text: &&str| !text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r'));
        let is_json = |text: &str| {
            text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        };
        let (encoding, data) = match str::from_utf8(bytes).ok().filter(is_printable) {
            Some(text) => (if is_json(text) { Encoding::Json } else { Encoding::Text }, text.to_owned()),
            None => (Encoding::Base64, BASE64.encode(bytes)),
        };
        Payload { encoding, data, bytes: bytes.len() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_is_text_only_if_it_is_printable_utf8() {
        let cases: [(&[u8], _, _); 6] = [
            (br#" {"id": 12345678901234567890}"#, Encoding::Json, r#" {"id": 12345678901234567890}"#),
            (b"{broken", Encoding::Text, "{broken"),
            ("größe\n".as_bytes(), Encoding::Text, "größe\n"),
            (b"", Encoding::Text, ""),
            (b"\0\0\0\x01", Encoding::Base64, "AAAAAQ=="),
            (b"\xff", Encoding::Base64, "/w=="),
        ];
        for (bytes, encoding, data) in cases {
            assert_eq!(Payload::new(bytes), Payload { encoding, data: data.to_owned(), bytes: bytes.len() });
        }
    }
}
