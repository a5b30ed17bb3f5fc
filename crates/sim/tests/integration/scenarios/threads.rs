//! Concurrency tests on real threads. Each blocks one broker thread inside a disk call, using a `Gate`, and checks the
//! behavior of the other threads.

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use crate::scenarios::client::{
    Client, EARLIEST, LATEST, disk, fetch_request, numbered, produce_request, read_back, unclean_count,
};
use chronik_env::fs::Disk;
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, Gate, SimDisk};
use chronik_protocol::batch::Compression;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::DescribeLogDirsRequest;
use chronik_protocol::types::BrokerId;
use chronik_sim::files::{Files, write_files};
use chronik_sim::threads::{Threaded, WORKERS, on_threads};

const LOG_OF_T: &str = "/data/t-0/";
/// The marker file that the broker writes after a clean shutdown.
const CLEAN_SHUTDOWN_FILE: &str = "/data/.kafka_cleanshutdown";
/// How long to wait for an event that must happen.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait before concluding that an event does not happen.
const QUIET_PERIOD: Duration = Duration::from_millis(200);

async fn happens(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let happened = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(within, happened).await.is_ok()
}

pub async fn until(event: &str, condition: impl FnMut() -> bool) {
    assert!(happens(EVENT_TIMEOUT, condition).await, "timed out waiting until {event}");
}

pub async fn client(threaded: &Threaded) -> Client {
    Client::new(threaded.connect().await.expect("the broker should accept connections"))
}

pub fn exists(disk: &SimDisk, path: &str) -> bool {
    disk.exists(Path::new(path)).expect("the disk should be healthy")
}

/// Returns `count` values that are each large enough to get an index entry.
fn large(count: usize) -> Vec<String> {
    vec!["x".repeat(10_000); count]
}

#[test]
fn no_topic_is_deleted_while_shutdown_closes_logs() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let mut client = client(&threaded).await;
        for topic in ["t", "gone"] {
            client.create(topic, &[]).await;
            client.produce_all(topic, &large(5)).await;
        }
        let deletion = disk_handle.block_calls(DiskCall::SyncData, "/data/__meta-0/");
        client.begin_delete("gone").await;
        until("the deletion is being committed", || deletion.blocked_calls() > 0).await;
        let closing = disk_handle.block_calls(DiskCall::Write, LOG_OF_T);
        let stop = tokio::spawn(async move { threaded.broker.shutdown().await });
        until("a log is being closed", || closing.blocked_calls() > 0).await;
        drop(deletion);
        assert!(
            !happens(QUIET_PERIOD, || !exists(&disk_handle, "/data/gone-0")).await,
            "the log must not be deleted, because shutdown may close it next"
        );
        drop(closing);
        stop.await.expect("the shutdown task panicked");
    });
    assert!(exists(&disk, CLEAN_SHUTDOWN_FILE));
    disk.crash(CrashMode::Process);
    assert_eq!(read_back(&disk, "t"), large(5));
}

#[test]
fn recreated_topic_survives_delayed_removal_of_old_topic() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let (mut client, mut deleting) = (client(&threaded).await, client(&threaded).await);
        client.create("t", &[]).await;
        // This opens the log without creating any files.
        assert_eq!(client.offset("t", LATEST).await, 0);
        let guards = threaded.occupy_blocking_threads().await;
        deleting.begin_delete("t").await;
        while client.try_create("t", &[]).await != 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        client.produce_all("t", &numbered("new", 0..5)).await;
        drop(guards);
        // Topic `other` is created and deleted only to wait for the old directory of `t` to be deleted. Deletions run
        // in order, so that directory is gone when this deletion returns.
        client.create("other", &[]).await;
        client.delete("other").await;
        assert!(exists(&disk_handle, "/data/t-0"));
        client.produce_all("t", &numbered("new", 5..6)).await;
        threaded.broker.shutdown().await;
    });
    disk.crash(CrashMode::Process);
    assert_eq!(read_back(&disk, "t"), numbered("new", 0..6));
}

