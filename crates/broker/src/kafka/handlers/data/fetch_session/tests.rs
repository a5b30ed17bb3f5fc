//! Tests for fetch session state, limits and eviction.

use chronik_protocol::Uuid;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use chronik_protocol::types::{MAX_TOPIC_NAME, Offset};

use super::targets::partition_bytes;
use super::*;
use crate::kafka::handlers::wire_name;
use crate::partitions::Watches;

/// The number of partitions of the topic `t` that fit into a [`cache`].
const MAX_TOTAL_PARTITIONS: usize = 5 * MAX_PARTITIONS;

fn cache(max_sessions: usize) -> FetchSessions {
    FetchSessions::with_max_bytes(max_sessions, MAX_TOTAL_PARTITIONS * partition_bytes("t"), Random::from_seed(1))
}

fn owner() -> SessionOwner {
    (Arc::new(Principal::user("alice")), 0)
}

fn request(id: i32, epoch: i32, partitions: &[i32], forgotten: &[i32]) -> FetchRequest {
    let requested = partitions.iter().map(|&p| FetchPartition::default().with_partition(p)).collect();
    let topics = if partitions.is_empty() {
        vec![]
    } else {
        vec![FetchTopic::default().with_topic(wire_name("t")).with_partitions(requested)]
    };
    let forgotten = vec![ForgottenTopic::default().with_topic(wire_name("t")).with_partitions(forgotten.to_vec())];
    FetchRequest::default()
        .with_session_id(id)
        .with_session_epoch(epoch)
        .with_topics(topics)
        .with_forgotten_topics_data(forgotten)
}

/// Returns the partitions that need to be read, in order.
fn pending(targets: &Targets) -> Vec<&Target> {
    targets
        .pending()
        .into_iter()
        .map(|position| targets.get(position).expect("pending position should exist"))
        .collect()
}

fn indexes(kind: &mut FetchKind) -> Vec<i32> {
    pending(kind.targets()).iter().map(|target| target.key.index.0).collect()
}

fn sent_offsets(high_watermark: i64) -> LastSentOffsets {
    LastSentOffsets {
        high_watermark: Offset(high_watermark),
        last_stable: Offset(high_watermark),
        log_start: Offset(0),
    }
}

fn create_at(sessions: &FetchSessions, partitions: &[i32], now_ms: u64) -> i32 {
    create_from(sessions, request(0, 0, partitions, &[]), false, now_ms)
}

fn create_from(sessions: &FetchSessions, request: FetchRequest, by_topic_id: bool, now_ms: u64) -> i32 {
    let Ok(FetchKind::New(mut targets)) = sessions.begin(&owner(), request, by_topic_id, now_ms) else {
        panic!("expected a new session")
    };
    for position in targets.pending() {
        targets.record_sent(position, sent_offsets(5), false);
    }
    sessions.create(owner(), "User:alice".into(), targets, by_topic_id, false, now_ms)
}

fn create(sessions: &FetchSessions, partitions: &[i32]) -> i32 {
    create_at(sessions, partitions, 0)
}

impl FetchSessions {
    fn cached_partitions(&self) -> usize {
        self.bytes() / partition_bytes("t")
    }
}

#[test]
fn duplicate_partition_keeps_position_and_uses_last_offset() {
    let offsets = |offsets: &[i64]| {
        let mut request = request(0, 0, &[7, 8, 7], &[]);
        request.topics.push(request.topics[0].clone());
        let requested = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        requested.zip(offsets).for_each(|(partition, offset)| partition.fetch_offset = *offset);
        request
    };
    let targets = Targets::from_request(&offsets(&[1, 2, 3, 4, 5, 6]));
    assert!(pending(&targets).iter().map(|t| (t.key.index.0, t.request.fetch_offset)).eq([(7, 6), (8, 5)]));
}

