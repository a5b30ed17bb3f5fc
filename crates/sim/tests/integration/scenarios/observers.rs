//! Tests that the leader sends offset commits to observers in batches (`docs/decisions/quorum.md`).

use chronik_env::sim_disk::Op;
use chronik_sim::cluster::{Options, PORT, name, node_id};
use chronik_sim::script::{Brokers, simulate};
use tokio::time::{Duration, Instant};

use crate::scenarios::client::Client;
use crate::scenarios::member::Member;
use crate::scenarios::three_nodes::until;

/// Commits offsets for a second, which is longer than an observer stays expedited.
async fn keep_committing(member: &mut Member) {
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(1) {
        assert_eq!(member.commit("t", 1, "").await, 0);
    }
}

/// Asserts that the median is far below the Raft heartbeat interval. Single samples can include a slow disk write.
fn assert_not_deferred(what: &str, mut delays: Vec<Duration>) {
    delays.sort_unstable();
    assert!(delays[delays.len() / 2] < Duration::from_millis(30), "{what} took {delays:?}");
}

#[test]
fn observer_syncs_offset_commits_in_batches_unless_it_waits_for_them() {
    let script = async |brokers: Brokers| {
        for node in 0..2 {
            brokers.wait_for_start(node).await.expect("the broker should start");
        }
        let handles = brokers.with_cluster(|cluster| cluster.controllers()()).await;
        let voter = handles.iter().position(|handle| handle.log().leader().is_active_leader).expect("a node leads");
        let observer = 1 - voter;
        let image = handles[voter].image();
        assert_eq!(image.voters().count(), 1);
        let group_of = |node: usize| -> &'static str {
            let mut groups = (0..100).map(|number| format!("group-{number}"));
            groups.find(|id| image.coordinator_of(id) == Some(node_id(node))).expect("both nodes coordinate").leak()
        };
        let mut admin = Client::new(brokers.connect(voter).await);
        admin.create("t", &[]).await;
        let mut member = Member::new(brokers.connect(voter).await, group_of(voter));
        keep_committing(&mut member).await;

        let disks = brokers.with_cluster(move |cluster| [voter, observer].map(|node| cluster.disk(node))).await;
        disks.iter().for_each(|disk| disk.record());
        keep_committing(&mut member).await;
        let syncs =
            disks.map(|disk| disk.history().ops().iter().filter(|op| matches!(op, Op::SyncData { .. })).count());
        assert!(syncs[1] > 0 && 5 * syncs[1] <= syncs[0], "the voter and the observer synced {syncs:?} times");

        let mut delays = Vec::new();
        for number in 0..9 {
            assert_eq!(member.commit("t", number, "").await, 0);
            admin.create(&format!("topic-{number}"), &[]).await;
            let created = handles[voter].image().offset();
            let started = Instant::now();
            until(&brokers, observer, "the observer has the topic", |image| image.offset() >= created).await;
            delays.push(started.elapsed());
        }
        assert_not_deferred("replicating a topic", delays);

        let mut member = Member::new(brokers.connect(observer).await, group_of(observer));
        let mut delays = Vec::new();
        for offset in 0..9 {
            let started = Instant::now();
            assert_eq!(member.commit("t", offset, "").await, 0);
            delays.push(started.elapsed());
        }
        assert_not_deferred("a commit through the observer", delays);
    };
    let all = [0, 1].map(|node| format!("{}:{PORT}", name(node))).join(",");
    let settings = &[("controller.quorum.bootstrap.servers", &*all)];
    simulate(2, Options { settings, ..Options::new("a voter and an observer") }, script).unwrap();
}
