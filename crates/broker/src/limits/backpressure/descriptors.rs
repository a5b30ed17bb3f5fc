//! Divides the process's open file limit (`RLIMIT_NOFILE`) among connections, partition logs and all other files.

use chronik_config::BrokerConfig;

/// The file descriptors set aside for the metadata log, listeners, outgoing connections and briefly opened files.
const OTHER_FILES: u64 = 256;
/// The file descriptors that the async runtime of each worker thread uses.
const FILES_PER_WORKER: u64 = 4;
/// The smallest budget with which the partition logs can work.
const MIN_LOG_FILES: u64 = 16;

/// Returns the number of incoming connections that `limit` file descriptors allow.
pub(crate) fn connection_budget(limit: u64, config: &BrokerConfig) -> u64 {
    // Logs open their files on demand and can work with few descriptors, so they get at most half of the limit.
    let for_files = (config.max_open_files as u64 + OTHER_FILES).clamp(limit / 4, limit / 2);
    limit - for_files
}

/// Returns the number of file descriptors that the partition logs may use, even if all connections are open.
pub(crate) fn log_budget(limit: u64, workers: usize, config: &BrokerConfig) -> u64 {
    let for_files = limit - connection_budget(limit, config);
    let other = OTHER_FILES.min(for_files / 2) + FILES_PER_WORKER * workers as u64;
    for_files.saturating_sub(other).max(MIN_LOG_FILES)
}
