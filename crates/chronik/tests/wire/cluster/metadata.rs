//! Tests what happens if a node's copy of the metadata has diverged, is the last one left, or is stale.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::conn::WireError;
use crate::support::errors::NONE;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::consistency::{check_committed, commit};
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

/// The exit code for a data directory error.
const EXIT_STORAGE: Option<i32> = Some(74);
/// The config resource type of a topic.
const TOPIC: i8 = 2;

/// Replaces every occurrence of `from` with `to` in the metadata log and recomputes the batch CRCs.
fn tamper(dir: &Path, from: &[u8], to: &[u8]) {
    let entries = fs::read_dir(dir)
        .expect("metadata directory should be accessible")
        .map(|entry| entry.expect("file should be accessible").path());
    let mut replaced = 0;
    for file in entries.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        let mut bytes = fs::read(&file).expect("segment file should be accessible");
        let mut start = 0;
        while let Some(length) = bytes.get(start + 8..start + 12) {
            let length = u32::from_be_bytes(length.try_into().expect("length field should be 4 bytes")) as usize;
            let batch = &mut bytes[start..start + 12 + length];
            while let Some(at) = batch.windows(from.len()).position(|window| window == from) {
                batch[at..at + to.len()].copy_from_slice(to);
                replaced += 1;
            }
            let crc = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            start += batch.len();
        }
        fs::write(&file, bytes).expect("segment file should be accessible");
    }
    assert!(replaced > 0, "{} does not contain {}", dir.display(), from.escape_ascii());
}

#[test]
fn node_with_diverged_metadata_stops_and_can_refetch() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new("kept", 1).config("retention.ms", Some("3600000")));
    let follower = agreed_metadata(&nodes).controller_id % 3 + 1;
    nodes.stop(follower);
    tamper(&nodes.metadata_dir(follower), b"3600000", b"3600001");
    let (code, output) = nodes.start_until_exit(follower);
    assert_eq!(code, EXIT_STORAGE, "{output}");
    assert!(output.contains("this node's metadata has diverged from the majority of nodes"), "{output}");
    assert!(output.contains("To rejoin the cluster, remove __meta-0"), "{output}");

    fs::remove_dir_all(nodes.metadata_dir(follower)).expect("metadata directory should be accessible");
    nodes.start_all();
    agreed_metadata(&nodes);
    wait_for_agreement(&nodes, (DESCRIBE_CONFIGS, 4), &describe_configs(4, &[(TOPIC, "kept")]), |response| {
        assert_eq!(responses::describe_configs(4, response), Ok(vec![NONE]));
        let is_restored = response.windows(7).any(|window| window == b"3600000");
        if is_restored { Ok(()) } else { Err("retention.ms has the wrong value".to_owned()) }
    });
}

/// Two of three nodes are lost, and the survivor is forced to form a new metadata quorum. One lost node later returns
/// with its old metadata.
#[test]
fn sole_survivor_recovers_quorum_and_other_nodes_rejoin() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    for id in nodes.ids() {
        create(nodes.address(id), &NewTopic::new(&format!("before-{id}"), 3));
    }
    commit(&nodes, "g", "before-1", 7);
    let before = agreed_metadata(&nodes);
    let survivor = before.controller_id;
    let (lost, returning) = (survivor % 3 + 1, (survivor + 1) % 3 + 1);

    nodes.stop(survivor);
    let (succeeded, output) = nodes.recover(survivor, &["--yes"]);
    assert!(!succeeded && output.contains("Start this node normally, and it rejoins the existing quorum"), "{output}");
    [lost, returning].iter().for_each(|id| nodes.kill(*id));
    nodes.wipe(lost);
    let (succeeded, output) = nodes.recover(survivor, &[]);
    assert!(succeeded && output.contains("Dry run: nothing was changed") && output.contains("before-1-"), "{output}");
    assert!(output.contains("with no surviving replica"), "{output}");
    let (succeeded, output) = nodes.recover(survivor, &["--yes"]);
    assert!(succeeded && output.contains("is now the only member of the metadata quorum"), "{output}");
    let (succeeded, output) = nodes.recover(survivor, &["--yes"]);
    assert!(!succeeded && output.contains("nothing to recover"), "{output}");

    nodes.start_one(survivor);
    create(nodes.address(survivor), &NewTopic::new("alone", 1));
    let (code, output) = nodes.start_until_exit(returning);
    assert_eq!(code, EXIT_STORAGE, "{output}");
    assert!(output.contains("this node was removed from the"), "{output}");
    fs::remove_dir_all(nodes.metadata_dir(returning)).expect("metadata directory should be accessible");
    nodes.start_all();

    let after = agreed_metadata(&nodes);
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_eq!(topic_names(&after), [&["alone"], &topic_names(&before)[..]].concat());
    check_committed(&nodes, "g", 7);
    for id in nodes.ids() {
        create(nodes.address(id), &NewTopic::new(&format!("later-{id}"), 1));
    }
    // The rejoined nodes are voters, so the cluster survives the loss of the node from which the quorum was recovered.
    nodes.kill(survivor);
    create(nodes.address(lost), &NewTopic::new("without", 1));
}

/// Two copies are a majority of the old quorum, but must not elect a second controller next to a recovered one.
#[test]
fn restored_copies_of_lost_voters_join_the_recovered_quorum() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    create(nodes.address(1), &NewTopic::new("before", 1));
    agreed_metadata(&nodes);
    [2, 3, 1].into_iter().for_each(|id| nodes.kill(id));
    assert!(nodes.recover(1, &["--yes"]).0);
    nodes.start_one(1);
    create(nodes.address(1), &NewTopic::new("after", 1));
    for id in [2, 3] {
        let (dir, original) = (nodes.metadata_dir(id), nodes.metadata_dir(id).with_extension("original"));
        fs::rename(&dir, &original).expect("metadata directory should be accessible");
        assert!(Command::new("cp").arg("-R").args([&original, &dir]).status().expect("cp should run").success());
        fs::remove_dir_all(original).expect("metadata directory should be accessible");
    }
    nodes.start_all();
    assert_eq!(topic_names(&agreed_metadata(&nodes)), ["after", "before"]);
}

const READ_QUORUM: &[&str] =
    &["metadata.read.quorum=true", "broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300"];

#[test]
fn quorum_reads_are_current_or_fail() {
    let nodes = Nodes::start(3, READ_QUORUM);
    let request = metadata(12, None, false);
    for (n, via) in nodes.ids().cycle().take(30).enumerate() {
        let name = format!("t{n:02}");
        create(nodes.address(via), &NewTopic::new(&name, 1));
        for id in nodes.ids() {
            let response = call(nodes.address(id), METADATA, 12, &request).expect("Metadata should get a response");
            let metadata = responses::metadata(12, &response).expect("response should parse");
            assert!(
                topic_names(&metadata).contains(&&*name),
                "node {id} does not list {name}, which was created through node {via}"
            );
        }
    }
    for is_controller in [true, false] {
        let controller = agreed_metadata(&nodes).controller_id;
        let isolated = if is_controller { controller } else { controller % 3 + 1 };
        let other_nodes = || nodes.ids().filter(|id| *id != isolated);
        other_nodes().for_each(|id| nodes.pause(id));
        let response = call(nodes.address(isolated), METADATA, 12, &request);
        other_nodes().for_each(|id| nodes.resume(id));
        assert!(matches!(response, Err(WireError::Closed)), "node {isolated}, controller {controller}: {response:?}");
    }
}
