//! Authorized-operations bit fields (KIP-430), with one bit per Kafka `AclOperation` code. These list every operation
//! that a resource type supports. If an authorizer is configured, the denied operations are later removed from the
//! response.

/// The value reported when the client did not request the authorized operations.
pub(super) const NOT_REQUESTED: i32 = i32::MIN;
/// Bit field of the ACL operations that apply to the cluster: CREATE, ALTER, DESCRIBE, CLUSTER_ACTION,
/// DESCRIBE_CONFIGS, ALTER_CONFIGS and IDEMPOTENT_WRITE.
const ON_CLUSTER: i32 = 1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;
/// Bit field of the ACL operations that apply to a topic: READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE,
/// DESCRIBE_CONFIGS and ALTER_CONFIGS.
pub(super) const ON_TOPIC: i32 = 1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;
/// Bit field of the ACL operations that apply to a group: READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
const ON_GROUP: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

pub(super) fn on_cluster(is_requested: bool) -> i32 {
    if is_requested { ON_CLUSTER } else { NOT_REQUESTED }
}

pub(super) fn on_topic(is_requested: bool) -> i32 {
    if is_requested { ON_TOPIC } else { NOT_REQUESTED }
}

pub(super) fn on_group(is_requested: bool) -> i32 {
    if is_requested { ON_GROUP } else { NOT_REQUESTED }
}
