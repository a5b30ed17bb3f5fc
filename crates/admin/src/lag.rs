//! Diagnoses a group's consumption of one partition from successive observations of its progress.

use std::time::Duration;

use tokio::time::Instant;

use crate::groups::PartitionProgress;
use crate::record_times::{NextRecord, Position};

/// The state of a group's consumption of a partition, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LagStatus {
    /// No record is unread.
    CaughtUp,
    /// A member has unread records.
    Behind,
    /// Records are unread, and no member has the partition.
    NoConsumer,
    /// A member has had unread records for this long without changing its committed offset.
    Stuck(Duration),
}

/// The period for which a group's committed offset of a partition has not changed.
#[derive(Clone, Copy, Default)]
pub struct Standstill {
    committed: Option<i64>,
    /// The end offset when the committed offset was first seen.
    first_end: Option<i64>,
    /// The time since which the partition has had both a member and unread records at this committed offset.
    unread_since: Option<Instant>,
}

impl Standstill {
    /// Records the progress at the time `now`. `next` is the record at the committed offset, if it is known.
    pub fn observe(
        &mut self,
        progress: &PartitionProgress,
        next: Option<NextRecord>,
        now: Instant,
        stuck_after: Duration,
    ) -> LagStatus {
        if self.first_end.is_none() || self.committed != progress.current {
            *self = Standstill {
                committed: progress.current,
                first_end: progress.end.as_ref().ok().copied(),
                unread_since: None,
            };
        }
        let has_unread = match progress.lag() {
            Some(lag) => lag > 0 && next != Some(NextRecord::Absent),
            // Without a committed offset, only the records that arrive later are known to be unread.
            None => self.growth(progress) > Some(0),
        };
        // A member that has just received the partition is not stuck, however old the committed offset is.
        self.unread_since = (has_unread && progress.member.is_some()).then_some(self.unread_since.unwrap_or(now));
        match self.unread_since.map(|since| now.duration_since(since)) {
            _ if !has_unread => LagStatus::CaughtUp,
            None => LagStatus::NoConsumer,
            Some(elapsed) if elapsed < stuck_after => LagStatus::Behind,
            Some(elapsed) => LagStatus::Stuck(elapsed),
        }
    }

    /// Returns the number of offsets that were appended during the standstill.
    pub fn growth(&self, progress: &PartitionProgress) -> Option<i64> {
        progress.end.as_ref().ok()?.checked_sub(self.first_end?)
    }
}

/// Returns the partition and its committed offset if that offset is below the end offset.
pub fn lagging_position(progress: &PartitionProgress) -> Option<Position> {
    let committed = progress.current.filter(|_| progress.lag() > Some(0))?;
    Some(((progress.topic.clone(), progress.partition), committed))
}

/// Returns the age of the oldest record that the group has not consumed, or `None` if it is unknown.
pub fn lag_seconds(progress: &PartitionProgress, next: Option<NextRecord>, now_ms: i64) -> Option<i64> {
    match (progress.lag()?, next) {
        (0, _) | (_, Some(NextRecord::Absent)) => Some(0),
        // The producer's clock can be ahead of this machine's, and -1 means that the record has no timestamp.
        (_, Some(NextRecord::At(ms))) if ms >= 0 => Some((now_ms - ms).max(0) / 1000),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_client::MemberDescription;

    use super::*;

    #[test]
    fn member_is_stuck_only_after_it_has_had_unread_records_at_one_offset() {
        let member = Arc::new(MemberDescription {
            member_id: "m".into(),
            instance_id: None,
            client_id: "c".into(),
            host: "h".into(),
            assignment: Vec::new(),
            target: None,
        });
        let start = Instant::now();
        let mut standstill = Standstill::default();
        for (seconds, committed, has_member, next, expected) in [
            (0, 3, false, None, LagStatus::NoConsumer),
            (100, 3, true, None, LagStatus::Behind),
            (150, 3, true, None, LagStatus::Stuck(Duration::from_secs(50))),
            (200, 4, true, None, LagStatus::Behind),
            (300, 4, true, Some(NextRecord::Absent), LagStatus::CaughtUp),
        ] {
            let progress = PartitionProgress {
                topic: "t".into(),
                partition: 0,
                current: Some(committed),
                leader_epoch: None,
                end: Ok(5),
                member: has_member.then(|| Arc::clone(&member)),
            };
            let now = start + Duration::from_secs(seconds);
            assert_eq!(standstill.observe(&progress, next, now, Duration::from_secs(45)), expected, "at {seconds} s");
        }
    }
}
