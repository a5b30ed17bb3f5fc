//! Tests of staged topics: which writes they accept, and what a restore does with the state that it finds in them.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use chronik_protocol::messages::alter_configs_request::AlterConfigsResource;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::{AlterConfigsRequest, GroupId, OffsetCommitRequest, TopicName};
use chronik_protocol::request;

use super::restore::{connect, produce_batch, send_restored, send_restored_on};
use super::*;
use crate::cli::transactions::Transaction;
use crate::support::batch::Batch;
use crate::support::errors::NONE;

const INVALID_REQUEST: i16 = 42;
const POLICY_VIOLATION: i16 = 44;
const DAY_MS: i64 = 24 * 3600 * 1000;

/// Returns the number of segments of a topic's partition 0.
fn segment_count(cli: &Cli, topic: &str) -> usize {
    let dir = cli.broker.as_ref().unwrap().data_dir().unwrap().join(format!("{topic}-0"));
    std::fs::read_dir(dir).unwrap().flatten().filter(|file| file.path().extension().is_some_and(|e| e == "log")).count()
}

#[test]
fn staged_topic_rejects_producers_and_transactions_until_an_operator_makes_it_writable() {
    let mut cli = Cli::start();
    create_staged(&cli, "t", &[]);
    let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name("t".into());
    let remove_all = AlterConfigsRequest::default().with_resources(vec![topic]);
    let mut conn = connect(&cli);
    conn.send(&request::encode(&remove_all, 2, 1, "test").unwrap()).unwrap();
    let (_, response) = request::decode_response::<AlterConfigsRequest>(conn.recv().unwrap().into(), 2).unwrap();
    assert_eq!(response.responses[0].error_code, NONE);
    cli.broker.as_mut().unwrap().kill_and_restart().unwrap();

    assert!(cli.run(0, &["config", "describe", "--topic", "t"]).out.contains("restoring"));
    let error = cli.run_with_input(1, &["produce", "t"], "early\n").err;
    assert!(error.contains(RESTORING), "{error}");
    assert_eq!(Transaction::try_open(&cli, "t", "early").err(), Some(POLICY_VIOLATION));

    cli.run(0, &["config", "unset", "write.state", "--topic", "t"]);
    let error = cli.run(1, &["config", "set", "--topic", "t", RESTORING]).err;
    assert!(error.contains("only when a topic is created"), "{error}");
    assert_eq!(send_restored(&cli, "t", Batch::one(b"late").encode()), POLICY_VIOLATION);
    assert_eq!(produce_batch(&cli, "t", &Batch::one(b"v")), 0);
}

#[test]
fn backup_warns_about_a_staged_topic_and_does_not_copy_its_write_state() {
    let source = Cli::start();
    create_staged(&source, "t", &[]);
    let dir = backup_dir(&source);
    let summary = source.json(0, &["backup", &dir]);
    assert!(has_warning(&summary, "topic t may be incomplete"), "{summary}");
    assert_eq!(produce_batch(&restore_into_new_broker(&dir), "t", &Batch::one(b"v")), 0);
}

#[test]
fn earlier_generation_is_not_restored_over_a_staged_later_one() {
    let source = Cli::start();
    let dir = backup_dir(&source);
    let target = Cli::start();
    source.run(0, &["topic", "create", "t", "-c", "retention.ms=-1"]);
    create_staged(&target, "t", &[]);
    for batch in [Batch::one(b"old"), Batch::one(b"new")] {
        let base_offset = produce_batch(&source, "t", &batch);
        source.run(0, &["backup", &dir]);
        assert_eq!(send_restored(&target, "t", Batch { base_offset, ..batch }.encode()), NONE);
    }
    assert!(target.run(1, &["restore", &dir, "--generation", "1"]).err.contains("differ from the backup: t;"));
    assert_eq!(target.json(0, &["restore", &dir])["topics"][0]["result"], "restored");

    target.run(0, &["topic", "delete", "t"]);
    create_staged(&target, "t", &["-p", "2"]);
    assert!(target.run(1, &["restore", &dir]).err.contains("differ from the backup: t;"));
}

#[test]
fn committed_offsets_beyond_the_restored_log_are_replaced() {
    let (source, target) = (Cli::start(), Cli::start());
    source.run_with_input(0, &["produce", "t"], "a\nb\nc\n");
    for group in ["beyond", "within"] {
        source.run(0, &["group", "reset", group, "--topic", "t", "--to", "1"]);
    }
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let groups = [("beyond", 1000), ("within", 3), ("unsaved", 4)];
    for (flags, expected) in [(&[][..], [3, 1, 1]), (&["--skip", "offsets"], [1, 1, 1])] {
        create_staged(&target, "t", &[]);
        groups.iter().for_each(|(group, offset)| commit(&target, group, *offset));
        let summary = target.json(0, &[&["restore", &dir], flags].concat());
        assert!(has_warning(&summary, "were replaced for these groups: beyond, unsaved"), "{summary}");
        target.run_with_input(0, &["produce", "t"], "d\n");
        let lag = |group| target.json(0, &["group", "lag", group])[0]["lag"].as_i64().unwrap();
        assert_eq!(groups.map(|(group, _)| lag(group)), expected);
        target.run(0, &["topic", "delete", "t"]);
    }
}

