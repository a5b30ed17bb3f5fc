//! Unclean leader election, which elects a replica that may be missing acknowledged records because no ISR or ELR
//! member is available. It happens only on an operator's request or if `unclean.leader.election.enable` is set.

use std::collections::BTreeSet;

use chronik_metadata::request::{ElectLeaders, ElectedLeader};
use tracing::warn;

use super::Partitions;

impl Partitions {
    /// Triggers an unclean election for each leaderless partition whose topic allows it. Does nothing unless this node
    /// is the active controller.
    pub(crate) async fn elect_unclean_leaders(&self) {
        let image = self.controller.image();
        if !self.controller.log().leader().is_active_leader || image.brokers().nth(1).is_none() {
            return;
        }
        let is_up = |id: &i32| image.broker(*id).is_some_and(|broker| !broker.fenced);
        let mut partitions = BTreeSet::new();
        for topic in image.topics() {
            // A partition with an unfenced ELR member is skipped, because that member is about to be elected cleanly.
            let is_due = |metadata: &chronik_metadata::Partition| {
                metadata.leader < 0 && metadata.replicas().iter().any(is_up) && !metadata.elr().iter().any(is_up)
            };
            let mut due = (0..).zip(topic.partitions()).filter(|(_, metadata)| is_due(metadata)).peekable();
            if due.peek().is_some() && self.topic_config(&image, topic.name()).unclean_leader_election_enable {
                partitions.extend(due.map(|(index, _)| (topic.id, index)));
            }
        }
        if !partitions.is_empty() {
            let request = ElectLeaders { unclean: true, partitions: Some(partitions) };
            // An error is ignored because the election is retried at the next interval.
            self.report_unclean_elections(&self.controller.elect_leaders(request).await.unwrap_or_default());
        }
    }

    /// Logs and counts successful unclean elections. The number of lost records becomes known only when a replica that
    /// had them comes back online.
    pub(crate) fn report_unclean_elections(&self, elections: &[ElectedLeader]) {
        let image = self.controller.image();
        for ElectedLeader { topic_id, partition, result } in elections {
            if let (Ok(leader), Some(topic)) = (result, image.topic_by_id(*topic_id)) {
                self.metrics.unclean_elections.inc();
                warn!(
                    topic = topic.name(),
                    partition, leader, "unclean leader election: the new leader may be missing acknowledged records"
                );
            }
        }
    }
}
