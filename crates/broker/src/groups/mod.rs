//! The group coordinator's runtime. Each group that this broker coordinates has its own lock, pending requests, timer
//! and queue of writes to the metadata log.
//!
//! The persistent state of a group is in the metadata image. A group is loaded into memory only while it has members or
//! an operation in progress. Operations on a group are serialized by its lock, and the resulting writes reach the
//! controller in the same order.

mod classic;
mod consumer;
mod offset_expiry;
mod offsets;
mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_config::CommitAcks;
use chronik_coordinator::{
    ClassicGroup, ClassicResponse, ClassicSettings, ClassicState, ConsumerGroup, Effects, MemberTimeout, Waiter,
};
use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::record::GroupRecord;
use chronik_metadata::request::{CoordinatorWrite, Request, Response};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::Offset;
use chronik_quorum::{ControllerHandle, SubmitError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot, watch};
use tracing::info;

use crate::settings::LiveSettings;
use crate::stop::Stop;

pub(crate) use classic::{DescribeGroupError, GroupDescription};
pub(crate) use offsets::Committer;

/// Maximum number of new groups that are in memory but not yet in the metadata log. A classic group is first stored
/// with its first assignment. Above this limit, requests that would create a group get the retriable
/// `COORDINATOR_NOT_AVAILABLE`.
const MAX_UNSTORED_GROUPS: usize = 10_000;

/// Number of groups that a scan processes before it yields to other tasks. Each group takes about 1 µs.
const GROUPS_PER_YIELD: usize = 256;

/// The groups that this broker coordinates.
pub(crate) struct Groups {
    env: Env,
    controller: ControllerHandle,
    settings: Arc<LiveSettings>,
    loaded: Mutex<BTreeMap<String, Arc<LoadedGroup>>>,
    /// Number of loaded groups that are not in the metadata log yet.
    unstored: AtomicUsize,
    /// Timers as (deadline in monotonic milliseconds, group ID), earliest first.
    timers: Mutex<BTreeSet<(i64, String)>>,
    /// Wakes the timer task when a new timer is earlier than all existing ones.
    timer_wakeup: Notify,
    /// Tracks the tasks that are writing group state to the metadata log. Each holds a receiver, so the channel is
    /// closed when none is running.
    store_tasks: watch::Sender<()>,
}

/// A group that is loaded into memory.
struct LoadedGroup {
    id: String,
    state: Mutex<LoadedGroupState>,
}

struct LoadedGroupState {
    group: AnyGroup,
    /// The JoinGroup and SyncGroup requests that are waiting for a response.
    waiting: HashMap<Waiter, oneshot::Sender<ClassicResponse>>,
    last_waiter: Waiter,
    /// The deadline of this group's timer in monotonic milliseconds, or `None` if no timer is set.
    timer_ms: Option<i64>,
    /// The classic group generation to write to the metadata log next.
    to_store: Option<GroupRecord>,
    /// The requests that are waiting for the group's current state to become durable.
    durability_waiters: Vec<oneshot::Sender<Result<(), ErrorCode>>>,
    /// Whether a task is writing this group's changes, or its deletion, to the metadata log.
    storing: bool,
    /// Whether this group is not in the metadata log yet, and so counts toward [`MAX_UNSTORED_GROUPS`].
    unstored: bool,
    /// Whether the group has been removed from the map of loaded groups. A caller that still holds a reference must
    /// look the group up again.
    is_unloaded: bool,
    /// The metadata offset up to which this broker is known to have been the group's only coordinator since loading it.
    coordinator_offset: Offset,
    /// Whether another broker may have taken over as the group's coordinator. If so, pending changes are discarded
    /// instead of written to the metadata log.
    is_lost: bool,
}

/// A group's entry in a ListGroups response, using Kafka's names for the type and state.
pub(crate) struct GroupListing {
    pub(crate) group_type: &'static str,
    pub(crate) protocol_type: String,
    pub(crate) state: &'static str,
}

/// The reason why a group cannot be loaded on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoadGroupError {
    /// This broker is not the group's coordinator.
    NotCoordinator,
    /// The group does not exist and was not created. Either this operation never creates groups, or
    /// [`MAX_UNSTORED_GROUPS`] new groups are already waiting to be written to the metadata log.
    NotFound,
}

