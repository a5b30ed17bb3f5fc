//! Logs and counts the causes of metadata quorum elections.

use std::sync::atomic::Ordering;

use chronik_consensus::{ElectionCause, MemberId};
use chronik_protocol::types::BrokerId;

use super::TICK_MS;
use crate::metrics::ElectionCounts;

/// Logs the `cause` of a metadata quorum election and increments its counter. `node` maps a Raft member ID to its node
/// ID.
pub(super) fn report(cause: ElectionCause, elections: &ElectionCounts, node: impl Fn(MemberId) -> Option<BrokerId>) {
    let name = |member| node(member).map_or_else(|| format!("member {member}"), |id| format!("node {id}"));
    let count = match cause {
        ElectionCause::LeaderTimeout { leader, ticks } => {
            let from =
                leader.map_or("any controller".to_owned(), |leader| format!("the controller ({})", name(leader)));
            let ms = ticks as u64 * TICK_MS;
            tracing::info!("starting a metadata quorum election: no message from {from} for {ms} ms");
            &elections.leader_timeout
        }
        // This is logged at debug level because it repeats for as long as a majority of voters is unreachable.
        ElectionCause::NoWinner => {
            tracing::debug!("retrying the metadata quorum election: the previous attempt produced no leader");
            &elections.no_winner
        }
        ElectionCause::LeadershipTransfer { from: previous_leader } => {
            tracing::info!(
                "starting a metadata quorum election: {} is transferring leadership to this node",
                name(previous_leader)
            );
            &elections.leadership_transfer
        }
        ElectionCause::SoleVoter => {
            tracing::info!("this node became the metadata quorum leader because it is the only voter");
            &elections.sole_voter
        }
        // This also happens when a whole cluster stops. The broker warns if it stays without a controller.
        ElectionCause::LostMajority => {
            tracing::info!(
                "this node resigned as the metadata quorum leader: it lost contact with a majority of voters"
            );
            &elections.lost_majority
        }
    };
    count.fetch_add(1, Ordering::Relaxed);
}
