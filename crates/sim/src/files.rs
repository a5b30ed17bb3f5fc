//! Helpers that back up and restore a directory on a simulated disk.

use std::collections::BTreeMap;
use std::path::Path;

use chronik_env::fs::{Disk, OpenMode, read_file};
use chronik_env::sim_disk::SimDisk;

/// The contents of a flat directory, keyed by file name.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Returns all files in `dir`, or an empty map if the directory does not exist.
///
/// # Panics
///
/// Panics if a disk operation fails.
pub fn read_files(disk: &SimDisk, dir: &str) -> Files {
    let dir = Path::new(dir);
    if !disk.exists(dir).expect("the disk should be healthy") {
        return Files::new();
    }
    let read = |name: String| {
        let contents = read_file(disk, &dir.join(&name), u64::MAX)
            .expect("the disk should be healthy")
            .expect("a listed file should exist");
        (name, contents)
    };
    disk.names(dir).expect("the disk should be healthy").into_iter().map(read).collect()
}

/// Replaces the contents of `dir` with `files` and flushes the result. If `files` is empty, removes the directory.
///
/// # Panics
///
/// Panics if a disk operation fails.
pub fn write_files(disk: &SimDisk, dir: &str, files: &Files) {
    let dir = Path::new(dir);
    let write = || {
        if disk.exists(dir)? {
            disk.remove_dir_all(dir)?;
        }
        if !files.is_empty() {
            disk.create_dir(dir)?;
            for (name, contents) in files {
                let file = disk.open(&dir.join(name), OpenMode::CreateNew)?;
                file.write_all_at(&[contents], 0)?;
                file.sync_data()?;
            }
            disk.sync_dir(dir)?;
        }
        disk.sync_dir(dir.parent().unwrap_or(Path::new("/")))
    };
    write().expect("the disk should be healthy");
}
