//! The classic group's side of online migration to and from the consumer protocol (KIP-848).

use chronik_metadata::record::GroupMember;
use chronik_protocol::error::ErrorCode;

use super::member::{Member, Protocol};
use super::{CONSUMER, ClassicGroup, ClassicSettings, ClassicState, Effects};

/// A classic protocol member that is carried over when its group is upgraded or downgraded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigratingMember {
    /// The member's properties. Its assignment has the embedded format (`ConsumerProtocolAssignment`).
    pub record: GroupMember,
    /// The protocols that the member supports. Their metadata applies instead of that in `record`.
    pub protocols: Vec<Protocol>,
}

impl ClassicGroup {
    /// Returns the members in join order, each with the selected protocol first in its list. Returns `None` if the
    /// group is dead or its protocol type is not `consumer`.
    pub fn migrating_members(&self) -> Option<Vec<MigratingMember>> {
        if self.state == ClassicState::Dead || self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let to_migrating = |((_, member), record): ((_, &Member), _)| {
            let mut protocols = member.protocols.clone();
            protocols.sort_by_key(|protocol| Some(&protocol.name) != self.protocol.as_ref());
            MigratingMember { record, protocols }
        };
        Some(self.members_in_join_order().zip(self.member_records()).map(to_migrating).collect())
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
        for MigratingMember { record, protocols } in members {
            group.leader.get_or_insert_with(|| record.member_id.clone());
            group.restore_member(now_ms, record, protocols);
        }
        group.protocol = group.select_protocol();
        out.store = Some(group.to_record());
        group
    }
}
