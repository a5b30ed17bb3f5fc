//! Maps environment variables to settings, using the naming convention of the Apache Kafka container image.

use std::collections::BTreeMap;

use crate::layer::{ConfigOrigin, Entry, EntryLocation, Layer};

/// Variable prefixes, lowest precedence first: the Apache Kafka image's, the Bitnami image's and Chronik's.
const PREFIXES: [&str; 3] = ["KAFKA_", "KAFKA_CFG_", "CHRONIK_"];

/// `KAFKA_` variables that configure launch scripts or container images and are not broker settings.
const LAUNCHER_VARIABLES: [&str; 29] = [
    "KAFKA_BASE_DIR",
    "KAFKA_CLASSPATH",
    "KAFKA_CONF_DIR",
    "KAFKA_CONF_FILE",
    "KAFKA_DATA_DIR",
    "KAFKA_DEBUG",
    "KAFKA_DEBUG_SUSPEND_FLAG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_GROUP",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JDK_VERSION",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_MODE",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_OPTS",
    "KAFKA_SCALA_VERSION",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_URL",
    "KAFKA_USER",
    "KAFKA_VERSION",
    "KAFKA_VOLUME_DIR",
    "KAFKA_GPG_KEYS",
    "KAFKA_DOWNLOAD_URL",
    "KAFKA_DAEMON_GROUP",
    "KAFKA_DAEMON_USER",
];

/// `CHRONIK_` environment variables that are not broker settings. They set the log levels and format, and the bootstrap
/// servers and client settings file (profile) of the CLI.
const NON_SETTING_VARIABLES: [&str; 4] = ["CHRONIK_LOG", "CHRONIK_LOG_FORMAT", "CHRONIK_BOOTSTRAP", "CHRONIK_PROFILE"];

/// The broker configuration found in environment variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The broker settings from environment variables. They are sorted by variable prefix, lowest precedence first
    /// (`KAFKA_`, `KAFKA_CFG_`, `CHRONIK_`), and then by variable name.
    pub layer: Layer,
    /// The trimmed, unparsed value of `CHRONIK_CREATE_TOPICS` or `KAFKA_CREATE_TOPICS`: a comma-separated list of
    /// topics to create at startup, each as `name:partitions:replicas[:policy]`.
    pub create_topics: Option<String>,
    /// The cluster ID for a new data directory, from `CLUSTER_ID`, `KAFKA_CLUSTER_ID` or `KAFKA_KRAFT_CLUSTER_ID`, in
    /// that order of preference.
    pub cluster_id: Option<String>,
    /// Path of the JAAS file given by `-Djava.security.auth.login.config` in `KAFKA_OPTS`. See
    /// [`crate::parse_jaas_file`].
    pub jaas_file: Option<String>,
}

/// Extracts the broker configuration from `variables`, whose order does not matter.
///
/// Settings come from variables named `KAFKA_*`, `KAFKA_CFG_*` and `CHRONIK_*`, listed here from lowest to highest
/// precedence. After the prefix, `_` maps to `.`, `__` to `_` and `___` to `-`. Variables for Kafka's launch scripts
/// are skipped, as are the variables that Kubernetes injects for a service named `kafka` or `chronik`.
pub fn from_env(variables: impl Iterator<Item = (String, String)>) -> Environment {
    let mut variables: BTreeMap<String, String> = variables.collect();
    // Removes all of `names`, which are not settings, and returns the first value that is not blank.
    let mut take = |names: &[&str]| {
        let values: Vec<String> = names.iter().filter_map(|name| variables.remove(*name)).collect();
        values.iter().map(|value| value.trim()).find(|value| !value.is_empty()).map(str::to_owned)
    };
    let create_topics = take(&["CHRONIK_CREATE_TOPICS", "KAFKA_CREATE_TOPICS"]);
    let cluster_id = take(&["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"]);
    let jaas_file = take(&["KAFKA_OPTS"]).and_then(|options| jaas_file_in(&options));

    let mut ranked_entries: Vec<_> =
        variables.into_iter().filter_map(|(name, value)| parse_variable(name, value)).collect();
    ranked_entries.sort_by_key(|(rank, _)| *rank);
    let entries = ranked_entries.into_iter().map(|(_, entry)| entry).collect();
    let layer = Layer::new(ConfigOrigin::Environment, entries);
    Environment { layer, create_topics, cluster_id, jaas_file }
}

fn jaas_file_in(options: &str) -> Option<String> {
    let mut options = options.split_whitespace().rev().map(|option| option.trim_matches('"'));
    options.find_map(|option| option.strip_prefix("-Djava.security.auth.login.config=")).map(str::to_owned)
}

fn parse_variable(name: String, value: String) -> Option<(usize, Entry)> {
    let (rank, rest) = PREFIXES.iter().enumerate().rev().find_map(|(rank, p)| Some((rank, name.strip_prefix(p)?)))?;
    if rest.is_empty() || is_non_setting_variable(&name) || is_kubernetes_service_variable(rest, &value) {
        return None;
    }
    Some((rank, Entry::new(variable_to_key(rest), value, EntryLocation::Variable(name))))
}

fn is_non_setting_variable(name: &str) -> bool {
    LAUNCHER_VARIABLES.contains(&name) || name.starts_with("KAFKA_LOG4J_") || NON_SETTING_VARIABLES.contains(&name)
}

/// Returns whether a variable looks like one that Kubernetes injects for each service: `<SERVICE>_SERVICE_HOST`,
/// `<SERVICE>_SERVICE_PORT[_<NAME>]`, `<SERVICE>_PORT` or `<SERVICE>_PORT_<n>_TCP[_ADDR|_PORT|_PROTO]`. `rest` is the
/// variable's name without its prefix.
fn is_kubernetes_service_variable(rest: &str, value: &str) -> bool {
    let rest = format!("_{rest}");
    let link = value.starts_with("tcp://") || value.starts_with("udp://");
    let numbered = rest.split_once("_PORT_").is_some_and(|(_, after)| after.starts_with(|c: char| c.is_ascii_digit()));
    rest.ends_with("_SERVICE_HOST") || rest.contains("_SERVICE_PORT") || numbered || (rest.ends_with("_PORT") && link)
}

/// Converts a variable name without its prefix to a setting name: `LOG_RETENTION_MS` becomes `log.retention.ms`.
/// Replaces `___` with `-` first, then `__` with `_`, and then `_` with `.`.
fn variable_to_key(rest: &str) -> String {
    rest.to_ascii_lowercase().replace("___", "-").replace("__", "\0").replace('_', ".").replace('\0', "_")
}
