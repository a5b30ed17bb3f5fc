//! Admin requests that list registered brokers, describe the metadata quorum, and unregister a broker.

use std::collections::BTreeMap;

use chronik_config::HostPort;
use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use chronik_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use chronik_protocol::messages::describe_quorum_response::{Listener, ReplicaState};
use chronik_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeQuorumRequest, UnregisterBrokerRequest};
use chronik_protocol::replica_image::ReplicaImage;
use chronik_protocol::request::Message;

use crate::broker::BrokerConnection;
use crate::client::Client;
use crate::dial::first_success;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::topic_name;

/// The topic name of the metadata log in DescribeQuorum requests.
const CLUSTER_METADATA: &str = "__cluster_metadata";
/// The first DescribeCluster version that can include fenced brokers (KIP-1073).
const MIN_FENCED_BROKERS_VERSION: i16 = 2;

/// A broker that is registered with the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// The broker ID.
    pub id: i32,
    /// The advertised host and port.
    pub address: HostPort,
    /// The rack (`broker.rack`), if one is configured.
    pub rack: Option<String>,
    /// Whether the controller has fenced the broker, for example because it is offline or still starting.
    pub is_fenced: bool,
}

/// The kind of listener that a DescribeCluster request is sent to (KIP-919). The discriminants are the protocol's IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointType {
    /// A listener for clients.
    Broker = 1,
    /// A controller listener, which does not serve Metadata requests.
    Controller = 2,
}

/// The contents of a DescribeCluster response.
#[derive(Clone, Debug)]
pub struct ClusterDescription {
    /// The cluster ID.
    pub cluster_id: String,
    /// The ID of the node that receives admin requests, or -1 if unknown.
    pub controller_id: i32,
    /// The brokers or the controllers, sorted by ID.
    pub nodes: Vec<NodeInfo>,
}

/// The state of the metadata quorum, as reported by the active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The node ID of the active controller.
    pub leader_id: i32,
    /// The current leader epoch of the metadata log.
    pub leader_epoch: i32,
    /// The high watermark of the metadata log.
    pub high_watermark: i64,
    /// The voters, followed by the observers.
    pub members: Vec<QuorumMember>,
    /// The listener names and addresses of the nodes, by node ID (KIP-853).
    pub listeners: BTreeMap<i32, Vec<(String, HostPort)>>,
}

/// The replication state of one voter or observer of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumMember {
    /// The node ID.
    pub node_id: i32,
    /// The ID of the node's metadata directory (KIP-853), or the nil UUID if unknown.
    pub directory_id: Uuid,
    /// Whether the node is a voter rather than an observer.
    pub is_voter: bool,
    /// The log end offset of the node's metadata log, or `None` if unknown.
    pub log_end_offset: Option<i64>,
    /// The time of the node's last fetch, in milliseconds since the Unix epoch on the leader's clock, or `None` if
    /// unknown.
    pub last_fetch_ms: Option<i64>,
    /// The time at which the node was last caught up with the leader, in milliseconds since the Unix epoch on the
    /// leader's clock, or `None` if unknown.
    pub last_caught_up_ms: Option<i64>,
    /// The offset up to which the node has applied the metadata log, and a hash of its recent metadata for detecting
    /// divergence between nodes. `None` if not reported. This is a Chronik extension.
    pub image: Option<ReplicaImage>,
}

impl QuorumMember {
    /// Returns whether the node sends heartbeats to the active controller and is not fenced. Unlike [`Client::nodes`],
    /// this covers dedicated controllers. It is always false for Apache Kafka.
    pub fn is_unfenced(&self) -> bool {
        self.image.is_some_and(|image| !image.is_fenced)
    }
}

impl Quorum {
    async fn describe(broker: &mut BrokerConnection) -> Result<Quorum, ClientError> {
        let partitions = vec![PartitionData::default().with_partition_index(0)];
        let topic = TopicData::default().with_topic_name(topic_name(CLUSTER_METADATA)).with_partitions(partitions);
        let response = broker.call(&DescribeQuorumRequest::default().with_topics(vec![topic])).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let partition = response.topics.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
        let log = partition.ok_or(ClientError::IncompleteResponse("DescribeQuorum"))?;
        check_error(log.error_code, log.error_message.as_ref())?;
        let non_negative = |number: i64| Some(number).filter(|number| *number >= 0);
        let member = |is_voter| {
            move |replica: ReplicaState| QuorumMember {
                node_id: replica.replica_id.0,
                directory_id: replica.replica_directory_id,
                is_voter,
                log_end_offset: non_negative(replica.log_end_offset),
                last_fetch_ms: non_negative(replica.last_fetch_timestamp),
                last_caught_up_ms: non_negative(replica.last_caught_up_timestamp),
                image: ReplicaImage::from_state(&replica),
            }
        };
        let voters = log.current_voters.into_iter().map(member(true));
        let listener = |l: &Listener| (l.name.to_string(), HostPort { host: l.host.to_string(), port: l.port });
        let listeners =
            response.nodes.iter().map(|node| (node.node_id.0, node.listeners.iter().map(listener).collect()));
        Ok(Quorum {
            leader_id: log.leader_id.0,
            leader_epoch: log.leader_epoch,
            high_watermark: log.high_watermark,
            members: voters.chain(log.observers.into_iter().map(member(false))).collect(),
            listeners: listeners.collect(),
        })
    }

