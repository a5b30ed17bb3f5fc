//! Tests clusters with dedicated controllers and broker-only nodes (`docs/decisions/quorum.md`).

use std::ops::Range;

use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{DescribeClusterRequest, MetadataRequest};
use chronik_protocol::types::PartitionId;
use chronik_sim::Link;
use chronik_sim::cluster::{CLUSTER_ID, Cluster, Options, name, node_id};
use chronik_sim::script::{Brokers, simulate};
use tokio::time::{Duration, sleep, timeout};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, create_topic_request, until, until_fenced, wait_for};

type Settings = &'static [(&'static str, &'static str)];

const CONTROLLER_PORT: u16 = 9093;
const CONTROLLER: Settings = &[
    ("process.roles", "controller"),
    ("listeners", "CONTROLLER://0.0.0.0:9093"),
    ("advertised.listeners", "CONTROLLER://:9093"),
];
const BROKER: Settings = &[("process.roles", "broker")];
const COMBINED: Settings = &[("listeners", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093")];

/// Runs `script` on nodes with these `roles`, of which the first `voters` are in `controller.quorum.voters`.
fn run(seed: u64, voters: usize, roles: &[Settings], script: impl AsyncFnOnce(Brokers) + 'static) -> Vec<String> {
    let voter = |node| format!("{}@{}:{CONTROLLER_PORT}", node_id(node), name(node));
    let voters = (0..voters).map(voter).collect::<Vec<_>>().join(",");
    let settings = &[("controller.quorum.voters", &*voters), ("controller.listener.names", "CONTROLLER")];
    let node_settings = &roles.iter().copied().enumerate().collect::<Vec<_>>();
    let (options, nodes) = (Options { seed, settings, node_settings, ..Options::new("node roles") }, roles.len());
    let script = async move |brokers: Brokers| {
        wait_until_started(&brokers, 0..nodes).await;
        script(brokers).await;
    };
    simulate(nodes, options, script).unwrap()
}

async fn wait_until_started(brokers: &Brokers, nodes: Range<usize>) {
    for node in nodes.clone() {
        brokers.wait_for_start(node).await.expect("the node should start");
    }
    let is_up = |image: &Image| nodes.clone().all(|node| image.node(node_id(node)).is_some_and(|node| !node.fenced));
    until(brokers, nodes.start, "the nodes are unfenced", is_up).await;
}

fn voters(image: &Image) -> Vec<i32> {
    let mut ids: Vec<_> = image.quorum().filter(|m| m.role == QuorumMember::VOTER).map(|m| m.node_id).collect();
    ids.sort_unstable();
    ids
}

/// Produces `value` to topic `t` through whichever of `nodes` leads it, and returns a client of that node.
async fn produce(brokers: &Brokers, nodes: &[usize], value: &str) -> Client {
    let attempts = async {
        for node in nodes.iter().cycle() {
            let attempt = async {
                let mut client = Client::new(brokers.connect(*node).await);
                (client.produce("t", -1, value).await.0 == 0).then_some(client)
            };
            match timeout(Duration::from_secs(5), attempt).await {
                Ok(Some(client)) => return client,
                _ => sleep(Duration::from_millis(50)).await,
            }
        }
        unreachable!("the cycle over the nodes does not end")
    };
    wait_for(brokers, &format!("{value} is acknowledged"), attempts).await
}

#[test]
fn controllers_vote_and_brokers_serve() {
    let trace = run(1, 3, &[CONTROLLER, CONTROLLER, CONTROLLER, BROKER, BROKER, BROKER], async |brokers| {
        let mut client = create_replicated_topic(&brokers, &[3, 4, 5]).await;
        let metadata = client.call(&MetadataRequest::default(), 7).await;
        assert_eq!(metadata.brokers.iter().map(|broker| broker.node_id.0).collect::<Vec<_>>(), [4, 5, 6]);
        assert!((4..=6).contains(&metadata.controller_id.0), "clients must be able to reach the listed controller");
        let mut on_controller = create_topic_request(&[0]);
        on_controller.topics[0].name.0 = "u".into();
        let rejected = client.call(&on_controller, 5).await.topics[0].error_code;
        assert_eq!(rejected, ErrorCode::InvalidReplicaAssignment.code());
        let is_separated = |image: &Image| {
            let coordinators = (0..100).filter_map(|group| image.coordinator_of(&group.to_string()));
            let mut serving = coordinators.chain(image.system_replicas(PartitionId(0)));
            voters(image) == [1, 2, 3] && serving.all(|id| id > 3)
        };
        until(&brokers, 3, "only controllers vote and only brokers coordinate", is_separated).await;

        let describe = |endpoint_type| DescribeClusterRequest::default().with_endpoint_type(endpoint_type);
        let mut admin = Client::new(brokers.connect_to_port(1, CONTROLLER_PORT).await);
        let described = admin.call(&describe(2), 1).await;
        let addresses: Vec<_> = described.brokers.iter().map(|node| (node.host.to_string(), node.port)).collect();
        assert_eq!(addresses, [0, 1, 2].map(|node| (name(node), CONTROLLER_PORT.into())));
        assert!((1..=3).contains(&described.controller_id.0));
        let mismatched = ErrorCode::MismatchedEndpointType.code();
        assert_eq!(admin.call(&describe(1), 1).await.error_code, mismatched);
        assert_eq!(client.call(&describe(2), 1).await.error_code, mismatched);
        sleep(Duration::from_secs(30)).await;
    });
    // The simulator gives each node a wrong clock, which the nodes report.
    let warnings: Vec<_> = trace.iter().filter(|line| line.contains("WARN") && !line.contains("clock")).collect();
    assert!(warnings.is_empty(), "{warnings:#?}");
}

#[test]
fn killed_broker_without_a_controller_listener_is_fenced_early() {
    run(1, 1, &[CONTROLLER, BROKER, BROKER], async |brokers| {
        brokers.with_cluster(|cluster| cluster.kill(2, CrashMode::Process)).await;
        timeout(Duration::from_secs(1), until_fenced(&brokers, 0, 2)).await.expect("the closed port should be noticed");
    });
}

#[test]
fn unreachable_broker_without_a_controller_listener_is_fenced_early_only_if_it_was_killed() {
    for is_killed in [true, false] {
        run(1, 1, &[CONTROLLER, BROKER, BROKER], async move |brokers| {
            sleep(Duration::from_secs(1)).await;
            let fault = move |cluster: &mut Cluster| {
                if is_killed {
                    cluster.kill(2, CrashMode::Process);
                }
                cluster.set_link(&name(0), &name(2), Link::Down);
            };
            brokers.with_cluster(fault).await;
            let limit = Duration::from_secs(if is_killed { 2 } else { 5 });
            assert_eq!(timeout(limit, until_fenced(&brokers, 0, 2)).await.is_ok(), is_killed);
        });
    }
}

#[test]
fn records_survive_the_loss_of_each_node_and_its_disk() {
    for seed in 1..=3 {
        run(seed, 3, &[CONTROLLER, CONTROLLER, CONTROLLER, BROKER, BROKER, BROKER], async |brokers| {
            create_replicated_topic(&brokers, &[3, 4, 5]).await;
            let mut expected = vec!["first".to_owned()];
            for (node, loses_disk) in [false, true].into_iter().flat_map(|loses| (0..6).map(move |node| (node, loses)))
            {
                brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::KeepNone)).await;
                let running: Vec<_> = (3..6).filter(|other| *other != node).collect();
                expected.push(format!("without {node}, {loses_disk}"));
                produce(&brokers, &running, &expected[expected.len() - 1]).await;
                if loses_disk {
                    brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, SimDisk::new(1))).await;
                }
                brokers.with_cluster(move |cluster| cluster.start(node)).await;
                wait_until_started(&brokers, 0..6).await;
                let is_restored = |image: &Image| {
                    let partition = image.topic("t").and_then(|topic| topic.partition(PartitionId(0)));
                    voters(image) == [1, 2, 3] && partition.is_some_and(|partition| partition.isr().len() == 3)
                };
                until(&brokers, node, "the voters and the ISR are complete", is_restored).await;
            }
            brokers.with_cluster(|cluster| (0..6).for_each(|node| cluster.crash(node, CrashMode::KeepNone))).await;
            brokers.with_cluster(|cluster| (0..6).for_each(|node| cluster.start(node))).await;
            wait_until_started(&brokers, 0..6).await;
            expected.push("last".to_owned());
            let mut values = produce(&brokers, &[3, 4, 5], "last").await.read_all("t").await;
            // The producer is not idempotent, so a retry can repeat a value.
            values.dedup();
            assert_eq!(values, expected);
        });
    }
}

