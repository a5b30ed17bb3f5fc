//! The Chronik broker: listeners, request handling, partition replication, group coordination and cluster membership.
//!
//! This crate owns the broker's asynchronous tasks and connects the other crates to the network, the disk and the
//! clock. It does not define file formats (`chronik-storage`), implement Raft (`chronik-raft` and
//! `chronik-metadata-log`), or contain the state machines of the controller, replication and groups
//! (`chronik-metadata`, `chronik-replication` and `chronik-coordinator`).
//!
//! - [`Broker`] is a running node. [`Broker::start`] starts it and [`Broker::shutdown`] stops it cleanly.
//! - [`StartError`] and [`DataDirError`] tell the operator why a broker cannot start.
//! - [`Gateway`] and [`Caller`] are the interface on which the HTTP API is built.
//! - [`recover_quorum`] forces a new metadata quorum after a majority of the voters is permanently lost.
//!
//! The private modules are layered in the order of their `mod` declarations: each may use only the modules declared
//! after it. So are the modules inside a group such as `cluster`. `cargo xtask tidy` enforces this.
//!
//! # Examples
//!
//! Start a standalone broker on a free port with an in-memory disk, and shut it down:
//!
//! ```
//! use std::sync::Arc;
//!
//! use chronik_broker::{Broker, NoLoggers};
//! use chronik_config::{BrokerConfig, ConfigOrigin, Entry, EntryLocation, Layer, Settings};
//! use chronik_env::real::{self, Options};
//! use chronik_env::sim_disk::SimDisk;
//!
//! let entries = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("http.listener", ""), ("log.dirs", "/data")]
//!     .map(|(key, value)| Entry::new(key, value, EntryLocation::Unknown));
//! let (settings, _) = Settings::parse(&[Layer::new(ConfigOrigin::Flag, entries.into())]).expect("valid settings");
//! let config = BrokerConfig::resolve(&settings).expect("valid settings");
//!
//! let (mut env, tasks) = real::env(&Options { workers: 1, ..Options::default() }).expect("the threads start");
//! env.disk = Arc::new(SimDisk::new(1));
//!
//! let port = tasks.run(async move {
//!     let broker = Broker::start(env, Arc::new(NoLoggers), settings, config).await.expect("the broker starts");
//!     let port = broker.addresses()[0].port();
//!     broker.shutdown().await;
//!     port
//! });
//! tasks.shutdown();
//! assert!(port.is_some_and(|port| port != 0));
//! ```

mod server;

mod http;

mod network;

mod kafka;

mod cluster;

mod groups;

mod partitions;

mod error;

mod log_dir;

mod access;

mod limits;

mod metrics;

mod context;

pub use context::settings::{LogLevel, Loggers, NoLoggers, ROOT_LOGGER};
pub use error::StartError;
pub use http::{
    AuthError, Caller, Credentials, Gateway, HttpConnection, Lag, LagAmount, LagSample, Login, NodeStatus, Permissions,
    Rates, ReplicaActivity, Report, ReportQuery, ResponseCharge, ResponseMeter, TopicActivity, TrafficSample,
};
pub use log_dir::{DataDirError, Identity};
pub use metrics::Limit;
#[cfg(test)]
pub(crate) use server::start::testing;
pub use server::start::{Broker, LeaderlessPartition, RecoverError, RecoveryReport, RemovedMember, recover_quorum};
