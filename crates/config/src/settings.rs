//! Validates broker settings individually, merges them by precedence and records the source of each value.

use std::collections::BTreeMap;

use crate::error::{ConfigError, DynamicConfigError, Problems, Warning};
use crate::key::{Key, SupportStatus, UpdateMode};
use crate::layer::{ConfigOrigin, EntryLocation, Layer, SettingLocation};
use crate::suggestion::closest_match;
use crate::table;
use crate::unknown;
use crate::unsupported::is_unsupported;
use crate::value::{HIDDEN, Value};

/// A setting's value from one source.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// The parsed value.
    pub value: Value,
    /// The original text, trimmed. For a password, this is the placeholder `[hidden]`.
    pub text: String,
    /// Where the value was specified, such as a file and line or an environment variable.
    pub at: SettingLocation,
}

/// An immutable set of validated broker settings. Lookups fall back to the built-in defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    /// The values of each configured setting, lowest precedence first. Each list is non-empty and has at most one value
    /// per source, such as a file or the environment.
    configured: BTreeMap<String, Vec<Setting>>,
}

impl Settings {
    /// Returns settings in which every value is the default.
    pub fn defaults() -> Settings {
        Settings::default()
    }

    /// Validates and merges `layers` (the settings from each source), which must be ordered from lowest to highest
    /// precedence. Also returns warnings about settings and environment variables that have no effect.
    ///
    /// # Errors
    ///
    /// Returns all invalid values, and all unknown names that are unsafe to ignore. Conflicts between settings are
    /// detected later, by [`crate::BrokerConfig::resolve`].
    pub fn parse(layers: &[Layer]) -> Result<(Settings, Vec<Warning>), ConfigError> {
        let mut problems = Problems::default();
        let parsed = Settings::parse_valid(layers, &mut problems);
        problems.finish(Some(parsed))
    }

    /// Merges the valid entries of `layers`, and adds the errors of the others to `problems`.
    pub(crate) fn parse_valid(layers: &[Layer], problems: &mut Problems) -> (Settings, Vec<Warning>) {
        let mut settings = Settings::default();
        let mut warnings = Vec::new();
        for layer in layers {
            for entry in &layer.entries {
                let at = SettingLocation { origin: layer.origin.clone(), location: entry.location.clone() };
                let Some(key) = table::broker_key(&entry.key) else {
                    warnings.extend(problems.check(unknown::check(&entry.key, &entry.value, at)));
                    continue;
                };
                let value = key.parse(&entry.value).map_err(|error| {
                    ConfigError::invalid_value(&entry.key, &display_text(key, &entry.value), &at, &error.0)
                });
                let Some(value) = problems.check(value) else { continue };
                settings.put(&entry.key, Setting { value, text: display_text(key, &entry.value), at });
            }
        }
        warnings.extend(settings.no_effect_warnings());
        (settings, warnings)
    }

    /// Returns a copy with dynamic settings applied (KIP-226): first the cluster-wide defaults in `cluster`, then this
    /// broker's settings in `broker`. Skips unknown, read-only and invalid entries, which a newer version may have
    /// written.
    ///
    /// As in Kafka, a value of `min.insync.replicas` is always cluster-wide and never per broker (KIP-966).
    pub fn with_dynamic<'a>(
        &self,
        cluster: impl IntoIterator<Item = (&'a str, &'a str)>,
        broker: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Settings {
        let mut settings = self.clone();
        // A static value that is below the default applies only after it has been stored in the metadata.
        if self.setting(MIN_INSYNC_REPLICAS).is_some() {
            match self.int(MIN_INSYNC_REPLICAS) {
                1 => _ = settings.configured.remove(MIN_INSYNC_REPLICAS),
                value => settings.put_dynamic(MIN_INSYNC_REPLICAS, &value.to_string(), ConfigOrigin::ClusterDynamic),
            }
        }
        for (name, text) in cluster {
            settings.put_dynamic(name, text, ConfigOrigin::ClusterDynamic);
        }
        for (name, text) in broker.into_iter().filter(|(name, _)| *name != MIN_INSYNC_REPLICAS) {
            settings.put_dynamic(name, text, ConfigOrigin::BrokerDynamic);
        }
        settings
    }

