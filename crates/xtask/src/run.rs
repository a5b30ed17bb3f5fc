//! Helpers for running external commands and reading workspace files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The error message of a failed task.
#[derive(Debug)]
pub struct Failed(pub String);

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the workspace root directory.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}

/// Returns Cargo's target directory.
pub fn target_dir() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Reads a text file.
pub fn read(path: &Path) -> Result<String, Failed> {
    fs::read_to_string(path).map_err(|e| Failed(format!("cannot read {}: {e}", path.display())))
}

/// Returns the files below `dir` that have the given extension, sorted. Skips hidden files and directories, and files
/// that `.gitignore` excludes.
pub fn files_with_extension(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, Failed> {
    let mut files = Vec::new();
    for entry in ignore::WalkBuilder::new(dir).require_git(false).sort_by_file_path(Path::cmp).build() {
        let path = entry.map_err(|e| Failed(format!("cannot list {}: {e}", dir.display())))?.into_path();
        if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    Ok(files)
}

/// Returns a Cargo command that runs in the workspace root.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root()).args(args);
    command
}

/// Runs a command to completion. A non-zero exit status is returned as an error that names the command.
pub fn run(command: &mut Command) -> Result<(), Failed> {
    let name = format!("{command:?}").replace('"', "");
    let status = command.status().map_err(|e| Failed(format!("cannot run {name}: {e}")))?;
    if status.success() { Ok(()) } else { Err(Failed(format!("{name}: {status}"))) }
}
