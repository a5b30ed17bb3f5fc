//! Finds the process that has a directory locked or a file open by scanning `/proc`. Used for "already in use" errors
//! and by `chronik up` to find running nodes.

use std::fs;
use std::path::Path;

/// A process ID and the process's command name.
pub type Process = (u32, String);

/// Returns the process that has a `flock` on `dir`, or `None` if there is none or it cannot be determined.
pub fn lock_owner(dir: &Path) -> Option<Process> {
    let dir = fs::canonicalize(dir).ok()?;
    let is_locked = |fdinfo: &Path| fs::read_to_string(fdinfo).is_ok_and(|text| text.contains("FLOCK"));
    find(|target, fdinfo| target == dir && is_locked(fdinfo))
}

/// Returns the first process with a file descriptor for which `predicate` is true. `predicate` receives the
/// descriptor's link target and the path of its `fdinfo` file.
pub fn find(predicate: impl Fn(&Path, &Path) -> bool) -> Option<Process> {
    for process in fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        // The file descriptors of other users' processes are not readable, so those processes are skipped.
        let Ok(files) = fs::read_dir(process.path().join("fd")) else { continue };
        let has_match = files.flatten().any(|file| {
            let fdinfo = process.path().join("fdinfo").join(file.file_name());
            fs::read_link(file.path()).is_ok_and(|target| predicate(&target, &fdinfo))
        });
        if has_match {
            let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some((pid, name.trim().to_owned()));
        }
    }
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use chronik_env::fs::Disk;
    use chronik_env::real::RealDisk;

    use super::*;

    #[test]
    fn directory_has_an_owner_only_while_locked() {
        let dir = std::env::temp_dir().join(format!("chronik-holder-{}", std::process::id()));
        fs::create_dir(&dir).expect("directory should be created");
        let _open = fs::File::open(&dir).expect("directory should open");
        assert_eq!(lock_owner(&dir), None);
        let lock =
            RealDisk.lock(&dir, "lock").expect("locking should not fail").expect("directory should not be locked yet");
        assert_eq!(lock_owner(&dir).map(|(pid, _)| pid), Some(std::process::id()));
        drop(lock);
        fs::remove_dir_all(&dir).expect("directory should be removed");
    }
}
