//! Restricts the files that dynamic broker settings can name. A client that could make a broker trust any file could
//! choose one that it can write to, such as the broker's log or a segment, and so trust its own certificate.

use std::path::{Path, PathBuf};

use crate::broker_config::data_dir;
use crate::error::ConfigError;
use crate::layer::{ConfigOrigin, EntryLocation, SettingLocation};
use crate::settings::Settings;
use crate::table;

const ALLOWED_DIRS: &str = "dynamic.config.allowed.dirs";
/// The name endings of the settings whose value is a file or a URL.
const PATH_SUFFIXES: [&str; 5] = [".cmd", ".file", ".location", ".path", ".url"];

/// Checks that the dynamic setting `name` names no file, the file that `static_settings` already have for it, or a file
/// in `dynamic.config.allowed.dirs`. `canonicalize` resolves symbolic links and `..`, and returns `None` for a path
/// that does not exist.
///
/// # Errors
///
/// Returns the same error for a missing file as for a forbidden one, so that a client cannot
/// probe the file system.
pub fn check_dynamic_path(
    static_settings: &Settings,
    (name, value): (&str, &str),
    canonicalize: &dyn Fn(&Path) -> Option<PathBuf>,
) -> Result<(), ConfigError> {
    let key = table::broker_key(name).filter(|key| PATH_SUFFIXES.iter().any(|suffix| key.name.ends_with(suffix)));
    let (Some(key), value) = (key, value.trim()) else { return Ok(()) };
    let static_value = static_settings.setting(name).or(static_settings.setting(key.name));
    let is_in_allowed_dir = |file: PathBuf| {
        let contains_file = |dir: &Path| canonicalize(dir).is_some_and(|dir| file.starts_with(dir));
        let allowed = static_settings.list(ALLOWED_DIRS).unwrap_or_default();
        // Producers control the contents of the data directory.
        allowed.iter().any(|dir| contains_file(Path::new(dir)))
            && !data_dir(static_settings).is_ok_and(|dir| contains_file(&dir))
    };
    if static_value.is_some_and(|setting| setting.text == value)
        || canonicalize(Path::new(value)).is_some_and(is_in_allowed_dir)
    {
        return Ok(());
    }
    let at = SettingLocation { origin: ConfigOrigin::BrokerDynamic, location: EntryLocation::Unknown };
    let expected = format!(
        "the broker's static value, or an existing file that is in one of the directories in {ALLOWED_DIRS} and \
         not in the data directory"
    );
    Err(ConfigError::invalid_value(name, value, &at, &expected))
}
