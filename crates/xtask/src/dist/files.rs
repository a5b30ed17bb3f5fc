//! File helpers for assembling packages.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{Failed, output};

/// Returns a function that describes the failure of `action`, a verb, on `path`.
pub fn failure(action: &str, path: &Path) -> impl Fn(io::Error) -> Failed {
    move |e| Failed(format!("cannot {action} {}: {e}", path.display()))
}

/// Creates a directory and its parents.
pub fn create_dir(dir: &Path) -> Result<(), Failed> {
    fs::create_dir_all(dir).map_err(failure("create", dir))
}

/// Creates a directory, deleting any previous contents, and returns its path.
pub fn empty_dir(dir: PathBuf) -> Result<PathBuf, Failed> {
    if dir.exists() {
        fs::remove_dir_all(&dir).map_err(failure("remove", &dir))?;
    }
    create_dir(&dir).map(|()| dir)
}

/// Returns the regular files below `dir`, sorted.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>, Failed> {
    let mut files = Vec::new();
    for entry in walkdir::WalkDir::new(dir).sort_by_file_name() {
        let entry = entry.map_err(|e| Failed(format!("cannot list {}: {e}", dir.display())))?;
        if entry.file_type().is_file() {
            files.push(entry.into_path());
        }
    }
    Ok(files)
}

/// Returns the size of a file in bytes.
pub fn size(path: &Path) -> Result<u64, Failed> {
    Ok(fs::metadata(path).map_err(failure("read", path))?.len())
}

/// Writes a file, creating its parent directories.
pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), Failed> {
    create_parent(path)?;
    fs::write(path, contents).map_err(failure("write", path))
}

/// Copies a file or a directory tree to the path `to`, creating its parent directories.
pub fn copy(from: &Path, to: &Path) -> Result<(), Failed> {
    create_parent(to)?;
    output(Command::new("cp").args(["--recursive", "--dereference", "--no-target-directory"]).args([from, to]))
        .map(drop)
}

/// Creates a symbolic link to `target`, and the link's parent directories.
pub fn symlink(target: &str, link: &Path) -> Result<(), Failed> {
    create_parent(link)?;
    std::os::unix::fs::symlink(target, link).map_err(failure("create", link))
}

/// Sets the mode of directories and executables below `dir` to 755, and that of other files to 644.
pub fn normalize_modes(dir: &Path) -> Result<(), Failed> {
    output(Command::new("chmod").args(["--recursive", "u=rwX,go=rX,a-st"]).arg(dir)).map(drop)
}

/// Returns a command that replaces each file with a `.gz` file that has no timestamp.
pub fn gzip() -> Command {
    let mut gzip = Command::new("gzip");
    gzip.arg("--no-name");
    gzip
}

fn create_parent(path: &Path) -> Result<(), Failed> {
    path.parent().map_or(Ok(()), create_dir)
}
