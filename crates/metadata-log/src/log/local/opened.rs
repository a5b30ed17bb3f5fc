//! Opens the metadata log and starts it in standalone or quorum mode.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::Env;
use chronik_env::fs::{Disk, OpenMode};
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_raft::MemberId;
use chronik_storage::RecoveryReport;
use tokio::sync::mpsc;

use super::standalone::{QuorumHandoff, StandaloneWriter};
use super::{DIRECTORY, LocalLog, LocalOptions, LogLocation, MAX_QUEUED_INPUTS, OpenError, RecoveredLog, replay};
use crate::log::LeaderInfo;
use crate::log::context::LogContext;
use crate::log::published::PublishedState;
use crate::log::raft::quorum_state::{QuorumState, QuorumStateFile};
use crate::log::raft::{Driver, Membership, Peers, QuorumStateError, disk};

/// A metadata log that has been opened and recovered but is not running yet.
pub struct OpenedLog {
    pub(crate) env: Env,
    pub(crate) location: LogLocation,
    pub(crate) state_file: QuorumStateFile,
    options: LocalOptions,
    pub(crate) recovered: RecoveredLog,
}

/// The maximum valid controller epoch. Each start or election uses one epoch, so a higher value indicates corruption.
/// Accepting it could also exhaust the epochs available to future leaders.
const MAX_EPOCH: LeaderEpoch = LeaderEpoch(1 << 30);

/// Recovers the log and validates its epoch. Blocks on disk I/O.
fn open(
    location: &LogLocation,
    options: &LocalOptions,
    now_ms: i64,
) -> Result<(QuorumStateFile, RecoveredLog), OpenError> {
    let state_file = QuorumStateFile::open(location)?;
    let recovered = match state_file.state() {
        Some(state) => disk::open(location, options, state, now_ms)?,
        None => replay::open(location, options, now_ms)?,
    };
    // A member of a multi-node quorum may have voted. Without its `quorum-state` file it could vote twice in the same
    // epoch.
    if state_file.state().is_none() && recovered.image.quorum().count() > 1 {
        return Err(QuorumStateError::Missing(location.dir.clone()).into());
    }
    let epoch = recovered.image.epoch().max(recovered.log.latest_epoch());
    if epoch > MAX_EPOCH {
        return Err(OpenError::InvalidEpoch { dir: location.dir.clone(), epoch });
    }
    Ok((state_file, recovered))
}

impl OpenedLog {
    /// Returns whether the data directory has neither a metadata snapshot nor a non-empty metadata log segment. Blocks
    /// on disk I/O.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Io`] if the directory or a segment cannot be read.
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

