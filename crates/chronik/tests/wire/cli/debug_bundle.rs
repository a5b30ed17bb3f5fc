//! Tests `chronik debug bundle`.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::cli::harness::{Cli, wait_until};
use crate::cli::tls::{keystore, truststore};
use crate::cli::users::SASL;
use crate::cluster::nodes::Nodes;
use crate::support::broker::{free_address, start_command};

/// Log lines of other programs. Every secret in them contains `S3CR3T`.
const LEAKY_LOG: &str = r#"S3CR3Tendofakeywhosestartwasrotatedaway
-----END PRIVATE KEY-----
+ export KAFKA_SSL_KEYSTORE_PASSWORD=S3CR3T with spaces
ssl.key.password = S3CR3T
delegation.token.secret.key: S3CR3T
KAFKA_DELEGATION_TOKEN_MASTER_KEY=S3CR3T
jwt.signing.key=S3CR3T
{"message":"sasl.jaas.config=x.ScramLoginModule required username=\"a\" password=\"S3CR3T\";"}
{"client_secret": "S3CR3T", "stored_key": "S3CR3T"}
x.PlainLoginModule required user_bob="S3CR3T"
    user_eve="S3CR3T";
kafka-configs.sh --add-config SCRAM-SHA-256=[iterations=4096,password=S3CR3T]
tool --password S3CR3T
Authorization: Basic S3CR3T==
rejected eyJhbGciOiJub25lIn0.S3CR3T.S3CR3T from a client
chronik start --join chronik-join.S3CR3T.S3CR3T.S3CR3T
fetching https://user:S3CR3T@example.com/keys
-----BEGIN ENCRYPTED PRIVATE KEY-----
S3CR3T+/
-----END ENCRYPTED PRIVATE KEY-----
{"pem":"-----BEGIN PRIVATE KEY-----\nS3CR3T\n-----END PRIVATE KEY-----"}
the client typed 4dm1n-pw
an ordinary last line
"#;

/// An extracted bundle.
struct Extracted(PathBuf);

impl Extracted {
    fn create(cli: &Cli, flags: &[&str]) -> Extracted {
        let (archive, dir) = (cli.temp_dir.join("bundle.tar.gz"), cli.temp_dir.join("bundle"));
        cli.run(0, &[&["debug", "bundle", "--file", &archive.display().to_string()], flags].concat());
        assert_eq!(archive.metadata().expect("the archive should exist").permissions().mode() & 0o777, 0o600);
        std::fs::create_dir(&dir).expect("directory should be created");
        let tar = Command::new("tar").arg("-xzf").arg(archive).arg("--strip-components=1").current_dir(&dir).status();
        assert!(tar.expect("tar should run").success());
        Extracted(dir)
    }

    fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.join(name)).unwrap_or_else(|e| panic!("{name}: {e}: {}", self.missing()))
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).expect(name)
    }

    fn missing(&self) -> Value {
        assert!(self.0.join("manifest.json").exists());
        self.json("manifest.json")["missing"].take()
    }

    /// Returns the lines of all files that contain `text`.
    fn search(&self, text: &str) -> String {
        let grep = Command::new("grep").args(["-rF", "-e", text]).arg(&self.0).output().expect("grep should run");
        String::from_utf8_lossy(&grep.stdout).into_owned()
    }
}

