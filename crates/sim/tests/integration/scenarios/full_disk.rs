//! Tests of how a broker reports that its disk is full or has space again, of how it treats clients while it is fenced
//! because of a full disk, and of deleting data while all disks are full.

use std::path::Path;

use crate::scenarios::client::{
    Client, alter_request, delete_records_request, delete_request, disk, http_get, numbered,
};
use crate::scenarios::member::Member;
use crate::scenarios::three_nodes::{
    create_replicated_topic, create_topic_request, init_producer_id, run_cluster, run_cluster_with, until_fenced,
    wait_for,
};
use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::messages::{CreateTopicsRequest, InitProducerIdRequest};
use chronik_sim::cluster::Options;
use chronik_sim::script::{self, Brokers};
use chronik_sim::standalone::{Standalone, simulate};
use tokio::time::{Duration, sleep, timeout};

const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const KAFKA_STORAGE_ERROR: i16 = 56;
const HTTP: (&str, &str) = ("http.listener", "0.0.0.0:9644");
const NO_MIN_FREE_BYTES: (&str, &str) = ("log.dirs.min.free.bytes", "0");
/// A time long enough for the broker to detect that its disk is full or has space again.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends an HTTP GET request and returns the status code and body.
async fn get(broker: &Standalone, path: &str) -> (u16, String) {
    http_get(broker.dial_http(9644).await, path).await
}

async fn wait_until_ready(broker: &Standalone) {
    let ready = async {
        while get(broker, "/readyz").await != (200, "ready\n".to_owned()) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(DETECTION_TIMEOUT, ready).await.expect("the broker should become ready");
}

async fn metric(broker: &Standalone, name: &str) -> u64 {
    let (_, text) = get(broker, "/metrics").await;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value
        .unwrap_or_else(|| panic!("metric {name} is missing from {text}"))
        .parse()
        .expect("the metric should be an integer")
}

/// Shrinks the disk so that `bytes` bytes are free. Returns the previous capacity.
fn leave_free(disk: &SimDisk, bytes: u64) -> u64 {
    let space = disk.space(Path::new("/data")).expect("the disk should be healthy");
    disk.set_capacity(space.total_bytes - space.free_bytes + bytes);
    space.total_bytes
}

#[test]
fn full_disk_fails_readiness_probe_with_reason() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[HTTP, NO_MIN_FREE_BYTES], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("before", 0..1)).await;
        wait_until_ready(&broker).await;
        assert_eq!(metric(&broker, "chronik_data_dir_low_space").await, 0);
        let capacity = leave_free(&disk_handle, 100);
        assert_eq!((metric(&broker, "chronik_data_dir_free_bytes").await, get(&broker, "/readyz").await.0), (100, 200));
        assert_eq!(client.produce("t", -1, &"x".repeat(1_000)).await.0, KAFKA_STORAGE_ERROR);
        for _ in 0..3 {
            assert_eq!(get(&broker, "/readyz").await, (503, "writes are rejected: the disk is full\n".to_owned()));
            assert_eq!(metric(&broker, "chronik_data_dir_low_space").await, 1);
            sleep(DETECTION_TIMEOUT).await;
        }
        assert_eq!(get(&broker, "/livez").await.0, 200, "liveness should pass, because a restart would not free space");
        assert_eq!(client.read_all("t").await, ["before-0"]);
        disk_handle.set_capacity(capacity);
        assert_eq!(metric(&broker, "chronik_data_dir_total_bytes").await, capacity);
        wait_until_ready(&broker).await;
        assert_eq!(client.produce("t", -1, "after").await.0, 0);
    });
}

#[test]
fn enospc_on_metadata_write_is_reported_as_full_disk() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[HTTP, NO_MIN_FREE_BYTES, ("log.dirs.reserved.bytes", "0")], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        let capacity = leave_free(&disk_handle, 10);
        assert_eq!(client.try_create("u", &[]).await, KAFKA_STORAGE_ERROR);
        sleep(DETECTION_TIMEOUT).await;
        assert_eq!(get(&broker, "/readyz").await, (503, "writes are rejected: the disk is full\n".to_owned()));
        disk_handle.set_capacity(capacity);
        wait_until_ready(&broker).await;
    });
}

