//! The APIs spoken: one table, from which decoding, dispatch, the ApiVersions answer, metrics and the reference page come. Each row
//! has a handler that `broker/src/api` calls, or nothing compiles.

use kafka_protocol::protocol::{Decodable, HeaderVersion};

use crate::fields::Fields;
use crate::messages::*;

/// Which broker answers a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnsweredBy {
    AnyBroker,
    PartitionLeader,
    /// The coordinator of the group.
    Coordinator,
    /// Any broker takes it, and has the controller decide.
    Controller,
}

/// How a request stands to others of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// It begins when those before it are answered.
    InTurn,
    /// Its effects take place when it begins: the next of such a kind may begin before this one is answered.
    AtOnce,
    /// It may wait for other clients, for as long as it likes, and keeps nothing of its frame meanwhile.
    Waits,
}

/// One API that is spoken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    pub key: i16,
    pub name: &'static str,
    /// The lowest version answered.
    pub min: i16,
    pub max: i16,
    pub answered_by: AnsweredBy,
    pub flow: Flow,
    /// What Apache Kafka's authorizer asks for, in the words of its ACLs. Empty: nothing.
    pub permission: &'static str,
}

impl Api {
    /// The lowest version a client is told of. Below `min` for Produce only: librdkafka switches its compression off unless it
    /// is told of version 0 (KAFKA-18659).
    pub fn advertised_min(&self) -> i16 {
        const PRODUCE: i16 = 0;
        if self.key == PRODUCE { 0 } else { self.min }
    }
}

macro_rules! apis {
    ($($name:ident = $key:literal, $min:literal..=$max:literal, $by:ident, $flow:ident, $permission:literal, $request:ident => $response:ident;)*) => {
        /// The APIs spoken, by key.
        pub const TABLE: &[Api] = &[
            $(Api {
                key: $key,
                name: stringify!($name),
                min: $min,
                max: $max,
                answered_by: AnsweredBy::$by,
                flow: Flow::$flow,
                permission: $permission,
            },)*
        ];

        /// A decoded request of an API in [`TABLE`], in its newest shape.
        #[derive(Clone, Debug, PartialEq)]
        pub enum RequestBody { $($name($request),)* }

        impl RequestBody {
            /// Decodes the body of a request whose key and version are in [`TABLE`]. Trailing bytes stay in `fields`.
            pub(crate) fn decode(key: i16, version: i16, fields: &mut Fields) -> Result<Self, String> {
                match key {
                    $($key => $request::decode(fields, version).map(RequestBody::$name).map_err(|e| e.to_string()),)*
                    _ => Err(format!("unknown api key {key}")),
                }
            }
        }

        /// The header version of a request; `None` for an API not in [`TABLE`].
        pub fn request_header_version(key: i16, version: i16) -> Option<i16> {
            Some(match key { $($key => $request::header_version(version),)* _ => return None })
        }

        /// The header version of a response; `None` for an API not in [`TABLE`].
        pub fn response_header_version(key: i16, version: i16) -> Option<i16> {
            Some(match key { $($key => $response::header_version(version),)* _ => return None })
        }
    };
}

