//! Broker settings for metrics, quotas, plugins and miscellaneous features.

use crate::key::ConfigType::{Class, Int, List, Long, String};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Supported, UnsupportedSecurity};
use crate::key::UpdateMode::{ClusterWide, ReadOnly};
use crate::key::Validator::{Any, AtLeast, Between, Distinct};

use super::broker;

/// The metrics, quota and plugin settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("alter.config.policy.class.name", Class, None, Any, ReadOnly,
        "Java class that can reject configuration changes.").is(UnsupportedSecurity),
    broker("alter.log.dirs.replication.quota.window.num", Int, Some("11"), AtLeast(1), ReadOnly,
        "Number of sample windows over which the quota for moves between log directories is measured."),
    broker("alter.log.dirs.replication.quota.window.size.seconds", Int, Some("1"), AtLeast(1), ReadOnly,
        "Length of each sample window for the quota for moves between log directories."),
    broker("background.threads", Int, Some("10"), AtLeast(1), ClusterWide,
        "Number of threads for the broker's background tasks."),
    broker("client.quota.callback.class", Class, None, Any, ReadOnly,
        "Java class that computes client quotas.").is(UnsupportedSecurity),
    broker("config.providers", List, Some(""), Distinct, ReadOnly,
        "Names of the config providers that resolve references such as `${name:path:key}` in other settings. For \
         each name, set `config.providers.NAME.class` to the full class name of Kafka's `EnvVarConfigProvider`, \
         `FileConfigProvider` or `DirectoryConfigProvider`. References are resolved once, at startup.").is(Supported),
    broker("create.topic.policy.class.name", Class, None, Any, ReadOnly,
        "Java class that can reject the creation of topics.").is(UnsupportedSecurity),
    broker("delete.records.purgatory.purge.interval.requests", Int, Some("1"), Any, ReadOnly,
        "Number of completed DeleteRecords requests that can accumulate in the purgatory before they are purged."),
    broker("kafka.metrics.polling.interval.secs", Int, Some("10"), AtLeast(1), ReadOnly,
        "How often the reporters in `kafka.metrics.reporters` poll metrics."),
    broker("kafka.metrics.reporters", List, Some(""), Distinct, ReadOnly,
        "Java classes that report Kafka's legacy (Yammer) metrics."),
    broker("metric.reporters", List, Some(""), Distinct, ClusterWide,
        "Java classes that report metrics. Kafka's default is its JMX reporter. Chronik ignores this setting and \
         serves metrics over HTTP instead; see `http.listener`."),
    broker("metrics.max.partitions", Int, Some("10000"), AtLeast(0), ReadOnly,
        "Maximum number of partitions for which the broker exports per-partition metrics. The same limit applies \
         separately to the committed offsets of groups. The metric `chronik_metrics_omitted` counts the partitions \
         and offsets beyond the limit.").is(Extension),
    broker("metrics.num.samples", Int, Some("2"), AtLeast(1), ReadOnly,
        "Number of sample windows kept for each metric."),
    broker("metrics.recording.level", String, Some("INFO"), Any, ReadOnly,
        "Level of detail of the recorded metrics."),
    broker("metrics.sample.window.ms", Long, Some("30000"), AtLeast(1), ReadOnly,
        "Length of each sample window for metrics."),
    broker("num.background.threads", Int, Some("0"), Between(0, 1024), ReadOnly,
        "Number of threads for retention, compaction, scrubbing and checkpoints. 0 selects one for every four CPU \
         cores, but at least 3 and at most 8.").is(Extension),
    broker("num.replication.threads", Int, Some("0"), Between(0, 1024), ReadOnly,
        "Number of threads that append and fsync the records that followers fetch. 0 selects one for every two CPU \
         cores, but at least 4 and at most 16.").is(Extension),
    broker("num.sync.threads", Int, Some("0"), Between(0, 1024), ReadOnly,
        "Number of threads that fsync the partitions that the broker leads. 0 selects one for each CPU core, but at \
         least 4 and at most 16. Raise it if many partitions are written at once and each fsync takes several \
         milliseconds.").is(Extension),
    broker("num.worker.threads", Int, Some("0"), Between(0, 1024), ReadOnly,
        "Number of threads that serve client connections. 0 selects one for each CPU core.").is(Extension),
    broker("producer.purgatory.purge.interval.requests", Int, Some("1000"), Any, ReadOnly,
        "Number of completed Produce requests that can accumulate in the purgatory before they are purged."),
    broker("quota.window.num", Int, Some("11"), AtLeast(1), ReadOnly,
        "Number of sample windows over which client quotas are measured.").is(Supported),
    broker("quota.window.size.seconds", Int, Some("1"), AtLeast(1), ReadOnly,
        "Length of each sample window for client quotas.").is(Supported),
    broker("telemetry.max.bytes", Int, Some("1048576"), AtLeast(1), ReadOnly,
        "Maximum size of the metrics in one telemetry push from a client (KIP-714)."),
];
