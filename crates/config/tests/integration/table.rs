//! Tests the invariants of the settings table, and compares selected definitions with Apache Kafka's.

use std::collections::BTreeSet;

use chronik_config::table::{BROKER_SECTIONS, TOPIC_KEYS, broker_key, broker_keys, topic_key};
use chronik_config::{
    BrokerConfig, ConfigType, Key, Scope, Settings, SupportStatus, TopicConfig, UpdateMode, Value, reference_markdown,
    valid_values,
};

fn all() -> impl Iterator<Item = &'static Key> {
    broker_keys().chain(TOPIC_KEYS)
}

#[test]
fn names_are_unique_and_sorted_within_each_section() {
    for keys in BROKER_SECTIONS.iter().map(|section| section.keys).chain([TOPIC_KEYS]) {
        for pair in keys.windows(2) {
            assert!(pair[0].name < pair[1].name, "{} should sort before {}", pair[0].name, pair[1].name);
        }
    }
    let rows: usize = BROKER_SECTIONS.iter().map(|section| section.keys.len()).sum();
    assert_eq!(broker_keys().count(), rows, "a broker setting is defined in more than one section");
    assert!(BROKER_SECTIONS.iter().flat_map(|section| section.keys).all(|key| key.scope == Scope::Broker));
    assert!(TOPIC_KEYS.iter().all(|key| key.scope == Scope::Topic));
}

#[test]
fn names_can_be_looked_up_and_use_valid_characters() {
    for key in all() {
        let found = if key.scope == Scope::Topic { topic_key(key.name) } else { broker_key(key.name) };
        assert_eq!(found.map(|key| key.name), Some(key.name));
        assert!(key.name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'.'), "{}", key.name);
    }
}

#[test]
fn defaults_pass_validation_and_round_trip() {
    for key in all() {
        let Some(text) = key.default else { continue };
        let value = key.parse(text).unwrap_or_else(|error| panic!("{}: {text}: expected {error}", key.name));
        assert_eq!(value.to_string(), text, "{}", key.name);
    }
}

#[test]
fn synonyms_are_broker_settings_of_compatible_type() {
    for key in all() {
        for name in key.synonyms {
            let row =
                broker_key(name).unwrap_or_else(|| panic!("synonym of {} is not a broker setting: {name}", key.name));
            assert_eq!(row.name, *name);
            let converted = name.ends_with(".hours") || name.ends_with(".minutes");
            let expected_type = if converted { ConfigType::Int } else { key.config_type };
            assert_eq!(row.config_type, expected_type, "{} and its synonym {name} have incompatible types", key.name);
        }
        if key.scope == Scope::Topic
            && key.is_supported()
            && let Some(last) = key.synonyms.last()
        {
            assert!(
                broker_key(last).is_some_and(Key::is_supported),
                "{} is supported but its synonym {last} is not",
                key.name
            );
        }
    }
}

#[test]
fn every_description_is_capitalized_and_ends_with_period() {
    for key in all() {
        assert!(key.doc.ends_with('.') && key.doc.len() > 10, "{}: {}", key.name, key.doc);
        assert!(
            key.doc.starts_with(|c: char| c.is_uppercase()) || key.doc.starts_with('-'),
            "{}: {}",
            key.name,
            key.doc
        );
        assert!(!valid_values(key).is_empty());
    }
}

#[test]
fn default_settings_resolve() {
    let settings = Settings::defaults();
    let broker = BrokerConfig::resolve(&settings).expect("the defaults should be consistent");
    assert_eq!(broker.listeners.len(), 1);
    assert_eq!(broker.listeners[0].address.to_string(), "127.0.0.1:9092");
    assert_eq!(broker.http_listener.map(|address| address.to_string()).as_deref(), Some("127.0.0.1:9644"));
    assert_eq!(broker.data_dir.to_str(), Some("./chronik-data"));
    assert_eq!(TopicConfig::resolve(&settings, std::iter::empty()).retention_ms, 604_800_000);
}

