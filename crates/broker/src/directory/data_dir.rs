//! The data directory: its stamp, its lock, its health, and the marker of a clean stop.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use chronik_env::Env;
use chronik_env::fs::{self, DirLock, Disk};
use chronik_env::task::Job;
use chronik_metadata::request::DiskState;
use chronik_protocol::Uuid;
use chronik_storage::Start;
use chronik_storage::partition_metadata::{decode_id, encode_id};
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::directory::room::Room;
use crate::directory::unclean::Unclean;

const META_PROPERTIES: &str = "meta.properties";
const LOCK: &str = ".lock";
/// What a new directory may hold: what is made with a file system, what keeps an empty folder in a repository, and what a node was given
/// to join a cluster with.
const IN_NEW_DIRECTORIES: [&str; 6] = [".DS_Store", ".gitignore", ".gitkeep", ".keep", "lost+found", "secure"];
/// Kafka's own name for the marker: written last at a clean stop, removed first at a start.
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// The version of this directory's layout that this program writes. A higher one is refused. A lower one is taken, and has
/// this one from then on: 1 had a metadata log without entries, which `quorum` reads.
const FORMAT: u32 = 2;
const MAX_META_BYTES: u64 = 64 * 1024;
const MAX_CLUSTER_ID_BYTES: usize = 255;

/// Why a data directory cannot be used. Each text is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("data directory {dir} is in use by another process; --data-dir names another")]
    Locked { dir: String },
    #[error(
        "data directory {dir} was written by a newer program: chronik.format={found}, this one knows up to {FORMAT}"
    )]
    Newer { dir: String, found: u32 },
    #[error("{file}: {problem}")]
    Damaged { file: String, problem: String },
    #[error(
        "{dir} is not a data directory of this program: it has no {META_PROPERTIES} but holds {name}; name an empty or new directory"
    )]
    NotEmpty { dir: String, name: String },
    #[error("{dir} is no data directory of this program: it has no {META_PROPERTIES}")]
    Missing { dir: String },
    #[error("{dir} belongs to cluster {found}, not to cluster {wanted}")]
    OtherCluster { dir: String, found: String, wanted: String },
    #[error(
        "CLUSTER_ID: {0:?} is not a cluster id: one line of text without backslashes, of at most {MAX_CLUSTER_ID_BYTES} bytes"
    )]
    NotAClusterId(String),
    #[error("data directory {dir} belongs to node.id={found}, but node.id={wanted} is configured")]
    OtherNode { dir: String, found: i32, wanted: i32 },
    #[error("data directory {dir}: {source}")]
    Io { dir: String, source: io::Error },
}

/// What `meta.properties` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster_id: String,
    /// -1 until the cluster has given it one.
    pub node_id: i32,
    /// Tells this directory from any other one with the same node id (KIP-858).
    pub directory_id: Uuid,
}

/// Why no records are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unwritable {
    Failed,
    LowSpace,
}

/// One data directory in use.
pub(crate) struct DataDir {
    env: Env,
    path: PathBuf,
    identity: ArcSwap<Identity>,
    /// The version of its layout when it was taken.
    format: u32,
    /// The last process stopped cleanly.
    was_clean: bool,
    unclean: Unclean,
    failed: AtomicBool,
    low_space: AtomicBool,
    /// As of the last look at the free space, or a failure.
    state: watch::Sender<DiskState>,
    room: Room,
    lock: Box<dyn DirLock>,
}

impl DataDir {
    /// Takes the directory, creating and stamping it when it is new. Another one must have this `cluster_id`, and this `node_id` where
    /// that is `set` by the user.
    pub(crate) fn open(
        env: Env,
        path: &Path,
        (node_id, set): (i32, bool),
        cluster_id: Option<&str>,
    ) -> Result<Self, DataDirError> {
        let dir = path.display().to_string();
        let io = |source| DataDirError::Io { dir: dir.clone(), source };
        env.disk.create_dir_all(path).map_err(io)?;
        let lock_file = path.join(LOCK);
        let was_locked = env.disk.exists(&lock_file).map_err(io)?;
        let lock = env.disk.lock(path, LOCK).map_err(io)?.ok_or_else(|| DataDirError::Locked { dir: dir.clone() })?;
        let (identity, format) = match read_identity(&*env.disk, path)? {
            Some((found, format)) => {
                if let Some(wanted) = cluster_id.filter(|wanted| *wanted != found.cluster_id) {
                    return Err(DataDirError::OtherCluster { dir, found: found.cluster_id, wanted: wanted.to_owned() });
                }
                match found.node_id {
                    -1 if set => {
                        let identity = Identity { node_id, ..found };
                        write_identity(&*env.disk, path, &identity).map_err(io)?;
                        (identity, format)
                    }
                    other if set && other != node_id => {
                        return Err(DataDirError::OtherNode { dir, found: other, wanted: node_id });
                    }
                    _ => (found, format),
                }
            }
            None => {
                let identity = stamp(&env, path, node_id, cluster_id).inspect_err(|e| {
                    if matches!(e, DataDirError::NotEmpty { .. }) && !was_locked {
                        // Nothing of ours stays in a directory of others.
                        _ = env.disk.remove_file(&lock_file);
                    }
                })?;
                (identity, FORMAT)
            }
        };
        let was_clean = take_clean_marker(&*env.disk, path).map_err(io)?;
        let unclean = Unclean::open(env.disk.clone(), path.to_owned(), was_clean).map_err(io)?;
        Ok(DataDir {
            env,
            path: path.to_owned(),
            identity: ArcSwap::from_pointee(identity),
            format,
            was_clean,
            unclean,
            failed: AtomicBool::new(false),
            low_space: AtomicBool::new(false),
            state: watch::Sender::default(),
            room: Room::default(),
            lock,
        })
    }

