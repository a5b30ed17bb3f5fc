//! Agreement on the wall-clock time, so that one node's wrong clock cannot make anything expire early
//! (`docs/decisions/metadata.md`).
//!
//! Each node regularly sends a [`ClockReport`] to the active controller, whose [`ClockReports`] respond with a
//! [`ClusterTime`]. The node keeps the response in a [`TimeEstimate`]. Both sides advance the times that they have
//! received with their monotonic clocks. In this module, `now_ms` is always monotonic time in milliseconds, and all
//! other times are milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use chronik_protocol::types::BrokerId;
use serde::{Deserialize, Serialize};

use crate::Image;

/// The largest difference in milliseconds at which two clocks agree.
pub const TOLERANCE_MS: u64 = 2_000;
/// The time in milliseconds between two reports of a node.
pub const REPORT_INTERVAL_MS: u64 = 1_000;
/// The time in milliseconds for which the controller uses a report.
const REPORT_LIFETIME_MS: u64 = 3 * REPORT_INTERVAL_MS;
/// The time in milliseconds for which the only voter waits for another node's report before it trusts its own clock.
const ONLY_VOTER_WAIT_MS: u64 = 2 * REPORT_INTERVAL_MS;
/// The smallest change in milliseconds of the agreed time that a node adopts. Smaller ones are network jitter.
const MIN_STEP_MS: i64 = 500;
/// The time in milliseconds for which the agreed time must be earlier than a node's estimate before the node adopts it.
/// Delayed reports look like clocks that are behind, but only until they expire.
const BACKWARD_STEP_DELAY_MS: u64 = REPORT_LIFETIME_MS + 2 * REPORT_INTERVAL_MS;

/// What the cluster knows about the current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterTime {
    /// The time that enough clocks support.
    Agreed(i64),
    /// The clocks differ, and there are too few of them to tell which is wrong.
    Disputed {
        /// The earliest time that may be correct.
        earliest_ms: i64,
        /// The latest time that may be correct.
        latest_ms: i64,
    },
    /// There is no other clock, so the node uses its own.
    Alone,
}

impl ClusterTime {
    /// Returns the earliest and the latest time that may be correct, on a node whose own clock reads `local_ms`.
    pub fn bounds(self, local_ms: i64) -> (i64, i64) {
        match self {
            ClusterTime::Agreed(agreed_ms) if agreed_ms.abs_diff(local_ms) > TOLERANCE_MS => (agreed_ms, agreed_ms),
            ClusterTime::Agreed(_) | ClusterTime::Alone => (local_ms, local_ms),
            ClusterTime::Disputed { earliest_ms, latest_ms } => (earliest_ms, latest_ms.max(earliest_ms)),
        }
    }

    fn advanced_by(self, elapsed_ms: u64) -> ClusterTime {
        let advance = |time_ms: i64| time_ms.saturating_add_unsigned(elapsed_ms);
        match self {
            ClusterTime::Agreed(agreed_ms) => ClusterTime::Agreed(advance(agreed_ms)),
            ClusterTime::Disputed { earliest_ms, latest_ms } => {
                ClusterTime::Disputed { earliest_ms: advance(earliest_ms), latest_ms: advance(latest_ms) }
            }
            ClusterTime::Alone => ClusterTime::Alone,
        }
    }

    fn agreed_ms(self) -> Option<i64> {
        if let ClusterTime::Agreed(agreed_ms) = self { Some(agreed_ms) } else { None }
    }
}

/// A node's report of its clock to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// The ID of the reporting node.
    pub node_id: BrokerId,
    /// The reading of the node's own wall clock.
    pub local_ms: i64,
    /// The node's [`TimeEstimate`], or `None` if it has received no time since it started.
    pub estimate: Option<ClusterTime>,
}

/// The recent clock reports that the active controller has received.
#[derive(Debug)]
pub struct ClockReports {
    started_ms: u64,
    /// The latest report of each node, and the monotonic time of its arrival.
    reports: BTreeMap<BrokerId, (ClockReport, u64)>,
}

impl ClockReports {
    /// Creates the empty set of reports for a controller that is elected at `now_ms`.
    pub fn new(now_ms: u64) -> Self {
        ClockReports { started_ms: now_ms, reports: BTreeMap::new() }
    }