impl LoadGroupError {
    /// Returns the error code for the client. `not_found` is the code that the calling API uses for a missing group.
    fn error(self, not_found: ErrorCode) -> ErrorCode {
        match self {
            LoadGroupError::NotCoordinator => ErrorCode::NotCoordinator,
            LoadGroupError::NotFound => not_found,
        }
    }
}

/// A group that uses either the classic protocol or the consumer protocol (KIP-848).
enum AnyGroup {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
}

impl AnyGroup {
    /// Returns whether the group can be unloaded without losing any state that is not in the metadata log.
    fn is_idle(&self) -> bool {
        match self {
            AnyGroup::Classic(group) => group.is_idle(),
            AnyGroup::Consumer(group) => group.is_empty() && !group.has_changes(),
        }
    }

    /// Returns whether the group has no members and no changes that still have to be written to the metadata log. In a
    /// classic group, a member ID that was handed out but has not joined yet does not prevent deletion.
    fn may_be_deleted(&self) -> bool {
        match self {
            AnyGroup::Classic(group) => group.may_be_deleted(),
            AnyGroup::Consumer(_) => self.is_idle(),
        }
    }

    fn is_dead(&self) -> bool {
        match self {
            AnyGroup::Classic(group) => group.state() == ClassicState::Dead,
            AnyGroup::Consumer(group) => group.is_dead(),
        }
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        match self {
            AnyGroup::Classic(group) => group.next_deadline_ms(),
            AnyGroup::Consumer(group) => group.next_deadline_ms(),
        }
    }

    /// Marks the group as dead and fails its pending requests with `error`.
    fn shut_down(&mut self, error: ErrorCode, out: &mut Effects) {
        match self {
            AnyGroup::Classic(group) => group.shut_down(error, out),
            AnyGroup::Consumer(group) => group.shut_down(),
        }
    }
}

impl Groups {
    pub(crate) fn new(env: Env, controller: ControllerHandle, settings: Arc<LiveSettings>) -> Self {
        Groups {
            env,
            controller,
            settings,
            loaded: Mutex::default(),
            unstored: AtomicUsize::new(0),
            timers: Mutex::default(),
            timer_wakeup: Notify::new(),
            store_tasks: watch::Sender::new(()),
        }
    }

    fn classic_settings(&self) -> ClassicSettings {
        let config = self.settings.config();
        ClassicSettings {
            min_session_timeout_ms: config.groups.min_session_timeout_ms,
            max_session_timeout_ms: config.groups.max_session_timeout_ms,
            max_size: config.groups.max_size,
            initial_rebalance_delay_ms: config.groups.initial_rebalance_delay_ms.into(),
        }
    }

    /// Applies a new metadata image. Unloads the groups that may have moved to another coordinator, failing their
    /// pending requests with `NOT_COORDINATOR`. Loads this broker's groups that have members, which starts their
    /// session timeouts. Only the task that applies metadata changes (`Reconciler`) calls this.
    pub(crate) async fn apply_image(self: &Arc<Self>, image: &Image) {
        let loaded: Vec<_> = self.loaded.lock().values().cloned().collect();
        let node_id = self.settings.node_id();
        for loaded in loaded {
            {
                let mut state = loaded.state.lock();
                if state.coordinator_offset >= image.offset() {
                    continue;
                }
                // This broker may have lost and regained the coordinator role between the last applied metadata image
                // and this one. In that case the in-memory state is stale, and the group must be reloaded.
                if image.is_coordinator_since(node_id, &loaded.id, state.coordinator_offset) {
                    state.coordinator_offset = image.offset();
                    continue;
                }
                state.is_lost = true;
            }
            self.resign(&loaded);
        }
        for (index, (group_id, stored)) in image.groups().enumerate() {
            if index % GROUPS_PER_YIELD == 0 {
                tokio::task::yield_now().await;
            }
            let has_classic_members =
                stored.generation.as_ref().is_some_and(|generation| !generation.members.is_empty());
            if has_classic_members || stored.consumer.as_ref().is_some_and(|consumer| consumer.members().len() > 0) {
                // Loading fails harmlessly for groups that another broker coordinates.
                let _ = self.with_group(group_id, false, |_, _, _| ());
            }
        }
    }

