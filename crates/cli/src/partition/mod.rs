//! `chronik partition`: changes the leaders and replicas of partitions.

pub mod elect;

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
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    match args.command {
        Command::Elect(elect) => elect.run(&mut client, args.common.output).await,
    }
}