#[test]
fn session_adds_forgets_and_rotates_partitions() {
    let sessions = cache(10);
    let id = create(&sessions, &[0, 1, 2]);
    assert_ne!(id, 0);
    let mut kind =
        sessions.begin(&owner(), request(id, 1, &[3], &[1]), false, 0).expect("session should accept epoch 1");
    assert_eq!(indexes(&mut kind), [0, 2, 3]);
    let positions = kind.targets().pending();
    let mut record =
        |index: usize, offsets, has_records| kind.targets().record_sent(positions[index], offsets, has_records);
    assert!(!record(0, sent_offsets(5), false), "an unchanged partition should be omitted");
    assert!(record(1, sent_offsets(6), false), "a high watermark change should be sent");
    assert!(record(2, sent_offsets(5), false), "a newly added partition should be sent");
    assert!(record(0, sent_offsets(5), true), "a partition with records should be sent");
    drop(kind);
    let mut kind = sessions.begin(&owner(), request(id, 2, &[], &[]), false, 0).expect("session should accept epoch 2");
    assert_eq!(indexes(&mut kind), [2, 3, 0], "a partition that returned records should move to the end");
}

#[test]
fn session_reads_only_changed_or_requested_partitions() {
    let sessions = cache(10);
    let id = create(&sessions, &[0, 1, 2, 3]);
    let partitions: [Arc<Watches>; 4] = Default::default();
    let mut kind = sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).expect("session should accept epoch 1");
    let targets = kind.targets();
    for (position, partition) in targets.pending().into_iter().zip(&partitions) {
        let watch = partition.add(targets.waiter(), position);
        targets.get_mut(position).expect("pending position should exist").watch = Some(watch);
        targets.mark_up_to_date(position);
    }
    assert!(indexes(&mut kind).is_empty());
    drop(kind);
    // Partition 2 changes between two fetches.
    partitions[2].notify();
    let mut kind =
        sessions.begin(&owner(), request(id, 2, &[1], &[3]), false, 0).expect("session should accept epoch 2");
    partitions[3].notify();
    kind.targets().collect_changes();
    assert_eq!(indexes(&mut kind), [1, 2], "forgotten partition 3 should not be read");
}

#[test]
fn session_serves_one_fetch_at_a_time() {
    let sessions = cache(10);
    let id = create(&sessions, &[0]);
    let waiting = sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).expect("session should accept epoch 1");
    let error = |epoch| sessions.begin(&owner(), request(id, epoch, &[], &[]), false, 0).err();
    assert_eq!(error(2), Some(ErrorCode::InvalidFetchSessionEpoch));
    drop(waiting);
    assert_eq!(error(2), None);
}

#[test]
fn session_remembers_name_of_deleted_topic() {
    let with_id = |id, epoch, name: &str| {
        let mut request = request(id, epoch, &[0], &[]);
        request.topics[0].topic = wire_name(name);
        request.topics[0].topic_id = Uuid::from_u128(7);
        request
    };
    let sessions = cache(10);
    let id = create_from(&sessions, with_id(0, 0, ""), true, 0);
    let names = |epoch, name| match sessions.begin(&owner(), with_id(id, epoch, name), true, 0) {
        Ok(FetchKind::Incremental(open)) => {
            pending(&open.targets).iter().map(|t| t.name.to_string()).collect::<Vec<_>>()
        }
        _ => panic!("expected an incremental fetch"),
    };
    assert_eq!(names(1, ""), [""], "the partition should be matched by topic ID and not be added twice");
    assert_eq!(names(2, "t"), ["t"]);
    assert_eq!(names(3, ""), ["t"], "the name should be kept after the topic is deleted");
}

