//! Tests of consumer groups (KIP-848) across crashes and restarts of a standalone broker.

use std::time::Duration;

use crate::scenarios::client::Client;
use crate::scenarios::consumer::Consumer;
use crate::scenarios::member::{Member, UNKNOWN_MEMBER_ID};
use chronik_env::sim_disk::{CrashMode, DiskCall, SimDisk};
use chronik_sim::standalone::{Standalone, simulate};
use chronik_sim::threads::on_threads;

const GROUP: &str = "readers";
const GROUP_ID_NOT_FOUND: i16 = 69;
const STALE_MEMBER_EPOCH: i16 = 113;
/// A broker setting that removes the minimum interval between a consumer group's partition assignments, so that tests
/// do not have to wait.
const NO_ASSIGNMENT_DELAY: (&str, &str) = ("group.consumer.assignment.interval.ms", "0");

/// An assignment of partition 0 of topic `t`, serialized in the classic consumer protocol.
const CLASSIC_ASSIGNMENT: &str = "\0\0\0\0\0\u{1}\0\u{1}t\0\0\0\u{1}\0\0\0\0\0\0\0\0";

/// Creates topic `t` with one partition.
async fn create_topic(broker: &Standalone) {
    Client::connect(broker).await.create("t", &[]).await;
}

/// Forms a stable group of two members, of which the first owns the partition, then crashes the broker. Returns the
/// members and the disk.
fn crashed(mode: CrashMode) -> (Consumer, Consumer, SimDisk) {
    let disk = SimDisk::new(1);
    let (first, second) = simulate(&disk, &[NO_ASSIGNMENT_DELAY], async |broker| {
        create_topic(&broker).await;
        let mut first = Consumer::connect(&broker, GROUP, "first").await;
        let mut second = Consumer::connect(&broker, GROUP, "second").await;
        assert_eq!(first.full_heartbeat().await, (0, true));
        assert_eq!(first.commit(first.epoch, 7).await, 0);
        assert_eq!(second.full_heartbeat().await, (0, true));
        assert_eq!(first.full_heartbeat().await.0, 0);
        assert_eq!((first.owned.len(), second.owned.len()), (1, 0));
        assert_eq!((first.epoch, second.epoch), (3, 3));
        (first.disconnected(), second.disconnected())
    });
    disk.crash(mode);
    (first, second, disk)
}

#[test]
fn crash_preserves_members_without_rebalance() {
    for mode in [CrashMode::Process].into_iter().chain(CrashMode::POWER_LOSS) {
        let (first, second, disk) = crashed(mode);
        simulate(&disk, &[NO_ASSIGNMENT_DELAY], async move |broker| {
            let (mut first, mut second) = (first.reconnected(&broker).await, second.reconnected(&broker).await);
            assert_eq!(first.heartbeat().await, (0, false), "{mode:?}");
            assert_eq!(second.heartbeat().await, (0, false), "{mode:?}");
            assert_eq!(first.describe().await, ("Stable".to_owned(), 3, 2), "{mode:?}");
            assert_eq!(first.committed(first.epoch).await, Ok(7), "{mode:?}");
            assert_eq!(first.commit(first.epoch, 9).await, 0, "{mode:?}");
            assert_eq!(second.leave().await, 0, "{mode:?}");
        });
    }
}

#[test]
fn member_that_does_not_return_after_restart_expires() {
    let (first, second, disk) = crashed(CrashMode::Process);
    simulate(&disk, &[NO_ASSIGNMENT_DELAY], async move |broker| {
        let (mut gone, mut second) = (first.reconnected(&broker).await, second.reconnected(&broker).await);
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(second.full_heartbeat().await.0, 0);
        }
        assert_eq!(second.owned.len(), 1);
        assert_eq!(gone.heartbeat().await.0, UNKNOWN_MEMBER_ID, "the member's session should expire after the restart");
        assert_eq!(gone.commit(gone.epoch, 8).await, UNKNOWN_MEMBER_ID);
        assert_eq!(second.committed(second.epoch).await, Ok(7));
    });
}