    /// Returns a copy in which `node.id` is the ID stored in the data directory's `meta.properties`.
    pub fn with_node_id(&self, node_id: i32) -> Settings {
        let at = SettingLocation {
            origin: ConfigOrigin::File("meta.properties".to_owned()),
            location: EntryLocation::Unknown,
        };
        let mut settings = self.clone();
        settings.put("node.id", Setting { value: Value::Int(node_id), text: node_id.to_string(), at });
        settings
    }

    fn put_dynamic(&mut self, name: &str, text: &str, origin: ConfigOrigin) {
        let Some(key) = table::broker_key(name).filter(|key| key.update_mode != UpdateMode::ReadOnly) else { return };
        if let Ok(value) = key.parse(text) {
            let at = SettingLocation { origin, location: EntryLocation::Unknown };
            self.put(name, Setting { value, text: display_text(key, text), at });
        }
    }

    fn put(&mut self, name: &str, setting: Setting) {
        let settings = self.configured.entry(name.to_owned()).or_default();
        settings.retain(|earlier| earlier.at.origin != setting.at.origin);
        settings.push(setting);
    }

    fn no_effect_warnings(&self) -> Vec<Warning> {
        let warning = |(name, settings): (&String, &Vec<Setting>)| {
            let key = table::broker_key(name)?;
            let last = settings.last()?;
            let is_non_default = key.default_value().as_ref() != Some(&last.value);
            let name = name.clone();
            let at = Box::new(last.at.clone());
            match key.status {
                SupportStatus::Removed => Some(Warning::Removed { key: name, at }),
                SupportStatus::Ignored if is_non_default => Some(Warning::NoEffect { key: name, at }),
                _ => None,
            }
        };
        self.configured.iter().filter_map(warning).collect()
    }

