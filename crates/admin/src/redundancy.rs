//! Describes whether a cluster survives the loss of a rack, and which replicas the controller has not created.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Client, Metadata};
use chronik_metadata::availability::{RackLoss, Redundancy};
use chronik_protocol::messages::DescribeQuorumRequest;
use tokio::time::timeout;

use crate::replicas::stored_topics;
use crate::{NODE_QUERY_TIMEOUT, join};

/// Returns the cluster's report. Returns `None` if there is no active controller, the user may not describe the
/// cluster, or the cluster is Apache Kafka.
pub async fn query(client: &mut Client) -> Option<Redundancy> {
    let request = DescribeQuorumRequest::default().with_include_redundancy(true);
    let call = async { client.any_broker().await?.call(&request).await };
    Redundancy::from_bytes(&timeout(NODE_QUERY_TIMEOUT, call).await.ok()?.ok()?.redundancy)
}

/// Returns a sentence about the effects of losing a rack, or `None` if the cluster survives that.
pub fn rack_problem(loss: &RackLoss) -> Option<String> {
    let partitions = |count: u64, effect: &str| match count {
        0 => None,
        1 => Some(format!("1 partition {effect}")),
        _ => Some(format!("{count} partitions {effect}")),
    };
    let effects = [
        (!loss.keeps_majority).then(|| "the metadata quorum would have no majority".to_owned()),
        partitions(loss.offline, "would be offline"),
        partitions(loss.under_min_isr, "would be below min.insync.replicas"),
    ];
    let lost = match loss.rack.as_str() {
        "" => "the nodes that have no broker.rack".to_owned(),
        rack => format!("rack {rack}"),
    };
    (!loss.is_survived()).then(|| format!("Without {lost}, {}.", join(effects.iter().flatten(), ", and ")))
}

/// Returns a sentence for each reason why the controller has not created replicas that the cluster should have.
pub fn missing_replicas(report: &Redundancy) -> Vec<String> {
    let withheld = report.withheld.by_reason().into_iter().filter(|(_, count, _)| *count > 0);
    let mut sentences: Vec<_> = withheld
        .map(|(_, count, reason)| format!("Automatic replica moves withheld: {count}, because {reason}."))
        .collect();
    if report.partitions_awaiting_replicas > 0 {
        sentences.push(format!(
            "Partitions with fewer than the default of 3 replicas: {}. They get more when brokers become available.",
            report.partitions_awaiting_replicas
        ));
    }
    sentences
}

/// Returns whether a fully replicated partition has several replicas in one rack and none in another running rack.
pub fn can_use_more_racks(metadata: &Metadata) -> bool {
    let racks: BTreeMap<i32, &str> = metadata.brokers.iter().filter_map(|b| Some((b.id, b.rack.as_deref()?))).collect();
    let rack_count = racks.values().collect::<BTreeSet<_>>().len();
    stored_topics(metadata).flat_map(|topic| &topic.partitions).any(|p| {
        let used: Option<BTreeSet<_>> = p.replicas.iter().map(|id| racks.get(id)).collect();
        p.isr.len() == p.replicas.len() && used.is_some_and(|used| used.len() < rack_count.min(p.replicas.len()))
    })
}
