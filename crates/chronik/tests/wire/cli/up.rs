//! Tests of `chronik up`, which runs a multi-node cluster on one machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::support::broker::{binary, send_signal};

use crate::cli::harness::{Cli, wait_until};

/// A running `chronik up` process, which owns the node processes.
struct Up {
    process: Child,
    log: PathBuf,
}

impl Up {
    /// Builds the command with a test data directory and first port `port`. The environment is cleared so that the test
    /// runner's settings do not apply.
    fn command(cli: &Cli, port: u16) -> Command {
        let mut command = Command::new(binary());
        command.env_clear().args(["up", "--port", &port.to_string(), "--data-dir"]).arg(cli.temp_dir.join("cluster"));
        command.stdin(Stdio::null());
        command
    }

    fn start(cli: &Cli, port: u16, args: &[&str]) -> Up {
        let log = cli.temp_dir.join("up");
        let out = File::create(&log).expect("file should be accessible");
        let mut command = Up::command(cli, port);
        let process =
            command.args(args).stdout(out.try_clone().expect("file should be accessible")).stderr(out).spawn();
        let mut up = Up { process: process.expect("chronik should launch"), log };
        wait_until("all nodes are ready", || {
            assert!(
                up.process.try_wait().expect("waiting for the process should succeed").is_none(),
                "{}",
                up.output()
            );
            up.output().contains("Ctrl-C")
        });
        up
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.log).expect("file should be accessible")
    }

    /// Returns the rest of the line of the startup output that starts with `label`.
    fn value(&self, label: &str) -> String {
        let output = self.output();
        let value = output.lines().find_map(|line| line.trim().strip_prefix(label));
        value.unwrap_or_else(|| panic!("the output has no {label} line: {output}")).trim().to_owned()
    }

    /// Returns the words of a node's line in the startup output: node ID, address, `pid`, process ID, and so on.
    fn node(&self, id: u16) -> Vec<String> {
        let output = self.output();
        let line = output
            .lines()
            .find(|line| line.trim().starts_with(&format!("node {id} ")))
            .expect("output should list the node");
        line.split_whitespace().skip(1).map(str::to_owned).collect()
    }

    /// Sends SIGINT, as Ctrl-C does, and asserts a clean exit. This stops all nodes.
    fn stop(mut self) {
        send_signal("-INT", self.process.id());
        wait_until("the cluster has stopped", || {
            self.process.try_wait().expect("waiting for the process should succeed").is_some()
        });
        assert!(self.process.wait().expect("waiting for the process should succeed").success(), "{}", self.output());
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // Errors are ignored because the process has usually exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the first of ten consecutive free ports, chosen below the ephemeral port range so that the OS does not
/// assign them to other tests.
///
/// The guard serializes the tests. Two clusters that start concurrently would pick the same ports, including their HTTP
/// ports.
fn free_ports() -> (u16, MutexGuard<'static, ()>) {
    static PORT_LOCK: Mutex<()> = Mutex::new(());
    let guard = PORT_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut candidates = (21_000..31_000).step_by(10).skip(std::process::id() as usize % 900);
    (candidates.find(|first| (*first..first + 10).all(is_free)).expect("ten consecutive ports should be free"), guard)
}

/// Runs a `chronik up` that is expected to fail, and returns its exit code and standard error.
fn run_failing(cli: &Cli, port: u16, args: &[&str]) -> (Option<i32>, String) {
    let output = Up::command(cli, port).args(args).output().expect("chronik should launch");
    (output.status.code(), String::from_utf8(output.stderr).expect("text should be UTF-8"))
}

fn brokers(address: &str) -> Vec<i64> {
    let status = Cli::for_address(address.to_owned()).json(0, &["cluster", "status"]);
    let brokers = status["brokers"].as_array().expect("output should list brokers").iter();
    brokers.map(|broker| broker["broker"].as_i64().expect("value should be a number")).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc to find the owners of ports and locks")]
fn local_cluster_can_be_stopped_and_grown() {
    let cli = Cli::without_broker();
    // The marker of a demo that failed to start must not make this cluster a demo.
    std::fs::create_dir_all(cli.temp_dir.join("cluster")).expect("directory should be writable");
    std::fs::write(cli.temp_dir.join("cluster/demo.json"), "{}\n").expect("file should be writable");
    // Occupying the first port forces node 1 to choose another one.
    let (port, _guard) = free_ports();
    let blocker = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a port should be free");

    let up = Up::start(&cli, port, &[]);
    let output = up.output();
    let reason = format!("127.0.0.1:{port} is already in use by ");
    assert!(output.contains(&reason) && output.contains(&format!("(pid {})", std::process::id())), "{output}");
    assert_eq!(up.node(2)[1], format!("127.0.0.1:{}", port + 1));
    assert_eq!(brokers(&up.node(1)[1]), [1, 2, 3]);

    let (code, error) = run_failing(&cli, port, &[]);
    assert_eq!(code, Some(74), "{error}");
    assert!(error.contains(&format!("is already running, started by process {}", up.process.id())), "{error}");

    // When a node is killed, `chronik up` prints the command to restart it. Ctrl-C also stops the restarted node.
    send_signal("-KILL", &up.node(2)[3]);
    let restart_command =
        || up.output().lines().find_map(|line| Some(line.split_once("start it again with: ")?.1.to_owned()));
    wait_until("the restart command is printed", || restart_command().is_some());
    let mut restarted = Command::new("sh");
    restarted
        .env_clear()
        .args(["-c", &format!("exec {}", restart_command().expect("restart command should be printed"))]);
    let mut restarted = restarted.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("sh should launch");
    Cli::for_address(up.node(2)[1].clone()).run(0, &["ready", "--wait", "30s"]);
    up.stop();
    wait_until("the restarted node has exited", || {
        restarted.try_wait().expect("waiting for the process should succeed").is_some()
    });
    assert!(restarted.wait().expect("waiting for the process should succeed").success());

    let (code, error) = run_failing(&cli, port, &["--nodes", "2"]);
    assert_eq!(code, Some(78), "{error}");
    assert!(error.contains("has 3 nodes"), "{error}");
    let (code, error) = run_failing(&cli, port, &["--demo"]);
    assert!(code == Some(78) && error.contains("was created without it"), "{error}");
    drop(blocker);
    // The HTTP ports overlap the Kafka ports, so the first one must be replaced.
    let up = Up::start(&cli, port, &["--nodes", "4", "--http-port", &(port + 3).to_string()]);
    assert_eq!(up.node(2)[4], format!("http://127.0.0.1:{}/metrics", port + 4));
    assert_eq!(up.value("web console"), up.node(1)[4].trim_end_matches("metrics"));
    assert_eq!(up.node(1)[1], format!("127.0.0.1:{port}"));
    assert_eq!(brokers(&up.node(4)[1]), [1, 2, 3, 4]);
    up.stop();
    assert!(Path::new(&cli.temp_dir).join("cluster/node-4/.kafka_cleanshutdown").exists());
}

/// The client command that `chronik up --secure` prints must authenticate successfully, and plaintext clients are
/// rejected. The cluster stays secured when it is restarted without `--secure`.
#[test]
fn secured_cluster_prints_a_working_client_command() {
    let (cli, (port, _guard)) = (Cli::without_broker(), free_ports());
    for args in [&["--secure"][..], &[]] {
        let up = Up::start(&cli, port, args);
        let output = up.output();
        let line = output
            .lines()
            .find_map(|line| line.trim().strip_prefix("chronik topic list "))
            .expect("output should include an example command");
        cli.run_plain(0, &["topic", "list"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
        let console = up.value("web console");
        let (_, file) = console.split_once("(log in as admin, with the sasl.password in ").expect(&console);
        let credentials = std::fs::read_to_string(file.trim_end_matches(')')).expect("file should be accessible");
        assert!(credentials.contains("sasl.username=admin\nsasl.password="));
        let inter_node = format!("127.0.0.1:{}", port + 100);
        for address in [&up.node(3)[1], &inter_node] {
            assert!(cli.run_plain(1, &["topic", "list", "-b", address]).err.contains("this port requires TLS"));
        }
        up.stop();
    }
}

#[test]
fn demo_has_history_and_a_lagging_group_and_resumes_after_a_restart() {
    let (files, args) = (Cli::without_broker(), ["--demo", "--nodes", "1"]);
    let up = Up::start(&files, 0, &args);
    let cli = Cli::for_address(up.value("bootstrap.servers"));
    let marker = std::fs::read(files.temp_dir.join("cluster/demo.json")).expect("file should be accessible");
    let marker: BTreeMap<String, String> = serde_json::from_slice(&marker).expect("the marker should list topic IDs");
    let names = ["app-logs", "customers", "orders", "page-views", "payments", "warehouse-scans"];
    assert_eq!(marker.keys().collect::<Vec<_>>(), names);
    assert_eq!(cli.run(0, &["topic", "list"]).lines().len(), 1 + names.len());

    let lag = |column| cli.json(0, &["group", "lag", "fraud-detection"])[0][column].as_i64().expect(column);
    let describe = || cli.json(0, &["group", "describe", "fraud-detection"])[0].clone();
    let consumed = || -> i64 {
        let offsets = describe()["offsets"].as_array().cloned().expect("output should list offsets");
        offsets.iter().filter_map(|partition| partition["current_offset"].as_i64()).sum()
    };
    let (initial_lag, initially_consumed) = (lag("lag"), consumed());
    assert!((7 * 60..12 * 60).contains(&lag("lag_seconds")));
    wait_until("the member consumes and the lag grows", || {
        consumed() > initially_consumed + 5 && lag("lag") > initial_lag + 5
    });
    assert_eq!(describe()["members"][0]["client_id"], "fraud-scorer-1");
    cli.run(0, &["group", "reset", "crm-export", "--to", "-10m"]);
    cli.run(0, &["topic", "delete", "app-logs"]);
    cli.run(0, &["topic", "create", "app-logs"]);
    let orders = |cli: &Cli| cli.run(0, &["consume", "orders", "--from", "beginning", "-e"]).lines();
    let before = orders(&cli).len();
    up.stop();

    let up = Up::start(&files, 0, &args);
    let cli = Cli::for_address(up.value("bootstrap.servers"));
    let after = orders(&cli);
    assert!((before + 1..before * 5 / 4).contains(&after.len()), "{before} orders became {}", after.len());
    let ids: BTreeSet<_> = after.iter().map(|order| order.split(',').next()).collect();
    assert_eq!(ids.len(), after.len(), "order IDs should be unique");
    let reset_lag = cli.json(0, &["group", "lag", "crm-export"])[0]["lag_seconds"].as_i64();
    assert!(reset_lag > Some(9 * 60), "the reset should survive the restart: {reset_lag:?}");
    assert!(up.output().contains("the demo does not use topic app-logs"), "{}", up.output());
    assert_eq!(cli.run(0, &["consume", "app-logs", "--from", "beginning", "-e"]).out, "");
    up.stop();
}