#[test]
fn single_controller_and_single_broker_restart() {
    run(1, 1, &[CONTROLLER, BROKER], async |brokers| {
        create_replicated_topic(&brokers, &[1]).await;
        for nodes in [0..1, 1..2, 0..2] {
            let (crashed, started) = (nodes.clone(), nodes);
            brokers.with_cluster(|cluster| crashed.for_each(|node| cluster.crash(node, CrashMode::KeepNone))).await;
            brokers.with_cluster(|cluster| started.for_each(|node| cluster.start(node))).await;
            wait_until_started(&brokers, 0..2).await;
            produce(&brokers, &[1], "next").await;
        }
        assert_eq!(produce(&brokers, &[1], "next").await.read_all("t").await.len(), 5);
    });
}

#[test]
fn broker_stops_if_its_only_controller_creates_a_new_cluster() {
    run(1, 1, &[CONTROLLER, BROKER], async |brokers| {
        create_replicated_topic(&brokers, &[1]).await;
        let cluster_id = brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
        let cluster_id = cluster_id.cluster_id().expect("the cluster has an ID").to_owned();
        let replace = move |cluster: &mut Cluster| {
            cluster.crash(0, CrashMode::KeepNone);
            (0..2).for_each(|node| cluster.set_checked(node, false));
            cluster.replace_disk(0, SimDisk::new(1));
            cluster.set_node_settings(0, &[CONTROLLER, &[(CLUSTER_ID, &*cluster_id)]].concat());
            cluster.start(0);
        };
        brokers.with_cluster(replace).await;
        let stops = async { while !brokers.with_cluster(|cluster| cluster.has_stopped(1)).await {} };
        wait_for(&brokers, "the broker stops", stops).await;
        let error = restart_as(&brokers, 1, BROKER.to_vec()).await.unwrap_err();
        assert!(error.contains("created a new cluster with the same ID"), "{error}");
    });
}