#[test]
fn shutdown_is_clean_only_if_log_being_evicted_can_be_written() {
    let value = "x".repeat(50_000);
    for (times, clean) in [(1, true), (u64::MAX, false)] {
        let disk = disk();
        let (disk_handle, record_value) = (disk.clone(), value.clone());
        on_threads(&disk, &[("log.flush.offset.checkpoint.interval.ms", "20")], async move |threaded| {
            let mut client = client(&threaded).await;
            client.create("t", &[]).await;
            let closing = disk_handle.block_calls(DiskCall::Write, "/data/t-0/00000000000000000000.index");
            // The test blocks the index file write that happens when the broker closes this idle log. Only a large log
            // gets an index file. One large record is used because the log could close between several small writes.
            client.produce("t", -1, &record_value).await;
            until("the broker evicts the idle partition", || closing.blocked_calls() > 0).await;
            disk_handle.inject_fault(FaultRule {
                call: DiskCall::Write,
                path_contains: "/data/t-0/00000000000000000000.index".into(),
                after: 0,
                times,
                failure: Failure::NoSpace,
            });
            let stop = tokio::spawn(async move { threaded.broker.shutdown().await });
            assert!(!happens(QUIET_PERIOD, || stop.is_finished()).await, "shutdown should wait for the eviction");
            drop(closing);
            stop.await.expect("the shutdown task panicked");
        });
        assert_eq!(exists(&disk, CLEAN_SHUTDOWN_FILE), clean);
        disk.clear_faults();
        disk.crash(CrashMode::KeepNone);
        assert!(read_back(&disk, "t") == [value.as_str()], "clean: {clean}");
    }
}

#[test]
fn log_stays_marked_unclean_until_eviction_completes() {
    let disk = disk();
    let disk_handle = disk.clone();
    let settings = [("log.flush.offset.checkpoint.interval.ms", "20"), ("log.retention.check.interval.ms", "20")];
    on_threads(&disk, &settings, async move |threaded| {
        let mut client = client(&threaded).await;
        client.create("t", &[("retention.ms", "-1")]).await;
        client.produce_all("t", &large(5)).await;
        until("the broker evicts the idle partition", || unclean_count(&disk_handle) == 0).await;
        // To apply retention, the broker reopens the idle log, deletes its expired segments, and closes it again.
        let retention = disk_handle.block_calls(DiskCall::Entry, LOG_OF_T);
        client.alter_config("t", "retention.ms", "1000").await;
        until("retention starts deleting the expired records", || retention.blocked_calls() > 0).await;
        assert!(
            !happens(QUIET_PERIOD, || unclean_count(&disk_handle) == 0).await,
            "the log should stay marked unclean while retention modifies it"
        );
        // Closing the log fails once, so it stays open and is still listed as needing recovery after a crash.
        disk_handle.inject_fault(FaultRule {
            call: DiskCall::Open,
            path_contains: ".snapshot".into(),
            after: 0,
            times: 1,
            failure: Failure::NoSpace,
        });
        drop(retention);
        until("the eviction is retried and succeeds", || unclean_count(&disk_handle) == 0).await;
        assert_eq!(disk_handle.pending_fault_rules(), 0);
        // If the first retention pass hit the injected ENOSPC, a later pass deletes the records.
        let deadline = tokio::time::Instant::now() + EVENT_TIMEOUT;
        while client.offset("t", EARLIEST).await != 5 {
            assert!(tokio::time::Instant::now() < deadline, "timed out waiting for retention to delete the records");
            tokio::task::yield_now().await;
        }
        client.alter_config("t", "retention.ms", "-1").await;
        assert_eq!(client.produce("t", -1, "value").await, (0, 5));
        threaded.broker.shutdown().await;
    });
    disk.crash(CrashMode::KeepNone);
    assert_eq!(read_back(&disk, "t"), ["value"]);
}

