//! A test member of a consumer group (KIP-848) with its own connection. It adopts each new assignment immediately. A
//! request that times out fails the test.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::Connection;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use chronik_protocol::messages::consumer_group_heartbeat_response::Assignment;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use chronik_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest,
    TopicName,
};
use chronik_protocol::request::Request;
use chronik_protocol::types::TopicId;
use chronik_sim::standalone::Standalone;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_VERSION: i16 = 1;
/// The first OffsetCommit version that supports member epochs.
const OFFSET_COMMIT_VERSION: i16 = 9;
const OFFSET_FETCH_VERSION: i16 = 9;

pub struct Consumer {
    /// The connection, or `None` while the member's state is carried across a broker restart.
    connection: Option<Connection>,
    group: &'static str,
    pub member_id: &'static str,
    pub epoch: i32,
    pub owned: BTreeSet<(TopicId, i32)>,
}

impl Consumer {
    pub async fn connect(broker: &Standalone, group: &'static str, member_id: &'static str) -> Self {
        Consumer::new(broker.connect().await, group, member_id)
    }

    pub fn new(connection: Connection, group: &'static str, member_id: &'static str) -> Self {
        Consumer { connection: Some(connection), group, member_id, epoch: 0, owned: BTreeSet::new() }
    }

    /// Returns a copy of the member's state without a connection.
    pub fn disconnected(&self) -> Consumer {
        Consumer {
            connection: None,
            group: self.group,
            member_id: self.member_id,
            epoch: self.epoch,
            owned: self.owned.clone(),
        }
    }

    pub async fn reconnected(self, broker: &Standalone) -> Consumer {
        Consumer { connection: Some(broker.connect().await), ..self }
    }

    async fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let connection = self.connection.as_mut().expect("the member should be connected");
        let response = tokio::time::timeout(REQUEST_TIMEOUT, connection.call(request, version));
        response.await.expect("timed out waiting for the response").expect("failed to receive the response")
    }

    fn group_id(&self) -> GroupId {
        GroupId(StrBytes::from_static_str(self.group))
    }

    fn minimal_heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(StrBytes::from_static_str(self.member_id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(-1)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(None)
    }

    /// Sends a heartbeat without optional fields. Returns the error code and whether the response contained an
    /// assignment.
    pub async fn heartbeat(&mut self) -> (i16, bool) {
        let request = self.minimal_heartbeat();
        self.send_heartbeat(request).await
    }

    /// Sends a heartbeat with the subscription and owned partitions, which joins the group if the member epoch is 0.
    /// Returns the error code and whether the response contained an assignment.
    pub async fn full_heartbeat(&mut self) -> (i16, bool) {
        let mut owned: Vec<TopicPartitions> = Vec::new();
        for (topic_id, partition) in &self.owned {
            match owned.last_mut().filter(|last| last.topic_id == *topic_id) {
                Some(last) => last.partitions.push(*partition),
                None => {
                    let one = TopicPartitions::default().with_topic_id(*topic_id);
                    owned.push(one.with_partitions(vec![*partition]));
                }
            }
        }
        let request = self
            .minimal_heartbeat()
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![TopicName(StrBytes::from_static_str("t"))]))
            .with_topic_partitions(Some(owned));
        self.send_heartbeat(request).await
    }

    pub async fn leave(&mut self) -> i16 {
        let request = self.minimal_heartbeat().with_member_epoch(-1);
        self.call(&request, HEARTBEAT_VERSION).await.error_code
    }

    async fn send_heartbeat(&mut self, request: ConsumerGroupHeartbeatRequest) -> (i16, bool) {
        let response = self.call(&request, HEARTBEAT_VERSION).await;
        if response.error_code != 0 {
            return (response.error_code, false);
        }
        self.epoch = response.member_epoch;
        let has_assignment = response.assignment.is_some();
        if let Some(Assignment { topic_partitions, .. }) = response.assignment {
            let partitions = topic_partitions.into_iter().flat_map(|topic| {
                let topic_id = topic.topic_id;
                topic.partitions.into_iter().map(move |partition| (topic_id, partition))
            });
            self.owned = partitions.collect();
        }
        (0, has_assignment)
    }

    /// Returns the group's state, epoch and member count.
    pub async fn describe(&mut self) -> (String, i32, usize) {
        self.try_describe().await.expect("the group should use the consumer protocol")
    }

    /// Returns the group's state, epoch and member count, or `None` if it is not a KIP-848 consumer group.
    pub async fn try_describe(&mut self) -> Option<(String, i32, usize)> {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![self.group_id()]);
        let group = self.call(&request, 1).await.groups.remove(0);
        (group.error_code == 0).then(|| (group.group_state.to_string(), group.group_epoch, group.members.len()))
    }

    pub async fn commit(&mut self, epoch: i32, offset: i64) -> i16 {
        let partition = OffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id_or_member_epoch(epoch)
            .with_member_id(StrBytes::from_static_str(self.member_id))
            .with_topics(vec![topic]);
        self.call(&request, OFFSET_COMMIT_VERSION).await.topics[0].partitions[0].error_code
    }

    /// Fetches the group's committed offset for partition 0 with member epoch `epoch`. Returns the offset or the error
    /// code.
    pub async fn committed(&mut self, epoch: i32) -> Result<i64, i16> {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(TopicName(StrBytes::from_static_str("t")))
            .with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(self.group_id())
            .with_member_id(Some(StrBytes::from_static_str(self.member_id)))
            .with_member_epoch(epoch)
            .with_topics(Some(vec![topic]));
        let response = self.call(&OffsetFetchRequest::default().with_groups(vec![group]), OFFSET_FETCH_VERSION).await;
        match response.groups[0].error_code {
            0 => Ok(response.groups[0].topics[0].partitions[0].committed_offset),
            error => Err(error),
        }
    }
}
