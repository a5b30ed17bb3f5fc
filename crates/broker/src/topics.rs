//! Resolves the topic names and IDs in requests to a topic in the metadata image or to the metadata log.

use chronik_metadata::controller::RESERVED_TOPICS;
use chronik_metadata::{Image, Topic};
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::TopicId;

/// Name under which the metadata log is exposed as a read-only topic with one partition.
pub(crate) const META: &str = "__meta";
/// Topic ID of the metadata log, the same ID that Kafka reserves for it (KIP-516).
pub(crate) const META_ID: TopicId = Uuid::from_u128(1);

/// The topic that a name or ID in a request refers to.
pub(crate) enum ResolvedTopic<'a> {
    Topic(&'a Topic),
    Meta,
}

impl ResolvedTopic<'_> {
    pub(crate) fn name(&self) -> &str {
        match self {
            ResolvedTopic::Topic(topic) => topic.name(),
            ResolvedTopic::Meta => META,
        }
    }
}

pub(crate) fn find_by_name<'a>(image: &'a Image, name: &str) -> Result<ResolvedTopic<'a>, ErrorCode> {
    if name == META {
        return Ok(ResolvedTopic::Meta);
    }
    image.topic(name).map(ResolvedTopic::Topic).ok_or(ErrorCode::UnknownTopicOrPartition)
}

pub(crate) fn find_by_id(image: &Image, id: TopicId) -> Result<ResolvedTopic<'_>, ErrorCode> {
    if id == META_ID {
        return Ok(ResolvedTopic::Meta);
    }
    image.topic_by_id(id).map(ResolvedTopic::Topic).ok_or(ErrorCode::UnknownTopicId)
}

/// Returns the error code for a topic that was deleted after it was resolved. `UnknownTopicId` becomes
/// `UnknownTopicOrPartition` if the client identified the topic by name.
pub(crate) fn deleted_topic_error(error: ErrorCode, by_topic_id: bool) -> ErrorCode {
    if error == ErrorCode::UnknownTopicId && !by_topic_id { ErrorCode::UnknownTopicOrPartition } else { error }
}

/// Returns whether the name is reserved for an internal topic.
pub(crate) fn is_internal(name: &str) -> bool {
    RESERVED_TOPICS.contains(&name)
}
