//! The replication protocol for a single partition, as deterministic state machines.
//!
//! [`Leader`] tracks follower fetches, advances the high watermark and proposes ISR changes. [`Follower`] chooses the
//! next fetch offset and decides whether a response leads to an append or a truncation. Together they determine which
//! records may be read, acknowledged and kept.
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
//! use chronik_replication::{Acks, Assignment, EpochEnd, FetchPosition, Leader, LogState, Registration, ReplicaFetch};
//!
//! let assignment =
//!     Assignment { leader_epoch: 0, partition_epoch: 0, replicas: &[1, 2], replication_factor: 2, isr: &[1, 2] };
//! let log = LogState { start: 0, end: 0, flushed: 0, last_epoch: -1 };
//! let mut leader = Leader::new(1, &assignment, &log, 0, 2, 0);
//!
//! leader.on_append(10);
//! leader.on_flush(10);
//! assert!(!leader.can_acknowledge(Acks::All, 10));
//!
//! // By fetching from offset 10, broker 2 confirms that it has flushed all earlier records.
//! let position = FetchPosition { leader_epoch: 0, offset: 10, last_fetched_epoch: 0, log_start: 0 };
//! let fetch = ReplicaFetch { replica: 2, broker_epoch: 7, position };
//! let registration = Registration { broker_epoch: 7, is_active: true };
//! leader.on_fetch(&fetch, registration, 0, |epoch| EpochEnd { epoch, end_offset: 10 }, 0).unwrap();
//!
//! assert_eq!(leader.high_watermark(), 10);
//! assert!(leader.can_acknowledge(Acks::All, 10));
//! ```

mod follower;
mod isr;
mod leader;
mod log_state;
mod read_replica;
mod repair;
mod replica;

pub use follower::{FetchReply, Follower, FollowerAction, LeaderOffsets, OffsetChanges};
pub use isr::{AlterPartition, Assignment, IsrMember};
pub use leader::{Acks, Leader, NotEnoughReplicas, Registration, ReplicaFetch, ReplicaFetchError, ReplicaFetchResult};
pub use log_state::{EpochEnd, FetchPosition, LogState};
pub use repair::{RepairFailure, RepairVerdict};
