//! Tests that corrupt or missing data on one node is repaired from other replicas.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use crate::support::batch::{Batch, parse_batches};
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::nodes::Nodes;

/// Settings for short broker sessions and a background check of all stored batches for corruption every second.
const FAST_SCRUB: &[&str] =
    &["broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300", "log.check.interval.ms=1000"];
/// Settings for short broker sessions and prompt deletion of segments below the log start offset.
const FAST_RETENTION: &[&str] = &[
    "broker.session.timeout.ms=2000",
    "broker.heartbeat.interval.ms=300",
    "log.retention.check.interval.ms=200",
    "min.insync.replicas=1",
];
const STORAGE_ERROR: i16 = 56;
const RECORDS: usize = 60;

/// A single-partition topic that [`TestTopic::fill`] creates and fills with [`RECORDS`] records.
struct TestTopic<'a> {
    name: &'a str,
    value_len: usize,
    replicas: i16,
}

impl TestTopic<'_> {
    fn value(&self, number: usize) -> Vec<u8> {
        (0..self.value_len).map(|at| (at * 31 + number) as u8).collect()
    }

    fn fill(&self, nodes: &Nodes) {
        // 1 MiB is the smallest segment size that Kafka allows.
        let topic = NewTopic::new(self.name, 1).replicas(self.replicas).config("segment.bytes", Some("1048576"));
        create(nodes.address(1), &topic);
        for number in 0..RECORDS {
            let request = produce_one(10, Topic::named(self.name), 0, &Batch::one(&self.value(number)).encode());
            eventually("the record is acknowledged", || {
                let response = call(nodes.address(self.leader(nodes)), PRODUCE, 10, &request)
                    .expect("Produce should get a response");
                match responses::produce(10, &response).expect("response should parse").remove(0).error {
                    NONE => Ok(()),
                    error => Err(format!("error {error}")),
                }
            });
        }
    }

    fn leader(&self, nodes: &Nodes) -> i32 {
        eventually("the partition has a leader", || {
            let metadata = agreed_metadata(nodes);
            let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(self.name));
            Some(topic.expect("topic should exist").partitions[0].2)
                .filter(|leader| *leader >= 0)
                .ok_or("no leader".to_owned())
        })
    }

    /// Returns the size of the ISR.
    fn isr_size(&self, nodes: &Nodes) -> Result<usize, String> {
        let mut describe = crate::support::broker::command();
        describe.args(["topic", "describe", self.name, "--output", "json", "-b", &nodes.peers()]);
        let output = describe.output().expect("chronik should launch");
        let topics: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|e| format!("{e}: {output:?}"))?;
        topics[0]["partitions"][0]["isr"].as_array().map(Vec::len).ok_or_else(|| topics.to_string())
    }

    fn await_isr_size(&self, nodes: &Nodes, count: usize) {
        eventually(&format!("the ISR has {count} replicas"), || match self.isr_size(nodes)? {
            size if size == count => Ok(()),
            size => Err(format!("the ISR has {size} replicas")),
        });
    }

    /// Returns a node's segment files in offset order.
    fn segments(&self, nodes: &Nodes, id: i32) -> Vec<PathBuf> {
        let entries = fs::read_dir(nodes.log_dir(id, self.name, 0)).into_iter().flatten().flatten();
        let logs = entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|ext| ext == "log"));
        let mut logs: Vec<_> = logs.collect();
        logs.sort();
        logs
    }

    /// Returns the concatenated contents of a node's segment files.
    fn contents(&self, nodes: &Nodes, id: i32) -> Vec<u8> {
        self.segments(nodes, id).iter().flat_map(|log| fs::read(log).unwrap_or_default()).collect()
    }

    /// Flips one bit of a record in the middle of a node's log.
    fn flip_bit(&self, nodes: &Nodes, id: i32) {
        let segments = self.segments(nodes, id);
        let log = &segments[segments.len() / 2];
        let mut bytes = fs::read(log).expect("segment file should be accessible");
        let batch_size = 12 + i32::from_be_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]) as usize;
        let middle = bytes.len() / batch_size / 2 * batch_size;
        bytes[middle + batch_size / 2] ^= 1;
        let file = fs::File::options().write(true).open(log).expect("segment file should be accessible");
        std::os::unix::fs::FileExt::write_all_at(&file, &bytes[middle..middle + batch_size], middle as u64)
            .expect("segment file should be writable");
    }

    fn await_identical_replicas(&self, nodes: &Nodes, expected: &[u8]) {
        eventually("all replicas are identical and in the ISR", || {
            let size = self.isr_size(nodes)?;
            if size < 3 {
                return Err(format!("the ISR has {size} replicas"));
            }
            match nodes.ids().find(|id| self.contents(nodes, *id) != expected) {
                Some(id) => Err(format!("the log of node {id} differs")),
                None => Ok(()),
            }
        });
    }

    /// Kills one of three nodes and waits until it leaves the ISR. If it restarted sooner, it might remain the leader,
    /// and corruption at the end of its log would be treated as a torn tail.
    fn crash(&self, nodes: &mut Nodes, id: i32) {
        nodes.kill(id);
        self.await_isr_size(nodes, 2);
    }

    /// Waits for the given ISR size, then asserts for three seconds that it and the log of node `id` stay unchanged.
    fn assert_stable(&self, nodes: &Nodes, expected_isr: usize, id: i32, expected_log: &[u8]) {
        self.await_isr_size(nodes, expected_isr);
        for _ in 0..15 {
            thread::sleep(Duration::from_millis(200));
            assert_eq!(self.isr_size(nodes), Ok(expected_isr));
            assert!(self.contents(nodes, id) == expected_log, "the log of node {id} changed");
        }
    }

    /// Fetches as a consumer from offset `next`, either from the leader or from `replica` (KIP-392).
    fn fetch(&self, nodes: &Nodes, replica: Option<i32>, next: usize) -> responses::FetchedPartition {
        // Only the leader serves version 10.
        let (version, params) = (if replica.is_some() { 11 } else { 10 }, FetchParams::default());
        let request = fetch(version, params, &[(Topic::named(self.name), vec![FetchPartition::at(0, next as i64)])]);
        let address = nodes.address(replica.unwrap_or_else(|| self.leader(nodes)));
        let response = call(address, FETCH, version, &request).expect("Fetch should get a response");
        responses::fetch(version, &response).expect("response should parse").partitions.remove(0)
    }

    fn read(&self, nodes: &Nodes) {
        self.read_from(nodes, None);
    }

    /// Reads and verifies all records, retrying after retriable errors as a consumer does.
    fn read_from(&self, nodes: &Nodes, replica: Option<i32>) {
        let mut next = 0;
        while next < RECORDS {
            next += eventually("the fetch returns records", || {
                let fetched = self.fetch(nodes, replica, next);
                match fetched.error {
                    NONE => {}
                    error @ (STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER) => return Err(format!("error {error}")),
                    error => panic!("error {error}"),
                }
                let values = parse_batches(&fetched.records)
                    .expect("record batches should parse")
                    .into_iter()
                    .flat_map(|batch| batch.values);
                let values: Vec<_> = values.collect();
                for (number, value) in (next..).zip(&values) {
                    assert!(*value == self.value(number), "record {number} has the wrong value");
                }
                if values.is_empty() { Err("empty response".to_owned()) } else { Ok(values.len()) }
            });
        }
    }
}

