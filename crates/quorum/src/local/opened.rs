//! A log that is opened, before it is known who shares it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_consensus::{MemberId, Restored};
use chronik_env::Env;
use chronik_env::fs::{Disk, OpenMode};
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::types::{BrokerId, LeaderEpoch};
use chronik_storage::{Log, Recovery};
use tokio::sync::mpsc;

use super::alone::{Alone, Shared};
use super::{DIRECTORY, LocalLog, LocalOptions, MAX_WAITING, OpenError, Place, Tail, replay};
use crate::log::Leader;
use crate::published::Published;
use crate::raft::{Driver, Membership, OnDisk, Peers, QuorumStateError, disk, quorum_state};

/// What is on the disk.
pub(crate) struct Found {
    pub log: Log,
    /// Up to what is known to be committed.
    pub image: Image,
    pub tail: Tail,
    pub recovery: Recovery,
    /// What a member of a quorum goes on with. `None`: this node was alone, and has nothing that is not committed.
    pub restored: Option<Restored>,
}

/// A copy of the metadata log that nobody writes to yet.
pub struct OpenedLog {
    pub(crate) env: Env,
    pub(crate) place: Place,
    options: LocalOptions,
    pub(crate) found: Found,
}

/// Each start and each election takes an epoch. Later ones than this are damage, and the next leaders would soon have none of their own.
const LAST_EPOCH: LeaderEpoch = 1 << 30;

/// Blocks on the disk.
fn open(place: &Place, options: &LocalOptions, now_ms: i64) -> Result<Found, OpenError> {
    let found = open_any(place, options, now_ms)?;
    let epoch = found.image.epoch().max(found.log.latest_epoch());
    if epoch > LAST_EPOCH {
        return Err(OpenError::Epoch { dir: place.dir.clone(), epoch });
    }
    Ok(found)
}

fn open_any(place: &Place, options: &LocalOptions, now_ms: i64) -> Result<Found, OpenError> {
    let Some(vote) = quorum_state::read(&*place.disk, &place.dir)? else {
        let found = replay::open(place, options, now_ms)?;
        // It may have voted since, and must not vote again.
        return match found.image.quorum().count() {
            0 | 1 => Ok(found),
            _ => Err(QuorumStateError::Missing(place.dir.clone()).into()),
        };
    };
    disk::open(place, options, vote, now_ms)
}

impl OpenedLog {
    /// Whether a data directory has no metadata: neither a snapshot nor anything in the log. Blocks on the disk.
    ///
    /// # Errors
    /// The disk does not tell.
    pub fn is_missing(disk: &dyn Disk, data_dir: &Path) -> Result<bool, OpenError> {
        let dir = data_dir.join(DIRECTORY);
        let is_missing = || {
            let names = if disk.exists(&dir)? { disk.names(&dir)? } else { Vec::new() };
            for name in names.iter().filter(|name| name.ends_with(".log")) {
                if !disk.open(&dir.join(name), OpenMode::Read)?.is_empty()? {
                    return Ok(false);
                }
            }
            Ok(!names.iter().any(|name| name.contains(".checkpoint")))
        };
        is_missing().map_err(OpenError::io(&dir))
    }

    /// Moves a damaged copy out of the way, in the place of one that was set aside before. Where it is now. Blocks on the disk.
    ///
    /// # Errors
    /// The disk fails.
    pub fn set_aside(disk: &dyn Disk, data_dir: &Path) -> Result<PathBuf, OpenError> {
        let (dir, aside) = (data_dir.join(DIRECTORY), data_dir.join(format!("{DIRECTORY}.damaged")));
        let moved = || {
            if disk.exists(&aside)? {
                disk.remove_dir_all(&aside)?;
            }
            disk.rename(&dir, &aside)?;
            disk.sync_dir(data_dir)
        };
        moved().map_err(OpenError::io(&dir))?;
        Ok(aside)
    }

