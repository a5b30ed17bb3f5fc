//! Per-group settings (KIP-848, KIP-932, KIP-1071). Chronik does not support share or streams groups, so their settings
//! are validated and stored but have no effect.

use crate::key::ConfigType::{Boolean, Int, String};
use crate::key::SupportStatus::Supported;
use crate::key::Validator::{AtLeast, Between, OneOf};
use crate::key::{ConfigType, Key, Scope, Validator};

const fn group(
    name: &'static str,
    config_type: ConfigType,
    default: Option<&'static str>,
    validator: Validator,
    synonyms: &'static [&'static str],
    doc: &'static str,
) -> Key {
    Key { scope: Scope::Group, ..super::topic(name, config_type, default, validator, synonyms, doc) }
}

/// The per-group settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    group("consumer.assignment.interval.ms", Int, Some("1000"), AtLeast(0), &["group.consumer.assignment.interval.ms"],
        "Minimum time between two computations of this consumer group's partition assignment.").is(Supported),
    group("consumer.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1), &["group.consumer.heartbeat.interval.ms"],
        "How often the members of this consumer group send heartbeats. The coordinator passes this value to the \
         members.").is(Supported),
    group("consumer.session.timeout.ms", Int, Some("45000"), AtLeast(1), &["group.consumer.session.timeout.ms"],
        "How long the coordinator waits for a heartbeat before it removes a member from this consumer \
         group.").is(Supported),
    group("share.assignment.interval.ms", Int, Some("1000"), AtLeast(0), &["group.share.assignment.interval.ms"],
        "Minimum time between two computations of a share group's assignment."),
    group("share.auto.offset.reset", String, Some("latest"), OneOf(&["latest", "earliest"]), &[],
        "The position at which a share group starts to consume a partition."),
    group("share.delivery.count.limit", Int, Some("5"), Between(2, 25), &["group.share.delivery.count.limit"],
        "Maximum number of times that a record is delivered to a share group."),
    group("share.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1), &["group.share.heartbeat.interval.ms"],
        "How often the members of a share group send heartbeats."),
    group("share.isolation.level", String, Some("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]), &[],
        "Whether a share group receives records from open and aborted transactions."),
    group("share.partition.max.record.locks", Int, Some("2000"), Between(100, 10_000),
        &["group.share.partition.max.record.locks"],
        "Maximum number of records per partition that a share group can have locked at the same time."),
    group("share.record.lock.duration.ms", Int, Some("30000"), AtLeast(1_000), &["group.share.record.lock.duration.ms"],
        "How long a fetched record stays locked for a member of a share group."),
    group("share.renew.acknowledge.enable", Boolean, Some("true"), Validator::Any, &[],
        "Whether a member of a share group can renew its lock on a record."),
    group("share.session.timeout.ms", Int, Some("45000"), AtLeast(1), &["group.share.session.timeout.ms"],
        "How long the coordinator waits for a heartbeat before it removes a member from a share group."),
    group("streams.assignment.interval.ms", Int, Some("1000"), AtLeast(0), &["group.streams.assignment.interval.ms"],
        "Minimum time between two computations of a streams group's task assignment."),
    group("streams.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1), &["group.streams.heartbeat.interval.ms"],
        "How often the members of a streams group send heartbeats."),
    group("streams.initial.rebalance.delay.ms", Int, Some("3000"), AtLeast(0),
        &["group.streams.initial.rebalance.delay.ms"],
        "How long a new streams group waits for more members before its first assignment."),
    group("streams.num.standby.replicas", Int, Some("0"), AtLeast(0), &["group.streams.num.standby.replicas"],
        "Number of standby replicas for each task of a streams group."),
    group("streams.session.timeout.ms", Int, Some("45000"), AtLeast(1), &["group.streams.session.timeout.ms"],
        "How long the coordinator waits for a heartbeat before it removes a member from a streams group."),
];
