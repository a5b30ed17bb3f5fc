//! `chronik txn`: lists, describes and aborts transactions.

use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::json;

use crate::common::{Subcommands, parse_duration};
use crate::error::CliError;
use crate::report::Report;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List transactional IDs and the state of their latest transactions
    List(List),
    /// Show the producer, timeout, age and partitions of transactions
    Describe(Ids),
    /// Abort open transactions and fence their producers, which fail until they are restarted
    Abort(Ids),
}

#[derive(Debug, ClapArgs)]
pub struct List {
    /// List only transactions that have been open for longer than this. With 0, list all open transactions
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    open_for: Option<Duration>,
}

#[derive(Debug, ClapArgs)]
pub struct Ids {
    /// Transactional IDs
    #[arg(required = true, value_name = "TRANSACTIONAL-ID")]
    ids: Vec<String>,
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let report = match args.command {
        Command::List(List { open_for }) => list(&mut client, open_for).await?,
        Command::Describe(Ids { ids }) => describe(&mut client, &ids).await?,
        Command::Abort(Ids { ids }) => abort(&mut client, &ids).await,
    };
    report.print(args.common.output)
}

async fn list(client: &mut Client, open_for: Option<Duration>) -> Result<Report, ClientError> {
    let mut report = Report::new(&["transactional_id", "state", "producer_id", "coordinator"]);
    for t in client.list_transactions(open_for).await? {
        report.add_row(vec![json!(t.transactional_id), json!(t.state), json!(t.producer_id), json!(t.coordinator)]);
    }
    Ok(report)
}

async fn describe(client: &mut Client, ids: &[String]) -> Result<Report, ClientError> {
    let mut report = Report::new(&[
        "transactional_id",
        "state",
        "producer_id",
        "producer_epoch",
        "coordinator",
        "timeout_ms",
        "open_ms",
        "partitions",
    ]);
    for id in ids {
        match client.describe_transaction(id).await {
            Ok(t) => {
                // The local clock can be behind that of the cluster.
                let now_ms = RealClock::default().wall_ms();
                let open_ms = t.open_since_ms.map(|since_ms| now_ms.saturating_sub(since_ms).max(0));
                let partitions: Vec<_> = t.partitions.iter().map(|(topic, p)| format!("{topic}:{p}")).collect();
                report.add_row(vec![
                    json!(id),
                    json!(t.state),
                    json!(t.producer_id),
                    json!(t.producer_epoch),
                    json!(t.coordinator),
                    json!(t.timeout_ms),
                    json!(open_ms),
                    json!(partitions),
                ]);
            }
            Err(ClientError::Api(e)) => report.add_api_error(vec![json!(id)], &e),
            Err(e) => return Err(e),
        }
    }
    Ok(report)
}

/// Fences each producer. Every failure becomes a row, so that the report still shows which producers were fenced.
async fn abort(client: &mut Client, ids: &[String]) -> Report {
    let mut report = Report::new(&["transactional_id", "previous_state", "result"]);
    for id in ids {
        let fenced = client.fence_producer(id).await;
        report.add_result(vec![json!(id)], fenced.map(|before| [json!(before.state), json!("fenced")]));
    }
    report
}
