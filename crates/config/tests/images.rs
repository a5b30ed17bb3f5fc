//! Settings as people give them to images of Kafka: what is open there is served here, and what is protected there is refused.

use chronik_config::{BrokerConfig, DynamicConfigError, Settings, from_env, validate_dynamic};
use chronik_security::sasl::Mechanism;

/// Names and values of environment variables.
type Variables<'a> = &'a [(&'a str, &'a str)];

const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// As the image starts a broker: its container's network says who reaches it.
fn started(variables: Variables) -> Result<BrokerConfig, String> {
    let open = [("KAFKA_ALLOW_INSECURE_LISTENERS", "true")];
    let all = variables.iter().chain(&open).map(|(name, value)| (name.to_string(), value.to_string()));
    let (settings, _) = Settings::parse(&[from_env(all).layer]).map_err(|e| e.to_string())?;
    BrokerConfig::resolve(&settings).map_err(|e| e.to_string())
}

/// `NAME address advertised`, the listeners for controllers left out.
fn listeners(config: &BrokerConfig) -> Vec<String> {
    let advertised = |l: &chronik_config::Listener| l.advertised.as_ref().map_or("-".to_owned(), ToString::to_string);
    let clients = config.listeners.iter().filter(|listener| !listener.controller);
    clients.map(|l| format!("{} {} {}", l.name, l.address, advertised(l))).collect()
}

