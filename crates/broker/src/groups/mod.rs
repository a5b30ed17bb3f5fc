//! The group coordinator's runtime. Each group that this broker coordinates has its own lock, pending requests, timer
//! and queue of writes to the metadata log.
//!
//! The persistent state of a group is in the metadata image. A group is loaded into memory only while it has members or
//! an operation in progress. Operations on a group are serialized by its lock, and the resulting writes reach the
//! controller in the same order.

mod background;
mod charges;
mod classic;
mod consumer;
mod offset_expiry;
mod offsets;
mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use chronik_config::CommitAcks;
use chronik_coordinator::{
    ClassicGroup, ClassicResponse, ClassicSettings, ClassicState, ConsumerGroup, Effects, Growth, Waiter,
};
use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::image::{Group, group_bytes};
use chronik_metadata::record::GroupRecord;
use chronik_metadata::request::{CoordinatorWrite, Request, Response, WriteLimits};
use chronik_metadata_log::{ControllerHandle, SubmitError};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::Offset;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot, watch};

use self::charges::GroupCharges;
use crate::context::settings::LiveSettings;
use crate::limits::budget::{Budget, OverBudget, Owner};

pub(crate) use classic::{DescribeGroupError, GroupDescription};
pub(crate) use offsets::Committer;

/// The highest value in bytes to which `message.max.bytes` can raise the size of one write. It is below the largest
/// entry that the metadata log accepts.
const MAX_WRITE_BYTES: usize = 30 << 20;

/// The groups that this broker coordinates.
pub(crate) struct Groups {
    env: Env,
    controller: ControllerHandle,
    settings: Arc<LiveSettings>,
    loaded: Mutex<BTreeMap<String, Arc<LoadedGroup>>>,
    /// The memory of the loaded groups that have members or pending member IDs.
    pub(crate) members_budget: Arc<Budget>,
    /// The stored groups and offsets. The metadata image keeps the totals, so this only reports rejections.
    pub(crate) offsets_budget: Arc<Budget>,
    next_worker: AtomicUsize,
    /// Counts the offset commits that wait for the controller. Each holds a clone.
    waiting_commits: Arc<()>,
    brokers_changed: Notify,
    /// The groups with writes that may be committed but missing from the local image, each with the number of those
    /// writes. Such a group is not loaded, because its next write would be based on outdated state.
    uncertain_writes: watch::Sender<BTreeMap<String, u64>>,
    /// Held while a step of an assignment computation runs on a blocking thread.
    assignment_lock: tokio::sync::Mutex<()>,
    /// The locks that let only one step of each owner wait for `assignment_lock`.
    owner_assignment_locks: Mutex<HashMap<Owner, Arc<tokio::sync::Mutex<()>>>>,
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
    /// The group's share of the members budget.
    charges: GroupCharges,
    /// Whether the current operation may have changed the group's size, so that `charges` must be updated.
    is_resized: bool,
    /// Whether the current operation has set no deadline before `timer_ms`. Heartbeats and commits set this, so that
    /// they do not search all members for the next deadline.
    keeps_timer: bool,
    /// The earliest start of the next assignment computation in monotonic milliseconds, or `i64::MAX` while one is
    /// running.
    next_assignment_ms: i64,
    /// How often the group was converted to a consumer group. A conversion makes a running computation obsolete.
    upgrades: u64,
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
    /// The group does not exist, and this operation does not create it.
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

    fn memory_bytes(&self) -> usize {
        match self {
            AnyGroup::Classic(group) => group.memory_bytes(),
            AnyGroup::Consumer(group) => group.memory_bytes(),
        }
    }

