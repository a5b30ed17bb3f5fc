//! `chronik user list|add|remove`: who may log in.

use std::io::{BufRead, stdin};

use chronik_client::{CredentialChange, Mechanism};
use chronik_config::Password;
use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use serde_json::json;

use crate::common::Common;
use crate::failure::Failure;
use crate::report::Report;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show who has a password
    List,
    /// Add a user, or give one another password: that on the first line of standard input
    Add(Add),
    /// Take a user's passwords away. Its connections end with their next request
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
    name: String,
    /// How it logs in; can be repeated [default: both]
    #[arg(long, value_name = "MECHANISM", ignore_case = true)]
    mechanism: Vec<Scram>,
    /// How much work a guess is
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(4096..=16_384))]
    iterations: u32,
}

#[derive(Debug, ClapArgs)]
struct Remove {
    name: String,
}

pub async fn run(args: Args) -> Result<(), Failure> {
    let mut client = args.common.client()?;
    let mut report = Report::new(&["user", "mechanism", "iterations", "result"]);
    match args.command {
        Command::List => {
            report = Report::new(&["user", "mechanism", "iterations"]);
            for user in client.describe_users(None).await? {
                for (mechanism, iterations) in &user.mechanisms {
                    report.row(vec![json!(user.name), json!(mechanism.name()), json!(iterations)]);
                }
            }
        }
        Command::Add(Add { name, mechanism, iterations }) => {
            let chosen = if mechanism.is_empty() { vec![Scram::Sha256, Scram::Sha512] } else { mechanism };
            let password = password()?;
            let mechanisms = chosen.into_iter().map(|scram| match scram {
                Scram::Sha256 => Mechanism::ScramSha256,
                Scram::Sha512 => Mechanism::ScramSha512,
            });
            let set = |mechanism| CredentialChange::Set { mechanism, password: password.clone(), iterations };
            // Apache Kafka takes one change of a user in a request.
            for mechanism in mechanisms {
                client.alter_user(&name, &[set(mechanism)]).await?;
                report.row(vec![json!(name), json!(mechanism.name()), json!(iterations), json!("set")]);
            }
        }
        Command::Remove(Remove { name }) => {
            let known = client.describe_users(Some(std::slice::from_ref(&name))).await?;
            let known: Vec<_> = known.into_iter().flat_map(|user| user.mechanisms).collect();
            for (mechanism, iterations) in known {
                client.alter_user(&name, &[CredentialChange::Remove(mechanism)]).await?;
                report.row(vec![json!(name), json!(mechanism.name()), json!(iterations), json!("removed")]);
            }
        }
    }
    report.print(args.common.output)
}

/// Not a flag: others on the machine see those.
fn password() -> Result<Password, Failure> {
    let mut line = String::new();
    stdin().lock().read_line(&mut line)?;
    match line.trim_end_matches(['\r', '\n']) {
        "" => Err(Failure::Usage("the password comes on standard input: `chronik user add NAME < FILE`".into())),
        password => Ok(Password::new(password.to_owned())),
    }
}
