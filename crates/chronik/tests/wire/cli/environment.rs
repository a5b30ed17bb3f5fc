//! Tests of configuration through environment variables and the container image's entrypoint.

use std::net::SocketAddr;
use std::time::Duration;

use crate::support::broker::{Broker, free_address};
use crate::support::conn::Conn;
use crate::support::requests::{METADATA, metadata};
use crate::support::responses;

use crate::cli::harness::Cli;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

/// For the bootstrap address, the command-line flag overrides the environment variable, which overrides the config
/// file. An empty variable is ignored.
#[test]
fn bootstrap_precedence_is_flag_then_env_then_file() {
    let cli = Cli::start();
    let unreachable = free_address().expect("a port should be free").to_string();
    let (valid_env, unreachable_env) =
        (("CHRONIK_BOOTSTRAP", cli.bootstrap.as_str()), ("CHRONIK_BOOTSTRAP", unreachable.as_str()));
    let file = |address: &str| cli.file(address, &format!("bootstrap.servers={address}\n"));
    let list = ["topic", "list"];
    cli.run_with_env(0, &[valid_env], &list);
    cli.run_with_env(1, &[unreachable_env], &list);
    cli.run_with_env(0, &[unreachable_env], &["topic", "list", "--bootstrap", &cli.bootstrap]);
    cli.run_with_env(0, &[valid_env], &["topic", "list", "--command-config", &file(&unreachable)]);
    cli.run_with_env(0, &[("CHRONIK_BOOTSTRAP", "")], &["topic", "list", "--command-config", &file(&cli.bootstrap)]);
    assert!(cli.run_with_env(2, &[("CHRONIK_BOOTSTRAP", "nowhere")], &list).err.contains("HOST:PORT"));
}

#[test]
fn initial_topics_and_cluster_id_come_from_env() {
    let variables = [("KAFKA_CREATE_TOPICS", "orders:3:1, keys:1:1:compact"), ("CLUSTER_ID", CLUSTER_ID)];
    let broker = Broker::start_with_env(&variables).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let listed = cli.tool(0, "kafka-topics.sh", &["--list"], "");
    assert_eq!(listed.lines(), ["__consumer_offsets", "__meta", "__transaction_state", "keys", "orders"]);
    let orders = cli.tool(0, "kafka-topics.sh", &["--describe", "--topic", "orders"], "");
    assert!(orders.out.contains("PartitionCount: 3"), "{}", orders.out);
    let keys = cli.tool(0, "kafka-topics.sh", &["--describe", "--topic", "keys"], "");
    assert!(keys.out.contains("cleanup.policy=compact"), "{}", keys.out);
    assert!(cli.run(0, &["cluster", "status"]).out.contains(CLUSTER_ID));
}

#[test]
fn invalid_env_values_are_configuration_errors() {
    let cli = Cli::without_broker();
    let start =
        |dir: &str| vec!["start".to_owned(), "--data-dir".to_owned(), cli.temp_dir.join(dir).display().to_string()];
    for (variable, value, expected) in [
        ("KAFKA_CREATE_TOPICS", "a:x", "KAFKA_CREATE_TOPICS: 'a:x': the number of partitions must be above 0"),
        ("KAFKA_CREATE_TOPICS", "a,a", "topic 'a' is listed more than once"),
        ("CLUSTER_ID", "two\nlines", "is not a valid cluster ID: it must be 1 to"),
        ("CLUSTER_ID", "a\\u0062", "bytes long, without backslashes"),
        ("KAFKA_LISTENERS", "PLAINTEXT://192.0.2.1:9092", "192.0.2.1:9092 is not an address of this machine"),
    ] {
        let args = [start("never"), ["--insecure", "--http", "127.0.0.1:0"].map(String::from).to_vec()].concat();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let output = cli.run_with_env(78, &[(variable, value)], &args);
        assert!(output.err.contains(expected), "{output:?}");
    }
}

#[test]
fn failure_to_create_initial_topic_aborts_startup() {
    let error = Broker::start_with_env(&[("KAFKA_CREATE_TOPICS", "a:1:3")])
        .expect_err("a single broker should reject replication factor 3");
    assert!(error.to_string().contains("cannot create topic 'a' listed in KAFKA_CREATE_TOPICS"), "{error}");
}

#[test]
fn broker_works_with_logging_reduced_or_off() {
    for level in ["warn", "off"] {
        let broker = Broker::start_with_env(&[("CHRONIK_LOG", level)]).expect("broker should start");
        let cli = Cli::for_address(broker.address.to_string());
        cli.run(0, &["topic", "create", "t"]);
        cli.run(0, &["topic", "describe", "t"]);
    }
}