    fn member_sizes(&self) -> Vec<(&str, usize)> {
        match self {
            AnyGroup::Classic(group) => group.member_sizes(),
            AnyGroup::Consumer(group) => group.member_sizes(),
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
            members_budget: Budget::new("group.members.max.bytes.per.principal"),
            offsets_budget: Budget::new("group.offsets.max.bytes.per.principal"),
            env,
            controller,
            settings,
            loaded: Mutex::default(),
            next_worker: AtomicUsize::new(0),
            waiting_commits: Arc::default(),
            brokers_changed: Notify::new(),
            uncertain_writes: watch::Sender::default(),
            assignment_lock: Default::default(),
            owner_assignment_locks: Mutex::default(),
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

    /// Checks an operation of `owner` that adds `growth` to a group's members against both budgets, and reserves the
    /// bytes. An operation that adds nothing is always admitted. `protocol_type` is that of a JoinGroup request.
    fn admit(
        &self,
        group_id: &str,
        state: &mut LoadedGroupState,
        owner: &Owner,
        growth: Growth,
        protocol_type: Option<&str>,
    ) -> Result<(), OverBudget> {
        if growth.bytes == 0 {
            state.charges.set_sender(owner);
            return Ok(());
        }
        // Subscriptions and assignments vary in size, so existing members need some headroom to rebalance.
        let limit = |bytes: u64| if growth.is_existing_member { bytes.saturating_add(bytes / 4) } else { bytes };
        let config = self.settings.config();
        let image = self.controller.image();
        // The group's record outlives its members, so it counts toward the budget for stored state.
        let stored = image.group(group_id).and_then(|group| group.membership_charge(group_id));
        let record_bytes = match (protocol_type, stored) {
            (None, Some((_, bytes))) => bytes,
            _ => group_bytes(group_id, protocol_type.unwrap_or_default()),
        };
        let charged_bytes = stored.filter(|(stored_owner, _)| *stored_owner == &**owner).map_or(0, |(_, bytes)| bytes);
        let needed_bytes = image.group_bytes_of(owner) - charged_bytes + record_bytes;
        let stored_limit = image.group_bytes_limit(owner, limit(config.groups.offsets_budget_bytes));
        if record_bytes > charged_bytes && needed_bytes > stored_limit {
            return Err(self.offsets_budget.reject(owner, group_id, needed_bytes, stored_limit));
        }
        let overhead = if state.charges.is_empty() { loaded_bytes(group_id) } else { 0 };
        state.is_resized = true;
        state.charges.reserve(
            owner,
            group_id,
            (growth.bytes + overhead) as u64,
            limit(config.groups.members_budget_bytes),
        )
    }

    /// Submits a change of a group's state or offsets to the controller. The controller accepts it only if no other
    /// broker can have been the group's coordinator after metadata offset `since`.
    fn submit(
        &self,
        since: Offset,
        request: Request,
    ) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        self.submit_with(since, request, CommitAcks::All, None)
    }

    /// Submits a change like [`Groups::submit`]. `budget` is the owner of an offset commit and its limit in bytes.
    fn submit_with(
        &self,
        since: Offset,
        request: Request,
        acks: CommitAcks,
        budget: Option<(String, u64)>,
    ) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        let max_entry_bytes = self.settings.config().groups.max_write_bytes.min(MAX_WRITE_BYTES);
        self.controller.queue(Request::CoordinatorWrite(CoordinatorWrite {
            broker_id: self.settings.node_id(),
            since_offset: since,
            responds_before_commit: acks != CommitAcks::All,
            limits: WriteLimits { max_entry_bytes, budget },
            request: Box::new(request),
        }))
    }

    fn is_coordinator(&self, image: &Image, group_id: &str) -> bool {
        image.coordinator_of(group_id) == Some(self.settings.node_id())
    }

    fn now_ms(&self) -> i64 {
        self.env.clock.monotonic_ms() as i64
    }

    /// Waits until all pending group writes have been committed or rejected, so that a member that has left does not
    /// reappear after a restart. The controller must keep running during the wait.
    pub(crate) async fn wait_for_writes(&self) {
        self.store_tasks.closed().await;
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
        let is_uncertain = self.uncertain_writes.borrow().contains_key(group_id);
        let image = self.controller.image();
        if is_uncertain || !self.is_coordinator(&image, group_id) {
            return Err(LoadGroupError::NotCoordinator);
        }
        let stored = image.group(group_id);
        // A group that has only pending offsets is not stored, but it exists and can be deleted.
        if stored.is_none() && !create && !image.has_pending_offsets(group_id) {
            return Err(LoadGroupError::NotFound);
        }
        let owner = stored.and_then(|stored| stored.membership_charge(group_id)).map(|(owner, _)| owner.into());
        let state = LoadedGroupState {
            group: AnyGroup::Classic(Box::new(ClassicGroup::new(self.classic_settings()))),
            waiting: HashMap::new(),
            last_waiter: 0,
            timer_ms: None,
            to_store: None,
            durability_waiters: Vec::new(),
            storing: false,
            charges: GroupCharges::new(&self.members_budget, owner.unwrap_or_default()),
            is_resized: false,
            keeps_timer: false,
            next_assignment_ms: 0,
            upgrades: 0,
            is_unloaded: false,
            coordinator_offset: image.offset(),
            is_lost: false,
        };
        let loaded = Arc::new(LoadedGroup { id: group_id.to_owned(), state: Mutex::new(state) });
        all.insert(group_id.to_owned(), loaded.clone());
        // Only the group's own lock is held while it is restored, so that a large group does not delay the others.
        let mut state = loaded.state.lock();
        drop(all);
        if let Some(group) = stored.and_then(|stored| self.restore(group_id, stored)) {
            state.group = group;
            state.update_charge(group_id);
        }
        drop(state);
        Ok(loaded)
    }

