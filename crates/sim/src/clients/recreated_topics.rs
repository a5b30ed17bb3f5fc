//! A workload that repeatedly deletes and recreates a topic under the same name, to check that a new topic never
//! returns records of a deleted one.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_protocol::Uuid;
use chronik_protocol::messages::DeleteTopicsRequest;
use chronik_protocol::messages::delete_topics_request::DeleteTopicState;
use tokio::time::sleep;

use super::records::Producer;
use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, records, topics};
use crate::sim_env::elapsed_ms;

const NAME: &str = "recreated";
const UNKNOWN_TOPIC_ID: i16 = 100;
/// The number that identifies this workload's first producer. Each time the topic is recreated it gets a new producer,
/// so that records of a deleted topic can be recognized.
const FIRST_PRODUCER: u32 = 100;

/// Repeatedly creates, uses and deletes a topic with the same name until the simulation ends. The last topic is not
/// deleted.
pub async fn recreate_in_loop(run: RunContext) {
    let mut client = Client::new(&RunContext { topic: NAME, ..run.clone() });
    let mut deleted_ids = BTreeSet::new();
    loop {
        let id = create(&mut client, &deleted_ids).await;
        let until_ms = run.until_ms.min(elapsed_ms() + (500 + run.below(3_000)) * run.plan.time_scale);
        let current = RunContext { topic: NAME, topic_id: Some(id), history: Arc::default(), until_ms, ..run.clone() };
        let producer = FIRST_PRODUCER + deleted_ids.len() as u32;
        // A log with one batch has no journal entries of its own, so only a revocation hides those of the deleted one.
        let writer = RunContext { until_ms: if deleted_ids.len() % 2 == 1 { 0 } else { until_ms }, ..current.clone() };
        tokio::join!(
            records::produce(writer, Producer::idempotent(producer, 0)),
            records::consume(current.clone(), 0),
            records::sample_replicas(current.clone(), 0)
        );
        run.trace.note(format_args!("{} finished using topic ID {id}", client.run.name));
        if run.is_over() {
            run.history.lock().recreated = Some((id, current.history));
            return;
        }
        delete(&mut client, id).await;
        deleted_ids.insert(id);
    }
}

/// Checks the records of the last topic after all faults have ended.
pub async fn audit(run: &RunContext) {
    let Some((id, history)) = run.history.lock().recreated.clone() else { return };
    records::audit(&RunContext { topic: NAME, topic_id: Some(id), history, ..run.clone() }).await;
}

/// Creates the topic and returns its ID. Retries if a broker with stale metadata returns one of `deleted_ids`.
async fn create(client: &mut Client, deleted_ids: &BTreeSet<Uuid>) -> Uuid {
    loop {
        client.use_random_broker();
        if topics::try_create(client, NAME, PARTITIONS, client.run.plan.replication_factor, &[]).await
            && let Some(response) = topics::describe(client, &[NAME.to_owned()]).await
            && let Some(topic) = response.topics.first().filter(|topic| topic.error_code == 0)
            && !deleted_ids.contains(&topic.topic_id)
        {
            return topic.topic_id;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Deletes the topic by ID, so that a delayed request cannot delete a later topic with the same name.
pub(super) async fn delete(client: &mut Client, id: Uuid) {
    let topic = DeleteTopicState::default().with_name(None).with_topic_id(id);
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
    loop {
        client.use_random_broker();
        if let Some(response) = client.call(&request, 6).await
            && response.responses.first().is_some_and(|topic| matches!(topic.error_code, 0 | UNKNOWN_TOPIC_ID))
        {
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}
