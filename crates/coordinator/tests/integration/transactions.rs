//! Tests of the transaction coordinator. A number in a test's name is the Apache Kafka issue that it reproduces.

use chronik_coordinator::transaction::{Marker, Resolution, due_markers, is_after, resolve_unexplained, verify};
use chronik_metadata::error::GroupError;
use chronik_metadata::error::TransactionError::*;
use chronik_metadata::image::{MAX_ENDED_TRANSACTIONS, Producer};
use chronik_metadata::record::{QuorumMember, TopicPartitions};
use chronik_metadata::request::TransactionOperation::{Abort, Init, ReportMarkers};
use chronik_metadata::request::TransactionVersion::{V1, V2};
use chronik_metadata::request::*;
use chronik_metadata::{features, snapshot};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::transaction_fixture::*;

const LAST_EPOCH: i16 = 32_766;

/// Returns a cluster in which the ID `x` has an open transaction on partition 0.
fn open_at(epoch: i16) -> (Cluster, Producer) {
    let mut cluster = Cluster::new();
    let producer = cluster.init_at("x", epoch, 0);
    cluster.ok(add("x", producer, 0));
    (cluster, producer)
}

fn at(producer: Producer, epoch: i16) -> Producer {
    Producer { epoch, ..producer }
}

fn due(cluster: &Cluster, producer: Producer, last_marker: i32) -> Vec<(i16, i32, bool)> {
    let markers = due_markers(cluster.image(), key(0), producer.id, last_marker);
    markers.map(|marker| (marker.producer.epoch, marker.sequence, marker.is_commit)).collect()
}

#[test]
fn init_validates_its_request() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.run(init("", None)), Err(EmptyId));
    for timeout_ms in [0, 900_001] {
        assert_eq!(
            cluster.run(Init(InitProducer { timeout_ms, ..init_as("a", "x", None) })),
            Err(InvalidTimeout(900_000))
        );
    }
    assert_eq!(cluster.image().finalized_level(features::TRANSACTION_VERSION), 2);
}

#[test]
fn init_fences_earlier_producers_and_can_be_retried() {
    let mut cluster = Cluster::new();
    let first = cluster.ok(init("x", None));
    assert_eq!((first.epoch, cluster.state("x").state_name()), (0, "Empty"));
    assert_eq!(cluster.run_all(vec![init("x", Some(first)); 2]), [Ok(at(first, 1)), Ok(at(first, 1))]);
    cluster.ok(add("x", at(first, 1), 0));
    assert_eq!((cluster.run(init("x", Some(first))), cluster.state("x").state_name()), (Err(Fenced), "Ongoing"));
    assert_eq!(cluster.ok(init("x", None)), at(first, 3));
    assert_eq!((due(&cluster, first, -1), cluster.state("x").state_name()), (vec![(2, 0, false)], "PrepareAbort"));
    for epoch in [1, 2, 4] {
        assert_eq!(cluster.run(init("x", Some(at(first, epoch)))), Err(Fenced));
    }
    assert_eq!(cluster.run(add("x", Producer { id: 99, epoch: 3 }, 0)), Err(UnknownProducer));
}

#[test]
fn end_without_an_open_transaction_responds_like_kafka() {
    // The columns are an abort and a commit with the previous epoch, and then with the current one.
    for (version, last, expected) in [
        (V1, None, [Err(Fenced), Err(Fenced), Err(InvalidState), Err(InvalidState)]),
        (V1, Some(false), [Err(Fenced), Err(Fenced), Ok(0), Err(InvalidState)]),
        (V1, Some(true), [Err(Fenced), Err(Fenced), Err(InvalidState), Ok(0)]),
        (V2, None, [Err(Fenced), Err(Fenced), Ok(1), Err(InvalidState)]),
        (V2, Some(false), [Ok(0), Err(InvalidState), Ok(1), Err(InvalidState)]),
        (V2, Some(true), [Err(InvalidState), Ok(0), Ok(1), Err(InvalidState)]),
    ] {
        let bumps = [(-1, false), (-1, true), (0, false), (0, true)].map(|(delta, commit)| {
            let (mut cluster, producer) = open_at(5);
            let current = cluster.ok(last.map_or(init("x", None), |commit| end("x", producer, commit, version)));
            cluster.run(end("x", at(current, current.epoch + delta), commit, version)).map(|p| p.epoch - current.epoch)
        });
        assert_eq!(bumps, expected, "{version:?} after {last:?}");
    }
}