apis! {
    Produce = 0, 3..=13, PartitionLeader, AtOnce, "WRITE on the topic", ProduceRequest => ProduceResponse;
    Fetch = 1, 4..=18, PartitionLeader, Waits, "READ on the topic", FetchRequest => FetchResponse;
    ListOffsets = 2, 1..=11, PartitionLeader, InTurn, "DESCRIBE on the topic", ListOffsetsRequest => ListOffsetsResponse;
    Metadata = 3, 0..=13, AnyBroker, InTurn, "DESCRIBE on the topic; CREATE on the topic or the cluster where it is made on demand", MetadataRequest => MetadataResponse;
    OffsetCommit = 8, 2..=10, Coordinator, AtOnce, "READ on the group and the topic", OffsetCommitRequest => OffsetCommitResponse;
    OffsetFetch = 9, 1..=10, Coordinator, InTurn, "DESCRIBE on the group and the topic", OffsetFetchRequest => OffsetFetchResponse;
    FindCoordinator = 10, 0..=6, AnyBroker, InTurn, "DESCRIBE on the group or transactional id", FindCoordinatorRequest => FindCoordinatorResponse;
    JoinGroup = 11, 0..=9, Coordinator, Waits, "READ on the group", JoinGroupRequest => JoinGroupResponse;
    Heartbeat = 12, 0..=4, Coordinator, InTurn, "READ on the group", HeartbeatRequest => HeartbeatResponse;
    LeaveGroup = 13, 0..=5, Coordinator, InTurn, "READ on the group", LeaveGroupRequest => LeaveGroupResponse;
    SyncGroup = 14, 0..=5, Coordinator, Waits, "READ on the group", SyncGroupRequest => SyncGroupResponse;
    DescribeGroups = 15, 0..=6, Coordinator, InTurn, "DESCRIBE on the group", DescribeGroupsRequest => DescribeGroupsResponse;
    ListGroups = 16, 0..=5, Coordinator, InTurn, "DESCRIBE on the cluster or the group", ListGroupsRequest => ListGroupsResponse;
    SaslHandshake = 17, 0..=1, AnyBroker, InTurn, "", SaslHandshakeRequest => SaslHandshakeResponse;
    ApiVersions = 18, 0..=4, AnyBroker, InTurn, "", ApiVersionsRequest => ApiVersionsResponse;
    CreateTopics = 19, 2..=7, Controller, InTurn, "CREATE on the cluster or the topic", CreateTopicsRequest => CreateTopicsResponse;
    DeleteTopics = 20, 1..=6, Controller, InTurn, "DELETE on the topic", DeleteTopicsRequest => DeleteTopicsResponse;
    DeleteRecords = 21, 0..=2, PartitionLeader, InTurn, "DELETE on the topic", DeleteRecordsRequest => DeleteRecordsResponse;
    InitProducerId = 22, 0..=5, AnyBroker, InTurn, "WRITE on the transactional id; without one IDEMPOTENT_WRITE on the cluster or WRITE on any topic", InitProducerIdRequest => InitProducerIdResponse;
    OffsetForLeaderEpoch = 23, 2..=4, PartitionLeader, InTurn, "DESCRIBE on the topic", OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse;
    DescribeAcls = 29, 1..=3, AnyBroker, InTurn, "DESCRIBE on the cluster", DescribeAclsRequest => DescribeAclsResponse;
    CreateAcls = 30, 1..=3, Controller, InTurn, "ALTER on the cluster", CreateAclsRequest => CreateAclsResponse;
    DeleteAcls = 31, 1..=3, Controller, InTurn, "ALTER on the cluster", DeleteAclsRequest => DeleteAclsResponse;
    DescribeConfigs = 32, 1..=4, AnyBroker, InTurn, "DESCRIBE_CONFIGS on the resource", DescribeConfigsRequest => DescribeConfigsResponse;
    AlterConfigs = 33, 0..=2, Controller, InTurn, "ALTER_CONFIGS on the resource", AlterConfigsRequest => AlterConfigsResponse;
    AlterReplicaLogDirs = 34, 1..=2, AnyBroker, InTurn, "ALTER on the cluster", AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse;
    DescribeLogDirs = 35, 1..=5, AnyBroker, InTurn, "DESCRIBE on the cluster", DescribeLogDirsRequest => DescribeLogDirsResponse;
    SaslAuthenticate = 36, 0..=2, AnyBroker, InTurn, "", SaslAuthenticateRequest => SaslAuthenticateResponse;
    CreatePartitions = 37, 0..=3, Controller, InTurn, "ALTER on the topic", CreatePartitionsRequest => CreatePartitionsResponse;
    CreateDelegationToken = 38, 1..=3, Controller, InTurn, "CREATE_TOKENS on the user who is to own it, unless that is who asks", CreateDelegationTokenRequest => CreateDelegationTokenResponse;
    RenewDelegationToken = 39, 1..=2, Controller, InTurn, "", RenewDelegationTokenRequest => RenewDelegationTokenResponse;
    ExpireDelegationToken = 40, 1..=2, Controller, InTurn, "", ExpireDelegationTokenRequest => ExpireDelegationTokenResponse;
    DescribeDelegationToken = 41, 1..=3, AnyBroker, InTurn, "DESCRIBE on the token or DESCRIBE_TOKENS on its owner, unless it names who asks", DescribeDelegationTokenRequest => DescribeDelegationTokenResponse;
    DeleteGroups = 42, 0..=2, Coordinator, InTurn, "DELETE on the group", DeleteGroupsRequest => DeleteGroupsResponse;
    ElectLeaders = 43, 0..=2, Controller, InTurn, "ALTER on the cluster", ElectLeadersRequest => ElectLeadersResponse;
    IncrementalAlterConfigs = 44, 0..=1, Controller, InTurn, "ALTER_CONFIGS on the resource", IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = 45, 0..=1, Controller, InTurn, "ALTER on the cluster", AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = 46, 0..=0, Controller, InTurn, "DESCRIBE on the cluster", ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse;
    OffsetDelete = 47, 0..=0, Coordinator, InTurn, "DELETE on the group, READ on the topic", OffsetDeleteRequest => OffsetDeleteResponse;
    DescribeClientQuotas = 48, 0..=1, AnyBroker, InTurn, "DESCRIBE_CONFIGS on the cluster", DescribeClientQuotasRequest => DescribeClientQuotasResponse;
    AlterClientQuotas = 49, 0..=1, Controller, InTurn, "ALTER_CONFIGS on the cluster", AlterClientQuotasRequest => AlterClientQuotasResponse;
    DescribeUserScramCredentials = 50, 0..=0, AnyBroker, InTurn, "DESCRIBE on the cluster", DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials = 51, 0..=0, Controller, InTurn, "ALTER on the cluster", AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse;
    DescribeQuorum = 55, 0..=2, Controller, InTurn, "DESCRIBE on the cluster", DescribeQuorumRequest => DescribeQuorumResponse;
    UpdateFeatures = 57, 0..=2, Controller, InTurn, "ALTER on the cluster", UpdateFeaturesRequest => UpdateFeaturesResponse;
    DescribeCluster = 60, 0..=2, AnyBroker, InTurn, "", DescribeClusterRequest => DescribeClusterResponse;
    DescribeProducers = 61, 0..=0, PartitionLeader, InTurn, "READ on the topic", DescribeProducersRequest => DescribeProducersResponse;
    UnregisterBroker = 64, 0..=0, Controller, InTurn, "ALTER on the cluster", UnregisterBrokerRequest => UnregisterBrokerResponse;
    ListTransactions = 66, 0..=2, AnyBroker, InTurn, "DESCRIBE on the transactional id", ListTransactionsRequest => ListTransactionsResponse;
    ConsumerGroupHeartbeat = 68, 0..=1, Coordinator, InTurn, "READ on the group, DESCRIBE on the topics", ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, 0..=1, Coordinator, InTurn, "DESCRIBE on the group", ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    ListConfigResources = 74, 0..=1, AnyBroker, InTurn, "DESCRIBE_CONFIGS on the cluster", ListConfigResourcesRequest => ListConfigResourcesResponse;
    DescribeTopicPartitions = 75, 0..=0, AnyBroker, InTurn, "DESCRIBE on the topic", DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;
}

