//! Offset commits, offset deletion and expiration, and group deletion.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chronik_config::CommitAcks;
use chronik_coordinator::{ClassicState, CommitScope};
use chronik_metadata::error::{GroupError, TransactionError};
use chronik_metadata::image::Producer;
use chronik_metadata::record::TopicPartitions;
use chronik_metadata::request::{
    CommitOffsets, DeleteOffsets, RemoveGroups, Request, Response, StageOffsets, TransactionOperation,
    TransactionResult, TransactionVersion, Transactions,
};
use chronik_metadata_log::{ControllerOptions, SubmitError};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::offset_expiry::{self, OffsetUsage};
use super::store::coordinator_error;
use super::{AnyGroup, Groups, LoadGroupError};
use crate::context::log_limit::log_limited;
use crate::limits::budget::Owner;
use crate::limits::time_slice::TimeSlice;

/// The partitions that a commit rejected because they were not assigned to the member in the request's epoch, each with
/// its error code.
pub(crate) type RejectedPartitions = HashMap<(TopicId, PartitionId), ErrorCode>;

/// The identity of the client that commits offsets.
#[derive(Clone, Copy)]
pub(crate) struct Committer<'a> {
    /// The member ID, or empty for a consumer that is not a group member.
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    /// The generation ID, or the member epoch in a consumer group. -1 for a consumer that is not a group member.
    pub(crate) generation: i32,
    /// Whether the OffsetCommit version supports member epochs (KIP-848).
    pub(crate) supports_epochs: bool,
    /// The metadata offset of the request's arrival.
    pub(crate) since: Offset,
}

impl AnyGroup {
    /// Returns the topics whose committed offsets are still in use by the group's members and so must not expire.
    fn offset_usage(&self) -> OffsetUsage {
        match self {
            AnyGroup::Classic(group) => match (group.state(), group.subscribed_topics()) {
                (ClassicState::Empty, _) => OffsetUsage::Empty,
                (ClassicState::Stable, Some(topics)) => OffsetUsage::Subscribed(topics),
                _ => OffsetUsage::Unknown,
            },
            AnyGroup::Consumer(group) if group.is_dead() => OffsetUsage::Unknown,
            AnyGroup::Consumer(group) if group.is_empty() => OffsetUsage::Empty,
            AnyGroup::Consumer(group) => OffsetUsage::Subscribed(group.subscribed_topics()),
        }
    }
}

/// Removes the partitions that are not assigned to the member from `commit` and returns them, each with `error`.
fn take_unassigned(
    commit: &mut CommitOffsets,
    error: ErrorCode,
    is_assigned: impl Fn(TopicId, PartitionId) -> bool,
) -> RejectedPartitions {
    let mut rejected = RejectedPartitions::new();
    for (topic_id, offsets) in &mut commit.topics {
        offsets.retain(|offset| {
            let assigned = is_assigned(*topic_id, offset.partition);
            if !assigned {
                rejected.insert((*topic_id, offset.partition), error);
            }
            assigned
        });
    }
    commit.topics.retain(|(_, offsets)| !offsets.is_empty());
    rejected
}

impl Groups {
    /// Returns whether so many offset commits are waiting that each connection must send one at a time, as in Kafka.
    /// Pipelined commits would otherwise overflow the queues to the controller.
    pub(crate) fn has_commit_backlog(&self) -> bool {
        Arc::strong_count(&self.waiting_commits) > ControllerOptions::QUEUE_LIMIT / 4
    }

