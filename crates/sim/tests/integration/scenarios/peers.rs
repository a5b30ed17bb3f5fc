//! Tests of the connections between nodes: slow or failing DNS, nodes that cannot be connected to, and nodes whose
//! metadata is older than the quorum membership.

use std::ops::Range;

use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::messages::TopicName;
use chronik_protocol::types::BrokerId;
use chronik_sim::cluster::{Cluster, Options, PORT, name};
use chronik_sim::network_faults::NetworkFaults;
use chronik_sim::script::{Brokers, simulate};
use tokio::time::{Duration, Instant, sleep};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{
    SHORT_SESSIONS, create_replicated_topic, create_topic_request, run_cluster, run_cluster_with, run_from_startup,
    until, until_fenced, wait_for,
};

/// A lookup delay that is longer than any test.
const HANGING: Duration = Duration::from_secs(3_600);
/// A fault on the other nodes' machines that keeps them from connecting to the given node.
type Unreachable = fn(&mut NetworkFaults, usize);
const UNRESOLVABLE: Unreachable = |network, node| drop(network.dns_overrides.insert(name(node), None));
const BLOCKED: Unreachable = |network, node| network.blocked_hosts.extend([name(node)]);

/// Applies `change` to the network state of each of `nodes`, and returns the results.
async fn on_networks<T: 'static>(
    brokers: &Brokers,
    nodes: Range<usize>,
    change: impl Fn(&mut NetworkFaults) -> T + 'static,
) -> Vec<T> {
    brokers.with_cluster(move |cluster| nodes.map(|node| change(&mut cluster.machine(node).network())).collect()).await
}

async fn clear_faults(brokers: &Brokers, nodes: Range<usize>) {
    on_networks(brokers, nodes, |network| {
        network.lookup_delay = Duration::ZERO;
        network.dns_overrides.clear();
        network.blocked_hosts.clear();
    })
    .await;
}

async fn crash(brokers: &Brokers, node: usize) {
    brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::Process)).await;
}

/// Starts crashed nodes and waits until they are ready.
async fn start(brokers: &Brokers, nodes: &[usize]) {
    for &node in nodes {
        brokers.with_cluster(move |cluster| cluster.start(node)).await;
    }
    for &node in nodes {
        assert_eq!(wait_for(brokers, &format!("{} is ready", name(node)), brokers.wait_for_start(node)).await, Ok(()));
    }
}

/// Requests a transfer of the metadata log's leadership to `node`.
async fn request_transfer(brokers: &Brokers, node: usize) {
    let transfer = move |cluster: &mut Cluster| {
        cluster.controllers()().iter().for_each(|handle| drop(handle.log().transfer(BrokerId(node as i32 + 1))));
    };
    brokers.with_cluster(transfer).await;
}

async fn make_controller(brokers: &Brokers, node: usize) {
    let is_controller = move |cluster: &mut Cluster| {
        cluster.controllers()().iter().all(|handle| handle.image().controller() == Some(BrokerId(node as i32 + 1)))
    };
    let transferred = async {
        while !brokers.with_cluster(is_controller).await {
            request_transfer(brokers, node).await;
            sleep(Duration::from_millis(200)).await;
        }
    };
    wait_for(brokers, &format!("{} is the controller", name(node)), transferred).await;
}

/// Creates a topic with the given replicas and writes a record to all of them.
async fn create_and_produce(brokers: &Brokers, topic: &'static str, replicas: &[usize]) {
    let (mut client, mut request) = (Client::new(brokers.connect(replicas[0]).await), create_topic_request(replicas));
    request.topics[0].name = TopicName(topic.into());
    assert_eq!(client.call(&request, 5).await.topics[0].error_code, 0);
    assert_eq!(client.produce(topic, -1, "first").await, (0, 0));
    until_in_sync(brokers, replicas[0], topic, replicas.len()).await;
}

async fn until_in_sync(brokers: &Brokers, observer: usize, topic: &str, replicas: usize) {
    let is_full = |image: &Image| image.topic(topic).is_some_and(|topic| topic.partitions()[0].isr().len() == replicas);
    until(brokers, observer, "all replicas are in sync", is_full).await;
}

/// Writes more metadata than the leader retains in memory, so that a node that is down needs a snapshot.
async fn outgrow_retained_log(brokers: &Brokers, node: usize) {
    let mut client = Client::new(brokers.connect(node).await);
    client.create("padding", &[]).await;
    let values = ["1", "2"].map(|digit| &*vec![format!("0:{}", digit.repeat(9)); 2_500].join(",").leak());
    for value in values.iter().cycle().take(300) {
        client.alter_config("padding", "leader.replication.throttled.replicas", value).await;
    }
}

