//! A workload that commits offsets without joining a group.

use chronik_protocol::StrBytes;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use chronik_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use chronik_protocol::types::PartitionId;

use super::{Client, RunContext};
use crate::checks::metadata::AckedWrite;

/// Commits increasing offsets until the run ends, and at least once. The client often moves on to a new group. It
/// always does after a failure, because the failed request could still arrive and overwrite a later offset.
pub async fn commit(run: RunContext) {
    let mut client = Client::new(&run);
    for number in 0.. {
        let group_id = format!("{}-{number}", run.name);
        let mut offset = 0;
        client.use_coordinator(&group_id).await;
        while commit_one(&mut client, &group_id, offset).await {
            if run.is_over() {
                return;
            }
            // Any broker that believes that it is the coordinator must know of the commit.
            let mut reader = Client::new(&run);
            if let Some(stale) = fetch(&mut reader, &group_id, 0).await.filter(|fetched| *fetched != offset) {
                reader
                    .run
                    .report(Err(format!("G1: group {group_id} committed offset {offset}, but then read {stale}")));
            }
            if run.below(4) == 0 {
                break;
            }
            offset += 1;
            run.pause(200).await;
        }
    }
}

/// Commits one offset and returns whether the coordinator accepted it.
async fn commit_one(client: &mut Client, group_id: &str, offset: i64) -> bool {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset).with_committed_metadata(None);
    let request_topic =
        OffsetCommitRequestTopic::default().with_name(client.run.topic_name()).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group_id.to_owned())))
        .with_topics(vec![request_topic]);
    let request_offset = client.run.newest_offset();
    let response = client.call(&request, 7).await;
    let error = response.and_then(|response| Some(response.topics.first()?.partitions.first()?.error_code));
    if error == Some(0) {
        client.run.report(client.check_coordinator(group_id, request_offset));
        let group_id = group_id.to_owned();
        let topic = client.run.topic.to_owned();
        client.run.record_ack(AckedWrite::Committed { group_id, topic, partition: PartitionId(0) }, offset);
    }
    error == Some(0)
}

/// Returns the committed offset of a partition, which is -1 if there is none, or `None` if the request fails.
pub(super) async fn fetch(client: &mut Client, group_id: &str, partition: i32) -> Option<i64> {
    let topic =
        OffsetFetchRequestTopic::default().with_name(client.run.topic_name()).with_partition_indexes(vec![partition]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group_id.to_owned())))
        .with_topics(Some(vec![topic]));
    let response = client.call(&request, 5).await.filter(|response| response.error_code == 0)?;
    let fetched = response.topics.first()?.partitions.first().filter(|fetched| fetched.error_code == 0)?;
    Some(fetched.committed_offset)
}
