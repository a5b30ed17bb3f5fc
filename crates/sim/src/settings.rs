//! The configuration of simulated brokers.

use chronik_config::{BrokerConfig, ConfigOrigin, Entry, EntryLocation, Layer, Settings};

const DEFAULTS: [(&str, &str); 6] = [
    ("listeners", "PLAINTEXT://0.0.0.0:9092"),
    ("allow.insecure.listeners", "true"),
    ("http.listener", ""),
    ("log.dirs", "/data"),
    ("log.segment.bytes", "1048576"),
    ("auto.create.topics.enable", "false"),
];

/// Returns the simulator's default settings, extended or overridden by `overrides`, and the resolved broker
/// configuration.
pub fn resolve<S: AsRef<str>>(overrides: &[(S, S)]) -> (Settings, BrokerConfig) {
    let overrides: Vec<_> = overrides.iter().map(|(key, value)| (key.as_ref(), value.as_ref())).collect();
    let defaults = DEFAULTS.into_iter().filter(|(key, _)| overrides.iter().all(|(other, _)| other != key));
    let entries =
        defaults.chain(overrides.iter().copied()).map(|(key, value)| Entry::new(key, value, EntryLocation::Unknown));
    let (settings, _) = Settings::parse(&[Layer::new(ConfigOrigin::Flag, entries.collect())])
        .expect("the simulation settings should parse");
    let config =
        BrokerConfig::resolve(&settings).expect("the simulation settings should form a valid broker configuration");
    (settings, config)
}

pub fn owned(entries: &[(&str, &str)]) -> Vec<(String, String)> {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}
