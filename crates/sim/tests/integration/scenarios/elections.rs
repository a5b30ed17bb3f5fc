//! Tests that a replica that has lost records does not become the leader while a better one exists.

use std::path::Path;
use std::sync::Arc;

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_env::random::Random;
use chronik_env::sim_disk::CrashMode;
use chronik_metadata::Image;
use chronik_sim::cluster::Cluster;
use chronik_sim::script::Brokers;
use chronik_storage::journal::Journal;
use tokio::time::{Duration, Instant};

use crate::scenarios::client::{Client, numbered};
use crate::scenarios::three_nodes::{SHORT_SESSIONS, create_replicated_topic, run_cluster_with, until};

const LOG_DIR: &str = "/data/t-0";
const CLEAN_SHUTDOWN_FILE: &str = "/data/.kafka_cleanshutdown";
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const SETTINGS: &[(&str, &str)] = &[("min.insync.replicas", "2"), ("unclean.recovery.timeout.ms", "10000")];

/// Creates topic `t` on `replicas`, and returns the values that it has acknowledged.
async fn fill(brokers: &Brokers, replicas: &[usize]) -> Vec<String> {
    let values = numbered("value", 0..20);
    create_replicated_topic(brokers, replicas).await.produce_all("t", &values).await;
    [vec!["first".to_owned()], values].concat()
}

/// Cuts the power of `nodes` at the same time. A node that has shut down must go through this before it can start.
async fn power_off(brokers: &Brokers, nodes: &[usize]) {
    let nodes = nodes.to_vec();
    let crash = move |cluster: &mut Cluster| nodes.iter().for_each(|node| cluster.crash(*node, CrashMode::KeepNone));
    brokers.with_cluster(crash).await;
}

async fn stop(brokers: &Brokers, node: usize) {
    brokers.stop(node).await;
    power_off(brokers, &[node]).await;
}

async fn start(brokers: &Brokers, nodes: &[usize]) {
    for node in nodes.iter().copied() {
        brokers.with_cluster(move |cluster| cluster.start(node)).await;
    }
    for node in nodes {
        brokers.wait_for_start(*node).await.expect("the broker should start");
    }
}

async fn until_isr_size(brokers: &Brokers, observer: usize, min: usize) {
    let condition = |image: &Image| image.topic("t").is_some_and(|topic| topic.partitions()[0].isr().len() >= min);
    until(brokers, observer, &format!("the ISR has {min} members"), condition).await;
}

/// Asserts that `t-0` gets a leader other than `bad` that has exactly the `expected` values.
async fn assert_intact_without(brokers: &Brokers, bad: usize, expected: Vec<String>) {
    for node in 0..3 {
        until_isr_size(brokers, node, 2).await;
    }
    let image = brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
    let leader = image.topic("t").expect("the topic should exist").partitions()[0].leader.0 as usize - 1;
    assert_ne!(leader, bad);
    let mut client = Client::new(brokers.connect(leader).await);
    assert_eq!(client.produce("t", -1, "last").await, (0, expected.len() as i64));
    assert_eq!(client.read_all("t").await, [expected, vec!["last".to_owned()]].concat());
}

/// The replay skips the corrupt block of the journal, or recovery mistakes the corrupt batch for a torn tail. Each node
/// takes its turn, because the one that becomes the controller registers in a different way.
#[test]
fn power_loss_on_all_nodes_and_a_flipped_bit_on_one_lose_nothing() {
    for (bad, is_in_journal) in (0..3).flat_map(|bad| [(bad, false), (bad, true)]) {
        run_cluster_with(SETTINGS, async move |brokers, nodes| {
            let values = fill(&brokers, &[bad, (bad + 1) % 3, (bad + 2) % 3]).await;
            power_off(&brokers, &nodes).await;
            let flip_bit = |bytes: &mut Vec<u8>| {
                let value = values[3].as_bytes();
                let at = bytes.windows(value.len()).position(|window| window == value);
                bytes[at.expect("the file should contain the record")] ^= 1;
            };
            let disk = brokers.with_cluster(move |cluster| cluster.disk(bad)).await;
            if is_in_journal {
                disk.corrupt(Path::new("/data/0.journal"), flip_bit).unwrap();
            } else {
                Journal::open(Arc::new(disk.clone()), Path::new("/data"), Random::from_seed(1), u64::MAX).unwrap();
                disk.corrupt(&Path::new(LOG_DIR).join("00000000000000000000.log"), flip_bit).unwrap();
            }
            start(&brokers, &nodes).await;
            assert_intact_without(&brokers, bad, values).await;
        });
    }
}

/// The replica is the first in the assignment and the last to leave the ISR.
#[test]
fn replica_that_lost_its_directory_does_not_lead_after_a_clean_restart() {
    run_cluster_with(SETTINGS, async |brokers, [_, bad, other]| {
        let values = fill(&brokers, &[bad, other]).await;
        stop(&brokers, other).await;
        stop(&brokers, bad).await;
        brokers.with_cluster(move |cluster| cluster.disk(bad)).await.remove_dir_all(Path::new(LOG_DIR)).unwrap();
        start(&brokers, &[bad]).await;
        start(&brokers, &[other]).await;
        assert_intact_without(&brokers, bad, values).await;
    });
}

/// What happens to an ELR member between leaving the ISR and its last start.
#[derive(Clone, Copy, Debug, PartialEq)]
enum History {
    CleanShutdown,
    Crash,
    CrashThenCleanShutdown,
    /// The clean shutdown marker is that of an earlier process, as on a disk that was restored from a copy.
    OldMarker,
}

#[test]
fn only_a_replica_that_never_crashed_leads_without_waiting_for_the_other_elr_member() {
    use History::{CleanShutdown, Crash, CrashThenCleanShutdown, OldMarker};
    for history in [CleanShutdown, Crash, CrashThenCleanShutdown, OldMarker] {
        run_cluster_with(&[SETTINGS, SHORT_SESSIONS].concat(), async move |brokers, [_, returning, lost]| {
            fill(&brokers, &[returning, lost]).await;
            let disk = brokers.with_cluster(move |cluster| cluster.disk(returning)).await;
            stop(&brokers, returning).await;
            let marker = read_file(&disk, Path::new(CLEAN_SHUTDOWN_FILE), 1_000).unwrap().unwrap();
            start(&brokers, &[returning]).await;
            until_isr_size(&brokers, returning, 2).await;
            match history {
                CleanShutdown | OldMarker => stop(&brokers, returning).await,
                Crash | CrashThenCleanShutdown => power_off(&brokers, &[returning]).await,
            }
            power_off(&brokers, &[lost]).await;
            if history == CrashThenCleanShutdown {
                start(&brokers, &[returning]).await;
                stop(&brokers, returning).await;
            } else if history == OldMarker {
                replace_file(&disk, Path::new(CLEAN_SHUTDOWN_FILE), &marker).unwrap();
            }
            let started_at = Instant::now();
            start(&brokers, &[returning]).await;
            let leads = |image: &Image| {
                image.topic("t").is_some_and(|topic| topic.partitions()[0].leader == returning as i32 + 1)
            };
            until(&brokers, returning, "the returning replica is the leader", leads).await;
            assert_eq!(started_at.elapsed() < RECOVERY_TIMEOUT, history == CleanShutdown, "{history:?}");
        });
    }
}
