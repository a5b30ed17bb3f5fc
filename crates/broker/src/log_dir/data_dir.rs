//! The data directory's identity (`meta.properties`), lock, health and clean shutdown marker.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_config::HostPort;
use chronik_env::Env;
use chronik_env::fs::{self, DirLock, Disk, IoMeter, OpenMode};
use chronik_env::sync_timer::SyncTimer;
use chronik_env::task::{Tasks, is_worker_thread};
use chronik_metadata::request::DiskState;
use chronik_metadata_log::OldFormat;
use chronik_protocol::Uuid;
use chronik_protocol::types::BrokerId;
use chronik_storage::LastShutdown;
use chronik_storage::journal::{self, Journal};
use chronik_storage::partition_metadata::{decode_id, encode_id};
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::log_dir::disk_health::DiskHealth;
use crate::log_dir::members_file;
use crate::log_dir::page_cache::PageCacheMarker;
use crate::log_dir::unclean::UncleanTracker;

const META_PROPERTIES: &str = "meta.properties";
const LOCK: &str = ".lock";
/// Name of the file that the disk check writes and fsyncs. Its contents have no meaning.
const PROBE: &str = ".probe";
/// File names that may exist in a directory that still counts as new: file system artifacts, version control
/// placeholders, the space reserved for metadata, and `secure`, which holds the credentials for joining a cluster.
const ALLOWED_IN_NEW_DIRECTORY: [&str; 7] =
    [".DS_Store", ".gitignore", ".gitkeep", ".keep", ".reserve", "lost+found", "secure"];
/// Name of the clean shutdown marker, the same as Kafka's. It is written as the last step of a clean shutdown and
/// removed at startup.
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// The marker's contents before the broker epoch and a closing brace, in Kafka's format (KIP-966).
const CLEAN_SHUTDOWN_PREFIX: &str = "{\"version\":0,\"brokerEpoch\":";
/// Version of the data directory layout. A directory with any other version is refused.
const FORMAT: u32 = 2;
const MAX_META_BYTES: u64 = 64 * 1024;
const MAX_CLUSTER_ID_BYTES: usize = 255;

/// The reason why a data directory cannot be used. Each message is a single line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process holds the directory's lock.
    #[error(
        "data directory {dir} is in use by another process; stop that process, or choose a different directory with \
         --data-dir"
    )]
    Locked {
        /// Path of the data directory.
        dir: String,
    },
    /// A newer version of Chronik wrote the directory.
    #[error(
        "data directory {dir} was written by a newer version of Chronik: it has chronik.format={found}, but this \
         version supports up to {FORMAT}. Start it with the newer version"
    )]
    UnsupportedFormat {
        /// Path of the data directory.
        dir: String,
        /// The `chronik.format` value in `meta.properties`.
        found: u32,
    },
    /// The directory has a format that this version of Chronik no longer reads.
    #[error(
        "data directory {dir} was written by an older version of Chronik and was left unchanged: {reason}. Start it \
         with that version, and copy its data to a new cluster"
    )]
    TooOld {
        /// Path of the data directory.
        dir: String,
        /// Description of the outdated part.
        reason: String,
    },
    /// `meta.properties` is corrupt or was not written by Chronik.
    #[error("{file}: {problem}")]
    InvalidMetaProperties {
        /// Path of `meta.properties`.
        file: String,
        /// Description of the defect in the file.
        problem: String,
    },
    /// The directory has no `meta.properties` and cannot be initialized because it contains other files.
    #[error(
        "{dir} is not a Chronik data directory: it has no {META_PROPERTIES} but contains {name}. Specify an existing \
         data directory, or an empty or new directory"
    )]
    NotEmpty {
        /// Path of the directory.
        dir: String,
        /// Name of the first unexpected file or subdirectory.
        name: String,
    },
    /// The operation needs an existing data directory, but there is no `meta.properties`.
    #[error("{dir} is not a Chronik data directory: it has no {META_PROPERTIES}")]
    Missing {
        /// Path of the directory.
        dir: String,
    },
    /// The directory belongs to a different cluster than the configured one.
    #[error(
        "data directory {dir} belongs to cluster {found}, but cluster ID {configured} is configured; correct the \
         cluster ID or use a different directory"
    )]
    ClusterIdMismatch {
        /// Path of the data directory.
        dir: String,
        /// The cluster ID in `meta.properties`.
        found: String,
        /// The configured cluster ID.
        configured: String,
    },
    /// The configured cluster ID cannot be stored in `meta.properties`.
    #[error(
        "CLUSTER_ID: {0:?} is not a valid cluster ID: it must be 1 to {MAX_CLUSTER_ID_BYTES} bytes long, without \
         backslashes, control characters, or leading or trailing whitespace"
    )]
    InvalidClusterId(String),
    /// The directory belongs to a different node than the configured one.
    #[error(
        "data directory {dir} belongs to node.id={found}, but node.id={configured} is configured; correct node.id or \
         use a different directory"
    )]
    NodeIdMismatch {
        /// Path of the data directory.
        dir: String,
        /// The node ID in `meta.properties`.
        found: BrokerId,
        /// The configured `node.id`.
        configured: BrokerId,
    },
    /// A file system operation failed.
    #[error("data directory {dir}: {source}")]
    Io {
        /// Path of the data directory.
        dir: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// The IDs stored in a data directory's `meta.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// ID of the cluster that the directory belongs to.
    pub cluster_id: String,
    /// Node ID, or -1 until the cluster has assigned one.
    pub node_id: BrokerId,
    /// Random ID that distinguishes this directory from any other with the same node ID (KIP-858).
    pub directory_id: Uuid,
}

