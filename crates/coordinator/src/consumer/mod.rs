//! The consumer group protocol (KIP-848): the coordinator computes a target assignment, and each member converges to it
//! through heartbeats.
//!
//! There are three epochs. The group epoch increases whenever a new assignment is needed. The target assignment epoch
//! catches up when that assignment has been computed. A member's epoch catches up when it has revoked all partitions
//! outside its target. A partition moves to a new owner only after the previous owner has released it.

mod assignor;
mod classic_members;
mod commit;
mod describe;
pub(crate) mod embedded;
mod heartbeat;
mod leave;
mod member;
mod migration;
mod pattern;
mod reconcile;
mod stored;
mod target;
mod timers;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{PartitionId, TopicId};

pub use assignor::Assignor;
pub use commit::CommitScope;
pub use describe::{ConsumerMemberSummary, ConsumerSummary};
pub use heartbeat::{Heartbeat, HeartbeatResult, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
pub use member::MemberState;
pub use migration::Migration;
pub use pattern::{Matcher, Pattern};
pub use target::AssignmentWork;
pub use timers::MemberTimeout;
pub use topics::{TopicInfo, Topics};

use crate::memory::member_bytes;
use crate::reason::{Change, Reason};
use member::Member;
use topics::Subscriptions;

/// Partition numbers by topic ID.
pub type Assignment = BTreeMap<TopicId, BTreeSet<PartitionId>>;

/// Partition numbers by topic ID, each with the member epoch in which it was assigned.
pub type AssignmentWithEpochs = BTreeMap<TopicId, BTreeMap<PartitionId, i32>>;

/// The settings that apply to one consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// How long a member may go without a heartbeat before it is removed (`group.consumer.session.timeout.ms`).
    pub session_timeout_ms: i32,
    /// The heartbeat interval that is sent to members (`group.consumer.heartbeat.interval.ms`).
    pub heartbeat_interval_ms: i32,
    /// Minimum time between two target assignment computations (`group.consumer.assignment.interval.ms`).
    pub assignment_interval_ms: i32,
    /// Interval at which regex subscriptions are resolved again even if no topic has changed
    /// (`group.consumer.regex.refresh.interval.ms`).
    pub regex_refresh_interval_ms: i32,
    /// The session timeouts that classic members may request (`group.min.session.timeout.ms` to
    /// `group.max.session.timeout.ms`).
    pub classic_session_timeouts_ms: RangeInclusive<i32>,
    /// Maximum number of members (`group.consumer.max.size`).
    pub max_size: usize,
    /// The enabled assignors (`group.consumer.assignors`). Never empty; the first is the default.
    pub assignors: Vec<Assignor>,
    /// The allowed directions of protocol migration (`group.consumer.migration.policy`).
    pub migration: Migration,
}

/// The broker state that a consumer group operation reads: the time, settings, topics and the caller's permissions.
#[derive(Clone, Copy)]
pub struct BrokerView<'a> {
    /// The current time, in milliseconds of the caller's monotonic clock.
    pub now_ms: i64,
    /// The group's settings.
    pub settings: &'a ConsumerSettings,
    /// The topics in the cluster.
    pub topics: &'a dyn Topics,
    /// Whether the member that sent the heartbeat may describe a topic. `None` for other operations, which therefore do
    /// not resolve regex subscriptions.
    pub may_describe: Option<&'a dyn Fn(&str) -> bool>,
}

/// The state of a consumer group, as defined by Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// The target assignment has not been computed for the current group epoch yet.
    Assigning,
    /// At least one member has not reached its target assignment yet.
    Reconciling,
    /// Every member has reached its target assignment.
    Stable,
    /// The group was deleted or unloaded. Clients must rediscover the coordinator.
    Dead,
}

impl ConsumerState {
    /// Returns the state name that Kafka uses in ConsumerGroupDescribe and ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            ConsumerState::Empty => "Empty",
            ConsumerState::Assigning => "Assigning",
            ConsumerState::Reconciling => "Reconciling",
            ConsumerState::Stable => "Stable",
            ConsumerState::Dead => "Dead",
        }
    }
}

/// The reason why a consumer group request was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupError {
    /// The Kafka error code.
    pub error: ErrorCode,
    /// The error message for the client.
    pub message: String,
}

impl ConsumerGroupError {
    /// Creates an error from a code and a message.
    pub fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        ConsumerGroupError { error, message: message.into() }
    }
}

