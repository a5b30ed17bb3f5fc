//! Support for classic protocol members inside a consumer group (KIP-848). They keep using JoinGroup, SyncGroup and
//! Heartbeat while the coordinator computes their assignment. Their generation ID is their member epoch.

use chronik_metadata::record::ClassicMembership;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::PartitionId;

use super::embedded::{self, EmbeddedSubscription, PartitionsByName};
use super::member::{Member, MemberState, Subscription};
use super::{Assignment, AssignmentWithEpochs, BrokerView, ConsumerGroup, Migration};
use crate::classic::{CONSUMER, JoinRequest, JoinResponse, LeavingMember, SyncRequest, SyncResponse, check_instance};
use crate::memory::{Growth, member_bytes, string_bytes};
use crate::reason::Change;

impl ConsumerGroup {
    /// Handles JoinGroup from a classic member. The caller must persist the group's changes before it sends the
    /// response.
    ///
    /// # Errors
    ///
    /// Returns `INCONSISTENT_GROUP_PROTOCOL` if migration is disabled or the member's protocols are incompatible,
    /// `INVALID_SESSION_TIMEOUT` or `GROUP_MAX_SIZE_REACHED` if a limit is violated, `UNKNOWN_MEMBER_ID` or
    /// `FENCED_INSTANCE_ID` if a static member's IDs do not match, and `COORDINATOR_NOT_AVAILABLE` if the group is
    /// dead.
    pub fn join_classic(
        &mut self,
        view: &BrokerView,
        join: JoinRequest,
        new_member_id: String,
    ) -> Result<JoinResponse, ErrorCode> {
        if self.dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        if !view.settings.classic_session_timeouts_ms.contains(&join.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        if view.settings.migration == Migration::Disabled {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let member_id = if join.member_id.is_empty() { new_member_id } else { join.member_id.clone() };
        let former_id = self.admit_classic(&join)?;
        let before = self.members.get(former_id.as_ref().unwrap_or(&member_id));
        if before.is_none() && self.members.len() >= view.settings.max_size {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let parsed = self.parse_compatible_subscription(&join).ok_or(ErrorCode::InconsistentGroupProtocol)?;
        if join.requires_member_id && join.member_id.is_empty() && join.instance_id.is_none() {
            return Ok(JoinResponse::rejected(member_id, ErrorCode::MemberIdRequired));
        }
        let is_new = before.is_none();
        let former = before.map(|member| member.subscription.clone()).unwrap_or_default();
        if let Some(former_id) = former_id {
            self.replace_static(&former_id, &member_id);
        }
        let changed = *former.subscribed_names != parsed.topics || former.pattern().is_some();
        let protocol = join.protocols.first().map(|protocol| protocol.name.clone());
        let subscription = Subscription {
            instance_id: join.instance_id.or(former.instance_id),
            rack_id: parsed.rack_id.or(former.rack_id),
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            subscribed_names: parsed.topics.into(),
            subscribed_regex: None,
            server_assignor: None,
            classic: Some(ClassicMembership { session_timeout_ms: join.session_timeout_ms, protocols: join.protocols }),
        };
        let assignor_changed = self.subscribe(view, &member_id, subscription);
        self.forget_unused_patterns();
        if let Some(change) = Change::subscribing(is_new, changed, assignor_changed) {
            self.note_change(&member_id, change, &join.reason);
        }
        self.update_target(view, changed || assignor_changed);
        let owned = to_topic_ids(view, &parsed.owned);
        self.reconcile(view, &member_id, changed, Some(&owned));

        let member = self.members.get_mut(&member_id).ok_or(ErrorCode::UnknownMemberId)?;
        member.session_deadline_ms = view.now_ms + i64::from(join.session_timeout_ms);
        // The member must send SyncGroup before this deadline.
        member.rebalance_deadline_ms = Some(view.now_ms + i64::from(join.rebalance_timeout_ms));
        Ok(JoinResponse {
            generation: member.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol,
            ..JoinResponse::rejected(member_id, ErrorCode::None)
        })
    }

    /// Returns the memory that [`ConsumerGroup::join_classic`] would add for the member, without its partitions.
    pub fn join_growth(&self, join: &JoinRequest, new_member_id: &str) -> Growth {
        let member = self.find_member(&join.member_id, join.instance_id.as_deref());
        let parsed = join.protocols.first().and_then(|protocol| embedded::parse_subscription(&protocol.metadata));
        let parsed_bytes = parsed.map_or(0, |parsed| string_bytes(parsed.topics.iter().chain(&parsed.rack_id)));
        let before = member.map(|(member_id, member)| member_bytes(member_id) + member.subscription_bytes);
        Growth::of_member(before, join.memory_bytes(new_member_id) + parsed_bytes)
    }

    /// Parses the subscription in the request's first protocol. Returns `None` if it is malformed, the client is not a
    /// consumer, or it has no protocol in common with the other classic members.
    fn parse_compatible_subscription(&self, join: &JoinRequest) -> Option<EmbeddedSubscription> {
        let other_members = || {
            self.members
                .iter()
                .filter(|(id, _)| **id != join.member_id)
                .filter_map(|(_, member)| member.classic.as_ref())
        };
        let shared =
            |name: &str| other_members().all(|member| member.protocols.iter().any(|protocol| protocol.name == name));
        if join.protocol_type != CONSUMER || !join.protocols.iter().any(|protocol| shared(&protocol.name)) {
            return None;
        }
        embedded::parse_subscription(&join.protocols.first()?.metadata)
    }

    /// Validates a static member's instance ID. Returns the member ID to replace if the member is rejoining after a
    /// restart.
    fn admit_classic(&self, join: &JoinRequest) -> Result<Option<String>, ErrorCode> {
        let Some(instance_id) = &join.instance_id else { return Ok(None) };
        if join.member_id.is_empty() {
            return Ok(self.static_members.get(instance_id).cloned());
        }
        check_instance(&self.static_members, &join.member_id, Some(instance_id)).map(|()| None)
    }

    /// Handles SyncGroup from a classic member and returns its current assignment.
    ///
    /// # Errors
    ///
    /// Returns `REBALANCE_IN_PROGRESS` if the member must rejoin for a newer target assignment,
    /// `INCONSISTENT_GROUP_PROTOCOL` if the protocol does not match, `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID` or
    /// `ILLEGAL_GENERATION` if the member's identity or generation is wrong, and `COORDINATOR_NOT_AVAILABLE` if the
    /// group is dead.
    pub fn sync_classic(&mut self, view: &BrokerView, sync: &SyncRequest) -> Result<SyncResponse, ErrorCode> {
        let member_id = self.classic_member(&sync.member_id, sync.instance_id.as_deref(), sync.generation)?;
        let target_epoch = self.target_epoch;
        let Some((member, classic)) = self.with_membership(&member_id) else { return Err(ErrorCode::UnknownMemberId) };
        let protocol = classic.protocols.first().cloned();
        let protocol = protocol.ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let differs = |requested: &Option<String>, expected: &str| {
            requested.as_ref().is_some_and(|requested| requested != expected)
        };
        if differs(&sync.protocol_type, CONSUMER) || differs(&sync.protocol, &protocol.name) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if target_epoch > member.epoch && member.state != MemberState::UnrevokedPartitions {
            member.start_rejoin_timeout(view);
            return Err(ErrorCode::RebalanceInProgress);
        }
        member.rebalance_deadline_ms = None;
        member.session_deadline_ms = view.now_ms + i64::from(classic.session_timeout_ms);
        let assigned = member.assigned.clone();
        Ok(SyncResponse {
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: Some(protocol.name),
            assignment: self.embedded_assignment(view, &protocol.metadata, &super::member::partitions(&assigned)),
        })
    }

    /// Handles Heartbeat from a classic member, which renews its session.
    ///
    /// # Errors
    ///
    /// Returns `REBALANCE_IN_PROGRESS` if the member must rejoin to revoke or receive partitions, `UNKNOWN_MEMBER_ID`,
    /// `FENCED_INSTANCE_ID` or `ILLEGAL_GENERATION` if its identity or generation is wrong, and
    /// `COORDINATOR_NOT_AVAILABLE` if the group is dead.
    pub fn heartbeat_classic(
        &mut self,
        view: &BrokerView,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        let member_id = self.classic_member(member_id, instance_id, generation)?;
        self.update_target(view, false);
        let waits =
            self.members.get(&member_id).is_some_and(|member| self.has_unreleased_partitions(&member_id, member));
        let target_epoch = self.target_epoch;
        let Some((member, classic)) = self.with_membership(&member_id) else { return Err(ErrorCode::UnknownMemberId) };
        member.session_deadline_ms = view.now_ms + i64::from(classic.session_timeout_ms);
        let must_rejoin = member.epoch < target_epoch
            || match member.state {
                MemberState::Stable => false,
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => !waits,
            };
        if !must_rejoin {
            return Ok(());
        }
        member.start_rejoin_timeout(view);
        Err(ErrorCode::RebalanceInProgress)
    }

    /// Handles LeaveGroup and returns one result per member.
    pub fn leave_classic(&mut self, leaving: &[LeavingMember]) -> Vec<Result<(), ErrorCode>> {
        let mut removed = Vec::new();
        let leave = |member: &LeavingMember| {
            let member_id = member.resolve(&self.static_members, &self.members)?;
            self.note_change(&member_id, Change::leaving(member), &member.reason);
            removed.push(member_id);
            Ok(())
        };
        let results = leaving.iter().map(leave).collect();
        if !removed.is_empty() {
            self.remove(&removed);
        }
        results
    }

    /// Checks that the member is a classic member whose epoch is `generation`, and returns its ID.
    fn classic_member(&self, member_id: &str, instance_id: Option<&str>, generation: i32) -> Result<String, ErrorCode> {
        if self.dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        check_instance(&self.static_members, member_id, instance_id)?;
        let member = self.members.get(member_id).filter(|member| member.classic.is_some());
        let member = member.ok_or(ErrorCode::UnknownMemberId)?;
        if member.epoch == generation { Ok(member_id.to_owned()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    fn with_membership(&mut self, member_id: &str) -> Option<(&mut Member, ClassicMembership)> {
        let member = self.members.get_mut(member_id)?;
        let classic = member.classic.clone()?;
        Some((member, classic))
    }

    /// Returns whether a partition in the member's target assignment is still owned by another member.
    fn has_unreleased_partitions(&self, member_id: &str, member: &Member) -> bool {
        let target = self.targets.get(member_id).into_iter().flat_map(|target| target.iter());
        target.into_iter().any(|(topic_id, partitions)| {
            let assigned = member.assigned.get(topic_id);
            partitions.iter().any(|partition| {
                assigned.is_none_or(|assigned| !assigned.contains_key(partition))
                    && self.owners.contains_key(&(*topic_id, *partition))
            })
        })
    }

    /// Encodes an assignment for a classic member, using the same version as its `subscription`.
    pub(super) fn embedded_assignment(
        &self,
        view: &BrokerView,
        subscription: &[u8],
        assignment: &Assignment,
    ) -> bytes::Bytes {
        let version = embedded::parse_subscription(subscription).map_or(0, |subscription| subscription.version);
        let mut named = PartitionsByName::new();
        for (topic_id, partitions) in assignment {
            if let Some(name) = view.topics.name(*topic_id) {
                named.insert(name.to_owned(), partitions.clone());
            }
        }
        embedded::encode_assignment(version, &named)
    }
}

impl Member {
    /// Starts the member's rebalance timeout, unless it is already running.
    fn start_rejoin_timeout(&mut self, view: &BrokerView) {
        let deadline_ms = view.now_ms + i64::from(self.subscription.rebalance_timeout_ms);
        self.rebalance_deadline_ms.get_or_insert(deadline_ms);
    }
}

/// Converts an assignment from topic names to topic IDs, omitting topics that no longer exist.
pub(super) fn to_topic_ids(view: &BrokerView, named: &PartitionsByName) -> Assignment {
    named.iter().filter_map(|(name, partitions)| Some((view.topics.topic(name)?.id, partitions.clone()))).collect()
}

/// Returns the assignment with `epoch` recorded as the member epoch in which each partition was assigned.
pub(super) fn with_assignment_epoch(epoch: i32, assignment: &Assignment) -> AssignmentWithEpochs {
    let with_epoch = |partitions: &std::collections::BTreeSet<PartitionId>| {
        partitions.iter().map(|partition| (*partition, epoch)).collect()
    };
    assignment.iter().map(|(topic_id, partitions)| (*topic_id, with_epoch(partitions))).collect()
}
