//! Tests of cluster nodes whose metadata log or identity files are corrupt, missing or outdated
//! (`docs/decisions/quorum.md`).

use std::path::Path;

use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::batch::BatchHeader;
use chronik_sim::cluster::Cluster;
use chronik_sim::files::{Files, read_files, write_files};
use chronik_sim::script::Brokers;
use tokio::time::{Duration, sleep};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster, until, wait_for};

const METADATA_DIR: &str = "/data/__meta-0";
/// The time in which two voters would elect a controller and start, several times over.
const ELECTION_PERIOD: Duration = Duration::from_secs(15);

async fn disk(brokers: &Brokers, node: usize) -> SimDisk {
    brokers.with_cluster(move |cluster| cluster.disk(node)).await
}

async fn crash(brokers: &Brokers, node: usize, mode: CrashMode) {
    brokers.with_cluster(move |cluster| cluster.crash(node, mode)).await;
}

async fn launch(brokers: &Brokers, node: usize) {
    brokers.with_cluster(move |cluster| cluster.start(node)).await;
}

/// Waits until all nodes have started, are voters, and are in the ISR of topic `t`.
async fn until_healthy(brokers: &Brokers) {
    for node in 0..3 {
        assert_eq!(brokers.wait_for_start(node).await, Ok(()));
    }
    let is_healthy = |image: &Image| {
        image.quorum().filter(|member| member.role == QuorumMember::VOTER).count() == 3
            && image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() == 3)
    };
    for node in 0..3 {
        until(brokers, node, "all nodes are voters and in sync", is_healthy).await;
    }
}

/// Returns the member IDs of the three nodes, which must be running.
async fn member_ids(brokers: &Brokers) -> Vec<u64> {
    let image = brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
    image.quorum().map(|member| member.member_id).collect()
}

async fn set_retention(brokers: &Brokers, node: usize) {
    Client::new(brokers.connect(node).await).alter_config("t", "retention.ms", "123456789").await;
}

async fn until_retention_is_set(brokers: &Brokers, node: usize) {
    let mut client = Client::new(brokers.connect(node).await);
    let is_set = async { while client.config("t", "retention.ms").await != "123456789" {} };
    wait_for(brokers, "the acknowledged config is visible", is_set).await;
}

/// Returns the name of the metadata log's last segment.
fn last_segment(files: &Files) -> &str {
    files.keys().rfind(|name| name.ends_with(".log")).expect("the log should have a segment")
}

/// Changes the last segment, given its length in the `earlier` files.
fn change_segment(disk: &SimDisk, earlier: &Files, change: fn(&mut Vec<u8>, usize)) {
    let name = last_segment(earlier);
    disk.corrupt(&Path::new(METADATA_DIR).join(name), |bytes| change(bytes, earlier[name].len())).unwrap();
}

/// Commits an entry on only the controller and one voter. Both lose power, and `lose` then removes the entry from the
/// voter's disk, given the voter's earlier files. The voter must not elect the third node.
fn check_that_the_entry_survives(lose: fn(&SimDisk, &Files)) {
    run_cluster(async move |brokers, [controller, voter, lagging]| {
        create_replicated_topic(&brokers, &[controller, voter, lagging]).await;
        until_healthy(&brokers).await;
        let voter_disk = disk(&brokers, voter).await;
        let earlier = read_files(&voter_disk, METADATA_DIR);
        crash(&brokers, lagging, CrashMode::Process).await;
        set_retention(&brokers, controller).await;
        crash(&brokers, voter, CrashMode::KeepNone).await;
        crash(&brokers, controller, CrashMode::KeepNone).await;
        lose(&voter_disk, &earlier);

        launch(&brokers, voter).await;
        launch(&brokers, lagging).await;
        sleep(ELECTION_PERIOD).await;
        let results = move |cluster: &mut Cluster| [voter, lagging].map(|node| cluster.start_result(node));
        assert_eq!(brokers.with_cluster(results).await, [None, None], "both nodes should wait for the controller");
        launch(&brokers, controller).await;
        until_healthy(&brokers).await;
        until_retention_is_set(&brokers, voter).await;
    });
}

