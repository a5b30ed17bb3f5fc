//! Tests that a new cluster starts despite a fault just before its first node becomes ready. At that point, the nodes
//! are writing their configured `min.insync.replicas` or initial SCRAM user to the metadata log.

use std::cell::Cell;
use std::rc::Rc;

use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule};
use chronik_sim::cluster::{Cluster, name};
use chronik_sim::script::Brokers;
use tokio::time::{Duration, sleep};

use crate::scenarios::three_nodes::{run_from_startup, wait_for};

/// How long each fault lasts: longer than an election and longer than the disk space polling interval.
const FAULT_DURATION: Duration = Duration::from_secs(3);

/// Injects `fault` in each of the last 12 milliseconds before the first node would become ready, and asserts that all
/// nodes start after the fault ends.
fn assert_all_start(settings: &[(&str, &str)], fault: impl AsyncFnOnce(&Brokers) + Copy + 'static) {
    let ready_ms = Rc::new(Cell::new(0));
    let ready_slot = ready_ms.clone();
    run_from_startup(settings, async move |brokers| {
        while brokers.with_cluster(|cluster| cluster.starts()).await == 0 {}
        ready_slot.set(brokers.with_cluster(|cluster| cluster.now_ms()).await);
    });
    for at_ms in ready_ms.get() - 12..ready_ms.get() {
        run_from_startup(settings, async move |brokers| {
            while brokers.with_cluster(|cluster| cluster.now_ms()).await < at_ms {}
            fault(&brokers).await;
            for node in 0..3 {
                let description = format!("{} starts after a fault at {at_ms} ms", name(node));
                assert_eq!(
                    wait_for(&brokers, &description, brokers.wait_for_start(node)).await,
                    Ok(()),
                    "{description}"
                );
            }
        });
    }
}

/// The broker must check free disk space during startup too. Otherwise startup would wait on a full disk while the
/// broker's heartbeats report the disk as healthy.
#[test]
fn disk_that_fills_up_during_bootstrap_is_detected() {
    for node in 0..2 {
        assert_all_start(&[("min.insync.replicas", "2")], async move |brokers| {
            brokers.with_cluster(move |cluster| cluster.disk(node).set_capacity(0)).await;
            sleep(FAULT_DURATION).await;
            let warning = format!("{} WARN free disk space is below log.dirs.min.free.bytes", name(node));
            assert_eq!(brokers.with_cluster(move |cluster| cluster.trace().last(1, &warning).len()).await, 1);
            brokers.with_cluster(move |cluster| cluster.disk(node).set_capacity(1 << 40)).await;
        });
    }
}

/// If the controller crashes while a new cluster creates its initial SCRAM user, the other nodes must not treat that as
/// a configuration error and exit.
#[test]
fn initial_user_is_created_despite_controller_crash() {
    let login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"a\" password=\"b\";";
    let settings = [
        ("listeners", "PLAINTEXT://0.0.0.0:9092,USERS://0.0.0.0:9094"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("listener.name.users.scram-sha-256.sasl.jaas.config", login),
    ];
    assert_all_start(&settings, async |brokers| {
        brokers.with_cluster(|cluster| cluster.crash(0, CrashMode::Process)).await;
        sleep(FAULT_DURATION).await;
        brokers.with_cluster(|cluster| cluster.start(0)).await;
    });
}

/// The first node is the only voter, so the others wait for it. It must exit to be restarted, although no other broker
/// has registered yet (seed 9220).
#[test]
fn first_node_exits_if_its_disk_fails_while_the_others_join() {
    run_from_startup(&[], async |brokers| {
        let joined = || brokers.with_cluster(|cluster| cluster.trace().last(1, "joined the cluster"));
        wait_for(&brokers, "a node joins", async { while joined().await.is_empty() {} }).await;
        let first = brokers.with_cluster(|cluster| cluster.trace().last(1, "bootstrapping the cluster")).await;
        let first = (0..3).find(|node| first[0].contains(&name(*node))).expect("a node should have bootstrapped");
        let (call, failure, path_contains) = (DiskCall::Write, Failure::Eio, "__meta".to_owned());
        let disk = brokers.with_cluster(move |cluster| cluster.disk(first)).await;
        disk.inject_fault(FaultRule { call, path_contains, after: 0, times: u64::MAX, failure });
        let has_exited =
            move |c: &mut Cluster| c.has_stopped(first) || c.start_result(first).is_some_and(|r| r.is_err());
        wait_for(&brokers, "the first node exits", async { while !brokers.with_cluster(has_exited).await {} }).await;
    });
}
