//! Three brokers that share their metadata, and topics of one partition that several of them hold.

use chronik_metadata::Image;
use chronik_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use chronik_protocol::messages::{BrokerId, CreateTopicsRequest, InitProducerIdRequest, TopicName};
use chronik_sim::cluster::{Cluster, Options, PORT, name};
use chronik_sim::script::{Brokers, simulate};
use tokio::time::{Duration, timeout};

use crate::client::Client;

const TOPIC_ALREADY_EXISTS: i16 = 36;
/// Longer than an election and a broker's session, and shorter than a request waits for the metadata.
const PATIENCE: Duration = Duration::from_secs(15);

/// Runs a script from when the brokers begin to start, with these settings beside the usual ones. Returns the trace.
pub fn from_the_start(settings: &[(&str, &str)], script: impl AsyncFnOnce(Brokers) + 'static) -> Vec<String> {
    let all = [0, 1, 2].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let settings = [&[("controller.quorum.bootstrap.servers", &*all)], settings].concat();
    simulate(3, Options { settings: &settings, ..Options::of("a quorum") }, |brokers| script(brokers)).unwrap()
}

/// Runs a script once all serve. It is given the brokers, the controller first. Returns the trace.
pub fn among_three(script: impl AsyncFnOnce(Brokers, [usize; 3]) + 'static) -> Vec<String> {
    from_the_start(&[("auto.create.topics.enable", "true")], async |brokers| {
        for node in 0..3 {
            brokers.started(node).await.expect("it starts");
        }
        let leads = |cluster: &mut Cluster| cluster.controllers()().iter().position(|one| one.log().leader().is_here);
        let controller = brokers.change(leads).await.expect("a controller");
        script(brokers, [0, 1, 2].map(|after| (controller + after) % 3)).await;
    })
}

/// Waits for something, or fails with all that the brokers have said.
pub async fn soon<T>(brokers: &Brokers, what: &str, done: impl Future<Output = T>) -> T {
    let Ok(done) = timeout(PATIENCE, done).await else {
        panic!("not within {PATIENCE:?}: {what}\n{}", brokers.change(|cluster| cluster.trace().take()).await.join("\n"))
    };
    done
}

/// Waits until something is so in the metadata of a broker that has started.
pub async fn until(brokers: &Brokers, asked: usize, what: &str, is_so: impl Fn(&Image) -> bool) {
    let image = move |cluster: &mut Cluster| {
        let before = (0..asked).filter(|node| cluster.started(*node) == Some(Ok(()))).count();
        cluster.controllers()()[before].image()
    };
    soon(brokers, what, async { while !is_so(&*brokers.change(image).await) {} }).await;
}

/// As [`until`]: that another broker is fenced.
pub async fn until_fenced(brokers: &Brokers, asked: usize, other: usize) {
    let is_fenced = |image: &Image| image.broker(other as i32 + 1).is_some_and(|broker| broker.fenced);
    until(brokers, asked, &format!("{} is fenced", name(other)), is_fenced).await;
}

/// Of topic `t`, which the first of its replicas leads.
pub fn creation(replicas: &[usize]) -> CreateTopicsRequest {
    let ids = replicas.iter().map(|node| BrokerId(*node as i32 + 1)).collect();
    let topic = CreatableTopic::default()
        .with_name(TopicName("t".into()))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(ids)]);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

/// Makes topic `t`, with a record that all its replicas have. Returns a client of its leader.
pub async fn replicated(brokers: &Brokers, replicas: &[usize]) -> Client {
    let mut client = Client::new(brokers.connect(replicas[0]).await);
    // While the controller changes the outcome may not be known.
    let mut is_made =
        async || [0, TOPIC_ALREADY_EXISTS].contains(&client.call(&creation(replicas), 5).await.topics[0].error_code);
    soon(brokers, "a topic is made", async { while !is_made().await {} }).await;
    assert_eq!(client.produce("t", -1, "first").await, (0, 0));
    client
}

pub fn init_producer_id() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(None)
}
