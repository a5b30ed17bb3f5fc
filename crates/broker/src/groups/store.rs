//! Writes a group's state changes to the metadata log, one write at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::Effects;
use chronik_metadata::Image;
use chronik_metadata::error::{GroupError, LimitError};
use chronik_metadata::record::GroupRecord;
use chronik_metadata::request::{Request, Response, StoreConsumerGroup, StoreGroup};
use chronik_metadata_log::SubmitError;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::Offset;
use tokio::sync::oneshot;

use super::{AnyGroup, Groups, LoadedGroup, LoadedGroupState, MAX_WRITE_BYTES};
use crate::context::log_limit::log_limited;

/// Maximum number of retries of a write that the controller rejects because it is overloaded.
const MAX_BUSY_RETRIES: u32 = 40;
const BUSY_RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The maximum number of joined members, and of removed members, that one log event names.
const MAX_LOGGED_MEMBERS: usize = 5;

/// The next change of a group's state to write to the metadata log.
enum GroupWrite {
    Generation(StoreGroup),
    /// The accumulated changes of a consumer group, if any, and the requests that are waiting for them to become
    /// durable.
    Changes(Option<Box<StoreConsumerGroup>>, Vec<oneshot::Sender<Result<(), ErrorCode>>>),
}

impl LoadedGroupState {
    fn take_next_write(&mut self, group_id: &str) -> Option<GroupWrite> {
        if self.is_lost || !self.has_pending_writes() {
            return None;
        }
        let owner = self.charges.main_owner.to_string();
        if let Some(generation) = self.to_store.take() {
            let reason = match &mut self.group {
                AnyGroup::Classic(group) => group.take_rebalance_reason(),
                AnyGroup::Consumer(_) => String::new(),
            };
            let group = GroupRecord { group_id: group_id.to_owned(), owner, ..generation };
            return Some(GroupWrite::Generation(StoreGroup { group, reason }));
        }
        let changes = match &mut self.group {
            AnyGroup::Classic(_) => None,
            AnyGroup::Consumer(group) => group.take_changes(group_id).map(|mut changes| {
                changes.epochs.owner = owner;
                Box::new(changes)
            }),
        };
        Some(GroupWrite::Changes(changes, std::mem::take(&mut self.durability_waiters)))
    }
}

/// Writes the group's pending changes until none are left.
pub(super) async fn store(groups: Arc<Groups>, loaded: Arc<LoadedGroup>) {
    let mut completed: Vec<oneshot::Sender<Result<(), ErrorCode>>> = Vec::new();
    loop {
        let (next, since) = {
            let mut state = loaded.state.lock();
            let next = state.take_next_write(&loaded.id);
            state.storing = next.is_some();
            // Waiting requests are answered only after `storing` (write in progress) is updated. A client may delete
            // the group as soon as it has its response, and a deletion is rejected while `storing` is set.
            for done in completed.drain(..) {
                // The send fails only if the client has disconnected.
                let _ = done.send(Ok(()));
            }
            let Some(next) = next else { return groups.apply_effects(&loaded, state, Effects::default()) };
            (next, state.coordinator_offset)
        };
        let (result, waiting) = match next {
            GroupWrite::Generation(generation) => {
                (store_generation(&groups, &loaded, since, generation).await, Vec::new())
            }
            GroupWrite::Changes(Some(changes), waiting) => {
                (write(&groups, &loaded.id, since, Request::StoreConsumerGroup(*changes)).await, waiting)
            }
            GroupWrite::Changes(None, waiting) => (Ok(()), waiting),
        };
        let Err(error) = result else {
            completed = waiting;
            continue;
        };
        let mut state = loaded.state.lock();
        state.durability_waiters.extend(waiting);
        state.fail_durability_waiters(error);
        if let AnyGroup::Consumer(_) = &state.group {
            // The write failed, so the in-memory group has changes that the metadata log lacks. It is unloaded, and
            // later reloaded from the metadata log.
            return groups.unload(&loaded, state);
        }
    }
}