#[test]
fn voter_with_a_flipped_bit_in_its_last_entries_does_not_vote() {
    check_that_the_entry_survives(|disk, earlier| change_segment(disk, earlier, |bytes, end| bytes[end + 30] ^= 1));
}

#[test]
fn voter_whose_log_is_cut_at_a_batch_boundary_does_not_vote() {
    check_that_the_entry_survives(|disk, earlier| change_segment(disk, earlier, Vec::truncate));
}

#[test]
fn voter_restored_from_a_copy_does_not_vote() {
    check_that_the_entry_survives(|disk, earlier| write_files(disk, METADATA_DIR, earlier));
}

/// Seeds 1083 and 19985 found that such a node exited because it considered itself decommissioned.
#[test]
fn node_that_is_restored_in_the_middle_of_a_rejoin_rejoins() {
    run_cluster(async move |brokers, [controller, node, other]| {
        create_replicated_topic(&brokers, &[controller, node, other]).await;
        until_healthy(&brokers).await;
        crash(&brokers, node, CrashMode::Process).await;
        let node_disk = disk(&brokers, node).await;
        let earlier = read_files(&node_disk, METADATA_DIR);
        write_files(&node_disk, METADATA_DIR, &Files::new());
        launch(&brokers, node).await;
        until(&brokers, controller, "the old member is removed", |image| image.quorum().count() == 2).await;
        crash(&brokers, node, CrashMode::Process).await;
        write_files(&node_disk, METADATA_DIR, &earlier);
        assert_eq!(member_ids(&brokers).await.len(), 2, "the node should not have a new member ID yet");

        launch(&brokers, node).await;
        until_healthy(&brokers).await;
    });
}

#[test]
fn voter_without_its_metadata_directory_does_not_vote() {
    check_that_the_entry_survives(|disk, _| write_files(disk, METADATA_DIR, &Files::new()));
}

#[test]
fn node_repairs_corrupt_or_deleted_identity_and_metadata_files() {
    let in_log = ["quorum-state", "partition.metadata", "*.log"].map(|name| Path::new(METADATA_DIR).join(name));
    let at_top_level = ["meta.properties", "quorum-members"].map(|name| Path::new("/data").join(name));
    for path in in_log.into_iter().chain(at_top_level) {
        run_cluster(async move |brokers, [controller, node, other]| {
            create_replicated_topic(&brokers, &[controller, node, other]).await;
            let node_disk = disk(&brokers, node).await;
            for is_deleted in [false, true] {
                until_healthy(&brokers).await;
                crash(&brokers, node, CrashMode::Process).await;
                let path = match path.ends_with("*.log") {
                    true => path.with_file_name(last_segment(&read_files(&node_disk, METADATA_DIR))),
                    false => path.clone(),
                };
                match is_deleted {
                    true => node_disk.remove_file(&path).unwrap(),
                    false => node_disk.corrupt(&path, |bytes| bytes[25] ^= 1).unwrap(),
                }
                launch(&brokers, node).await;
                assert_eq!(brokers.wait_for_start(node).await, Ok(()), "{}", path.display());
            }
            until_healthy(&brokers).await;
        });
    }
}

/// Each pair of files is deleted or emptied. The pair that needs an operator is under "Other availability limitations"
/// in docs/limitations.md.
#[test]
fn node_survives_the_loss_of_two_metadata_files_unless_both_have_its_identity() {
    const FILES: [&str; 4] = ["__meta-0/quorum-state", "__meta-0/*.log", "meta.properties", "quorum-members"];
    for is_deleted in [false, true] {
        run_cluster(async move |brokers, [controller, node, other]| {
            create_replicated_topic(&brokers, &[controller, node, other]).await;
            let node_disk = disk(&brokers, node).await;
            for pair in (0..4).flat_map(|one| (one + 1..4).map(move |other| [FILES[one], FILES[other]])) {
                until_healthy(&brokers).await;
                crash(&brokers, node, CrashMode::Process).await;
                let files = read_files(&node_disk, METADATA_DIR);
                for path in pair.map(|name| Path::new("/data").join(name.replace("*.log", last_segment(&files)))) {
                    match is_deleted {
                        true => node_disk.remove_file(&path).unwrap(),
                        false => node_disk.corrupt(&path, Vec::clear).unwrap(),
                    }
                }
                launch(&brokers, node).await;
                let result = brokers.wait_for_start(node).await;
                assert_eq!(result.is_err(), pair == ["meta.properties", "quorum-members"], "{pair:?}: {result:?}");
            }
        });
    }
}

