//! What one node's disk loses the others give it again, before anybody misses it.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use chronik_wire_tests::batch::{Batch, parse_batches};
use chronik_wire_tests::errors::*;
use chronik_wire_tests::requests::*;
use chronik_wire_tests::responses;

use crate::client::*;
use crate::nodes::Nodes;

/// All records are looked at each second.
const ATTENTIVE: &[&str] =
    &["broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300", "log.check.interval.ms=1000"];
/// What is below the log start is deleted soon.
const TIDY: &[&str] = &[
    "broker.session.timeout.ms=2000",
    "broker.heartbeat.interval.ms=300",
    "log.retention.check.interval.ms=200",
    "min.insync.replicas=1",
];
const STORAGE_ERROR: i16 = 56;
const RECORDS: usize = 60;

/// A topic of one partition, full of records.
struct Filled<'a> {
    name: &'a str,
    value_len: usize,
    replicas: i16,
}

impl Filled<'_> {
    fn value(&self, number: usize) -> Vec<u8> {
        (0..self.value_len).map(|at| (at * 31 + number) as u8).collect()
    }

    fn fill(&self, nodes: &Nodes) {
        // The smallest segments that Kafka allows.
        let topic = NewTopic::new(self.name, 1).replicas(self.replicas).config("segment.bytes", Some("1048576"));
        create(nodes.address(1), &topic);
        for number in 0..RECORDS {
            let request = produce_one(10, Topic::named(self.name), 0, &Batch::one(&self.value(number)).encode());
            eventually("a record is acknowledged", || {
                let answer =
                    call(nodes.address(self.leader(nodes)), PRODUCE, 10, &request).expect("an answer to Produce");
                match responses::produce(10, &answer).expect("readable").remove(0).error {
                    NONE => Ok(()),
                    error => Err(format!("error {error}")),
                }
            });
        }
    }

    fn leader(&self, nodes: &Nodes) -> i32 {
        eventually("somebody leads", || {
            let metadata = agreed_metadata(nodes);
            let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(self.name));
            Some(topic.expect("it is made").partitions[0].2).filter(|leader| *leader >= 0).ok_or("nobody".to_owned())
        })
    }

    /// How many replicas are in sync.
    fn in_sync(&self, nodes: &Nodes) -> Result<usize, String> {
        let mut describe = chronik_wire_tests::broker::command().expect("a binary");
        describe.args(["topic", "describe", self.name, "--output", "json", "-b", &nodes.peers()]);
        let said = describe.output().expect("the binary");
        let topics: serde_json::Value = serde_json::from_slice(&said.stdout).map_err(|e| format!("{e}: {said:?}"))?;
        topics[0]["partitions"][0]["isr"].as_array().map(Vec::len).ok_or_else(|| topics.to_string())
    }

    fn await_in_sync(&self, nodes: &Nodes, count: usize) {
        eventually(&format!("{count} replicas are in sync"), || match self.in_sync(nodes)? {
            found if found == count => Ok(()),
            found => Err(format!("{found} are in sync")),
        });
    }

    /// The log files of a node, in order.
    fn segments(&self, nodes: &Nodes, id: i32) -> Vec<PathBuf> {
        let entries = fs::read_dir(nodes.log_dir(id, self.name, 0)).into_iter().flatten().flatten();
        let logs = entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|end| end == "log"));
        let mut logs: Vec<_> = logs.collect();
        logs.sort();
        logs
    }

    /// All that a node has on its disk, byte for byte.
    fn contents(&self, nodes: &Nodes, id: i32) -> Vec<u8> {
        self.segments(nodes, id).iter().flat_map(|log| fs::read(log).unwrap_or_default()).collect()
    }

    /// Changes one bit of a record in the middle of what a node has.
    fn flip(&self, nodes: &Nodes, id: i32) {
        let segments = self.segments(nodes, id);
        let log = &segments[segments.len() / 2];
        let mut bytes = fs::read(log).expect("a log");
        let batch = 12 + i32::from_be_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]) as usize;
        let middle = bytes.len() / batch / 2 * batch;
        bytes[middle + batch / 2] ^= 1;
        let file = fs::File::options().write(true).open(log).expect("a log");
        std::os::unix::fs::FileExt::write_all_at(&file, &bytes[middle..middle + batch], middle as u64).expect("writes");
    }

    fn all_are_equal_and_in_sync(&self, nodes: &Nodes, expected: &[u8]) {
        eventually("all replicas are whole and in sync", || {
            let in_sync = self.in_sync(nodes)?;
            if in_sync < 3 {
                return Err(format!("{in_sync} are in sync"));
            }
            match nodes.ids().find(|id| self.contents(nodes, *id) != expected) {
                Some(id) => Err(format!("node {id} has other bytes")),
                None => Ok(()),
            }
        });
    }

    /// One of three nodes dies, and the others go on without it. Were it back before they notice, it might still lead, and what a crash leaves
    /// damaged at the end of its log would count as never written.
    fn crash(&self, nodes: &mut Nodes, id: i32) {
        nodes.kill(id);
        self.await_in_sync(nodes, 2);
    }

    /// Looks on for a while: so many replicas are in sync, and a node keeps what it has.
    fn nothing_changes(&self, nodes: &Nodes, in_sync: usize, id: i32, kept: &[u8]) {
        self.await_in_sync(nodes, in_sync);
        for _ in 0..15 {
            thread::sleep(Duration::from_millis(200));
            assert_eq!(self.in_sync(nodes), Ok(in_sync));
            assert!(self.contents(nodes, id) == kept, "node {id} has other bytes");
        }
    }

    /// What the leader gives a consumer from a record on, or another replica one in its rack.
    fn fetch(&self, nodes: &Nodes, replica: Option<i32>, next: usize) -> responses::FetchedPartition {
        let how = Fetch { rack: if replica.is_some() { "any" } else { "" }, ..Fetch::default() };
        let request = fetch(11, how, &[(Topic::named(self.name), vec![FetchPartition::at(0, next as i64)])]);
        let address = nodes.address(replica.unwrap_or_else(|| self.leader(nodes)));
        let answer = call(address, FETCH, 11, &request).expect("an answer to Fetch");
        responses::fetch(11, &answer).expect("readable").partitions.remove(0)
    }

    fn read(&self, nodes: &Nodes) {
        self.read_from(nodes, None);
    }

    /// Reads everything as a consumer that comes again after an error. What it is given is right.
    fn read_from(&self, nodes: &Nodes, replica: Option<i32>) {
        let mut next = 0;
        while next < RECORDS {
            next += eventually("records come", || {
                let fetched = self.fetch(nodes, replica, next);
                match fetched.error {
                    NONE => {}
                    error @ (STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER) => return Err(format!("error {error}")),
                    error => panic!("error {error}"),
                }
                let values =
                    parse_batches(&fetched.records).expect("batches").into_iter().flat_map(|batch| batch.values);
                let values: Vec<_> = values.collect();
                for (number, value) in (next..).zip(&values) {
                    assert!(*value == self.value(number), "record {number} is another one");
                }
                if values.is_empty() { Err("nothing".to_owned()) } else { Ok(values.len()) }
            });
        }
    }
}