    /// Submits a change of a group's state or offsets to the controller. The controller accepts it only if no other
    /// broker can have been the group's coordinator after metadata offset `since`.
    fn submit(
        &self,
        since: Offset,
        request: Request,
    ) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        self.submit_with_acks(since, request, CommitAcks::All)
    }

    fn submit_with_acks(
        &self,
        since: Offset,
        request: Request,
        acks: CommitAcks,
    ) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        self.controller.queue(Request::CoordinatorWrite(CoordinatorWrite {
            broker_id: self.settings.node_id(),
            since_offset: since,
            responds_before_commit: acks != CommitAcks::All,
            request: Box::new(request),
        }))
    }

    fn is_coordinator(&self, image: &Image, group_id: &str) -> bool {
        image.coordinator_of(group_id) == Some(self.settings.node_id())
    }

    /// Spawns the task that runs the group timers. When the broker stops, the task unloads all groups.
    pub(crate) fn start(self: &Arc<Self>, mut stop: Stop) {
        let groups = self.clone();
        self.env.tasks.spawn_control(Box::pin(async move {
            loop {
                let now_ms = groups.now_ms();
                let due_in = groups.fire_expired_timers(now_ms);
                tokio::select! {
                    biased;
                    () = stop.wait() => break,
                    () = groups.timer_wakeup.notified() => {}
                    () = tokio::time::sleep(due_in) => {}
                }
            }
            groups.resign_all();
        }));
    }

    fn now_ms(&self) -> i64 {
        self.env.clock.monotonic_ms() as i64
    }

    /// Runs the expired timers and returns the time until the next one, at most 60 seconds.
    fn fire_expired_timers(self: &Arc<Self>, now_ms: i64) -> Duration {
        const MAX_SLEEP: Duration = Duration::from_secs(60);
        loop {
            let due = {
                let mut timers = self.timers.lock();
                match timers.first() {
                    None => return MAX_SLEEP,
                    Some((at_ms, _)) if *at_ms > now_ms => {
                        return Duration::from_millis((at_ms - now_ms) as u64).min(MAX_SLEEP);
                    }
                    Some(_) => timers.pop_first(),
                }
            };
            let Some((_, group_id)) = due else { return MAX_SLEEP };
            let Some(loaded) = self.loaded.lock().get(&group_id).cloned() else { continue };
            let mut state = loaded.state.lock();
            if state.is_unloaded {
                continue;
            }
            state.timer_ms = None;
            let mut out = Effects::default();
            match &mut state.group {
                AnyGroup::Classic(group) => group.tick(now_ms, &mut out),
                AnyGroup::Consumer(group) => {
                    let snapshot = self.snapshot(&loaded.id);
                    for (member_id, timeout) in group.tick(&snapshot.view()) {
                        let cause = match timeout {
                            MemberTimeout::Session => "session timeout expired",
                            MemberTimeout::Rebalance => {
                                "the member did not revoke its partitions or rejoin within the rebalance timeout"
                            }
                        };
                        info!(group = loaded.id, member_id, "removed member from consumer group: {cause}");
                    }
                    state.maybe_downgrade(&loaded.id, &snapshot.view(), self.classic_settings(), true, &mut out);
                }
            }
            self.apply_effects(&loaded, state, out);
        }
    }

    /// Waits until all pending group writes have been committed or rejected, so that a member that has left does not
    /// reappear after a restart. The controller must keep running until this returns.
    pub(crate) async fn wait_for_writes(&self) {
        self.store_tasks.closed().await;
    }

    /// Resigns as the coordinator of every loaded group, on shutdown.
    fn resign_all(&self) {
        let all: Vec<_> = self.loaded.lock().values().cloned().collect();
        all.iter().for_each(|loaded| self.resign(loaded));
    }

    /// Resigns as the group's coordinator: fails its pending requests with `NOT_COORDINATOR` and unloads it.
    fn resign(&self, loaded: &Arc<LoadedGroup>) {
        let mut state = loaded.state.lock();
        let mut out = Effects::default();
        state.group.shut_down(ErrorCode::NotCoordinator, &mut out);
        state.send_responses(out.responses);
        state.fail_durability_waiters(ErrorCode::NotCoordinator);
        self.unload(loaded, state);
    }

    /// Returns the loaded group, first loading it from the metadata image if necessary. If the group does not exist and
    /// `create` is true, creates an empty classic group.
    fn get_or_load(&self, group_id: &str, create: bool) -> Result<Arc<LoadedGroup>, LoadGroupError> {
        let mut all = self.loaded.lock();
        if let Some(loaded) = all.get(group_id) {
            return Ok(loaded.clone());
        }
        let image = self.controller.image();
        if !self.is_coordinator(&image, group_id) {
            return Err(LoadGroupError::NotCoordinator);
        }
        let stored = image.group(group_id);
        let group = match stored {
            Some(persisted) => match (&persisted.generation, &persisted.consumer) {
                (_, Some(consumer)) => {
                    let snapshot = self.snapshot(group_id);
                    let group = ConsumerGroup::restore(&snapshot.view(), consumer);
                    AnyGroup::Consumer(Box::new(group))
                }
                (Some(generation), None) => {
                    let group = ClassicGroup::restore(self.classic_settings(), generation, self.now_ms());
                    AnyGroup::Classic(Box::new(group))
                }
                (None, None) => self.new_classic(),
            },
            None if create && self.unstored.load(Ordering::Relaxed) < MAX_UNSTORED_GROUPS => self.new_classic(),
            None => return Err(LoadGroupError::NotFound),
        };
        // The map lock is still held, so the limit check above and this increment are atomic.
        if stored.is_none() {
            self.unstored.fetch_add(1, Ordering::Relaxed);
        }
        let state = LoadedGroupState {
            group,
            waiting: HashMap::new(),
            last_waiter: 0,
            timer_ms: None,
            to_store: None,
            durability_waiters: Vec::new(),
            storing: false,
            unstored: stored.is_none(),
            is_unloaded: false,
            coordinator_offset: image.offset(),
            is_lost: false,
        };
        let loaded = Arc::new(LoadedGroup { id: group_id.to_owned(), state: Mutex::new(state) });
        all.insert(group_id.to_owned(), loaded.clone());
        Ok(loaded)
    }

    fn new_classic(&self) -> AnyGroup {
        AnyGroup::Classic(Box::new(ClassicGroup::new(self.classic_settings())))
    }

    /// Runs `operation` with the group locked, loading the group if necessary. Afterwards sends the responses, starts
    /// the metadata log writes and sets the timer that the operation calls for.
    fn with_group<R>(
        self: &Arc<Self>,
        group_id: &str,
        create: bool,
        operation: impl FnOnce(&mut LoadedGroupState, i64, &mut Effects) -> R,
    ) -> Result<R, LoadGroupError> {
        loop {
            let loaded = self.get_or_load(group_id, create)?;
            let mut state = loaded.state.lock();
            if state.is_unloaded {
                continue;
            }
            let mut out = Effects::default();
            let result = operation(&mut state, self.now_ms(), &mut out);
            self.apply_effects(&loaded, state, out);
            return Ok(result);
        }
    }

    /// Completes an operation on a group: sends its responses, starts a task that writes any changes to the metadata
    /// log, updates the group's timer, and unloads the group if it is idle.
    fn apply_effects(
        self: &Arc<Self>,
        loaded: &Arc<LoadedGroup>,
        mut state: MutexGuard<'_, LoadedGroupState>,
        out: Effects,
    ) {
        state.send_responses(out.responses);
        if state.is_lost {
            return;
        }
        if out.store.is_some() {
            state.to_store = out.store;
        }
        if state.has_pending_writes() && !state.storing {
            state.storing = true;
            let (store, storing) = (store::store(self.clone(), loaded.clone()), self.store_tasks.subscribe());
            self.env.tasks.spawn_control(Box::pin(async move {
                store.await;
                drop(storing);
            }));
        }
        let next_ms = state.group.next_deadline_ms();
        if let Some(next_ms) = next_ms.filter(|next_ms| state.timer_ms.is_none_or(|set_ms| *next_ms < set_ms)) {
            let mut timers = self.timers.lock();
            if let Some(set_ms) = state.timer_ms.replace(next_ms) {
                timers.remove(&(set_ms, loaded.id.clone()));
            }
            let entry = (next_ms, loaded.id.clone());
            let is_first = timers.first().is_none_or(|first| entry < *first);
            timers.insert(entry);
            if is_first {
                self.timer_wakeup.notify_one();
            }
        }
        if state.group.is_idle() && !state.storing && state.waiting.is_empty() {
            self.unload(loaded, state);
        }
    }

    /// Removes the group from memory. The next request reloads it from the metadata image.
    fn unload(&self, loaded: &Arc<LoadedGroup>, mut state: MutexGuard<'_, LoadedGroupState>) {
        state.is_unloaded = true;
        self.count_as_stored(&mut state);
        let timer_ms = state.timer_ms.take();
        drop(state);
        self.remove_entry(loaded, timer_ms);
    }

    /// Stops counting the group toward [`MAX_UNSTORED_GROUPS`], the limit on groups that exist only in memory. Call
    /// this when the group has been written to the metadata log or unloaded.
    fn count_as_stored(&self, state: &mut LoadedGroupState) {
        if std::mem::take(&mut state.unstored) {
            self.unstored.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn remove_entry(&self, loaded: &Arc<LoadedGroup>, timer_ms: Option<i64>) {
        if let Some(timer_ms) = timer_ms {
            self.timers.lock().remove(&(timer_ms, loaded.id.clone()));
        }
        let mut all = self.loaded.lock();
        if all.get(&loaded.id).is_some_and(|current| Arc::ptr_eq(current, loaded)) {
            all.remove(&loaded.id);
        }
    }

    /// Returns the IDs of all loaded or stored groups, in ascending order.
    pub(crate) fn ids(&self) -> BTreeSet<String> {
        let mut ids: BTreeSet<String> = self.loaded.lock().keys().cloned().collect();
        ids.extend(self.controller.image().groups().map(|(id, _)| id.to_owned()));
        ids
    }

    /// Returns the group's ListGroups entry, or `None` if the group does not exist or another broker coordinates it.
    pub(crate) fn listing(self: &Arc<Self>, group_id: &str) -> Option<GroupListing> {
        let listing = self.with_group(group_id, false, |state, _, _| match &state.group {
            group if group.is_dead() => None,
            AnyGroup::Classic(group) => Some(GroupListing {
                group_type: "classic",
                protocol_type: group.protocol_type().unwrap_or_default().to_owned(),
                state: group.state().name(),
            }),
            AnyGroup::Consumer(group) => Some(GroupListing {
                group_type: "consumer",
                protocol_type: "consumer".to_owned(),
                state: group.state().name(),
            }),
        });
        listing.ok().flatten()
    }

    pub(crate) fn loaded_count(&self) -> usize {
        self.loaded.lock().len()
    }
}

impl LoadedGroupState {
    fn register_waiter(&mut self) -> (Waiter, oneshot::Receiver<ClassicResponse>) {
        let (sender, receiver) = oneshot::channel();
        self.last_waiter += 1;
        self.waiting.insert(self.last_waiter, sender);
        (self.last_waiter, receiver)
    }

    fn send_responses(&mut self, responses: Vec<(Waiter, ClassicResponse)>) {
        for (waiter, response) in responses {
            if let Some(sender) = self.waiting.remove(&waiter) {
                // The send fails only if the client has disconnected.
                let _ = sender.send(response);
            }
        }
    }

    fn has_pending_writes(&self) -> bool {
        let changed = match &self.group {
            AnyGroup::Classic(_) => false,
            AnyGroup::Consumer(group) => group.has_changes(),
        };
        changed || self.to_store.is_some() || !self.durability_waiters.is_empty()
    }

    /// Returns a receiver that completes when the group's current state is durable, or `None` if it already is. Callers
    /// must await it before they expose that state to a client.
    fn durable_receiver(&mut self, out: &Effects) -> Option<oneshot::Receiver<Result<(), ErrorCode>>> {
        if !self.storing && !self.has_pending_writes() && out.store.is_none() {
            return None;
        }
        let (done, durable) = oneshot::channel();
        self.durability_waiters.push(done);
        Some(durable)
    }

    /// Sends `error` to every request that is waiting for the group's state to become durable.
    fn fail_durability_waiters(&mut self, error: ErrorCode) {
        for done in self.durability_waiters.drain(..) {
            // The send fails only if the client has disconnected.
            let _ = done.send(Err(error));
        }
    }
}
