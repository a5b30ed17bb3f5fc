//! Tests that a deleted key does not come back on any replica of a compacted topic, and that its tombstone is removed
//! once all replicas are in sync.

use std::path::Path;

use chronik_env::sim_disk::CrashMode;
use chronik_metadata::Image;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use chronik_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, TopicName};
use chronik_protocol::records::candidates;
use chronik_protocol::types::DEBUGGING_CONSUMER;
use chronik_sim::files::read_files;
use chronik_sim::script::Brokers;

use crate::scenarios::client::{Client, fetch_request, produce_request};
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster_with, until, until_fenced, wait_for};

const SETTINGS: &[(&str, &str)] = &[("log.cleaner.backoff.ms", "0")];

/// Creates the compacted topic `t` with the keys `gone` and `kept`. Returns a client that is connected to the leader.
async fn create_compacted_topic(brokers: &Brokers, replicas: &[usize]) -> Client {
    let mut client = create_replicated_topic(brokers, replicas).await;
    for (key, value) in [("cleanup.policy", "compact"), ("segment.ms", "500"), ("delete.retention.ms", "0")] {
        client.alter_config("t", key, value).await;
    }
    put(&mut client, "gone", Some("v")).await;
    put(&mut client, "kept", Some("v")).await;
    client
}

/// Produces one record, which is a tombstone if `value` is `None`.
async fn put(client: &mut Client, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new();
    builder.push(0, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    let mut request = produce_request("t", -1, "");
    request.topic_data[0].partition_data[0].records = builder.build().ok();
    assert_eq!(client.call(&request, 9).await.responses[0].partition_responses[0].error_code, 0);
}

/// Returns the key of each record on the client's broker, with the prefix `-` for a tombstone. Returns `None` if the
/// broker does not serve the partition.
async fn read_keys(client: &mut Client) -> Option<Vec<String>> {
    let (mut keys, mut offset) = (Vec::new(), 0);
    loop {
        let request = fetch_request("t", offset, 0).with_replica_id(DEBUGGING_CONSUMER);
        let response = client.call(&request, 11).await;
        let data = Some(&response.responses[0].partitions[0]).filter(|data| data.error_code == 0)?;
        let batches = data.records.as_deref().unwrap_or_default();
        let Some(header) = BatchHeader::parse(batches) else { return Some(keys) };
        let body = &batches[HEADER_LEN..header.size().expect("the batch length should be valid")];
        candidates(&header, body, |record| {
            let prefix = if record.is_tombstone { "-" } else { "" };
            keys.push(format!("{prefix}{}", String::from_utf8_lossy(record.key.unwrap_or_default())));
        })
        .expect("the batch should decode");
        offset = header.next_offset().0;
    }
}

/// Waits until the replica on each of `nodes` has exactly the `expected` records; see [`read_keys`].
async fn until_keys(brokers: &Brokers, nodes: &[usize], expected: &[&str]) {
    for node in nodes {
        let mut client = Client::new(brokers.connect(*node).await);
        let matches = async { while read_keys(&mut client).await.is_none_or(|keys| keys != expected) {} };
        wait_for(brokers, &format!("node {node} has the records {expected:?}"), matches).await;
    }
}

pub async fn reassign(brokers: &Brokers, client: &mut Client, replicas: &[usize]) {
    let ids = replicas.iter().map(|node| BrokerId(*node as i32 + 1)).collect();
    let partition = ReassignablePartition::default().with_replicas(Some(ids));
    let topic = ReassignableTopic::default().with_name(TopicName("t".into())).with_partitions(vec![partition]);
    let response = client.call(&AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]), 0).await;
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    let is_assigned =
        |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].replicas().len() == replicas.len());
    until(brokers, replicas[0], "the replicas are assigned", is_assigned).await;
}

async fn crash(brokers: &Brokers, node: usize, observer: usize) {
    brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::Process)).await;
    until_fenced(brokers, observer, node).await;
}

