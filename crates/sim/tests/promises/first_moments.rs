//! What goes wrong while the nodes of a new cluster write what their settings ask for, just before they serve.

use std::cell::Cell;
use std::rc::Rc;

use chronik_env::sim_disk::Cut;
use chronik_sim::cluster::name;
use chronik_sim::script::Brokers;
use tokio::time::{Duration, sleep};

use crate::three::{from_the_start, soon};

/// Longer than an election, and than the time between two looks at a disk.
const A_WHILE: Duration = Duration::from_secs(3);

/// A fault begins at each of the last moments before the first node would have served. Once it is over all serve.
fn all_start(settings: &[(&str, &str)], fault: impl AsyncFnOnce(&Brokers) + Copy + 'static) {
    let served_ms = Rc::new(Cell::new(0));
    let noted = served_ms.clone();
    from_the_start(settings, async move |brokers| {
        while brokers.change(|cluster| cluster.starts()).await == 0 {}
        noted.set(brokers.change(|cluster| cluster.now_ms()).await);
    });
    for at_ms in served_ms.get() - 12..served_ms.get() {
        from_the_start(settings, async move |brokers| {
            while brokers.change(|cluster| cluster.now_ms()).await < at_ms {}
            fault(&brokers).await;
            for node in 0..3 {
                let what = format!("{} starts after a fault at {at_ms} ms", name(node));
                assert_eq!(soon(&brokers, &what, brokers.started(node)).await, Ok(()), "{what}");
            }
        });
    }
}

/// Nobody looked at the disk before the start was over, which waited for room. Meanwhile the heartbeats said that all was well.
#[test]
fn a_disk_that_fills_up_then_is_noticed() {
    for node in 0..2 {
        all_start(&[("min.insync.replicas", "2")], async move |brokers| {
            brokers.change(move |cluster| cluster.disk(node).set_capacity(0)).await;
            sleep(A_WHILE).await;
            let said = format!("{} WARN free disk space is low", name(node));
            assert_eq!(brokers.change(move |cluster| cluster.trace().last(1, &said).len()).await, 1);
            brokers.change(move |cluster| cluster.disk(node).set_capacity(1 << 40)).await;
        });
    }
}

/// The others ended, as if their settings were wrong.
#[test]
fn the_first_user_is_made_though_the_controller_is_lost() {
    let login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"a\" password=\"b\";";
    let settings = [
        ("listeners", "PLAINTEXT://0.0.0.0:9092,USERS://0.0.0.0:9094"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("listener.name.users.scram-sha-256.sasl.jaas.config", login),
    ];
    all_start(&settings, async |brokers| {
        brokers.change(|cluster| cluster.crash(0, Cut::Process)).await;
        sleep(A_WHILE).await;
        brokers.change(|cluster| cluster.start(0)).await;
    });
}