/// The integer conversions in `BrokerConfig` and `TopicConfig` must not panic on the smallest value that a validator
/// accepts.
#[test]
fn minimum_values_resolve() {
    use chronik_config::{ConfigOrigin, Entry, EntryLocation, Layer, Validator};
    // The consumer group intervals and session timeouts are skipped, because each one is bounded by other settings.
    let bounded = |name: &str| {
        name.starts_with("group.consumer.") && (name.ends_with(".interval.ms") || name.ends_with(".session.timeout.ms"))
    };
    for key in broker_keys().filter(|key| key.is_supported() && !bounded(key.name)) {
        let min = match key.validator {
            Validator::AtLeast(low) | Validator::Between(low, _) => low,
            Validator::Any if matches!(key.config_type, ConfigType::Int | ConfigType::Long) => -1,
            _ => continue,
        };
        let entries = vec![Entry::new(key.name, min.to_string(), EntryLocation::Unknown)];
        let (settings, _) =
            Settings::parse(&[Layer::new(ConfigOrigin::Flag, entries)]).expect("the minimum should pass validation");
        BrokerConfig::resolve(&settings).unwrap_or_else(|error| panic!("{}={min}: {error}", key.name));
        TopicConfig::resolve(&settings, std::iter::empty());
    }
    for key in TOPIC_KEYS {
        let min = match key.validator {
            Validator::AtLeast(low) | Validator::Between(low, _) | Validator::BetweenOr(low, _, _) => low,
            _ => continue,
        };
        TopicConfig::resolve(&Settings::defaults(), std::iter::once((key.name, min.to_string().as_str())));
    }
}

/// The expected types, defaults and update modes come from the definitions in Apache Kafka 4.3.1.
#[test]
fn definitions_match_kafka() {
    let pinned = [
        ("message.max.bytes", ConfigType::Int, Some("1048588"), UpdateMode::ClusterWide),
        ("fetch.max.bytes", ConfigType::Int, Some("57671680"), UpdateMode::ReadOnly),
        ("socket.request.max.bytes", ConfigType::Int, Some("104857600"), UpdateMode::ReadOnly),
        ("connections.max.idle.ms", ConfigType::Long, Some("600000"), UpdateMode::ReadOnly),
        ("log.retention.hours", ConfigType::Int, Some("168"), UpdateMode::ReadOnly),
        ("log.retention.ms", ConfigType::Long, None, UpdateMode::ClusterWide),
        ("log.segment.bytes", ConfigType::Int, Some("1073741824"), UpdateMode::ClusterWide),
        ("offsets.topic.replication.factor", ConfigType::Short, Some("3"), UpdateMode::ReadOnly),
        (
            "log.cleaner.io.max.bytes.per.second",
            ConfigType::Double,
            Some("1.7976931348623157E308"),
            UpdateMode::ClusterWide,
        ),
        ("ssl.keystore.password", ConfigType::Password, None, UpdateMode::PerBroker),
        ("num.recovery.threads.per.data.dir", ConfigType::Int, Some("2"), UpdateMode::ClusterWide),
        ("log.message.timestamp.after.max.ms", ConfigType::Long, Some("3600000"), UpdateMode::ClusterWide),
    ];
    for (name, config_type, default, update_mode) in pinned {
        let key = broker_key(name).expect(name);
        assert_eq!((key.config_type, key.default, key.update_mode), (config_type, default, update_mode), "{name}");
    }
    let is_kafka_setting = |key: &&Key| !matches!(key.status, SupportStatus::Extension | SupportStatus::Removed);
    assert_eq!(TOPIC_KEYS.iter().filter(is_kafka_setting).count(), 34);
    // Kafka declares 360 settings in its broker `ConfigDef` and reads 5 more elsewhere.
    assert_eq!(broker_keys().filter(is_kafka_setting).count(), 365);
}

