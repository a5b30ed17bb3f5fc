//! Advances the removal bound of a partition to the lowest offset that its replicas report as compacted
//! (`docs/decisions/compaction.md`).

use std::collections::BTreeMap;

use chronik_protocol::types::{Offset, PartitionKey};

use super::EntryBuilder;
use crate::error::LimitError;
use crate::image::{Image, RemovalBound};
use crate::request::{CompactedReplica, ReportCompaction};

/// The compaction progress that replicas have reported to this controller. It is not stored in the metadata log.
#[derive(Default)]
pub(super) struct CompactionReports {
    /// For each partition, the partition epoch of the reports and the offsets in the order of its replicas. The offset
    /// of a replica that has not reported is 0.
    by_partition: BTreeMap<PartitionKey, (i32, Vec<Offset>)>,
    /// The [`Image::topics_version`] at which the reports for deleted topics were last dropped.
    topics_version: Offset,
}

impl CompactionReports {
    fn drop_deleted(&mut self, image: &Image) {
        if self.topics_version != image.topics_version() {
            self.topics_version = image.topics_version();
            self.by_partition.retain(|key, _| image.topic_by_id(key.topic_id).is_some());
        }
    }
}

impl EntryBuilder<'_> {
    /// Records a broker's reports, and advances the bound of each partition whose replicas have all compacted past it.
    ///
    /// A report counts only within its partition epoch, and only if all replicas are in sync, because a replica that
    /// has left the ISR may have lost its log since it reported.
    pub(super) fn report_compaction(
        &mut self,
        request: &ReportCompaction,
        reports: &mut CompactionReports,
    ) -> Result<(), LimitError> {
        reports.drop_deleted(&self.image);
        for &CompactedReplica { topic_id, partition: index, partition_epoch, offset } in &request.replicas {
            let Some(partition) = self.image.partition(topic_id, index) else { continue };
            let replicas = partition.replicas();
            let Some(position) = replicas.iter().position(|id| *id == request.broker_id) else { continue };
            if partition.partition_epoch != partition_epoch || partition.isr().len() < replicas.len() {
                continue;
            }
            let key = PartitionKey { topic_id, index };
            let (epoch, offsets) = reports.by_partition.entry(key).or_default();
            if std::mem::replace(epoch, partition_epoch) != partition_epoch {
                offsets.clear();
            }
            offsets.resize(replicas.len(), Offset(0));
            offsets[position] = offsets[position].max(offset);
            let lowest = offsets.iter().copied().min().unwrap_or(Offset(0));
            let bound = RemovalBound { leader_epoch: partition.leader_epoch, offset: lowest };
            if lowest > 0 && Some(bound) > self.image.removal_bound(key) {
                self.try_add(vec![bound.record(key)])?;
            }
        }
        Ok(())
    }
}
