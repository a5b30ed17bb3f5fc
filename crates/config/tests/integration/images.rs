//! Tests environment variables that are commonly used with Kafka container images. Unsecured configurations must start,
//! and security settings that Chronik cannot enforce must be rejected.

use chronik_config::{BrokerConfig, DynamicConfigError, Roles, Settings, from_env, validate_dynamic};
use chronik_security::sasl::Mechanism;

/// Names and values of environment variables.
type Variables<'a> = &'a [(&'a str, &'a str)];

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Resolves the configuration as the Chronik container image does, with `allow.insecure.listeners=true`, because the
/// container network controls access.
fn resolve_in_container(variables: Variables) -> Result<BrokerConfig, String> {
    let insecure = [("KAFKA_ALLOW_INSECURE_LISTENERS", "true")];
    let all = variables.iter().chain(&insecure).map(|(name, value)| (name.to_string(), value.to_string()));
    let (settings, _) = Settings::parse(&[from_env(all).layer]).map_err(|e| e.to_string())?;
    BrokerConfig::resolve(&settings).map_err(|e| e.to_string())
}

/// Formats each non-controller listener as `NAME bind-address advertised-address`.
fn listeners(config: &BrokerConfig) -> Vec<String> {
    let advertised = |l: &chronik_config::Listener| l.advertised.as_ref().map_or("-".to_owned(), ToString::to_string);
    let clients = config.listeners.iter().filter(|listener| !listener.controller);
    clients.map(|l| format!("{} {} {}", l.name, l.address, advertised(l))).collect()
}

