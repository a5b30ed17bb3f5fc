//! Measures the logs and the free disk space for the controller's automatic reassignments
//! (`docs/decisions/operations.md`).

use std::io;

use chronik_metadata::controller::AUDIT_TOPIC_ID;
use chronik_metadata::request::ReportDiskSpace;

use super::Partitions;

/// The maximum number of replicas in each list of a report.
const MAX_REPORTED_REPLICAS: usize = 2_000;

impl Partitions {
    /// Returns this broker's report. If it leads too many partitions for one report, each `round` has a different part
    /// of them. Blocks on disk I/O.
    pub(crate) fn disk_report(&self, broker_epoch: i64, round: usize) -> io::Result<ReportDiskSpace> {
        let image = self.controller.image();
        let broker_id = self.settings.node_id();
        let mut leading = Vec::new();
        let mut lagging = Vec::new();
        let mut log_bytes = 0;
        let mut growth_bytes: u64 = 0;
        for topic in image.topics() {
            // The limit of the audit topic is far above its usual size.
            let limit = u64::try_from(self.topic_config(&image, topic.name()).retention_bytes).ok();
            let limit = limit.filter(|_| topic.id != AUDIT_TOPIC_ID).unwrap_or(0);
            for (index, partition) in topic.indexed_partitions().filter(|(_, p)| p.has_replica_on(broker_id)) {
                // One unreadable log must not hold up the others. The controller does not move it without its size.
                let Ok(bytes) = self.log_bytes(topic, index) else { continue };
                log_bytes += bytes;
                growth_bytes = growth_bytes.saturating_add(limit.saturating_sub(bytes));
                if !partition.isr().contains(&broker_id) {
                    lagging.push((topic.id, index, bytes, limit));
                } else if partition.leader == broker_id && partition.may_be_copied() {
                    leading.push((topic.id, index, bytes, limit));
                }
            }
        }
        // The replicas that are being moved must be among those that fit into the report.
        lagging.sort_by_cached_key(|(id, index, ..)| !image.partition(*id, *index).is_some_and(|p| p.is_reassigning()));
        lagging.truncate(MAX_REPORTED_REPLICAS);
        let mut parts = leading.chunks(MAX_REPORTED_REPLICAS);
        let leading = parts.nth(round % parts.len().max(1)).unwrap_or_default().to_vec();

        let dir = self.log_dir.data_dir();
        let space = dir.disk().space(dir.path())?;
        // A disk that has run out of inodes or quota still has free bytes.
        let free_bytes = if dir.health().is_full() { 0 } else { space.free_bytes };
        Ok(ReportDiskSpace {
            broker_id,
            broker_epoch,
            metadata_offset: image.offset(),
            total_bytes: space.total_bytes,
            usable_bytes: free_bytes.saturating_sub(self.settings.config().min_free_bytes),
            log_bytes,
            growth_bytes,
            leading,
            lagging,
        })
    }
}
