//! The request with which replicas report their compaction progress.

use chronik_protocol::types::{BrokerId, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// A broker's report of the replicas that it has compacted beyond their
/// [`RemovalBound`](crate::image::RemovalBound). The broker must repeat it for each new controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportCompaction {
    /// The ID of the reporting broker.
    pub broker_id: BrokerId,
    /// The progress of each replica.
    pub replicas: Vec<CompactedReplica>,
}

/// The compaction progress of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactedReplica {
    /// The topic ID.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
    /// The partition epoch in which the report is valid.
    pub partition_epoch: i32,
    /// The offset below which the replica has compacted its log.
    pub offset: Offset,
}
