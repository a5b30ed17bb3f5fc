//! Topics that are made because somebody asks for them (`auto.create.topics.enable`).

use chronik_metadata::request::{CreateTopicResult, CreateTopics, NewTopic};
use chronik_protocol::error::ErrorCode;
use tracing::warn;

use super::Context;
use crate::access::Changes;
use crate::handlers::may_create;
use crate::topics::is_internal;

/// Creates the topics of one request, one after the other.
#[derive(Default)]
pub(super) struct AutoCreator {
    /// Whether the controller was asked in vain. That may take seconds, and so would each further topic.
    has_given_up: bool,
}

impl AutoCreator {
    /// Creates a topic with the broker's defaults. A topic that another request has just created is as good.
    pub(super) async fn create(&mut self, cx: &Context<'_>, name: &str) -> Result<(), ErrorCode> {
        if self.has_given_up {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        let topic =
            NewTopic { name: name.to_owned(), num_partitions: -1, replication_factor: -1, ..NewTopic::default() };
        let defaults = cx.broker.settings.topic_defaults(&cx.broker.controller.image());
        // Upon this error clients ask again, of whatever age they are: by then the quota may allow it.
        // A topic whose partitions are stray is to be restored, not replaced by an empty one.
        if is_internal(name)
            || cx.broker.partitions.strays().has_topic(name)
            || !may_create(cx, &topic, &defaults, true)
        {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
        let mut changes =
            cx.access.map(|access| Changes::new(access, vec![(format!("TOPIC:{name}"), "auto-created".into())]));
        let results = cx.broker.controller.create_topics(request).await.map_err(|e| {
            warn!(topic = name, "cannot create the topic: {e}");
            self.has_given_up = true;
            ErrorCode::LeaderNotAvailable
        })?;
        if let Some(changes) = &mut changes {
            let errors = results.iter().map(|one| one.result.as_ref().map_or_else(|e| e.code(), |_| ErrorCode::None));
            changes.settle(errors.map(|error| (Changes::ALL, error.code())));
        }
        match results.into_iter().next() {
            Some(CreateTopicResult { result: Ok(_), .. }) => Ok(()),
            Some(CreateTopicResult { result: Err(e), .. }) if e.code() == ErrorCode::TopicAlreadyExists => Ok(()),
            Some(CreateTopicResult { result: Err(e), .. }) => Err(e.code()),
            None => Err(ErrorCode::UnknownServerError),
        }
    }
}
