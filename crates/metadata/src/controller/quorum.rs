//! Who keeps the metadata log. One change at a time, so that two majorities always share a member (Ongaro 2014, 4.1).

use chronik_protocol::types::BrokerId;

use super::Draft;
use crate::error::{JoinQuorumError, UnregisterBrokerError};
use crate::image::Image;
use crate::record::{Endpoint, QuorumMember, Record};
use crate::request::{Activate, JoinQuorum, JoinedQuorum};

/// More voters make each commit slower, and five outlive the loss of two.
const MAX_VOTERS: usize = 5;

impl Image {
    fn voters(&self) -> impl Iterator<Item = &QuorumMember> {
        self.quorum().filter(|member| member.role == QuorumMember::VOTER)
    }

    /// Whether others share these metadata, and the node with this data directory, which has shared them, does not any more.
    pub fn has_removed(&self, directory_id: uuid::Uuid) -> bool {
        let mut members = self.quorum().peekable();
        members.peek().is_some() && !members.any(|member| member.directory_id.uuid() == directory_id)
    }

    /// Whether one more vote is of use. Two voters are worse off than one: without either, nothing goes on. So a second one comes only
    /// where a third is to follow, of those that are up. Members that are drained do not count: they are about to go, and others vote in
    /// their place.
    pub fn wants_voter(&self) -> bool {
        self.wants_voter_where(|member| self.is_up(member.node_id))
    }

    /// Whether more are to vote once all members are up.
    pub fn expects_voter(&self) -> bool {
        self.wants_voter_where(|_| true)
    }

    fn wants_voter_where(&self, counts: impl Fn(&QuorumMember) -> bool) -> bool {
        let stay = || self.quorum().filter(|member| !self.is_drained(member.node_id));
        let voters = stay().filter(|member| member.role == QuorumMember::VOTER).count();
        let learners = stay().filter(|member| member.role == QuorumMember::LEARNER && counts(member)).count();
        // One more than the most may vote for as long as it takes one that is drained to end.
        voters < MAX_VOTERS && self.voters().count() <= MAX_VOTERS && learners > voters % 2
    }

    /// Whether this member is to ask for a vote.
    pub fn wants_vote_of(&self, member: &QuorumMember) -> bool {
        member.role == QuorumMember::LEARNER && self.wants_voter() && !self.is_drained(member.node_id)
    }

    fn is_up(&self, node_id: BrokerId) -> bool {
        self.broker(node_id).is_some_and(|broker| !broker.fenced)
    }

    /// The voter without whose vote the others are better off: where votes are even and nobody is there who could make them odd. One that
    /// is drained comes first, then one that is down. The controller keeps its vote: where it alone is drained, another one leads soon.
    fn spare_voter(&self) -> Option<&QuorumMember> {
        let is_member = |id: BrokerId| self.quorum().any(|member| member.node_id == id);
        // A node that is no member is about to join anew, as with another disk.
        if self.voters().count() % 2 == 1 || self.expects_voter() || !self.brokers().all(|broker| is_member(broker.id))
        {
            return None;
        }
        let leads = |member: &QuorumMember| self.controller() == Some(member.node_id);
        let order = |member: &&QuorumMember| {
            (self.is_drained(member.node_id), !leads(member), !self.is_up(member.node_id), member.member_id)
        };
        self.voters().max_by_key(order).filter(|member| !leads(member))
    }
}