/// The state machine of one consumer group.
#[derive(Clone, Debug, Default)]
pub struct ConsumerGroup {
    /// The group epoch, incremented whenever a new target assignment is needed.
    epoch: i32,
    /// The group epoch for which `targets` was computed. Invariant: `target_epoch <= epoch`.
    target_epoch: i32,
    /// The target assignment by member ID. No partition is in more than one member's target.
    targets: BTreeMap<String, Arc<Assignment>>,
    /// The estimated memory for the partitions of the last computed target assignment, in bytes.
    target_bytes: usize,
    /// When the target assignment was last computed, or `None` if not since the group was created or loaded.
    assigned_ms: Option<i64>,
    members: BTreeMap<String, Member>,
    /// Member IDs by `group.instance.id`.
    static_members: BTreeMap<String, String>,
    /// The ID of the member that owns each partition, including partitions that are pending revocation.
    owners: BTreeMap<(TopicId, PartitionId), String>,
    subscriptions: Subscriptions,
    dirty: DirtyState,
    dead: bool,
}

/// The parts of a group that have changed since the last call to `take_changes`.
#[derive(Clone, Debug, Default)]
struct DirtyState {
    epochs: bool,
    members: BTreeSet<String>,
    targets: BTreeSet<String>,
    /// The changes that have bumped the group epoch.
    reason: Reason,
}

impl ConsumerGroup {
    /// Creates an empty group with an empty target assignment at epoch 1. As in Kafka, the first assignment that is
    /// computed has epoch 2.
    pub fn new() -> Self {
        ConsumerGroup { epoch: 1, target_epoch: 1, ..ConsumerGroup::default() }
    }

    /// Returns the group's current state.
    pub fn state(&self) -> ConsumerState {
        if self.dead {
            ConsumerState::Dead
        } else if self.members.is_empty() {
            ConsumerState::Empty
        } else if self.epoch > self.target_epoch {
            ConsumerState::Assigning
        } else if self.members.values().all(|member| member.has_reached(self.target_epoch)) {
            ConsumerState::Stable
        } else {
            ConsumerState::Reconciling
        }
    }

    /// Returns the group epoch.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns the group epoch for which the target assignment was computed.
    pub fn target_epoch(&self) -> i32 {
        self.target_epoch
    }

    /// Returns whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns whether the group has been shut down.
    pub fn is_dead(&self) -> bool {
        self.dead
    }

    /// Marks the group as `Dead`, because it is being deleted or unloaded.
    pub fn shut_down(&mut self) {
        self.dead = true;
    }

    /// Returns the topics that the members subscribe to, by name or by regex.
    pub fn subscribed_topics(&self) -> BTreeSet<String> {
        let by_name = self.members.values().flat_map(|member| member.subscribed_names.iter().map(String::as_str));
        let mut distinct = BTreeSet::new();
        distinct.extend(by_name.chain(self.subscriptions.matched()));
        distinct.into_iter().map(str::to_owned).collect()
    }

    /// Estimates the memory that the members and their assignments use, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let members =
            self.members.iter().map(|(member_id, member)| member_bytes(member_id) + member.subscription_bytes);
        members.sum::<usize>() + self.target_bytes + self.subscriptions.memory_bytes()
    }

    /// Returns each member's part of [`ConsumerGroup::memory_bytes`], by instance ID or else by member ID.
    pub fn member_sizes(&self) -> Vec<(&str, usize)> {
        let sizes = self.members.iter().map(|(id, member)| {
            let name = member.subscription.instance_id.as_ref().unwrap_or(id);
            (name.as_str(), member_bytes(id) + member.subscription_bytes)
        });
        sizes.collect()
    }

    /// Returns the member that has this instance ID or member ID, and its member ID.
    fn find_member(&self, member_id: &str, instance_id: Option<&str>) -> Option<(&String, &Member)> {
        let static_id = instance_id.and_then(|instance_id| self.static_members.get(instance_id));
        self.members.get_key_value(static_id.map_or(member_id, String::as_str))
    }

    /// Adds a member's change to the reason for the next group epoch. Does nothing if the member is not in the group.
    fn note_change(&mut self, member_id: &str, change: Change, client_reason: &str) {
        if let Some(member) = self.members.get(member_id) {
            self.dirty.reason.add_member([member_id, &member.client_id, &member.client_host], change, client_reason);
        }
    }

    fn bump_epoch(&mut self) {
        self.epoch += 1;
        self.dirty.epochs = true;
    }
}
