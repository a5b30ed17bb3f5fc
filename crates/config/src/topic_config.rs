//! The typed topic configuration and its validation. A topic override takes precedence over the broker's setting, which
//! takes precedence over the default.

use std::collections::BTreeMap;

use crate::broker_config::FlushMode;
use crate::error::TopicConfigError;
use crate::key::Key;
use crate::settings::Settings;
use crate::suggestion::closest_match;
use crate::table;
use crate::value::Value;

/// The `cleanup.policy` setting. If both flags are false, records are kept indefinitely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Whether segments are deleted when they exceed the retention limits.
    pub delete: bool,
    /// Whether the log is compacted.
    pub compact: bool,
}

/// The `compression.type` setting: the codec with which the broker stores batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// Keep the codec that the producer used.
    Producer,
    /// Store batches uncompressed.
    Uncompressed,
    /// Store batches compressed with gzip.
    Gzip,
    /// Store batches compressed with Snappy.
    Snappy,
    /// Store batches compressed with LZ4.
    Lz4,
    /// Store batches compressed with Zstandard.
    Zstd,
}

impl CompressionType {
    fn parse(text: &str) -> CompressionType {
        match text {
            "uncompressed" => CompressionType::Uncompressed,
            "gzip" => CompressionType::Gzip,
            "snappy" => CompressionType::Snappy,
            "lz4" => CompressionType::Lz4,
            "zstd" => CompressionType::Zstd,
            _ => CompressionType::Producer,
        }
    }
}

/// The `message.timestamp.type` setting: the source of record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The timestamp that the producer set.
    CreateTime,
    /// The broker's time when it appends the batch.
    LogAppendTime,
}

/// The `write.state` setting: the source from which a topic accepts records (`docs/decisions/tools.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteState {
    /// The topic accepts records from producers.
    Writable,
    /// The topic accepts only the batches of `chronik restore`. Retention and compaction are suspended.
    Restoring,
}

/// The effective configuration of a topic. Each field is named after its setting.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// Whether the log is subject to retention, compaction or both.
    pub cleanup_policy: CleanupPolicy,
    /// The codec with which batches are stored.
    pub compression_type: CompressionType,
    /// The gzip level for batches that the broker compresses: 1 to 9, or -1 for the codec's default.
    pub compression_gzip_level: i32,
    /// The zstd level for batches that the broker compresses.
    pub compression_zstd_level: i32,
    /// Time for which compaction keeps tombstones.
    pub delete_retention_ms: i64,
    /// Whether batches are flushed before they are acknowledged.
    pub flush_mode: FlushMode,
    /// Replicas that are throttled as followers: `partition:broker` pairs, or `*` for all.
    pub follower_replication_throttled_replicas: Vec<String>,
    /// Replicas that are throttled as leaders: `partition:broker` pairs, or `*` for all.
    pub leader_replication_throttled_replicas: Vec<String>,
    /// Amount of log data between two index entries.
    pub index_interval_bytes: u32,
    /// Maximum time before a record becomes eligible for compaction.
    pub max_compaction_lag_ms: i64,
    /// Maximum size of a record batch after compression, including its header.
    pub max_message_bytes: u32,
    /// The source of record timestamps.
    pub message_timestamp_type: TimestampType,
    /// Maximum time by which a `CreateTime` timestamp can be behind the broker's clock.
    pub message_timestamp_before_max_ms: i64,
    /// Maximum time by which a `CreateTime` timestamp can be ahead of the broker's clock.
    pub message_timestamp_after_max_ms: i64,
    /// The uncompacted fraction of a log, from 0 to 1, at which the log becomes eligible for compaction.
    pub min_cleanable_dirty_ratio: f64,
    /// Minimum age of a record before compaction can remove it.
    pub min_compaction_lag_ms: i64,
    /// Minimum ISR size for accepting `acks=all` writes, or `None` if it depends on the replication factor.
    pub min_insync_replicas: Option<usize>,
    /// The size limit of each partition, or -1 for no limit.
    pub retention_bytes: i64,
    /// The retention time, or -1 for no limit.
    pub retention_ms: i64,
    /// Size at which the active segment is rolled.
    pub segment_bytes: u32,
    /// Maximum size of a segment's index. A full index rolls the segment.
    pub segment_index_bytes: u32,
    /// Maximum random amount subtracted from `segment_ms`.
    pub segment_jitter_ms: i64,
    /// Age at which the active segment is rolled.
    pub segment_ms: i64,
    /// The source from which the topic accepts records.
    pub write_state: WriteState,
}

