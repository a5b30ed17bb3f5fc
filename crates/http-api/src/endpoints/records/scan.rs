//! Merges the matching records of several partitions by timestamp, forward or backward, within a budget.
//!
//! Kafka's protocol only reads forward, so each partition is read in windows, which grow while they are cheap. The scan
//! always reads the partition whose next record could come first. Whenever it stops, its cursor resumes without
//! skipping or repeating a record.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use chronik_client::{ApiError, Client, ClientError, FetchLimits, Fetcher};
use chronik_protocol::error::ErrorCode;
use tokio::time::Instant;

use super::filter::Filter;
use super::{Record, RecordPage, Source};
use crate::error::{Error, Result};

/// The time after which a scan returns what it has found.
const SCAN_TIME: Duration = Duration::from_secs(3);
/// The size at which a response is complete. The matches that are not returned yet can take twice as much.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// The number of bytes that is fetched for each offset of a window, within the limits of [`FETCH_BYTES`].
const BYTES_PER_OFFSET: i64 = 512;
const FETCH_BYTES: Range<i64> = 16 << 10..1 << 20;
/// The size of a partition's first window, in offsets, is at most this.
const MAX_FIRST_WINDOW: usize = 64;

pub(super) struct ScanLimits {
    /// The maximum number of records to return.
    pub(super) records: usize,
    /// The number of records to examine. It can be exceeded by one window.
    pub(super) scanned: usize,
}

/// The offsets of a partition that remain to be read, or the reason why it cannot be read.
pub(super) struct PartitionRange {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    /// False if the offset for the start time could not be looked up. The cursor then omits the partition.
    pub(super) has_boundary: bool,
    pub(super) error: Option<ApiError>,
}

/// The state of one partition.
struct Lane {
    range: PartitionRange,
    /// The matches that have not been returned, in the order of the scan.
    matches: VecDeque<Record>,
    /// The timestamp of the record that the scan has reached, or `None` before the first window.
    reached_ms: Option<i64>,
    /// The size of the next window, in offsets.
    window: i64,
}

pub(super) struct Scan {
    topic: String,
    fetcher: Fetcher,
    filter: Filter,
    limits: ScanLimits,
    is_backward: bool,
    lanes: Vec<Lane>,
    deadline: Instant,
    scanned: usize,
    /// The size of all matches that have not been returned.
    buffered_bytes: usize,
    /// Whether the cursor has moved. Until then, the scan ignores its budget.
    has_progress: bool,
    /// Whether a broker has withheld records because the caller has exceeded a quota.
    is_throttled: bool,
}

impl Lane {
    fn has_unread(&self) -> bool {
        !self.range.offsets.is_empty() && self.range.error.is_none()
    }

    fn is_read(&self) -> bool {
        self.range.offsets.is_empty() && self.range.error.is_none()
    }
}

impl Scan {
    pub(super) fn new(
        source: Source,
        filter: Filter,
        limits: ScanLimits,
        is_backward: bool,
        ranges: Vec<PartitionRange>,
    ) -> Self {
        let window = (limits.records / ranges.len().max(1) + 1).min(MAX_FIRST_WINDOW) as i64;
        let lane = |range| Lane { range, matches: VecDeque::new(), reached_ms: None, window };
        Scan {
            fetcher: source.fetcher(FetchLimits { max_wait: Duration::ZERO, ..FetchLimits::default() }),
            topic: source.topic,
            filter,
            limits,
            is_backward,
            lanes: ranges.into_iter().map(lane).collect(),
            deadline: Instant::now() + SCAN_TIME,
            scanned: 0,
            buffered_bytes: 0,
            has_progress: false,
            is_throttled: false,
        }
    }

