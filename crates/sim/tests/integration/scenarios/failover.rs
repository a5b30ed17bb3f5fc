//! Tests which faults move leaderships, and how soon, with the default settings (`docs/decisions/failover.md`).

use chronik_env::sim_disk::CrashMode;
use chronik_metadata::{Image, Partition};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use chronik_protocol::messages::{DescribeQuorumRequest, ElectLeadersRequest, TopicName};
use chronik_protocol::types::BrokerId;
use chronik_sim::Link;
use chronik_sim::cluster::{name, node_id};
use chronik_sim::script::Brokers;
use tokio::time::{Duration, Instant, sleep};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster, until, until_fenced, wait_for};

fn partition(image: &Image) -> &Partition {
    &image.topic("t").expect("the topic should exist").partitions()[0]
}

async fn set_link(brokers: &Brokers, from: usize, to: usize, link: Link) {
    brokers.with_cluster(move |cluster| cluster.set_link(&name(from), &name(to), link)).await;
}

#[test]
fn paused_node_is_fenced_when_its_session_expires() {
    // A session starts at the last heartbeat, or when the next controller is elected.
    for (victim, expected_ms) in [(0, 9_000..10_500), (1, 7_000..9_200)] {
        run_cluster(async move |brokers, nodes| {
            let started = Instant::now();
            brokers.with_cluster(move |cluster| cluster.pause(nodes[victim])).await;
            until_fenced(&brokers, nodes[2], nodes[victim]).await;
            assert!(expected_ms.contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
        });
    }
}

/// Pauses `leader` for `seconds` with an `acks=1` write in its socket. Returns the write's error code, and the time
/// from the end of the pause to the response.
async fn produce_during_pause(brokers: &Brokers, client: &mut Client, leader: usize, seconds: u64) -> (i16, Duration) {
    brokers.with_cluster(move |cluster| cluster.pause(leader)).await;
    let resume = async {
        sleep(Duration::from_secs(seconds)).await;
        brokers.with_cluster(move |cluster| cluster.resume(leader)).await;
        Instant::now()
    };
    let (response, resumed_at) = tokio::join!(biased; client.produce("t", 1, "backlog"), resume);
    (response.0, resumed_at.elapsed())
}

#[test]
fn leader_that_was_fenced_during_a_pause_rejects_writes_with_acks_1() {
    for victim in [0, 1] {
        run_cluster(async move |brokers, nodes| {
            let replicas = [0, 1, 2].map(|after| nodes[(victim + after) % 3]);
            let mut client = create_replicated_topic(&brokers, &replicas).await;
            // Without a flush, the write is complete before the leader receives any metadata.
            client.alter_config("t", "flush.mode", "async").await;
            sleep(Duration::from_secs(1)).await;
            let (error, _) = produce_during_pause(&brokers, &mut client, replicas[0], 15).await;
            assert_eq!(error, ErrorCode::NotLeaderOrFollower.code());
        });
    }
}

#[test]
fn paused_leader_without_a_quorum_acknowledges_writes_with_acks_1() {
    for (seconds, expected_ms) in [(3, 0..500), (15, 4_900..6_000)] {
        run_cluster(async move |brokers, [first, second, leader]| {
            let mut client = create_replicated_topic(&brokers, &[leader, first, second]).await;
            // A heartbeat that fails before the pause would make the leader disconnect its clients when it resumes.
            brokers.with_cluster(move |cluster| cluster.pause(leader)).await;
            for node in [first, second] {
                brokers.with_cluster(move |cluster| cluster.kill(node, CrashMode::Process)).await;
            }
            let (error, delay) = produce_during_pause(&brokers, &mut client, leader, seconds).await;
            assert_eq!(error, 0);
            assert!(expected_ms.contains(&delay.as_millis()), "{delay:?}");
        });
    }
}

#[test]
fn killed_node_is_fenced_early_even_if_its_address_disappears() {
    for (victim, link, limit_ms) in
        [(0, Link::Up, 1_200), (1, Link::Up, 700), (0, Link::Down, 2_500), (1, Link::Down, 1_500)]
    {
        run_cluster(async move |brokers, nodes| {
            let started = Instant::now();
            let kill = brokers.with_cluster(move |cluster| {
                cluster.kill(nodes[victim], CrashMode::Process);
                nodes.map(|other| cluster.set_link(&name(other), &name(nodes[victim]), link))
            });
            kill.await;
            until_fenced(&brokers, nodes[2], nodes[victim]).await;
            assert!(started.elapsed().as_millis() < limit_ms, "{victim}, {link:?}: {:?}", started.elapsed());
        });
    }
}

#[test]
fn firewall_that_rejects_packets_is_not_mistaken_for_an_exit() {
    for victim in [0, 1] {
        let trace = run_cluster(async move |brokers, nodes| {
            let [leader, second, third] = [0, 1, 2].map(|after| nodes[(victim + after) % 3]);
            let mut client = create_replicated_topic(&brokers, &[leader, second, third]).await;
            for link in [Link::Rejected, Link::Up] {
                for (from, to) in [(leader, second), (second, leader), (leader, third), (third, leader)] {
                    set_link(&brokers, from, to, link).await;
                }
                assert_eq!(client.produce("t", 1, "unreplicated").await.0, 0);
                sleep(Duration::from_secs(5)).await;
                client = Client::new(brokers.connect(leader).await);
            }
            assert_eq!(client.produce("t", -1, "last").await, (0, 3));
        });
        assert!(trace.iter().any(|line| line.contains("the metadata quorum has no known leader")));
        assert!(!trace.iter().any(|line| line.contains("broker fenced")));
    }
}

/// A firewall often spares established connections, so the followers lose their leader when they restart.
#[test]
fn followers_that_have_left_the_isr_replace_an_unreachable_leader() {
    run_cluster(async |brokers, [first, second, leader]| {
        create_replicated_topic(&brokers, &[leader, first, second]).await;
        for follower in [second, first] {
            brokers.stop(follower).await;
            brokers.with_cluster(move |cluster| cluster.kill(follower, CrashMode::Process)).await;
            set_link(&brokers, follower, leader, Link::Blocked).await;
            brokers.with_cluster(move |cluster| cluster.boot(follower)).await;
            brokers.wait_for_start(follower).await.expect("the follower should restart");
        }
        until(&brokers, first, "the leader is alone", |image| partition(image).isr() == [node_id(leader)]).await;
        until(&brokers, first, "all replicas are in sync", |image| partition(image).isr().len() == 3).await;
        assert_eq!(Client::new(brokers.connect(first).await).produce("t", -1, "second").await, (0, 1));
    });
}

#[test]
fn unreachable_leader_of_two_replicas_keeps_its_records_and_shrinks_the_isr() {
    let trace = run_cluster(async |brokers, [_, follower, leader]| {
        let mut client = create_replicated_topic(&brokers, &[leader, follower]).await;
        set_link(&brokers, follower, leader, Link::Rejected).await;
        assert_eq!(client.produce("t", 1, "unreplicated").await, (0, 1));
        sleep(Duration::from_secs(25)).await;
        until(&brokers, leader, "the leader is alone", |image| partition(image).isr() == [node_id(leader)]).await;
        assert_eq!(Client::new(brokers.connect(leader).await).produce("t", -1, "last").await, (0, 2));
    });
    assert!(trace.iter().any(|line| line.contains("WARN shrank the ISR")));
}

/// No fetch fails in this test, because the unreachable broker has handed over its leadership before.
#[test]
fn restarts_do_not_return_leaderships_to_an_unreachable_broker() {
    let trace = run_cluster(async |brokers, [first, second, preferred]| {
        create_replicated_topic(&brokers, &[preferred, first, second]).await;
        let elect = ElectLeadersRequest::default().with_topic_partitions(None);
        for node in [preferred, second] {
            brokers.stop(node).await;
            brokers.with_cluster(move |cluster| cluster.kill(node, CrashMode::Process)).await;
            for follower in [first, second] {
                set_link(&brokers, follower, preferred, Link::Blocked).await;
            }
            brokers.with_cluster(move |cluster| cluster.boot(node)).await;
            brokers.wait_for_start(node).await.expect("the broker should restart");
            until(&brokers, first, "all replicas are in sync", |image| partition(image).isr().len() == 3).await;
            sleep(Duration::from_secs(15)).await;
            let mut client = Client::new(brokers.connect(first).await);
            client.call(&elect, 1).await;
            sleep(Duration::from_secs(1)).await;
            assert_eq!(client.produce("t", -1, "same leader").await.0, 0);
        }
    });
    // Stale DNS entries look the same for this long, so the broker stays ready.
    assert!(!trace.iter().any(|line| line.contains("other brokers cannot connect to this broker")));
}

/// Returns the leader or the error code that DescribeQuorum reports.
async fn quorum_leader(client: &mut Client) -> Result<BrokerId, i16> {
    let log = TopicData::default()
        .with_topic_name(TopicName("__cluster_metadata".into()))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![log]).with_include_redundancy(true);
    let response = client.call(&request, 2).await;
    let log = &response.topics[0].partitions[0];
    if log.error_code == 0 { Ok(log.leader_id) } else { Err(log.error_code) }
}

