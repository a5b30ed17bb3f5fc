//! Every advertised version of every request has an answer that can be written in it.

use std::collections::BTreeSet;

use crate::client::{Client, disk};
use chronik_protocol::StrBytes;
use chronik_protocol::api;
use chronik_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use chronik_protocol::messages::*;
use chronik_protocol::request::Request;
use chronik_sim::lone::simulate;

/// Asks in each version, and returns the key. No answer in time, or one of another form, fails the test.
async fn ask<R: Request>(client: &mut Client, request: R) -> i16 {
    let row = api::of(R::KEY).expect("it is served");
    for version in row.min..=row.max {
        client.call(&request, version).await;
    }
    R::KEY
}

macro_rules! ask_for_nothing {
    ($client:ident, $($request:ident)*) => { BTreeSet::from([$(ask(&mut $client, $request::default()).await),*]) };
}

#[test]
fn every_request_is_answered_in_every_version() {
    simulate(&disk(), &[], async |lone| {
        let mut client = Client::of(&lone).await;
        let mut asked = ask_for_nothing!(client,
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
        );
        // That of no acknowledgement is not answered.
        asked.insert(ask(&mut client, ProduceRequest::default().with_acks(1)).await);
        let log = TopicData::default()
            .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
            .with_partitions(vec![PartitionData::default()]);
        asked.insert(ask(&mut client, DescribeQuorumRequest::default().with_topics(vec![log])).await);
        assert_eq!(asked, api::TABLE.iter().map(|row| row.key).collect());
    });
}