#[test]
fn value_parsing_matches_kafka() {
    let check = |name: &str, text: &str, expect: Option<&str>| {
        let key = topic_key(name).expect(name);
        let value = key.parse(text).ok().map(|value| value.to_string());
        assert_eq!(value.as_deref(), expect, "{name}={text}");
    };
    // Each expected result was observed on Apache Kafka 4.3.1.
    check("cleanup.policy", "", Some(""));
    check("cleanup.policy", "delete,delete", Some("delete"));
    check("cleanup.policy", "delete , compact", Some("delete,compact"));
    check("cleanup.policy", "Delete", None);
    check("cleanup.policy", ",delete", None);
    check("compression.type", " gzip ", Some("gzip"));
    check("compression.type", "none", None);
    check("compression.gzip.level", "0", None);
    check("compression.gzip.level", "-1", Some("-1"));
    check("compression.gzip.level", "9", Some("9"));
    check("compression.gzip.level", "10", None);
    check("retention.ms", " 5 ", Some("5"));
    check("retention.ms", "+5", Some("5"));
    check("retention.ms", "5L", None);
    check("retention.ms", "-2", None);
    check("retention.ms", "9223372036854775808", None);
    check("retention.bytes", "-7", Some("-7"));
    check("segment.bytes", "1048575", None);
    check("segment.bytes", "2147483648", None);
    check("preallocate", "TRUE", Some("true"));
    check("preallocate", "yes", None);
    check("min.cleanable.dirty.ratio", "1.1", None);
    check("min.cleanable.dirty.ratio", "1", Some("1.0"));
    check("max.compaction.lag.ms", "0", None);
    check("leader.replication.throttled.replicas", "*", Some("*"));
    check("leader.replication.throttled.replicas", "0:1, 1:2", Some("0:1,1:2"));
    check("leader.replication.throttled.replicas", "none", None);
    check("message.timestamp.type", "createtime", None);
    // A setting that Kafka has removed accepts any value.
    check("message.format.version", "whatever", Some("whatever"));
}

#[test]
fn doubles_are_formatted_like_java() {
    for (value, text) in [
        (0.5, "0.5"),
        (1.0, "1.0"),
        (0.0, "0.0"),
        (1e7, "1.0E7"),
        (9_999_999.0, "9999999.0"),
        (1e-4, "1.0E-4"),
        (-2.5e10, "-2.5E10"),
    ] {
        assert_eq!(Value::Double(value).to_string(), text);
    }
}

#[test]
fn listener_prefixed_name_resolves_to_base_setting() {
    let base = |name: &str| broker_key(name).map(|key| key.name);
    assert_eq!(base("listener.name.internal.ssl.keystore.location"), Some("ssl.keystore.location"));
    assert_eq!(base("listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config"), Some("sasl.jaas.config"));
    assert_eq!(base("listener.name.x.max.connections"), Some("max.connections"));
    assert_eq!(base("listener.name.x.log.dirs"), None);
    assert_eq!(base("listener.name."), None);
    assert_eq!(base("listener.name.x"), None);
}

#[test]
fn reference_lists_every_non_internal_setting() {
    let page = reference_markdown();
    assert_eq!(page, reference_markdown());
    let lines: BTreeSet<&str> = page.lines().collect();
    for key in all() {
        let heading = lines.iter().any(|line| line.starts_with(&format!("### `{}`", key.name)));
        let listed = lines.iter().any(|line| line.trim_end_matches(',') == format!("`{}`", key.name));
        match key.status {
            SupportStatus::Supported | SupportStatus::Extension => assert!(heading, "{}", key.name),
            SupportStatus::Ignored | SupportStatus::UnsupportedSecurity | SupportStatus::Removed => {
                assert!(listed, "{}", key.name);
            }
            SupportStatus::Internal => assert!(!heading && !listed, "{}", key.name),
        }
    }
    assert!(!page.contains("\n\n\n"));
}
