//! Tests of nodes that keep running while their disk is stalled or slow, or while their network works in one direction.

use chronik_env::sim_disk::{CrashMode, DiskCall};
use chronik_metadata::Image;
use chronik_sim::cluster::{Cluster, name};
use chronik_sim::script::Brokers;
use chronik_sim::threads::on_threads;
use tokio::time::{Duration, Instant, sleep};

use crate::scenarios::client::{Client, disk, numbered};
use crate::scenarios::threads;
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster, until, until_fenced, wait_for};

const STALL: Duration = Duration::from_secs(3_600);
/// The time after the start of a disk fault within which writes must succeed again.
const FAILOVER_LIMIT: Duration = Duration::from_secs(10);

async fn delay_disk(brokers: &Brokers, node: usize, delay: Duration) {
    brokers.with_cluster(move |cluster| cluster.machine(node).set_disk_delay(delay)).await;
}

fn count(trace: &[String], fragment: &str) -> usize {
    trace.iter().filter(|line| line.contains(fragment)).count()
}

/// Delays the disk of `sick`, which leads a partition, and asserts that its client is disconnected and that records and
/// metadata changes are written through `successor` within the limit.
async fn assert_failover(brokers: &Brokers, [sick, successor, other]: [usize; 3], delay: Duration) {
    let mut client = create_replicated_topic(brokers, &[sick, successor, other]).await;
    delay_disk(brokers, sick, delay).await;
    let started = Instant::now();
    let disconnected = async { while client.try_produce("t", -1, "during").await.is_some() {} };
    wait_for(brokers, "the producer is disconnected", disconnected).await;
    until_fenced(brokers, successor, sick).await;
    let mut client = Client::new(brokers.connect(successor).await);
    wait_for(brokers, "a write succeeds", async { while client.produce("t", -1, "after").await.0 != 0 {} }).await;
    client.alter_config("t", "retention.ms", "-1").await;
    assert!(started.elapsed() < FAILOVER_LIMIT, "{:?}", started.elapsed());
    // The broker must stay fenced for as long as its disk is bad.
    sleep(Duration::from_secs(30)).await;
}

#[test]
fn leader_with_stalled_disk_is_fenced() {
    let trace = run_cluster(async |brokers, [controller, sick, other]| {
        assert_failover(&brokers, [sick, other, controller], STALL).await;
    });
    let counts = ["the disk is slow or has stalled", "broker fenced"].map(|fragment| count(&trace, fragment));
    assert_eq!(counts, [1, 1], "{}", trace.join("\n"));
}

#[test]
fn controller_with_stalled_or_slow_disk_resigns_and_is_fenced() {
    for delay in [STALL, Duration::from_millis(700)] {
        let trace = run_cluster(async move |brokers, nodes| {
            assert_failover(&brokers, nodes, delay).await;
            let has_moved = |image: &Image| image.controller().is_some_and(|id| id != nodes[0] as i32 + 1);
            until(&brokers, nodes[1], "another node is the controller", has_moved).await;
        });
        assert_eq!(count(&trace, "this broker is fenced and is disconnecting"), 1, "{}", trace.join("\n"));
    }
}

#[test]
fn follower_with_slow_disk_is_fenced_until_it_recovers() {
    run_cluster(async |brokers, [leader, sick, other]| {
        let mut client = create_replicated_topic(&brokers, &[leader, sick, other]).await;
        delay_disk(&brokers, sick, Duration::from_secs(2)).await;
        until_fenced(&brokers, leader, sick).await;
        let started = Instant::now();
        client.produce_all("t", &numbered("value", 0..5)).await;
        assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
        delay_disk(&brokers, sick, Duration::ZERO).await;
        sleep(Duration::from_secs(10)).await;
        let is_in_sync = |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() == 3);
        until(&brokers, leader, "the follower rejoins the ISR", is_in_sync).await;
    });
}

#[test]
fn no_node_is_fenced_if_all_disks_are_slow() {
    // The disks slow down one second apart, and not equally.
    for delays_ms in [[450, 500, 900], [2_000, 1_500, 1_000], [6_000; 3]] {
        let trace = run_cluster(async move |brokers, nodes| {
            let mut client = create_replicated_topic(&brokers, &nodes).await;
            brokers.with_cluster(|cluster| cluster.trace().take()).await;
            for (node, delay_ms) in nodes.into_iter().zip(delays_ms) {
                delay_disk(&brokers, node, Duration::from_millis(delay_ms)).await;
                sleep(Duration::from_secs(1)).await;
            }
            let started = Instant::now();
            while started.elapsed() < Duration::from_secs(40) {
                assert!(client.try_produce("t", 1, "value").await.is_some(), "the client should stay connected");
                client
                    .alter_config("t", "retention.ms", ["1000000", "2000000"][started.elapsed().as_secs() as usize % 2])
                    .await;
            }
        });
        let counts =
            ["broker fenced", "starting a metadata quorum election", "isolated"].map(|text| count(&trace, text));
        assert_eq!(counts, [0; 3], "{delays_ms:?}\n{}", trace.join("\n"));
        assert_ne!(count(&trace, "the disk is slow or has stalled"), 0);
    }
}

