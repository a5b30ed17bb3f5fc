//! Group operations of the classic rebalance protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and DescribeGroups.

use std::sync::Arc;

use chronik_coordinator::{
    ClassicGroup, ClassicResponse, ClassicSettings, ClassicState, Effects, JoinRequest, JoinResponse, LeavingMember,
    SyncRequest, SyncResponse,
};
use chronik_metadata::record::GroupRecord;
use chronik_protocol::MAX_STRING_BYTES;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::Offset;
use tokio::sync::oneshot;

use super::{AnyGroup, Groups, LoadGroupError, LoadedGroupState};
use crate::limits::budget::Owner;

/// Maximum number of protocols (assignors) of one member. Each JoinGroup request compares those of all members.
const MAX_PROTOCOLS: usize = 100;

/// The reason why a group cannot be described.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DescribeGroupError {
    NotFound,
    /// The group exists, but its type (classic or consumer) does not match the describe API that was used.
    WrongGroupType,
    /// This broker is not the group's coordinator.
    NotCoordinator,
}

impl From<LoadGroupError> for DescribeGroupError {
    fn from(load_error: LoadGroupError) -> Self {
        match load_error {
            LoadGroupError::NotCoordinator => DescribeGroupError::NotCoordinator,
            LoadGroupError::NotFound => DescribeGroupError::NotFound,
        }
    }
}

/// A classic group as reported by DescribeGroups.
pub(crate) struct GroupDescription {
    pub(crate) state: ClassicState,
    pub(crate) protocol_type: String,
    /// The selected protocol (assignor) name. Empty unless the group is `Stable`, as in Kafka.
    pub(crate) protocol: String,
    pub(crate) members: Vec<chronik_metadata::record::GroupMember>,
}

/// A JoinGroup or SyncGroup response that cannot be sent yet.
enum PendingResponse<T> {
    /// The response is known and is sent as soon as the group's state is durable.
    AwaitingDurability(T, Option<oneshot::Receiver<Result<(), ErrorCode>>>),
    /// The response is not known yet. The classic group sends it on this channel, possibly only after the other members
    /// have joined or the leader has sent the assignment.
    AwaitingRebalance(oneshot::Receiver<ClassicResponse>),
}

impl Groups {
    /// Handles JoinGroup. In a classic group, waits until the join phase of the rebalance completes.
    pub(crate) async fn join(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
        owner: &Owner,
        join: JoinRequest,
    ) -> JoinResponse {
        let member_id = join.member_id.clone();
        // As in Kafka, a request that already has a member ID does not create the group.
        let create = member_id.is_empty();
        let id_prefix = join.instance_id.as_deref().unwrap_or(&join.client_id);
        let id_suffix = format!("-{}", self.env.random.uuid());
        let id_prefix = &id_prefix[..id_prefix.floor_char_boundary(MAX_STRING_BYTES - id_suffix.len())];
        let new_member_id = format!("{id_prefix}{id_suffix}");
        if join.protocols.len() > MAX_PROTOCOLS {
            return JoinResponse::rejected(member_id, ErrorCode::InconsistentGroupProtocol);
        }
        let settings = self.classic_settings();
        let pending = self.change_group(group_id, since, create, |state, now_ms, out| {
            if state.is_empty_consumer_group() && !create {
                return Err(ErrorCode::UnknownMemberId);
            }
            let growth = match &state.group {
                AnyGroup::Classic(group) => group.join_growth(&join, &new_member_id),
                AnyGroup::Consumer(group) => group.join_growth(&join, &new_member_id),
            };
            self.admit(group_id, state, owner, growth, Some(&join.protocol_type))
                .map_err(|_| ErrorCode::PolicyViolation)?;
            state.is_resized = true;
            if state.is_empty_consumer_group() {
                state.become_classic(settings, out);
            }
            if let AnyGroup::Consumer(group) = &mut state.group {
                let snapshot = self.snapshot(group_id);
                let joined = group.join_classic(&snapshot.view(), join, new_member_id)?;
                state.maybe_downgrade(group_id, &snapshot.view(), settings, false, out);
                self.maybe_start_assignment(group_id, state, snapshot);
                return Ok(PendingResponse::AwaitingDurability(joined, state.durable_receiver(out)));
            }
            let (waiter, receiver) = state.register_waiter();
            state.classic()?.join(now_ms, join, new_member_id, waiter, out);
            Ok(PendingResponse::AwaitingRebalance(receiver))
        });
        let result = match pending.unwrap_or_else(|load_error| Err(load_error.error(ErrorCode::UnknownMemberId))) {
            Ok(PendingResponse::AwaitingDurability(joined, durable)) => {
                wait_until_durable(durable).await.map(|()| joined)
            }
            Ok(PendingResponse::AwaitingRebalance(receiver)) => match receiver.await {
                Ok(ClassicResponse::Join(joined)) => Ok(joined),
                _ => Err(ErrorCode::NotCoordinator),
            },
            Err(error) => Err(error),
        };
        result.unwrap_or_else(|error| JoinResponse::rejected(member_id, error))
    }

