//! Members that lose flushed entries. As in the broker, such a member never starts again, and the leader replaces it
//! with a new member (`docs/decisions/quorum.md`).

use bytes::Bytes;
use chronik_protocol::types::Offset;
use chronik_raft::{MemberId, Role};

use super::{CheckResult, Disk, Simulation, change};

impl Disk {
    pub(super) fn log_end(&self) -> Offset {
        self.base.offset + 1 + self.entries.len() as i64
    }

    pub(super) fn has_lost_entries(&self) -> bool {
        self.log_end() < self.recorded_end
    }
}

impl Simulation {
    /// Runs like [`Simulation::run`], while a minority of the members loses entries. Membership changes only to replace
    /// those members and to reach the given number of `voters`. Returns the number of losses.
    pub fn run_with_lost_entries(&mut self, voters: usize) -> Result<usize, String> {
        self.target_voters = Some(voters);
        self.run()?;
        Ok(self.lost.len())
    }

    /// Crashes a random member and truncates its log, unless the other voters might then not be a majority.
    pub(super) fn lose_entries(&mut self) {
        let members = self.states.last().expect("the initial entries are committed").members.clone();
        let voters = members.values().filter(|role| **role == Role::Voter).count();
        let (lost, intact): (Vec<MemberId>, Vec<MemberId>) =
            members.keys().copied().partition(|id| self.lost.contains(id));
        let intact: Vec<_> = intact.into_iter().filter_map(|id| self.index_of(id)).collect();
        // A member that remembers an older membership could depend on the vote of the member that is lost.
        let is_settled = intact.iter().all(|at| self.nodes[*at].disk.restore(Offset::MAX).0.members == members);
        if !is_settled || 2 * (lost.len() + 1) >= voters {
            return;
        }
        let at = intact[self.random_below(intact.len())];
        self.crash(at);
        let disk = &self.nodes[at].disk;
        let recorded_entries = disk.recorded_end - disk.base.offset - 1;
        if recorded_entries > 0 {
            let (id, kept) = (self.nodes[at].id, self.random_below(recorded_entries as usize));
            self.nodes[at].disk.entries.truncate(kept);
            self.lost.push(id);
            self.record(format_args!("node {id} loses all but {kept} of its log entries"));
        }
    }

    /// Returns the membership change that removes a lost member, or else moves toward `target` voters. `end` is the
    /// offset at which it is proposed.
    pub(super) fn replacement(&self, members: &[(MemberId, Role)], target: usize, end: Offset) -> Option<Bytes> {
        let lost = members.iter().find(|(id, _)| self.lost.contains(id));
        let observer = members.iter().find(|(_, role)| *role == Role::Observer);
        let has_joined =
            |id: MemberId| self.index_of(id).is_some_and(|at| self.nodes[at].state.members.contains_key(&id));
        match (lost, observer) {
            (Some((id, _)), _) => Some(change(0, *id)),
            (None, Some((id, _))) => has_joined(*id).then(|| change(2, *id)),
            (None, None) => (members.len() < target).then(|| change(1, end.0 as u64 + 1)),
        }
    }

    /// Checks that exactly the members that have lost entries can tell so from their disks.
    pub(super) fn check_loss_detection(&self) -> CheckResult {
        let is_wrong = |at: &usize| {
            let node = &self.nodes[*at];
            self.index_of(node.id) == Some(*at) && node.disk.has_lost_entries() != self.lost.contains(&node.id)
        };
        match (0..self.nodes.len()).find(is_wrong) {
            Some(at) => Err(format!("node {} confuses a crash with a loss of entries", self.nodes[at].id)),
            None => Ok(()),
        }
    }
}
