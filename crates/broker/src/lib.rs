//! The broker. Everything asynchronous lives here. What may be decided without I/O is decided in the pure crates; file formats belong
//! to `storage`, consensus to `quorum`.
//!
//! Each module is a room, and uses only rooms that are named after it: requests come in above and go down, answers go back up.

mod start;

mod maintenance;

mod http;

mod network;

mod api;

mod handlers;

mod cluster;

mod groups;

mod partitions;

mod error;

mod directory;

mod metrics;

mod backpressure;

mod quotas;

mod access;

mod audit;

mod topics;

mod settings;

mod turn;

mod origin;

mod stop;

pub mod planted;

pub use directory::{DataDirError, Identity};
pub use error::{REJOIN, StartError};
pub use settings::{LogLevel, Loggers, NoLoggers, ROOT_LOGGER};
#[cfg(test)]
pub(crate) use start::testing;
pub use start::{Broker, Leaderless, Other, RecoverError, Survey, recover_quorum};