    /// Commits offsets for a group member or a standalone consumer, and waits as `offset.commit.acks` requires (by
    /// default, until the offsets are durable). Returns the partitions that were rejected because they are not assigned
    /// to the member.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        owner: &Owner,
        committer: Committer<'_>,
        mut commit: CommitOffsets,
    ) -> Result<RejectedPartitions, ErrorCode> {
        let group_id = commit.group_id.clone();
        let config = self.settings.config();
        let acks = config.groups.commit_acks;
        let budget_bytes = self.controller.image().group_bytes_limit(owner, config.groups.offsets_budget_bytes);
        let budget = Some((String::from(&**owner), budget_bytes));
        let epoch = self.controller.epoch();
        let queued = self.change_group(&group_id, committer.since, committer.generation < 0, |state, now_ms, _| {
            let rejected = match &mut state.group {
                AnyGroup::Classic(group) => {
                    state.keeps_timer = group.state() == ClassicState::Stable;
                    group.check_commit(now_ms, committer.member_id, committer.instance_id, committer.generation)?;
                    RejectedPartitions::new()
                }
                AnyGroup::Consumer(group) => {
                    state.keeps_timer = true;
                    match group.check_commit(committer.member_id, committer.generation, committer.supports_epochs)? {
                        CommitScope::All => RejectedPartitions::new(),
                        CommitScope::AssignedOnly(error) => {
                            take_unassigned(&mut commit, error, |topic_id, partition| {
                                group.is_assigned_since(committer.member_id, committer.generation, topic_id, partition)
                            })
                        }
                    }
                }
            };
            // The write is queued under the group lock so that it cannot be reordered after the start of the next
            // generation.
            Ok((rejected, self.submit_with(state.coordinator_offset, Request::CommitOffsets(commit), acks, budget)))
        });
        let not_found =
            if committer.supports_epochs { ErrorCode::GroupIdNotFound } else { ErrorCode::IllegalGeneration };
        let (rejected, queued) = queued.map_err(|load_error| load_error.error(not_found))??;
        let _waiting = Arc::clone(&self.waiting_commits);
        let result = tokio::select! {
            biased;
            result = queued => result,
            // Offset commits are configured to be acknowledged before they are stored, so respond now. The write is
            // already queued and proceeds even if its future is dropped.
            () = std::future::ready(()), if acks == CommitAcks::None => return Ok(rejected),
        };
        match result {
            Ok(Response::GroupWrite(Ok(()))) => Ok(rejected),
            Ok(Response::GroupWrite(Err(e @ GroupError::OverBudget(needed_bytes)))) => {
                self.offsets_budget.reject(owner, &group_id, needed_bytes, budget_bytes);
                Err(e.code())
            }
            Ok(Response::GroupWrite(Err(e))) => {
                log_limited!(
                    self.env.log_limiter,
                    warn,
                    group_id,
                    group = group_id,
                    "controller rejected offset commit: {e}"
                );
                Err(e.code())
            }
            Ok(_) => Err(ErrorCode::UnknownServerError),
            Err(e) => Err(self.commit_error(&e, epoch)),
        }
    }

    /// Returns the error code for offsets that were submitted in the controller epoch `epoch`.
    fn commit_error(&self, error: &SubmitError, epoch: LeaderEpoch) -> ErrorCode {
        match self.controller.is_transient(error, epoch) {
            true => ErrorCode::CoordinatorLoadInProgress,
            false => coordinator_error(error),
        }
    }

    /// Stores offsets as pending in a producer's transaction, and waits until they are durable.
    ///
    /// # Errors
    ///
    /// The outer error is that of the group coordinator, and the inner one that of the transaction coordinator.
    pub(crate) async fn stage_offsets(
        self: &Arc<Self>,
        owner: &Owner,
        committer: Committer<'_>,
        transactional_id: &str,
        producer: Producer,
        version: TransactionVersion,
        commit: CommitOffsets,
    ) -> Result<TransactionResult, ErrorCode> {
        let Committer { member_id, instance_id, generation, .. } = committer;
        let CommitOffsets { group_id, topics, .. } = commit;
        let budget_bytes =
            self.controller.image().group_bytes_limit(owner, self.settings.config().groups.offsets_budget_bytes);
        let epoch = self.controller.epoch();
        let queued = self.change_group(&group_id, committer.since, generation < 0, |state, _, _| {
            state.keeps_timer = true;
            let checked = match &state.group {
                AnyGroup::Classic(group) => group.check_transactional_commit(member_id, instance_id, generation),
                AnyGroup::Consumer(group) => {
                    let partitions =
                        topics.iter().flat_map(|(id, offsets)| offsets.iter().map(move |new| (*id, new.partition)));
                    group.check_transactional_commit(member_id, instance_id, generation, partitions)
                }
            };
            let operation = TransactionOperation::StageOffsets(StageOffsets {
                transactional_id: transactional_id.to_owned(),
                producer,
                version,
                group_id: group_id.clone(),
                topics,
                broker_id: self.settings.node_id(),
                since_offset: state.coordinator_offset,
                budget: Some((String::from(&**owner), budget_bytes)),
            });
            // The write is queued under the group lock, and not batched with other operations, so that it precedes the
            // next generation. Otherwise the partition's next owner could fetch an offset that is not yet unstable.
            checked.map(|()| self.controller.queue(Request::Transactions(Transactions::new(vec![operation]))))
        });
        let queued = queued.map_err(|load_error| load_error.error(ErrorCode::IllegalGeneration))??;
        let result = match queued.await.map_err(|e| self.commit_error(&e, epoch))? {
            Response::Transactions(mut results) => results.pop().ok_or(ErrorCode::CoordinatorNotAvailable)?,
            _ => return Err(ErrorCode::UnknownServerError),
        };
        if let Err(TransactionError::Group(GroupError::OverBudget(needed_bytes))) = &result {
            self.offsets_budget.reject(owner, &group_id, *needed_bytes, budget_bytes);
        }
        Ok(result)
    }

    /// Validates an OffsetFetch request. This broker must be the coordinator, and in a consumer group a request that
    /// identifies a member must carry that member's current epoch.
    pub(crate) fn check_fetch(
        self: &Arc<Self>,
        group_id: &str,
        member_id: Option<&str>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        if !self.is_coordinator(&self.controller.image(), group_id) {
            return Err(ErrorCode::NotCoordinator);
        }
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let check = self.with_group(group_id, false, |state, _, _| match &state.group {
            AnyGroup::Classic(_) => Ok(()),
            AnyGroup::Consumer(group) => group.check_fetch(member_id, epoch),
        });
        match check {
            Ok(checked) => checked,
            Err(LoadGroupError::NotCoordinator) => Err(ErrorCode::NotCoordinator),
            Err(LoadGroupError::NotFound) => Ok(()),
        }
    }

    /// Deletes an empty group and its offsets. The deletion starts during this call, without waiting for the returned
    /// future to be polled.
    pub(crate) fn delete(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
    ) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
        /// Backoff between attempts to delete a group while a metadata log write for it, such as the last member
        /// leaving, is in progress. After the last attempt the client gets `COORDINATOR_LOAD_IN_PROGRESS`.
        const RETRY_BACKOFFS_MS: [u64; 5] = [2, 10, 50, 250, 1_000];
        let first = self.remove(group_id, since, false);
        let groups = self.clone();
        let group_id = group_id.to_owned();
        async move {
            let mut removed = first.await;
            let mut backoffs_ms = RETRY_BACKOFFS_MS.into_iter();
            while let (Err(ErrorCode::CoordinatorLoadInProgress), Some(backoff_ms)) = (removed, backoffs_ms.next()) {
                tokio::time::sleep(std::time::Duration::from_millis(backoff_ms)).await;
                removed = groups.remove(&group_id, since, false).await;
            }
            removed
        }
    }

    fn remove(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
        only_without_offsets: bool,
    ) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
        let queued = self.change_group(group_id, since, false, |state, _, out| {
            if state.group.is_dead() {
                return Err(ErrorCode::GroupIdNotFound);
            }
            // As in Kafka, a member ID that was handed out but has not joined yet (KIP-394) does not block
            // DeleteGroups. It does block the automatic removal of an expired group.
            let is_deletable = if only_without_offsets { state.group.is_idle() } else { state.group.may_be_deleted() };
            if !is_deletable {
                return Err(ErrorCode::NonEmptyGroup);
            }
            if state.storing {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            // The group stays loaded in the `Dead` state until it is removed from the metadata image, so that no
            // request reloads it during the deletion.
            state.group.shut_down(ErrorCode::CoordinatorNotAvailable, out);
            state.storing = true;
            let request = RemoveGroups { group_ids: vec![group_id.to_owned()], only_without_offsets };
            Ok(self.submit(state.coordinator_offset, Request::RemoveGroups(request)))
        });
        let queued = queued.unwrap_or_else(|load_error| Err(load_error.error(ErrorCode::GroupIdNotFound)));
        let deleted = queued.map(|queued| self.finish_delete(group_id, queued));
        async move { deleted?.await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable)) }
    }

    /// Completes a group deletion in a separate task, so that a client disconnect cannot leave the group half deleted.
    fn finish_delete(
        self: &Arc<Self>,
        group_id: &str,
        queued: impl Future<Output = Result<Response, SubmitError>> + Send + 'static,
    ) -> oneshot::Receiver<Result<(), ErrorCode>> {
        let (done, deleted) = oneshot::channel();
        let groups = self.clone();
        let group_id = group_id.to_owned();
        self.spawn(Box::pin(async move {
            let result = match queued.await {
                Ok(Response::GroupWrite(result)) => result.map_err(|e| e.code()),
                Ok(_) => Err(ErrorCode::UnknownServerError),
                Err(e) => Err(e.code()),
            };
            // This fails only if the group is no longer loaded on this broker. There is then no `storing` flag to
            // clear, so the error is ignored.
            let _ = groups.with_group(&group_id, false, |state, _, _| state.storing = false);
            // The send fails only if the client has disconnected.
            let _ = done.send(result);
        }));
        deleted
    }

    /// Deletes the given offsets, except those of topics that the group subscribes to. Returns the subscribed topics.
    ///
    /// # Errors
    ///
    /// Returns `GROUP_ID_NOT_FOUND` if the group does not exist, `NON_EMPTY_GROUP` if it has members whose
    /// subscriptions are unknown, and a coordinator error if this broker is not the coordinator or the write fails.
    pub(crate) async fn delete_offsets(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
        mut topics: BTreeMap<String, (TopicId, Vec<PartitionId>)>,
    ) -> Result<BTreeSet<String>, ErrorCode> {
        let queued = self.change_group(group_id, since, false, |state, _, _| {
            let subscribed = match &state.group {
                group if group.is_dead() => return Err(ErrorCode::GroupIdNotFound),
                AnyGroup::Classic(group) => group.subscribed_topics().ok_or(ErrorCode::NonEmptyGroup)?,
                AnyGroup::Consumer(group) => group.subscribed_topics(),
            };
            topics.retain(|name, (_, partitions)| !subscribed.contains(name) && !partitions.is_empty());
            let topic = |(topic_id, partitions): (TopicId, Vec<_>)| TopicPartitions {
                topic_id: topic_id.into(),
                partitions: PartitionId::to_integers(&partitions),
            };
            let topics = topics.into_values().map(topic).collect();
            // Offsets must not be deleted for a topic that a group member subscribes to. The deletion is queued under
            // the group lock, so that no member can subscribe after the subscriptions were checked.
            Ok((subscribed, self.queue_deletion(state.coordinator_offset, group_id, topics, i64::MAX)))
        });
        let (subscribed, queued) = queued.map_err(|load_error| load_error.error(ErrorCode::GroupIdNotFound))??;
        queued.await.map(|()| subscribed)
    }

    fn queue_deletion(
        &self,
        since: Offset,
        group_id: &str,
        topics: Vec<TopicPartitions>,
        committed_until_ms: i64,
    ) -> impl Future<Output = Result<(), ErrorCode>> + Send + use<> {
        let request = DeleteOffsets { group_id: group_id.to_owned(), topics, committed_until_ms };
        let queued = self.submit(since, Request::DeleteOffsets(request));
        async move {
            match queued.await {
                Ok(Response::GroupWrite(result)) => result.map_err(|e| e.code()),
                Ok(_) => Err(ErrorCode::UnknownServerError),
                Err(e) => Err(coordinator_error(&e)),
            }
        }
    }

    /// Removes expired offsets, and removes empty groups that have no offsets left. `retention_ms` is the offset
    /// retention period.
    pub(super) async fn expire_offsets(self: &Arc<Self>, retention_ms: i64) {
        let mut time_slice = TimeSlice::start(&*self.env.clock);
        let next_id = |previous: Option<Arc<str>>| self.controller.image().next_group_id(previous);
        let mut previous = None;
        while let Some(id) = next_id(previous) {
            previous = Some(id.clone());
            let group_id = &*id;
            time_slice.yield_if_expired(&*self.env.clock).await;
            let now_ms = self.env.clock.wall_ms();
            let queued = self.with_group(group_id, false, |state, _, _| {
                if state.storing || state.has_pending_writes() {
                    // A change to the group has not reached the metadata log yet, so its stored state and timestamp are
                    // stale. The group is skipped in this expiration check.
                    return None;
                }
                let image = self.controller.image();
                let stored = image.group(group_id)?;
                let usage = state.group.offset_usage();
                // The controller keeps an expired offset if its partition has a pending one.
                let topics = offset_expiry::expired_offsets(&image, stored, &usage, now_ms, retention_ms);
                if topics.is_empty() {
                    let has_offsets = !stored.offsets().is_empty() || image.has_pending_offsets(group_id);
                    return (!has_offsets && usage == OffsetUsage::Empty).then_some(None);
                }
                let committed_until_ms = topics.iter().map(|(until_ms, _)| *until_ms).max().unwrap_or(0);
                let topics = topics.into_iter().map(|(_, topic)| topic).collect();
                // The write is queued under the group lock so that no member can start using the offsets first.
                Some(Some(self.queue_deletion(state.coordinator_offset, group_id, topics, committed_until_ms)))
            });
            let result = match queued.ok().flatten() {
                Some(Some(queued)) => queued.await,
                Some(None) => self.remove(group_id, Offset::MAX, true).await,
                None => continue,
            };
            match result {
                Ok(()) => info!(
                    group = group_id,
                    "removed expired offsets, or deleted the group because it has no members and no offsets"
                ),
                // There is nothing to expire after all: the group has become active again or was already deleted.
                Err(ErrorCode::NonEmptyGroup | ErrorCode::GroupIdNotFound | ErrorCode::CoordinatorLoadInProgress) => {}
                Err(error) => warn!(
                    group = group_id,
                    ?error,
                    "failed to remove expired offsets; retrying at the next expiration check"
                ),
            }
        }
    }
}