#[test]
fn flink_40689_commit_of_version_2_can_be_repeated_in_version_1() {
    for epoch in [0, LAST_EPOCH] {
        let (mut cluster, producer) = open_at(epoch);
        let next = cluster.ok(end("x", producer, true, V2));
        cluster.fail_over();
        assert_eq!(cluster.run(end("x", producer, true, V1)), Ok(next));
        assert_eq!(cluster.run(end("x", producer, false, V1)), Err(Fenced));
    }
}

#[test]
fn kafka_17754_late_end_does_not_end_the_next_transaction() {
    let (mut cluster, producer) = open_at(0);
    let next = cluster.ok(end("x", producer, true, V2));
    cluster.ok(add("x", next, 0));
    assert_eq!(cluster.run(end("x", producer, true, V2)), Err(Fenced));
    assert!(cluster.image().is_in_transaction(next, key(0)));
}

#[test]
fn kafka_14884_and_15449_nothing_joins_an_aborted_transaction() {
    for (version, error) in [(V1, NotInTransaction), (V2, Fenced)] {
        let (mut cluster, producer) = open_at(0);
        cluster.ok(add_group("x", producer));
        cluster.ok(stage("x", producer, 5, version));
        assert_eq!(verify(cluster.image(), "x", producer, key(0)), Ok(()));
        cluster.ok(end("x", producer, false, version));
        assert_eq!(verify(cluster.image(), "x", producer, key(0)), Err(error.clone()));
        assert_eq!(cluster.run(stage("x", producer, 6, version)), Err(error));
        assert_eq!((cluster.image().has_pending_offsets(GROUP), cluster.committed()), (false, None));
    }
}

#[test]
fn kafka_18575_19446_and_18227_markers_separate_transactions_that_overlap() {
    let (mut cluster, producer) = open_at(0);
    let second = cluster.ok(end("x", producer, true, V2));
    let offset = cluster.image().offset();
    cluster.ok(add("x", second, 0));
    let third = cluster.ok(end("x", second, false, V2));
    cluster.ok(add("x", third, 0));
    assert_eq!(due(&cluster, producer, -1), [(1, 0, true), (2, 1, false)]);
    assert_eq!((due(&cluster, producer, 0), due(&cluster, producer, 1)), (vec![(2, 1, false)], vec![]));
    assert!(cluster.image().ended_transactions_after(offset).map(|ended| ended.sequence).eq([1]));
    assert!(is_after(0, i32::MAX) && !is_after(i32::MAX, 0));
}

#[test]
fn kafka_18464_empty_abort_after_a_commit_does_not_fence() {
    let (mut cluster, producer) = open_at(0);
    let next = cluster.ok(end("x", producer, true, V2));
    assert_eq!(cluster.run_all(vec![end("x", next, false, V2); 2]), [Ok(at(producer, 2)), Ok(at(producer, 2))]);
    assert_eq!(due(&cluster, producer, -1), [(1, 0, true)]);
}

#[test]
fn kafka_18660_commit_and_retry_at_the_last_epoch_return_the_new_producer_id() {
    let (mut cluster, producer) = open_at(LAST_EPOCH);
    let next = cluster.ok(end("x", producer, true, V2));
    assert!(next.id > producer.id && next.epoch == 0 && cluster.image().next_producer_id() > next.id);
    assert_eq!(cluster.run(end("x", producer, true, V2)), Ok(next));
    assert_eq!(due(&cluster, producer, -1), [(i16::MAX, 0, true)]);
}

#[test]
fn kafka_19367_and_20090_fencing_at_the_last_epoch_leaves_the_id_usable() {
    for (epoch, times_out) in [(LAST_EPOCH, false), (LAST_EPOCH, true), (LAST_EPOCH - 1, false)] {
        let (mut cluster, producer) = open_at(epoch);
        cluster.advance(if times_out { TIMEOUT_MS.into() } else { 0 });
        let next = cluster.ok(init("x", times_out.then_some(producer)));
        assert_ne!(next.id, producer.id);
        assert_eq!(due(&cluster, producer, -1), [(epoch + 1, 0, false)]);
        cluster.ok(add("x", next, 0));
        cluster.ok(end("x", next, true, V2));
    }
}

#[test]
fn kafka_9666_failed_fencing_writes_raise_the_epoch_once() {
    let (mut cluster, producer) = open_at(0);
    let committed = cluster.image().clone();
    for _ in 0..3 {
        let batch = Transactions::new(vec![init("x", Some(producer))]);
        chronik_coordinator::transaction::handle(&mut cluster.controller, &cluster.settings, 0, &batch);
        cluster.controller.reset(committed.clone());
    }
    assert_eq!(cluster.ok(init("x", Some(producer))), at(producer, 1));
}

