//! `chronik user list|add|remove`: manages users' SCRAM credentials.

use std::io::{BufRead, stdin};

use chronik_client::{CredentialChange, Mechanism};
use chronik_config::Password;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::json;

use crate::common::Subcommands;
use crate::error::CliError;
use crate::report::Report;

const SCRAM: [Mechanism; 2] = [Mechanism::ScramSha256, Mechanism::ScramSha512];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List users and their SCRAM mechanisms
    List,
    /// Add a user or change a user's password. Reads the password from the first line of standard input
    Add(Add),
    /// Delete a user's SCRAM credentials. Connections that authenticated with them are closed within a few seconds
    Remove(Remove),
}

#[derive(Debug, ClapArgs)]
pub struct Add {
    /// Name of the user
    name: String,
    /// Create a credential for SCRAM-SHA-256 or SCRAM-SHA-512. Can be repeated [default: both]
    #[arg(long, value_name = "MECHANISM", value_parser = parse_scram)]
    mechanism: Vec<Mechanism>,
    /// Hash the password with this many iterations, from 4096 to 16384. Higher values slow down password guessing
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(4096..=16_384))]
    iterations: u32,
}

#[derive(Debug, ClapArgs)]
pub struct Remove {
    /// Name of the user
    name: String,
}

fn parse_scram(text: &str) -> Result<Mechanism, &'static str> {
    SCRAM
        .into_iter()
        .find(|scram| scram.name().eq_ignore_ascii_case(text))
        .ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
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
            let mechanisms = if mechanism.is_empty() { SCRAM.to_vec() } else { mechanism };
            let password = read_password()?;
            let set = |mechanism| CredentialChange::Set { mechanism, password: password.clone(), iterations };
            // Apache Kafka allows only one change per user in a request, so each mechanism is sent separately.
            for mechanism in mechanisms {
                client.alter_user(&name, &[set(mechanism)]).await?;
                report.add_row(vec![json!(name), json!(mechanism.name()), json!(iterations), json!("set")]);
            }
        }
        Command::Remove(Remove { name }) => {
            for (mechanism, iterations) in client.delete_user(&name).await? {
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
