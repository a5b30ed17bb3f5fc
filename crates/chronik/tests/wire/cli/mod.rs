//! End-to-end tests of the command line. Each test runs the `chronik` binary and checks its output and exit code.
//!
//! The tests start their own brokers. Set `CHRONIK_CLI_BOOTSTRAP` or `CHRONIK_WIRE_BOOTSTRAP` to run them against
//! Apache Kafka.

mod acls;
mod authorization;
mod backup;
mod cluster;
mod compaction;
mod configs;
mod connection_errors;
mod debug_bundle;
mod environment;
mod groups;
pub mod harness;
mod incident;
mod kafka_tools;
mod lag;
mod lost_files;
mod manuals;
mod metadata_topic;
mod offline;
mod ready_file;
mod records;
mod relative_times;
mod retries;
mod safe_to_stop;
mod secure;
mod shutdown;
mod startup;
mod tls;
mod topics;
mod transactions;
mod up;
mod users;
