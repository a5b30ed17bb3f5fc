//! Divides the memory of a group among the principals that added it (`docs/decisions/limits.md`).
//!
//! A group consists of parts: one for each member, and one for the rest, such as the assignments. After an operation,
//! its sender is charged for the bytes by which the parts have grown. A rejected request therefore costs nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::limits::budget::{Budget, Charge, OverBudget, Owner};

/// The name of the part that belongs to no member.
const SHARED_PART: &str = "";

/// The charges of one group to the members budget.
pub(super) struct GroupCharges {
    budget: Arc<Budget>,
    parts: HashMap<String, Part>,
    /// The estimated growth of the current operation, charged to its sender.
    reserved: Option<Charge>,
    /// The owner with the largest share. The group's record names it, so it pays for a group that is loaded again.
    pub(super) main_owner: Owner,
    /// The owner that last made the group larger. It pays for the assignment that is computed as a result.
    pub(super) last_owner: Owner,
}

#[derive(Default)]
struct Part {
    bytes: u64,
    /// One charge for each owner. The owner that added to the part last is at the end.
    charges: Vec<Charge>,
}

impl GroupCharges {
    pub(super) fn new(budget: &Arc<Budget>, owner: Owner) -> Self {
        let budget = budget.clone();
        let parts = HashMap::new();
        GroupCharges { budget, parts, reserved: None, main_owner: owner.clone(), last_owner: owner }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Reserves `bytes` of the budget of `owner` until the next [`GroupCharges::update`].
    pub(super) fn reserve(&mut self, owner: &Owner, group_id: &str, bytes: u64, limit: u64) -> Result<(), OverBudget> {
        self.reserved.insert(Charge::new(&self.budget, owner.clone())).grow(group_id, bytes, limit)
    }

    /// Records the sender of an operation that does not make the group larger. It may still rename a member, whose part
    /// then counts as new.
    pub(super) fn set_sender(&mut self, owner: &Owner) {
        self.reserved = Some(Charge::new(&self.budget, owner.clone()));
    }

    /// Releases the reservation of an operation that ended without a call to [`GroupCharges::update`].
    pub(super) fn cancel(&mut self) {
        self.reserved = None;
    }

    pub(super) fn clear(&mut self) {
        self.parts.clear();
        self.reserved = None;
    }

    /// Records the sizes of the members and of the entire group, in bytes.
    pub(super) fn update(&mut self, members: &[(&str, usize)], total_bytes: usize) {
        let reserved = self.reserved.take();
        let sender = reserved.as_ref().map(Charge::owner);
        let shared_bytes = total_bytes.saturating_sub(members.iter().map(|(_, bytes)| bytes).sum());
        self.parts.values_mut().for_each(|part| part.bytes = 0);
        for &(name, bytes) in members.iter().chain([&(SHARED_PART, shared_bytes)]) {
            match self.parts.get_mut(name) {
                Some(part) => part.bytes += bytes as u64,
                None => self.parts.entry(name.to_owned()).or_default().bytes = bytes as u64,
            }
        }
        self.parts.retain(|_, part| part.bytes > 0);
        for Part { bytes, charges } in self.parts.values_mut() {
            let bytes = *bytes;
            let charged_bytes = charges.iter().map(Charge::bytes).sum::<u64>();
            if bytes > charged_bytes {
                let owner = sender.or(charges.last().map(Charge::owner)).unwrap_or(&self.last_owner).clone();
                let existing = charges.iter().position(|charge| *charge.owner() == owner);
                let mut charge = existing.map_or_else(|| Charge::new(&self.budget, owner), |at| charges.remove(at));
                charge.set(charge.bytes() + bytes - charged_bytes);
                charges.push(charge);
                if let Some(sender) = sender {
                    self.last_owner = sender.clone();
                }
            } else if bytes < charged_bytes {
                // The latest additions are released first.
                let mut remaining_bytes = bytes;
                charges.retain_mut(|charge| {
                    charge.set(charge.bytes().min(remaining_bytes));
                    remaining_bytes -= charge.bytes();
                    charge.bytes() > 0
                });
            }
        }
        let mut shares: BTreeMap<&Owner, u64> = BTreeMap::new();
        for charge in self.parts.values().flat_map(|part| &part.charges).filter(|charge| !charge.owner().is_empty()) {
            *shares.entry(charge.owner()).or_default() += charge.bytes();
        }
        if let Some((owner, _)) = shares.into_iter().max_by_key(|(_, bytes)| *bytes).filter(|_| !members.is_empty()) {
            self.main_owner = owner.clone();
        }
    }
}
