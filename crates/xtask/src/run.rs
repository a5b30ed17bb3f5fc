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
    let dir = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from);
    std::path::absolute(&dir).unwrap_or(dir)
}

/// Reads a text file.
pub fn read(path: &Path) -> Result<String, Failed> {
    fs::read_to_string(path).map_err(|e| Failed(format!("cannot read {}: {e}", path.display())))
}

/// Returns the files below `dir` that have the given extension, sorted. Skips hidden files and directories, and the
/// directories of build output and downloaded packages.
pub fn files_with_extension(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, Failed> {
    let mut files = Vec::new();
    let is_skipped = |name: &str| name.starts_with('.') || ["target", "node_modules"].contains(&name);
    let entries = walkdir::WalkDir::new(dir).min_depth(1).sort_by_file_name().into_iter();
    for entry in entries.filter_entry(|entry| !is_skipped(&entry.file_name().to_string_lossy())) {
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
    command.current_dir(root()).env("CARGO_TARGET_DIR", target_dir()).args(args);
    // `cargo run` describes the xtask package in these variables. Some build scripts, such as ring's, watch them, so
    // passing them on would cause a rebuild whenever a developer switches between `cargo xtask` and plain Cargo.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command to completion. A non-zero exit status is returned as an error that names the command.
pub fn run(command: &mut Command) -> Result<(), Failed> {
    let name = describe(command);
    let status = command.status().map_err(|e| Failed(format!("cannot run {name}: {e}")))?;
    if status.success() { Ok(()) } else { Err(Failed(format!("{name}: {status}"))) }
}

/// Runs a command to completion and returns its standard output. If it fails, the error includes its standard error.
pub fn output(command: &mut Command) -> Result<String, Failed> {
    let name = describe(command);
    let output = command.output().map_err(|e| Failed(format!("cannot run {name}: {e}")))?;
    if !output.status.success() {
        return Err(Failed(format!("{name}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn describe(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    format!("`{}`", words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" "))
}
