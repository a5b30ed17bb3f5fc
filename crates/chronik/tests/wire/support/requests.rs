//! Builders for well-formed request bodies, one per API. Each supports the versions that the tests use.

pub use crate::support::api::*;
use crate::support::enc::Enc;

/// Returns an empty encoder for the request body of this API version.
pub fn body(api: i16, version: i16) -> Enc {
    Enc::new(version >= first_flexible_version(api))
}

/// A topic reference. The request version determines whether the name or the ID is sent.
#[derive(Clone, Copy, Debug)]
pub struct Topic<'a> {
    /// Topic name, or an empty string.
    pub name: &'a str,
    /// Topic ID, or [`NO_UUID`].
    pub id: [u8; 16],
}

impl<'a> Topic<'a> {
    /// Refers to a topic by name.
    pub fn named(name: &'a str) -> Self {
        Topic { name, id: NO_UUID }
    }

    /// Refers to a topic by ID.
    pub fn with_id(id: [u8; 16]) -> Self {
        Topic { name: "", id }
    }

    fn put(&self, e: Enc, by_id: bool) -> Enc {
        if by_id { e.uuid(self.id) } else { e.str(self.name) }
    }
}

/// Builds an ApiVersions request. The client software name and version are sent in v3+.
pub fn api_versions(version: i16, software: &str, software_version: &str) -> Vec<u8> {
    let e = body(API_VERSIONS, version);
    if version >= 3 { e.str(software).str(software_version).end().done() } else { e.done() }
}

