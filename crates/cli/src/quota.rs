//! `chronik quota list|set|unset`: manages client quotas.

use chronik_client::QuotaEntity;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};

use crate::common::{CommonArgs, Subcommands, parse_key_value};
use crate::config::change_cells;
use crate::error::CliError;
use crate::report::Report;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all quotas, or those of the selected user, client ID or IP address
    List(List),
    /// Set quotas for a user, client ID or IP address
    Set(Set),
    /// Remove quotas from a user, client ID or IP address
    Unset(Unset),
}

/// The flags that select a quota entity. A user and a client ID together form one entity.
#[derive(Debug, ClapArgs)]
struct EntityArgs {
    /// Select a user
    #[arg(long)]
    user: Option<String>,
    /// Select the default for users that have no quota of their own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Select a client ID
    #[arg(long)]
    client_id: Option<String>,
    /// Select the default for client IDs that have no quota of their own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// Select an IP address, for the connection_creation_rate quota
    #[arg(long)]
    ip: Option<String>,
    /// Select the default for IP addresses that have no quota of their own
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

impl EntityArgs {
    fn entity(&self) -> QuotaEntity {
        let parts = [
            ("user", &self.user, self.default_user),
            ("client-id", &self.client_id, self.default_client_id),
            ("ip", &self.ip, self.default_ip),
        ];
        let selected = parts.into_iter().filter(|(_, name, default)| name.is_some() || *default);
        selected.map(|(kind, name, _)| (kind.to_owned(), name.clone())).collect()
    }

    fn required_entity(&self) -> Result<QuotaEntity, CliError> {
        let entity = self.entity();
        if entity.is_empty() {
            return Err(CliError::Usage(
                "no quota entity specified: pass --user, --client-id, --ip, --default-user, --default-client-id or \
                 --default-ip"
                    .into(),
            ));
        }
        Ok(entity)
    }
}

#[derive(Debug, ClapArgs)]
pub struct List {
    #[command(flatten)]
    entity: EntityArgs,
}

#[derive(Debug, ClapArgs)]
pub struct Set {
    #[command(flatten)]
    entity: EntityArgs,
    /// Quotas to set: producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate or
    /// connection_creation_rate
    #[arg(required = true, value_name = "QUOTA=NUMBER", value_parser = parse_quota)]
    quotas: Vec<(String, f64)>,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, ClapArgs)]
pub struct Unset {
    #[command(flatten)]
    entity: EntityArgs,
    /// Quotas to remove
    #[arg(required = true, value_name = "QUOTA")]
    quotas: Vec<String>,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

fn parse_quota(text: &str) -> Result<(String, f64), String> {
    let (key, value) = parse_key_value(text)?;
    let value = value.parse().map_err(|_| format!("the quota value '{value}' is not a number"))?;
    Ok((key, value))
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    match args.command {
        Command::List(list) => run_list(&args.common, &list).await,
        Command::Set(set) => {
            let changes = set.quotas.into_iter().map(|(key, value)| (key, Some(value))).collect();
            run_alter(&args.common, &set.entity.required_entity()?, changes, set.dry_run).await
        }
        Command::Unset(unset) => {
            let changes = unset.quotas.into_iter().map(|key| (key, None)).collect();
            run_alter(&args.common, &unset.entity.required_entity()?, changes, unset.dry_run).await
        }
    }
}

async fn run_list(common: &CommonArgs, list: &List) -> Result<(), CliError> {
    let mut entries = common.client()?.describe_quotas(&list.entity.entity()).await?;
    entries.sort_by(|a, b| a.entity.cmp(&b.entity));
    let mut report = Report::new(&["user", "client_id", "ip", "quota", "value"]);
    for entry in entries {
        let part = |kind: &str| match entry.entity.get(kind) {
            None => Value::Null,
            Some(None) => json!("<default>"),
            Some(Some(name)) => json!(name),
        };
        for (key, value) in &entry.quotas {
            report.add_row(vec![part("user"), part("client-id"), part("ip"), json!(key), json!(value)]);
        }
    }
    report.print(common.output)
}

async fn run_alter(
    common: &CommonArgs,
    entity: &QuotaEntity,
    changes: Vec<(String, Option<f64>)>,
    dry_run: bool,
) -> Result<(), CliError> {
    common.client()?.alter_quotas(entity, &changes, dry_run).await?;
    let mut report = Report::new(&["quota", "value", "result"]);
    for (key, value) in changes {
        report.add_row(change_cells(&key, json!(value), dry_run));
    }
    report.print(common.output)
}
