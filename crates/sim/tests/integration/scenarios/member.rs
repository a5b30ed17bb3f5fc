//! A test member of a classic consumer group with its own connection. A request that times out fails the test.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use chronik_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use chronik_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use chronik_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, SyncGroupRequest, TopicName,
};
use chronik_protocol::request::Request;
use chronik_sim::standalone::Standalone;

pub const ILLEGAL_GENERATION: i16 = 22;
pub const UNKNOWN_MEMBER_ID: i16 = 25;
pub const REBALANCE_IN_PROGRESS: i16 = 27;
pub const NON_EMPTY_GROUP: i16 = 68;
pub const MEMBER_ID_REQUIRED: i16 = 79;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The last JoinGroup version that does not require a member ID for the first join (KIP-394).
const JOIN_VERSION: i16 = 3;
const JOIN_WITH_ID_VERSION: i16 = 4;
const SYNC_VERSION: i16 = 2;

pub struct Member {
    /// The connection, or `None` while the member's state is carried across a broker restart.
    connection: Option<Connection>,
    group: StrBytes,
    member_id: StrBytes,
    pub generation: i32,
}

impl Member {
    pub async fn connect(broker: &Standalone, group: &'static str) -> Self {
        Member::new(broker.connect().await, group)
    }

    pub fn new(connection: Connection, group: &'static str) -> Self {
        let group = StrBytes::from_static_str(group);
        Member { connection: Some(connection), group, member_id: StrBytes::default(), generation: -1 }
    }

    /// Connects and joins as the group's only member, using the placeholder string `all` as its assignment.
    pub async fn join_as_sole_member(broker: &Standalone, group: &'static str) -> Self {
        Member::connect(broker, group).await.into_sole_member("all").await
    }

    pub async fn into_sole_member(mut self, assignment: &'static str) -> Self {
        self.begin_join().await;
        assert_eq!(self.end_join().await.len(), 1);
        self.begin_sync(&[(&self.member_id(), assignment)]).await;
        assert_eq!(self.end_sync().await, (0, assignment.into()));
        self
    }

    /// Returns a copy of the member's state without a connection.
    pub fn disconnected(&self) -> Member {
        Member {
            connection: None,
            group: self.group.clone(),
            member_id: self.member_id.clone(),
            generation: self.generation,
        }
    }

    pub async fn reconnected(self, broker: &Standalone) -> Member {
        Member { connection: Some(broker.connect().await), ..self }
    }

    pub fn member_id(&self) -> String {
        self.member_id.to_string()
    }

    fn group_id(&self) -> GroupId {
        GroupId(self.group.clone())
    }

    fn connection(&mut self) -> &mut Connection {
        self.connection.as_mut().expect("the member should be connected")
    }