/// Empties the segments with the keys `kept` and `gone`, and optionally `index-summaries`.
async fn empty_files(brokers: &Brokers, node: usize, loses_summaries: bool) {
    let disk = brokers.with_cluster(move |cluster| cluster.disk(node)).await;
    for (name, bytes) in read_files(&disk, "/data/t-0") {
        if bytes.windows(4).any(|key| key == b"kept" || key == b"gone") || loses_summaries && name == "index-summaries"
        {
            disk.corrupt(&Path::new("/data/t-0").join(name), Vec::clear).expect("the file should exist");
        }
    }
}

async fn restart(brokers: &Brokers, node: usize) {
    brokers.with_cluster(move |cluster| cluster.start(node)).await;
    brokers.wait_for_start(node).await.expect("the broker should start");
}

#[test]
fn tombstone_is_retained_until_offline_replica_has_compacted_it() {
    run_cluster_with(SETTINGS, async |brokers, [leader, follower, offline]| {
        let mut client = create_compacted_topic(&brokers, &[leader, follower, offline]).await;
        crash(&brokers, offline, leader).await;
        put(&mut client, "gone", None).await;
        // Each round waits for a compaction. The tombstone expires after the first one.
        for _ in 0..3 {
            put(&mut client, "kept", Some("v")).await;
            until_keys(&brokers, &[leader, follower], &["-gone", "kept"]).await;
        }
        restart(&brokers, offline).await;
        until_keys(&brokers, &[leader, follower, offline], &["kept"]).await;
    });
}

/// Reassigns a replica away while its node is down, and assigns it back after a tombstone was removed. `remaining` is
/// the number of replicas in the meantime. If `restarts_early` is set, the node moves its copy to `stray/`.
fn assign_away_and_back(remaining: usize, restarts_early: bool) {
    run_cluster_with(SETTINGS, async move |brokers, nodes| {
        let [leader, _, away] = nodes;
        let mut client = create_compacted_topic(&brokers, &nodes).await;
        crash(&brokers, away, leader).await;
        reassign(&brokers, &mut client, &nodes[..remaining]).await;
        if restarts_early {
            restart(&brokers, away).await;
        }
        put(&mut client, "gone", None).await;
        until_keys(&brokers, &nodes[..remaining], &["kept"]).await;
        reassign(&brokers, &mut client, &nodes).await;
        if !restarts_early {
            restart(&brokers, away).await;
        }
        let is_in_sync = |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() == 3);
        until(&brokers, leader, "all replicas are in sync", is_in_sync).await;
        until_keys(&brokers, &nodes, &["kept"]).await;
    });
}

#[test]
fn stray_copy_that_missed_a_tombstone_is_replicated_again() {
    assign_away_and_back(2, true);
}

#[test]
fn copy_that_was_assigned_away_and_back_while_offline_is_replicated_again() {
    assign_away_and_back(2, false);
}

#[test]
fn copy_that_missed_a_tombstone_on_the_only_replica_is_replicated_again() {
    assign_away_and_back(1, true);
}

/// See "Corruption is not always detected or repaired" in docs/limitations.md.
#[test]
fn emptied_compacted_segment_is_repaired_only_if_the_index_summaries_are_intact() {
    for (loses_summaries, expected) in [(false, &["kept", "last"][..]), (true, &["last"])] {
        run_cluster_with(SETTINGS, async move |brokers, nodes| {
            let mut client = create_compacted_topic(&brokers, &nodes).await;
            put(&mut client, "gone", None).await;
            until_keys(&brokers, &nodes, &["kept"]).await;
            client.alter_config("t", "segment.ms", "600000").await;
            put(&mut client, "last", Some("v")).await;
            brokers.stop(nodes[1]).await;
            crash(&brokers, nodes[1], nodes[0]).await;
            empty_files(&brokers, nodes[1], loses_summaries).await;
            restart(&brokers, nodes[1]).await;
            let is_in_sync =
                |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() == 3);
            until(&brokers, nodes[0], "the replica is in sync", is_in_sync).await;
            until_keys(&brokers, &nodes[1..2], expected).await;
        });
    }
}

