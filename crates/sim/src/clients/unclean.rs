//! A workload on a topic that may lose records: it has `min.insync.replicas=1` and unclean leader elections, and faults
//! may corrupt all of its replicas.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::ElectLeadersRequest;
use chronik_protocol::messages::elect_leaders_request::TopicPartitions;
use chronik_protocol::types::DEBUGGING_CONSUMER;
use tokio::time::{sleep, timeout};

use super::reassignments::delete_records_request;
use super::records::{
    ProduceResult, batch, decode, decode_batches, fetch_request, first_partition, has_records, read_all, send,
    send_fetch,
};
use super::{Client, RETRY_BACKOFF, RunContext, configs, host_of, offsets, topics};
use crate::plan::{FaultKind, Plan, Workload};
use crate::sim_env::{elapsed_ms, wall_ms};

pub(crate) const TOPIC: &str = "unclean";
const ENABLE: &str = "unclean.leader.election.enable";
const UNCLEAN_ELECTION: i8 = 1;

/// Returns whether the plan has this workload, and a fault that can destroy the only copy of one of its records.
pub fn may_be_damaged(plan: &Plan) -> bool {
    plan.workloads.contains(&Workload::UncleanElections)
        && [FaultKind::CorruptFiles, FaultKind::CorruptReplicas].iter().any(|kind| plan.kinds.contains(kind))
}

/// Writes and reads records and requests unclean elections until the run ends. Then does what an operator would do:
/// enables unclean elections.
pub async fn run_clients(run: RunContext) {
    let run = RunContext { topic: TOPIC, ..run };
    let mut client = Client::new(&run);
    let configs = [
        ("min.insync.replicas", "1"),
        (ENABLE, ["true", "false"][run.below(2) as usize]),
        // All keys differ, so compaction removes nothing.
        ("cleanup.policy", ["delete", "compact,delete"][run.below(2) as usize]),
        ("segment.ms", "1500"),
    ];
    run.history.lock().unclean.is_compacted = configs.contains(&("cleanup.policy", "compact,delete"));
    let replicas = run.plan.replication_factor.min(2 + run.below(2) as usize);
    topics::create(&mut client, TOPIC, 1, replicas, &configs).await;
    let remaining = Duration::from_millis(run.until_ms.saturating_sub(elapsed_ms()));
    // The clients never finish, so the timeout always expires.
    let _ = timeout(remaining, async { tokio::join!(biased; write(&run), read_and_elect(&run)) }).await;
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

/// Sends records until all in-sync replicas have one, and returns its number.
async fn write_until_acked(run: &RunContext) -> u64 {
    let mut client = Client::new(run);
    loop {
        match write_one(&mut client, -1).await {
            Some(number) => return number,
            None => sleep(RETRY_BACKOFF).await,
        }
    }
}

/// Reads the partition after all faults have ended, and moves its log start offset past each record that no replica
/// has intact, as the recovery guide instructs. The leader must serve every other record (invariant D17).
pub async fn delete_lost_records(run: RunContext) {
    let run = RunContext { topic: TOPIC, ..run };
    write_until_acked(&run).await;
    let mut offset = 0;
    run.eventually(async || {
        let mut client = Client::new(&run);
        loop {
            client.use_leader(0).await;
            let data = send_fetch(&mut client, 0, offset, 0).await.ok_or("L1: the leader does not respond")?;
            if data.error_code == 0 {
                match decode_batches(&data.records.unwrap_or_default())?.1 {
                    Some(next) => offset = next,
                    None => return Ok(()),
                }
                continue;
            }
            // The only replica starts its log after the first segments that it has lost.
            if run.plan.nodes == 1 && offset == 0 && data.error_code == ErrorCode::OffsetOutOfRange.code() {
                let start = offsets::list(&mut client, 0, offsets::EARLIEST).await.ok_or("L1: ListOffsets fails")?;
                if let Some(intact) = (0..start).find(|at| !run.history.lock().unclean.skippable.contains(at)) {
                    return Err(format!("D17: {TOPIC}-0 starts at {start}, but no fault destroyed offset {intact}"));
                }
                offset = start;
                run.history.lock().unclean.log_start = offset;
                continue;
            }
            let is_deleted = offset < run.history.lock().unclean.log_start;
            if !is_deleted && is_lost(&run, offset).await != Some(true) {
                let error = data.error_code;
                return Err(format!(
                    "D17: offset {offset} of {TOPIC}-0 is not lost, but its leader returns error {error}"
                ));
            }
            let start = run.history.lock().unclean.log_start;
            audit_before_deletion(&run, start..offset).await?;
            run.trace.note(format_args!("{} deletes the lost offset {offset}", run.name));
            run.history.lock().unclean.log_start = offset + 1;
            let request = delete_records_request(&run, 0, offset + 1).with_timeout_ms(100);
            client.call(&request, 2).await;
            if offsets::list(&mut client, 0, offsets::EARLIEST).await != Some(offset + 1) {
                return Err(format!("D17: the lost offset {offset} of {TOPIC}-0 cannot be deleted"));
            }
            offset += 1;
        }
    })
    .await;
}

/// Checks the intact records that are about to be deleted with a lost one, because [`audit`] will not see them.
async fn audit_before_deletion(run: &RunContext, intact: Range<i64>) -> Result<(), String> {
    let image = run.checker.lock().newest_image().unwrap_or_default();
    let partition = &image.topic(TOPIC).expect("the topic should exist").partitions()[0];
    // A range that is compacted or partly deleted may need a rebuild, which the lost record blocks.
    let is_repairable = intact.start == 0 && !run.history.lock().unclean.is_compacted;
    let mut numbers = BTreeMap::new();
    for replica in partition.isr().iter().copied().map(host_of) {
        let mut client = Client::new(&run.only(&replica));
        for offset in intact.clone() {
            let Some(data) = send_fetch(&mut client, 0, offset, 0).await.filter(has_records) else {
                if is_repairable && !run.history.lock().unclean.skippable.contains(&offset) {
                    return Err(format!("D17: offset {offset} of {TOPIC}-0 is intact, but not readable on {replica}"));
                }
                continue;
            };
            let records = decode(0, &data.records.unwrap_or_default()).map_err(|error| format!("D11: {error}"))?;
            let is_expected = match records.iter().find(|((_, at), _)| *at == offset) {
                Some((_, id)) => *numbers.entry(offset).or_insert(id.number) == id.number,
                None => run.history.lock().unclean.skippable.contains(&offset),
            };
            if !is_expected {
                return Err(format!("D6: offset {offset} of {TOPIC}-0 is missing or differs on {replica}"));
            }
        }
    }
    run.history.lock().unclean.check(numbers)
}

/// Returns whether `offset` is corrupt on a replica and intact on none that can supply it, or `None` if a replica does
/// not respond.
async fn is_lost(run: &RunContext, offset: i64) -> Option<bool> {
    let image = run.checker.lock().newest_image()?;
    let topic = image.topic(TOPIC)?;
    let partition = &topic.partitions()[0];
    let is_unmergeable = partition.leader >= 0 && cannot_merge(run, &host_of(partition.leader), offset);
    let mut is_corrupt = false;
    for replica in if is_unmergeable { partition.isr() } else { partition.replicas() } {
        let run = RunContext { topic_id: Some(topic.id), ..run.only(&host_of(*replica)) };
        // With the epoch of another broker, the request also reads above the replica's high watermark.
        let (mut request, _) = fetch_request(&run, 0, offset, 1);
        request.replica_state.replica_id = DEBUGGING_CONSUMER;
        request.replica_state.replica_epoch =
            image.brokers().find(|other| other.id != *replica).map_or(-1, |other| other.epoch);
        let data = first_partition(Client::new(&run).call(&request, 15).await?)?;
        if has_records(&data) {
            return Some(false);
        }
        is_corrupt |= data.error_code == ErrorCode::CorruptMessage.code();
    }
    Some(is_corrupt)
}

/// Returns whether `leader` cannot take `offset` from an out-of-sync replica. These are known limitations:
///
/// - It has reported that the records do not fit the range with that offset, as in
///   `only_in_sync_replica_needs_an_operator_after_it_loses_a_compacted_segment`.
/// - The start of that range is deleted. Even without compaction, corrupt bytes are overwritten only from their start.
fn cannot_merge(run: &RunContext, leader: &str, offset: i64) -> bool {
    let log_start = run.history.lock().unclean.log_start;
    let lines = run.trace.last(usize::MAX, &format!(" topic={TOPIC} "));
    lines.iter().filter(|line| line.split(' ').nth(1) == Some(leader)).any(|line| {
        let range = logged_range(line).filter(|range| range.contains(&offset));
        range.is_some_and(|range| {
            line.contains("cannot be repaired in place") || offset == log_start && range.start < log_start
        })
    })
}

/// Returns the offset range that a log line is about.
fn logged_range(line: &str) -> Option<Range<i64>> {
    let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<i64>().ok());
    Some(field("from_offset=")?..field("to_offset=")?)
}