#[test]
fn saturated_controller_keeps_its_roles_until_its_disk_stalls() {
    run_cluster(async |brokers, nodes @ [busy, other, _]| {
        let mut client = create_replicated_topic(&brokers, &nodes).await;
        let disk = brokers.with_cluster(move |cluster| cluster.disk(busy)).await;
        let saturate = async |seconds: u32| {
            for _ in 0..10 * seconds {
                disk.count_io(12_500_000);
                sleep(Duration::from_millis(100)).await;
            }
        };
        saturate(3).await;
        brokers.with_cluster(|cluster| cluster.trace().take()).await;

        delay_disk(&brokers, busy, Duration::from_secs(3)).await;
        tokio::join!(saturate(15), client.alter_config("t", "retention.ms", "-1"));
        let trace = brokers.with_cluster(|cluster| cluster.trace().take()).await;
        let events = ["the disk is slow", "broker fenced", "starting a metadata quorum election", "shrank the ISR"];
        assert_eq!(events.map(|event| count(&trace, event)), [0; 4], "{}", trace.join("\n"));

        delay_disk(&brokers, busy, STALL).await;
        let started = Instant::now();
        until_fenced(&brokers, other, busy).await;
        assert!(started.elapsed() < FAILOVER_LIMIT, "{:?}", started.elapsed());
    });
}

#[test]
fn controller_is_elected_if_flushing_a_vote_outlasts_the_election_timeout() {
    // In the second case, the candidate's own disk does not reveal how long the voter needs.
    for delays_ms in [[1_200, 1_200], [0, 1_200]] {
        run_cluster(async move |brokers, nodes @ [controller, candidate, voter]| {
            let mut client = create_replicated_topic(&brokers, &nodes).await;
            for node in nodes {
                until(&brokers, node, "all nodes are voters", |image| image.voters().count() == 3).await;
            }
            // The voter misses an entry, so only the candidate can win.
            brokers.with_cluster(move |cluster| cluster.partition(&name(controller), &name(voter))).await;
            client.alter_config("t", "retention.ms", "-1").await;
            for (node, delay_ms) in [candidate, voter].into_iter().zip(delays_ms) {
                delay_disk(&brokers, node, Duration::from_millis(delay_ms)).await;
            }
            brokers.with_cluster(move |cluster| cluster.crash(controller, CrashMode::KeepNone)).await;

            let is_elected = move |cluster: &mut Cluster| {
                cluster.controllers()().iter().map(|handle| handle.log().leader()).any(|leader| {
                    leader.is_active_leader && leader.controller.is_some_and(|id| id == candidate as i32 + 1)
                })
            };
            let started = Instant::now();
            while !brokers.with_cluster(is_elected).await {
                assert!(started.elapsed() < Duration::from_secs(40), "no controller with delays of {delays_ms:?} ms");
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
}

/// The node keeps receiving Raft heartbeats, but they never tell it that it is fenced.
#[test]
fn node_that_cannot_send_disconnects_its_clients() {
    // The node can reach neither of the others, or only the one that is not the controller.
    for unreachable in [2, 1] {
        run_cluster(async move |brokers, [controller, sick, other]| {
            create_replicated_topic(&brokers, &[sick, other, controller]).await;
            for peer in [controller, other].into_iter().take(unreachable) {
                brokers.with_cluster(move |cluster| cluster.partition_one_way(&name(sick), &name(peer))).await;
            }
            until_fenced(&brokers, controller, sick).await;
            // A client that reconnects is disconnected again.
            for _ in 0..2 {
                let mut client = Client::new(brokers.connect(sick).await);
                let disconnected = async {
                    while !client.is_closed().await {
                        sleep(Duration::from_millis(100)).await;
                    }
                };
                wait_for(&brokers, "the client is disconnected", disconnected).await;
            }
            for peer in [controller, other] {
                brokers.with_cluster(move |cluster| cluster.heal_link(&name(sick), &name(peer))).await;
            }
            let is_in_sync = |image: &Image| image.topic("t").is_some_and(|t| t.partitions()[0].isr().len() == 3);
            until(&brokers, controller, "the node rejoins the ISR", is_in_sync).await;
            let mut client = Client::new(brokers.connect(sick).await);
            sleep(Duration::from_secs(10)).await;
            assert!(!client.is_closed().await, "the node should keep its clients again");
        });
    }
}

#[test]
fn stalled_partition_syncs_do_not_delay_metadata_changes() {
    let disk = disk();
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let mut client = threads::client(&threaded).await;
        // There are more stalled fsyncs than a machine of any size has threads for them.
        let topics = numbered("busy", 0..20);
        for topic in &topics {
            client.create(topic, &[]).await;
            assert_eq!(client.produce(topic, -1, "first").await, (0, 0));
        }
        let syncs = disk_handle.block_calls(DiskCall::SyncData, "/data/busy-");
        for topic in &topics {
            // The batch is too large for the journal, so it needs an fsync of its segment.
            client.produce_unacknowledged(topic, &"x".repeat(200_000)).await;
        }
        threads::until("the fsync threads are blocked", || syncs.blocked_calls() >= 4).await;
        client.create("other", &[]).await;
    });
}
