use std::error::Error;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chrono::Utc;
use rskafka::BackoffConfig;
use rskafka::client::ClientBuilder;
use rskafka::client::partition::{Compression, UnknownTopicHandling};
use rskafka::record::Record;
use rustix::process::{Pid, Signal, kill_process};

/// A broker that runs until this value is dropped.
struct Broker {
    process: Child,
    bootstrap_servers: String,
}

impl Broker {
    fn start() -> Result<Self, Box<dyn Error>> {
        let mut process = Command::new("chronik")
            .args(["start", "--ephemeral", "--stop-with-parent"])
            .args(["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--ready-file", "-"])
            .stdout(Stdio::piped())
            .spawn()?;
        let stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let line = stdout.lines().next().ok_or("chronik exited before it was ready")??;
        let ready: serde_json::Value = serde_json::from_str(&line)?;
        let bootstrap_servers = serde_json::from_value(ready["bootstrap_servers"].clone())?;
        Ok(Self { process, bootstrap_servers })
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // `Child::kill` sends SIGKILL, which would leave the temporary data directory behind.
        let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn order_is_delivered() -> Result<(), Box<dyn Error>> {
    let broker = Broker::start()?;
    let client = ClientBuilder::new(vec![broker.bootstrap_servers.clone()])
        .backoff_config(BackoffConfig { deadline: Some(Duration::from_secs(30)), ..Default::default() })
        .build()
        .await?;
    client.controller_client()?.create_topic("orders", 1, 1, 30_000).await?;
    let partition = client.partition_client("orders", 0, UnknownTopicHandling::Retry).await?;

    let order = Record { key: None, value: Some(b"book".to_vec()), headers: Default::default(), timestamp: Utc::now() };
    partition.produce(vec![order.clone()], Compression::NoCompression).await?;

    let (records, _high_watermark) = partition.fetch_records(0, 1..1_000_000, 30_000).await?;
    assert_eq!(records[0].record.value, order.value);
    Ok(())
}
