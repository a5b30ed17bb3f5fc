//! `chronik node list|safe-to-stop|drain|remove`: lists the nodes of a cluster and takes a node out of service.

mod drain;
mod safe_to_stop;

use chronik_admin::replicas::reports_drained;
use chronik_client::{Client, Quorum};
use chronik_protocol::error::ErrorCode;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};

use crate::cluster::{known_log_end, load_cells, no_controller};
use crate::common::Subcommands;
use crate::error::CliError;
use crate::report::{Output, Report};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List nodes with their quorum role, state, and leader and replica counts
    List,
    /// Check that the metadata quorum and all partitions stay available if a node stops. Exits with 1 and lists the
    /// affected partitions if they do not
    SafeToStop(safe_to_stop::SafeToStop),
    /// Move a node's replicas, partition leadership and group coordination to other nodes, and assign it no new
    /// partitions. For an offline node, this replaces its replicas
    Drain(drain::Drain),
    /// Permanently remove a node that is stopped and hosts no replicas
    Remove(Remove),
}

#[derive(Debug, ClapArgs)]
pub struct Remove {
    /// IDs of the nodes to remove
    #[arg(required = true, value_name = "NODE")]
    ids: Vec<i32>,
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    match args.command {
        Command::List => list(&mut client, args.common.output).await,
        Command::SafeToStop(check) => check.run(&mut client, args.common.output).await,
        Command::Drain(drain) => drain.run(&mut client, args.common.output).await,
        Command::Remove(remove) => run_remove(&mut client, args.common.output, &remove).await,
    }
}

async fn list(client: &mut Client, output: Output) -> Result<(), CliError> {
    let quorum = quorum(client).await?;
    let nodes = client.nodes().await?;
    let metadata = client.metadata(None, false).await?;
    let columns =
        &["node", "host", "port", "rack", "role", "controller", "state", "log_end_offset", "lag", "leads", "replicas"];
    let mut report = Report::new(columns);
    let quorum_ids = quorum.members.iter().map(|member| member.node_id);
    let mut ids: Vec<i32> = nodes.iter().map(|node| node.id).chain(quorum_ids).collect();
    ids.sort_unstable();
    ids.dedup();
    for id in ids {
        let node = nodes.iter().find(|node| node.id == id);
        let member = quorum.members.iter().find(|member| member.node_id == id);
        let state = match node {
            // The node is a dedicated controller, or it has not registered yet.
            None => member.map(|member| if member.is_unfenced() { "up" } else { "fenced" }),
            Some(node) if node.is_fenced => Some("fenced"),
            Some(_) if reports_drained(client, id).await => Some("drained"),
            Some(_) => Some("up"),
        };
        let first_listener = || quorum.listeners.get(&id)?.first().map(|(_, address)| address);
        let address = node.map(|node| &node.address).or_else(first_listener);
        let [leads, replicas] = load_cells(&metadata, id);
        report.add_row(vec![
            json!(id),
            json!(address.map(|address| &address.host)),
            json!(address.map(|address| address.port)),
            json!(node.and_then(|node| node.rack.as_ref())),
            json!(member.map(|member| if member.is_voter { "voter" } else { "observer" })),
            json!(id == quorum.leader_id),
            json!(state),
            json!(member.and_then(known_log_end)),
            json!(member.and_then(|member| known_log_end(member).and(quorum.lag(member)))),
            leads,
            replicas,
        ]);
    }
    report.print(output)
}

/// Describes the metadata quorum, which only the active controller can do.
async fn quorum(client: &mut Client) -> Result<Quorum, CliError> {
    // This discovers the other brokers, in case the bootstrap server is isolated.
    client.metadata(Some(&[]), false).await?;
    client.quorum().await.map_err(|error| match error.code() {
        Some(ErrorCode::NotLeaderOrFollower) => CliError::Failed(no_controller(&error)),
        _ => error.into(),
    })
}

async fn run_remove(client: &mut Client, output: Output, args: &Remove) -> Result<(), CliError> {
    // An unreachable cluster is one error, not one for each node.
    client.any_broker().await?;
    let mut report = Report::new(&["node", "result"]);
    for id in &args.ids {
        report.add_result(vec![json!(id)], client.unregister_broker(*id).await.map(|()| [json!("removed")]));
    }
    report.print(output)
}

/// Returns the cells that identify a partition on a node in a report row.
fn partition_cells(id: i32, topic: &str, partition: i32) -> Vec<Value> {
    vec![json!(id), json!(topic), json!(partition)]
}
