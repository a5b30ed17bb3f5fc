//! Estimates the work of a request that is small on the wire but may be expensive to answer.

use chronik_metadata::{Image, Topic};
use chronik_protocol::api::RequestBody;
use chronik_protocol::messages::{ListOffsetsRequest, MetadataRequest, OffsetFetchRequest};

/// The estimate for a request whose work depends on the size of the cluster or on the disk.
const UNBOUNDED: usize = usize::MAX;
/// The items that describing the configs of one resource counts as.
const CONFIGS: usize = 40;
/// The items that accessing one partition counts as, because its log may have to be opened.
const LOG: usize = 40;
/// The items that one group counts as, because it may have many members, or one change of configs, because the broker
/// resolves all settings to validate it.
const RESOURCE: usize = 500;

/// Returns the number of items, as defined in [`crate::offload`], that answering the request takes in addition to
/// reading it.
pub(super) fn items(body: &RequestBody, image: &Image) -> usize {
    use RequestBody::*;
    match body {
        Metadata(request) => described_partitions(request, image),
        OffsetFetch(request) => fetched_offsets(request, image),
        ListOffsets(request) if searches_records(request) => UNBOUNDED,
        ListOffsets(request) => LOG * request.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
        OffsetForLeaderEpoch(request) => LOG * request.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
        DeleteRecords(request) => LOG * request.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
        CreateTopics(request) => CONFIGS * request.topics.len(),
        DescribeConfigs(request) => RESOURCE * request.resources.len(),
        AlterConfigs(request) => RESOURCE * request.resources.len(),
        IncrementalAlterConfigs(request) => RESOURCE * request.resources.len(),
        DescribeGroups(request) => RESOURCE * request.groups.len(),
        ConsumerGroupDescribe(request) => RESOURCE * request.group_ids.len(),
        DescribeAcls(_) | DeleteAcls(_) => image.acls().len(),
        DescribeClientQuotas(_) => image.quotas().len(),
        DescribeUserScramCredentials(_) => image.scram_credentials().len(),
        DescribeTopicPartitions(request) if !request.topics.is_empty() => 0,
        DescribeTopicPartitions(_) | ElectLeaders(_) | ListPartitionReassignments(_) => {
            image.partition_count() as usize
        }
        DescribeDelegationToken(_)
        | DescribeLogDirs(_)
        | DescribeProducers(_)
        | ListConfigResources(_)
        | ListGroups(_) => UNBOUNDED,
        // These handlers offload the request themselves, because only they can tell that it is expensive.
        Produce(_) | Fetch(_) => 0,
        // The work of these requests is proportional to their size.
        AlterClientQuotas(_)
        | AlterPartitionReassignments(_)
        | AlterReplicaLogDirs(_)
        | AlterUserScramCredentials(_)
        | ApiVersions(_)
        | ConsumerGroupHeartbeat(_)
        | CreateAcls(_)
        | CreateDelegationToken(_)
        | CreatePartitions(_)
        | DeleteGroups(_)
        | DeleteTopics(_)
        | DescribeCluster(_)
        | DescribeQuorum(_)
        | ExpireDelegationToken(_)
        | FindCoordinator(_)
        | Heartbeat(_)
        | InitProducerId(_)
        | JoinGroup(_)
        | LeaveGroup(_)
        | ListTransactions(_)
        | OffsetCommit(_)
        | OffsetDelete(_)
        | RenewDelegationToken(_)
        | SaslAuthenticate(_)
        | SaslHandshake(_)
        | SyncGroup(_)
        | UnregisterBroker(_)
        | UpdateFeatures(_) => 0,
    }
}

/// Counts the partitions of the requested topics. The handler decides for a request for all topics, which is cheap if
/// its response is cached.
fn described_partitions(request: &MetadataRequest, image: &Image) -> usize {
    let topics = request.topics.iter().flatten().filter_map(|topic| {
        topic.name.as_ref().and_then(|name| image.topic(name)).or_else(|| image.topic_by_id(topic.topic_id))
    });
    topics.map(Topic::partitions).map(<[_]>::len).sum()
}

/// Counts the offsets of the groups for which the request asks for all topics.
fn fetched_offsets(request: &OffsetFetchRequest, image: &Image) -> usize {
    let batched = request.groups.iter().filter(|group| group.topics.is_none()).map(|group| &group.group_id);
    let group_ids = batched.chain(request.topics.is_none().then_some(&request.group_id));
    group_ids.filter_map(|group_id| image.group(group_id)).map(|group| group.offsets().len()).sum()
}

/// Returns whether the request looks up an offset by timestamp, which reads and decompresses records.
fn searches_records(request: &ListOffsetsRequest) -> bool {
    const MAX_TIMESTAMP: i64 = -3;
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| matches!(partition.timestamp, MAX_TIMESTAMP | 0..))
}
