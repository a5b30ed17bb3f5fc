//! The range assignor: splits each topic into contiguous ranges, one per subscriber. All topics use the same member
//! order: static members by instance ID, then dynamic members by member ID.

use std::collections::BTreeMap;

use chronik_protocol::types::{PartitionId, TopicId};

use super::{Assignment, Subscriber};

pub(super) fn assign(subscribers: &[Subscriber]) -> BTreeMap<String, Assignment> {
    let mut in_order: Vec<&Subscriber> = subscribers.iter().collect();
    in_order.sort_by_key(|subscriber| {
        (subscriber.instance_id.is_none(), subscriber.instance_id.unwrap_or(subscriber.member_id))
    });
    let mut by_topic: BTreeMap<TopicId, (i32, Vec<&str>)> = BTreeMap::new();
    for subscriber in in_order {
        for (topic_id, partitions) in &subscriber.topics {
            by_topic.entry(*topic_id).or_insert((*partitions, Vec::new())).1.push(subscriber.member_id);
        }
    }
    let mut assignments: BTreeMap<String, Assignment> = BTreeMap::new();
    for (topic_id, (partitions, members)) in by_topic {
        let count = members.len() as i32;
        let each = partitions / count;
        let extra = partitions % count;
        let mut next = 0;
        for (index, member_id) in members.into_iter().enumerate() {
            let end = next + each + i32::from((index as i32) < extra);
            if next < end {
                assignments
                    .entry(member_id.to_owned())
                    .or_default()
                    .insert(topic_id, (next..end).map(PartitionId).collect());
            }
            next = end;
        }
    }
    assignments
}
