//! A workload that writes and deletes keys in a compacted topic, and checks that every replica ends up with exactly the
//! keys that were not deleted (invariant D14).

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::builder::BatchBuilder;
use tokio::time::sleep;

use super::records::{ProduceResult, decode_batches, init_producer_id, send, send_fetch};
use super::{Client, RETRY_BACKOFF, RunContext, topics};
use crate::sim_env::wall_ms;

pub(crate) const TOPIC: &str = "compacted";
/// Settings with which a tombstone can be removed a few seconds after it was written.
const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "300"),
    ("delete.retention.ms", "100"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

/// The value of each key that has not been deleted.
pub type Table = BTreeMap<Bytes, Bytes>;

/// Adds, overwrites and deletes keys until the run ends. A deleted key is never written again, and each write is
/// retried until it is acknowledged.
pub async fn write(run: RunContext) {
    let mut client = Client::new(&RunContext { topic: TOPIC, ..run.clone() });
    topics::create(&mut client, TOPIC, 1, run.plan.replication_factor, &CONFIGS).await;
    let producer_id = init_producer_id(&mut client).await;
    let mut table = Table::new();
    for sequence in (0..).take_while(|_| !run.is_over()) {
        let number = Bytes::from(format!("{sequence}"));
        let existing = table.keys().nth(run.below(table.len() as u64 + 8) as usize).cloned();
        let value = (existing.is_none() || run.below(3) == 0).then(|| number.clone());
        let key = existing.unwrap_or(number);
        let mut builder = BatchBuilder::new().producer(producer_id, 0, sequence);
        builder.push(wall_ms(), Some(&key), value.as_deref(), &[]);
        let batch = builder.build().expect("a batch of one record should fit");
        while !matches!(send(&mut client, 0, -1, &batch).await, ProduceResult::Acked(_)) {
            sleep(RETRY_BACKOFF).await;
        }
        apply(&mut table, key, value);
        run.pause(150).await;
    }
    run.history.lock().compacted = Some(table);
}

fn apply(table: &mut Table, key: Bytes, value: Option<Bytes>) {
    match value {
        Some(value) => table.insert(key, value),
        None => table.remove(&key),
    };
}

/// Checks, after all faults have ended, that each replica has the expected keys and values.
pub async fn audit(run: &RunContext) {
    let Some(expected) = run.history.lock().compacted.clone() else { return };
    let run = RunContext { topic: TOPIC, ..run.clone() };
    // The check is repeated because a follower's high watermark lags, and because a tombstone can be removed between
    // two reads.
    run.eventually(async || {
        for replica in topics::replicas(&run, 0).await {
            let table = read_table(&mut Client::new(&run.only(&replica))).await?;
            let differs = |key: &&Bytes| table.get(*key) != expected.get(*key);
            if let Some(key) = table.keys().chain(expected.keys()).find(differs) {
                let actual = table.get(key);
                let expected = expected.get(key);
                return Err(format!("D14: key {key:?} has the value {actual:?} on {replica} instead of {expected:?}"));
            }
        }
        Ok(())
    })
    .await;
}

async fn read_table(client: &mut Client) -> Result<Table, String> {
    let mut table = Table::new();
    let mut offset = 0;
    loop {
        let data = send_fetch(client, 0, offset, 0).await.filter(|data| data.error_code == 0);
        let data = data.ok_or_else(|| format!("D14: {} cannot read offset {offset}", client.run.broker))?;
        let (records, Some(next)) = decode_batches(&data.records.unwrap_or_default())? else { return Ok(table) };
        for record in records.into_iter().filter(|record| record.offset >= offset) {
            apply(&mut table, record.key.unwrap_or_default(), record.value);
        }
        offset = next;
    }
}