    /// Returns every configured value of the setting `name`, lowest precedence first.
    pub fn all(&self, name: &str) -> &[Setting] {
        self.configured.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the configured value with the highest precedence, or `None` if `name` is not set.
    pub fn setting(&self, name: &str) -> Option<&Setting> {
        self.all(name).last()
    }

    /// Returns the location of the effective value of `name`. The origin is `ConfigOrigin::Default` if `name` is not
    /// set.
    pub fn location(&self, name: &str) -> SettingLocation {
        let default = || SettingLocation { origin: ConfigOrigin::Default, location: EntryLocation::Unknown };
        self.setting(name).map_or_else(default, |setting| setting.at.clone())
    }

    /// Returns the effective value of `name`: the configured value or else the default. Returns `None` if the value is
    /// null or the setting is unknown.
    pub fn value(&self, name: &str) -> Option<Value> {
        let default = || table::broker_key(name).and_then(Key::default_value);
        self.setting(name).map(|setting| setting.value.clone()).or_else(default)
    }

    /// Returns the explicitly configured settings, sorted by name, each with its effective value.
    pub fn iter_configured(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.configured.iter().filter_map(|(name, settings)| Some((name.as_str(), settings.last()?)))
    }

    /// Builds the "invalid value" error for the effective value of `name`.
    pub(crate) fn invalid_value(&self, name: &str, expected: &str) -> ConfigError {
        let value = self.value(name).map(|value| value.to_string()).unwrap_or_default();
        ConfigError::invalid_value(name, &value, &self.location(name), expected)
    }

    /// Returns the error for two integer settings that have incompatible values.
    pub(crate) fn conflict(&self, name: &str, other: &str) -> ConfigError {
        let describe = |name: &str| format!("{name}={} ({})", self.int(name), self.location(name));
        ConfigError(format!("conflicting settings: {} and {}", describe(name), describe(other)))
    }

    pub(crate) fn bool(&self, name: &str) -> bool {
        match self.value(name) {
            Some(Value::Boolean(value)) => value,
            other => type_mismatch(name, "a boolean", &other),
        }
    }

    pub(crate) fn double(&self, name: &str) -> f64 {
        match self.value(name) {
            Some(Value::Double(value)) => value,
            other => type_mismatch(name, "a double", &other),
        }
    }

    /// Returns the value of a short, int or long setting. Panics if the value is null or has another type.
    pub(crate) fn long(&self, name: &str) -> i64 {
        match self.value(name) {
            Some(Value::Int(value)) => value.into(),
            Some(Value::Long(value)) => value,
            other => type_mismatch(name, "an integer", &other),
        }
    }

    /// Returns the value of a short or int setting. Panics if the value is null or has another type.
    pub(crate) fn int(&self, name: &str) -> i32 {
        match self.value(name) {
            Some(Value::Int(value)) => value,
            other => type_mismatch(name, "an int", &other),
        }
    }

    /// Returns an integer setting whose validator keeps it within the range of `T`.
    pub(crate) fn number<T: TryFrom<i64, Error: std::fmt::Debug>>(&self, name: &str) -> T {
        T::try_from(self.long(name)).expect("the setting's validator should reject values out of range")
    }

    /// Like [`Self::number`], but returns `None` instead of the default.
    pub(crate) fn number_if_set<T: TryFrom<i64, Error: std::fmt::Debug>>(&self, name: &str) -> Option<T> {
        self.setting(name).map(|_| self.number(name))
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        match self.value(name) {
            None => None,
            Some(Value::Text(value)) => Some(value),
            other => type_mismatch(name, "a string", &other),
        }
    }

    pub(crate) fn list(&self, name: &str) -> Option<Vec<String>> {
        match self.value(name) {
            None => None,
            Some(Value::List(value)) => Some(value),
            other => type_mismatch(name, "a list", &other),
        }
    }
}

fn display_text(key: &Key, text: &str) -> String {
    if key.is_sensitive() { HIDDEN.to_owned() } else { text.trim().to_owned() }
}

/// Panics because this crate read a setting as a different type than its definition declares. A test that resolves the
/// default configuration catches such bugs.
fn type_mismatch(name: &str, expected: &str, found: &Option<Value>) -> ! {
    panic!("setting {name} should be {expected}, found {found:?}")
}

/// The one dynamic setting that cannot be set per broker. The controller and all partition leaders must use the same
/// value to track eligible leader replicas (KIP-966).
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Validates a dynamic update of one broker setting (KIP-226, KIP-339). `for_all_brokers` is true for a cluster-wide
/// default.
///
/// # Errors
///
/// Returns an error if the setting is unknown, read-only, a secret or not allowed at the requested level, if the value
/// is invalid, or if the value enables an unsupported security feature.
pub fn validate_dynamic(key: &str, value: &str, for_all_brokers: bool) -> Result<(), DynamicConfigError> {
    let Some(row) = table::broker_key(key).filter(|row| row.is_public()) else {
        let names = table::broker_keys().filter(|key| key.is_public()).map(|key| key.name);
        return Err(DynamicConfigError::UnknownKey { key: key.to_owned(), nearest: closest_match(key, names) });
    };
    match row.update_mode {
        UpdateMode::ReadOnly => return Err(DynamicConfigError::ReadOnly { key: key.to_owned() }),
        _ if row.is_sensitive() => return Err(DynamicConfigError::Sensitive { key: key.to_owned() }),
        UpdateMode::PerBroker if for_all_brokers => {
            return Err(DynamicConfigError::PerBrokerOnly { key: key.to_owned() });
        }
        _ if key == MIN_INSYNC_REPLICAS && !for_all_brokers => {
            return Err(DynamicConfigError::ClusterWideOnly { key: key.to_owned() });
        }
        UpdateMode::PerBroker | UpdateMode::ClusterWide => {}
    }
    let parsed = row.parse(value).map_err(|error| DynamicConfigError::InvalidValue {
        key: key.to_owned(),
        value: value.to_owned(),
        expected: error.0,
    })?;
    if is_unsupported(row, &parsed) {
        return Err(DynamicConfigError::UnsupportedSecurity { key: key.to_owned() });
    }
    Ok(())
}
