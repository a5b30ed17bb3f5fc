//! The clients of the drills that lose a rack or a node. Their topic has one partition for each node, and no workload
//! reassigns it, so its placement is the controller's alone.

use tokio::time::sleep;

use super::configs::{self, BROKER_RESOURCE};
use super::records::{self, ProduceResult};
use super::{Client, RETRY_BACKOFF, RunContext, topics};
use crate::sim_env::wall_ms;

pub const TOPIC: &str = "placed";
/// The size of each partition in bytes before a node is lost.
pub const PARTITION_BYTES: u64 = 400_000;

pub async fn create_topic(run: RunContext) {
    topics::create(&mut Client::new(&run), TOPIC, run.plan.nodes as i32, run.plan.replication_factor, &[]).await;
}

/// Creates and fills the topic, and shortens the replacement timeout.
pub async fn prepare_replacement(run: RunContext) {
    create_topic(run.clone()).await;
    write_to_all(&run, PARTITION_BYTES).await;
    let key = "broker.replacement.timeout.ms";
    while configs::set(&mut Client::new(&run), (BROKER_RESOURCE, ""), key, "3000".to_owned()).await != Some(0) {
        sleep(RETRY_BACKOFF).await;
    }
}

/// Writes a small record to each partition.
pub async fn write(run: RunContext) {
    write_to_all(&run, 1).await;
}

async fn write_to_all(run: &RunContext, bytes: u64) {
    let mut client = Client::new(&RunContext { topic: TOPIC, ..run.clone() });
    let batch = records::batch(0, 0, 1, None, wall_ms(), bytes);
    for partition in 0..run.plan.nodes as i32 {
        while !matches!(records::send(&mut client, partition, -1, &batch).await, ProduceResult::Acked(_)) {
            sleep(RETRY_BACKOFF).await;
        }
    }
}
