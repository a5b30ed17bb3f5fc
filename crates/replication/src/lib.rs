//! The replication protocol for a single partition, as deterministic state machines.
//!
//! [`Leader`] tracks follower fetches, advances the high watermark and proposes ISR changes. [`Follower`] chooses the
//! next fetch offset and decides whether a response leads to an append or a truncation. Together they determine which
//! records may be read, acknowledged and kept. [`ReplicaHealth`] says what a damaged replica must do.
//!
//! This crate uses no files, sockets, clock or tasks. The storage crate stores the records, and the controller elects
//! leaders and commits ISR changes.
//!
//! In this crate, "flushed" means fsynced, or written to the page cache if the broker is configured not to wait for
//! fsync.
//!
//! # Examples
//!
//! The high watermark advances once every in-sync replica has flushed the records:
//!
//! ```
//! use chronik_protocol::min_isr::MinIsr;
//! use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
//! use chronik_replication::{Acks, Assignment, EpochEnd, FetchPosition, Leader, LogState, Registration, ReplicaFetch};
//!
//! let (leader_epoch, start, end) = (LeaderEpoch(0), Offset(0), Offset(10));
//! let replicas = &[BrokerId(1), BrokerId(2)];
//! let assignment = Assignment { leader_epoch, partition_epoch: 0, replicas, replication_factor: 2, isr: replicas };
//! let log = LogState { start, end: start, flushed: start, last_epoch: LeaderEpoch::UNKNOWN };
//! let mut leader = Leader::new(BrokerId(1), &assignment, &log, start, MinIsr::DEFAULT, 0);
//!
//! leader.on_append(end);
//! leader.on_flush(end);
//! assert!(!leader.can_acknowledge(Acks::All, end));
//!
//! // By fetching from offset 10, broker 2 confirms that it has flushed all earlier records.
//! let position = FetchPosition { leader_epoch, offset: end, last_fetched_epoch: leader_epoch, log_start: start };
//! let fetch = ReplicaFetch { replica: BrokerId(2), broker_epoch: 7, position };
//! let registration = Registration { broker_epoch: 7, is_active: true };
//! leader.on_fetch(&fetch, registration, start, |epoch| EpochEnd { epoch, end_offset: end }, 0).unwrap();
//!
//! assert_eq!(leader.high_watermark(), end);
//! assert!(leader.can_acknowledge(Acks::All, end));
//! ```

mod follower;
mod health;
mod isr;
mod leader;
mod log_state;
mod read_replica;
mod repair;
mod replica;

pub use follower::{FetchReply, Follower, FollowerAction, LeaderOffsets, OffsetChanges};
pub use health::{Condition, Consequence, ReplicaHealth};
pub use isr::{AlterPartition, Assignment, IsrMember};
pub use leader::{Acks, Leader, NotEnoughReplicas, Registration, ReplicaFetch, ReplicaFetchError, ReplicaFetchResult};
pub use log_state::{EpochEnd, FetchPosition, LogState};
pub use repair::{RepairFailure, RepairVerdict};