/// Commits an offset for `t-0`. Unlike `group reset`, this does not limit it to the log.
fn commit(cli: &Cli, group: &'static str, offset: i64) {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName("t".into())).with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default().with_group_id(GroupId(group.into())).with_topics(vec![topic]);
    let mut conn = connect(cli);
    conn.send(&request::encode(&commit, 8, 1, "test").unwrap()).unwrap();
    let (_, response) = request::decode_response::<OffsetCommitRequest>(conn.recv().unwrap().into(), 8).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, NONE);
}

#[test]
fn segments_roll_by_time_after_a_gap_and_over_several_requests() {
    let source = Cli::start();
    source.run(0, &["topic", "create", "t", "-c", "retention.ms=-1", "-c", &format!("segment.ms={DAY_MS}")]);
    for day in 1..=41 {
        produce_batch(&source, "t", &Batch { base_timestamp: day * DAY_MS, ..Batch::one(b"v") });
    }
    source.run(0, &["topic", "trim", "t", "--to", "1"]);
    let (dir, target) = (backup_dir(&source), Cli::start());
    source.run(0, &["backup", &dir]);
    assert_eq!(target.json(0, &["restore", &dir])["topics"][0]["records"], 40);
    assert_restored(&source, &target, "t");
    assert_eq!(segment_count(&target, "t"), 20);
}

#[test]
fn only_staged_topics_accept_restored_batches_and_one_request_rolls_few_segments() {
    let cli = Cli::start();
    cli.run(0, &["topic", "create", "live"]);
    assert_eq!(send_restored(&cli, "live", Batch::one(b"v").encode()), POLICY_VIOLATION);

    let cases: [(&str, i64, usize, &[&str]); 4] = [
        ("time", 8 * DAY_MS, 1, &[]),
        ("jitter", DAY_MS, 1, &["-c", "segment.jitter.ms=604800000"]),
        ("size", 0, 600_000, &["-c", "segment.bytes=1048576"]),
        ("index", 1, 1, &["-c", "segment.index.bytes=24", "-c", "index.interval.bytes=0"]),
    ];
    for (topic, step_ms, bytes, flags) in cases {
        create_staged(&cli, topic, flags);
        let batch = |n| Batch { base_offset: n, base_timestamp: n * step_ms, ..Batch::one(&vec![0; bytes]) }.encode();
        let response = send_restored_on(&mut connect(&cli), topic, vec![(0..12).flat_map(batch).collect()]);
        assert_eq!((response.error_code, response.base_offset), (NONE, 8), "{topic}");
        assert_eq!(cli.json(0, &["topic", "offsets", topic])[0]["end_offset"], 8, "{topic}");
        assert!(segment_count(&cli, topic) <= 8, "{topic}");
    }

    create_staged(&cli, "wide", &["-p", "2"]);
    let response = send_restored_on(&mut connect(&cli), "wide", vec![Batch::one(b"v").encode(); 2]);
    assert_eq!(response.error_code, INVALID_REQUEST);
}

/// Forwards requests to `broker` with another tag in place of the private one, so that the broker ignores the field.
fn hide_private_fields(mut client: TcpStream, broker: &str) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    let (mut responses, mut to_client) = (broker.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut responses, &mut to_client));
    let mut size = [0; 4];
    while client.read_exact(&mut size).is_ok() {
        let mut request = vec![0; u32::from_be_bytes(size) as usize];
        client.read_exact(&mut request)?;
        if let Some(at) = request.windows(3).position(|bytes| bytes == [0xc8, 0x86, 1]) {
            request[at + 2] = 2;
        }
        broker.write_all(&[&size[..], &request].concat())?;
    }
    broker.shutdown(Shutdown::Both)
}

#[test]
fn broker_without_the_private_field_stops_the_restore_before_it_writes() {
    let source = Cli::start();
    source.run_with_input(0, &["produce", "saved"], "a\n");
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = Cli::start_with(&[&format!("advertised.listeners=PLAINTEXT://{}", proxy.local_addr().unwrap())]);
    let broker = target.bootstrap.clone();
    thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            let broker = broker.clone();
            thread::spawn(move || hide_private_fields(client, &broker));
        }
    });
    for flags in [&["--dry-run"][..], &[]] {
        let error = target.run(1, &[&["restore", &dir], flags].concat()).err;
        assert!(error.contains("cannot restore a backup: 1"), "{error}");
    }
    assert!(!target.run(0, &["topic", "list"]).out.contains("saved"));
}
