//! Checks whether a broker has enough disk space to accept writes, using DescribeLogDirs and DescribeConfigs.

use chronik_client::{Client, ClientError, Resource};

/// The Chronik-specific config for the free space below which a broker rejects writes. It is treated as 0 for brokers
/// that lack it.
const MIN_FREE_BYTES_CONFIG: &str = "log.dirs.min.free.bytes";
const MAX_BATCH_BYTES_CONFIG: &str = "message.max.bytes";

/// The disk usage of whichever log directory of a broker has the least free space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The usable space in bytes, or `None` if the broker does not report it.
    pub free_bytes: Option<u64>,
    /// The size of the volume in bytes, or `None` if the broker does not report it.
    pub total_bytes: Option<u64>,
    /// The reason why the broker rejects some or all writes, or `None` if no problem was found.
    pub problem: Option<String>,
}

impl DiskUsage {
    /// Queries the disk usage of one broker.
    ///
    /// # Errors
    ///
    /// Fails if a request fails or is rejected.
    pub async fn query(client: &mut Client, broker_id: i32) -> Result<DiskUsage, ClientError> {
        // An empty topic list returns the log directories without any partition details.
        let dirs = client.log_dirs(broker_id, Some(&[])).await?;
        if let Some(failed) = dirs.iter().find(|dir| dir.error.is_some()) {
            let problem = Some(format!("the log directory {} has failed", failed.path));
            return Ok(DiskUsage { problem, ..DiskUsage::default() });
        }
        let fullest = dirs.iter().filter_map(|dir| Some((dir.usable_bytes?, dir.total_bytes))).min();
        let Some((free, total_bytes)) = fullest else { return Ok(DiskUsage::default()) };
        let broker = Resource::broker(broker_id);
        let min_free = client.config_value::<u64>(&broker, MIN_FREE_BYTES_CONFIG).await?.unwrap_or(0);
        let max_batch = client.config_value::<u64>(&broker, MAX_BATCH_BYTES_CONFIG).await?.unwrap_or(0);
        Ok(DiskUsage { free_bytes: Some(free), total_bytes, problem: diagnose(free, min_free, max_batch) })
    }
}

fn diagnose(free: u64, min_free: u64, max_batch: u64) -> Option<String> {
    if free < min_free {
        Some(format!(
            "the broker is rejecting writes because disk space is low: {free} bytes are free, and \
             {MIN_FREE_BYTES_CONFIG} is {min_free}"
        ))
    } else if free < max_batch {
        Some(format!(
            "the disk is full: {free} bytes are free, less than the maximum batch size of {max_batch} bytes \
             ({MAX_BATCH_BYTES_CONFIG})"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_disk_space_and_full_disk_are_reported() {
        assert_eq!(diagnose(1000, 1000, 100), None);
        assert!(diagnose(999, 1000, 100).is_some_and(|message| message.contains("log.dirs.min.free.bytes is 1000")));
        assert!(diagnose(99, 0, 100).is_some_and(|message| message.contains("full")));
    }
}
