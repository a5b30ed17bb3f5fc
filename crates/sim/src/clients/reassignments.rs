//! An admin workload that runs during faults. It reassigns partitions and changes their replication factor (KIP-455),
//! triggers preferred leader elections, and deletes records.

use std::time::Duration;

use chronik_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use chronik_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use chronik_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DeleteRecordsRequest, ElectLeadersRequest,
};
use tokio::time::sleep;

use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, topics};
use crate::cluster;

/// The delay between the end of fault injection and the workload's last partition reassignment. By then, every earlier
/// request has either arrived or been lost.
const FINAL_REASSIGNMENT_DELAY: Duration = Duration::from_secs(3);

/// The target replica list of a partition, with the preferred leader first.
pub type Target = Vec<BrokerId>;

/// Reassigns partitions, elects leaders and deletes records at random until the run ends. Then starts one final
/// reassignment per partition and returns the targets.
pub async fn run_admin(run: RunContext) -> Vec<Target> {
    let mut client = Client::new(&run, "mover");
    while !run.is_over() {
        sleep(Duration::from_millis(run.random.next_u64() % 1_000)).await;
        let partition = (run.random.next_u64() % PARTITIONS as u64) as i32;
        match run.random.next_u64() % 10 {
            0..5 => _ = reassign(&mut client, partition, Some(random_target(&run))).await,
            5 => _ = reassign(&mut client, partition, None).await,
            6 => {
                client.use_random_broker();
                client.call(&ElectLeadersRequest::default().with_topic_partitions(None), 1).await;
            }
            _ => delete_records(&mut client, partition).await,
        }
    }
    sleep(FINAL_REASSIGNMENT_DELAY).await;
    let mut targets = Vec::new();
    for partition in 0..PARTITIONS {
        let target = random_target(&run);
        while reassign(&mut client, partition, Some(target.clone())).await != Some(0) {
            sleep(RETRY_BACKOFF).await;
        }
        targets.push(target);
    }
    targets
}

/// Returns a random non-empty subset of the brokers, in random order.
fn random_target(run: &RunContext) -> Target {
    let mut ids: Vec<_> = (1..=run.peers.len() as i32).map(BrokerId).collect();
    let count = 1 + run.random.next_u64() as usize % ids.len();
    (0..count).map(|_| ids.swap_remove(run.random.next_u64() as usize % ids.len())).collect()
}

/// Starts a reassignment, or cancels the current one if `target` is `None`. Returns the error code, or `None` if there
/// was no response.
async fn reassign(client: &mut Client, partition: i32, target: Option<Target>) -> Option<i16> {
    client.run.trace.note(format_args!("{} requests reassignment of partition {partition} to {target:?}", client.name));
    let request_partition = ReassignablePartition::default().with_partition_index(partition).with_replicas(target);
    let topic =
        ReassignableTopic::default().with_name(client.run.topic_name()).with_partitions(vec![request_partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    client.use_random_broker();
    let response = client.call(&request, 0).await?;
    let error = response.responses.first()?.partitions.first()?.error_code;
    client.run.trace.note(format_args!("{} received reassignment error code {error}", client.name));
    Some(error)
}

/// Deletes the records below a random offset between the known start and end of the log.
async fn delete_records(client: &mut Client, partition: i32) {
    let before = {
        let records = &mut client.run.history.lock().records;
        let (start, end) = (records.log_start(partition).lower_bound(), records.end(partition));
        let before = start + (client.run.random.next_u64() % ((end - start).max(0) as u64 + 1)) as i64;
        records.log_start(partition).begin_write(before);
        before
    };
    let request_partition = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(before);
    let topic =
        DeleteRecordsTopic::default().with_name(client.run.topic_name()).with_partitions(vec![request_partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
    client.use_leader(partition).await;
    let Some(response) = client.call(&request, 2).await else { return };
    let result = response.topics.first().and_then(|topic| topic.partitions.first());
    match result {
        Some(result) if result.error_code == 0 => {
            client
                .run
                .trace
                .note(format_args!("{} deleted records below offset {before} in partition {partition}", client.name));
            let start = result.low_watermark;
            let checked = client.run.history.lock().records.log_start(partition).check_read(before, start);
            client.run.report(checked);
        }
        _ => client.led_partition = None,
    }
}

/// Checks, well after all faults have ended, that each partition has its target replicas, a full ISR and a leader.
pub async fn audit(run: &RunContext, targets: &[Target]) {
    let mut client = Client::new(run, "mover");
    for (partition, target) in (0..).zip(targets) {
        let info = loop {
            if let Some(info) = topics::partition_info(&mut client, partition).await {
                break info;
            }
        };
        let target: Vec<_> = target.iter().map(|id| cluster::name(id.0 as usize - 1)).collect();
        let is_in_sync = target.iter().all(|name| info.in_sync.contains(name));
        if info.replicas != target || !is_in_sync || info.leader.is_none() {
            run.report(Err(format!(
                "L1: partition {partition} should have a leader and in-sync replicas {target:?} after reassignment, \
                 but its state is {info:?}"
            )));
        }
    }
}