/// Builds a Metadata request. If `topics` is `None`, it requests all topics.
pub fn metadata(version: i16, topics: Option<&[Topic<'_>]>, auto_create: bool) -> Vec<u8> {
    let e = body(METADATA, version);
    let e = match topics {
        None => e.null_arr(),
        Some(topics) => e.each(topics, |e, t| {
            if version < 10 {
                return e.str(t.name).end();
            }
            let name = (t.id == NO_UUID).then_some(t.name);
            e.uuid(t.id).opt_str(name).end()
        }),
    };
    let e = if version >= 4 { e.bool(auto_create) } else { e };
    let e = if (8..=10).contains(&version) { e.bool(false) } else { e };
    let e = if version >= 8 { e.bool(false) } else { e };
    e.end().done()
}

/// The data of one topic in a Produce request, as (partition, encoded batches) pairs.
pub type Records<'a> = &'a [(i32, Option<&'a [u8]>)];

/// Builds a Produce request without a transactional ID.
pub fn produce(version: i16, acks: i16, topics: &[(Topic<'_>, Records<'_>)]) -> Vec<u8> {
    produce_transactional(version, None, acks, topics)
}

/// Builds a Produce request with an optional transactional ID.
pub fn produce_transactional(
    version: i16,
    transactional_id: Option<&str>,
    acks: i16,
    topics: &[(Topic<'_>, Records<'_>)],
) -> Vec<u8> {
    let e = body(PRODUCE, version);
    let e = if version >= 3 { e.opt_str(transactional_id) } else { e };
    let e = e.i16(acks).i32(10_000);
    let e = e.each(topics, |e, (topic, partitions)| {
        let e = topic.put(e, version >= 13);
        e.each(partitions, |e, (index, records)| e.i32(*index).opt_bytes(*records).end()).end()
    });
    e.end().done()
}

/// Builds a Produce request for a single partition with `acks=all`.
pub fn produce_one(version: i16, topic: Topic<'_>, partition: i32, records: &[u8]) -> Vec<u8> {
    produce(version, -1, &[(topic, &[(partition, Some(records))])])
}

/// A partition in a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchPartition {
    /// Partition index.
    pub index: i32,
    /// Leader epoch known to the client, or -1 to skip the check (v9+).
    pub current_leader_epoch: i32,
    /// Offset to fetch from.
    pub offset: i64,
    /// Epoch of the last fetched record, or -1 (v12+).
    pub last_fetched_epoch: i32,
    /// Maximum bytes to return for this partition.
    pub max_bytes: i32,
}

impl FetchPartition {
    /// Creates a fetch of up to 1 MiB from `offset`, without epoch checks.
    pub fn at(index: i32, offset: i64) -> Self {
        FetchPartition { index, current_leader_epoch: -1, offset, last_fetched_epoch: -1, max_bytes: 1 << 20 }
    }
}

/// The top-level fields of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchParams {
    /// Broker ID of a follower, or -1 for a consumer (before v15).
    pub replica_id: i32,
    /// Maximum time to wait for `min_bytes`, in milliseconds.
    pub max_wait_ms: i32,
    /// Minimum bytes to accumulate before responding.
    pub min_bytes: i32,
    /// Maximum bytes to return in total.
    pub max_bytes: i32,
    /// Isolation level: 0 for `read_uncommitted`, 1 for `read_committed`.
    pub isolation: i8,
    /// Fetch session ID, or 0 for none (v7+, KIP-227).
    pub session_id: i32,
    /// Fetch session epoch: 0 opens a session, and -1 closes it or fetches without one.
    pub session_epoch: i32,
    /// Rack of the client (v11+, KIP-392).
    pub rack: &'static str,
}

impl Default for FetchParams {
    /// Returns a sessionless consumer fetch of up to 50 MiB that does not wait.
    fn default() -> Self {
        FetchParams {
            replica_id: -1,
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 50 << 20,
            isolation: 0,
            session_id: 0,
            session_epoch: -1,
            rack: "",
        }
    }
}

/// Builds a Fetch request.
pub fn fetch(version: i16, params: FetchParams, topics: &[(Topic<'_>, Vec<FetchPartition>)]) -> Vec<u8> {
    fetch_forgetting(version, params, topics, &[])
}

/// Builds a Fetch request that also removes the `forgotten` partitions from its fetch session.
pub fn fetch_forgetting(
    version: i16,
    params: FetchParams,
    topics: &[(Topic<'_>, Vec<FetchPartition>)],
    forgotten: &[(Topic<'_>, Vec<i32>)],
) -> Vec<u8> {
    let by_id = version >= 13;
    let e = body(FETCH, version);
    let e = if version < 15 { e.i32(params.replica_id) } else { e };
    let e = e.i32(params.max_wait_ms).i32(params.min_bytes).i32(params.max_bytes).i8(params.isolation);
    let e = if version >= 7 { e.i32(params.session_id).i32(params.session_epoch) } else { e };
    let e = e.each(topics, |e, (topic, partitions)| {
        topic.put(e, by_id).each(partitions, |e, p| fetch_partition(e, version, p)).end()
    });
    let e = if version >= 7 {
        e.each(forgotten, |e, (topic, partitions)| topic.put(e, by_id).each(partitions, |e, p| e.i32(*p)).end())
    } else {
        e
    };
    let e = if version >= 11 { e.str(params.rack) } else { e };
    e.end().done()
}

fn fetch_partition(e: Enc, version: i16, p: &FetchPartition) -> Enc {
    let e = e.i32(p.index);
    let e = if version >= 9 { e.i32(p.current_leader_epoch) } else { e };
    let e = e.i64(p.offset);
    let e = if version >= 12 { e.i32(p.last_fetched_epoch) } else { e };
    let e = if version >= 5 { e.i64(-1) } else { e };
    e.i32(p.max_bytes).end()
}

/// Builds a ListOffsets request. `partitions` are (index, current leader epoch, timestamp).
pub fn list_offsets(version: i16, isolation: i8, topic: &str, partitions: &[(i32, i32, i64)]) -> Vec<u8> {
    let e = body(LIST_OFFSETS, version).i32(-1);
    let e = if version >= 2 { e.i8(isolation) } else { e };
    let e = e.arr(1).str(topic).each(partitions, |e, (index, epoch, timestamp)| {
        let e = e.i32(*index);
        let e = if version >= 4 { e.i32(*epoch) } else { e };
        if version == 0 { e.i64(*timestamp).i32(1) } else { e.i64(*timestamp).end() }
    });
    let e = e.end();
    let e = if version >= 10 { e.i32(10_000) } else { e };
    e.end().done()
}

/// Builds an OffsetCommit request from a client that is not a group member. `offsets` are (partition, offset).
pub fn offset_commit(version: i16, group: &str, topic: Topic<'_>, offsets: &[(i32, i64)]) -> Vec<u8> {
    let e = body(OFFSET_COMMIT, version).str(group).i32(-1).str("");
    let e = if version >= 7 { e.opt_str(None) } else { e };
    let e = if version <= 4 { e.i64(-1) } else { e };
    let e = topic.put(e.arr(1), version >= 10).each(offsets, |e, (partition, offset)| {
        let e = e.i32(*partition).i64(*offset);
        let e = if version >= 6 { e.i32(-1) } else { e };
        e.str("").end()
    });
    e.end().end().done()
}

/// Builds an OffsetFetch request for partitions of one topic, or for all topics if `topic` is `None`.
pub fn offset_fetch(version: i16, group: &str, topic: Option<(Topic<'_>, &[i32])>) -> Vec<u8> {
    let e = body(OFFSET_FETCH, version);
    let e = if version >= 8 { e.arr(1).str(group) } else { e.str(group) };
    let e = if version >= 9 { e.opt_str(None).i32(-1) } else { e };
    let e = match topic {
        None => e.null_arr(),
        Some((topic, partitions)) => topic.put(e.arr(1), version >= 10).each(partitions, |e, p| e.i32(*p)).end(),
    };
    let e = if version >= 8 { e.end() } else { e };
    let e = if version >= 7 { e.bool(false) } else { e };
    e.end().done()
}

/// A topic in a CreateTopics request.
#[derive(Clone, Debug)]
pub struct NewTopic<'a> {
    /// Topic name.
    pub name: &'a str,
    /// Partition count, or -1 for the default or a manual assignment.
    pub partitions: i32,
    /// Replication factor, or -1 for the default or a manual assignment.
    pub replication_factor: i16,
    /// Manual replica assignment, as (partition, broker IDs).
    pub assignments: Vec<(i32, Vec<i32>)>,
    /// Topic configs, as (key, value).
    pub configs: Vec<(&'a str, Option<&'a str>)>,
}

impl<'a> NewTopic<'a> {
    /// Creates a topic description with replication factor 1 and no configs.
    pub fn new(name: &'a str, partitions: i32) -> Self {
        NewTopic { name, partitions, replication_factor: 1, assignments: Vec::new(), configs: Vec::new() }
    }

    /// Adds a topic config.
    pub fn config(mut self, key: &'a str, value: Option<&'a str>) -> Self {
        self.configs.push((key, value));
        self
    }

    /// Sets the replication factor.
    pub fn replicas(mut self, factor: i16) -> Self {
        self.replication_factor = factor;
        self
    }

    /// Adds a manual replica assignment for one partition.
    pub fn assigned(mut self, partition: i32, brokers: &[i32]) -> Self {
        self.assignments.push((partition, brokers.to_vec()));
        self
    }
}

/// Builds a CreateTopics request.
pub fn create_topics(version: i16, topics: &[NewTopic<'_>], validate_only: bool) -> Vec<u8> {
    body(CREATE_TOPICS, version)
        .each(topics, |e, t| {
            e.str(t.name)
                .i32(t.partitions)
                .i16(t.replication_factor)
                .each(&t.assignments, |e, (p, brokers)| e.i32(*p).each(brokers, |e, b| e.i32(*b)).end())
                .each(&t.configs, |e, (k, v)| e.str(k).opt_str(*v).end())
                .end()
        })
        .i32(10_000)
        .bool(validate_only)
        .end()
        .done()
}

/// Builds a DeleteTopics request. In v6+, a topic with a non-zero ID is identified by that ID instead of its name.
pub fn delete_topics(version: i16, topics: &[Topic<'_>]) -> Vec<u8> {
    let e = body(DELETE_TOPICS, version);
    let e = if version >= 6 {
        e.each(topics, |e, t| e.opt_str((t.id == NO_UUID).then_some(t.name)).uuid(t.id).end())
    } else {
        e.each(topics, |e, t| e.str(t.name))
    };
    e.i32(10_000).end().done()
}

/// Builds a DeleteRecords request. `partitions` are (index, offset).
pub fn delete_records(version: i16, topic: &str, partitions: &[(i32, i64)]) -> Vec<u8> {
    body(DELETE_RECORDS, version)
        .arr(1)
        .str(topic)
        .each(partitions, |e, (p, offset)| e.i32(*p).i64(*offset).end())
        .end()
        .i32(10_000)
        .end()
        .done()
}

/// Builds an InitProducerId request. `producer` is the current (ID, epoch), or (-1, -1), and is sent in v3+.
pub fn init_producer_id(
    version: i16,
    transactional_id: Option<&str>,
    timeout_ms: i32,
    producer: (i64, i16),
) -> Vec<u8> {
    let e = body(INIT_PRODUCER_ID, version).opt_str(transactional_id).i32(timeout_ms);
    let e = if version >= 3 { e.i64(producer.0).i16(producer.1) } else { e };
    e.end().done()
}

/// Builds an OffsetForLeaderEpoch request. `partitions` are (index, current leader epoch, epoch to look up).
pub fn offset_for_leader_epoch(version: i16, topic: &str, partitions: &[(i32, i32, i32)]) -> Vec<u8> {
    let e = body(OFFSET_FOR_LEADER_EPOCH, version);
    let e = if version >= 3 { e.i32(-1) } else { e };
    e.arr(1)
        .str(topic)
        .each(partitions, |e, (p, current, epoch)| e.i32(*p).i32(*current).i32(*epoch).end())
        .end()
        .end()
        .done()
}

/// Builds a CreatePartitions request. `topics` are (name, new partition count).
pub fn create_partitions(version: i16, topics: &[(&str, i32)], validate_only: bool) -> Vec<u8> {
    body(CREATE_PARTITIONS, version)
        .each(topics, |e, (name, count)| e.str(name).i32(*count).null_arr().end())
        .i32(10_000)
        .bool(validate_only)
        .end()
        .done()
}

/// Builds a DescribeConfigs request for all keys of `resources`, which are (resource type, name).
pub fn describe_configs(version: i16, resources: &[(i8, &str)]) -> Vec<u8> {
    let e = body(DESCRIBE_CONFIGS, version)
        .each(resources, |e, (kind, name)| e.i8(*kind).str(name).null_arr().end())
        .bool(true);
    let e = if version >= 3 { e.bool(false) } else { e };
    e.end().done()
}

/// Builds a DescribeLogDirs request for partitions of one topic.
pub fn describe_log_dirs(version: i16, topic: &str, partitions: &[i32]) -> Vec<u8> {
    body(DESCRIBE_LOG_DIRS, version).arr(1).str(topic).each(partitions, |e, p| e.i32(*p)).end().end().done()
}

/// Builds a DescribeCluster request. `endpoint_type` is 1 for brokers or 2 for controllers (v1+).
pub fn describe_cluster(version: i16, endpoint_type: i8) -> Vec<u8> {
    let e = body(DESCRIBE_CLUSTER, version).bool(false);
    let e = if version >= 1 { e.i8(endpoint_type) } else { e };
    let e = if version >= 2 { e.bool(false) } else { e };
    e.end().done()
}

/// Builds a DescribeTopicPartitions request. `cursor` is the (topic, partition) to start from.
pub fn describe_topic_partitions(topics: &[&str], limit: i32, cursor: Option<(&str, i32)>) -> Vec<u8> {
    let e = body(DESCRIBE_TOPIC_PARTITIONS, 0).each(topics, |e, t| e.str(t).end()).i32(limit);
    let e = match cursor {
        None => e.i8(-1),
        Some((topic, partition)) => e.i8(1).str(topic).i32(partition).end(),
    };
    e.end().done()
}

/// Builds an IncrementalAlterConfigs request for one resource (type, name). `keys` are (key, operation, value).
pub fn incremental_alter_configs(version: i16, resource: (i8, &str), keys: &[(&str, i8, Option<&str>)]) -> Vec<u8> {
    let e = body(INCREMENTAL_ALTER_CONFIGS, version).arr(1).i8(resource.0).str(resource.1);
    let e = e.each(keys, |e, (key, operation, value)| e.str(key).i8(*operation).opt_str(*value).end());
    e.end().bool(false).end().done()
}

/// Builds an AlterPartitionReassignments request for one partition. If `replicas` is `None`, it cancels the
/// reassignment in progress.
pub fn alter_partition_reassignments(
    version: i16,
    allow_replication_factor_change: bool,
    topic: &str,
    partition: i32,
    replicas: Option<&[i32]>,
) -> Vec<u8> {
    let e = body(ALTER_PARTITION_REASSIGNMENTS, version).i32(10_000);
    let e = if version >= 1 { e.bool(allow_replication_factor_change) } else { e };
    let e = e.arr(1).str(topic).arr(1).i32(partition);
    let e = match replicas {
        Some(replicas) => e.each(replicas, |e, id| e.i32(*id)),
        None => e.null_arr(),
    };
    e.end().end().end().done()
}

/// Builds a ListPartitionReassignments request for partitions of one topic, or for all partitions if `None`.
pub fn list_partition_reassignments(partitions: Option<(&str, &[i32])>) -> Vec<u8> {
    let e = body(LIST_PARTITION_REASSIGNMENTS, 0).i32(10_000);
    let e = match partitions {
        Some((topic, partitions)) => e.arr(1).str(topic).each(partitions, |e, index| e.i32(*index)).end(),
        None => e.null_arr(),
    };
    e.end().done()
}

/// Builds an UpdateFeatures request. `features` are (name, level, upgrade type). In v0, the third value is sent as the
/// `AllowDowngrade` flag.
pub fn update_features(version: i16, features: &[(&str, i16, i8)]) -> Vec<u8> {
    let e = body(UPDATE_FEATURES, version).i32(10_000);
    let e = e.each(features, |e, (feature, level, upgrade_type)| e.str(feature).i16(*level).i8(*upgrade_type).end());
    let e = if version >= 1 { e.bool(false) } else { e };
    e.end().done()
}

/// Builds a FindCoordinator request. `key_type` is 0 for groups or 1 for transactions. Before v4, only the first key is
/// sent.
pub fn find_coordinator(version: i16, key_type: i8, keys: &[&str]) -> Vec<u8> {
    let e = body(FIND_COORDINATOR, version);
    let e = if version < 4 { e.str(keys.first().copied().unwrap_or_default()) } else { e };
    let e = if version >= 1 { e.i8(key_type) } else { e };
    let e = if version >= 4 { e.each(keys, |e, key| e.str(key)) } else { e };
    e.end().done()
}

/// An ACL binding. Enumerations are given as Kafka's numeric codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acl<'a> {
    /// Resource type code.
    pub resource_type: i8,
    /// Resource name or prefix.
    pub name: &'a str,
    /// Pattern type code.
    pub pattern_type: i8,
    /// Principal, such as `User:alice`.
    pub principal: &'a str,
    /// Client IP address, or `*`.
    pub host: &'a str,
    /// Kafka's numeric code for the operation that the ACL allows or denies, such as 3 for READ.
    pub operation: i8,
    /// Permission type code.
    pub permission: i8,
}

/// Builds a CreateAcls request.
pub fn create_acls(version: i16, acls: &[Acl<'_>]) -> Vec<u8> {
    let creation = |e: Enc, acl: &Acl<'_>| {
        let e = e.i8(acl.resource_type).str(acl.name).i8(acl.pattern_type);
        e.str(acl.principal).str(acl.host).i8(acl.operation).i8(acl.permission).end()
    };
    body(CREATE_ACLS, version).each(acls, creation).end().done()
}

/// An ACL filter as (resource type, name, pattern type). It matches any principal, host, operation and permission.
pub type AclFilter<'a> = (i8, Option<&'a str>, i8);

/// The filter that matches every ACL.
pub const ANY_ACL: AclFilter<'static> = (1, None, 1);

fn acl_filter(e: Enc, (resource_type, name, pattern_type): &AclFilter<'_>) -> Enc {
    const ANY: i8 = 1;
    let e = e.i8(*resource_type).opt_str(*name).i8(*pattern_type);
    e.opt_str(None).opt_str(None).i8(ANY).i8(ANY).end()
}

/// Builds a DescribeAcls request.
pub fn describe_acls(version: i16, filter: AclFilter<'_>) -> Vec<u8> {
    acl_filter(body(DESCRIBE_ACLS, version), &filter).done()
}

/// Builds a DeleteAcls request.
pub fn delete_acls(version: i16, filters: &[AclFilter<'_>]) -> Vec<u8> {
    body(DELETE_ACLS, version).each(filters, acl_filter).end().done()
}

/// Builds a DescribeUserScramCredentials request. If `users` is `None`, it requests all users.
pub fn describe_user_scram_credentials(users: Option<&[&str]>) -> Vec<u8> {
    let e = body(DESCRIBE_USER_SCRAM_CREDENTIALS, 0);
    let e = match users {
        None => e.null_arr(),
        Some(users) => e.each(users, |e, user| e.str(user).end()),
    };
    e.end().done()
}

/// Builds a ListTransactions request with state filters and a transactional ID pattern (v2+).
pub fn list_transactions(version: i16, states: &[&str], pattern: Option<&str>) -> Vec<u8> {
    let e = body(LIST_TRANSACTIONS, version).each(states, |e, state| e.str(state)).arr(0);
    let e = if version >= 1 { e.i64(-1) } else { e };
    let e = if version >= 2 { e.opt_str(pattern) } else { e };
    e.end().done()
}
