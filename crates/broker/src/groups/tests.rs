//! Tests of the group coordinator that need access to its internals.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_coordinator::Heartbeat;
use chronik_env::sim_disk::DiskCall;
use chronik_protocol::types::Offset;

use crate::testing::TestBroker;

const GROUP: &str = "g";
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

fn join_request(member_id: &str) -> Heartbeat {
    Heartbeat {
        member_id: member_id.to_owned(),
        rebalance_timeout_ms: Some(60_000),
        subscribed_names: Some(BTreeSet::from(["t".to_owned()])),
        owned: Some(Default::default()),
        ..Heartbeat::default()
    }
}

fn leave_request(member_id: &str) -> Heartbeat {
    Heartbeat { member_id: member_id.to_owned(), member_epoch: -1, ..Heartbeat::default() }
}

#[test]
fn member_leaving_during_shutdown_is_absent_after_restart() {
    let running = TestBroker::start();
    let (disk, api) = (running.disk.clone(), running.broker.api.clone());
    let broker = running.broker.clone();
    running.run(async move {
        let (groups, all) = (&api.group.groups, || Box::new(|_: &str| true));
        let owner = "User:test".into();
        for member in ["a", "b"] {
            groups
                .consumer_heartbeat(GROUP, Offset::MAX, &owner, join_request(member), true, all())
                .await
                .expect("member should join the group");
        }
        let commit = disk.block_calls(DiskCall::SyncData, "/data/__meta-0/");
        let first = groups.consumer_heartbeat(GROUP, Offset::MAX, &owner, leave_request("a"), true, all());
        tokio::pin!(first);
        while commit.blocked_calls() == 0 {
            assert!(
                tokio::time::timeout(Duration::from_millis(1), &mut first).await.is_err(),
                "first leave should wait for the blocked fsync"
            );
        }
        // The second member's leave request is queued behind the blocked metadata log write for the first member's.
        let second = groups.consumer_heartbeat(GROUP, Offset::MAX, &owner, leave_request("b"), true, all());
        tokio::pin!(second);
        assert!(tokio::time::timeout(Duration::ZERO, &mut second).await.is_err());
        let shutdown = broker.shutdown();
        tokio::pin!(shutdown);
        assert!(
            tokio::time::timeout(Duration::from_millis(10), &mut shutdown).await.is_err(),
            "shutdown should wait for the pending metadata commit"
        );
        drop(commit);
        tokio::time::timeout(SHUTDOWN_TIMEOUT, shutdown)
            .await
            .expect("broker should shut down after the fsync is released");
    });
    let restarted = TestBroker::start_on(running.into_disk());
    let image = restarted.broker.api.controller.image();
    let group =
        image.group(GROUP).and_then(|group| group.consumer.as_ref()).expect("group should exist after the restart");
    assert_eq!(group.members().len(), 0);
    restarted.stop();
}

#[test]
fn principal_is_charged_only_for_what_it_adds_to_a_shared_group() {
    let running = TestBroker::start();
    let api = running.broker.api.clone();
    running.run(async move {
        let groups = &api.group.groups;
        let (large, small) = ("User:large".into(), "User:small".into());
        let all = || Box::new(|_: &str| true);
        let large_member = Heartbeat { client_id: "c".repeat(30_000), ..join_request("a") };
        assert!(groups.consumer_heartbeat(GROUP, Offset::MAX, &large, large_member, true, all()).await.is_ok());
        let used_bytes = || groups.members_budget.used_bytes("User:small");
        let wrong_epoch = Heartbeat { member_epoch: 99, client_id: "c".repeat(31_000), ..join_request("a") };
        assert!(groups.consumer_heartbeat(GROUP, Offset::MAX, &small, wrong_epoch, true, all()).await.is_err());
        assert_eq!(used_bytes(), 0, "a rejected request should cost nothing");
        assert!(groups.consumer_heartbeat(GROUP, Offset::MAX, &small, join_request("b"), true, all()).await.is_ok());
        assert!((1..10_000).contains(&used_bytes()), "the other principal's member should not be charged");
        for instance_id in ["one", "two"] {
            let (client_id, instance_id) = ("c".repeat(20_000), Some(instance_id.to_owned()));
            let renamed = Heartbeat { client_id, instance_id, ..join_request("a") };
            assert!(groups.consumer_heartbeat(GROUP, Offset::MAX, &large, renamed, true, all()).await.is_ok());
            assert!(used_bytes() < 10_000, "a new instance ID should not move the member to another principal");
        }
        let image = api.controller.image();
        let stored = image.group(GROUP).and_then(|group| group.membership_charge(GROUP));
        assert_eq!(stored.map(|(owner, _)| owner), Some("User:large"));
    });
    running.stop();
}
