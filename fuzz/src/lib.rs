//! Fuzz targets for the code in Chronik that parses untrusted or corrupt input.
//!
//! Each [`Target`] in [`TARGETS`] covers one kind of input. It passes the input to the production code and asserts
//! invariants on the result, in most cases under a memory limit proportional to the input size ([`budget`]). Invalid
//! input must be rejected with an error; a panic, hang or excessive allocation is a bug.
//!
//! `cargo xtask fuzz` runs the targets with libFuzzer, and `tests/smoke.rs` runs them without instrumentation using
//! [`mutate`]. The crate is not part of the released binary, and its targets never open real files or sockets.
//!
//! # Examples
//!
//! ```
//! use chronik_fuzz::TARGETS;
//! use chronik_fuzz::mutate::{Rng, mutate};
//!
//! let target = TARGETS.iter().find(|target| target.name == "frame").unwrap();
//! let seeds = (target.seeds)();
//! assert!(!seeds.is_empty());
//!
//! // The target panics if the input violates an invariant.
//! let input = mutate(&mut Rng::new(1), &seeds);
//! (target.run)(&input);
//! ```

pub mod budget;
pub mod mutate;
pub mod targets;

pub use targets::{TARGETS, Target};
