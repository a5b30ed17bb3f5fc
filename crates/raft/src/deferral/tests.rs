//! Tests of a quorum with two voters and an observer, whose disks and network take no time.

use bytes::Bytes;
use chronik_protocol::types::{LeaderEpoch, Offset};

use super::*;
use crate::{Engine, EngineOptions, MemberChange, RestoredState, Role, Vote};

const HEARTBEAT_TICKS: usize = 2;
const OBSERVER: MemberId = 3;
const PROMOTION: &[u8] = b"promotion";

/// The members 1 to 3, of which the first is the leader.
struct Quorum {
    engines: [Engine; 3],
    /// The number of entries that each member has applied.
    applied: [usize; 3],
    observer_writes: usize,
    is_observer_isolated: bool,
}

fn engine(id: MemberId) -> Engine {
    let options = EngineOptions {
        id,
        election_ticks: 10,
        heartbeat_ticks: HEARTBEAT_TICKS,
        retained_bytes: 8 << 20,
        parse_change: |value| {
            (value == PROMOTION).then_some(MemberChange { member: OBSERVER, role: Some(Role::Voter) })
        },
        is_valid_entry: |_| true,
        is_valid_snapshot: |_| true,
    };
    let state = RestoredState {
        vote: Vote { epoch: LeaderEpoch::UNKNOWN, voted_for: None, commit_end: Offset(0) },
        applied: Offset::UNKNOWN,
        members: vec![(1, Role::Voter), (2, Role::Voter), (OBSERVER, Role::Observer)],
        log_start: Offset(0),
        prev_epoch: LeaderEpoch::UNKNOWN,
        entries: Vec::new(),
    };
    Engine::new(options, state, id)
}

impl Quorum {
    /// Returns a quorum whose leader is deferring `count` committed entries.
    fn deferring(count: usize) -> Self {
        let engines = [1, 2, OBSERVER].map(engine);
        let mut quorum = Quorum { engines, applied: [0; 3], observer_writes: 0, is_observer_isolated: false };
        quorum.engines[0].campaign();
        quorum.settle();
        quorum.commit_deferrable(1);
        quorum.heartbeat();

        quorum.observer_writes = 0;
        quorum.commit_deferrable(count);
        assert_eq!((quorum.lag(), quorum.observer_writes), (count, 0));
        quorum
    }

    fn lag(&self) -> usize {
        self.applied[0] - self.applied[2]
    }

    fn commit_deferrable(&mut self, count: usize) {
        for _ in 0..count {
            let epoch = self.engines[0].leadership().epoch;
            let end = Offset(self.applied[0] as i64);
            assert_eq!(self.engines[0].propose_deferrable(epoch, end, &[Bytes::from_static(b"offset")]), Ok(()));
            self.settle();
        }
    }

    fn commit(&mut self, value: Bytes) {
        let epoch = self.engines[0].leadership().epoch;
        assert_eq!(self.engines[0].propose(epoch, Offset(self.applied[0] as i64), &[value]), Ok(()));
        self.settle();
    }

    fn heartbeat(&mut self) {
        (0..HEARTBEAT_TICKS).for_each(|_| self.engines[0].tick());
        self.settle();
    }

    fn settle(&mut self) {
        while [0, 1, 2].map(|at| self.step(at)).contains(&true) {}
        assert_eq!(self.applied[0], self.applied[1], "nothing may be deferred for a voter");
    }

    /// Performs the effects of one member, and returns whether they can cause more.
    fn step(&mut self, at: usize) -> bool {
        let mut effects = self.engines[at].effects();
        let is_active = !effects.messages.is_empty() || !effects.writes.is_empty();
        self.applied[at] += effects.committed.len();
        for write in effects.writes {
            self.observer_writes += usize::from(at == 2 && !write.entries.is_empty());
            self.engines[at].on_write_durable(&write);
            effects.messages.extend(write.send_after_flush);
        }
        for message in effects.messages {
            if message.to != OBSERVER || !self.is_observer_isolated {
                assert_eq!(self.engines[message.to as usize - 1].receive(&message.bytes), Ok(()));
            }
        }
        is_active
    }
}

#[test]
fn heartbeat_sends_deferred_entries_as_one_write() {
    let mut quorum = Quorum::deferring(100);
    quorum.heartbeat();
    assert_eq!((quorum.lag(), quorum.observer_writes), (0, 1));
}

#[test]
fn full_batch_does_not_wait_for_the_heartbeat() {
    let mut quorum = Quorum::deferring(MAX_DEFERRED_ENTRIES as usize - 1);
    quorum.commit_deferrable(1);
    // The last entry was not committed when it was sent.
    assert_eq!((quorum.lag(), quorum.observer_writes), (1, 1));
    quorum.engines[0].expedite(OBSERVER);
    quorum.settle();
    assert_eq!(quorum.lag(), 0);
}

#[test]
fn other_entry_is_not_delayed_by_deferrable_entries_around_it() {
    let mut quorum = Quorum::deferring(3);
    let end = Offset(quorum.applied[0] as i64);
    let leader = &mut quorum.engines[0];
    let epoch = leader.leadership().epoch;
    assert_eq!(leader.propose(epoch, end, &[Bytes::from_static(b"topic")]), Ok(()));
    assert_eq!(leader.propose_deferrable(epoch, end + 1, &[Bytes::from_static(b"offset")]), Ok(()));
    quorum.settle();
    assert!(quorum.applied[2] as i64 > end.0);
}

#[test]
fn read_expedites_only_its_observer_and_only_for_a_while() {
    let mut quorum = Quorum::deferring(3);
    quorum.engines[1].read(1);
    quorum.settle();
    assert_eq!(quorum.lag(), 3);

    quorum.engines[2].read(1);
    quorum.settle();
    assert_eq!(quorum.lag(), 0);
    for _ in 0..EXPEDITED_HEARTBEATS {
        quorum.commit_deferrable(1);
        assert_eq!(quorum.lag(), 0);
        quorum.heartbeat();
    }
    quorum.commit_deferrable(1);
    assert_eq!(quorum.lag(), 1);
}

#[test]
fn lost_batch_is_sent_again() {
    let mut quorum = Quorum::deferring(3);
    quorum.is_observer_isolated = true;
    quorum.heartbeat();
    quorum.is_observer_isolated = false;
    quorum.heartbeat();
    assert_eq!(quorum.lag(), 0);
}

#[test]
fn nothing_is_deferred_for_a_promoted_observer() {
    let mut quorum = Quorum::deferring(3);
    quorum.commit(Bytes::from_static(PROMOTION));
    quorum.commit_deferrable(3);
    assert_eq!(quorum.lag(), 0);
}

#[test]
fn new_leader_sends_deferred_entries() {
    let mut quorum = Quorum::deferring(3);
    for (from, to) in [(0, 2), (1, 1)] {
        quorum.engines[from].transfer(to);
        quorum.settle();
        assert_eq!((quorum.engines[2].leadership().leader, quorum.lag()), (Some(to), 0));
    }
}
