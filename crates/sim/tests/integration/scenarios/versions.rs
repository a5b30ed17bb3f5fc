//! Tests that the broker can encode a response for every advertised version of every API.

use std::collections::BTreeSet;

use crate::scenarios::client::{Client, disk};
use chronik_protocol::StrBytes;
use chronik_protocol::api;
use chronik_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use chronik_protocol::messages::*;
use chronik_protocol::request::Request;
use chronik_sim::standalone::simulate;

/// Sends `request` in every advertised version and returns its API key. A timeout or an undecodable response fails the
/// test.
async fn send_all_versions<R: Request>(client: &mut Client, request: R) -> i16 {
    let row = api::by_key(R::KEY).expect("the API should be supported");
    for version in row.min..=row.max {
        client.call(&request, version).await;
    }
    R::KEY
}

macro_rules! send_empty_requests {
    ($client:ident, $($request:ident)*) => { BTreeSet::from([$(send_all_versions(&mut $client, $request::default()).await),*]) };
}

#[test]
fn every_api_responds_in_every_advertised_version() {
    simulate(&disk(), &[], async |broker| {
        let mut client = Client::connect(&broker).await;
        let mut api_keys = send_empty_requests!(client,
            AlterClientQuotasRequest AlterConfigsRequest AlterPartitionReassignmentsRequest AlterReplicaLogDirsRequest
            AlterUserScramCredentialsRequest
            CreateDelegationTokenRequest RenewDelegationTokenRequest ExpireDelegationTokenRequest DescribeDelegationTokenRequest
            ApiVersionsRequest
            ConsumerGroupDescribeRequest ConsumerGroupHeartbeatRequest CreateAclsRequest CreatePartitionsRequest
            CreateTopicsRequest DeleteAclsRequest DeleteGroupsRequest DeleteRecordsRequest DeleteTopicsRequest DescribeAclsRequest DescribeClientQuotasRequest
            DescribeClusterRequest DescribeConfigsRequest DescribeGroupsRequest DescribeLogDirsRequest
            DescribeProducersRequest DescribeTopicPartitionsRequest DescribeUserScramCredentialsRequest ElectLeadersRequest
            FetchRequest FindCoordinatorRequest HeartbeatRequest IncrementalAlterConfigsRequest InitProducerIdRequest
            JoinGroupRequest LeaveGroupRequest ListConfigResourcesRequest ListGroupsRequest ListOffsetsRequest
            ListPartitionReassignmentsRequest ListTransactionsRequest MetadataRequest OffsetCommitRequest
            OffsetDeleteRequest OffsetFetchRequest OffsetForLeaderEpochRequest SaslAuthenticateRequest SaslHandshakeRequest
            SyncGroupRequest UnregisterBrokerRequest
            UpdateFeaturesRequest
            AddOffsetsToTxnRequest AddPartitionsToTxnRequest DescribeTransactionsRequest EndTxnRequest
            TxnOffsetCommitRequest WriteTxnMarkersRequest
        );
        // The default Produce request has `acks=0`, which gets no response.
        api_keys.insert(send_all_versions(&mut client, ProduceRequest::default().with_acks(1)).await);
        let log = TopicData::default()
            .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
            .with_partitions(vec![PartitionData::default()]);
        api_keys.insert(send_all_versions(&mut client, DescribeQuorumRequest::default().with_topics(vec![log])).await);
        assert_eq!(api_keys, api::TABLE.iter().map(|row| row.key).collect());
    });
}
