//! Tests of classic consumer groups across crashes and restarts of a standalone broker.

use std::time::Duration;

use crate::scenarios::client::Client;
use crate::scenarios::member::{
    ILLEGAL_GENERATION, MEMBER_ID_REQUIRED, Member, NON_EMPTY_GROUP, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID,
};
use chronik_env::sim_disk::{CrashMode, DiskCall, Op, SimDisk};
use chronik_sim::standalone::{Standalone, simulate};
use chronik_sim::threads::on_threads;

const GROUP: &str = "readers";

async fn create_topic(broker: &Standalone) {
    Client::connect(broker).await.create("t", &[]).await;
}

/// Forms a single-member group, commits an offset, then crashes the broker. Returns the member and the disk.
fn crashed(mode: CrashMode) -> (Member, SimDisk) {
    let disk = SimDisk::new(1);
    let member = simulate(&disk, &[], async |broker| {
        create_topic(&broker).await;
        let mut member = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(member.commit("t", 7, "words").await, 0);
        member.disconnected()
    });
    disk.crash(mode);
    (member, disk)
}

#[test]
fn crash_preserves_commits_without_rebalance() {
    for mode in [CrashMode::Process].into_iter().chain(CrashMode::POWER_LOSS) {
        let (member, disk) = crashed(mode);
        simulate(&disk, &[], async move |broker| {
            let mut member = member.reconnected(&broker).await;
            assert_eq!(member.heartbeat().await, 0, "{mode:?}");
            assert_eq!(member.committed("t").await, (7, "words".into()), "{mode:?}");
            assert_eq!(member.commit("t", 9, "").await, 0, "{mode:?}");
            assert_eq!(member.committed("t").await, (9, String::new()), "{mode:?}");
        });
    }
}

#[test]
fn member_that_does_not_return_after_restart_expires() {
    let (member, disk) = crashed(CrashMode::Process);
    simulate(&disk, &[], async move |broker| {
        let mut gone = member.reconnected(&broker).await;
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(gone.heartbeat().await, UNKNOWN_MEMBER_ID, "the member's session should expire after the restart");
        let mut next = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(next.committed("t").await, (7, "words".into()));
        assert!(next.generation > gone.generation);
        assert_eq!(gone.commit("t", 8, "").await, UNKNOWN_MEMBER_ID);
        assert_eq!(next.committed("t").await, (7, "words".into()));
    });
}

#[test]
fn second_member_triggers_rebalance_and_stale_commit_is_rejected() {
    simulate(&SimDisk::new(1), &[], async |broker| {
        create_topic(&broker).await;
        let mut first = Member::join_as_sole_member(&broker, GROUP).await;
        let mut second = Member::connect(&broker, GROUP).await;
        second.begin_join().await;
        let rebalance_started = async {
            while first.heartbeat().await == 0 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(5), rebalance_started)
            .await
            .expect("the first member should be notified of the rebalance");
        let mut late = first.disconnected().reconnected(&broker).await;
        assert_eq!(
            late.describe().await,
            ("PreparingRebalance".into(), String::new()),
            "no protocol should be reported during a rebalance"
        );
        first.begin_join().await;
        let members = first.end_join().await;
        assert_eq!(
            (members.len(), second.end_join().await.len()),
            (2, 0),
            "only the group leader should receive the member list"
        );
        assert_eq!(first.generation, second.generation);
        second.begin_sync(&[]).await;
        first.begin_sync(&[(&first.member_id(), "0"), (&second.member_id(), "1")]).await;
        assert_eq!((first.end_sync().await, second.end_sync().await), ((0, "0".into()), (0, "1".into())));
        assert_eq!(late.describe().await, ("Stable".into(), "range".into()));
        assert_eq!(
            late.commit("t", 3, "").await,
            ILLEGAL_GENERATION,
            "a commit from the previous generation should be rejected"
        );
        assert_eq!(first.committed("t").await.0, -1);
        assert_eq!(first.leave().await, 0);
        assert_eq!(second.heartbeat().await, REBALANCE_IN_PROGRESS);
    });
}

#[test]
fn deleting_topic_deletes_its_committed_offsets() {
    simulate(&SimDisk::new(1), &[], async |broker| {
        create_topic(&broker).await;
        let mut member = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(member.commit("t", 7, "words").await, 0);
        let mut client = Client::connect(&broker).await;
        client.delete("t").await;
        client.create("t", &[]).await;
        assert_eq!(member.committed("t").await, (-1, String::new()));
    });
}

