//! Looks up the timestamp of the oldest record that a group has not consumed, which gives the lag in seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::{Client, ClientError, FetchLimits, Fetcher, Isolation, OffsetSpec, TopicPartition};
use chronik_protocol::error::ErrorCode;
use tokio::time::timeout;

use crate::NODE_QUERY_TIMEOUT;

/// The limits of a fetch that needs only the first batch of each partition. The broker returns a larger batch only for
/// one partition per request, so large batches take several requests.
const LIMITS: FetchLimits = FetchLimits {
    max_wait: Duration::from_millis(100),
    min_bytes: 1,
    max_bytes: 16 << 20,
    partition_max_bytes: 64 << 10,
};

/// A partition and a committed offset in it.
pub type Position = (TopicPartition, i64);

/// The first record between a committed offset and the end of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRecord {
    /// A record with this timestamp, in milliseconds since the Unix epoch.
    At(i64),
    /// No record: the remaining offsets are transaction markers, or their records have been deleted.
    Absent,
}

/// The next records at the positions of the last lookup.
#[derive(Default)]
pub struct RecordTimes {
    found: BTreeMap<Position, NextRecord>,
    /// The topics that the user may not read. They are not fetched again, because the broker logs every denial.
    denied: BTreeSet<String>,
}

impl RecordTimes {
    /// Returns the next record at a position, or `None` if the lookup failed.
    pub fn get(&self, position: &Position) -> Option<NextRecord> {
        self.found.get(position).copied()
    }

    /// Looks up the positions in `ends`, which maps each to the end offset of its partition. Timestamps from the
    /// previous call are reused. Positions that cannot be read within a few seconds stay unknown.
    pub async fn look_up(&mut self, client: &mut Client, mut ends: BTreeMap<Position, i64>) {
        self.found.retain(|position, next| *next != NextRecord::Absent && ends.contains_key(position));
        ends.retain(|position, _| !self.found.contains_key(position) && !self.denied.contains(&position.0.0));
        if !ends.is_empty() && !matches!(timeout(NODE_QUERY_TIMEOUT, self.fetch(client, ends)).await, Ok(Ok(()))) {
            // A connection may still have the response to a fetch.
            client.disconnect();
        }
    }

    async fn fetch(&mut self, client: &mut Client, ends: BTreeMap<Position, i64>) -> Result<(), ClientError> {
        let partitions: BTreeSet<_> = ends.keys().map(|(tp, _)| tp).collect();
        let queries: Vec<_> = partitions.iter().map(|tp| (tp.0.clone(), tp.1, OffsetSpec::Earliest)).collect();
        let starts = client.list_offsets_once(&queries, Isolation::ReadUncommitted).await?.into_iter();
        let starts: BTreeMap<_, _> = starts.filter_map(|(topic, p, start)| Some(((topic, p), start.ok()?))).collect();
        // The offsets that remain to be searched, for each position.
        let mut pending = BTreeMap::new();
        for (position, end) in ends {
            match starts.get(&position.0).map(|start| position.1.max(*start)) {
                Some(start) if start < end => drop(pending.insert(position, start..end)),
                Some(_) => drop(self.found.insert(position, NextRecord::Absent)),
                None => {}
            }
        }
        let mut fetcher = Fetcher::new(Isolation::ReadUncommitted, LIMITS);
        while !pending.is_empty() {
            // A request has one offset per partition, so groups that share a partition take turns.
            fetcher.clear();
            let mut requested = BTreeMap::new();
            for ((tp, committed), range) in &pending {
                fetcher.seek(&tp.0, tp.1, range.start);
                requested.insert(tp.clone(), *committed);
            }
            for part in fetcher.poll(client).await? {
                let tp = (part.topic, part.partition);
                let (Some(committed), Some(&next)) = (requested.get(&tp), fetcher.positions().get(&tp)) else {
                    continue;
                };
                let position = (tp, *committed);
                let Some(range) = pending.remove(&position) else { continue };
                match part.result.map(|records| records.first().map(|record| record.timestamp)) {
                    Ok(Some(timestamp_ms)) => drop(self.found.insert(position, NextRecord::At(timestamp_ms))),
                    Ok(None) if next >= range.end => drop(self.found.insert(position, NextRecord::Absent)),
                    Ok(None) => drop(pending.insert(position, next..range.end)),
                    Err(e) if e.is(ErrorCode::TopicAuthorizationFailed) => drop(self.denied.insert(position.0.0)),
                    Err(_) => {}
                }
            }
            pending.retain(|(tp, _), _| !fetcher.unavailable().contains_key(tp));
        }
        Ok(())
    }
}
