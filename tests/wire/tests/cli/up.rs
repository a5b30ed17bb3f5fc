//! `chronik up`: several nodes on this machine.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use chronik_wire_tests::broker::find_binary;

use crate::cli::{Cli, until};

/// `chronik up`, until it is told to stop. Its nodes go with it.
struct Up {
    process: Child,
    log: PathBuf,
}

impl Up {
    /// With its data and the ports from this one on. Whoever runs the tests may have settings, which are none of its.
    fn command(cli: &Cli, port: u16) -> Command {
        let mut command = Command::new(find_binary().expect("a binary"));
        command.env_clear().args(["up", "--port", &port.to_string(), "--data-dir"]).arg(cli.scratch.join("cluster"));
        command.stdin(Stdio::null());
        command
    }

    fn start(cli: &Cli, port: u16, args: &[&str]) -> Up {
        let log = cli.scratch.join("up");
        let out = File::create(&log).expect("a file");
        let mut command = Up::command(cli, port);
        let process = command.args(args).stdout(out.try_clone().expect("a file")).stderr(out).spawn();
        let mut up = Up { process: process.expect("the binary"), log };
        until("all nodes are ready", || {
            assert!(up.process.try_wait().expect("a child").is_none(), "{}", up.told());
            up.told().contains("Ctrl-C")
        });
        up
    }

    fn told(&self) -> String {
        std::fs::read_to_string(&self.log).expect("a file")
    }

    /// The words of the line about a node: its number, address, `pid`, process id.
    fn node(&self, id: u16) -> Vec<String> {
        let told = self.told();
        let line = told.lines().find(|line| line.trim().starts_with(&format!("node {id} "))).expect("the node");
        line.split_whitespace().skip(1).map(str::to_owned).collect()
    }

    /// As Ctrl-C. All that it has started is gone then.
    fn stop(mut self) {
        signal("-INT", &self.process.id().to_string());
        until("the cluster has stopped", || self.process.try_wait().expect("a child").is_some());
        assert!(self.process.wait().expect("a child").success(), "{}", self.told());
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // It has ended where the test got so far.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The first of some ports in a row that nobody has. The system gives those to nobody who asks for any.
///
/// For one test at a time: two clusters that start together would find the same ports free, also those of HTTP.
fn free_ports() -> (u16, MutexGuard<'static, ()>) {
    static TURN: Mutex<()> = Mutex::new(());
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut rows = (21_000..31_000).step_by(10).skip(std::process::id() as usize % 900);
    (rows.find(|first| (*first..first + 5).all(is_free)).expect("free ports"), turn)
}

fn signal(signal: &str, pid: &str) {
    assert!(Command::new("kill").args([signal, pid]).status().expect("kill").success());
}

/// Runs `up` that is refused.
fn refused(cli: &Cli, port: u16, args: &[&str]) -> (Option<i32>, String) {
    let ended = Up::command(cli, port).args(args).output().expect("the binary");
    (ended.status.code(), String::from_utf8(ended.stderr).expect("text"))
}

fn brokers(address: &str) -> Vec<i64> {
    let status = Cli::to(address.to_owned()).json(0, &["cluster", "status"]);
    let brokers = status["brokers"].as_array().expect("brokers").iter();
    brokers.map(|broker| broker["broker"].as_i64().expect("a number")).collect()
}

#[test]
fn a_cluster_on_one_machine_is_stopped_and_grown() {
    let cli = Cli::to_nobody();
    // The first port is taken, so that node 1 has to look for another.
    let (port, _turn) = free_ports();
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port");

    let up = Up::start(&cli, port, &[]);
    let told = up.told();
    let reason = format!("127.0.0.1:{port} is taken by ");
    assert!(told.contains(&reason) && told.contains(&format!("(pid {})", std::process::id())), "{told}");
    assert_eq!(up.node(2)[1], format!("127.0.0.1:{}", port + 1));
    assert_eq!(brokers(&up.node(1)[1]), [1, 2, 3]);

    let (code, told) = refused(&cli, port, &[]);
    assert_eq!(code, Some(74), "{told}");
    assert!(told.contains(&format!("runs already, started by process {}", up.process.id())), "{told}");

    // Whoever kills a node is told how to start it again, and Ctrl-C stops that one, too.
    signal("-KILL", &up.node(2)[3]);
    let again = || up.told().lines().find_map(|line| Some(line.split_once("start it again with: ")?.1.to_owned()));
    until("it is told how to start it again", || again().is_some());
    let mut by_hand = Command::new("sh");
    by_hand.env_clear().args(["-c", &format!("exec {}", again().expect("told"))]);
    let mut by_hand = by_hand.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("a shell");
    Cli::to(up.node(2)[1].clone()).run(0, &["ready", "--wait", "30s"]);
    up.stop();
    until("the node has ended", || by_hand.try_wait().expect("a child").is_some());
    assert!(by_hand.wait().expect("a child").success());

    let (code, told) = refused(&cli, port, &["--nodes", "2"]);
    assert_eq!(code, Some(78), "{told}");
    assert!(told.contains("has 3 nodes"), "{told}");
    drop(taken);
    let up = Up::start(&cli, port, &["--nodes", "4"]);
    assert_eq!(up.node(1)[1], format!("127.0.0.1:{port}"));
    assert_eq!(brokers(&up.node(4)[1]), [1, 2, 3, 4]);
    up.stop();
    assert!(Path::new(&cli.scratch).join("cluster/node-4/.kafka_cleanshutdown").exists());
}

/// Whoever does what is printed is let in, and nobody else. The cluster stays secured without a word of it.
#[test]
fn a_secured_cluster_says_how_to_log_in() {
    let (cli, (port, _turn)) = (Cli::to_nobody(), free_ports());
    for args in [&["--secure"][..], &[]] {
        let up = Up::start(&cli, port, args);
        let told = up.told();
        let line =
            told.lines().find_map(|line| line.trim().strip_prefix("chronik topic list ")).expect("a line to try");
        cli.run_plain(0, &["topic", "list"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
        let among_nodes = format!("127.0.0.1:{}", port + 100);
        for address in [&up.node(3)[1], &among_nodes] {
            assert!(cli.run_plain(1, &["topic", "list", "-b", address]).err.contains("speaks TLS"));
        }
        up.stop();
    }
}
