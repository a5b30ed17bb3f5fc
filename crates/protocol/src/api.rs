//! The list of supported Kafka APIs and their versions, from which request decoding and the broker's dispatch are
//! generated. Everything else about an API is defined next to its handler in the broker (`docs/decisions/protocol.md`).

use bytes::Bytes;

use crate::codec::{self, DecodeLimits, HeaderVersion};
use crate::messages::*;
use crate::request::Request;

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
}

impl Api {
    /// Returns the lowest version to advertise in ApiVersions. This equals `min` except for Produce, because librdkafka
    /// disables compression unless Produce version 0 is advertised (KAFKA-18659).
    pub fn advertised_min(&self) -> i16 {
        const PRODUCE: i16 = 0;
        if self.key == PRODUCE { 0 } else { self.min }
    }
}

macro_rules! apis {
    ($($name:ident($request:ident) $min:literal..=$max:literal,)*) => {
        /// The supported APIs, sorted by API key.
        pub const TABLE: &[Api] = &[
            $(Api { key: $request::KEY, name: stringify!($name), min: $min, max: $max },)*
        ];

        /// The decoded body of a request to a [supported API](TABLE). Fields that the request's version lacks have
        /// their default values.
        #[derive(Clone, Debug, PartialEq)]
        pub enum RequestBody {
            $(
                #[doc = concat!("A request to the ", stringify!($name), " API.")]
                $name($request),
            )*
        }

        impl RequestBody {
            /// Decodes the body of a request whose API key and version are supported. Any trailing bytes are left in
            /// `body`.
            pub(crate) fn decode(key: i16, version: i16, body: &mut Bytes, limits: DecodeLimits) -> Result<Self, String> {
                let decoded = match key {
                    $($request::KEY => codec::decode(body, version, limits).map(RequestBody::$name),)*
                    _ => return Err(format!("unsupported API key {key}")),
                };
                decoded.map_err(|e| e.to_string())
            }
        }

        /// Returns the header version of a request, or `None` if the API is not supported.
        pub fn request_header_version(key: i16, version: i16) -> Option<i16> {
            Some(match key { $($request::KEY => $request::header_version(version),)* _ => return None })
        }

        /// Returns the header version of a response, or `None` if the API is not supported.
        pub fn response_header_version(key: i16, version: i16) -> Option<i16> {
            Some(match key {
                $($request::KEY => <$request as Request>::Response::header_version(version),)*
                _ => return None,
            })
        }
    };
}

/// Calls the macro `$callback` with the supported APIs, sorted by API key. Each is given as its name, its request type
/// in [`messages`](crate::messages) and its supported versions.
#[macro_export]
macro_rules! with_apis {
    ($callback:ident) => {
        $callback! {
            Produce(ProduceRequest) 3..=13,
            Fetch(FetchRequest) 4..=18,
            ListOffsets(ListOffsetsRequest) 0..=11,
            Metadata(MetadataRequest) 0..=13,
            OffsetCommit(OffsetCommitRequest) 2..=10,
            OffsetFetch(OffsetFetchRequest) 1..=10,
            FindCoordinator(FindCoordinatorRequest) 0..=6,
            JoinGroup(JoinGroupRequest) 0..=9,
            Heartbeat(HeartbeatRequest) 0..=4,
            LeaveGroup(LeaveGroupRequest) 0..=5,
            SyncGroup(SyncGroupRequest) 0..=5,
            DescribeGroups(DescribeGroupsRequest) 0..=6,
            ListGroups(ListGroupsRequest) 0..=5,
            SaslHandshake(SaslHandshakeRequest) 0..=1,
            ApiVersions(ApiVersionsRequest) 0..=4,
            CreateTopics(CreateTopicsRequest) 2..=7,
            DeleteTopics(DeleteTopicsRequest) 1..=6,
            DeleteRecords(DeleteRecordsRequest) 0..=2,
            InitProducerId(InitProducerIdRequest) 0..=5,
            OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) 2..=4,
            AddPartitionsToTxn(AddPartitionsToTxnRequest) 0..=5,
            AddOffsetsToTxn(AddOffsetsToTxnRequest) 0..=4,
            EndTxn(EndTxnRequest) 0..=5,
            WriteTxnMarkers(WriteTxnMarkersRequest) 1..=2,
            TxnOffsetCommit(TxnOffsetCommitRequest) 0..=5,
            DescribeAcls(DescribeAclsRequest) 1..=3,
            CreateAcls(CreateAclsRequest) 1..=3,
            DeleteAcls(DeleteAclsRequest) 1..=3,
            DescribeConfigs(DescribeConfigsRequest) 1..=4,
            AlterConfigs(AlterConfigsRequest) 0..=2,
            AlterReplicaLogDirs(AlterReplicaLogDirsRequest) 1..=2,
            DescribeLogDirs(DescribeLogDirsRequest) 1..=5,
            SaslAuthenticate(SaslAuthenticateRequest) 0..=2,
            CreatePartitions(CreatePartitionsRequest) 0..=3,
            CreateDelegationToken(CreateDelegationTokenRequest) 1..=3,
            RenewDelegationToken(RenewDelegationTokenRequest) 1..=2,
            ExpireDelegationToken(ExpireDelegationTokenRequest) 1..=2,
            DescribeDelegationToken(DescribeDelegationTokenRequest) 1..=3,
            DeleteGroups(DeleteGroupsRequest) 0..=2,
            ElectLeaders(ElectLeadersRequest) 0..=2,
            IncrementalAlterConfigs(IncrementalAlterConfigsRequest) 0..=1,
            AlterPartitionReassignments(AlterPartitionReassignmentsRequest) 0..=1,
            ListPartitionReassignments(ListPartitionReassignmentsRequest) 0..=0,
            OffsetDelete(OffsetDeleteRequest) 0..=0,
            DescribeClientQuotas(DescribeClientQuotasRequest) 0..=1,
            AlterClientQuotas(AlterClientQuotasRequest) 0..=1,
            DescribeUserScramCredentials(DescribeUserScramCredentialsRequest) 0..=0,
            AlterUserScramCredentials(AlterUserScramCredentialsRequest) 0..=0,
            DescribeQuorum(DescribeQuorumRequest) 0..=2,
            UpdateFeatures(UpdateFeaturesRequest) 0..=2,
            DescribeCluster(DescribeClusterRequest) 0..=2,
            DescribeProducers(DescribeProducersRequest) 0..=0,
            UnregisterBroker(UnregisterBrokerRequest) 0..=0,
            DescribeTransactions(DescribeTransactionsRequest) 0..=0,
            ListTransactions(ListTransactionsRequest) 0..=2,
            ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) 0..=1,
            ConsumerGroupDescribe(ConsumerGroupDescribeRequest) 0..=1,
            ListConfigResources(ListConfigResourcesRequest) 0..=1,
            DescribeTopicPartitions(DescribeTopicPartitionsRequest) 0..=0,
        }
    };
}

with_apis!(apis);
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
}