    /// Returns the active controller's own state.
    pub fn leader(&self) -> Option<&QuorumMember> {
        self.members.iter().find(|member| member.node_id == self.leader_id)
    }

    /// Returns the number of offsets by which a member's log end offset trails the leader's, or `None` if either is
    /// unknown.
    pub fn lag(&self, member: &QuorumMember) -> Option<i64> {
        Some(self.leader()?.log_end_offset? - member.log_end_offset?)
    }

    /// Returns the time in milliseconds since a member was last caught up with the leader, or `None` if unknown.
    pub fn lag_ms(&self, member: &QuorumMember) -> Option<i64> {
        Some(self.leader()?.last_caught_up_ms? - member.last_caught_up_ms?)
    }
}

impl Client {
    /// Returns all registered brokers, sorted by ID. Clusters without KIP-1073 omit fenced brokers.
    ///
    /// # Errors
    ///
    /// Fails if the DescribeCluster request fails or the broker rejects it.
    pub async fn nodes(&mut self) -> Result<Vec<NodeInfo>, ClientError> {
        Ok(self.describe_cluster(EndpointType::Broker).await?.nodes)
    }

    /// Describes the cluster without a Metadata request. `endpoint` must match the listener of the bootstrap servers.
    ///
    /// # Errors
    ///
    /// Fails if the DescribeCluster request fails or is rejected, for example with MISMATCHED_ENDPOINT_TYPE.
    pub async fn describe_cluster(&mut self, endpoint: EndpointType) -> Result<ClusterDescription, ClientError> {
        let is_broker = endpoint == EndpointType::Broker;
        // Version 0 has no endpoint type.
        let versions = i16::from(!is_broker)..=<DescribeClusterRequest as Message>::VERSIONS.max;
        let request = |version| {
            DescribeClusterRequest::default()
                .with_endpoint_type(endpoint as i8)
                .with_include_fenced_brokers(is_broker && version >= MIN_FENCED_BROKERS_VERSION)
        };
        let response = self.any_broker().await?.call_with(versions, request).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let node = |broker: DescribeClusterBroker| NodeInfo {
            id: broker.broker_id.0,
            address: HostPort { host: broker.host.to_string(), port: u16::try_from(broker.port).unwrap_or(0) },
            rack: broker.rack.map(|rack| rack.to_string()),
            is_fenced: broker.is_fenced,
        };
        let mut nodes: Vec<_> = response.brokers.into_iter().map(node).collect();
        nodes.sort_by_key(|node| node.id);
        Ok(ClusterDescription {
            cluster_id: response.cluster_id.to_string(),
            controller_id: response.controller_id.0,
            nodes,
        })
    }

    /// Describes the metadata quorum: its leader, voters and observers (KIP-595).
    ///
    /// A broker that knows of no active controller may be isolated from the cluster. The other known brokers are then
    /// asked, and the one that succeeds receives this client's later requests, because its metadata is current.
    ///
    /// # Errors
    ///
    /// Fails if the DescribeQuorum request is unsupported, fails, or is rejected, for example because there is no
    /// active controller.
    pub async fn quorum(&mut self) -> Result<Quorum, ClientError> {
        let first = self.any_broker().await?;
        let address = first.address().clone();
        let result = Quorum::describe(first).await;
        let may_be_isolated = |error: &ClientError| match error {
            ClientError::Api(_) => error.code() == Some(ErrorCode::NotLeaderOrFollower),
            ClientError::UnsupportedVersion { .. } => false,
            _ => true,
        };
        if !result.as_ref().is_err_and(may_be_isolated) {
            return result;
        }
        let net = &*self.net;
        let options = &self.options;
        let ask = |other| async move {
            let mut connection = BrokerConnection::open(net, other, options).await?;
            Ok::<_, ClientError>((Quorum::describe(&mut connection).await?, connection))
        };
        let attempts = self.known_addresses().filter(|other| **other != address).map(ask).collect();
        let Ok((quorum, connection)) = first_success(attempts).await else { return result };
        self.prefer(connection);
        Ok(quorum)
    }

    /// Permanently removes a broker's registration from the cluster.
    ///
    /// # Errors
    ///
    /// Fails if the UnregisterBroker request fails or the controller rejects it.
    pub async fn unregister_broker(&mut self, id: i32) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        let response = self.call_controller(&request).await?;
        check_error(response.error_code, response.error_message.as_ref()).map_err(ApiError::into)
    }
}
