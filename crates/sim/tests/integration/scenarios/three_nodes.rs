//! Helpers for tests on a three-node cluster with a replicated single-partition topic.

use chronik_metadata::Image;
use chronik_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use chronik_protocol::messages::{BrokerId, CreateTopicsRequest, InitProducerIdRequest, TopicName};
use chronik_sim::cluster::{Cluster, Options, PORT, name};
use chronik_sim::script::{Brokers, simulate};
use tokio::time::{Duration, timeout};

use crate::scenarios::client::Client;

const TOPIC_ALREADY_EXISTS: i16 = 36;
/// How long to wait for an expected event. It is longer than an election and a broker session timeout, but shorter than
/// the 20 seconds for which a request waits for the broker's metadata to catch up.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Settings with which a silent broker is fenced within two seconds.
pub const SHORT_SESSIONS: &[(&str, &str)] =
    &[("broker.session.timeout.ms", "2000"), ("broker.heartbeat.interval.ms", "300")];

/// Runs `script` while the three brokers are still starting, with `settings` added to the defaults. Returns the trace.
pub fn run_from_startup(settings: &[(&str, &str)], script: impl AsyncFnOnce(Brokers) + 'static) -> Vec<String> {
    let all = [0, 1, 2].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let settings = [&[("controller.quorum.bootstrap.servers", &*all)], settings].concat();
    simulate(3, Options { settings: &settings, ..Options::new("three-node cluster") }, |brokers| script(brokers))
        .unwrap()
}

/// Runs `script` once all three brokers are ready, passing their indexes with the active controller first. Returns the
/// trace.
pub fn run_cluster(script: impl AsyncFnOnce(Brokers, [usize; 3]) + 'static) -> Vec<String> {
    run_cluster_with(&[], script)
}

/// Runs `script` like [`run_cluster`], with `settings` added to the defaults.
pub fn run_cluster_with(
    settings: &[(&str, &str)],
    script: impl AsyncFnOnce(Brokers, [usize; 3]) + 'static,
) -> Vec<String> {
    run_from_startup(&[&[("auto.create.topics.enable", "true")], settings].concat(), async |brokers| {
        for node in 0..3 {
            brokers.wait_for_start(node).await.expect("the broker should start");
        }
        let find_controller = |cluster: &mut Cluster| {
            cluster.controllers()().iter().position(|handle| handle.log().leader().is_active_leader)
        };
        let controller =
            brokers.with_cluster(find_controller).await.expect("the cluster should have an active controller");
        script(brokers, [0, 1, 2].map(|after| (controller + after) % 3)).await;
    })
}

/// Awaits `done`. On timeout, panics with `description` and the full trace.
pub async fn wait_for<T>(brokers: &Brokers, description: &str, done: impl Future<Output = T>) -> T {
    let Ok(done) = timeout(WAIT_TIMEOUT, done).await else {
        panic!(
            "timed out after {WAIT_TIMEOUT:?} waiting until {description}\n{}",
            brokers.with_cluster(|cluster| cluster.trace().take()).await.join("\n")
        )
    };
    done
}

/// Waits until `condition` holds for the metadata image of broker `observer`, which must be running.
pub async fn until(brokers: &Brokers, observer: usize, description: &str, condition: impl Fn(&Image) -> bool) {
    let image = move |cluster: &mut Cluster| {
        let before = (0..observer).filter(|node| cluster.start_result(*node) == Some(Ok(()))).count();
        cluster.controllers()()[before].image()
    };
    wait_for(brokers, description, async { while !condition(&*brokers.with_cluster(image).await) {} }).await;
}

/// Waits until the metadata on broker `observer` shows broker `other` as fenced.
pub async fn until_fenced(brokers: &Brokers, observer: usize, other: usize) {
    let is_fenced = |image: &Image| image.broker(BrokerId(other as i32 + 1)).is_some_and(|broker| broker.fenced);
    until(brokers, observer, &format!("{} is fenced", name(other)), is_fenced).await;
}

/// Returns a request that creates topic `t` with the given replicas, of which the first is the leader.
pub fn create_topic_request(replicas: &[usize]) -> CreateTopicsRequest {
    let ids = replicas.iter().map(|node| BrokerId(*node as i32 + 1)).collect();
    let topic = CreatableTopic::default()
        .with_name(TopicName("t".into()))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(ids)]);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

/// Creates topic `t` and produces one record to all of its replicas. Returns a client that is connected to the leader.
pub async fn create_replicated_topic(brokers: &Brokers, replicas: &[usize]) -> Client {
    let mut client = Client::new(brokers.connect(replicas[0]).await);
    // During a controller change, a request can fail although it took effect, so the retry accepts
    // TOPIC_ALREADY_EXISTS.
    let mut is_created = async || {
        [0, TOPIC_ALREADY_EXISTS].contains(&client.call(&create_topic_request(replicas), 5).await.topics[0].error_code)
    };
    wait_for(brokers, "topic t is created", async { while !is_created().await {} }).await;
    assert_eq!(client.produce("t", -1, "first").await, (0, 0));
    client
}

pub fn init_producer_id() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(None)
}
