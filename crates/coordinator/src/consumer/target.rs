//! Computation of a consumer group's target assignment.
//!
//! The cost grows with the number of members, topics and regexes, and can reach seconds. The computation therefore
//! works on a snapshot of the group, so that the caller can run it on another thread while the group serves requests.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::assignor::{Assignor, Subscriber};
use super::topics::Subscriptions;
use super::{Assignment, BrokerView, ConsumerGroup};

/// Maximum cost of a computation that runs during a request, in subscribed topics of one member. It takes about 3 ms.
const MAX_INLINE_COST: usize = 5_000;
/// The number of partitions that cost as much as one subscribed topic.
const PARTITIONS_PER_COST: usize = 4;

/// A computation of a group's regex matches and target assignment. Get it from [`ConsumerGroup::pending_work`], call
/// [`AssignmentWork::step`] until it returns `true`, and pass it to [`ConsumerGroup::complete_work`].
#[derive(Debug)]
pub struct AssignmentWork {
    /// The group epoch at the time of the snapshot.
    epoch: i32,
    is_target_outdated: bool,
    /// The assignor, or `None` if the assignment interval has not elapsed.
    assignor: Option<Assignor>,
    members: Vec<MemberSnapshot>,
    previous: BTreeMap<String, Arc<Assignment>>,
    subscriptions: Subscriptions,
    /// The regexes that still have to be matched against the topics.
    to_resolve: Vec<Arc<str>>,
    have_topics_changed: bool,
    /// The new target assignment, if one was computed. A member's unchanged target is shared with `previous`.
    targets: Option<BTreeMap<String, Arc<Assignment>>>,
}

#[derive(Debug)]
struct MemberSnapshot {
    member_id: String,
    instance_id: Option<String>,
    names: Arc<BTreeSet<String>>,
    pattern: Option<String>,
}

impl AssignmentWork {
    /// Resolves one regex or, if none is left, computes the assignment. Returns whether the work is complete.
    pub fn step(&mut self, view: &BrokerView) -> bool {
        if let Some(pattern) = self.to_resolve.pop() {
            self.subscriptions.resolve(pattern, view);
            return false;
        }
        let names = self.members.iter().flat_map(|member| member.names.iter());
        self.have_topics_changed = self.subscriptions.update_digest(view, names);
        let Some(assignor) = self.assignor.filter(|_| self.is_target_outdated || self.have_topics_changed) else {
            return true;
        };
        let none = Arc::default();
        let previous = |member: &MemberSnapshot| self.previous.get(&member.member_id).unwrap_or(&none);
        let subscribers = self.members.iter().map(|member| Subscriber {
            member_id: &member.member_id,
            instance_id: member.instance_id.as_deref(),
            topics: self.subscriptions.topic_ids(view, &member.names, member.pattern.as_deref()),
            previous: previous(member),
        });
        let mut assigned = assignor.assign(&subscribers.collect::<Vec<_>>());
        let targets = self.members.iter().map(|member| {
            let new = assigned.remove(&member.member_id).unwrap_or_default();
            let old = previous(member);
            (member.member_id.clone(), if new == **old { old.clone() } else { Arc::new(new) })
        });
        self.targets = Some(targets.collect());
        true
    }

    /// Returns by how many bytes the result increases the group's [memory use](ConsumerGroup::memory_bytes).
    pub fn added_bytes(&self, group: &ConsumerGroup) -> usize {
        let targets = self.targets.as_ref().map_or(group.target_bytes, target_bytes);
        (targets + self.subscriptions.memory_bytes())
            .saturating_sub(group.target_bytes + group.subscriptions.memory_bytes())
    }
}

/// Estimates the memory that a group needs for the partitions of a target assignment, including their current owners.
pub(super) fn target_bytes(targets: &BTreeMap<String, Arc<Assignment>>) -> usize {
    const PARTITION_BYTES: usize = 128;
    targets.values().flat_map(|target| target.values()).map(|partitions| partitions.len() * PARTITION_BYTES).sum()
}

impl ConsumerGroup {
    /// Bumps the group epoch if a subscription has changed, and brings the target assignment up to date if that is
    /// cheap. Otherwise the computation is left to [`ConsumerGroup::pending_work`].
    pub(super) fn update_target(&mut self, view: &BrokerView, subscription_changed: bool) {
        // Epoch 0 is reserved for joining, but a group that was upgraded from classic generation 0 has that epoch.
        if subscription_changed || self.epoch == 0 {
            self.subscriptions.invalidate_digest();
            self.bump_epoch();
        }
        if self.has_pending_work(view) && self.is_work_cheap(view) {
            let mut work = self.snapshot(view);
            while !work.step(view) {}
            self.complete_work(view, work);
        }
        if self.target_epoch == 0 {
            // The members need a valid epoch while they wait, so the group starts with an empty target assignment.
            self.target_epoch = self.epoch;
            self.bump_epoch();
        }
    }

