//! Resolves the topic names and IDs in requests to a stored topic, a system topic or the metadata log.

pub(crate) use chronik_metadata::controller::META_TOPIC as META;
use chronik_metadata::controller::RESERVED_TOPICS;
use chronik_metadata::image::{SYSTEM_PARTITIONS, SystemTopic};
use chronik_metadata::{Image, Topic};
use chronik_metadata_log::log::local::META_TOPIC_ID;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{PartitionId, TopicId};

/// The topic that a name or ID in a request refers to.
pub(crate) enum ResolvedTopic<'a> {
    Topic(&'a Topic),
    Meta,
    System(SystemTopic),
}

impl<'a> ResolvedTopic<'a> {
    pub(crate) fn name(&self) -> &'a str {
        match *self {
            ResolvedTopic::Topic(topic) => topic.name(),
            ResolvedTopic::Meta => META,
            ResolvedTopic::System(topic) => topic.name(),
        }
    }

    pub(crate) fn id(&self) -> TopicId {
        match self {
            ResolvedTopic::Topic(topic) => topic.id,
            ResolvedTopic::Meta => META_TOPIC_ID,
            ResolvedTopic::System(topic) => topic.id(),
        }
    }

    pub(crate) fn partition_count(&self) -> usize {
        match self {
            ResolvedTopic::Topic(topic) => topic.partitions().len(),
            ResolvedTopic::Meta => 1,
            ResolvedTopic::System(_) => SYSTEM_PARTITIONS,
        }
    }

    pub(crate) fn has_partition(&self, index: PartitionId) -> bool {
        usize::try_from(index.0).is_ok_and(|index| index < self.partition_count())
    }
}

/// Returns the topics that have no partition logs: the metadata log and the system topics.
pub(crate) fn derived(image: &Image) -> impl Iterator<Item = ResolvedTopic<'_>> {
    [ResolvedTopic::Meta].into_iter().chain(image.system_topics().map(ResolvedTopic::System))
}

pub(crate) fn find_by_name<'a>(image: &'a Image, name: &str) -> Result<ResolvedTopic<'a>, ErrorCode> {
    if name == META {
        return Ok(ResolvedTopic::Meta);
    }
    let system = || image.system_topic(name).map(ResolvedTopic::System);
    image.topic(name).map(ResolvedTopic::Topic).or_else(system).ok_or(ErrorCode::UnknownTopicOrPartition)
}

pub(crate) fn find_by_id(image: &Image, id: TopicId) -> Result<ResolvedTopic<'_>, ErrorCode> {
    if id == META_TOPIC_ID {
        return Ok(ResolvedTopic::Meta);
    }
    let system = || image.system_topic_by_id(id).map(ResolvedTopic::System);
    image.topic_by_id(id).map(ResolvedTopic::Topic).or_else(system).ok_or(ErrorCode::UnknownTopicId)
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
