//! Tests clusters whose nodes run different versions (`docs/decisions/operations.md`).

use chronik_env::sim_disk::CrashMode;
use chronik_metadata::Image;
use chronik_metadata::feature_level::{LATEST_LEVEL, TEST_LEVEL};
use chronik_metadata::request::{Request, Response};
use chronik_sim::cluster::{Options, PORT, name};
use chronik_sim::script::{Brokers, simulate};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, until, until_fenced};

/// Runs `script` once a new cluster is ready, in which `old_nodes` do not support [`TEST_LEVEL`].
fn run(old_nodes: &[usize], script: impl AsyncFnOnce(Brokers) + 'static) -> Result<Vec<String>, String> {
    let all = [0, 1, 2].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let settings = &[("controller.quorum.bootstrap.servers", &*all), ("min.insync.replicas", "2")];
    let options = Options { settings, old_nodes, new_level: TEST_LEVEL, ..Options::new("mixed versions") };
    simulate(3, options, async |brokers| {
        for node in 0..3 {
            brokers.wait_for_start(node).await.expect("the broker should start");
        }
        script(brokers).await;
    })
}

async fn stop(brokers: &Brokers, node: usize) {
    brokers.stop(node).await;
    brokers.with_cluster(move |cluster| cluster.crash(node, CrashMode::Process)).await;
}

async fn start(brokers: &Brokers, node: usize, is_old: bool) -> Result<(), String> {
    brokers.with_cluster(move |cluster| cluster.set_old(node, is_old)).await;
    brokers.with_cluster(move |cluster| cluster.start(node)).await;
    brokers.wait_for_start(node).await
}

async fn until_level(brokers: &Brokers, level: u32) {
    until(brokers, 0, &format!("the feature level is {level}"), |image| image.feature_level() == level).await;
}

async fn until_in_sync(brokers: &Brokers) {
    let is_in_sync = |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() == 3);
    until(brokers, 0, "all replicas are in sync", is_in_sync).await;
}

#[test]
fn level_is_raised_after_a_rolling_upgrade_that_includes_a_downgrade() {
    let trace = run(&[0, 1, 2], async move |brokers| {
        create_replicated_topic(&brokers, &[0, 1, 2]).await;
        for (node, is_old) in [(1, false), (2, false), (1, true), (0, false), (1, false)] {
            until_level(&brokers, LATEST_LEVEL).await;
            stop(&brokers, node).await;
            start(&brokers, node, is_old).await.expect("the broker should start");
            until_in_sync(&brokers).await;
        }
        until_level(&brokers, TEST_LEVEL).await;
        let controller = brokers.with_cluster(|cluster| cluster.controllers()()[0].clone()).await;
        assert_eq!(controller.submit(Request::WriteTestMarker).await, Ok(Response::WriteTestMarker));
        let image = controller.image();
        let leader = image.topic("t").expect("the topic should exist").partitions()[0].leader;
        assert_eq!(Client::new(brokers.connect(leader.0 as usize - 1).await).fetch("t", 0).await.0, 0);
    });
    assert!(trace.unwrap().iter().any(|line| line.contains("raised the feature level")));
}

#[test]
fn one_old_founder_keeps_the_level_low_even_while_it_is_offline() {
    run(&[2], async |brokers| {
        stop(&brokers, 2).await;
        until_fenced(&brokers, 0, 2).await;
        create_replicated_topic(&brokers, &[0, 1]).await;
        until_level(&brokers, LATEST_LEVEL).await;
        start(&brokers, 2, false).await.expect("the broker should start");
        until_level(&brokers, TEST_LEVEL).await;
    })
    .unwrap();
}

#[test]
fn member_that_is_downgraded_after_the_upgrade_is_refused() {
    let result = run(&[], async |brokers| {
        stop(&brokers, 2).await;
        let error = start(&brokers, 2, true).await.expect_err("the broker should be refused");
        assert!(error.contains(&format!("only levels up to {LATEST_LEVEL};")), "{error}");
        assert!(error.ends_with("upgrade this node"), "{error}");
        brokers.with_cluster(|cluster| cluster.crash(2, CrashMode::Process)).await;
        start(&brokers, 2, false).await.expect("the broker should start");
    });
    // The checker reports the old member if the metadata happens to change while it runs.
    let violations = result.err().unwrap_or_default();
    assert!(violations.lines().all(|line| line.starts_with("M14: node 3")), "{violations}");
}

#[test]
fn request_of_a_higher_level_is_rejected_and_fails_the_simulation() {
    let result = run(&[2], async |brokers| {
        let controller = brokers.with_cluster(|cluster| cluster.controllers()()[2].clone()).await;
        let response = controller.submit(Request::WriteTestMarker).await;
        assert!(response.is_err_and(|error| error.to_string().contains("needs feature level")));
    });
    assert!(result.is_err_and(|violations| violations.starts_with("M14")));
}
