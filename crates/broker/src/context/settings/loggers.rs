//! The interface for changing log levels at runtime through the Admin API (KIP-412). The binary owns the logging setup
//! and passes an implementation to the broker.

use std::collections::BTreeMap;

/// The name of the root logger, from which all other loggers inherit their level.
pub const ROOT_LOGGER: &str = "root";

/// A log level. A logger writes the events of its level and of all more severe levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Logs nothing.
    Off,
    /// Logs only errors.
    Error,
    /// Logs warnings and errors.
    Warn,
    /// Also logs normal operational events.
    Info,
    /// Also logs diagnostic details.
    Debug,
    /// Logs everything.
    Trace,
}

impl LogLevel {
    /// Parses a level name that Kafka accepts, or returns `None` for any other name. `FATAL` maps to `Error`, the most
    /// severe level.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "TRACE" => LogLevel::Trace,
            "DEBUG" => LogLevel::Debug,
            "INFO" => LogLevel::Info,
            "WARN" => LogLevel::Warn,
            "ERROR" | "FATAL" => LogLevel::Error,
            _ => return None,
        })
    }

    /// Returns the level's uppercase name, such as `INFO`.
    pub fn name(self) -> &'static str {
        match self {
            LogLevel::Off => "OFF",
            LogLevel::Error => "ERROR",
            LogLevel::Warn => "WARN",
            LogLevel::Info => "INFO",
            LogLevel::Debug => "DEBUG",
            LogLevel::Trace => "TRACE",
        }
    }
}

/// The loggers of the process. A logger without an explicit level inherits from the logger whose name is the longest
/// prefix of its own, or else from [`ROOT_LOGGER`].
pub trait Loggers: Send + Sync {
    /// Returns the effective level of every logger, including the root logger.
    fn levels(&self) -> BTreeMap<String, LogLevel>;

    /// Sets the level of each named logger, or resets it to the inherited level for `None`. The changes take effect
    /// immediately and are not persisted across restarts.
    fn set(&self, changes: &[(String, Option<LogLevel>)]);
}

/// A [`Loggers`] implementation that lists no loggers and ignores level changes.
pub struct NoLoggers;

impl Loggers for NoLoggers {
    fn levels(&self) -> BTreeMap<String, LogLevel> {
        BTreeMap::new()
    }

    fn set(&self, _: &[(String, Option<LogLevel>)]) {}
}