#[test]
fn a_flipped_bit_on_one_node_is_put_right_by_the_others() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);

    let leader = topic.leader(&nodes);
    topic.flip(&nodes, leader);
    topic.read(&nodes);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    assert!(nodes.log(leader).contains("Other replicas are asked for them"));

    let follower = nodes.ids().find(|id| *id != leader).expect("there are three");
    topic.flip(&nodes, follower);
    topic.all_are_equal_and_in_sync(&nodes, &expected);

    for id in [topic.leader(&nodes), follower] {
        topic.crash(&mut nodes, id);
        topic.flip(&nodes, id);
        nodes.start_one(id);
        topic.read(&nodes);
        topic.all_are_equal_and_in_sync(&nodes, &expected);
    }
}

/// No checksum covers it.
#[test]
fn a_flipped_bit_in_a_leader_epoch_is_put_right() {
    const LEADER_EPOCH: usize = 12;
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    for (batch, byte) in [(RECORDS / 2, 1), (RECORDS / 2, 3), (RECORDS - 1, 1), (0, 2)] {
        let id = topic.leader(&nodes);
        topic.crash(&mut nodes, id);
        let mut rotten = expected.clone();
        rotten[expected.len() / RECORDS * batch + LEADER_EPOCH + byte] ^= 1;
        fs::write(&topic.segments(&nodes, id)[0], rotten).expect("a log");
        nodes.start_one(id);
        topic.all_are_equal_and_in_sync(&nodes, &expected);
    }
}

