//! The rule by which principals share a budget for the state that they create (`docs/decisions/limits.md`).

/// Returns how much of `budget` one owner may use while all other owners together use `used_by_others`.
///
/// An owner that is alone gets the whole budget. The use of other owners counts only half, so one that has used up its
/// budget leaves half a budget to the next. Small owners also share a reserve, which only hundreds of owners together
/// can exhaust. The total stays below 2.25 budgets.
pub fn owner_limit(budget: u64, used_by_others: u64) -> u64 {
    let max_total = budget.saturating_mul(2).saturating_add(budget / 4);
    let reserved = max_total.saturating_sub(used_by_others) / 64;
    budget.saturating_sub(used_by_others / 2).max(reserved)
}

/// The use of one budget by all owners.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetUsage {
    /// The most that one owner uses.
    pub largest: u64,
    /// The use of all owners, including state whose owner is unknown.
    pub total: u64,
}

impl BudgetUsage {
    /// Returns the fraction of `budget` that is used. No owner reaches its [`owner_limit`] while it is below 1.
    pub fn ratio(self, budget: u64) -> f64 {
        (self.largest + self.total.saturating_sub(self.largest) / 2) as f64 / budget.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: u64 = 1 << 30;

    #[test]
    fn greedy_owners_leave_a_share_and_the_total_is_bounded() {
        let total_of = |owners| (0..owners).fold(0, |total, _: u32| total + owner_limit(BUDGET, total));
        assert_eq!([total_of(1), total_of(2)], [BUDGET, BUDGET + BUDGET / 2]);
        assert!(owner_limit(BUDGET, total_of(200)) > 100_000);
        assert!(total_of(100_000) <= BUDGET / 4 * 9);
        assert_eq!([owner_limit(u64::MAX, 0), owner_limit(0, u64::MAX)], [u64::MAX, 0]);
    }

    #[test]
    fn ratio_reaches_one_before_any_owner_is_limited() {
        for used_by_others in [0, BUDGET / 2, BUDGET, 2 * BUDGET, 3 * BUDGET] {
            let largest = owner_limit(BUDGET, used_by_others);
            assert!(BudgetUsage { largest, total: largest + used_by_others }.ratio(BUDGET) >= 1.0);
        }
        assert!(BudgetUsage { largest: BUDGET / 2, total: BUDGET / 2 }.ratio(BUDGET) <= 0.5);
    }
}