async fn store_generation(
    groups: &Arc<Groups>,
    loaded: &Arc<LoadedGroup>,
    since: Offset,
    request: StoreGroup,
) -> Result<(), ErrorCode> {
    let stored = request.group.clone();
    let result = write(groups, &loaded.id, since, Request::StoreGroup(request)).await;
    let mut state = loaded.state.lock();
    let mut out = Effects::default();
    let now_ms = groups.now_ms();
    if let AnyGroup::Classic(group) = &mut state.group {
        group.on_stored(now_ms, &stored, result, &mut out);
    }
    state.is_resized = true;
    groups.apply_effects(loaded, state, out);
    result
}

/// The members that one write adds to a group or removes from it.
struct MembershipChange {
    /// The generation of a classic group, or the epoch of a consumer group.
    epoch: i32,
    /// The client ID and host of each new member.
    joined: Vec<String>,
    /// The IDs of the members that left or timed out.
    removed: Vec<String>,
}

impl MembershipChange {
    /// Compares a write with the group in `image`. Returns `None` if the members stay the same.
    fn of(image: &Image, group_id: &str, request: &Request) -> Option<Self> {
        let group = image.group(group_id);
        let stored = || -> BTreeSet<&str> {
            let classic = group.and_then(|group| group.generation.as_ref()).into_iter().flat_map(|g| &g.members);
            let consumer = group.and_then(|group| group.consumer.as_ref()).into_iter().flat_map(|g| g.members());
            classic.map(|member| &*member.member_id).chain(consumer.map(|member| &*member.member_id)).collect()
        };
        let change = match request {
            Request::StoreGroup(StoreGroup { group, .. }) => {
                let mut absent = stored();
                let joined = group.members.iter().filter(|member| !absent.remove(&*member.member_id));
                let joined = joined.map(|member| format!("{}{}", member.client_id, member.client_host)).collect();
                let removed = absent.into_iter().map(str::to_owned).collect();
                MembershipChange { epoch: group.generation, joined, removed }
            }
            Request::StoreConsumerGroup(changes) => {
                // Most writes only advance epochs, and must not take time in proportion to the size of the group.
                let mut candidates = changes.members.iter().filter(|member| member.previous_epoch <= 0).peekable();
                let known = if candidates.peek().is_some() { stored() } else { BTreeSet::new() };
                let joined = candidates.filter(|member| !known.contains(&*member.member_id));
                let joined = joined.map(|member| format!("{}{}", member.client_id, member.client_host)).collect();
                MembershipChange { epoch: changes.epochs.epoch, joined, removed: changes.removed.clone() }
            }
            _ => return None,
        };
        (!change.joined.is_empty() || !change.removed.is_empty()).then_some(change)
    }

    fn log(&self, groups: &Groups, group: &str) {
        let MembershipChange { epoch, joined, removed } = self;
        let summary = |members: &[String]| match members.split_at_checked(MAX_LOGGED_MEMBERS) {
            Some((named, others)) if !others.is_empty() => {
                Some(format!("{} and {} more", named.join(", "), others.len()))
            }
            _ => (!members.is_empty()).then(|| members.join(", ")),
        };
        let joined = summary(joined);
        let removed = summary(removed);
        log_limited!(
            groups.env.log_limiter,
            info,
            (group, epoch),
            group,
            epoch,
            joined,
            removed,
            "the members of a group changed"
        );
    }
}

