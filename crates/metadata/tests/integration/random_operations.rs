//! Checks with random requests that the live image, the replayed log and a loaded snapshot are always equal.

use std::collections::BTreeMap;

use chronik_metadata::controller::{Controller, ControllerConfig};
use chronik_metadata::image::BrokerLoad;
use chronik_metadata::request::{Activate, Request};
use chronik_metadata::{Image, Record, snapshot};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use crate::common::{Rng, heartbeat, random_request, replay, run_ticks};

/// Runs random requests on a new controller. Returns the controller and its log entries.
fn run(seed: u64, requests: usize, mut visit: impl FnMut(&Image, &[Vec<Record>])) -> (Controller, Vec<Vec<Record>>) {
    let mut rng = Rng(seed);
    let mut controller = Controller::new(seed, LeaderEpoch(1), Image::default(), ControllerConfig::default());
    let activate = Request::Activate(Activate {
        node_id: BrokerId(1),
        cluster_id: "c".to_owned(),
        incarnation_id: uuid::Uuid::from_u128(1),
        ..Activate::default()
    });
    let mut log = vec![controller.handle(0, activate).records];
    for now_ms in 1..=requests {
        let request = random_request(&mut rng, controller.pending_image());
        let decision = controller.handle(now_ms as i64, request);
        log.extend(Some(decision.records).filter(|records| !records.is_empty()));
        let committed = controller.pending_image().clone();
        // The result is ignored because some of these brokers are not registered.
        let _ = controller.heartbeat(now_ms as u64, &committed, heartbeat(now_ms as i32 % 4)(&committed));
        log.extend(run_ticks(&mut controller, now_ms as u64).0);
        visit(controller.pending_image(), &log);
    }
    (controller, log)
}

#[test]
fn replay_snapshot_and_live_image_are_equal() {
    let mut records = 0;
    for seed in 0..3000 {
        let (controller, log) = run(seed, 40, |_, _| {});
        let live = controller.pending_image();
        let replayed = replay(&log, 1);
        let bytes = snapshot::encode(live);
        let loaded = snapshot::decode(&bytes).expect("the snapshot decodes");
        for other in [&replayed, &loaded] {
            assert_eq!((other.offset(), other.epoch()), (live.offset(), live.epoch()), "seed {seed}");
            assert_eq!(other.hash(), live.hash(), "seed {seed}");
            assert_eq!(snapshot::encode(other), bytes, "seed {seed}");
            assert!(loads_match_partitions(other), "seed {seed}");
            assert_eq!(indexed_groups_by_topic(other), groups_by_topic(live), "seed {seed}");
        }
        records += log.iter().map(Vec::len).sum::<usize>();
    }
    assert!(records > 30_000, "the random requests produced only {records} records; expected more than 30,000");
}

#[test]
fn changed_partitions_turn_the_old_image_into_the_new_one() {
    let partitions_of = |image: &Image| {
        let all = image.topics().flat_map(|topic| topic.indexed_partitions().map(|(i, p)| ((topic.id, i), p.clone())));
        all.collect::<BTreeMap<_, _>>()
    };
    for seed in 0..100 {
        let (mut rng, mut images) = (Rng(seed), vec![Image::default()]);
        run(seed, 60, |live, _| {
            let old = images[rng.below(images.len() as u64) as usize].clone();
            for new in [live, &snapshot::decode(&snapshot::encode(live)).expect("the snapshot decodes")] {
                let mut partitions = partitions_of(&old);
                for delta in new.changed_partitions(&old) {
                    let key = (delta.key.topic_id, delta.key.index);
                    assert_ne!(delta.old, delta.new, "seed {seed}");
                    assert_eq!(partitions.remove(&key).as_ref(), delta.old, "seed {seed}");
                    partitions.extend(delta.new.map(|partition| (key, partition.clone())));
                }
                assert_eq!(partitions, partitions_of(new), "seed {seed}");
            }
            images.push(live.clone());
        });
    }
}

/// A snapshot at any offset plus the rest of the log must yield the same state as the whole log.
#[test]
fn snapshot_and_tail_equal_the_whole_log() {
    for seed in 0..300 {
        let mut rng = Rng(seed ^ 0xabcdef);
        let (controller, log) = run(seed, 60, |_, _| {});
        let split = rng.below(log.len() as u64 + 1) as usize;
        let mut image = snapshot::decode(&snapshot::encode(&replay(&log[..split], 1))).expect("the snapshot decodes");
        for (offset, records) in (split as i64..).zip(&log[split..]) {
            image.apply(Offset(offset), LeaderEpoch(1), records);
        }
        assert_eq!(
            snapshot::encode(&image),
            snapshot::encode(controller.pending_image()),
            "seed {seed}, snapshot after {split} entries"
        );
    }
}

