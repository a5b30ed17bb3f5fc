//! `chronik cluster status|features`: reports the health of brokers and the metadata quorum, and the supported features
//! and API versions.

use std::collections::BTreeSet;

use chronik_admin::NODE_QUERY_TIMEOUT;
use chronik_admin::disk_space::DiskUsage;
use chronik_admin::health::{PartitionHealth, voter_problem};
use chronik_admin::redundancy::{self, can_use_more_racks, missing_replicas, rack_problem};
use chronik_admin::repair_steps::repair_steps;
use chronik_admin::replicas::{partitions, stored_topics};
use chronik_client::{BrokerInfo, Client, ClientError, Metadata, Quorum, QuorumMember};
use chronik_metadata::availability::{RackLoss, Redundancy};
use chronik_protocol::api;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::common::CommonArgs;
use crate::error::CliError;
use crate::report::{Output, Report, check_failures, print_json, print_line};

/// The `chronik cluster` subcommands that query a running cluster.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the health of brokers, partitions and the metadata quorum. Exits with 1 if a partition is leaderless or
    /// under-replicated, a broker is fenced or out of disk space, a voter is lagging, or there is no active controller
    Status,
    /// Show the features and API versions that each broker supports
    Features(Features),
}

/// The arguments of `chronik cluster features`.
#[derive(Debug, Args)]
pub struct Features {
    /// Also list the supported versions of every API
    #[arg(long)]
    apis: bool,
}

/// Runs a `chronik cluster` subcommand and prints its result.
///
/// # Errors
///
/// Fails if the client settings are invalid, a request fails, or the output cannot be written. `status` also fails if
/// the cluster is unhealthy.
pub async fn run(common: &CommonArgs, command: Command) -> Result<(), CliError> {
    let mut client = common.client()?;
    match command {
        Command::Status => status(&mut client, common.output).await,
        Command::Features(features) => run_features(&mut client, common.output, &features).await,
    }
}

async fn status(client: &mut Client, output: Output) -> Result<(), CliError> {
    // The quorum is described first, because that moves the client away from an isolated broker.
    client.metadata(Some(&[]), false).await?;
    let quorum = match client.quorum().await {
        Ok(quorum) => Ok(Some(quorum)),
        // Older clusters do not support DescribeQuorum, which is not a health problem.
        Err(ClientError::UnsupportedVersion { .. }) => Ok(None),
        Err(e) => Err(e),
    };
    let (health, metadata) = PartitionHealth::query(client).await?;
    let PartitionHealth { leaderless, under_replicated, reassigning, .. } = health;
    let cluster_id = metadata.cluster_id.clone().unwrap_or_default();
    let topics = stored_topics(&metadata).count();
    let count = partitions(&metadata).count();
    // With dedicated controllers, the controller ID in Metadata is an arbitrary broker.
    let controller_id = quorum.iter().flatten().next().map_or(metadata.controller_id, |quorum| quorum.leader_id);
    let brokers = broker_report(client, &metadata, controller_id).await;
    let members = quorum.as_ref().ok().and_then(Option::as_ref).map(quorum_report);
    let failures = brokers.failure_count() + members.as_ref().map_or(0, Report::failure_count);
    // Without a controller, the metadata can be outdated, and none of the steps would work.
    let steps = if quorum.is_ok() { repair_steps(client, &metadata).await } else { Vec::new() };
    let redundancy = if quorum.is_ok() { redundancy::query(client).await } else { None };
    match output {
        Output::Json => {
            let quorum_json = |quorum: &Quorum| {
                json!({
                    "controller": quorum.leader_id, "epoch": quorum.leader_epoch,
                    "high_watermark": quorum.high_watermark, "nodes": members.as_ref().map(Report::json),
                })
            };
            print_json(&json!({
                "cluster_id": cluster_id, "controller": controller_id, "brokers": brokers.json(),
                "topics": topics, "partitions": count, "leaderless_partitions": leaderless,
                "under_replicated_partitions": under_replicated, "reassigning_partitions": reassigning,
                "quorum": quorum.as_ref().ok().map(|described| described.as_ref().map(quorum_json)),
                "repair_steps": steps, "redundancy": redundancy.as_ref().map(redundancy_json),
            }))?;
        }
        Output::Table => {
            let moving = if reassigning > 0 { format!("  reassigning {reassigning}") } else { String::new() };
            print_line(&format!(
                "cluster {cluster_id}  topics {topics}  partitions {count}  without leader {leaderless}  \
                 under-replicated {under_replicated}{moving}"
            ))?;
            brokers.print_table()?;
            if let (Ok(Some(quorum)), Some(members)) = (&quorum, members) {
                let Quorum { leader_id, leader_epoch, high_watermark, .. } = quorum;
                print_line(&format!(
                    "\nmetadata log  controller {leader_id}  epoch {leader_epoch}  high watermark {high_watermark}"
                ))?;
                members.print_table()?;
            }
            redundancy.iter().try_for_each(|report| print_redundancy(report, &metadata))?;
            steps.iter().try_for_each(|step| print_line(&format!("\n{step}")))?;
        }
    }
    if let Err(error) = &quorum {
        eprintln!("chronik: {}", no_controller(error));
    }
    if leaderless + under_replicated > 0 {
        eprintln!(
            "chronik: the cluster is unhealthy: {leaderless} partitions have no leader and {under_replicated} are \
             under-replicated"
        );
    }
    if let Some(problem) = health.rejected_writes() {
        eprintln!("chronik: {problem}");
    }
    check_failures(failures + leaderless + under_replicated + usize::from(quorum.is_err()))
}

