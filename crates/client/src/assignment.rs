//! Subscription and assignment encoding for the classic consumer group protocol, and the range assignor.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use chronik_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use chronik_protocol::types::MAX_TOPIC_NAME;
use chronik_protocol::{Decodable, Encodable, Writer};

use crate::error::ApiError;
use crate::fetch::TopicPartition;
use crate::groups::group_by_topic;
use crate::metadata::{str_bytes, topic_name};

/// The version in which subscriptions and assignments are encoded. Every consumer can decode version 0.
const VERSION: i16 = 0;

/// Encodes the subscription to `topics` that a member sends in its JoinGroup request.
pub(crate) fn encode_subscription(topics: &[String]) -> Bytes {
    let subscription =
        ConsumerProtocolSubscription::default().with_topics(topics.iter().map(|topic| str_bytes(topic)).collect());
    encode_with_version(&subscription)
}

/// Encodes a consumer protocol message, prefixed with its 2-byte version.
fn encode_with_version<M: Encodable>(message: &M) -> Bytes {
    let mut bytes = Writer::default();
    bytes.put_slice(&VERSION.to_be_bytes());
    match message.encode(&mut bytes, VERSION) {
        Ok(()) => bytes.into_bytes(),
        // Encoding fails only for a topic name longer than 32 KiB, which is invalid anyway. The function then returns
        // empty bytes and leaves it to the broker to reject the request.
        Err(_) => Bytes::new(),
    }
}

/// Decodes a member's subscribed topics. Returns `None` if the bytes are not a valid subscription.
pub(crate) fn decode_subscription(mut bytes: Bytes) -> Option<Vec<String>> {
    let version = read_version(&mut bytes)?;
    let subscription = ConsumerProtocolSubscription::decode(&mut bytes, version.min(3)).ok()?;
    Some(subscription.topics.iter().map(|topic| topic.to_string()).collect())
}

pub(crate) fn encode_assignment(partitions: &[TopicPartition]) -> Bytes {
    let topics = group_by_topic(partitions);
    let entry = |(topic, partitions): (String, Vec<i32>)| {
        AssignedTopic::default().with_topic(topic_name(&topic)).with_partitions(partitions)
    };
    encode_with_version(
        &ConsumerProtocolAssignment::default().with_assigned_partitions(topics.into_iter().map(entry).collect()),
    )
}

/// Decodes a member's assigned partitions, and subtracts their size from a memory budget. Empty input is an empty
/// assignment. Returns `None` if the bytes are not a valid assignment, and fails if it does not fit.
pub(crate) fn decode_assignment(
    mut bytes: Bytes,
    budget_bytes: &mut usize,
) -> Result<Option<Vec<TopicPartition>>, ApiError> {
    if bytes.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let Some(version) = read_version(&mut bytes) else { return Ok(None) };
    let Ok(assignment) = ConsumerProtocolAssignment::decode(&mut bytes, version.min(3)) else { return Ok(None) };
    let topics = assignment.assigned_partitions;
    // A group's leader chooses the names, and each one is copied for all of its partitions.
    if topics.iter().any(|each| each.topic.len() > MAX_TOPIC_NAME) {
        return Ok(None);
    }
    let size = |each: &AssignedTopic| each.partitions.len() * (size_of::<TopicPartition>() + each.topic.len());
    let too_large = || ApiError::new(ErrorCode::MessageTooLarge, "the group has too many assigned partitions to list");
    *budget_bytes = budget_bytes.checked_sub(topics.iter().map(size).sum()).ok_or_else(too_large)?;
    Ok(Some(topics.into_iter().flat_map(|t| t.partitions.into_iter().map(move |p| (t.topic.to_string(), p))).collect()))
}

fn read_version(bytes: &mut Bytes) -> Option<i16> {
    (bytes.len() >= 2).then(|| bytes.get_i16()).filter(|version| *version >= 0)
}

/// Assigns partitions as Kafka's `RangeAssignor` does, and returns the assignment by member ID.
///
/// For each topic, every subscriber gets a contiguous range of partitions. If the partitions do not divide evenly, the
/// first members in ID order get one extra. `members` lists each member ID with its subscribed topics, and `partitions`
/// gives each topic's partition count.
pub(crate) fn assign_ranges(
    members: &[(String, Vec<String>)],
    partitions: &BTreeMap<String, i32>,
) -> BTreeMap<String, Vec<TopicPartition>> {
    let mut assignments: BTreeMap<String, Vec<TopicPartition>> =
        members.iter().map(|(member, _)| (member.clone(), Vec::new())).collect();
    for (topic, count) in partitions {
        let mut subscribers: Vec<&String> =
            members.iter().filter(|(_, topics)| topics.contains(topic)).map(|(member, _)| member).collect();
        subscribers.sort();
        let Ok(consumers) = i32::try_from(subscribers.len()) else { continue };
        if consumers == 0 {
            continue;
        }
        let per_member = count / consumers;
        let remainder = count % consumers;
        let mut next = 0;
        for (index, member) in (0..).zip(subscribers) {
            let range_len = per_member + i32::from(index < remainder);
            let assigned = assignments.entry(member.clone()).or_default();
            assigned.extend((next..next + range_len).map(|partition| (topic.clone(), partition)));
            next += range_len;
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_small(bytes: Bytes) -> Option<Vec<TopicPartition>> {
        decode_assignment(bytes, &mut 1024).expect("the assignment should fit")
    }

    #[test]
    fn subscription_and_assignment_round_trip() {
        let topics = ["a".to_owned(), "b".to_owned()];
        assert_eq!(decode_subscription(encode_subscription(&topics)).as_deref(), Some(&topics[..]));
        let partitions = [("a".to_owned(), 0), ("a".to_owned(), 2), ("b".to_owned(), 1)];
        assert_eq!(decode_small(encode_assignment(&partitions)).as_deref(), Some(&partitions[..]));
        assert_eq!(decode_small(Bytes::new()), Some(Vec::new()));
        assert_eq!(decode_small(Bytes::from_static(&[0])), None);
    }

    #[test]
    fn assignment_with_an_overlong_topic_name_is_invalid() {
        let decode = |length| decode_small(encode_assignment(&[("a".repeat(length), 0)]));
        assert!(decode(MAX_TOPIC_NAME).is_some());
        assert_eq!(decode(MAX_TOPIC_NAME + 1), None);
    }

    #[test]
    fn assignments_of_a_group_share_a_memory_budget() {
        let encoded = encode_assignment(&vec![("a".repeat(50), 0); 100_000]);
        let mut budget_bytes = 16 << 20;
        let mut count = || decode_assignment(encoded.clone(), &mut budget_bytes).map(|all| all.map(|all| all.len()));
        assert_eq!(count(), Ok(Some(100_000)));
        assert_eq!(count(), Ok(Some(100_000)));
        assert!(count().is_err_and(|e| e.is(ErrorCode::MessageTooLarge)));
    }

    #[test]
    fn range_assignor_gives_extra_partitions_to_first_members() {
        let members =
            [("m2".to_owned(), vec!["t".to_owned()]), ("m1".to_owned(), vec!["t".to_owned(), "u".to_owned()])];
        let partitions = BTreeMap::from([("t".to_owned(), 3), ("u".to_owned(), 1)]);
        let assignments = assign_ranges(&members, &partitions);
        let assigned_to = |member: &str| assignments[member].iter().map(|(t, p)| format!("{t}{p}")).collect::<Vec<_>>();
        assert_eq!(assigned_to("m1"), ["t0", "t1", "u0"]);
        assert_eq!(assigned_to("m2"), ["t2"]);
    }
}