    async fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        with_timeout(self.connection().call(request, version)).await.expect("failed to receive the response")
    }

    pub async fn begin_join(&mut self) {
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(10_000)
            .with_rebalance_timeout_ms(20_000)
            .with_member_id(self.member_id.clone())
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![range_protocol()]);
        with_timeout(self.connection().send(&request, JOIN_VERSION)).await.expect("failed to write to the connection");
    }

    /// Sends a JoinGroup request that only obtains a member ID (KIP-394). Returns the error code.
    pub async fn request_member_id(&mut self) -> i16 {
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(200_000)
            .with_member_id(self.member_id.clone())
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![range_protocol()]);
        let response = self.call(&request, JOIN_WITH_ID_VERSION).await;
        self.member_id = response.member_id;
        response.error_code
    }

    /// Directs subsequent requests to another group and clears the member ID.
    pub fn switch_group(&mut self, group: String) {
        (self.group, self.member_id) = (StrBytes::from_string(group), StrBytes::default());
    }

    /// Returns the group's state and protocol name.
    pub async fn describe(&mut self) -> (String, String) {
        let request = DescribeGroupsRequest::default().with_groups(vec![self.group_id()]);
        let group = self.call(&request, 5).await.groups.remove(0);
        (group.group_state.to_string(), group.protocol_data.to_string())
    }

    /// Deletes the group and returns the error code.
    pub async fn delete_group(&mut self) -> i16 {
        self.delete_groups(&[self.group.to_string()]).await[0]
    }

    /// Deletes the groups in one request and returns their error codes.
    pub async fn delete_groups(&mut self, group_ids: &[String]) -> Vec<i16> {
        let names = group_ids.iter().map(|group_id| GroupId(StrBytes::from_string(group_id.clone())));
        let request = DeleteGroupsRequest::default().with_groups_names(names.collect());
        self.call(&request, 1).await.results.iter().map(|result| result.error_code).collect()
    }

    /// Deletes the committed offsets of partitions 0 and 1. Returns their error codes, or the group-level error code as
    /// `Err`.
    pub async fn delete_offsets(&mut self, topic: &'static str) -> Result<[i16; 2], i16> {
        let partitions = [0, 1].map(|index| OffsetDeleteRequestPartition::default().with_partition_index(index));
        let topic = OffsetDeleteRequestTopic::default().with_name(name(topic)).with_partitions(partitions.to_vec());
        let request = OffsetDeleteRequest::default().with_group_id(self.group_id()).with_topics(vec![topic]);
        let response = self.call(&request, 0).await;
        match response.error_code {
            0 => Ok([0, 1].map(|index: usize| response.topics[0].partitions[index].error_code)),
            error => Err(error),
        }
    }

    /// Waits for the JoinGroup response and returns the member IDs in it, which are empty unless this member is the
    /// group leader.
    pub async fn end_join(&mut self) -> Vec<String> {
        let response = with_timeout(self.connection().receive::<JoinGroupRequest>(JOIN_VERSION))
            .await
            .expect("failed to receive the response");
        assert_eq!(response.error_code, 0);
        (self.member_id, self.generation) = (response.member_id, response.generation_id);
        response.members.iter().map(|member| member.member_id.to_string()).collect()
    }

    pub async fn begin_sync(&mut self, assignments: &[(&str, &'static str)]) {
        let assignments = assignments.iter().map(|(member_id, assignment)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(StrBytes::from_string((*member_id).to_owned()))
                .with_assignment(Bytes::from_static(assignment.as_bytes()))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(self.member_id.clone())
            .with_assignments(assignments.collect());
        with_timeout(self.connection().send(&request, SYNC_VERSION)).await.expect("failed to write to the connection");
    }

    /// Waits for the SyncGroup response and returns its error code and assignment.
    pub async fn end_sync(&mut self) -> (i16, String) {
        let response = with_timeout(self.connection().receive::<SyncGroupRequest>(SYNC_VERSION))
            .await
            .expect("failed to receive the response");
        (response.error_code, String::from_utf8_lossy(&response.assignment).into_owned())
    }

    /// Sends a heartbeat and returns the error code.
    pub async fn heartbeat(&mut self) -> i16 {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(self.member_id.clone());
        self.call(&request, 2).await.error_code
    }

    /// Leaves the group and returns the error code.
    pub async fn leave(&mut self) -> i16 {
        let request =
            LeaveGroupRequest::default().with_group_id(self.group_id()).with_member_id(self.member_id.clone());
        self.call(&request, 2).await.error_code
    }

    /// Commits an offset for partition 0 and returns the error code.
    pub async fn commit(&mut self, topic: &'static str, offset: i64, metadata: &'static str) -> i16 {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(0)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(StrBytes::from_static_str(metadata)));
        let topic = OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(self.member_id.clone())
            .with_topics(vec![topic]);
        self.call(&request, 6).await.topics[0].partitions[0].error_code
    }

    /// Returns the group's committed offset for partition 0 and its metadata string.
    pub async fn committed(&mut self, topic: &'static str) -> (i64, String) {
        let topic = OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default().with_group_id(self.group_id()).with_topics(Some(vec![topic]));
        let response = self.call(&request, 5).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.error_code, 0);
        (partition.committed_offset, partition.metadata.as_deref().unwrap_or_default().to_owned())
    }
}

/// Returns the `range` protocol with a subscription to topic `t`.
fn range_protocol() -> JoinGroupRequestProtocol {
    JoinGroupRequestProtocol::default()
        .with_name(StrBytes::from_static_str("range"))
        .with_metadata(Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"))
}

fn name(topic: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(topic))
}

async fn with_timeout<T>(call: impl Future<Output = T>) -> T {
    tokio::time::timeout(REQUEST_TIMEOUT, call).await.expect("timed out waiting for the response")
}