async fn broker_report(client: &mut Client, metadata: &Metadata, controller_id: i32) -> Report {
    let columns = &["broker", "host", "port", "rack", "controller", "leads", "replicas", "free_bytes", "total_bytes"];
    let mut report = Report::new(columns);
    let row = |BrokerInfo { id, address, rack }: &BrokerInfo, disk: &DiskUsage| {
        let node = [json!(id), json!(address.host), json!(address.port), json!(rack), json!(*id == controller_id)];
        let space = [json!(disk.free_bytes), json!(disk.total_bytes)];
        node.into_iter().chain(load_cells(metadata, *id)).chain(space).collect::<Vec<_>>()
    };
    for broker in &metadata.brokers {
        // The disk columns stay empty if the broker is unreachable from this host or does not report its disk space.
        let disk = timeout(NODE_QUERY_TIMEOUT, DiskUsage::query(client, broker.id)).await;
        let disk = disk.ok().and_then(Result::ok).unwrap_or_default();
        report.add_row(row(broker, &disk));
        if let Some(problem) = &disk.problem {
            report.mark_unhealthy(problem);
        }
    }
    // Metadata omits fenced brokers. If DescribeCluster is unsupported or denied, the table lacks them too.
    for node in client.nodes().await.unwrap_or_default().into_iter().filter(|node| node.is_fenced) {
        report.add_row(row(&BrokerInfo { id: node.id, address: node.address, rack: node.rack }, &DiskUsage::default()));
        report.mark_unhealthy("this broker is fenced: it is offline or cannot serve clients");
    }
    report
}

/// Returns the numbers of partitions that a node leads and of which it has a replica.
pub(crate) fn load_cells(metadata: &Metadata, id: i32) -> [Value; 2] {
    let leads = partitions(metadata).filter(|(_, partition)| partition.leader == id).count();
    let replicas = partitions(metadata).filter(|(_, partition)| partition.replicas.contains(&id)).count();
    [json!(leads), json!(replicas)]
}

fn redundancy_json(report: &Redundancy) -> Value {
    let rack = |loss: &RackLoss| {
        let name = (!loss.rack.is_empty()).then_some(&loss.rack);
        json!({
            "rack": name, "loss_is_survived": loss.is_survived(), "keeps_majority": loss.keeps_majority,
            "offline_partitions": loss.offline, "under_min_isr_partitions": loss.under_min_isr,
        })
    };
    json!({
        "survives_rack_loss": (!report.racks.is_empty()).then(|| report.racks.iter().all(RackLoss::is_survived)),
        "racks": Value::from_iter(report.racks.iter().map(rack)),
        "withheld_moves": Value::from_iter(report.withheld.by_reason().map(|(reason, count, _)| (reason, count))),
        "partitions_awaiting_replicas": report.partitions_awaiting_replicas,
    })
}