/// An open, locked data directory.
pub(crate) struct DataDir {
    env: Env,
    path: PathBuf,
    identity: ArcSwap<Identity>,
    /// The addresses in the `quorum-members` file.
    member_addresses: ArcSwap<Vec<HostPort>>,
    /// The broker epoch in the clean shutdown marker, which is -1 if the marker has none, or `None` if the broker's
    /// previous run did not end with a clean shutdown.
    clean_epoch: Option<i64>,
    page_cache: Arc<PageCacheMarker>,
    unclean: UncleanTracker,
    journal: Arc<Journal>,
    /// Subscribers are notified when the disk state changes, and when the disk becomes slow or stops being slow.
    health: watch::Sender<DiskHealth>,
    /// The timer for the fsyncs of partition logs that acknowledgments wait for.
    log_syncs: SyncTimer,
    io_meter: Option<IoMeter>,
    lock: Box<dyn DirLock>,
}

impl DataDir {
    /// Opens and locks the directory, creating and initializing it if it is new. An existing directory must match
    /// `cluster_id` if that is given, and `node_id` if the user configured it (`is_configured`).
    pub(crate) fn open(
        env: Env,
        path: &Path,
        (node_id, is_configured): (BrokerId, bool),
        cluster_id: Option<&str>,
    ) -> Result<Self, DataDirError> {
        let dir = path.display().to_string();
        let io = |source| DataDirError::Io { dir: dir.clone(), source };
        env.disk.create_dir_all(path).map_err(io)?;
        let lock_file = path.join(LOCK);
        let was_locked = env.disk.exists(&lock_file).map_err(io)?;
        let lock = env.disk.lock(path, LOCK).map_err(io)?.ok_or_else(|| DataDirError::Locked { dir: dir.clone() })?;
        // Chronik leaves nothing in a directory that it cannot use.
        let remove_new_lock = |error: &DataDirError| {
            use DataDirError::{NotEmpty, TooOld, UnsupportedFormat};
            if matches!(error, NotEmpty { .. } | TooOld { .. } | UnsupportedFormat { .. }) && !was_locked {
                _ = env.disk.remove_file(&lock_file);
            }
        };
        // This check precedes every write, so that the version that wrote the directory can still start on it.
        if let Some(old) = OldFormat::find(&*env.disk, path).map_err(io)? {
            let error = DataDirError::TooOld { dir, reason: old.to_string() };
            remove_new_lock(&error);
            return Err(error);
        }
        let member_addresses = members_file::restore(&*env.disk, path, &path.join(META_PROPERTIES)).map_err(io)?;
        let identity = match read_identity(&*env.disk, path).inspect_err(remove_new_lock)? {
            Some(found) => {
                if let Some(configured) = cluster_id.filter(|configured| *configured != found.cluster_id) {
                    return Err(DataDirError::ClusterIdMismatch {
                        dir,
                        found: found.cluster_id,
                        configured: configured.to_owned(),
                    });
                }
                match found.node_id {
                    BrokerId::NONE if is_configured => {
                        let identity = Identity { node_id, ..found };
                        write_identity(&*env.disk, path, &identity).map_err(io)?;
                        identity
                    }
                    other if is_configured && other != node_id => {
                        return Err(DataDirError::NodeIdMismatch { dir, found: other, configured: node_id });
                    }
                    _ => found,
                }
            }
            None => initialize(&env, path, node_id, cluster_id).inspect_err(remove_new_lock)?,
        };
        // Nothing may read, move or recover a log before the journal has been replayed.
        let journal =
            Journal::open(env.disk.clone(), path, env.random.clone(), journal::DEFAULT_CHECKPOINT_BYTES).map_err(io)?;
        let clean_epoch = take_clean_marker(&*env.disk, path).map_err(io)?;
        let unclean = UncleanTracker::open(env.disk.clone(), path.to_owned(), clean_epoch.is_some()).map_err(io)?;
        Ok(DataDir {
            page_cache: Arc::new(PageCacheMarker::new(env.disk.clone(), path)),
            io_meter: env.disk.io_meter(path),
            env,
            path: path.to_owned(),
            identity: ArcSwap::from_pointee(identity),
            member_addresses: ArcSwap::from_pointee(member_addresses),
            clean_epoch,
            unclean,
            journal: Arc::new(journal),
            health: watch::Sender::default(),
            log_syncs: SyncTimer::default(),
            lock,
        })
    }