/// Checks, after all faults have ended, that the partition accepts a record and that all replicas have the same log.
pub async fn audit(run: &RunContext) {
    if !run.plan.workloads.contains(&Workload::UncleanElections) {
        return;
    }
    let run = RunContext { topic: TOPIC, ..run.clone() };
    let last = write_until_acked(&run).await;
    let start = run.history.lock().unclean.log_start;
    let skippable = run.history.lock().unclean.skippable.clone();
    // The check is repeated because the high watermarks of the followers lag.
    run.eventually(async || {
        let mut first = None;
        for replica in topics::replicas(&run, 0).await {
            let log = read_all(&mut Client::new(&run.only(&replica)), 0, start).await;
            let log = log.map_err(|error| format!("D17: a replica of {TOPIC}-0 is not readable: {error}"))?;
            run.report(run.history.lock().unclean.check(log.iter().map(|((_, offset), id)| (*offset, id.number))));
            let end = log.keys().last().map_or(start, |(_, offset)| *offset);
            let has_gap = (start..end).any(|offset| !log.contains_key(&(0, offset)) && !skippable.contains(&offset));
            if has_gap || log.values().all(|id| id.number != last) || *first.get_or_insert(log.clone()) != log {
                return Err(format!("D6: {TOPIC}-0 has a gap, lacks record {last} or differs on {replica}: {log:?}"));
            }
        }
        Ok(())
    })
    .await;
}
