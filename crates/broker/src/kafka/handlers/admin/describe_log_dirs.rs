//! Handler for DescribeLogDirs (35), which reports the size of each local replica and the total and usable disk space.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chronik_env::log_limiter::LogLimiter;
use chronik_env::task::blocking;
use chronik_metadata::{Image, Topic};
use chronik_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use chronik_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use chronik_protocol::types::{BrokerId, PartitionId};

use super::Context;
use crate::context::log_limit::log_limited;
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::wire_name;
use crate::log_dir::DataDir;
use crate::partitions::Partitions;

/// The requested partitions by topic name, or `None` for all partitions.
type PartitionFilter = Option<BTreeMap<String, BTreeSet<PartitionId>>>;

define_api! {
    DescribeLogDirsRequest => async handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "DESCRIBE on the cluster", guard: cluster_acl!(Describe),
    cost: |_, _| cost::UNBOUNDED, audit: None,
}

async fn handle(cx: &Context<'_>, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let filter: PartitionFilter = request.topics.map(|topics| {
        let mut filter = BTreeMap::<_, BTreeSet<_>>::new();
        for topic in topics {
            filter.entry(topic.topic.to_string()).or_default().extend(topic.partitions.into_iter().map(PartitionId));
        }
        filter
    });
    // Scans run one at a time because the blocking thread pool is small and the broker needs it for other work. A
    // request that is cancelled while it waits for the lock never starts a scan.
    let lock = cx.broker.log_dir_scan_lock.clone().lock_owned().await;
    let dir = cx.broker.dir.clone();
    let partitions = cx.broker.partitions.clone();
    let image = cx.broker.controller.image();
    let node_id = cx.broker.settings.node_id();
    let log_limiter = cx.broker.env.log_limiter.clone();
    let work = move || {
        let result = describe(node_id, &dir, &partitions, &image, &filter, &log_limiter);
        drop(lock);
        result
    };
    let result = blocking(&*cx.broker.env.tasks, work).await;
    let failed = || DescribeLogDirsResult::default().with_error_code(ErrorCode::KafkaStorageError.code());
    DescribeLogDirsResponse::default().with_results(vec![result.unwrap_or_else(failed)])
}

/// Describes the log directory. Performs blocking file I/O.
fn describe(
    node_id: BrokerId,
    dir: &DataDir,
    partitions: &Partitions,
    image: &Image,
    filter: &PartitionFilter,
    log_limiter: &LogLimiter,
) -> DescribeLogDirsResult {
    let result = DescribeLogDirsResult::default().with_log_dir(text(dir.path().display().to_string()));
    if dir.has_failed() {
        return result.with_error_code(ErrorCode::KafkaStorageError.code());
    }
    let topics: io::Result<Vec<_>> = match filter {
        None => image.topics().map(|topic| describe_topic(node_id, partitions, topic, |_| true)).collect(),
        Some(filter) => {
            let existing = filter.iter().filter_map(|(name, indexes)| Some((image.topic(name)?, indexes)));
            existing
                .map(|(topic, indexes)| describe_topic(node_id, partitions, topic, |index| indexes.contains(&index)))
                .collect()
        }
    };
    match (topics, dir.disk().space(dir.path())) {
        (Ok(topics), Ok(space)) => result
            .with_topics(topics)
            .with_total_bytes(i64::try_from(space.total_bytes).unwrap_or(i64::MAX))
            .with_usable_bytes(i64::try_from(space.free_bytes).unwrap_or(i64::MAX)),
        (Err(e), _) | (_, Err(e)) => {
            log_limited!(log_limiter, warn, (), dir = %dir.path().display(),
                "failed to describe the log directory: {e}");
            result.with_error_code(ErrorCode::KafkaStorageError.code())
        }
    }
}

fn describe_topic(
    node_id: BrokerId,
    partitions: &Partitions,
    topic: &Topic,
    is_requested: impl Fn(PartitionId) -> bool,
) -> io::Result<DescribeLogDirsTopic> {
    let partition = |index| {
        let bytes = partitions.log_bytes(topic, index)?;
        let described = DescribeLogDirsPartition::default().with_partition_index(index.0);
        Ok(described.with_partition_size(i64::try_from(bytes).unwrap_or(i64::MAX)))
    };
    let is_local = |index| topic.partition(index).is_some_and(|partition| partition.has_replica_on(node_id));
    let indexes = PartitionId::range(topic.partitions().len() as i32);
    let partitions =
        indexes.filter(|index| is_local(*index) && is_requested(*index)).map(partition).collect::<io::Result<_>>()?;
    Ok(DescribeLogDirsTopic::default().with_name(wire_name(topic.name())).with_partitions(partitions))
}