#[test]
fn session_exceeding_partition_limit_is_closed() {
    let sessions = cache(10);
    let id = create(&sessions, &[0]);
    let partitions: Vec<i32> = (1..MAX_PARTITIONS as i32).collect();
    assert!(sessions.begin(&owner(), request(id, 1, &partitions, &[]), false, 0).is_ok());
    let again = request(id, 2, &[0, 7], &[]);
    assert!(
        sessions.begin(&owner(), again, false, 0).is_ok(),
        "partitions already in the session should not count again"
    );
    let one_more = request(id, 3, &[MAX_PARTITIONS as i32], &[]);
    assert_eq!(sessions.begin(&owner(), one_more, false, 0).err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!((sessions.len(), sessions.cached_partitions()), (0, 0));
}

#[test]
fn overlong_topic_name_is_not_cached() {
    let long = "x".repeat(MAX_TOPIC_NAME + 1);
    let with_long_name = |id, epoch| {
        let mut request = request(id, epoch, &[0], &[]);
        request.topics[0].topic = wire_name(&long);
        request
    };
    let sessions = cache(10);
    assert_eq!(create_from(&sessions, with_long_name(0, 0), false, 0), 0);
    let id = create(&sessions, &[0]);
    let added = sessions.begin(&owner(), with_long_name(id, 1), false, 0);
    assert_eq!(added.err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!((sessions.len(), sessions.cached_partitions()), (0, 0));
}

#[test]
fn small_container_caches_ten_thousand_partitions_and_charges_their_names() {
    let fill = |name: &str| {
        let sessions = FetchSessions::new(1_000, Some(256 << 20), Random::from_seed(1));
        let mut full_fetch = request(0, 0, &Vec::from_iter(0..1_000), &[]);
        full_fetch.topics[0].topic = wire_name(name);
        let count = (0..100).take_while(|_| create_from(&sessions, full_fetch.clone(), false, 0) != 0).count();
        assert!(sessions.bytes() <= 16 << 20);
        count
    };
    assert!((10..fill("t")).contains(&fill(&"x".repeat(MAX_TOPIC_NAME))));
}

#[test]
fn total_cached_partitions_are_limited() {
    let sessions = cache(10);
    let partitions: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let mut ids: Vec<i32> = (0..6).map(|_| create(&sessions, &partitions)).collect();
    assert_eq!(ids.pop(), Some(0), "five full sessions should exhaust the partition budget");
    assert!(ids.iter().all(|id| *id != 0));
    let forget: Vec<i32> = (1..MAX_PARTITIONS as i32).collect();
    assert!(sessions.begin(&owner(), request(ids[0], 1, &[], &forget), false, 0).is_ok());
    assert_ne!(create(&sessions, &[0, 1]), 0, "forgetting partitions should free budget");
    assert!(sessions.begin(&owner(), request(ids[1], FINAL_EPOCH, &[], &[]), false, 0).is_ok());
    assert_eq!(sessions.cached_partitions(), 3 * MAX_PARTITIONS + 1 + 2);
}

#[test]
fn idle_session_is_evicted_when_partition_budget_is_full() {
    let sessions = cache(10);
    let partitions: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let ids: Vec<i32> = (0..5).map(|_| create(&sessions, &partitions)).collect();
    assert_eq!(create_at(&sessions, &[0], MIN_EVICTION_MS - 1), 0, "recently used sessions should not be evicted");
    for &id in &ids[1..] {
        assert!(
            sessions.begin(&owner(), request(id, 1, &[], &[]), false, 1).is_ok(),
            "existing sessions should work while the cache is full"
        );
    }
    assert_ne!(create_at(&sessions, &partitions, MIN_EVICTION_MS), 0, "the new session should evict the first one");
    let error = sessions.begin(&owner(), request(ids[0], 1, &[], &[]), false, MIN_EVICTION_MS).err();
    assert_eq!(error, Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!((sessions.len(), sessions.cached_partitions()), (5, MAX_TOTAL_PARTITIONS));
}

#[test]
fn no_eviction_if_new_session_would_still_not_fit() {
    let sessions = cache(10);
    let partitions: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let unused = create(&sessions, &[0]);
    (0..4).for_each(|_| assert_ne!(create_at(&sessions, &partitions, 1), 0));
    assert_ne!(create_at(&sessions, &partitions[1..], 1), 0);
    assert_eq!(create_at(&sessions, &[0, 1], MIN_EVICTION_MS), 0);
    assert!(sessions.begin(&owner(), request(unused, 1, &[], &[]), false, MIN_EVICTION_MS).is_ok());
}

#[test]
fn session_with_fetch_in_progress_is_not_evicted() {
    let sessions = cache(1);
    let id = create(&sessions, &[0]);
    let waiting = sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).expect("session should accept epoch 1");
    assert_eq!(create_at(&sessions, &[0], 2 * MIN_EVICTION_MS), 0);
    drop(waiting);
    assert_ne!(create_at(&sessions, &[0], 2 * MIN_EVICTION_MS), 0);
}

#[test]
fn full_session_can_replace_a_partition() {
    let sessions = cache(10);
    let partitions: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let id = create(&sessions, &partitions);
    let other = MAX_PARTITIONS as i32;
    let indexes_at = |epoch, added, forgotten| {
        let kind = sessions.begin(&owner(), request(id, epoch, &[added], &[forgotten]), false, 0);
        indexes(&mut kind.expect("replacing a partition should stay within the limit"))
    };
    let all = indexes_at(1, other, 0);
    assert_eq!((all.first(), all.last()), (Some(&1), Some(&other)));
    assert_eq!(
        indexes_at(2, 1, 1).first(),
        Some(&2),
        "a partition that is both requested and forgotten should be removed"
    );
}

#[test]
fn only_the_session_exceeding_the_budget_is_closed() {
    let sessions = cache(10);
    let partitions: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let ids: Vec<i32> = (0..4).map(|_| create(&sessions, &partitions)).collect();
    let (small, large) = (create(&sessions, &[0]), create(&sessions, &partitions[1..]));
    assert_eq!(sessions.cached_partitions(), MAX_TOTAL_PARTITIONS);
    let error = sessions.begin(&owner(), request(small, 1, &[1], &[]), false, 0).err();
    assert_eq!(error, Some(ErrorCode::FetchSessionIdNotFound));
    for id in [&ids[..], &[large]].concat() {
        assert!(sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).is_ok());
    }
    assert_eq!(sessions.cached_partitions(), MAX_TOTAL_PARTITIONS - 1);
}

#[test]
fn concurrent_fetches_never_exceed_partition_budget() {
    let sessions = cache(100);
    let partitions: Vec<i32> = (0..MAX_PARTITIONS as i32 - 1).collect();
    let ids: Vec<i32> = (0..5).map(|_| create(&sessions, &partitions)).collect();
    std::thread::scope(|scope| {
        for id in ids {
            let sessions = &sessions;
            scope.spawn(move || {
                let added = sessions.begin(&owner(), request(id, 1, &[MAX_PARTITIONS as i32], &[]), false, 0);
                assert!(added.is_ok(), "each session should have budget for one more partition");
            });
            scope.spawn(|| create(sessions, &partitions));
        }
    });
    assert_eq!(sessions.cached_partitions(), MAX_TOTAL_PARTITIONS, "the five sessions should use the entire budget");
    assert_eq!(sessions.len(), 5);
}

#[test]
fn wrong_session_id_epoch_or_topic_id_mode_is_rejected() {
    let sessions = cache(10);
    let id = create(&sessions, &[0]);
    let error = |r, by_id| sessions.begin(&owner(), r, by_id, 0).err();
    assert_eq!(error(request(id ^ 1, 1, &[], &[]), false), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(error(request(id, 2, &[], &[]), false), Some(ErrorCode::InvalidFetchSessionEpoch));
    assert_eq!(error(request(id, 1, &[], &[]), true), Some(ErrorCode::FetchSessionTopicIdError));
    assert_eq!(error(request(id, 1, &[], &[]), false), None, "rejected requests should not affect the session");
    assert_eq!(error(request(id, FINAL_EPOCH, &[], &[]), false), None);
    assert_eq!(
        error(request(id, 2, &[], &[]), false),
        Some(ErrorCode::FetchSessionIdNotFound),
        "the final epoch should have closed the session"
    );
}

#[test]
fn session_count_is_limited_and_epoch_wraps() {
    let sessions = cache(2);
    let first = create(&sessions, &[0]);
    let second = create(&sessions, &[0]);
    assert_eq!(create(&sessions, &[0]), 0, "recently used sessions should not be evicted");
    sessions
        .begin(&owner(), request(first, 1, &[], &[]), false, MIN_EVICTION_MS)
        .expect("first session should accept epoch 1");
    assert_ne!(create_at(&sessions, &[0], MIN_EVICTION_MS), 0);
    assert_eq!(sessions.len(), 2);
    assert_eq!(
        sessions.begin(&owner(), request(second, 1, &[], &[]), false, 0).err(),
        Some(ErrorCode::FetchSessionIdNotFound)
    );
    assert_eq!(next_epoch(i32::MAX), 1);
    assert_eq!(create(&cache(0), &[0]), 0, "a cache size of 0 should disable sessions");
}

#[test]
fn follower_evicts_consumer_session_but_not_another_follower() {
    let sessions = cache(1);
    let create_follower = || {
        sessions.create(owner(), "User:alice".into(), Targets::from_request(&request(0, 0, &[1], &[])), false, true, 0)
    };
    let id = create(&sessions, &[1]);
    let _waiting = sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).expect("the session should exist");
    assert_ne!(create_follower(), 0);
    assert_eq!((create(&sessions, &[1]), create_follower()), (0, 0));
}

#[test]
fn session_cannot_be_used_or_closed_by_another_principal_or_listener() {
    let sessions = cache(10);
    let id = create(&sessions, &[0]);
    for other in [(Arc::new(Principal::user("bob")), 0), (owner().0, 1)] {
        let error = |epoch| sessions.begin(&other, request(id, epoch, &[], &[]), false, 0).err();
        let not_found = Some(ErrorCode::FetchSessionIdNotFound);
        assert_eq!([1, 2, INITIAL_EPOCH, FINAL_EPOCH].map(error), [not_found, not_found, None, None]);
    }
    assert!(sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).is_ok());
}

