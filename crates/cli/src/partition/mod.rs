//! `chronik partition`: changes the leaders and replicas of partitions.

pub mod elect;
mod reassign;

use clap::Subcommand;

use crate::common::Subcommands;
use crate::error::CliError;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Move leadership to the preferred replicas, or elect a leader for partitions that have none
    Elect(elect::Elect),
    /// Move the replicas of partitions to the given nodes
    Reassign(reassign::Reassign),
    /// List the reassignments in progress, wait for them, or change their throttle
    Reassignments(reassign::List),
    /// Cancel reassignments, which returns the partitions to their original replicas
    Cancel(reassign::Cancel),
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let client = &mut args.common.client()?;
    let output = args.common.output;
    match args.command {
        Command::Elect(elect) => elect.run(client, output).await,
        Command::Reassign(reassign) => reassign.run(client, output).await,
        Command::Reassignments(list) => list.run(client, output).await,
        Command::Cancel(cancel) => cancel.run(client, output).await,
    }
}
