//! Tests shutdown on signals, including during startup.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::broker::{binary, send_signal};

use crate::cli::harness::{Cli, wait_until};

/// A broker process that may still be starting. It is killed when dropped.
pub struct BrokerProcess(Child);

impl BrokerProcess {
    pub fn spawn(cli: &Cli, data: &Path) -> Self {
        BrokerProcess::spawn_with(cli, data, &[])
    }

    /// Starts a broker with additional `key=value` settings and waits until it has bound its port.
    pub fn spawn_with(cli: &Cli, data: &Path, settings: &[&str]) -> Self {
        let mut command = Command::new("env");
        // The test runner may ignore SIGHUP, and child processes would inherit that.
        command.arg("--default-signal=HUP").arg(binary());
        command.args(["start", "--listen", &cli.bootstrap, "--set", "http.listener=", "--data-dir"]).arg(data);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        // Settings in the test runner's environment must not affect the broker.
        let child = command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let broker = BrokerProcess(child.expect("chronik should launch"));
        // The broker binds its ports early in startup, but only after it has installed its signal handlers.
        wait_until("the broker has bound its port", || TcpStream::connect(&cli.bootstrap).is_ok());
        broker
    }

    pub fn stop(&mut self, signal: &str) {
        send_signal(signal, self.0.id());
        wait_until("the broker has exited", || {
            self.0.try_wait().expect("waiting for the process should succeed").is_some()
        });
        assert_eq!(self.0.wait().expect("waiting for the process should succeed").code(), Some(0));
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // Errors are ignored because the process has usually exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn signal_stops_a_broker_that_is_stuck_in_startup() {
    let cli = Cli::without_broker();
    let data = cli.temp_dir.join("data");
    let mut first = BrokerProcess::spawn(&cli, &data);
    cli.run(0, &["ready", "--wait", "30s"]);
    // SIGHUP is the signal that a closing terminal sends.
    first.stop("-HUP");
    assert!(data.join(".kafka_cleanshutdown").exists());
    // Startup blocks forever when it opens this FIFO, because the FIFO has no writer.
    let pipe = data.join("__meta-0/leader-epoch-checkpoint");
    std::fs::remove_file(&pipe).expect("checkpoint should be removable");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo should run").success());
    BrokerProcess::spawn(&cli, &data).stop("-TERM");
}
