//! ConsumerGroupHeartbeat handling: joining a consumer group, renewing the session, receiving assignments and leaving.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_protocol::error::ErrorCode;

use super::member::{Member, Subscription, partitions};
use super::{Assignment, AssignmentWithEpochs, BrokerView, ConsumerGroup, ConsumerGroupError};
use crate::memory::{Growth, member_bytes};
use crate::reason::Change;

/// The member epoch in a request to join the group.
pub const JOIN_EPOCH: i32 = 0;
/// The member epoch in a request to leave the group.
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves temporarily. It keeps its partitions until its session expires.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// The longest heartbeat interval in milliseconds while the target assignment is being computed, so that the members
/// receive it soon.
const PENDING_WORK_HEARTBEAT_INTERVAL_MS: i32 = 500;

/// A ConsumerGroupHeartbeat request. A field that is `None` is unchanged since the member's last heartbeat.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    /// The member ID, or empty if the coordinator should generate one.
    pub member_id: String,
    /// The member's current epoch, or [`JOIN_EPOCH`], [`LEAVE_EPOCH`] or [`STATIC_LEAVE_EPOCH`].
    pub member_epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The client ID from the request header.
    pub client_id: String,
    /// The client's address, as reported by ConsumerGroupDescribe.
    pub client_host: String,
    /// How long the member may take to revoke partitions before it is removed. Required when joining.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that the member subscribes to by name.
    pub subscribed_names: Option<BTreeSet<String>>,
    /// The subscription regex. An empty string removes it.
    pub subscribed_regex: Option<String>,
    /// The name of the member's preferred server-side assignor.
    pub server_assignor: Option<String>,
    /// The partitions that the member currently owns.
    pub owned: Option<Assignment>,
}

/// A successful ConsumerGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResult {
    /// The member ID.
    pub member_id: String,
    /// The member epoch to send in the next request. For a leave request, the epoch from that request.
    pub member_epoch: i32,
    /// How long the member should wait before its next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The member's current assignment, or `None` if it is unchanged.
    pub assignment: Option<Assignment>,
}

impl Heartbeat {
    /// Returns whether this is a request to join the group.
    pub fn is_join(&self) -> bool {
        self.member_epoch == JOIN_EPOCH
    }

    /// Returns whether this is a full request, with the timeout, subscription and owned partitions all set. Its
    /// response always includes the assignment.
    fn is_full(&self) -> bool {
        let subscribes = self.subscribed_names.is_some() || self.subscribed_regex.is_some();
        self.rebalance_timeout_ms.is_some() && subscribes && self.owned.is_some()
    }

    /// Validates the request independently of the group's state. `needs_member_id` is true for v1+, in which the client
    /// generates its member ID (KIP-1082).
    ///
    /// # Errors
    ///
    /// Returns `INVALID_REQUEST` if a field is missing or invalid, and `UNSUPPORTED_ASSIGNOR` if the requested assignor
    /// is not enabled.
    pub fn check(&self, group_id: &str, needs_member_id: bool, view: &BrokerView) -> Result<(), ConsumerGroupError> {
        let invalid = |message: &str| Err(ConsumerGroupError::new(ErrorCode::InvalidRequest, message));
        let blank = |text: &Option<String>| text.as_ref().is_some_and(|text| text.trim().is_empty());
        let needs_member_id = needs_member_id || self.member_epoch > 0 || self.member_epoch == LEAVE_EPOCH;
        if needs_member_id && self.member_id.trim().is_empty() {
            return invalid("the member ID must not be empty");
        }
        if group_id.trim().is_empty() {
            return invalid("the group ID must not be empty");
        }
        if blank(&self.instance_id) {
            return invalid("the instance ID must not be empty");
        }
        if blank(&self.rack_id) {
            return invalid("the rack ID must not be empty");
        }
        match self.member_epoch {
            JOIN_EPOCH => {
                if self.rebalance_timeout_ms.is_none() {
                    return invalid("the rebalance timeout must be set when joining a group");
                }
                if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
                    return invalid("the list of owned partitions must be present and empty when joining a group");
                }
                if self.subscribed_names.is_none() && self.subscribed_regex.is_none() {
                    return invalid("subscribed topic names or a subscription regex must be set when joining a group");
                }
            }
            STATIC_LEAVE_EPOCH if self.instance_id.is_none() => {
                return invalid("member epoch -2 (temporary leave) requires an instance ID");
            }
            ..STATIC_LEAVE_EPOCH => return invalid("invalid member epoch: it must be -2 or greater"),
            _ => {}
        }
        match &self.server_assignor {
            Some(name) if !view.settings.assignors.iter().any(|assignor| assignor.name() == name) => {
                let names: Vec<_> = view.settings.assignors.iter().map(|assignor| assignor.name()).collect();
                let message =
                    format!("server-side assignor {name} is not supported; supported assignors: {}", names.join(", "));
                Err(ConsumerGroupError::new(ErrorCode::UnsupportedAssignor, message))
            }
            _ => Ok(()),
        }
    }
}

