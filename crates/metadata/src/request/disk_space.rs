//! The reports from which the controller learns whether a new replica fits on a broker's disk.

use chronik_protocol::types::{BrokerId, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// A broker's disk usage. A broker reports it only while its heartbeat responses ask for it
/// (`docs/decisions/operations.md`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportDiskSpace {
    /// The ID of the reporting broker.
    pub broker_id: BrokerId,
    /// The epoch of the reporting broker. The request is ignored if this epoch is stale.
    pub broker_epoch: i64,
    /// The offset of the metadata image from which the broker listed its replicas.
    pub metadata_offset: Offset,
    /// The size of the file system in bytes.
    pub total_bytes: u64,
    /// The free bytes above `log.dirs.min.free.bytes`, measured after the logs.
    pub usable_bytes: u64,
    /// The size of all partition logs in bytes.
    pub log_bytes: u64,
    /// The bytes by which the logs that have a `retention.bytes` can grow until they reach it.
    pub growth_bytes: u64,
    /// Some of the partitions that the broker leads and that [may be copied](crate::Partition::may_be_copied).
    pub leading: Vec<ReplicaSize>,
    /// The broker's replicas that are not in the ISR. A new replica that is omitted counts as empty.
    pub lagging: Vec<ReplicaSize>,
}

/// The topic ID, partition index, size in bytes and `retention.bytes` of a replica. The last is 0 if it is unlimited.
pub type ReplicaSize = (TopicId, PartitionId, u64, u64);