#[test]
fn full_cache_is_shared_equally_between_principals() {
    // The first case reaches the limit on sessions, and the second the limit on partitions.
    for (max_sessions, size) in [(5, 1), (1_000, MAX_PARTITIONS as i32)] {
        let sessions = cache(max_sessions);
        let full_fetch = request(0, 0, &(0..size).collect::<Vec<_>>(), &[]);
        let fill = |user: &str| {
            let create = || sessions.create(owner(), user.into(), Targets::from_request(&full_fetch), false, false, 0);
            (0..10).take_while(|_| create() != 0).count()
        };
        assert_eq!(["User:alice", "User:bob", "User:alice"].map(fill), [5, 2, 0]);
    }
}

#[test]
fn busy_sessions_cannot_keep_other_principals_out() {
    let sessions = cache(1_000);
    let full_fetch = request(0, 0, &(0..MAX_PARTITIONS as i32).collect::<Vec<_>>(), &[]);
    let create =
        |user: &str| sessions.create(owner(), user.into(), Targets::from_request(&full_fetch), false, false, 0);
    let park = |id| sessions.begin(&owner(), request(id, 1, &[], &[]), false, 0).expect("the session should exist");
    let parked: Vec<_> = (0..5).map(|_| park(create("User:alice"))).collect();
    assert_ne!(create("User:bob"), 0);
    assert_eq!(sessions.len(), 5, "only one session should be evicted");
    drop(parked);
    assert_eq!(sessions.cached_partitions(), MAX_TOTAL_PARTITIONS);
}

#[test]
fn every_eviction_is_counted_and_logging_is_rate_limited() {
    let sessions = cache(2);
    let create = |now_ms| {
        create_at(&sessions, &[0], now_ms);
        (sessions.evictions.get(), sessions.next_log_ms.load(Ordering::Relaxed))
    };
    assert_eq!([0, 0, 1].map(create), [(0, 0); 3], "a session that is not cached is no eviction");
    let [first, later] = [MIN_EVICTION_MS, 2 * MIN_EVICTION_MS];
    let [first_end, later_end] = [first, later].map(|logged_ms| logged_ms + EVICTION_LOG_INTERVAL_MS);
    assert_eq!([first, first + 1, later].map(create), [(1, first_end), (2, first_end), (3, later_end)]);
}
