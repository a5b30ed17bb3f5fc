//! Logs and counts the causes of metadata quorum elections, and describes the cause of an election that this node won.

use std::sync::atomic::Ordering;

use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::types::BrokerId;
use chronik_raft::{ElectionCause, MemberId};

use super::TICK_MS;
use crate::metrics::ElectionCounts;

/// The way in which a node's Raft engine started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The node was standalone, and has become the first member of the quorum.
    Founded,
    /// The node started for the first time after a forced recovery.
    Recovered,
    /// The node started with an existing log, or joined the quorum.
    Started,
}

/// This node's knowledge of why the quorum has no leader.
pub(super) struct Campaign {
    /// The first cause since this node last knew a leader.
    cause: Option<ElectionCause>,
    /// How this node started, until it has known a leader.
    origin: Option<Origin>,
}

impl Campaign {
    pub fn new(origin: Origin) -> Self {
        Campaign { cause: None, origin: Some(origin) }
    }

    pub fn observe(&mut self, cause: ElectionCause) {
        match cause {
            // These only say that an election continues, so an earlier cause explains more.
            ElectionCause::NoWinner | ElectionCause::LeaderTimeout { leader: None, .. } => {
                self.cause.get_or_insert(cause);
            }
            _ => self.cause = Some(cause),
        }
    }

    /// Ends the campaign because another node is the leader.
    pub fn concede(&mut self) {
        *self = Campaign { cause: None, origin: None };
    }

    /// Ends the campaign because this node is the active leader, and returns the reason for its election. Returns
    /// `None` if the campaign has already ended. `is_refused` returns whether a member refuses connections.
    pub fn win(&mut self, image: &Image, is_refused: impl Fn(&QuorumMember) -> bool) -> Option<String> {
        let cause = self.cause.take()?;
        let origin = self.origin.take();
        let member = |id| image.quorum().find(|member| member.member_id == id);
        let previous = |id| match member(id) {
            Some(member) => format!("The previous controller, node {},", member.node_id),
            None => "The previous controller".to_owned(),
        };
        Some(match (cause, origin) {
            (ElectionCause::LeadershipTransfer { from }, _) => {
                let circumstance = match member(from).and_then(|member| image.node(member.node_id())) {
                    Some(node) if node.fenced => " after it was fenced, as happens in a shutdown or a disk failure",
                    Some(node) if node.is_drained => " while it was drained",
                    _ => "",
                };
                format!("{} transferred the leadership{circumstance}.", previous(from))
            }
            (ElectionCause::LeaderTimeout { leader: Some(leader), ticks }, _) => {
                let refusal = if member(leader).is_some_and(is_refused) { " and refused connections" } else { "" };
                format!("{} did not respond for {} ms{refusal}.", previous(leader), ticks as u64 * TICK_MS)
            }
            (ElectionCause::LostMajority, _) => {
                "The node had resigned because it lost contact with a majority of the voters.".to_owned()
            }
            (ElectionCause::SoleVoter, Some(Origin::Founded)) => "The node formed the metadata quorum.".to_owned(),
            (ElectionCause::SoleVoter, Some(Origin::Recovered)) => {
                "An operator recovered the metadata quorum by force from this node.".to_owned()
            }
            (ElectionCause::SoleVoter, _) => "The node was the only voter.".to_owned(),
            (_, Some(_)) => "The node found no active controller after it started.".to_owned(),
            (_, None) => "An earlier election ended without a controller that the node could reach.".to_owned(),
        })
    }
}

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

#[cfg(test)]
mod tests {
    use chronik_metadata::Record;
    use chronik_protocol::types::{LeaderEpoch, Offset};

    use super::ElectionCause::{LeaderTimeout, LeadershipTransfer, LostMajority, NoWinner, SoleVoter};
    use super::*;

    const NO_LEADER: ElectionCause = LeaderTimeout { leader: None, ticks: 20 };

    fn win_after(campaign: &mut Campaign, causes: &[ElectionCause], is_refused: bool) -> String {
        let member = QuorumMember { member_id: 9, node_id: 3, role: QuorumMember::VOTER, ..QuorumMember::default() };
        let mut image = Image::default();
        image.apply(Offset(0), LeaderEpoch(1), &[Record::QuorumMember(member)]);
        causes.iter().for_each(|cause| campaign.observe(*cause));
        campaign.win(&image, |_| is_refused).unwrap_or_default()
    }

    #[test]
    fn reason_is_the_first_cause_since_the_last_known_leader() {
        let (campaign, timeout) = (&mut Campaign::new(Origin::Started), LeaderTimeout { leader: Some(9), ticks: 20 });
        let silence = "The previous controller, node 3, did not respond for 1000 ms";
        assert_eq!(win_after(campaign, &[NO_LEADER], false), "The node found no active controller after it started.");
        assert_eq!(win_after(campaign, &[], false), "");
        assert_eq!(win_after(campaign, &[timeout, NoWinner, NO_LEADER], false), format!("{silence}."));
        assert_eq!(win_after(campaign, &[timeout], true), format!("{silence} and refused connections."));
        assert!(win_after(campaign, &[LostMajority, NO_LEADER], false).contains("lost contact with a majority"));
        let transfer = win_after(campaign, &[LeadershipTransfer { from: 9 }], false);
        assert_eq!(transfer, "The previous controller, node 3, transferred the leadership.");
        campaign.observe(timeout);
        campaign.concede();
        assert!(win_after(campaign, &[NO_LEADER], false).starts_with("An earlier election ended"));
    }

    #[test]
    fn origin_explains_only_the_first_election_of_a_sole_voter() {
        for (origin, text) in [(Origin::Founded, "formed the metadata quorum"), (Origin::Recovered, "by force")] {
            let campaign = &mut Campaign::new(origin);
            assert!(win_after(campaign, &[SoleVoter], false).contains(text));
            assert_eq!(win_after(campaign, &[SoleVoter], false), "The node was the only voter.");
        }
    }
}