#[test]
fn group_with_only_pending_members_can_be_deleted() {
    simulate(&SimDisk::new(1), &[], async |broker| {
        create_topic(&broker).await;
        let mut first = Member::connect(&broker, GROUP).await;
        assert_eq!(first.request_member_id().await, MEMBER_ID_REQUIRED);
        assert_eq!(first.delete_group().await, 0);
        assert_eq!(
            first.request_member_id().await,
            UNKNOWN_MEMBER_ID,
            "the pending member ID should be deleted with the group"
        );
        let mut second = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(first.delete_group().await, NON_EMPTY_GROUP);
        assert_eq!(second.commit("t", 7, "").await, 0);
        assert_eq!(second.leave().await, 0);
        assert_eq!(first.delete_group().await, 0);
        assert_eq!(first.committed("t").await.0, -1);
    });
}

#[test]
fn oversized_offset_metadata_is_rejected() {
    const OFFSET_METADATA_TOO_LARGE: i16 = 12;
    simulate(&SimDisk::new(1), &[("offset.metadata.max.bytes", "5")], async |broker| {
        create_topic(&broker).await;
        let mut member = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(member.commit("t", 7, "words").await, 0);
        assert_eq!(member.commit("t", 8, "words.").await, OFFSET_METADATA_TOO_LARGE);
        assert_eq!(member.committed("t").await, (7, "words".into()));
    });
}

/// If `offset.commit.acks` is not `all`, a crash may lose an acknowledged commit that has not been flushed yet, but
/// never an earlier, flushed one.
#[test]
fn crash_loses_only_unflushed_offset_commits() {
    for (acks, waits) in [("all", true), ("leader", false), ("none", false)] {
        let disk = SimDisk::new(1);
        let disk_handle = disk.clone();
        let crashed = on_threads(&disk, &[("offset.commit.acks", acks)], async move |threaded| {
            let connect = async || threaded.connect().await.expect("the broker should accept connections");
            Client::new(connect().await).create("t", &[]).await;
            let mut member = Member::new(connect().await, GROUP).into_sole_member("all").await;
            assert_eq!(member.commit("t", 7, "").await, 0);
            let durable = async { while member.committed("t").await.0 != 7 {} };
            tokio::time::timeout(Duration::from_secs(30), durable)
                .await
                .expect("the durable commit should become visible");

            let gate = disk_handle.block_calls(DiskCall::SyncData, "/data/__meta-0/");
            let committed = tokio::spawn(async move { member.commit("t", 8, "").await });
            let flush_started = async {
                while gate.blocked_calls() == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await
                }
            };
            tokio::time::timeout(Duration::from_secs(30), flush_started)
                .await
                .expect("the broker should start flushing the commit");
            if waits {
                // No event signals that the response is being withheld, so the test waits a fixed time.
                tokio::time::sleep(Duration::from_millis(200)).await;
                assert!(!committed.is_finished(), "{acks}");
            }
            let crashed = disk_handle.image(CrashMode::KeepNone, 1);
            let gate = (!waits).then_some(gate);
            assert_eq!(committed.await.expect("failed to receive the response"), 0, "{acks}");
            drop(gate);
            threaded.broker.shutdown().await;
            crashed
        });
        disk.crash(CrashMode::KeepNone);
        for (disk, offset) in [(crashed, 7), (disk, 8)] {
            simulate(&disk, &[], async move |broker| {
                let mut member = Member::connect(&broker, GROUP).await;
                assert_eq!(member.committed("t").await.0, offset, "{acks}");
            });
        }
    }
}

