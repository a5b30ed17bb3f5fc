//! Cluster metadata from a Metadata response: brokers, topics and partitions.

use chronik_config::HostPort;
use chronik_protocol::StrBytes;
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{MetadataResponse, TopicName};

use crate::error::{ApiError, check_error};

/// A broker in a Metadata response.
#[derive(Clone, Debug)]
pub struct BrokerInfo {
    /// The broker ID.
    pub id: i32,
    /// The advertised host and port.
    pub address: HostPort,
    /// The rack (`broker.rack`), if one is configured.
    pub rack: Option<String>,
}

/// The leader and replicas of one partition.
#[derive(Clone, Debug)]
pub struct PartitionInfo {
    /// The partition index.
    pub index: i32,
    /// The leader's broker ID, or -1 if the partition has no leader.
    pub leader: i32,
    /// The leader epoch, or -1 if unknown.
    pub leader_epoch: i32,
    /// The broker IDs of all replicas, preferred leader first.
    pub replicas: Vec<i32>,
    /// The broker IDs of the in-sync replicas.
    pub isr: Vec<i32>,
    /// The broker IDs of the offline replicas.
    pub offline: Vec<i32>,
}

/// The metadata of one topic.
#[derive(Clone, Debug)]
pub struct TopicInfo {
    /// The topic name.
    pub name: String,
    /// The topic ID (KIP-516), or the nil UUID if the broker is too old to report it.
    pub id: Uuid,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionInfo>,
}

impl TopicInfo {
    /// Returns the partition with this index, if it exists.
    pub fn partition(&self, index: i32) -> Option<&PartitionInfo> {
        self.partitions.iter().find(|p| p.index == index)
    }

    /// Returns the broker ID of a partition's leader.
    ///
    /// # Errors
    ///
    /// Returns UNKNOWN_TOPIC_OR_PARTITION if the partition does not exist, or LEADER_NOT_AVAILABLE if it has no leader.
    pub fn leader(&self, index: i32) -> Result<i32, ApiError> {
        let partition = self.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if partition.leader >= 0 { Ok(partition.leader) } else { Err(ApiError::no_leader()) }
    }
}

/// The brokers and topics of a cluster, as reported in one Metadata response.
#[derive(Clone, Debug)]
pub struct Metadata {
    /// The cluster ID, or `None` if the broker does not report one.
    pub cluster_id: Option<String>,
    /// The ID of the broker that receives admin requests, or -1 if unknown.
    pub controller_id: i32,
    /// The live brokers.
    pub brokers: Vec<BrokerInfo>,
    /// Each topic's name with its metadata or its error, sorted by name.
    pub topics: Vec<(String, Result<TopicInfo, ApiError>)>,
}

impl Metadata {
    /// Looks up a topic.
    ///
    /// # Errors
    ///
    /// Returns the broker's error for the topic, or UNKNOWN_TOPIC_OR_PARTITION if the response omits it.
    pub fn topic(&self, name: &str) -> Result<&TopicInfo, ApiError> {
        match self.topics.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
            Ok(index) => self.topics[index].1.as_ref().map_err(ApiError::clone),
            Err(_) => Err(ErrorCode::UnknownTopicOrPartition.into()),
        }
    }

    /// Returns the topics for which the broker reported no error.
    pub fn valid_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.topics.iter().filter_map(|(_, topic)| topic.as_ref().ok())
    }
}

impl From<MetadataResponse> for Metadata {
    fn from(response: MetadataResponse) -> Self {
        let brokers = response.brokers.into_iter().map(|broker| BrokerInfo {
            id: broker.node_id.0,
            address: HostPort { host: broker.host.to_string(), port: u16::try_from(broker.port).unwrap_or(0) },
            rack: broker.rack.map(|rack| rack.to_string()),
        });
        let ids = |ids: Vec<chronik_protocol::messages::BrokerId>| ids.into_iter().map(|id| id.0).collect();
        let topics = response.topics.into_iter().map(|topic| {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            let mut partitions: Vec<PartitionInfo> = topic
                .partitions
                .into_iter()
                .map(|p| PartitionInfo {
                    index: p.partition_index,
                    leader: p.leader_id.0,
                    leader_epoch: p.leader_epoch,
                    replicas: ids(p.replica_nodes),
                    isr: ids(p.isr_nodes),
                    offline: ids(p.offline_replicas),
                })
                .collect();
            partitions.sort_by_key(|p| p.index);
            let info = TopicInfo { name: name.clone(), id: topic.topic_id, internal: topic.is_internal, partitions };
            (name, check_error(topic.error_code, None).map(|()| info))
        });
        let mut topics: Vec<_> = topics.collect();
        topics.sort_by(|a, b| a.0.cmp(&b.0));
        Metadata {
            cluster_id: response.cluster_id.map(|id| id.to_string()),
            controller_id: response.controller_id.0,
            brokers: brokers.collect(),
            topics,
        }
    }
}

/// Converts a topic name to its protocol message type.
pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(str_bytes(name))
}

pub(crate) fn str_bytes(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