#[test]
fn flipped_bit_is_repaired_from_other_replicas() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);

    let leader = topic.leader(&nodes);
    topic.flip_bit(&nodes, leader);
    topic.read(&nodes);
    topic.await_identical_replicas(&nodes, &expected);
    assert!(nodes.log(leader).contains("records are corrupt or missing in the local log; requesting them from"));

    let follower = nodes.ids().find(|id| *id != leader).expect("cluster should have another node");
    topic.flip_bit(&nodes, follower);
    topic.await_identical_replicas(&nodes, &expected);

    for id in [topic.leader(&nodes), follower] {
        topic.crash(&mut nodes, id);
        topic.flip_bit(&nodes, id);
        nodes.start_one(id);
        topic.read(&nodes);
        topic.await_identical_replicas(&nodes, &expected);
    }
}

/// A corrupt leader epoch in a batch must be detected and repaired, even though the batch CRC does not cover it.
#[test]
fn flipped_bit_in_leader_epoch_is_repaired() {
    const LEADER_EPOCH: usize = 12;
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);
    for (batch, byte) in [(RECORDS / 2, 1), (RECORDS / 2, 3), (RECORDS - 1, 1), (0, 2)] {
        let id = topic.leader(&nodes);
        topic.crash(&mut nodes, id);
        let mut corrupt = expected.clone();
        corrupt[expected.len() / RECORDS * batch + LEADER_EPOCH + byte] ^= 1;
        fs::write(&topic.segments(&nodes, id)[0], corrupt).expect("segment file should be accessible");
        nodes.start_one(id);
        topic.await_identical_replicas(&nodes, &expected);
    }
}