#[test]
fn json_log_has_one_object_for_each_event() {
    let broker = Broker::start_with_env(&[("CHRONIK_LOG_FORMAT", "json")]).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    cli.run_with_input(0, &["produce", "t"], "value\n");
    cli.run(0, &["config", "set", "--topic", "t", "retention.ms=86400000"]);
    let consumer = cli.spawn(&["consume", "t", "-g", "readers"]);
    assert!(broker.wait_for_log(0, r#""joined":"#, Duration::from_secs(30)), "{}", broker.log());
    assert_eq!(consumer.stop("-TERM"), 0);
    assert!(broker.wait_for_log(0, r#""removed":"#, Duration::from_secs(30)), "{}", broker.log());
    cli.run(0, &["topic", "delete", "t"]);
    let log = broker.log();
    let events = log.lines().filter(|line| line.starts_with('{'));
    let events: Vec<serde_json::Value> = events.map(|line| serde_json::from_str(line).expect(line)).collect();
    let count = |field: &str, value: &str| events.iter().filter(|event| event[field] == value).count();
    let counts = [count("api", "IncrementalAlterConfigs"), count("api", "DeleteTopics"), count("level", "WARN")];
    assert_eq!(counts, [1, 1, 0], "{log}");
}

#[test]
fn wildcard_listener_accepts_ipv4_and_ipv6() {
    let cli = Cli::without_broker();
    let port = free_address().expect("a port should be free").port();
    let (listener, data) = (format!(":{port}"), cli.temp_dir.join("data").display().to_string());
    let _broker = cli.spawn_plain(&["start", "--insecure", "--listen", &listener, "--http", "", "--data-dir", &data]);
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    for host in ["127.0.0.1", "[::1]"].into_iter().take(1 + usize::from(has_ipv6)) {
        let cli = Cli::for_address(format!("{host}:{port}"));
        cli.run(0, &["ready", "--wait", "30s"]);
        cli.run_with_input(0, &["produce", "t"], "value\n");
    }
}

/// Uses settings that are common in Docker Compose files: the `KAFKA_CFG_` variables of another Kafka image, and a
/// cluster ID that is not the canonical base64 encoding of a UUID.
#[test]
fn image_accepts_common_compose_settings() {
    let address = free_address().expect("a port should be free");
    let listeners = format!("CLIENT://{address}");
    let variables = [
        ("CLUSTER_ID", "MkU3OEVBNTcwNTJENDM2Qk"),
        ("KAFKA_CFG_LISTENERS", &listeners),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:PLAINTEXT"),
    ];
    let _started = Broker::start_via_entrypoint(address, &variables).expect("broker should start");
    assert_eq!(advertised_address(address), (address.ip().to_string(), i32::from(address.port())));
}

/// Uses the variables that Testcontainers sets for an Apache Kafka image, but with loopback listeners.
#[test]
fn image_works_with_testcontainers_settings() {
    let [plaintext, broker, controller] = [(); 3].map(|()| free_address().expect("a port should be free"));
    let listeners = format!("PLAINTEXT://{plaintext},BROKER://{broker},CONTROLLER://{controller}");
    let variables = [
        ("CLUSTER_ID", CLUSTER_ID),
        ("KAFKA_LISTENERS", &listeners),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:32768,BROKER://3f2a9c1d:9093"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:9094"),
        ("KAFKA_NODE_ID", "1"),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
        ("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS", "1"),
        ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
        ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
        ("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", "9223372036854775807"),
        ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
    ];
    let started = Broker::start_via_entrypoint(plaintext, &variables).expect("broker should start");
    assert!(started.wait_for_log(0, "Transitioning from RECOVERY to RUNNING", Duration::from_secs(10)));
    assert_eq!(advertised_address(plaintext), ("localhost".to_owned(), 32768));
    assert_eq!(advertised_address(broker), ("3f2a9c1d".to_owned(), 9093));
}

/// Like other Kafka images, the entrypoint derives `listeners` from `advertised.listeners` if only the latter is set.
#[test]
fn listeners_are_derived_from_advertised_listeners() {
    let [inside, outside] = [(); 2].map(|()| free_address().expect("a port should be free"));
    let advertised = format!("INSIDE://{inside},OUTSIDE://{outside}");
    let variables = [
        ("CLUSTER_ID", "any text, ünï"),
        ("KAFKA_ADVERTISED_LISTENERS", advertised.as_str()),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT"),
        // A test broker must not be reachable from other machines.
        ("KAFKA_ALLOW_INSECURE_LISTENERS", "false"),
    ];
    let _started = Broker::start_via_entrypoint(inside, &variables).expect("broker should start");
    for address in [inside, outside] {
        assert_eq!(advertised_address(address), (address.ip().to_string(), i32::from(address.port())));
    }
    assert!(Cli::for_address(inside.to_string()).run(0, &["cluster", "status"]).out.contains("any text, ünï"));
}

/// The container image supplies its defaults as environment variables, which must not override a mounted config file.
#[test]
fn image_uses_a_mounted_config_file() {
    let address = free_address().expect("a port should be free");
    let text = format!("listeners = PLAINTEXT://{address}\nadvertised.listeners: PLAINTEXT://localhost:32768\n");
    let files = Cli::without_broker();
    let mounted = files.file("server.properties", &text);
    let _started = Broker::start_via_entrypoint(address, &[("MOUNTED_CONFIG", &mounted)]).expect("broker should start");
    assert_eq!(advertised_address(address), ("localhost".to_owned(), 32768));
}

#[test]
fn empty_advertised_host_defaults_to_the_host_name() {
    let address = free_address().expect("a port should be free");
    let listeners = format!("PLAINTEXT://{address}");
    let variables = [("KAFKA_LISTENERS", listeners.as_str()), ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://:9092")];
    let _started = Broker::start_via_entrypoint(address, &variables).expect("broker should start");
    let name = std::process::Command::new("uname").arg("-n").output().expect("uname should run").stdout;
    assert_eq!(advertised_address(address), (String::from_utf8_lossy(&name).trim().to_owned(), 9092));
}

/// An unsupported security setting must abort startup. This also applies to the container image, although it allows
/// unauthenticated listeners.
#[test]
fn unsupported_security_settings_abort_startup() {
    let builder = ("KAFKA_PRINCIPAL_BUILDER_CLASS", "com.example.Builder");
    let cli = Cli::without_broker();
    let dir = cli.temp_dir.join("never").display().to_string();
    let output = cli.run_with_env(78, &[builder], &["start", "--insecure", "--data-dir", &dir]);
    assert!(
        output.err.contains("principal.builder.class") && output.err.contains("remove them or reset them"),
        "{output:?}"
    );
    let address = free_address().expect("a port should be free");
    let listeners = format!("PLAINTEXT://{address}");
    for variable in [builder, ("KAFKA_CFG_SSL_CLIENT_AUTH", "required"), ("KAFKA_CLIENT_USERS", "user")] {
        let error = Broker::start_via_entrypoint(address, &[("KAFKA_LISTENERS", &listeners), variable])
            .expect_err("an unenforced security setting should abort startup");
        assert!(error.to_string().contains("unsupported or unused security settings"), "{error}");
    }
}

/// Returns the (host, port) that the listener at `address` advertises in Metadata responses.
fn advertised_address(address: SocketAddr) -> (String, i32) {
    let response =
        Conn::open(address).expect("connection should open").call(METADATA, 12, &metadata(12, Some(&[]), false));
    let broker = responses::metadata(12, &response.expect("request should get a response"))
        .expect("response should parse")
        .brokers
        .remove(0);
    (broker.1, broker.2)
}

/// Passwords in the JAAS setting can come from config providers. The container entrypoint must pass on that setting's
/// environment variable, although its name contains hyphens (`SCRAM-SHA-256`) and some shells drop such variables.
#[test]
fn image_resolves_passwords_from_config_providers() {
    let address = free_address().expect("a port should be free");
    let (cli, listeners) = (Cli::for_address(address.to_string()), format!("SASL_PLAINTEXT://{address}"));
    let jaas_entry = |password: &str| {
        format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"a\" password=\"{password}\";"
        )
    };
    let start = |class: &str, reference: &str| {
        let (jaas_config, class) = (jaas_entry(reference), format!("org.apache.kafka.common.config.provider.{class}"));
        let variables = [
            ("KAFKA_LISTENERS", &*listeners),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-256"),
            ("KAFKA_LISTENER_NAME_SASL__PLAINTEXT_SCRAM-SHA-256_SASL_JAAS_CONFIG", &jaas_config),
            ("KAFKA_CONFIG_PROVIDERS", "kept"),
            ("KAFKA_CONFIG_PROVIDERS_KEPT_CLASS", &class),
            ("KEPT", "secret"),
        ];
        Broker::start_via_entrypoint(address, &variables)
    };
    let (properties, key_file) = (cli.file("secrets.properties", "other=x\nkey = secret\n"), cli.file("key", "secret"));
    let directory = key_file.strip_suffix("/key").expect("path should have the expected form");
    for (class, reference) in [
        ("EnvVarConfigProvider", "${kept:KEPT}".to_owned()),
        ("FileConfigProvider", format!("${{kept:{properties}:key}}")),
        ("DirectoryConfigProvider", format!("${{kept:{directory}:key}}")),
    ] {
        let missing = reference.replace('}', "_not}");
        let error = start(class, &missing).err().map(|e| e.to_string()).unwrap_or_default();
        assert!(error.contains("sasl.jaas.config") && error.contains("_not"), "{missing}: {error}");
        let _broker = start(class, &reference).unwrap_or_else(|e| panic!("{e}"));
        for (code, password) in [(0, "secret"), (1, &reference)] {
            let text = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={}\n",
                jaas_entry(password)
            );
            cli.run(code, &["topic", "list", "--command-config", &cli.file("client", &text)]);
        }
    }
}
