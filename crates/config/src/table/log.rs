//! Broker settings for partition logs: segments, retention, compaction, timestamps and compression.

use crate::key::ConfigType::{Boolean, Double, Int, List, Long, String};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Internal, Removed, Supported};
use crate::key::UpdateMode::{ClusterWide, PerBroker, ReadOnly};
use crate::key::Validator::{Any, AtLeast, Between, BetweenOr, Distinct, Fraction, ListOf, OneOf};

use super::broker;

/// The log settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("auto.create.topics.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether the broker creates a missing topic when a Metadata request names it and allows automatic creation. \
         The topic is created before the broker responds to that request.").is(Supported),
    broker("batch.max.decompressed.bytes", Long, Some("67108864"), AtLeast(1_048_576), ReadOnly,
        "Maximum decompressed size of a record batch, which protects the broker's memory. The \
         effective limit for a topic is this value or `max.message.bytes`, whichever is \
         larger. The broker stops decompressing a batch at \
         the limit and rejects it as too large.").is(Extension),
    broker("compression.gzip.level", Int, Some("-1"), BetweenOr(1, 9, -1), ClusterWide,
        "The gzip level for batches that the broker compresses. -1 selects the codec's default level. Topics can \
         override this.").is(Supported),
    broker("compression.lz4.level", Int, Some("9"), Between(1, 17), ClusterWide,
        "The LZ4 level for batches that the broker compresses. Chronik ignores this setting, because it has only one \
         LZ4 level."),
    broker("compression.type", String, Some("producer"),
        OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), ClusterWide,
        "The codec with which the broker stores record batches. `producer` keeps the codec that the producer used, \
         and `uncompressed` stores batches without compression. Topics can override this.").is(Supported),
    broker("compression.zstd.level", Int, Some("3"), Between(-131_072, 22), ClusterWide,
        "The zstd level for batches that the broker compresses. Topics can override this.").is(Supported),
    broker("cordoned.log.dirs", List, Some(""), Distinct, PerBroker,
        "Log directories that receive no new partitions."),
    broker("default.replication.factor", Int, Some("3"), Between(1, 32767), ReadOnly,
        "Replication factor of topics that are created without one. If this is not set, a topic gets 3 replicas, or \
         one per available broker if there are fewer than 3. In a cluster, such a topic gets the missing replicas \
         when more brokers are available. Kafka's default is 1.").is(Supported),
    broker("delete.topic.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether topics can be deleted.").is(Supported),
    broker("flush.mode", String, Some("sync"), OneOf(&["sync", "async"]), ClusterWide,
        "Whether the broker flushes records to disk before it acknowledges them. With `sync`, a batch is \
         acknowledged after it has been fsynced. With `async`, a batch is acknowledged once it is in the page cache, \
         as in Kafka, so a machine crash or power loss can lose it. Topics can override this.").is(Extension),
    broker("log.check.interval.ms", Long, Some("604800000"), AtLeast(0), ReadOnly,
        "Time between the end of one background scrub and the start of the next. A scrub slowly reads all replicated \
         partitions on this broker to detect corruption, and corrupt data is repaired from other replicas. The first \
         scrub begins when the broker starts.").is(Extension),
    broker("log.cleaner.backoff.ms", Long, Some("15000"), AtLeast(0), ClusterWide,
        "Time between checks for logs that need compaction.").is(Supported),
    broker("log.cleaner.dedupe.buffer.size", Long, Some("134217728"), AtLeast(0), ClusterWide,
        "Maximum memory for the map of record keys that compaction builds. Memory is allocated on demand. Each key \
         takes 25 bytes, and the map is filled to at most 87.5%. If a log has more keys than fit, it is compacted in \
         several passes.").is(Supported),
    broker("log.cleaner.delete.retention.ms", Long, Some("86400000"), AtLeast(0), ClusterWide,
        "How long compacted topics keep tombstones (records with a null value). Topics can override this with \
         `delete.retention.ms`.").is(Supported),
    broker("log.cleaner.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether log compaction runs on this broker.").is(Supported),
    broker("log.cleaner.io.buffer.load.factor", Double, Some("0.9"), Any, ClusterWide,
        "The fraction of the log cleaner's key map that can be filled."),
    broker("log.cleaner.io.buffer.size", Int, Some("524288"), AtLeast(0), ClusterWide,
        "Combined size of the read and write buffers of all log cleaner threads."),
    broker("log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"), Any, ClusterWide,
        "Maximum combined read and write rate of compaction, in bytes per second. A value below 1 means no limit.")
        .is(Supported),
    broker("log.cleaner.max.compaction.lag.ms", Long, Some("9223372036854775807"), AtLeast(1), ClusterWide,
        "Maximum time before a record in a compacted topic becomes eligible for compaction. Topics can override this \
         with `max.compaction.lag.ms`.").is(Supported),
    broker("log.cleaner.min.cleanable.ratio", Double, Some("0.5"), Fraction(0.0, 1.0), ClusterWide,
        "The fraction of a log that must be uncompacted before the log is compacted. Topics can override this with \
         `min.cleanable.dirty.ratio`.").is(Supported),
    broker("log.cleaner.min.compaction.lag.ms", Long, Some("0"), AtLeast(0), ClusterWide,
        "Minimum age of a record before compaction can remove it. Topics can override this with \
         `min.compaction.lag.ms`.").is(Supported),
    broker("log.cleaner.threads", Int, Some("1"), AtLeast(0), ClusterWide,
        "Number of threads that compact logs."),
    broker("log.cleanup.policy", List, Some("delete"), ListOf(&["compact", "delete"]), ClusterWide,
        "The policy for removing old records. `delete` removes segments that exceed the retention time or size, and \
         `compact` keeps the latest record for each key. You can list both. An empty list keeps all records. Topics \
         can override this with `cleanup.policy`.").is(Supported),
    broker("log.dir", List, Some("./chronik-data"), Distinct, ReadOnly,
        "The data directory, used if `log.dirs` is not set. Kafka's default is `/tmp/kafka-logs`.").is(Supported),
    broker("log.dir.failure.timeout.ms", Long, Some("30000"), AtLeast(1), ReadOnly,
        "How long a broker tries to report a failed log directory to the controller before it shuts down."),
    broker("log.dirs", List, None, Distinct, ReadOnly,
        "The data directory. Overrides `log.dir`. Unlike Kafka, Chronik supports only one directory.").is(Supported),
    broker("log.dirs.min.free.bytes", Long, Some("268435456"), AtLeast(0), ClusterWide,
        "Minimum free space on the file system of the data directory. Below this threshold, the broker rejects \
         produce requests with a retriable error and `/readyz` returns HTTP 503. Fetches and deletions continue to \
         work. 0 disables the check.").is(Extension),
    broker("log.dirs.reserved.bytes", Long, Some("67108864"), AtLeast(0), ReadOnly,
        "Disk space that the broker reserves for metadata, so that topics and records can still be deleted if the \
         disk is completely full. While hundreds of partitions are busy, the broker reserves up to 336 MiB more to \
         replay its journal. It reserves at most a sixteenth of the available space. 0 disables the \
         reserve.").is(Extension),
    broker("log.dirs.slow.sync.ms", Long, Some("500"), AtLeast(0), ClusterWide,
        "The fsync latency at which the disk counts as slow, if it lasts for four seconds. The controller fences a \
         broker with a slow or stalled disk if most brokers have disks that are at least four times as fast. A disk \
         that is only saturated does not count as slow. 0 disables the check.").is(Extension),
    broker("log.flush.interval.messages", Long, Some("9223372036854775807"), AtLeast(1), ClusterWide,
        "Number of appended records that triggers a flush of a log. Chronik ignores this setting; `flush.mode` \
         controls when it calls fsync."),
    broker("log.flush.interval.ms", Long, None, Any, ClusterWide,
        "Maximum time before appended records are flushed. Chronik ignores this setting; `flush.mode` controls when \
         it calls fsync.").falls_back_to(&["log.flush.scheduler.interval.ms"]),
    broker("log.flush.offset.checkpoint.interval.ms", Int, Some("60000"), AtLeast(0), ReadOnly,
        "How often the broker checkpoints the recovery points of its logs. The broker also closes logs that have \
         been unused for this long, and reopens them on demand.").is(Supported),
    broker("log.flush.scheduler.interval.ms", Long, Some("9223372036854775807"), Any, ReadOnly,
        "How often the broker checks for logs that need to be flushed."),
    broker("log.flush.start.offset.checkpoint.interval.ms", Int, Some("60000"), AtLeast(0), ReadOnly,
        "How often log start offsets are checkpointed to disk."),
    broker("log.index.interval.bytes", Int, Some("4096"), AtLeast(0), ClusterWide,
        "Amount of log data between two entries in a segment's indexes. Topics can override this with \
         `index.interval.bytes`.").is(Supported),
    broker("log.index.size.max.bytes", Int, Some("10485760"), AtLeast(4), ClusterWide,
        "Maximum size of a segment's index. The broker rolls a new segment when an index is full. Topics can \
         override this with `segment.index.bytes`.").is(Supported),
    broker("log.initial.task.delay.ms", Long, Some("30000"), AtLeast(0), ReadOnly,
        "Delay between startup and the first run of background log tasks. Internal to Kafka; Chronik \
         ignores it.").is(Internal),
    broker("log.local.retention.bytes", Long, Some("-2"), AtLeast(-2), ClusterWide,
        "Amount of data that a tiered partition keeps on local disk. -2 uses `log.retention.bytes`."),
    broker("log.local.retention.ms", Long, Some("-2"), AtLeast(-2), ClusterWide,
        "How long a tiered partition keeps segments on local disk. -2 uses `log.retention.ms`."),
    broker("log.max.open.files", Int, Some("4096"), AtLeast(16), ReadOnly,
        "Maximum number of segment files that the broker keeps open. A broker can have more partitions than this, \
         because it closes files and reopens them on demand. The broker keeps fewer files open if its open file \
         limit (`ulimit -n`) is too low for this value.").is(Extension),
    broker("log.message.downconversion.enable", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("log.message.format.version", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("log.message.timestamp.after.max.ms", Long, Some("3600000"), AtLeast(0), ClusterWide,
        "Maximum time by which a record's `CreateTime` timestamp can be ahead of the broker's clock. Topics can \
         override this with `message.timestamp.after.max.ms`.").is(Supported),
    broker("log.message.timestamp.before.max.ms", Long, Some("9223372036854775807"), AtLeast(0), ClusterWide,
        "Maximum time by which a record's `CreateTime` timestamp can be behind the broker's clock. Topics can \
         override this with `message.timestamp.before.max.ms`.").is(Supported),
    broker("log.message.timestamp.difference.max.ms", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("log.message.timestamp.type", String, Some("CreateTime"),
        OneOf(&["CreateTime", "LogAppendTime"]), ClusterWide,
        "The source of record timestamps. `CreateTime` keeps the producer's timestamp, and `LogAppendTime` uses the \
         broker's time of the append. Topics can override this with `message.timestamp.type`.").is(Supported),
    broker("log.preallocate", Boolean, Some("false"), Any, ClusterWide,
        "Whether disk space for a whole segment is allocated when the segment is created."),
    broker("log.retention.bytes", Long, Some("-1"), Any, ClusterWide,
        "Size limit of each partition. Above the limit, the oldest segments are deleted. -1 means no limit. Topics \
         can override this with `retention.bytes`.").is(Supported),
    broker("log.retention.check.interval.ms", Long, Some("300000"), AtLeast(1), ReadOnly,
        "How often the broker checks for segments that exceed the retention limits.").is(Supported),
    broker("log.retention.hours", Int, Some("168"), Any, ReadOnly,
        "How long records are retained, in hours. Used only if neither `log.retention.ms` nor \
         `log.retention.minutes` is set. A negative value means no time limit. Topics can override this with \
         `retention.ms`.").is(Supported),
    broker("log.retention.minutes", Int, None, Any, ReadOnly,
        "How long records are retained, in minutes. Used only if `log.retention.ms` is not set. A negative value \
         means no time limit. Topics can override this with `retention.ms`.").is(Supported),
    broker("log.retention.ms", Long, None, Any, ClusterWide,
        "How long records are retained, in milliseconds. A negative value means no time limit. Topics can override \
         this with `retention.ms`.").falls_back_to(&["log.retention.minutes", "log.retention.hours"]).is(Supported),
    broker("log.roll.hours", Int, Some("168"), AtLeast(1), ReadOnly,
        "Age, in hours, at which the broker rolls a new segment. Used only if `log.roll.ms` is not set. Topics can \
         override this with `segment.ms`.").is(Supported),
    broker("log.roll.jitter.hours", Int, Some("0"), AtLeast(0), ReadOnly,
        "Maximum random amount, in hours, by which a segment rolls earlier than its age limit. Used only if \
         `log.roll.jitter.ms` is not set. Topics can override this with `segment.jitter.ms`.").is(Supported),
    broker("log.roll.jitter.ms", Long, None, Any, ClusterWide,
        "Maximum random amount by which a segment rolls earlier than its age limit, so that \
         partitions do not all roll at the same time. Topics can override this with \
         `segment.jitter.ms`.").falls_back_to(&["log.roll.jitter.hours"]).is(Supported),
    broker("log.roll.ms", Long, None, Any, ClusterWide,
        "Age at which the broker rolls a new segment, even if the active segment is not full. Topics can override \
         this with `segment.ms`.").falls_back_to(&["log.roll.hours"]).is(Supported),
    broker("log.segment.bytes", Int, Some("1073741824"), AtLeast(1_048_576), ClusterWide,
        "Size at which the broker rolls a new segment. Topics can override this with `segment.bytes`.").is(Supported),
    broker("log.segment.delete.delay.ms", Long, Some("60000"), AtLeast(0), ClusterWide,
        "Delay between removing a segment from a log and deleting its files. Chronik ignores this setting and \
         deletes the files immediately, which does not interrupt reads in progress."),
    broker("message.max.bytes", Int, Some("1048588"), AtLeast(0), ClusterWide,
        "Maximum size of a record batch that a producer can send, measured after compression and including the batch \
         header. Topics can override this with `max.message.bytes`. A value above 4 MiB also raises the maximum size \
         of a classic group's metadata and assignments, to at most 30 MiB.").is(Supported),
    broker("num.partitions", Int, Some("1"), AtLeast(1), ReadOnly,
        "Partition count of topics that are created without one.").is(Supported),
    broker("num.recovery.threads.per.data.dir", Int, Some("2"), AtLeast(1), ClusterWide,
        "Number of threads per data directory that load logs at startup and close them at shutdown."),
];
