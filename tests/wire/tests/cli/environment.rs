//! What the environment asks of a broker at its start.

use std::net::SocketAddr;
use std::time::Duration;

use chronik_wire_tests::broker::{Broker, free_address};
use chronik_wire_tests::conn::Conn;
use chronik_wire_tests::requests::{METADATA, metadata};
use chronik_wire_tests::responses;

use crate::cli::Cli;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

/// A flag says more than a variable, a variable more than a file, and an empty one nothing.
#[test]
fn a_variable_names_the_cluster() {
    let cli = Cli::start();
    let nobody = free_address().expect("a free port").to_string();
    let (there, elsewhere) = (("CHRONIK_BOOTSTRAP", cli.bootstrap.as_str()), ("CHRONIK_BOOTSTRAP", nobody.as_str()));
    let file = |address: &str| cli.file(address, &format!("bootstrap.servers={address}\n"));
    let list = ["topic", "list"];
    cli.run_in(0, &[there], &list);
    cli.run_in(1, &[elsewhere], &list);
    cli.run_in(0, &[elsewhere], &["topic", "list", "--bootstrap", &cli.bootstrap]);
    cli.run_in(0, &[there], &["topic", "list", "--command-config", &file(&nobody)]);
    cli.run_in(0, &[("CHRONIK_BOOTSTRAP", "")], &["topic", "list", "--command-config", &file(&cli.bootstrap)]);
    assert!(cli.run_in(2, &[("CHRONIK_BOOTSTRAP", "nowhere")], &list).err.contains("HOST:PORT"));
}

#[test]
fn topics_and_the_cluster_id_are_there_from_the_start() {
    let variables = [("KAFKA_CREATE_TOPICS", "orders:3:1, keys:1:1:compact"), ("CLUSTER_ID", CLUSTER_ID)];
    let broker = Broker::start_in(&variables).expect("a broker");
    let cli = Cli::to(broker.address.to_string());
    let listed = cli.tool(0, "kafka-topics.sh", &["--list"], "");
    assert_eq!(listed.lines(), ["__meta", "keys", "orders"]);
    let orders = cli.tool(0, "kafka-topics.sh", &["--describe", "--topic", "orders"], "");
    assert!(orders.out.contains("PartitionCount: 3"), "{}", orders.out);
    let keys = cli.tool(0, "kafka-topics.sh", &["--describe", "--topic", "keys"], "");
    assert!(keys.out.contains("cleanup.policy=compact"), "{}", keys.out);
    assert!(cli.run(0, &["cluster", "status"]).out.contains(CLUSTER_ID));
}

#[test]
fn what_makes_no_sense_is_a_configuration_error() {
    let cli = Cli::to_nobody();
    let start =
        |dir: &str| vec!["start".to_owned(), "--data-dir".to_owned(), cli.scratch.join(dir).display().to_string()];
    for (variable, value, told) in [
        ("KAFKA_CREATE_TOPICS", "a:x", "KAFKA_CREATE_TOPICS: 'a:x': the number of partitions must be above 0"),
        ("KAFKA_CREATE_TOPICS", "a,a", "topic 'a' is given twice"),
        ("CLUSTER_ID", "two\nlines", "is not a cluster id: one line of text"),
        ("CLUSTER_ID", "a\\u0062", "is not a cluster id: one line of text without backslashes"),
        ("KAFKA_LISTENERS", "PLAINTEXT://192.0.2.1:9092", "192.0.2.1:9092 is no address of this machine"),
    ] {
        let args = [start("never"), ["--insecure", "--http", "127.0.0.1:0"].map(String::from).to_vec()].concat();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let ended = cli.run_in(78, &[(variable, value)], &args);
        assert!(ended.err.contains(told), "{ended:?}");
    }
}

#[test]
fn a_topic_that_cannot_be_made_ends_the_start() {
    let error = Broker::start_in(&[("KAFKA_CREATE_TOPICS", "a:1:3")]).expect_err("one broker holds no three replicas");
    assert!(error.to_string().contains("cannot create the topic 'a' of KAFKA_CREATE_TOPICS"), "{error}");
}

#[test]
fn a_broker_that_logs_little_goes_on() {
    for level in ["warn", "off"] {
        let broker = Broker::start_in(&[("CHRONIK_LOG", level)]).expect("a broker");
        let cli = Cli::to(broker.address.to_string());
        cli.run(0, &["topic", "create", "t"]);
        cli.run(0, &["topic", "describe", "t"]);
    }
}

/// A cluster id out of many a compose file, whose last digit has bits that no UUID has, and listeners in another image's form.
#[test]
fn the_image_takes_what_people_have() {
    let address = free_address().expect("a free port");
    let listeners = format!("CLIENT://{address}");
    let variables = [
        ("CLUSTER_ID", "MkU3OEVBNTcwNTJENDM2Qk"),
        ("KAFKA_CFG_LISTENERS", &listeners),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:PLAINTEXT"),
    ];
    let _started = Broker::start_as_image(address, &variables).expect("a broker");
    assert_eq!(told_by(address), (address.ip().to_string(), i32::from(address.port())));
}

/// What Testcontainers gives an image of Apache Kafka, but for addresses that only this machine reaches.
#[test]
fn testcontainers_finds_its_broker() {
    let [plaintext, broker, controller] = [(); 3].map(|()| free_address().expect("a free port"));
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
    let started = Broker::start_as_image(plaintext, &variables).expect("a broker");
    assert!(started.logs_within(0, "Transitioning from RECOVERY to RUNNING", Duration::from_secs(10)));
    assert_eq!(told_by(plaintext), ("localhost".to_owned(), 32768));
    assert_eq!(told_by(broker), ("3f2a9c1d".to_owned(), 9093));
}