#[test]
fn kafka_13099_entries_stay_within_their_limit() {
    let mut cluster = Cluster::new();
    cluster.config.limits.max_entry_bytes = 2_000;
    cluster.fail_over();
    let results = cluster.run_all((0..300).map(|n| init(&format!("id-{n}"), None)).collect());
    assert!(results[0].is_ok() && results[299] == Err(EntryFull));
    for number in 0..300 {
        cluster.ok(init(&format!("id-{number}"), None));
    }
    assert_eq!(cluster.advance(cluster.settings.id_expiration_ms - 1), 0);
    assert!(cluster.advance(1) > 1);
    assert_eq!((cluster.image().transactional_id_count(), cluster.image().transaction_usage(None).ids), (0, 0));
}

#[test]
fn kafka_19163_pending_offsets_prevent_expiry_but_not_deletion() {
    for deletes_group in [false, true] {
        let (mut cluster, producer) = open_at(0);
        let remove = |only_without_offsets| {
            Request::RemoveGroups(RemoveGroups { group_ids: vec![GROUP.into()], only_without_offsets })
        };
        let delete = |committed_until_ms| {
            let topics = TopicPartitions::from_keys(&[key(0)]);
            Request::DeleteOffsets(DeleteOffsets { group_id: GROUP.into(), topics, committed_until_ms })
        };
        cluster.ok(stage("x", producer, 4, V2));
        cluster.request(remove(true));
        let producer = cluster.ok(end("x", producer, true, V2));
        cluster.ok(stage("x", producer, 5, V2));
        cluster.request(delete(cluster.now_ms));
        assert_eq!((cluster.committed(), cluster.is_unstable(0)), (Some(4), true));
        cluster.request(if deletes_group { remove(false) } else { delete(i64::MAX) });
        cluster.ok(end("x", producer, true, V2));
        assert_eq!(cluster.committed(), None);
    }
}

#[test]
fn kafka_16352_10080_and_19999_markers_complete_once_across_failovers() {
    let (mut cluster, producer) = open_at(0);
    cluster.ok(add("x", producer, 1));
    cluster.ok(end("x", producer, true, V2));
    let [first, second] = [0, 1].map(|index| marker(index, producer.id, 0));
    cluster.ok(ReportMarkers(vec![first, ReplicatedMarker { leader_epoch: LeaderEpoch(-1), ..second }]));
    cluster.fail_over();
    assert_eq!(cluster.state("x").state_name(), "PrepareCommit");
    assert!(cluster.run_all(vec![ReportMarkers(vec![second, first]); 2]).iter().all(Result::is_ok));
    assert_eq!(cluster.state("x").state_name(), "CompleteCommit");
}

#[test]
fn kafka_17507_offsets_of_the_next_transaction_stay_pending() {
    let (mut cluster, p) = open_at(0);
    let batch = vec![stage("x", p, 1, V2), end("x", p, true, V2), stage("x", at(p, 1), 2, V2)];
    assert!(cluster.run_all(batch).iter().all(Result::is_ok));
    cluster.report_all();
    assert_eq!((cluster.committed(), cluster.is_unstable(0)), (Some(1), true));
}

#[test]
fn kafka_20716_lost_marker_gets_the_retained_outcome_only_if_it_is_unambiguous() {
    let (mut cluster, producer) = open_at(0);
    let resolve = |cluster: &Cluster, last_marker| resolve_unexplained(cluster.image(), key(0), producer, last_marker);
    let retained = |epoch, sequence| {
        Some(Resolution::Retained(Marker { producer: at(producer, epoch), sequence, is_commit: true }))
    };
    let unknown = Some(Resolution::Unknown(Marker { producer, sequence: -1, is_commit: false }));
    assert_eq!(resolve(&cluster, -1), None);
    cluster.ok(end("x", producer, true, V1));
    assert_eq!(resolve(&cluster, -1), None);
    cluster.report_all();
    assert_eq!(resolve(&cluster, -1), retained(0, 0));
    cluster.ok(add("x", producer, 0));
    let next = cluster.ok(end("x", producer, true, V2));
    cluster.report_all();
    assert_eq!((resolve(&cluster, -1), resolve(&cluster, 0)), (unknown, retained(1, 1)));
    cluster.ok(add("x", next, 0));
    cluster.ok(end("x", next, true, V2));
    assert_eq!(resolve(&cluster, -1), unknown, "the marker of a later epoch must not commit the records");
}

