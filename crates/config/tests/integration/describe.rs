//! Tests the values, sources and synonyms that DescribeConfigs reports.

use chronik_config::table::{TOPIC_KEYS, broker_keys};
use chronik_config::{
    ConfigOrigin, ConfigSource, ConfigType, DescribedConfig, Layer, Settings, describe_broker,
    describe_cluster_defaults, describe_topic, parse_properties, validate_topic_config,
};

fn settings(text: &str) -> Settings {
    let layer =
        Layer::new(ConfigOrigin::File("f".to_owned()), parse_properties(text).expect("the properties should parse"));
    Settings::parse(&[layer]).unwrap_or_else(|error| panic!("{error}")).0
}

fn find_entry(all: &[DescribedConfig], name: &str) -> DescribedConfig {
    all.iter().find(|described| described.name == name).unwrap_or_else(|| panic!("{name} is missing")).clone()
}

/// Formats an entry as `value SOURCE {SOURCE:name=value, …}`, similar to `kafka-configs.sh` but with numeric sources.
fn format_entry(described: &DescribedConfig) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonym = |s: &chronik_config::Synonym| format!("{}:{}={}", s.source.id(), s.name, text(&s.value));
    let synonyms: Vec<String> = described.synonyms.iter().map(synonym).collect();
    format!("{} {} {{{}}}", text(&described.value), described.source.id(), synonyms.join(", "))
}

fn topic(broker: &Settings, overrides: &[(&str, &str)], name: &str) -> String {
    format_entry(&find_entry(&describe_topic(broker, overrides.iter().copied()), name))
}

#[test]
fn topic_settings_report_value_source_and_synonyms() {
    let broker = settings("log.segment.bytes=2000000\nlog.retention.hours=1");
    assert_eq!(
        topic(&broker, &[], "segment.bytes"),
        "2000000 4 {4:log.segment.bytes=2000000, 5:log.segment.bytes=1073741824}"
    );
    assert_eq!(
        topic(&broker, &[("segment.bytes", " 3000000 ")], "segment.bytes"),
        "3000000 1 {1:segment.bytes=3000000, 4:log.segment.bytes=2000000, 5:log.segment.bytes=1073741824}"
    );
    assert_eq!(topic(&broker, &[], "retention.ms"), "3600000 4 {4:log.retention.hours=1, 5:log.retention.hours=168}");
    assert_eq!(topic(&broker, &[], "remote.storage.enable"), "false 5 {}");
    assert_eq!(
        topic(&broker, &[("cleanup.policy", "")], "cleanup.policy"),
        " 1 {1:cleanup.policy=, 5:log.cleanup.policy=delete}"
    );
    assert_eq!(topic(&broker, &[("segment.bytes", "?")], "segment.bytes"), topic(&broker, &[], "segment.bytes"));
}

#[test]
fn per_broker_and_cluster_wide_sources_are_distinguished() {
    let broker =
        settings("message.max.bytes=1").with_dynamic([("message.max.bytes", "2")], [("message.max.bytes", "3")]);
    let synonyms = "2:message.max.bytes=3, 3:message.max.bytes=2, 4:message.max.bytes=1, 5:message.max.bytes=1048588";
    assert_eq!(topic(&broker, &[], "max.message.bytes"), format!("3 2 {{{synonyms}}}"));
    assert_eq!(
        format_entry(&find_entry(&describe_broker(&broker), "message.max.bytes")),
        format!("3 2 {{{synonyms}}}")
    );
    let broker = settings("").with_dynamic([("message.max.bytes", "2")], []);
    assert_eq!(find_entry(&describe_broker(&broker), "message.max.bytes").source, ConfigSource::DynamicDefaultBroker);
}

/// The expected values match the output of `kafka-configs.sh` against Apache Kafka 4.3.1, except for the default.
#[test]
fn cluster_defaults_always_include_min_insync_replicas() {
    let cluster_defaults = |start: &str, changed: &[(&str, &str)]| {
        let all = describe_cluster_defaults(&settings(start).with_dynamic(changed.iter().copied(), []));
        all.iter().map(format_entry).collect::<Vec<_>>()
    };
    assert_eq!(cluster_defaults("", &[]), ["2 5 {}"]);
    assert_eq!(cluster_defaults("min.insync.replicas=2", &[]), ["2 3 {3:min.insync.replicas=2}"]);
    assert_eq!(
        cluster_defaults("log.cleaner.threads=3", &[("min.insync.replicas", "4"), ("log.cleaner.threads", "2")]),
        ["2 3 {3:log.cleaner.threads=2}", "4 3 {3:min.insync.replicas=4}"]
    );
    assert_eq!(topic(&settings("").with_dynamic([], []), &[], "min.insync.replicas"), "2 5 {5:min.insync.replicas=2}");
}

