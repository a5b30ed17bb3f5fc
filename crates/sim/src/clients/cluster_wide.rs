//! Workloads for a multi-node cluster. Each client bootstraps from one broker, and its acknowledged metadata writes
//! must become visible on all brokers.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use chronik_protocol::StrBytes;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use tokio::time::sleep;

use super::{Client, RETRY_BACKOFF, RunContext, topics};
use crate::checks::metadata::AckedWrite;

/// Creates topics in a loop and checks that the same broker immediately returns each one in a Metadata response. Adds
/// the names to `created`.
pub async fn create(run: RunContext, created: Rc<RefCell<Vec<String>>>) {
    let mut client = Client::new(&run, "creator");
    let mut count = 0;
    while !run.is_over() {
        let name = format!("of-{}-{count}", run.broker);
        topics::create(&mut client, &name, 1).await;
        if let Some(response) = topics::describe(&mut client, std::slice::from_ref(&name)).await
            && response.topics.iter().any(|topic| topic.error_code != 0)
        {
            run.report(Err(format!(
                "M7: topic {name} was created through this broker, but the broker's next Metadata response returned \
                 an error for it"
            )));
        }
        run.trace.note(format_args!("{} created {name}", client.name));
        created.borrow_mut().push(name);
        count += 1;
        sleep(Duration::from_millis(run.random.next_u64() % 500)).await;
    }
}

/// Commits increasing offsets for a consumer group that no other client uses. FindCoordinator requests go to the broker
/// that this simulated client is assigned to.
pub async fn commit(run: RunContext) {
    let (group_id, topic) = (format!("group-of-{}", run.broker), format!("committed-of-{}", run.broker));
    topics::create(&mut Client::new(&run, "committer"), &topic, 1).await;
    let mut offset = 0;
    while !run.is_over() {
        let mut client = Client::new(&run, "committer");
        if !client.find_coordinator(&group_id).await {
            sleep(RETRY_BACKOFF).await;
            continue;
        }
        while !run.is_over() && commit_one(&mut client, &group_id, &topic, offset).await {
            offset += 1;
            sleep(Duration::from_millis(run.random.next_u64() % 100)).await;
        }
    }
}

/// Commits one offset and returns whether the coordinator accepted it.
async fn commit_one(client: &mut Client, group_id: &str, topic: &str, offset: i64) -> bool {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset).with_committed_metadata(None);
    let request_topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group_id.to_owned())))
        .with_topics(vec![request_topic]);
    let request_offset = client.run.newest_offset();
    let response = client.call(&request, 7).await;
    let error = response.and_then(|response| Some(response.topics.first()?.partitions.first()?.error_code));
    if error == Some(0) {
        client.run.report(client.check_coordinator(group_id, request_offset));
        let (group_id, topic) = (group_id.to_owned(), topic.to_owned());
        client.run.record_ack(AckedWrite::Committed { group_id, topic, partition: 0 }, offset);
    }
    error == Some(0)
}

/// Checks, after all faults have ended, that this broker knows every topic created through any broker.
pub async fn audit(run: &RunContext, created: &[String]) {
    let mut client = Client::new(run, "auditor");
    let response = loop {
        if let Some(response) = topics::describe(&mut client, created).await {
            break response;
        }
    };
    for topic in response.topics.iter().filter(|topic| topic.error_code != 0) {
        run.report(Err(format!(
            "M4: topic {:?} was created but is missing: error code {}",
            topic.name, topic.error_code
        )));
    }
    run.trace.note(format_args!("{} audited {} topics", client.name, created.len()));
}
