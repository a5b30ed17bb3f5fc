//! What a broker says of itself when its disk is full, and when it has room again. And what becomes of its clients where others serve.

use std::path::Path;

use crate::client::{Client, disk, numbered};
use crate::three::{among_three, creation, init_producer_id, replicated, soon, until_fenced};
use chronik_env::fs::Disk;
use chronik_env::sim_disk::{Cut, SimDisk};
use chronik_protocol::messages::{CreateTopicsRequest, InitProducerIdRequest};
use chronik_sim::lone::{Lone, simulate};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Duration, sleep, timeout};

const KAFKA_STORAGE_ERROR: i16 = 56;
const HTTP: (&str, &str) = ("http.listener", "0.0.0.0:9644");
const NO_MARK: (&str, &str) = ("log.dirs.min.free.bytes", "0");
/// Longer than a lack of room goes unnoticed, or its end.
const SOON: Duration = Duration::from_secs(5);

/// The status and the body.
async fn get(lone: &Lone, path: &str) -> (u16, String) {
    let mut stream = lone.dial_http(9644).await;
    let request = format!("GET {path} HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("a connection");
    let mut answer = String::new();
    timeout(SOON, stream.read_to_string(&mut answer)).await.expect("in time").expect("text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    (head[9..12].parse().expect("a status"), body.to_owned())
}

async fn becomes_ready(lone: &Lone) {
    let ready = async {
        while get(lone, "/readyz").await != (200, "ready\n".to_owned()) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(SOON, ready).await.expect("writes are taken again");
}

async fn metric(lone: &Lone, name: &str) -> u64 {
    let (_, text) = get(lone, "/metrics").await;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().expect("a whole number")
}

/// Leaves `bytes` free. Returns what the disk held before.
fn leave_free(disk: &SimDisk, bytes: u64) -> u64 {
    let space = disk.space(Path::new("/data")).expect("a healthy disk");
    disk.set_capacity(space.total_bytes - space.free_bytes + bytes);
    space.total_bytes
}

#[test]
fn a_broker_that_refuses_records_for_want_of_room_is_not_ready_and_says_why() {
    let disk = disk();
    let own = disk.clone();
    simulate(&disk, &[HTTP, NO_MARK], async move |lone| {
        let mut client = Client::of(&lone).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("before", 0..1)).await;
        becomes_ready(&lone).await;
        assert_eq!(metric(&lone, "chronik_data_dir_low_space").await, 0);
        let capacity = leave_free(&own, 100);
        assert_eq!((metric(&lone, "chronik_data_dir_free_bytes").await, get(&lone, "/readyz").await.0), (100, 200));
        assert_eq!(client.produce("t", -1, &"x".repeat(1_000)).await.0, KAFKA_STORAGE_ERROR);
        for _ in 0..3 {
            assert_eq!(get(&lone, "/readyz").await, (503, "writes are refused: the disk is full\n".to_owned()));
            assert_eq!(metric(&lone, "chronik_data_dir_low_space").await, 1);
            sleep(SOON).await;
        }
        assert_eq!(get(&lone, "/livez").await.0, 200, "a restart would make no room");
        assert_eq!(client.read_all("t").await, ["before-0"]);
        own.set_capacity(capacity);
        assert_eq!(metric(&lone, "chronik_data_dir_total_bytes").await, capacity);
        becomes_ready(&lone).await;
        assert_eq!(client.produce("t", -1, "after").await.0, 0);
    });
}

#[test]
fn metadata_that_finds_no_room_is_a_full_disk() {
    let disk = disk();
    let own = disk.clone();
    simulate(&disk, &[HTTP, NO_MARK], async move |lone| {
        let mut client = Client::of(&lone).await;
        client.create("t", &[]).await;
        let capacity = leave_free(&own, 10);
        assert_eq!(client.try_create("u", &[]).await, KAFKA_STORAGE_ERROR);
        sleep(SOON).await;
        assert_eq!(get(&lone, "/readyz").await, (503, "writes are refused: the disk is full\n".to_owned()));
        own.set_capacity(capacity);
        becomes_ready(&lone).await;
    });
}

#[test]
fn a_broker_below_the_mark_is_not_ready_and_says_why() {
    let disk = disk();
    disk.set_capacity(64 << 20);
    let own = disk.clone();
    simulate(&disk, &[HTTP, ("log.dirs.min.free.bytes", "100000000")], async move |lone| {
        let _ = lone.dial().await;
        let (status, body) = loop {
            let answer = get(&lone, "/readyz").await;
            if !answer.1.starts_with("starting") {
                break answer;
            }
            sleep(SOON).await;
        };
        assert_eq!((status, body.contains("log.dirs.min.free.bytes")), (503, true), "{body}");
        own.set_capacity(1 << 30);
        becomes_ready(&lone).await;
    });
}

/// Both wait until the metadata here have what the controller has decided, for which there is no room. Two producers that started then
/// waited for 20 and 40 seconds.
#[test]
fn requests_that_are_under_way_when_others_take_over_keep_no_client() {
    among_three(async |brokers, [controller, full, _]| {
        let init = init_producer_id();
        let mut producers = [brokers.connect(full).await, brokers.connect(full).await];
        let mut admin = brokers.connect(full).await;
        brokers.change(move |cluster| cluster.disk(full).set_capacity(0)).await;
        for producer in &mut producers {
            producer.send(&init, 4).await.expect("a connection");
        }
        admin.send(&creation(&[controller]), 5).await.expect("a connection");
        let sent_away = async {
            for producer in &mut producers {
                producer.receive::<InitProducerIdRequest>(4).await.expect_err("the connection ends");
            }
            admin.receive::<CreateTopicsRequest>(5).await.expect_err("the connection ends");
        };
        timeout(SOON, sent_away).await.expect("they are to ask others");
        brokers.change(move |cluster| cluster.disk(full).set_capacity(1 << 40)).await;
        let is_served = async || brokers.connect(full).await.call(&init, 4).await.is_ok_and(|id| id.error_code == 0);
        timeout(SOON, async { while !is_served().await {} }).await.expect("it serves again");
    });
}

/// Its log may be on that disk. It wrote 170 lines a second: one for each client that it sent away, and for each try to follow.
#[test]
fn a_broker_for_which_others_serve_does_not_say_so_over_and_over() {
    let trace = among_three(async |brokers, [leader, full, other]| {
        let mut client = replicated(&brokers, &[leader, full, other]).await;
        brokers.change(move |cluster| cluster.disk(full).set_capacity(0)).await;
        assert_eq!(client.produce("t", 1, "value").await.0, 0);
        sleep(SOON).await;
        for _ in 0..20 {
            assert_eq!(Client::new(brokers.connect(full).await).try_produce("t", 1, "value").await, None);
        }
    });
    let times = |said: &str| trace.iter().filter(|line| line.contains(said)).count();
    let said = ["other brokers serve", "cannot follow the leader now"].map(times);
    assert_eq!(said, [1, 1], "{}", trace.join("\n"));
}

/// To the controller the other one is fenced for ever, and so too few serve for it to be relieved. Nothing was decided until it had room.
#[test]
fn a_controller_without_room_hands_over_whatever_its_metadata_say() {
    among_three(async |brokers, [full, restarted, other]| {
        brokers.stop(restarted).await;
        brokers.change(move |cluster| cluster.crash(restarted, Cut::Process)).await;
        brokers.change(move |cluster| cluster.disk(full).set_capacity(0)).await;
        brokers.change(move |cluster| cluster.start(restarted)).await;
        soon(&brokers, "it is registered", brokers.started(restarted)).await.expect("it starts");
        until_fenced(&brokers, other, full).await;
        replicated(&brokers, &[restarted, other]).await;
    });
}