#[test]
fn every_public_key_is_described_and_sorted() {
    let topics = describe_topic(&settings(""), std::iter::empty());
    let names: Vec<&str> = topics.iter().map(|described| described.name.as_str()).collect();
    let public: Vec<&str> = TOPIC_KEYS.iter().filter(|key| key.is_public()).map(|key| key.name).collect();
    assert_eq!(names, public);
    assert!(!names.contains(&"message.format.version") && !names.contains(&"internal.segment.bytes"));
    assert!(
        topics.iter().all(|d| !d.read_only && !d.sensitive && d.source == ConfigSource::Default && d.value.is_some())
    );
    let brokers = describe_broker(&settings(""));
    let unset_throttles = 3;
    assert_eq!(brokers.len() + unset_throttles, broker_keys().filter(|key| key.is_public()).count());
    assert!(brokers.windows(2).all(|pair| pair[0].name < pair[1].name));
    assert!(brokers.iter().all(|d| d.source == ConfigSource::Default));
}

/// Tools read a topic's configuration and write it back, so every reported value must be valid input.
#[test]
fn described_topic_values_pass_validation() {
    for described in describe_topic(&settings(""), std::iter::empty()) {
        let value = described.value.expect("every public topic setting should have a value");
        assert_eq!(validate_topic_config(&described.name, &value), Ok(()), "{}", described.name);
    }
}

#[test]
fn broker_settings_report_read_only_and_hide_secrets() {
    let broker = settings(
        "ssl.keystore.password=hunter2\nnode.id=4\nlog.retention.hours=2\nlistener.name.a.ssl.keystore.password=hunter2\nlistener.name.a.ssl.keystore.type=PEM",
    );
    let all = describe_broker(&broker);
    let node = find_entry(&all, "node.id");
    assert_eq!(
        (format_entry(&node).as_str(), node.read_only, node.config_type),
        ("4 4 {4:node.id=4, 5:node.id=1}", true, ConfigType::Int)
    );
    let alias = find_entry(&all, "broker.id");
    assert_eq!((alias.value.as_deref(), alias.source), (Some("4"), ConfigSource::StaticBroker));
    assert!(!find_entry(&all, "message.max.bytes").read_only);
    let secret = find_entry(&all, "ssl.keystore.password");
    assert_eq!((format_entry(&secret).as_str(), secret.sensitive), ("null 4 {4:ssl.keystore.password=null}", true));
    // An unset setting with a null default, such as `log.retention.ms`, has no synonyms. Its fallback,
    // `log.retention.hours`, is described separately.
    assert_eq!(format_entry(&find_entry(&all, "log.retention.ms")), "null 5 {}");
    assert_eq!(
        format_entry(&find_entry(&all, "log.retention.hours")),
        "2 4 {4:log.retention.hours=2, 5:log.retention.hours=168}"
    );
    assert_eq!(
        format_entry(&find_entry(&all, "listener.name.a.ssl.keystore.type")),
        "PEM 4 {4:listener.name.a.ssl.keystore.type=PEM, 5:ssl.keystore.type=JKS}"
    );
    assert!(!format!("{all:?}").contains("hunter2"), "DescribeConfigs entries must not contain the password");
    assert!(!format!("{broker:?}").contains("hunter2"), "the Debug output of Settings must not contain the password");
    let set = settings("log.retention.ms=5\nlog.retention.hours=2");
    assert_eq!(
        format_entry(&find_entry(&describe_broker(&set), "log.retention.ms")),
        "5 4 {4:log.retention.ms=5, 4:log.retention.hours=2, 5:log.retention.hours=168}"
    );
}

#[test]
fn source_and_type_ids_match_wire_protocol() {
    assert_eq!([ConfigSource::DynamicTopic.id(), ConfigSource::Default.id(), ConfigSource::Group.id()], [1, 5, 8]);
    assert_eq!([ConfigType::Boolean.id(), ConfigType::Short.id(), ConfigType::Password.id()], [1, 4, 9]);
}
