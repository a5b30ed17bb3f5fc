//! Broker settings for tiered storage (KIP-405). Chronik does not support tiered storage and ignores these settings.

use crate::key::ConfigType::{Boolean, Double, Int, Long, String};
use crate::key::Importance::{Low, Medium};
use crate::key::Key;
use crate::key::SupportStatus::Internal;
use crate::key::UpdateMode::{ClusterWide, ReadOnly};
use crate::key::Validator::{Any, AtLeast, Fraction, NotEmpty};

use super::broker;

/// The tiered storage settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("follower.fetch.last.tiered.offset.enable", Boolean, Some("false"), Any, Medium, ClusterWide,
        "Whether a new follower starts replicating from the last offset in tiered storage."),
    broker("remote.fetch.max.wait.ms", Int, Some("500"), AtLeast(1), Medium, ClusterWide,
        "How long a fetch can wait for data from tiered storage."),
    broker("remote.list.offsets.request.timeout.ms", Long, Some("30000"), AtLeast(1), Medium, ClusterWide,
        "How long a ListOffsets request can wait for tiered storage."),
    broker("remote.log.index.file.cache.total.size.bytes", Long, Some("1073741824"), AtLeast(1), Low, ClusterWide,
        "Disk space for caching indexes downloaded from tiered storage."),
    broker("remote.log.index.file.cache.ttl.ms", Long, Some("900000"), AtLeast(-1), Low, ReadOnly,
        "How long an unused index from tiered storage stays in the cache.").is(Internal),
    broker("remote.log.manager.copier.thread.pool.size", Int, Some("10"), AtLeast(1), Medium, ClusterWide,
        "Number of threads that upload segments to tiered storage."),
    broker("remote.log.manager.copy.max.bytes.per.second", Long, Some("9223372036854775807"),
        AtLeast(1), Medium, ClusterWide,
        "Maximum upload rate to tiered storage, in bytes per second."),
    broker("remote.log.manager.copy.quota.window.num", Int, Some("11"), AtLeast(1), Medium, ReadOnly,
        "Number of sample windows over which the tiered storage upload rate is measured."),
    broker("remote.log.manager.copy.quota.window.size.seconds", Int, Some("1"), AtLeast(1), Medium, ReadOnly,
        "Length of each sample window for the tiered storage upload rate."),
    broker("remote.log.manager.expiration.thread.pool.size", Int, Some("10"), AtLeast(1), Medium, ClusterWide,
        "Number of threads that delete expired segments from tiered storage."),
    broker("remote.log.manager.fetch.max.bytes.per.second", Long, Some("9223372036854775807"),
        AtLeast(1), Medium, ClusterWide,
        "Maximum download rate from tiered storage, in bytes per second."),
    broker("remote.log.manager.fetch.quota.window.num", Int, Some("11"), AtLeast(1), Medium, ReadOnly,
        "Number of sample windows over which the tiered storage download rate is measured."),
    broker("remote.log.manager.fetch.quota.window.size.seconds", Int, Some("1"), AtLeast(1), Medium, ReadOnly,
        "Length of each sample window for the tiered storage download rate."),
    broker("remote.log.manager.follower.thread.pool.size", Int, Some("2"), AtLeast(1), Medium, ClusterWide,
        "Number of threads that track the tiered offsets of follower replicas."),
    broker("remote.log.manager.task.interval.ms", Long, Some("30000"), AtLeast(1), Low, ReadOnly,
        "How often tiered storage tasks, such as uploads and deletions, run."),
    broker("remote.log.manager.task.retry.backoff.max.ms", Long, Some("30000"), AtLeast(1), Low, ReadOnly,
        "Maximum backoff before a failed tiered storage task is retried.").is(Internal),
    broker("remote.log.manager.task.retry.backoff.ms", Long, Some("500"), AtLeast(1), Low, ReadOnly,
        "Initial backoff before a failed tiered storage task is retried.").is(Internal),
    broker("remote.log.manager.task.retry.jitter", Double, Some("0.2"), Fraction(0.0, 0.5), Low, ReadOnly,
        "Random variation of the retry backoff for tiered storage tasks, as a fraction of the backoff.").is(Internal),
    broker("remote.log.manager.thread.pool.size", Int, Some("2"), AtLeast(1), Medium, ReadOnly,
        "Number of threads that schedule tiered storage tasks."),
    broker("remote.log.metadata.custom.metadata.max.bytes", Int, Some("128"), AtLeast(0), Low, ReadOnly,
        "Maximum size of the custom metadata that a storage plugin can attach to a segment."),
    broker("remote.log.metadata.manager.class.name", String, Some("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"),
        NotEmpty, Medium, ReadOnly,
        "Java class of the remote log metadata manager, which tracks the segments in tiered storage."),
    broker("remote.log.metadata.manager.class.path", String, None, Any, Medium, ReadOnly,
        "Java class path from which the remote log metadata manager is loaded."),
    broker("remote.log.metadata.manager.impl.prefix", String, Some("rlmm.config."), NotEmpty, Medium, ReadOnly,
        "Prefix of the settings that are passed to the remote log metadata manager."),
    broker("remote.log.metadata.manager.listener.name", String, None, NotEmpty, Medium, ReadOnly,
        "Listener that the remote log metadata manager uses to connect to brokers."),
    broker("remote.log.reader.max.pending.tasks", Int, Some("100"), AtLeast(1), Medium, ReadOnly,
        "Maximum number of queued reads from tiered storage."),
    broker("remote.log.reader.threads", Int, Some("10"), AtLeast(1), Medium, ClusterWide,
        "Number of threads that read from tiered storage."),
    broker("remote.log.storage.manager.class.name", String, None, NotEmpty, Medium, ReadOnly,
        "Java class of the remote storage manager, which transfers segments to and from tiered storage."),
    broker("remote.log.storage.manager.class.path", String, None, Any, Medium, ReadOnly,
        "Java class path from which the remote storage manager is loaded."),
    broker("remote.log.storage.manager.impl.prefix", String, Some("rsm.config."), NotEmpty, Medium, ReadOnly,
        "Prefix of the settings that are passed to the remote storage manager."),
    broker("remote.log.storage.system.enable", Boolean, Some("false"), Any, Medium, ReadOnly,
        "Whether tiered storage is enabled on the broker."),
];
