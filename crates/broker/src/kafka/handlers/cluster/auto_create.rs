//! Automatic creation of topics that a Metadata request names (`auto.create.topics.enable`).

use chronik_metadata::request::{CreateTopicResult, CreateTopics, NewTopic};
use chronik_protocol::error::ErrorCode;

use super::Context;
use crate::access::authorization::AuditedChanges;
use crate::context::log_limit::log_limited;
use crate::context::topics::is_internal;
use crate::kafka::handlers::charge_topic_creation;

/// The maximum number of topics that one request tries to create. The client asks again for the remaining ones.
const MAX_ATTEMPTS: usize = 1_000;

/// Creates the missing topics of one Metadata request sequentially.
#[derive(Default)]
pub(super) struct AutoCreator {
    /// Whether a request to the controller to auto-create a topic has failed. The remaining topics are then not
    /// created, because each attempt could take seconds.
    controller_failed: bool,
    attempts: usize,
}

impl AutoCreator {
    /// Creates a topic with the broker's defaults. Also succeeds if a concurrent request has just created it.
    pub(super) async fn create(&mut self, cx: &Context<'_>, name: &str) -> Result<(), ErrorCode> {
        if self.controller_failed {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        self.attempts += 1;
        if self.attempts > MAX_ATTEMPTS {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let topic =
            NewTopic { name: name.to_owned(), num_partitions: -1, replication_factor: -1, ..NewTopic::default() };
        let defaults = cx.broker.settings.topic_defaults();
        // The topic is not created if it is internal or the quota is exceeded. Nor is it created if this broker has set
        // aside data of a topic with this name (in `stray/`), which should be restored instead. Clients of every
        // version retry on `UNKNOWN_TOPIC_OR_PARTITION`, and the quota may allow the creation by then.
        if is_internal(name)
            || cx.broker.partitions.log_dir().strays().has_topic(name)
            || !charge_topic_creation(cx, &topic, &defaults, true)
        {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
        let mut changes =
            cx.access.map(|access| AuditedChanges::new(access, vec![(format!("TOPIC:{name}"), "auto-created".into())]));
        let results = cx.broker.controller.for_client(cx.origin.arrival).create_topics(request).await.map_err(|e| {
            log_limited!(cx.broker.env.log_limiter, warn, name, topic = name, "failed to auto-create topic: {e}");
            self.controller_failed = true;
            ErrorCode::LeaderNotAvailable
        })?;
        if let Some(changes) = &mut changes {
            let errors =
                results.iter().map(|entry| entry.result.as_ref().map_or_else(|e| e.code(), |_| ErrorCode::None));
            changes.record_results(errors.map(|error| (AuditedChanges::ALL, error.code())));
        }
        match results.into_iter().next() {
            Some(CreateTopicResult { result: Ok(_), .. }) => {
                if changes.is_none() {
                    let principal = cx.origin.principal.to_string();
                    let host = cx.origin.peer.ip();
                    log_limited!(cx.broker.env.log_limiter, info, name, topic = name, principal, %host, "auto-created a topic");
                }
                Ok(())
            }
            Some(CreateTopicResult { result: Err(e), .. }) if e.code() == ErrorCode::TopicAlreadyExists => Ok(()),
            Some(CreateTopicResult { result: Err(e), .. }) => Err(e.code()),
            None => Err(ErrorCode::UnknownServerError),
        }
    }
}
