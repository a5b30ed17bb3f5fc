//! The in-memory log storage that raft-rs reads from. It retains the recent entries that followers may still need, and
//! the index and term of the last discarded entry.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::Bytes;
use chronik_protocol::types::Offset;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot as RaftSnapshot, SnapshotMetadata};
use raft::{Error, GetEntriesContext, RaftState, Ready, Result, Storage, StorageError, util};

use crate::types::{LogEntry, MemberChange, MemberId, RestoredState, Role, Snapshot, Vote, epoch, index, offset, term};

/// The approximate memory used by an entry in addition to its payload, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 200;
/// The size of the entries that are retained although no member is known to need them. Only the leader knows how far
/// the others are, so these entries let a new leader serve a follower that is slightly behind.
const SPARE_BYTES: usize = 4 << 20;

pub(crate) struct Store {
    /// The index and term of the entry just before the first retained entry.
    last_compacted: (u64, u64),
    entries: VecDeque<Entry>,
    bytes: usize,
    hard_state: HardState,
    members: ConfState,
    /// The snapshot for followers whose next entry is no longer retained.
    snapshot: Option<RaftSnapshot>,
    needs_snapshot: Cell<bool>,
}

/// Builds a raft-rs entry at the given (index, term). The payload of a membership change is stored in `context` instead
/// of `data`.
pub(crate) fn raft_entry(position: (u64, u64), value: Bytes, parse_change: fn(&[u8]) -> Option<MemberChange>) -> Entry {
    let mut entry = Entry { index: position.0, term: position.1, ..Entry::default() };
    if parse_change(&value).is_some() {
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry.context = value;
    } else {
        entry.data = value;
    }
    entry
}

pub(crate) fn value_of(entry: &Entry) -> Bytes {
    match entry.get_entry_type() {
        EntryType::EntryNormal => entry.data.clone(),
        _ => entry.context.clone(),
    }
}

pub(crate) fn log_entry(entry: &Entry) -> LogEntry {
    LogEntry { offset: offset(entry.index), epoch: epoch(entry.term), value: value_of(entry) }
}

pub(crate) fn vote_of(hard_state: &HardState) -> Vote {
    Vote {
        epoch: epoch(hard_state.term),
        voted_for: Some(hard_state.vote).filter(|id| *id != raft::INVALID_ID),
        commit_end: Offset(hard_state.commit as i64),
    }
}

pub(crate) fn conf_state(members: &[(MemberId, Role)]) -> ConfState {
    let with_role = |role| members.iter().filter(move |(_, member_role)| *member_role == role).map(|(id, _)| *id);
    ConfState::from((with_role(Role::Voter), with_role(Role::Observer)))
}

pub(crate) fn members_of(conf_state: &ConfState) -> Vec<(MemberId, Role)> {
    let voters = conf_state.voters.iter().map(|id| (*id, Role::Voter));
    let mut members: Vec<_> = voters.chain(conf_state.learners.iter().map(|id| (*id, Role::Observer))).collect();
    members.sort_unstable();
    members
}

pub(crate) fn snapshot_of(snapshot: &RaftSnapshot) -> Snapshot {
    let metadata = snapshot.get_metadata();
    Snapshot {
        offset: offset(metadata.index),
        epoch: epoch(metadata.term),
        members: members_of(metadata.get_conf_state()),
        bytes: snapshot.data.clone(),
    }
}

pub(crate) fn raft_snapshot(snapshot: &Snapshot) -> RaftSnapshot {
    let mut raft_snapshot = RaftSnapshot { data: snapshot.bytes.clone(), ..RaftSnapshot::default() };
    let metadata = raft_snapshot.mut_metadata();
    (metadata.index, metadata.term) = (index(snapshot.offset), term(snapshot.epoch));
    metadata.set_conf_state(conf_state(&snapshot.members));
    raft_snapshot
}

fn entry_size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + ENTRY_OVERHEAD_BYTES
}

impl Store {
    pub fn new(restored: RestoredState, parse_change: fn(&[u8]) -> Option<MemberChange>) -> Self {
        let RestoredState { vote, applied, members, log_start, prev_epoch, entries } = restored;
        let entry = |entry: LogEntry| raft_entry((index(entry.offset), term(entry.epoch)), entry.value, parse_change);
        let entries: VecDeque<_> = entries.into_iter().map(entry).collect();
        let last_compacted = (index(log_start - 1), if log_start == 0 { 0 } else { term(prev_epoch) });
        let last = entries.back().map_or(last_compacted.0, |entry| entry.index);
        // A leader appends a membership change only after applying the previous one, so every change in the log except
        // the last is committed. The commit index is advanced accordingly, because a node that is two changes behind
        // could rely on a majority that does not overlap the current one.
        let changes = entries.iter().rev().filter(|entry| entry.get_entry_type() == EntryType::EntryConfChangeV2);
        let implied_commit = changes.map(|entry| entry.index).nth(1).unwrap_or(0);
        let latest_term = term(vote.epoch).max(entries.back().map_or(last_compacted.1, |entry| entry.term));
        let hard_state = HardState {
            term: latest_term,
            // A vote is only valid for the epoch in which it was cast.
            vote: vote.voted_for.filter(|_| term(vote.epoch) == latest_term).unwrap_or(raft::INVALID_ID),
            commit: (vote.commit_end.0 as u64).max(index(applied)).max(implied_commit).min(last),
            ..HardState::default()
        };
        let bytes = entries.iter().map(entry_size).sum();
        let members = conf_state(&members);
        Store { last_compacted, entries, bytes, hard_state, members, snapshot: None, needs_snapshot: Cell::new(false) }
    }