    /// Restores a group's membership. Returns `None` if the group has only offsets.
    fn restore(&self, group_id: &str, stored: &Group) -> Option<AnyGroup> {
        Some(match &stored.consumer {
            Some(consumer) => {
                AnyGroup::Consumer(Box::new(ConsumerGroup::restore(&self.snapshot(group_id).view(), consumer)))
            }
            None => {
                let generation = stored.generation.as_ref()?;
                AnyGroup::Classic(Box::new(ClassicGroup::restore(self.classic_settings(), generation, self.now_ms())))
            }
        })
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

    /// Like [`Groups::with_group`], for a change that a client has requested. Fails if another broker may have
    /// coordinated the group after `since`, which is the metadata offset of the request's arrival
    /// (`docs/decisions/failover.md`).
    fn change_group<R>(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
        create: bool,
        operation: impl FnOnce(&mut LoadedGroupState, i64, &mut Effects) -> R,
    ) -> Result<R, LoadGroupError> {
        // The check follows the loading of the group, because the controller checks only the time after that.
        self.with_group(group_id, create, |state, now_ms, out| {
            let is_current = self.controller.image().is_coordinator_since(self.settings.node_id(), group_id, since);
            is_current.then(|| operation(state, now_ms, out)).ok_or(LoadGroupError::NotCoordinator)
        })?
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
        if std::mem::take(&mut state.is_resized) && !state.is_unloaded {
            state.update_charge(&loaded.id);
        }
        state.charges.cancel();
        if out.store.is_some() {
            state.to_store = out.store;
        }
        if state.has_pending_writes() && !state.storing {
            state.storing = true;
            let store = store::store(self.clone(), loaded.clone());
            let storing = self.store_tasks.subscribe();
            self.spawn(Box::pin(async move {
                store.await;
                drop(storing);
            }));
        }
        let keeps_timer = std::mem::take(&mut state.keeps_timer) && state.timer_ms.is_some();
        let next_ms = if keeps_timer { None } else { state.group.next_deadline_ms() };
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
        state.charges.clear();
        let timer_ms = state.timer_ms.take();
        drop(state);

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

    /// Returns the IDs and state names of the groups that are rebalancing. Such groups are always loaded.
    pub(crate) fn rebalancing(&self) -> Vec<(String, String)> {
        let loaded: Vec<_> = self.loaded.lock().iter().map(|(id, group)| (id.clone(), group.clone())).collect();
        let states = loaded.into_iter().map(|(id, loaded)| match &loaded.state.lock().group {
            AnyGroup::Classic(group) => (id, group.state().name()),
            AnyGroup::Consumer(group) => (id, group.state().name()),
        });
        let rebalancing = states.filter(|(_, state)| !matches!(*state, "Stable" | "Empty" | "Dead"));
        rebalancing.map(|(id, state)| (id.to_string(), state.to_owned())).collect()
    }

    pub(crate) fn loaded_count(&self) -> usize {
        self.loaded.lock().len()
    }
}

/// Returns the memory of a loaded group without its members. The map, the timer and the group each hold the ID.
fn loaded_bytes(group_id: &str) -> usize {
    1024 + 3 * group_id.len()
}

/// Returns the size of the group ID in the two metadata records that each member of a consumer group has.
fn repeated_id_bytes(group_id: &str) -> usize {
    2 * group_id.len()
}

impl LoadedGroupState {
    /// Charges the group's current size to its owners. An idle group costs nothing, because it is about to be unloaded.
    fn update_charge(&mut self, group_id: &str) {
        if self.group.is_idle() && !self.storing && self.to_store.is_none() {
            self.charges.clear();
        } else {
            let id_bytes = if matches!(self.group, AnyGroup::Consumer(_)) { repeated_id_bytes(group_id) } else { 0 };
            let mut members = self.group.member_sizes();
            members.iter_mut().for_each(|(_, bytes)| *bytes += id_bytes);
            let total_bytes = loaded_bytes(group_id) + self.group.memory_bytes() + members.len() * id_bytes;
            self.charges.update(&members, total_bytes);
        }
    }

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
        let changed = matches!(&self.group, AnyGroup::Consumer(group) if group.has_changes());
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
