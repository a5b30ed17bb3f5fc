//! Tests the parsing, precedence and validation of settings, from layers to `BrokerConfig` and `TopicConfig`.

use chronik_config::table::{broker_keys, topic_key};
use chronik_config::{
    BrokerConfig, CleanupPolicy, ClientAuth, CompressionType, ConfigOrigin, DynamicConfigError, Entry, EntryLocation,
    FlushMode, Layer, Password, Settings, StoreContent, TimestampType, TlsVersions, TopicConfig, TopicConfigError,
    UpdateMode, Value, Warning, from_env, parse_properties, validate_dynamic, validate_topic_config,
    validate_topic_overrides,
};

fn file(text: &str) -> Layer {
    Layer::new(
        ConfigOrigin::File("server.properties".to_owned()),
        parse_properties(text).expect("the properties should parse"),
    )
}

fn flags(pairs: &[(&str, &str)]) -> Layer {
    let entry = |(key, value): &(&str, &str)| Entry::new(*key, *value, EntryLocation::Argument("--set".to_owned()));
    Layer::new(ConfigOrigin::Flag, pairs.iter().map(entry).collect())
}

fn variables(pairs: &[(&str, &str)]) -> Layer {
    from_env(pairs.iter().map(|(k, v)| (k.to_string(), v.to_string()))).layer
}

fn parse(layers: &[Layer]) -> (Settings, Vec<Warning>) {
    Settings::parse(layers).unwrap_or_else(|error| panic!("{error}"))
}

fn settings(text: &str) -> Settings {
    parse(&[file(text)]).0
}

fn error_message(layers: &[Layer]) -> String {
    match Settings::parse(layers).and_then(|(settings, _)| BrokerConfig::resolve(&settings)) {
        Ok(config) => panic!("the configuration should be rejected: {config:?}"),
        Err(error) => error.to_string(),
    }
}

