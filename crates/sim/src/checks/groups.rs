//! Checks one consumer group's partition assignments and offset commits: no acknowledged commit is lost, stale
//! generations have no effect, and a partition has at most one owner (G1 to G3 in docs/internals/testing.md).

use std::collections::BTreeMap;

use super::register::Register;

/// The committed offset reported for a partition that has no commit.
const NO_OFFSET: i64 = -1;

/// The session timeout of group members, in milliseconds.
pub const SESSION_TIMEOUT_MS: u64 = 2_000;

/// A generation or member epoch, ordered across deletions of the group. As in Kafka, a group without members and
/// offsets is deleted, and its next member starts the numbering again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation {
    /// How often the group had been deleted before this generation.
    pub deletions: usize,
    pub number: i32,
}

/// The assignments and committed offsets of one consumer group. All times are in simulated milliseconds.
#[derive(Default)]
pub struct GroupHistory {
    committed: BTreeMap<i32, Register>,
    assigned: BTreeMap<(Generation, i32), String>,
    owners: BTreeMap<i32, Owner>,
}

struct Owner {
    member_id: String,
    generation: Generation,
    /// The time at which the member sent its last successful SyncGroup or Heartbeat request.
    last_heartbeat_ms: u64,
    has_revoked: bool,
}

impl GroupHistory {
    /// Returns the model that tracks which committed offsets a read of `partition` may return.
    pub fn committed(&mut self, partition: i32) -> &mut Register {
        let name = || format!("G1: the committed offset of partition {partition}");
        self.committed.entry(partition).or_insert_with(|| Register::new(name(), NO_OFFSET))
    }

    /// Records that a member was assigned `partition` in response to a request sent at `sent_ms`.
    ///
    /// # Errors
    ///
    /// Describes the violation if the partition now has two owners: another member was assigned it in the same
    /// generation, or the previous owner has not revoked it and still has a live session.
    pub fn record_assignment(
        &mut self,
        partition: i32,
        member_id: &str,
        generation: Generation,
        sent_ms: u64,
        now_ms: u64,
    ) -> Result<(), String> {
        let assigned = self.assigned.entry((generation, partition)).or_insert_with(|| member_id.to_owned());
        if assigned != member_id {
            return Err(format!(
                "G3: partition {partition} is assigned to both {assigned} and {member_id} in generation {}",
                generation.number
            ));
        }
        let previous = self.owners.get(&partition);
        if previous.is_some_and(|previous| previous.generation > generation) {
            // The partition has already been assigned in a later generation, so this assignment is ignored. The member
            // finds out when its next commit is rejected.
            return Ok(());
        }
        let still_owns = |previous: &&Owner| {
            previous.member_id != member_id
                && !previous.has_revoked
                && now_ms < previous.last_heartbeat_ms + SESSION_TIMEOUT_MS
        };
        let violation = previous.filter(still_owns).map(|previous| {
            format!(
                "G3: partition {partition} was assigned to {member_id} at {now_ms} ms, but member {} has not revoked \
                 it",
                previous.member_id
            )
        });
        let owner =
            Owner { member_id: member_id.to_owned(), generation, last_heartbeat_ms: sent_ms, has_revoked: false };
        self.owners.insert(partition, owner);
        violation.map_or(Ok(()), Err)
    }

    /// Records that a member's heartbeat, sent at `sent_ms`, succeeded.
    pub fn record_heartbeat(&mut self, member_id: &str, sent_ms: u64) {
        for owner in self.owners.values_mut().filter(|owner| owner.member_id == member_id) {
            owner.last_heartbeat_ms = sent_ms;
        }
    }

    /// Records that a member has revoked one partition.
    pub fn record_partition_revocation(&mut self, partition: i32, member_id: &str) {
        if let Some(owner) = self.owners.get_mut(&partition).filter(|owner| owner.member_id == member_id) {
            owner.has_revoked = true;
        }
    }

    /// Records that a member has revoked all of its partitions.
    pub fn record_revocation(&mut self, member_id: &str) {
        for owner in self.owners.values_mut().filter(|owner| owner.member_id == member_id) {
            owner.has_revoked = true;
        }
    }
}

/// Checks the error code returned for an offset commit that was sent with the stale generation `generation`.
///
/// # Errors
///
/// Describes the violation if the commit was accepted.
pub fn check_stale_commit(generation: i32, error: i16) -> Result<(), String> {
    if error == 0 {
        Err(format!("G2: an offset commit with stale generation {generation} was accepted"))
    } else {
        Ok(())
    }
}