/// The epoch that its last batch names is the one in which another node leads by now, and it lacks records of the one before.
#[test]
fn a_last_batch_that_claims_the_next_epoch_is_fetched_again() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let id = topic.leader(&nodes);
    let expected = topic.contents(&nodes, id);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    topic.crash(&mut nodes, id);
    let batch = expected.len() / RECORDS;
    let mut rotten = expected[..10 * batch].to_vec();
    rotten[9 * batch + 15] += 1;
    fs::write(&topic.segments(&nodes, id)[0], rotten).expect("a log");
    nodes.start_one(id);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
}

fn flip_metadata(nodes: &Nodes, id: i32) {
    let log = Filled { name: "__meta", value_len: 0, replicas: 3 }.segments(nodes, id).pop().expect("a log");
    let mut bytes = fs::read(&log).expect("a log");
    bytes[30] ^= 1;
    fs::write(&log, bytes).expect("a log");
}

#[test]
fn the_last_replica_in_sync_leads_again_though_its_metadata_were_damaged() {
    let mut nodes = Nodes::start(3, TIDY);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 2 };
    topic.fill(&nodes);
    let leader = topic.leader(&nodes);
    let follower = nodes.ids().find(|id| *id != leader && nodes.has_log(*id, "t", 0)).expect("there are two");
    nodes.kill(follower);
    topic.await_in_sync(&nodes, 1);
    nodes.kill(leader);
    flip_metadata(&nodes, leader);
    nodes.start_all();
    topic.read(&nodes);
    topic.await_in_sync(&nodes, 2);
}

/// As it is left where it ends again before it has any metadata from the others.
#[test]
fn the_last_replica_in_sync_leads_again_though_it_has_nothing_but_its_records() {
    let mut nodes = Nodes::start(3, TIDY);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 2 };
    topic.fill(&nodes);
    let leader = topic.leader(&nodes);
    nodes.kill(nodes.ids().find(|id| *id != leader && nodes.has_log(*id, "t", 0)).expect("there are two"));
    topic.await_in_sync(&nodes, 1);
    nodes.kill(leader);
    fs::remove_dir_all(nodes.metadata_dir(leader)).expect("its metadata");
    let checkpoint = nodes.metadata_dir(leader).with_file_name("recovery-point-offset-checkpoint");
    fs::write(checkpoint, "0\n0\n").expect("its checkpoint");
    nodes.start_all();
    topic.read(&nodes);
    topic.await_in_sync(&nodes, 2);
}

#[test]
fn a_node_that_is_put_back_to_an_earlier_day_says_so_and_takes_nothing_from_the_others() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let controller = agreed_metadata(&nodes).controller_id;
    let id = nodes.ids().find(|id| *id != controller).expect("there are three");
    let data = nodes.metadata_dir(id).parent().expect("its data directory").to_owned();
    let earlier = data.with_extension("earlier");
    nodes.stop(id);
    assert!(std::process::Command::new("cp").arg("-r").args([&data, &earlier]).status().expect("cp").success());
    nodes.start_all();
    let topic = Filled { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    nodes.kill(id);
    nodes.empty(id);
    fs::rename(&earlier, &data).expect("the copy");
    // Only a controller knows what it has acknowledged, so this is to be the same one; where not, it just catches up.
    if nodes.start_or_end(id).is_some() {
        let said = nodes.log(id);
        assert!(said.contains("a copy from earlier") && !said.contains("panicked"), "{said}");
        fs::remove_dir_all(nodes.metadata_dir(id)).expect("its metadata");
        nodes.start_all();
    }
    topic.all_are_equal_and_in_sync(&nodes, &expected);
}

