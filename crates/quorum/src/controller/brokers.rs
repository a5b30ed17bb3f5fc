//! Logs and counts the controller's decisions to fence and unfence brokers, to move replicas off offline brokers, and
//! to elect leaders uncleanly.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use chronik_metadata::request::ElectedLeader;
use chronik_metadata::{Image, Record};
use chronik_protocol::types::BrokerId;

use crate::metrics::QuorumMetrics;

/// Logs and counts the broker state changes, such as fencing, that the controller's periodic checks wrote to `records`.
/// `image` is the committed metadata before those records. For a broker that was fenced for missing heartbeats,
/// `silence_ms` returns the time since its last heartbeat.
pub(crate) fn report_changes(
    records: &[Record],
    image: &Image,
    silence_ms: impl Fn(BrokerId) -> Option<u64>,
    metrics: &QuorumMetrics,
) {
    let mut replaced = BTreeMap::<BrokerId, u64>::new();
    for record in records {
        let broker = match record {
            Record::RegisterBroker(broker) => broker,
            // The controller's periodic checks remove replicas only from brokers that have been offline longer than
            // `broker.replacement.timeout.ms`.
            Record::PartitionChange(change) => {
                let removing = change.removing.iter().flat_map(|removing| &removing.ids);
                let is_fenced = |node: &&BrokerId| image.broker(**node).is_some_and(|broker| broker.fenced);
                removing.filter(is_fenced).for_each(|node| *replaced.entry(*node).or_default() += 1);
                continue;
            }
            _ => continue,
        };
        let node = broker.broker_id;
        match silence_ms(node) {
            _ if !broker.fenced => tracing::info!(node, "broker unfenced"),
            None => {
                tracing::info!(
                    node,
                    "broker fenced: it is shutting down or has exited, or its disk is full, slow or failed"
                )
            }
            Some(ms) => {
                tracing::warn!(node, "broker fenced: no heartbeat for {ms} ms");
                metrics.timed_out_brokers.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
    for (node, partitions) in replaced {
        tracing::warn!(
            node,
            partitions,
            "broker has been offline longer than broker.replacement.timeout.ms; reassigning its replicas to other \
             brokers"
        );
        metrics.replaced_replicas.fetch_add(partitions, Ordering::Relaxed);
    }
}

/// Logs and counts successful unclean elections. The number of lost records becomes known only when a replica that had
/// them comes back online.
pub(crate) fn report_unclean_elections(elections: &[ElectedLeader], image: &Image, metrics: &QuorumMetrics) {
    for ElectedLeader { topic_id, partition, result } in elections {
        if let (Ok(leader), Some(topic)) = (result, image.topic_by_id(*topic_id)) {
            metrics.unclean_elections.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                topic = topic.name(),
                partition,
                leader,
                "unclean leader election: the new leader may be missing acknowledged records"
            );
        }
    }
}
