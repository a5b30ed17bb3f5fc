//! A workload on a topic that may lose records: it has `min.insync.replicas=1` and unclean leader elections, and faults
//! may corrupt all of its replicas.

use std::time::Duration;

use chronik_protocol::messages::ElectLeadersRequest;
use chronik_protocol::messages::elect_leaders_request::TopicPartitions;
use tokio::time::{sleep, timeout};

use super::records::{ProduceResult, batch, decode, read_all, send, send_fetch};
use super::{Client, RETRY_BACKOFF, RunContext, configs, recreated_topics, topics};
use crate::plan::{FaultKind, Workload};
use crate::sim_env::{elapsed_ms, wall_ms};

pub(crate) const TOPIC: &str = "unclean";
const ENABLE: &str = "unclean.leader.election.enable";
const UNCLEAN_ELECTION: i8 = 1;

/// Returns whether the only copy of a record can become corrupt. The replicas then need not converge.
fn may_be_unreadable(run: &RunContext) -> bool {
    [FaultKind::CorruptFiles, FaultKind::CorruptReplicas].iter().any(|kind| run.plan.kinds.contains(kind))
}

/// Writes and reads records and requests unclean elections until the run ends. Then does what an operator would do:
/// enables unclean elections, or deletes the topic if it may be unreadable.
pub async fn run_clients(run: RunContext) {
    let run = RunContext { topic: TOPIC, ..run };
    let mut client = Client::new(&run);
    let configs = [
        ("min.insync.replicas", "1"),
        (ENABLE, ["true", "false"][run.below(2) as usize]),
        // All keys differ, so compaction removes nothing.
        ("cleanup.policy", ["delete", "compact"][run.below(2) as usize]),
        ("segment.ms", "1500"),
    ];
    let replicas = run.plan.replication_factor.min(2 + run.below(2) as usize);
    topics::create(&mut client, TOPIC, 1, replicas, &configs).await;
    let remaining = Duration::from_millis(run.until_ms.saturating_sub(elapsed_ms()));
    // The clients never finish, so the timeout always expires.
    let _ = timeout(remaining, async { tokio::join!(biased; write(&run), read_and_elect(&run)) }).await;
    if may_be_unreadable(&run) {
        let topic_id = run.checker.lock().expect_deletion(TOPIC);
        return recreated_topics::delete(&mut client, topic_id).await;
    }
    while configs::set(&mut client, (configs::TOPIC_RESOURCE, TOPIC), ENABLE, "true".to_owned()).await != Some(0) {
        sleep(RETRY_BACKOFF).await;
        client.use_random_broker();
    }
}

async fn write(run: &RunContext) {
    let mut client = Client::new(run);
    loop {
        write_one(&mut client, [1, -1][run.below(2) as usize]).await;
        run.pause(300).await;
    }
}

/// Sends the next record once, and returns its number if it is acknowledged.
async fn write_one(client: &mut Client, acks: i16) -> Option<u64> {
    let number = client.run.history.lock().unclean.next_number();
    let ProduceResult::Acked(offset) = send(client, 0, acks, &batch(0, number, 1, None, wall_ms(), 20)).await else {
        return None;
    };
    client.run.history.lock().unclean.record_ack(number, offset);
    Some(number)
}

/// Reads from random brokers, and requests an unclean election if a broker cannot serve the read.
async fn read_and_elect(run: &RunContext) {
    loop {
        let mut client = Client::new(&run.only(&run.peers[run.below(run.peers.len() as u64) as usize]));
        match send_fetch(&mut client, 0, run.below(30) as i64, 0).await.filter(|data| data.error_code == 0) {
            Some(data) => {
                let records = decode(0, &data.records.unwrap_or_default()).map_err(|error| format!("D11: {error}"));
                client.run.report(records.and_then(|records| {
                    run.history.lock().unclean.check(records.iter().map(|((_, offset), id)| (*offset, id.number)))
                }));
            }
            None => {
                let topic = TopicPartitions::default().with_topic(run.topic_name()).with_partitions(vec![0]);
                let request = ElectLeadersRequest::default().with_election_type(UNCLEAN_ELECTION);
                client.call(&request.with_topic_partitions(Some(vec![topic])), 1).await;
            }
        }
        run.pause(600).await;
    }
}

/// Checks, after all faults have ended, that the partition accepts a record and that all replicas have the same log.
pub async fn audit(run: &RunContext) {
    if !run.plan.workloads.contains(&Workload::UncleanElections) || may_be_unreadable(run) {
        return;
    }
    let run = RunContext { topic: TOPIC, ..run.clone() };
    let mut client = Client::new(&run);
    let last = loop {
        match write_one(&mut client, -1).await {
            Some(number) => break number,
            None => sleep(RETRY_BACKOFF).await,
        }
    };
    // The check is repeated because the high watermarks of the followers lag.
    run.eventually(async || {
        let mut first = None;
        for replica in topics::replicas(&run, 0).await {
            let log = read_all(&mut Client::new(&run.only(&replica)), 0, 0).await?;
            run.report(run.history.lock().unclean.check(log.iter().map(|((_, offset), id)| (*offset, id.number))));
            let has_gap = log.keys().zip(0..).any(|((_, offset), expected)| *offset != expected);
            if has_gap || log.values().all(|id| id.number != last) || *first.get_or_insert(log.clone()) != log {
                return Err(format!("D6: {TOPIC}-0 has a gap, lacks record {last} or differs on {replica}: {log:?}"));
            }
        }
        Ok(())
    })
    .await;
}