    /// Opens an existing data directory, regardless of its node ID and cluster ID.
    pub(crate) fn open_existing(env: Env, path: &Path) -> Result<Self, DataDirError> {
        match read_identity(&*env.disk, path)? {
            Some(_) => DataDir::open(env, path, (BrokerId::NONE, false), None),
            None => Err(DataDirError::Missing { dir: path.display().to_string() }),
        }
    }

    /// Writes the clean shutdown marker back if it existed when the directory was opened, because opening removes it.
    /// Every log that this process opened must be closed first.
    pub(crate) fn restore_clean_marker(&self) -> io::Result<()> {
        let broker_epoch = self.clean_epoch.filter(|_| self.last_shutdown() == LastShutdown::Clean);
        broker_epoch.map_or(Ok(()), |broker_epoch| self.mark_clean(broker_epoch))
    }

    /// Writes the cluster ID and node ID to `meta.properties` when this node joins or bootstraps a cluster.
    pub(crate) fn join_cluster(&self, cluster_id: &str, node_id: BrokerId) -> Result<(), DataDirError> {
        let identity = Identity { cluster_id: cluster_id.to_owned(), node_id, ..Identity::clone(&self.identity()) };
        let io = |source| DataDirError::Io { dir: self.path.display().to_string(), source };
        write_identity(&*self.env.disk, &self.path, &identity).map_err(io)?;
        self.identity.store(Arc::new(identity));
        Ok(())
    }

    /// Returns the last stored addresses of the quorum members, including this node's.
    pub(crate) fn member_addresses(&self) -> Arc<Vec<HostPort>> {
        self.member_addresses.load_full()
    }

