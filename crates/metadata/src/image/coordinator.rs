//! Maps each group to its coordinator, and each partition of a system topic to its replicas. The mapping depends only
//! on the metadata image, so all brokers compute the same result without communicating.

use std::cmp::Reverse;
use std::sync::Arc;

use chronik_protocol::types::{BrokerId, Offset, PartitionId};

use super::{Broker, Configs, DERIVED_TOPICS, Image, RESOURCE_DERIVED_REPLICAS};
use crate::hash::Fnv128;

/// The replication factor of the system topics, if the cluster has enough brokers.
const SYSTEM_REPLICAS: usize = 3;

impl Image {
    /// Returns the coordinator for a group ID, or `None` if all brokers are fenced. The group does not have to exist.
    ///
    /// The coordinator is the unfenced broker with the highest rendezvous hash weight, so adding or removing a broker
    /// moves only that broker's groups. A broker with `broker.drain=true` is chosen only if all unfenced brokers have
    /// that setting.
    pub fn coordinator_of(&self, group_id: &str) -> Option<BrokerId> {
        let group = hash_of(group_id);
        let unfenced = self.brokers().filter(|broker| !broker.fenced);
        unfenced.max_by_key(|broker| (!broker.is_drained, weight(group, broker.id))).map(|broker| broker.id)
    }

    /// Returns whether a broker is a group's coordinator and has been so continuously since metadata offset `since`.
    ///
    /// Returns `false` if any broker has changed state since then in a way that could have moved the group. Only
    /// registered brokers are checked. This assumes that an unregistered broker was fenced long before its removal.
    pub fn is_coordinator_since(&self, broker_id: BrokerId, group_id: &str, since: Offset) -> bool {
        let group = hash_of(group_id);
        let own_weight = weight(group, broker_id);
        let is_drained = self.is_drained(broker_id);
        let may_have_moved_group =
            |broker: &Broker| broker.id == broker_id || is_drained || weight(group, broker.id) > own_weight;
        self.coordinator_of(group_id) == Some(broker_id)
            && self
                .brokers()
                .filter(|broker| broker.state_change_offset > since)
                .all(|broker| !may_have_moved_group(broker))
    }

    /// Returns the highest [`Broker::state_change_offset`] of any node, or -1 if there is no node.
    pub fn last_state_change_offset(&self) -> Offset {
        self.nodes().map(|node| node.state_change_offset).max().unwrap_or(Offset::UNKNOWN)
    }

    /// Returns the brokers to report as the replicas of a partition of a system topic, in order of preference. They are
    /// ranked like coordinators, with fenced brokers last.
    pub fn system_replicas(&self, index: PartitionId) -> Vec<BrokerId> {
        let mut brokers: Vec<_> = self.brokers().collect();
        brokers.sort_by_key(|broker| (broker.fenced, broker.is_drained, Reverse(weight(index.0 as u64, broker.id))));
        brokers.iter().take(SYSTEM_REPLICAS).map(|broker| broker.id).collect()
    }

    /// Returns the replicas that an operator has assigned to a partition of a system topic or of the metadata log.
    /// Returns `None` if one of them has been drained or removed, or if all are fenced.
    pub fn assigned_derived_replicas(&self, topic: &str, index: PartitionId) -> Option<Vec<BrokerId>> {
        let ids = self.configs_of(RESOURCE_DERIVED_REPLICAS, topic).get(&index.to_string())?;
        let usable = |id: &str| self.broker(id.parse().ok()?).filter(|broker| !broker.is_drained);
        let brokers = ids.split(',').map(usable).collect::<Option<Vec<_>>>()?;
        brokers.iter().any(|broker| !broker.fenced).then(|| brokers.iter().map(|broker| broker.id).collect())
    }

    /// Returns the stored form of all [`Image::assigned_derived_replicas`], which is cheap to keep and to compare.
    pub fn derived_assignments(&self) -> [Option<Arc<Configs>>; 3] {
        DERIVED_TOPICS.map(|topic| self.configs.get(&RESOURCE_DERIVED_REPLICAS)?.get(topic).cloned())
    }

    /// Returns `true` if both images share the same broker data, using a pointer comparison. A result of `false` does
    /// not imply that the brokers differ.
    pub fn shares_brokers(&self, other: &Image) -> bool {
        self.brokers.ptr_eq(&other.brokers)
    }
}

fn hash_of(group_id: &str) -> u64 {
    let mut hash = Fnv128::default();
    hash.update(group_id.as_bytes());
    hash.finish() as u64
}

