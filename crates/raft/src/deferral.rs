//! Decides when the leader sends deferrable entries to an observer (`docs/decisions/quorum.md`).
//!
//! The leader defers entries by closing the observer's flow control window. That only delays messages to a member that
//! no commit depends on, so it cannot affect safety.

use std::collections::{BTreeMap, BTreeSet};

use raft::{ProgressState, Raft, StateRole};

use crate::store::Store;
use crate::types::MemberId;

/// The maximum number of unacknowledged messages with entries that a member is sent.
pub(crate) const MAX_INFLIGHT_MESSAGES: usize = 64;
/// The number of deferred entries at which the leader sends them without waiting for its heartbeat. It keeps the lag of
/// a healthy observer below the threshold of the alert.
const MAX_DEFERRED_ENTRIES: u64 = 256;
/// The number of heartbeats for which nothing is deferred for an observer that has waited for the log.
const EXPEDITED_HEARTBEATS: u8 = 5;

/// The leader's record of what it may defer, and for which observers.
#[derive(Default)]
pub(crate) struct Deferral {
    /// The term and index of the last entry that is not deferrable, if deferrable entries follow it.
    last_urgent: Option<(u64, u64)>,
    /// The remaining number of heartbeats of each expedited observer, which is never 0.
    expedited: BTreeMap<MemberId, u8>,
    /// The members whose flow control window is closed.
    paused: BTreeSet<MemberId>,
    is_heartbeat_due: bool,
}

impl Deferral {
    /// Records that the leader of `term` has appended entries after `previous_index`.
    pub fn on_append(&mut self, term: u64, previous_index: u64, is_deferrable: bool) {
        let last_urgent = self.last_urgent_index(term).unwrap_or(previous_index);
        self.last_urgent = is_deferrable.then_some((term, last_urgent));
    }

    pub fn on_tick(&mut self, raft: &Raft<Store>) {
        if raft.state == StateRole::Leader && raft.heartbeat_elapsed() == 0 {
            self.is_heartbeat_due = true;
            self.expedited.retain(|_, heartbeats| {
                *heartbeats -= 1;
                *heartbeats > 0
            });
        }
    }

    pub fn expedite(&mut self, raft: &Raft<Store>, member: MemberId) {
        if raft.state == StateRole::Leader && raft.prs().conf().learners().contains(&member) {
            self.expedited.insert(member, EXPEDITED_HEARTBEATS);
        }
    }

    /// Sends the deferred entries that are due, and pauses exactly the observers that can wait.
    pub fn update(&mut self, raft: &mut Raft<Store>) {
        let is_heartbeat_due = std::mem::take(&mut self.is_heartbeat_due);
        let observers = raft.prs().conf().learners().iter().copied();
        let can_wait: BTreeSet<_> = observers.filter(|observer| self.can_wait(raft, *observer)).collect();

        for member in &self.paused {
            let Some(progress) = raft.prs().get(*member) else { continue };
            let log_end = raft.raft_log.last_index() + 1;
            let is_batch_full = log_end.saturating_sub(progress.next_idx) >= MAX_DEFERRED_ENTRIES;
            if is_heartbeat_due || is_batch_full || !can_wait.contains(member) {
                resume(raft, *member);
            }
        }

        for member in &can_wait {
            raft.adjust_max_inflight_msgs(*member, 0);
        }
        self.paused = can_wait;
    }

    fn last_urgent_index(&self, current_term: u64) -> Option<u64> {
        self.last_urgent.filter(|(term, _)| *term == current_term).map(|(_, index)| index)
    }

    /// Returns whether `observer` is not expedited and has confirmed the commit of every entry that is not deferrable.
    fn can_wait(&self, raft: &Raft<Store>, observer: MemberId) -> bool {
        let Some(progress) = raft.prs().get(observer) else { return false };
        raft.state == StateRole::Leader
            && progress.state == ProgressState::Replicate
            && self.last_urgent_index(raft.term).is_some_and(|index| progress.committed_index >= index)
            && !self.expedited.contains_key(&observer)
    }
}

/// Opens the flow control window of `member`, and sends it the entries and the commit index that it lacks.
fn resume(raft: &mut Raft<Store>, member: MemberId) {
    raft.adjust_max_inflight_msgs(member, MAX_INFLIGHT_MESSAGES);
    let last_index = raft.raft_log.last_index();
    let Some(progress) = raft.prs().get(member) else { return };
    if raft.state != StateRole::Leader || progress.committed_index >= last_index {
        return;
    }

    // The first message may have no entries. It then carries the commit index, and reveals a lost message.
    let mut next_index = progress.next_idx;
    loop {
        raft.send_append(member);
        match raft.prs().get(member).map(|progress| progress.next_idx) {
            Some(next) if next > next_index && next <= last_index => next_index = next,
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests;
