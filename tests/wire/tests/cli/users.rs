//! Who may log in where the listener asks, and what the command line does about it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use chronik_protocol::request;
use chronik_wire_tests::broker::Broker;

use crate::cli::Cli;

pub const SASL: [&str; 3] = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
    "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"first\";",
];

/// A file with a client's settings, as Kafka's tools take them.
pub fn login(cli: &Cli, mechanism: &str, user: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let settings = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config=org.apache.kafka.common.security.{module} \
         required username=\"{user}\" password=\"{password}\";\n"
    );
    cli.file(&format!("{user}-{password}-{mechanism}"), &settings)
}

#[test]
fn only_who_has_a_password_is_let_in() {
    let broker = Broker::start_with(&SASL).expect("a broker");
    let cli = Cli::to(broker.address.to_string());
    let topics = |code: i32, file: &str| cli.run(code, &["topic", "list", "--command-config", file]);
    let admin = login(&cli, "SCRAM-SHA-512", "admin", "first");
    topics(0, &admin);
    cli.run_given(0, &["user", "add", "ann", "--command-config", &admin], "secret\n");
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        topics(0, &login(&cli, mechanism, "ann", "secret"));
    }
    let refused = topics(1, &login(&cli, "SCRAM-SHA-256", "ann", "wr0ng")).err;
    assert!(refused.contains("SASL_AUTHENTICATION_FAILED: Authentication failed"), "{refused}");
    // Nobody learns who exists.
    assert_eq!(refused, topics(1, &login(&cli, "SCRAM-SHA-256", "eve", "wr0ng")).err);
    let refused = topics(1, &login(&cli, "PLAIN", "ann", "secret")).err;
    assert!(refused.contains("the broker takes SCRAM-SHA-256, SCRAM-SHA-512, not PLAIN"), "{refused}");
    // Whoever says nothing of who it is.
    let refused = cli.run(1, &["topic", "list"]).err;
    assert!(refused.contains("has to log in"), "{refused}");
    let log = broker.log();
    for secret in ["first", "secret", "wr0ng"] {
        assert!(!log.contains(secret), "{log}");
    }
    cli.run(0, &["user", "remove", "ann", "--command-config", &admin]);
    topics(1, &login(&cli, "SCRAM-SHA-256", "ann", "secret"));
    let left = cli.run(0, &["user", "list", "--command-config", &admin]).lines();
    assert_eq!(left[left.len() - 2..], ["admin SCRAM-SHA-256 4096", "admin SCRAM-SHA-512 4096"]);
}

/// What anybody is told who begins to log in under a name.
fn salt_of(broker: &Broker, user: &str) -> Vec<u8> {
    let mut conn = broker.connect().expect("a connection");
    let handshake = SaslHandshakeRequest::default().with_mechanism("SCRAM-SHA-256".into());
    let first = SaslAuthenticateRequest::default().with_auth_bytes(format!("n,,n={user},r=nonce").into());
    conn.send(&request::encode(&handshake, 1, 1, "salts").expect("a request")).expect("sent");
    conn.recv().expect("an answer");
    conn.send(&request::encode(&first, 1, 2, "salts").expect("a request")).expect("sent");
    let answer = request::decode_response::<SaslAuthenticateRequest>(conn.recv().expect("an answer").into(), 1);
    let told = String::from_utf8(answer.expect("readable").1.auth_bytes.to_vec()).expect("text");
    BASE64.decode(told.split(',').find_map(|part| part.strip_prefix("s=")).expect("a salt")).expect("Base64")
}

/// Those of users were UUIDs, of which six bits are always the same, and those of nobody were not.
#[test]
fn no_bit_of_a_salt_tells_whether_there_is_such_a_user() {
    let broker = Broker::start_with(&SASL).expect("a broker");
    let cli = Cli::to(broker.address.to_string());
    let admin = login(&cli, "SCRAM-SHA-256", "admin", "first");
    // By chance a bit is the same in so many once in eight million times.
    let names = |kind: &str| Vec::from_iter((0..32).map(|number| format!("{kind}-{number}")));
    for name in names("user") {
        cli.run_given(0, &["user", "add", &name, "--command-config", &admin], "secret\n");
    }
    for kind in ["user", "nobody"] {
        let salts = names(kind).into_iter().map(|name| salt_of(&broker, &name).try_into().expect("16 bytes"));
        let (ones, zeros) =
            salts.map(u128::from_be_bytes).fold((0, 0), |(ones, zeros), salt| (ones | salt, zeros | !salt));
        assert_eq!((ones, zeros), (u128::MAX, u128::MAX), "{kind}");
    }
}

/// As scripts for Kafka make users.
#[test]
fn kafka_configs_sets_passwords() {
    let broker = Broker::start_with(&SASL).expect("a broker");
    let cli = Cli::to(broker.address.to_string());
    let admin = login(&cli, "SCRAM-SHA-256", "admin", "first");
    let configs = |code: i32, args: &[&str]| {
        let args = [&["--command-config", &admin, "--entity-type", "users"], args].concat();
        cli.tool(code, "kafka-configs.sh", &args, "")
    };
    let password = "SCRAM-SHA-256=[iterations=8192,password=alice-secret]";
    let done = configs(0, &["--entity-name", "alice", "--alter", "--add-config", password]);
    assert_eq!(done.out, "Completed updating config for user alice.\n");
    let described = configs(0, &["--entity-name", "alice", "--describe"]);
    assert_eq!(
        described.out,
        "SCRAM credential configs for user-principal 'alice' are SCRAM-SHA-256=iterations=8192\n"
    );
    cli.run(0, &["topic", "list", "--command-config", &login(&cli, "SCRAM-SHA-256", "alice", "alice-secret")]);
    configs(1, &["--entity-name", "alice", "--alter", "--add-config", "SCRAM-SHA-256=[iterations=1,password=x]"]);
    configs(0, &["--entity-name", "alice", "--alter", "--delete-config", "SCRAM-SHA-256"]);
    assert_eq!(configs(0, &["--entity-name", "alice", "--describe"]).out, "");
}