#[test]
fn describe_quorum_waits_for_a_change_of_controller_but_not_during_an_outage() {
    run_cluster(async |brokers, [first, second, survivor]| {
        let mut client = Client::new(brokers.connect(survivor).await);
        let transfer =
            brokers.with_cluster(move |cluster| cluster.controllers()()[first].log().transfer(node_id(second)));
        let transfer = async { transfer.await.await.expect("the transfer should start") };
        let poll =
            async { while quorum_leader(&mut client).await.expect("the request should wait") != node_id(second) {} };
        tokio::join!(biased; transfer, wait_for(&brokers, "the transfer completes", poll));

        brokers.with_cluster(move |cluster| cluster.kill(second, CrashMode::Process)).await;
        let elected = quorum_leader(&mut client).await.expect("the request should wait for the election");
        assert!([first, survivor].map(node_id).contains(&elected));

        let [leader, last] = if elected == node_id(first) { [first, survivor] } else { [survivor, first] };
        let mut client = Client::new(brokers.connect(last).await);
        brokers.with_cluster(move |cluster| cluster.kill(leader, CrashMode::Process)).await;
        for limit_ms in [2_500, 500] {
            let started = Instant::now();
            assert_eq!(quorum_leader(&mut client).await, Err(ErrorCode::NotLeaderOrFollower.code()));
            assert!(started.elapsed().as_millis() < limit_ms, "{:?}", started.elapsed());
        }
    });
}
