//! Tests the permissions that `chronik node safe-to-stop` and the `/safe-to-stop` endpoint require.

use std::io::{Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::cli::harness::Cli;
use crate::cli::users::{SASL, client_config};

/// Starts a broker with ACLs, the user `ann` and the topic `orders`. Returns it and the administrator's settings.
fn start() -> (Cli, String) {
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
        "http.security.listener.name=PLAINTEXT",
    ];
    let cli = Cli::start_with(&[&SASL[..], &settings].concat());
    let admin = client_config(&cli, "SCRAM-SHA-256", "admin", "4dm1n-pw");
    cli.run_with_input(0, &["user", "add", "ann", "--command-config", &admin], "secret\n");
    cli.run(0, &["topic", "create", "orders", "--command-config", &admin]);
    (cli, admin)
}

fn allow_ann(cli: &Cli, admin: &str, acl: &[&str]) {
    cli.run(0, &[&["acl", "add", "--allow", "ann", "--command-config", admin], acl].concat());
}

/// The node has the only replica of `orders`, so it must not be reported as safe to a user who cannot see that topic.
#[test]
fn command_names_the_missing_permission() {
    let (cli, admin) = start();
    let ann = client_config(&cli, "SCRAM-SHA-256", "ann", "secret");
    let assert_error = |expected: &str| {
        let output = cli.run(1, &["node", "safe-to-stop", "1", "--command-config", &ann]);
        assert!(output.err.contains(expected), "{output:?}");
    };
    assert_error("CLUSTER_AUTHORIZATION_FAILED");
    allow_ann(&cli, &admin, &["describe", "--cluster"]);
    assert_error("this command needs Describe permission on every topic");
    allow_ann(&cli, &admin, &["describe", "--topic", "*"]);
    assert_error("TOPIC_AUTHORIZATION_FAILED");
    allow_ann(&cli, &admin, &["describe-configs", "--topic", "*"]);
    assert_error("orders 0: the partition");
}

#[test]
fn endpoint_requires_a_user_with_describe_permission() {
    let (cli, admin) = start();
    let Some(http) = cli.broker.as_ref().and_then(|broker| broker.http_address()) else { return };
    // Returns the status code, and whether the response reveals the topic.
    let get = |credentials: Option<&str>| {
        let header = credentials.map(|pair| format!("Authorization: Basic {}\r\n", BASE64.encode(pair)));
        let mut stream = TcpStream::connect(http).expect("the HTTP port should be open");
        write!(stream, "GET /safe-to-stop HTTP/1.0\r\n{}\r\n", header.unwrap_or_default())
            .expect("request should be sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("response should be text");
        (response[9..12].to_owned(), response.contains("orders-0"))
    };
    assert_eq!(get(None), ("401".into(), false));
    assert_eq!(get(Some("admin:wrong")), ("401".into(), false));
    assert_eq!(get(Some("ann:secret")), ("403".into(), false));
    allow_ann(&cli, &admin, &["describe", "--cluster"]);
    assert_eq!(get(Some("ann:secret")), ("503".into(), true));
}
