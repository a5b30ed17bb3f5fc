//! Chooses the voters of the metadata quorum: an odd number of nodes, spread over the racks
//! (`docs/decisions/operations.md`).
//!
//! If the quorum needs more voters, observers request their promotion. If an observer would be a better voter than a
//! current one, the controller promotes it first and then demotes the other, so the exchange costs no fault tolerance.

use std::collections::BTreeSet;

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::BrokerId;

use crate::image::Image;
use crate::record::{QuorumMember, Record};

/// The maximum number of voters. Five voters tolerate two failures, and more would slow down every commit.
const MAX_VOTERS: usize = 5;
/// The smallest number of voters that tolerates a failure.
const MIN_TOLERANT_VOTERS: usize = 3;
/// The time in milliseconds after its heartbeat within which a node is promoted. A dead voter could cost the majority.
const PROMOTION_WINDOW_MS: u64 = 200;

impl Image {
    /// Returns the quorum members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &QuorumMember> {
        self.quorum().filter(|member| member.role == QuorumMember::VOTER)
    }

    /// Returns whether `member` is eligible to be a voter: it has the controller role and is not drained. A voter that
    /// loses its eligibility keeps voting until another node replaces it.
    pub fn may_vote(&self, member: &QuorumMember) -> bool {
        !member.is_broker_only && !self.is_drained(member.node_id())
    }

    /// Returns whether an observer would need to be promoted to voter if all quorum members were unfenced.
    pub fn needs_voter_when_all_up(&self) -> bool {
        VoterChoice::new(self, &BTreeSet::new(), |_| true).needs_voter()
    }

    /// Returns whether `member` is an observer that should request promotion to voter, because the quorum needs one and
    /// no unfenced observer is in a rack with fewer voters.
    pub fn should_promote(&self, member: &QuorumMember) -> bool {
        if member.role != QuorumMember::OBSERVER || !self.may_vote(member) {
            return false;
        }
        let lost = BTreeSet::new();
        let choice = VoterChoice::new(self, &lost, |id| self.is_up(id));
        let staying = choice.eligible_voters();
        let peers = |observer| choice.rack_peers(observer, &staying);
        choice.needs_voter() && choice.observers.iter().all(|other| peers(member) <= peers(other))
    }

    /// Returns the next promotion or demotion that the controller makes on its own initiative. The `lost` nodes have
    /// been offline for `broker.replacement.timeout.ms`, and the `healthy` ones can take on more work. `silence_ms`
    /// returns the time since a node's last heartbeat.
    pub(super) fn voter_change(
        &self,
        lost: &BTreeSet<BrokerId>,
        healthy: &BTreeSet<BrokerId>,
        silence_ms: impl Fn(BrokerId) -> u64,
    ) -> Option<Record> {
        let (member, role) = VoterChoice::new(self, lost, |id| self.is_up(id)).next_change(healthy)?;
        // The active controller can be demoted only after another node has taken over.
        let is_controller = self.controller() == Some(member.node_id());
        let may_have_died = role == QuorumMember::VOTER && silence_ms(member.node_id()) > PROMOTION_WINDOW_MS;
        (!is_controller && !may_have_died).then(|| Record::QuorumMember(QuorumMember { role, ..member.clone() }))
    }
}

/// The current voters, and the observers that could join them.
struct VoterChoice<'a> {
    image: &'a Image,
    lost: &'a BTreeSet<BrokerId>,
    voters: Vec<&'a QuorumMember>,
    observers: Vec<&'a QuorumMember>,
}

impl<'a> VoterChoice<'a> {
    fn new(image: &'a Image, lost: &'a BTreeSet<BrokerId>, is_candidate: impl Fn(BrokerId) -> bool) -> Self {
        let observers = image.quorum().filter(|member| member.role == QuorumMember::OBSERVER);
        let observers = observers.filter(|member| image.may_vote(member) && is_candidate(member.node_id())).collect();
        VoterChoice { image, lost, voters: image.voters().collect(), observers }
    }