    /// Takes a directory that is there, whichever node it belongs to.
    pub(crate) fn open_known(env: Env, path: &Path) -> Result<Self, DataDirError> {
        match read_identity(&*env.disk, path)? {
            Some(_) => DataDir::open(env, path, (-1, false), None),
            None => Err(DataDirError::Missing { dir: path.display().to_string() }),
        }
    }

    /// Has the next start trust the ends of all logs, where this process might. Only for one that has opened none, or closed it.
    pub(crate) fn leave_as_found(&self) -> io::Result<()> {
        if self.was_clean { self.mark_clean() } else { Ok(()) }
    }

    /// Has an older program refuse the directory from now on. To be called before anything is written that such a one does not know, and
    /// after all is found to be in order.
    pub(crate) fn stamp_format(&self) -> Result<(), DataDirError> {
        if self.format >= FORMAT {
            return Ok(());
        }
        let io = |source| DataDirError::Io { dir: self.path.display().to_string(), source };
        write_identity(&*self.env.disk, &self.path, &self.identity()).map_err(io)
    }

    /// Has a directory without metadata belong to a cluster, as this node of it.
    pub(crate) fn join_cluster(&self, cluster_id: &str, node_id: i32) -> Result<(), DataDirError> {
        let identity = Identity { cluster_id: cluster_id.to_owned(), node_id, ..Identity::clone(&self.identity()) };
        let io = |source| DataDirError::Io { dir: self.path.display().to_string(), source };
        write_identity(&*self.env.disk, &self.path, &identity).map_err(io)?;
        self.identity.store(Arc::new(identity));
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

    /// The partitions that may not be as closing leaves them.
    pub(crate) fn unclean(&self) -> &Unclean {
        &self.unclean
    }

    /// How the last process that had this directory stopped.
    pub(crate) fn last_stop(&self) -> Start {
        if self.was_clean { Start::Clean } else { Start::Unclean }
    }

    /// Runs a sync on the threads kept for them.
    pub(crate) fn run_sync(&self, job: Job) {
        self.env.tasks.run_sync(job);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub(crate) fn is_low_on_space(&self) -> bool {
        self.low_space.load(Ordering::Acquire)
    }

    /// A write or a sync failed: from now on nothing is acknowledged from this directory. Only a restart, with recovery, ends it.
    pub(crate) fn fail(&self, reason: &str) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            error!(dir = %self.path.display(), "data directory failed and takes no more writes; restart after mending the disk: {reason}");
            self.publish_state();
        }
    }

    /// Whether the directory is where it was taken. Where not, what is written by its path goes elsewhere, and what is written to its
    /// open files may go nowhere: it has failed.
    pub(crate) fn check_in_place(&self) -> bool {
        // Where that cannot be told now, the next write by a path tells.
        let is_elsewhere = matches!(self.lock.is_in_place(), Ok(false));
        if is_elsewhere {
            self.fail("its path does not lead to it any more: it was removed, unmounted or replaced");
        }
        !is_elsewhere
    }

    /// Refuses produce while the directory has failed or is short of space.
    pub(crate) fn check_writable(&self) -> Result<(), Unwritable> {
        if self.has_failed() {
            Err(Unwritable::Failed)
        } else if self.is_low_on_space() {
            Err(Unwritable::LowSpace)
        } else {
            Ok(())
        }
    }

    /// A write has just failed for want of something. Blocks.
    pub(crate) fn refused(&self, error: &io::Error) {
        self.room.refused(error, || self.env.disk.space(&self.path).map_or(0, |space| space.free_bytes));
    }

    /// What writes found that were tried.
    pub(crate) fn room(&self) -> &Room {
        &self.room
    }

