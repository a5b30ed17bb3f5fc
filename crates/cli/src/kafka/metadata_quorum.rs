//! The `kafka-metadata-quorum` tool, which describes the voters and observers of the metadata log.

use std::path::PathBuf;

use chronik_client::{
    Client, ClientError, ClusterDescription, EndpointType, Quorum, QuorumMember, parse_bootstrap_server,
};
use chronik_config::HostPort;
use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::id::encode_id;
use clap::{Args as ClapArgs, Subcommand};

use super::{ConnectionArgs, errors};
use crate::cluster::no_controller;
use crate::error::CliError;
use crate::report::print_line;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("bootstrap").required(true)))]
pub struct Args {
    /// Connect to these brokers
    #[arg(long, group = "bootstrap", value_name = "HOST:PORT,..", value_delimiter = ',', value_parser = parse_bootstrap_server)]
    bootstrap_server: Vec<HostPort>,
    /// Connect to the controller listeners of these nodes (KIP-919)
    #[arg(long, group = "bootstrap", value_name = "HOST:PORT,..", value_delimiter = ',', value_parser = parse_bootstrap_server)]
    bootstrap_controller: Vec<HostPort>,
    /// Read client settings from this properties file
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Describe the metadata quorum
    Describe(Describe),
    /// Not needed: the active controller adds voters automatically
    AddController {
        #[arg(long, hide = true)]
        dry_run: bool,
    },
    /// Not supported: use `chronik node remove`
    RemoveController {
        #[arg(short = 'i', long, hide = true)]
        controller_id: Option<i32>,
        #[arg(short = 'd', long, hide = true, allow_hyphen_values = true)]
        controller_directory_id: Option<String>,
        #[arg(long, hide = true)]
        dry_run: bool,
    },
}

#[derive(Debug, ClapArgs)]
struct Describe {
    /// Print a summary of the quorum
    #[arg(long)]
    status: bool,
    /// Print the replication progress of each voter and observer
    #[arg(long)]
    replication: bool,
    /// With --replication, print times relative to the current time
    #[arg(long)]
    human_readable: bool,
}

impl Describe {
    fn validate(&self) -> Result<(), CliError> {
        let message = match (self.status, self.replication, self.human_readable) {
            (true, true, _) => "Only one of --status or --replication should be specified with describe sub-command",
            (true, false, true) => "The option --human-readable is only supported along with --replication",
            (false, false, _) => "One of --status or --replication must be specified with describe sub-command",
            _ => return Ok(()),
        };
        Err(CliError::Failed(message.into()))
    }
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let describe = match args.command {
        Command::Describe(describe) => describe,
        Command::AddController { .. } => {
            return Err(CliError::Failed(
                "add-controller is not needed, and nothing was changed: Chronik adds voters automatically. Start the \
                 node with --join, and the active controller makes it a voter if the quorum needs one."
                    .into(),
            ));
        }
        Command::RemoveController { controller_id, .. } => {
            let id = controller_id.map_or("ID".to_owned(), |id| id.to_string());
            return Err(CliError::Failed(format!(
                "remove-controller is not supported, and nothing was changed: Chronik replaces voters automatically. To \
                 remove the node permanently, drain and stop it, then run `chronik node remove {id}`."
            )));
        }
    };
    describe.validate()?;
    let (endpoint, bootstrap) = match args.bootstrap_controller.is_empty() {
        true => (EndpointType::Broker, args.bootstrap_server),
        false => (EndpointType::Controller, args.bootstrap_controller),
    };
    let mut client = ConnectionArgs { bootstrap, command_config: args.command_config }.client()?;
    let (cluster, quorum) = describe_quorum(&mut client, endpoint).await.map_err(|error| match error.code() {
        Some(ErrorCode::NotLeaderOrFollower) => CliError::Failed(no_controller(&error)),
        _ => CliError::Failed(errors::text_with_class(&error.into())),
    })?;
    let leader = quorum.leader().ok_or_else(|| {
        CliError::Failed("the metadata quorum is electing a new leader; run the command again".into())
    })?;
    let now_ms = describe.human_readable.then(|| RealClock::default().wall_ms());
    let lines = if describe.status {
        status(&cluster.cluster_id, &quorum, leader)
    } else {
        replication(&quorum, leader, now_ms)
    };
    lines.iter().try_for_each(|line| print_line(line))
}

