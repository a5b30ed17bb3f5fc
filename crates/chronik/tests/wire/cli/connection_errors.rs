//! Tests that a failed connection is reported with its cause.

use std::net::TcpListener;
use std::time::{Duration, SystemTime};

use chronik_tls::CertificateAuthority;

use crate::cli::harness::Cli;
use crate::cli::tls::{broker as tls_broker, keystore, list_topics, truststore};
use crate::cli::users::{SASL, client_config};
use crate::support::broker::Broker;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[track_caller]
fn assert_cause(address: impl ToString, settings: &str, cause: &str) {
    let error = list_topics(&Cli::for_address(address.to_string()), 1, settings);
    assert!(error.contains(cause), "{cause:?} is not in {error:?}");
}

/// Returns a port that accepts connections and never responds, like that of a frozen process.
fn hanging_port() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = listener.local_addr().expect("the port should be bound").to_string();
    (listener, address)
}

#[test]
fn network_failures_are_distinguished() {
    assert_cause("no-such-host.invalid:9092", "", "the DNS lookup");
    assert_cause(&Cli::without_broker().bootstrap, "", "no process listens on this port: Connection refused");
    let (_listener, hanging) = hanging_port();
    let short = "socket.connection.setup.timeout.ms=1000\n";
    assert_cause(&hanging, short, "the ApiVersions request timed out after 1000 ms: the port accepts connections");
    assert_cause(&hanging, &format!("{short}security.protocol=SSL"), "the TLS handshake timed out after 1000 ms");
}

#[test]
fn hanging_bootstrap_server_is_skipped() {
    let ((_listener, hanging), working) = (hanging_port(), Cli::start());
    // The timeout exceeds the time that the harness allows a command.
    let cli = Cli::for_address(format!("{hanging},{}", working.bootstrap));
    list_topics(&cli, 0, "socket.connection.setup.timeout.ms=600000");
}

#[test]
fn protocol_mismatches_are_named() {
    let tls = format!("security.protocol=SSL\n{}", truststore("trust.jks"));
    let plaintext = Broker::start().expect("broker should start");
    assert_cause(plaintext.address, &tls, "if this port does not use TLS, set security.protocol to PLAINTEXT");
    let cli = Cli::for_address(plaintext.address.to_string());
    let sasl = std::fs::read_to_string(client_config(&cli, "PLAIN", "a", "b")).expect("file should be readable");
    assert_cause(plaintext.address, &sasl, "this port does not use SASL");
    if let Some(http) = plaintext.http_address() {
        assert_cause(http, "", "this port serves HTTP, not the Kafka protocol");
        assert_cause(http, &tls, "this port does not use TLS: it may be an HTTP port");
    }
    let secured = Broker::start_with(&SASL).expect("broker should start");
    let cause =
        "requires authentication with SASL (SCRAM-SHA-256, SCRAM-SHA-512): set security.protocol to SASL_PLAINTEXT";
    assert_cause(secured.address, "", cause);
}

#[test]
fn certificate_problems_are_named() {
    let (cli, now) = (Cli::without_broker(), SystemTime::now());
    let root = CertificateAuthority::create("Test CA", now - 1000 * DAY).expect("the CA should be created");
    let ca = CertificateAuthority::load(&root).expect("the CA should load");
    let issue = |name: &str, host: &str, at: SystemTime| {
        let issued = ca.issue(name, &[host.to_owned()], at).expect("the certificate should be issued");
        format!("ssl.keystore.location={}\n", cli.file(name, &(issued.key + &issued.certificate)))
    };
    let trust = format!("ssl.truststore.location={}\n", cli.file("ca.pem", &root.certificate));
    let client = format!("security.protocol=SSL\n{trust}");
    let expired = issue("expired.pem", "127.0.0.1", now - 900 * DAY);
    assert_cause(tls_broker(&expired).address, &client, "the broker's certificate has expired");
    let misnamed = tls_broker(&issue("misnamed.pem", "other.example", now));
    assert_cause(misnamed.address, &client, "the broker's certificate does not match the host name");
    assert_cause(misnamed.address, "security.protocol=SSL", "the broker's certificate is not trusted");

    let mutual = tls_broker(&format!("{}{trust}ssl.client.auth=required", issue("valid.pem", "127.0.0.1", now)));
    assert_cause(mutual.address, &client, "this port requires a client certificate");
    assert_cause(mutual.address, &format!("{client}{expired}"), "the client's certificate has expired");
    let untrusted = format!("{client}{}", keystore("broker.jks"));
    assert_cause(mutual.address, &untrusted, "the broker does not trust the client's certificate");
}

#[test]
fn unreachable_advertised_address_is_named() {
    let advertised = Cli::without_broker().bootstrap.clone();
    let cli = Cli::start_with(&[&format!("advertised.listeners=PLAINTEXT://{advertised}")]);
    let error = cli.run(1, &["group", "list"]).err;
    let cause = format!("broker 1 advertises this address, and {} is reachable", cli.bootstrap);
    assert!(error.contains(&format!("cannot reach {advertised}")) && error.contains(&cause), "{error}");
}