#[test]
fn bundle_describes_a_secured_broker_without_secrets_or_records() {
    let keystore = keystore("broker.jks");
    let mut settings = vec![
        "listener.security.protocol.map=PLAINTEXT:SASL_SSL",
        "http.security.listener.name=PLAINTEXT",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
        "delegation.token.secret.key=S3CR3T-for-tokens",
    ];
    settings.extend(SASL[1..].iter().copied().chain(keystore.lines()));
    // `Broker` cannot check the readiness of an HTTP port that uses TLS.
    let cli = Cli::without_broker();
    let (data, http) = (cli.temp_dir.join("data"), free_address().expect("a port should be free"));
    let address = cli.bootstrap.parse().expect("the address should be valid");
    let mut command = start_command(&data, address, http);
    command.args(settings.iter().flat_map(|setting| ["--set", setting]));
    let (_broker, node_log) = cli.spawn_with_log(command);
    let admin =
        format!("security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n{}\n{}", SASL[2], truststore("trust.jks"));
    let admin = cli.file("admin", &admin);
    let run = |args: &[&str], input| cli.run_with_input(0, &[args, &["--command-config", &admin]].concat(), input);
    run(&["ready", "--wait", "30s"], "");
    run(&["user", "add", "ann"], "S3CR3T-of-ann\n");
    run(&["acl", "add", "read", "--topic", "orders", "--allow", "ann"], "");
    run(&["topic", "create", "orders", "-c", "retention.ms=7000000"], "");
    run(&["produce", "orders", "-k", "S3CR3T-key", "-H", "h=S3CR3T"], "S3CR3T-value\n");
    run(&["group", "reset", "billing", "--topic", "orders", "--to", "earliest"], "");
    run(&["config", "set", "--client-metrics", "m", "metrics=https://user:S3CR3T@example.com"], "");
    let leaky_log = cli.file("other.log", LEAKY_LOG);
    let segment = data.join("orders-0/00000000000000000000.log").display().to_string();

    let bundle = Extracted::create(
        &cli,
        &["--command-config", &admin, "--timeout", "20s", "--log", &node_log, &leaky_log, &segment],
    );
    for secret in ["S3CR3T", "4dm1n-pw", "storepass", "keypass1", "PRIVATE KEY", &BASE64.encode("admin:4dm1n-pw")] {
        assert_eq!(bundle.search(secret), "");
    }
    let missing = bundle.missing();
    assert_eq!(
        missing,
        json!({ "logs/3-00000000000000000000.log": format!("cannot read {segment}: it is not a text file") })
    );
    assert!(bundle.text("logs/1-node.log").contains("CreateTopics"));
    assert!(bundle.text("logs/2-other.log").ends_with("the client typed [hidden]\nan ordinary last line\n"));
    let changes = bundle.json("metadata-changes.json");
    let records = |kind: &'static str| {
        changes.as_array().into_iter().flatten().filter(move |c| c["type"] == kind).map(|c| &c["record"])
    };
    assert!(records("Topic").any(|record| record["name"] == "orders"), "{changes}");
    assert!(records("Config").any(|record| record["value"] == "https://[hidden]example.com"), "{changes}");
    assert!(records("ScramCredential").count() > 0 && records("ScramCredential").all(Value::is_null), "{changes}");
    assert_eq!(records("OffsetCommit").count(), 0);

    assert_eq!(bundle.json("quorum.json")["controller"], 1);
    assert_eq!(bundle.json("topic-configs.json")["orders"][0]["value"], "7000000");
    assert_eq!(bundle.json("acls.json")[0]["principal"], "User:ann");
    assert_eq!(bundle.json("nodes/1/groups.json")["billing"]["committed_offsets"]["orders:0"], 0);
    assert_eq!(bundle.json("nodes/1/offsets.json")["orders:0"]["end_offset"], 1);
    assert!(bundle.json("nodes/1/log-dirs.json")[0]["replica_bytes"]["orders:0"].as_u64() > Some(0));
    assert!(bundle.text("nodes/1/configs.json").contains("ssl.keystore.password"));
    let http = format!("http/127.0.0.1_{}", http.port());
    assert_eq!(bundle.text(&format!("{http}/readyz.txt")), "200 OK\nready\n");
    assert!(bundle.text(&format!("{http}/metrics.txt")).contains(env!("CARGO_PKG_VERSION")));
}

#[test]
fn bundle_lists_what_a_cluster_without_a_majority_cannot_provide() {
    let mut nodes = Nodes::start(3, &[]);
    Cli::for_address(nodes.address(3).to_string()).run(0, &["topic", "create", "orders"]);
    nodes.pause(1);
    nodes.kill(2);
    wait_until("node 3 disconnects its clients", || nodes.log(3).contains("this node is isolated"));
    let cli = Cli::for_address(nodes.peers());
    let bundle = Extracted::create(&cli, &["--timeout", "3s"]);
    let missing = bundle.missing();
    let reason = |name: &str| missing[name].as_str().unwrap_or_else(|| panic!("{name} is not in {missing}"));
    assert!(reason("nodes/1/").contains("timed out") && reason("nodes/2/").contains("refused"), "{missing}");
    assert!(reason("quorum.json").contains("no active controller"), "{missing}");
    assert_eq!(bundle.json("cluster.json")["source"], nodes.address(3).to_string());
    for name in ["nodes/3/topics.json", "nodes/3/log-dirs.json", "metadata-changes.json", "topic-configs.json"] {
        assert!(bundle.text(name).contains("orders"), "{name}");
    }
    assert!(bundle.search("# TYPE").contains("metrics.txt"), "{missing}");
}

#[test]
fn bundle_is_written_without_a_broker_but_overwrites_no_file() {
    let cli = Cli::without_broker();
    let log = cli.file("node.log", "the last words\n");
    let bundle = Extracted::create(&cli, &["--http", &cli.bootstrap, "--log", &log, "/no/such/file"]);
    let missing = bundle.missing();
    assert!(missing["cluster.json"].as_str().is_some_and(|reason| reason.contains("refused")), "{missing}");
    assert_eq!(missing.as_object().map(|missing| missing.len()), Some(3), "{missing}");
    assert_eq!(bundle.text("logs/1-node.log"), "the last words\n");
    assert!(cli.run(1, &["debug", "bundle", "--file", &log]).err.contains("already exists"));
}