#[test]
fn transaction_times_out_neither_early_nor_late_if_the_clock_goes_back() {
    let (mut cluster, _) = open_at(0);
    cluster.now_ms -= 3_600_000;
    assert_eq!((cluster.advance(0), cluster.advance(i64::from(TIMEOUT_MS) - 1)), (0, 0));
    assert_eq!((cluster.advance(2_000), cluster.state("x").state_name()), (1, "PrepareAbort"));
}

#[test]
fn timeouts_and_administrators_abort_and_fence() {
    let (mut cluster, producer) = open_at(0);
    assert_eq!(cluster.image().oldest_transaction_start_ms(), Some(cluster.now_ms));
    assert_eq!((cluster.advance(i64::from(TIMEOUT_MS) - 1), cluster.advance(1)), (0, 1));
    assert_eq!(cluster.run(end("x", producer, true, V1)), Err(Fenced));
    assert_eq!(cluster.advance(cluster.settings.id_expiration_ms), 0, "an ID that awaits markers does not expire");
    let next = cluster.ok(end("x", producer, false, V2));
    cluster.ok(add("x", next, 0));
    assert_eq!(cluster.run(Abort { transactional_id: "x".into(), producer: Some(producer) }), Err(Fenced));
    assert_eq!(cluster.ok(Abort { transactional_id: "x".into(), producer: None }), at(producer, 2));
    assert_eq!(cluster.image().oldest_transaction_start_ms(), None);
}

#[test]
fn limits_evict_the_oldest_finished_id_of_the_same_owner_first() {
    let (mut cluster, _) = open_at(0);
    (cluster.settings.max_ids, cluster.settings.max_ids_per_owner) = (4, 3);
    for (owner, id, expected) in [
        ("bob", "b", "bx"),
        ("alice", "d", "bdx"),
        ("alice", "c", "bcdx"),
        ("alice", "e", "bcex"),
        ("bob", "f", "cefx"),
        ("carol", "g", "efgx"),
    ] {
        cluster.advance(1);
        cluster.ok(Init(init_as(owner, id, None)));
        assert_eq!(cluster.image().transactional_ids().map(|state| state.id()).collect::<String>(), expected);
    }
    cluster.ok(add("e", cluster.state("e").producer(), 0));
    cluster.settings.max_ids_per_owner = 2;
    assert_eq!(cluster.run(init("h", None)), Err(TooManyIds(2)));
}

#[test]
fn owner_with_few_ids_keeps_them_when_the_cluster_is_full() {
    let (mut cluster, _) = open_at(0);
    cluster.settings.max_ids = 32;
    for checkpoint in 0..31 {
        cluster.ok(Init(init_as("flink", &format!("sink-{checkpoint}"), None)));
    }
    cluster.advance(1);
    for id in ["a", "b"] {
        cluster.ok(Init(init_as("bob", id, None)));
    }
    assert_eq!([Some("bob"), None].map(|owner| cluster.image().transaction_usage(owner).ids), [2, 32]);
}

#[test]
fn version_1_adds_a_partition_again_only_after_its_marker_is_reported() {
    let (mut cluster, producer) = open_at(0);
    cluster.ok(end("x", producer, true, V1));
    assert_eq!(cluster.run(add("x", producer, 0)), Err(AwaitsMarkers));
    cluster.ok(add("x", producer, 1));
    assert_eq!(cluster.run(add("x", producer, 0)), Err(AwaitsMarkers));
    cluster.report_all();
    cluster.ok(add("x", producer, 0));
}

#[test]
fn sizes_and_ended_transactions_are_bounded() {
    let (mut cluster, mut producer) = open_at(0);
    assert!(matches!(cluster.run(add("x", producer, PARTITIONS)), Err(UnknownPartition(..))));
    for _ in 0..MAX_ENDED_TRANSACTIONS {
        cluster.ok(add("x", producer, 0));
        producer = cluster.ok(end("x", producer, true, V2));
    }
    assert_eq!(cluster.run(add("x", producer, 1)), Err(AwaitsMarkers));
    cluster.report_all();
    cluster.ok(add("x", producer, 0));
    cluster.settings.max_bytes_per_owner = 32;
    assert_eq!(cluster.run(add("x", producer, 1)), Err(OwnerOverLimit(32)));
    cluster.settings.max_transaction_bytes = 600;
    assert_eq!(cluster.run(stage("x", producer, 1, V2)), Err(TooLarge(600)));
}