/// As images of Kafka have it: the broker listens beneath what it advertises.
#[test]
fn listeners_follow_from_the_advertised_ones() {
    let [inside, outside] = [(); 2].map(|()| free_address().expect("a free port"));
    let advertised = format!("INSIDE://{inside},OUTSIDE://{outside}");
    let variables = [
        ("CLUSTER_ID", "any text, ünï"),
        ("KAFKA_ADVERTISED_LISTENERS", advertised.as_str()),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT"),
        // Only this machine is to reach a test.
        ("KAFKA_ALLOW_INSECURE_LISTENERS", "false"),
    ];
    let _started = Broker::start_as_image(inside, &variables).expect("a broker");
    for address in [inside, outside] {
        assert_eq!(told_by(address), (address.ip().to_string(), i32::from(address.port())));
    }
    assert!(Cli::to(inside.to_string()).run(0, &["cluster", "status"]).out.contains("any text, ünï"));
}

/// The image's own defaults are variables, which would outdo the file.
#[test]
fn the_image_heeds_a_mounted_file() {
    let address = free_address().expect("a free port");
    let text = format!("listeners = PLAINTEXT://{address}\nadvertised.listeners: PLAINTEXT://localhost:32768\n");
    let files = Cli::to_nobody();
    let mounted = files.file("server.properties", &text);
    let _started = Broker::start_as_image(address, &[("MOUNTED_CONFIG", &mounted)]).expect("a broker");
    assert_eq!(told_by(address), ("localhost".to_owned(), 32768));
}

/// `PLAINTEXT://:9092`: under the name of this machine.
#[test]
fn an_advertised_listener_without_a_host_is_this_machines() {
    let address = free_address().expect("a free port");
    let listeners = format!("PLAINTEXT://{address}");
    let variables = [("KAFKA_LISTENERS", listeners.as_str()), ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://:9092")];
    let _started = Broker::start_as_image(address, &variables).expect("a broker");
    let name = std::process::Command::new("uname").arg("-n").output().expect("a name").stdout;
    assert_eq!(told_by(address), (String::from_utf8_lossy(&name).trim().to_owned(), 9092));
}

/// Neither alone nor in the image, whose network is open to whoever its container lets in.
#[test]
fn settings_that_ask_for_protection_start_no_open_broker() {
    let builder = ("KAFKA_PRINCIPAL_BUILDER_CLASS", "com.example.Builder");
    let cli = Cli::to_nobody();
    let dir = cli.scratch.join("never").display().to_string();
    let ended = cli.run_in(78, &[builder], &["start", "--insecure", "--data-dir", &dir]);
    assert!(ended.err.contains("principal.builder.class") && ended.err.contains("take out what is named"), "{ended:?}");
    let address = free_address().expect("a free port");
    let listeners = format!("PLAINTEXT://{address}");
    for asks in [builder, ("KAFKA_CFG_SSL_CLIENT_AUTH", "required"), ("KAFKA_CLIENT_USERS", "user")] {
        let error = Broker::start_as_image(address, &[("KAFKA_LISTENERS", &listeners), asks]).expect_err("open to all");
        assert!(error.to_string().contains("there is no such protection here"), "{error}");
    }
}

/// Where a client that asks this address is sent.
fn told_by(address: SocketAddr) -> (String, i32) {
    let answer = Conn::open(address).expect("a connection").call(METADATA, 12, &metadata(12, Some(&[]), false));
    let told = responses::metadata(12, &answer.expect("an answer")).expect("readable").brokers.remove(0);
    (told.1, told.2)
}

/// The name of the mechanism has hyphens, which some shells drop a variable for.
#[test]
fn the_image_takes_a_password_from_where_it_is_kept() {
    let address = free_address().expect("a free port");
    let (cli, listeners) = (Cli::to(address.to_string()), format!("SASL_PLAINTEXT://{address}"));
    let login = |password: &str| {
        format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"a\" password=\"{password}\";"
        )
    };
    let start = |class: &str, reference: &str| {
        let (of_broker, class) = (login(reference), format!("org.apache.kafka.common.config.provider.{class}"));
        let variables = [
            ("KAFKA_LISTENERS", &*listeners),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-256"),
            ("KAFKA_LISTENER_NAME_SASL__PLAINTEXT_SCRAM-SHA-256_SASL_JAAS_CONFIG", &of_broker),
            ("KAFKA_CONFIG_PROVIDERS", "kept"),
            ("KAFKA_CONFIG_PROVIDERS_KEPT_CLASS", &class),
            ("KEPT", "secret"),
        ];
        Broker::start_as_image(address, &variables)
    };
    let (properties, alone) = (cli.file("secrets.properties", "other=x\nkey = secret\n"), cli.file("key", "secret"));
    let directory = alone.strip_suffix("/key").expect("a path");
    for (class, reference) in [
        ("EnvVarConfigProvider", "${kept:KEPT}".to_owned()),
        ("FileConfigProvider", format!("${{kept:{properties}:key}}")),
        ("DirectoryConfigProvider", format!("${{kept:{directory}:key}}")),
    ] {
        let missing = reference.replace('}', "_not}");
        let refusal = start(class, &missing).err().map(|e| e.to_string()).unwrap_or_default();
        assert!(refusal.contains("sasl.jaas.config") && refusal.contains("_not"), "{missing}: {refusal}");
        let _broker = start(class, &reference).unwrap_or_else(|e| panic!("{e}"));
        for (code, password) in [(0, "secret"), (1, &reference)] {
            let text = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={}\n",
                login(password)
            );
            cli.run(code, &["topic", "list", "--command-config", &cli.file("client", &text)]);
        }
    }
}