    /// Makes the snapshot and entries in `ready` visible to raft-rs, whether or not they are durable yet.
    pub fn apply_ready(&mut self, ready: &Ready, hard_state: HardState) {
        self.hard_state = hard_state;
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata();
            self.last_compacted = (metadata.index, metadata.term);
            self.entries.clear();
            self.bytes = 0;
            self.members = metadata.get_conf_state().clone();
            self.snapshot = None;
        }
        let Some(first) = ready.entries().first() else { return };
        let kept = (first.index - self.last_compacted.0 - 1) as usize;
        self.bytes -= self.entries.drain(kept..).map(|entry| entry_size(&entry)).sum::<usize>();
        self.bytes += ready.entries().iter().map(entry_size).sum::<usize>();
        self.entries.extend(ready.entries().iter().cloned());
    }

    /// Returns the approximate memory used by the retained entries, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn set_members(&mut self, members: ConfState) {
        self.members = members;
    }

    /// Discards the oldest entries until at most `retained_bytes` remain, or at most [`SPARE_BYTES`] if no member needs
    /// them because they end at the index `replicated`. Entries after the index `applied` are never discarded.
    pub fn trim(&mut self, applied: u64, replicated: u64, retained_bytes: usize) {
        while let Some(first) = self.entries.front().filter(|first| first.index <= applied)
            && (self.bytes > retained_bytes || first.index <= replicated && self.bytes > SPARE_BYTES)
        {
            self.last_compacted = (first.index, first.term);
            self.bytes -= entry_size(first);
            self.entries.pop_front();
        }
    }

    pub fn needs_snapshot(&self) -> bool {
        self.needs_snapshot.get()
    }

    pub fn offer_snapshot(&mut self, snapshot: &Snapshot) {
        self.needs_snapshot.set(false);
        self.snapshot = Some(raft_snapshot(snapshot));
    }

    fn last(&self) -> u64 {
        self.last_compacted.0 + self.entries.len() as u64
    }
}

impl Storage for Store {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.last_compacted.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let range = (low - self.last_compacted.0 - 1) as usize..(high - self.last_compacted.0 - 1) as usize;
        let mut entries: Vec<_> = self.entries.range(range).cloned().collect();
        util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.last_compacted.0 {
            return Ok(self.last_compacted.1);
        }
        let at = index.checked_sub(self.last_compacted.0 + 1).ok_or(Error::Store(StorageError::Compacted))?;
        self.entries.get(at as usize).map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.last_compacted.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<RaftSnapshot> {
        // A snapshot is not sent if it ends before the first retained log entry, because the follower would then need
        // another snapshot. It is also not sent if it does not list the follower as a member, because the follower
        // would ignore it.
        let is_usable = |metadata: &SnapshotMetadata| {
            let members = metadata.get_conf_state();
            let includes_recipient = members.voters.contains(&to) || members.learners.contains(&to);
            metadata.index >= request_index && metadata.index >= self.last_compacted.0 && includes_recipient
        };
        match &self.snapshot {
            Some(snapshot) if is_usable(snapshot.get_metadata()) => Ok(snapshot.clone()),
            _ => {
                self.needs_snapshot.set(true);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::types::LeaderEpoch;

    use super::*;

    fn parse_change(value: &[u8]) -> Option<MemberChange> {
        (value == b"change").then_some(MemberChange { member: 4, role: Some(Role::Voter) })
    }

    fn restore(values: &[&[u8]]) -> Store {
        let entries = (0..).zip(values).map(|(offset, value)| {
            let value = Bytes::copy_from_slice(value);
            LogEntry { offset: Offset(offset), epoch: LeaderEpoch(1), value }
        });
        let restored = RestoredState {
            vote: Vote { epoch: LeaderEpoch(1), voted_for: None, commit_end: Offset(1) },
            applied: Offset(0),
            members: (1..=3).map(|id| (id, Role::Voter)).collect(),
            log_start: Offset(0),
            prev_epoch: LeaderEpoch::UNKNOWN,
            entries: entries.collect(),
        };
        Store::new(restored, parse_change)
    }

    /// A crash can leave entries on disk that are newer than the persisted commit offset.
    #[test]
    fn second_membership_change_implies_first_is_committed() {
        let store = restore(&[b"", b"change", b"", b"change", b""]);
        let state = store.initial_state().expect("the in-memory store cannot fail");
        assert_eq!(state.hard_state.commit, index(Offset(1)));
    }

    #[test]
    fn many_entries_are_retained_only_while_a_member_needs_them() {
        let megabyte = vec![0; 1_000_000];
        let mut store = restore(&[megabyte.as_slice(); 12]);
        for (applied, replicated, expected) in [(0, 11, 11), (11, 0, 10), (11, 4, 7), (11, 11, 4)] {
            store.trim(index(Offset(applied)), index(Offset(replicated)), 10 << 20);
            assert_eq!(store.entries.len(), expected);
        }
    }
}