/// Describes the cluster and its quorum with only the requests that a controller listener serves.
async fn describe_quorum(
    client: &mut Client,
    endpoint: EndpointType,
) -> Result<(ClusterDescription, Quorum), ClientError> {
    let cluster = client.describe_cluster(endpoint).await?;
    let active = cluster.nodes.iter().find(|node| node.id == cluster.controller_id);
    let quorum = match (client.quorum().await, active.filter(|_| endpoint == EndpointType::Controller)) {
        // Apache Kafka's standby controllers do not forward the request to the active controller.
        (Err(error), Some(active)) if error.code() == Some(ErrorCode::NotLeaderOrFollower) => {
            client.for_broker(active.id, &active.address).quorum().await.or(Err(error))?
        }
        (quorum, _) => quorum?,
    };
    Ok((cluster, quorum))
}

/// Returns the log end offset, or -1 if it is unknown, with which Kafka's tool also calculates the lag.
fn end_offset(member: &QuorumMember) -> i64 {
    member.log_end_offset.unwrap_or(-1)
}

fn status(cluster_id: &str, quorum: &Quorum, leader: &QuorumMember) -> Vec<String> {
    let with_role = |is_voter| quorum.members.iter().filter(move |member| member.is_voter == is_voter);
    let slowest = with_role(true).min_by_key(|voter| end_offset(voter)).unwrap_or(leader);
    let lag_ms = if slowest == leader { 0 } else { quorum.lag_ms(slowest).unwrap_or(-1) };
    let list = |is_voter| {
        let members: Vec<_> = with_role(is_voter).map(|member| member_text(quorum, member)).collect();
        format!("[{}]", members.join(", "))
    };
    let fields = [
        ("ClusterId:", cluster_id.to_owned()),
        ("LeaderId:", quorum.leader_id.to_string()),
        ("LeaderEpoch:", quorum.leader_epoch.to_string()),
        ("HighWatermark:", quorum.high_watermark.to_string()),
        ("MaxFollowerLag:", (end_offset(leader) - end_offset(slowest)).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", list(true)),
        ("CurrentObservers:", list(false)),
    ];
    fields.iter().map(|(name, value)| format!("{name:<24}{value}")).collect()
}

fn member_text(quorum: &Quorum, member: &QuorumMember) -> String {
    let mut fields = vec![format!("\"id\": {}", member.node_id)];
    if !member.directory_id.is_nil() {
        fields.push(format!("\"directoryId\": \"{}\"", encode_id(member.directory_id)));
    }
    if let Some(listeners) = quorum.listeners.get(&member.node_id).filter(|listeners| !listeners.is_empty()) {
        let endpoints: Vec<_> = listeners.iter().map(|(name, address)| format!("\"{name}://{address}\"")).collect();
        fields.push(format!("\"endpoints\": [{}]", endpoints.join(", ")));
    }
    format!("{{{}}}", fields.join(", "))
}

/// Formats the replication table. With `now_ms`, times are relative to it.
fn replication(quorum: &Quorum, leader: &QuorumMember, now_ms: Option<i64>) -> Vec<String> {
    let time = |timestamp_ms: Option<i64>| match (timestamp_ms, now_ms) {
        // The leader's clock can be ahead of this machine's.
        (Some(timestamp_ms), Some(now_ms)) => format!("{} ms ago", (now_ms - timestamp_ms).max(0)),
        _ => timestamp_ms.unwrap_or(-1).to_string(),
    };
    let header =
        ["NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status"];
    let mut rows = vec![header.map(str::to_owned)];
    for member in [leader].into_iter().chain(quorum.members.iter().filter(|member| *member != leader)) {
        let role = match member.is_voter {
            _ if member == leader => "Leader",
            true => "Follower",
            false => "Observer",
        };
        rows.push([
            member.node_id.to_string(),
            encode_id(member.directory_id),
            end_offset(member).to_string(),
            (end_offset(leader) - end_offset(member)).to_string(),
            time(member.last_fetch_ms),
            time(member.last_caught_up_ms),
            role.to_owned(),
        ]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let line = |row: &[String; 7]| row.iter().enumerate().map(|(i, cell)| format!("{cell:<0$}\t", width(i))).collect();
    rows.iter().map(line).collect()
}
