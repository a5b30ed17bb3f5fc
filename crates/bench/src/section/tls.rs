//! Measures the broker's CPU time per GB that a consumer fetches from the page cache, over TLS and in plaintext. The
//! client is `chronik perf` of the current build for every broker, because the probe has no TLS.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::plan::{PLAINTEXT_FETCH, TLS_FETCH};
use crate::process::{TempDir, run_tool};
use crate::results::{Metric, Samples};
use crate::subject::Broker;
use crate::topic::Topic;
use crate::under_test::wait_for_idle_machine;

const VALUE_BYTES: u64 = 10_000;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const HOST: &str = "127.0.0.1";
/// The files in the directory of the certificates that contain the client's settings.
const TLS_SETTINGS: &str = "tls.properties";
const PLAINTEXT_SETTINGS: &str = "plaintext.properties";

/// Runs the benchmark on one node of each build.
pub fn run(bench: &mut Bench) {
    let secrets = match create_certificates(bench) {
        Ok(secrets) => secrets,
        Err(error) => return bench.record_failure(format!("cannot create the TLS certificates: {error}")),
    };
    let keystore = secrets.path().join(HOST).join("keystore.pem");
    let records = bench.plan.fetched_bytes / VALUE_BYTES;
    let mut subjects = bench.prepare_each(TLS_FETCH, bench.builds(&[Broker::ChronikSync]), |bench, broker| {
        let cluster = Cluster::launch_with(bench, broker, "tls", 1, |node| node.enable_tls(&keystore))?;
        let topic = Topic { acked: records, ..Topic::create(bench, &cluster, 1)? };
        let bootstrap = cluster.target().bootstrap;
        let records = records.to_string();
        let size = VALUE_BYTES.to_string();
        chronik(
            bench,
            &["perf", "produce", &topic.name, "--bootstrap", &bootstrap, "--records", &records, "--size", &size],
        )?;
        Ok((topic, cluster))
    });
    bench.take_turns(&mut subjects, |bench, (topic, cluster)| {
        let node = &cluster.setups()[0];
        for (row, address, settings) in
            [(TLS_FETCH, node.tls_address(), TLS_SETTINGS), (PLAINTEXT_FETCH, node.address(), PLAINTEXT_SETTINGS)]
        {
            let result = measure(bench, cluster, topic, address, &secrets.path().join(settings));
            bench.record(row, cluster.broker(), result);
        }
    });
}

/// Creates a certificate authority, the broker's certificate and the client's settings in a new directory.
fn create_certificates(bench: &Bench) -> Result<TempDir, MeasureError> {
    let secrets = TempDir::create(bench.tools.root().join("secrets"))?;
    let dir = secrets.path().display().to_string();
    chronik(bench, &["secure", "init", "--dir", &dir, "--host", HOST])?;
    let settings = format!("security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={dir}/ca.crt\n");
    std::fs::write(secrets.path().join(TLS_SETTINGS), settings)?;
    std::fs::write(secrets.path().join(PLAINTEXT_SETTINGS), "security.protocol=PLAINTEXT\n")?;
    Ok(secrets)
}

fn measure(
    bench: &Bench,
    cluster: &Cluster,
    topic: &Topic,
    listener: SocketAddr,
    settings: &Path,
) -> Result<Samples, MeasureError> {
    let target = cluster.target();
    let bootstrap = listener.to_string();
    let settings = settings.display().to_string();
    let args =
        ["perf", "consume", &topic.name, "--bootstrap", &bootstrap, "--command-config", &settings, "--output=json"];
    wait_for_idle_machine();
    let cpu_before = target.cpu_us(&bench.client)?;
    let output = chronik(bench, &args)?;
    let cpu_seconds = (target.cpu_us(&bench.client)? - cpu_before) / 1e6;
    let result: serde_json::Value = serde_json::from_str(&output).unwrap_or_default();
    let bytes = topic.acked * VALUE_BYTES;
    match result["seconds"].as_f64() {
        Some(seconds) if result["records"] == topic.acked && result["bytes"] == bytes => Ok(vec![
            (Metric::BrokerCpuPerGb, cpu_seconds * 1e9 / bytes as f64),
            (Metric::Megabytes, bytes as f64 / 1e6 / seconds),
        ]),
        _ => Err(MeasureError::ReadBackMismatch { acked: topic.acked, read: output }),
    }
}

/// Runs a command of the current build, and returns its output.
fn chronik(bench: &Bench, args: &[&str]) -> Result<String, MeasureError> {
    let mut command = Command::new(bench.tools.chronik(Broker::ChronikSync));
    Ok(run_tool(command.args(args), COMMAND_TIMEOUT, &bench.tools.root().join("client.log"))?.ensure_success()?.output)
}
