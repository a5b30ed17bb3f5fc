//! Raft consensus for the metadata log, as a deterministic state machine.
//!
//! The caller feeds an [`Engine`] with messages, proposals and clock ticks. In return it gets [`Effects`]: messages to
//! send, [`WriteBatch`]es to flush and committed [`LogEntry`]s to apply. This crate performs no I/O and never reads a
//! clock or a source of entropy.
//!
//! Safety depends on four rules that the caller must follow. The tests in `tests/simulation` show how a quorum fails
//! if they are broken.
//!
//! - Flush write batches in the order in which the engine returns them.
//! - Call [`Engine::on_write_durable`] only after the batch is durable.
//! - Send the messages in [`WriteBatch::send_after_flush`] only after the batch is durable.
//! - Never start a member that may have lost durable entries or its vote. Remove it from the quorum, and add the node
//!   again under a new member ID (`docs/decisions/quorum.md`).
//!
//! This is the only crate that depends on raft-rs (the `raft` crate). raft-rs counts from 1 and Kafka counts from 0, so
//! a Raft index is an offset plus one, and a Raft term is a leader epoch plus one.
//!
//! # Examples
//!
//! A single voter elects itself and commits the empty entry that starts its epoch:
//!
//! ```
//! use chronik_raft::{Engine, EngineOptions, RestoredState, Role, Vote};
//! use chronik_protocol::types::{LeaderEpoch, Offset};
//!
//! let options = EngineOptions {
//!     id: 1,
//!     election_ticks: 10,
//!     heartbeat_ticks: 2,
//!     retained_bytes: 1 << 20,
//!     parse_change: |_| None,
//!     is_valid_entry: |_| true,
//!     is_valid_snapshot: |_| true,
//! };
//! let state = RestoredState {
//!     vote: Vote { epoch: LeaderEpoch::UNKNOWN, voted_for: None, commit_end: Offset(0) },
//!     applied: Offset::UNKNOWN,
//!     members: vec![(1, Role::Voter)],
//!     log_start: Offset(0),
//!     prev_epoch: LeaderEpoch::UNKNOWN,
//!     entries: Vec::new(),
//! };
//! let mut engine = Engine::new(options, state, 42);
//! engine.campaign();
//!
//! // A real caller flushes each batch to disk before reporting it as durable.
//! for write in engine.effects().writes {
//!     engine.on_write_durable(&write);
//! }
//!
//! assert_eq!(engine.effects().committed.len(), 1);
//! assert!(engine.leadership().is_active_leader);
//! ```

mod deferral;
mod elections;
mod engine;
pub mod fault_injection;
mod message;
mod slow_votes;
mod store;
mod types;
mod validation;

pub use elections::ElectionCause;
pub use engine::{Effects, Engine, Leadership, Progress, ProposalRejected, WriteBatch};
pub use message::MessageError;
pub use types::{
    EngineOptions, LogEntry, MemberChange, MemberId, OutgoingMessage, RestoredState, Role, Snapshot, Vote,
};
