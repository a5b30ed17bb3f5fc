//! Unclean elections: a replica leads that may lack acknowledged records, since nobody else is left. Only where somebody asks for it, or has set
//! `unclean.leader.election.enable`.

use std::collections::BTreeSet;

use chronik_metadata::request::{ElectLeaders, ElectedLeader};
use tracing::warn;

use super::Partitions;

impl Partitions {
    /// Where the controller is here, has any replica lead the partitions that nobody leads and whose topics allow it.
    pub(crate) async fn elect_unclean_leaders(&self) {
        let image = self.controller.image();
        if !self.controller.log().leader().is_here || image.brokers().nth(1).is_none() {
            return;
        }
        let is_up = |id: &i32| image.broker(*id).is_some_and(|broker| !broker.fenced);
        let mut partitions = BTreeSet::new();
        for topic in image.topics() {
            // One that is eligible and up is about to lead.
            let is_due = |known: &chronik_metadata::Partition| {
                known.leader < 0 && known.replicas().iter().any(is_up) && !known.elr().iter().any(is_up)
            };
            let mut due = (0..).zip(topic.partitions()).filter(|(_, known)| is_due(known)).peekable();
            if due.peek().is_some() && self.topic_config(&image, topic.name()).unclean_leader_election_enable {
                partitions.extend(due.map(|(index, _)| (topic.id, index)));
            }
        }
        if !partitions.is_empty() {
            let asked = ElectLeaders { unclean: true, partitions: Some(partitions) };
            // What did not work now may work the next time.
            self.tell_of_unclean_elections(&self.controller.elect_leaders(asked).await.unwrap_or_default());
        }
    }

    /// How many records each has cost is known once a replica is back that had them.
    pub(crate) fn tell_of_unclean_elections(&self, elections: &[ElectedLeader]) {
        let image = self.controller.image();
        for ElectedLeader { topic_id, partition, outcome } in elections {
            if let (Ok(leader), Some(topic)) = (outcome, image.topic_by_id(*topic_id)) {
                self.metrics.unclean_elections.inc();
                warn!(
                    topic = topic.name(),
                    partition, leader, "a leader was elected that may lack acknowledged records"
                );
            }
        }
    }
}