/// Runs `script` on five voters, of which node 0 is down and has never heard of nodes 3 and 4. Node 3 is the
/// controller.
fn run_with_outdated_node(script: impl AsyncFnOnce(Brokers) + 'static) {
    let seeds = [0, 1, 2].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let settings = [("controller.quorum.bootstrap.servers", &*seeds)];
    let script = async |brokers: Brokers| {
        for node in 0..5 {
            crash(&brokers, node).await;
        }
        start(&brokers, &[0, 1, 2]).await;
        brokers.stop(0).await;
        crash(&brokers, 0).await;
        start(&brokers, &[3, 4]).await;
        let voters = |image: &Image| image.quorum().filter(|member| member.role == QuorumMember::VOTER).count();
        until(&brokers, 3, "there are five voters", |image| voters(image) == 5).await;
        make_controller(&brokers, 3).await;
        script(brokers).await;
    };
    simulate(5, Options { settings: &settings, ..Options::new("outdated node") }, script).unwrap();
}

/// The new partition must be fetched without waiting for the fetch that the leader is holding.
#[test]
fn fetchers_keep_their_connections_when_partitions_are_added() {
    run_from_startup(&[("replica.fetch.wait.max.ms", "10000")], async |brokers| {
        for node in 0..3 {
            brokers.wait_for_start(node).await.expect("the broker should start");
        }
        create_replicated_topic(&brokers, &[0, 1, 2]).await;
        let (attempts, started_at) = (on_networks(&brokers, 1..3, |n| n.connection_attempts).await, Instant::now());
        for topic in ["a", "b", "c"] {
            let mut request = create_topic_request(&[0, 1, 2]);
            request.topics[0].name = TopicName(topic.into());
            let mut client = Client::new(brokers.connect(0).await);
            assert_eq!(client.call(&request, 5).await.topics[0].error_code, 0);
            assert_eq!(client.produce(topic, -1, "first").await, (0, 0));
        }
        assert!(started_at.elapsed() < Duration::from_secs(2), "{:?} of simulated time", started_at.elapsed());
        assert_eq!(on_networks(&brokers, 1..3, |network| network.connection_attempts).await, attempts);
    });
}

#[test]
fn election_and_replication_use_remembered_addresses() {
    let faults: [fn(&mut NetworkFaults); 4] = [
        |network| network.lookup_delay = Duration::from_millis(1_200),
        |network| network.lookup_delay = Duration::from_secs(10),
        |network| network.lookup_delay = HANGING,
        |network| (0..3).for_each(|node| UNRESOLVABLE(network, node)),
    ];
    for fault in faults {
        run_cluster_with(SHORT_SESSIONS, async move |brokers, [controller, first, second]| {
            on_networks(&brokers, 0..3, fault).await;
            sleep(Duration::from_secs(1)).await;
            let started_at = Instant::now();
            crash(&brokers, controller).await;
            until_fenced(&brokers, first, controller).await;
            create_and_produce(&brokers, "t", &[first, second]).await;
            assert!(started_at.elapsed() < Duration::from_secs(4), "{:?} of simulated time", started_at.elapsed());
        });
    }
}

#[test]
fn node_starts_although_every_lookup_is_slower_than_the_connect_timeout() {
    run_cluster(async |brokers, [controller, node, _]| {
        crash(&brokers, node).await;
        on_networks(&brokers, 0..3, |network| network.lookup_delay = Duration::from_secs(10)).await;
        start(&brokers, &[node]).await;
        create_and_produce(&brokers, "t", &[controller, node]).await;
    });
}

#[test]
fn hanging_lookups_are_limited_and_repeated() {
    run_cluster(async |brokers, [_, node, _]| {
        crash(&brokers, node).await;
        on_networks(&brokers, node..node + 1, |network| network.lookup_delay = HANGING).await;
        brokers.with_cluster(move |cluster| cluster.start(node)).await;
        sleep(Duration::from_secs(20)).await;
        let running = on_networks(&brokers, node..node + 1, |network| network.running_lookups).await;
        assert_eq!(running, [9], "each of the three names is looked up after 0, 4 and 12 seconds");
        clear_faults(&brokers, 0..3).await;
        assert_eq!(wait_for(&brokers, "the node is ready", brokers.wait_for_start(node)).await, Ok(()));
    });
}

/// The leader's remembered address belongs to another node, which accepts the follower's connection.
#[test]
fn connection_to_a_remembered_address_closes_if_the_name_has_moved() {
    run_cluster(async |brokers, [controller, leader, follower]| {
        let only_follower = follower..follower + 1;
        crash(&brokers, follower).await;
        on_networks(&brokers, only_follower.clone(), move |network| {
            network.dns_overrides.insert(name(leader), Some(name(controller)))
        })
        .await;
        start(&brokers, &[follower]).await;
        on_networks(&brokers, only_follower.clone(), move |network| UNRESOLVABLE(network, leader)).await;
        sleep(Duration::from_secs(1)).await;
        let created =
            Client::new(brokers.connect(leader).await).call(&create_topic_request(&[leader, follower]), 5).await;
        assert_eq!(created.topics[0].error_code, 0);
        sleep(Duration::from_secs(1)).await;
        clear_faults(&brokers, only_follower).await;
        let mut client = Client::new(brokers.connect(leader).await);
        assert_eq!(client.produce("t", -1, "first").await, (0, 0));
        until_in_sync(&brokers, leader, "t", 2).await;
    });
}