async fn restart_as(brokers: &Brokers, node: usize, settings: Vec<(&'static str, &'static str)>) -> Result<(), String> {
    if brokers
        .with_cluster(move |cluster| cluster.start_result(node) == Some(Ok(())) && !cluster.has_stopped(node))
        .await
    {
        brokers.stop(node).await;
    }
    brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::Process)).await;
    brokers.with_cluster(move |cluster| cluster.set_node_settings(node, &settings)).await;
    brokers.with_cluster(move |cluster| cluster.start(node)).await;
    brokers.wait_for_start(node).await
}

#[test]
fn combined_node_changes_its_roles_only_when_that_is_safe() {
    run(1, 3, &[COMBINED, COMBINED, COMBINED, CONTROLLER], async |brokers| {
        create_replicated_topic(&brokers, &[1, 2]).await;
        until(&brokers, 0, "the quorum has three voters", |image| voters(image).len() == 3).await;
        let error = restart_as(&brokers, 2, CONTROLLER.to_vec()).await.unwrap_err();
        assert!(error.contains("still hosts 1 replicas"), "{error}");
        restart_as(&brokers, 2, COMBINED.to_vec()).await.unwrap();

        let image = brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
        let node = voters(&image)[0] as usize - 1;
        let error = restart_as(&brokers, node, BROKER.to_vec()).await.unwrap_err();
        assert!(error.contains("needs its controller listener"), "{error}");
        restart_as(&brokers, node, [BROKER, COMBINED].concat()).await.unwrap();
        let is_replaced = |image: &Image| voters(image).len() == 3 && !voters(image).contains(&node_id(node).0);
        until(&brokers, node, "another node votes instead", is_replaced).await;
        restart_as(&brokers, node, BROKER.to_vec()).await.unwrap();
        wait_until_started(&brokers, 0..4).await;
        produce(&brokers, &[1, 2], "next").await;
    });
}

/// The controller listener of the misconfigured broker works, so the broker keeps its session.
#[test]
fn followers_replace_a_leader_whose_address_leads_to_another_broker() {
    const MISCONFIGURED: Settings = &[
        ("listeners", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093"),
        ("advertised.listeners", "PLAINTEXT://broker-1:9092,CONTROLLER://:9093"),
    ];
    let trace = run(0, 3, &[COMBINED, COMBINED, MISCONFIGURED], async |brokers| {
        let mut client = Client::new(brokers.connect(0).await);
        assert_eq!(client.call(&create_topic_request(&[2, 0, 1]), 5).await.topics[0].error_code, 0);
        let has_moved = |image: &Image| {
            let partition = image.topic("t").map(|topic| &topic.partitions()[0]);
            partition.is_some_and(|partition| partition.leader == node_id(0) && partition.isr().len() == 3)
        };
        until(&brokers, 0, "a follower leads all replicas", has_moved).await;
        assert_eq!(client.produce("t", -1, "first").await, (0, 0));
    });
    assert!(trace.iter().any(|line| line.contains("the address of broker 3 leads to node 1")));
}
