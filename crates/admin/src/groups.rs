//! Computes a consumer group's lag and the target offsets of a reset.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::{
    ApiError, Client, ClientError, CommittedOffset, GroupDescription, Isolation, MemberDescription, OffsetSpec,
};
use chronik_protocol::error::ErrorCode;

/// A group's progress on one partition that is assigned or has a committed offset.
#[derive(Clone, Debug)]
pub struct PartitionProgress {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The committed offset, or `None` if the group has not committed one.
    pub current: Option<i64>,
    /// The leader epoch that was committed with the offset, if any.
    pub leader_epoch: Option<i32>,
    /// The high watermark, or the reason why the leader did not report it.
    pub end: Result<i64, ApiError>,
    /// The member that the partition is assigned to, if any.
    pub member: Option<Arc<MemberDescription>>,
}

impl PartitionProgress {
    /// Returns the number of unread offsets, or `None` if the committed offset or the end is unknown.
    pub fn lag(&self) -> Option<i64> {
        Some((*self.end.as_ref().ok()? - self.current?).max(0))
    }
}

/// Returns the group's progress on every partition that is assigned or has a committed offset, sorted by topic and
/// partition.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn group_progress(
    client: &mut Client,
    group: &GroupDescription,
) -> Result<Vec<PartitionProgress>, ClientError> {
    let mut partitions: BTreeMap<(String, i32), (Option<CommittedOffset>, _)> = BTreeMap::new();
    for committed in client.committed_offsets(&group.group, None).await? {
        let tp = (committed.topic.clone(), committed.partition);
        partitions.entry(tp).or_default().0 = Some(committed);
    }
    for member in group.members.iter().cloned().map(Arc::new) {
        for tp in &member.assignment {
            partitions.entry(tp.clone()).or_default().1 = Some(Arc::clone(&member));
        }
    }
    let partition_ids: Vec<(String, i32)> = partitions.keys().cloned().collect();
    let ends = query_offsets(client, &partition_ids, OffsetSpec::Latest).await?;
    let with_end = |((topic, partition), (committed, member)): ((String, i32), (Option<CommittedOffset>, _))| {
        let end = ends.get(&(topic.clone(), partition)).cloned()?;
        let current = committed.as_ref().map(|c| c.offset).filter(|offset| *offset >= 0);
        let leader_epoch = committed.map(|c| c.leader_epoch).filter(|epoch| *epoch >= 0);
        Some(PartitionProgress { topic, partition, current, leader_epoch, end, member })
    };
    Ok(partitions.into_iter().filter_map(with_end).collect())
}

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

/// A topic name, a partition index, and the offset that a reset would commit.
pub type NewOffset = (String, i32, Result<i64, ApiError>);

/// Computes the offsets that a reset would commit. As in Kafka's tool, an offset outside the log is clamped to the
/// log's start or end.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn compute_reset_offsets(
    client: &mut Client,
    group: &str,
    partitions: &[(String, i32)],
    target: ResetTarget,
) -> Result<Vec<NewOffset>, ClientError> {
    let first = query_offsets(client, partitions, OffsetSpec::Earliest).await?;
    let ends = query_offsets(client, partitions, OffsetSpec::Latest).await?;
    let time_offsets = match target {
        ResetTarget::Time(timestamp_ms) => query_offsets(client, partitions, OffsetSpec::At(timestamp_ms)).await?,
        _ => BTreeMap::new(),
    };
    let committed: BTreeMap<(String, i32), i64> = match target {
        ResetTarget::Shift(_) | ResetTarget::Current => {
            let committed = client.committed_offsets(group, None).await?;
            committed.into_iter().map(|c| ((c.topic, c.partition), c.offset)).collect()
        }
        _ => BTreeMap::new(),
    };
    let new = |key: &(String, i32)| -> Result<i64, ApiError> {
        let lookup = |offsets: &BTreeMap<(String, i32), Result<i64, ApiError>>| match offsets.get(key) {
            Some(offset) => offset.clone(),
            None => Err(ErrorCode::UnknownTopicOrPartition.into()),
        };
        let first = lookup(&first)?;
        let end = lookup(&ends)?;
        let current = committed.get(key).copied().filter(|offset| *offset >= 0);
        let unclamped = match target {
            ResetTarget::Earliest => first,
            ResetTarget::Latest => end,
            ResetTarget::Offset(offset) => offset,
            // If no record is at or after the timestamp, the offset is reset to the end of the log.
            ResetTarget::Time(_) => Some(lookup(&time_offsets)?).filter(|offset| *offset >= 0).unwrap_or(end),
            ResetTarget::Shift(by) => {
                let no_commit = || ApiError {
                    code: -1,
                    message: Some("cannot shift the offset because the partition has no committed offset".into()),
                };
                current.ok_or_else(no_commit)?.saturating_add(by)
            }
            ResetTarget::Current => current.unwrap_or(end),
        };
        Ok(unclamped.clamp(first, end.max(first)))
    };
    Ok(partitions.iter().map(|key| (key.0.clone(), key.1, new(key))).collect())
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

/// Returns the offset that `spec` selects in each partition, or the partition's error.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn query_offsets(
    client: &mut Client,
    partitions: &[(String, i32)],
    spec: OffsetSpec,
) -> Result<BTreeMap<(String, i32), Result<i64, ApiError>>, ClientError> {
    let queries: Vec<_> = partitions.iter().map(|(topic, p)| (topic.clone(), *p, spec)).collect();
    let results = client.list_offsets(&queries, Isolation::ReadUncommitted).await?;
    Ok(results.into_iter().map(|(topic, p, offset)| ((topic, p), offset)).collect())
}
