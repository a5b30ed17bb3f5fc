//! Checkers for the invariants that must hold under any fault. They observe from outside, so brokers cannot see them.
//!
//! [`metadata`] inspects the metadata image of every node whenever it has changed. It compares the images of all
//! nodes that have the same cluster ID, including across restarts. The other checkers examine the responses that
//! clients receive.
//!
//! | ID | invariant | checked by |
//! |---|---|---|
//! | M1 | Each epoch has at most one controller | [`metadata`]; votes: the `chronik-raft` simulation |
//! | M2 | Each metadata log offset belongs to one epoch | [`metadata`] |
//! | M3 | A leader has all committed entries, and commits only through an entry of its own epoch | [`committed`] |
//! | M4 | Published or acknowledged metadata is never lost | [`metadata`] |
//! | M5 | Images at the same offset are identical, however they were built | [`metadata`] |
//! | M6 | A leader discards uncommitted state when it loses leadership | [`metadata`], by replaying [`committed`] |
//! | M7 | A read reflects all writes that were acknowledged before it started | [`register`] |
//! | M8 | Epochs and IDs never decrease, and each leader epoch has one leader | [`metadata`] |
//! | M9 | The leader is in the ISR, and the ISR contains only unfenced replicas | [`metadata`] |
//! | M10 | Requests from a previous incarnation of a broker have no effect | [`processes`] |
//! | M11 | Majorities of successive voter sets overlap, and no epoch starts with a voter change | [`committed`] |
//! | M12 | The changes made by one request become visible atomically | [`metadata`] |
//! | M13 | The offset of the image that a process publishes never decreases | [`metadata`] |
//! | M14 | No member is sent a record or request that its version does not support | [`metadata`], [`committed`] |
//! | G1 | An acknowledged offset commit is never lost or rolled back | [`metadata`], [`register`] |
//! | G2 | Requests from a stale group generation have no effect | [`groups`] |
//! | G3 | A partition is owned by at most one group member at a time | [`groups`] |
//! | G4 | A group has one coordinator at a time | [`committed`] |
//!
//! [`records`] checks the data invariants D1 to D5, D8, D12 and D13, [`unclean`] checks D15, and [`transactions`]
//! checks T1 to T3 and T6. [`exits`] checks L5 and L6. They are listed in docs/internals/testing.md.

pub mod committed;
pub mod exits;
pub mod groups;
pub mod metadata;
pub mod processes;
pub mod records;
pub mod register;
pub mod transactions;
pub mod unclean;

#[cfg(test)]
mod tests;
