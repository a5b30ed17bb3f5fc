//! Basic Kafka types shared by all crates: offsets, epochs, IDs and topic names.

mod integers;

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::integers::{BrokerId, LeaderEpoch, Offset, PartitionId};

/// Kafka's `DEBUGGING_CONSUMER_ID`. A Fetch with this replica ID reads from the replica that receives it, even if that
/// replica is not the leader.
pub const DEBUGGING_CONSUMER: BrokerId = BrokerId(-2);

/// The unique ID of a topic (KIP-516). A topic that is deleted and recreated gets a new ID.
pub type TopicId = uuid::Uuid;

/// A partition identified by topic ID, which distinguishes it from a partition of an earlier topic with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    /// The ID of the topic.
    pub topic_id: TopicId,
    /// The index of the partition within the topic.
    pub index: PartitionId,
}

/// The maximum length of a topic name in bytes, as in Kafka.
pub const MAX_TOPIC_NAME: usize = 249;

/// A valid Kafka topic name: 1 to 249 characters from `[a-zA-Z0-9._-]`, other than `.` and `..`. It is safe to use as a
/// path component.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

/// The reason why a string is not a valid topic name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum InvalidTopicName {
    /// The name is empty.
    #[error("the empty string is not allowed")]
    Empty,
    /// The name is longer than [`MAX_TOPIC_NAME`] bytes. The field holds at most its first 300 characters.
    #[error("the length of '{0}' is longer than the max allowed length {MAX_TOPIC_NAME}")]
    TooLong(String),
    /// The name is `.` or `..`.
    #[error("'.' or '..' is not allowed")]
    Dots,
    /// The name contains an illegal character.
    #[error("'{0}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")]
    Character(String),
}

impl TopicName {
    /// Validates `name` against Kafka's rules for topic names.
    ///
    /// # Errors
    ///
    /// Returns the [`InvalidTopicName`] variant for the first rule that `name` violates.
    pub fn new(name: &str) -> Result<Self, InvalidTopicName> {
        if name.is_empty() {
            Err(InvalidTopicName::Empty)
        } else if name.len() > MAX_TOPIC_NAME {
            Err(InvalidTopicName::TooLong(name.chars().take(300).collect()))
        } else if name == "." || name == ".." {
            Err(InvalidTopicName::Dots)
        } else if !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) {
            Err(InvalidTopicName::Character(name.to_owned()))
        } else {
            Ok(TopicName(name.into()))
        }
    }

    /// Returns the name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_name_validation_matches_kafka() {
        for valid in ["a", "A.b_c-9", &"x".repeat(249), "...", "__meta"] {
            assert!(TopicName::new(valid).is_ok(), "{valid}");
        }
        for bad in ["", ".", "..", "/", "a/b", "a b", "ä", "a\0", &"x".repeat(250), &"x".repeat(300)] {
            assert!(TopicName::new(bad).is_err(), "{bad}");
        }
    }
}
