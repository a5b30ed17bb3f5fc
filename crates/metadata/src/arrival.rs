//! Decides whether a client's request has outlived the role in which a node received it (`docs/decisions/failover.md`).
//!
//! The client of such a request may have retried it on another node and continued, so it must not take effect.

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::Image;

/// What a node knew before a client's request reached its socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The node that received the request.
    pub node_id: BrokerId,
    /// The offset of a metadata image that shows the node's roles at that time.
    pub offset: Offset,
    /// The epoch in which the node was the active controller, or `None` if it was not.
    pub controller_epoch: Option<LeaderEpoch>,
}

impl Arrival {
    /// The arrival of a request at a node that is still starting.
    pub const BEFORE_START: Arrival =
        Arrival { node_id: BrokerId::NONE, offset: Offset::UNKNOWN, controller_epoch: None };

    /// Returns whether the node has coordinated a group or a transactional ID ever since.
    pub fn still_coordinates(&self, image: &Image, id: &str) -> bool {
        image.is_coordinator_since(self.node_id, id, self.offset)
    }

    /// Returns whether the node has been fenced or removed since, which sends its clients to other brokers.
    pub fn precedes_fencing(&self, image: &Image) -> bool {
        image.node(self.node_id).is_none_or(|node| node.fenced_offset > self.offset)
    }

    /// Returns whether the node may still forward an administrative request to the controller of `epoch`.
    pub fn may_forward(&self, image: &Image, epoch: LeaderEpoch) -> bool {
        let is_reelected = image.controller() == Some(self.node_id)
            && self.controller_epoch.is_some_and(|own| own.saturating_add(1) == epoch);
        // A drained controller resigns voluntarily, so its clients are still waiting for its responses.
        let was_replaced =
            self.controller_epoch.is_some_and(|own| own != epoch) && !is_reelected && !image.is_drained(self.node_id);
        !was_replaced && !self.precedes_fencing(image)
    }
}
