//! ElectLeaders (43): of preferred leaders, or of any replica where nobody leads, which may lose records (KIP-460).

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::Image;
use chronik_metadata::error::ElectLeaderError;
use chronik_metadata::request::ElectLeaders;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::elect_leaders_request::TopicPartitions;
use chronik_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use chronik_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};

use super::Context;
use crate::handlers::text;

/// Kafka's types of elections.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// The first version with an error for all.
const FIRST_WITH_ERROR: i16 = 1;

/// The answer to a request of which nothing is done. The first version has a place for the error only with the partitions.
pub(crate) fn refused(
    asked: Option<Vec<TopicPartitions>>,
    version: i16,
    error: ErrorCode,
    why: &str,
) -> ElectLeadersResponse {
    let topics = asked.into_iter().flatten().map(|asked| {
        let partitions = asked.partitions.into_iter().map(|index| result(index, error, why));
        ReplicaElectionResult::default().with_topic(asked.topic).with_partition_result(partitions.collect())
    });
    let response = ElectLeadersResponse::default().with_replica_election_results(topics.collect());
    if version < FIRST_WITH_ERROR { response } else { response.with_error_code(error.code()) }
}

pub(crate) async fn handle(cx: &Context<'_>, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let unclean = match request.election_type {
        PREFERRED => false,
        UNCLEAN => true,
        _ => {
            let why = "No such type of election.";
            return refused(request.topic_partitions, cx.version(), ErrorCode::InvalidRequest, why);
        }
    };
    let image = cx.broker.controller.image();
    let mut results = BTreeMap::<TopicName, Vec<PartitionResult>>::new();
    let asks_for_all = request.topic_partitions.is_none();
    let mut partitions = BTreeSet::new();
    for asked in request.topic_partitions.clone().into_iter().flatten() {
        for index in asked.partitions {
            let known = image.topic(&asked.topic).filter(|topic| topic.partition(index).is_some());
            match known {
                Some(topic) => drop(partitions.insert((topic.id, index))),
                None => {
                    let (error, why) = (ErrorCode::UnknownTopicOrPartition, "No such topic or partition.");
                    results.entry(asked.topic.clone()).or_default().push(result(index, error, why));
                }
            }
        }
    }
    let asked = ElectLeaders { unclean, partitions: (!asks_for_all).then_some(partitions) };
    let elected = match cx.broker.controller.elect_leaders(asked).await {
        Ok(elected) => elected,
        Err(e) => return refused(request.topic_partitions, cx.version(), e.code(), &e.to_string()),
    };
    if unclean {
        cx.broker.partitions.tell_of_unclean_elections(&elected);
    }
    let image = cx.broker.controller.image();
    for elected in elected {
        let Some(name) = name_of(&image, elected.topic_id) else { continue };
        let (error, why) = match elected.outcome {
            Ok(_) => (ErrorCode::None, ""),
            // Of all partitions only those are named that had an election.
            Err(ElectLeaderError::NotNeeded) if asks_for_all => continue,
            Err(ElectLeaderError::NotNeeded) => {
                (ErrorCode::ElectionNotNeeded, "Leader election not needed for topic partition.")
            }
            Err(ElectLeaderError::NotAvailable) if unclean => {
                (ErrorCode::EligibleLeadersNotAvailable, "Eligible topic partition leaders are not available.")
            }
            Err(ElectLeaderError::NotAvailable) => {
                (ErrorCode::PreferredLeaderNotAvailable, "The preferred leader was not available.")
            }
            Err(ElectLeaderError::TooMany) => (ErrorCode::RequestTimedOut, "Too many elections at once."),
        };
        results.entry(name).or_default().push(result(elected.partition, error, why));
    }
    let topics = results.into_iter().map(|(topic, partitions)| {
        ReplicaElectionResult::default().with_partition_result(partitions).with_topic(topic)
    });
    ElectLeadersResponse::default().with_replica_election_results(topics.collect())
}

fn name_of(image: &Image, topic_id: chronik_protocol::Uuid) -> Option<TopicName> {
    Some(TopicName(text(image.topic_by_id(topic_id)?.name().to_owned())))
}

fn result(index: i32, error: ErrorCode, why: &str) -> PartitionResult {
    let message = (error != ErrorCode::None).then(|| text(why.to_owned()));
    PartitionResult::default().with_partition_id(index).with_error_code(error.code()).with_error_message(message)
}
