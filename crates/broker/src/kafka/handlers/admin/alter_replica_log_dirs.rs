//! Handler for AlterReplicaLogDirs (34). Chronik has a single log directory, so the request is validated but no replica
//! is ever moved.

use std::collections::BTreeMap;

use chronik_metadata::Topic;
use chronik_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use chronik_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName};
use chronik_protocol::types::PartitionId;

use super::Context;
use crate::kafka::handlers::prelude::*;

/// Maximum length of `<topic>-<partition>`. Kafka moves a replica into a directory with that name plus `.<32 hex
/// digits>-future`, which must fit in 255 characters.
const MAX_NAME_LEN: usize = 255 - ".-future".len() - 32;

define_api! {
    AlterReplicaLogDirsRequest => handle;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: guard,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handle(cx: &Context<'_>, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let image = cx.broker.controller.image();
    let dir = &cx.broker.dir;
    let log_dir = dir.path().display().to_string();
    let mut results = BTreeMap::<TopicName, BTreeMap<PartitionId, i16>>::new();
    for requested_dir in request.dirs {
        let dir_status = match *requested_dir.path == *log_dir {
            false => Err(ErrorCode::LogDirNotFound),
            true if dir.has_failed() => Err(ErrorCode::KafkaStorageError),
            true => Ok(()),
        };
        for topic in requested_dir.topics {
            let metadata = image.topic(&topic.name);
            let name_len = topic.name.len();
            let topic_results = results.entry(topic.name).or_default();
            for index in topic.partitions.into_iter().map(PartitionId) {
                let moved = check(metadata, dir_status, name_len, index);
                topic_results.insert(index, moved.err().map_or(0, ErrorCode::code));
            }
        }
    }
    let results = results.into_iter().map(|(name, partitions)| {
        let partition = |(PartitionId(index), error)| {
            AlterReplicaLogDirPartitionResult::default().with_partition_index(index).with_error_code(error)
        };
        let partitions = partitions.into_iter().map(partition).collect();
        AlterReplicaLogDirTopicResult::default().with_topic_name(name).with_partitions(partitions)
    });
    AlterReplicaLogDirsResponse::default().with_results(results.collect())
}

/// Checks whether a replica can be placed in a log directory. `dir_status` is the result of validating the directory
/// itself. The checks run in the same order as in Kafka. Only the length of the topic name is passed, to avoid copying
/// a long name for each of up to a million partitions.
fn check(
    topic: Option<&Topic>,
    dir_status: Result<(), ErrorCode>,
    name_len: usize,
    index: PartitionId,
) -> Result<(), ErrorCode> {
    if name_len + "-".len() + index.to_string().len() > MAX_NAME_LEN {
        return Err(ErrorCode::InvalidTopicException);
    }
    dir_status?;
    topic.and_then(|topic| topic.partition(index)).map(drop).ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn guard(request: AlterReplicaLogDirsRequest, access: &Arc<Access>) -> Guarded<AlterReplicaLogDirsRequest> {
    if access.authorize_cluster(Operation::Alter) {
        return Ok(Allowed::whole(request));
    }
    let mut denied = BTreeMap::<_, Vec<i32>>::new();
    for topic in request.dirs.into_iter().flat_map(|dir| dir.topics) {
        denied.entry(topic.name).or_default().extend(topic.partitions);
    }
    let results = denied.into_iter().map(|(name, indexes)| {
        let partitions = indexes.into_iter().map(|index| {
            let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
            result.with_error_code(CLUSTER_DENIED)
        });
        let partitions = partitions.collect();
        AlterReplicaLogDirTopicResult::default().with_topic_name(name).with_partitions(partitions)
    });
    Err(AlterReplicaLogDirsResponse::default().with_results(results.collect()))
}
