//! The ways in which a cluster has less redundancy than its operator may expect (`docs/decisions/operations.md`).

use std::collections::BTreeMap;

use chronik_protocol::types::BrokerId;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::StopEffect;
use crate::controller::AUDIT_TOPIC_ID;
use crate::image::Image;

/// The report that `chronik cluster status` receives in a private tagged field of DescribeQuorum.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Redundancy {
    /// See [`Image::rack_losses`].
    #[prost(message, repeated, tag = "1")]
    pub racks: Vec<RackLoss>,
    /// The moves that the active controller is withholding.
    #[prost(message, required, tag = "2")]
    pub withheld: WithheldMoves,
    /// See [`Image::partitions_awaiting_replicas`].
    #[prost(uint64, tag = "3")]
    pub partitions_awaiting_replicas: u64,
}

/// The state that the cluster would be in if all nodes of one rack stopped now.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RackLoss {
    /// The value of `broker.rack`, or an empty string for the group of nodes without a rack.
    #[prost(string, tag = "1")]
    pub rack: String,
    /// Whether a majority of the voters is unfenced and in other racks.
    #[prost(bool, tag = "2")]
    pub keeps_majority: bool,
    /// The number of partitions without an in-sync replica.
    #[prost(uint64, tag = "3")]
    pub offline: u64,
    /// The number of other partitions below `min.insync.replicas`.
    #[prost(uint64, tag = "4")]
    pub under_min_isr: u64,
}

/// The number of replicas that the controller would create by itself but does not, by reason.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct WithheldMoves {
    /// Every available broker already has a replica of the partition.
    #[prost(uint64, tag = "1")]
    pub no_broker: u64,
    /// The move would concentrate the partition's replicas in fewer racks.
    #[prost(uint64, tag = "2")]
    pub rack: u64,
    /// No suitable broker has reported enough disk space.
    #[prost(uint64, tag = "3")]
    pub disk_space: u64,
}

impl Redundancy {
    /// Returns the protobuf encoding of the report, which is never empty.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Decodes a report. Returns `None` if it is invalid or absent, as in a response from Apache Kafka.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok().filter(|_| !bytes.is_empty())
    }
}

impl RackLoss {
    /// Returns whether the cluster keeps a controller, and every partition accepts writes with `acks=all`.
    pub fn is_survived(&self) -> bool {
        self.keeps_majority && self.offline == 0 && self.under_min_isr == 0
    }
}

impl WithheldMoves {
    /// Returns the metric label, the count and an explanation for each reason.
    pub fn by_reason(&self) -> [(&'static str, u64, &'static str); 3] {
        [
            ("no_broker", self.no_broker, "every available broker already has a replica; add a node"),
            ("rack", self.rack, "the replicas would be concentrated in fewer racks; add a node to the affected rack"),
            ("disk_space", self.disk_space, "no suitable broker has enough disk space; free up space or add a node"),
        ]
    }
}

impl Image {
    /// Returns the effect of losing each rack, in order of name. It is empty if no node has a rack. Otherwise the
    /// nodes without a rack count as one more rack, because they may all be in the same place.
    pub fn rack_losses(&self) -> Vec<RackLoss> {
        let mut racks = BTreeMap::<&str, Vec<BrokerId>>::new();
        for node in self.nodes() {
            racks.entry(node.rack.as_deref().unwrap_or_default()).or_default().push(node.id);
        }
        if racks.keys().all(|rack| rack.is_empty()) {
            return Vec::new();
        }
        racks.into_iter().map(|(rack, nodes)| self.rack_loss(rack, &nodes)).collect()
    }

    /// Returns the number of clients' partitions that have fewer replicas than intended, because too few brokers were
    /// available when they were created.
    pub fn partitions_awaiting_replicas(&self) -> u64 {
        let partitions = self.partitions().filter(|(key, _)| key.topic_id != AUDIT_TOPIC_ID);
        partitions.filter(|(_, partition)| partition.replication_factor() < partition.intended_replicas.into()).count()
            as u64
    }

    fn rack_loss(&self, rack: &str, nodes: &[BrokerId]) -> RackLoss {
        let remaining = self.voters().map(|voter| voter.node_id()).filter(|id| self.is_up(*id) && !nodes.contains(id));
        let keeps_majority = 2 * remaining.count() > self.voters().count();
        let mut loss = RackLoss { rack: rack.to_owned(), keeps_majority, offline: 0, under_min_isr: 0 };
        for topic in self.topics() {
            let min_isr = self.min_insync_replicas(topic);
            for partition in topic.partitions() {
                match StopEffect::without(nodes, partition, min_isr) {
                    Some(StopEffect::Offline) => loss.offline += 1,
                    Some(StopEffect::UnderMinIsr) => loss.under_min_isr += 1,
                    None => {}
                }
            }
        }
        loss
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::Encodable;
    use chronik_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

    use super::*;

    #[test]
    fn tagged_fields_have_pinned_bytes() {
        let request = DescribeQuorumRequest::default().with_include_redundancy(true);
        assert_eq!(request.to_bytes(1).unwrap()[..], [1, 1, 0xc8, 0x86, 1, 1, 1]);
        let response = DescribeQuorumResponse::default().with_redundancy(vec![9].into());
        assert_eq!(response.to_bytes(1).unwrap()[..], [0, 0, 1, 1, 0xc8, 0x86, 1, 2, 2, 9]);
    }

    #[test]
    fn report_has_pinned_bytes() {
        let report = Redundancy {
            racks: vec![RackLoss { rack: "a".to_owned(), keeps_majority: true, offline: 2, under_min_isr: 3 }],
            withheld: WithheldMoves { no_broker: 4, rack: 5, disk_space: 6 },
            partitions_awaiting_replicas: 7,
        };
        let bytes = [10, 9, 10, 1, b'a', 16, 1, 24, 2, 32, 3, 18, 6, 8, 4, 16, 5, 24, 6, 24, 7];
        assert_eq!(report.to_bytes(), bytes);
        assert_eq!(Redundancy::from_bytes(&bytes), Some(report));
        assert_eq!(Redundancy::from_bytes(&Redundancy::default().to_bytes()), Some(Redundancy::default()));
        assert_eq!(Redundancy::from_bytes(&[]), None);
    }
}
