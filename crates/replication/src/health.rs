//! What a replica must and must not do if its log is damaged or may be outdated (`docs/decisions/partitions.md`).
//!
//! The broker collects the [`Condition`]s that hold, and one table gives their [`Consequence`]s. Conditions can
//! overlap, so every matching row applies.

use chronik_protocol::fault_injection::{Fault, is_injected};

use self::Condition::*;
use self::Consequence::*;

/// A fact about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// A corrupt range ends at or after the offset that is being read.
    CorruptAhead,
    /// The records of a corrupt range are not known to be lost on every replica.
    Recoverable,
    /// Recovery could not read batches that another replica may have, so a retry of one would look like a new batch.
    ProducerStateMissing,
    /// The log lacks records that another replica may have, because it has lost files or its end, or needs a rebuild.
    /// This ends when the records are repaired, prove to be lost everywhere, or are truncated.
    Incomplete,
    /// A corrupt range can be restored only by truncating the log and replicating it again.
    RebuildDue,
    /// There are signs that a crash has lost acknowledged records.
    Suspect,
    /// The replica has the leader role.
    Leading,
    /// The replica has fetched in this leader epoch, so the leader may still add it to the ISR.
    Fetched,
    /// The partition has a replica on another broker.
    Replicated,

    /// In the metadata, the partition has a leader.
    HasLeader,
    /// In the metadata, this replica leads because no replica can do better.
    LastResort,
    /// In the metadata, the replica is in the ISR or the ELR.
    Electable,
    /// In the metadata, the ISR has more than one member.
    SharedIsr,
    /// In the metadata, the replica is outside the ISR, and its log ends below the removal bound. It may contain
    /// records whose tombstones the other replicas have removed.
    BelowRemovalBound,

    /// The broker has crashed while the replica was in the ELR.
    Crashed,
    /// The topic has `flush.mode=async`, and the crash may have lost unflushed writes.
    UnflushedLost,
}

/// Something that a replica must do because of its conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    /// Let a client retry a read that found corruption, which is repaired from another replica or already has been.
    RetryRead,
    /// Reject markers and batches with a producer ID.
    RejectProducerIds,
    /// Attempt a repair even without a source, because only its verdict lifts the other consequences.
    SeekVerdict,
    /// Keep the log open, because closing it would stop its repair.
    StayOpen,
    /// Propose no new log start offset.
    ProposeNoRetention,
    /// Do not fetch, which keeps the replica from joining the ISR.
    StopFetching,
    /// Serve neither clients nor followers.
    RejectRequests,
    /// Serve no consumers.
    ServeNoConsumers,
    /// Serve neither the repair of another replica nor a debugging fetch.
    SupplyNoRepair,
    /// Ask the controller to remove the replica from the ISR and the ELR.
    LeaveIsr,
    /// Ask the controller for a new leader epoch, in which the replica can be rebuilt.
    RequestEpoch,
    /// In an election, report the end of the intact records instead of the log end offset.
    ReportIntactEnd,
    /// In an election, report that the log lacks records.
    ReportIncomplete,
    /// In an election, report a crash that may have lost unflushed writes, unless the log lacks records.
    ReportCrashedAsync,
    /// In an election, report a crash, unless there is something worse to report.
    ReportCrashed,
}

const RULES: &[Rule] = &[
    when(&[Replicated, Recoverable], &[RetryRead]),
    when(&[Replicated], &[RetryRead]).unless(CorruptAhead),
    when(&[ProducerStateMissing], &[RejectProducerIds, SeekVerdict]),
    when(&[Incomplete], &[SeekVerdict, StayOpen, ProposeNoRetention, StopFetching, ReportIntactEnd, ReportIncomplete]),
    when(&[Incomplete, Leading], &[RejectRequests, ServeNoConsumers]).unless(LastResort),
    when(&[Incomplete], &[ServeNoConsumers]).unless(Leading),
    when(&[BelowRemovalBound], &[SupplyNoRepair]),
    when(&[BelowRemovalBound], &[ServeNoConsumers]).unless(Leading),
    when(&[Incomplete, HasLeader, Electable], &[LeaveIsr]).unless(LastResort),
    when(&[Incomplete, HasLeader, RebuildDue, Fetched], &[RequestEpoch]).unless(LastResort),
    // A leader of last resort can be rebuilt once another replica has caught up with it.
    when(&[Incomplete, HasLeader, RebuildDue, SharedIsr, Electable], &[LeaveIsr]),
    when(&[Incomplete, HasLeader, RebuildDue, SharedIsr, Fetched], &[RequestEpoch]),
    when(&[Crashed], &[ReportCrashed]),
    when(&[Crashed, UnflushedLost], &[ReportCrashedAsync]),
    when(&[Crashed, Suspect], &[ReportIncomplete]).unless(UnflushedLost),
];

