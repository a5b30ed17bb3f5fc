//! Tests clusters whose nodes run different versions (decision 0050).

use chronik_env::sim_disk::CrashMode;
use chronik_metadata::Image;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::request::ReportCompaction;
use chronik_protocol::types::BrokerId;
use chronik_sim::cluster::{Options, PORT, name};
use chronik_sim::script::{Brokers, simulate};

use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, until, until_fenced};

const OLD_LEVEL: u32 = 1;

/// Runs `script` once a new cluster is ready, in which `old_nodes` support only `old_level`.
fn run(
    old_level: u32,
    old_nodes: &[usize],
    script: impl AsyncFnOnce(Brokers) + 'static,
) -> Result<Vec<String>, String> {
    let all = [0, 1, 2].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let settings = &[("controller.quorum.bootstrap.servers", &*all), ("min.insync.replicas", "2")];
    simulate(3, Options { settings, old_nodes, old_level, ..Options::new("mixed versions") }, async |brokers| {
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
    (1..LATEST_LEVEL).for_each(upgrade_with_a_downgrade);
}

fn upgrade_with_a_downgrade(old_level: u32) {
    let trace = run(old_level, &[0, 1, 2], async move |brokers| {
        create_replicated_topic(&brokers, &[0, 1, 2]).await;
        for (node, is_old) in [(1, false), (2, false), (1, true), (0, false), (1, false)] {
            until_level(&brokers, old_level).await;
            stop(&brokers, node).await;
            start(&brokers, node, is_old).await.expect("the broker should start");
            until_in_sync(&brokers).await;
        }
        until_level(&brokers, LATEST_LEVEL).await;
        let image = brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
        let leader = image.topic("t").expect("the topic should exist").partitions()[0].leader;
        assert_eq!(Client::new(brokers.connect(leader.0 as usize - 1).await).fetch("t", 0).await.0, 0);
    });
    assert!(trace.unwrap().iter().any(|line| line.contains("raised the feature level")));
}

#[test]
fn one_old_founder_keeps_the_level_low_even_while_it_is_offline() {
    run(OLD_LEVEL, &[2], async |brokers| {
        stop(&brokers, 2).await;
        until_fenced(&brokers, 0, 2).await;
        create_replicated_topic(&brokers, &[0, 1]).await;
        until_level(&brokers, OLD_LEVEL).await;
        start(&brokers, 2, false).await.expect("the broker should start");
        until_level(&brokers, LATEST_LEVEL).await;
    })
    .unwrap();
}

#[test]
fn member_that_is_downgraded_after_the_upgrade_is_refused() {
    let result = run(OLD_LEVEL, &[], async |brokers| {
        stop(&brokers, 2).await;
        let error = start(&brokers, 2, true).await.expect_err("the broker should be refused");
        assert!(error.contains(&format!("only levels up to {OLD_LEVEL};")), "{error}");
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
    let result = run(OLD_LEVEL, &[2], async |brokers| {
        let controller = brokers.with_cluster(|cluster| cluster.controllers()()[2].clone()).await;
        let response =
            controller.report_compaction(ReportCompaction { broker_id: BrokerId(3), replicas: Vec::new() }).await;
        assert!(response.is_err_and(|error| error.to_string().contains("needs the feature RemovalBounds")));
    });
    assert!(result.is_err_and(|violations| violations.starts_with("M14")));
}
