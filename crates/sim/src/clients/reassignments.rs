//! An admin workload that runs during faults. It reassigns partitions and changes their replication factor (KIP-455),
//! triggers preferred leader elections, and deletes records.

use chronik_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use chronik_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use chronik_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DeleteRecordsRequest, ElectLeadersRequest,
};
use tokio::time::sleep;

use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, compaction, host_of, topics};
use crate::cluster::node_id;
use crate::plan::Workload;

/// The target replica list of a partition, with the preferred leader first.
type Target = Vec<BrokerId>;

/// Reassigns partitions, elects leaders and deletes records at random until the run ends.
pub async fn run_admin(run: RunContext) {
    let mut partitions = partitions(&run);
    while !run.is_over() {
        let (client, partition) = &mut partitions[run.below(partition_count(&run)) as usize];
        match run.below(10) {
            0..5 => _ = reassign(client, *partition, Some(random_target(&run))).await,
            5 => _ = reassign(client, *partition, None).await,
            6 => {
                client.use_random_broker();
                client.call(&ElectLeadersRequest::default().with_topic_partitions(None), 1).await;
            }
            _ if client.run.topic == run.topic => delete_records(client, *partition).await,
            _ => {}
        }
        run.pause(1_000).await;
    }
}

fn partition_count(run: &RunContext) -> u64 {
    PARTITIONS as u64 + u64::from(run.plan.workloads.contains(&Workload::Compaction))
}

/// Returns the partitions to reassign, each with a client for its topic.
fn partitions(run: &RunContext) -> Vec<(Client, i32)> {
    let compacted = (Client::new(&RunContext { topic: compaction::TOPIC, ..run.clone() }), 0);
    let all = (0..PARTITIONS).map(|partition| (Client::new(run), partition)).chain([compacted]);
    all.take(partition_count(run) as usize).collect()
}

/// Returns a random subset of the brokers, in random order.
fn random_target(run: &RunContext) -> Target {
    let mut ids: Vec<_> = run.plan.staying_nodes().map(node_id).collect();
    let count = run.plan.min_replicas + run.below((ids.len() + 1 - run.plan.min_replicas) as u64) as usize;
    (0..count).map(|_| ids.swap_remove(run.below(ids.len() as u64) as usize)).collect()
}

/// Starts a reassignment, or cancels the current one if `target` is `None`. Returns the error code, or `None` if there
/// was no response.
async fn reassign(client: &mut Client, partition: i32, target: Option<Target>) -> Option<i16> {
    client.run.trace.note(format_args!("{} reassigns {}-{partition} to {target:?}", client.run.name, client.run.topic));
    let request_partition = ReassignablePartition::default().with_partition_index(partition).with_replicas(target);
    let topic =
        ReassignableTopic::default().with_name(client.run.topic_name()).with_partitions(vec![request_partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    client.use_random_broker();
    let response = client.call(&request, 0).await?;
    let error = response.responses.first()?.partitions.first()?.error_code;
    client.run.trace.note(format_args!("{} received reassignment error code {error}", client.run.name));
    Some(error)
}

/// Deletes the records below a random offset between the known start and end of the log.
async fn delete_records(client: &mut Client, partition: i32) {
    let before = {
        let mut history = client.run.history.lock();
        let limit = history.deletion_limits.get(&partition).copied().unwrap_or(i64::MAX);
        let records = &mut history.records;
        let start = records.log_start(partition).lower_bound();
        let end = records.end(partition).min(limit);
        let before = start + (client.run.random.next_u64() % ((end - start).max(0) as u64 + 1)) as i64;
        records.log_start(partition).begin_write(before);
        before
    };
    let request = delete_records_request(&client.run, partition, before);
    client.use_leader(partition).await;
    let Some(response) = client.call(&request, 2).await else { return };
    let result = response.topics.first().and_then(|topic| topic.partitions.first());
    match result {
        Some(result) if result.error_code == 0 => {
            client.run.trace.note(format_args!(
                "{} deleted records below offset {before} in partition {partition}",
                client.run.name
            ));
            let start = result.low_watermark;
            let checked = client.run.history.lock().records.log_start(partition).check_read(before, start);
            client.run.report(checked);
        }
        _ => client.led_partition = None,
    }
}

pub(super) fn delete_records_request(run: &RunContext, partition: i32, before: i64) -> DeleteRecordsRequest {
    let request_partition = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(before);
    let topic = DeleteRecordsTopic::default().with_name(run.topic_name()).with_partitions(vec![request_partition]);
    DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000)
}

/// Reassigns each partition once more after all faults have ended, and waits until it has its target replicas, a full
/// ISR and a leader.
pub async fn audit(run: RunContext) {
    for (mut client, partition) in partitions(&run) {
        let target = random_target(&run);
        while reassign(&mut client, partition, Some(target.clone())).await != Some(0) {
            sleep(RETRY_BACKOFF).await;
        }
        let target: Vec<_> = target.iter().map(|id| host_of(*id)).collect();
        let is_complete = |info: topics::PartitionInfo| {
            info.replicas == target && target.iter().all(|name| info.in_sync.contains(name)) && info.leader.is_some()
        };
        while !topics::partition_info(&mut client, partition).await.is_some_and(is_complete) {
            sleep(RETRY_BACKOFF).await;
        }
    }
}
