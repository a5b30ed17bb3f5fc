//! The settings table: the definitions of all settings, grouped by subject. The rest of the crate is driven by this
//! table.
//!
//! Names, types, valid ranges and update modes follow Apache Kafka 4.3.1. So do the defaults, unless a description says
//! otherwise. The descriptions appear in DescribeConfigs responses and in the configuration reference.

mod client_metrics;
mod cluster;
mod group;
mod groups;
mod log;
mod network;
mod remote;
mod security;
mod server;
mod topic;
mod transactions;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::key::{ConfigType, Key, Scope, SupportStatus, UpdateMode, Validator};

/// A section of related broker settings in the configuration reference.
pub struct Section {
    /// Heading of this group of related settings, such as "Network".
    pub title: &'static str,
    /// The section's settings, sorted by name.
    pub keys: &'static [Key],
}

/// All broker settings, grouped by subject.
pub const BROKER_SECTIONS: &[Section] = &[
    Section { title: "Network", keys: network::KEYS },
    Section { title: "Log", keys: log::KEYS },
    Section { title: "Cluster and replication", keys: cluster::KEYS },
    Section { title: "Groups", keys: groups::KEYS },
    Section { title: "Transactions and producers", keys: transactions::KEYS },
    Section { title: "Security", keys: security::KEYS },
    Section { title: "Tiered storage", keys: remote::KEYS },
    Section { title: "Metrics, quotas and plugins", keys: server::KEYS },
];

/// All topic settings, sorted by name.
pub const TOPIC_KEYS: &[Key] = topic::KEYS;

/// All group settings, sorted by name.
pub const GROUP_KEYS: &[Key] = group::KEYS;

/// All settings of client metrics subscriptions, sorted by name.
pub const CLIENT_METRICS_KEYS: &[Key] = client_metrics::KEYS;

static BROKER_BY_NAME: LazyLock<BTreeMap<&'static str, &'static Key>> =
    LazyLock::new(|| BROKER_SECTIONS.iter().flat_map(|section| section.keys).map(|key| (key.name, key)).collect());

/// Returns all broker settings, sorted by name.
pub fn broker_keys() -> impl Iterator<Item = &'static Key> {
    BROKER_BY_NAME.values().copied()
}

/// Returns the definition of the broker setting `name`. A per-listener name
/// (`listener.name.<listener>.[<mechanism>.]<key>`) returns the definition of `<key>`, if that setting can be set per
/// listener.
pub fn broker_key(name: &str) -> Option<&'static Key> {
    BROKER_BY_NAME.get(name).copied().or_else(|| {
        let (_listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
        let base = listener_key(rest);
        base.or_else(|| listener_key(rest.split_once('.')?.1))
    })
}

fn listener_key(name: &str) -> Option<&'static Key> {
    const OTHER_LISTENER_KEYS: [&str; 6] = [
        "connections.max.reauth.ms",
        "max.connection.creation.rate",
        "max.connections",
        "num.network.threads",
        "principal.builder.class",
        "socket.listen.backlog.size",
    ];
    let is_per_listener = name.starts_with("ssl.") || name.starts_with("sasl.") || OTHER_LISTENER_KEYS.contains(&name);
    BROKER_BY_NAME.get(name).copied().filter(|_| is_per_listener)
}

/// Returns the definition of the topic setting `name`.
pub fn topic_key(name: &str) -> Option<&'static Key> {
    find_in_sorted(TOPIC_KEYS, name)
}

/// Returns the definition of the group setting `name`.
pub fn group_key(name: &str) -> Option<&'static Key> {
    find_in_sorted(GROUP_KEYS, name)
}

/// Returns the definition of the client metrics setting `name`.
pub fn client_metrics_key(name: &str) -> Option<&'static Key> {
    find_in_sorted(CLIENT_METRICS_KEYS, name)
}

/// Returns the definition of the setting `name` for the resource type `scope`.
pub fn find_key(scope: Scope, name: &str) -> Option<&'static Key> {
    match scope {
        Scope::Broker => broker_key(name),
        Scope::Topic => topic_key(name),
        Scope::Group => group_key(name),
        Scope::ClientMetrics => client_metrics_key(name),
    }
}

fn find_in_sorted(keys: &'static [Key], name: &str) -> Option<&'static Key> {
    keys.binary_search_by(|key| key.name.cmp(name)).ok().map(|at| &keys[at])
}

const fn broker(
    name: &'static str,
    config_type: ConfigType,
    default: Option<&'static str>,
    validator: Validator,
    update_mode: UpdateMode,
    doc: &'static str,
) -> Key {
    let scope = Scope::Broker;
    let synonyms = &[] as &[&str];
    let status = SupportStatus::Ignored;
    Key { name, config_type, default, validator, scope, update_mode, synonyms, status, doc }
}

const fn topic(
    name: &'static str,
    config_type: ConfigType,
    default: Option<&'static str>,
    validator: Validator,
    synonyms: &'static [&'static str],
    doc: &'static str,
) -> Key {
    let key = broker(name, config_type, default, validator, UpdateMode::ClusterWide, doc);
    Key { scope: Scope::Topic, synonyms, ..key }
}