#[test]
fn log_can_be_opened_while_another_is_being_evicted() {
    // The test blocks the closing of an idle log (eviction) at two points: while it writes the index, and while it
    // removes the partition from the list of those that need crash recovery.
    for path in ["/data/t-0/00000000000000000000.index", "unclean-partitions.tmp"] {
        let disk = disk();
        let disk_handle = disk.clone();
        on_threads(&disk, &[("log.flush.offset.checkpoint.interval.ms", "20")], async move |threaded| {
            let mut client = client(&threaded).await;
            for topic in ["t", "u"] {
                client.create(topic, &[]).await;
            }
            let closing = disk_handle.block_calls(DiskCall::Write, path);
            // The test needs the broker to write an index file when it closes the log. The broker skips that for a
            // segment of up to 32 KiB, so the record is larger.
            assert_eq!(client.produce("t", -1, &"x".repeat(50_000)).await, (0, 0));
            until("the broker evicts the idle partition", || closing.blocked_calls() > 0).await;
            assert_eq!(client.offset("u", EARLIEST).await, 0);
            drop(closing);
            threaded.broker.shutdown().await;
        });
    }
}

#[test]
fn maintenance_leaves_a_blocking_thread_for_requests() {
    let disk = disk();
    let disk_handle = disk.clone();
    let settings = [("log.flush.offset.checkpoint.interval.ms", "20"), ("log.retention.check.interval.ms", "20")];
    on_threads(&disk, &settings, async move |threaded| {
        let mut client = client(&threaded).await;
        client.create("t", &[("retention.ms", "-1")]).await;
        let checkpoint = disk_handle.block_calls(DiskCall::Write, "/data/recovery-point-offset-checkpoint");
        client.produce_all("t", &large(5)).await;
        until("the checkpoints are being written", || checkpoint.blocked_calls() > 0).await;
        let retention = disk_handle.block_calls(DiskCall::Entry, LOG_OF_T);
        client.alter_config("t", "retention.ms", "1000").await;
        assert!(
            !happens(QUIET_PERIOD, || retention.blocked_calls() > 0).await,
            "retention should wait until the checkpoint write has finished"
        );
        client.alter_config("t", "retention.ms", "2000").await;
        drop(checkpoint);
        until("retention starts deleting the expired records", || retention.blocked_calls() > 0).await;
        drop(retention);
        threaded.broker.shutdown().await;
    });
}

/// Runs `change` on topic `t` while a Produce request, blocked in a disk call, holds the lock on that topic's log.
/// Asserts that requests for other topics are served in the meantime.
fn assert_other_topics_served_during<F>(change: impl FnOnce(Client) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async |threaded| {
        let (mut writing, mut other) = (client(&threaded).await, client(&threaded).await);
        for topic in ["t", "u"] {
            other.create(topic, &[]).await;
            other.produce_all(topic, &numbered("value", 0..5)).await;
        }
        let commit = disk_handle.block_calls(DiskCall::SyncData, "/data/__meta-0/");
        let changed = tokio::spawn(change(client(&threaded).await));
        until("the change is being committed", || commit.blocked_calls() > 0).await;
        let log = disk_handle.block_calls(DiskCall::Write, LOG_OF_T);
        let written = tokio::spawn(async move { writing.produce("t", -1, "late").await });
        until("a produce request holds the log lock", || log.blocked_calls() > 0).await;
        drop(commit);
        other.create("v", &[]).await;
        assert_eq!(other.produce("u", -1, "value").await, (0, 5));
        assert_eq!(other.fetch("u", 5).await, (0, vec!["value".to_owned()]));
        assert!(!changed.is_finished() && !written.is_finished());
        drop(log);
        assert_eq!(written.await.expect("the produce task panicked"), (0, 5));
        changed.await.expect("the change task panicked");
        threaded.broker.shutdown().await;
    });
}

#[test]
fn other_topics_are_served_while_config_change_waits_for_log() {
    assert_other_topics_served_during(async |mut client| {
        client.alter_config("t", "max.message.bytes", "2000000").await
    });
}

#[test]
fn other_topics_are_served_while_delete_records_waits_for_log() {
    assert_other_topics_served_during(async |mut client| client.delete_records("t", 3).await);
}

