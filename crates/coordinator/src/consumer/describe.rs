//! Read-only descriptions of a consumer group and its members, for ConsumerGroupDescribe.

use chronik_metadata::record::ConsumerMember;

use super::member::{Member, partitions};
use super::stored::to_store;
use super::{Assignment, AssignmentWithEpochs, BrokerView, ConsumerGroup, ConsumerState};

/// The description of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerSummary {
    /// The group's state.
    pub state: ConsumerState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    /// The name of the group's server-side assignor.
    pub assignor: &'static str,
    /// The members, ordered by member ID.
    pub members: Vec<ConsumerMemberSummary>,
}

/// The description of a consumer group member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerMemberSummary {
    /// The member's stored state, without the group ID.
    pub record: ConsumerMember,
    /// The partitions that the member owns, including those pending revocation.
    pub assignment: Assignment,
    /// The member's target assignment.
    pub target: Assignment,
}

impl ConsumerGroup {
    /// Describes the group and its members.
    pub fn summary(&self, view: &BrokerView) -> ConsumerSummary {
        ConsumerSummary {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch,
            assignor: self.assignor(view).name(),
            members: self.members.iter().map(|(id, member)| self.member_summary(id, member)).collect(),
        }
    }

    /// Returns each member's ID, epoch and `[assigned, pending revocation]` partitions, ordered by member ID.
    pub fn member_partitions(&self) -> impl Iterator<Item = (&str, i32, [&AssignmentWithEpochs; 2])> {
        self.members.iter().map(|(id, member)| (id.as_str(), member.epoch, [&member.assigned, &member.revoking]))
    }

    fn member_summary(&self, member_id: &str, member: &Member) -> ConsumerMemberSummary {
        let mut assignment = partitions(&member.assigned);
        for (topic_id, revoking) in partitions(&member.revoking) {
            assignment.entry(topic_id).or_default().extend(revoking);
        }
        ConsumerMemberSummary {
            record: to_store("", member_id.to_owned(), member),
            assignment,
            target: self.targets.get(member_id).map(|target| Assignment::clone(target)).unwrap_or_default(),
        }
    }
}
