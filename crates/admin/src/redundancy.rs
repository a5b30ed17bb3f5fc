//! Describes whether a cluster survives the loss of a rack, and which replicas the controller has not created.

use chronik_client::Client;
use chronik_metadata::availability::{RackLoss, Redundancy};
use chronik_protocol::messages::DescribeQuorumRequest;
use tokio::time::timeout;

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