#[test]
fn low_free_space_fails_readiness_probe_with_reason() {
    let disk = disk();
    disk.set_capacity(64 << 20);
    let disk_handle = disk.clone();
    simulate(&disk, &[HTTP, ("log.dirs.min.free.bytes", "100000000")], async move |broker| {
        let _ = broker.dial().await;
        let (status, body) = loop {
            let response = get(&broker, "/readyz").await;
            if !response.1.starts_with("starting") {
                break response;
            }
            sleep(DETECTION_TIMEOUT).await;
        };
        assert_eq!((status, body.contains("log.dirs.min.free.bytes")), (503, true), "{body}");
        disk_handle.set_capacity(1 << 30);
        wait_until_ready(&broker).await;
    });
}

/// The reserve is restored only after the node has registered, so joining must work while it is in use. The disk fills
/// before the directory of the metadata log exists. Seed 16234 found a node whose registration then never completed.
#[test]
fn node_joins_although_its_disk_was_full_before_it_had_a_metadata_log() {
    run_cluster(async |brokers, [_, node, _]| {
        let disk = SimDisk::new(1);
        let new_disk = disk.clone();
        brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::Process)).await;
        brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, new_disk)).await;
        brokers.with_cluster(move |cluster| cluster.start(node)).await;
        let reserved_bytes = async || {
            sleep(Duration::from_millis(1)).await;
            disk.placeholder_bytes(Path::new("/data/.reserve")).unwrap_or(0)
        };
        wait_for(&brokers, "the reserve is allocated", async { while reserved_bytes().await == 0 {} }).await;
        let full_bytes = reserved_bytes().await;
        let capacity = leave_free(&disk, 0);
        assert!(!disk.exists(Path::new("/data/__meta-0")).unwrap());
        wait_for(&brokers, "the reserve is used", async { while reserved_bytes().await == full_bytes {} }).await;
        disk.set_capacity(capacity);
        assert_eq!(wait_for(&brokers, "the node has joined", brokers.wait_for_start(node)).await, Ok(()));
    });
}

/// InitProducerId and CreateTopics both wait until the broker has written the controller's change to its own metadata
/// log, which a full disk prevents. The broker must disconnect these clients instead of leaving them to time out.
#[test]
fn fencing_for_disk_disconnects_clients_with_in_flight_requests() {
    run_cluster(async |brokers, [controller, full, _]| {
        let init = init_producer_id();
        let mut producers = [brokers.connect(full).await, brokers.connect(full).await];
        let mut admin = brokers.connect(full).await;
        brokers.with_cluster(move |cluster| cluster.disk(full).set_capacity(0)).await;
        for producer in &mut producers {
            producer.send(&init, 4).await.expect("failed to write to the connection");
        }
        admin.send(&create_topic_request(&[controller]), 5).await.expect("failed to write to the connection");
        let disconnected = async {
            for producer in &mut producers {
                producer.receive::<InitProducerIdRequest>(4).await.expect_err("the broker should close the connection");
            }
            admin.receive::<CreateTopicsRequest>(5).await.expect_err("the broker should close the connection");
        };
        timeout(DETECTION_TIMEOUT, disconnected)
            .await
            .expect("clients should be disconnected so that they retry on other brokers");
        brokers.with_cluster(move |cluster| cluster.disk(full).set_capacity(1 << 40)).await;
        let is_served = async || brokers.connect(full).await.call(&init, 4).await.is_ok_and(|id| id.error_code == 0);
        timeout(DETECTION_TIMEOUT, async { while !is_served().await {} })
            .await
            .expect("the broker should serve clients again");
    });
}

/// The broker's log file may be on the full disk, so it must not log a line for every disconnected client or failed
/// replica fetch.
#[test]
fn broker_fenced_for_disk_logs_each_warning_once() {
    let trace = run_cluster(async |brokers, [leader, full, other]| {
        let mut client = create_replicated_topic(&brokers, &[leader, full, other]).await;
        brokers.with_cluster(move |cluster| cluster.disk(full).set_capacity(0)).await;
        assert_eq!(client.produce("t", 1, "value").await.0, 0);
        sleep(DETECTION_TIMEOUT).await;
        for _ in 0..20 {
            assert_eq!(Client::new(brokers.connect(full).await).try_produce("t", 1, "value").await, None);
        }
    });
    let count = |fragment: &str| trace.iter().filter(|line| line.contains(fragment)).count();
    let counts = ["this broker is fenced and is disconnecting its clients", "cannot apply the leader's fetch response"]
        .map(count);
    assert_eq!(counts, [1, 1], "{}", trace.join("\n"));
}

