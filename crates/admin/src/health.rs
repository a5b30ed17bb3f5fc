//! Diagnoses the partitions and the metadata quorum of a cluster.

use std::collections::BTreeMap;

use chronik_client::{Client, ClientError, Metadata, Quorum, QuorumMember, Resource};
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_protocol::min_isr::MinIsr;
use tokio::time::timeout;

use crate::replicas::{Reassignments, partitions, stored_topics};
use crate::{MAX_VOTER_LAG_MS, NODE_QUERY_TIMEOUT};

/// The numbers of partitions in each state. A partition can be in several.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionHealth {
    /// The partitions without a leader.
    pub leaderless: usize,
    /// The partitions whose ISR is smaller than their replication factor.
    pub under_replicated: usize,
    /// The partitions that are being reassigned, which is not a problem.
    pub reassigning: usize,
    /// The partitions that have a leader but reject `acks=all` writes, in the topics whose configs could be read.
    under_min_isr: usize,
}

impl PartitionHealth {
    /// Returns the health of all partitions, and the metadata that it is based on.
    ///
    /// # Errors
    ///
    /// Fails if the Metadata request fails.
    pub async fn query(client: &mut Client) -> Result<(Self, Metadata), ClientError> {
        let (moving, metadata) = Reassignments::with_metadata(client).await?;
        let mut min_isrs = BTreeMap::new();
        for topic in stored_topics(&metadata) {
            if !topic.partitions.iter().any(|p| p.leader >= 0 && moving.counts(&topic.name, p).is_under_replicated()) {
                continue;
            }
            match timeout(NODE_QUERY_TIMEOUT, min_insync_replicas(client, &topic.name)).await {
                Ok(Ok(min_isr)) => min_isrs.insert(topic.name.clone(), MinIsr(Some(min_isr))),
                Ok(Err(ClientError::Api(_))) => continue,
                _ => break,
            };
        }
        Ok((Self::diagnose(&metadata, &moving, &min_isrs), metadata))
    }

    fn diagnose(metadata: &Metadata, moving: &Reassignments, min_isrs: &BTreeMap<String, MinIsr>) -> Self {
        let mut health = Self::default();
        for (topic, partition) in partitions(metadata) {
            let counts = moving.counts(topic, partition);
            let is_under_min_isr = min_isrs.get(topic).is_some_and(|min_isr| counts.is_under_min_isr(*min_isr));
            health.leaderless += usize::from(partition.leader < 0);
            health.under_replicated += usize::from(counts.is_under_replicated());
            health.reassigning += usize::from(moving.of(topic, partition).is_some());
            health.under_min_isr += usize::from(partition.leader >= 0 && is_under_min_isr);
        }
        health
    }

    /// Describes the partitions that reject `acks=all` writes, if there are any.
    pub fn rejected_writes(&self) -> Option<String> {
        match self.under_min_isr {
            0 => None,
            1 => Some("1 partition is below min.insync.replicas and rejects acks=all writes".to_owned()),
            count => Some(format!("{count} partitions are below min.insync.replicas and reject acks=all writes")),
        }
    }
}

/// Returns a topic's `min.insync.replicas`.
///
/// # Errors
///
/// Fails if the request fails or is rejected.
pub async fn min_insync_replicas(client: &mut Client, topic: &str) -> Result<usize, ClientError> {
    let value = client.config_value::<usize>(&Resource::topic(topic), MIN_INSYNC_REPLICAS).await?;
    value.ok_or(ClientError::IncompleteResponse("DescribeConfigs"))
}

/// Describes an offline or lagging voter, which reduces the number of further failures that the quorum can survive.
pub fn voter_problem(quorum: &Quorum, member: &QuorumMember) -> Option<String> {
    match quorum.lag_ms(member) {
        _ if !member.is_voter => None,
        None => Some("the controller has no record of this voter catching up with the metadata log".to_owned()),
        Some(ms) => (ms > MAX_VOTER_LAG_MS).then(|| {
            format!("this voter is offline or lagging: it was last caught up with the metadata log {} s ago", ms / 1000)
        }),
    }
}

#[cfg(test)]
mod tests {
    use chronik_client::{PartitionInfo, Reassignment, TopicInfo};

    use super::*;

    /// Returns the under-replicated, under-min-ISR and reassigning counts while a move from node 1 to 4 is listed.
    fn diagnose(replicas: &[i32], isr: &[i32]) -> [usize; 3] {
        let partition = PartitionInfo {
            index: 0,
            leader: 2,
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            offline: Vec::new(),
        };
        let topic =
            TopicInfo { name: "t".into(), id: Default::default(), internal: false, partitions: vec![partition] };
        let metadata =
            Metadata { cluster_id: None, controller_id: 2, brokers: Vec::new(), topics: vec![("t".into(), Ok(topic))] };
        let moving = Reassignment {
            topic: "t".into(),
            partition: 0,
            replicas: vec![2, 3, 4, 1],
            adding: vec![4],
            removing: vec![1],
        };
        let min_isrs = BTreeMap::from([("t".to_owned(), MinIsr(Some(2)))]);
        let health = PartitionHealth::diagnose(&metadata, &Reassignments::from(vec![moving]), &min_isrs);
        [health.under_replicated, health.under_min_isr, health.reassigning]
    }

    #[test]
    fn reassignment_neither_causes_nor_hides_under_replication() {
        assert_eq!(diagnose(&[2, 3, 4, 1], &[1, 2, 3]), [0, 0, 1]);
        assert_eq!(diagnose(&[2, 3, 4, 1], &[2, 3]), [1, 0, 1]);
        assert_eq!(diagnose(&[2, 3, 4, 1], &[2]), [1, 1, 1]);
    }

    #[test]
    fn reassignment_does_not_apply_to_metadata_from_before_or_after_it() {
        assert_eq!(diagnose(&[1, 2, 3], &[2, 3]), [1, 0, 0]);
        assert_eq!(diagnose(&[2, 3, 4], &[2, 4]), [1, 0, 0]);
    }
}
