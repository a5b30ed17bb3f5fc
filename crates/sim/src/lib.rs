//! A deterministic simulator that runs brokers and their clients in one process, with simulated clocks, network and
//! disks. It injects faults and checks invariants.
//!
//! The same seed always produces the same trace, line by line. This crate is only used by tests and is never part of
//! the released binary.
//!
//! - [`run`] simulates standalone brokers under random faults, and [`quorum::run`] simulates a multi-node cluster. Both
//!   return a [`SimulationResult`].
//! - [`standalone::simulate`] and [`script::simulate`] run a scripted test against one or several brokers.
//! - [`cluster::Cluster`] steps the simulation and injects faults.
//! - [`threads::on_threads`] runs a broker on real threads for concurrency tests, which are not deterministic.
//!
//! # Examples
//!
//! ```
//! // Run one broker and its clients under the fault schedule of seed 0.
//! let result = chronik_sim::run(0, 1);
//! assert!(result.violations.is_empty());
//!
//! // The same seed replays identically.
//! assert_eq!(chronik_sim::run(0, 1).trace, result.trace);
//! ```
#![cfg(feature = "simulator")]

mod checks;
mod clients;
pub mod cluster;
mod fault_driver;
mod faults;
pub mod files;
mod history;
mod independent;
mod machine;
pub mod network_faults;
pub mod quorum;
pub mod script;
mod settings;
mod sim_env;
pub mod standalone;
pub mod threads;
mod trace;
mod watchdog;

pub use independent::{SimulationResult, run};
