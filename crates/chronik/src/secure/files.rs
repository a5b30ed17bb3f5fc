//! Helpers for atomically writing files that only their owner can read.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::exit::Failure;

/// Atomically creates a directory that contains `files`, given as (name, contents). Fails without changing anything if
/// a non-empty directory already exists.
pub fn create_dir_with(dir: &Path, files: &[(&str, &str)]) -> Result<(), Failure> {
    // Strip any trailing slash, or appending `.tmp` would name a path inside the directory.
    let dir: &Path = &dir.components().collect::<PathBuf>();
    let create = || {
        let mut temp_path = dir.as_os_str().to_owned();
        temp_path.push(".tmp");
        let temp_path = Path::new(&temp_path);
        // Remove the temporary directory that an interrupted run may have left.
        match fs::remove_dir_all(temp_path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        DirBuilder::new().recursive(true).mode(0o700).create(temp_path)?;
        files.iter().try_for_each(|(name, text)| write(&temp_path.join(name), text))?;
        fs::rename(temp_path, dir)
    };
    create().map_err(|e| io_failure(dir, &e))
}

/// Atomically replaces the contents of a file.
pub fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let replaced = || {
        let temp_path = path.with_extension("tmp");
        match fs::remove_file(&temp_path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        write(&temp_path, text)?;
        fs::rename(&temp_path, path)
    };
    replaced().map_err(|e| io_failure(path, &e))
}

pub fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|e| io_failure(path, &e))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

pub fn io_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::Config(format!("{}: {error}", path.display()))
}
