//! The table of supported Kafka APIs. Request decoding, dispatch, the ApiVersions response, the request metrics and
//! `docs/reference/apis.md` are all derived from it. The broker does not compile unless `broker/src/api` dispatches
//! every row to a handler.

use bytes::Bytes;

use crate::codec::{self, DecodeLimits, HeaderVersion};
use crate::messages::*;

/// The broker to which a client must send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandledBy {
    /// Any broker handles the request.
    AnyBroker,
    /// The leader of the partition handles the request.
    PartitionLeader,
    /// The group coordinator handles the request.
    Coordinator,
    /// Any broker accepts the request and forwards it to the active controller.
    Controller,
}

/// The way a request is scheduled relative to other requests on the same connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheduling {
    /// The request starts only after all earlier requests on its connection have been responded to.
    Sequential,
    /// The next request on the connection can start before this one has been responded to. This is safe because the
    /// request takes effect as soon as its handler starts.
    Pipelined,
    /// The request is handled in order on its connection, but can wait a long time for other clients, as Fetch and
    /// JoinGroup do. It releases its request buffer while it waits.
    LongPoll,
}

/// A supported Kafka API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    /// The API key.
    pub key: i16,
    /// The API's name in Kafka's protocol documentation, such as `Produce`.
    pub name: &'static str,
    /// The lowest supported version.
    pub min: i16,
    /// The highest supported version.
    pub max: i16,
    /// Which broker a client must send these requests to, such as the partition leader or the group coordinator.
    pub handled_by: HandledBy,
    /// The way requests are scheduled on their connection.
    pub scheduling: Scheduling,
    /// The ACLs that Apache Kafka's authorizer requires, as text for the reference page. It is empty if no ACL is
    /// required.
    pub permission: &'static str,
}

impl Api {
    /// Returns the lowest version to advertise in ApiVersions. This equals `min` except for Produce, because librdkafka
    /// disables compression unless Produce version 0 is advertised (KAFKA-18659).
    pub fn advertised_min(&self) -> i16 {
        const PRODUCE: i16 = 0;
        if self.key == PRODUCE { 0 } else { self.min }
    }

    /// Returns whether a controller listener serves this API. As in Kafka, it serves only authentication and cluster
    /// administration (KIP-919), and no records, offsets or groups.
    pub fn is_served_by_controllers(&self) -> bool {
        matches!(self.key, 17..=20 | 29..=33 | 36..=41 | 43..=46 | 49..=51 | 55 | 57 | 60 | 64)
    }
}

macro_rules! apis {
    ($($name:ident = $key:literal, $min:literal..=$max:literal, $by:ident, $scheduling:ident, $permission:literal, $request:ident => $response:ident;)*) => {
        /// The supported APIs, sorted by API key.
        pub const TABLE: &[Api] = &[
            $(Api {
                key: $key,
                name: stringify!($name),
                min: $min,
                max: $max,
                handled_by: HandledBy::$by,
                scheduling: Scheduling::$scheduling,
                permission: $permission,
            },)*
        ];

        /// The decoded body of a request to a [supported API](TABLE). Fields that the request's version lacks have
        /// their default values.
        #[derive(Clone, Debug, PartialEq)]
        pub enum RequestBody {
            $(
                #[doc = concat!("A request to the ", stringify!($name), " API (key ", stringify!($key), ").")]
                $name($request),
            )*
        }

        impl RequestBody {
            /// Decodes the body of a request whose API key and version are supported. Any trailing bytes are left in
            /// `body`.
            pub(crate) fn decode(key: i16, version: i16, body: &mut Bytes, limits: DecodeLimits) -> Result<Self, String> {
                let decoded = match key {
                    $($key => codec::decode(body, version, limits).map(RequestBody::$name),)*
                    _ => return Err(format!("unsupported API key {key}")),
                };
                decoded.map_err(|e| e.to_string())
            }
        }

        /// Returns the header version of a request, or `None` if the API is not supported.
        pub fn request_header_version(key: i16, version: i16) -> Option<i16> {
            Some(match key { $($key => $request::header_version(version),)* _ => return None })
        }

        /// Returns the header version of a response, or `None` if the API is not supported.
        pub fn response_header_version(key: i16, version: i16) -> Option<i16> {
            Some(match key { $($key => $response::header_version(version),)* _ => return None })
        }
    };
}

