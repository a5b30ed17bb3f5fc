//! The coordinator's work that no request waits for: loading and unloading groups, timers, offset expiration and large
//! assignment computations. None of it runs on the control thread, where it could delay Raft and heartbeats.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_coordinator::{AssignmentWork, Effects, Growth, MemberTimeout};
use chronik_env::net::BoxFuture;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use tracing::info;

use super::consumer::InputSnapshot;
use super::{AnyGroup, Groups, LoadedGroup, LoadedGroupState};
use crate::context::stop::Stop;
use crate::limits::budget::Owner;
use crate::limits::time_slice::TimeSlice;

/// The time in milliseconds after which a group retries a computation that failed or exceeded its owner's budget.
const ASSIGNMENT_RETRY_BACKOFF_MS: i64 = 10_000;
const CATCH_UP_RETRY_BACKOFF: Duration = Duration::from_millis(50);

impl Groups {
    /// Spawns the task that loads groups, runs their timers and expires offsets. When the broker stops, the task
    /// unloads all groups.
    pub(crate) fn start(self: &Arc<Self>, mut stop: Stop) {
        let groups = self.clone();
        self.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.wait() => {}
                () = groups.run_timers() => {}
                () = groups.run_loading() => {}
                () = groups.run_expiration() => {}
                () = groups.resolve_uncertain_writes() => {}
            }
            groups.all_loaded().iter().for_each(|loaded| groups.resign(loaded));
        }));
    }

    /// Spawns a task on the next worker in turn.
    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.env.tasks.spawn_on(self.next_worker.fetch_add(1, Ordering::Relaxed), task);
    }

    /// Starts loading and unloading groups, because their coordinators may have changed. Only the task that applies
    /// metadata changes (`Reconciler`) calls this.
    pub(crate) fn on_brokers_changed(&self) {
        self.brokers_changed.notify_one();
    }

    fn all_loaded(&self) -> Vec<Arc<LoadedGroup>> {
        self.loaded.lock().values().cloned().collect()
    }

    async fn run_loading(self: &Arc<Self>) {
        loop {
            self.brokers_changed.notified().await;
            self.apply_image(&self.controller.image()).await;
        }
    }

    /// Lets the groups whose writes had an unknown outcome be loaded again, once the local image is current.
    async fn resolve_uncertain_writes(&self) {
        let mut uncertain = self.uncertain_writes.subscribe();
        while let Ok(resolved) = uncertain.wait_for(|writes| !writes.is_empty()).await.map(|writes| writes.clone()) {
            while self.controller.catch_up().await.is_err() {
                tokio::time::sleep(CATCH_UP_RETRY_BACKOFF).await;
            }
            self.uncertain_writes.send_modify(|writes| writes.retain(|id, count| resolved.get(id) != Some(count)));
            self.brokers_changed.notify_one();
        }
    }

    /// Unloads the groups that may have moved to another coordinator, failing their pending requests with
    /// `NOT_COORDINATOR`. Loads this broker's groups that have members, which starts their session timeouts.
    async fn apply_image(self: &Arc<Self>, image: &Image) {
        let node_id = self.settings.node_id();
        let clock = &*self.env.clock;
        let mut time_slice = TimeSlice::start(clock);
        for loaded in self.all_loaded() {
            time_slice.yield_if_expired(clock).await;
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
        for (group_id, stored) in image.groups() {
            time_slice.yield_if_expired(clock).await;
            let has_classic_members =
                stored.generation.as_ref().is_some_and(|generation| !generation.members.is_empty());
            if has_classic_members || stored.consumer.as_ref().is_some_and(|consumer| consumer.members().len() > 0) {
                // Loading fails harmlessly for groups that another broker coordinates.
                let _ = self.with_group(group_id, false, |_, _, _| ());
            }
        }
    }

    async fn run_expiration(self: &Arc<Self>) {
        let config = self.settings.config().groups.clone();
        loop {
            tokio::time::sleep(Duration::from_millis(config.offsets_retention_check_interval_ms.max(1))).await;
            self.expire_offsets(i64::from(config.offsets_retention_minutes) * 60_000).await;
        }
    }

    async fn run_timers(self: &Arc<Self>) {
        const MAX_SLEEP_MS: i64 = 60_000;
        let clock = &*self.env.clock;
        loop {
            let mut time_slice = TimeSlice::start(clock);
            while let Some(group_id) = self.take_expired_timer() {
                self.fire_timer(&group_id);
                time_slice.yield_if_expired(clock).await;
            }
            let due_in_ms = self.timers.lock().first().map_or(MAX_SLEEP_MS, |(at_ms, _)| at_ms - self.now_ms());
            tokio::select! {
                biased;
                () = self.timer_wakeup.notified() => {}
                () = tokio::time::sleep(Duration::from_millis(due_in_ms.clamp(0, MAX_SLEEP_MS) as u64)) => {}
            }
        }
    }

    /// Removes the earliest timer if it has expired, and returns its group ID.
    fn take_expired_timer(&self) -> Option<String> {
        let mut timers = self.timers.lock();
        timers.first().filter(|(at_ms, _)| *at_ms <= self.now_ms())?;
        timers.pop_first().map(|(_, group_id)| group_id)
    }

    fn fire_timer(self: &Arc<Self>, group_id: &str) {
        let Some(loaded) = self.loaded.lock().get(group_id).cloned() else { return };
        let mut state = loaded.state.lock();
        if state.is_unloaded {
            return;
        }
        (state.timer_ms, state.is_resized) = (None, true);
        let mut out = Effects::default();
        let removed = match &mut state.group {
            AnyGroup::Classic(group) => group.tick(self.now_ms(), &mut out),
            AnyGroup::Consumer(group) => {
                let snapshot = self.snapshot(group_id);
                let removed = group.tick(&snapshot.view());
                state.maybe_downgrade(group_id, &snapshot.view(), self.classic_settings(), true, &mut out);
                removed
            }
        };
        for (member_id, timeout) in removed {
            let cause = match timeout {
                MemberTimeout::Session => "session timeout expired",
                MemberTimeout::Rebalance => {
                    "the member did not revoke its partitions or rejoin within the rebalance timeout"
                }
            };
            info!(group = group_id, member_id, "removed member from consumer group: {cause}");
        }
        self.apply_effects(&loaded, state, out);
    }

    /// Starts the computation that a consumer group is waiting for, unless one is already running. `snapshot` supplies
    /// the ACLs with which regexes are resolved.
    pub(super) fn maybe_start_assignment(
        self: &Arc<Self>,
        group_id: &str,
        state: &mut LoadedGroupState,
        snapshot: InputSnapshot,
    ) {
        let AnyGroup::Consumer(group) = &state.group else { return };
        if snapshot.view().now_ms < state.next_assignment_ms {
            return;
        }
        let Some(work) = group.pending_work(&snapshot.view()) else { return };
        let Some(loaded) = self.loaded.lock().get(group_id).map(Arc::downgrade) else { return };
        state.next_assignment_ms = i64::MAX;
        let groups = self.clone();
        let owner = state.charges.last_owner.clone();
        let upgrades = state.upgrades;
        self.spawn(Box::pin(async move {
            let work = groups.compute(owner, work, snapshot, || loaded.strong_count() > 0).await;
            if let Some(loaded) = loaded.upgrade() {
                groups.complete_assignment(&loaded, work, upgrades);
            }
        }));
    }

    /// Runs a computation on a blocking thread. Returns `None` if it failed, or as soon as `is_needed` returns `false`.
    ///
    /// The broker runs one step at a time, and the owners take turns. An owner with many expensive groups therefore
    /// delays each step of another owner by at most one of its own.
    async fn compute(
        &self,
        owner: Owner,
        mut work: AssignmentWork,
        mut snapshot: InputSnapshot,
        is_needed: impl Fn() -> bool,
    ) -> Option<AssignmentWork> {
        let owner_lock = {
            let mut locks = self.owner_assignment_locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(owner).or_default().clone()
        };
        let mut is_complete = false;
        while !is_complete {
            let _turn = (owner_lock.lock().await, self.assignment_lock.lock().await);
            if !is_needed() {
                return None;
            }
            let step = move || (work.step(&snapshot.view()), work, snapshot);
            (is_complete, work, snapshot) = blocking(&*self.env.tasks, step).await?;
        }
        Some(work)
    }

    /// Applies the result of a computation that started after the group's first `upgrades` conversions.
    fn complete_assignment(self: &Arc<Self>, loaded: &Arc<LoadedGroup>, work: Option<AssignmentWork>, upgrades: u64) {
        let mut state = loaded.state.lock();
        if state.is_unloaded {
            return;
        }
        state.next_assignment_ms = self.now_ms() + ASSIGNMENT_RETRY_BACKOFF_MS;
        let (Some(work), AnyGroup::Consumer(group)) = (work.filter(|_| state.upgrades == upgrades), &state.group)
        else {
            return;
        };
        let growth = Growth { bytes: work.added_bytes(group), is_existing_member: true };
        let owner = state.charges.last_owner.clone();
        if self.admit(&loaded.id, &mut state, &owner, growth, None).is_ok()
            && let AnyGroup::Consumer(group) = &mut state.group
        {
            group.complete_work(&self.snapshot(&loaded.id).view(), work);
            (state.next_assignment_ms, state.is_resized) = (0, true);
        }
        self.apply_effects(loaded, state, Effects::default());
    }
}