/// Whether requests of an API have fields of bytes: records, what the members of a group tell each other, or secrets.
pub(crate) fn has_bytes(key: i16) -> bool {
    const PRODUCE: i16 = 0;
    const JOIN_GROUP: i16 = 11;
    const SYNC_GROUP: i16 = 14;
    const SASL_AUTHENTICATE: i16 = 36;
    const RENEW_DELEGATION_TOKEN: i16 = 39;
    const EXPIRE_DELEGATION_TOKEN: i16 = 40;
    const ALTER_USER_SCRAM_CREDENTIALS: i16 = 51;
    [
        PRODUCE,
        JOIN_GROUP,
        SYNC_GROUP,
        SASL_AUTHENTICATE,
        RENEW_DELEGATION_TOKEN,
        EXPIRE_DELEGATION_TOKEN,
        ALTER_USER_SCRAM_CREDENTIALS,
    ]
    .contains(&key)
}

/// The row of an API key.
pub fn of(key: i16) -> Option<&'static Api> {
    TABLE.binary_search_by_key(&key, |api| api.key).ok().map(|row| &TABLE[row])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_sane() {
        assert!(TABLE.windows(2).all(|w| w[0].key < w[1].key));
        for api in TABLE {
            assert!(api.advertised_min() <= api.min && api.min <= api.max, "{api:?}");
        }
    }

    const HEAD: &str = "\
# The APIs of Kafka's protocol that are answered

Every client listener answers all of them, in the versions given here; others are answered with UNSUPPORTED_VERSION, or the connection
ends, as with Apache Kafka. The last column is what ACLs are asked for, where `authorizer.class.name` names an authorizer;
without one everything is allowed.

| API | key | versions | answered by | permission |
|---|---|---|---|---|
";

    fn page() -> String {
        let row = |api: &Api| {
            let by = match api.answered_by {
                AnsweredBy::AnyBroker => "any broker",
                AnsweredBy::PartitionLeader => "the leader of the partition",
                AnsweredBy::Coordinator => "the coordinator of the group",
                AnsweredBy::Controller => "any broker, as the controller decides",
            };
            format!("| {} | {} | {}–{} | {by} | {} |\n", api.name, api.key, api.min, api.max, api.permission)
        };
        HEAD.to_owned() + &TABLE.iter().map(row).collect::<String>()
    }

    /// With `WRITE_PAGE=1`, as `cargo xtask docs` runs it, this makes it so.
    #[test]
    fn the_reference_page_is_as_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/apis.md");
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(path, page()).expect("the page can be written");
        }
        let found = std::fs::read_to_string(path).unwrap_or_default();
        assert_eq!(found, page(), "run `cargo xtask docs`");
    }
}
