//! Unparsed settings, grouped into one layer per source (such as a file or the environment). Each setting records where
//! it was specified, for error messages.

use std::fmt;

/// The source that a set of settings came from. The variants are in order of increasing precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOrigin {
    /// The built-in default from the settings table.
    Default,
    /// A configuration file, with its path as the operator specified it.
    File(String),
    /// Environment variables.
    Environment,
    /// Command-line flags.
    Flag,
    /// A dynamic cluster-wide default (a broker resource with an empty name).
    ClusterDynamic,
    /// A dynamic setting of this broker.
    BrokerDynamic,
}

/// The place within a configuration source where a setting was specified: a line, a variable or a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryLocation {
    /// A line number in a file, starting at 1.
    Line(usize),
    /// The name of an environment variable.
    Variable(String),
    /// A command-line flag, such as `--listen`.
    Argument(String),
    /// The line, variable or flag that specified the setting is not known.
    Unknown,
}

/// An unparsed `key=value` pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Name of the setting.
    pub key: String,
    /// The unparsed value.
    pub value: String,
    /// The line, environment variable or flag that specified this setting.
    pub location: EntryLocation,
}

impl Entry {
    /// Creates a `key=value` setting without validating it.
    pub fn new(key: impl Into<String>, value: impl Into<String>, location: EntryLocation) -> Entry {
        Entry { key: key.into(), value: value.into(), location }
    }
}

/// The settings from one source. If a key occurs more than once, the last entry wins, as in a Java properties file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The source of these settings, such as a file or the environment.
    pub origin: ConfigOrigin,
    /// The unparsed `key=value` settings, in the order in which the source lists them.
    pub entries: Vec<Entry>,
}

impl Layer {
    /// Creates the list of settings from one source (`origin`) without validating them.
    pub fn new(origin: ConfigOrigin, entries: Vec<Entry>) -> Layer {
        Layer { origin, entries }
    }
}

/// The source and position of a setting. Displays as, for example, `server.properties, line 12`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingLocation {
    /// Source of the setting.
    pub origin: ConfigOrigin,
    /// The line, environment variable or flag that specified the setting.
    pub location: EntryLocation,
}

impl fmt::Display for SettingLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.origin, &self.location) {
            (ConfigOrigin::File(path), EntryLocation::Line(line)) => write!(f, "{path}, line {line}"),
            (_, EntryLocation::Variable(name)) => write!(f, "environment variable {name}"),
            (_, EntryLocation::Argument(flag)) => write!(f, "flag {flag}"),
            (ConfigOrigin::Default, _) => f.write_str("the default"),
            (ConfigOrigin::File(path), _) => f.write_str(path),
            (ConfigOrigin::Environment, _) => f.write_str("the environment"),
            (ConfigOrigin::Flag, _) => f.write_str("the command line"),
            (ConfigOrigin::ClusterDynamic, _) => f.write_str("the cluster's dynamic configuration"),
            (ConfigOrigin::BrokerDynamic, _) => f.write_str("the broker's dynamic configuration"),
        }
    }
}
