//! Tests of TLS listeners: handshakes, client certificates and certificate reloading.

use std::path::Path;
use std::time::Duration;

use crate::support::broker::{Broker, create_temp_dir};

use crate::cli::harness::Cli;

const LOG_TIMEOUT: Duration = Duration::from_secs(30);
const TLS: &str = "listener.security.protocol.map=PLAINTEXT:SSL";

/// Returns the path of a keystore or truststore in the `tls` crate's test data.
fn test_file(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tls/testdata").join(name).display().to_string()
}

pub fn keystore(name: &str) -> String {
    format!("ssl.keystore.location={}\nssl.keystore.password=storepass\nssl.key.password=keypass1\n", test_file(name))
}

pub fn truststore(name: &str) -> String {
    format!("ssl.truststore.location={}\nssl.truststore.password=storepass\n", test_file(name))
}

pub fn broker(settings: &str) -> Broker {
    let settings: Vec<&str> = [TLS].into_iter().chain(settings.lines()).collect();
    Broker::start_with(&settings).expect("broker should start")
}

pub fn list_topics(cli: &Cli, code: i32, settings: &str) -> String {
    let file = cli.file("client.properties", settings);
    cli.run(code, &["topic", "list", "--command-config", &file]).err
}

#[test]
fn records_go_through_tls() {
    let broker = broker(&keystore("broker.jks"));
    let cli = Cli::for_address(broker.address.to_string());
    let file = cli.file("tls", &format!("security.protocol=SSL\n{}", truststore("trust.p12")));
    cli.run(0, &["topic", "create", "t", "--command-config", &file]);
    // The data is too large for a single socket write.
    let lines: String = (0..60_000).map(|n| format!("a record with the number {n}, which is no other's\n")).collect();
    cli.run_with_input(0, &["produce", "t", "--command-config", &file], &lines);
    let read = cli.run(0, &["consume", "t", "-e", "--from", "beginning", "-f", "%s\\n", "--command-config", &file]);
    assert!(read.out == lines, "{} bytes of {}", read.out.len(), lines.len());
    assert!(list_topics(&cli, 1, "security.protocol=SSL\n").contains("UnknownIssuer"));
}

/// If only one side uses TLS, both the client and the broker report the mismatch instead of hanging.
#[test]
fn tls_and_plaintext_mismatch_is_reported() {
    let secured = broker(&keystore("broker.p12"));
    let error = list_topics(&Cli::for_address(secured.address.to_string()), 1, "");
    assert!(error.contains("this port requires TLS"), "{error}");
    assert!(secured.wait_for_log(0, "the client sent plaintext to a TLS listener", LOG_TIMEOUT));
    let plaintext = Broker::start_with(&[]).expect("broker should start");
    let settings = format!("security.protocol=SSL\n{}", truststore("trust.jks"));
    let error = list_topics(&Cli::for_address(plaintext.address.to_string()), 1, &settings);
    assert!(error.contains("TLS handshake failed"), "{error}");
    assert!(plaintext.wait_for_log(
        0,
        "the client started a TLS handshake on a listener that does not use TLS",
        LOG_TIMEOUT
    ));
}

#[test]
fn client_certificate_determines_the_principal() {
    let broker = broker(&format!(
        "{}{}ssl.client.auth=required\nssl.principal.mapping.rules=RULE:^CN=(.*?),.*$/$1/U,DEFAULT",
        keystore("broker.pem"),
        truststore("trust.jks")
    ));
    let cli = Cli::for_address(broker.address.to_string());
    let settings = format!("security.protocol=SSL\n{}", truststore("trust.jks"));
    list_topics(&cli, 1, &settings);
    list_topics(&cli, 1, &format!("{settings}ssl.keystore.location={}\n", test_file("other.pem")));
    list_topics(&cli, 0, &format!("{settings}{}", keystore("broker.jks")));
    assert!(broker.wait_for_log(0, "principal=User:BROKER", LOG_TIMEOUT), "{}", broker.log());
}

#[test]
fn certificate_is_reloaded_without_restart() {
    let directory = create_temp_dir().expect("directory should be accessible");
    let file = directory.join("keystore");
    std::fs::copy(test_file("broker.p12"), &file).expect("file should be copied");
    let broker = broker(&format!("ssl.keystore.location={}\nssl.keystore.password=storepass", file.display()));
    let cli = Cli::for_address(broker.address.to_string());
    let [old, new] = [truststore("trust.jks"), format!("ssl.truststore.location={}\n", test_file("other.pem"))]
        .map(|truststore| format!("security.protocol=SSL\n{truststore}"));
    list_topics(&cli, 0, &old);
    list_topics(&cli, 1, &new);
    std::fs::write(&file, "half of a file").expect("file should be writable");
    assert!(broker.wait_for_log(0, "failed to reload TLS certificates; the previous ones remain in use", LOG_TIMEOUT));
    list_topics(&cli, 0, &old);
    std::fs::copy(test_file("other.pem"), &file).expect("file should be copied");
    assert!(broker.wait_for_log(0, "new connections use the new certificates", LOG_TIMEOUT));
    list_topics(&cli, 0, &new);
    list_topics(&cli, 1, &old);
    std::fs::remove_dir_all(directory).expect("directory should be removable");
}
