//! Tests of `chronik secure`, join tokens and client profiles.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::support::broker::free_address;

use crate::cli::harness::{BackgroundProcess, Cli};

/// Returns a free client port whose successor, the inter-node port, is also free.
fn free_port() -> u16 {
    let ports = (0..100).map(|_| free_address().expect("a port should be free").port());
    let is_free = |port: &u16| *port < u16::MAX && std::net::TcpListener::bind(("127.0.0.1", port + 1)).is_ok();
    let mut ports = ports.filter(is_free);
    ports.next().expect("two consecutive ports should be free")
}

fn secure(cli: &Cli, code: i32, args: &[&str]) -> String {
    let dir = directory(cli).display().to_string();
    let output = cli.run_plain(code, &[&["secure", args[0], "--dir", &dir], &args[1..]].concat());
    output.out + &output.err
}

fn directory(cli: &Cli) -> PathBuf {
    cli.temp_dir.join("secure")
}

/// Starts the broker that `chronik secure` configured for this port, with its own data directory.
fn start(cli: &Cli, port: u16) -> BackgroundProcess {
    let settings = directory(cli).join(format!("localhost-{port}/server.properties")).display().to_string();
    let data = cli.temp_dir.join(format!("data-{port}")).display().to_string();
    let running = cli.spawn_broker(&[], &["--config", &settings, "--data-dir", &data]);
    running.banner_value("bootstrap.servers");
    running
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("file should be accessible").permissions().mode() & 0o777
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .expect("directory should be accessible")
        .map(|entry| entry.expect("directory entry should be readable").path());
    let mut files: Vec<_> = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

#[test]
fn secure_init_configures_a_secured_broker() {
    let (cli, port) = (Cli::without_broker(), free_port());
    let host = format!("localhost:{port}");
    let output = secure(&cli, 0, &["init", "--host", &host]);
    assert!(
        output.contains(&format!("localhost-{port}/server.properties")) && output.contains("admin.properties"),
        "{output}"
    );
    assert_eq!(mode(&directory(&cli)), 0o700);
    let created = files(&directory(&cli));
    assert!(created.iter().all(|file| mode(file) == 0o600), "{created:?}");

    let broker = start(&cli, port);
    let admin = directory(&cli).join("admin.properties").display().to_string();
    let run = |code: i32, profile: &str, args: &[&str]| {
        cli.run_plain(code, &[args, &["--profile", profile, "-b", &host]].concat())
    };
    run(0, &admin, &["topic", "create", "t"]);
    // Clients are rejected if they do not use TLS or have the wrong password.
    assert!(cli.run_plain(1, &["topic", "list", "-b", &host]).err.contains("this port requires TLS"));
    let text = fs::read_to_string(&admin).expect("file should be accessible");
    let other = text.replace("password=\"", "password=\"x");
    let other = cli.file("other.properties", &other);
    fs::set_permissions(&other, Permissions::from_mode(0o600)).expect("file should be accessible");
    assert!(run(1, &other, &["topic", "list"]).err.contains("SASL_AUTHENTICATION_FAILED"));

    // A client profile (connection settings and credentials) is rejected if its file is readable by other users.
    fs::set_permissions(&other, Permissions::from_mode(0o640)).expect("file should be accessible");
    assert!(run(2, &other, &["topic", "list"]).err.contains(&format!("chmod 600 {other}")));

    // `secure init` is idempotent.
    let contents = |files: &[PathBuf]| {
        files.iter().map(|file| fs::read(file).expect("file should be accessible")).collect::<Vec<_>>()
    };
    let before = contents(&created);
    secure(&cli, 0, &["init", "--host", &host]);
    assert_eq!((files(&directory(&cli)), contents(&created)), (created.clone(), before.clone()));

    // Certificates can be renewed while the broker runs.
    let output = secure(&cli, 0, &["renew"]);
    assert!(output.contains(&format!("Renewed the certificate of node localhost-{port}.")), "{output}");
    let changed: Vec<_> =
        created.iter().zip(contents(&created)).zip(before).filter(|((_, new), old)| new != old).collect();
    assert!(matches!(&changed[..], [((path, _), _)] if path.ends_with("keystore.pem")), "{changed:?}");
    run(0, &admin, &["topic", "describe", "t"]);
    assert_eq!(broker.stop("-TERM"), 0);
}

#[test]
fn profile_is_selected_by_name() {
    let cli = Cli::start();
    let home = cli.temp_dir.display().to_string();
    fs::create_dir_all(cli.temp_dir.join(".config/chronik")).expect("directory should be accessible");
    let file = cli.file(".config/chronik/test.properties", &format!("bootstrap.servers={}\n", cli.bootstrap));
    fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("file should be accessible");
    let home = ("HOME", home.as_str());
    cli.run_with_env(0, &[home], &["topic", "list", "--profile", "test"]);
    cli.run_with_env(0, &[home, ("CHRONIK_PROFILE", "test")], &["topic", "list"]);
    cli.run_with_env(0, &[home, ("CHRONIK_PROFILE", "nothing")], &["topic", "list", "--profile", "test"]);
    let missing = cli.run_with_env(2, &[home], &["topic", "list", "--profile", "nothing"]);
    assert!(
        missing.err.contains("profile nothing not found") && missing.err.contains(".config/chronik"),
        "{missing:?}"
    );
}

/// A node joins a secured cluster with only a join token, which it needs only on its first start. The existing node
/// needs no reconfiguration.
#[test]
fn node_joins_with_only_a_token() {
    let (cli, [first, second]) = (Cli::without_broker(), [free_port(), free_port()]);
    let host = format!("localhost:{second}");
    secure(&cli, 0, &["init", "--host", &format!("localhost:{first}")]);
    let first_node = start(&cli, first);
    let token = secure(&cli, 0, &["token", "--host", &host]);
    let (token, data) = (token.trim(), cli.temp_dir.join("joined").display().to_string());
    let start = |code: i32, token: &str| {
        cli.run_plain(code, &["start", "--http", "127.0.0.1:0", "--data-dir", &data, "--join", token]).err
    };
    assert!(start(2, &token[..token.len() - 100]).contains("the token is incomplete or malformed"));
    let admin = directory(&cli).join("admin.properties").display().to_string();
    for args in [&["--join", token][..], &[]] {
        let joined = cli.spawn_broker(&[], &[&["--data-dir", &data], args].concat());
        assert_eq!(joined.banner_value("bootstrap.servers"), host);
        let status = cli.run_plain(0, &["cluster", "status", "--output", "json", "--profile", &admin]).json();
        assert_eq!(status["brokers"].as_array().map(Vec::len), Some(2), "{status}");
        assert_eq!(joined.stop("-TERM"), 0);
    }
    assert_eq!(mode(&Path::new(&data).join("secure/keystore.pem")), 0o600);
    // Restarting with the original join token must not overwrite a renewed certificate.
    secure(&cli, 0, &["renew"]);
    let renewed =
        fs::read(directory(&cli).join(format!("localhost-{second}/keystore.pem"))).expect("file should be accessible");
    let keystore = Path::new(&data).join("secure/keystore.pem");
    fs::write(&keystore, &renewed).expect("file should be writable");
    let joined = cli.spawn_broker(&[], &["--data-dir", &data, "--join", token]);
    joined.banner_value("bootstrap.servers");
    assert_eq!(joined.stop("-TERM"), 0);
    assert!(
        fs::read(&keystore).expect("file should be accessible") == renewed,
        "the token overwrote the renewed certificate"
    );
    let adjacent = format!("localhost:{}", second + 1);
    assert!(secure(&cli, 2, &["init", "--host", &adjacent]).contains("choose ports at least two apart"));
    let other_cluster = Cli::without_broker();
    fs::create_dir(directory(&other_cluster)).expect("directory should be accessible");
    // `--dir` must accept a trailing slash, which shell completion adds.
    let dir = format!("{}/", directory(&other_cluster).display());
    other_cluster.run_plain(0, &["secure", "init", "--dir", &dir]);
    assert!(
        start(78, secure(&other_cluster, 0, &["token", "--host", &host]).trim())
            .contains("belongs to a different cluster")
    );
    assert_eq!(first_node.stop("-TERM"), 0);
}
