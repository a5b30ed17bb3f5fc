//! Determines which committed offsets have expired (`offsets.retention.minutes`, KIP-211).

use std::collections::BTreeSet;

use chronik_metadata::Image;
use chronik_metadata::image::{CommittedOffset, Group};
use chronik_metadata::record::TopicPartitions;

/// Which of a group's committed offsets are in use, meaning that a member subscribes to their topic. Such offsets do
/// not expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OffsetUsage {
    /// The group has no members.
    Empty,
    /// The members subscribe to exactly these topics.
    Subscribed(BTreeSet<String>),
    /// The subscriptions are unknown, so any offset may be in use.
    Unknown,
}

/// Returns the group's expired offsets grouped by topic, and for each topic the latest commit time among them.
///
/// If no member uses an offset, it expires `retention_ms` after it was committed or after its classic group became
/// empty, whichever is later. An explicit expiry time from the commit request takes precedence.
pub(crate) fn expired_offsets(
    image: &Image,
    group: &Group,
    usage: &OffsetUsage,
    now_ms: i64,
    retention_ms: i64,
) -> Vec<(i64, TopicPartitions)> {
    let unused_since = |offset: &CommittedOffset| match (usage, &group.generation) {
        (OffsetUsage::Empty, Some(generation)) => Some(generation.changed_ms.max(offset.committed_ms)),
        // The group uses manual assignment or the consumer protocol, so each offset ages from its own commit time.
        (OffsetUsage::Empty, None) => Some(offset.committed_ms),
        // An offset can expire only if no member subscribes to its topic.
        (OffsetUsage::Subscribed(topics), _) => {
            let topic = image.consumable_by_id(offset.topic_id)?;
            (!topics.contains(topic.name)).then_some(offset.committed_ms)
        }
        (OffsetUsage::Unknown, _) => None,
    };
    let is_expired = |offset: &&CommittedOffset| match unused_since(offset) {
        None => false,
        Some(_) if offset.expires_ms >= 0 => now_ms >= offset.expires_ms,
        Some(since_ms) => now_ms.saturating_sub(since_ms) >= retention_ms,
    };
    let expired: Vec<&CommittedOffset> = group.offsets().iter().filter(is_expired).collect();
    let by_topic = expired.chunk_by(|a, b| a.topic_id == b.topic_id).map(|offsets| {
        let committed_until_ms = offsets.iter().map(|offset| offset.committed_ms).max().unwrap_or(0);
        let partitions = offsets.iter().map(|offset| offset.partition.0).collect();
        (committed_until_ms, TopicPartitions { topic_id: offsets[0].topic_id.into(), partitions })
    });
    by_topic.collect()
}

#[cfg(test)]
mod tests {
    use chronik_metadata::Record;
    use chronik_metadata::record::{GroupRecord, OffsetCommit, PartitionOffset, TopicOffsets, TopicRecord};
    use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};

    use super::*;

    const T: TopicId = TopicId::from_u128(1);
    const U: TopicId = TopicId::from_u128(2);

    fn offset(partition: i32, committed_ms: i64, expires_ms: Option<i64>) -> PartitionOffset {
        PartitionOffset { partition, offset: 5, committed_ms, expires_ms, ..PartitionOffset::default() }
    }

    /// Builds an image with group `g`. Its offsets in topic `t` were committed at 100, 500 and 500 ms, the last with an
    /// explicit expiry time of 300 ms. Its offset in topic `u` was committed at 100 ms.
    fn image(generation: Option<GroupRecord>) -> Image {
        let topic = |id: TopicId, name: &str| {
            Record::Topic(TopicRecord { topic_id: id.into(), name: name.into(), created_ms: 0 })
        };
        let offsets = |id: TopicId, partitions| TopicOffsets { topic_id: id.into(), partitions };
        let commit = OffsetCommit {
            owner: String::new(),
            group_id: "g".into(),
            topics: vec![
                offsets(T, vec![offset(0, 100, None), offset(1, 500, None), offset(2, 500, Some(300))]),
                offsets(U, vec![offset(0, 100, None)]),
            ],
        };
        let mut image = Image::default();
        let records = [topic(T, "t"), topic(U, "u"), Record::OffsetCommit(commit)];
        let records: Vec<_> = records.into_iter().chain(generation.map(Record::Group)).collect();
        image.apply(Offset(0), LeaderEpoch(1), &records);
        image
    }

    fn expired_at(image: &Image, usage: OffsetUsage, now_ms: i64) -> Vec<(i64, TopicId, Vec<i32>)> {
        let group = image.group("g").expect("group g should exist because it has offsets");
        let expired = expired_offsets(image, group, &usage, now_ms, 1000);
        expired.into_iter().map(|(until_ms, topic)| (until_ms, topic.topic_id.uuid(), topic.partitions)).collect()
    }

    #[test]
    fn standalone_consumer_offsets_expire_individually() {
        let image = image(None);
        assert_eq!(expired_at(&image, OffsetUsage::Empty, 299), []);
        assert_eq!(expired_at(&image, OffsetUsage::Empty, 300), [(500, T, vec![2])]);
        assert_eq!(expired_at(&image, OffsetUsage::Empty, 1100), [(500, T, vec![0, 2]), (100, U, vec![0])]);
        assert_eq!(expired_at(&image, OffsetUsage::Empty, 1500), [(500, T, vec![0, 1, 2]), (100, U, vec![0])]);
    }

    #[test]
    fn empty_group_offsets_expire_after_last_member_leaves() {
        let image = image(Some(GroupRecord { group_id: "g".into(), changed_ms: 700, ..GroupRecord::default() }));
        assert_eq!(expired_at(&image, OffsetUsage::Empty, 1699), [(500, T, vec![2])]);
        assert_eq!(expired_at(&image, OffsetUsage::Empty, 1700), [(500, T, vec![0, 1, 2]), (100, U, vec![0])]);
    }

    #[test]
    fn active_group_expires_only_unsubscribed_topics() {
        let image = image(Some(GroupRecord { group_id: "g".into(), changed_ms: 700, ..GroupRecord::default() }));
        assert_eq!(expired_at(&image, OffsetUsage::Subscribed(["t".to_owned()].into()), 9000), [(100, U, vec![0])]);
        assert_eq!(
            expired_at(&image, OffsetUsage::Unknown, 9000),
            [],
            "no offset should expire while the subscriptions are unknown"
        );
    }
}