fn broker(text: &str) -> BrokerConfig {
    BrokerConfig::resolve(&settings(text)).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn later_layers_take_precedence_and_record_their_source() {
    let layers = [
        file("num.partitions=2\nnum.partitions=3\nmax.connections=7\nbroker.rack=a"),
        variables(&[("KAFKA_NUM_PARTITIONS", "4"), ("KAFKA_BROKER_RACK", "b")]),
        flags(&[("num.partitions", "5")]),
    ];
    let (settings, warnings) = parse(&layers);
    assert_eq!(warnings, []);
    let config = BrokerConfig::resolve(&settings).expect("the configuration should be valid");
    assert_eq!((config.num_partitions, config.max_connections, config.rack.as_deref()), (5, 7, Some("b")));
    let locations: Vec<String> = ["num.partitions", "max.connections", "broker.rack", "fetch.max.bytes"]
        .iter()
        .map(|key| settings.location(key).to_string())
        .collect();
    assert_eq!(
        locations,
        ["flag --set", "server.properties, line 3", "environment variable KAFKA_BROKER_RACK", "the default"]
    );
    let all: Vec<&str> = settings.all("num.partitions").iter().map(|setting| setting.text.as_str()).collect();
    assert_eq!(all, ["3", "4", "5"]);
    assert_eq!(
        settings.iter_configured().map(|(key, _)| key).collect::<Vec<_>>(),
        ["broker.rack", "max.connections", "num.partitions"]
    );
}

#[test]
fn errors_name_key_value_location_and_valid_values() {
    assert_eq!(
        error_message(&[file("\nlog.retention.hour=1")]),
        "unknown setting 'log.retention.hour' (server.properties, line 2), did you mean 'log.retention.hours'?"
    );
    assert_eq!(
        error_message(&[flags(&[("ssl.required", "1")])]),
        "unknown setting 'ssl.required' (flag --set); ignoring it could affect security or data, so correct or \
         remove it"
    );
    assert_eq!(
        error_message(&[file("retention.ms=1")]),
        "'retention.ms' is a topic setting, not a broker setting (server.properties, line 1); to change the default \
         for all topics, set 'log.retention.ms'"
    );
    assert_eq!(
        error_message(&[variables(&[("KAFKA_NUM_PARTITIONS", "many")])]),
        "num.partitions: invalid value 'many' (environment variable KAFKA_NUM_PARTITIONS); expected an integer from \
         1 to 2147483647"
    );
    assert_eq!(
        error_message(&[file("flush.mode=maybe")]),
        "flush.mode: invalid value 'maybe' (server.properties, line 1); expected one of sync, async"
    );
    assert_eq!(
        error_message(&[file("node.id=1\nbroker.id=2")]),
        "conflicting settings: node.id=1 (server.properties, line 1) and broker.id=2 (server.properties, line 2)"
    );
    assert_eq!(
        error_message(&[file("log.dirs=/a,/b")]),
        "log.dirs: invalid value '/a,/b' (server.properties, line 1); expected exactly one directory"
    );
    assert!(error_message(&[file("http.listener=nowhere")]).contains("expected host:port"));
}

#[test]
fn password_keeps_trailing_whitespace() {
    let (settings, _) = parse(&[file("ssl.keystore.password= secret ")]);
    let Some(Value::Password(password)) = settings.value("ssl.keystore.password") else {
        panic!("ssl.keystore.password should be a password value")
    };
    assert_eq!(password.reveal(), "secret ");
}

#[test]
fn unknown_name_is_rejected_only_if_it_is_misspelled_or_unsafe_to_ignore() {
    let harmless = "max.request.size cluster.id bootstrap.servers fetch.min.bytes security.protocol acks group.id \
        max.message.bytes port advertised.host.name zookeeper.ssl.client.enable confluent.support.metrics.enable \
        cruise.control.metrics.reporter.sasl.jaas.config ssl.keystore.filename bin version";
    let rejected = "log.retention.hour min.in.sync.replicas advertised.listener super.user log.retention.days data.dir \
        cleanup.policy unclean.leader.election confluent.authorizer.access.rule.providers tls.client.auth \
        listener.name.admin.ssl.client.authentication listeners.name.admin.ssl.client.auth http.basic.auth \
        replication.factor quorum.voters auto.create.topics min.compaction.lag.ms";
    let sources = |name: &str| {
        let variable = |prefix: &str| format!("{prefix}{}", name.to_uppercase().replace('.', "_"));
        let layers = ["KAFKA_", "KAFKA_CFG_", "CHRONIK_"].map(|prefix| variables(&[(variable(prefix).as_str(), "1")]));
        [layers.to_vec(), vec![file(&format!("{name}=1")), flags(&[(name, "1")])]].concat()
    };
    for name in harmless.split(' ') {
        let (_, warnings) = parse(&sources(name));
        assert!(warnings.len() >= 4 && warnings.iter().all(|warning| warning.key() == name), "{warnings:?}");
    }
    for name in rejected.split(' ') {
        assert!(error_message(&sources(name)).matches(&format!("'{name}'")).count() >= 4, "{name}");
    }
}

#[test]
fn all_problems_are_reported_together() {
    let text = "num.partition=1\nflush.mode=maybe\nlog.dirs=/a,/b\nlisteners=PLAINTEXT://0.0.0.0:1\nsuper.users=User:a";
    let error = BrokerConfig::load(&[file(text)]).expect_err("every line is invalid").to_string();
    assert_eq!(error.lines().count(), 5, "{error}");
    assert!((1..=5).all(|line| error.contains(&format!("line {line})"))), "{error}");
}

#[test]
fn ignored_settings_cause_one_warning_each() {
    let (_, warnings) = parse(&[
        file(
            "num.io.threads=8\nlog.cleaner.threads=2\nlog.cleaner.threads=3\nzookeeper.connect=x:2181\nnum.partitions=9",
        ),
        flags(&[("log.cleaner.threads", "4")]),
    ]);
    let messages: Vec<String> = warnings.iter().map(Warning::to_string).collect();
    assert_eq!(
        messages,
        [
            "log.cleaner.threads is accepted but has no effect on this broker (flag --set)",
            "zookeeper.connect was removed from Kafka and has no effect (server.properties, line 4)"
        ]
    );
}

#[test]
fn typical_kafka_properties_file_is_accepted() {
    let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
        controller.quorum.voters=1@localhost:9093\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT\n\
        advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n\
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL\n\
        num.network.threads=3\nnum.io.threads=8\nsocket.send.buffer.bytes=102400\nsocket.receive.buffer.bytes=102400\n\
        socket.request.max.bytes=104857600\nlog.dirs=/var/lib/logs\nnum.partitions=1\nnum.recovery.threads.per.data.dir=2\n\
        offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
        share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\nlog.retention.hours=168\n\
        log.segment.bytes=1073741824\nlog.retention.check.interval.ms=300000\n";
    let (settings, warnings) = parse(&[file(text), flags(&[("allow.insecure.listeners", "true")])]);
    assert!(warnings.iter().all(|warning| matches!(warning, Warning::NoEffect { .. })), "{warnings:?}");
    let config = BrokerConfig::resolve(&settings).expect("the configuration should be valid");
    let names: Vec<(&str, String, bool)> =
        config.listeners.iter().map(|l| (l.name.as_str(), l.address.to_string(), l.controller)).collect();
    assert_eq!(
        names,
        [("PLAINTEXT", "0.0.0.0:9092".to_owned(), false), ("CONTROLLER", "0.0.0.0:9093".to_owned(), true)]
    );
    assert_eq!(config.listeners[0].advertised.as_ref().map(ToString::to_string).as_deref(), Some("localhost:9092"));
    assert_eq!(config.data_dir.to_str(), Some("/var/lib/logs"));
}

#[test]
fn listeners_are_parsed() {
    let config = broker(
        "listeners=plaintext://[::1]:0,B://localhost:9093\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,b:plaintext",
    );
    assert_eq!(config.listeners[0].address.to_string(), "[::1]:0");
    assert_eq!(config.listeners[0].name, "PLAINTEXT");
    assert_eq!(config.listeners[1].name, "B");
    assert_eq!(config.listeners[1].advertised, None);
    assert_eq!(broker("http.listener=").http_listener, None);
    // A controller listener defaults to PLAINTEXT if `listener.security.protocol.map` is not set.
    let config = broker("listeners=PLAINTEXT://127.0.0.1:1,CTL://127.0.0.1:2\ncontroller.listener.names=CTL");
    assert!(config.listeners[1].controller);
}

#[test]
fn invalid_listeners_are_rejected() {
    for (text, part) in [
        ("listeners=", "has no listener for clients"),
        ("listeners=127.0.0.1:9092", "invalid listener"),
        ("listeners=PLAINTEXT://127.0.0.1", "invalid listener"),
        ("listeners=PLAINTEXT://127.0.0.1:65536", "invalid listener"),
        ("listeners=PLAINTEXT://127.0.0.1:-1", "invalid listener"),
        ("listeners=PLAINTEXT://127.0.0.1:+1", "invalid listener"),
        ("listeners=PLAINTEXT://::1:9092", "invalid listener"),
        ("listeners=PLAINTEXT://[x]:9092", "invalid listener"),
        ("listeners=PLAINTEXT://a b:9092", "invalid listener"),
        ("listeners=://127.0.0.1:9092", "invalid listener"),
        ("listeners=PLAINTEXT://127.0.0.1:1,plaintext://127.0.0.1:2", "duplicate listener name"),
        ("listeners=PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:1", "duplicate port"),
        ("listeners=PLAINTEXT://127.0.0.1:1,SSL://:1", "duplicate port"),
        ("listeners=MINE://127.0.0.1:1", "add 'MINE:PLAINTEXT'"),
        ("listener.security.protocol.map=A:B", "expected NAME:PROTOCOL"),
        ("controller.listener.names=PLAINTEXT", "add at least one listener"),
        ("advertised.listeners=OTHER://a:1", "contains listener OTHER"),
        ("advertised.listeners=PLAINTEXT://0.0.0.0:1", "cannot connect to 0.0.0.0:1"),
        ("advertised.listeners=PLAINTEXT://a:0", "cannot connect to a:0"),
    ] {
        let error = error_message(&[file(text)]);
        assert!(error.contains(part), "{text}: {error}");
        assert!(error.contains("server.properties, line 1") || error.contains("the default"), "{text}: {error}");
    }
}

#[test]
fn unauthenticated_non_loopback_listener_requires_insecure() {
    for (text, key) in [
        ("listeners=PLAINTEXT://0.0.0.0:9092", "listeners"),
        ("listeners=PLAINTEXT://:9092", "listeners"),
        ("listeners=PLAINTEXT://192.168.0.1:9092", "listeners"),
        ("listeners=PLAINTEXT://[::]:9092", "listeners"),
        ("listeners=PLAINTEXT://host.example:9092", "listeners"),
        ("http.listener=0.0.0.0:80", "http.listener"),
    ] {
        let error = error_message(&[file(text)]);
        assert!(error.starts_with(&format!("{key} would expose")) && error.contains("--insecure"), "{text}: {error}");
        assert!(broker(&format!("{text}\nallow.insecure.listeners=true")).insecure);
    }
    for text in
        ["listeners=PLAINTEXT://127.1.2.3:1", "listeners=PLAINTEXT://LOCALHOST:1", "listeners=PLAINTEXT://[::1]:1"]
    {
        assert!(!broker(text).insecure);
    }
}

#[test]
fn listener_prefixed_tls_settings_take_precedence() {
    let text = "listeners=SSL://127.0.0.1:1,OUT://127.0.0.1:2,NODES://127.0.0.1:3\n\
        listener.security.protocol.map=SSL:SSL,OUT:SSL,NODES:PLAINTEXT\n\
        ssl.keystore.location=/a.jks\nssl.keystore.password=p\nlistener.name.out.ssl.keystore.location=/b.p12\n\
        listener.name.out.ssl.client.auth=required\nssl.truststore.certificates=PEM\nssl.enabled.protocols=TLSv1.3";
    let listeners = broker(text).listeners;
    let tls = |index: usize| listeners[index].tls.as_ref().expect("the listener should use TLS");
    let file = |path: &str| StoreContent::File(path.into());
    assert_eq!((&tls(0).keystore.content, tls(0).client_auth), (&file("/a.jks"), ClientAuth::None));
    assert_eq!((&tls(1).keystore.content, tls(1).client_auth), (&file("/b.p12"), ClientAuth::Required));
    assert_eq!(tls(1).keystore.password.as_ref().map(Password::reveal), Some("p"));
    assert_eq!((tls(0).truststore.is_some(), tls(1).truststore.is_some()), (true, true));
    assert_eq!(tls(0).versions, TlsVersions { v1_2: false, v1_3: true });
    assert!(listeners[2].tls.is_none());
}

#[test]
fn one_supported_cipher_suite_is_enough() {
    let text = "listeners=SSL://127.0.0.1:1\nssl.keystore.location=/a\n\
        ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_AES_256_GCM_SHA384";
    let listeners = broker(text).listeners;
    assert!(
        listeners[0]
            .tls
            .as_ref()
            .expect("the listener should use TLS")
            .cipher_suites
            .contains(&"TLS_AES_256_GCM_SHA384".to_owned())
    );
}

#[test]
fn invalid_tls_listener_is_rejected() {
    let keys = "ssl.keystore.location=/a\n";
    for (text, part) in [
        ("", "set ssl.keystore.location and ssl.keystore.password, or ssl.keystore.key and"),
        ("ssl.keystore.key=x", "ssl.keystore.certificate.chain: "),
        ("ssl.keystore.location=/a\nssl.keystore.key=x\nssl.keystore.certificate.chain=x", "ssl.keystore.location: "),
        (&format!("{keys}ssl.client.auth=required"), "set ssl.truststore.location"),
        (&format!("{keys}ssl.enabled.protocols=TLSv1.1"), "expected TLSv1.2, TLSv1.3 or both"),
        (&format!("{keys}ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA"), "at least one of TLS_AES_256_GCM_SHA384, "),
        (&format!("{keys}ssl.principal.mapping.rules=RULE:x"), "RULE:pattern/replacement/"),
    ] {
        let error = error_message(&[file(&format!("listeners=SSL://127.0.0.1:1\n{text}"))]);
        assert!(error.contains(part), "{text}: {error}");
    }
}

/// Nodes select the inter-broker and controller listeners as Kafka does, and never fall back to a weaker security
/// protocol than the configured one.
#[test]
fn inter_broker_and_controller_listeners_match_kafka() {
    let base = "listeners=PLAINTEXT://127.0.0.1:1,IN://127.0.0.1:2,CONTROLLER://127.0.0.1:3\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,IN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
        sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\n\
        listener.name.in.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
        username=\"node\" password=\"p\" user_node=\"p\";\n";
    let inter_broker = |text: &str| broker(&format!("{base}{text}")).inter_broker;
    let indexes =
        |text: &str| (inter_broker(text).brokers.index.unwrap(), inter_broker(text).controllers.index.unwrap());
    assert_eq!(indexes(""), (0, 0));
    assert_eq!(indexes("controller.listener.names=CONTROLLER"), (0, 2));
    assert_eq!(indexes("controller.listener.names=CONTROLLER\ninter.broker.listener.name=IN"), (1, 2));
    assert_eq!(indexes("security.inter.broker.protocol=SASL_PLAINTEXT"), (1, 1));
    let container_config = "listeners=CONTROLLER://:1,PLAINTEXT_HOST://:2,PLAINTEXT://:3\nallow.insecure.listeners=true\n\
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT\n\
        controller.listener.names=CONTROLLER";
    assert_eq!(
        broker(container_config).inter_broker.brokers.index.unwrap(),
        2,
        "PLAINTEXT should be preferred to PLAINTEXT_HOST, which is usually advertised as localhost"
    );
    let secured = inter_broker("inter.broker.listener.name=IN\nsasl.mechanism.inter.broker.protocol=PLAIN").brokers;
    let login = secured.login.expect("the SASL listener should have node credentials");
    assert_eq!((login.mechanism.name(), &*login.user, login.password.reveal()), ("PLAIN", "node", "p"));
    assert!(secured.config.authenticates());
    for (text, part) in [
        ("inter.broker.listener.name=OUT", "the name of a listener that is not in controller.listener.names"),
        ("security.inter.broker.protocol=SASL_SSL", "unsupported or unused security settings"),
        (
            "controller.quorum.voters=1@a:1,2@b:1\ninter.broker.listener.name=IN\nsasl.mechanism.inter.broker.protocol=SCRAM-SHA-256",
            "no credentials to authenticate to other nodes on SASL listener IN",
        ),
    ] {
        let error = error_message(&[file(&format!("{base}{text}"))]);
        assert!(error.contains(part), "{text}: {error}");
    }
}

/// TLS without a required client certificate encrypts traffic but does not authenticate clients.
#[test]
fn non_loopback_tls_listener_requires_authentication() {
    let keys = "ssl.keystore.location=/a\nssl.truststore.location=/b\n";
    let open = format!("listeners=SSL://0.0.0.0:1\n{keys}");
    for text in [&open, &format!("{open}ssl.client.auth=requested")] {
        let error = error_message(&[file(text)]);
        assert!(error.contains("without authentication"), "{error}");
    }
    broker(&format!("{open}ssl.client.auth=required"));
    let plain = "sasl.enabled.mechanisms=PLAIN\nsasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";";
    let with_sasl = format!("listeners=SASL_SSL://0.0.0.0:1\n{keys}{plain}\nssl.client.auth=required");
    // A SASL_SSL listener requires client certificates only if `ssl.client.auth` has the listener's prefix (KIP-684).
    let tls = |text: &str| broker(text).listeners[0].tls.clone().expect("the listener should use TLS").client_auth;
    assert!(error_message(&[file(&with_sasl)]).contains("listener.name.NAME.ssl.client.auth"));
    assert_eq!(tls(&format!("{with_sasl}\nallow.insecure.listeners=true")), ClientAuth::None);
    assert_eq!(tls(&format!("{with_sasl}\nlistener.name.sasl_ssl.ssl.client.auth=required")), ClientAuth::Required);
}

#[test]
fn settings_map_to_fields_and_minus_one_is_none() {
    assert_eq!(broker("broker.id=7").node_id, 7);
    assert_eq!(broker("node.id=7\nbroker.id=7").node_id, 7);
    assert_eq!(broker("node.id=7\nbroker.id=-1").node_id, 7);
    assert_eq!(broker("").node_id, 1);
    assert_eq!(broker("log.dir=/a").data_dir.to_str(), Some("/a"));
    assert_eq!(broker("log.dir=/a\nlog.dirs=/b").data_dir.to_str(), Some("/b"));
    assert_eq!(broker("connections.max.idle.ms=-1").connections_max_idle_ms, None);
    assert_eq!(broker("connections.max.idle.ms=5").connections_max_idle_ms, Some(5));
    assert_eq!(broker("queued.max.request.bytes=-1").queued_max_request_bytes, None);
    assert_eq!(broker("socket.send.buffer.bytes=-1").socket_send_buffer_bytes, None);
    assert_eq!(broker("flush.mode=async").flush_mode, FlushMode::Async);
    assert_eq!(broker("").flush_mode, FlushMode::Sync);
}

fn topic(broker: &str, overrides: &[(&str, &str)]) -> TopicConfig {
    TopicConfig::resolve(&settings(broker), overrides.iter().copied())
}

#[test]
fn topic_override_beats_broker_setting_and_default() {
    assert_eq!(topic("", &[]).retention_ms, 604_800_000);
    assert_eq!(topic("log.retention.hours=1", &[]).retention_ms, 3_600_000);
    assert_eq!(topic("log.retention.hours=1\nlog.retention.minutes=2", &[]).retention_ms, 120_000);
    assert_eq!(topic("log.retention.hours=1\nlog.retention.minutes=2\nlog.retention.ms=3", &[]).retention_ms, 3);
    assert_eq!(topic("log.retention.ms=3", &[("retention.ms", "4")]).retention_ms, 4);
    assert_eq!(topic("log.retention.hours=-1", &[]).retention_ms, -1);
    assert_eq!(topic("log.retention.bytes=-9", &[]).retention_bytes, -1);
    assert_eq!(topic("log.roll.hours=2\nlog.roll.jitter.hours=1", &[]).segment_ms, 7_200_000);
    assert_eq!(topic("log.roll.hours=2\nlog.roll.jitter.hours=1", &[]).segment_jitter_ms, 3_600_000);
    assert_eq!(topic("message.max.bytes=10", &[]).max_message_bytes, 10);
    assert_eq!(topic("flush.mode=async", &[]).flush_mode, FlushMode::Async);
    assert_eq!(topic("flush.mode=async", &[("flush.mode", "sync")]).flush_mode, FlushMode::Sync);
}

#[test]
fn enum_settings_are_parsed() {
    let policy = |text| topic("", &[("cleanup.policy", text)]).cleanup_policy;
    assert_eq!(policy("delete"), CleanupPolicy { delete: true, compact: false });
    assert_eq!(policy("compact,delete"), CleanupPolicy { delete: true, compact: true });
    assert_eq!(policy("compact"), CleanupPolicy { delete: false, compact: true });
    assert_eq!(policy(""), CleanupPolicy { delete: false, compact: false });
    for (text, codec) in [
        ("producer", CompressionType::Producer),
        ("uncompressed", CompressionType::Uncompressed),
        ("gzip", CompressionType::Gzip),
        ("snappy", CompressionType::Snappy),
        ("lz4", CompressionType::Lz4),
        ("zstd", CompressionType::Zstd),
    ] {
        assert_eq!(topic("", &[("compression.type", text)]).compression_type, codec);
    }
    let timestamp_type = topic("log.message.timestamp.type=LogAppendTime", &[]).message_timestamp_type;
    assert_eq!(timestamp_type, TimestampType::LogAppendTime);
}

#[test]
fn unknown_or_invalid_topic_override_is_ignored() {
    let config = topic(
        "log.retention.ms=3",
        &[("retention.ms", "soon"), ("key.of.tomorrow", "1"), ("message.format.version", "3.0")],
    );
    assert_eq!(config, topic("log.retention.ms=3", &[]));
}

#[test]
fn small_segments_require_internal_segment_bytes() {
    assert_eq!(topic("", &[("internal.segment.bytes", "4096")]).segment_bytes, 4096);
    assert_eq!(topic("", &[("internal.segment.bytes", "0")]).segment_bytes, 1_073_741_824);
    assert!(validate_topic_config("segment.bytes", "4096").is_err());
}

#[test]
fn topic_settings_are_validated() {
    assert_eq!(validate_topic_config("retention.ms", "-1"), Ok(()));
    assert_eq!(validate_topic_config("message.downconversion.enable", "true"), Ok(()));
    assert_eq!(validate_topic_config("remote.storage.enable", "false"), Ok(()));
    assert_eq!(validate_topic_config("remote.storage.enable", "TRUE"), Err(TopicConfigError::NoTieredStorage));
    assert_eq!(
        validate_topic_config("retention.m", "1"),
        Err(TopicConfigError::UnknownKey { key: "retention.m".to_owned(), nearest: Some("retention.ms") })
    );
    let error = validate_topic_config("retention.ms", "x").expect_err("a non-numeric value should be rejected");
    assert_eq!(
        error.to_string(),
        "Invalid value 'x' for configuration retention.ms: expected an integer from -1 to 9223372036854775807"
    );
    let both = [("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")];
    let validate = |settings: &str, overrides: &[(&str, &str)]| {
        validate_topic_overrides(&parse(&[file(settings)]).0, overrides.iter().copied())
    };
    assert!(matches!(validate("", &both), Err(TopicConfigError::Exceeds { value: 10, limit: 5, .. })));
    assert_eq!(validate("", &both[..1]), Ok(()));
    assert!(validate("log.cleaner.max.compaction.lag.ms=5", &both[..1]).is_err());
    assert!(matches!(validate("", &[("nope", "1")]), Err(TopicConfigError::UnknownKey { .. })));
}

#[test]
fn has_effect_detects_ignored_values() {
    let has_effect = |key, value| topic_key(key).expect("the topic setting should exist").has_effect(value);
    assert!(has_effect("retention.ms", "5"));
    assert!(!has_effect("message.format.version", "3.0"));
    assert!(!has_effect("preallocate", "true"));
    assert!(has_effect("preallocate", "false"));
}

#[test]
fn dynamic_updates_respect_update_mode() {
    use DynamicConfigError::{InvalidValue, PerBrokerOnly, ReadOnly, UnknownKey};
    assert_eq!(validate_dynamic("message.max.bytes", "5", true), Ok(()));
    assert_eq!(validate_dynamic("ssl.keystore.type", "PEM", false), Ok(()));
    assert!(matches!(validate_dynamic("ssl.keystore.type", "PEM", true), Err(PerBrokerOnly { .. })));
    assert!(matches!(validate_dynamic("node.id", "5", false), Err(ReadOnly { .. })));
    assert!(matches!(validate_dynamic("message.max.bytes", "x", true), Err(InvalidValue { .. })));
    assert!(matches!(
        validate_dynamic("message.max.byte", "5", true),
        Err(UnknownKey { nearest: Some("message.max.bytes"), .. })
    ));
}

#[test]
fn broker_drain_can_only_be_set_dynamically() {
    assert!(error_message(&[file("broker.drain=true")]).contains("chronik node drain"));
    let running = Settings::defaults().with_dynamic([], [("broker.drain", "true")]);
    assert!(BrokerConfig::resolve(&running).is_ok());
}

/// Secrets cannot be set dynamically, because dynamic settings are stored in the metadata log, which clients can read.
#[test]
fn secrets_cannot_be_set_dynamically() {
    for key in ["ssl.keystore.password", "sasl.jaas.config", "listener.name.a.ssl.key.password"] {
        let error = validate_dynamic(key, "hidden", false).expect_err(key);
        assert_eq!(error, DynamicConfigError::Sensitive { key: key.to_owned() });
    }
}

/// A non-default value for every supported setting whose update mode is cluster-wide.
const NON_DEFAULT_VALUES: [(&str, &str); 42] = [
    ("broker.replacement.timeout.ms", "1"),
    ("compression.gzip.level", "9"),
    ("compression.type", "zstd"),
    ("compression.zstd.level", "9"),
    ("flush.mode", "async"),
    ("follower.replication.throttled.rate", "1"),
    ("leader.replication.throttled.rate", "1"),
    ("group.consumer.assignment.interval.ms", "2000"),
    ("group.members.max.bytes.per.principal", "1"),
    ("group.offsets.max.bytes.per.principal", "1"),
    ("log.cleaner.backoff.ms", "1"),
    ("log.cleaner.dedupe.buffer.size", "1"),
    ("log.cleaner.delete.retention.ms", "1"),
    ("log.cleaner.io.max.bytes.per.second", "5.0E7"),
    ("log.cleaner.max.compaction.lag.ms", "1"),
    ("log.cleaner.min.cleanable.ratio", "0.1"),
    ("log.cleaner.min.compaction.lag.ms", "1"),
    ("log.cleanup.policy", "compact"),
    ("log.dirs.min.free.bytes", "1"),
    ("log.dirs.slow.sync.ms", "0"),
    ("log.index.interval.bytes", "1"),
    ("log.index.size.max.bytes", "100"),
    ("log.message.timestamp.after.max.ms", "1"),
    ("log.message.timestamp.before.max.ms", "1"),
    ("log.message.timestamp.type", "LogAppendTime"),
    ("log.retention.bytes", "1"),
    ("log.retention.ms", "1"),
    ("log.roll.jitter.ms", "1"),
    ("log.roll.ms", "1"),
    ("log.segment.bytes", "1048576"),
    ("max.connection.creation.rate", "1"),
    ("max.connections", "1"),
    ("max.connections.per.ip", "1"),
    ("max.connections.per.ip.overrides", "10.0.0.1:1"),
    ("message.max.bytes", "1"),
    ("metadata.read.quorum", "true"),
    ("min.insync.replicas", "2"),
    ("offset.commit.acks", "leader"),
    ("producer.id.expiration.ms", "1"),
    ("producer.id.min.idle.ms", "1"),
    ("producer.state.max.bytes.per.principal", "1"),
    ("unclean.leader.election.enable", "true"),
];

#[test]
fn every_cluster_wide_setting_changes_resolved_config() {
    let resolve = |settings: &Settings| {
        (
            BrokerConfig::resolve(settings).expect("the configuration should be valid"),
            TopicConfig::resolve(settings, [].into_iter()),
        )
    };
    let start = settings("");
    // This test covers only cluster-wide settings. A per-broker setting need not change the resolved configuration: the
    // controller, for example, reads `broker.drain` directly.
    let dynamic_keys = broker_keys().filter(|key| key.is_supported() && key.update_mode == UpdateMode::ClusterWide);
    for key in dynamic_keys {
        let value = NON_DEFAULT_VALUES.iter().find(|(name, _)| *name == key.name).map(|(_, value)| *value);
        let value = value.unwrap_or_else(|| panic!("add a value for {} to NON_DEFAULT_VALUES", key.name));
        assert_eq!(validate_dynamic(key.name, value, true), Ok(()));
        assert_ne!(resolve(&start.with_dynamic([(key.name, value)], [])), resolve(&start), "{}", key.name);
    }
}

#[test]
fn dynamic_settings_override_static_settings() {
    let start = settings("message.max.bytes=1\nnum.partitions=2");
    let running =
        start.with_dynamic([("message.max.bytes", "3"), ("num.partitions", "9")], [("message.max.bytes", "4")]);
    let max_message_bytes = |running| TopicConfig::resolve(running, [].into_iter()).max_message_bytes;
    assert_eq!(max_message_bytes(&running), 4);
    assert_eq!(BrokerConfig::resolve(&running).expect("the configuration should be valid").num_partitions, 2);
    let running = start.with_dynamic([("message.max.bytes", "3")], [("message.max.bytes", "what?")]);
    assert_eq!(max_message_bytes(&running), 3);
}

#[test]
fn consumer_group_settings_are_validated_against_bounds() {
    let resolve_error = |text: &str| {
        let (settings, _) = parse(&[file(text)]);
        BrokerConfig::resolve(&settings).expect_err(text).to_string()
    };
    let error = resolve_error("group.consumer.session.timeout.ms=6000");
    assert!(error.contains("group.consumer.min.session.timeout.ms"), "{error}");
    let error = resolve_error("group.consumer.heartbeat.interval.ms=20000");
    assert!(error.contains("group.consumer.max.heartbeat.interval.ms"), "{error}");
    let error =
        resolve_error("group.consumer.max.heartbeat.interval.ms=90000\ngroup.consumer.heartbeat.interval.ms=50000");
    assert!(error.contains("group.consumer.session.timeout.ms"), "{error}");
    let error = resolve_error("group.consumer.assignors=uniform,sticky");
    assert!(error.contains("'uniform', 'range' or both"), "{error}");
    let config = broker("group.consumer.assignors=range\ngroup.consumer.migration.policy=Upgrade");
    assert_eq!(config.groups.consumer.assignors, ["range"]);
    assert_eq!(config.groups.consumer.migration_policy, chronik_config::MigrationPolicy::Upgrade);
}

/// Uses the settings from the `server.properties` and `broker.properties` that ship with Apache Kafka 4, including
/// those that are commented out.
#[test]
fn kafka_sample_properties_files_are_accepted() {
    let (one, both) = ("PLAINTEXT://localhost:9092", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093");
    for (roles, listeners, advertised) in
        [("broker", one, one), ("broker,controller", "PLAINTEXT://:9092,CONTROLLER://:9093", both)]
    {
        let entries = [
            ("process.roles", roles),
            ("node.id", "2"),
            ("controller.quorum.bootstrap.servers", "localhost:9093"),
            ("listeners", listeners),
            ("inter.broker.listener.name", "PLAINTEXT"),
            ("advertised.listeners", advertised),
            ("controller.listener.names", "CONTROLLER"),
            (
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
            ),
            ("num.network.threads", "3"),
            ("num.io.threads", "8"),
            ("socket.send.buffer.bytes", "102400"),
            ("socket.receive.buffer.bytes", "102400"),
            ("socket.request.max.bytes", "104857600"),
            ("log.dirs", "/var/lib/kafka"),
            ("num.partitions", "1"),
            ("num.recovery.threads.per.data.dir", "2"),
            ("offsets.topic.replication.factor", "1"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            ("share.coordinator.state.topic.replication.factor", "1"),
            ("share.coordinator.state.topic.min.isr", "1"),
            ("log.flush.interval.messages", "10000"),
            ("log.flush.interval.ms", "1000"),
            ("log.retention.hours", "168"),
            ("log.retention.bytes", "1073741824"),
            ("log.segment.bytes", "1073741824"),
            ("log.retention.check.interval.ms", "300000"),
        ];
        let text: String = entries.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        // Kafka's sample configuration binds all interfaces without authentication, which requires
        // `allow.insecure.listeners`.
        let config = broker(&format!("{text}allow.insecure.listeners=true"));
        assert_eq!((config.node_id, config.num_partitions), (2, 1), "{roles}");
        assert_eq!(config.log_retention_check_interval_ms, 300_000);
    }
}