    /// Returns whether the regex matches or the target assignment are outdated and can be computed now.
    pub(super) fn has_pending_work(&self, view: &BrokerView) -> bool {
        if self.dead || self.members.is_empty() {
            return false;
        }
        if self.subscriptions.due_patterns(view).next().is_some() {
            return true;
        }
        // Only the heartbeat of a consumer protocol member can resolve a regex, because it supplies the ACLs.
        self.subscriptions.is_resolved()
            && (self.subscriptions.is_digest_outdated(view) || self.target_epoch < self.epoch && self.may_assign(view))
    }

    fn may_assign(&self, view: &BrokerView) -> bool {
        self.assigned_ms.is_none_or(|at_ms| view.now_ms >= at_ms + i64::from(view.settings.assignment_interval_ms))
    }

    fn is_work_cheap(&self, view: &BrokerView) -> bool {
        let names = self.members.values().flat_map(|member| member.subscribed_names.iter());
        let partitions = |name: &String| view.topics.topic(name).map_or(0, |topic| topic.partitions as usize);
        let mut costs = names.map(|name| 1 + partitions(name) / PARTITIONS_PER_COST);
        !self.subscriptions.has_patterns() && costs.try_fold(MAX_INLINE_COST, usize::checked_sub).is_some()
    }

    /// Returns the computation that the group is waiting for, if any. The caller should check for one after each
    /// JoinGroup request and heartbeat, and must run at most one at a time for a group.
    pub fn pending_work(&self, view: &BrokerView) -> Option<AssignmentWork> {
        (self.has_pending_work(view) && !self.is_work_cheap(view)).then(|| self.snapshot(view))
    }

    fn snapshot(&self, view: &BrokerView) -> AssignmentWork {
        let members = self.members.iter().map(|(member_id, member)| MemberSnapshot {
            member_id: member_id.clone(),
            instance_id: member.instance_id.clone(),
            names: member.subscribed_names.clone(),
            pattern: member.pattern().map(str::to_owned),
        });
        AssignmentWork {
            epoch: self.epoch,
            is_target_outdated: self.target_epoch < self.epoch,
            assignor: self.may_assign(view).then(|| self.assignor(view)),
            members: members.collect(),
            previous: self.targets.clone(),
            subscriptions: self.subscriptions.clone(),
            to_resolve: self.subscriptions.due_patterns(view).cloned().collect(),
            have_topics_changed: false,
            targets: None,
        }
    }

    /// Applies the result of a computation. If the group has changed since the computation started, its epoch stays
    /// ahead of the target assignment, so another computation follows.
    pub fn complete_work(&mut self, view: &BrokerView, work: AssignmentWork) {
        if self.dead || self.target_epoch > work.epoch || self.epoch < work.epoch {
            return;
        }
        let is_current = self.epoch == work.epoch;
        self.subscriptions.merge(work.subscriptions, is_current);
        self.dirty.epochs |= work.have_topics_changed;
        if work.have_topics_changed && self.epoch == self.target_epoch {
            self.dirty.reason.add("The subscribed topics or their partitions changed.");
            self.bump_epoch();
        }
        let target_epoch = if is_current { self.epoch } else { work.epoch };
        let Some(mut targets) = work.targets.filter(|_| target_epoch > self.target_epoch) else { return };
        let previous = std::mem::take(&mut self.targets);
        for member in work.members {
            let target = targets.remove(&member.member_id).unwrap_or_default();
            // A static member may have restarted with a new member ID, which does not bump the group epoch.
            let current_id = match self.members.contains_key(&member.member_id) {
                true => Some(member.member_id),
                false => member.instance_id.and_then(|instance_id| self.static_members.get(&instance_id).cloned()),
            };
            let Some(member_id) = current_id else { continue };
            self.targets.insert(member_id, target);
        }
        for member_id in self.members.keys() {
            let old = previous.get(member_id);
            let new = self.targets.get(member_id);
            if old.map(Arc::as_ptr) != new.map(Arc::as_ptr) {
                self.dirty.targets.insert(member_id.clone());
            }
        }
        self.target_bytes = target_bytes(&self.targets);
        self.target_epoch = target_epoch;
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
        let candidates = votes.into_iter().filter_map(|(name, count)| Some((offered(name)?, count)));
        let best = candidates.min_by_key(|(_, count)| Reverse(*count));
        best.map(|(assignor, _)| assignor).or(view.settings.assignors.first().copied()).unwrap_or(Assignor::Uniform)
    }
}