    pub(super) async fn run(mut self, client: &mut Client) -> Result<RecordPage> {
        let mut records = Vec::new();
        let mut response_bytes = 0;
        while records.len() < self.limits.records && response_bytes < MAX_RESPONSE_BYTES {
            let Some(index) = self.next_lane() else { break };
            match self.lanes[index].matches.pop_front() {
                Some(record) => {
                    (response_bytes, self.buffered_bytes) =
                        (response_bytes + record.bytes(), self.buffered_bytes - record.bytes());
                    records.push(record);
                }
                None => self.read_window(client, index, self.limits.records - records.len()).await?,
            }
        }
        if self.is_throttled && !self.has_progress {
            return Err(Error::throttled(client.throttle()));
        }
        let failed = self.lanes.iter().filter_map(|lane| Some((lane.range.partition, lane.range.error.as_ref()?)));
        Ok(RecordPage {
            records,
            scanned: self.scanned,
            is_complete: self.lanes.iter().all(|lane| lane.matches.is_empty() && lane.is_read()),
            cursor: self.cursor(),
            unavailable: failed.map(|(partition, error)| (partition.to_string(), error.to_string())).collect(),
        })
    }

    /// Returns the partition whose next match, or whose next unread record, comes first. Once the budget is used up,
    /// only the matches count.
    fn next_lane(&self) -> Option<usize> {
        let has_budget = self.scanned < self.limits.scanned
            && self.buffered_bytes < MAX_RESPONSE_BYTES
            && Instant::now() < self.deadline;
        let can_read = !self.is_throttled && (has_budget || !self.has_progress);
        let rank = |(index, lane): (usize, &Lane)| {
            let time_ms = match lane.matches.front() {
                Some(record) => Some(record.timestamp_ms),
                None if can_read && lane.has_unread() => lane.reached_ms,
                None => return None,
            };
            // A partition that has not been read yet has no time, which sorts first.
            Some((time_ms.map(|ms| if self.is_backward { !ms } else { ms }), index))
        };
        self.lanes.iter().enumerate().filter_map(rank).min().map(|(_, index)| index)
    }