    /// Opens and recovers the log on a blocking thread.
    pub async fn open(env: &Env, data_dir: PathBuf, options: LocalOptions) -> Result<Self, OpenError> {
        let place = Place { disk: Arc::clone(&env.disk), dir: data_dir.join(DIRECTORY) };
        let (job_place, job_options, now_ms) = (place.clone(), options.clone(), env.clock.wall_ms());
        let found = blocking(&*env.tasks, move || open(&job_place, &job_options, now_ms)).await;
        Ok(OpenedLog { env: env.clone(), place, options, found: found.ok_or(OpenError::Stopped)?? })
    }

    /// What is known to be committed.
    pub fn image(&self) -> &Image {
        &self.found.image
    }

    /// What recovery found and did.
    pub fn recovery(&self) -> &Recovery {
        &self.found.recovery
    }

    /// Whether this node has been a member of a quorum, whatever the image says of it.
    pub fn had_quorum(&self) -> bool {
        self.found.restored.is_some() || self.found.image.quorum().next().is_some()
    }

    /// Durably notes that others decide upon this log: it is never begun here again.
    pub async fn remember_quorum(&self) -> Result<(), OpenError> {
        if self.found.restored.is_some() {
            return Ok(());
        }
        let vote = disk::all_committed(&self.found.image, self.found.log.latest_epoch()).vote;
        let place = self.place.clone();
        let written = blocking(&*self.env.tasks, move || disk::write_vote(&place, &vote)).await;
        written.ok_or(OpenError::Stopped)?.map_err(OpenError::io(&self.place.dir))
    }

    /// Leads the log from now on as this node, alone until the log says otherwise. `peers` is the way to those who come then.
    pub fn run_alone(self, node_id: BrokerId, peers: Arc<dyn Peers>) -> Arc<LocalLog> {
        let OpenedLog { env, place, options, found: Found { mut log, image, tail, .. } } = self;
        let epoch = image.epoch().max(log.latest_epoch()).max(0).saturating_add(1);
        log.assign_epoch(epoch);
        let leader = Leader { controller: Some(node_id), epoch, is_here: true };
        let published = Arc::new(Published::new(leader, Arc::new(image), log.reader()));
        let on_disk = OnDisk { place, log: Box::new(log), tail, snapshot: None };
        let (inputs, mut inbox) = mpsc::channel(MAX_WAITING);
        let alone = Alone::new(env.clone(), on_disk, options.clone(), Arc::clone(&published), node_id, epoch);
        let (tasks, shown) = (Arc::clone(&env.tasks), Arc::clone(&published));
        tasks.spawn_control(Box::pin(async move {
            let Some(Shared { own, on_disk, restored }) = alone.run(&mut inbox).await else { return };
            let membership = Membership { own, known: Vec::new(), peers };
            Driver::new(env, on_disk, options, membership, shown, restored).run(inbox).await;
        }));
        Arc::new(LocalLog { published, inputs })
    }

    /// Takes part in the quorum from now on, as `member`. `known` are other members, of whom the log may not tell yet.
    pub async fn run(
        self,
        member: MemberId,
        known: Vec<QuorumMember>,
        peers: Arc<dyn Peers>,
    ) -> Result<Arc<LocalLog>, OpenError> {
        // Without it, what comes from others now would be taken for committed after a crash.
        self.remember_quorum().await?;
        let OpenedLog { env, place, options, found: Found { log, image, tail, restored, .. } } = self;
        let restored = restored.unwrap_or_else(|| disk::all_committed(&image, log.latest_epoch()));
        let leader = Leader { controller: None, epoch: restored.vote.epoch, is_here: false };
        let published = Arc::new(Published::new(leader, Arc::new(image), log.reader()));
        let (inputs, inbox) = mpsc::channel(MAX_WAITING);
        let on_disk = OnDisk { place, log: Box::new(log), tail, snapshot: None };
        let membership = Membership { own: member, known, peers };
        let driver = Driver::new(env.clone(), on_disk, options, membership, Arc::clone(&published), restored);
        env.tasks.spawn_control(Box::pin(driver.run(inbox)));
        Ok(Arc::new(LocalLog { published, inputs }))
    }
}