    /// Records a report and returns the time for its sender. `None` means that the sender should keep its estimate.
    pub fn exchange(&mut self, now_ms: u64, image: &Image, report: ClockReport) -> Option<ClusterTime> {
        image.quorum().find(|member| member.node_id() == report.node_id)?;
        self.reports.insert(report.node_id, (report, now_ms));
        self.reports.retain(|_, (_, at_ms)| now_ms.saturating_sub(*at_ms) <= REPORT_LIFETIME_MS);
        if image.quorum().nth(1).is_none() {
            return Some(ClusterTime::Alone);
        }
        // Any majority of the voters has more clocks than this, so every cluster that has a controller gets a time.
        let max_wrong = (image.voters().count() / 2).max(1);
        let clocks = self.sorted_times(now_ms, |report| Some(report.local_ms));
        // If there are at most `max_wrong` wrong clocks, a correct one lies in this range.
        let range = clocks.get(max_wrong).map(|latest_ms| (clocks[clocks.len() - 1 - max_wrong], *latest_ms));
        let is_narrow = |(earliest_ms, latest_ms): (i64, i64)| earliest_ms.abs_diff(latest_ms) <= TOLERANCE_MS;
        if clocks.len() > 2 * max_wrong || range.is_some_and(is_narrow) {
            return median(&clocks).map(ClusterTime::Agreed);
        }
        // A time that was agreed earlier is still valid, because it has advanced with monotonic clocks.
        if let Some(agreed_ms) = median(&self.sorted_times(now_ms, |report| report.estimate?.agreed_ms())) {
            return report
                .estimate
                .and_then(ClusterTime::agreed_ms)
                .is_none()
                .then_some(ClusterTime::Agreed(agreed_ms));
        }
        if let Some((earliest_ms, latest_ms)) = range {
            return Some(ClusterTime::Disputed { earliest_ms, latest_ms });
        }
        let is_only_voter = image.voters().all(|voter| voter.node_id() == report.node_id);
        let has_waited = now_ms.saturating_sub(self.started_ms) >= ONLY_VOTER_WAIT_MS;
        (is_only_voter && has_waited && report.estimate.is_none()).then_some(ClusterTime::Alone)
    }

    /// Returns one of the times in each report, advanced to `now_ms`.
    fn sorted_times(&self, now_ms: u64, time_ms: fn(&ClockReport) -> Option<i64>) -> Vec<i64> {
        let advanced = self.reports.values().filter_map(|(report, at_ms)| {
            time_ms(report).map(|time_ms| time_ms.saturating_add_unsigned(now_ms.saturating_sub(*at_ms)))
        });
        let mut times: Vec<_> = advanced.collect();
        times.sort_unstable();
        times
    }
}

/// Returns the middle value, or the lower of the two middle values.
fn median(sorted: &[i64]) -> Option<i64> {
    sorted.get(sorted.len().saturating_sub(1) / 2).copied()
}

/// A node's estimate of the cluster's time.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeEstimate {
    /// The adopted time, and the monotonic time at which it was current.
    adopted: Option<(ClusterTime, u64)>,
    /// The monotonic time since which all responses have been earlier than the adopted time.
    earlier_since_ms: Option<u64>,
}

impl TimeEstimate {
    /// The estimate of a node that uses its own clock.
    pub const ALONE: TimeEstimate = TimeEstimate { adopted: Some((ClusterTime::Alone, 0)), earlier_since_ms: None };

    /// Returns the current time, or `None` if no time has been received. Calls `now_ms` only if it is needed.
    pub fn current(&self, now_ms: impl FnOnce() -> u64) -> Option<ClusterTime> {
        let (time, at_ms) = self.adopted?;
        Some(if time == ClusterTime::Alone { time } else { time.advanced_by(now_ms().saturating_sub(at_ms)) })
    }

