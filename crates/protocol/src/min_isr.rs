//! The minimum ISR size of a partition. The rule is in this crate because partition leaders and the controller must
//! agree on it (`docs/decisions/replication.md`).

use crate::fault_injection::{Fault, is_injected};

/// The `min.insync.replicas` setting of a topic, which is `None` if neither the topic nor the cluster sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinIsr(pub Option<usize>);

impl MinIsr {
    /// The default: two of three or more replicas, and otherwise one.
    pub const DEFAULT: MinIsr = MinIsr(None);

    /// Returns the number of in-sync replicas that a partition needs to commit records. It never exceeds
    /// `replication_factor`.
    pub fn of(self, replication_factor: usize) -> usize {
        let default = || if replication_factor >= 3 && !is_injected(Fault::SoleReplicaAcknowledges) { 2 } else { 1 };
        self.0.unwrap_or_else(default).min(replication_factor)
    }

    /// Returns the setting that requires at least as many replicas as the other for every replication factor.
    pub fn stricter(self, other: MinIsr) -> MinIsr {
        std::cmp::max_by_key(self, other, |setting| (setting.of(usize::MAX), setting.of(2)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_lies_between_one_and_two() {
        let ascending = [Some(1), None, Some(2), Some(3)].map(MinIsr);
        let sizes = ascending.map(|setting| [1, 2, 3, 5].map(|replicas| setting.of(replicas)));
        assert_eq!(sizes, [[1, 1, 1, 1], [1, 1, 2, 2], [1, 2, 2, 2], [1, 2, 3, 3]]);
        for pair in ascending.windows(2) {
            assert_eq!([pair[0].stricter(pair[1]), pair[1].stricter(pair[0])], [pair[1]; 2]);
        }
    }
}
