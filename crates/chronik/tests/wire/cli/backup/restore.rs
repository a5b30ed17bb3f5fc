//! Tests of what a restore reproduces, and of what it leaves alone.

use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::produce_response::PartitionProduceResponse;
use chronik_protocol::messages::{ProduceRequest, TopicName};
use chronik_protocol::{StrBytes, request};
use serde_json::json;

use super::*;
use crate::cli::harness::wait_until;
use crate::cli::transactions::Transaction;
use crate::support::batch::{Batch, TRANSACTIONAL_BIT};
use crate::support::conn::Conn;
use crate::support::errors::NONE;
use crate::support::requests::{self, PRODUCE, Topic};
use crate::support::responses;

const OFFSET_OUT_OF_RANGE: i16 = 1;
const INVALID_RECORD: i16 = 87;

pub fn connect(cli: &Cli) -> Conn {
    Conn::open(cli.bootstrap.parse().unwrap()).unwrap()
}

/// Produces a batch to partition 0, and returns its base offset.
pub fn produce_batch(cli: &Cli, topic: &str, batch: &Batch) -> i64 {
    let request = requests::produce_one(9, Topic::named(topic), 0, &batch.encode());
    let response = responses::produce(9, &connect(cli).call(PRODUCE, 9, &request).unwrap()).unwrap();
    assert_eq!(response[0].error, NONE);
    response[0].base_offset
}

/// Sends restored batches to partition 0, and returns the error code.
pub fn send_restored(cli: &Cli, topic: &str, batches: Vec<u8>) -> i16 {
    send_restored_on(&mut connect(cli), topic, vec![batches]).error_code
}

/// Sends one element of `batches` to each of the first partitions, and returns the response for partition 0.
pub fn send_restored_on(conn: &mut Conn, topic: &str, batches: Vec<Vec<u8>>) -> PartitionProduceResponse {
    let data = (0..).zip(batches).map(|(index, batches)| {
        PartitionProduceData::default().with_index(index).with_restored_batches(batches.into())
    });
    let name = TopicName(StrBytes::from_string(topic.to_owned()));
    let topic = TopicProduceData::default().with_name(name).with_partition_data(data.collect());
    let produce = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    conn.send(&request::encode(&produce, 9, 1, "test").unwrap()).unwrap();
    let (_, response) = request::decode_response::<ProduceRequest>(conn.recv().unwrap().into(), 9).unwrap();
    response.responses[0].partition_responses[0].clone()
}

fn topic_configs(cli: &Cli, topic: &str) -> Value {
    cli.json(0, &["config", "describe", "--topic", topic])
}

#[test]
fn records_keep_their_offsets_and_timestamps_whatever_the_topic_limits() {
    let source = broker_with_compacted_topic("compacted");
    let produce = |args: &[&str], input: &str| source.run_with_input(0, &[&["produce"], args].concat(), input);
    source.run(0, &["topic", "create", "empty", "emptied", "trimmed", "-p", "2"]);
    produce(&["emptied", "-p", "0"], "a\nb\n");
    source.run(0, &["topic", "trim", "emptied", "--all"]);
    produce_batch(&source, "trimmed", &Batch::of(&[b"a", b"b", b"c"]));
    produce(&["trimmed", "-p", "1", "-z", "zstd", "-K", ":", "-Z", "-H", "h=1"], "k:v\ndeleted:\n");
    source.run(0, &["topic", "trim", "trimmed:0", "--to", "2"]);
    source.run(0, &["topic", "create", "stamped", "-c", "message.timestamp.type=LogAppendTime"]);
    produce(&["stamped"], "a\nb\n");

    for input in ["a:1\nb:1\nc:1\n", "d:1\n", "b:2\nd:2\n", "e:1\n"] {
        produce(&["compacted", "-K", ":"], input);
    }
    wait_until("the topic is compacted", || values(&source, "compacted").len() == 5);

    // The topic would now reject each of its records: for its age, its size, or its missing key.
    source.run(0, &["topic", "create", "strict", "-c", "max.message.bytes=3000000", "-c", "retention.ms=-1"]);
    produce_batch(&source, "strict", &Batch { base_timestamp: 1000, ..Batch::one(b"old") });
    produce_batch(&source, "strict", &Batch::one(&vec![b'x'; 2_000_000]));
    let limits = ["max.message.bytes=100", "segment.bytes=1048576", "message.timestamp.before.max.ms=1000"];
    let policy = ["cleanup.policy=compact", "min.compaction.lag.ms=9000000000000", "compression.type=gzip"];
    source.run(0, &[&["config", "set", "--topic", "strict"], &limits[..], &policy[..]].concat());

    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let mut target = restore_into_new_broker(&dir);
    target.broker.as_mut().unwrap().kill_and_restart().unwrap();
    for topic in ["empty", "emptied", "trimmed", "stamped", "compacted", "strict"] {
        assert_restored(&source, &target, topic);
        assert_eq!(topic_configs(&target, topic), topic_configs(&source, topic), "{topic}");
    }
    assert!(target.run(0, &["consume", "stamped", "-o", "0", "-c", "1", "-J"]).out.contains("logappend"));

    // A finished restore can be repeated, even after compaction and new writes.
    target.run_with_input(0, &["produce", "compacted", "-K", ":"], "a:2\n");
    target.run_with_input(0, &["produce", "compacted", "-K", ":"], "f:1\n");
    wait_until("the restored topic is compacted", || values(&target, "compacted")[0] == "2 1");
    let repeated = target.json(0, &["restore", &dir]);
    assert!(repeated["topics"].as_array().unwrap().iter().all(|topic| topic["result"] == "exists"), "{repeated}");
}