impl TopicConfig {
    /// Computes the effective configuration from the broker's settings and the topic's `overrides`. Skips unknown or
    /// invalid overrides, which a newer version may have written, and uses the inherited value instead.
    pub fn resolve<'a>(broker: &Settings, overrides: impl Iterator<Item = (&'a str, &'a str)>) -> TopicConfig {
        let overrides: BTreeMap<&str, &str> = overrides.collect();
        let mut resolver = Resolver { broker, overrides };
        let write_state = match resolver.text("write.state").as_str() {
            "restoring" => WriteState::Restoring,
            _ => WriteState::Writable,
        };
        if write_state == WriteState::Restoring {
            // A resumed restore must find every record that it has written. The policy allows the DeleteRecords
            // request that sets the log start offset.
            let keep_all = [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];
            resolver.overrides.extend(keep_all);
        }
        let policy = resolver.list("cleanup.policy");
        TopicConfig {
            cleanup_policy: CleanupPolicy {
                delete: policy.iter().any(|word| word == "delete"),
                compact: policy.iter().any(|word| word == "compact"),
            },
            compression_type: CompressionType::parse(&resolver.text("compression.type")),
            compression_gzip_level: resolver.int("compression.gzip.level"),
            compression_zstd_level: resolver.int("compression.zstd.level"),
            delete_retention_ms: resolver.long("delete.retention.ms"),
            flush_mode: FlushMode::parse(&resolver.text("flush.mode")),
            follower_replication_throttled_replicas: resolver.list("follower.replication.throttled.replicas"),
            leader_replication_throttled_replicas: resolver.list("leader.replication.throttled.replicas"),
            index_interval_bytes: resolver.size("index.interval.bytes"),
            max_compaction_lag_ms: resolver.long("max.compaction.lag.ms"),
            max_message_bytes: resolver.size("max.message.bytes"),
            message_timestamp_type: match resolver.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            message_timestamp_before_max_ms: resolver.long("message.timestamp.before.max.ms"),
            message_timestamp_after_max_ms: resolver.long("message.timestamp.after.max.ms"),
            min_cleanable_dirty_ratio: resolver.ratio("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: resolver.long("min.compaction.lag.ms"),
            min_insync_replicas: resolver.min_insync_replicas(),
            retention_bytes: resolver.long("retention.bytes").max(-1),
            retention_ms: resolver.long("retention.ms").max(-1),
            segment_bytes: resolver.segment_bytes(),
            segment_index_bytes: resolver.size("segment.index.bytes"),
            segment_jitter_ms: resolver.long("segment.jitter.ms"),
            segment_ms: resolver.long("segment.ms"),
            write_state,
        }
    }
}

impl TopicConfig {
    /// Returns whether `follower.replication.throttled.rate` applies when `broker` fetches `partition` as a follower.
    pub fn throttles_follower(&self, partition: i32, broker: i32) -> bool {
        contains_replica(&self.follower_replication_throttled_replicas, partition, broker)
    }

    /// Returns whether `leader.replication.throttled.rate` applies when `broker` serves `partition` to followers.
    pub fn throttles_leader(&self, partition: i32, broker: i32) -> bool {
        contains_replica(&self.leader_replication_throttled_replicas, partition, broker)
    }
}

/// Returns whether the throttled replica list `replicas` includes the replica of `partition` on `broker`.
fn contains_replica(replicas: &[String], partition: i32, broker: i32) -> bool {
    replicas.iter().any(|replica| replica == "*" || *replica == format!("{partition}:{broker}"))
}

struct Resolver<'a> {
    broker: &'a Settings,
    overrides: BTreeMap<&'a str, &'a str>,
}

impl Resolver<'_> {
    fn value(&self, name: &'static str) -> Value {
        let key = table::topic_key(name).expect("the topic setting should be in the settings table");
        let override_value = self.overrides.get(name).and_then(|text| key.parse(text).ok());
        override_value.or_else(|| inherited_value(self.broker, key)).expect("the topic setting should have a default")
    }

    fn min_insync_replicas(&self) -> Option<usize> {
        let name = "min.insync.replicas";
        let is_set = self.overrides.contains_key(name) || self.broker.setting(name).is_some();
        is_set.then(|| self.size(name) as usize)
    }

    /// Returns `internal.segment.bytes` if it is valid, or else `segment.bytes`. Kafka's tests use the internal setting
    /// to create segments below the 1 MiB minimum of `segment.bytes`.
    fn segment_bytes(&self) -> u32 {
        let internal = self.overrides.get("internal.segment.bytes").and_then(|text| text.trim().parse().ok());
        internal.filter(|bytes| *bytes > 0 && *bytes <= i32::MAX as u32).unwrap_or_else(|| self.size("segment.bytes"))
    }

    fn text(&self, name: &'static str) -> String {
        self.value(name).to_string()
    }

    fn list(&self, name: &'static str) -> Vec<String> {
        match self.value(name) {
            Value::List(parts) => parts,
            other => vec![other.to_string()],
        }
    }

    fn long(&self, name: &'static str) -> i64 {
        match self.value(name) {
            Value::Int(value) => value.into(),
            Value::Long(value) => value,
            other => panic!("setting {name} should be an integer, found {other:?}"),
        }
    }

    fn ratio(&self, name: &'static str) -> f64 {
        match self.value(name) {
            Value::Double(value) => value,
            other => panic!("setting {name} should be a double, found {other:?}"),
        }
    }

    fn int(&self, name: &'static str) -> i32 {
        i32::try_from(self.long(name)).expect("the setting should have type int")
    }

    fn size(&self, name: &'static str) -> u32 {
        u32::try_from(self.long(name)).expect("the setting's validator should reject negative values")
    }
}

