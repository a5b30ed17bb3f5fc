//! Configuration errors and warnings.

use std::fmt;

use crate::layer::SettingLocation;

/// An invalid broker configuration. At startup, the broker exits with status 78 (`EX_CONFIG`).
///
/// The message has one line for each problem, which names the setting, where it was specified and how to correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

impl ConfigError {
    /// A value has the wrong type or format, or is out of range. For a secret, `value` must be a placeholder.
    pub(crate) fn invalid_value(key: &str, value: &str, at: &SettingLocation, expected: &str) -> Self {
        ConfigError(format!("{key}: invalid value '{value}' ({at}); expected {expected}"))
    }

    /// Security settings that Chronik does not implement or that no listener uses.
    pub(crate) fn unsupported_security(settings: &[(String, SettingLocation)]) -> Self {
        let listed: Vec<String> = settings.iter().map(|(key, at)| format!("{key} ({at})")).collect();
        ConfigError(format!(
            "unsupported or unused security settings: {}; Chronik does not implement these settings or no listener \
             uses them, so they would not protect the broker; remove them or reset them to their defaults",
            listed.join(", ")
        ))
    }
}

/// The errors of independent checks, which are reported together.
#[derive(Default)]
pub(crate) struct Problems(Vec<String>);

impl Problems {
    /// Returns the value of a check that has passed, and otherwise records its error.
    pub(crate) fn check<T>(&mut self, result: Result<T, ConfigError>) -> Option<T> {
        result.map_err(|error| self.add(error)).ok()
    }

    pub(crate) fn add(&mut self, error: ConfigError) {
        self.0.push(error.0);
    }

    /// Returns `value` if all checks have passed. It may be `None` only if a check has failed.
    pub(crate) fn finish<T>(self, value: Option<T>) -> Result<T, ConfigError> {
        value.filter(|_| self.0.is_empty()).ok_or_else(|| ConfigError(self.0.join("\n")))
    }
}

/// An invalid topic setting. Clients receive `INVALID_CONFIG` (40).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicConfigError {
    /// The name is not a known topic setting.
    #[error("Unknown topic config name: {key}{}", did_you_mean(nearest))]
    UnknownKey {
        /// The setting name that was not recognized.
        key: String,
        /// The known setting name that is closest to the unrecognized one, if any is close enough to suggest.
        nearest: Option<&'static str>,
    },
    /// A value has the wrong type or is out of range.
    #[error("Invalid value '{value}' for configuration {key}: expected {expected}")]
    InvalidValue {
        /// Name of the setting.
        key: String,
        /// The rejected value.
        value: String,
        /// Description of the valid values.
        expected: String,
    },
    /// A value exceeds the upper bound set by another setting.
    #[error("Invalid value '{value}' for configuration {key}: must not exceed {limit_key} ({limit})")]
    Exceeds {
        /// Name of the setting.
        key: &'static str,
        /// The rejected value.
        value: i64,
        /// Name of the other setting, whose value the rejected value must not exceed.
        limit_key: &'static str,
        /// The highest value that the setting may have.
        limit: i64,
    },
    /// `remote.storage.enable` is true, but Chronik does not support tiered storage.
    #[error("Invalid value 'true' for configuration remote.storage.enable: Chronik does not support tiered storage")]
    NoTieredStorage,
}

/// An invalid setting of a group or a client metrics subscription. The messages follow those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResourceConfigError {
    /// Clients receive `INVALID_CONFIG` (40).
    #[error("{0}")]
    InvalidConfig(String),
    /// Clients receive `INVALID_REQUEST` (42).
    #[error("{0}")]
    InvalidRequest(String),
}