    /// Stores the addresses of the quorum members, if they have changed, together with a copy of `meta.properties`.
    /// Blocks the calling thread.
    pub(crate) fn store_member_addresses(&self, addresses: Vec<HostPort>) -> io::Result<()> {
        if *self.member_addresses() != addresses {
            members_file::write(&*self.env.disk, &self.path, &encode_identity(&self.identity()), &addresses)?;
            self.member_addresses.store(Arc::new(addresses));
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.env.disk
    }

    pub(crate) fn identity(&self) -> Arc<Identity> {
        self.identity.load_full()
    }

    pub(crate) fn page_cache(&self) -> &PageCacheMarker {
        &self.page_cache
    }

    /// Returns the tracker of the partitions that need recovery after a crash.
    pub(crate) fn unclean(&self) -> &UncleanTracker {
        &self.unclean
    }

    /// Returns whether the broker's previous run ended with a clean or an unclean shutdown. A shutdown counts as
    /// unclean if the recovery points were lost afterward.
    pub(crate) fn last_shutdown(&self) -> LastShutdown {
        if self.clean_epoch.is_some() && !self.unclean.are_all_marked() {
            LastShutdown::Clean
        } else {
            LastShutdown::Unclean
        }
    }

    /// Returns whether the process that was registered with `broker_epoch` wrote the clean shutdown marker. A marker
    /// with an earlier epoch means that the directory was restored from a copy.
    pub(crate) fn was_closed_by(&self, broker_epoch: i64) -> bool {
        broker_epoch >= 0 && self.clean_epoch == Some(broker_epoch) && self.last_shutdown() == LastShutdown::Clean
    }

    pub(crate) fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    pub(super) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn tasks(&self) -> &dyn Tasks {
        &*self.env.tasks
    }

    /// Runs an fsync that acknowledgments wait for, and includes its duration in the disk's latency.
    pub(crate) fn time_sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let started_ms = self.log_syncs.start(self.env.clock.monotonic_ms());
        let result = sync();
        self.log_syncs.finish(started_ms, self.env.clock.monotonic_ms());
        result
    }

    /// Returns the health of the disk. Do not hold the result across an `await` or a write.
    pub(crate) fn health(&self) -> watch::Ref<'_, DiskHealth> {
        self.health.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<DiskHealth> {
        self.health.subscribe()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.health().has_failed
    }

    /// Changes the health, and returns the value of `observe` afterward if the change has affected it.
    fn update<T: PartialEq>(&self, change: impl FnOnce(&mut DiskHealth), observe: fn(&DiskHealth) -> T) -> Option<T> {
        let mut changed = None;
        self.health.send_if_modified(|health| {
            let before = observe(health);
            change(health);
            changed = Some(observe(health)).filter(|after| *after != before);
            changed.is_some()
        });
        changed
    }

    /// Marks the directory as failed after a write or fsync error. No further write is acknowledged until the broker
    /// restarts and recovers its logs.
    pub(crate) fn fail(&self, reason: &str) {
        if self.update(|health| health.has_failed = true, |health| health.has_failed).is_some() {
            error!(dir = %self.path.display(),
                "the data directory has failed and rejects all further writes; resolve the cause, then restart the \
                 broker to recover its logs. Cause: {reason}");
            let page_cache = self.page_cache.clone();
            match is_worker_thread() {
                true => self.env.tasks.run_blocking(Box::new(move || page_cache.revoke())),
                false => page_cache.revoke(),
            }
        }
    }

    /// Classifies the `error` of an attempt to `action`. A lack of disk space or file descriptors allows a retry, and
    /// any other error fails the directory. Returns whether the caller may retry.
    pub(super) fn handle_error(&self, action: &str, error: &io::Error) -> bool {
        let is_retriable = fs::is_resource_exhausted(error);
        if !is_retriable {
            self.fail(&format!("cannot {action}: {error}"));
        }
        is_retriable
    }

    /// Returns whether the data directory's path still refers to the directory that was locked at startup, and marks
    /// the directory as failed if not. New files would otherwise go to a different directory, and writes to open files
    /// could be lost.
    pub(crate) fn check_in_place(&self) -> bool {
        // An I/O error from this check is ignored, because the next write that opens a file in the directory reports
        // the problem.
        let has_moved = matches!(self.lock.is_in_place(), Ok(false));
        if has_moved {
            self.fail("the directory was removed, unmounted or replaced while the broker was running");
        }
        !has_moved
    }

    /// Records that a write failed for lack of disk space or file descriptors. Blocks the calling thread.
    pub(crate) fn record_write_error(&self, error: &io::Error) {
        if fs::is_disk_full(error) {
            self.record_disk_full(self.env.disk.space(&self.path).map_or(0, |space| space.free_bytes));
        }
    }

    /// Records that a write failed on a full disk that had `free_bytes` free.
    pub(crate) fn record_disk_full(&self, free_bytes: u64) {
        self.update(|health| health.record_disk_full(free_bytes), DiskHealth::state);
    }

