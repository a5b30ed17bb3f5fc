//! Per-principal byte budgets for the state that clients make the broker keep (decision 0037).
//!
//! A budget only does the accounting, logging and counting. Its user decides what the state costs, checks the budget
//! before the state grows, and returns the error to the client.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use chronik_env::clock::Clock;
use chronik_env::log_limiter::LogLimiter;
use chronik_security::Principal;
use parking_lot::Mutex;

use crate::counter::Counter;
use crate::log_limit::log_limited;
use crate::origin::{Origin, host_key};

/// The number of full budgets that all owners together may use. Beyond that, each owner gets only
/// 1/[`CONTENDED_DIVISOR`] of its budget, so that a client with many addresses cannot use a full budget for each.
const MAX_FULL_BUDGETS: u64 = 16;
const CONTENDED_DIVISOR: u64 = 64;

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
    clock: Arc<dyn Clock>,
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
    pub(crate) fn new(setting: &'static str, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (rejections, usage, log_limiter) = Default::default();
        Arc::new(Budget { setting, rejections, clock, usage, log_limiter })
    }

    /// Returns the largest number of bytes that one owner uses.
    pub(crate) fn max_used_bytes(&self) -> u64 {
        self.usage.lock().by_owner.values().copied().max().unwrap_or(0)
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

    /// Adds `added_bytes` to the object `resource`, unless its owner would then use more than `limit_bytes`.
    pub(crate) fn grow(&mut self, resource: &str, added_bytes: u64, mut limit_bytes: u64) -> Result<(), OverBudget> {
        let mut usage = self.budget.usage.lock();
        let needed_bytes = usage.by_owner.get(&self.owner).unwrap_or(&0) + added_bytes;
        if usage.total / MAX_FULL_BUDGETS > limit_bytes {
            limit_bytes /= CONTENDED_DIVISOR;
        }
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

/// A budget for many small objects that expire after the same time. Their charges are combined by creation time, so the
/// objects need no reference to them.
pub(crate) struct ExpiringBudget {
    pub(crate) budget: Arc<Budget>,
    /// The start of each period in monotonic milliseconds and the charges from that period, oldest first.
    periods: Mutex<VecDeque<(u64, HashMap<Owner, Charge>)>>,
}

impl ExpiringBudget {
    /// The number of periods that the lifetime of an object is divided into.
    const PERIODS: u64 = 24;

    pub(crate) fn new(setting: &'static str, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(ExpiringBudget { budget: Budget::new(setting, clock), periods: Mutex::default() })
    }

    /// Releases the charges of the periods that started at least `lifetime_ms` ago.
    pub(crate) fn expire(&self, lifetime_ms: u64) {
        let now_ms = self.budget.clock.monotonic_ms();
        self.periods.lock().retain(|(start_ms, _)| now_ms.saturating_sub(*start_ms) < lifetime_ms);
    }

    /// Charges `bytes` to `owner` for about `lifetime_ms`, unless it would then use more than `limit_bytes`.
    pub(crate) fn charge(
        &self,
        owner: &Owner,
        resource: &str,
        bytes: u64,
        limit_bytes: u64,
        lifetime_ms: u64,
    ) -> Result<(), OverBudget> {
        self.expire(lifetime_ms);
        let (mut periods, now_ms) = (self.periods.lock(), self.budget.clock.monotonic_ms());
        let current = periods.pop_back_if(|(start_ms, _)| now_ms - *start_ms <= lifetime_ms / Self::PERIODS);
        let (_, charges) = periods.push_back_mut(current.unwrap_or((now_ms, HashMap::new())));
        let charge = charges.entry(owner.clone()).or_insert_with(|| Charge::new(&self.budget, owner.clone()));
        charge.grow(resource, bytes, limit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 6_400;

    struct StoppedClock;

    impl Clock for StoppedClock {
        fn wall_ms(&self) -> i64 {
            0
        }

        fn monotonic_ms(&self) -> u64 {
            0
        }
    }

    fn charge(budget: &Arc<Budget>, owner: &str, bytes: u64) -> Result<Charge, OverBudget> {
        let mut charge = Charge::new(budget, owner.into());
        charge.grow("object", bytes, LIMIT).map(|()| charge)
    }

    #[test]
    fn each_owner_is_limited_until_its_charges_are_dropped() {
        let budget = Budget::new("limit", Arc::new(StoppedClock));
        let mut object = charge(&budget, "a", LIMIT - 1).expect("the object fits");
        assert!(charge(&budget, "a", 2).is_err() && object.grow("object", 2, LIMIT).is_err());
        assert_eq!(object.grow("object", 1, LIMIT), Ok(()));
        assert!(charge(&budget, "b", LIMIT).is_ok() && charge(&budget, "a", 1).is_err());
        drop(object);
        assert_eq!((budget.max_used_bytes(), budget.rejections.get()), (0, 3));
    }

    #[test]
    fn many_owners_get_smaller_budgets() {
        let budget = Budget::new("limit", Arc::new(StoppedClock));
        let full: Vec<_> = (0..100).filter_map(|owner| charge(&budget, &owner.to_string(), LIMIT).ok()).collect();
        assert_eq!(full.len(), 17);
        assert!(charge(&budget, "small", LIMIT / CONTENDED_DIVISOR).is_ok());
    }
}