#[test]
fn damaged_metadata_come_back_from_the_others_and_stay_where_none_decide() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    let id = agreed_metadata(&nodes).controller_id;
    nodes.kill(id);
    flip_metadata(&nodes, id);
    nodes.start_one(id);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    assert!(nodes.metadata_dir(id).with_extension("damaged").exists());

    // The controller is left, and takes a moment to find that it is alone.
    let controller = agreed_metadata(&nodes).controller_id;
    let other = nodes.ids().find(|other| ![id, controller].contains(other)).expect("there are three");
    nodes.kill(id);
    nodes.kill(other);
    flip_metadata(&nodes, other);
    let (code, said) = nodes.start_to_end(other);
    assert!(code == Some(74) && said.contains("chronik: metadata: "), "{said}");
    assert!(!nodes.metadata_dir(other).with_extension("damaged").exists());
    nodes.start_all();
    topic.read(&nodes);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
}

#[test]
fn a_node_that_has_lost_all_records_fetches_them_again() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 50_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    assert!(topic.segments(&nodes, 1).len() >= 3);

    topic.crash(&mut nodes, 1);
    fs::remove_dir_all(nodes.log_dir(1, topic.name, 0)).expect("there");
    nodes.start_one(1);
    topic.all_are_equal_and_in_sync(&nodes, &expected);

    // Of whoever has lost only some files nothing is cut off. It stays out until somebody has it copy everything.
    topic.crash(&mut nodes, 2);
    fs::remove_file(&topic.segments(&nodes, 2)[0]).expect("there");
    let left = topic.contents(&nodes, 2);
    nodes.start_one(2);
    topic.nothing_changes(&nodes, 2, 2, &left);
    assert!(nodes.log(2).contains("gone with their files"));
    // It is remembered.
    topic.crash(&mut nodes, 2);
    nodes.start_one(2);
    topic.nothing_changes(&nodes, 2, 2, &left);
    topic.read(&nodes);
    topic.crash(&mut nodes, 2);
    fs::remove_dir_all(nodes.log_dir(2, topic.name, 0)).expect("there");
    nodes.start_one(2);
    topic.all_are_equal_and_in_sync(&nodes, &expected);

    // One bit in batches that are sent from their file.
    let leader = topic.leader(&nodes);
    topic.crash(&mut nodes, leader);
    topic.flip(&nodes, leader);
    nodes.start_one(leader);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    topic.read(&nodes);
}

#[test]
fn files_that_are_gone_from_the_middle_come_back_from_the_others() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 100_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    assert!(topic.segments(&nodes, 1).len() >= 5);
    for (id, lost) in [(topic.leader(&nodes), 1..2), (1, 2..3), (2, 1..4)] {
        topic.crash(&mut nodes, id);
        topic.segments(&nodes, id)[lost].iter().for_each(|log| fs::remove_file(log).expect("there"));
        nodes.start_one(id);
        topic.read(&nodes);
        topic.read_from(&nodes, Some(id));
        topic.all_are_equal_and_in_sync(&nodes, &expected);
    }
}

