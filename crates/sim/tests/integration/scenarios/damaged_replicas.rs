//! Tests that a replica with damaged files repairs itself and is then a correct leader, and that the log start offset
//! of a replicated partition comes from the metadata.

use std::path::Path;

use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::{Image, Partition};
use chronik_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use chronik_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, TopicName};
use chronik_protocol::types::PartitionId;
use chronik_sim::files::read_files;
use chronik_sim::script::Brokers;

use crate::scenarios::client::{Client, EARLIEST, numbered};
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster_with, until, wait_for};

const DIR: &str = "/data/t-0";
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
/// The index settings make a segment roll after a few batches.
const SETTINGS: [(&str, &str); 7] = [
    ("log.index.interval.bytes", "200"),
    ("log.index.size.max.bytes", "24"),
    ("log.flush.offset.checkpoint.interval.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
    ("min.insync.replicas", "2"),
    ("broker.session.timeout.ms", "2000"),
    ("broker.heartbeat.interval.ms", "300"),
];

/// A description, and a function that damages a data directory whose segment files have the given paths.
type Damage = (&'static str, fn(&SimDisk, &[String]));

const DAMAGES: [Damage; 11] = [
    ("a flipped topic ID", |disk, _| change(disk, "/data/t-0/partition.metadata", |bytes| bytes[25] ^= 1)),
    ("a flipped base offset", |disk, segments| change(disk, &segments[1], |bytes| bytes[7] ^= 2)),
    ("a lost first segment", |disk, segments| delete_with_indexes(disk, &segments[0])),
    ("a lost middle segment", |disk, segments| delete_with_indexes(disk, &segments[2])),
    ("an emptied segment", |disk, segments| change(disk, &segments[1], Vec::clear)),
    ("a cut last batch", |disk, segments| change(disk, &segments[segments.len() - 1], |bytes| _ = bytes.pop())),
    ("a lost directory", |disk, _| delete_directory(disk)),
    ("a flipped log start", |disk, _| change(disk, "/data/log-start-offset-checkpoint", flip_last_offset)),
    ("a flipped recovery point", |disk, _| change(disk, "/data/recovery-point-offset-checkpoint", flip_last_offset)),
    ("a lost directory and no recovery point", |disk, _| {
        delete_directory(disk);
        change(disk, "/data/recovery-point-offset-checkpoint", Vec::clear);
    }),
    ("an unknown topic ID", |disk, _| {
        change(disk, "/data/t-0/partition.metadata", Vec::clear);
        change(disk, "/data/t-0/leader-epoch-checkpoint", Vec::clear);
    }),
];

fn change(disk: &SimDisk, path: &str, damage: fn(&mut Vec<u8>)) {
    disk.corrupt(Path::new(path), damage).expect("the file should exist");
}

/// Changes the last digit before a checkpoint file's checksum line.
#[allow(clippy::ptr_arg)]
fn flip_last_offset(bytes: &mut Vec<u8>) {
    let checksum_line = bytes.iter().position(|byte| *byte == b'#').expect("the file should have a checksum");
    bytes[checksum_line - 2] ^= 1;
}

fn delete_with_indexes(disk: &SimDisk, segment: &str) {
    for extension in ["log", "index", "timeindex"] {
        let path = Path::new(segment).with_extension(extension);
        if disk.exists(&path).expect("the disk should be healthy") {
            disk.remove_file(&path).expect("the disk should be healthy");
        }
    }
}

fn delete_directory(disk: &SimDisk) {
    disk.remove_dir_all(Path::new(DIR)).expect("the directory should exist");
}

/// Returns the paths of a broker's segment files and their concatenated contents.
async fn segments(brokers: &Brokers, node: usize) -> (Vec<String>, Vec<u8>) {
    let mut files = brokers.with_cluster(move |cluster| read_files(&cluster.disk(node), DIR)).await;
    files.retain(|name, _| name.ends_with(".log"));
    (files.keys().map(|name| format!("{DIR}/{name}")).collect(), files.into_values().flatten().collect())
}

fn partition(image: &Image) -> &Partition {
    image.topic("t").and_then(|topic| topic.partition(PartitionId(0))).expect("the topic should exist")
}

/// Applies each kind of damage to the leader of `t`, either after a clean shutdown of that broker or after all brokers
/// have lost power. Checks that it gets all records back and serves them as the leader.
fn check_all_damages(loses_power: bool) {
    run_cluster_with(&SETTINGS, async move |brokers, [_, victim, _]| {
        let nodes = [victim, (victim + 1) % 3, (victim + 2) % 3];
        let mut client = create_replicated_topic(&brokers, &nodes).await;
        let mut values = numbered("value", 0..21);
        client.produce_all("t", &values).await;
        values.insert(0, "first".to_owned());
        let disk = brokers.with_cluster(move |cluster| cluster.disk(victim)).await;
        let checkpoint = Path::new("/data/replication-offset-checkpoint");
        let has_checkpoints = async {
            while !disk.exists(checkpoint).expect("the disk should be healthy") {
                brokers.with_cluster(|_| ()).await;
            }
        };
        wait_for(&brokers, "the checkpoint files are written", has_checkpoints).await;
        for (description, damage) in DAMAGES {
            let (paths, expected) = segments(&brokers, victim).await;
            let stopped = if loses_power { nodes.to_vec() } else { vec![victim] };
            if !loses_power {
                brokers.stop(victim).await;
            }
            let restarted = stopped.clone();
            brokers
                .with_cluster(move |cluster| {
                    restarted.iter().for_each(|node| cluster.crash(*node, CrashMode::KeepNone));
                    damage(&cluster.disk(victim), &paths);
                    restarted.iter().for_each(|node| cluster.start(*node));
                })
                .await;
            for node in stopped {
                brokers.wait_for_start(node).await.expect(description);
            }
            let is_repaired = async { while segments(&brokers, victim).await.1 != expected {} };
            wait_for(&brokers, &format!("{description} is repaired"), is_repaired).await;
            until(&brokers, victim, description, |image| partition(image).isr().len() == 3).await;

            let mut client = Client::new(brokers.connect(victim).await);
            let produce_as_leader = async {
                loop {
                    client.call(&ElectLeadersRequest::default().with_topic_partitions(None), 1).await;
                    match client.produce("t", -1, description).await.0 {
                        NOT_LEADER_OR_FOLLOWER => {}
                        error => return error,
                    }
                }
            };
            assert_eq!(wait_for(&brokers, "the repaired broker leads", produce_as_leader).await, 0, "{description}");
            values.push(description.to_owned());
            assert_eq!(client.read_all("t").await, values, "{description}");
        }
    });
}

#[test]
fn replica_repairs_files_damaged_after_a_clean_shutdown() {
    check_all_damages(false);
}

#[test]
fn replica_repairs_files_damaged_after_a_power_loss_on_all_nodes() {
    check_all_damages(true);
}

#[test]
fn retention_commits_the_log_start_offset_and_frees_space_on_all_replicas() {
    run_cluster_with(&SETTINGS, async |brokers, nodes| {
        let mut client = create_replicated_topic(&brokers, &nodes).await;
        client.produce_all("t", &numbered("value", 0..9)).await;
        client.alter_config("t", "retention.bytes", "0").await;
        until(&brokers, nodes[0], "all records have expired", |image| partition(image).log_start_offset == 10).await;
        for node in nodes {
            let is_empty = async { while !segments(&brokers, node).await.1.is_empty() {} };
            wait_for(&brokers, "the segments are deleted", is_empty).await;
        }
        assert_eq!(client.offset("t", EARLIEST).await, 10);
    });
}

#[test]
fn new_replicas_join_after_the_only_replica_has_deleted_records() {
    run_cluster_with(&SETTINGS, async |brokers, nodes| {
        let mut client = create_replicated_topic(&brokers, &nodes[..1]).await;
        client.alter_config("t", "retention.bytes", "0").await;
        wait_for(&brokers, "the record is deleted", async { while client.offset("t", EARLIEST).await == 0 {} }).await;
        let replicas = nodes.map(|node| BrokerId(node as i32 + 1)).to_vec();
        let topic = ReassignableTopic::default()
            .with_name(TopicName("t".into()))
            .with_partitions(vec![ReassignablePartition::default().with_replicas(Some(replicas))]);
        let response = client.call(&AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]), 0).await;
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
        let has_joined = |image: &Image| partition(image).isr().len() == 3 && partition(image).log_start_offset == 1;
        until(&brokers, nodes[0], "the new replicas are in the ISR", has_joined).await;
    });
}
