//! Tests that waiting fetches and incremental fetch sessions (KIP-227) recheck only the partitions that changed, and
//! miss none of them.

use std::time::Duration;

use crate::scenarios::client::{Client, disk, fetch_request, numbered, unclean_count};
use chronik_env::sim_disk::DiskCall;
use chronik_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use chronik_protocol::messages::fetch_response::PartitionData;
use chronik_protocol::messages::{CreatePartitionsRequest, FetchRequest};
use chronik_sim::standalone::{Standalone, simulate};
use chronik_sim::threads::on_threads;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

const PARTITION_COUNT: i32 = 500;
const WITH_METRICS: (&str, &str) = ("http.listener", "0.0.0.0:9644");
/// A maximum fetch wait that is shorter than the test client's request timeout, but far longer than any step in these
/// tests.
const LONG_WAIT_MS: i32 = 20_000;
const FETCH_VERSION: i16 = 11;
const OFFSET_OUT_OF_RANGE: i16 = 1;

/// Creates topic `t` with [`PARTITION_COUNT`] partitions, and returns a request that fetches all of them from offset 0.
async fn create_wide(client: &mut Client) -> FetchRequest {
    create_with_partitions(client, PARTITION_COUNT).await
}

async fn create_with_partitions(client: &mut Client, count: i32) -> FetchRequest {
    client.create("t", &[]).await;
    let mut request = fetch_request("t", 0, 0);
    let topic = &mut request.topics[0];
    let wide = CreatePartitionsTopic::default().with_name(topic.topic.clone()).with_count(count).with_assignments(None);
    client.call(&CreatePartitionsRequest::default().with_topics(vec![wide]).with_timeout_ms(5_000), 1).await;
    topic.partitions = (0..count).map(|index| topic.partitions[0].clone().with_partition(index)).collect();
    request
}

/// Returns how many times Fetch requests have checked a partition for records, according to the broker's metrics.
async fn partition_checks(broker: &Standalone) -> u64 {
    let mut stream = broker.dial_http(9644).await;
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n")
        .await
        .expect("failed to write to the connection");
    let mut text = String::new();
    stream.read_to_string(&mut text).await.expect("failed to receive the response");
    let line = text.lines().find_map(|line| line.strip_prefix("chronik_fetch_partition_checks_total "));
    line.expect("the metric should be exported").parse().expect("the metric should be an integer")
}

/// A client with an incremental fetch session.
struct SessionClient {
    client: Client,
    id: i32,
    epoch: i32,
}

impl SessionClient {
    async fn begin(client: Client, request: FetchRequest) -> Self {
        let mut session = SessionClient { client, id: 0, epoch: 0 };
        session.fetch(request).await;
        assert_ne!(session.id, 0);
        session
    }

