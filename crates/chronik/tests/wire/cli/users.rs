//! Tests of SASL authentication and of managing SCRAM users from the command line.

use crate::support::broker::Broker;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use chronik_protocol::request;

use crate::cli::harness::Cli;

pub const SASL: [&str; 3] = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
    "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"4dm1n-pw\";",
];

/// Writes a client properties file with these SASL credentials and returns its path.
pub fn client_config(cli: &Cli, mechanism: &str, user: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let settings = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config=org.apache.kafka.common.security.{module} \
         required username=\"{user}\" password=\"{password}\";\n"
    );
    cli.file(&format!("{user}-{password}-{mechanism}"), &settings)
}

#[test]
fn only_clients_with_valid_credentials_are_accepted() {
    let broker = Broker::start_with(&SASL).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let topics = |code: i32, file: &str| cli.run(code, &["topic", "list", "--command-config", file]);
    let admin = client_config(&cli, "SCRAM-SHA-512", "admin", "4dm1n-pw");
    topics(0, &admin);
    cli.run_with_input(0, &["user", "add", "ann", "--command-config", &admin], "s3cr3t\n");
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        topics(0, &client_config(&cli, mechanism, "ann", "s3cr3t"));
    }
    let rejected = topics(1, &client_config(&cli, "SCRAM-SHA-256", "ann", "wr0ng")).err;
    assert!(rejected.contains("SASL_AUTHENTICATION_FAILED: Authentication failed"), "{rejected}");
    // An unknown user gets the same error as a wrong password, so user names cannot be enumerated.
    assert_eq!(rejected, topics(1, &client_config(&cli, "SCRAM-SHA-256", "eve", "wr0ng")).err);
    let rejected = topics(1, &client_config(&cli, "PLAIN", "ann", "s3cr3t")).err;
    assert!(
        rejected.contains("the broker supports only the SASL mechanisms SCRAM-SHA-256, SCRAM-SHA-512, not PLAIN"),
        "{rejected}"
    );
    // A client that does not authenticate is disconnected.
    let rejected = cli.run(1, &["topic", "list"]).err;
    assert!(rejected.contains("requires authentication"), "{rejected}");
    let log = broker.log();
    for secret in ["4dm1n-pw", "s3cr3t", "wr0ng"] {
        assert!(!log.contains(secret), "{log}");
    }
    cli.run(0, &["user", "remove", "ann", "--command-config", &admin]);
    topics(1, &client_config(&cli, "SCRAM-SHA-256", "ann", "s3cr3t"));
    let remaining = cli.run(0, &["user", "list", "--command-config", &admin]).lines();
    assert_eq!(remaining[remaining.len() - 2..], ["admin SCRAM-SHA-256 4096", "admin SCRAM-SHA-512 4096"]);
}

/// Starts a SCRAM exchange as `user` and returns the salt that the broker sends.
fn fetch_salt(broker: &Broker, user: &str) -> Vec<u8> {
    let mut conn = broker.connect().expect("connection should open");
    let handshake = SaslHandshakeRequest::default().with_mechanism("SCRAM-SHA-256".into());
    let first = SaslAuthenticateRequest::default().with_auth_bytes(format!("n,,n={user},r=nonce").into());
    conn.send(&request::encode(&handshake, 1, 1, "salts").expect("request should encode"))
        .expect("request should be sent");
    conn.recv().expect("request should get a response");
    conn.send(&request::encode(&first, 1, 2, "salts").expect("request should encode")).expect("request should be sent");
    let response = request::decode_response::<SaslAuthenticateRequest>(
        conn.recv().expect("request should get a response").into(),
        1,
    );
    let server_first = String::from_utf8(response.expect("response should parse").1.auth_bytes.to_vec())
        .expect("text should be UTF-8");
    BASE64
        .decode(
            server_first
                .split(',')
                .find_map(|part| part.strip_prefix("s="))
                .expect("server-first message should contain a salt"),
        )
        .expect("salt should be Base64")
}

/// The SCRAM salt must not reveal whether a user exists. If the salts of only real or only unknown users had constant
/// bits, such as the six fixed bits of a UUID, a client could tell them apart.
#[test]
fn salt_does_not_reveal_whether_a_user_exists() {
    let broker = Broker::start_with(&SASL).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let admin = client_config(&cli, "SCRAM-SHA-256", "admin", "4dm1n-pw");
    // Each of the 128 salt bits must vary among 32 existing users, and again among 32 unknown users. With random salts,
    // this check fails by chance about once in eight million runs.
    let names = |kind: &str| Vec::from_iter((0..32).map(|number| format!("{kind}-{number}")));
    for name in names("user") {
        cli.run_with_input(0, &["user", "add", &name, "--command-config", &admin], "s3cr3t\n");
    }
    for kind in ["user", "absent"] {
        let salts =
            names(kind).into_iter().map(|name| fetch_salt(&broker, &name).try_into().expect("salt should be 16 bytes"));
        let (ones, zeros) =
            salts.map(u128::from_be_bytes).fold((0, 0), |(ones, zeros), salt| (ones | salt, zeros | !salt));
        assert_eq!((ones, zeros), (u128::MAX, u128::MAX), "{kind}");
    }
}

/// Provisioning scripts for Kafka create SCRAM users with `kafka-configs.sh`.
#[test]
fn kafka_configs_sets_passwords() {
    let broker = Broker::start_with(&SASL).expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let admin = client_config(&cli, "SCRAM-SHA-256", "admin", "4dm1n-pw");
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
    cli.run(0, &["topic", "list", "--command-config", &client_config(&cli, "SCRAM-SHA-256", "alice", "alice-secret")]);
    configs(1, &["--entity-name", "alice", "--alter", "--add-config", "SCRAM-SHA-256=[iterations=1,password=x]"]);
    configs(0, &["--entity-name", "alice", "--alter", "--delete-config", "SCRAM-SHA-256"]);
    assert_eq!(configs(0, &["--entity-name", "alice", "--describe"]).out, "");
}