/// A client that deletes a group after its last member has left must not have to retry.
#[test]
fn last_leave_group_completes_only_when_empty_group_is_durable() {
    let disk = SimDisk::new(1);
    let disk_handle = disk.clone();
    on_threads(&disk, &[], async move |threaded| {
        let connect = async || threaded.connect().await.expect("the broker should accept connections");
        let mut member = Member::new(connect().await, GROUP).into_sole_member("all").await;
        let gate = disk_handle.block_calls(DiskCall::SyncData, "/data/__meta-0/");
        let left = tokio::spawn(async move { member.leave().await });
        let flush_started = async {
            while gate.blocked_calls() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await
            }
        };
        tokio::time::timeout(Duration::from_secs(30), flush_started)
            .await
            .expect("the broker should start flushing the empty group");
        // While the group's change to empty is being flushed to the metadata log, DeleteGroups must return a retriable
        // error rather than NON_EMPTY_GROUP.
        let mut other = Member::new(connect().await, GROUP);
        assert_eq!(other.delete_group().await, chronik_protocol::error::ErrorCode::CoordinatorLoadInProgress.code());
        assert!(!left.is_finished());
        drop(gate);
        assert_eq!(left.await.expect("failed to receive the response"), 0);
        assert_eq!(Member::new(connect().await, GROUP).delete_group().await, 0);
        threaded.broker.shutdown().await;
    });
}

#[test]
fn groups_deleted_in_one_request_share_fsyncs() {
    const GROUPS: usize = 50;
    let disk = SimDisk::new(1);
    let disk_handle = disk.clone();
    simulate(&disk, &[], async move |broker| {
        create_topic(&broker).await;
        let mut member = Member::connect(&broker, GROUP).await;
        let group_ids: Vec<_> = (0..GROUPS).map(|n| format!("group-{n}")).collect();
        for group_id in &group_ids {
            member.switch_group(group_id.clone());
            assert_eq!(member.commit("t", 7, "").await, 0);
        }
        disk_handle.record();
        assert_eq!(member.delete_groups(&group_ids).await, [0; GROUPS]);
        let syncs = disk_handle.history().ops().iter().filter(|op| matches!(op, Op::SyncData { .. })).count();
        assert!((1..GROUPS / 2).contains(&syncs), "{syncs}");
    });
}

#[test]
fn many_pending_groups_do_not_block_new_groups() {
    simulate(&SimDisk::new(1), &[], async |broker| {
        let mut joiner = Member::connect(&broker, GROUP).await;
        for n in 0..10_000 {
            joiner.switch_group(format!("new-{n}"));
            assert_eq!(joiner.request_member_id().await, MEMBER_ID_REQUIRED, "{n}");
        }
        Member::join_as_sole_member(&broker, GROUP).await;
    });
}

#[test]
fn offset_delete_only_affects_unsubscribed_topics() {
    const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    const GROUP_ID_NOT_FOUND: i16 = 69;
    const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;
    simulate(&SimDisk::new(1), &[], async |broker| {
        create_topic(&broker).await;
        Client::connect(&broker).await.create("other", &[]).await;
        let mut member = Member::join_as_sole_member(&broker, GROUP).await;
        for topic in ["t", "other"] {
            assert_eq!(member.commit(topic, 7, "").await, 0);
        }
        let rejected = Ok([GROUP_SUBSCRIBED_TO_TOPIC, UNKNOWN_TOPIC_OR_PARTITION]);
        assert_eq!(member.delete_offsets("t").await, rejected);
        assert_eq!(member.delete_offsets("other").await, Ok([0, UNKNOWN_TOPIC_OR_PARTITION]));
        assert_eq!((member.committed("t").await.0, member.committed("other").await.0), (7, -1));
        assert_eq!(member.leave().await, 0);
        assert_eq!(member.delete_offsets("t").await, Ok([0, UNKNOWN_TOPIC_OR_PARTITION]));
        assert_eq!(member.committed("t").await.0, -1);
        member.switch_group("absent".to_owned());
        assert_eq!(member.delete_offsets("t").await, Err(GROUP_ID_NOT_FOUND));
        // This group has only the offsets of a consumer that uses manual assignment.
        let mut manual = Member::connect(&broker, "alone").await;
        assert_eq!(manual.commit("t", 7, "").await, 0);
        assert_eq!(manual.delete_offsets("t").await, Ok([0, UNKNOWN_TOPIC_OR_PARTITION]));
        assert_eq!(manual.describe().await.0, "Empty");
        assert_eq!(manual.delete_group().await, 0);
    });
}

#[test]
fn offset_retention_starts_when_last_member_leaves() {
    let settings = [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "1")];
    simulate(&SimDisk::new(1), &settings, async |broker| {
        create_topic(&broker).await;
        let mut member = Member::join_as_sole_member(&broker, GROUP).await;
        assert_eq!(member.commit("t", 7, "").await, 0);
        for _ in 0..13 {
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(member.heartbeat().await, 0);
        }
        assert_eq!(member.leave().await, 0);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(member.committed("t").await.0, 7);
    });
}