    /// Sends `request` as the session's next fetch and returns the partitions in the response.
    async fn fetch(&mut self, request: FetchRequest) -> Vec<PartitionData> {
        let request = request.with_session_id(self.id).with_session_epoch(self.epoch);
        let response = self.client.call(&request, FETCH_VERSION).await;
        assert_eq!(response.error_code, 0);
        (self.id, self.epoch) = (response.session_id, self.epoch + 1);
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// Sends an incremental fetch that lists no partitions, like [`SessionClient::fetch`].
    async fn fetch_incremental(&mut self, max_wait_ms: i32) -> Vec<PartitionData> {
        self.fetch(fetch_request("t", 0, max_wait_ms).with_topics(vec![])).await
    }
}

#[test]
fn waiting_fetch_rechecks_only_partitions_with_new_records() {
    simulate(&disk(), &[WITH_METRICS], async |broker| {
        let (mut reading, mut writing) = (Client::connect(&broker).await, Client::connect(&broker).await);
        let request = create_wide(&mut writing).await.with_min_bytes(2_000).with_max_wait_ms(LONG_WAIT_MS);
        let written = async {
            // This delay gives the Fetch request time to reach the broker and start waiting for records.
            sleep(Duration::from_secs(1)).await;
            let before = partition_checks(&broker).await;
            writing.produce_all("t", &numbered("little", 0..5)).await;
            let checks = partition_checks(&broker).await - before;
            assert_eq!(writing.produce("t", -1, &"x".repeat(2_000)).await, (0, 5));
            checks
        };
        let (response, checks) = tokio::join!(reading.call(&request, FETCH_VERSION), written);
        assert!((1..=5).contains(&checks), "{checks}");
        let partitions = &response.responses[0].partitions;
        assert_eq!(partitions.len(), PARTITION_COUNT as usize);
        assert!(partitions[0].records.as_ref().is_some_and(|records| records.len() > 2_000));
    });
}

#[test]
fn large_fetch_without_session_checks_only_changed_partitions_and_lists_all() {
    simulate(&disk(), &[WITH_METRICS], async |broker| {
        let (mut reading, mut writing) = (Client::connect(&broker).await, Client::connect(&broker).await);
        let mut request = create_wide(&mut writing).await.with_session_epoch(-1);
        let unknown = request.topics[0].partitions[0].clone().with_partition(PARTITION_COUNT);
        request.topics[0].partitions.push(unknown);
        for round in 0..8 {
            let partitions = &mut request.topics[0].partitions;
            partitions.rotate_left(7);
            match round {
                3 => drop(writing.produce("t", -1, "value").await),
                4 => partitions.iter_mut().filter(|p| p.partition <= 1).for_each(|p| p.fetch_offset = 1),
                5 => writing.delete_records("t", 1).await,
                6 => drop(partitions.remove(100)),
                7 => writing.delete("t").await,
                _ => {}
            }
            let before = partition_checks(&broker).await;
            let repeated = reading.call(&request, FETCH_VERSION).await;
            let checks = partition_checks(&broker).await - before;
            assert!(checks < 20 || !(2..7).contains(&round), "{checks} checks in round {round}");
            // A new connection has no earlier fetch to continue from.
            let first = Client::connect(&broker).await.call(&request, FETCH_VERSION).await;
            assert!(repeated == first, "the responses differ in round {round}");
        }
    });
}

#[test]
fn large_fetch_without_session_does_not_wait_once_it_has_min_bytes() {
    simulate(&disk(), &[WITH_METRICS], async |broker| {
        let mut client = Client::connect(&broker).await;
        let request = create_with_partitions(&mut client, 3_000).await.with_max_wait_ms(LONG_WAIT_MS);
        assert_eq!(client.produce("t", -1, "value").await, (0, 0));
        // The first fetch returns the offsets of all partitions, and the second finds them unchanged.
        client.call(&request, FETCH_VERSION).await;
        client.call(&request, FETCH_VERSION).await;

        let before = partition_checks(&broker).await;
        let response = client.call(&request, FETCH_VERSION).await;
        assert!(response.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
        assert_eq!(partition_checks(&broker).await - before, 1, "a fetch that waits reads its records twice");
    });
}

#[test]
fn session_checks_only_partitions_changed_since_last_fetch() {
    simulate(&disk(), &[WITH_METRICS], async |broker| {
        let mut writing = Client::connect(&broker).await;
        let all = create_wide(&mut writing).await;
        let mut session = SessionClient::begin(Client::connect(&broker).await, all).await;
        assert_eq!(session.fetch_incremental(0).await, []);
        let before = partition_checks(&broker).await;
        assert_eq!(session.fetch_incremental(0).await, []);
        assert_eq!(partition_checks(&broker).await, before, "no partition should be checked if nothing changed");
        let written = async {
            sleep(Duration::from_secs(1)).await;
            writing.produce("t", -1, "value").await
        };
        let (changed, _) = tokio::join!(session.fetch_incremental(LONG_WAIT_MS), written);
        assert_eq!(
            changed.iter().map(|partition| (partition.partition_index, partition.high_watermark)).collect::<Vec<_>>(),
            [(0, 1)]
        );
        assert_eq!(session.fetch(fetch_request("t", 1, 0)).await, []);
        writing.delete_records("t", 1).await;
        let changed = session.fetch_incremental(0).await;
        assert_eq!(changed.iter().map(|partition| partition.log_start_offset).collect::<Vec<_>>(), [1]);
        let checks = partition_checks(&broker).await - before;
        assert!((4..10).contains(&checks), "{checks}");
    });
}

#[test]
fn session_sees_appends_to_partition_evicted_between_fetches() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[("log.flush.offset.checkpoint.interval.ms", "20")], async move |threaded| {
        let connect = async || Client::new(threaded.connect().await.expect("the broker should accept connections"));
        let mut writing = connect().await;
        // Eviction applies retention, and the records have old timestamps.
        writing.create("t", &[("retention.ms", "-1")]).await;
        writing.produce_all("t", &numbered("value", 0..1)).await;
        let mut session = SessionClient::begin(connect().await, fetch_request("t", 1, 0)).await;
        assert_eq!(session.fetch_incremental(0).await, []);
        let closed = async {
            while unclean_count(&disk_handle) > 0 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(60), closed).await.expect("an idle fetch session should not prevent eviction");
        assert_eq!(writing.produce("t", -1, "late").await, (0, 1));
        let changed = session.fetch_incremental(LONG_WAIT_MS).await;
        assert_eq!(changed.iter().map(|partition| partition.high_watermark).collect::<Vec<_>>(), [2]);
        threaded.broker.shutdown().await;
    });
}

#[test]
fn fetch_notices_topic_recreated_before_it_starts_waiting() {
    let disk = disk();
    simulate(&disk, &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("value", 0..2)).await;
        broker.stop().await;
    });
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let connect = async || Client::new(threaded.connect().await.expect("the broker should accept connections"));
        let (mut reading, mut other) = (connect().await, connect().await);
        other.create("u", &[]).await;
        other.produce_all("u", &numbered("value", 0..1)).await;
        // The maximum wait is far longer than the test client's request timeout.
        let mut request = fetch_request("t", 2, 300_000).with_min_bytes(10_000);
        request.topics.extend(fetch_request("u", 0, 0).topics);
        // The test blocks the read of topic `u`. At that point the fetch has already checked topic `t` but has not
        // started waiting for new records.
        let gate = disk_handle.block_calls(DiskCall::Read, "/data/u-0/");
        let fetched = tokio::spawn(async move { reading.call(&request, FETCH_VERSION).await });
        let blocked = async {
            while gate.blocked_calls() == 0 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(60), blocked).await.expect("the fetch should reach the blocked read");
        other.delete("t").await;
        other.create("t", &[]).await;
        drop(gate);
        let response = fetched.await.expect("failed to receive the response");
        assert_eq!(response.responses[0].partitions[0].error_code, OFFSET_OUT_OF_RANGE);
        threaded.broker.shutdown().await;
    });
}
