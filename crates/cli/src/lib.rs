//! The `chronik` subcommands that administer a cluster, produce and consume records, or inspect a data directory.
//!
//! The cluster commands work with any broker that implements the Kafka protocol, and accept the flags in
//! [`CommonArgs`]. A command exits with 0 on success, 1 if anything failed, and 2 if its arguments are invalid. When
//! the binary is invoked under the name of an Apache Kafka tool, the [`kafka`] module accepts that tool's flags and
//! reproduces its output. This crate never starts a broker and never writes to a data directory.
//!
//! [`Command`] defines the subcommands and [`run`] executes one. A command prints its results as a [`Report`] in the
//! selected [`Output`] format, and reports errors as a [`CliError`].
//!
//! # Examples
//!
//! ```
//! use chronik_cli::Report;
//! use serde_json::json;
//!
//! let mut report = Report::new(&["topic", "partitions"]);
//! report.add_row(vec![json!("orders"), json!(3)]);
//! report.add_failure(vec![json!("payments")], "the topic does not exist");
//!
//! assert_eq!(report.json()[0]["partitions"], 3);
//! assert_eq!(report.failure_count(), 1);
//! assert_eq!(report.result().map_err(|error| error.exit_code()), Err(1));
//! ```

mod acl;
pub mod backup;
mod balance;
pub mod cluster;
mod common;
pub mod config;
mod consume;
mod debug;
pub mod demo;
mod doctor;
mod error;
mod format;
mod group;
mod input;
pub mod kafka;
mod meta;
mod node;
mod partition;
mod perf;
mod produce;
mod profile;
mod progress;
mod quota;
mod ready;
mod reassignment;
mod report;
mod settings;
mod storage;
mod timestamp;
mod topic;
mod txn;
mod user;

use clap::Subcommand;

pub use crate::common::CommonArgs;
use crate::common::Subcommands;
pub use crate::error::CliError;
pub use crate::report::{Output, Report, print_json};

/// The client and offline subcommands of `chronik`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Manage topics and their partitions, offsets and records
    Topic(Subcommands<topic::Command>),
    /// Manage the leaders and replicas of partitions
    Partition(Subcommands<partition::Command>),
    /// Produce each line of standard input as a record
    Produce(produce::Args),
    /// Consume records and print them
    Consume(consume::Args),
    /// Manage consumer groups: show members and lag, reset or delete offsets
    Group(Subcommands<group::Command>),
    /// List, describe or abort transactions
    Txn(Subcommands<txn::Command>),
    /// Manage client quotas: byte rates, request time, partition mutations and connection rates
    Quota(Subcommands<quota::Command>),
    /// Manage users and their SCRAM passwords
    User(Subcommands<user::Command>),
    /// Manage access control lists (ACLs)
    Acl(Subcommands<acl::Command>),
    /// List, check, drain or remove cluster nodes
    Node(Subcommands<node::Command>),
    /// Spread each topic's replicas and leaders, and the bytes on disk, evenly over nodes and racks
    Balance(balance::Args),
    /// Back up records, committed offsets, configs, ACLs and users to a directory, or verify a backup
    Backup(backup::BackupArgs),
    /// Restore a backup into a running cluster, without changing existing data
    Restore(backup::RestoreArgs),
    /// Check that a broker is ready, or wait until it is
    Ready(ready::Args),
    /// Diagnose why clients cannot connect or produce to a broker
    Doctor(doctor::Args),
    /// Collect diagnostic information for a bug report or an incident
    Debug(debug::Args),
    /// Measure throughput and latency
    Perf(Subcommands<perf::Command>),
    /// Inspect a data directory without starting a broker
    Storage(storage::Args),
    /// Inspect the metadata log in a data directory without starting a broker
    Meta(meta::Args),
}

/// Runs a command and returns its exit code.
pub fn run(command: Command) -> u8 {
    match command {
        Command::Topic(args) => execute(args.common.output, topic::run(args)),
        Command::Partition(args) => execute(args.common.output, partition::run(args)),
        Command::Produce(args) => execute(args.common.output, produce::run(args)),
        Command::Consume(args) => execute(args.common.output, consume::run(args)),
        Command::Group(args) => execute(args.common.output, group::run(args)),
        Command::Txn(args) => execute(args.common.output, txn::run(args)),
        Command::Quota(args) => execute(args.common.output, quota::run(args)),
        Command::User(args) => execute(args.common.output, user::run(args)),
        Command::Acl(args) => execute(args.common.output, acl::run(args)),
        Command::Node(args) => execute(args.common.output, node::run(args)),
        Command::Balance(args) => execute(args.common.output, balance::run(args)),
        Command::Backup(args) => execute(args.common.output, backup::backup(args)),
        Command::Restore(args) => execute(args.common.output, backup::restore(args)),
        Command::Ready(args) => execute(args.common.output, ready::run(args)),
        Command::Doctor(args) => execute(args.common.output, doctor::run(args)),
        Command::Debug(args) => execute(args.common.output, debug::run(args)),
        Command::Perf(args) => execute(args.common.output, perf::run(args)),
        Command::Storage(args) => execute(args.output, async { storage::run(args) }),
        Command::Meta(args) => execute(args.output, async { meta::run(args) }),
    }
}

/// Runs a `chronik config` subcommand against a running cluster and returns its exit code.
pub fn run_config(common: &CommonArgs, command: config::Command) -> u8 {
    execute(common.output, config::run(common, command))
}

/// Runs a `chronik cluster` subcommand against a running cluster and returns its exit code.
pub fn run_cluster(common: &CommonArgs, command: cluster::Command) -> u8 {
    execute(common.output, cluster::run(common, command))
}

/// Prints a report built by the caller and returns the exit code, which is 1 if any row has an error or printing fails.
pub fn print(report: Report, output: Output) -> u8 {
    finish(output, report.print(output))
}

fn execute(output: Output, command: impl Future<Output = Result<(), CliError>>) -> u8 {
    finish(output, block_on(command))
}

/// Runs a command to completion on a single-threaded Tokio runtime.
fn block_on(command: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(command);
    // Dropping the runtime would block on any pending standard input read or DNS lookup.
    runtime.shutdown_background();
    result
}

/// Prints the command's error, unless it has already been reported, and returns the exit code. A closed output pipe
/// counts as success.
fn finish(output: Output, result: Result<(), CliError>) -> u8 {
    let Err(failure) = result else { return 0 };
    if failure.is_closed_pipe() {
        return 0;
    }
    let code = failure.exit_code();
    if !matches!(failure, CliError::ItemsFailed(_)) {
        eprintln!("chronik: {failure}");
        if output == Output::Json {
            // With JSON output, the error also goes to standard output, on its own line because records may precede it.
            // A write failure is ignored because the error is already on standard error.
            let _ = report::print_line(&serde_json::json!({ "error": { "message": failure.to_string() } }).to_string());
        }
    }
    code
}
