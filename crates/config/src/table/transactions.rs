//! Broker settings for idempotent and transactional producers.

use crate::key::ConfigType::{Boolean, Int, Long, Short};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Internal, Supported};
use crate::key::UpdateMode::{ClusterWide, ReadOnly};
use crate::key::Validator::{Any, AtLeast};

use super::broker;

/// The producer and transaction settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("add.partitions.to.txn.retry.backoff.max.ms", Int, Some("100"), AtLeast(0), ReadOnly,
        "Maximum backoff between attempts to add partitions to a transaction."),
    broker("add.partitions.to.txn.retry.backoff.ms", Int, Some("20"), AtLeast(1), ReadOnly,
        "Initial backoff between attempts to add partitions to a transaction."),
    broker("producer.id.expiration.check.interval.ms", Int, Some("600000"), AtLeast(1), ReadOnly,
        "How often expired producer IDs are removed. Internal to Kafka; Chronik ignores it.").is(Internal),
    broker("producer.id.expiration.ms", Int, Some("86400000"), AtLeast(1), ClusterWide,
        "How long a partition keeps the state of an idempotent producer after the producer's last \
         write. Once the state has expired, the broker can no longer detect duplicates of that \
         producer's earlier batches.").is(Supported),
    broker("producer.id.min.idle.ms", Int, Some("360000"), AtLeast(1), ClusterWide,
        "How long a producer must not have written to a partition before its state can be evicted to save memory. \
         Keep it above the producers' `delivery.timeout.ms`, because a retry after the eviction is not detected as a \
         duplicate.").is(Extension),
    broker("producer.state.max.bytes.per.principal", Long, Some("2147483648"), AtLeast(0), ClusterWide,
        "Budget for the state of one principal's idempotent producers on one broker. Without authentication, it \
         applies to each IP address. Each producer ID counts as 256 bytes for each partition that it writes to. If all \
         producers together take more than half of the budget, the longest idle ones are evicted. At the limit, a \
         producer's first batch for a partition gets the retriable `NOT_ENOUGH_REPLICAS`. The default is at most 1/6 \
         of the node's memory.").is(Extension),
    broker("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"),
        AtLeast(1), ReadOnly,
        "How often the coordinator checks for timed-out transactions. Chronik aborts each transaction when its \
         timeout expires."),
    broker("transaction.max.timeout.ms", Int, Some("900000"), AtLeast(1), ReadOnly,
        "Longest transaction timeout that a producer can request. An open transaction blocks `read_committed` \
         consumers of its partitions for up to its timeout. Flink requests one hour by default.").is(Supported),
    broker("transaction.partition.verification.enable", Boolean, Some("true"), Any, ClusterWide,
        "Whether the broker verifies that a partition has been added to a transaction before it accepts \
         transactional writes. Chronik always verifies this."),
    broker("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"),
        AtLeast(1), ReadOnly,
        "How often expired transactional IDs are removed. Chronik removes each ID when it expires."),
    broker("transaction.state.log.load.buffer.size", Int, Some("5242880"), AtLeast(1), ReadOnly,
        "Size of the read buffer for loading the `__transaction_state` topic."),
    broker("transaction.state.log.min.isr", Int, Some("2"), AtLeast(1), ReadOnly,
        "Minimum ISR size for writes to the `__transaction_state` topic."),
    broker("transaction.state.log.num.partitions", Int, Some("50"), AtLeast(1), ReadOnly,
        "Partition count of the `__transaction_state` topic."),
    broker("transaction.state.log.replication.factor", Short, Some("3"), AtLeast(1), ReadOnly,
        "Replication factor of the `__transaction_state` topic."),
    broker("transaction.state.log.segment.bytes", Int, Some("104857600"), AtLeast(1), ReadOnly,
        "Segment size of the `__transaction_state` topic."),
    broker("transaction.state.max.bytes.per.principal", Long, Some("536870912"), AtLeast(0), ReadOnly,
        "Maximum size of the unfinished transactions of the transactional IDs that one principal has created. Without \
         authentication, the limit applies to each IP address. A partition counts as 32 bytes, and an offset as 96 \
         bytes plus its metadata. At the limit, adding to a transaction fails with `POLICY_VIOLATION`. The active \
         controller's value applies. \
         The default is at most 1/16 of the node's memory.").is(Extension),
    broker("transaction.two.phase.commit.enable", Boolean, Some("false"), Any, ReadOnly,
        "Whether producers can participate in an external two-phase commit (KIP-939)."),
    broker("transactional.id.expiration.ms", Int, Some("604800000"), AtLeast(1), ReadOnly,
        "How long the coordinator keeps an unused transactional ID. The active controller's value \
         applies.").is(Supported),
    broker("transactional.id.max.count", Long, Some("4000000"), AtLeast(1), ReadOnly,
        "Maximum number of transactional IDs in the cluster. At the limit, a new ID evicts the least recently used ID \
         that has no unfinished transaction, of the same principal if that has many. If there is none, InitProducerId \
         fails with `POLICY_VIOLATION`. The active controller's value applies. \
         The default is at most one ID for each 3 KiB of the node's memory.").is(Extension),
    broker("transactional.id.max.count.per.principal", Long, Some("3000000"), AtLeast(1), ReadOnly,
        "Maximum number of transactional IDs that one principal has created. Without authentication, the limit applies \
         to each IP address. At the limit, a new ID evicts the principal's least recently used ID that has no \
         unfinished transaction. The active controller's value applies. \
         The default is at most one ID for each 4 KiB of the node's memory.").is(Extension),
];
