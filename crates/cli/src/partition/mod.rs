//! `chronik partition`: changes the leaders and replicas of partitions.

pub mod elect;
mod reassign;

use clap::{Args as ClapArgs, Subcommand};

use crate::common::CommonArgs;
use crate::error::CliError;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Move leadership to the preferred replicas, or elect a leader for partitions that have none
    Elect(elect::Elect),
    /// Move the replicas of partitions to the given nodes
    Reassign(reassign::Reassign),
    /// List the reassignments in progress, wait for them, or change their throttle
    Reassignments(reassign::List),
    /// Cancel reassignments, which returns the partitions to their original replicas
    Cancel(reassign::Cancel),
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let client = &mut args.common.client()?;
    let output = args.common.output;
    match args.command {
        Command::Elect(elect) => elect.run(client, output).await,
        Command::Reassign(reassign) => reassign.run(client, output).await,
        Command::Reassignments(list) => list.run(client, output).await,
        Command::Cancel(cancel) => cancel.run(client, output).await,
    }
}
