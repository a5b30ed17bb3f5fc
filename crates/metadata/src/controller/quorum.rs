//! Manages the membership of the metadata quorum. Membership changes one member at a time, so the old and new
//! majorities always overlap (Ongaro 2014, section 4.1).

use std::collections::BTreeSet;

use chronik_protocol::types::BrokerId;

use super::{Controller, EntryBuilder};
use crate::error::{JoinQuorumError, UnregisterBrokerError};
use crate::feature_level::Feature;
use crate::image::Image;
use crate::record::{Endpoint, QuorumMember, Record};
use crate::request::{Activate, DiskState, JoinQuorum, JoinedQuorum};

/// The maximum number of voters. Five voters tolerate two failures, and more would slow down every commit.
const MAX_VOTERS: usize = 5;

impl Controller {
    /// Returns whether an entry can be committed only with the help of a voter whose disk is full.
    pub fn needs_full_disk(&self) -> bool {
        let is_full = |id| self.last_heartbeat(id).is_some_and(|heartbeat| heartbeat.disk == DiskState::Full);
        let voters = || self.pending_image.voters().map(|voter| voter.node_id());
        let healthy = voters().filter(|id| !is_full(*id) && !self.sessions.unreachable.contains(id));
        voters().any(is_full) && 2 * healthy.count() <= voters().count()
    }
}

impl Image {
    pub(crate) fn voters(&self) -> impl Iterator<Item = &QuorumMember> {
        self.quorum().filter(|member| member.role == QuorumMember::VOTER)
    }

    /// Returns whether the cluster has a metadata quorum and no member has this data directory ID. For a node that had
    /// joined the quorum, this means that it was removed.
    pub fn is_removed_from_quorum(&self, directory_id: uuid::Uuid) -> bool {
        let mut members = self.quorum().peekable();
        members.peek().is_some() && !members.any(|member| member.directory_id.uuid() == directory_id)
    }

    /// Returns whether an observer should be promoted to voter.
    ///
    /// Four voters tolerate no more failures than three, so a promotion to an even count happens only if a second
    /// unfenced observer can be promoted next. Members that should not vote are not counted.
    pub fn needs_voter(&self) -> bool {
        self.needs_voter_among(|member| self.is_up(member.node_id()))
    }

    /// Returns whether an observer would need to be promoted to voter if all quorum members were unfenced.
    pub fn needs_voter_when_all_up(&self) -> bool {
        self.needs_voter_among(|_| true)
    }

    fn needs_voter_among(&self, is_candidate: impl Fn(&QuorumMember) -> bool) -> bool {
        let eligible = || self.quorum().filter(|member| self.may_vote(member));
        let voters = eligible().filter(|member| member.role == QuorumMember::VOTER).count();
        let observers =
            eligible().filter(|member| member.role == QuorumMember::OBSERVER && is_candidate(member)).count();
        // The quorum may exceed `MAX_VOTERS` by one, so that a new voter can be promoted before a voter that should
        // not vote is demoted.
        voters < MAX_VOTERS && self.voters().count() <= MAX_VOTERS && observers > voters % 2
    }

    /// Returns whether `member` is an observer that should request promotion to voter.
    pub fn should_promote(&self, member: &QuorumMember) -> bool {
        member.role == QuorumMember::OBSERVER && self.needs_voter() && self.may_vote(member)
    }

    /// Returns whether `member` is eligible to be a voter: it has the controller role and is not drained. A voter that
    /// loses its eligibility keeps voting until another node replaces it.
    pub fn may_vote(&self, member: &QuorumMember) -> bool {
        !member.is_broker_only && !self.is_drained(member.node_id())
    }

    fn is_up(&self, node_id: BrokerId) -> bool {
        self.node(node_id).is_some_and(|broker| !broker.fenced)
    }

