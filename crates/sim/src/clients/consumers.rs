//! A workload with the members of a consumer group (KIP-848). Each member commits increasing offsets for its assigned
//! partitions of the test topic.

use std::collections::BTreeMap;

use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::{ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest};
use chronik_protocol::types::{PartitionId, TopicId};
use tokio::time::{Instant, sleep};

use super::members::fetch_offset;
use super::{Client, REQUEST_TIMEOUT, RETRY_BACKOFF, RunContext};
use crate::checks::metadata::AckedWrite;
use crate::sim_env::elapsed_ms;

pub(crate) const GROUP: &str = "consumers";
const HEARTBEAT_VERSION: i16 = 1;
/// The member epoch with which a member leaves its group.
const LEAVE_EPOCH: i32 = -1;
/// The average number of heartbeats after which a member voluntarily leaves the group.
const MEAN_ROUNDS_BEFORE_LEAVE: u64 = 25;

struct Consumer {
    client: Client,
    id: StrBytes,
    epoch: i32,
    topic_id: TopicId,
    /// The owned partitions, each with its last offset once the member has fetched the committed one.
    owned: BTreeMap<i32, Option<i64>>,
    /// Whether a commit got no response. The member must then leave, because that commit could overwrite a later one.
    is_in_doubt: bool,
}

/// Runs one member after another until the run ends. A member keeps its ID and partitions if its coordinator changes.
pub async fn run_member(run: RunContext) {
    for number in (0..).take_while(|_| !run.is_over()) {
        let client = Client::new(&run);
        let id = StrBytes::from_string(format!("{}-{number}", run.name));
        let mut consumer =
            Consumer { client, id, epoch: 0, topic_id: TopicId::default(), owned: BTreeMap::new(), is_in_doubt: false };
        consumer.client.use_coordinator(GROUP).await;
        while !run.is_over()
            && !consumer.is_in_doubt
            && consumer.heartbeat().await
            && run.below(MEAN_ROUNDS_BEFORE_LEAVE) > 0
        {
            consumer.commit_next().await;
            run.pause(340).await;
        }
        run.history.lock().group(GROUP).record_revocation(&consumer.id);
        // The result is ignored, because the session expires if the request is lost.
        let leave = consumer.request().with_member_epoch(LEAVE_EPOCH);
        consumer.client.call(&leave, HEARTBEAT_VERSION).await;
        run.pause(1_000).await;
    }
}

fn group_id() -> GroupId {
    GroupId(StrBytes::from_static_str(GROUP))
}

impl Consumer {
    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let partitions = self.owned.keys().copied().collect();
        let owned = TopicPartitions::default().with_topic_id(self.topic_id).with_partitions(partitions);
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![self.client.run.topic_name()]))
            .with_topic_partitions(Some(Vec::from_iter((!self.owned.is_empty()).then_some(owned))))
    }

    /// Sends a heartbeat and adopts the assignment in the response. Returns `false` if the member must leave the group.
    async fn heartbeat(&mut self) -> bool {
        let request = self.request();
        let sent_at = Instant::now();
        let sent_ms = elapsed_ms();
        let request_offset = self.client.run.newest_offset();
        let response = self.client.call(&request, HEARTBEAT_VERSION).await;
        let error = response.as_ref().and_then(|response| ErrorCode::from_code(response.error_code));
        // A heartbeat that has timed out can still arrive, and would acknowledge a later revocation.
        let may_be_delayed = sent_at.elapsed() >= REQUEST_TIMEOUT;
        if may_be_delayed || matches!(error, Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)) {
            return false;
        }
        let Some(response) = response.filter(|response| response.error_code == 0) else {
            sleep(RETRY_BACKOFF).await;
            self.client.use_coordinator(GROUP).await;
            return true;
        };
        self.epoch = response.member_epoch;
        let run = &self.client.run;
        let mut history = self.client.run.history.lock();
        let group = history.group(GROUP);
        // A heartbeat to a former coordinator does not extend the session on the new one.
        if self.client.check_coordinator(GROUP, request_offset).is_ok() {
            group.record_heartbeat(&self.id, sent_ms);
        }
        let Some(assignment) = response.assignment else { return true };
        let topic = assignment.topic_partitions.into_iter().next().unwrap_or_default();
        self.topic_id = topic.topic_id;
        for (partition, _) in self.owned.extract_if(.., |partition, _| !topic.partitions.contains(partition)) {
            group.record_partition_revocation(partition, &self.id);
        }
        for partition in topic.partitions {
            self.owned.entry(partition).or_insert_with(|| {
                run.trace.note(format_args!("{} owns partition {partition} in epoch {}", self.id, self.epoch));
                let generation = run.checker.lock().generation(GROUP, &self.id, self.epoch);
                run.report(group.record_assignment(partition, &self.id, generation, sent_ms, elapsed_ms()));
                None
            });
        }
        true
    }

    /// Commits the next offset of each owned partition, or fetches its committed offset if it is new.
    async fn commit_next(&mut self) {
        for (partition, last) in self.owned.clone() {
            let Some(offset) = last.map(|last| last + 1) else {
                let fetched = fetch_offset(&mut self.client, GROUP, partition).await;
                self.owned.insert(partition, fetched);
                continue;
            };
            self.owned.insert(partition, Some(offset));
            self.commit(partition, offset).await;
        }
    }

    async fn commit(&mut self, partition: i32, offset: i64) {
        let run = self.client.run.clone();
        run.history.lock().group(GROUP).committed(partition).begin_write(offset);
        let one = OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(run.topic_name()).with_partitions(vec![one]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id())
            .with_generation_id_or_member_epoch(self.epoch)
            .with_member_id(self.id.clone())
            .with_topics(vec![topic]);
        let request_offset = run.newest_offset();
        let response = self.client.call(&request, 9).await;
        match response.and_then(|response| Some(response.topics.first()?.partitions.first()?.error_code)) {
            Some(0) => {
                run.report(self.client.check_coordinator(GROUP, request_offset));
                run.history.lock().group(GROUP).committed(partition).confirm_write(offset);
                let group_id = GROUP.to_owned();
                let topic = run.topic.to_owned();
                run.record_ack(AckedWrite::Committed { group_id, topic, partition: PartitionId(partition) }, offset);
            }
            Some(_) => {}
            None => self.is_in_doubt = true,
        }
    }
}