#[test]
fn aborted_and_open_transactions_stay_invisible_and_offsets_stay_within_the_log() {
    let source = Cli::start();
    source.run(0, &["topic", "create", "t"]);
    let (kept, dropped) = (Transaction::open(&source, "t", "kept"), Transaction::open(&source, "t", "dropped"));
    assert_eq!((dropped.end(false), kept.end(true)), (NONE, NONE));
    wait_until("both markers are written", || source.json(0, &["topic", "offsets", "t"])[0]["end_offset"] == 4);
    let idempotent = Batch::one(b"idempotent").with_producer(77, 0, 0);
    assert_eq!(produce_batch(&source, "t", &idempotent), 4);
    let open = Transaction::open(&source, "t", "open");
    source.run_with_input(0, &["produce", "t"], "later\n");
    source.run(0, &["group", "reset", "behind", "--topic", "t", "--to", "1"]);
    source.run(0, &["group", "reset", "ahead", "--topic", "t", "--to", "7"]);

    let dir = backup_dir(&source);
    let summary = source.json(0, &["backup", &dir, "--transaction-wait", "0"]);
    assert!(has_warning(&summary, "t-0 from offset 5") && has_warning(&summary, "groups: ahead"), "{summary}");
    let target = restore_into_new_broker(&dir);
    assert_eq!(contents(&target, "t", "read_uncommitted"), contents(&source, "t", "read_committed"));
    assert_eq!(values(&target, "t"), ["0 kept", "4 idempotent"]);
    let committed = |group| target.json(0, &["group", "lag", group])[0]["lag"].clone();
    assert_eq!((committed("behind"), committed("ahead")), (json!(4), json!(0)));
    // In the new cluster, the same producer ID belongs to another producer, whose batch is no duplicate.
    assert_eq!(produce_batch(&target, "t", &idempotent), 5);

    // The next backup waits for the transaction, and continues at its first record.
    let backup = source.spawn(&["backup", &dir]);
    assert_eq!(open.end(true), NONE);
    assert_eq!(backup.stop("-0"), 0);
    let target = restore_into_new_broker(&dir);
    assert_eq!(values(&target, "t"), ["0 kept", "4 idempotent", "5 open", "6 later"]);
}

#[test]
fn existing_topics_with_other_records_stop_the_restore_before_it_writes() {
    let (source, target) = (Cli::start(), Cli::start());
    for topic in ["a", "b"] {
        source.run_with_input(0, &["produce", topic], "saved\n");
    }
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    target.run(0, &["topic", "create", "b"]);
    for _ in 0..2 {
        let refused = target.run(1, &["restore", &dir]).err;
        assert!(refused.contains("differ from the backup: b;"), "{refused}");
        target.run_with_input(0, &["produce", "b"], "other\n");
    }
    assert!(target.run(1, &["restore", &dir, "--topic", "c"]).err.contains("has no topic c"));
    assert!(target.run(1, &["restore", &dir, "--topic", "a", "-r", "2"]).err.contains("--replication-factor 1"));
    target.run(0, &["restore", &dir, "--topic", "a", "--dry-run"]);
    target.run(1, &["topic", "describe", "a"]);

    target.run(0, &["restore", &dir, "--exclude-topic", "b"]);
    assert_restored(&source, &target, "a");
    assert_eq!(values(&target, "b"), ["0 other", "1 other"]);
}