/// A restarted node lacks the last records of the previous leader epoch. Corruption also changed the epoch of its last
/// batch to the current leader's epoch, which hides the divergence. The node must still refetch that batch.
#[test]
fn last_batch_with_corrupt_next_epoch_is_refetched() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let id = topic.leader(&nodes);
    let expected = topic.contents(&nodes, id);
    topic.await_identical_replicas(&nodes, &expected);
    topic.crash(&mut nodes, id);
    let batch_size = expected.len() / RECORDS;
    let mut corrupt = expected[..10 * batch_size].to_vec();
    corrupt[9 * batch_size + 15] += 1;
    fs::write(&topic.segments(&nodes, id)[0], corrupt).expect("segment file should be accessible");
    nodes.start_one(id);
    topic.await_identical_replicas(&nodes, &expected);
}

fn corrupt_metadata(nodes: &Nodes, id: i32) {
    let log = TestTopic { name: "__meta", value_len: 0, replicas: 3 }
        .segments(nodes, id)
        .pop()
        .expect("the metadata log should have a segment");
    let mut bytes = fs::read(&log).expect("segment file should be accessible");
    bytes[30] ^= 1;
    fs::write(&log, bytes).expect("segment file should be accessible");
}

#[test]
fn last_isr_member_leads_again_after_metadata_corruption() {
    let mut nodes = Nodes::start(3, FAST_RETENTION);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 2 };
    topic.fill(&nodes);
    let leader = topic.leader(&nodes);
    let follower =
        nodes.ids().find(|id| *id != leader && nodes.has_log(*id, "t", 0)).expect("partition should have a follower");
    nodes.kill(follower);
    topic.await_isr_size(&nodes, 1);
    nodes.kill(leader);
    corrupt_metadata(&nodes, leader);
    nodes.start_all();
    topic.read(&nodes);
    topic.await_isr_size(&nodes, 2);
}

/// A node has no metadata log if it discarded a corrupt one and then crashed again before refetching any of it. As the
/// last ISR member, it must still lead again.
#[test]
fn last_isr_member_leads_again_after_losing_its_metadata() {
    let mut nodes = Nodes::start(3, FAST_RETENTION);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 2 };
    topic.fill(&nodes);
    let leader = topic.leader(&nodes);
    nodes.kill(
        nodes.ids().find(|id| *id != leader && nodes.has_log(*id, "t", 0)).expect("partition should have a follower"),
    );
    topic.await_isr_size(&nodes, 1);
    nodes.kill(leader);
    fs::remove_dir_all(nodes.metadata_dir(leader)).expect("metadata directory should be accessible");
    let checkpoint = nodes.metadata_dir(leader).with_file_name("recovery-point-offset-checkpoint");
    fs::write(checkpoint, "0\n0\n# crc32c 2ab4b802\n").expect("checkpoint should be writable");
    nodes.start_all();
    topic.read(&nodes);
    topic.await_isr_size(&nodes, 2);
}