impl Draft<'_> {
    /// A new member learns first. It votes once it has the log and a vote is of use. A node that comes with another data directory is
    /// another member, and the one of before goes first. Where the controller was alone, its `own` node is.
    pub(super) fn join_quorum(&mut self, request: JoinQuorum, own: &Activate) -> Result<JoinedQuorum, JoinQuorumError> {
        let JoinQuorum { node_id: asked, directory_id, host, port, has_log, is_empty } = request;
        if self.image.quorum().next().is_none() {
            self.decide(vec![Record::QuorumMember(QuorumMember {
                member_id: self.offset as u64 + 1,
                node_id: own.node_id,
                directory_id: own.directory_id.into(),
                role: QuorumMember::VOTER,
                host: own.host.clone(),
                port: own.port.into(),
            })]);
            return Err(JoinQuorumError::Beginning);
        }
        let known = self.image.quorum().find(|member| member.directory_id.uuid() == directory_id).cloned();
        if known.is_none() && has_log {
            // Members alone ask with what they have: this one was removed meanwhile, and comes back only as a new one.
            return Err(JoinQuorumError::Removed(asked));
        }
        let node_id = match &known {
            Some(known) if asked != -1 && asked != known.node_id => {
                return Err(JoinQuorumError::OtherNode { found: known.node_id, asked });
            }
            Some(known) => known.node_id,
            // Only one process has an address: this one comes with another disk.
            None if asked == -1 => {
                let is_there = |endpoint: &Endpoint| (&endpoint.host, endpoint.port) == (&host, u32::from(port));
                let before = self.image.brokers().find(|broker| broker.endpoints.iter().any(is_there));
                before.map_or_else(|| self.unused_node_id(), |before| before.id)
            }
            None => asked,
        };
        // What the member of before had, this node may have no more: it was another one, with a vote of its own.
        let gone = match &known {
            Some(known) if !has_log => Some(known.clone()),
            Some(_) => None,
            None => self.image.quorum().find(|member| member.node_id == node_id).cloned(),
        };
        if let Some(gone) = gone {
            return Err(self.replace_member(gone, directory_id, is_empty));
        }
        if known.is_none() && is_empty {
            // After a recovery brokers are known of which none is a member.
            let forgotten = self.without_replicas_of(node_id, false);
            if !forgotten.is_empty() {
                self.decide(forgotten);
                return Err(JoinQuorumError::Replacing(node_id));
            }
        }
        let (member_id, role) = match &known {
            Some(known) if self.image.wants_vote_of(known) => (known.member_id, QuorumMember::VOTER),
            Some(known) => (known.member_id, known.role),
            None => (self.offset as u64 + 1, QuorumMember::LEARNER),
        };
        let member =
            QuorumMember { member_id, node_id, directory_id: directory_id.into(), role, host, port: port.into() };
        if known.as_ref() != Some(&member) {
            self.decide(vec![Record::QuorumMember(member)]);
        }
        let cluster_id = self.image.cluster_id().unwrap_or_default().to_owned();
        Ok(JoinedQuorum { cluster_id, node_id, member_id, members: self.image.quorum().cloned().collect() })
    }

    /// Above all that nodes have, so that none gets what another one had lately.
    fn unused_node_id(&self) -> BrokerId {
        let members = self.image.quorum().map(|member| member.node_id);
        members.chain(self.image.brokers().map(|broker| broker.id)).max().map_or(1, |highest| highest + 1)
    }

    /// The record by which a member goes whose node is gone for good. Those who are left have to be able to go on.
    pub(super) fn remove_member(&self, member: &QuorumMember) -> Result<Record, UnregisterBrokerError> {
        let left = || self.image.voters().filter(|voter| voter.member_id != member.member_id);
        let (up, voters) = (left().filter(|voter| self.image.is_up(voter.node_id)).count(), left().count());
        if member.role == QuorumMember::VOTER && up * 2 <= voters {
            return Err(UnregisterBrokerError::NoMajority { up, voters });
        }
        Ok(Record::QuorumMember(QuorumMember { role: QuorumMember::GONE, ..member.clone() }))
    }

    /// The change after which the quorum is stronger, without anybody asking for it.
    pub(super) fn settle_quorum(&self) -> Vec<Record> {
        let learns = |member: &QuorumMember| QuorumMember { role: QuorumMember::LEARNER, ..member.clone() };
        self.image.spare_voter().map(learns).map(Record::QuorumMember).into_iter().collect()
    }

    /// Removes a member whose node comes back without what it had. Not while it may live, nor while nobody could go on without it.
    fn replace_member(&mut self, gone: QuorumMember, by: uuid::Uuid, is_empty: bool) -> JoinQuorumError {
        let node_id = gone.node_id;
        let lives = self.image.broker(node_id).is_some_and(|broker| !broker.fenced) && gone.directory_id.uuid() != by;
        let voters = self.image.voters().count();
        let is_last = gone.role == QuorumMember::VOTER && voters == 1;
        if lives || is_last || self.image.controller() == Some(node_id) {
            return JoinQuorumError::Duplicate(node_id);
        }
        let forgotten = self.without_replicas_of(node_id, !is_empty && gone.directory_id.uuid() == by);
        if !forgotten.is_empty() {
            self.decide(forgotten);
            return JoinQuorumError::Replacing(node_id);
        }
        self.decide(vec![Record::QuorumMember(QuorumMember { role: QuorumMember::GONE, ..gone })]);
        JoinQuorumError::Replacing(node_id)
    }
}