    fn eligible_voters(&self) -> Vec<&'a QuorumMember> {
        self.voters.iter().copied().filter(|voter| self.image.may_vote(voter)).collect()
    }

    /// Returns whether the quorum should grow. Four voters tolerate no more failures than three, so it grows to an even
    /// count only if a second observer can be promoted next.
    fn needs_voter(&self) -> bool {
        let eligible = self.eligible_voters().len();
        // The quorum may exceed its size by one, so that an ineligible voter can be replaced before it is demoted.
        let is_below = |size| eligible < size && self.voters.len() <= size;
        self.observers.len() > eligible % 2 && is_below(MAX_VOTERS) && is_below(self.max_voters())
    }

    /// Returns [`MAX_VOTERS`], unless only a smaller quorum survives the loss of any rack. That is the case if two of
    /// three racks have a single node. Once such a node is lost, the other nodes are needed as voters.
    fn max_voters(&self) -> usize {
        let best = self.best(MAX_VOTERS, [&self.eligible_voters()[..], &self.observers].concat());
        let needs_fewer = best.len() == MAX_VOTERS
            && !self.survives_rack_loss(&best)
            && self.survives_rack_loss(&best[..MIN_TOLERANT_VOTERS])
            && !best[..MIN_TOLERANT_VOTERS].iter().any(|voter| self.lost.contains(&voter.node_id()));
        if needs_fewer { MIN_TOLERANT_VOTERS } else { MAX_VOTERS }
    }

    /// Returns the member whose role should change, and its new role.
    fn next_change(&self, healthy: &BTreeSet<BrokerId>) -> Option<(&'a QuorumMember, i32)> {
        let count = self.voters.len();
        let is_ideal = |voter: &&QuorumMember| {
            self.image.may_vote(voter)
                && !self.lost.contains(&voter.node_id())
                && self.rack_peers(voter, &self.voters) == 0
        };
        if self.needs_voter() {
            // Observers request their promotion themselves, but they do not know which nodes are lost.
            let observers = self.observers.iter().filter(|observer| healthy.contains(&observer.node_id()));
            let best = observers.min_by_key(|observer| self.rack_peers(observer, &self.voters))?;
            return (!self.lost.is_empty()).then_some((best, QuorumMember::VOTER));
        }
        if count % 2 == 1 && self.voters.iter().all(is_ideal) {
            return None;
        }
        let ranked = self.best(count, self.voters.clone());
        let (worst, others) = ranked.split_last()?;
        let is_lost = |member: &QuorumMember| self.lost.contains(&member.node_id());
        let is_healthy = |member: &QuorumMember| healthy.contains(&member.node_id());
        if count.is_multiple_of(2) {
            let is_better_without = count > MIN_TOLERANT_VOTERS
                && (is_lost(worst) || self.survives_rack_loss(others) && !self.survives_rack_loss(&ranked));
            return (is_better_without || !self.expects_voter()).then_some((worst, QuorumMember::OBSERVER));
        }
        // The remaining changes are optional, so they wait while a voter is restarting or has a bad disk.
        if !ranked.iter().all(|voter| is_healthy(voter) || is_lost(voter)) {
            return None;
        }
        if count > self.max_voters() && others.iter().all(|voter| is_healthy(voter)) {
            return Some((worst, QuorumMember::OBSERVER));
        }
        let candidates = self.observers.iter().filter(|observer| is_healthy(observer)).chain(&self.voters);
        let best = self.best(count, candidates.copied().collect());
        let better = best.into_iter().find(|member| member.role == QuorumMember::OBSERVER)?;
        Some((better, QuorumMember::VOTER))
    }

    /// Returns whether a node that is fenced, or that is about to rejoin with a new disk, will make an even number of
    /// voters odd.
    fn expects_voter(&self) -> bool {
        let is_member = |id| self.image.quorum().any(|member| member.node_id() == id);
        let is_rejoining = self.image.nodes().any(|node| !is_member(node.id));
        self.image.needs_voter_when_all_up() || is_rejoining && self.voters.len() < MAX_VOTERS
    }

    /// Returns the `count` most useful voters among `candidates`, best first. Racks matter more than liveness, so a
    /// rack keeps a vote during its outage. Ties go to the current voters, so a good quorum does not change.
    fn best(&self, count: usize, mut candidates: Vec<&'a QuorumMember>) -> Vec<&'a QuorumMember> {
        let mut chosen = Vec::new();
        while chosen.len() < count {
            let cost = |index: &usize| {
                let member = candidates[*index];
                let id = member.node_id();
                let merit = (!self.image.may_vote(member), self.rack_peers(member, &chosen), self.lost.contains(&id));
                let is_observer = member.role == QuorumMember::OBSERVER;
                (merit, is_observer, self.image.controller() != Some(id), !self.image.is_up(id), member.member_id)
            };
            let Some(index) = (0..candidates.len()).min_by_key(cost) else { break };
            chosen.push(candidates.swap_remove(index));
        }
        chosen
    }

    fn survives_rack_loss(&self, voters: &[&QuorumMember]) -> bool {
        voters.iter().all(|voter| 2 * (1 + self.rack_peers(voter, voters)) < voters.len())
    }

    fn rack_peers(&self, member: &QuorumMember, among: &[&QuorumMember]) -> usize {
        if is_injected(Fault::VotersIgnoreRacks) {
            return 0;
        }
        self.image.rack_peers(member.node_id(), among.iter().map(|other| other.node_id()))
    }
}