    /// Why writes are refused; `None` while they are taken.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        match self.check_writable() {
            Err(Unwritable::Failed) => Some("the data directory has failed"),
            Err(_) => Some("free disk space is below log.dirs.min.free.bytes"),
            Ok(()) => self.room.is_full().then_some("the disk is full"),
        }
    }

    /// Looks at the free space; produce is refused below the mark and taken again above it. Nor are replicas copied that are not in sync.
    pub(crate) fn check_space(&self, min_free_bytes: u64) {
        match self.env.disk.space(&self.path) {
            Ok(space) => {
                self.room.look(space.free_bytes, self.env.clock.monotonic_ms());
                let low = space.free_bytes < min_free_bytes;
                if low != self.low_space.swap(low, Ordering::AcqRel) {
                    if low {
                        warn!(
                            free_bytes = space.free_bytes,
                            min_free_bytes,
                            "free disk space is low: produce is refused, and replicas that are not in sync wait, until there is more"
                        );
                    } else {
                        info!(free_bytes = space.free_bytes, "free disk space is sufficient: produce is accepted");
                    }
                }
            }
            Err(e) => warn!(dir = %self.path.display(), "cannot tell the free space: {e}"),
        }
        self.publish_state();
    }

    /// What it takes, now and from now on.
    pub(crate) fn subscribe(&self) -> watch::Receiver<DiskState> {
        self.state.subscribe()
    }

    fn publish_state(&self) {
        self.state.send_if_modified(|state| {
            let now = match self.check_writable() {
                Err(Unwritable::Failed) => DiskState::Failed,
                _ if self.room.is_full() => DiskState::Full,
                Err(_) => DiskState::Low,
                Ok(()) => DiskState::Writable,
            };
            std::mem::replace(state, now) != now
        });
    }

    /// Leaves the marker that lets the next start trust the ends of all logs. Call last.
    pub(crate) fn mark_clean(&self) -> io::Result<()> {
        fs::replace_file(&*self.env.disk, &self.path.join(CLEAN_SHUTDOWN), b"{\"version\":0,\"brokerEpoch\":-1}")
    }
}

fn take_clean_marker(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    let marker = path.join(CLEAN_SHUTDOWN);
    let was_clean = disk.exists(&marker)?;
    if was_clean {
        disk.remove_file(&marker)?;
        disk.sync_dir(path)?;
    }
    Ok(was_clean)
}

/// Kafka takes any text. A line of `meta.properties` has to hold it, where a backslash begins an escape.
fn is_cluster_id(text: &str) -> bool {
    (1..=MAX_CLUSTER_ID_BYTES).contains(&text.len())
        && text == text.trim()
        && !text.contains(|c: char| c == '\\' || c.is_control())
}

fn stamp(env: &Env, path: &Path, node_id: i32, cluster_id: Option<&str>) -> Result<Identity, DataDirError> {
    let dir = path.display().to_string();
    let io = |source| DataDirError::Io { dir: dir.clone(), source };
    // What is not ours is not touched: a mistyped directory, or another program's data.
    let mut foreign = env
        .disk
        .names(path)
        .map_err(io)?
        .into_iter()
        .filter(|name| name != LOCK && !IN_NEW_DIRECTORIES.contains(&name.as_str()) && !name.ends_with(".tmp"));
    if let Some(name) = foreign.next() {
        return Err(DataDirError::NotEmpty { dir, name });
    }
    let cluster_id = match cluster_id {
        Some(id) if !is_cluster_id(id) => return Err(DataDirError::NotAClusterId(id.to_owned())),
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
    let Identity { cluster_id, node_id, directory_id } = identity;
    let directory_id = encode_id(*directory_id);
    let text = format!(
        "version=1\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={directory_id}\nchronik.format={FORMAT}\n"
    );
    fs::replace_file(disk, &path.join(META_PROPERTIES), text.as_bytes())
}

/// What the directory is stamped with, and its format.
fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<(Identity, u32)>, DataDirError> {
    let file = path.join(META_PROPERTIES);
    let damaged =
        |problem: &str| DataDirError::Damaged { file: file.display().to_string(), problem: problem.to_owned() };
    let bytes = match fs::read_file(disk, &file, MAX_META_BYTES) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(source) => return Err(DataDirError::Io { dir: path.display().to_string(), source }),
    };
    let text = std::str::from_utf8(&bytes).map_err(|_| damaged("not UTF-8"))?;
    let value = |key: &str| {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| line.split_once('=')).find(|(k, _)| k.trim() == key).map(|(_, v)| v.trim())
    };
    let format =
        value("chronik.format").ok_or_else(|| damaged("has no chronik.format: it was written by another program"))?;
    let found = format.parse().map_err(|_| damaged("chronik.format is not a number"))?;
    if found > FORMAT {
        return Err(DataDirError::Newer { dir: path.display().to_string(), found });
    }
    match value("version") {
        Some("1") => {}
        Some(other) => return Err(damaged(&format!("version={other} is not known"))),
        None => return Err(damaged("has no version")),
    }
    let identity = Identity {
        cluster_id: value("cluster.id").ok_or_else(|| damaged("has no cluster.id"))?.to_owned(),
        node_id: value("node.id").and_then(|v| v.parse().ok()).ok_or_else(|| damaged("has no valid node.id"))?,
        directory_id: value("directory.id").and_then(decode_id).ok_or_else(|| damaged("has no valid directory.id"))?,
    };
    Ok(Some((identity, found)))
}
