//! The consumer's topic subscription. It is resolved periodically, because topics and partitions can be created during
//! consumption.

use chronik_client::{ApiError, Client};
use chronik_protocol::error::ErrorCode;
use regex::Regex;

use crate::error::CliError;
use crate::topic::resolve_partitions;

#[derive(Clone, Debug)]
pub struct Subscription {
    pub selector: TopicSelector,
    pub on_missing: MissingTopicPolicy,
}

#[derive(Clone, Debug)]
pub enum TopicSelector {
    /// Topics given as `TOPIC`, or as `TOPIC:PARTITION` when consuming without a group.
    Named(Vec<String>),
    /// All non-internal topics whose name matches the regular expression.
    Matching(Regex),
}

/// The action to take if a subscribed topic does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingTopicPolicy {
    Fail,
    Wait,
    /// Requests auto-creation of the topic and waits for it to appear.
    AutoCreate,
}

impl Subscription {
    pub fn named(names: Vec<String>, on_missing: MissingTopicPolicy) -> Self {
        Subscription { selector: TopicSelector::Named(names), on_missing }
    }

    /// Returns the subscribed topic names, resolving a regular expression against current metadata.
    pub async fn names(&self, client: &mut Client) -> Result<Vec<String>, CliError> {
        match &self.selector {
            TopicSelector::Named(names) => Ok(names.clone()),
            TopicSelector::Matching(filter) => {
                let metadata = client.metadata(None, false).await?;
                let matching = metadata.valid_topics().filter(|topic| !topic.internal && filter.is_match(&topic.name));
                Ok(matching.map(|topic| topic.name.clone()).collect())
            }
        }
    }

    /// Returns the current partitions of the subscribed topics. `on_missing` determines whether a topic that does not
    /// exist causes an error, is waited for, or is auto-created.
    pub async fn partitions(&self, client: &mut Client) -> Result<Vec<(String, i32)>, CliError> {
        let names = self.names(client).await?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let (partitions, missing) = resolve_partitions(client, &names).await?;
        for (topic, e) in missing {
            if self.on_missing == MissingTopicPolicy::Fail || !is_pending_creation(&e) {
                return Err(CliError::Failed(format!("topic {topic}: {e}")));
            }
            if self.on_missing == MissingTopicPolicy::AutoCreate {
                client.metadata(Some(&[&topic]), true).await?;
            }
        }
        Ok(partitions)
    }
}

/// Returns whether the error means that the topic does not exist yet or is still being created.
fn is_pending_creation(e: &ApiError) -> bool {
    e.is(ErrorCode::UnknownTopicOrPartition) || e.is(ErrorCode::LeaderNotAvailable)
}
