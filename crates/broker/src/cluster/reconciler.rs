//! Applies metadata changes to this broker.
//!
//! The reconciler consists of one task per [`Stage`]. Each compares the last metadata image that it applied with the
//! latest one and applies the difference, so changes that arrive while a stage is busy form one batch. Leader changes
//! come first and never wait for another stage (`docs/decisions/metadata.md`).
//!
//! A request handler submits a change to the controller and then waits for the reconciler to apply it. No other code
//! applies changes, so a change takes effect in the same way on every broker, regardless of which broker received the
//! request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::{Pool, Tasks, blocking_on};
use chronik_metadata::Image;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::Offset;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use crate::cluster::replication::ReplicaFetchers;
use crate::context::settings::LiveSettings;
use crate::context::stop::Stop;
use crate::groups::Groups;
use crate::partitions::Partitions;

/// Backoff after a stage has failed. It doubles with each consecutive failure, up to `MAX_RETRY_BACKOFF`.
const INITIAL_RETRY_BACKOFF: Duration = Duration::from_millis(250);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(30);

/// A kind of metadata change that one task applies. The later stages apply only images that `Roles` has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Leaders, ISRs, `min.insync.replicas`, replica fetchers, group coordinators and broker settings.
    Roles,
    /// Topic configurations and log start offsets.
    Logs,
    /// The removal of replicas that were deleted or reassigned to other brokers.
    Removals,
}

/// The tasks that apply each new metadata image to this broker's partitions, groups, replica fetchers and settings.
pub(crate) struct Reconciler {
    controller: ControllerHandle,
    settings: Arc<LiveSettings>,
    partitions: Arc<Partitions>,
    groups: Arc<Groups>,
    fetchers: ReplicaFetchers,
    /// For each stage, the offset of the last applied image: -1 before the first, and `Offset::MAX` after shutdown.
    applied_offsets: [watch::Sender<Offset>; 3],
    /// The last image that `Roles` passed to the later stages, without its groups and transactions.
    forwarded: watch::Sender<Arc<Image>>,
}

impl Reconciler {
    pub(crate) fn new(
        controller: ControllerHandle,
        settings: Arc<LiveSettings>,
        partitions: Arc<Partitions>,
        groups: Arc<Groups>,
        fetchers: ReplicaFetchers,
    ) -> Arc<Self> {
        let applied_offsets = [Offset::UNKNOWN; 3].map(watch::Sender::new);
        let forwarded = watch::Sender::default();
        Arc::new(Reconciler { controller, settings, partitions, groups, fetchers, applied_offsets, forwarded })
    }

    /// Spawns the tasks that apply metadata images newer than `image` until the broker stops. The settings in `image`
    /// must already be in effect.
    pub(crate) fn start(self: &Arc<Self>, tasks: &Arc<dyn Tasks>, image: Arc<Image>, stop: Stop) {
        self.forwarded.send_replace(image.clone());
        for stage in [Stage::Logs, Stage::Removals] {
            let images = (image.clone(), self.forwarded.subscribe());
            tasks.spawn_control(Box::pin(self.clone().run(stage, tasks.clone(), images, stop.clone())));
        }
        let reconciler = self.clone();
        let shared = tasks.clone();
        tasks.spawn_control(Box::pin(async move {
            reconciler.groups.on_brokers_changed();
            if has_followers(&image) {
                reconciler.fetchers.apply_changes(&Image::default(), &image);
            }
            let images = (image, reconciler.controller.subscribe());
            reconciler.clone().run(Stage::Roles, shared, images, stop).await;
            reconciler.fetchers.stop();
        }));
    }

