//! Consumer lag on the partitions that this broker leads, in offsets and in seconds. Metrics and the HTTP API both
//! report it.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use chronik_metadata::Topic;
use chronik_protocol::batch::{BatchHeader, batch_headers};
use chronik_protocol::types::{Offset, PartitionId};

use super::MonitoredBroker;
use crate::context::state::Session;
use crate::partitions::Partition;

/// The number of append times in each of the cache's two generations. It fills a hash table of 280 KB.
const MAX_CACHED_TIMES: usize = 14_336;
/// The cached value if the unread offsets are only transaction markers.
const NO_RECORD: i64 = i64::MAX;

/// How much work a lookup of an append time may do if the time is not cached.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    CacheOnly,
    /// Read the log if it is open. Otherwise an unused log would be opened again and again.
    OpenLogs,
    AnyLog,
}

impl Lookup {
    /// Returns the lookup for a pass over all groups that has found `cached` times in the cache. If the cache could not
    /// keep more times, every pass would open the same logs again. The margin is for the times that this pass adds.
    pub(super) fn for_all_groups(cached: usize) -> Lookup {
        if cached < MAX_CACHED_TIMES / 8 * 7 { Lookup::AnyLog } else { Lookup::OpenLogs }
    }
}

/// A cache of the times at which the records at committed offsets were appended, in milliseconds since the Unix epoch.
/// The key is a hash of the position.
#[derive(Default)]
pub(crate) struct AppendTimes {
    current: HashMap<u64, i64, foldhash::fast::FixedState>,
    previous: HashMap<u64, i64, foldhash::fast::FixedState>,
}

impl AppendTimes {
    fn get(&mut self, key: u64) -> Option<i64> {
        self.current.get(&key).copied().or_else(|| {
            let time_ms = self.previous.remove(&key)?;
            self.insert(key, time_ms);
            Some(time_ms)
        })
    }

    fn insert(&mut self, key: u64, time_ms: i64) {
        if self.current.len() == MAX_CACHED_TIMES {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(key, time_ms);
    }
}

/// Returns a hash that is the same in every process.
pub(super) fn stable_hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Returns whether a broker in this state reports on the partitions that it leads. A broker whose metadata cannot
/// advance does not, because its successor reports on the same partitions.
pub(super) fn reports_as_leader(session: Session) -> bool {
    !matches!(session, Session::Isolated | Session::FencedForDisk)
}

/// Returns the number of offsets between `committed` and `end`. The committed offset can be past the end of a partition
/// that was truncated.
pub(super) fn unread_offsets(committed: Offset, end: Offset) -> i64 {
    end.0.saturating_sub(committed.0).max(0)
}

/// Returns the seconds since the first record in `committed..end` was appended, 0 if there is no such record, or `None`
/// if it is unknown. May block on the disk.
pub(super) fn seconds(
    broker: &MonitoredBroker,
    (topic, index): (&Topic, PartitionId),
    (committed, end): (Offset, Offset),
    lookup: Lookup,
) -> Option<f64> {
    if committed >= end {
        return Some(0.0);
    }
    // That there is no record stays true only until the end offset changes.
    let record_key = stable_hash((topic.id, index, committed));
    let no_record_key = || stable_hash((record_key, end));
    let cached = {
        let mut cache = broker.append_times.lock();
        cache.get(record_key).or_else(|| cache.get(no_record_key()))
    };
    let time_ms = cached.or_else(|| {
        let partition = match lookup {
            Lookup::CacheOnly => None,
            Lookup::OpenLogs => broker.partitions.get_if_open(topic.id, index),
            Lookup::AnyLog => broker.partitions.get_leader(topic, index).ok(),
        };
        let time_ms = appended_ms(&*partition?, committed)?;
        broker.append_times.lock().insert(if time_ms == NO_RECORD { no_record_key() } else { record_key }, time_ms);
        Some(time_ms)
    })?;
    Some(broker.env.clock.wall_ms().saturating_sub(time_ms).max(0) as f64 / 1_000.0)
}

/// Returns a value of [`AppendTimes`], or `None` if the record cannot be read.
fn appended_ms(partition: &Partition, committed: Offset) -> Option<i64> {
    let offsets = partition.offsets();
    let next = skip_markers(partition, committed.max(offsets.log_start), offsets.high_watermark);
    if next >= offsets.high_watermark {
        return Some(NO_RECORD);
    }
    // Without a sampled append time, the batch's maximum timestamp is the best estimate.
    partition.with_log(|log| log.append_times().estimate_ms(next)).or_else(|| {
        let batch = partition.reader().read(next, 1, true, offsets.high_watermark).ok()?;
        BatchHeader::parse(&batch).map(|header| header.max_timestamp)
    })
}

/// Returns the first offset in `from..end` that is not a transaction marker, or `end` if there is none. Returns
/// `from` without reading the log if the range is too long for one small read.
fn skip_markers(partition: &Partition, from: Offset, end: Offset) -> Offset {
    const MAX_MARKERS: i64 = 100;
    const READ_BYTES: usize = 8 << 10;
    if !(1..=MAX_MARKERS).contains(&(end.0 - from.0)) {
        return from;
    }
    let batches = partition.reader().read(from, READ_BYTES, false, end).unwrap_or_default();
    batch_headers(&batches).take_while(BatchHeader::is_control).last().map_or(from, |marker| marker.next_offset())
}
