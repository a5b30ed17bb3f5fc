//! Tests that send crafted messages to the members of a running quorum.

use bytes::Bytes;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::{LeaderEpoch, Offset};
use raft::eraftpb::Entry;

use super::*;
use crate::message::{self, REMOTE_MESSAGE_TYPES};
use crate::store::conf_state;
use crate::types::term;
use crate::{Engine, MemberChange, RestoredState, Role, Vote, WriteBatch};

/// Parses an entry that consists of a member ID and a role.
fn parse_change(value: &[u8]) -> Option<MemberChange> {
    let [member, role] = *value else { return None };
    let role = [None, Some(Role::Voter), Some(Role::Observer)][usize::from(role)];
    Some(MemberChange { member: member.into(), role })
}

fn engine(id: u64, voters: u64, seed: u64) -> Engine {
    let options = EngineOptions {
        id,
        election_ticks: 10,
        heartbeat_ticks: 2,
        retained_bytes: 1_000,
        parse_change,
        is_valid_entry: |_| true,
        is_valid_snapshot: |_| true,
    };
    let (vote, members) =
        (Vote { epoch: LeaderEpoch::UNKNOWN, ..Vote::default() }, (1..=voters).map(|id| (id, Role::Voter)).collect());
    let state = RestoredState {
        vote,
        applied: Offset::UNKNOWN,
        members,
        log_start: Offset(0),
        prev_epoch: LeaderEpoch::UNKNOWN,
        entries: Vec::new(),
    };
    Engine::new(options, state, seed)
}

fn receive(engine: &mut Engine, kind: MessageType, mut message: Message) -> Result<(), MessageError> {
    message.set_msg_type(kind);
    engine.receive(&message::encode(message).bytes)
}

/// Returns a number that is usually close to `typical`.
fn near(rng: &mut Rng, typical: u64) -> u64 {
    match rng.below(20) {
        0 => *rng.pick(&[0, 0, 1, 1 << 31, 1 << 62, 1 << 63, u64::MAX]),
        1..=5 => typical.saturating_add(rng.below(5)).saturating_sub(2),
        _ => typical,
    }
}

fn crafted(rng: &mut Rng, to: u64, vote: Vote) -> Message {
    let (current, committed) = (term(vote.epoch), vote.commit_end.0 as u64);
    let mut message = Message { to, from: rng.below(5), reject: rng.one_in(3), ..Message::default() };
    message.term = if rng.one_in(8) { 0 } else { near(rng, current) };
    [message.log_term, message.commit_term] = [(); 2].map(|()| near(rng, current));
    [message.index, message.reject_hint] = [(); 2].map(|()| near(rng, committed));
    (message.commit, message.request_snapshot) = (near(rng, committed + 1), near(rng, 0));
    for position in 1..=rng.below(3) {
        let data = if rng.one_in(3) { vec![rng.below(5) as u8, rng.below(3) as u8].into() } else { Bytes::new() };
        let (index, term) = (near(rng, message.index.wrapping_add(position)), near(rng, message.term));
        message.entries.push(Entry { index, term, data, ..Entry::default() });
    }
    let member = |rng: &mut Rng| (rng.below(5), *rng.pick(&[Role::Voter, Role::Voter, Role::Observer]));
    let members: Vec<_> = (0..rng.below(4)).map(|_| member(rng)).collect();
    let metadata = message.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (near(rng, committed + 2), near(rng, current));
    metadata.set_conf_state(conf_state(&members));
    message
}

/// Runs a quorum whose members flush late and receive crafted messages. Returns whether any entry was committed.
fn run(seed: u64) -> bool {
    let mut rng = Rng(seed);
    let voters = 1 + rng.below(3);
    let mut nodes: Vec<(Engine, Vec<WriteBatch>)> =
        (1..=voters).map(|id| (engine(id, voters, rng.next_u64()), Vec::new())).collect();
    let mut has_committed = false;
    for step in 0..600 {
        let id = 1 + rng.below(voters);
        let (engine, unflushed) = &mut nodes[id as usize - 1];
        engine.tick();
        for _ in 0..if step > 100 && rng.one_in(3) { 1 + rng.below(4) } else { 0 } {
            let (kind, message) = (*rng.pick(&REMOTE_MESSAGE_TYPES), crafted(&mut rng, id, engine.vote()));
            let _ = receive(engine, kind, message);
        }
        let effects = engine.effects();
        let mut messages = effects.messages;
        has_committed |= !effects.committed.is_empty();
        unflushed.extend(effects.writes);
        for write in unflushed.drain(..if rng.one_in(2) { unflushed.len() } else { 0 }) {
            engine.on_write_durable(&write);
            messages.extend(write.send_after_flush);
        }
        for message in messages {
            if let Some((engine, _)) = nodes.get_mut((message.to as usize).wrapping_sub(1)) {
                let _ = engine.receive(&message.bytes);
            }
        }
    }
    has_committed
}

#[test]
fn crafted_messages_never_panic() {
    let run_seed = |seed: &u64| std::panic::catch_unwind(|| run(*seed)).unwrap_or_else(|_| panic!("seed {seed}"));
    assert!((0..500).filter(run_seed).count() > 400, "most quorums should commit entries");
}

#[test]
fn read_index_without_entries_is_rejected() {
    let result =
        receive(&mut engine(1, 3, 0), MessageType::MsgReadIndex, Message { to: 1, from: 2, ..Message::default() });
    assert!(matches!(result, Err(MessageError::Invalid(_))), "{result:?}");
}

#[test]
fn only_repeated_heartbeats_prove_lost_entries() {
    let mut engine = engine(1, 3, 0);
    let results = [9, 9, 0, 9, 8, 9, 9, 9].map(|commit| {
        engine.tick();
        let heartbeat = Message { to: 1, from: 2, term: 1, commit, ..Message::default() };
        receive(&mut engine, MessageType::MsgHeartbeat, heartbeat)
    });
    assert!(results[..7].iter().all(Result::is_ok), "{results:?}");
    assert_eq!(results[7], Err(MessageError::LostAcknowledgedEntries { log_end: Offset(9) }));
}