    /// Applies one stage of each image from `images`, starting from `old_image`.
    async fn run(
        self: Arc<Self>,
        stage: Stage,
        tasks: Arc<dyn Tasks>,
        (mut old_image, mut images): (Arc<Image>, watch::Receiver<Arc<Image>>),
        mut stop: Stop,
    ) {
        let pool = if stage == Stage::Roles { Pool::Blocking } else { Pool::LogIo };
        let mut retry_at = None;
        let mut backoff = INITIAL_RETRY_BACKOFF;
        loop {
            let new_image = images.borrow_and_update().clone();
            let is_due = is_affected(stage, &old_image, &new_image) || retry_at.is_some_and(|at| at <= Instant::now());
            // The job runs on a blocking thread, because it waits for the locks of logs that are being written.
            let job = is_due.then(|| {
                let reconciler = self.clone();
                let old_image = old_image.clone();
                let new_image = new_image.clone();
                blocking_on(&*tasks, pool, move || reconciler.apply(stage, &old_image, &new_image))
            });
            if stage == Stage::Roles && !new_image.shares_brokers(&old_image) {
                self.groups.on_brokers_changed();
            }
            if let Some(job) = job {
                let Some(result) = job.await else { break };
                (retry_at, backoff) = match result {
                    Ok(()) => (None, INITIAL_RETRY_BACKOFF),
                    Err(e) => {
                        warn!(?stage, ?backoff, "cannot apply a metadata change; retrying after the backoff: {e}");
                        (Some(Instant::now() + backoff), MAX_RETRY_BACKOFF.min(2 * backoff))
                    }
                };
            }
            // A stage that returns an error remembers its unfinished work.
            if stage == Stage::Roles && concerns_later_stages(&self.forwarded.borrow(), &new_image) {
                self.forwarded.send_replace(Arc::new(new_image.cluster_only()));
            }
            self.applied_offsets[stage as usize].send_replace(new_image.offset());
            old_image = new_image;
            let retry = async {
                sleep_until(retry_at?).await;
                Some(())
            };
            tokio::select! {
                biased;
                () = stop.wait() => break,
                changed = images.changed() => if changed.is_err() { break },
                Some(()) = retry => {}
            }
        }
        // This releases all callers of `wait_for`, because no further image will be applied.
        self.applied_offsets[stage as usize].send_replace(Offset::MAX);
    }

    /// Returns the offset of the last metadata image whose leaders and ISRs this broker has applied.
    pub(crate) fn applied_offset(&self) -> Offset {
        *self.applied_offsets[Stage::Roles as usize].borrow()
    }

    /// Waits until this broker has applied the leaders and ISRs of the latest metadata image that it has.
    pub(crate) async fn wait_until_caught_up(&self) {
        self.wait_for(Stage::Roles).await;
    }

    /// Waits until `stage` has processed the latest metadata image that this broker has at the time of the call. Does
    /// not wait for the retry of a removal that failed.
    pub(crate) async fn wait_for(&self, stage: Stage) {
        self.wait_for_offset(Stage::Roles, self.controller.image().offset()).await;
        if stage != Stage::Roles {
            let forwarded_offset = self.forwarded.borrow().offset();
            self.wait_for_offset(stage, forwarded_offset).await;
        }
    }

    async fn wait_for_offset(&self, stage: Stage, offset: Offset) {
        // The wait cannot fail because `self` owns the sender.
        let _ = self.applied_offsets[stage as usize].subscribe().wait_for(|applied| *applied >= offset).await;
    }

    fn apply(&self, stage: Stage, old_image: &Image, new_image: &Image) -> io::Result<()> {
        match stage {
            Stage::Roles => {
                if self.settings.dynamic_configs(old_image) != self.settings.dynamic_configs(new_image) {
                    self.settings.refresh(new_image);
                }
                self.partitions.apply_roles(old_image, new_image);
                self.fetchers.apply_changes(old_image, new_image);
            }
            Stage::Logs => self.partitions.reconfigure(old_image, new_image),
            Stage::Removals => return self.partitions.apply_removals(old_image, new_image),
        }
        Ok(())
    }
}

/// Returns whether the change between two images may give a stage any work. Offset commits, by far the most frequent
/// change, do not.
fn is_affected(stage: Stage, old_image: &Image, new_image: &Image) -> bool {
    new_image.partitions_version() > old_image.offset()
        || stage != Stage::Removals && !new_image.shares_configs(old_image)
        // Followers of a new partition start fetching immediately, whereas a leader opens its log on first use.
        || stage == Stage::Roles && new_image.topics_version() > old_image.offset() && has_followers(new_image)
}

/// Returns whether the later stages must see `new_image`. Waking them for every offset commit would slow down commits.
fn concerns_later_stages(forwarded: &Image, new_image: &Image) -> bool {
    is_affected(Stage::Logs, forwarded, new_image) || new_image.topics_version() > forwarded.offset()
}

fn has_followers(image: &Image) -> bool {
    image.brokers().nth(1).is_some()
}

#[cfg(test)]
mod tests;
