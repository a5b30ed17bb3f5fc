//! Resets a group's offsets: [`plan`] computes the new offsets, and [`apply`] commits all of them or none. A partial
//! reset would not be safe to repeat, because a shift would move some partitions twice.

use std::collections::BTreeMap;

use chronik_client::{ApiError, Client, ClientError, Isolation, OffsetSpec, TopicPartition};
use chronik_protocol::error::ErrorCode;

use crate::groups::query_offsets;

/// The target of an offset reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTarget {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// This offset.
    Offset(i64),
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    Time(i64),
    /// The committed offset plus this amount, which may be negative.
    Shift(i64),
    /// The currently committed offset, or to the end of the log if there is none.
    Current,
}

/// The change to the committed offset of one partition.
#[derive(Clone, Debug)]
pub struct OffsetChange {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The committed offset before the reset, if any.
    pub old_offset: Option<i64>,
    /// The new offset, or the reason why it is unknown or was not committed.
    pub new_offset: Result<i64, ApiError>,
}

/// Returns the state of a group if it has members, which prevent a reset. As with Kafka's tool, a group that does not
/// exist can be reset, which creates it.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn active_state(client: &mut Client, group: &str) -> Result<Option<String>, ClientError> {
    match client.describe_group(group).await {
        Ok(group) => Ok(Some(group.state).filter(|state| !matches!(state.as_str(), "Empty" | "Dead"))),
        Err(e) if e.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
        Err(e) => Err(e),
    }
}

/// Plans a reset of `partitions`, or of all partitions with a committed offset. As in Kafka's tool, an offset outside
/// the log is clamped to the log's start or end.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn plan(
    client: &mut Client,
    group: &str,
    partitions: Option<Vec<TopicPartition>>,
    target: impl Fn(&TopicPartition) -> ResetTarget,
) -> Result<Vec<OffsetChange>, ClientError> {
    let committed = client.committed_offsets(group, None).await?;
    let committed: BTreeMap<_, _> = committed.into_iter().map(|c| ((c.topic, c.partition), c.offset)).collect();
    let partitions = partitions.unwrap_or_else(|| committed.keys().cloned().collect());
    let starts = query_offsets(client, &partitions, OffsetSpec::Earliest).await?;
    let ends = query_offsets(client, &partitions, OffsetSpec::Latest).await?;
    let mut times = Vec::new();
    for key in &partitions {
        if let ResetTarget::Time(timestamp_ms) = target(key) {
            times.push((key.0.clone(), key.1, OffsetSpec::At(timestamp_ms)));
        }
    }
    let at_times = client.list_offsets(&times, Isolation::ReadUncommitted).await?;
    let at_times: BTreeMap<_, _> = at_times.into_iter().map(|(topic, p, offset)| ((topic, p), offset)).collect();

    let new_offset = |key: &TopicPartition, old_offset: Option<i64>| -> Result<i64, ApiError> {
        let lookup = |offsets: &BTreeMap<TopicPartition, Result<i64, ApiError>>| {
            offsets.get(key).cloned().unwrap_or(Err(ErrorCode::UnknownTopicOrPartition.into()))
        };
        let start = lookup(&starts)?;
        let end = lookup(&ends)?;
        let unclamped = match target(key) {
            ResetTarget::Earliest => start,
            ResetTarget::Latest => end,
            ResetTarget::Offset(offset) => offset,
            // If no record is at or after the timestamp, the offset is reset to the end of the log.
            ResetTarget::Time(_) => Some(lookup(&at_times)?).filter(|offset| *offset >= 0).unwrap_or(end),
            ResetTarget::Shift(by) => {
                let reason = "cannot shift the offset because the partition has no committed offset";
                old_offset.ok_or_else(|| ApiError::new(ErrorCode::InvalidRequest, reason))?.saturating_add(by)
            }
            ResetTarget::Current => old_offset.unwrap_or(end),
        };
        Ok(unclamped.clamp(start, end.max(start)))
    };
    let change = |key: TopicPartition| {
        let old_offset = committed.get(&key).copied().filter(|offset| *offset >= 0);
        OffsetChange { old_offset, new_offset: new_offset(&key, old_offset), partition: key.1, topic: key.0 }
    };
    Ok(partitions.into_iter().map(change).collect())
}

/// Commits a plan in one request. If the coordinator still rejects some partitions, for example because their topic was
/// deleted after the plan was made, their errors are stored in the plan.
///
/// # Errors
///
/// Fails without a change if a new offset is unknown, the user may not read a topic, or the coordinator rejects the
/// request. If the outcome is unknown, the error says so.
pub async fn apply(client: &mut Client, group: &str, plan: &mut [OffsetChange]) -> Result<(), ClientError> {
    let mut offsets = Vec::new();
    for OffsetChange { topic, partition, new_offset, .. } in plan.iter() {
        let offset = new_offset.as_ref().map_err(|e| {
            let message = format!("no offset was reset, because that of {topic}-{partition} is unknown: {e}");
            ApiError { code: e.code, message: Some(message) }
        })?;
        offsets.push((topic.clone(), *partition, *offset));
    }
    let mut topics: Vec<&str> = offsets.iter().map(|(topic, ..)| topic.as_str()).collect();
    topics.dedup();
    // The coordinator authorizes each topic separately, and would commit the offsets of the others.
    if topics.len() > 1
        && let Some(topic) = client.find_unreadable(&topics).await?
    {
        let message = format!("no offset was reset, because that needs Read permission on topic {topic}");
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, message).into());
    }

    let results = client.commit_offsets(group, -1, "", &offsets).await.map_err(|e| explain(ApiError::from(&e)))?;
    let mut errors: BTreeMap<_, _> = results.into_iter().filter_map(|(t, p, r)| Some(((t, p), r.err()?))).collect();
    if errors.len() == offsets.len()
        && let Some((_, error)) = errors.pop_first()
    {
        return Err(explain(error).into());
    }
    for change in plan {
        if let Some(error) = errors.remove(&(change.topic.clone(), change.partition)) {
            change.new_offset = Err(error);
        }
    }
    Ok(())
}

/// Adds a warning to the error of a commit that may nevertheless have taken effect.
fn explain(mut error: ApiError) -> ApiError {
    use ErrorCode::{CoordinatorNotAvailable, NetworkException, NotCoordinator, RequestTimedOut};
    if [NetworkException, RequestTimedOut, NotCoordinator, CoordinatorNotAvailable].iter().any(|code| error.is(*code)) {
        let cause = error.message.as_deref().unwrap_or("the coordinator did not confirm the commit");
        error.message = Some(format!("{cause}; the offsets may have been reset, so check them before you retry"));
    }
    error
}
