//! Builds the entries of DescribeConfigs responses (KIP-133, KIP-226, KIP-569).

use std::collections::BTreeMap;

use crate::key::{ConfigType, Key, UpdateMode};
use crate::layer::ConfigOrigin;
use crate::settings::{MIN_INSYNC_REPLICAS, Setting, Settings};
use crate::table;
use crate::topic_config::inherited_value;
use crate::value::Value;

/// The source of a value in a DescribeConfigs response. The discriminants are Kafka's wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigSource {
    /// A topic override.
    DynamicTopic = 1,
    /// A dynamic setting of one broker.
    DynamicBroker = 2,
    /// A dynamic cluster-wide default for all brokers.
    DynamicDefaultBroker = 3,
    /// The broker's properties file, environment variables or command-line flags.
    StaticBroker = 4,
    /// The built-in default.
    Default = 5,
    /// A log level of one broker (KIP-412).
    DynamicBrokerLogger = 6,
    /// A setting of a client metrics subscription (KIP-714).
    ClientMetrics = 7,
    /// A config override that is set on one group.
    Group = 8,
}

impl ConfigSource {
    /// Returns the value of the `config_source` field on the wire.
    pub fn id(self) -> i8 {
        self as i8
    }
}

/// A config synonym (KIP-226): a value that one source, such as a topic override or the broker's default, gives a
/// setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// Name of the setting that supplies this value.
    pub name: String,
    /// The value, in the unit of the setting `name`. `None` if the setting is sensitive.
    pub value: Option<String>,
    /// The configuration source that supplies this value, such as a topic override or the built-in default.
    pub source: ConfigSource,
}

/// A setting and its effective value, as DescribeConfigs reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConfig {
    /// Name of the setting.
    pub name: String,
    /// The effective value, or `None` if it is null or sensitive.
    pub value: Option<String>,
    /// Source of the effective value.
    pub source: ConfigSource,
    /// Whether the setting can only be set at startup.
    pub read_only: bool,
    /// Whether the setting is a secret, whose value is never returned.
    pub sensitive: bool,
    /// The setting's synonyms (KIP-226): the value from each source that defines it, highest precedence first.
    pub synonyms: Vec<Synonym>,
    /// Type of the value.
    pub config_type: ConfigType,
    /// The setting's description from the settings table.
    pub doc: &'static str,
    /// False if Chronik accepts this value but ignores it. See [`Key::has_effect`].
    pub has_effect: bool,
}

impl DescribedConfig {
    /// Reports `value` in place of the setting's built-in default. Used for defaults that depend on the state of the
    /// cluster, such as `default.replication.factor`.
    pub fn set_default(&mut self, value: &str) {
        if self.source == ConfigSource::Default {
            self.value = Some(value.to_owned());
        }
        let default = self.synonyms.iter_mut().find(|synonym| synonym.source == ConfigSource::Default);
        default.into_iter().for_each(|synonym| synonym.value = Some(value.to_owned()));
    }

    /// Returns the documentation to send to clients, followed by [`NO_EFFECT_SUFFIX`] if Chronik ignores the value.
    pub fn documentation(&self) -> String {
        if self.has_effect { self.doc.to_owned() } else { format!("{} {NO_EFFECT_SUFFIX}", self.doc) }
    }
}

/// The sentence appended to a setting's documentation if Chronik ignores its value. The CLI looks for it to print a
/// warning.
pub const NO_EFFECT_SUFFIX: &str = "This value is accepted but has no effect in Chronik.";

/// Describes all public topic settings, sorted by name, for a topic with the given `overrides`. `broker` must include
/// the dynamic broker settings ([`Settings::with_dynamic`]).
///
/// An inherited value reports the source of the broker setting that supplies it, even if that setting has a different
/// unit (`retention.ms` from `log.retention.hours`).
pub fn describe_topic<'a>(
    broker: &Settings,
    overrides: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<DescribedConfig> {
    let overrides: BTreeMap<&str, &str> = overrides.collect();
    let public = table::TOPIC_KEYS.iter().filter(|key| key.is_public());
    public
        .map(|key| describe_with_override(broker, key, overrides.get(key.name).copied(), ConfigSource::DynamicTopic))
        .collect()
}

