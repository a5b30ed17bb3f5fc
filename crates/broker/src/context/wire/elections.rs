//! Results and error responses of ElectLeaders.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::ElectLeadersResponse;
use chronik_protocol::messages::elect_leaders_request::TopicPartitions;
use chronik_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use chronik_protocol::types::PartitionId;

use super::text;

/// The first version with a top-level error code.
const FIRST_WITH_ERROR: i16 = 1;

/// Returns the response for a request that failed as a whole. The error is set on every partition, because v0 has no
/// top-level error code.
pub(crate) fn error_response(
    requested: Option<Vec<TopicPartitions>>,
    version: i16,
    error: ErrorCode,
    reason: &str,
) -> ElectLeadersResponse {
    let topics = requested.into_iter().flatten().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|index| result(PartitionId(index), error, reason));
        ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(partitions.collect())
    });
    let response = ElectLeadersResponse::default().with_replica_election_results(topics.collect());
    if version < FIRST_WITH_ERROR { response } else { response.with_error_code(error.code()) }
}

/// Returns the result for one partition. `reason` is omitted if there is no error.
pub(crate) fn result(index: PartitionId, error: ErrorCode, reason: &str) -> PartitionResult {
    let message = (error != ErrorCode::None).then(|| text(reason.to_owned()));
    PartitionResult::default().with_partition_id(index.0).with_error_code(error.code()).with_error_message(message)
}
