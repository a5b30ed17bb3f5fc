//! What sessions remember, and how much.

use chronik_protocol::Uuid;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use chronik_protocol::types::MAX_TOPIC_NAME;

use super::*;
use crate::handlers::wire_name;
use crate::partitions::Watches;

fn request(id: i32, epoch: i32, partitions: &[i32], forgotten: &[i32]) -> FetchRequest {
    let asked = partitions.iter().map(|&p| FetchPartition::default().with_partition(p)).collect();
    let topics = if partitions.is_empty() {
        vec![]
    } else {
        vec![FetchTopic::default().with_topic(wire_name("t")).with_partitions(asked)]
    };
    let forgotten = vec![ForgottenTopic::default().with_topic(wire_name("t")).with_partitions(forgotten.to_vec())];
    FetchRequest::default()
        .with_session_id(id)
        .with_session_epoch(epoch)
        .with_topics(topics)
        .with_forgotten_topics_data(forgotten)
}

/// The partitions to look at, in their order.
fn due(targets: &Targets) -> Vec<&Target> {
    targets.due().into_iter().map(|turn| targets.get(turn).expect("one of them")).collect()
}

fn indexes(kind: &mut FetchKind) -> Vec<i32> {
    due(kind.targets()).iter().map(|target| target.key.index).collect()
}

fn told(high_watermark: i64) -> Told {
    Told { high_watermark, log_start: 0 }
}

fn create_at(sessions: &FetchSessions, partitions: &[i32], now_ms: u64) -> i32 {
    create_from(sessions, request(0, 0, partitions, &[]), false, now_ms)
}

fn create_from(sessions: &FetchSessions, request: FetchRequest, by_topic_id: bool, now_ms: u64) -> i32 {
    let Ok(FetchKind::New(mut targets)) = sessions.begin(request, by_topic_id, now_ms) else { panic!("a new session") };
    for turn in targets.due() {
        targets.tell(turn, told(5), false);
    }
    sessions.create(targets, by_topic_id, false, now_ms)
}

fn create(sessions: &FetchSessions, partitions: &[i32]) -> i32 {
    create_at(sessions, partitions, 0)
}

impl FetchSessions {
    fn taken(&self) -> usize {
        self.places.0.load(Ordering::Relaxed)
    }
}

#[test]
fn a_partition_named_again_stays_in_its_place_and_is_asked_for_as_last_said() {
    let offsets = |offsets: &[i64]| {
        let mut request = request(0, 0, &[7, 8, 7], &[]);
        request.topics.push(request.topics[0].clone());
        let asked = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        asked.zip(offsets).for_each(|(asked, offset)| asked.fetch_offset = *offset);
        request
    };
    let targets = Targets::of(&offsets(&[1, 2, 3, 4, 5, 6]));
    assert!(due(&targets).iter().map(|t| (t.key.index, t.asked.fetch_offset)).eq([(7, 6), (8, 5)]));
}

#[test]
fn a_session_remembers_adds_forgets_and_rotates() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let id = create(&sessions, &[0, 1, 2]);
    assert_ne!(id, 0);
    let mut kind = sessions.begin(request(id, 1, &[3], &[1]), false, 0).expect("epoch 1 is next");
    assert_eq!(indexes(&mut kind), [0, 2, 3]);
    let turns = kind.targets().due();
    let mut tell = |place: usize, told, has_records| kind.targets().tell(turns[place], told, has_records);
    assert!(!tell(0, told(5), false), "nothing new");
    assert!(tell(1, told(6), false), "the high watermark moved");
    assert!(tell(2, told(5), false), "a partition just added is always told");
    assert!(tell(0, told(5), true), "records are news");
    drop(kind);
    let mut kind = sessions.begin(request(id, 2, &[], &[]), false, 0).expect("epoch 2 is next");
    assert_eq!(indexes(&mut kind), [2, 3, 0], "a partition that had records goes to the end");
}

#[test]
fn a_session_looks_at_what_changed_and_what_its_client_names() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let id = create(&sessions, &[0, 1, 2, 3]);
    let partitions: [Arc<Watches>; 4] = Default::default();
    let mut kind = sessions.begin(request(id, 1, &[], &[]), false, 0).expect("epoch 1 is next");
    let targets = kind.targets();
    for (turn, partition) in targets.due().into_iter().zip(&partitions) {
        let watch = partition.add(targets.waiter(), turn);
        targets.get_mut(turn).expect("one of them").watch = Some(watch);
        targets.settle(turn);
    }
    assert!(indexes(&mut kind).is_empty());
    drop(kind);
    // While no fetch is under way.
    partitions[2].tell();
    let mut kind = sessions.begin(request(id, 2, &[1], &[3]), false, 0).expect("epoch 2 is next");
    partitions[3].tell();
    kind.targets().note_changes();
    assert_eq!(indexes(&mut kind), [1, 2], "one is forgotten");
}