/// A rejected dynamic change to a broker setting. Clients receive `INVALID_CONFIG` (40) or `INVALID_REQUEST` (42).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DynamicConfigError {
    /// The name is not a known broker setting.
    #[error("Unknown broker config name: {key}{}", did_you_mean(nearest))]
    UnknownKey {
        /// The setting name that was not recognized.
        key: String,
        /// The known setting name that is closest to the unrecognized one, if any is close enough to suggest.
        nearest: Option<&'static str>,
    },
    /// A value has the wrong type or is out of range.
    #[error("Invalid value '{value}' for configuration {key}: expected {expected}")]
    InvalidValue {
        /// Name of the setting.
        key: String,
        /// The rejected value.
        value: String,
        /// Description of the valid values.
        expected: String,
    },
    /// The setting can only be set at startup.
    #[error(
        "{key} cannot be updated dynamically; set it in the configuration file, an environment variable or a flag, \
         and restart the broker"
    )]
    ReadOnly {
        /// Name of the setting.
        key: String,
    },
    /// A per-broker setting was submitted as a cluster-wide default.
    #[error("{key} can only be set for an individual broker, not as a cluster-wide default")]
    PerBrokerOnly {
        /// Name of the setting.
        key: String,
    },
    /// `min.insync.replicas` was submitted for a single broker (KIP-966).
    #[error("{key} can be set cluster-wide or for a topic, but not for one broker")]
    ClusterWideOnly {
        /// Name of the setting.
        key: String,
    },
    /// The setting is a secret, which must not be stored in the metadata log.
    #[error(
        "{key} is a secret and cannot be updated dynamically, because clients can read the metadata log that stores \
         dynamic settings; set it at startup instead"
    )]
    Sensitive {
        /// Name of the setting.
        key: String,
    },
    /// The value enables a security feature that Chronik does not implement.
    #[error("{key} configures a security feature that Chronik does not support; only the default value is accepted")]
    UnsupportedSecurity {
        /// Name of the setting.
        key: String,
    },
}

/// A problem in the configuration that does not prevent the broker from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A setting that has no effect: either Chronik ignores this Kafka setting, or it is a security setting that
    /// depends on another setting that is missing.
    NoEffect {
        /// Name of the setting.
        key: String,
        /// Where the setting was specified, such as a file and line or an environment variable.
        at: Box<SettingLocation>,
    },
    /// A setting that has been removed from Kafka and that Chronik ignores.
    Removed {
        /// Name of the setting.
        key: String,
        /// Where the setting was specified, such as a file and line or an environment variable.
        at: Box<SettingLocation>,
    },
    /// A name that is not a broker setting and is harmless to ignore, such as a setting of a client or a plugin.
    Unknown {
        /// The name that was not recognized.
        key: String,
        /// Where the name was specified, such as a file and line or an environment variable.
        at: Box<SettingLocation>,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::NoEffect { key, at } => write!(f, "{key} is accepted but has no effect on this broker ({at})"),
            Warning::Removed { key, at } => write!(f, "{key} was removed from Kafka and has no effect ({at})"),
            Warning::Unknown { key, at } => {
                write!(f, "ignoring '{key}', which is not a broker setting ({at})")?;
                unknown_advice(key).map_or(Ok(()), |advice| write!(f, "; {advice}"))
            }
        }
    }
}

impl Warning {
    /// Returns the name of the setting that the warning is about.
    pub fn key(&self) -> &str {
        match self {
            Warning::NoEffect { key, .. } | Warning::Removed { key, .. } | Warning::Unknown { key, .. } => key,
        }
    }
}

fn did_you_mean(nearest: &Option<&'static str>) -> String {
    nearest.map(|name| format!(", did you mean '{name}'?")).unwrap_or_default()
}

fn unknown_advice(key: &str) -> Option<String> {
    match key {
        "cluster.id" => Some("the cluster generates its own ID".to_owned()),
        "security.protocol" => {
            Some("it secures no listener, so use 'listeners' and 'listener.security.protocol.map'".to_owned())
        }
        _ => crate::table::topic_key(key).map(|topic_key| broker_advice(topic_key.synonyms.first().copied())),
    }
}

pub(crate) fn broker_advice(broker_key: Option<&'static str>) -> String {
    match broker_key {
        Some(name) => format!("to change the default for all topics, set '{name}'"),
        None => "it can only be set on a topic and has no broker-wide equivalent".to_owned(),
    }
}
