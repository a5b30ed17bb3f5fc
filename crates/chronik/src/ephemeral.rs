//! The temporary directory used by `--ephemeral`. It is deleted on exit or, if the process is killed, by the same
//! user's next `--ephemeral` start.

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use chronik_env::fs::{DirLock, Disk};
use chronik_env::random::Random;
use chronik_env::real::RealDisk;

use crate::exit::Failure;

const PREFIX: &str = "chronik-ephemeral-";
/// The name of the lock file, which stays locked while a process is using the directory.
const LOCK_FILE: &str = "owner";

/// A temporary directory that only the current user can access. It is deleted on drop.
pub struct EphemeralDir {
    root: PathBuf,
    _lock: Box<dyn DirLock>,
}

impl EphemeralDir {
    pub fn create() -> Result<Self, Failure> {
        let base = std::env::temp_dir();
        let random = Random::from_os();
        let created =
            (0..100).find_map(|_| EphemeralDir::try_create(base.join(format!("{PREFIX}{:016x}", random.next_u64()))));
        let created = created
            .ok_or_else(|| Failure::Storage(format!("cannot create a temporary directory in {}", base.display())))?;
        created.remove_abandoned(&base);
        Ok(created)
    }

    fn try_create(root: PathBuf) -> Option<Self> {
        std::fs::DirBuilder::new().mode(0o700).create(&root).ok()?;
        let locked = RealDisk.lock(&root, LOCK_FILE).ok()??;
        // A concurrent start may have deleted the directory as abandoned before it was locked.
        locked.is_in_place().unwrap_or(false).then_some(EphemeralDir { root, _lock: locked })
    }

    /// Returns the path to use as the broker's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.root.join("data")
    }

    /// Deletes the directories left behind by this user's killed processes. Errors are ignored, because they must not
    /// prevent startup.
    fn remove_abandoned(&self, base: &Path) {
        let owner = |path: &Path| std::fs::symlink_metadata(path).ok().filter(|m| m.is_dir()).map(|m| m.uid());
        let current_uid = owner(&self.root);
        for name in RealDisk.names(base).unwrap_or_default() {
            let path = base.join(&name);
            if name.starts_with(PREFIX)
                && owner(&path) == current_uid
                && let Ok(Some(_unused)) = RealDisk.lock(&path, LOCK_FILE)
            {
                let _ = std::fs::remove_dir_all(&path);
            }
        }
    }
}

impl Drop for EphemeralDir {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_dir_all(&self.root) {
            eprintln!("chronik: cannot remove {}: {e}", self.root.display());
        }
    }
}
