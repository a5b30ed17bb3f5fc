//! The classic group's side of online migration to and from the consumer protocol (KIP-848).

use bytes::Bytes;
use chronik_metadata::record::GroupRecord;
use chronik_protocol::error::ErrorCode;

use super::member::{Member, Protocol};
use super::{CONSUMER, ClassicGroup, ClassicSettings, ClassicState, Effects};

/// A classic protocol member that is carried over when its group is upgraded or downgraded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigratingMember {
    /// The member ID.
    pub member_id: String,
    /// The `group.instance.id`, if the member is static.
    pub instance_id: Option<String>,
    /// The client ID.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The session timeout from the member's JoinGroup request.
    pub session_timeout_ms: i32,
    /// The rebalance timeout from the member's JoinGroup request.
    pub rebalance_timeout_ms: i32,
    /// The protocols that the member supports, with their metadata.
    pub protocols: Vec<Protocol>,
    /// The member's assignment, in the consumer protocol's embedded format (`ConsumerProtocolAssignment`).
    pub assignment: Bytes,
}

impl ClassicGroup {
    /// Returns the members in join order, each with the selected protocol first in its list. Returns `None` if the
    /// group is dead or its protocol type is not `consumer`.
    pub fn migrating_members(&self) -> Option<Vec<MigratingMember>> {
        if self.state == ClassicState::Dead || self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let to_migrating = |(id, member): (&String, &Member)| {
            let mut protocols = member.protocols.clone();
            protocols.sort_by_key(|protocol| Some(&protocol.name) != self.protocol.as_ref());
            MigratingMember {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_timeout_ms: member.session_timeout_ms,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                protocols,
                assignment: member.assignment.clone(),
            }
        };
        Some(self.members_in_join_order().map(to_migrating).collect())
    }

    /// Shuts this group down after an upgrade. Waiting requests get `REBALANCE_IN_PROGRESS`, so that their members
    /// rejoin the new consumer group.
    pub fn finish_upgrade(&mut self, out: &mut Effects) {
        self.shut_down(ErrorCode::RebalanceInProgress, out);
    }

    /// Creates a `Stable` group from the members of a downgraded consumer group, keeping their assignments, and
    /// requests that it be stored.
    pub fn from_downgrade(
        settings: ClassicSettings,
        now_ms: i64,
        generation: i32,
        members: Vec<MigratingMember>,
        out: &mut Effects,
    ) -> Self {
        let mut group = ClassicGroup::new(settings);
        group.state = ClassicState::Stable;
        group.protocol_type = Some(CONSUMER.to_owned());
        group.generation = generation;
        for migrating in members {
            group.join_count += 1;
            if let Some(instance_id) = &migrating.instance_id {
                group.static_members.insert(instance_id.clone(), migrating.member_id.clone());
            }
            group.leader.get_or_insert_with(|| migrating.member_id.clone());
            let mut member = Member {
                instance_id: migrating.instance_id,
                client_id: migrating.client_id,
                client_host: migrating.client_host,
                session_timeout_ms: migrating.session_timeout_ms,
                rebalance_timeout_ms: migrating.rebalance_timeout_ms,
                protocols: migrating.protocols,
                assignment: migrating.assignment,
                join_order: group.join_count,
                is_new: false,
                awaiting_join: None,
                awaiting_sync: None,
                must_sync: false,
                session_deadline_ms: 0,
            };
            member.renew_session(now_ms);
            group.members.insert(migrating.member_id, member);
        }
        group.protocol = group.select_protocol();
        out.store = Some(group.to_record());
        group
    }

    /// Returns the record of a classic group without members.
    pub fn empty_record() -> GroupRecord {
        GroupRecord::default()
    }
}
