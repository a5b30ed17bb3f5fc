//! A deterministic simulator that runs brokers and their clients in one process, with simulated clocks, network and
//! disks. It injects faults and checks invariants.
//!
//! The same seed always produces the same trace, line by line. This crate is only used by tests and is never part of
//! the released binary.
//!
//! - [`run`] simulates the [`plan::Plan`] of a seed: a cluster of random size with random settings, workloads and
//!   faults.
//! - [`standalone::simulate`] and [`script::simulate`] run a scripted test against one or several brokers.
//! - [`cluster::Cluster`] runs the brokers and injects faults.
//! - [`threads::on_threads`] runs a broker on real threads for concurrency tests, which are not deterministic.
//!
//! # Examples
//!
//! ```
//! let plan = chronik_sim::plan::Plan::new(0);
//! let result = chronik_sim::run(&plan);
//! assert!(result.violations.is_empty());
//!
//! // The same seed replays identically.
//! assert_eq!(chronik_sim::run(&plan).trace, result.trace);
//! ```
#![cfg(feature = "simulator")]

mod checks;
mod clients;
pub mod cluster;
mod damage;
mod executor;
mod faults;
pub mod files;
mod history;
mod machine;
mod network;
pub mod network_faults;
pub mod plan;
pub mod script;
mod settings;
mod sim_env;
mod simulation;
pub mod standalone;
pub mod threads;
mod trace;
mod watchdog;

pub use network::Link;
pub use simulation::{SimulationResult, run};
pub use trace::LogSites;