#[test]
fn what_people_post_starts_and_listens_where_they_look() {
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
    let two_names = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
    let rows: [(Variables, &[&str]); 12] = [
        // apache/kafka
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
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", two_names),
                ("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"),
            ],
            &["PLAINTEXT_HOST 0.0.0.0:9092 localhost:9092", "PLAINTEXT 0.0.0.0:19092 broker:19092"],
        ),
        // Advertised listeners alone, which images make the listeners of.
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
        // bitnami/kafka, and an advertised listener without a host.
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
        // Behind one proxy: Kafka minds the ports of sockets only.
        (
            &[
                ("KAFKA_LISTENERS", "A://:1,B://:2"),
                ("KAFKA_ADVERTISED_LISTENERS", "A://proxy:9092,B://proxy:9092"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "A:PLAINTEXT,B:PLAINTEXT"),
            ],
            &["A 0.0.0.0:1 proxy:9092", "B 0.0.0.0:2 proxy:9092"],
        ),
        // Nothing, and what says the same as nothing.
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
        // An authorizer that lets everyone in, as tests of tools have it.
        (
            &[("KAFKA_AUTHORIZER_CLASS_NAME", STANDARD), ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
        (
            &[("KAFKA_AUTHORIZER_CLASS_NAME", STANDARD), ("KAFKA_SUPER_USERS", "User:admin; User:ANONYMOUS")],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
        (
            &[("KAFKA_SUPER_USERS", "User:admin"), ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")],
            &["PLAINTEXT 127.0.0.1:9092 -"],
        ),
    ];
    for (variables, expected) in rows {
        let all: Vec<_> = one_node.iter().chain(variables).copied().collect();
        let config = started(&all).unwrap_or_else(|error| panic!("{variables:?}: {error}"));
        assert_eq!(listeners(&config), expected, "{variables:?}");
    }
}

/// Each row asks for protection, some only half; none is served without.
#[test]
fn what_asks_for_protection_is_refused_with_the_way_out() {
    let everyone = ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true");
    let rows: [Variables; 16] = [
        &[("KAFKA_PRINCIPAL_BUILDER_CLASS", "com.example.Builder")],
        &[("KAFKA_LISTENER_NAME_PLAINTEXT_PRINCIPAL_BUILDER_CLASS", "com.example.Builder")],
        &[("KAFKA_SASL_JAAS_CONFIG", "com.example.Module required;")],
        &[("KAFKA_SASL_JAAS_CONFIG", "com.example.Module required;"), everyone],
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
        let error = started(variables).err().unwrap_or_else(|| panic!("served without protection: {variables:?}"));
        let names_the_way_out = error.contains("take out what is named here");
        assert!(names_the_way_out && error.contains("environment variable"), "{variables:?}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

/// As people secure Apache Kafka: the same is in force here, or the error says what is missing.
#[test]
fn sasl_listeners_are_taken_with_their_users() {
    let resolved = |variables: Variables| {
        let all = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let (settings, _) = Settings::parse(&[from_env(all).layer]).expect("allowed one by one");
        BrokerConfig::resolve(&settings).map_err(|error| error.to_string())
    };
    let listener = ("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:9092");
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"hunter2\" \
                 user_admin=\"hunter2\" user_ann=\"a;b\";";
    let narrowed = ("KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", plain);
    for login in [narrowed, ("KAFKA_SASL_JAAS_CONFIG", plain)] {
        let config = resolved(&[listener, ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-512"), login]);
        let sasl = config.expect("it is whole").listeners.remove(0).sasl.expect("it is a listener for SASL");
        assert_eq!(sasl.mechanisms, [Mechanism::Plain, Mechanism::ScramSha512]);
        let passwords: Vec<_> = sasl.passwords.iter().map(|(user, password)| (&**user, password.reveal())).collect();
        assert_eq!(passwords, [("admin", "hunter2"), ("ann", "a;b")]);
    }
    let exposed = ("KAFKA_LISTENERS", "SASL_PLAINTEXT://0.0.0.0:9092");
    let scram = ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-256");
    assert!(resolved(&[exposed, scram]).is_ok(), "passwords do not go over the wire");
    let rows: [(Variables, &str); 6] = [
        (&[listener], "offers GSSAPI"),
        (&[listener, ("KAFKA_SASL_ENABLED_MECHANISMS", "OAUTHBEARER")], "offers OAUTHBEARER"),
        (&[listener, ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN")], "nobody has a password"),
        (&[exposed, ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"), narrowed], "without TLS"),
        (&[listener, scram, ("KAFKA_LISTENER_NAME_OTHER_SASL_JAAS_CONFIG", plain)], "no such protection"),
        (&[listener, scram, ("KAFKA_SASL_JAAS_CONFIG", "no module hunter2")], "expected `required`"),
    ];
    for (variables, told) in rows {
        let error = resolved(variables).expect_err(told);
        assert!(error.contains(told) && !error.contains("hunter2"), "{variables:?}: {error}");
    }
}

/// A listener is not opened with less than it was given.
#[test]
fn a_listener_that_lacks_something_says_what() {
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
        let error = started(variables).err().unwrap_or_else(|| panic!("served with less: {variables:?}"));
        assert!(error.contains(part), "{variables:?}: {error}");
    }
}

/// What is left over from a broker with SSL and SASL listeners. Where there are none it protects nothing in Kafka either, and the image
/// starts with it.
#[test]
fn what_serves_other_listeners_is_passed_over_and_told() {
    let left_over = [
        ("KAFKA_SSL_PROTOCOL", "TLSv1.2"),
        ("KAFKA_SUPER_USERS", "User:admin"),
        // No keys: images make some of them.
        ("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks"),
        ("KAFKA_SSL_TRUSTSTORE_FILENAME", "b.jks"),
    ];
    // Such a listener would heed them.
    let heeded = [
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
        .chain(&heeded)
        .chain(&[("KAFKA_ALLOW_INSECURE_LISTENERS", "true")])
        .map(|(name, value)| (name.to_string(), value.to_string()));
    let (settings, warnings) = Settings::parse(&[from_env(all).layer]).expect("all are known");
    let config = BrokerConfig::resolve(&settings).expect("no protection is asked for");
    let told: Vec<String> = warnings.iter().chain(&config.unheeded(&settings)).map(ToString::to_string).collect();
    for (name, _) in left_over {
        assert_eq!(told.iter().filter(|line| line.contains(name)).count(), 1, "{name}: {told:?}");
    }
    assert!(!told.concat().contains("hunter2"), "{told:?}");
}

#[test]
fn all_that_asks_for_protection_is_named_at_once() {
    let asked = [("KAFKA_SSL_CLIENT_AUTH", "required"), ("KAFKA_PRINCIPAL_BUILDER_CLASS", "com.example.Builder")];
    assert_eq!(
        started(&asked).expect_err("no such protection"),
        "principal.builder.class (environment variable KAFKA_PRINCIPAL_BUILDER_CLASS), ssl.client.auth (environment variable \
         KAFKA_SSL_CLIENT_AUTH): there is no such protection here, or no listener that would use it, so whoever reaches this \
         broker might read and change everything; to start it all the same, take out what is named here or set it to its default"
    );
}

#[test]
fn no_protection_is_promised_while_running() {
    let key = "principal.builder.class";
    let refused = DynamicConfigError::Unprotected { key: key.to_owned() };
    assert_eq!(validate_dynamic(key, "com.example.Builder", false), Err(refused));
    // Whether any listener heeds it, all settings together tell.
    for key in ["ssl.client.auth", "listener.name.plaintext.ssl.client.auth"] {
        assert_eq!(validate_dynamic(key, "required", false), Ok(()));
        let changed = Settings::defaults().with_dynamic([], [(key, "required")]);
        let refused = BrokerConfig::resolve(&changed).expect_err("no listener has TLS").to_string();
        assert!(refused.contains(key) && refused.contains("no such protection"), "{refused}");
    }
}

/// Without consent to serve the network, what is advertised for this machine is listened to on this machine.
#[test]
fn listeners_that_follow_stay_on_this_machine_unless_allowed() {
    let resolve = |variables: Variables| {
        let all = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let (settings, _) = Settings::parse(&[from_env(all).layer]).expect("allowed one by one");
        BrokerConfig::resolve(&settings).map(|config| listeners(&config)).map_err(|e| e.to_string())
    };
    let key = "KAFKA_ADVERTISED_LISTENERS";
    assert_eq!(
        resolve(&[(key, "PLAINTEXT://localhost:29092")]),
        Ok(vec!["PLAINTEXT localhost:29092 localhost:29092".to_owned()])
    );
    let error = resolve(&[(key, "PLAINTEXT://kafka:29092")]).expect_err("for the network");
    assert!(error.starts_with("advertised.listeners would serve 0.0.0.0:29092") && error.contains(key), "{error}");
    let error = resolve(&[(key, "PLAINTEXT://a:1,SSL://b:1"), ("KAFKA_ALLOW_INSECURE_LISTENERS", "true")]);
    assert!(error.expect_err("one port").contains("port 1 is used twice"));
}