    /// Handles SyncGroup. In a classic group, waits for the leader's assignment.
    pub(crate) async fn sync(
        self: &Arc<Self>,
        group_id: &str,
        owner: &Owner,
        sync: SyncRequest,
    ) -> Result<SyncResponse, ErrorCode> {
        let pending = self.with_group(group_id, false, |state, now_ms, out| {
            if let AnyGroup::Consumer(group) = &mut state.group {
                let synced = group.sync_classic(&self.snapshot(group_id).view(), &sync)?;
                return Ok(PendingResponse::AwaitingDurability(synced, state.durable_receiver(out)));
            }
            let growth = state.classic()?.sync_growth(&sync);
            self.admit(group_id, state, owner, growth, None).map_err(|_| ErrorCode::PolicyViolation)?;
            let (waiter, receiver) = state.register_waiter();
            state.classic()?.sync(now_ms, sync, waiter, out);
            Ok(PendingResponse::AwaitingRebalance(receiver))
        });
        match pending.map_err(|load_error| load_error.error(ErrorCode::UnknownMemberId))?? {
            PendingResponse::AwaitingDurability(synced, durable) => wait_until_durable(durable).await.map(|()| synced),
            PendingResponse::AwaitingRebalance(receiver) => match receiver.await {
                Ok(ClassicResponse::Sync(synced)) => synced,
                _ => Err(ErrorCode::NotCoordinator),
            },
        }
    }

    pub(crate) async fn heartbeat(
        self: &Arc<Self>,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        let checked = self.with_group(group_id, false, |state, now_ms, out| match &mut state.group {
            AnyGroup::Classic(group) => {
                state.keeps_timer = group.state() == ClassicState::Stable;
                (group.heartbeat(now_ms, member_id, instance_id, generation), None)
            }
            AnyGroup::Consumer(group) => {
                let snapshot = self.snapshot(group_id);
                let result = group.heartbeat_classic(&snapshot.view(), member_id, instance_id, generation);
                state.is_resized = group.has_changes();
                self.maybe_start_assignment(group_id, state, snapshot);
                (result, state.durable_receiver(out))
            }
        });
        let (result, durable) = checked.map_err(|load_error| load_error.error(ErrorCode::UnknownMemberId))?;
        wait_until_durable(durable).await?;
        result
    }

    pub(crate) async fn leave(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
        leavers: &[LeavingMember],
    ) -> Vec<Result<(), ErrorCode>> {
        let settings = self.classic_settings();
        let left = self.change_group(group_id, since, false, |state, now_ms, out| {
            state.is_resized = true;
            let results = match &mut state.group {
                AnyGroup::Classic(group) => group.leave(now_ms, leavers, out),
                AnyGroup::Consumer(group) => {
                    let snapshot = self.snapshot(group_id);
                    let results = group.leave_classic(leavers);
                    state.maybe_downgrade(group_id, &snapshot.view(), settings, true, out);
                    results
                }
            };
            // Wait for durability, because the last member to leave may send DeleteGroups right after this response.
            (results, state.durable_receiver(out))
        });
        let stored = match left {
            Ok((results, durable)) => wait_until_durable(durable).await.map(|()| results),
            Err(load_error) => Err(load_error.error(ErrorCode::UnknownMemberId)),
        };
        stored.unwrap_or_else(|error| vec![Err(error); leavers.len()])
    }

    /// Describes a classic group.
    pub(crate) fn describe(self: &Arc<Self>, group_id: &str) -> Result<GroupDescription, DescribeGroupError> {
        let description = self.with_group(group_id, false, |state, _, _| match &state.group {
            group if group.is_dead() => Err(DescribeGroupError::NotFound),
            AnyGroup::Consumer(_) => Err(DescribeGroupError::WrongGroupType),
            AnyGroup::Classic(group) => Ok(GroupDescription {
                state: group.state(),
                protocol_type: group.protocol_type().unwrap_or_default().to_owned(),
                protocol: group
                    .protocol()
                    .filter(|_| group.state() == ClassicState::Stable)
                    .unwrap_or_default()
                    .to_owned(),
                members: group.members(),
            }),
        });
        description.map_err(DescribeGroupError::from)?
    }
}

impl LoadedGroupState {
    /// Returns the classic group, or `UNKNOWN_MEMBER_ID` if this is a consumer group.
    fn classic(&mut self) -> Result<&mut ClassicGroup, ErrorCode> {
        match &mut self.group {
            AnyGroup::Classic(group) => Ok(group),
            AnyGroup::Consumer(_) => Err(ErrorCode::UnknownMemberId),
        }
    }

    fn is_empty_consumer_group(&self) -> bool {
        matches!(&self.group, AnyGroup::Consumer(group) if group.is_empty() && !group.is_dead())
    }

    /// Replaces an empty consumer group with a classic group, because a classic member is joining it.
    fn become_classic(&mut self, settings: ClassicSettings, out: &mut Effects) {
        self.group = AnyGroup::Classic(Box::new(ClassicGroup::new(settings)));
        out.store = Some(GroupRecord::default());
    }
}

/// Waits until the group state that a response depends on is durable. Returns immediately for `None`.
pub(super) async fn wait_until_durable(
    durable: Option<oneshot::Receiver<Result<(), ErrorCode>>>,
) -> Result<(), ErrorCode> {
    match durable {
        None => Ok(()),
        Some(durable) => durable.await.unwrap_or(Err(ErrorCode::NotCoordinator)),
    }
}
