//! Conversion between a classic group and its metadata record. The generation, members and assignments survive a
//! restart.

use chronik_metadata::record::{GroupMember, GroupRecord};

use super::member::{Member, Protocol};
use super::{ClassicGroup, ClassicSettings, ClassicState, Effects};

impl ClassicGroup {
    /// Returns the members in join order, with their metadata for the selected protocol.
    pub(super) fn member_records(&self) -> Vec<GroupMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let member = |(id, member): (&String, &Member)| GroupMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms: member.session_timeout_ms,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            metadata: member.metadata(protocol),
            assignment: member.assignment.clone(),
        };
        self.members_in_join_order().map(member).collect()
    }

    /// Returns the metadata log record that stores this group and its members. The group ID and the timestamp are left
    /// unset and are filled in when the record is written.
    pub(super) fn to_record(&self) -> GroupRecord {
        GroupRecord {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.member_records(),
            ..GroupRecord::default()
        }
    }

    /// Requests that the result of a rebalance be stored.
    pub(super) fn store_rebalance(&mut self, record: GroupRecord, out: &mut Effects) {
        self.reason_to_store.append(std::mem::take(&mut self.reason));
        out.store = Some(record);
    }

    /// Returns the reason for the rebalances that have produced an [`Effects::store`] since the last call, or an empty
    /// string if there were none. The caller stores it with the latest record.
    pub fn take_rebalance_reason(&mut self) -> String {
        std::mem::take(&mut self.reason_to_store).into_text()
    }

    /// Restores a group from its record. Every member gets a full session timeout starting at `now_ms`.
    pub fn restore(settings: ClassicSettings, stored: &GroupRecord, now_ms: i64) -> Self {
        let protocol = stored.protocol.clone().unwrap_or_default();
        let mut group = ClassicGroup {
            state: if stored.members.is_empty() { ClassicState::Empty } else { ClassicState::Stable },
            protocol_type: stored.protocol_type.clone(),
            generation: stored.generation,
            protocol: stored.protocol.clone(),
            leader: stored.leader.clone(),
            ..ClassicGroup::new(settings)
        };
        for record in &stored.members {
            let protocols = vec![Protocol { name: protocol.clone(), metadata: record.metadata.clone() }];
            group.restore_member(now_ms, record.clone(), protocols);
        }
        group
    }

    pub(super) fn restore_member(&mut self, now_ms: i64, record: GroupMember, protocols: Vec<Protocol>) {
        let member = Member {
            instance_id: record.instance_id,
            client_id: record.client_id,
            client_host: record.client_host,
            session_timeout_ms: record.session_timeout_ms,
            rebalance_timeout_ms: record.rebalance_timeout_ms,
            protocols,
            assignment: record.assignment,
            ..Member::default()
        };
        self.insert_member(record.member_id, member).renew_session(now_ms);
    }
}
