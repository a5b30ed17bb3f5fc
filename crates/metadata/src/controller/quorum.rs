//! Manages the membership of the metadata quorum. Membership changes one member at a time, so the old and new
//! majorities always overlap (Ongaro 2014, section 4.1).

use std::collections::BTreeSet;

use chronik_protocol::types::BrokerId;

use super::{Controller, EntryBuilder};
use crate::error::{JoinQuorumError, UnregisterBrokerError};
use crate::image::Image;
use crate::record::{Endpoint, QuorumMember, Record};
use crate::request::{Activate, DiskState, JoinQuorum, JoinedQuorum};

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
    /// Returns whether the cluster has a metadata quorum and no member has this data directory ID. For a node that had
    /// joined the quorum, this means that it was removed.
    pub fn is_removed_from_quorum(&self, directory_id: uuid::Uuid) -> bool {
        let mut members = self.quorum().peekable();
        members.peek().is_some() && !members.any(|member| member.directory_id.uuid() == directory_id)
    }

    pub(crate) fn is_up(&self, node_id: BrokerId) -> bool {
        self.node(node_id).is_some_and(|broker| !broker.fenced)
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
        let JoinQuorum { node_id: requested, directory_id, host, port, has_log, is_empty, is_broker_only, .. } =
            request;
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
        let up = remaining().filter(|voter| self.image.is_up(voter.node_id())).count();
        let voters = remaining().count();
        if member.role == QuorumMember::VOTER && up * 2 <= voters {
            return Err(UnregisterBrokerError::NoMajority { up, voters });
        }
        Ok(Record::QuorumMember(QuorumMember { role: QuorumMember::REMOVED, ..member.clone() }))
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
        let is_alive = self.image.is_up(node_id) && replaced.directory_id.uuid() != new_directory_id;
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