/// See "Corruption is not always detected or repaired" in docs/limitations.md.
#[test]
fn corrupt_quorum_state_slot_hides_the_loss_of_the_last_flush() {
    run_cluster(async |brokers, [controller, voter, lagging]| {
        create_replicated_topic(&brokers, &[controller, voter, lagging]).await;
        until_healthy(&brokers).await;
        let voter_disk = disk(&brokers, voter).await;
        let earlier = read_files(&voter_disk, METADATA_DIR);
        crash(&brokers, lagging, CrashMode::Process).await;
        set_retention(&brokers, controller).await;
        crash(&brokers, voter, CrashMode::KeepNone).await;
        crash(&brokers, controller, CrashMode::KeepNone).await;
        change_segment(&voter_disk, &earlier, Vec::truncate);
        let flip_newer_slot = |bytes: &mut Vec<u8>| {
            let changed = bytes.iter_mut().zip(&earlier["quorum-state"]).find(|(new, old)| **new != **old);
            *changed.expect("the flush should have written a slot").0 ^= 1;
        };
        voter_disk.corrupt(&Path::new(METADATA_DIR).join("quorum-state"), flip_newer_slot).unwrap();

        for node in [voter, lagging] {
            brokers.with_cluster(move |cluster| cluster.set_checked(node, false)).await;
            launch(&brokers, node).await;
        }
        assert_eq!(brokers.wait_for_start(voter).await, Ok(()));
        let mut client = Client::new(brokers.connect(voter).await);
        assert_eq!(client.config("t", "retention.ms").await, "604800000", "the config should have its default again");
    });
}

/// Crashes all nodes, and starts only the founder. Its metadata log is cut before the second member's entry, and it has
/// lost its recovery points and the `deleted` files.
async fn launch_founder_with_its_first_entries(brokers: &Brokers, deleted: &[&str]) {
    create_replicated_topic(brokers, &[0, 1, 2]).await;
    until_healthy(brokers).await;
    let mut ids = member_ids(brokers).await;
    ids.sort_unstable();
    let second_member_offset = ids[1] as i64 - 1;
    for node in 0..3 {
        crash(brokers, node, CrashMode::KeepAll).await;
    }

    let founder_disk = disk(brokers, 0).await;
    let files = read_files(&founder_disk, METADATA_DIR);
    let segment = last_segment(&files);
    let mut length = 0;
    while let Some(header) = BatchHeader::parse(&files[segment][length..])
        && header.base_offset.0 < second_member_offset
    {
        length += header.size().unwrap();
    }
    founder_disk.corrupt(&Path::new(METADATA_DIR).join(segment), |bytes| bytes.truncate(length)).unwrap();
    for name in [deleted, &["recovery-point-offset-checkpoint"]].concat() {
        let path = Path::new("/data").join(name);
        if founder_disk.exists(&path).unwrap() {
            founder_disk.remove_file(&path).unwrap();
        }
    }
    launch(brokers, 0).await;
}

#[test]
fn founder_with_a_cut_log_waits_if_one_file_shows_that_it_has_peers() {
    for deleted in ["quorum-members", "__meta-0/quorum-state"] {
        run_cluster(async move |brokers, _| {
            launch_founder_with_its_first_entries(&brokers, &[deleted]).await;
            sleep(ELECTION_PERIOD).await;
            assert_eq!(brokers.with_cluster(|cluster| cluster.start_result(0)).await, None, "{deleted}");
        });
    }
}

