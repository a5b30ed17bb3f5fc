//! Adds the current leader and its endpoint to Produce and Fetch error responses, so that the client can retry without
//! a metadata refresh (KIP-951).

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_metadata::Image;
use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{ProduceResponse, fetch_response, produce_response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId};

use super::Context;
use crate::cluster::lifecycle::NodeEndpoint;
use crate::kafka::handlers::text;

/// The first Produce version whose error responses can name the current leader (KIP-951).
const FIRST_PRODUCE_WITH_HINTS: i16 = 10;
const FIRST_FETCH_WITH_HINTS: i16 = 16;

/// Collects the current leaders that one response redirects the client to (KIP-951), so that their endpoints can be
/// added to it.
struct LeaderHints {
    image: Arc<Image>,
    node_id: BrokerId,
    leader_ids: BTreeSet<BrokerId>,
}

impl LeaderHints {
    fn new(cx: &Context<'_>) -> Self {
        let image = cx.broker.controller.image();
        let node_id = cx.broker.settings.node_id();
        LeaderHints { image, node_id, leader_ids: BTreeSet::new() }
    }

    /// Returns the partition's leader and leader epoch from the latest image, if the error is about leadership and
    /// another broker is the leader.
    fn current_leader(
        &mut self,
        error_code: i16,
        (id, name): (TopicId, &str),
        index: PartitionId,
    ) -> Option<(BrokerId, LeaderEpoch)> {
        let leadership_errors = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch].map(ErrorCode::code);
        if !leadership_errors.contains(&error_code) {
            return None;
        }
        let topic = self.image.topic_by_id(id).or_else(|| self.image.topic(name))?;
        let state = topic.partition(index).filter(|state| state.leader >= 0 && state.leader != self.node_id)?;
        self.leader_ids.insert(state.leader);
        Some((state.leader, state.leader_epoch))
    }

    fn endpoints(self, cx: &Context<'_>) -> impl Iterator<Item = NodeEndpoint> {
        // Most responses do not name a new leader (KIP-951), so the endpoint lookup is usually skipped.
        let brokers = match self.leader_ids.is_empty() {
            true => Vec::new(),
            false => cx.broker.advertised.unfenced_brokers(&self.image, cx.origin),
        };
        brokers.into_iter().filter(move |broker| self.leader_ids.contains(&broker.id))
    }
}

fn endpoint_fields(node: NodeEndpoint) -> (BrokerId, StrBytes, i32, Option<StrBytes>) {
    (node.id, text(node.host), node.port.into(), node.rack.map(text))
}

pub(super) fn add_to_produce(cx: &Context<'_>, response: &mut ProduceResponse) {
    if cx.version() < FIRST_PRODUCE_WITH_HINTS {
        return;
    }
    let mut leaders = LeaderHints::new(cx);
    for topic in &mut response.responses {
        for partition in &mut topic.partition_responses {
            let leader = leaders.current_leader(
                partition.error_code,
                (topic.topic_id, &topic.name),
                PartitionId(partition.index),
            );
            if let Some((id, epoch)) = leader {
                partition.current_leader =
                    produce_response::LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch.0);
            }
        }
    }
    let endpoint = |node| {
        let (id, host, port, rack) = endpoint_fields(node);
        produce_response::NodeEndpoint::default().with_node_id(id).with_host(host).with_port(port).with_rack(rack)
    };
    response.node_endpoints = leaders.endpoints(cx).map(endpoint).collect();
}

pub(super) fn add_to_fetch(cx: &Context<'_>, response: &mut fetch_response::FetchResponse) {
    if cx.version() < FIRST_FETCH_WITH_HINTS {
        return;
    }
    let mut leaders = LeaderHints::new(cx);
    for topic in &mut response.responses {
        for partition in &mut topic.partitions {
            let leader = leaders.current_leader(
                partition.error_code,
                (topic.topic_id, &topic.topic),
                PartitionId(partition.partition_index),
            );
            if let Some((id, epoch)) = leader {
                partition.current_leader =
                    fetch_response::LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch.0);
            }
        }
    }
    let endpoint = |node| {
        let (id, host, port, rack) = endpoint_fields(node);
        fetch_response::NodeEndpoint::default().with_node_id(id).with_host(host).with_port(port).with_rack(rack)
    };
    response.node_endpoints = leaders.endpoints(cx).map(endpoint).collect();
}