    /// Returns the voter to demote to observer if the number of voters is even and no promotion can make it odd.
    /// Prefers a voter that should not vote, then a fenced one. Never returns the active controller, which can be
    /// demoted only after another node has taken over.
    fn voter_to_demote(&self) -> Option<&QuorumMember> {
        let is_member = |id: BrokerId| self.quorum().any(|member| member.node_id() == id);
        // An even number of voters is normally made odd by demoting one. This is skipped while a registered broker is
        // missing from the quorum: that broker is about to rejoin, for example with a new disk, and can be promoted
        // instead.
        if self.voters().count() % 2 == 1
            || self.needs_voter_when_all_up()
            || !self.nodes().all(|node| is_member(node.id))
        {
            return None;
        }
        let is_controller = |member: &QuorumMember| self.controller() == Some(member.node_id());
        let order = |member: &&QuorumMember| {
            (!self.may_vote(member), !is_controller(member), !self.is_up(member.node_id()), member.member_id)
        };
        self.voters().max_by_key(order).filter(|member| !is_controller(member))
    }
}

impl EntryBuilder<'_> {
    /// Handles a node's request to join the metadata quorum: adds it as an observer, updates its address, or promotes
    /// it to voter once it has caught up and a voter is needed.
    ///
    /// Two cases need a preparatory step and return an error, after which the node retries:
    /// - The controller was standalone. Its own node (`local`) is first recorded as the only voter.
    /// - The node has a new data directory and counts as a new member. The old member with its node ID is removed
    ///   first.
    pub(super) fn join_quorum(
        &mut self,
        request: JoinQuorum,
        local: &Activate,
    ) -> Result<JoinedQuorum, JoinQuorumError> {
        let JoinQuorum { node_id: requested, directory_id, host, port, has_log, is_empty, .. } = request;
        let is_broker_only = request.is_broker_only && self.image.supports(Feature::NodeRoles);
        if self.image.quorum().next().is_none() {
            self.add_unchecked(vec![Record::QuorumMember(QuorumMember {
                member_id: self.offset.0 as u64 + 1,
                node_id: local.node_id.0,
                directory_id: local.directory_id.into(),
                role: QuorumMember::VOTER,
                host: local.host.clone(),
                port: local.port.into(),
                is_broker_only: false,
            })]);
            return Err(JoinQuorumError::QuorumInitializing);
        }
        let existing = self.image.quorum().find(|member| member.directory_id.uuid() == directory_id).cloned();
        if existing.is_none() && has_log {
            // `has_log` means that the joining node was once admitted to the quorum. It is not a member now, so it must
            // have been removed. It can rejoin only as a new member.
            return Err(JoinQuorumError::Removed(requested));
        }
        let node_id = match &existing {
            Some(existing) if requested != BrokerId::NONE && requested != existing.node_id() => {
                return Err(JoinQuorumError::NodeIdMismatch { found: existing.node_id(), requested });
            }
            Some(existing) => existing.node_id(),
            // Only one process can listen on an address, so a broker registered with this address is the same node with
            // a new disk.
            None if requested == -1 => {
                let has_same_address =
                    |endpoint: &Endpoint| (&endpoint.host, endpoint.port) == (&host, u32::from(port));
                let previous = self.image.nodes().find(|broker| broker.endpoints.iter().any(has_same_address));
                previous.map_or_else(|| self.unused_node_id(), |previous| previous.id)
            }
            None => requested,
        };
        // A node that lost its metadata log also lost its Raft vote, so it must not continue under its old member ID.
        let replaced = match &existing {
            Some(existing) if !has_log => Some(existing.clone()),
            Some(_) => None,
            None => self.image.quorum().find(|member| member.node_id() == node_id).cloned(),
        };
        if let Some(replaced) = replaced {
            return Err(self.replace_member(replaced, directory_id, is_empty));
        }
        if existing.is_none() && is_empty {
            // After a forced recovery of the metadata quorum, brokers that are no longer quorum members can still be in
            // ISRs. If such a node rejoins with an empty disk, it must first be removed from those ISRs.
            let isr_removals = self.isr_removal_records(node_id, false);
            if !isr_removals.is_empty() {
                self.add_unchecked(isr_removals);
                return Err(JoinQuorumError::Replacing(node_id));
            }
        }
        let (member_id, role) = match &existing {
            Some(existing) if !is_broker_only && self.image.should_promote(existing) => {
                (existing.member_id, QuorumMember::VOTER)
            }
            Some(existing) => (existing.member_id, existing.role),
            None => (self.offset.0 as u64 + 1, QuorumMember::OBSERVER),
        };
        let member = QuorumMember {
            member_id,
            node_id: node_id.0,
            directory_id: directory_id.into(),
            role,
            host,
            port: port.into(),
            is_broker_only,
        };
        if existing.as_ref() != Some(&member) {
            self.add_unchecked(vec![Record::QuorumMember(member)]);
        }
        let cluster_id = self.image.cluster_id().unwrap_or_default().to_owned();
        Ok(JoinedQuorum { cluster_id, node_id, member_id, members: self.image.quorum().cloned().collect() })
    }

    /// Returns a node ID above all IDs in use, which avoids reusing a lower ID that was recently freed. If
    /// there is no such ID, returns the lowest free one.
    fn unused_node_id(&self) -> BrokerId {
        let members = self.image.quorum().map(|member| member.node_id());
        let used: BTreeSet<_> = members.chain(self.image.nodes().map(|broker| broker.id)).collect();
        let lowest_free = || (1..i32::MAX).map(BrokerId).find(|id| !used.contains(id));
        used.last()
            .and_then(|highest| highest.0.checked_add(1))
            .map(BrokerId)
            .or_else(lowest_free)
            .unwrap_or(BrokerId(1))
    }

    /// Returns the record that removes a decommissioned node from the metadata quorum. Removing a voter fails unless a
    /// majority of the remaining voters is unfenced.
    pub(super) fn remove_member(&self, member: &QuorumMember) -> Result<Record, UnregisterBrokerError> {
        let remaining = || self.image.voters().filter(|voter| voter.member_id != member.member_id);
        let (up, voters) = (remaining().filter(|voter| self.image.is_up(voter.node_id())).count(), remaining().count());
        if member.role == QuorumMember::VOTER && up * 2 <= voters {
            return Err(UnregisterBrokerError::NoMajority { up, voters });
        }
        Ok(Record::QuorumMember(QuorumMember { role: QuorumMember::REMOVED, ..member.clone() }))
    }

    /// Returns the record that demotes a voter to make the number of voters odd, or no record if none should be
    /// demoted.
    pub(super) fn demotion_records(&self) -> Vec<Record> {
        let demote = |member: &QuorumMember| QuorumMember { role: QuorumMember::OBSERVER, ..member.clone() };
        self.image.voter_to_demote().map(demote).map(Record::QuorumMember).into_iter().collect()
    }

    /// Takes the next step in removing the quorum member of a node that has rejoined without its metadata log: first
    /// from ISRs, then from the quorum. Returns the error to send to that node. Removes nothing if the member may still
    /// be running, is the only voter, or is the active controller.
    fn replace_member(
        &mut self,
        replaced: QuorumMember,
        new_directory_id: uuid::Uuid,
        is_empty: bool,
    ) -> JoinQuorumError {
        let node_id = replaced.node_id();
        let is_alive = self.image.node(node_id).is_some_and(|broker| !broker.fenced)
            && replaced.directory_id.uuid() != new_directory_id;
        let voters = self.image.voters().count();
        let is_last = replaced.role == QuorumMember::VOTER && voters == 1;
        if is_alive || is_last || self.image.controller() == Some(node_id) {
            return JoinQuorumError::Duplicate(node_id);
        }
        let has_records = !is_empty && replaced.directory_id.uuid() == new_directory_id;
        let isr_removals = self.isr_removal_records(node_id, has_records);
        if !isr_removals.is_empty() {
            self.add_unchecked(isr_removals);
            return JoinQuorumError::Replacing(node_id);
        }
        self.add_unchecked(vec![Record::QuorumMember(QuorumMember { role: QuorumMember::REMOVED, ..replaced })]);
        if !has_records {
            self.add_unchecked(self.lost_disk_abort_records(node_id));
        }
        JoinQuorumError::Replacing(node_id)
    }
}