    /// Polls the free disk space and logs changes of the disk state. Below `min_free_bytes`, produce requests are
    /// rejected and out-of-sync replicas stop fetching. Blocks the calling thread.
    pub(crate) fn check_space(&self, min_free_bytes: u64) {
        let free_bytes = match self.env.disk.space(&self.path) {
            Ok(space) => space.free_bytes,
            Err(e) => return warn!(dir = %self.path.display(), "cannot determine the free disk space: {e}"),
        };
        let observe = |health: &DiskHealth| (health.state() == DiskState::Full, health.is_low_on_space);
        let now_ms = self.env.clock.monotonic_ms();
        let (was_full, was_low) = observe(&self.health());
        let changed = self.update(|health| health.poll_space(free_bytes, min_free_bytes, now_ms), observe);
        let Some((is_full, is_low)) = changed else { return };
        match (was_full, is_full) {
            (false, true) => warn!(free_bytes, "disk full: writes are rejected until space is freed"),
            (true, false) => info!(free_bytes, "the disk is no longer full: accepting writes again"),
            _ => {}
        }
        match (was_low, is_low) {
            (false, true) => warn!(
                free_bytes,
                min_free_bytes,
                "free disk space is below log.dirs.min.free.bytes: rejecting produce requests and pausing \
                 out-of-sync replicas until space is freed"
            ),
            (true, false) => {
                info!(free_bytes, "free disk space is back above log.dirs.min.free.bytes: accepting produce requests")
            }
            _ => {}
        }
    }

    /// Writes and fsyncs one byte, so that the caller can measure the disk while no log is being written. Errors are
    /// ignored, because the next write to a log reports them. Blocks the calling thread.
    pub(crate) fn probe(&self) {
        let file = self.env.disk.open(&self.path.join(PROBE), OpenMode::Create);
        let _ = file.and_then(|file| file.write_all_at(&[b"\n"], 0).and_then(|()| file.sync_data()));
    }

    /// Samples the fsync latency, which is the highest of the partition logs and `others`, and logs if the disk has
    /// become slow or has recovered. `slow_ms` is `log.dirs.slow.sync.ms`.
    pub(crate) fn sample_latency(&self, others: [&SyncTimer; 2], slow_ms: u64) {
        let now_ms = self.env.clock.monotonic_ms();
        let latency_ms =
            others.iter().fold(self.log_syncs.latency_ms(now_ms), |ms, timer| ms.max(timer.latency_ms(now_ms)));
        let io = self.io_meter.as_ref().and_then(|meter| meter());
        match self.update(|health| health.sample_latency(latency_ms, io, slow_ms, now_ms), DiskHealth::is_slow) {
            Some(true) => warn!(dir = %self.path.display(), latency_ms,
                "the disk is slow or has stalled: fsyncs have taken longer than log.dirs.slow.sync.ms={slow_ms} for \
                 several seconds. Check the storage device"),
            Some(false) => info!(dir = %self.path.display(), latency_ms, "the disk is no longer slow"),
            None => {}
        }
    }

    /// Writes the clean shutdown marker, which lets the next start skip log recovery. This must be the last write to
    /// the directory. `broker_epoch` is -1 if the next process must not assume that the logs are complete.
    pub(crate) fn mark_clean(&self, broker_epoch: i64) -> io::Result<()> {
        let contents = format!("{CLEAN_SHUTDOWN_PREFIX}{broker_epoch}}}");
        fs::replace_file(&*self.env.disk, &self.path.join(CLEAN_SHUTDOWN), contents.as_bytes())
    }
}

/// Removes the clean shutdown marker. Returns its broker epoch, -1 if that is unreadable, or `None` if there is no
/// marker.
fn take_clean_marker(disk: &dyn Disk, path: &Path) -> io::Result<Option<i64>> {
    let marker = path.join(CLEAN_SHUTDOWN);
    if !disk.exists(&marker)? {
        return Ok(None);
    }
    let contents = fs::read_file(disk, &marker, MAX_META_BYTES).ok().flatten().unwrap_or_default();
    let text = String::from_utf8_lossy(&contents);
    let digits = text.strip_prefix(CLEAN_SHUTDOWN_PREFIX).and_then(|rest| rest.strip_suffix('}'));
    disk.remove_file(&marker)?;
    disk.sync_dir(path)?;
    Ok(Some(digits.and_then(|digits| digits.parse().ok()).unwrap_or(-1)))
}

