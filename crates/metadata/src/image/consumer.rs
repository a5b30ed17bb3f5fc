//! The stored state of a consumer group (KIP-848): its epochs, members and target assignments.

use std::sync::Arc;

use imbl::OrdMap;
use prost::Message;

use crate::record::{ConsumerGroupRecord, ConsumerMember, ConsumerTarget, Record, RemoveConsumerMembers};

/// The stored state of a consumer group (KIP-848), excluding its committed offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    epochs: ConsumerGroupRecord,
    members: OrdMap<Arc<str>, Arc<ConsumerMember>>,
    targets: OrdMap<Arc<str>, Arc<ConsumerTarget>>,
}

impl ConsumerGroup {
    /// Returns the record with the group epoch and the target assignment epoch.
    pub fn epochs(&self) -> &ConsumerGroupRecord {
        &self.epochs
    }

    /// Returns all members in order of member ID.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &ConsumerMember> {
        self.members.values().map(|member| &**member)
    }

    /// Returns the target assignments in order of member ID.
    pub fn targets(&self) -> impl Iterator<Item = &ConsumerTarget> {
        self.targets.values().map(|target| &**target)
    }

    pub(super) fn put(&mut self, r: &ConsumerGroupRecord) {
        self.epochs = r.clone();
    }

    pub(super) fn put_member(&mut self, r: &ConsumerMember) {
        self.members.insert(r.member_id.as_str().into(), Arc::new(r.clone()));
    }

    pub(super) fn put_target(&mut self, r: &ConsumerTarget) {
        self.targets.insert(r.member_id.as_str().into(), Arc::new(r.clone()));
    }

    pub(super) fn remove_members(&mut self, r: &RemoveConsumerMembers) {
        for member_id in &r.member_ids {
            self.members.remove(member_id.as_str());
            self.targets.remove(member_id.as_str());
        }
    }

    /// Visits the records that reproduce this group.
    pub(super) fn for_each_record(&self, visit: &mut impl FnMut(&Record)) {
        visit(&Record::ConsumerGroup(self.epochs.clone()));
        self.members().for_each(|member| visit(&Record::ConsumerMember(member.clone())));
        self.targets().for_each(|target| visit(&Record::ConsumerTarget(target.clone())));
    }

    /// Estimates memory use in bytes, assuming that a record's heap data takes twice its encoded size.
    pub(super) fn memory_bytes(&self) -> usize {
        const ENTRY_OVERHEAD: usize = 64;
        let members = self.members().map(|member| ENTRY_OVERHEAD + size_of_val(member) + 2 * member.encoded_len());
        let targets = self.targets().map(|target| ENTRY_OVERHEAD + size_of_val(target) + 2 * target.encoded_len());
        size_of::<Self>() + self.epochs.group_id.len() + members.sum::<usize>() + targets.sum::<usize>()
    }
}
