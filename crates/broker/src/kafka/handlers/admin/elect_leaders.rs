//! Handler for ElectLeaders (43, KIP-460): preferred leader elections, and unclean elections for leaderless partitions,
//! which may lose records.

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::error::ElectLeaderError;
use chronik_metadata::request::ElectLeaders;
use chronik_protocol::messages::elect_leaders_request::TopicPartitions;
use chronik_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use chronik_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use chronik_protocol::types::PartitionId;

use super::Context;
use crate::context::topics::{self, ResolvedTopic};
use crate::kafka::handlers::prelude::*;
use crate::kafka::handlers::wire_name;

/// The `election_type` value for a preferred leader election.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// The first version with a top-level error code.
const FIRST_WITH_ERROR: i16 = 1;

define_api! {
    ElectLeadersRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: guard,
    cost: |_, image| image.partition_count() as usize, audit: audit!(
        |r, _| {
            let topics = r.topic_partitions.iter().flatten();
            let listed = topics.flat_map(|t| t.partitions.iter().map(|index| partition_label(&t.topic, *index)));
            let all = r.topic_partitions.is_none().then(|| topic_label("*"));
            listed.chain(all).map(|resource| (resource, json!({ "unclean": r.election_type == 1 })))
        },
        |r, _| r.replica_election_results.iter().flat_map(|t| {
            t.partition_result.iter().map(|p| (partition_label(&t.topic, p.partition_id), p.error_code))
        }).chain([(ALL_RESOURCES, r.error_code)])
    ),
}

async fn handle(cx: &Context<'_>, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let unclean = match request.election_type {
        PREFERRED => false,
        UNCLEAN => true,
        _ => {
            let reason = "Unknown election type.";
            return error_response(request.topic_partitions, cx.version(), ErrorCode::InvalidRequest, reason);
        }
    };
    let image = cx.broker.controller.image();
    let mut results = BTreeMap::<TopicName, Vec<PartitionResult>>::new();
    let is_for_all_partitions = request.topic_partitions.is_none();
    let mut partitions = BTreeSet::new();
    for requested in request.topic_partitions.iter().flatten() {
        let topic = topics::find_by_name(&image, &requested.topic).ok();
        let mut rejected = Vec::new();
        for index in requested.partitions.iter().copied().map(PartitionId) {
            match topic.as_ref().filter(|topic| topic.has_partition(index)) {
                Some(ResolvedTopic::Topic(topic)) => drop(partitions.insert((topic.id, index))),
                Some(_) => {
                    rejected.push(result(index, ErrorCode::ElectionNotNeeded, "Every broker serves this topic."))
                }
                None => rejected.push(result(index, ErrorCode::UnknownTopicOrPartition, "No such topic or partition.")),
            }
        }
        if !rejected.is_empty() {
            results.entry(requested.topic.clone()).or_default().append(&mut rejected);
        }
    }
    let election = ElectLeaders { unclean, partitions: (!is_for_all_partitions).then_some(partitions) };
    let elected = match cx.controller().elect_leaders(election).await {
        Ok(elected) => elected,
        Err(e) => return error_response(request.topic_partitions, cx.version(), e.code(), &e.to_string()),
    };
    let image = cx.broker.controller.image();
    for elected in elected {
        let Some(name) = image.topic_by_id(elected.topic_id).map(|topic| wire_name(topic.name())) else { continue };
        let (error, reason) = match elected.result {
            Ok(_) => (ErrorCode::None, ""),
            // A request for all partitions omits those that needed no election.
            Err(ElectLeaderError::NotNeeded) if is_for_all_partitions => continue,
            Err(ElectLeaderError::NotNeeded) => {
                (ErrorCode::ElectionNotNeeded, "Leader election not needed for topic partition.")
            }
            Err(ElectLeaderError::NotAvailable) if unclean => {
                (ErrorCode::EligibleLeadersNotAvailable, "Eligible topic partition leaders are not available.")
            }
            Err(ElectLeaderError::NotAvailable) => {
                (ErrorCode::PreferredLeaderNotAvailable, "The preferred leader was not available.")
            }
            Err(ElectLeaderError::TooMany) => (
                ErrorCode::RequestTimedOut,
                "Too many leader elections in one request. Retry for the remaining partitions.",
            ),
        };
        results.entry(name).or_default().push(result(elected.partition, error, reason));
    }
    let topics = results.into_iter().map(|(topic, partitions)| {
        ReplicaElectionResult::default().with_partition_result(partitions).with_topic(topic)
    });
    ElectLeadersResponse::default().with_replica_election_results(topics.collect())
}

fn guard(request: ElectLeadersRequest, access: &Arc<Access>) -> Guarded<ElectLeadersRequest> {
    if access.authorize_cluster(Operation::Alter) {
        return Ok(Allowed::whole(request));
    }
    let (error, message) = cluster_error();
    Err(error_response(request.topic_partitions, access.version, error, &message))
}

/// Returns the response for a request that failed as a whole. The error is set on every partition, because v0 has no
/// top-level error code.
fn error_response(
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
fn result(index: PartitionId, error: ErrorCode, reason: &str) -> PartitionResult {
    let message = (error != ErrorCode::None).then(|| text(reason.to_owned()));
    PartitionResult::default().with_partition_id(index.0).with_error_code(error.code()).with_error_message(message)
}