#[test]
fn a_session_serves_one_fetch_at_a_time() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let id = create(&sessions, &[0]);
    let waiting = sessions.begin(request(id, 1, &[], &[]), false, 0).expect("epoch 1 is next");
    let error = |epoch| sessions.begin(request(id, epoch, &[], &[]), false, 0).err();
    assert_eq!(error(2), Some(ErrorCode::InvalidFetchSessionEpoch));
    drop(waiting);
    assert_eq!(error(2), None);
}

#[test]
fn a_session_knows_what_a_topic_with_an_id_was_called() {
    let with_id = |id, epoch, name: &str| {
        let mut request = request(id, epoch, &[0], &[]);
        request.topics[0].topic = wire_name(name);
        request.topics[0].topic_id = Uuid::from_u128(7);
        request
    };
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let id = create_from(&sessions, with_id(0, 0, ""), true, 0);
    let names = |epoch, name| match sessions.begin(with_id(id, epoch, name), true, 0) {
        Ok(FetchKind::Incremental(open)) => due(&open.targets).iter().map(|t| t.name.to_string()).collect::<Vec<_>>(),
        _ => panic!("incremental"),
    };
    assert_eq!(names(1, ""), [""], "the same partition, whatever its topic is called");
    assert_eq!(names(2, "t"), ["t"]);
    assert_eq!(names(3, ""), ["t"], "the topic has gone");
}

#[test]
fn a_session_that_outgrows_its_bound_ends() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let id = create(&sessions, &[0]);
    let most: Vec<i32> = (1..MAX_PARTITIONS as i32).collect();
    assert!(sessions.begin(request(id, 1, &most, &[]), false, 0).is_ok());
    let again = request(id, 2, &[0, 7], &[]);
    assert!(sessions.begin(again, false, 0).is_ok(), "none is new");
    let one_more = request(id, 3, &[MAX_PARTITIONS as i32], &[]);
    assert_eq!(sessions.begin(one_more, false, 0).err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!((sessions.len(), sessions.taken()), (0, 0));
}

#[test]
fn a_name_longer_than_any_topics_is_not_remembered() {
    let long = "x".repeat(MAX_TOPIC_NAME + 1);
    let with_long_name = |id, epoch| {
        let mut request = request(id, epoch, &[0], &[]);
        request.topics[0].topic = wire_name(&long);
        request
    };
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    assert_eq!(create_from(&sessions, with_long_name(0, 0), false, 0), 0);
    let id = create(&sessions, &[0]);
    let added = sessions.begin(with_long_name(id, 1), false, 0);
    assert_eq!(added.err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!((sessions.len(), sessions.taken()), (0, 0));
}

#[test]
fn all_sessions_together_are_bounded() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let most: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let mut ids: Vec<i32> = (0..6).map(|_| create(&sessions, &most)).collect();
    assert_eq!(ids.pop(), Some(0), "five take all there is");
    assert!(ids.iter().all(|id| *id != 0));
    let forget: Vec<i32> = (1..MAX_PARTITIONS as i32).collect();
    assert!(sessions.begin(request(ids[0], 1, &[], &forget), false, 0).is_ok());
    assert_ne!(create(&sessions, &[0, 1]), 0, "there is room again");
    assert!(sessions.begin(request(ids[1], FINAL, &[], &[]), false, 0).is_ok());
    assert_eq!(sessions.taken(), 3 * MAX_PARTITIONS + 1 + 2);
}

#[test]
fn sessions_unused_for_long_make_room_for_the_partitions_of_a_new_one() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let most: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let ids: Vec<i32> = (0..5).map(|_| create(&sessions, &most)).collect();
    assert_eq!(create_at(&sessions, &[0], MIN_EVICTION_MS - 1), 0, "all are in use");
    for &id in &ids[1..] {
        assert!(sessions.begin(request(id, 1, &[], &[]), false, 1).is_ok(), "a full house does not disturb a session");
    }
    assert_ne!(create_at(&sessions, &most, MIN_EVICTION_MS), 0, "in the place of the first");
    let gone = sessions.begin(request(ids[0], 1, &[], &[]), false, MIN_EVICTION_MS).err();
    assert_eq!(gone, Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!((sessions.len(), sessions.taken()), (5, MAX_PARTITIONS_OF_ALL));
}

#[test]
fn no_session_ends_for_one_that_still_finds_no_room() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let most: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let unused = create(&sessions, &[0]);
    (0..4).for_each(|_| assert_ne!(create_at(&sessions, &most, 1), 0));
    assert_ne!(create_at(&sessions, &most[1..], 1), 0);
    assert_eq!(create_at(&sessions, &[0, 1], MIN_EVICTION_MS), 0);
    assert!(sessions.begin(request(unused, 1, &[], &[]), false, MIN_EVICTION_MS).is_ok());
}