/// Stops a broker and corrupts its records with the given keys.
async fn stop_and_corrupt(brokers: &Brokers, node: usize, observer: usize, keys: &[&str]) {
    brokers.stop(node).await;
    crash(brokers, node, observer).await;
    let disk = brokers.with_cluster(move |cluster| cluster.disk(node)).await;
    for key in keys {
        let corrupt = |bytes: &mut Vec<u8>| {
            let position = bytes.windows(key.len()).position(|window| window == key.as_bytes());
            bytes[position.expect("the segment should have the key")] ^= 1;
        };
        disk.corrupt(Path::new("/data/t-0/00000000000000000000.log"), corrupt).expect("the segment should exist");
    }
}

#[test]
fn start_of_compacted_range_is_repaired_from_replica_that_has_lost_its_end() {
    let trace = run_cluster_with(&[], async |brokers, [controller, leader, follower]| {
        let mut client = create_replicated_topic(&brokers, &[leader, follower]).await;
        client.alter_config("t", "cleanup.policy", "compact").await;
        for offset in 1..=5 {
            put(&mut client, &format!("key-{offset}"), Some(&format!("value-{offset}"))).await;
        }
        stop_and_corrupt(&brokers, follower, controller, &["key-4"]).await;
        stop_and_corrupt(&brokers, leader, controller, &["key-3", "key-4"]).await;
        restart(&brokers, follower).await;
        restart(&brokers, leader).await;

        let mut client = Client::new(brokers.connect(leader).await);
        let is_repaired = async { while client.fetch("t", 3).await.1 != ["value-3"] {} };
        wait_for(&brokers, "the leader serves offset 3", is_repaired).await;
        assert_ne!(client.fetch("t", 4).await.0, 0);
    });
    assert!(trace.iter().any(|line| line.contains("from_offset=3 to_offset=5")), "both should be in one range");
}

/// Writes the key `last` while the follower is down, makes the leader lose its compacted segments, and starts both.
/// Returns when the leader has failed to repair them in place.
async fn lose_segments_of_only_in_sync_replica(brokers: &Brokers, [controller, leader, follower]: [usize; 3]) {
    let mut client = Client::new(brokers.connect(leader).await);
    for (key, value) in [("segment.ms", "600000"), ("retention.ms", "-1"), ("cleanup.policy", "compact,delete")] {
        client.alter_config("t", key, value).await;
    }
    put(&mut client, "last", Some("v")).await;
    brokers.stop(leader).await;
    crash(brokers, leader, controller).await;
    empty_files(brokers, leader, false).await;
    restart(brokers, follower).await;
    restart(brokers, leader).await;
    let warnings = || brokers.with_cluster(|cluster| cluster.trace().last(1, "cannot be repaired in place"));
    wait_for(brokers, "the repair fails", async { while warnings().await.is_empty() {} }).await;
}

#[test]
fn incomplete_leader_is_rebuilt_once_another_replica_has_caught_up() {
    run_cluster_with(SETTINGS, async |brokers, nodes @ [controller, leader, follower]| {
        let mut client = create_compacted_topic(&brokers, &[leader, follower]).await;
        put(&mut client, "gone", None).await;
        until_keys(&brokers, &[leader, follower], &["kept"]).await;
        crash(&brokers, follower, controller).await;
        lose_segments_of_only_in_sync_replica(&brokers, nodes).await;
        until_keys(&brokers, &[leader, follower], &["kept", "last"]).await;
    });
}

/// The follower cannot catch up, because it lacks a record that the leader has lost. See "Corruption is not always
/// detected or repaired" in docs/limitations.md.
#[test]
fn only_in_sync_replica_needs_an_operator_after_it_loses_a_compacted_segment() {
    run_cluster_with(SETTINGS, async |brokers, nodes @ [controller, leader, follower]| {
        let mut client = create_compacted_topic(&brokers, &[leader, follower]).await;
        crash(&brokers, follower, controller).await;
        put(&mut client, "gone", None).await;
        until_keys(&brokers, &[leader], &["kept", "-gone"]).await;
        lose_segments_of_only_in_sync_replica(&brokers, nodes).await;

        let mut client = Client::new(brokers.connect(leader).await);
        let is_unreadable = async { while client.fetch("t", 2).await.0 != ErrorCode::KafkaStorageError.code() {} };
        wait_for(&brokers, "the leader cannot read the record", is_unreadable).await;
        client.delete_records("t", 4).await;
        assert_eq!(client.read_all("t").await, ["v"]);
    });
}