async fn write(groups: &Groups, group_id: &str, since: Offset, request: Request) -> Result<(), ErrorCode> {
    let change = MembershipChange::of(&groups.controller.image(), group_id, &request);
    let result = match retry_while_busy(|| groups.submit(since, request.clone()), BUSY_RETRY_BACKOFF).await {
        Ok(Response::GroupWrite(result)) => result,
        Ok(_) => return Err(ErrorCode::UnknownServerError),
        Err(e) => {
            if matches!(e, SubmitError::OutcomeUnknown) {
                groups.uncertain_writes.send_modify(|writes| *writes.entry(group_id.to_owned()).or_default() += 1);
            }
            log_limited!(
                groups.env.log_limiter,
                warn,
                group_id,
                group = group_id,
                "failed to write the group state to the metadata log: {e}"
            );
            return Err(coordinator_error(&e));
        }
    };
    match result {
        Ok(()) => {
            change.inspect(|change| change.log(groups, group_id));
            return Ok(());
        }
        Err(GroupError::NotCoordinator) => return Err(ErrorCode::NotCoordinator),
        Err(GroupError::Limit(LimitError::EntryBytes(limit_bytes))) => log_limited!(
            groups.env.log_limiter,
            warn,
            group_id,
            group = group_id,
            limit_bytes,
            "the group cannot rebalance because its members' metadata and assignments are too large to store; raise \
             message.max.bytes above their total size (at most {MAX_WRITE_BYTES} bytes), or split the group"
        ),
        Err(e) => log_limited!(
            groups.env.log_limiter,
            warn,
            group_id,
            group = group_id,
            "controller rejected the group state update: {e}"
        ),
    }
    // Kafka also returns this code if a group's record is too large.
    Err(ErrorCode::UnknownServerError)
}

/// Submits a change of group state to the controller, retrying a limited number of times while the controller is
/// overloaded (`Busy`). Retrying is safe because a `Busy` request was not applied. Dropping the change instead would
/// make departed members reappear.
async fn retry_while_busy<T, F>(mut submit: impl FnMut() -> F, backoff: Duration) -> Result<T, SubmitError>
where
    F: Future<Output = Result<T, SubmitError>>,
{
    for _ in 0..MAX_BUSY_RETRIES {
        match submit().await {
            Err(SubmitError::Busy) => tokio::time::sleep(backoff).await,
            result => return result,
        }
    }
    submit().await
}

/// Maps a failed controller request to a retriable coordinator error code for the client.
pub(super) fn coordinator_error(error: &SubmitError) -> ErrorCode {
    match error {
        SubmitError::Busy | SubmitError::OutcomeUnknown => ErrorCode::CoordinatorNotAvailable,
        SubmitError::NotController | SubmitError::Stopping | SubmitError::Stale => ErrorCode::NotCoordinator,
        SubmitError::OutOfResources { .. } | SubmitError::Failed { .. } => ErrorCode::CoordinatorNotAvailable,
        SubmitError::TooLarge => error.code(),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs a write whose attempts return `results` in order, repeating the last one indefinitely. Returns the final
    /// result and the number of attempts.
    fn run_write(results: &[Result<&'static str, SubmitError>]) -> (Result<&'static str, SubmitError>, u32) {
        let attempts = Cell::new(0);
        let submit = || {
            let index = attempts.replace(attempts.get() + 1) as usize;
            std::future::ready(results[index.min(results.len() - 1)].clone())
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("failed to build the Tokio runtime");
        let result = runtime.block_on(retry_while_busy(submit, Duration::ZERO));
        (result, attempts.get())
    }

    #[test]
    fn write_is_retried_while_controller_is_busy() {
        let busy = || Err(SubmitError::Busy);
        assert_eq!(run_write(&[Ok("stored")]), (Ok("stored"), 1));
        assert_eq!(run_write(&[busy(), busy(), Ok("stored")]), (Ok("stored"), 3));
        assert_eq!(run_write(&[busy(), Err(SubmitError::Stopping)]), (Err(SubmitError::Stopping), 2));
    }

    #[test]
    fn write_fails_after_max_busy_retries() {
        assert_eq!(run_write(&[Err(SubmitError::Busy)]), (Err(SubmitError::Busy), MAX_BUSY_RETRIES + 1));
    }

    /// A group write with an unknown outcome must not be retried: it may already have been applied, and applying it
    /// again could undo a later write.
    #[test]
    fn write_with_unknown_outcome_is_not_retried() {
        let failed = SubmitError::Failed { reason: "EIO".into() };
        for error in [SubmitError::OutcomeUnknown, SubmitError::NotController, failed] {
            assert_eq!(run_write(&[Err(error.clone()), Ok("stored")]), (Err(error), 1));
        }
    }
}
