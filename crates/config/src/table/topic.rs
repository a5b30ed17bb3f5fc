//! Per-topic settings.

use crate::key::ConfigType::{Boolean, Double, Int, List, Long, String};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Internal, Removed, Supported};
use crate::key::Validator::{Any, AtLeast, Between, BetweenOr, Fraction, ListOf, OneOf, ThrottledReplicas};

use super::topic;

/// The topic settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    topic("cleanup.policy", List, Some("delete"), ListOf(&["compact", "delete"]), &["log.cleanup.policy"],
        "The policy for removing old records. `delete` removes segments that exceed the retention \
         time or size, and `compact` keeps the latest record for each key. You can list both. An \
         empty list keeps all records.").is(Supported),
    topic("compression.gzip.level", Int, Some("-1"), BetweenOr(1, 9, -1), &["compression.gzip.level"],
        "The gzip level for batches that the broker compresses. -1 selects the codec's default level.").is(Supported),
    topic("compression.lz4.level", Int, Some("9"), Between(1, 17), &["compression.lz4.level"],
        "The LZ4 level for batches that the broker compresses. Chronik ignores this setting, because it has only one \
         LZ4 level."),
    topic("compression.type", String, Some("producer"),
        OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), &["compression.type"],
        "The codec with which the broker stores record batches. `producer` keeps the codec that the producer used, \
         and `uncompressed` stores batches without compression.").is(Supported),
    topic("compression.zstd.level", Int, Some("3"), Between(-131_072, 22), &["compression.zstd.level"],
        "The zstd level for batches that the broker compresses.").is(Supported),
    topic("delete.retention.ms", Long, Some("86400000"), AtLeast(0), &["log.cleaner.delete.retention.ms"],
        "How long a compacted topic keeps tombstones (records with a null value).").is(Supported),
    topic("file.delete.delay.ms", Long, Some("60000"), AtLeast(0), &["log.segment.delete.delay.ms"],
        "Delay between removing a segment from a log and deleting its files. Chronik ignores this setting and \
         deletes the files immediately, which does not interrupt reads in progress."),
    topic("flush.messages", Long, Some("9223372036854775807"), AtLeast(1), &["log.flush.interval.messages"],
        "Number of appended records that triggers a flush of the log. Chronik ignores this setting; `flush.mode` \
         controls when it calls fsync."),
    topic("flush.mode", String, Some("sync"), OneOf(&["sync", "async"]), &["flush.mode"],
        "Whether the broker flushes records to disk before it acknowledges them. With `sync`, a batch is \
         acknowledged after it has been fsynced. With `async`, a batch is acknowledged once it is in the page cache, \
         as in Kafka, so a machine crash or power loss can lose it.").is(Extension),
    topic("flush.ms", Long, Some("9223372036854775807"),
        AtLeast(0), &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        "Maximum time before appended records are flushed. Chronik ignores this setting; `flush.mode` controls when \
         it calls fsync."),
    topic("follower.replication.throttled.replicas", List, Some(""), ThrottledReplicas, &[],
        "The replicas to which `follower.replication.throttled.rate` applies when they fetch from the leader, as a \
         list of `partition:broker` pairs. `*` selects all replicas of the topic.").is(Supported),
    topic("index.interval.bytes", Int, Some("4096"), AtLeast(0), &["log.index.interval.bytes"],
        "Amount of log data between two entries in a segment's indexes.").is(Supported),
    topic("internal.segment.bytes", Int, None, AtLeast(1), &[],
        "Segment size that can be below the minimum of `segment.bytes`. Intended for tests.").is(Internal),
    topic("leader.replication.throttled.replicas", List, Some(""), ThrottledReplicas, &[],
        "The replicas to which `leader.replication.throttled.rate` applies when they serve followers, as a list of \
         `partition:broker` pairs. `*` selects all replicas of the topic.").is(Supported),
    topic("local.retention.bytes", Long, Some("-2"), AtLeast(-2), &["log.local.retention.bytes"],
        "Amount of data that a tiered partition keeps on local disk. -2 uses `retention.bytes`."),
    topic("local.retention.ms", Long, Some("-2"), AtLeast(-2), &["log.local.retention.ms"],
        "How long a tiered partition keeps segments on local disk. -2 uses `retention.ms`."),
    topic("max.compaction.lag.ms", Long, Some("9223372036854775807"),
        AtLeast(1), &["log.cleaner.max.compaction.lag.ms"],
        "Maximum time before a record becomes eligible for compaction. Applies only to compacted \
         topics.").is(Supported),
    topic("max.message.bytes", Int, Some("1048588"), AtLeast(0), &["message.max.bytes"],
        "Maximum size of a record batch that a producer can send, measured after compression and including the batch \
         header.").is(Supported),
    topic("message.downconversion.enable", String, None, Any, &[],
        "Removed from Kafka.").is(Removed),
    topic("message.format.version", String, None, Any, &[],
        "Removed from Kafka.").is(Removed),
    topic("message.timestamp.after.max.ms", Long, Some("3600000"),
        AtLeast(0), &["log.message.timestamp.after.max.ms"],
        "Maximum time by which a record's `CreateTime` timestamp can be ahead of the broker's clock.").is(Supported),
    topic("message.timestamp.before.max.ms", Long, Some("9223372036854775807"),
        AtLeast(0), &["log.message.timestamp.before.max.ms"],
        "Maximum time by which a record's `CreateTime` timestamp can be behind the broker's clock.").is(Supported),
    topic("message.timestamp.difference.max.ms", String, None, Any, &[],
        "Removed from Kafka.").is(Removed),
    topic("message.timestamp.type", String, Some("CreateTime"),
        OneOf(&["CreateTime", "LogAppendTime"]), &["log.message.timestamp.type"],
        "The source of record timestamps. `CreateTime` keeps the producer's timestamp, and `LogAppendTime` uses the \
         broker's time of the append.").is(Supported),
    topic("min.cleanable.dirty.ratio", Double, Some("0.5"), Fraction(0.0, 1.0), &["log.cleaner.min.cleanable.ratio"],
        "The fraction of a log that must be uncompacted before the log is compacted.").is(Supported),
    topic("min.compaction.lag.ms", Long, Some("0"), AtLeast(0), &["log.cleaner.min.compaction.lag.ms"],
        "Minimum age of a record before compaction can remove it.").is(Supported),
    topic("min.insync.replicas", Int, Some("2"), AtLeast(1), &["min.insync.replicas"],
        "Minimum number of in-sync replicas that a partition needs to accept writes with `acks=all`. \
         If the replication factor is lower, the replication factor applies instead. If neither the topic nor the \
         cluster sets it, it is 2 for three or more replicas, and otherwise 1.").is(Supported),
    topic("preallocate", Boolean, Some("false"), Any, &["log.preallocate"],
        "Whether disk space for a whole segment is allocated when the segment is created."),
    topic("remote.log.copy.disable", Boolean, Some("false"), Any, &[],
        "Whether a tiered topic stops uploading segments to tiered storage."),
    topic("remote.log.delete.on.disable", Boolean, Some("false"), Any, &[],
        "Whether a topic's segments are deleted from tiered storage when tiering is disabled."),
    topic("remote.storage.enable", Boolean, Some("false"), Any, &[],
        "Whether the topic uses tiered storage. Chronik does not support tiered storage and rejects `true`."),
    topic("retention.bytes", Long, Some("-1"), Any, &["log.retention.bytes"],
        "Size limit of each partition. Above the limit, the oldest segments are deleted. -1 means no \
         limit.").is(Supported),
    topic("retention.ms", Long, Some("604800000"),
        AtLeast(-1), &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
        "How long records are retained. -1 means no time limit.").is(Supported),
    topic("segment.bytes", Int, Some("1073741824"), AtLeast(1_048_576), &["log.segment.bytes"],
        "Size at which the broker rolls a new segment.").is(Supported),
    topic("segment.index.bytes", Int, Some("10485760"), AtLeast(4), &["log.index.size.max.bytes"],
        "Maximum size of a segment's index. The broker rolls a new segment when an index is full.").is(Supported),
    topic("segment.jitter.ms", Long, Some("0"), AtLeast(0), &["log.roll.jitter.ms", "log.roll.jitter.hours"],
        "Maximum random amount by which a segment rolls earlier than `segment.ms`, so that partitions do not all \
         roll at the same time.").is(Supported),
    topic("segment.ms", Long, Some("604800000"), AtLeast(1), &["log.roll.ms", "log.roll.hours"],
        "Age at which the broker rolls a new segment, even if the active segment is not full.").is(Supported),
    topic("unclean.leader.election.enable", Boolean, Some("false"), Any, &["unclean.leader.election.enable"],
        "Whether an out-of-sync replica can become leader if no in-sync replica is available. Such an election can \
         lose acknowledged records.").is(Supported),
    topic("write.state", String, Some("writable"), OneOf(&["writable", "restoring"]), &[],
        "Which writes the topic accepts. `chronik restore` creates a topic as `restoring`, which rejects producers and \
         suspends retention and compaction, and makes it `writable` when it is complete. An existing topic cannot \
         become `restoring`.").is(Extension),
];