/// A controller whose disk is full must resign, because it cannot commit metadata changes. A broker with a full disk is
/// fenced only if enough healthy brokers remain, but resigning must not depend on that condition. In this test, the
/// controller counts too few healthy brokers because it cannot commit a restarted broker's registration.
#[test]
fn controller_with_full_disk_resigns_despite_stale_metadata() {
    run_cluster(async |brokers, [full, restarted, other]| {
        brokers.stop(restarted).await;
        brokers.with_cluster(move |cluster| cluster.crash(restarted, CrashMode::Process)).await;
        brokers.with_cluster(move |cluster| cluster.disk(full).set_capacity(0)).await;
        brokers.with_cluster(move |cluster| cluster.start(restarted)).await;
        wait_for(&brokers, "the restarted broker registers", brokers.wait_for_start(restarted))
            .await
            .expect("the broker should start");
        until_fenced(&brokers, other, full).await;
        create_replicated_topic(&brokers, &[restarted, other]).await;
    });
}

/// A way in which an operator frees disk space.
#[derive(Clone, Copy, Debug)]
enum Remedy {
    DeleteTopic,
    DeleteRecords,
    LowerRetention,
}

/// Fills the disks of `nodes`, restarts the brokers if `restarts`, and checks that `remedy` deletes a segment on each.
async fn free_space_on_full_disks(brokers: &Brokers, nodes: &[usize], restarts: bool, remedy: Remedy) {
    create_replicated_topic(brokers, nodes).await;
    let mut disks = Vec::new();
    for &node in nodes {
        let disk = brokers.with_cluster(move |cluster| cluster.disk(node)).await;
        leave_free(&disk, 0);
        disks.push(disk);
        // The record must be in the past on every broker's clock.
        brokers.with_cluster(move |cluster| cluster.machine(node).set_clock_jump(3_600_000)).await;
    }
    if restarts {
        for &node in nodes {
            brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::Process)).await;
        }
        for &node in nodes {
            brokers.with_cluster(move |cluster| cluster.start(node)).await;
        }
    }
    let segment = Path::new("/data/t-0/00000000000000000000.log");
    let has_segment = |disk: &SimDisk| disk.exists(segment).expect("the disk should be healthy");
    // Leadership can move while the brokers discover that their disks are full, so the request goes to all of them.
    let send = async |node: usize| {
        let mut connection = brokers.connect(node).await;
        match remedy {
            Remedy::DeleteTopic => drop(connection.call(&delete_request("t"), 5).await),
            Remedy::DeleteRecords => drop(connection.call(&delete_records_request("t", 1), 2).await),
            Remedy::LowerRetention => drop(connection.call(&alter_request("t", "retention.ms", "1"), 1).await),
        }
    };
    let freed = async {
        while disks.iter().any(has_segment) {
            for &node in nodes {
                let _ = timeout(DETECTION_TIMEOUT, send(node)).await;
            }
            sleep(Duration::from_millis(500)).await;
        }
    };
    let is_freed = timeout(Duration::from_secs(60), freed).await.is_ok();
    let trace = brokers.with_cluster(|cluster| cluster.trace().take()).await.join("\n");
    assert!(is_freed, "{remedy:?} should free space (restart: {restarts})\n{trace}");
}

#[test]
fn data_can_be_deleted_while_all_disks_are_full() {
    let settings = [NO_MIN_FREE_BYTES, ("log.retention.check.interval.ms", "500")];
    for remedy in [Remedy::DeleteTopic, Remedy::DeleteRecords, Remedy::LowerRetention] {
        for restarts in [false, true] {
            let options = Options { settings: &settings, ..Options::new("standalone node with a full disk") };
            script::simulate(1, options, async move |brokers| {
                free_space_on_full_disks(&brokers, &[0], restarts, remedy).await;
            })
            .unwrap();
            run_cluster_with(&settings, async move |brokers, nodes| {
                free_space_on_full_disks(&brokers, &nodes, restarts, remedy).await;
            });
        }
    }
}

#[test]
fn records_and_offset_commits_do_not_use_the_reserve() {
    let disk = disk();
    let disk_handle = disk.clone();
    simulate(&disk, &[HTTP, NO_MIN_FREE_BYTES], async move |broker| {
        let mut client = Client::connect(&broker).await;
        let mut member = Member::connect(&broker, "g").await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("before", 0..1)).await;
        let capacity = leave_free(&disk_handle, 0);
        client.alter_config("t", "retention.ms", "-1").await;
        assert_eq!(client.produce("t", -1, "rejected").await.0, KAFKA_STORAGE_ERROR);
        assert_eq!(member.commit("t", 1, "").await, COORDINATOR_NOT_AVAILABLE);
        disk_handle.set_capacity(capacity);
        wait_until_ready(&broker).await;
        assert_eq!((client.produce("t", -1, "after").await.0, member.commit("t", 1, "").await), (0, 0));
    });
}