/// Produces the first of `values` to topic `t` and starts a fetch whose `min_bytes` requires all of them. The fetch's
/// first log read stays blocked until the returned `Gate` is dropped.
async fn begin_blocked_fetch(disk: &SimDisk, reading: &mut Client, writing: &mut Client, values: &[String]) -> Gate {
    const BYTES_PER_VALUE: usize = 1_000;
    writing.create("t", &[]).await;
    writing.produce_all("t", &values[..1]).await;
    let gate = disk.block_calls(DiskCall::Read, LOG_OF_T);
    // The maximum wait is far longer than the test client's request timeout.
    reading.begin_fetch_with_limits("t", 0, 300_000, (values.len() * BYTES_PER_VALUE) as i32, 1 << 20).await;
    until("the fetch reads the log", || gate.blocked_calls() > 0).await;
    gate
}

fn kilobytes(count: u32) -> Vec<String> {
    numbered("value", 0..count).into_iter().map(|value| value + &"x".repeat(1_000)).collect()
}

#[test]
fn append_during_first_read_wakes_fetch() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let (mut reading, mut writing) = (client(&threaded).await, client(&threaded).await);
        let values = kilobytes(2);
        let gate = begin_blocked_fetch(&disk_handle, &mut reading, &mut writing, &values).await;
        writing.produce_all("t", &values[1..]).await;
        drop(gate);
        assert_eq!(reading.end_fetch().await, (0, values));
        threaded.broker.shutdown().await;
    });
}

#[test]
fn waiting_fetch_rereads_only_when_min_bytes_are_available() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let (mut reading, mut writing) = (client(&threaded).await, client(&threaded).await);
        let values = kilobytes(3);
        let first_read = begin_blocked_fetch(&disk_handle, &mut reading, &mut writing, &values).await;
        let second_read = disk_handle.block_calls(DiskCall::Read, LOG_OF_T);
        drop(first_read);
        writing.produce_all("t", &values[1..2]).await;
        assert!(
            !happens(QUIET_PERIOD, || second_read.blocked_calls() > 0).await,
            "the fetch should not reread the log while one value is still missing"
        );
        writing.produce_all("t", &values[2..]).await;
        until("the fetch reads the log again", || second_read.blocked_calls() > 0).await;
        drop(second_read);
        assert_eq!(reading.end_fetch().await, (0, values));
        threaded.broker.shutdown().await;
    });
}

/// Returns one client per broker worker thread, after producing `value-0` to the topic `other`.
async fn client_per_worker(threaded: &Threaded) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..WORKERS {
        clients.push(client(threaded).await);
    }
    clients[0].create("other", &[("retention.ms", "-1")]).await;
    clients[0].produce_all("other", &numbered("value", 0..1)).await;
    // A connection can change its worker until its first Produce or Fetch request.
    for client in &mut clients {
        assert_eq!(client.fetch("other", 0).await, (0, numbered("value", 0..1)));
    }
    clients
}

/// Unblocks the disk read that `gate` holds, so that a fetch proceeds to its next blocked read. Asserts that all
/// `clients` are served between the two reads, including the client that shares the fetch's broker thread.
async fn release_and_assert_served(gate: Gate, clients: &mut [Client]) {
    for client in &mut *clients {
        client.begin_fetch("other", 0, 0).await;
    }
    drop(gate);
    for client in clients {
        assert_eq!(client.end_fetch().await, (0, numbered("value", 0..1)));
    }
}