#[test]
fn what_is_gone_everywhere_is_told_and_costs_nothing_else() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 50_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    let lost = topic.segments(&nodes, 1)[1].clone();
    let first: usize = lost.file_stem().and_then(|name| name.to_str()).expect("a name").parse().expect("an offset");
    nodes.stop_all();
    nodes.ids().for_each(|id| fs::remove_file(&topic.segments(&nodes, id)[1]).expect("there"));
    let left = topic.contents(&nodes, 1);
    nodes.start_all();
    eventually("a consumer is told", || match topic.fetch(&nodes, None, first).error {
        CORRUPT_MESSAGE => Ok(()),
        error @ (STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER) => Err(format!("error {error}")),
        error => panic!("error {error}"),
    });
    for next in [0, first - 1, RECORDS - 1] {
        // The high watermark moves once followers have fetched.
        let value = eventually("the rest is read", || {
            let fetched = topic.fetch(&nodes, None, next);
            assert!(matches!(fetched.error, NONE | NOT_LEADER_OR_FOLLOWER), "record {next}: {}", fetched.error);
            let batches = parse_batches(&fetched.records).expect("batches");
            batches.into_iter().flat_map(|batch| batch.values).next().ok_or(format!("no record {next}"))
        });
        assert!(value == topic.value(next), "record {next}");
    }
    nodes.ids().for_each(|id| topic.nothing_changes(&nodes, 3, id, &left));
}

/// All are in sync, and each has to find out that the others have nothing for it.
#[test]
fn what_is_damaged_everywhere_at_once_is_told() {
    let nodes = Nodes::start(3, ATTENTIVE);
    let topic = Filled { name: "t", value_len: 1_000, replicas: 3 };
    topic.fill(&nodes);
    let expected = topic.contents(&nodes, topic.leader(&nodes));
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    nodes.ids().for_each(|id| nodes.pause(id));
    nodes.ids().for_each(|id| topic.flip(&nodes, id));
    nodes.ids().for_each(|id| nodes.resume(id));
    eventually("a consumer is told", || match topic.fetch(&nodes, None, RECORDS / 2).error {
        CORRUPT_MESSAGE => Ok(()),
        error @ (NONE | STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER) => Err(format!("error {error}")),
        error => panic!("error {error}"),
    });
}

/// Its recovery takes the damage for the end of the log. It leads, is the controller, and comes back before the others miss it.
#[test]
fn what_a_crashed_leader_has_lost_it_has_nobody_cut_off() {
    let mut nodes = Nodes::start(3, ATTENTIVE);
    let controller = agreed_metadata(&nodes).controller_id;
    let topics = ["a", "b", "c", "d"].map(|name| Filled { name, value_len: 1_000, replicas: 3 });
    topics.iter().for_each(|topic| topic.fill(&nodes));
    let topic = topics.iter().find(|topic| topic.leader(&nodes) == controller).expect("each node leads some");
    let expected = topic.contents(&nodes, controller);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
    nodes.kill(controller);
    topic.flip(&nodes, controller);
    nodes.start_one(controller);
    topic.read(&nodes);
    topic.all_are_equal_and_in_sync(&nodes, &expected);
}

/// The last node in sync leads, whatever it has lost.
#[test]
fn a_leader_that_has_lost_its_beginning_has_nobody_delete_theirs() {
    let mut nodes = Nodes::start(3, TIDY);
    let topic = Filled { name: "t", value_len: 50_000, replicas: 2 };
    topic.fill(&nodes);
    let leader = topic.leader(&nodes);
    let expected = topic.contents(&nodes, leader);
    let holds = |id: &i32| *id != leader && !topic.segments(&nodes, *id).is_empty();
    let follower = nodes.ids().find(holds).expect("there are two");
    topic.nothing_changes(&nodes, 2, follower, &expected);

    nodes.kill(follower);
    topic.nothing_changes(&nodes, 1, follower, &expected);
    nodes.kill(leader);
    fs::remove_file(&topic.segments(&nodes, leader)[0]).expect("there");
    nodes.start_one(leader);
    for _ in 0..2 {
        nodes.start_one(follower);
        assert_eq!(topic.leader(&nodes), leader);
        topic.nothing_changes(&nodes, 1, follower, &expected);
        // What a start has found out the next one goes by.
        nodes.kill(follower);
        nodes.kill(leader);
        nodes.start_one(leader);
    }
}
