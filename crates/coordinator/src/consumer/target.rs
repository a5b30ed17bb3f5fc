//! Computation of a consumer group's target assignment.

use std::collections::BTreeMap;

use super::assignor::{Assignor, Subscriber};
use super::{BrokerView, ConsumerGroup};

impl ConsumerGroup {
    /// Recomputes the target assignment if it is behind the group epoch and the assignment interval has elapsed.
    pub(super) fn maybe_compute_target(&mut self, view: &BrokerView) {
        let interval_ms = i64::from(view.settings.assignment_interval_ms);
        let too_soon = self.assigned_ms.is_some_and(|at_ms| view.now_ms < at_ms + interval_ms);
        if self.target_epoch >= self.epoch || too_soon {
            return;
        }
        let none = super::Assignment::new();
        let subscribers = self.members.iter().map(|(member_id, member)| Subscriber {
            member_id,
            instance_id: member.instance_id.as_deref(),
            topics: self.subscribed_ids(view, member),
            previous: self.targets.get(member_id).unwrap_or(&none),
        });
        let mut targets = self.assignor(view).assign(&subscribers.collect::<Vec<_>>());
        for member_id in self.members.keys() {
            targets.entry(member_id.clone()).or_default();
        }
        for (member_id, target) in &targets {
            if self.targets.get(member_id) != Some(target) {
                self.dirty.targets.insert(member_id.clone());
            }
        }
        self.targets = targets;
        self.target_epoch = self.epoch;
        self.assigned_ms = Some(view.now_ms);
        self.dirty.epochs = true;
    }

    /// Returns the enabled assignor that the most members prefer, breaking ties by name. Returns the default assignor
    /// if no member has a preference.
    pub(super) fn assignor(&self, view: &BrokerView) -> Assignor {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for name in self.members.values().filter_map(|member| member.server_assignor.as_deref()) {
            *votes.entry(name).or_default() += 1;
        }
        let offered = |name: &str| view.settings.assignors.iter().copied().find(|assignor| assignor.name() == name);
        let mut best: Option<(Assignor, usize)> = None;
        for (name, count) in votes {
            if let Some(assignor) = offered(name)
                && best.is_none_or(|(_, best_count)| count > best_count)
            {
                best = Some((assignor, count));
            }
        }
        best.map(|(assignor, _)| assignor).or(view.settings.assignors.first().copied()).unwrap_or(Assignor::Uniform)
    }
}