#[test]
fn long_fetch_yields_to_other_connections_between_partitions() {
    /// A duration longer than the time that one connection may run before it must yield its thread to other
    /// connections.
    const OVER_TIME_SLICE: Duration = Duration::from_millis(20);
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let mut clients = client_per_worker(&threaded).await;
        let mut reading = client(&threaded).await;
        let mut request = fetch_request("t", 0, 0);
        request.topics.extend(fetch_request("u", 0, 0).topics);
        for topic in ["t", "u"] {
            reading.create(topic, &[]).await;
            reading.produce_all(topic, &numbered("value", 0..1)).await;
        }
        let (first, second) =
            (disk_handle.block_calls(DiskCall::Read, LOG_OF_T), disk_handle.block_calls(DiskCall::Read, "/data/u-0/"));
        let fetched = tokio::spawn(async move { reading.call(&request, 11).await });
        until("the fetch reads the first partition", || first.blocked_calls() > 0).await;
        tokio::time::sleep(OVER_TIME_SLICE).await;
        release_and_assert_served(first, &mut clients).await;
        until("the fetch reads the second partition", || second.blocked_calls() > 0).await;
        drop(second);
        assert_eq!(fetched.await.expect("failed to receive the response").responses.len(), 2);
        threaded.broker.shutdown().await;
    });
}

/// Blocks `request` in a disk `call` on the log of topic `t`, and asserts that every worker still serves its clients.
fn assert_leaves_its_worker<F>(call: DiskCall, request: impl FnOnce(Client) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let mut clients = client_per_worker(&threaded).await;
        let mut expensive = client(&threaded).await;
        expensive.create("t", &[]).await;
        expensive.produce_all("t", &numbered("value", 0..1)).await;
        let gate = disk_handle.block_calls(call, LOG_OF_T);
        let answered = tokio::spawn(request(expensive));
        until("the request reaches the log", || gate.blocked_calls() > 0).await;
        for client in &mut clients {
            assert_eq!(client.fetch("other", 0).await, (0, numbered("value", 0..1)));
        }
        drop(gate);
        answered.await.expect("the request should succeed");
        threaded.broker.shutdown().await;
    });
}

#[test]
fn request_with_many_fields_leaves_its_worker() {
    assert_leaves_its_worker(DiskCall::Read, async |mut client| {
        let mut request = fetch_request("t", 0, 0);
        request.topics = vec![request.topics[0].clone(); 10_000];
        assert_eq!(client.call(&request, 11).await.responses[0].partitions[0].high_watermark, 1);
    });
}

#[test]
fn fetch_of_many_partitions_leaves_its_worker() {
    assert_leaves_its_worker(DiskCall::Read, async |mut client| {
        let mut request = fetch_request("t", 0, 0);
        let first = request.topics[0].partitions[0].clone();
        request.topics[0].partitions = (0..5_000).map(|index| first.clone().with_partition(index)).collect();
        assert_eq!(client.call(&request, 4).await.responses[0].partitions.len(), 5_000);
    });
}

#[test]
fn offset_lookup_by_timestamp_leaves_its_worker() {
    assert_leaves_its_worker(DiskCall::Read, async |mut client| assert_eq!(client.offset("t", 0).await, 0));
}

#[test]
fn batch_that_decompresses_to_many_megabytes_leaves_its_worker() {
    assert_leaves_its_worker(DiskCall::Write, async |mut client| {
        let mut builder = BatchBuilder::new().compression(Compression::Zstd, None);
        builder.push(0, None, Some(&vec![0; 8 << 20]), &[]);
        let mut request = produce_request("t", 1, "");
        request.topic_data[0].partition_data[0].records = builder.build().ok();
        let response = &client.call(&request, 9).await.responses[0].partition_responses[0];
        assert_eq!((response.error_code, response.base_offset), (0, 1));
    });
}

#[test]
fn concurrent_describe_log_dirs_requests_use_one_blocking_thread() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let mut clients = Vec::new();
        for _ in 0..4 {
            clients.push(client(&threaded).await);
        }
        let [mut writing, mut deleting, mut describing, mut also_describing] =
            clients.try_into().ok().expect("there should be four clients");
        writing.create("t", &[]).await;
        deleting.create("gone", &[]).await;
        writing.produce_all("t", &numbered("value", 0..1)).await;
        let append = disk_handle.block_calls(DiskCall::Write, LOG_OF_T);
        let written = tokio::spawn(async move { writing.produce("t", -1, "value").await });
        until("the log is being written to", || append.blocked_calls() > 0).await;
        let all = DescribeLogDirsRequest::default().with_topics(None);
        let described = tokio::spawn(async move {
            tokio::join!(describing.call(&all, 4), also_describing.call(&all, 4));
        });
        assert!(
            !happens(QUIET_PERIOD, || described.is_finished()).await,
            "DescribeLogDirs should wait for the log lock"
        );
        // Deleting a topic needs a free thread in the blocking pool.
        deleting.delete("gone").await;
        drop(append);
        described.await.expect("failed to receive the responses");
        assert_eq!(written.await.expect("failed to receive the response"), (0, 1));
        threaded.broker.shutdown().await;
    });
}