/// The set of conditions that hold for a replica. It converts to and from a `u32`, so that it fits in an atomic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaHealth(u32);

impl ReplicaHealth {
    /// Adds `condition` if it `holds`.
    #[must_use]
    pub const fn with(self, condition: Condition, holds: bool) -> Self {
        ReplicaHealth(self.0 | ((holds as u32) << (condition as u32)))
    }

    /// Returns whether `condition` holds.
    pub const fn has(self, condition: Condition) -> bool {
        self.0 & (1 << (condition as u32)) != 0
    }

    /// Returns whether the conditions have `consequence`.
    #[inline]
    pub fn requires(mut self, consequence: Consequence) -> bool {
        if is_injected(Fault::IncompleteReplicaLeads)
            && !matches!(consequence, SeekVerdict | StayOpen | ProposeNoRetention | StopFetching)
        {
            self.0 &= !(1 << (Incomplete as u32));
        }
        RULES.iter().any(|rule| {
            rule.conditions.iter().all(|condition| self.has(*condition))
                && rule.exception.is_none_or(|exception| !self.has(exception))
                && rule.consequences.contains(&consequence)
        })
    }
}

impl From<u32> for ReplicaHealth {
    fn from(bits: u32) -> Self {
        ReplicaHealth(bits)
    }
}

impl From<ReplicaHealth> for u32 {
    fn from(health: ReplicaHealth) -> Self {
        health.0
    }
}

struct Rule {
    conditions: &'static [Condition],
    exception: Option<Condition>,
    consequences: &'static [Consequence],
}

const fn when(conditions: &'static [Condition], consequences: &'static [Consequence]) -> Rule {
    Rule { conditions, exception: None, consequences }
}

impl Rule {
    const fn unless(self, exception: Condition) -> Rule {
        Rule { exception: Some(exception), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_combinations() -> impl Iterator<Item = ReplicaHealth> {
        (0..2u32 << (UnflushedLost as u32)).map(ReplicaHealth::from)
    }

    #[test]
    fn restrictions_are_right_for_all_combinations() {
        for health in all_combinations() {
            let has = |condition| health.has(condition);
            let is_withheld = has(Incomplete) && has(Leading) && !has(LastResort);
            let can_serve = has(Leading) || !(has(Incomplete) || has(BelowRemovalBound));
            let has_successor = has(SharedIsr) && has(RebuildDue);
            let may_leave = has(Incomplete) && has(HasLeader) && (has_successor || !has(LastResort));
            for (consequence, expected) in [
                (RetryRead, has(Replicated) && (!has(CorruptAhead) || has(Recoverable))),
                (RejectProducerIds, has(ProducerStateMissing)),
                (SeekVerdict, has(Incomplete) || has(ProducerStateMissing)),
                (StayOpen, has(Incomplete)),
                (ProposeNoRetention, has(Incomplete)),
                (StopFetching, has(Incomplete)),
                (ReportIntactEnd, has(Incomplete)),
                (SupplyNoRepair, has(BelowRemovalBound)),
                (RejectRequests, is_withheld),
                (ServeNoConsumers, is_withheld || !can_serve),
                (LeaveIsr, may_leave && has(Electable)),
                (RequestEpoch, may_leave && has(RebuildDue) && has(Fetched)),
            ] {
                assert_eq!(health.requires(consequence), expected, "{consequence:?} for {:#b}", health.0);
            }
        }
    }

    #[test]
    fn election_report_is_right_for_all_combinations() {
        for health in all_combinations() {
            let crash = if health.has(UnflushedLost) { ReportCrashedAsync } else { ReportCrashed };
            let expected = match health.has(Crashed).then_some(crash) {
                _ if health.has(Incomplete) => Some(ReportIncomplete),
                Some(ReportCrashed) if health.has(Suspect) => Some(ReportIncomplete),
                report => report,
            };
            let reports = [ReportIncomplete, ReportCrashedAsync, ReportCrashed];
            assert_eq!(reports.into_iter().find(|report| health.requires(*report)), expected, "{:#b}", health.0);
        }
    }
}
