//! Tests that all nodes have the same timeline, with the reasons for elections and rebalances
//! (`docs/decisions/metadata.md`).

use chronik_env::sim_disk::CrashMode;
use chronik_metadata::timeline::{Event, EventKind, Timeline};
use chronik_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use chronik_protocol::messages::leave_group_request::MemberIdentity;
use chronik_protocol::messages::{GroupId, JoinGroupRequest, LeaveGroupRequest};
use chronik_protocol::types::Offset;
use chronik_sim::cluster::Cluster;
use chronik_sim::script::Brokers;

use crate::scenarios::client::Client;
use crate::scenarios::member::Member;
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster, wait_for};

const GROUP: &str = "readers";

/// Waits until all running nodes have the same timeline, whose newest event of `kind` contains `text`. Ignores
/// the events up to `start`, because the nodes that join a cluster receive the first entries as a snapshot.
async fn until_same_timeline(brokers: &Brokers, start: Offset, kind: EventKind, text: &str) {
    let timelines = move |cluster: &mut Cluster| -> Vec<Vec<Event>> {
        let recent = |timeline: &Timeline| timeline.newest_first().filter(|e| e.offset > start).cloned().collect();
        cluster.controllers()().iter().map(|handle| recent(&handle.timeline())).collect()
    };
    let agreed = async {
        loop {
            let mut all = brokers.with_cluster(timelines).await;
            all.dedup();
            let newest = all[0].iter().find(|event| event.kind == kind);
            if all.len() == 1 && newest.is_some_and(|event| event.message.contains(text)) {
                return;
            }
        }
    };
    wait_for(brokers, &format!("all timelines agree on {text:?}"), agreed).await
}

async fn restart(brokers: &Brokers, node: usize) {
    brokers.with_cluster(move |cluster| cluster.start(node)).await;
    brokers.wait_for_start(node).await.expect("the broker should start");
}

#[test]
fn reasons_reach_all_nodes_and_survive_restarts() {
    run_cluster(async |brokers, [first, ..]| {
        let image = async || brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
        let formed = image().await;
        assert_eq!(formed.controller_election().map(|r| &*r.reason), Some("The node formed the metadata quorum."));
        let until_agreed = async |kind, text: &str| until_same_timeline(&brokers, formed.offset(), kind, text).await;
        create_replicated_topic(&brokers, &[0, 1, 2]).await;

        let coordinator = image().await.coordinator_of(GROUP).expect("a broker is unfenced").0 as usize - 1;
        Member::new(brokers.connect(coordinator).await, GROUP).into_sole_member("all").await;
        until_agreed(EventKind::Rebalance, ") joined.").await;
        until_agreed(EventKind::Rebalance, ") was removed because its session timed out.").await;

        brokers.with_cluster(move |cluster| cluster.crash(first, CrashMode::Process)).await;
        let failure = format!("The previous controller, node {}, did not respond for", first + 1);
        until_agreed(EventKind::Controller, &failure).await;
        until_agreed(EventKind::Node, &format!("Node {} was fenced.", first + 1)).await;
        // The node replays the earlier events, and receives those that it missed with their original times.
        restart(&brokers, first).await;
        until_agreed(EventKind::Isr, "The ISR of t-0 expanded").await;

        let election = image().await.controller_election().cloned().expect("a controller was elected");
        assert!(election.reason.starts_with(&failure), "{election:?}");
        let second = election.controller_id as usize - 1;
        brokers.stop(second).await;
        brokers.with_cluster(move |cluster| cluster.crash(second, CrashMode::Process)).await;
        restart(&brokers, second).await;
        let transfer = format!("node {}, transferred the leadership after it was fenced", second + 1);
        until_agreed(EventKind::Controller, &transfer).await;
    });
}

#[test]
fn reasons_of_clients_are_recorded() {
    run_cluster(async |brokers, _| {
        let image = brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await;
        let coordinator = image.coordinator_of(GROUP).expect("a broker is unfenced").0 as usize - 1;
        let mut client = Client::new(brokers.connect(coordinator).await);
        let join = JoinGroupRequest::default()
            .with_group_id(GroupId(GROUP.into()))
            .with_group_instance_id(Some("i".into()))
            .with_session_timeout_ms(10_000)
            .with_rebalance_timeout_ms(10_000)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("range".into())])
            .with_reason(Some("starting".into()));
        assert_eq!(client.call(&join, 8).await.error_code, 0);
        let member =
            MemberIdentity::default().with_group_instance_id(Some("i".into())).with_reason(Some("stuck".into()));
        client.call(&LeaveGroupRequest::default().with_group_id(join.group_id).with_members(vec![member]), 5).await;
        for text in ["joined, with the reason \"starting\".", "by an administrator, with the reason \"stuck\"."] {
            until_same_timeline(&brokers, image.offset(), EventKind::Rebalance, text).await;
        }
    });
}
