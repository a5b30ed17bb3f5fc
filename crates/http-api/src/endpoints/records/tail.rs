//! Streams the records that arrive in a topic.

use std::time::Duration;

use axum::Extension;
use axum::extract::{Path, Query};
use axum::response::Response;
use chronik_broker::{Limit, ResponseMeter};
use chronik_client::{Client, FetchLimits, Fetcher, OffsetSpec};
use chronik_protocol::error::ErrorCode;
use serde::Serialize;
use tokio::time::sleep;

use super::filter::{Filter, record_params};
use super::{Record, Source};
use crate::clients::{LOOKUP_TIMEOUT, new_client};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::guard::charge_time;
use crate::stream::{self, EventSender};

/// The pause between fetches. With [`LIMITS`], it bounds the work of one stream.
const FETCH_INTERVAL: Duration = Duration::from_millis(250);
const LIMITS: FetchLimits =
    FetchLimits { max_wait: Duration::ZERO, min_bytes: 1, max_bytes: 1 << 20, partition_max_bytes: 256 << 10 };
/// The maximum number of records in one event. Of more matches, only the newest are sent.
const MAX_EVENT_RECORDS: usize = 200;
/// The size at which an event takes no more records.
const MAX_EVENT_BYTES: usize = 1 << 20;
/// The number of offsets by which the stream can trail a partition before it skips to the end.
const MAX_BACKLOG: i64 = 5_000;

record_params! { struct TailParams {} }

/// The data of a `records` event.
#[derive(Default, Serialize)]
struct Batch {
    records: Vec<Record>,
    skipped: u64,
    unavailable: Vec<i32>,
}

/// Stream new records
///
/// Returns a stream of server-sent events. A `records` event has the data `{"records", "skipped", "unavailable"}`: the
/// new matching records, the number of records that were left out because they arrived too fast, and the partitions
/// that cannot be read. The first event has no records, and marks the start. The events `heartbeat` and `end` are those
/// of `/events`. To read every record, use `GET /topics/{topic}/records` with `order=oldest` and its cursor.
#[utoipa::path(get, path = "/topics/{topic}/tail", tag = "records", params(TailParams),
    responses((status = OK, description = "The event stream.", content_type = "text/event-stream", body = String)))]
pub(crate) async fn tail_records(
    context: Context,
    Extension(meter): Extension<ResponseMeter>,
    Path(topic): Path<String>,
    Query(params): Query<TailParams>,
) -> Result<Response> {
    let filter = params.filter()?;
    let mut client = new_client(&context);
    let source = Source::open(&context, &mut client, topic, params.partition, params.isolation()).await?;
    // A frozen leader must not delay the caller's other tails for long.
    client.set_request_timeout(LOOKUP_TIMEOUT);
    let mut tail = Tail { fetcher: source.fetcher(LIMITS), context: context.clone(), client, source, filter };
    tail.start_missing_partitions().await?;
    let permit = context.state.accounts.of(&context.caller).admit_tail()?;
    Ok(stream::open(&context, meter, |events| async move {
        let _permit = permit;
        tail.run(&events).await
    }))
}

struct Tail {
    context: Context,
    client: Client,
    source: Source,
    fetcher: Fetcher,
    filter: Filter,
}

impl Tail {
    async fn run(&mut self, events: &EventSender) -> Error {
        let context = self.context.clone();
        let mut reported = self.unavailable();
        events.send("records", Batch { unavailable: reported.clone(), ..Batch::default() }).await;
        let account = context.state.accounts.of(&context.caller);
        loop {
            let permits = (account.admit_tail_fetch().await, context.state.admit_record_read().await);
            let batch = match charge_time(&context, self.next_batch()).await {
                Ok(batch) => batch,
                Err(error) => return error,
            };
            drop(permits);
            account.throttle(self.client.take_throttle());
            if !batch.records.is_empty() || batch.skipped > 0 || batch.unavailable != reported {
                reported.clone_from(&batch.unavailable);
                events.send("records", batch).await;
            }
            sleep(FETCH_INTERVAL).await;
        }
    }

    /// Starts to read the partitions that have no position yet at their ends, if their leaders are available.
    async fn start_missing_partitions(&mut self) -> Result<()> {
        let is_missing = |index: &i32| !self.fetcher.positions().contains_key(&(self.source.topic.clone(), *index));
        let missing: Vec<_> = self.source.partitions.clone().filter(is_missing).collect();
        if !missing.is_empty() {
            for (partition, end) in
                self.source.offsets(&mut self.client, missing.into_iter(), OffsetSpec::Latest).await?
            {
                if let Ok(end) = end {
                    self.fetcher.seek(&self.source.topic, partition, end);
                }
            }
        }
        Ok(())
    }

    fn unavailable(&self) -> Vec<i32> {
        let is_unavailable = |partition: &i32| {
            let key = (self.source.topic.clone(), *partition);
            !self.fetcher.positions().contains_key(&key) || self.fetcher.unavailable().contains_key(&key)
        };
        self.source.partitions.clone().filter(is_unavailable).collect()
    }

    async fn next_batch(&mut self) -> Result<Batch> {
        // A partition that stays unavailable is reported in the batch.
        let _ = self.start_missing_partitions().await;
        let mut batch = Batch::default();
        let mut matches = Vec::new();
        for fetched in self.fetcher.poll(&mut self.client).await? {
            let key = (fetched.topic, fetched.partition);
            for record in fetched.result? {
                if self.filter.matches(&record)? {
                    matches.push((key.1, record));
                }
                tokio::task::coop::consume_budget().await;
            }
            let backlog = self.fetcher.positions().get(&key).map_or(0, |position| fetched.end - position);
            if backlog > MAX_BACKLOG {
                batch.skipped += backlog.unsigned_abs();
                self.fetcher.seek(&key.0, key.1, fetched.end);
            }
        }
        if self.fetcher.unavailable().values().any(|state| state.reason.is(ErrorCode::UnknownTopicOrPartition)) {
            self.client.topic(&self.source.topic).await?;
        }
        matches.sort_by_key(|(_, record)| record.timestamp);
        let mut bytes = 0;
        for (partition, record) in matches.iter().rev().take(MAX_EVENT_RECORDS) {
            if bytes >= MAX_EVENT_BYTES {
                break;
            }
            let record = Record::new(*partition, record);
            bytes += record.bytes();
            batch.records.push(record);
        }
        batch.records.reverse();
        batch.skipped += (matches.len() - batch.records.len()) as u64;
        if batch.skipped > 0 {
            self.context.state.gateway.record_limit_hit(Limit::TailRecords);
        }
        batch.unavailable = self.unavailable();
        Ok(batch)
    }
}
