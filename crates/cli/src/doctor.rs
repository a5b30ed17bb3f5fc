//! `chronik doctor`: connects to the bootstrap server and to each advertised address as a client would, and reports the
//! step that fails. It also checks each broker's disk space, and reports a missing controller, or offline replicas with
//! the command that repairs them.
//!
//! The most common problem is a broker that is reachable at its bootstrap address but advertises an address that
//! clients cannot reach.

use std::net::SocketAddr;

use chronik_admin::disk_space::DiskUsage;
use chronik_admin::health::PartitionHealth;
use chronik_admin::repair_steps::repair_steps;
use chronik_client::{BrokerConnection, Client};
use chronik_config::HostPort;
use chronik_protocol::error::ErrorCode;
use clap::Args as ClapArgs;
use serde_json::{Value, json};

use crate::cluster::no_controller;
use crate::common::CommonArgs;
use crate::error::CliError;
use crate::report::{Output, Report};

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let mut report = Report::new(&["step", "address", "resolves_to", "answers", "finding"]);
    let metadata = client.metadata(Some(&[]), false).await?;
    let bootstrap = client.any_broker().await?.address().clone();
    check_address(&client, &mut report, "bootstrap", &bootstrap, None).await;
    for broker in &metadata.brokers {
        let step = format!("broker {} advertises", broker.id);
        check_address(&client, &mut report, &step, &broker.address, Some(&bootstrap)).await;
    }
    for broker in &metadata.brokers {
        // An unreachable broker has already been reported by the connection checks.
        if let Ok(disk) = DiskUsage::query(&mut client, broker.id).await {
            let name = vec![json!(format!("disk space of broker {}", broker.id)), json!(broker.address.to_string())];
            match (disk.problem, disk.free_bytes) {
                (Some(problem), _) => report.add_failure(name, &problem),
                (None, Some(free)) => {
                    let summary = format!("{free} bytes free");
                    report.add_row([name, vec![Value::Null, json!(summary), json!("ok")]].concat());
                }
                (None, None) => {}
            }
        }
    }
    // Describing the quorum also moves the client away from an isolated broker, whose metadata is outdated.
    if let Some(error) = client.quorum().await.err().filter(|e| e.code() == Some(ErrorCode::NotLeaderOrFollower)) {
        report.add_failure(vec![json!("controller")], &no_controller(&error));
    } else if let Ok((health, all_topics)) = PartitionHealth::query(&mut client).await {
        for step in repair_steps(&mut client, &all_topics).await {
            report.add_failure(vec![json!("replication")], &step);
        }
        if let Some(problem) = health.rejected_writes() {
            report.add_failure(vec![json!("writes")], &problem);
        }
    }
    if args.common.output == Output::Table && metadata.brokers.is_empty() {
        return Err(CliError::Failed("the metadata response lists no brokers".into()));
    }
    report.print(args.common.output)
}

/// Resolves `address`, connects to it, requests its API versions, and adds the outcome to `report`. `bootstrap_address`
/// is `None` when the bootstrap server itself is being checked.
async fn check_address(
    client: &Client,
    report: &mut Report,
    step: &str,
    address: &HostPort,
    bootstrap_address: Option<&HostPort>,
) {
    let resolved = client.net().resolve(&address.host, address.port).await;
    let name = vec![json!(step), json!(address.to_string())];
    let resolved = match resolved {
        Ok(resolved) if !resolved.is_empty() => resolved,
        Ok(_) => return report.add_failure(name, "the host name resolves to no IP address"),
        Err(e) => {
            let reason = format!(
                "the host name cannot be resolved ({e}), so clients on this machine cannot connect; set \
                 advertised.listeners to a host name or IP address that clients can reach"
            );
            return report.add_failure(name, &reason);
        }
    };
    let mut addresses: Vec<String> = resolved.iter().map(|a| a.ip().to_string()).collect();
    addresses.dedup();
    let name = [name, vec![json!(addresses)]].concat();
    match BrokerConnection::open(client.net(), address, client.options()).await {
        Ok(connection) => {
            let summary = json!(format!("{} APIs", connection.versions().api_keys.len()));
            let finding = bootstrap_address
                .and_then(|bootstrap| loopback_warning(&resolved, bootstrap))
                .map_or(json!("ok"), Value::from);
            report.add_row([name, vec![summary, finding]].concat());
        }
        Err(e) => {
            let message = match bootstrap_address {
                Some(bootstrap) => format!(
                    "{e}. Clients that bootstrap from {bootstrap} are directed to this advertised address and cannot \
                     connect."
                ),
                None => e.to_string(),
            };
            report.add_failure(name, &message);
        }
    }
}

/// Returns a warning if an advertised address resolves only to loopback addresses, which clients on other machines
/// cannot use.
fn loopback_warning(resolved: &[SocketAddr], bootstrap_address: &HostPort) -> Option<String> {
    let local = |host: &str| matches!(host, "localhost" | "127.0.0.1" | "::1");
    let loopback = resolved.iter().all(|address| address.ip().is_loopback());
    match (loopback, local(&bootstrap_address.host)) {
        (true, false) => Some(
            "the broker advertises a loopback address although the bootstrap address is not local; clients on other \
             machines cannot connect"
                .into(),
        ),
        (true, true) => {
            Some("ok on this machine, but clients on other machines cannot connect to a loopback address".into())
        }
        _ => None,
    }
}