/// Found by seed 754. See "Corruption is not always detected or repaired" in docs/limitations.md.
#[test]
fn founder_that_loses_all_evidence_of_its_peers_runs_alone() {
    run_cluster(async |brokers, _| {
        brokers.with_cluster(|cluster| cluster.set_checked(0, false)).await;
        launch_founder_with_its_first_entries(&brokers, &["quorum-members", "__meta-0/quorum-state"]).await;
        assert_eq!(brokers.wait_for_start(0).await, Ok(()));
        assert_eq!(member_ids(&brokers).await.len(), 1);
    });
}

/// The node's disk has no evidence of a block-level rollback. The controller knows what the node has acknowledged.
#[test]
fn node_that_is_rolled_back_under_the_same_controller_rejoins_without_exiting() {
    run_cluster(async |brokers, [controller, node, other]| {
        create_replicated_topic(&brokers, &[controller, node, other]).await;
        until_healthy(&brokers).await;
        let (snapshot, before) = (disk(&brokers, node).await.image(CrashMode::KeepAll, 1), member_ids(&brokers).await);
        set_retention(&brokers, controller).await;
        until_retention_is_set(&brokers, node).await;
        crash(&brokers, node, CrashMode::Process).await;
        brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, snapshot)).await;
        launch(&brokers, node).await;
        until_healthy(&brokers).await;
        until_retention_is_set(&brokers, node).await;
        assert_ne!(member_ids(&brokers).await, before, "the node should have a new member ID");
    });
}

#[test]
fn cluster_starts_after_all_nodes_are_moved_to_copies() {
    run_cluster(async |brokers, nodes| {
        create_replicated_topic(&brokers, &nodes).await;
        set_retention(&brokers, nodes[0]).await;
        for node in nodes {
            crash(&brokers, node, CrashMode::Process).await;
            let node_disk = disk(&brokers, node).await;
            write_files(&node_disk, METADATA_DIR, &read_files(&node_disk, METADATA_DIR));
        }
        for node in nodes {
            launch(&brokers, node).await;
        }
        until_healthy(&brokers).await;
        until_retention_is_set(&brokers, nodes[0]).await;
    });
}

/// This is a known case of data loss. The two voters conclude that the operator has restored the whole cluster.
#[test]
fn majority_that_is_restored_from_outdated_copies_loses_later_metadata() {
    run_cluster(async |brokers, nodes| {
        let [controller, restored @ ..] = nodes;
        create_replicated_topic(&brokers, &nodes).await;
        until_healthy(&brokers).await;
        let mut copies = Vec::new();
        for node in restored {
            let copy = disk(&brokers, node).await.image(CrashMode::KeepAll, 1);
            write_files(&copy, METADATA_DIR, &read_files(&copy, METADATA_DIR));
            copies.push((node, copy));
        }
        set_retention(&brokers, controller).await;
        until_retention_is_set(&brokers, restored[0]).await;
        for node in nodes {
            crash(&brokers, node, CrashMode::Process).await;
        }
        for (node, copy) in copies {
            brokers.with_cluster(move |cluster| cluster.set_checked(node, false)).await;
            brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, copy)).await;
            launch(&brokers, node).await;
        }
        for node in restored {
            assert_eq!(brokers.wait_for_start(node).await, Ok(()));
        }
        let mut client = Client::new(brokers.connect(restored[0]).await);
        assert_eq!(client.config("t", "retention.ms").await, "604800000", "the config should have its default again");
    });
}

#[test]
fn node_exits_if_its_new_metadata_log_fails_while_it_joins() {
    run_cluster(async |brokers, [_, node, _]| {
        crash(&brokers, node, CrashMode::Process).await;
        let (disk, path_contains) = (SimDisk::new(1), format!("{METADATA_DIR}/0"));
        disk.inject_fault(FaultRule {
            call: DiskCall::Write,
            path_contains,
            after: 0,
            times: u64::MAX,
            failure: Failure::Eio,
        });
        brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, disk)).await;
        launch(&brokers, node).await;
        let error = wait_for(&brokers, "the node exits", brokers.wait_for_start(node)).await.unwrap_err();
        assert!(error.contains("the metadata log has failed"), "{error}");
    });
}
