//! Computes a consumer group's lag and the target offsets of a reset. Shared by `chronik group` and
//! `kafka-consumer-groups`.

use std::collections::BTreeMap;

use chronik_client::{ApiError, Client, CommittedOffset, GroupDescription, MemberDescription, OffsetSpec};

use crate::error::CliError;
use crate::topic::query_offsets;

/// A group's progress on one partition that is assigned or has a committed offset.
#[derive(Clone, Debug)]
pub struct PartitionProgress {
    pub topic: String,
    pub partition: i32,
    /// The committed offset, or `None` if the group has not committed one.
    pub current: Option<i64>,
    /// The leader epoch that was committed with the offset, if any.
    pub leader_epoch: Option<i32>,
    pub end: Result<i64, ApiError>,
    /// The member that the partition is assigned to, if any.
    pub member: Option<MemberDescription>,
}

impl PartitionProgress {
    pub fn lag(&self) -> Option<i64> {
        Some((*self.end.as_ref().ok()? - self.current?).max(0))
    }
}

/// Returns the group's progress on every partition that is assigned or has a committed offset, sorted by topic and
/// partition.
pub async fn group_progress(client: &mut Client, group: &GroupDescription) -> Result<Vec<PartitionProgress>, CliError> {
    let mut partitions: BTreeMap<(String, i32), (Option<CommittedOffset>, Option<MemberDescription>)> = BTreeMap::new();
    for committed in client.committed_offsets(&group.group, None).await? {
        let tp = (committed.topic.clone(), committed.partition);
        partitions.entry(tp).or_default().0 = Some(committed);
    }
    for member in &group.members {
        for tp in &member.assignment {
            partitions.entry(tp.clone()).or_default().1 = Some(member.clone());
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
    Earliest,
    Latest,
    Offset(i64),
    Time(i64),
    /// The committed offset plus this amount, which may be negative.
    Shift(i64),
    /// Reset to the currently committed offset, or to the end of the log if there is none.
    Current,
}

/// A topic name, a partition index, and the offset that a reset would commit.
pub type NewOffset = (String, i32, Result<i64, ApiError>);

/// Computes the offsets that a reset would commit. As in Kafka's tool, an offset outside the log is clamped to the
/// log's start or end.
pub async fn compute_reset_offsets(
    client: &mut Client,
    group: &str,
    partitions: &[(String, i32)],
    target: ResetTarget,
) -> Result<Vec<NewOffset>, CliError> {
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
            None => Err(chronik_protocol::error::ErrorCode::UnknownTopicOrPartition.into()),
        };
        let (first, end) = (lookup(&first)?, lookup(&ends)?);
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