#[test]
fn isolated_layout_resolves_to_controllers_and_brokers() {
    let resolve = |own: Variables| {
        let shared = [
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"),
        ];
        resolve_in_container(&[&shared, own].concat())
    };
    let (controller, broker) = (("KAFKA_PROCESS_ROLES", "controller"), ("KAFKA_PROCESS_ROLES", "broker"));
    let (for_nodes, for_clients) =
        (("KAFKA_LISTENERS", "CONTROLLER://:9093"), ("KAFKA_LISTENERS", "PLAINTEXT://:9092"));
    let voters = |list| ("KAFKA_CONTROLLER_QUORUM_VOTERS", list);

    let config = resolve(&[controller, for_nodes, voters("1@controller:9093")]).expect("valid");
    assert_eq!((config.roles, config.inter_broker.controllers.index), (Roles::ControllerOnly, Some(0)));
    let config = resolve(&[broker, for_clients, voters("2@controller:9093")]).expect("valid");
    assert_eq!((config.roles, config.inter_broker.controllers.index), (Roles::BrokerOnly, None));
    for (variables, expected) in [
        (&[controller, for_clients][..], "must have no other listener"),
        (&[broker, for_clients], "lists the controllers"),
        (&[controller, for_nodes, ("KAFKA_LISTENER_NAME_CONTROLLER2_SSL_CLIENT_AUTH", "required")], "controller2"),
        (&[for_nodes], "or set process.roles=controller"),
    ] {
        let error = resolve(variables).expect_err("invalid");
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn http_listener_is_an_address_or_a_port_range() {
    let resolve = |value| {
        let config = resolve_in_container(&[("KAFKA_HTTP_LISTENER", value)]).ok()?;
        Some((config.http_listener?.to_string(), config.http_last_port))
    };
    assert_eq!(resolve("kafka-1:80"), Some(("kafka-1:80".to_owned(), 80)));
    assert_eq!(resolve("kafka-1:80-89"), Some(("kafka-1:80".to_owned(), 89)));
    assert_eq!(["host:89-80", "host:80-", "host:80-70000", "host-80"].map(resolve), [None, None, None, None]);
}

#[test]
fn common_container_configs_resolve_to_expected_listeners() {
    let one_node = [
        ("KAFKA_NODE_ID", "1"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@kafka:9093"),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
        ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
        ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
        ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
        ("KAFKA_HEAP_OPTS", "-Xmx512m"),
    ];
    let protocol_map = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
    let rows: [(Variables, &[&str]); 12] = [
        // Typical configurations for the apache/kafka image.
        (
            &[
                ("KAFKA_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093"),
                ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:9092"),
            ],
            &["PLAINTEXT 0.0.0.0:9092 localhost:9092"],
        ),
        (
            &[
                ("KAFKA_LISTENERS", "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092"),
                ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", protocol_map),
                ("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"),
            ],
            &["PLAINTEXT_HOST 0.0.0.0:9092 localhost:9092", "PLAINTEXT 0.0.0.0:19092 broker:19092"],
        ),
        // Only advertised listeners are set, so the bind addresses are derived from them.
        (
            &[("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:29092")],
            &["PLAINTEXT 0.0.0.0:29092 localhost:29092"],
        ),
        (
            &[
                ("KAFKA_BROKER_ID", "1"),
                ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
                ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT"),
                ("KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR", "1"),
                ("KAFKA_METRIC_REPORTERS", "io.confluent.metrics.reporter.ConfluentMetricsReporter"),
                ("KAFKA_JMX_PORT", "9101"),
            ],
            &["PLAINTEXT 0.0.0.0:29092 broker:29092", "PLAINTEXT_HOST 0.0.0.0:9092 localhost:9092"],
        ),
        (&[("KAFKA_CFG_ADVERTISED_LISTENERS", "PLAINTEXT://[::1]:9092")], &["PLAINTEXT 0.0.0.0:9092 [::1]:9092"]),
        // A bitnami/kafka configuration, with an advertised listener that has no host.
        (
            &[
                ("ALLOW_PLAINTEXT_LISTENER", "yes"),
                ("KAFKA_ENABLE_KRAFT", "yes"),
                ("KAFKA_CFG_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094"),
                ("KAFKA_CFG_ADVERTISED_LISTENERS", "PLAINTEXT://:9092,EXTERNAL://127.0.0.1:9094"),
                (
                    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP",
                    "CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT",
                ),
            ],
            &["PLAINTEXT 0.0.0.0:9092 :9092", "EXTERNAL 0.0.0.0:9094 127.0.0.1:9094"],
        ),
        // Listeners behind one proxy can advertise the same port. As in Kafka, only the bound ports must differ.
        (
            &[
                ("KAFKA_LISTENERS", "A://:1,B://:2"),
                ("KAFKA_ADVERTISED_LISTENERS", "A://proxy:9092,B://proxy:9092"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "A:PLAINTEXT,B:PLAINTEXT"),
            ],
            &["A 0.0.0.0:1 proxy:9092", "B 0.0.0.0:2 proxy:9092"],
        ),
        // Two cases: no environment variables at all, and security settings that are empty or have no effect.
        (&[], &["PLAINTEXT 127.0.0.1:9092 -"]),
        (
            &[
                ("KAFKA_SSL_CLIENT_AUTH", "none"),
                ("KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM", ""),
                ("KAFKA_SSL_KEYSTORE_LOCATION", ""),
                ("KAFKA_SSL_KEYSTORE_TYPE", "JKS"),
                ("KAFKA_SSL_PROTOCOL", "TLSv1.2"),
                ("KAFKA_SASL_ENABLED_MECHANISMS", "GSSAPI"),
                ("KAFKA_SECURITY_INTER_BROKER_PROTOCOL", "PLAINTEXT"),
                ("KAFKA_AUTHORIZER_CLASS_NAME", ""),
                ("KAFKA_SUPER_USERS", ""),
                ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "false"),
                ("KAFKA_SASL_USERNAME", "what a client of another cluster finds here"),
            ],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
        // An authorizer that allows all requests, as is common in the test setups of Kafka tools.
        (
            &[("KAFKA_AUTHORIZER_CLASS_NAME", STANDARD_AUTHORIZER), ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
        (
            &[
                ("KAFKA_AUTHORIZER_CLASS_NAME", STANDARD_AUTHORIZER),
                ("KAFKA_SUPER_USERS", "User:admin; User:ANONYMOUS"),
            ],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
        (
            &[("KAFKA_SUPER_USERS", "User:admin"), ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
    ];
    for (variables, expected) in rows {
        let all: Vec<_> = one_node.iter().chain(variables).copied().collect();
        let config = resolve_in_container(&all).unwrap_or_else(|error| panic!("{variables:?}: {error}"));
        assert_eq!(listeners(&config), expected, "{variables:?}");
    }
}

/// Three brokers with such variables would form three clusters, and clients would scatter their records across them.
#[test]
fn zookeeper_without_quorum_settings_is_rejected_with_the_replacement() {
    let zookeeper = [
        ("KAFKA_BROKER_ID", "1"),
        ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
        ("KAFKA_ADVERTISED_LISTENERS", "OUTSIDE://localhost:9092,INSIDE://kafka1:29092"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "INSIDE"),
    ];
    let error = resolve_in_container(&zookeeper).expect_err("the configuration should be rejected");
    for part in ["KAFKA_ZOOKEEPER_CONNECT", "INSIDE listener", "controller.quorum.bootstrap.servers=kafka1:29092,"] {
        assert!(error.contains(part), "{error}");
    }
    let servers = [("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "kafka1:29092,kafka2:29092,kafka3:29092")];
    let config = resolve_in_container(&[&zookeeper[..], &servers].concat()).expect("the remedy should be accepted");
    assert_eq!(config.quorum.peers.len(), 3);
}

/// Each test case sets a security option that is unsupported or that no listener uses, so it must be rejected.
#[test]
fn unsupported_security_settings_are_rejected_with_remedy() {
    let allow_everyone = ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true");
    let rows: [Variables; 16] = [
        &[("KAFKA_PRINCIPAL_BUILDER_CLASS", "com.example.Builder")],
        &[("KAFKA_LISTENER_NAME_PLAINTEXT_PRINCIPAL_BUILDER_CLASS", "com.example.Builder")],
        &[("KAFKA_SASL_JAAS_CONFIG", "com.example.Module required;")],
        &[("KAFKA_SASL_JAAS_CONFIG", "com.example.Module required;"), allow_everyone],
        &[("KAFKA_LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", "com.example.Module required;")],
        &[("KAFKA_LISTENER_NAME_A_SCRAM___SHA___256_SASL_JAAS_CONFIG", "com.example.Module required;")],
        &[("KAFKA_SASL_SERVER_CALLBACK_HANDLER_CLASS", "com.example.Handler")],
        &[("KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL", "https://example.org/keys")],
        &[("KAFKA_SECURITY_INTER_BROKER_PROTOCOL", "SASL_SSL")],
        &[("KAFKA_SSL_CLIENT_AUTH", "required")],
        &[("KAFKA_SSL_CLIENT_AUTH", "requested")],
        &[("KAFKA_LISTENER_NAME_PLAINTEXT_SSL_CLIENT_AUTH", "required")],
        &[("KAFKA_DELEGATION_TOKEN_SECRET_KEY", "hunter2")],
        &[("KAFKA_CLIENT_USERS", "user"), ("KAFKA_CLIENT_PASSWORDS", "hunter2")],
        &[("KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME", "com.example.Policy")],
        &[("KAFKA_CLIENT_QUOTA_CALLBACK_CLASS", "com.example.Callback")],
    ];
    for variables in rows {
        let error = resolve_in_container(variables)
            .err()
            .unwrap_or_else(|| panic!("the configuration should be rejected: {variables:?}"));
        let has_remedy = error.contains("remove them or reset them");
        assert!(has_remedy && error.contains("environment variable"), "{variables:?}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

/// A typical Kafka SASL configuration must either take effect or fail with an error that names the missing setting.
#[test]
fn sasl_listener_loads_mechanisms_and_users() {
    let resolved = |variables: Variables| {
        let all = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let (settings, _) = Settings::parse(&[from_env(all).layer]).expect("each setting should be valid on its own");
        BrokerConfig::resolve(&settings).map_err(|error| error.to_string())
    };
    let listener = ("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:9092");
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"hunter2\" \
         user_admin=\"hunter2\" user_ann=\"a;b\";";
    let prefixed = ("KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", plain);
    for login in [prefixed, ("KAFKA_SASL_JAAS_CONFIG", plain)] {
        let config = resolved(&[listener, ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-512"), login]);
        let sasl = config
            .expect("the SASL configuration should be complete")
            .listeners
            .remove(0)
            .sasl
            .expect("the listener should use SASL");
        assert_eq!(sasl.mechanisms, [Mechanism::Plain, Mechanism::ScramSha512]);
        let passwords: Vec<_> = sasl.passwords.iter().map(|(user, password)| (&**user, password.reveal())).collect();
        assert_eq!(passwords, [("admin", "hunter2"), ("ann", "a;b")]);
    }
    let exposed = ("KAFKA_LISTENERS", "SASL_PLAINTEXT://0.0.0.0:9092");
    let scram = ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-256");
    assert!(
        resolved(&[exposed, scram]).is_ok(),
        "SCRAM should be allowed without TLS because it does not send passwords"
    );
    let rows: [(Variables, &str); 6] = [
        (&[listener], "enables unsupported SASL mechanism GSSAPI"),
        (&[listener, ("KAFKA_SASL_ENABLED_MECHANISMS", "OAUTHBEARER")], "enables OAUTHBEARER"),
        (&[listener, ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN")], "defines no users"),
        (&[exposed, ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"), prefixed], "without TLS"),
        (
            &[listener, scram, ("KAFKA_LISTENER_NAME_OTHER_SASL_JAAS_CONFIG", plain)],
            "unsupported or unused security settings",
        ),
        (&[listener, scram, ("KAFKA_SASL_JAAS_CONFIG", "no module hunter2")], "expected `required`"),
    ];
    for (variables, expected) in rows {
        let error = resolved(variables).expect_err(expected);
        assert!(error.contains(expected) && !error.contains("hunter2"), "{variables:?}: {error}");
    }
}

/// A listener with incomplete TLS or SASL settings must be rejected, not opened with weaker security.
#[test]
fn incomplete_listener_error_names_missing_setting() {
    let rows: [(Variables, &str); 4] = [
        (&[("KAFKA_LISTENERS", "SSL://127.0.0.1:9093")], "set ssl.keystore.location"),
        (&[("KAFKA_ADVERTISED_LISTENERS", "SASL_PLAINTEXT://localhost:9092")], "set sasl.enabled.mechanisms"),
        (
            &[
                ("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:9092,OUTSIDE://127.0.0.1:9094"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:PLAINTEXT,OUTSIDE:SASL_SSL"),
            ],
            "set sasl.enabled.mechanisms",
        ),
        (
            &[("KAFKA_LISTENERS", "CLIENT://127.0.0.1:9092"), ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:SSL")],
            "listener.name.client.ssl.keystore.location",
        ),
    ];
    for (variables, part) in rows {
        let error = resolve_in_container(variables)
            .err()
            .unwrap_or_else(|| panic!("the incomplete listener should be rejected: {variables:?}"));
        assert!(error.contains(part), "{variables:?}: {error}");
    }
}

/// TLS and SASL settings are often left over after their listeners are removed. Kafka ignores them, so the container
/// image must start with them too.
#[test]
fn leftover_security_settings_only_cause_warnings() {
    let left_over = [
        ("KAFKA_SSL_PROTOCOL", "TLSv1.2"),
        ("KAFKA_SUPER_USERS", "User:admin"),
        // These variables are not broker settings. Some Kafka container images derive settings from them.
        ("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks"),
        ("KAFKA_SSL_TRUSTSTORE_FILENAME", "b.jks"),
    ];
    // These settings only take effect on a broker that has a TLS or SASL listener.
    let listener_settings = [
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("KAFKA_SASL_MECHANISM_CONTROLLER_PROTOCOL", "PLAIN"),
        ("KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN"),
        ("KAFKA_SSL_CIPHER_SUITES", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("KAFKA_SSL_KEYSTORE_LOCATION", "/etc/kafka/secrets/a.jks"),
        ("KAFKA_SSL_KEYSTORE_PASSWORD", "hunter2"),
        ("KAFKA_SSL_KEY_PASSWORD", "hunter2"),
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", "RULE:^CN=(.*?),.*$/$1/"),
        ("KAFKA_SSL_TRUSTSTORE_LOCATION", "/etc/kafka/secrets/b.jks"),
        ("KAFKA_SSL_TRUSTSTORE_PASSWORD", "hunter2"),
    ];
    let all = left_over
        .iter()
        .chain(&listener_settings)
        .chain(&[("KAFKA_ALLOW_INSECURE_LISTENERS", "true")])
        .map(|(name, value)| (name.to_string(), value.to_string()));
    let (settings, warnings) = Settings::parse(&[from_env(all).layer]).expect("the variables should parse");
    let config = BrokerConfig::resolve(&settings).expect("leftover settings should not prevent startup");
    let messages: Vec<String> =
        warnings.iter().chain(&config.security_warnings(&settings)).map(ToString::to_string).collect();
    for (name, _) in left_over {
        assert_eq!(messages.iter().filter(|line| line.contains(name)).count(), 1, "{name}: {messages:?}");
    }
    assert!(!messages.concat().contains("hunter2"), "{messages:?}");
}

#[test]
fn error_lists_all_unsupported_security_settings() {
    let variables = [("KAFKA_SSL_CLIENT_AUTH", "required"), ("KAFKA_PRINCIPAL_BUILDER_CLASS", "com.example.Builder")];
    assert_eq!(
        resolve_in_container(&variables).expect_err("both settings should be rejected"),
        "unsupported or unused security settings: principal.builder.class (environment variable \
         KAFKA_PRINCIPAL_BUILDER_CLASS), ssl.client.auth (environment variable KAFKA_SSL_CLIENT_AUTH); Chronik does \
         not implement these settings or no listener uses them, so they would not protect the broker; remove them or \
         reset them to their defaults"
    );
}

#[test]
fn dynamic_update_rejects_unsupported_security_settings() {
    let key = "principal.builder.class";
    let expected = DynamicConfigError::UnsupportedSecurity { key: key.to_owned() };
    assert_eq!(validate_dynamic(key, "com.example.Builder", false), Err(expected));
    // Validating the dynamic `ssl.client.auth` update alone succeeds. It is rejected only when the whole configuration
    // is resolved, because there is no TLS listener for it to apply to.
    for key in ["ssl.client.auth", "listener.name.plaintext.ssl.client.auth"] {
        assert_eq!(validate_dynamic(key, "required", false), Ok(()));
        let changed = Settings::defaults().with_dynamic([], [(key, "required")]);
        let error = BrokerConfig::resolve(&changed)
            .expect_err("ssl.client.auth should be rejected without a TLS listener")
            .to_string();
        assert!(error.contains(key) && error.contains("unsupported or unused security settings"), "{error}");
    }
}

/// If `listeners` is not set, the bind addresses are derived from the advertised listeners. An advertised loopback
/// address then binds only that address, unless `allow.insecure.listeners` permits unauthenticated access from other
/// hosts.
#[test]
fn derived_listeners_bind_loopback_unless_insecure() {
    let resolve = |variables: Variables| {
        let all = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let (settings, _) = Settings::parse(&[from_env(all).layer]).expect("each setting should be valid on its own");
        BrokerConfig::resolve(&settings).map(|config| listeners(&config)).map_err(|e| e.to_string())
    };
    let key = "KAFKA_ADVERTISED_LISTENERS";
    assert_eq!(
        resolve(&[(key, "PLAINTEXT://localhost:29092")]),
        Ok(vec!["PLAINTEXT localhost:29092 localhost:29092".to_owned()])
    );
    let error = resolve(&[(key, "PLAINTEXT://kafka:29092")])
        .expect_err("an unauthenticated non-loopback listener should be rejected");
    assert!(error.starts_with("advertised.listeners would expose 0.0.0.0:29092") && error.contains(key), "{error}");
    let error = resolve(&[(key, "PLAINTEXT://a:1,SSL://b:1"), ("KAFKA_ALLOW_INSECURE_LISTENERS", "true")]);
    assert!(error.expect_err("two listeners on one port should be rejected").contains("duplicate port 1 ("));
}