#[test]
fn staged_offsets_need_the_coordinator_and_count_toward_the_budget() {
    let (mut cluster, producer) = open_at(0);
    let request = staging("x", producer, 1, V2);
    let moved = StageOffsets { broker_id: BrokerId(2), ..request.clone() };
    assert_eq!(cluster.run(TransactionOperation::StageOffsets(moved)), Err(Group(GroupError::NotCoordinator)));
    let with_budget = |bytes| {
        TransactionOperation::StageOffsets(StageOffsets { budget: Some(("bob".into(), bytes)), ..request.clone() })
    };
    assert_eq!(cluster.run(with_budget(575)), Err(Group(GroupError::OverBudget(576))));
    assert!(cluster.run_all(vec![with_budget(576); 2]).iter().all(Result::is_ok));
    assert_eq!(cluster.image().group_bytes_of("bob"), 576);
    cluster.ok(end("x", producer, true, V2));
    assert_eq!(cluster.image().group_bytes_of("bob"), 576);
}

#[test]
fn pending_offsets_reserve_their_group_and_overwrite_without_a_budget() {
    let (mut cluster, producer) = open_at(0);
    let stage_in = |letter: &str, producer: Producer| {
        let group_id = letter.repeat(32_000);
        let budget = Some(("bob".to_owned(), 100_000));
        TransactionOperation::StageOffsets(StageOffsets { group_id, budget, ..staging("x", producer, 1, V2) })
    };
    cluster.ok(stage_in("a", producer));
    assert_eq!(cluster.run(stage_in("b", producer)), Err(Group(GroupError::OverBudget(2 * 64_320))));
    let next = cluster.ok(end("x", producer, true, V2));
    assert_eq!(cluster.image().group_bytes_of("bob"), 64_320);
    cluster.ok(stage_in("a", next));
}

#[test]
fn long_transactional_id_is_charged_as_often_as_a_snapshot_repeats_it() {
    let mut cluster = Cluster::new();
    let id = "x".repeat(32_000);
    let producer = cluster.ok(init(&id, None));
    for group_id in (0..50).map(|number| format!("group-{number}")) {
        cluster.ok(TransactionOperation::AddGroup { transactional_id: id.clone(), producer, group_id });
    }
    let charged_bytes = cluster.image().transaction_usage(None).bytes as usize;
    assert!(snapshot::encode(cluster.image()).len() < charged_bytes + 2 * id.len());
}

#[test]
fn large_transactions_keep_their_index_through_commits_and_snapshots() {
    let mut cluster = Cluster::new();
    let mut producers = Vec::new();
    for (id, step) in [("x", 2), ("y", 3)] {
        let producer = cluster.ok(init(id, None));
        for index in (0..1_500).filter(|index| index % step == 0) {
            let mut request = staging(id, producer, 1, V2);
            request.topics[0].1[0].partition = key(index).index;
            cluster.ok(TransactionOperation::StageOffsets(request));
        }
        producers.push(producer);
    }
    assert!((0..1_500).all(|index| cluster.is_unstable(index) == (index % 2 == 0 || index % 3 == 0)));

    cluster.fail_over();
    cluster.ok(end("y", producers[1], true, V2));
    assert!((0..1_500).all(|index| cluster.is_unstable(index) == (index % 2 == 0 && index % 3 != 0)));

    cluster.request(Request::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Id(TOPIC)] }));
    assert_eq!((cluster.image().has_pending_offsets(GROUP), cluster.image().group_bytes_of("alice")), (false, 0));
    cluster.fail_over();
}

#[test]
fn deleted_topic_leaves_all_transactions() {
    let (mut cluster, producer) = open_at(0);
    let next = cluster.ok(end("x", producer, true, V2));
    cluster.ok(add("x", next, 0));
    cluster.ok(stage("x", next, 1, V2));
    cluster.request(Request::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Id(TOPIC)] }));
    assert!(!cluster.image().has_pending_offsets(GROUP));
    cluster.ok(end("x", next, true, V2));
    assert_eq!((cluster.state("x").state_name(), cluster.committed()), ("CompleteCommit", None));
}

#[test]
fn quorum_recovery_aborts_transactions_and_replaces_producer_ids() {
    let (mut cluster, producer) = open_at(LAST_EPOCH);
    let before = cluster.image().next_producer_id();
    cluster.append(&cluster.image().recover_quorum(&QuorumMember::default(), Offset(100)));
    assert_eq!(due(&cluster, producer, -1), [(i16::MAX, 0, false)]);
    assert!((before + 1_000..cluster.image().next_producer_id()).contains(&cluster.state("x").producer().id));
    assert_eq!(cluster.run(init("x", Some(producer))), Err(Fenced));
    cluster.fail_over();
}
