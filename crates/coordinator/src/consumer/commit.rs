//! Validation of OffsetCommit and OffsetFetch requests for consumer groups.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{PartitionId, TopicId};

use super::ConsumerGroup;
use super::member::Member;

/// The partitions for which a client may commit offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitScope {
    /// The client may commit offsets for all partitions.
    All,
    /// The client may commit only the partitions for which [`ConsumerGroup::is_assigned_since`] is true, because its
    /// request has an old member epoch. Other partitions are rejected with this error code.
    AssignedOnly(ErrorCode),
}

impl ConsumerGroup {
    /// Validates an offset commit and returns the partitions that it may include. A consumer that is not a member
    /// (epoch -1) may commit only while the group is empty. `supports_epochs` is true for OffsetCommit v9+.
    ///
    /// # Errors
    ///
    /// Returns `UNKNOWN_MEMBER_ID` if the member does not exist, `UNSUPPORTED_VERSION` if a consumer protocol member
    /// uses an older request version, `STALE_MEMBER_EPOCH` (`ILLEGAL_GENERATION` for a classic member) if `epoch` is
    /// ahead of the member's, and `COORDINATOR_NOT_AVAILABLE` if the group is dead.
    pub fn check_commit(&self, member_id: &str, epoch: i32, supports_epochs: bool) -> Result<CommitScope, ErrorCode> {
        if self.dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        if epoch < 0 && self.members.is_empty() {
            return Ok(CommitScope::All);
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !supports_epochs && member.classic.is_none() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let stale = epoch_mismatch_error(member);
        match epoch.cmp(&member.epoch) {
            std::cmp::Ordering::Equal => Ok(CommitScope::All),
            std::cmp::Ordering::Greater => Err(stale),
            std::cmp::Ordering::Less => Ok(CommitScope::AssignedOnly(stale)),
        }
    }

    /// Validates an offset commit for `partitions` in a transaction (KIP-447). A producer need not name a member.
    ///
    /// # Errors
    ///
    /// Returns `UNKNOWN_MEMBER_ID` if the named member does not exist, `ILLEGAL_GENERATION` if it may not commit all of
    /// the partitions in `epoch`, and `COORDINATOR_NOT_AVAILABLE` if the group is dead.
    pub fn check_transactional_commit(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        epoch: i32,
        mut partitions: impl Iterator<Item = (TopicId, PartitionId)>,
    ) -> Result<(), ErrorCode> {
        if !self.dead && epoch < 0 && member_id.is_empty() && instance_id.is_none() {
            return Ok(());
        }
        let is_allowed = match self.check_commit(member_id, epoch, true) {
            Ok(CommitScope::All) => true,
            Ok(CommitScope::AssignedOnly(_)) => {
                partitions.all(|(topic_id, partition)| self.is_assigned_since(member_id, epoch, topic_id, partition))
            }
            // Producers do not know this error code.
            Err(ErrorCode::StaleMemberEpoch) => false,
            Err(error) => return Err(error),
        };
        if is_allowed { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    /// Returns whether the member still owns a partition that was assigned to it in `epoch` or earlier.
    pub fn is_assigned_since(&self, member_id: &str, epoch: i32, topic_id: TopicId, partition: PartitionId) -> bool {
        let assignment_epoch =
            self.members.get(member_id).and_then(|member| member.assignment_epoch(topic_id, partition));
        assignment_epoch.is_some_and(|assignment_epoch| assignment_epoch <= epoch)
    }

    /// Validates an OffsetFetch request. A request without a member ID and epoch is always allowed.
    ///
    /// # Errors
    ///
    /// Returns `UNKNOWN_MEMBER_ID` if the member does not exist, and `STALE_MEMBER_EPOCH` (`ILLEGAL_GENERATION` for a
    /// classic member) if `epoch` is not the member's epoch.
    pub fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(member_id.unwrap_or_default()).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.epoch { Ok(()) } else { Err(epoch_mismatch_error(member)) }
    }
}

/// Returns the error code for an epoch mismatch, which depends on the member's protocol.
fn epoch_mismatch_error(member: &Member) -> ErrorCode {
    if member.classic.is_some() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
