//! Client profiles: properties files that contain a cluster's address and credentials, and that only their owner may
//! access.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::error::CliError;
use crate::settings::{self, Settings};

/// The directory of named profiles (files of client connection settings), relative to the home directory.
const PROFILE_DIR: &str = ".config/chronik";
const EXTENSION: &str = "properties";

/// Loads a profile (a properties file of client settings), given by name or path. Fails if the file grants any
/// permissions to group or others.
pub fn load(name: &str) -> Result<Settings, CliError> {
    let path = resolve_path(name)?;
    let metadata = path.metadata().map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => {
            CliError::Usage(format!("profile {name} not found: {} does not exist", path.display()))
        }
        _ => CliError::Usage(format!("cannot read {}: {e}", path.display())),
    })?;
    if metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
        let path = path.display();
        return Err(CliError::Usage(format!(
            "the profile {path} is accessible to other users; restrict its permissions with: chmod 600 {path}"
        )));
    }
    settings::load_file(&path)
}

fn resolve_path(name: &str) -> Result<PathBuf, CliError> {
    let path = Path::new(name);
    if name.contains('/') || path.extension().is_some_and(|extension| extension == EXTENSION) {
        return Ok(path.to_owned());
    }
    let home = std::env::home_dir().ok_or_else(|| {
        CliError::Usage(format!(
            "cannot locate profile {name} because the home directory is unknown; pass the path of the file to \
             --profile"
        ))
    })?;
    Ok(home.join(PROFILE_DIR).join(format!("{name}.{EXTENSION}")))
}