apis! {
    Produce = 0, 3..=13, PartitionLeader, Pipelined, "WRITE on the topic", ProduceRequest => ProduceResponse;
    Fetch = 1, 4..=18, PartitionLeader, LongPoll, "READ on the topic", FetchRequest => FetchResponse;
    ListOffsets = 2, 1..=11, PartitionLeader, Sequential, "DESCRIBE on the topic", ListOffsetsRequest => ListOffsetsResponse;
    Metadata = 3, 0..=13, AnyBroker, Sequential, "DESCRIBE on the topic; to auto-create a topic, also CREATE on the topic or the cluster", MetadataRequest => MetadataResponse;
    OffsetCommit = 8, 2..=10, Coordinator, Pipelined, "READ on the group and the topic", OffsetCommitRequest => OffsetCommitResponse;
    OffsetFetch = 9, 1..=10, Coordinator, Sequential, "DESCRIBE on the group and the topic", OffsetFetchRequest => OffsetFetchResponse;
    FindCoordinator = 10, 0..=6, AnyBroker, Sequential, "DESCRIBE on the group or the transactional ID", FindCoordinatorRequest => FindCoordinatorResponse;
    JoinGroup = 11, 0..=9, Coordinator, LongPoll, "READ on the group", JoinGroupRequest => JoinGroupResponse;
    Heartbeat = 12, 0..=4, Coordinator, Sequential, "READ on the group", HeartbeatRequest => HeartbeatResponse;
    LeaveGroup = 13, 0..=5, Coordinator, Sequential, "READ on the group", LeaveGroupRequest => LeaveGroupResponse;
    SyncGroup = 14, 0..=5, Coordinator, LongPoll, "READ on the group", SyncGroupRequest => SyncGroupResponse;
    DescribeGroups = 15, 0..=6, Coordinator, Sequential, "DESCRIBE on the group", DescribeGroupsRequest => DescribeGroupsResponse;
    ListGroups = 16, 0..=5, Coordinator, Sequential, "DESCRIBE on the cluster or the group", ListGroupsRequest => ListGroupsResponse;
    SaslHandshake = 17, 0..=1, AnyBroker, Sequential, "", SaslHandshakeRequest => SaslHandshakeResponse;
    ApiVersions = 18, 0..=4, AnyBroker, Sequential, "", ApiVersionsRequest => ApiVersionsResponse;
    CreateTopics = 19, 2..=7, Controller, Sequential, "CREATE on the cluster or the topic", CreateTopicsRequest => CreateTopicsResponse;
    DeleteTopics = 20, 1..=6, Controller, Sequential, "DELETE on the topic", DeleteTopicsRequest => DeleteTopicsResponse;
    DeleteRecords = 21, 0..=2, PartitionLeader, Sequential, "DELETE on the topic", DeleteRecordsRequest => DeleteRecordsResponse;
    InitProducerId = 22, 0..=5, AnyBroker, Sequential,
        "WRITE on the transactional ID; without a transactional ID, IDEMPOTENT_WRITE on the cluster or WRITE on any \
         topic", InitProducerIdRequest => InitProducerIdResponse;
    OffsetForLeaderEpoch = 23, 2..=4, PartitionLeader, Sequential, "DESCRIBE on the topic", OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse;
    DescribeAcls = 29, 1..=3, AnyBroker, Sequential, "DESCRIBE on the cluster", DescribeAclsRequest => DescribeAclsResponse;
    CreateAcls = 30, 1..=3, Controller, Sequential, "ALTER on the cluster", CreateAclsRequest => CreateAclsResponse;
    DeleteAcls = 31, 1..=3, Controller, Sequential, "ALTER on the cluster", DeleteAclsRequest => DeleteAclsResponse;
    DescribeConfigs = 32, 1..=4, AnyBroker, Sequential, "DESCRIBE_CONFIGS on the resource", DescribeConfigsRequest => DescribeConfigsResponse;
    AlterConfigs = 33, 0..=2, Controller, Sequential, "ALTER_CONFIGS on the resource", AlterConfigsRequest => AlterConfigsResponse;
    AlterReplicaLogDirs = 34, 1..=2, AnyBroker, Sequential, "ALTER on the cluster", AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse;
    DescribeLogDirs = 35, 1..=5, AnyBroker, Sequential, "DESCRIBE on the cluster", DescribeLogDirsRequest => DescribeLogDirsResponse;
    SaslAuthenticate = 36, 0..=2, AnyBroker, Sequential, "", SaslAuthenticateRequest => SaslAuthenticateResponse;
    CreatePartitions = 37, 0..=3, Controller, Sequential, "ALTER on the topic", CreatePartitionsRequest => CreatePartitionsResponse;
    CreateDelegationToken = 38, 1..=3, Controller, Sequential, "CREATE_TOKENS on the token owner (a User resource), unless the owner is the requesting principal", CreateDelegationTokenRequest => CreateDelegationTokenResponse;
    RenewDelegationToken = 39, 1..=2, Controller, Sequential, "", RenewDelegationTokenRequest => RenewDelegationTokenResponse;
    ExpireDelegationToken = 40, 1..=2, Controller, Sequential, "", ExpireDelegationTokenRequest => ExpireDelegationTokenResponse;
    DescribeDelegationToken = 41, 1..=3, AnyBroker, Sequential,
        "DESCRIBE on the token or DESCRIBE_TOKENS on its owner, unless the requesting principal is the token's \
         owner, requester or renewer", DescribeDelegationTokenRequest => DescribeDelegationTokenResponse;
    DeleteGroups = 42, 0..=2, Coordinator, Sequential, "DELETE on the group", DeleteGroupsRequest => DeleteGroupsResponse;
    ElectLeaders = 43, 0..=2, Controller, Sequential, "ALTER on the cluster", ElectLeadersRequest => ElectLeadersResponse;
    IncrementalAlterConfigs = 44, 0..=1, Controller, Sequential, "ALTER_CONFIGS on the resource", IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = 45, 0..=1, Controller, Sequential, "ALTER on the cluster", AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = 46, 0..=0, Controller, Sequential, "DESCRIBE on the cluster", ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse;
    OffsetDelete = 47, 0..=0, Coordinator, Sequential, "DELETE on the group and READ on the topic", OffsetDeleteRequest => OffsetDeleteResponse;
    DescribeClientQuotas = 48, 0..=1, AnyBroker, Sequential, "DESCRIBE_CONFIGS on the cluster", DescribeClientQuotasRequest => DescribeClientQuotasResponse;
    AlterClientQuotas = 49, 0..=1, Controller, Sequential, "ALTER_CONFIGS on the cluster", AlterClientQuotasRequest => AlterClientQuotasResponse;
    DescribeUserScramCredentials = 50, 0..=0, AnyBroker, Sequential, "DESCRIBE on the cluster", DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials = 51, 0..=0, Controller, Sequential, "ALTER on the cluster", AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse;
    DescribeQuorum = 55, 0..=2, Controller, Sequential, "DESCRIBE on the cluster", DescribeQuorumRequest => DescribeQuorumResponse;
    UpdateFeatures = 57, 0..=2, Controller, Sequential, "ALTER on the cluster", UpdateFeaturesRequest => UpdateFeaturesResponse;
    DescribeCluster = 60, 0..=2, AnyBroker, Sequential, "", DescribeClusterRequest => DescribeClusterResponse;
    DescribeProducers = 61, 0..=0, PartitionLeader, Sequential, "READ on the topic", DescribeProducersRequest => DescribeProducersResponse;
    UnregisterBroker = 64, 0..=0, Controller, Sequential, "ALTER on the cluster", UnregisterBrokerRequest => UnregisterBrokerResponse;
    ListTransactions = 66, 0..=2, AnyBroker, Sequential, "DESCRIBE on the transactional ID", ListTransactionsRequest => ListTransactionsResponse;
    ConsumerGroupHeartbeat = 68, 0..=1, Coordinator, Sequential, "READ on the group and DESCRIBE on the topics", ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, 0..=1, Coordinator, Sequential, "DESCRIBE on the group", ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    ListConfigResources = 74, 0..=1, AnyBroker, Sequential, "DESCRIBE_CONFIGS on the cluster", ListConfigResourcesRequest => ListConfigResourcesResponse;
    DescribeTopicPartitions = 75, 0..=0, AnyBroker, Sequential, "DESCRIBE on the topic", DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;
}