#[test]
fn commits_with_stale_member_epoch_are_rejected() {
    simulate(&SimDisk::new(1), &[NO_ASSIGNMENT_DELAY], async |broker| {
        create_topic(&broker).await;
        let mut first = Consumer::connect(&broker, GROUP, "first").await;
        let mut second = Consumer::connect(&broker, GROUP, "second").await;
        assert_eq!(first.full_heartbeat().await, (0, true));
        assert_eq!(second.full_heartbeat().await, (0, true));
        assert_eq!(first.full_heartbeat().await.0, 0);
        assert_eq!(first.commit(2, 3).await, 0, "the member has owned the partition since that epoch");
        assert_eq!(first.commit(4, 4).await, STALE_MEMBER_EPOCH);
        assert_eq!(second.commit(2, 5).await, STALE_MEMBER_EPOCH, "the member never owned the partition");
        assert_eq!(second.committed(2).await, Err(STALE_MEMBER_EPOCH));
        assert_eq!(second.committed(3).await, Ok(3));
        assert_eq!(first.commit(-1, 6).await, STALE_MEMBER_EPOCH);
        let mut non_member = Consumer::connect(&broker, GROUP, "outsider").await;
        assert_eq!(non_member.commit(2, 6).await, UNKNOWN_MEMBER_ID);
        assert_eq!(non_member.committed(2).await, Err(UNKNOWN_MEMBER_ID));
        assert_eq!((first.leave().await, second.leave().await), (0, 0));
        assert_eq!(non_member.commit(-1, 6).await, 0, "an empty group should accept commits from non-members");
    });
}

#[test]
fn empty_group_can_switch_protocol() {
    let disk = SimDisk::new(1);
    simulate(&disk, &[NO_ASSIGNMENT_DELAY], async |broker| {
        create_topic(&broker).await;
        let mut classic = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(classic.commit("t", 7, "").await, 0);
        assert_eq!(classic.leave().await, 0);
        let mut consumer = Consumer::connect(&broker, GROUP, "consumer").await;
        assert_eq!(consumer.full_heartbeat().await, (0, true));
        assert_eq!(consumer.committed(consumer.epoch).await, Ok(7));
        assert_eq!(consumer.leave().await, 0);
        assert_eq!(consumer.describe().await.0, "Empty");
    });
    disk.crash(CrashMode::Process);
    simulate(&disk, &[NO_ASSIGNMENT_DELAY], async |broker| {
        let mut consumer = Consumer::connect(&broker, GROUP, "consumer").await;
        assert_eq!(consumer.describe().await.0, "Empty", "the group's protocol should survive the crash");
        let mut classic = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(classic.committed("t").await.0, 7);
        consumer.epoch = 1;
        assert_eq!(consumer.heartbeat().await.0, GROUP_ID_NOT_FOUND);
    });
}

#[test]
fn group_with_members_is_upgraded_and_downgraded_online() {
    let disk = SimDisk::new(1);
    let (classic, consumer) = simulate(&disk, &[NO_ASSIGNMENT_DELAY], async |broker| {
        create_topic(&broker).await;
        let mut classic = Member::connect(&broker, GROUP).await.into_sole_member(CLASSIC_ASSIGNMENT).await;
        assert_eq!(classic.commit("t", 7, "").await, 0);
        let mut consumer = Consumer::connect(&broker, GROUP, "consumer").await;
        assert_eq!(consumer.full_heartbeat().await, (0, true));
        assert_eq!(consumer.owned.len(), 0, "the classic member should still own the partition");
        assert_eq!(consumer.describe().await, ("Reconciling".to_owned(), 2, 2));
        (classic.disconnected(), consumer.disconnected())
    });
    disk.crash(CrashMode::Process);
    simulate(&disk, &[NO_ASSIGNMENT_DELAY], async move |broker| {
        let (mut classic, mut consumer) = (classic.reconnected(&broker).await, consumer.reconnected(&broker).await);
        assert_eq!(consumer.describe().await.2, 2, "both members should still be in the group");
        assert_eq!(classic.heartbeat().await, crate::scenarios::member::REBALANCE_IN_PROGRESS);
        classic.begin_join().await;
        assert_eq!(classic.end_join().await, Vec::<String>::new(), "a consumer group has no group leader");
        classic.begin_sync(&[]).await;
        assert_eq!(classic.end_sync().await.0, 0);
        assert_eq!(classic.heartbeat().await, 0);
        assert_eq!(consumer.leave().await, 0);
        assert_eq!(
            classic.heartbeat().await,
            crate::scenarios::member::REBALANCE_IN_PROGRESS,
            "the group should be downgraded to the classic protocol"
        );
        classic.begin_join().await;
        assert_eq!(classic.end_join().await.len(), 1, "the remaining member should be the group leader");
        assert_eq!(classic.committed("t").await.0, 7);
    });
}

