//! Checks the records of a partition that allows unclean leader elections. Any record may be lost, but none may be
//! invented, duplicated, moved or reordered (invariant D15).

use std::collections::{BTreeMap, BTreeSet};

/// The writes of one producer, which numbers its records and sends each of them once, one at a time.
#[derive(Default)]
pub struct UncleanHistory {
    /// The offset below which the operator has deleted the records.
    pub log_start: i64,
    /// The offsets that a fault has destroyed on the only replica, which may therefore skip them
    /// (`docs/decisions/corruption.md`).
    pub skippable: BTreeSet<i64>,
    pub is_compacted: bool,
    sent: u64,
    /// The offset at which each record was acknowledged, by record number.
    acked: BTreeMap<u64, i64>,
}

impl UncleanHistory {
    /// Returns the number of the record that the producer is about to send.
    pub fn next_number(&mut self) -> u64 {
        self.sent += 1;
        self.sent - 1
    }

    pub fn record_ack(&mut self, number: u64, offset: i64) {
        self.acked.insert(number, offset);
    }

    /// Checks a part of one replica's log, given as pairs of an offset and a record number.
    ///
    /// # Errors
    ///
    /// Describes the first record that violates the invariant.
    pub fn check(&self, records: impl IntoIterator<Item = (i64, u64)>) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        let mut last_acked = None;
        for (offset, number) in records {
            let problem = match self.acked.get(&number) {
                _ if number >= self.sent => "was never sent",
                _ if !seen.insert(number) => "is stored twice",
                Some(acked) if *acked != offset => "was acknowledged at another offset",
                // A record without an acknowledgment may have been delayed in the network.
                Some(_) if last_acked.replace(number) > Some(number) => "follows a record that was sent later",
                _ => continue,
            };
            return Err(format!("D15: record {number} at offset {offset} {problem}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_may_be_lost_but_not_invented_or_reordered() {
        let history = UncleanHistory { sent: 4, acked: [(0, 0), (1, 2), (3, 1)].into(), ..Default::default() };
        for valid in [&[][..], &[(0, 0), (1, 3), (2, 2)], &[(0, 0), (1, 2), (2, 1)]] {
            assert_eq!(history.check(valid.iter().copied()), Ok(()));
        }
        for invalid in [&[(0, 4)][..], &[(0, 2), (1, 2)], &[(1, 0)], &[(1, 3), (2, 1)]] {
            assert!(history.check(invalid.iter().copied()).is_err(), "{invalid:?}");
        }
    }
}