/// Joining takes discovery, forwarded requests, Raft messages and heartbeats, each on a new connection.
#[test]
fn node_joins_while_the_workers_and_the_handshake_thread_are_blocked() {
    let login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"a\" password=\"b\";";
    let sasl = [
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
        ("security.inter.broker.protocol", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256"),
        ("sasl.jaas.config", login),
    ];
    let tls = [
        ("listener.security.protocol.map", "PLAINTEXT:SSL"),
        ("ssl.client.auth", "required"),
        ("ssl.keystore.location", "/tls/broker.jks"),
        ("ssl.keystore.password", "storepass"),
        ("ssl.key.password", "keypass1"),
        ("ssl.truststore.location", "/tls/trust.jks"),
        ("ssl.truststore.password", "storepass"),
    ];
    let disk_with_stores = || {
        let (disk, testdata) = (disk(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/testdata"));
        let read = |name: &str| (name.to_owned(), std::fs::read(testdata.join(name)).expect("the store should exist"));
        write_files(&disk, "/tls", &Files::from(["broker.jks", "trust.jks"].map(read)));
        disk
    };
    for security in [Vec::new(), sasl.to_vec(), tls.to_vec()] {
        on_threads(&disk_with_stores(), &security.clone(), async move |first| {
            let _guards = first.occupy_client_threads().await;
            let seed = first.broker.addresses()[0].to_string();
            let second = std::thread::spawn(move || {
                let join = [("node.id", "2"), ("controller.quorum.bootstrap.servers", &*seed)];
                on_threads(&disk_with_stores(), &[&security[..], &join].concat(), async |second| {
                    let is_unfenced = || second.broker.image().broker(BrokerId(2)).is_some_and(|broker| !broker.fenced);
                    until("the second node is unfenced", is_unfenced).await;
                });
            });
            until("the second node has joined", || second.is_finished()).await;
            second.join().expect("the second node should start");
        });
    }
}

/// Sends `request` while `gate` blocks its disk call, and asserts that every worker serves other clients meanwhile.
async fn assert_workers_are_free<T>(gate: Gate, clients: &mut [Client], request: impl Future<Output = T>) -> T {
    let others = async move {
        until("the request waits for the disk", || gate.blocked_calls() > 0).await;
        for client in clients {
            assert_eq!(client.fetch("other", 0).await, (0, numbered("value", 0..1)));
        }
    };
    tokio::join!(request, others).0
}

#[test]
fn workers_do_not_wait_for_logs_to_open_or_for_cold_reads() {
    let disk = disk();
    on_threads(&disk, &[], async |threaded| {
        let mut client = client(&threaded).await;
        client.create("t", &[]).await;
        client.produce_all("t", &large(5)).await;
        threaded.broker.shutdown().await;
    });
    disk.crash(CrashMode::Process);
    on_threads(&disk, &[], async |threaded| {
        let (mut others, mut client) = (client_per_worker(&threaded).await, client(&threaded).await);
        let opening = disk.block_calls(DiskCall::Read, LOG_OF_T);
        assert_eq!(assert_workers_are_free(opening, &mut others, client.offset("t", LATEST)).await, 5);
        let reading = disk.block_calls(DiskCall::Read, LOG_OF_T);
        assert!(assert_workers_are_free(reading, &mut others, client.fetch("t", 0)).await == (0, large(5)));
        let searching = disk.block_calls(DiskCall::Read, LOG_OF_T);
        assert_eq!(assert_workers_are_free(searching, &mut others, client.offset("t", 0)).await, 0);
        let marking = disk.block_calls(DiskCall::SyncData, "unclean-partitions");
        assert_eq!(assert_workers_are_free(marking, &mut others, client.produce("t", -1, "value")).await, (0, 5));
        threaded.broker.shutdown().await;
    });
}

/// A topic configuration with which a segment has room for only one [`half_segment`].
const SMALL_SEGMENTS: [(&str, &str); 2] = [("segment.bytes", "1048576"), ("retention.ms", "-1")];

fn half_segment() -> String {
    "x".repeat(600_000)
}

#[test]
fn appends_and_other_requests_continue_while_retention_unlinks_a_segment() {
    let disk = disk();
    on_threads(&disk, &[("log.retention.check.interval.ms", "20")], async |threaded| {
        let mut others = client_per_worker(&threaded).await;
        let mut client = client(&threaded).await;
        client.create("t", &SMALL_SEGMENTS).await;
        client.produce_all("t", &[half_segment(), half_segment()]).await;
        let first_segment = "/data/t-0/00000000000000000000.log";
        let unlink = disk.block_calls(DiskCall::Entry, first_segment);
        client.alter_config("t", "retention.bytes", "600000").await;
        until("retention unlinks the segment", || unlink.blocked_calls() > 0).await;

        for (other, offset) in others.iter_mut().zip(2..) {
            assert_eq!(other.produce("t", -1, "value").await, (0, offset));
            assert_eq!(other.fetch("t", offset).await, (0, vec!["value".to_owned()]));
            assert_eq!(other.produce("other", -1, "value").await.0, 0);
        }
        assert_eq!(client.offset("t", EARLIEST).await, 0, "a crash would bring the segment back");
        drop(unlink);
        threaded.broker.shutdown().await;
        assert!(!exists(&disk, first_segment));
    });
}

#[test]
fn workers_serve_other_topics_while_their_requests_wait_for_a_segment_roll() {
    let disk = disk();
    on_threads(&disk, &[], async |threaded| {
        let mut others = client_per_worker(&threaded).await;
        let mut rolling = client(&threaded).await;
        rolling.create("t", &SMALL_SEGMENTS).await;
        rolling.produce_all("t", &[half_segment()]).await;
        let roll = disk.block_calls(DiskCall::Open, "/data/t-0/00000000000000000001.log");
        let rolled = tokio::spawn(async move { rolling.produce("t", -1, &half_segment()).await });
        until("the roll holds the partition lock", || roll.blocked_calls() > 0).await;

        let mut waiting = client(&threaded).await;
        assert_eq!(waiting.offset("other", LATEST).await, 1);
        waiting.produce_unacknowledged("t", "late").await;
        // A worker may read the first fetch before the produce request, but not the second.
        for _ in 0..2 {
            for other in &mut others {
                assert_eq!(other.fetch("other", 0).await, (0, numbered("value", 0..1)));
            }
        }
        drop(roll);
        assert_eq!(rolled.await.expect("the produce task panicked"), (0, 1));
        assert_eq!(waiting.produce("t", -1, "last").await, (0, 3));
        threaded.broker.shutdown().await;
    });
}

/// In a debug build, the simulated disk panics if a worker revokes the journal entries or removes `.page-cache`.
#[test]
fn workers_change_no_files_for_a_recreated_topic_or_after_a_failed_write() {
    let disk = disk();
    on_threads(&disk, &[], async |threaded| {
        let mut client = client(&threaded).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("old", 0..3)).await;
        client.delete("t").await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("new", 0..3)).await;

        let path_contains = LOG_OF_T.to_owned();
        let failure = Failure::Eio;
        disk.inject_fault(FaultRule { call: DiskCall::Write, path_contains, after: 0, times: 1, failure });
        assert_eq!(client.produce("t", -1, "lost").await.0, ErrorCode::KafkaStorageError.code());
        until("the page cache is no longer trusted", || !exists(&disk, "/data/.page-cache")).await;
        threaded.broker.shutdown().await;
    });
}