/// Describes all group settings, sorted by name, for a group with the given `overrides`. Values are inherited from
/// `broker` as in [`describe_topic`].
pub fn describe_group<'a>(
    broker: &Settings,
    overrides: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<DescribedConfig> {
    let overrides: BTreeMap<&str, &str> = overrides.collect();
    let keys = table::GROUP_KEYS.iter();
    keys.map(|key| describe_with_override(broker, key, overrides.get(key.name).copied(), ConfigSource::Group)).collect()
}

/// Describes all settings of a client metrics subscription (KIP-714), sorted by name.
pub fn describe_client_metrics<'a>(overrides: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<DescribedConfig> {
    let overrides: BTreeMap<&str, &str> = overrides.collect();
    let describe = |key: &'static Key| {
        let configured = overrides.get(key.name).and_then(|text| key.parse(text).ok());
        let source = if configured.is_some() { ConfigSource::ClientMetrics } else { ConfigSource::Default };
        let synonyms = configured.iter().map(|value| synonym(key, key.name, value, source)).collect();
        build_entry(key, key.name, configured.or_else(|| key.default_value()), source, synonyms, false)
    };
    table::CLIENT_METRICS_KEYS.iter().map(describe).collect()
}

fn describe_with_override(
    broker: &Settings,
    key: &'static Key,
    override_text: Option<&str>,
    override_source: ConfigSource,
) -> DescribedConfig {
    let override_value = override_text.and_then(|text| key.parse(text).ok());
    let mut synonyms = Vec::new();
    synonyms.extend(override_value.iter().map(|value| synonym(key, key.name, value, override_source)));
    synonyms.extend(broker_synonyms(broker, key.synonyms));
    if override_source == ConfigSource::Group && key.synonyms.is_empty() {
        // If a group setting has no broker equivalent, Kafka reports its default as a synonym with the setting's own
        // name.
        synonyms.extend(key.default_value().iter().map(|value| synonym(key, key.name, value, ConfigSource::Default)));
    }
    let value = override_value.or_else(|| inherited_value(broker, key));
    let source = if synonyms.first().is_some_and(|first| first.source == override_source) {
        override_source
    } else {
        inherited_source(broker, key)
    };
    build_entry(key, key.name, value, source, synonyms, false)
}

/// Returns the source of the value that a topic or group inherits for `key` if it has no override.
fn inherited_source(broker: &Settings, key: &Key) -> ConfigSource {
    let name = key.synonyms.iter().find(|name| broker.value(name).is_some());
    name.and_then(|name| broker.setting(name)).map_or(ConfigSource::Default, source_of)
}

/// The broker settings that Kafka defines only as dynamic settings, and therefore describes only if they are set.
const THROTTLES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Describes all public broker settings and all configured per-listener settings, sorted by name. Omits replication
/// throttles that are not set. `settings` must include the dynamic broker settings ([`Settings::with_dynamic`]).
pub fn describe_broker(settings: &Settings) -> Vec<DescribedConfig> {
    let mut all: BTreeMap<&str, DescribedConfig> = BTreeMap::new();
    for key in table::broker_keys().filter(|key| key.is_public()) {
        all.insert(key.name, describe_broker_key(settings, key, key.name));
    }
    for (name, _) in settings.iter_configured().filter(|(name, _)| name.starts_with("listener.name.")) {
        let row = table::broker_key(name).filter(|key| key.is_public());
        all.extend(row.map(|key| (name, describe_broker_key(settings, key, name))));
    }
    // `broker.id` is an alias of `node.id`. If only one of them is set, both are reported with that value.
    let (unset, set) =
        if settings.setting("broker.id").is_none() { ("broker.id", "node.id") } else { ("node.id", "broker.id") };
    if settings.setting(unset).is_none()
        && let Some((value, source)) = all.get(set).map(|entry| (entry.value.clone(), entry.source))
        && let Some(alias) = all.get_mut(unset)
    {
        (alias.value, alias.source) = (value, source);
    }
    all.retain(|name, described| described.source != ConfigSource::Default || !THROTTLES.contains(name));
    all.into_values().collect()
}

