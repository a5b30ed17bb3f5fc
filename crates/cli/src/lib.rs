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
mod min_isr;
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
pub use crate::error::CliError;
pub use crate::report::{Output, Report, print_json};

/// The client and offline subcommands of `chronik`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Manage topics and their partitions, offsets and records
    Topic(topic::Args),
    /// Manage the leaders and replicas of partitions
    Partition(partition::Args),
    /// Produce each line of standard input as a record
    Produce(produce::Args),
    /// Consume records and print them
    Consume(consume::Args),
    /// Manage consumer groups: show members and lag, reset or delete offsets
    Group(group::Args),
    /// List, describe or abort transactions
    Txn(txn::Args),
    /// Manage client quotas: byte rates, request time, partition mutations and connection rates
    Quota(quota::Args),
    /// Manage users and their SCRAM passwords
    User(user::Args),
    /// Manage access control lists (ACLs)
    Acl(acl::Args),
    /// List, check, drain or remove cluster nodes
    Node(node::Args),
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
    Perf(perf::Args),
    /// Inspect a data directory without starting a broker
    Storage(storage::Args),
    /// Inspect the metadata log in a data directory without starting a broker
    Meta(meta::Args),
}

impl Command {
    fn output(&self) -> Output {
        match self {
            Command::Topic(args) => args.common.output,
            Command::Partition(args) => args.common.output,
            Command::Produce(args) => args.common.output,
            Command::Consume(args) => args.common.output,
            Command::Group(args) => args.common.output,
            Command::Txn(args) => args.common.output,
            Command::Quota(args) => args.common.output,
            Command::User(args) => args.common.output,
            Command::Acl(args) => args.common.output,
            Command::Node(args) => args.common.output,
            Command::Balance(args) => args.common.output,
            Command::Backup(args) => args.common.output,
            Command::Restore(args) => args.common.output,
            Command::Ready(args) => args.common.output,
            Command::Doctor(args) => args.common.output,
            Command::Debug(args) => args.common.output,
            Command::Perf(args) => args.common.output,
            Command::Storage(args) => args.output,
            Command::Meta(args) => args.output,
        }
    }
}

/// Runs a command and returns its exit code.
pub fn run(command: Command) -> u8 {
    let output = command.output();
    finish(
        output,
        block_on(async move {
            match command {
                Command::Topic(args) => topic::run(args).await,
                Command::Partition(args) => partition::run(args).await,
                Command::Produce(args) => produce::run(args).await,
                Command::Consume(args) => consume::run(args).await,
                Command::Group(args) => group::run(args).await,
                Command::Txn(args) => txn::run(args).await,
                Command::Quota(args) => quota::run(args).await,
                Command::User(args) => user::run(args).await,
                Command::Acl(args) => acl::run(args).await,
                Command::Node(args) => node::run(args).await,
                Command::Balance(args) => balance::run(args).await,
                Command::Backup(args) => backup::backup(args).await,
                Command::Restore(args) => backup::restore(args).await,
                Command::Ready(args) => ready::run(args).await,
                Command::Doctor(args) => doctor::run(args).await,
                Command::Debug(args) => debug::run(args).await,
                Command::Perf(args) => perf::run(args).await,
                Command::Storage(args) => storage::run(args),
                Command::Meta(args) => meta::run(args),
            }
        }),
    )
}

/// Runs a `chronik config` subcommand against a running cluster and returns its exit code.
pub fn run_config(common: &CommonArgs, command: config::Command) -> u8 {
    finish(common.output, block_on(config::run(common, command)))
}

/// Runs a `chronik cluster` subcommand against a running cluster and returns its exit code.
pub fn run_cluster(common: &CommonArgs, command: cluster::Command) -> u8 {
    finish(common.output, block_on(cluster::run(common, command)))
}

/// Prints a report built by the caller and returns the exit code, which is 1 if any row has an error or printing fails.
pub fn print(report: Report, output: Output) -> u8 {
    finish(output, report.print(output))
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