#[test]
fn rejected_join_does_not_change_protocol_of_empty_group() {
    simulate(&SimDisk::new(1), &[NO_ASSIGNMENT_DELAY], async |broker| {
        create_topic(&broker).await;
        let mut consumer = Consumer::connect(&broker, GROUP, "consumer").await;
        assert_eq!(consumer.full_heartbeat().await, (0, true));
        let mut gone = Member::connect(&broker, GROUP).await;
        assert_eq!(gone.request_member_id().await, crate::scenarios::member::MEMBER_ID_REQUIRED);
        assert_eq!(consumer.leave().await, 0);
        assert_eq!(
            gone.request_member_id().await,
            UNKNOWN_MEMBER_ID,
            "the request carries a member ID that the group does not have"
        );
        assert_eq!(consumer.describe().await.0, "Empty");
    });
}

#[test]
fn commit_to_unknown_group_returns_version_specific_error() {
    simulate(&SimDisk::new(1), &[NO_ASSIGNMENT_DELAY], async |broker| {
        create_topic(&broker).await;
        let mut consumer = Consumer::connect(&broker, GROUP, "absent").await;
        assert_eq!(consumer.commit(1, 7).await, GROUP_ID_NOT_FOUND);
        let mut old = Member::connect(&broker, GROUP).await;
        old.generation = 1;
        assert_eq!(old.commit("t", 7, "").await, crate::scenarios::member::ILLEGAL_GENERATION);
    });
}

/// The group is downgraded to the classic protocol and upgraded again while the flush of earlier group changes is still
/// blocked.
#[test]
fn members_that_left_before_upgrade_stay_removed_after_restart() {
    let disk = SimDisk::new(1);
    let disk_handle = disk.clone();
    on_threads(&disk, &[NO_ASSIGNMENT_DELAY], async move |threaded| {
        let connect = async || threaded.connect().await.expect("the broker should accept connections");
        let consumer = async |member_id| Consumer::new(connect().await, GROUP, member_id);
        let mut observer = consumer("watching").await;
        let mut wait_for_members = async |members: Option<usize>| {
            let seen = async { while observer.try_describe().await.map(|(_, _, members)| members) != members {} };
            tokio::time::timeout(Duration::from_secs(30), seen)
                .await
                .expect("the group should reach the expected member count");
        };
        Client::new(connect().await).create("t", &[]).await;
        Member::new(connect().await, GROUP).into_sole_member(CLASSIC_ASSIGNMENT).await;
        let mut gone = consumer("gone").await;
        assert_eq!(gone.full_heartbeat().await, (0, true));

        let gate = disk_handle.block_calls(DiskCall::SyncData, "/data/__meta-0/");
        let (mut brief, mut next) = (consumer("brief").await, consumer("next").await);
        let mut brief_again = consumer("brief").await;
        let joined = tokio::spawn(async move { brief.full_heartbeat().await.0 });
        wait_for_members(Some(3)).await;
        let left =
            [tokio::spawn(async move { gone.leave().await }), tokio::spawn(async move { brief_again.leave().await })];
        wait_for_members(None).await;
        let upgraded = tokio::spawn(async move { next.full_heartbeat().await.0 });
        wait_for_members(Some(2)).await;
        drop(gate);
        for task in left.into_iter().chain([joined, upgraded]) {
            assert_eq!(task.await.expect("failed to receive the response"), 0);
        }
        threaded.broker.shutdown().await;
    });
    disk.crash(CrashMode::Process);
    simulate(&disk, &[NO_ASSIGNMENT_DELAY], async |broker| {
        let mut observer = Consumer::connect(&broker, GROUP, "watching").await;
        assert_eq!(
            observer.describe().await.2,
            2,
            "the group should contain only the classic member and the last consumer"
        );
    });
}
