//! Rebalancing of classic groups: the join phase, leader election and protocol selection.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::error::ErrorCode;

use super::member::Member;
use super::{ClassicGroup, ClassicResponse, ClassicState, Effects, JoinDeadline};
use crate::MemberTimeout;
use crate::reason::Change;

/// Minimum extension of the join phase if the group has only static members and none of them has rejoined.
const MIN_JOIN_EXTENSION_MS: i64 = 1000;

impl ClassicGroup {
    /// Starts a rebalance, unless the group is already waiting for its members to join. Then completes the join phase
    /// if all members have joined or the join deadline has passed.
    pub(crate) fn start_or_advance_rebalance(&mut self, now_ms: i64, out: &mut Effects) {
        match self.state {
            ClassicState::Empty | ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.begin_rebalance(now_ms, out)
            }
            ClassicState::PreparingRebalance => {}
            ClassicState::Dead => return,
        }
        self.complete_join_if_all_joined(now_ms, out);
        self.end_join_if_due(now_ms, out);
    }

    fn begin_rebalance(&mut self, now_ms: i64, out: &mut Effects) {
        if self.state == ClassicState::CompletingRebalance {
            self.drop_assignment(now_ms, ErrorCode::RebalanceInProgress, out);
        }
        for replacement in std::mem::take(&mut self.replacements) {
            if let Some(member) = self.members.get_mut(&replacement.member_id) {
                member.await_join(now_ms, replacement.waiter);
            }
        }
        self.sync_deadline = None;
        for member in self.members.values_mut() {
            member.must_sync = false;
        }
        let timeout_ms = self.rebalance_timeout_ms();
        let delay_ms = self.settings.initial_rebalance_delay_ms;
        self.join_deadline = Some(if self.state == ClassicState::Empty {
            let remaining_ms = (timeout_ms - delay_ms).max(0);
            JoinDeadline::Initial { at_ms: now_ms + delay_ms, remaining_ms, new_members: false }
        } else {
            JoinDeadline::Rebalance(now_ms + timeout_ms)
        });
        self.state = ClassicState::PreparingRebalance;
    }

    /// Discards the assignment that is being written, if any, and fails waiting SyncGroup requests with `error`. Those
    /// members get a full session timeout to rejoin. [`Member::assignment`] keeps its previous value, because a
    /// cooperative member continues to consume those partitions.
    pub(super) fn drop_assignment(&mut self, now_ms: i64, error: ErrorCode, out: &mut Effects) {
        self.storing = None;
        for member in self.members.values_mut() {
            if let Some(waiter) = member.awaiting_sync.take() {
                out.respond(Some(waiter), ClassicResponse::Sync(Err(error)));
                member.renew_session(now_ms);
            }
        }
    }

    /// Returns the largest rebalance timeout of any member.
    fn rebalance_timeout_ms(&self) -> i64 {
        self.members.values().map(|member| i64::from(member.rebalance_timeout_ms)).max().unwrap_or(0)
    }

    pub(super) fn note_new_member(&mut self) {
        if let Some(JoinDeadline::Initial { new_members, .. }) = &mut self.join_deadline {
            *new_members = true;
        }
    }

    pub(super) fn complete_join_if_all_joined(&mut self, now_ms: i64, out: &mut Effects) {
        if self.state != ClassicState::PreparingRebalance
            || !matches!(self.join_deadline, Some(JoinDeadline::Rebalance(_)))
        {
            return;
        }
        let all_joined = self.members.values().all(|member| member.awaiting_join.is_some());
        if all_joined && self.pending.is_empty() {
            self.complete_join(now_ms, out);
        }
    }

    /// Ends the join phase and starts the next generation.
    pub(super) fn complete_join(&mut self, now_ms: i64, out: &mut Effects) {
        self.join_deadline = None;
        self.remove_absent();
        if !self.members.is_empty() && !self.elect_leader() {
            // Only static members remain and none has rejoined, so the group has no leader yet and the join phase
            // cannot complete.
            let timeout_ms = self.rebalance_timeout_ms().max(MIN_JOIN_EXTENSION_MS);
            self.join_deadline = Some(JoinDeadline::Rebalance(now_ms + timeout_ms));
            return;
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        if self.members.is_empty() {
            self.become_empty(out);
            return;
        }
        self.protocol = self.select_protocol();
        self.state = ClassicState::CompletingRebalance;
        for (id, member) in self.members.iter().filter(|(_, member)| member.awaiting_join.is_some()) {
            let joined = self.join_response(id, Some(id) == self.leader.as_ref());
            out.respond(member.awaiting_join, ClassicResponse::Join(joined));
        }
        for member in self.members.values_mut() {
            member.awaiting_join = None;
            member.renew_session(now_ms);
            member.is_new = false;
            member.must_sync = true;
        }
        self.sync_deadline = Some(now_ms + self.rebalance_timeout_ms());
    }

    /// Removes the dynamic members that did not rejoin. Static members stay until their sessions expire.
    fn remove_absent(&mut self) {
        let absent = |member: &Member| member.awaiting_join.is_none() && member.instance_id.is_none();
        let leader_absent = self.leader.as_ref().and_then(|id| self.members.get(id)).is_none_or(absent);
        for (id, member) in self.members.extract_if(.., |_, member| absent(member)) {
            let change = Change::TimedOut(MemberTimeout::Rebalance);
            self.reason.add_member([&id, &member.client_id, &member.client_host], change, "");
        }
        if leader_absent {
            self.leader = None;
        }
    }

    /// Keeps the current leader if it has rejoined, and otherwise elects the oldest member that has. Returns false if
    /// no member has rejoined.
    fn elect_leader(&mut self) -> bool {
        let joined = |member: &Member| member.awaiting_join.is_some();
        if self.leader.as_ref().and_then(|id| self.members.get(id)).is_some_and(joined) {
            return true;
        }
        let first = self.members_in_join_order().find(|(_, member)| joined(member)).map(|(id, _)| id.clone());
        let Some(first) = first else { return false };
        self.leader = Some(first);
        true
    }

    pub(super) fn become_empty(&mut self, out: &mut Effects) {
        self.state = ClassicState::Empty;
        self.protocol = None;
        self.leader = None;
        self.sync_deadline = None;
        self.join_deadline = None;
        self.store_rebalance(self.to_record(), out);
    }

    /// Selects the group's protocol. Each member votes for its most preferred protocol that all members support, and
    /// ties are broken by name.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let common = self.common_protocols();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(protocol) = member.protocols.iter().find(|protocol| common.contains(protocol.name.as_str())) {
                *votes.entry(&protocol.name).or_default() += 1;
            }
        }
        let winner = votes.iter().max_by_key(|(name, count)| (**count, std::cmp::Reverse(**name)));
        winner.map(|(name, _)| (*name).to_owned())
    }

    /// Returns the names of the protocols that all members support.
    pub(super) fn common_protocols(&self) -> BTreeSet<&str> {
        let mut supporters: BTreeMap<&str, usize> = BTreeMap::new();
        for (members_before, member) in self.members.values().enumerate() {
            for protocol in &member.protocols {
                let count = supporters.entry(&protocol.name).or_default();
                // Counts the members that support each protocol. The condition skips a protocol that an earlier member
                // lacks, and one that this member has already listed.
                if *count == members_before {
                    *count += 1;
                }
            }
        }
        supporters.into_iter().filter(|(_, count)| *count == self.members.len()).map(|(name, _)| name).collect()
    }
}