fn print_redundancy(report: &Redundancy, metadata: &Metadata) -> Result<(), CliError> {
    if !report.racks.is_empty() {
        let verdict = if report.racks.iter().all(RackLoss::is_survived) { "yes" } else { "no" };
        print_line(&format!("\nracks {}  survives the loss of any one rack: {verdict}", report.racks.len()))?;
        report.racks.iter().filter_map(rack_problem).try_for_each(|problem| print_line(&problem))?;
        if report.racks.iter().any(|loss| loss.offline + loss.under_min_isr > 0) && can_use_more_racks(metadata) {
            print_line("Run `chronik balance` to spread the replicas over more racks.")?;
        }
    }
    missing_replicas(report).iter().try_for_each(|sentence| print_line(&format!("\n{sentence}")))
}

/// Returns a member's log end offset, or `None` if it is unknown. A new controller reports offset 0 and no image for a
/// member that has not responded to it yet.
pub(crate) fn known_log_end(member: &QuorumMember) -> Option<i64> {
    member.log_end_offset.filter(|offset| *offset > 0 || member.image.is_some())
}

/// Explains a failed DescribeQuorum request.
pub(crate) fn no_controller(error: &ClientError) -> String {
    format!(
        "no active controller is available, so cluster metadata cannot be changed; check that a majority of voters is \
         running and can reach each other ({error})"
    )
}

fn quorum_report(quorum: &Quorum) -> Report {
    let mut report = Report::new(&["node", "role", "log_end_offset", "lag", "applied", "image"]);
    for member in &quorum.members {
        let role = if member.is_voter { "voter" } else { "observer" };
        // The image hash is shown with its offset so that nodes can be compared: at the same offset, all nodes must
        // have the same hash.
        let image = member.image.and_then(|state| state.image);
        let image = image.map(|(offset, [high, _])| format!("{high:016x}@{offset}"));
        report.add_row(vec![
            json!(member.node_id),
            json!(role),
            json!(known_log_end(member)),
            json!(known_log_end(member).and(quorum.lag(member))),
            json!(member.image.map(|state| state.applied)),
            json!(image),
        ]);
        if let Some(problem) = voter_problem(quorum, member) {
            report.mark_unhealthy(&problem);
        }
    }
    report
}

async fn run_features(client: &mut Client, output: Output, args: &Features) -> Result<(), CliError> {
    let metadata = client.metadata(Some(&[]), false).await?;
    let mut features = Report::new(&["broker", "feature", "supported", "finalized"]);
    let mut apis = Report::new(&["broker", "key", "api", "min", "max"]);
    for broker in &metadata.brokers {
        let versions = client.broker(broker.id).await?.versions().clone();
        let supported = versions.supported_features.iter().map(|f| f.name.to_string());
        let finalized = versions.finalized_features.iter().map(|f| f.name.to_string());
        for name in supported.chain(finalized).collect::<BTreeSet<_>>() {
            let range = versions.supported_features.iter().find(|f| f.name.as_str() == name);
            let range = range.map_or(Value::Null, |f| json!(format!("{}-{}", f.min_version, f.max_version)));
            let level = versions.finalized_features.iter().find(|f| f.name.as_str() == name);
            let level = level.map_or(Value::Null, |f| json!(f.max_version_level));
            features.add_row(vec![json!(broker.id), json!(name), range, level]);
        }
        for v in &versions.api_keys {
            let name = api::by_key(v.api_key).map_or(Value::Null, |api| json!(api.name));
            apis.add_row(vec![json!(broker.id), json!(v.api_key), name, json!(v.min_version), json!(v.max_version)]);
        }
    }
    match output {
        Output::Json => print_json(&json!({ "features": features.json(), "apis": apis.json() })),
        Output::Table => {
            if features.is_empty() {
                print_line("no broker reports any features")?;
            } else {
                features.print(output)?;
            }
            if args.apis { apis.print(output) } else { Ok(()) }
        }
    }
}