/// A new offset commit must be kept whether it arrives just before, during or just after the expiration of the group's
/// old offsets.
#[test]
fn commit_concurrent_with_offset_expiration_is_kept() {
    const GROUPS: usize = 60;
    const RETENTION: Duration = Duration::from_secs(60);
    const EARLY: Duration = Duration::from_millis(90);
    let settings = [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "7")];
    for shift_ms in 0..5 {
        let expired = simulate(&SimDisk::new(1), &settings, async move |broker| {
            create_topic(&broker).await;
            let mut committer = Member::connect(&broker, GROUP).await;
            let group = |n: usize| format!("group-{n}");
            let mut committed = Vec::new();
            for n in 0..=GROUPS {
                committer.switch_group(group(n));
                assert_eq!(committer.commit("t", 7, "").await, 0);
                committed.push(tokio::time::Instant::now());
            }
            // Each group commits again at about the time that its first commit expires. This loop is slower than the
            // one above, so the delay between the two commits grows with each group. The groups thus cover a range of
            // timings around the expiry.
            for (n, committed) in committed.iter().enumerate().take(GROUPS) {
                committer.switch_group(group(n));
                tokio::time::sleep_until(*committed + RETENTION - EARLY + Duration::from_millis(shift_ms)).await;
                assert_eq!(committer.commit("t", 8, "").await, 0);
                assert_eq!(
                    committer.committed("t").await.0,
                    8,
                    "the new commit of group {n} was lost (shift {shift_ms} ms)"
                );
            }
            committer.switch_group(group(GROUPS));
            committer.committed("t").await.0 == -1
        });
        assert!(expired, "the offset that was not committed again should have expired");
    }
}

/// An OffsetDelete request races with a member joining the group. The member subscribes to the topic by joining, so the
/// request must not remove any offset that the member commits afterward.
#[test]
fn offset_delete_concurrent_with_join_keeps_new_commits() {
    const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;
    let (mut deleted, mut rejected) = (0, 0);
    for wait_ms in 0..30 {
        let result = simulate(&SimDisk::new(1), &[], async move |broker| {
            create_topic(&broker).await;
            let (mut member, mut other) =
                (Member::connect(&broker, GROUP).await, Member::connect(&broker, GROUP).await);
            assert_eq!(other.commit("t", 5, "").await, 0);
            let joining = async {
                tokio::time::sleep(Duration::from_millis(10)).await;
                member.begin_join().await;
                member.end_join().await;
                member.begin_sync(&[(&member.member_id(), "all")]).await;
                assert_eq!(member.end_sync().await, (0, "all".into()));
                assert_eq!(member.commit("t", 7, "").await, 0);
            };
            let deleting = async {
                tokio::time::sleep(Duration::from_millis(wait_ms)).await;
                other.delete_offsets("t").await
            };
            let ((), result) = tokio::join!(joining, deleting);
            assert_eq!(member.committed("t").await.0, 7, "{result:?} after {wait_ms} ms");
            result
        });
        match result {
            Ok([0, _]) => deleted += 1,
            Ok([GROUP_SUBSCRIBED_TO_TOPIC, _]) => rejected += 1,
            other => panic!("{other:?} after {wait_ms} ms"),
        }
    }
    assert!(
        deleted > 0 && rejected > 0,
        "both orders should occur: {deleted} deletions ran before the join and {rejected} after it"
    );
}

#[test]
fn timer_of_deleted_group_does_not_affect_recreated_group() {
    simulate(&SimDisk::new(1), &[], async |broker| {
        create_topic(&broker).await;
        let mut first = Member::join_as_sole_member(&broker, GROUP).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(first.leave().await, 0);
        assert_eq!(first.delete_group().await, 0);
        let mut second = Member::join_as_sole_member(&broker, GROUP).await;
        // This waits past the first member's session timeout, but not past the second member's.
        tokio::time::sleep(Duration::from_millis(9_800)).await;
        assert_eq!(second.heartbeat().await, 0);
        tokio::time::sleep(Duration::from_millis(10_200)).await;
        assert_eq!(
            second.heartbeat().await,
            UNKNOWN_MEMBER_ID,
            "the recreated group should have its own session timer"
        );
    });
}
