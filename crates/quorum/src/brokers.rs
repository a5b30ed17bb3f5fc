//! Says which brokers the controller fences, which serve again, and which are replaced.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use chronik_metadata::{Image, Record};
use chronik_protocol::types::BrokerId;

use crate::metrics::QuorumMetrics;

/// `records` are what follows from the time, and `image` is what was committed before. `silence_ms` knows how long a broker
/// has been silent, where that is why it is fenced.
pub(crate) fn tell(
    records: &[Record],
    image: &Image,
    silence_ms: impl Fn(BrokerId) -> Option<u64>,
    metrics: &QuorumMetrics,
) {
    let mut replaced = BTreeMap::<BrokerId, u64>::new();
    for record in records {
        let broker = match record {
            Record::RegisterBroker(broker) => broker,
            // Time takes replicas away from nobody but those who stay away.
            Record::PartitionChange(change) => {
                let removing = change.removing.iter().flat_map(|removing| &removing.ids);
                let is_away = |node: &&BrokerId| image.broker(**node).is_some_and(|broker| broker.fenced);
                removing.filter(is_away).for_each(|node| *replaced.entry(*node).or_default() += 1);
                continue;
            }
            _ => continue,
        };
        let node = broker.broker_id;
        match silence_ms(node) {
            _ if !broker.fenced => tracing::info!(node, "the broker serves"),
            None => tracing::info!(node, "the broker is fenced: its process ends, or its disk takes nothing"),
            Some(ms) => {
                tracing::warn!(node, "the broker is fenced: no heartbeat for {ms} ms");
                metrics.silent_brokers.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
    for (node, partitions) in replaced {
        tracing::warn!(node, partitions, "the broker stays away: others are to hold what it holds");
        metrics.replaced_replicas.fetch_add(partitions, Ordering::Relaxed);
    }
}
