//! Topics that the configuration asks for: made before the broker is ready, where they are missing.

use std::time::Duration;

use chronik_config::InitialTopic;
use chronik_metadata::error::CreateTopicError;
use chronik_metadata::placement::PlacementError;
use chronik_metadata::request::{CreateTopics, NewTopic};
use chronik_quorum::ControllerHandle;
use tokio::time::{Instant, sleep};

use crate::error::StartError;
use crate::settings::LiveSettings;

/// Between two tries.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A topic that is there is left as it is, whatever its partitions and settings. Those that need more brokers than there are wait for them,
/// at most for `patience`.
pub(crate) async fn create_initial_topics(
    controller: &ControllerHandle,
    topics: &[InitialTopic],
    settings: &LiveSettings,
    patience: Duration,
) -> Result<(), StartError> {
    let give_up_at = Instant::now() + patience;
    loop {
        let image = controller.image();
        let missing: Vec<NewTopic> =
            topics.iter().filter(|topic| image.topic(&topic.name).is_none()).map(new_topic).collect();
        let Some(first) = missing.first().map(|topic| topic.name.clone()) else { return Ok(()) };
        let defaults = settings.topic_defaults(&image);
        let request = CreateTopics { topics: missing, validate_only: false, defaults };
        let results = match controller.create_topics(request).await {
            Ok(results) => results,
            Err(e) if e.may_be_tried_again() && Instant::now() < give_up_at => Vec::new(),
            Err(e) => return Err(StartError::InitialTopic { name: first, reason: e.to_string() }),
        };
        for one in results {
            match one.result {
                Ok(created) => {
                    tracing::info!(topic = one.name, partitions = created.num_partitions, "created at start")
                }
                // Another node was faster.
                Err(CreateTopicError::Exists(_)) => {}
                Err(CreateTopicError::Placement(PlacementError::TooFewBrokers { .. }))
                    if Instant::now() < give_up_at => {}
                Err(e) => return Err(StartError::InitialTopic { name: one.name, reason: e.to_string() }),
            }
        }
        sleep(PAUSE).await;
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
