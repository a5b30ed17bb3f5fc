//! The last hour of a node's traffic and of its share of consumer lag. It takes at most 750 KB, whatever the size of
//! the cluster, and is lost when the node stops.

use std::collections::VecDeque;

use super::report::{LagAmount, LagSample, TrafficSample};

/// The interval between traffic samples in milliseconds.
pub(super) const TRAFFIC_INTERVAL_MS: i64 = 5_000;
/// The interval between lag samples in milliseconds.
pub(super) const LAG_INTERVAL_MS: i64 = 2 * TRAFFIC_INTERVAL_MS;
const HISTORY_MS: i64 = 3_600_000;
/// The number of groups with the highest lag that a sample keeps.
const MAX_LAGGING_GROUPS: usize = 60;
/// The number of most recently viewed groups that a sample also keeps.
const MAX_VIEWED_GROUPS: usize = 16;

/// A group's lag in 24 bytes. An unknown amount is NaN.
#[derive(Clone, Copy)]
pub(super) struct GroupLag {
    /// The hash of the group ID.
    group: u64,
    records: f32,
    seconds: f32,
    /// See [`LagSample::position`].
    position: Option<u32>,
}

struct LagSnapshot {
    time_ms: i64,
    groups: Box<[GroupLag]>,
    /// Whether the groups that are not in `groups` had no lag.
    is_complete: bool,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) traffic: VecDeque<TrafficSample>,
    lag: VecDeque<LagSnapshot>,
    /// The hashes of the most recently viewed groups, newest last.
    viewed: VecDeque<u64>,
}

impl GroupLag {
    pub(super) fn new(group: u64, lag: LagAmount, position: Option<u32>) -> Self {
        let records = lag.records.map_or(f32::NAN, |records| records as f32);
        GroupLag { group, records, seconds: lag.seconds.unwrap_or(f32::NAN), position }
    }

    fn amount(&self) -> LagAmount {
        let known = |value: f32| Some(value).filter(|value| !value.is_nan());
        LagAmount { records: known(self.records).map(|records| records as u64), seconds: known(self.seconds) }
    }
}

impl History {
    pub(super) fn add_traffic(&mut self, sample: TrafficSample) {
        push_bounded(&mut self.traffic, sample, (HISTORY_MS / TRAFFIC_INTERVAL_MS) as usize);
    }

    /// Stores a sample. `groups` are all groups whose lag is not 0.
    pub(super) fn add_lag(&mut self, time_ms: i64, mut groups: Vec<GroupLag>) {
        let is_complete = groups.len() <= MAX_LAGGING_GROUPS;
        if !is_complete {
            let find = |group: &u64| groups.iter().find(|lag| lag.group == *group).copied();
            let lag_of = |group: &u64| find(group).unwrap_or(GroupLag::new(*group, LagAmount::ZERO, None));
            let viewed: Vec<_> = self.viewed.iter().map(lag_of).collect();
            // `max` replaces NaN, so that groups with unknown lag come last.
            groups.select_nth_unstable_by(MAX_LAGGING_GROUPS, |a, b| b.records.max(0.0).total_cmp(&a.records.max(0.0)));
            groups.truncate(MAX_LAGGING_GROUPS);
            groups.extend(viewed);
        }
        let snapshot = LagSnapshot { time_ms, groups: groups.as_slice().into(), is_complete };
        push_bounded(&mut self.lag, snapshot, (HISTORY_MS / LAG_INTERVAL_MS) as usize);
    }

    /// Returns the samples of the group with this hash, and includes the group in the following samples.
    pub(super) fn view(&mut self, group: u64) -> Vec<LagSample> {
        self.viewed.retain(|viewed| *viewed != group);
        push_bounded(&mut self.viewed, group, MAX_VIEWED_GROUPS);
        let sample = |snapshot: &LagSnapshot| {
            let absent = if snapshot.is_complete { LagAmount::ZERO } else { LagAmount::UNKNOWN };
            let found = snapshot.groups.iter().find(|lag| lag.group == group);
            let lag = found.map_or(absent, GroupLag::amount);
            let position = found.and_then(|lag| lag.position);
            LagSample { time_ms: snapshot.time_ms, lag, position }
        };
        self.lag.iter().map(sample).collect()
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max_len: usize) {
    if queue.len() == max_len {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::activity::report::Rates;

    /// Returns `count` groups, each with its own number as its hash and its lag.
    fn lagging(count: u64) -> Vec<GroupLag> {
        (1..=count).map(|group| GroupLag::new(group, LagAmount { records: Some(group), seconds: None }, None)).collect()
    }

    #[test]
    fn history_keeps_the_most_lagging_and_the_viewed_groups() {
        let mut history = History::default();
        history.add_lag(0, lagging(3));
        history.add_lag(1, lagging(1_000));
        let records = |history: &mut History, group| -> Vec<_> {
            history.view(group).iter().map(|sample| sample.lag.records).collect()
        };
        assert_eq!(records(&mut history, 1_000), [Some(0), Some(1_000)]);
        assert_eq!(records(&mut history, 2), [Some(2), None]);
        assert_eq!(records(&mut history, 5_000), [Some(0), None]);
        history.add_lag(2, lagging(1_000));
        assert_eq!(records(&mut history, 2), [Some(2), None, Some(2)]);
        assert_eq!(records(&mut history, 5_000), [Some(0), None, Some(0)]);
    }

    #[test]
    fn history_stays_within_its_memory_budget() {
        let mut history = History::default();
        for time_ms in 0..1_000 {
            history.view(time_ms as u64);
            history.add_lag(time_ms, lagging(500));
            history.add_traffic(TrafficSample { time_ms, rates: Rates::default(), produce_ms: None });
        }
        let groups: usize = history.lag.iter().map(|snapshot| size_of_val(&*snapshot.groups)).sum();
        let bytes = groups
            + history.lag.capacity() * size_of::<LagSnapshot>()
            + history.traffic.capacity() * size_of::<TrafficSample>();
        assert_eq!((history.lag.len(), history.traffic.len()), (360, 720));
        assert!(bytes <= 750_000, "the history takes {bytes} bytes");
    }
}