/// Returns a broker's rendezvous weight for a group hash. Uses the output function of SplitMix64 (Steele, Lea and
/// Flood, 2014), in which each input bit flips about half of the output bits.
fn weight(group: u64, broker: BrokerId) -> u64 {
    let mixed = group ^ (broker.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chronik_protocol::types::LeaderEpoch;

    use super::*;
    use crate::Record;
    use crate::image::{DRAIN_CONFIG, RESOURCE_BROKER};
    use crate::record::{Config, RegisterBroker};

    fn image(brokers: &[(i32, bool)]) -> Image {
        let record = |&(broker_id, fenced): &(i32, bool)| {
            Record::RegisterBroker(RegisterBroker { broker_id, fenced, ..RegisterBroker::default() })
        };
        let mut image = Image::default();
        image.apply(Offset(0), LeaderEpoch(0), &brokers.iter().map(record).collect::<Vec<_>>());
        image
    }

    /// Returns the coordinator of each of 9,000 sample group IDs, given `brokers` as (broker ID, is fenced) pairs.
    fn coordinators(brokers: &[(i32, bool)]) -> Vec<BrokerId> {
        let image = image(brokers);
        (0..9_000)
            .map(|n| image.coordinator_of(&format!("group-{n}")).expect("at least one broker is unfenced"))
            .collect()
    }

    /// A broker with `broker.drain=true` must coordinate groups only if no other broker can. The test drains both
    /// brokers, then undrains broker 2 and drains it again.
    #[test]
    fn drained_broker_coordinates_only_as_last_resort() {
        let drain = |broker: BrokerId, value: &str| {
            let (resource_name, key, value) = (broker.to_string(), DRAIN_CONFIG.to_owned(), Some(value.to_owned()));
            Record::Config(Config { resource_type: RESOURCE_BROKER, resource_name, key, value })
        };
        let mut image = image(&[(1, false), (2, false)]);
        let count_on_broker_1 = |image: &Image| {
            let groups = || (0..100).map(|n| format!("group-{n}"));
            groups().filter(|group_id| image.coordinator_of(group_id) == Some(BrokerId(1))).count()
        };
        let before = count_on_broker_1(&image);
        assert!((20..80).contains(&before), "{before}");
        image.apply(Offset(1), LeaderEpoch(0), &[drain(BrokerId(1), "true")]);
        assert_eq!(count_on_broker_1(&image), 0);
        image.apply(Offset(2), LeaderEpoch(0), &[drain(BrokerId(2), "true")]);
        assert_eq!(count_on_broker_1(&image), before);
        let groups = (0..100).map(|n| format!("group-{n}"));
        let on_broker_1: Vec<_> =
            groups.filter(|group_id| image.coordinator_of(group_id) == Some(BrokerId(1))).collect();
        for (offset, value) in [(3, "false"), (4, "true")] {
            let moved = RegisterBroker { broker_id: 2, state_change_offset: offset, ..RegisterBroker::default() };
            image.apply(Offset(offset), LeaderEpoch(0), &[drain(BrokerId(2), value), Record::RegisterBroker(moved)]);
        }
        assert!(on_broker_1.iter().all(|group_id| image.coordinator_of(group_id) == Some(BrokerId(1))));
        assert!(
            !on_broker_1.iter().any(|group_id| image.is_coordinator_since(BrokerId(1), group_id, Offset(2))),
            "broker 2 coordinated all groups while it was undrained"
        );
        assert!(on_broker_1.iter().all(|group_id| image.is_coordinator_since(BrokerId(1), group_id, Offset(4))));
    }

    #[test]
    fn groups_spread_evenly_and_only_fenced_brokers_groups_move() {
        let three = coordinators(&[(1, false), (2, false), (3, false)]);
        let mut counts = BTreeMap::<_, usize>::new();
        three.iter().for_each(|id| *counts.entry(*id).or_default() += 1);
        assert!(counts.len() == 3 && counts.values().all(|count| (2_700..3_300).contains(count)), "{counts:?}");
        let two = coordinators(&[(1, false), (2, true), (3, false)]);
        assert!(three.iter().zip(&two).all(|(before, now)| *before == 2 || before == now));
        assert!(!two.contains(&BrokerId(2)), "a fenced broker must not coordinate groups");
    }

    /// After a broker is fenced and unfenced, `is_coordinator_since` must be false only for the groups whose
    /// coordinator may have changed in between.
    #[test]
    fn coordinator_is_stale_after_its_group_moved_away_and_back() {
        let mut image = image(&[(1, false), (2, false), (3, false)]);
        let groups: Vec<_> = (0..300).map(|n| format!("group-{n}")).collect();
        let before: Vec<_> = groups.iter().filter_map(|group_id| image.coordinator_of(group_id)).collect();
        let count_valid = |image: &Image, since| {
            let is_valid =
                |(group_id, broker): (&String, &BrokerId)| image.is_coordinator_since(*broker, group_id, since);
            groups.iter().zip(&before).filter(|pair| is_valid((pair.0, pair.1))).count()
        };
        assert_eq!(count_valid(&image, Offset(0)), 300);
        // Broker 2 is fenced and then unfenced.
        for (offset, fenced) in [(1, true), (2, false)] {
            let moved =
                RegisterBroker { broker_id: 2, fenced, state_change_offset: offset, ..RegisterBroker::default() };
            image.apply(Offset(offset), LeaderEpoch(0), &[Record::RegisterBroker(moved)]);
        }
        let count_on_broker_2 = before.iter().filter(|id| **id == 2).count();
        assert_eq!(count_valid(&image, Offset(0)), 300 - count_on_broker_2, "only the groups of broker 2 are affected");
        assert_eq!(count_valid(&image, Offset(2)), 300);
    }

    /// Brokers that run different versions must choose the same coordinator.
    #[test]
    fn coordinator_mapping_is_pinned() {
        let image = image(&[(1, false), (2, false), (3, false), (100, false)]);
        let chosen = ["", "a", "b", "orders", "payments"].map(|group_id| image.coordinator_of(group_id));
        assert_eq!(chosen, [100, 2, 3, 3, 3].map(BrokerId).map(Some));
        assert_eq!(Image::default().coordinator_of("a"), None);
    }
}