    /// Makes the metadata log and its quarantined copy, which contain credentials, inaccessible to other users. A
    /// restored backup can leave them readable. A failure is logged.
    pub fn make_private(disk: &dyn Disk, data_dir: &Path) {
        for dir in [data_dir.join(DIRECTORY), data_dir.join(format!("{DIRECTORY}.damaged"))] {
            if let Err(error) = disk.make_private(&dir)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::warn!(dir = %dir.display(), %error,
                    "cannot restrict the permissions of the metadata log, so other users may be able to read its \
                     credentials; make this process's user the owner of the directory and its files");
            }
        }
    }

    /// Renames a corrupt metadata log directory to `__meta-0.damaged` and returns the new path, or `None` if the
    /// log has no directory. Any existing directory with the new name is deleted first. Blocks on disk I/O.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Io`] if a file system operation fails.
    pub fn quarantine(disk: &dyn Disk, data_dir: &Path) -> Result<Option<PathBuf>, OpenError> {
        let dir = data_dir.join(DIRECTORY);
        let quarantine_dir = data_dir.join(format!("{DIRECTORY}.damaged"));
        if !disk.exists(&dir).map_err(OpenError::io(&dir))? {
            return Ok(None);
        }
        let move_dir = || {
            if disk.exists(&quarantine_dir)? {
                disk.remove_dir_all(&quarantine_dir)?;
            }
            disk.rename(&dir, &quarantine_dir)?;
            disk.sync_dir(data_dir)
        };
        move_dir().map_err(OpenError::io(&dir))?;
        Ok(Some(quarantine_dir))
    }

    /// Opens and recovers the metadata log in `data_dir` on an I/O thread.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError`] if the log, its latest snapshot or the `quorum-state` file is unreadable, corrupt,
    /// incomplete or in an unsupported format.
    pub async fn open(env: &Env, data_dir: PathBuf, options: LocalOptions) -> Result<Self, OpenError> {
        let location = LogLocation { disk: Arc::clone(&env.disk), dir: data_dir.join(DIRECTORY) };
        let job_location = location.clone();
        let job_options = options.clone();
        let now_ms = env.clock.wall_ms();
        let opened = blocking(&*env.tasks, move || open(&job_location, &job_options, now_ms)).await;
        let (state_file, recovered) = opened.ok_or(OpenError::Stopped)??;
        Ok(OpenedLog { env: env.clone(), location, state_file, options, recovered })
    }

    /// Returns the metadata image of all entries that are known to be committed.
    pub fn image(&self) -> &Image {
        &self.recovered.image
    }

    /// Returns the metadata image of all entries, including those that are not known to be committed.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Batch`] if an entry cannot be decoded.
    pub fn uncommitted_image(&self) -> Result<Image, OpenError> {
        let mut image = self.image().clone();
        let committed = self.image().offset();
        let entries = self.recovered.restored.iter().flat_map(|restored| &restored.entries);
        disk::apply(&self.location, &mut image, entries.filter(|entry| entry.offset > committed), |_, _, _| ())?;
        Ok(image)
    }

    /// Returns the report of the log recovery, such as the number of bytes truncated.
    pub fn recovery(&self) -> &RecoveryReport {
        &self.recovered.recovery
    }

    /// Returns whether this node has ever been a quorum member, even if the metadata image does not list it as one.
    pub fn had_quorum(&self) -> bool {
        self.has_quorum_state() || self.recovered.image.quorum().next().is_some()
    }

    /// Returns whether the `quorum-state` file existed when the log was opened.
    pub fn has_quorum_state(&self) -> bool {
        self.recovered.restored.is_some()
    }

    /// Returns the end offset of the log, including the entries that are not known to be committed.
    pub fn log_end(&self) -> Offset {
        self.recovered.log.log_end_offset()
    }

    /// Returns whether the log's files are copies of the files that this node wrote. The originals may have received
    /// entries and votes after they were copied. The copies become the originals when the log is next written to.
    pub fn is_copy(&self) -> bool {
        self.state_file.is_copy()
    }

    /// Returns whether this node has joined the quorum but has not yet applied the entry that added it. Until then, the
    /// image can list the node under a member ID that it had before it rejoined, which it must not use.
    pub fn is_joining(&self) -> bool {
        self.state_file.state().is_some_and(|state| state.member_id > (self.image().offset().0 + 1) as MemberId)
    }

    /// Durably records that the log once reached `log_end`, so that it cannot be opened again.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`OpenedLog::persist_quorum_state`].
    pub async fn record_loss(&self, log_end: Offset) -> Result<(), OpenError> {
        let state_file = self.state_file.clone();
        let written = blocking(&*self.env.tasks, move || state_file.record_loss(log_end)).await;
        written.ok_or(OpenError::Stopped)?.map_err(OpenError::io(&self.location.dir))
    }

    /// Creates the `quorum-state` file unless it existed when the log was opened. The file durably marks this node as a
    /// quorum member, so that it never bootstraps a new cluster from this log.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Io`] if the file cannot be written, and [`OpenError::Stopped`] if the I/O thread does not
    /// complete the write.
    pub async fn persist_quorum_state(&self) -> Result<(), OpenError> {
        if self.has_quorum_state() {
            return Ok(());
        }
        let vote = disk::fully_committed_state(&self.recovered.image, self.recovered.log.latest_epoch()).vote;
        let state_file = self.state_file.clone();
        let written = blocking(&*self.env.tasks, move || state_file.write(QuorumState::fully_committed(vote))).await;
        written.ok_or(OpenError::Stopped)?.map_err(OpenError::io(&self.location.dir))
    }

    /// Starts the log in standalone mode, with this node as the leader of a new epoch. The log switches to Raft, using
    /// `peers` as its transport, once it records a quorum.
    pub fn run_standalone(self, node_id: BrokerId, peers: Arc<dyn Peers>) -> Arc<LocalLog> {
        let OpenedLog { env, location, state_file, options, recovered } = self;
        let RecoveredLog { mut log, image, timeline, since_snapshot, .. } = recovered;
        let epoch = image.epoch().max(log.latest_epoch()).max(LeaderEpoch(0)).saturating_add(1);
        log.assign_epoch(epoch);
        let leader = LeaderInfo { controller: Some(node_id), epoch, is_active_leader: true };
        let published = Arc::new(PublishedState::new(leader, Arc::new(image), timeline, log.reader()));
        *published.election_reason.lock() = "The node started as a standalone node.".to_owned();
        let (commands, mut inbox) = mpsc::channel(MAX_QUEUED_INPUTS);
        let tasks = Arc::clone(&env.tasks);
        let handle = LocalLog { published: Arc::clone(&published), commands };
        let cx = LogContext { env, location, state_file, options, published, since_snapshot, snapshot: None };
        let writer = StandaloneWriter::new(cx, Box::new(log), node_id, epoch);
        tasks.spawn_control(Box::pin(async move {
            let Some(QuorumHandoff { member_id, cx, log, restored }) = writer.run(&mut inbox).await else { return };
            let membership = Membership { member_id, known_members: Vec::new(), peers };
            Driver::new(cx, log, membership, restored).run(inbox).await;
        }));
        Arc::new(handle)
    }

    /// Starts the log as the quorum member `member`. `known_members` lists members that may not appear in the local log
    /// yet.
    ///
    /// # Errors
    ///
    /// Returns the error of [`OpenedLog::persist_quorum_state`] if the `quorum-state` file cannot be created.
    pub async fn run(
        self,
        member: MemberId,
        known_members: Vec<QuorumMember>,
        peers: Arc<dyn Peers>,
    ) -> Result<Arc<LocalLog>, OpenError> {
        // Without the `quorum-state` file, a restart would treat uncommitted entries from the leader as committed.
        self.persist_quorum_state().await?;
        let OpenedLog { env, location, state_file, options, recovered } = self;
        let RecoveredLog { log, image, timeline, since_snapshot, restored, .. } = recovered;
        state_file.set_member_id(member);
        let restored = restored.unwrap_or_else(|| disk::fully_committed_state(&image, log.latest_epoch()));
        let leader = LeaderInfo { controller: None, epoch: restored.vote.epoch, is_active_leader: false };
        let published = Arc::new(PublishedState::new(leader, Arc::new(image), timeline, log.reader()));
        let (commands, inbox) = mpsc::channel(MAX_QUEUED_INPUTS);
        let tasks = Arc::clone(&env.tasks);
        let handle = LocalLog { published: Arc::clone(&published), commands };
        let cx = LogContext { env, location, state_file, options, published, since_snapshot, snapshot: None };
        let membership = Membership { member_id: member, known_members, peers };
        tasks.spawn_control(Box::pin(Driver::new(cx, Box::new(log), membership, restored).run(inbox)));
        Ok(Arc::new(handle))
    }
}