/// Returns the value of `key` for a topic or group that does not override it. This is the first broker synonym that has
/// a value, converted to the unit of `key`, or else the default of `key`.
pub(crate) fn inherited_value(broker: &Settings, key: &Key) -> Option<Value> {
    let from = |name: &&'static str| broker.value(name).map(|value| to_topic_unit(name, value));
    key.synonyms.iter().find_map(from).or_else(|| key.default_value())
}

/// Converts the value of a `*.hours` or `*.minutes` broker setting to milliseconds. Returns other values unchanged.
pub(crate) fn to_topic_unit(broker_key: &str, value: Value) -> Value {
    let factor = match broker_key.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return value,
    };
    match value {
        // A negative retention is unlimited, which a topic can express only as -1.
        Value::Int(count) => Value::Long((i64::from(count) * factor).max(-1)),
        other => other,
    }
}

/// Validates one topic setting from a CreateTopics, AlterConfigs or IncrementalAlterConfigs request. A setting that
/// Kafka has removed is accepted with any value.
///
/// # Errors
///
/// Returns an error if the setting is unknown, if the value is invalid, or if it enables tiered storage.
pub fn validate_topic_config(key: &str, value: &str) -> Result<(), TopicConfigError> {
    let Some(row) = table::topic_key(key) else {
        let names = table::TOPIC_KEYS.iter().filter(|key| key.is_public()).map(|key| key.name);
        return Err(TopicConfigError::UnknownKey { key: key.to_owned(), nearest: closest_match(key, names) });
    };
    let parsed = row.parse(value).map_err(|error| TopicConfigError::InvalidValue {
        key: key.to_owned(),
        value: value.to_owned(),
        expected: error.0,
    })?;
    if row.name == "remote.storage.enable" && parsed == Value::Boolean(true) {
        return Err(TopicConfigError::NoTieredStorage);
    }
    Ok(())
}

/// Validates the complete set of overrides that a topic would have after a change.
///
/// # Errors
///
/// Returns an error for the first invalid override, or if `min.compaction.lag.ms` would exceed `max.compaction.lag.ms`.
pub fn validate_topic_overrides<'a>(
    broker: &Settings,
    overrides: impl Iterator<Item = (&'a str, &'a str)> + Clone,
) -> Result<(), TopicConfigError> {
    for (key, value) in overrides.clone() {
        validate_topic_config(key, value)?;
    }
    let topic = TopicConfig::resolve(broker, overrides);
    let value = topic.min_compaction_lag_ms;
    let limit = topic.max_compaction_lag_ms;
    if value > limit {
        let key = "min.compaction.lag.ms";
        let limit_key = "max.compaction.lag.ms";
        return Err(TopicConfigError::Exceeds { key, value, limit_key, limit });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_and_minutes_are_converted_to_milliseconds() {
        assert_eq!(to_topic_unit("log.retention.hours", Value::Int(168)), Value::Long(604_800_000));
        assert_eq!(to_topic_unit("log.retention.minutes", Value::Int(2)), Value::Long(120_000));
        assert_eq!(to_topic_unit("log.retention.ms", Value::Long(5)), Value::Long(5));
    }

    #[test]
    fn unlimited_retention_in_hours_is_a_valid_topic_value() {
        assert_eq!(to_topic_unit("log.retention.hours", Value::Int(-1)), Value::Long(-1));
    }

    #[test]
    fn restoring_suspends_retention_and_compaction() {
        let cleanup = |state| {
            let limits = [("cleanup.policy", "compact"), ("retention.ms", "1"), ("retention.bytes", "2")];
            let overrides = limits.into_iter().chain([("write.state", state)]);
            let config = TopicConfig::resolve(&Settings::defaults(), overrides);
            (config.write_state, config.cleanup_policy.compact, config.retention_ms, config.retention_bytes)
        };
        assert_eq!(cleanup("restoring"), (WriteState::Restoring, false, -1, -1));
        assert_eq!(cleanup("writable"), (WriteState::Writable, true, 1, 2));
    }
}
