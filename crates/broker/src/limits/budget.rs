//! Per-principal byte budgets for the state that clients make the broker keep (`docs/decisions/limits.md`).
//!
//! A budget only does the accounting, logging and counting. Its user decides what the state costs, checks the budget
//! before the state grows, and returns the error to the client.

use std::collections::HashMap;
use std::sync::Arc;

use chronik_env::log_limiter::LogLimiter;
use chronik_metadata::budget::{BudgetUsage, owner_limit};
use chronik_security::Principal;
use parking_lot::Mutex;

use crate::context::log_limit::log_limited;
use crate::context::origin::{Origin, host_key};
use crate::metrics::counter::Counter;

/// The identity that state is charged to: a principal such as `User:alice`, or the IP address of an unauthenticated
/// client (the /64 prefix for IPv6). It is empty for stored state that does not name an owner.
pub(crate) type Owner = Arc<str>;

pub(crate) fn owner_of(origin: &Origin) -> Owner {
    match origin.principal.name == "ANONYMOUS" && origin.principal.kind == Principal::USER {
        true => host_key(origin.peer.ip()).to_string().into(),
        false => origin.principal.to_string().into(),
    }
}

/// The use of one kind of state by each owner.
pub(crate) struct Budget {
    /// The name of the setting that holds the limit.
    pub(crate) setting: &'static str,
    pub(crate) rejections: Counter,
    usage: Mutex<Usage>,
    log_limiter: LogLimiter,
}

#[derive(Default)]
struct Usage {
    /// The bytes that each owner uses. An owner without any is not in the map.
    by_owner: HashMap<Owner, u64>,
    total: u64,
}

/// The error for a request that would exceed its owner's budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this principal or IP address would use {needed_bytes} bytes, but its limit is {limit_bytes} ({setting})")]
pub(crate) struct OverBudget {
    setting: &'static str,
    needed_bytes: u64,
    limit_bytes: u64,
}

impl Budget {
    pub(crate) fn new(setting: &'static str) -> Arc<Self> {
        let (rejections, usage, log_limiter) = Default::default();
        Arc::new(Budget { setting, rejections, usage, log_limiter })
    }

    /// Returns the bytes of the budget's charges.
    pub(crate) fn usage(&self) -> BudgetUsage {
        let usage = self.usage.lock();
        BudgetUsage { largest: usage.by_owner.values().copied().max().unwrap_or(0), total: usage.total }
    }

    #[cfg(test)]
    pub(crate) fn used_bytes(&self, owner: &str) -> u64 {
        self.usage.lock().by_owner.get(owner).copied().unwrap_or(0)
    }

    /// Logs and counts a request for `resource` that is rejected because `owner` would use `needed_bytes`.
    pub(crate) fn reject(&self, owner: &Owner, resource: &str, needed_bytes: u64, limit_bytes: u64) -> OverBudget {
        self.rejections.inc();
        log_limited!(
            self.log_limiter,
            warn,
            owner,
            owner = &**owner,
            resource = format!("{resource:.200}"),
            needed_bytes,
            limit_bytes,
            "rejected a request because its principal or IP address has used up its budget; delete the state that it \
             no longer needs, or raise {}",
            self.setting
        );
        OverBudget { setting: self.setting, needed_bytes, limit_bytes }
    }
}

impl Usage {
    fn change(&mut self, owner: &Owner, before: u64, after: u64) {
        self.total = self.total + after - before;
        let used = self.by_owner.entry(owner.clone()).or_default();
        *used = *used + after - before;
        if *used == 0 {
            self.by_owner.remove(owner);
        }
    }
}

/// The bytes of one object in memory that count toward its owner's budget, until the charge is dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    owner: Owner,
    bytes: u64,
}

impl Charge {
    /// Creates a charge of 0 bytes.
    pub(crate) fn new(budget: &Arc<Budget>, owner: Owner) -> Self {
        Charge { budget: budget.clone(), owner, bytes: 0 }
    }

    pub(crate) fn owner(&self) -> &Owner {
        &self.owner
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Records the object's actual size. This cannot fail, because the state already exists.
    pub(crate) fn set(&mut self, bytes: u64) {
        if bytes != self.bytes {
            self.budget.usage.lock().change(&self.owner, std::mem::replace(&mut self.bytes, bytes), bytes);
        }
    }

    /// Adds `added_bytes` to the object `resource`, unless its owner would then exceed its share of `budget_bytes`.
    pub(crate) fn grow(&mut self, resource: &str, added_bytes: u64, budget_bytes: u64) -> Result<(), OverBudget> {
        let mut usage = self.budget.usage.lock();
        let used_bytes = usage.by_owner.get(&self.owner).copied().unwrap_or(0);
        let needed_bytes = used_bytes + added_bytes;
        let limit_bytes = owner_limit(budget_bytes, usage.total - used_bytes);
        if needed_bytes > limit_bytes {
            drop(usage);
            return Err(self.budget.reject(&self.owner, resource, needed_bytes, limit_bytes));
        }
        usage.change(&self.owner, 0, added_bytes);
        self.bytes += added_bytes;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 6_400;

    fn charge(budget: &Arc<Budget>, owner: &str, bytes: u64) -> Result<Charge, OverBudget> {
        let mut charge = Charge::new(budget, owner.into());
        charge.grow("object", bytes, LIMIT).map(|()| charge)
    }

    #[test]
    fn each_owner_is_limited_until_its_charges_are_dropped() {
        let budget = Budget::new("limit");
        let mut object = charge(&budget, "a", LIMIT - 1).expect("the object fits");
        assert!(charge(&budget, "a", 2).is_err() && object.grow("object", 2, LIMIT).is_err());
        assert_eq!(object.grow("object", 1, LIMIT), Ok(()));
        assert!(charge(&budget, "b", LIMIT / 2).is_ok() && charge(&budget, "a", 1).is_err());
        assert!(charge(&budget, "b", LIMIT / 2 + 1).is_err());
        drop(object);
        assert_eq!((budget.usage(), budget.rejections.get()), (BudgetUsage::default(), 4));
    }
}