#[test]
fn interrupted_restore_continues_unless_another_client_has_written() {
    let source = Cli::start();
    produce_bulk(&source, "t");
    source.run(0, &["group", "reset", "g", "--topic", "t", "--to", "590"]);
    source.run(0, &["topic", "create", "u"]);
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let start_restore = || {
        let target = Cli::start();
        throttle(&target, "producer_byte_rate", true);
        let restore = target.spawn(&["restore", &dir]);
        wait_until("the topic is created", || target.run(0, &["topic", "list"]).lines().len() > 1);
        wait_until("the first records are restored", || {
            target.json(0, &["topic", "offsets", "t"])[0]["end_offset"] != 0
        });
        (target, restore)
    };

    let (target, restore) = start_restore();
    assert_eq!(restore.stop("-KILL"), -1);
    let configs = target.run(0, &["config", "describe", "--topic", "u"]);
    assert!(configs.lines().iter().any(|line| line.contains("write.state restoring")), "later topics must be staged");
    assert_eq!(target.json(0, &["group", "list"]), json!([]));
    throttle(&target, "producer_byte_rate", false);
    let summary = target.json(0, &["restore", &dir]);
    assert!((1..600).contains(&summary["topics"][0]["records"].as_i64().unwrap()), "{summary}");
    assert_restored(&source, &target, "t");
    assert_eq!(topic_configs(&target, "t"), topic_configs(&source, "t"));
    assert_eq!(target.json(0, &["group", "lag", "g"])[0]["lag"], 10);

    let (mut target, restore) = start_restore();
    restore.signal("-STOP");
    throttle(&target, "producer_byte_rate", false);
    let base_offset = target.json(0, &["topic", "offsets", "t"])[0]["end_offset"].as_i64().unwrap();
    assert_eq!(send_restored(&target, "t", Batch { base_offset, ..Batch::one(b"intruder") }.encode()), NONE);
    // The restart ends the throttle time of the connection, and fails the request that may wait on it.
    target.broker.as_mut().unwrap().kill_and_restart().unwrap();
    assert_eq!(restore.stop("-CONT"), 1);
    assert!(target.run(1, &["restore", &dir]).err.contains("differ from the backup"));
    assert!(values(&target, "t").last().unwrap().ends_with(" intruder"));
}

#[test]
fn retention_defaults_of_the_new_cluster_do_not_apply_and_expired_records_are_reported() {
    let source = Cli::start_with(&["log.retention.ms=-1"]);
    source.run(0, &["topic", "create", "t"]);
    produce_batch(&source, "t", &Batch { base_timestamp: 1000, ..Batch::one(b"old") });
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let target = Cli::start();
    let expiring = target.json(0, &["restore", &dir, "-c", "retention.ms=86400000", "--dry-run"]);
    assert!(has_warning(&expiring, "retention will delete"), "{expiring}");
    let summary = target.json(0, &["restore", &dir]);
    assert!(has_warning(&summary, "retention.ms=-1 was set") && !has_warning(&summary, "will delete"), "{summary}");
    assert!(
        target.run(0, &["config", "describe", "--topic", "t"]).lines().iter().any(|l| l.contains("retention.ms -1"))
    );
}

#[test]
fn broker_appends_only_valid_restored_batches_at_the_log_end_offset() {
    let cli = Cli::start();
    create_staged(&cli, "t", &[]);
    let at = |base_offset| Batch { base_offset, ..Batch::of(&[b"a", b"b"]) };
    let gap = |base_offset, delta| Batch { base_offset, last_offset_delta: Some(delta), ..Batch::of(&[]) }.encode();
    let mut reversed = at(0);
    reversed.records.reverse();
    let invalid = [
        at(0).encode()[..70].to_vec(),
        at(-1).encode(),
        at(i64::MAX).encode(),
        at(0).with_producer(1, 0, 0).encode(),
        Batch { attributes: TRANSACTIONAL_BIT, ..at(0) }.encode(),
        Batch { crc: Some(1), ..at(0) }.encode(),
        Batch { records_count: Some(1), ..at(0) }.encode(),
        reversed.encode(),
        [at(0).encode(), at(3).encode()].concat(),
        gap(0, -1),
        [gap(0, i32::MAX - 1), gap(i32::MAX.into(), 0)].concat(),
        (0..1025).flat_map(|offset| gap(offset, 0)).collect(),
    ];
    for (index, batches) in invalid.into_iter().enumerate() {
        assert_eq!(send_restored(&cli, "t", batches), INVALID_RECORD, "case {index}");
    }
    assert_eq!(send_restored(&cli, "t", at(1).encode()), OFFSET_OUT_OF_RANGE);
    assert_eq!(send_restored(&cli, "t", [gap(0, 2), at(3).encode()].concat()), NONE);
    assert_eq!(send_restored(&cli, "t", at(3).encode()), OFFSET_OUT_OF_RANGE);
    assert_eq!(values(&cli, "t"), ["3 a", "4 b"]);

    // These offsets do not fit in the 32 bits of a batch or a segment.
    assert_eq!(send_restored(&cli, "t", gap(5, i32::MAX - 1)), NONE);
    assert_eq!(send_restored(&cli, "t", gap((1 << 31) + 4, i32::MAX - 1)), NONE);
    cli.run(0, &["config", "unset", "write.state", "--topic", "t"]);
    assert_eq!(produce_batch(&cli, "t", &Batch::one(b"c")), (1 << 32) + 3);
    let dir = backup_dir(&cli);
    cli.run(0, &["backup", &dir]);
    assert_restored(&cli, &restore_into_new_broker(&dir), "t");
    cli.run(0, &["topic", "trim", "t", "--to", "4294967299"]);
    cli.run(0, &["backup", &dir]);
    assert_restored(&cli, &restore_into_new_broker(&dir), "t");
}