#[test]
fn a_session_with_which_a_fetch_waits_stays() {
    let sessions = FetchSessions::new(1, Random::from_seed(1));
    let id = create(&sessions, &[0]);
    let waiting = sessions.begin(request(id, 1, &[], &[]), false, 0).expect("epoch 1 is next");
    assert_eq!(create_at(&sessions, &[0], 2 * MIN_EVICTION_MS), 0);
    drop(waiting);
    assert_ne!(create_at(&sessions, &[0], 2 * MIN_EVICTION_MS), 0);
}

#[test]
fn a_full_session_may_put_one_partition_in_the_place_of_another() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let most: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let id = create(&sessions, &most);
    let other = MAX_PARTITIONS as i32;
    let indexes_at = |epoch, asked, forgotten| {
        let kind = sessions.begin(request(id, epoch, &[asked], &[forgotten]), false, 0);
        indexes(&mut kind.expect("no more than before"))
    };
    let all = indexes_at(1, other, 0);
    assert_eq!((all.first(), all.last()), (Some(&1), Some(&other)));
    assert_eq!(indexes_at(2, 1, 1).first(), Some(&2), "both asked for and forgotten");
}

#[test]
fn a_session_that_finds_no_place_ends_and_no_other() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let most: Vec<i32> = (0..MAX_PARTITIONS as i32).collect();
    let ids: Vec<i32> = (0..4).map(|_| create(&sessions, &most)).collect();
    let (small, large) = (create(&sessions, &[0]), create(&sessions, &most[1..]));
    assert_eq!(sessions.taken(), MAX_PARTITIONS_OF_ALL);
    let refused = sessions.begin(request(small, 1, &[1], &[]), false, 0).err();
    assert_eq!(refused, Some(ErrorCode::FetchSessionIdNotFound));
    for id in [&ids[..], &[large]].concat() {
        assert!(sessions.begin(request(id, 1, &[], &[]), false, 0).is_ok());
    }
    assert_eq!(sessions.taken(), MAX_PARTITIONS_OF_ALL - 1);
}

#[test]
fn sessions_begun_at_once_never_exceed_the_bound() {
    let sessions = FetchSessions::new(100, Random::from_seed(1));
    let most: Vec<i32> = (0..MAX_PARTITIONS as i32 - 1).collect();
    let ids: Vec<i32> = (0..5).map(|_| create(&sessions, &most)).collect();
    std::thread::scope(|scope| {
        for id in ids {
            let sessions = &sessions;
            scope.spawn(move || {
                let added = sessions.begin(request(id, 1, &[MAX_PARTITIONS as i32], &[]), false, 0);
                assert!(added.is_ok(), "a place is left for each");
            });
            scope.spawn(|| create(sessions, &most));
        }
    });
    assert_eq!(sessions.taken(), MAX_PARTITIONS_OF_ALL, "the five have all");
    assert_eq!(sessions.len(), 5);
}

#[test]
fn wrong_ids_epochs_and_topic_kinds_are_refused() {
    let sessions = FetchSessions::new(10, Random::from_seed(1));
    let id = create(&sessions, &[0]);
    let error = |r, by_id| sessions.begin(r, by_id, 0).err();
    assert_eq!(error(request(id ^ 1, 1, &[], &[]), false), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(error(request(id, 2, &[], &[]), false), Some(ErrorCode::InvalidFetchSessionEpoch));
    assert_eq!(error(request(id, 1, &[], &[]), true), Some(ErrorCode::FetchSessionTopicIdError));
    assert_eq!(error(request(id, 1, &[], &[]), false), None, "refusals did not disturb it");
    assert_eq!(error(request(id, FINAL, &[], &[]), false), None);
    assert_eq!(error(request(id, 2, &[], &[]), false), Some(ErrorCode::FetchSessionIdNotFound), "closed");
}

#[test]
fn the_cache_is_bounded_and_the_epoch_wraps() {
    let sessions = FetchSessions::new(2, Random::from_seed(1));
    let first = create(&sessions, &[0]);
    let second = create(&sessions, &[0]);
    assert_eq!(create(&sessions, &[0]), 0, "both are in use");
    sessions.begin(request(first, 1, &[], &[]), false, MIN_EVICTION_MS).expect("used");
    assert_ne!(create_at(&sessions, &[0], MIN_EVICTION_MS), 0);
    assert_eq!(sessions.len(), 2);
    assert_eq!(sessions.begin(request(second, 1, &[], &[]), false, 0).err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(next_epoch(i32::MAX), 1);
    assert_eq!(create(&FetchSessions::new(0, Random::from_seed(1)), &[0]), 0, "switched off");
}

#[test]
fn consumers_make_room_for_a_follower_and_followers_for_nobody() {
    let sessions = FetchSessions::new(1, Random::from_seed(1));
    let of_follower = || sessions.create(Targets::of(&request(0, 0, &[1], &[])), false, true, 0);
    assert_ne!(create(&sessions, &[1]), 0);
    assert_ne!(of_follower(), 0);
    assert_eq!((create(&sessions, &[1]), of_follower()), (0, 0));
}