/// Describes the dynamic cluster-wide defaults, sorted by name. Omits synonyms from all other sources. As in
/// Kafka, `min.insync.replicas` is listed even if it is not set.
pub fn describe_cluster_defaults(settings: &Settings) -> Vec<DescribedConfig> {
    let is_cluster_default = |source| source == ConfigSource::DynamicDefaultBroker;
    let mut all = describe_broker(settings);
    all.retain(|described| is_cluster_default(described.source) || described.name == MIN_INSYNC_REPLICAS);
    all.iter_mut().for_each(|described| described.synonyms.retain(|synonym| is_cluster_default(synonym.source)));
    all
}

fn describe_broker_key(settings: &Settings, key: &'static Key, name: &str) -> DescribedConfig {
    let is_per_listener = name != key.name;
    let setting = settings.setting(name);
    let value = if is_per_listener { setting.map(|setting| setting.value.clone()) } else { settings.value(name) };
    let source = setting.map_or(ConfigSource::Default, source_of);
    let mut synonyms = synonyms_by_source(settings, key, name, !is_per_listener);
    if is_per_listener {
        synonyms.extend(broker_synonyms(settings, &[key.name]));
    } else if !synonyms.is_empty() {
        synonyms.extend(broker_synonyms(settings, key.synonyms));
    }
    let read_only = key.update_mode == UpdateMode::ReadOnly;
    build_entry(key, name, value, source, synonyms, read_only)
}

fn broker_synonyms(settings: &Settings, names: &[&'static str]) -> Vec<Synonym> {
    let rows = names.iter().filter_map(|name| table::broker_key(name));
    rows.flat_map(|row| synonyms_by_source(settings, row, row.name, true)).collect()
}

/// Returns the value of one broker setting from each source that sets it, highest precedence first.
fn synonyms_by_source(settings: &Settings, key: &'static Key, name: &str, with_default: bool) -> Vec<Synonym> {
    let mut levels: Vec<Synonym> = Vec::new();
    for setting in settings.all(name).iter().rev() {
        let source = source_of(setting);
        // Clients see the file, the environment and flags as one static source, so only the value with the highest
        // precedence among them is reported.
        if levels.last().is_none_or(|last| last.source != source) {
            levels.push(synonym(key, name, &setting.value, source));
        }
    }
    let default = key.default_value().filter(|_| with_default);
    levels.extend(default.iter().map(|value| synonym(key, name, value, ConfigSource::Default)));
    levels
}

fn source_of(setting: &Setting) -> ConfigSource {
    match setting.at.origin {
        ConfigOrigin::Default => ConfigSource::Default,
        ConfigOrigin::File(_) | ConfigOrigin::Environment | ConfigOrigin::Flag => ConfigSource::StaticBroker,
        ConfigOrigin::ClusterDynamic => ConfigSource::DynamicDefaultBroker,
        ConfigOrigin::BrokerDynamic => ConfigSource::DynamicBroker,
    }
}

fn synonym(key: &Key, name: &str, value: &Value, source: ConfigSource) -> Synonym {
    Synonym { name: name.to_owned(), value: (!key.is_sensitive()).then(|| value.to_string()), source }
}

fn build_entry(
    key: &'static Key,
    name: &str,
    value: Option<Value>,
    source: ConfigSource,
    synonyms: Vec<Synonym>,
    read_only: bool,
) -> DescribedConfig {
    let sensitive = key.is_sensitive();
    let name = name.to_owned();
    let value = value.filter(|_| !sensitive).map(|value| value.to_string());
    let has_effect = value.as_deref().is_none_or(|value| key.has_effect(value));
    DescribedConfig {
        name,
        value,
        source,
        read_only,
        sensitive,
        synonyms,
        config_type: key.config_type,
        doc: key.doc,
        has_effect,
    }
}