impl ConsumerGroup {
    /// Handles a heartbeat that has passed [`Heartbeat::check`]. `new_member_id` is used if the request has no member
    /// ID. The caller must persist the group's changes before it sends the response.
    ///
    /// # Errors
    ///
    /// Returns `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID` or `UNRELEASED_INSTANCE_ID` if the
    /// member's identity or epoch is wrong, `GROUP_MAX_SIZE_REACHED` if the group is full, `INVALID_REGULAR_EXPRESSION`
    /// if the regex is rejected, and `COORDINATOR_NOT_AVAILABLE` if the group is dead. The group is unchanged after an
    /// error.
    pub fn heartbeat(
        &mut self,
        view: &BrokerView,
        mut request: Heartbeat,
        new_member_id: String,
    ) -> Result<HeartbeatResult, ConsumerGroupError> {
        if self.dead {
            return Err(ConsumerGroupError::new(ErrorCode::CoordinatorNotAvailable, "the group is being deleted"));
        }
        if request.member_epoch < JOIN_EPOCH {
            return self.leave(&request);
        }
        if request.member_id.is_empty() {
            request.member_id = new_member_id;
        }
        let replaces = self.admit(&request)?;
        let before = self.members.get(replaces.as_ref().unwrap_or(&request.member_id));
        if before.is_none() && self.members.len() >= view.settings.max_size {
            let message = format!(
                "the group has reached its maximum size of {} members (group.consumer.max.size)",
                view.settings.max_size
            );
            return Err(ConsumerGroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let is_new = before.is_none();
        let former = before.map(|member| member.subscription.clone()).unwrap_or_default();
        let subscription = updated(former.clone(), &request);
        // This is the last check that can reject the heartbeat. The group is modified only after it, so a rejected
        // heartbeat changes nothing.
        if let Some(pattern) = subscription.pattern() {
            self.subscriptions.add(pattern)?;
        }
        if let Some(former_id) = replaces {
            self.replace_static(&former_id, &request.member_id);
        }
        if former.classic.is_some()
            && let Some(member) = self.members.get_mut(&request.member_id)
        {
            // The member has switched to the consumer protocol, so its JoinGroup or SyncGroup deadline no longer
            // applies.
            member.rebalance_deadline_ms = None;
        }
        let member_id = request.member_id.clone();
        let subscription_changed =
            former.subscribed_names != subscription.subscribed_names || former.pattern() != subscription.pattern();
        let assignor_changed = self.subscribe(view, &member_id, subscription);
        if subscription_changed {
            self.forget_unused_patterns();
        }
        if let Some(change) = Change::subscribing(is_new, subscription_changed, assignor_changed) {
            self.note_change(&member_id, change, "");
        }
        self.update_target(view, subscription_changed || assignor_changed);

        let previous_assignment =
            self.members.get(&member_id).map(|member| member.assigned.clone()).unwrap_or_default();
        self.reconcile(view, &member_id, subscription_changed, request.owned.as_ref());
        Ok(self.heartbeat_response(view, &member_id, &request, &previous_assignment))
    }

    /// Returns the memory that [`ConsumerGroup::heartbeat`] would add for the member, without its partitions.
    pub fn heartbeat_growth(&self, request: &Heartbeat) -> Growth {
        let member = self.find_member(&request.member_id, request.instance_id.as_deref());
        if request.member_epoch < JOIN_EPOCH || (member.is_none() && !request.is_join()) {
            return Growth::default();
        }
        let subscription = updated(member.map(|(_, member)| member.subscription.clone()).unwrap_or_default(), request);
        let subscription_bytes = match member {
            Some((_, member)) if member.subscription == subscription => member.subscription_bytes,
            _ => subscription.memory_bytes(),
        };
        let before = member.map(|(member_id, member)| member_bytes(member_id) + member.subscription_bytes);
        Growth::of_member(before, member_bytes(&request.member_id) + subscription_bytes)
    }

    /// Validates the member's ID, instance ID and epoch. Returns the member ID to replace if a static member is
    /// rejoining.
    fn admit(&self, request: &Heartbeat) -> Result<Option<String>, ConsumerGroupError> {
        let Some(instance_id) = &request.instance_id else {
            return match self.members.get(&request.member_id) {
                Some(member) => check_epoch(member, request).map(|()| None),
                None if request.is_join() => Ok(None),
                None => Err(unknown_member(&request.member_id)),
            };
        };
        let Some(current_id) = self.static_members.get(instance_id) else {
            return if request.is_join() { Ok(None) } else { Err(unknown_instance(instance_id)) };
        };
        let Some(current) = self.members.get(current_id) else { return Err(unknown_member(current_id)) };
        match (*current_id == request.member_id, request.is_join()) {
            // The static member that owns this instance ID is sending a regular heartbeat, or retrying its join after a
            // lost response.
            (true, _) if current.epoch != STATIC_LEAVE_EPOCH && current.classic.is_none() => {
                check_epoch(current, request).map(|()| None)
            }
            (_, true) if current.epoch == STATIC_LEAVE_EPOCH || current.classic.is_some() => {
                Ok(Some(current_id.clone()))
            }
            (true, false) => check_epoch(current, request).map(|()| None),
            (_, true) => Err(ConsumerGroupError::new(
                ErrorCode::UnreleasedInstanceId,
                format!(
                    "instance ID {instance_id} is still in use by member {current_id}, which must leave the group \
                     first"
                ),
            )),
            (false, false) => Err(fenced_instance(instance_id, current_id)),
        }
    }

    /// Transfers a static member's partitions and target assignment from its old member ID to the new one.
    pub(super) fn replace_static(&mut self, former_id: &str, member_id: &str) {
        let Some(mut member) = self.members.remove(former_id) else { return };
        member.epoch = JOIN_EPOCH;
        member.previous_epoch = JOIN_EPOCH;
        member.rebalance_deadline_ms = None;
        self.dirty.members.insert(former_id.to_owned());
        self.dirty.members.insert(member_id.to_owned());
        if let Some(target) = self.targets.remove(former_id) {
            self.dirty.targets.insert(former_id.to_owned());
            self.dirty.targets.insert(member_id.to_owned());
            self.targets.insert(member_id.to_owned(), target);
        }
        self.release_partitions(former_id, &member);
        self.members.insert(member_id.to_owned(), member);
        self.claim_partitions(member_id);
    }

    /// Stores a member's subscription, adding the member if it is new. Returns whether this changes which server-side
    /// assignor the group uses.
    pub(super) fn subscribe(&mut self, view: &BrokerView, member_id: &str, subscription: Subscription) -> bool {
        let former = self.members.get(member_id).and_then(|member| member.instance_id.clone());
        if let Some(former) = former.filter(|former| Some(former) != subscription.instance_id.as_ref()) {
            self.static_members.remove(&former);
        }
        if let Some(instance_id) = &subscription.instance_id {
            self.static_members.insert(instance_id.clone(), member_id.to_owned());
        }
        if self.members.get(member_id).is_some_and(|member| member.subscription == subscription) {
            return false;
        }
        let assignor = self.assignor(view);
        let member = self.members.entry(member_id.to_owned()).or_insert_with(|| Member::new(Subscription::default()));
        (member.subscription_bytes, member.subscription) = (subscription.memory_bytes(), subscription);
        self.dirty.members.insert(member_id.to_owned());
        self.assignor(view) != assignor
    }

    fn heartbeat_response(
        &mut self,
        view: &BrokerView,
        member_id: &str,
        request: &Heartbeat,
        previous_assignment: &AssignmentWithEpochs,
    ) -> HeartbeatResult {
        let mut heartbeat_interval_ms = view.settings.heartbeat_interval_ms;
        if self.has_pending_work(view) || (self.target_epoch < self.epoch && self.subscriptions.has_patterns()) {
            heartbeat_interval_ms = heartbeat_interval_ms.min(PENDING_WORK_HEARTBEAT_INTERVAL_MS);
        }
        let Some(member) = self.members.get_mut(member_id) else {
            let member_id = member_id.to_owned();
            let member_epoch = request.member_epoch;
            return HeartbeatResult { member_id, member_epoch, heartbeat_interval_ms, assignment: None };
        };
        member.session_deadline_ms = view.now_ms + i64::from(view.settings.session_timeout_ms);
        let sends_assignment = request.is_join() || request.is_full() || member.assigned != *previous_assignment;
        HeartbeatResult {
            member_id: member_id.to_owned(),
            member_epoch: member.epoch,
            heartbeat_interval_ms,
            assignment: sends_assignment.then(|| partitions(&member.assigned)),
        }
    }
}

fn updated(mut subscription: Subscription, request: &Heartbeat) -> Subscription {
    let request = request.clone();
    subscription.instance_id = request.instance_id.or(subscription.instance_id);
    subscription.rack_id = request.rack_id.or(subscription.rack_id);
    subscription.client_id = request.client_id;
    subscription.client_host = request.client_host;
    subscription.rebalance_timeout_ms = request.rebalance_timeout_ms.unwrap_or(subscription.rebalance_timeout_ms);
    subscription.subscribed_names = request.subscribed_names.map_or(subscription.subscribed_names, Arc::new);
    subscription.subscribed_regex = request.subscribed_regex.or(subscription.subscribed_regex);
    subscription.server_assignor = request.server_assignor.or(subscription.server_assignor);
    subscription.classic = None;
    subscription
}

pub(super) fn unknown_member(member_id: &str) -> ConsumerGroupError {
    ConsumerGroupError::new(ErrorCode::UnknownMemberId, format!("member {member_id} is not in the group"))
}

pub(super) fn unknown_instance(instance_id: &str) -> ConsumerGroupError {
    let message = format!("instance ID {instance_id} is not a member of the group");
    ConsumerGroupError::new(ErrorCode::UnknownMemberId, message)
}

pub(super) fn fenced_instance(instance_id: &str, current_id: &str) -> ConsumerGroupError {
    let message = format!("this member is fenced because instance ID {instance_id} belongs to member {current_id}");
    ConsumerGroupError::new(ErrorCode::FencedInstanceId, message)
}

/// Checks the request's member epoch. The previous epoch is also accepted, because the response with the new epoch may
/// have been lost, but only if the member reports no partitions outside its current assignment.
fn check_epoch(member: &Member, request: &Heartbeat) -> Result<(), ConsumerGroupError> {
    let epoch = request.member_epoch;
    let current_epoch = member.epoch;
    if request.is_join() || epoch == current_epoch {
        return Ok(());
    }
    let owns_subset = || request.owned.as_ref().is_some_and(|owned| is_subset(owned, &member.assigned));
    if epoch < current_epoch && epoch == member.previous_epoch && owns_subset() {
        return Ok(());
    }
    let message = format!(
        "member epoch {epoch} does not match the current epoch {current_epoch}; the member must abandon its \
             partitions and rejoin"
    );
    Err(ConsumerGroupError::new(ErrorCode::FencedMemberEpoch, message))
}

fn is_subset(owned: &Assignment, assigned: &AssignmentWithEpochs) -> bool {
    owned.iter().all(|(topic_id, partitions)| {
        assigned.get(topic_id).is_some_and(|epochs| partitions.iter().all(|partition| epochs.contains_key(partition)))
    })
}