#[test]
fn unreachable_node_rejoins_and_follows_a_new_controller() {
    run_cluster(async |brokers, [controller, node, other]| {
        create_replicated_topic(&brokers, &[other, node]).await;
        crash(&brokers, node).await;
        on_networks(&brokers, 0..3, move |network| BLOCKED(network, node)).await;
        until_fenced(&brokers, controller, node).await;
        start(&brokers, &[node]).await;
        until_in_sync(&brokers, node, "t", 2).await;
        // The remaining two nodes are a majority only with the vote of the unreachable node.
        crash(&brokers, controller).await;
        until(&brokers, node, "a controller is elected", |image| {
            image.controller() == Some(BrokerId(other as i32 + 1))
        })
        .await;
        until_fenced(&brokers, node, controller).await;
        create_and_produce(&brokers, "polled", &[other, node]).await;
        clear_faults(&brokers, 0..3).await;
        make_controller(&brokers, node).await;
        create_and_produce(&brokers, "direct", &[node, other]).await;
    });
}

/// After a restart of all nodes, no node remembers an address.
#[test]
fn cluster_restarts_while_one_name_does_not_resolve() {
    for node in 0..3 {
        run_cluster(async move |brokers, _| {
            for node in 0..3 {
                crash(&brokers, node).await;
            }
            on_networks(&brokers, 0..3, move |network| UNRESOLVABLE(network, node)).await;
            start(&brokers, &[0, 1, 2]).await;
            // Brokers could not send heartbeats to this node, so it must not become the controller.
            request_transfer(&brokers, node).await;
            sleep(Duration::from_secs(3)).await;
            until(&brokers, node, "another node is the controller", |image| {
                image.controller() != Some(BrokerId(node as i32 + 1))
            })
            .await;
            clear_faults(&brokers, 0..3).await;
            create_and_produce(&brokers, "t", &[node, (node + 1) % 3]).await;
            make_controller(&brokers, node).await;
        });
    }
}

#[test]
fn unreachable_node_joins_with_an_empty_disk_from_a_snapshot() {
    run_cluster(async |brokers, [controller, node, _]| {
        crash(&brokers, node).await;
        brokers.with_cluster(move |cluster| cluster.replace_disk_of_member(node, SimDisk::new(1))).await;
        on_networks(&brokers, 0..3, move |network| BLOCKED(network, node)).await;
        outgrow_retained_log(&brokers, controller).await;
        start(&brokers, &[node]).await;
        let has_snapshot =
            move |cluster: &mut Cluster| cluster.controllers()()[node].log().reader().log_start_offset() > 0;
        assert!(brokers.with_cluster(has_snapshot).await);
    });
}

#[test]
fn outdated_node_catches_up_from_an_unknown_controller() {
    run_with_outdated_node(async |brokers| start(&brokers, &[0]).await);
}

#[test]
fn outdated_node_catches_up_from_the_snapshot_of_an_unknown_controller() {
    run_with_outdated_node(async |brokers| {
        outgrow_retained_log(&brokers, 3).await;
        start(&brokers, &[0]).await;
    });
}

#[test]
fn outdated_node_votes_for_an_unknown_candidate() {
    run_with_outdated_node(async |brokers| {
        crash(&brokers, 1).await;
        crash(&brokers, 2).await;
        sleep(Duration::from_secs(3)).await;
        start(&brokers, &[0]).await;
        create_and_produce(&brokers, "t", &[0, 3, 4]).await;
    });
}

#[test]
fn outdated_and_unreachable_node_finds_an_unknown_controller() {
    run_with_outdated_node(async |brokers| {
        on_networks(&brokers, 1..5, |network| BLOCKED(network, 0)).await;
        start(&brokers, &[0]).await;
    });
}

/// A node that rejoins with an empty disk keeps its node ID and address, but is a new Raft member.
#[test]
fn outdated_node_catches_up_from_a_controller_that_was_replaced() {
    run_with_outdated_node(async |brokers| {
        crash(&brokers, 1).await;
        brokers.with_cluster(|cluster| cluster.replace_disk_of_member(1, SimDisk::new(1))).await;
        start(&brokers, &[1]).await;
        let is_voter = |member: &QuorumMember| member.node_id == 2 && member.role == QuorumMember::VOTER;
        until(&brokers, 1, "the replaced node is a voter", |image| image.quorum().any(is_voter)).await;
        make_controller(&brokers, 1).await;
        start(&brokers, &[0]).await;
    });
}
