//! The group coordinator's state machines, for the classic protocol and the consumer protocol (KIP-848), and the
//! rules of the [`transaction`] coordinator.
//!
//! This crate decides how a group reacts to a request or a timeout. It never performs I/O, reads a clock or generates
//! random numbers. The caller passes in the time (in monotonic milliseconds) and new member IDs, persists the state
//! that a group returns, and sends the responses.
//!
//! - [`ClassicGroup`] handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup, and returns responses and records to
//!   persist in [`Effects`].
//! - [`ConsumerGroup`] handles ConsumerGroupHeartbeat and computes assignments with an [`Assignor`]. It reads settings
//!   and topics through a [`BrokerView`].
//!
//! # Examples
//!
//! The first member of a classic group becomes its leader:
//!
//! ```
//! use chronik_coordinator::{ClassicGroup, ClassicSettings, ClassicState, Effects, JoinRequest, Protocol};
//!
//! let mut group = ClassicGroup::new(ClassicSettings {
//!     min_session_timeout_ms: 6_000,
//!     max_session_timeout_ms: 1_800_000,
//!     max_size: 100,
//!     initial_rebalance_delay_ms: 0,
//! });
//! let request = JoinRequest {
//!     member_id: String::new(),
//!     instance_id: None,
//!     client_id: "app".into(),
//!     client_host: "/127.0.0.1".into(),
//!     session_timeout_ms: 45_000,
//!     rebalance_timeout_ms: 300_000,
//!     protocol_type: "consumer".into(),
//!     protocols: vec![Protocol { name: "range".into(), metadata: bytes::Bytes::new() }],
//!     requires_member_id: false,
//!     can_skip_assignment: true,
//!     reason: String::new(),
//! };
//!
//! let (now_ms, waiter) = (0, 1);
//! let mut effects = Effects::default();
//! group.join(now_ms, request, "member-1".into(), waiter, &mut effects);
//!
//! assert_eq!(effects.responses.len(), 1);
//! assert_eq!(group.state(), ClassicState::CompletingRebalance);
//! assert_eq!(group.leader(), Some("member-1"));
//! ```

pub mod classic;
pub mod consumer;
mod memory;
mod reason;
pub mod transaction;

pub use classic::{
    ClassicGroup, ClassicResponse, ClassicSettings, ClassicState, Effects, JoinRequest, JoinResponse, LeavingMember,
    MigratingMember, Protocol, SyncRequest, SyncResponse, Waiter,
};
pub use consumer::{
    Assignment, AssignmentWithEpochs, AssignmentWork, Assignor, BrokerView, CommitScope, ConsumerGroup,
    ConsumerGroupError, ConsumerMemberSummary, ConsumerSettings, ConsumerState, ConsumerSummary, Heartbeat,
    HeartbeatResult, Matcher, MemberState, MemberTimeout, Migration, Pattern, TopicInfo, Topics,
};
pub use memory::Growth;
