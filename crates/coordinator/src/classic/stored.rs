//! Conversion between a classic group and its metadata record. The generation, members and assignments survive a
//! restart.

use std::collections::BTreeMap;

use chronik_metadata::record::{GroupMember, GroupRecord};

use super::member::{Member, Protocol};
use super::{ClassicGroup, ClassicSettings, ClassicState, Effects};

impl ClassicGroup {
    /// Returns the metadata log record that stores this group and its members. The group ID and the timestamp are left
    /// unset and are filled in when the record is written.
    pub(super) fn to_record(&self) -> GroupRecord {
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
        GroupRecord {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members_in_join_order().map(member).collect(),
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
        let mut static_members = BTreeMap::new();
        let mut members = BTreeMap::new();
        for (index, record) in stored.members.iter().cloned().enumerate() {
            if let Some(instance_id) = &record.instance_id {
                static_members.insert(instance_id.clone(), record.member_id.clone());
            }
            let mut member = Member {
                instance_id: record.instance_id,
                client_id: record.client_id,
                client_host: record.client_host,
                session_timeout_ms: record.session_timeout_ms,
                rebalance_timeout_ms: record.rebalance_timeout_ms,
                protocols: vec![Protocol { name: protocol.clone(), metadata: record.metadata }],
                assignment: record.assignment,
                join_order: index as u64 + 1,
                is_new: false,
                awaiting_join: None,
                awaiting_sync: None,
                must_sync: false,
                session_deadline_ms: 0,
            };
            member.renew_session(now_ms);
            members.insert(record.member_id, member);
        }
        ClassicGroup {
            state: if members.is_empty() { ClassicState::Empty } else { ClassicState::Stable },
            protocol_type: stored.protocol_type.clone(),
            generation: stored.generation,
            protocol: stored.protocol.clone(),
            leader: stored.leader.clone(),
            join_count: members.len() as u64,
            members,
            static_members,
            ..ClassicGroup::new(settings)
        }
    }
}