#[test]
fn older_images_are_not_changed_by_later_entries() {
    for seed in 0..100 {
        let mut kept = Vec::new();
        run(seed, 50, |image, _| kept.push((image.clone(), image.hash())));
        for (image, hash) in kept {
            assert_eq!(image.hash(), hash, "seed {seed}");
        }
    }
}

/// The controller derives topic IDs from its RNG seed and gets the time from the caller, so the same requests produce
/// the same metadata records.
#[test]
fn controller_is_deterministic_for_a_seed() {
    for seed in 0..50 {
        assert_eq!(run(seed, 60, |_, _| {}).1, run(seed, 60, |_, _| {}).1);
    }
}

/// Applying records in any order, even one that no controller would produce, yields a state that survives a snapshot
/// round trip.
#[test]
fn apply_accepts_records_in_any_order() {
    for seed in 0..2000 {
        let mut rng = Rng(seed);
        // Each record gets its own entry so that all of them can be shuffled.
        let mut log: Vec<_> = run(seed, 30, |_, _| {}).1.concat().into_iter().map(|record| vec![record]).collect();
        let len = log.len() as u64;
        for _ in 0..len {
            log.swap(rng.below(len) as usize, rng.below(len) as usize);
        }
        let image = replay(&log, 1);
        let loaded = snapshot::decode(&snapshot::encode(&image)).expect("the snapshot decodes");
        assert_eq!(loaded.hash(), image.hash(), "seed {seed}");
        assert!(loads_match_partitions(&image), "seed {seed}");
        assert_eq!(indexed_groups_by_topic(&image), groups_by_topic(&image), "seed {seed}");
    }
}

/// After every request, and after loading a snapshot, the image's topic-to-groups index must list exactly the groups
/// that have committed offsets for each topic.
#[test]
fn groups_by_topic_index_matches_committed_offsets() {
    let mut seen = 0;
    for seed in 0..500 {
        let (controller, _) = run(seed, 80, |image, _| {
            let counted = groups_by_topic(image);
            let indexed = indexed_groups_by_topic(image);
            assert_eq!(indexed, counted, "seed {seed}");
            seen += counted.len();
        });
        let loaded = snapshot::decode(&snapshot::encode(controller.pending_image())).expect("the snapshot decodes");
        assert_eq!(indexed_groups_by_topic(&loaded), groups_by_topic(controller.pending_image()), "seed {seed}");
    }
    assert!(seen > 10_000, "the random requests produced only {seen} topics with offsets; expected more than 10,000");
}

/// Computes the groups that have offsets for each topic by scanning all groups.
fn groups_by_topic(image: &Image) -> BTreeMap<TopicId, Vec<&str>> {
    let mut counted = BTreeMap::<TopicId, Vec<&str>>::new();
    for (group_id, group) in image.groups() {
        for topic_id in group.offsets().topics() {
            counted.entry(topic_id).or_default().push(group_id);
        }
    }
    counted
}

/// Returns the groups that have offsets for each topic according to the image's index.
fn indexed_groups_by_topic(image: &Image) -> BTreeMap<TopicId, Vec<&str>> {
    let groups_of = |topic_id| (topic_id, image.groups_of_topic(topic_id).collect::<Vec<_>>());
    image.topics().map(|topic| groups_of(topic.id)).filter(|(_, groups)| !groups.is_empty()).collect()
}

/// Returns whether the image's cached totals (replicas and leaders per broker, and the number of partitions) match a
/// full count of its partitions.
fn loads_match_partitions(image: &Image) -> bool {
    let mut loads = BTreeMap::<BrokerId, BrokerLoad>::new();
    let mut partitions = 0;
    for partition in image.topics().flat_map(|topic| topic.partitions()) {
        partitions += 1;
        for replica in partition.replicas() {
            loads.entry(*replica).or_default().replicas += 1;
        }
        loads.entry(partition.replicas()[0]).or_default().preferred_leaders += 1;
        if partition.leader >= 0 {
            loads.entry(partition.leader).or_default().leaders += 1;
        }
    }
    let counted = |id: BrokerId| loads.get(&id).copied().unwrap_or_default();
    partitions == image.partition_count() && (-1..10).all(|id| image.load(BrokerId(id)) == counted(BrokerId(id)))
}

#[test]
fn lookups_by_name_and_id_agree() {
    for seed in 0..200 {
        run(seed, 50, |image, _| {
            let names: Vec<_> = image.topics().map(|topic| topic.name().to_owned()).collect();
            assert!(names.is_sorted());
            assert_eq!(names.len() as u64, image.topic_count());
            for topic in image.topics() {
                assert_eq!(image.topic(topic.name()).map(|found| found.id), Some(topic.id));
                assert_eq!(image.topic_by_id(topic.id).map(|found| found.name()), Some(topic.name()));
            }
        });
    }
}