    /// Reads the next window of a partition, and keeps at most `wanted` of its matches.
    async fn read_window(&mut self, client: &mut Client, index: usize, wanted: usize) -> Result<()> {
        let Scan { topic, fetcher, filter, is_backward, deadline, .. } = self;
        let lane = &mut self.lanes[index];
        let key = (topic.clone(), lane.range.partition);
        let Range { start, end } = lane.range.offsets.clone();
        // A backward window is lost if the deadline or a quota interrupts it. One offset always needs only one fetch.
        let max_size = if *is_backward && !self.has_progress { 1 } else { self.limits.scanned - self.scanned };
        let size = lane.window.min(end - start).min(max_size.max(1) as i64);
        let window = if *is_backward { end - size..end } else { start..start + size };
        fetcher.clear();
        fetcher.seek(topic, key.1, window.start);
        fetcher.limits.partition_max_bytes =
            size.saturating_mul(BYTES_PER_OFFSET).clamp(FETCH_BYTES.start, FETCH_BYTES.end) as i32;
        let mut found = WindowMatches::default();
        let mut position = window.start;
        let mut reached_ms = None;
        let mut fetches = 0;
        while position < window.end
            && (*is_backward || !found.is_full(wanted))
            && (fetches == 0 || Instant::now() < *deadline)
        {
            let records = match fetch(fetcher, client, &key, position).await? {
                Ok(records) => records,
                Err(_) if !client.throttle().is_zero() => {
                    self.is_throttled = true;
                    break;
                }
                Err(error) => {
                    lane.range.error = Some(error);
                    return Ok(());
                }
            };
            let next = fetcher.positions().get(&key).copied().unwrap_or(window.end);
            // If a fetch makes no progress, compaction has removed the rest of the partition.
            (position, fetches) = (if next > position { next } else { window.end }, fetches + 1);
            for record in records.iter().take_while(|record| record.offset < window.end) {
                if !*is_backward && found.is_full(wanted)
                    || self.scanned.is_multiple_of(64) && fetches > 1 && Instant::now() >= *deadline
                {
                    position = record.offset.0;
                    break;
                }
                self.scanned += 1;
                reached_ms = if *is_backward { reached_ms.or(Some(record.timestamp)) } else { Some(record.timestamp) };
                if filter.matches(record)? {
                    found.push(Record::new(key.1, record), wanted);
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        match *is_backward {
            // The newest part of the window is unread, so its matches cannot be returned.
            true if position < window.end => return Ok(()),
            true => lane.range.offsets.end = found.dropped_offset.map_or(window.start, |offset| offset + 1),
            false => lane.range.offsets.start = position.min(window.end),
        }
        lane.matches = if *is_backward { found.records.into_iter().rev().collect() } else { found.records };
        lane.reached_ms = reached_ms.or(lane.reached_ms);
        lane.window = if fetches == 1 { lane.window.max(size.saturating_mul(4)) } else { size };
        self.has_progress |= fetches > 0;
        self.buffered_bytes += found.bytes;
        Ok(())
    }

    /// Returns the boundary between the returned and the other records of each partition, as in `0:17,1:42`.
    fn cursor(&self) -> String {
        let boundary = |lane: &Lane| match (lane.matches.front(), self.is_backward) {
            (Some(record), _) => record.offset.0 + i64::from(self.is_backward),
            (None, true) => lane.range.offsets.end,
            (None, false) => lane.range.offsets.start,
        };
        let lanes = self.lanes.iter().filter(|lane| lane.range.has_boundary);
        chronik_admin::join(lanes.map(|lane| format!("{}:{}", lane.range.partition, boundary(lane))), ",")
    }
}

/// The last matches of a window, in offset order.
#[derive(Default)]
struct WindowMatches {
    records: VecDeque<Record>,
    bytes: usize,
    /// The highest offset of a match that did not fit.
    dropped_offset: Option<i64>,
}

impl WindowMatches {
    fn is_full(&self, wanted: usize) -> bool {
        self.records.len() >= wanted || self.bytes >= MAX_RESPONSE_BYTES
    }

    fn push(&mut self, record: Record, wanted: usize) {
        while self.is_full(wanted)
            && let Some(dropped) = self.records.pop_front()
        {
            (self.bytes, self.dropped_offset) = (self.bytes - dropped.bytes(), Some(dropped.offset.0));
        }
        self.bytes += record.bytes();
        self.records.push_back(record);
    }
}

/// Fetches from one partition at `position`. The inner error affects only that partition. It includes the empty
/// response that a throttled client gets.
async fn fetch(
    fetcher: &mut Fetcher,
    client: &mut Client,
    key: &(String, i32),
    position: i64,
) -> Result<super::PartitionResult<Vec<chronik_client::FetchedRecord>>> {
    let fetched = match fetcher.poll(client).await {
        Err(ClientError::Records(reason)) => {
            return Ok(Err(ApiError { message: Some(reason), ..ErrorCode::InvalidRecord.into() }));
        }
        fetched => fetched?.pop(),
    };
    match fetched.map(|fetched| (fetched.result, fetched.end)) {
        Some((Err(error), _)) if error.is(ErrorCode::TopicAuthorizationFailed) => Err(error.into()),
        // The high watermark of a new leader can be behind that of its predecessor.
        Some((Ok(_), end)) if end <= position => Ok(Err(ErrorCode::OffsetNotAvailable.into())),
        Some((result, _)) => Ok(result),
        None => {
            Ok(Err(fetcher.unavailable().get(key).map_or(ErrorCode::LeaderNotAvailable.into(), |u| u.reason.clone())))
        }
    }
}

pub(super) fn parse_cursor(cursor: &str) -> Result<BTreeMap<i32, i64>> {
    let parse = |entry: &str| {
        let (partition, offset) = entry.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok().filter(|offset| *offset >= 0)?))
    };
    let invalid = || Error::invalid("cursor must be the cursor of an earlier response, such as 0:17,1:42");
    cursor.split_terminator(',').map(parse).collect::<Option<_>>().ok_or_else(invalid)
}