#[test]
fn node_restored_from_old_copy_does_not_cause_data_loss() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let controller = agreed_metadata(&nodes).controller_id;
    let id = nodes.ids().find(|id| *id != controller).expect("cluster should have another node");
    let data = nodes.metadata_dir(id).parent().expect("metadata directory should have a parent").to_owned();
    let old_copy = data.with_extension("earlier");
    nodes.stop(id);
    assert!(
        std::process::Command::new("cp").arg("-r").args([&data, &old_copy]).status().expect("cp should run").success()
    );
    nodes.start_all();
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);
    nodes.kill(id);
    nodes.wipe(id);
    fs::rename(&old_copy, &data).expect("old copy should be restored");
    nodes.start_one(id);
    assert!(nodes.log(id).contains("Moved the local metadata log aside"), "{}", nodes.log(id));
    topic.await_identical_replicas(&nodes, &expected);
}

#[test]
fn corrupt_metadata_is_replaced_only_if_a_controller_is_active() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    let id = agreed_metadata(&nodes).controller_id;
    nodes.kill(id);
    corrupt_metadata(&nodes, id);
    // A node remembers the addresses of the other members, so it needs no --join.
    nodes.clear_flags();
    nodes.start_one(id);
    topic.await_identical_replicas(&nodes, &expected);
    assert!(nodes.metadata_dir(id).with_extension("damaged").exists());

    // Only the controller stays up, and it takes a moment to notice that it has lost its majority.
    let controller = agreed_metadata(&nodes).controller_id;
    let other = nodes.ids().find(|other| ![id, controller].contains(other)).expect("cluster should have another node");
    nodes.kill(id);
    nodes.kill(other);
    corrupt_metadata(&nodes, other);
    nodes.launch(other);
    eventually("the node waits for a controller", || {
        let log = nodes.log(other);
        if log.contains("waiting for the other voters to elect a controller") { Ok(()) } else { Err(log) }
    });
    assert!(!nodes.metadata_dir(other).with_extension("damaged").exists());
    nodes.start_all();
    topic.read(&nodes);
    topic.await_identical_replicas(&nodes, &expected);
}

#[test]
fn replica_that_lost_all_records_refetches_them() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 50_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);
    assert!(topic.segments(&nodes, 1).len() >= 3);

    topic.crash(&mut nodes, 1);
    fs::remove_dir_all(nodes.log_dir(1, topic.name, 0)).expect("path should be removable");
    nodes.start_one(1);
    topic.await_identical_replicas(&nodes, &expected);

    topic.crash(&mut nodes, 2);
    fs::remove_file(&topic.segments(&nodes, 2)[0]).expect("path should be removable");
    nodes.start_one(2);
    topic.await_identical_replicas(&nodes, &expected);

    // Corruption is also repaired in batches that are large enough to be sent directly from the segment file.
    let leader = topic.leader(&nodes);
    topic.crash(&mut nodes, leader);
    topic.flip_bit(&nodes, leader);
    nodes.start_one(leader);
    topic.await_identical_replicas(&nodes, &expected);
    topic.read(&nodes);
}

#[test]
fn missing_middle_segments_are_restored_from_other_replicas() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 100_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);
    assert!(topic.segments(&nodes, 1).len() >= 5);
    for (id, lost) in [(topic.leader(&nodes), 1..2), (1, 2..3), (2, 1..4)] {
        topic.crash(&mut nodes, id);
        topic.segments(&nodes, id)[lost].iter().for_each(|log| fs::remove_file(log).expect("path should be removable"));
        nodes.start_one(id);
        topic.read(&nodes);
        topic.read_from(&nodes, Some(id));
        topic.await_identical_replicas(&nodes, &expected);
    }
}

