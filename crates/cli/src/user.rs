//! `chronik user list|add|remove`: manages users' SCRAM credentials.

use std::io::{BufRead, stdin};

use chronik_client::{CredentialChange, Mechanism};
use chronik_config::Password;
use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use serde_json::json;

use crate::common::CommonArgs;
use crate::error::CliError;
use crate::report::Report;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List users and their SCRAM mechanisms
    List,
    /// Add a user or change a user's password. Reads the password from the first line of standard input
    Add(Add),
    /// Delete a user's SCRAM credentials. Connections that authenticated with them are closed within a few seconds
    Remove(Remove),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scram {
    #[value(name = "SCRAM-SHA-256")]
    Sha256,
    #[value(name = "SCRAM-SHA-512")]
    Sha512,
}

#[derive(Debug, ClapArgs)]
struct Add {
    /// Name of the user
    name: String,
    /// Create a credential for this SCRAM mechanism. Can be repeated [default: both]
    #[arg(long, value_name = "MECHANISM", ignore_case = true)]
    mechanism: Vec<Scram>,
    /// Hash the password with this many iterations, from 4096 to 16384. Higher values slow down password guessing
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(4096..=16_384))]
    iterations: u32,
}

#[derive(Debug, ClapArgs)]
struct Remove {
    /// Name of the user
    name: String,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let mut report = Report::new(&["user", "mechanism", "iterations", "result"]);
    match args.command {
        Command::List => {
            report = Report::new(&["user", "mechanism", "iterations"]);
            for user in client.describe_users(None).await? {
                for (mechanism, iterations) in &user.mechanisms {
                    report.add_row(vec![json!(user.name), json!(mechanism.name()), json!(iterations)]);
                }
            }
        }
        Command::Add(Add { name, mechanism, iterations }) => {
            let selected = if mechanism.is_empty() { vec![Scram::Sha256, Scram::Sha512] } else { mechanism };
            let password = read_password()?;
            let mechanisms = selected.into_iter().map(|scram| match scram {
                Scram::Sha256 => Mechanism::ScramSha256,
                Scram::Sha512 => Mechanism::ScramSha512,
            });
            let set = |mechanism| CredentialChange::Set { mechanism, password: password.clone(), iterations };
            // Apache Kafka allows only one change per user in a request, so each mechanism is sent separately.
            for mechanism in mechanisms {
                client.alter_user(&name, &[set(mechanism)]).await?;
                report.add_row(vec![json!(name), json!(mechanism.name()), json!(iterations), json!("set")]);
            }
        }
        Command::Remove(Remove { name }) => {
            let users = client.describe_users(Some(std::slice::from_ref(&name))).await?;
            let credentials: Vec<_> = users.into_iter().flat_map(|user| user.mechanisms).collect();
            for (mechanism, iterations) in credentials {
                client.alter_user(&name, &[CredentialChange::Remove(mechanism)]).await?;
                report.add_row(vec![json!(name), json!(mechanism.name()), json!(iterations), json!("removed")]);
            }
        }
    }
    report.print(args.common.output)
}

/// Reads the password from the first line of standard input. A flag would expose it to other users in the process list.
fn read_password() -> Result<Password, CliError> {
    let mut line = String::new();
    stdin().lock().read_line(&mut line)?;
    match line.trim_end_matches(['\r', '\n']) {
        "" => Err(CliError::Usage(
            "no password on standard input: run `chronik user add NAME < FILE` with the password on the first line \
             of FILE"
                .into(),
        )),
        password => Ok(Password::new(password.to_owned())),
    }
}
