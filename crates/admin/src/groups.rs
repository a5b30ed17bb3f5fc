//! Collects a consumer group's progress on its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::{
    ApiError, Client, ClientError, CommittedOffset, GroupDescription, Isolation, MemberDescription, OffsetSpec,
};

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