/// Returns the API with the given key, or `None` if it is not supported.
pub fn by_key(key: i16) -> Option<&'static Api> {
    TABLE.binary_search_by_key(&key, |api| api.key).ok().map(|row| &TABLE[row])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_version_ranges_are_valid() {
        assert!(TABLE.windows(2).all(|w| w[0].key < w[1].key));
        for api in TABLE {
            assert!(api.advertised_min() <= api.min && api.min <= api.max, "{api:?}");
        }
    }

    const PAGE_HEADER: &str = "\
# Supported Kafka APIs

Every client listener supports the APIs and versions in the table below. Clients select a version automatically with the ApiVersions
request.

As in Apache Kafka, the broker closes the connection if a request uses an unsupported API or version. The exception is an ApiVersions
request with a newer version, which receives an `UNSUPPORTED_VERSION` error so that the client can retry with an older one.

Produce is advertised from version 0, because librdkafka disables compression otherwise, but versions 0 to 2 are not supported.

The **Required ACLs** column applies only if `authorizer.class.name` is set. Without an authorizer, ACLs are not checked.

| API | Key | Versions | Handled by | Required ACLs |
|---|---|---|---|---|
";

    fn render_page() -> String {
        let row = |api: &Api| {
            let handler = match api.handled_by {
                HandledBy::AnyBroker => "Any broker",
                HandledBy::PartitionLeader => "Partition leader",
                HandledBy::Coordinator => "Group coordinator",
                HandledBy::Controller => "Controller (through any broker)",
            };
            let acls = if api.permission.is_empty() { "None" } else { api.permission };
            format!("| {} | {} | {}–{} | {handler} | {acls} |\n", api.name, api.key, api.min, api.max)
        };
        PAGE_HEADER.to_owned() + &TABLE.iter().map(row).collect::<String>()
    }

    /// If `WRITE_PAGE` is set, as it is by `cargo xtask docs`, this test regenerates `docs/reference/apis.md` before
    /// comparing it with the API table.
    #[test]
    fn the_reference_page_matches_the_api_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/apis.md");
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(path, render_page()).expect("failed to write docs/reference/apis.md");
        }
        let on_disk = std::fs::read_to_string(path).unwrap_or_default();
        assert_eq!(on_disk, render_page(), "docs/reference/apis.md is out of date; run `cargo xtask docs`");
    }
}