#[test]
fn segment_lost_on_all_replicas_fails_only_its_offsets() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 50_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);
    let lost = topic.segments(&nodes, 1)[1].clone();
    let first: usize = lost
        .file_stem()
        .and_then(|name| name.to_str())
        .expect("file name should be UTF-8")
        .parse()
        .expect("segment name should be an offset");
    nodes.stop_all();
    nodes.ids().for_each(|id| fs::remove_file(&topic.segments(&nodes, id)[1]).expect("path should be removable"));
    let remaining = topic.contents(&nodes, 1);
    nodes.start_all();
    eventually("the fetch returns CORRUPT_MESSAGE", || match topic.fetch(&nodes, None, first).error {
        CORRUPT_MESSAGE => Ok(()),
        error @ (STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER) => Err(format!("error {error}")),
        error => panic!("error {error}"),
    });
    for next in [0, first - 1, RECORDS - 1] {
        // The high watermark advances only after the followers have fetched.
        let value = eventually("the intact record is returned", || {
            let fetched = topic.fetch(&nodes, None, next);
            assert!(matches!(fetched.error, NONE | NOT_LEADER_OR_FOLLOWER), "record {next}: {}", fetched.error);
            let batches = parse_batches(&fetched.records).expect("record batches should parse");
            batches.into_iter().flat_map(|batch| batch.values).next().ok_or(format!("no record {next}"))
        });
        assert!(value == topic.value(next), "record {next}");
    }
    nodes.ids().for_each(|id| topic.assert_stable(&nodes, 3, id, &remaining));
}

/// The same batch is corrupt on every replica. All replicas are in the ISR, and each must find out that no other
/// replica has an intact copy.
#[test]
fn corruption_on_all_replicas_is_reported_to_consumers() {
    let nodes = Nodes::start(3, FAST_SCRUB);
    let topic = TestTopic { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.await_identical_replicas(&nodes, &expected);
    nodes.ids().for_each(|id| nodes.pause(id));
    nodes.ids().for_each(|id| topic.flip_bit(&nodes, id));
    nodes.ids().for_each(|id| nodes.resume(id));
    eventually("the fetch returns CORRUPT_MESSAGE", || match topic.fetch(&nodes, None, RECORDS / 2).error {
        CORRUPT_MESSAGE => Ok(()),
        error @ (NONE | STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER) => Err(format!("error {error}")),
        error => panic!("error {error}"),
    });
}

/// A leader crashes, and its log recovery truncates corrupt records because they look like an incomplete write. The
/// followers must keep their copies of those records. This must hold even if the leader is also the controller and
/// restarts before its broker session expires.
#[test]
fn data_lost_by_crashed_leader_is_not_truncated_on_followers() {
    let mut nodes = Nodes::start(3, FAST_SCRUB);
    let controller = agreed_metadata(&nodes).controller_id;
    let topics = ["a", "b", "c", "d"].map(|name| TestTopic { name, value_len: 1_000, replicas: 3 });
    topics.iter().for_each(|topic| topic.fill(&nodes));
    let topic = topics
        .iter()
        .find(|topic| topic.leader(&nodes) == controller)
        .expect("controller should lead one of the topics");
    let expected = topic.contents(&nodes, controller);
    topic.await_identical_replicas(&nodes, &expected);
    nodes.kill(controller);
    topic.flip_bit(&nodes, controller);
    nodes.start_one(controller);
    topic.read(&nodes);
    topic.await_identical_replicas(&nodes, &expected);
}

/// The last ISR member has lost its first segment. The follower, which is not in the ISR, must not delete its own copy
/// of those records, and supplies them for the repair.
#[test]
fn leader_missing_first_segment_does_not_delete_follower_data() {
    let mut nodes = Nodes::start(3, FAST_RETENTION);
    let topic = TestTopic { name: "t", value_len: 50_000, replicas: 2 };
    topic.fill(&nodes);
    let leader = topic.leader(&nodes);
    let expected = topic.contents(&nodes, leader);
    let is_follower = |id: &i32| *id != leader && !topic.segments(&nodes, *id).is_empty();
    let follower = nodes.ids().find(is_follower).expect("partition should have a follower");
    topic.assert_stable(&nodes, 2, follower, &expected);

    nodes.kill(follower);
    topic.assert_stable(&nodes, 1, follower, &expected);
    nodes.kill(leader);
    fs::remove_file(&topic.segments(&nodes, leader)[0]).expect("path should be removable");
    nodes.start_one(leader);
    nodes.start_one(follower);
    topic.read(&nodes);
    topic.assert_stable(&nodes, 2, follower, &expected);
    assert!(topic.contents(&nodes, leader) == expected, "the lost segment was not restored");
}