    /// Applies the response to a report that was sent at the monotonic time `sent_ms`.
    pub fn update(&mut self, time: ClusterTime, sent_ms: u64, now_ms: u64) {
        let round_trip_ms = now_ms.saturating_sub(sent_ms);
        if round_trip_ms > TOLERANCE_MS {
            return;
        }
        let time = time.advanced_by(round_trip_ms / 2);
        let old_ms = self.current(|| now_ms).and_then(ClusterTime::agreed_ms);
        let step_ms = time.agreed_ms().zip(old_ms).map(|(new_ms, old_ms)| new_ms.saturating_sub(old_ms));
        let is_earlier = step_ms.is_some_and(|step_ms| step_ms <= -MIN_STEP_MS);
        self.earlier_since_ms = is_earlier.then_some(self.earlier_since_ms.unwrap_or(now_ms));
        let stays_earlier = self.earlier_since_ms.is_some_and(|since_ms| now_ms >= since_ms + BACKWARD_STEP_DELAY_MS);
        if stays_earlier || step_ms.is_none_or(|step_ms| step_ms >= MIN_STEP_MS) {
            *self = TimeEstimate { adopted: Some((time, now_ms)), earlier_since_ms: None };
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::types::{LeaderEpoch, Offset};

    use super::ClusterTime::{Agreed, Alone, Disputed};
    use super::*;
    use crate::record::{QuorumMember, Record};

    const NOW: i64 = 1_767_225_600_000;
    const DAY: i64 = 86_400_000;

    /// Returns the image of a cluster whose nodes count from 1, with the voters first.
    fn cluster(nodes: i32, voters: i32) -> Image {
        let member = |node_id: i32| {
            let role = if node_id <= voters { QuorumMember::VOTER } else { QuorumMember::OBSERVER };
            Record::QuorumMember(QuorumMember { member_id: node_id as u64, node_id, role, ..QuorumMember::default() })
        };
        let mut image = Image::default();
        image.apply(Offset(0), LeaderEpoch(1), &(1..=nodes).map(member).collect::<Vec<_>>());
        image
    }

    /// Returns the response to the last of the given reports from nodes 1, 2 and so on.
    fn respond(image: &Image, clocks: &[(i64, Option<ClusterTime>)]) -> Option<ClusterTime> {
        let (mut reports, mut response) = (ClockReports::new(0), None);
        for (node_id, &(local_ms, estimate)) in (1..).zip(clocks) {
            response = reports.exchange(0, image, ClockReport { node_id: BrokerId(node_id), local_ms, estimate });
        }
        response
    }

    #[test]
    fn minority_of_wrong_clocks_does_not_change_the_time() {
        for wrong in [NOW - DAY, NOW + DAY, i64::MIN, i64::MAX] {
            assert_eq!(respond(&cluster(3, 3), &[(wrong, None)]), None);
            assert_eq!(respond(&cluster(3, 3), &[NOW, NOW, wrong].map(|ms| (ms, None))), Some(Agreed(NOW)));
            assert_eq!(respond(&cluster(5, 5), &[(wrong, None); 2]), None);
            let clocks = [wrong, NOW, NOW, NOW, wrong].map(|ms| (ms, None));
            assert_eq!(respond(&cluster(5, 5), &clocks), Some(Agreed(NOW)));
        }
    }

    #[test]
    fn two_clocks_that_differ_need_an_earlier_agreement() {
        let (image, agreed) = (cluster(2, 1), Some(Agreed(NOW)));
        assert_eq!(respond(&image, &[(NOW, None), (NOW + 1_000, None)]), agreed);
        assert_eq!(respond(&image, &[(NOW, agreed), (NOW + DAY, None)]), agreed);
        assert_eq!(respond(&image, &[(NOW, agreed), (NOW + DAY, agreed)]), None);
        let disputed = Disputed { earliest_ms: NOW, latest_ms: NOW + DAY };
        assert_eq!(respond(&image, &[(NOW + DAY, Some(Alone)), (NOW, None)]), Some(disputed));
    }

    #[test]
    fn only_voter_trusts_its_clock_if_no_other_node_reports() {
        assert_eq!(respond(&cluster(1, 1), &[(NOW, None)]), Some(Alone));
        let (image, mut reports) = (cluster(2, 1), ClockReports::new(0));
        let report = |node_id| ClockReport { node_id, local_ms: NOW, estimate: None };
        for (now_ms, node_id, expected) in [(0, 1, None), (10_000, 2, None), (20_000, 1, Some(Alone))] {
            assert_eq!(reports.exchange(now_ms, &image, report(BrokerId(node_id))), expected, "at {now_ms} ms");
        }
    }

    #[test]
    fn own_clock_is_used_only_within_the_tolerance() {
        assert_eq!(Agreed(NOW).bounds(NOW + 2_000), (NOW + 2_000, NOW + 2_000));
        assert_eq!([NOW - 2_001, NOW + DAY].map(|local_ms| Agreed(NOW).bounds(local_ms)), [(NOW, NOW); 2]);
    }

    #[test]
    fn estimate_ignores_jitter_and_delayed_messages() {
        let mut estimate = TimeEstimate::default();
        // Returns the difference between the estimate and the true time after a response that is off by `error_ms`.
        let mut error_after = |error_ms: i64, sent_ms: u64, now_ms: u64| {
            estimate.update(Agreed(NOW + sent_ms as i64 + error_ms), sent_ms, now_ms);
            estimate.current(|| now_ms)?.agreed_ms().map(|agreed_ms| agreed_ms - NOW - now_ms as i64)
        };
        assert_eq!(error_after(0, 0, 3_000), None);
        for (error_ms, now_ms, expected) in [
            (0, 4_000, 0),
            (499, 5_000, 0),
            (-DAY, 6_000, 0),
            (0, 7_000, 0),
            (-DAY, 11_000, 0),
            (-DAY, 16_000, -DAY),
            (0, 17_000, 0),
        ] {
            assert_eq!(error_after(error_ms, now_ms, now_ms), Some(expected), "at {now_ms} ms");
        }
    }
}