/// Returns whether `text` can be stored as a cluster ID. Kafka accepts any string, but it must fit on one line of
/// `meta.properties`, in which a backslash starts an escape sequence.
fn is_valid_cluster_id(text: &str) -> bool {
    (1..=MAX_CLUSTER_ID_BYTES).contains(&text.len())
        && text == text.trim()
        && !text.contains(|c: char| c == '\\' || c.is_control())
}

fn initialize(env: &Env, path: &Path, node_id: BrokerId, cluster_id: Option<&str>) -> Result<Identity, DataDirError> {
    let dir = path.display().to_string();
    let io = |source| DataDirError::Io { dir: dir.clone(), source };
    // A directory with unknown entries is refused, because the path may be mistyped or may contain another
    // application's data.
    let mut foreign =
        env.disk.names(path).map_err(io)?.into_iter().filter(|name| {
            name != LOCK && !ALLOWED_IN_NEW_DIRECTORY.contains(&name.as_str()) && !name.ends_with(".tmp")
        });
    if let Some(name) = foreign.next() {
        return Err(DataDirError::NotEmpty { dir, name });
    }
    let cluster_id = match cluster_id {
        Some(id) if !is_valid_cluster_id(id) => return Err(DataDirError::InvalidClusterId(id.to_owned())),
        Some(id) => id.to_owned(),
        None => encode_id(env.random.uuid()),
    };
    let identity = Identity { cluster_id, node_id, directory_id: env.random.uuid() };
    write_identity(&*env.disk, path, &identity).map_err(io)?;
    if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        env.disk.sync_dir(parent).map_err(io)?;
    }
    Ok(identity)
}

fn write_identity(disk: &dyn Disk, path: &Path, identity: &Identity) -> io::Result<()> {
    fs::replace_file(disk, &path.join(META_PROPERTIES), encode_identity(identity).as_bytes())
}

fn encode_identity(identity: &Identity) -> String {
    let Identity { cluster_id, node_id, directory_id } = identity;
    let directory_id = encode_id(*directory_id);
    format!(
        "version=1\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={directory_id}\nchronik.format={FORMAT}\n"
    )
}

/// Reads the identity from `meta.properties`. Returns `None` if the file does not exist.
fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<Identity>, DataDirError> {
    let file = path.join(META_PROPERTIES);
    let invalid = |problem: &str| DataDirError::InvalidMetaProperties {
        file: file.display().to_string(),
        problem: problem.to_owned(),
    };
    let bytes = match fs::read_file(disk, &file, MAX_META_BYTES) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(source) => return Err(DataDirError::Io { dir: path.display().to_string(), source }),
    };
    let text = std::str::from_utf8(&bytes).map_err(|_| invalid("the file is not valid UTF-8"))?;
    let value = |key: &str| {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| line.split_once('=')).find(|(k, _)| k.trim() == key).map(|(_, v)| v.trim())
    };
    let format = value("chronik.format")
        .ok_or_else(|| invalid("chronik.format is missing, so the file was not written by Chronik"))?;
    let found: u32 =
        format.parse().map_err(|_| invalid("the directory's format version (chronik.format) is not a number"))?;
    if found < FORMAT {
        let reason = format!("it has chronik.format={found}, but this version needs {FORMAT}");
        return Err(DataDirError::TooOld { dir: path.display().to_string(), reason });
    }
    if found > FORMAT {
        return Err(DataDirError::UnsupportedFormat { dir: path.display().to_string(), found });
    }
    match value("version") {
        Some("1") => {}
        Some(other) => return Err(invalid(&format!("version={other} is not supported (expected version=1)"))),
        None => return Err(invalid("version is missing")),
    }
    let identity = Identity {
        cluster_id: value("cluster.id").ok_or_else(|| invalid("cluster.id is missing"))?.to_owned(),
        node_id: value("node.id")
            .and_then(|v| v.parse().ok())
            .ok_or_else(|| invalid("node.id is missing or invalid"))?,
        directory_id: value("directory.id")
            .and_then(decode_id)
            .ok_or_else(|| invalid("directory.id is missing or invalid"))?,
    };
    Ok(Some(identity))
}
