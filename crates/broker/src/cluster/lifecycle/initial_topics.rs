//! Creates the topics listed in `KAFKA_CREATE_TOPICS` before the broker reports that it is ready.

use std::time::Duration;

use chronik_config::InitialTopic;
use chronik_metadata::error::{CreateTopicError, PlacementError};
use chronik_metadata::request::{CreateTopics, NewTopic};
use chronik_metadata_log::ControllerHandle;
use tokio::time::{Instant, sleep};

use crate::context::settings::LiveSettings;
use crate::error::StartError;

/// Backoff between attempts to create the initial topics or users.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Creates the configured topics that do not exist. An existing topic is left unchanged, even if its partition count or
/// configuration differs. Retries for up to `max_wait` while the controller is unavailable or there are too few brokers
/// for a topic.
pub(crate) async fn create_initial_topics(
    controller: &ControllerHandle,
    topics: &[InitialTopic],
    settings: &LiveSettings,
    max_wait: Duration,
) -> Result<(), StartError> {
    let deadline = Instant::now() + max_wait;
    loop {
        let image = controller.image();
        let missing: Vec<NewTopic> =
            topics.iter().filter(|topic| image.topic(&topic.name).is_none()).map(new_topic).collect();
        let Some(first) = missing.first().map(|topic| topic.name.clone()) else { return Ok(()) };
        let defaults = settings.topic_defaults();
        let request = CreateTopics { topics: missing, validate_only: false, defaults };
        let results = match controller.create_topics(request).await {
            Ok(results) => results,
            Err(e) if e.is_retriable() && Instant::now() < deadline => Vec::new(),
            Err(e) => return Err(StartError::InitialTopic { name: first, reason: e.to_string() }),
        };
        for topic_result in results {
            match topic_result.result {
                Ok(created) => {
                    tracing::info!(
                        topic = topic_result.name,
                        partitions = created.num_partitions,
                        "created initial topic"
                    )
                }
                // Another node created the topic first.
                Err(CreateTopicError::Exists(_)) => {}
                Err(CreateTopicError::Placement(PlacementError::TooFewBrokers { .. })) if Instant::now() < deadline => {
                }
                Err(e) => return Err(StartError::InitialTopic { name: topic_result.name, reason: e.to_string() }),
            }
        }
        sleep(RETRY_BACKOFF).await;
    }
}

fn new_topic(topic: &InitialTopic) -> NewTopic {
    NewTopic {
        topic_id: None,
        name: topic.name.clone(),
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replicas.unwrap_or(-1),
        assignments: Vec::new(),
        configs: topic.cleanup_policy.iter().map(|policy| ("cleanup.policy".to_owned(), policy.clone())).collect(),
    }
}
