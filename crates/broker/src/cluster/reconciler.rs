//! Applies metadata changes to this broker.
//!
//! A single task compares the last applied metadata image with the latest one. It changes partition roles, deletes
//! partitions, advances log start offsets, updates settings, and loads and unloads groups. A request handler submits a
//! change to the controller and then waits for the reconciler to apply it. No other code applies changes, so a change
//! takes effect in the same way on every broker, regardless of which broker received the request.

use std::sync::Arc;

use chronik_env::task::{Tasks, blocking};
use chronik_metadata::Image;
use chronik_protocol::types::Offset;
use chronik_quorum::ControllerHandle;
use tokio::sync::watch;
use tracing::error;

use super::ReplicaFetchers;
use crate::groups::Groups;
use crate::partitions::Partitions;
use crate::settings::LiveSettings;
use crate::stop::Stop;

/// The task that applies each new metadata image to this broker's partitions, groups, replica fetchers and settings.
pub(crate) struct Reconciler {
    controller: ControllerHandle,
    settings: Arc<LiveSettings>,
    partitions: Arc<Partitions>,
    groups: Arc<Groups>,
    fetchers: ReplicaFetchers,
    /// Offset of the last applied metadata image: -1 before the first, and `Offset::MAX` after shutdown.
    applied_offset: watch::Sender<Offset>,
}

impl Reconciler {
    pub(crate) fn new(
        controller: ControllerHandle,
        settings: Arc<LiveSettings>,
        partitions: Arc<Partitions>,
        groups: Arc<Groups>,
        fetchers: ReplicaFetchers,
    ) -> Arc<Self> {
        Arc::new(Reconciler {
            controller,
            settings,
            partitions,
            groups,
            fetchers,
            applied_offset: watch::Sender::new(-1),
        })
    }

    /// Spawns the task that applies metadata images newer than `image` until the broker stops. The settings in `image`
    /// must already be in effect.
    pub(crate) fn start(self: &Arc<Self>, tasks: &Arc<dyn Tasks>, image: Arc<Image>, stop: Stop) {
        let reconciler = self.clone();
        let shared = tasks.clone();
        tasks.spawn_control(Box::pin(async move { reconciler.run(&*shared, image, stop).await }));
    }

    async fn run(self: Arc<Self>, tasks: &dyn Tasks, mut old_image: Arc<Image>, mut stop: Stop) {
        let mut images = self.controller.subscribe();
        self.groups.apply_image(&old_image).await;
        self.fetchers.apply_image(&old_image);
        loop {
            let new_image = images.borrow_and_update().clone();
            if !new_image.shares_brokers(&old_image) {
                self.groups.apply_image(&new_image).await;
            }
            if affects_partitions(&old_image, &new_image) {
                let (reconciler, old_image, new_image) = (self.clone(), old_image, new_image.clone());
                // This runs on a blocking thread, because applying a metadata change must wait for logs that are being
                // opened, written or closed.
                if blocking(tasks, move || reconciler.apply_changes(&old_image, &new_image)).await.is_none() {
                    error!(
                        "applying a metadata change was aborted, so the change may not be in effect on this broker; \
                         restart the broker to apply it"
                    );
                }
            }
            self.applied_offset.send_replace(new_image.offset());
            old_image = new_image;
            tokio::select! {
                biased;
                () = stop.wait() => break,
                changed = images.changed() => if changed.is_err() { break },
            }
        }
        self.fetchers.stop();
        // This releases all callers of `wait_until_caught_up`, because no further image will be applied.
        self.applied_offset.send_replace(Offset::MAX);
    }

    /// Returns the offset of the last metadata image that this broker has applied.
    pub(crate) fn applied_offset(&self) -> Offset {
        *self.applied_offset.borrow()
    }

    /// Waits until this broker has applied the latest metadata image that it has at the time of the call.
    pub(crate) async fn wait_until_caught_up(&self) {
        let committed = self.controller.image().offset();
        let mut applied_offset = self.applied_offset.subscribe();
        // The wait cannot fail because `self` owns the sender.
        let _ = applied_offset.wait_for(|offset| *offset >= committed).await;
    }

    fn apply_changes(&self, old_image: &Image, new_image: &Image) {
        if !new_image.shares_configs(old_image) {
            let broker_config_changed =
                self.settings.dynamic_configs(old_image) != self.settings.dynamic_configs(new_image);
            if broker_config_changed {
                self.settings.refresh(new_image);
            }
            self.partitions.reconfigure(old_image, new_image, broker_config_changed);
        }
        if new_image.partitions_version() > old_image.offset() {
            self.partitions.apply_image(old_image, new_image);
        }
        if affects_fetchers(old_image, new_image) {
            self.fetchers.apply_image(new_image);
        }
    }
}

/// Returns whether the change between two images may affect partitions or settings. Offset commits, by far the most
/// frequent change, do not.
fn affects_partitions(old_image: &Image, new_image: &Image) -> bool {
    new_image.partitions_version() > old_image.offset()
        || !new_image.shares_configs(old_image)
        || affects_fetchers(old_image, new_image)
}

/// Returns whether the set of partitions for which this broker is a follower may have changed. Creating a topic counts
/// as a change, because followers start fetching immediately, whereas a leader opens its log on first use.
fn affects_fetchers(old_image: &Image, new_image: &Image) -> bool {
    let changed = new_image.partitions_version().max(new_image.topics_version()) > old_image.offset();
    changed && new_image.brokers().nth(1).is_some()
}

#[cfg(test)]
mod tests;
