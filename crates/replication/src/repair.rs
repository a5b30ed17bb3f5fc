//! The rule for what a replica does about a corrupt range that no other replica could repair in place.

/// The reason why one replica did not supply the batches for a corrupt range of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairFailure {
    /// The source's own copy is corrupt at that offset.
    Corrupt,
    /// The source's log does not contain that offset, or has diverged before it.
    Absent,
    /// The source has records there that do not fit the range, for example because it compacted them differently.
    Different,
    /// The attempt was inconclusive, for example because the source is offline.
    Unavailable,
}

/// The conclusion about a corrupt range that cannot be repaired in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairVerdict {
    /// Another replica has a better log. This one is incomplete until it has truncated its log at the range.
    Rebuild,
    /// No replica has the records, so this one is as complete as any other.
    Lost,
}

impl RepairVerdict {
    /// Returns the verdict after every other replica has failed to supply a range, or `None` if the repair must be
    /// retried. Each failure comes with whether its source is in the ISR or the ELR, and so has all committed records.
    pub fn of(failures: &[(RepairFailure, bool)]) -> Option<RepairVerdict> {
        let has = |wanted| failures.iter().any(|(failure, _)| *failure == wanted);
        // If a complete replica lacks the offsets, they were never committed, and its log can replace this one too.
        if failures.contains(&(RepairFailure::Different, true)) || failures.contains(&(RepairFailure::Absent, true)) {
            Some(RepairVerdict::Rebuild)
        } else if has(RepairFailure::Unavailable) {
            None
        } else if has(RepairFailure::Different) {
            Some(RepairVerdict::Rebuild)
        } else {
            Some(RepairVerdict::Lost)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RepairFailure::{Absent, Corrupt, Different, Unavailable};
    use super::*;

    #[test]
    fn complete_replica_with_another_log_requires_rebuild() {
        for failure in [Different, Absent] {
            assert_eq!(RepairVerdict::of(&[(failure, true), (Unavailable, true)]), Some(RepairVerdict::Rebuild));
        }
    }

    #[test]
    fn replica_outside_isr_counts_only_after_all_have_responded() {
        assert_eq!(RepairVerdict::of(&[(Unavailable, true), (Different, false)]), None);
        assert_eq!(RepairVerdict::of(&[(Corrupt, true), (Different, false)]), Some(RepairVerdict::Rebuild));
    }

    #[test]
    fn records_are_lost_only_if_no_replica_can_have_them() {
        assert_eq!(RepairVerdict::of(&[(Corrupt, true), (Unavailable, false)]), None);
        assert_eq!(RepairVerdict::of(&[(Corrupt, true), (Absent, false)]), Some(RepairVerdict::Lost));
        assert_eq!(RepairVerdict::of(&[]), Some(RepairVerdict::Lost));
    }
}
