//! Checks whether a broker has enough disk space to accept writes, using DescribeLogDirs and DescribeConfigs.

use chronik_client::{Client, ClientError, ConfigEntry, Resource, ResourceType};
use chronik_protocol::messages::DescribeLogDirsRequest;

/// The Chronik-specific config for the free space below which a broker rejects writes. It is treated as 0 for brokers
/// that lack it.
const MIN_FREE_BYTES_CONFIG: &str = "log.dirs.min.free.bytes";
const MAX_BATCH_BYTES_CONFIG: &str = "message.max.bytes";

/// The disk usage of whichever log directory of a broker has the least free space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The usable space in bytes, or `None` if the broker does not report it.
    pub free_bytes: Option<i64>,
    /// The size of the volume in bytes, or `None` if the broker does not report it.
    pub total_bytes: Option<i64>,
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
        let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
        let response = client.broker(broker_id).await?.call(&request).await?;
        if let Some(failed) = response.results.iter().find(|dir| dir.error_code != 0) {
            let problem = Some(format!("the log directory {} has failed", failed.log_dir.as_str()));
            return Ok(DiskUsage { problem, ..DiskUsage::default() });
        }
        let reported = response.results.iter().filter(|dir| dir.usable_bytes >= 0);
        let Some(fullest) = reported.min_by_key(|dir| dir.usable_bytes) else { return Ok(DiskUsage::default()) };
        let broker = Resource { kind: ResourceType::Broker, name: broker_id.to_string() };
        let configs = client
            .describe_configs(&broker, Some(&[MIN_FREE_BYTES_CONFIG.to_owned(), MAX_BATCH_BYTES_CONFIG.to_owned()]))
            .await?;
        let problem = diagnose(
            fullest.usable_bytes,
            config_number(&configs, MIN_FREE_BYTES_CONFIG),
            config_number(&configs, MAX_BATCH_BYTES_CONFIG),
        );
        Ok(DiskUsage { free_bytes: Some(fullest.usable_bytes), total_bytes: Some(fullest.total_bytes), problem })
    }
}

fn config_number(configs: &[ConfigEntry], key: &str) -> i64 {
    let value = configs.iter().find(|config| config.name == key).and_then(|config| config.value.as_deref());
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}

fn diagnose(free: i64, min_free: i64, max_batch: i64) -> Option<String> {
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
