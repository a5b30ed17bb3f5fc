//! Logs and counts the controller's decisions to fence and unfence brokers, to move replicas off offline brokers, and
//! to elect leaders for partitions with an empty ISR.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use chronik_env::Env;
use chronik_metadata::availability::WithheldMoves;
use chronik_metadata::controller::{AUDIT_TOPIC_ID, Election, ElectionKind, FencingCause};
use chronik_metadata::request::{ElectedLeader, LogSummary};
use chronik_metadata::{Image, Record};
use chronik_protocol::types::BrokerId;

use crate::metrics::QuorumMetrics;

/// The number of clean elections of each kind in one metadata entry that are logged individually. A restart of the
/// cluster elects a leader for every partition.
const MAX_LOGGED_ELECTIONS: usize = 5;
const UNCLEAN_ELECTION: &str = "unclean leader election: the new leader may be missing acknowledged records";

/// Logs and counts the broker state changes, such as fencing, that the controller's periodic checks wrote to `records`.
/// `image` is the committed metadata before those records.
pub(crate) fn report_changes(
    records: &[Record],
    image: &Image,
    fencing_cause: impl Fn(BrokerId) -> FencingCause,
    metrics: &QuorumMetrics,
) {
    let mut replaced = BTreeMap::<BrokerId, u64>::new();
    for record in records {
        let broker = match record {
            Record::RegisterBroker(broker) => broker,
            // The controller's periodic checks remove replicas from a fenced broker only if it has been offline longer
            // than `broker.replacement.timeout.ms`.
            Record::PartitionChange(change) => {
                let removing = change.removing.iter().flat_map(|removing| &removing.ids).copied().map(BrokerId);
                let is_fenced = |node: &BrokerId| image.broker(*node).is_some_and(|broker| broker.fenced);
                removing.filter(is_fenced).for_each(|node| *replaced.entry(node).or_default() += 1);
                continue;
            }
            Record::FeatureLevel(raised) => {
                tracing::info!(
                    feature_level = raised.level,
                    "raised the feature level, because all nodes have been upgraded"
                );
                continue;
            }
            _ => continue,
        };
        let node = BrokerId(broker.broker_id);
        let cause = broker.fenced.then(|| fencing_cause(node));
        match cause {
            None => tracing::info!(%node, "broker unfenced"),
            Some(FencingCause::Shutdown) => tracing::info!(%node, "broker fenced: it is shutting down"),
            Some(FencingCause::Restarted) => tracing::info!(%node, "broker fenced: its process has been restarted"),
            Some(FencingCause::Disk) => tracing::warn!(%node, "broker fenced: its disk is full, slow or failed"),
            Some(FencingCause::Unreachable) => tracing::warn!(%node, "broker fenced: it is unreachable"),
            Some(FencingCause::SessionExpired { silence_ms }) => {
                tracing::warn!(%node, "broker fenced: no heartbeat for {silence_ms} ms")
            }
        }
        if matches!(cause, Some(FencingCause::Unreachable | FencingCause::SessionExpired { .. })) {
            metrics.timed_out_brokers.fetch_add(1, Ordering::Relaxed);
        }
    }
    for (node, partitions) in replaced {
        tracing::warn!(
            %node,
            partitions,
            "broker has been offline longer than broker.replacement.timeout.ms; reassigning its replicas to other \
             brokers"
        );
        metrics.replaced_replicas.fetch_add(partitions, Ordering::Relaxed);
    }
}

/// Publishes the number of withheld moves, and logs each reason when it begins to apply.
pub(crate) fn report_withheld_moves(withheld: WithheldMoves, metrics: &QuorumMetrics) {
    let before = std::mem::replace(&mut *metrics.withheld_moves.lock(), withheld);
    for ((_, replicas, reason), (_, replicas_before, _)) in withheld.by_reason().into_iter().zip(before.by_reason()) {
        if replicas > 0 && replicas_before == 0 {
            tracing::warn!(replicas, "withholding automatic replica moves, because {reason}");
        }
    }
}

/// Logs the clients' topics that `records` create with fewer replicas than intended.
pub(crate) fn report_missing_replicas(env: &Env, records: &[Record], image: &Image) {
    for record in records {
        if let Record::Partition(first) = record
            && first.partition == 0
            && first.replicas.len() < first.intended_replicas as usize
            && let Some(topic) = image.topic_by_id(first.topic_id.uuid()).filter(|topic| topic.id != AUDIT_TOPIC_ID)
            && env.log_limiter.admit(()).is_some()
        {
            tracing::warn!(
                topic = topic.name(),
                replicas = first.replicas.len(),
                "created a topic with fewer than the default of 3 replicas; it gets more when brokers become available"
            );
        }
    }
}

/// Logs the elections that compared the logs of replicas, and counts the unclean ones.
pub(crate) fn report_elections(elections: &[Election], image: &Image, metrics: &QuorumMetrics) {
    let mut counts = BTreeMap::<ElectionKind, usize>::new();
    for Election { key, leader, kind, logs } in elections {
        let count = counts.entry(*kind).or_default();
        *count += 1;
        if kind.is_unclean() {
            metrics.unclean_elections.fetch_add(1, Ordering::Relaxed);
        } else if *count > MAX_LOGGED_ELECTIONS {
            continue;
        }
        let topic = image.topic_by_id(key.topic_id).map_or("", |topic| topic.name());
        let partition = key.index;
        let describe = |(id, LogSummary { trust, last_epoch, end_offset }): &(BrokerId, LogSummary)| {
            format!("broker {id}: {trust:?}, last epoch {last_epoch}, end offset {end_offset}")
        };
        let logs = logs.iter().map(describe).collect::<Vec<_>>().join("; ");
        match kind {
            ElectionKind::Verified => {
                tracing::info!(topic, %partition, %leader, logs, "the ISR was empty; elected the most complete replica")
            }
            ElectionKind::Unverified => tracing::warn!(
                topic,
                %partition,
                %leader,
                logs,
                "elected a replica that crashed, without waiting any longer for the other eligible replicas; if its \
                 log lost records in the crash, the other replicas will truncate them too"
            ),
            ElectionKind::Incomplete => tracing::error!(
                topic,
                %partition,
                %leader,
                logs,
                "every eligible replica has lost records; elected the most complete replica, which may be missing \
                 acknowledged records"
            ),
            ElectionKind::Unclean => tracing::warn!(topic, %partition, %leader, logs, "{UNCLEAN_ELECTION}"),
        }
    }
    for (kind, count) in counts.into_iter().filter(|(kind, count)| !kind.is_unclean() && *count > MAX_LOGGED_ELECTIONS)
    {
        tracing::info!(?kind, partitions = count - MAX_LOGGED_ELECTIONS, "elected more leaders in the same way");
    }
}

/// Logs and counts the unclean elections that an operator requested. The number of lost records becomes known only when
/// a replica that had them comes back online.
pub(crate) fn report_unclean_elections(elections: &[ElectedLeader], image: &Image, metrics: &QuorumMetrics) {
    for ElectedLeader { topic_id, partition, result } in elections {
        if let (Ok(leader), Some(topic)) = (result, image.topic_by_id(*topic_id)) {
            metrics.unclean_elections.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(topic = topic.name(), %partition, %leader, "{UNCLEAN_ELECTION}");
        }
    }
}
