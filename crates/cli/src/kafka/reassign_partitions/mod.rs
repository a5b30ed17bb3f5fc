//! The `kafka-reassign-partitions` tool, which generates, starts, verifies, lists and cancels reassignments.

mod log_dirs;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_admin::assignment::{Assignment, controller_metadata};
use chronik_admin::join;
use chronik_client::{ApiError, Client, ClientError, ConfigChange, Metadata, Reassignment, Resource, TopicPartition};
use chronik_metadata::balance::{Node, NodeState, PartitionReplicas, Plan, balance, drain};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::BrokerId;
use clap::Args as ClapArgs;

use self::log_dirs::{Locations, start_moves};
use self::plan::{ReassignmentPlan, Replicas, duplicates, read_topics};
use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::reassignment::{cancel, throttle};
use crate::report::print_line;

/// The actions other than `--execute`.
const NOT_EXECUTE: [&str; 4] = ["generate", "verify", "cancel", "list"];
/// The actions other than `--generate`.
const NOT_GENERATE: [&str; 4] = ["execute", "verify", "cancel", "list"];

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("action").required(true)))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print a plan that spreads the given topics over the given brokers, without starting it
    #[arg(long, group = "action", requires_all = ["topics_to_move_json_file", "broker_list"])]
    generate: bool,
    /// Start the reassignments of a plan
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    execute: bool,
    /// Show whether the reassignments of a plan have completed, and remove the throttle if none is in progress
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    verify: bool,
    /// Cancel the reassignments of a plan, and remove the throttle
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    cancel: bool,
    /// List the reassignments in progress
    #[arg(long, group = "action")]
    list: bool,
    /// Read the plan from this file, in the format {"partitions": [{"topic": "foo", "partition": 1, "replicas": [1, 2,
    /// 3]}], "version": 1}
    #[arg(long, value_name = "FILE", conflicts_with_all = ["generate", "list"])]
    reassignment_json_file: Option<PathBuf>,
    /// With --generate, read the topics from this file, in the format {"topics": [{"topic": "foo"}], "version": 1}
    #[arg(long, value_name = "FILE", conflicts_with_all = NOT_GENERATE)]
    topics_to_move_json_file: Option<PathBuf>,
    /// With --generate, place the replicas on these brokers
    #[arg(long, value_name = "ID,..", value_delimiter = ',', conflicts_with_all = NOT_GENERATE)]
    broker_list: Vec<i32>,
    /// With --generate, ignore the racks of the brokers
    #[arg(long, conflicts_with_all = NOT_GENERATE)]
    disable_rack_aware: bool,
    /// With --execute, limit replication between brokers to this many bytes per second
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true, conflicts_with_all = NOT_EXECUTE)]
    throttle: Option<i64>,
    /// With --execute, limit moves between log directories to this many bytes per second
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true, conflicts_with_all = NOT_EXECUTE)]
    replica_alter_log_dirs_throttle: Option<i64>,
    /// With --execute, start the plan or change its throttle although reassignments are in progress
    #[arg(long, conflicts_with_all = NOT_EXECUTE)]
    additional: bool,
    /// With --execute, reject reassignments that change a replication factor
    #[arg(long, conflicts_with_all = NOT_EXECUTE)]
    disallow_replication_factor_change: bool,
    /// With --verify or --cancel, keep the throttle
    #[arg(long, conflicts_with_all = ["generate", "execute", "list"])]
    preserve_throttles: bool,
    /// Wait this many milliseconds for moves between log directories to start
    #[arg(long, value_name = "MS", default_value_t = 10_000, conflicts_with_all = ["generate", "verify", "list"])]
    timeout: u64,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    // Kafka's tool prints its errors to standard output.
    match run_action(&args).await {
        Err(CliError::Failed(message)) => print_line(&message)?,
        Err(failure) if !failure.is_closed_pipe() => print_line(&error(errors::text_with_class(&failure)).to_string())?,
        result => return result,
    }
    Err(CliError::ItemsFailed(1))
}

async fn run_action(args: &Args) -> Result<(), CliError> {
    let client = &mut args.connection.client()?;
    if let Some(path) = &args.topics_to_move_json_file {
        return generate(client, args, path).await;
    }
    let Some(path) = &args.reassignment_json_file else { return list(client).await };
    let plan = ReassignmentPlan::read(path)?;
    match (args.execute, args.verify) {
        (true, _) => execute(client, args, plan).await,
        (_, true) => verify(client, args, &plan).await,
        _ => cancel_plan(client, args, &plan).await,
    }
}

async fn generate(client: &mut Client, args: &Args, path: &Path) -> Result<(), CliError> {
    let topics = read_topics(path)?;
    let repeated_brokers = duplicates(&args.broker_list);
    let repeated_topics = duplicates(&topics);
    if !repeated_brokers.is_empty() {
        return Err(error(format!("Broker list contains duplicate entries: [{}]", join(repeated_brokers, ", "))));
    }
    if !repeated_topics.is_empty() {
        let repeated = join(repeated_topics, ", ");
        return Err(error(format!("List of topics to reassign contains duplicate entries: [{repeated}]")));
    }
    // The broker list alone decides which nodes receive replicas, so it does not matter which ones are drained.
    let mut assignment = Assignment::load_best_effort(client).await?;
    // Without some sizes, the plan is still valid and only spreads the bytes less evenly.
    assignment.load_sizes(client).await;
    let current = current_replicas(&controller_metadata(client).await?, topics.iter())?;
    let Assignment { mut nodes, partitions, names, .. } = assignment;
    nodes.retain(|node| node.state != NodeState::Offline && args.broker_list.contains(&node.id.0));
    for node in &mut nodes {
        node.state = NodeState::Available;
        node.rack.take_if(|_| args.disable_rack_aware);
    }
    if nodes.iter().any(|node| node.rack.is_some()) && nodes.iter().any(|node| node.rack.is_none()) {
        return Err(error(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica \
             assignment without rack information.",
        ));
    }
    let (names, partitions): (Vec<_>, Vec<_>) =
        names.into_iter().zip(partitions).filter(|(name, _)| current.contains_key(name)).unzip();
    let proposed = names.into_iter().zip(propose(&nodes, partitions)?).collect();
    let current = with_log_dirs(client, current).await?;
    let proposed = ReassignmentPlan { replicas: proposed, ..Default::default() };
    print_line(&format!("Current partition replica assignment\n{}\n", current.to_json()))?;
    print_line(&format!("Proposed partition reassignment configuration\n{}", proposed.to_json()))
}

/// Returns replicas for each partition that are balanced over `nodes`, and that differ little from the current ones.
fn propose(nodes: &[Node], mut partitions: Vec<PartitionReplicas>) -> Result<Vec<Vec<i32>>, CliError> {
    if let Some(factor) = partitions.iter().map(|p| p.replicas.len()).max().filter(|factor| *factor > nodes.len()) {
        return Err(error(format!(
            "The target replication factor of {factor} cannot be reached because only {} broker(s) are registered.",
            nodes.len()
        )));
    }
    let others = partitions.iter().flat_map(|p| &p.replicas).filter(|id| nodes.iter().all(|node| node.id != **id));
    let others = Vec::from_iter(others.copied().collect::<BTreeSet<_>>());
    let mut improve = |planner: &dyn Fn(&[PartitionReplicas]) -> Plan| {
        // The user has chosen the brokers and reviews the plan, so it covers partitions in any state.
        for partition in &mut partitions {
            (partition.isr, partition.is_reassigning) = (partition.replicas.clone(), false);
        }
        planner(&partitions).targets.into_iter().for_each(|(index, target)| partitions[index].replicas = target);
    };
    improve(&|partitions| drain(nodes, partitions, &others, false));
    improve(&|partitions| balance(nodes, partitions));
    Ok(partitions.iter().map(|partition| BrokerId::to_integers(&partition.replicas)).collect())
}

async fn execute(client: &mut Client, args: &Args, plan: ReassignmentPlan) -> Result<(), CliError> {
    plan.check_executable()?;
    if !args.additional && !client.reassignments().await?.is_empty() {
        return Err(CliError::Failed(
            "Cannot execute because there is an existing partition assignment.  Use --additional to override this and \
             create a new partition assignment in addition to the existing one. The --additional flag can also be \
             used to change the throttle by resubmitting the current reassignment."
                .to_owned(),
        ));
    }
    let metadata = controller_metadata(client).await?;
    if let Some(id) = plan.replicas.values().flatten().filter(|id| metadata.brokers.iter().all(|b| b.id != **id)).min()
    {
        return Err(error(format!("Unknown broker id {id}")));
    }
    let mut current = current_replicas(&metadata, plan.replicas.keys().map(|(topic, _)| topic))?;
    let missing: Vec<_> = plan.replicas.keys().filter(|key| !current.contains_key(key)).map(partition_name).collect();
    if !missing.is_empty() {
        return Err(unknown_partition(format!("Unable to find partition: {}", join(missing, ", "))));
    }
    current.retain(|key, _| plan.replicas.contains_key(key));
    print_line(&format!(
        "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during \
         rollback",
        with_log_dirs(client, current).await?.to_json()
    ))?;

    let targets: Vec<_> = plan.replicas.iter().map(|(key, ids)| (key.0.clone(), key.1, Some(ids.clone()))).collect();
    let [rate, log_dir_rate] = [args.throttle, args.replica_alter_log_dirs_throttle].map(|r| r.filter(|r| *r >= 0));
    if rate.or(log_dir_rate).is_some() {
        print_line(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is \
             removed.",
        )?;
    }
    if let Some(rate) = rate {
        throttle::set(client, rate, &targets).await?;
        print_line(&format!("The inter-broker throttle limit was set to {rate} B/s"))?;
    }
    if let Some(rate) = log_dir_rate {
        let change = [ConfigChange::Set(throttle::LOG_DIR_RATE.to_owned(), rate.to_string())];
        for id in plan.log_dirs.keys().map(|(id, _)| *id).collect::<BTreeSet<_>>() {
            client.alter_configs(&Resource::broker(id), &change, false).await?;
        }
        print_line(&format!("The replica-alter-dir throttle limit was set to {rate} B/s"))?;
    }
    let rejected = client.reassign(&targets, !args.disallow_replication_factor_change).await?;
    if !rejected.is_empty() {
        return Err(rejection("Error reassigning partition(s):", &rejected));
    }
    let s = plural(targets.len());
    let names = join(plan.replicas.keys().map(partition_name), ",");
    print_line(&format!("Successfully started partition reassignment{s} for {names}"))?;
    start_moves(client, plan.log_dirs, Duration::from_millis(args.timeout)).await
}

async fn verify(client: &mut Client, args: &Args, plan: &ReassignmentPlan) -> Result<(), CliError> {
    let moving: BTreeSet<_> = client.reassignments().await?.iter().map(Reassignment::key).collect();
    let metadata = controller_metadata(client).await?;
    let current = current_replicas(&metadata, metadata.valid_topics().map(|topic| &topic.name))?;
    print_line("Status of partition reassignment:")?;
    for (key, target) in &plan.replicas {
        let name = partition_name(key);
        let replicas = current.get(key).map_or(&[][..], Vec::as_slice);
        print_line(&if moving.contains(key) {
            format!("Reassignment of partition {name} is still in progress.")
        } else if replicas == target {
            format!("Reassignment of partition {name} is completed.")
        } else {
            let replicas = join(replicas, ",");
            let target = join(target, ",");
            format!(
                "There is no active reassignment of partition {name}, but replica set is {replicas} rather than \
                 {target}."
            )
        })?;
    }
    let locations = Locations::query(client, plan.log_dirs.keys().cloned()).await?;
    print_line(&join(plan.log_dirs.iter().map(|(replica, dir)| locations.describe(replica, dir)), "\n"))?;
    let is_done = moving.is_empty() && plan.log_dirs.keys().all(|replica| locations.is_settled(replica));
    if is_done && !args.preserve_throttles { clear_throttles(client, plan).await } else { Ok(()) }
}

async fn cancel_plan(client: &mut Client, args: &Args, plan: &ReassignmentPlan) -> Result<(), CliError> {
    let mut moving: Vec<_> = client.reassignments().await?.iter().map(Reassignment::key).collect();
    moving.retain(|key| plan.replicas.contains_key(key));
    let rejected = cancel(client, &moving).await?;
    if !rejected.is_empty() {
        let heading = format!("Error cancelling partition reassignment{} for:", plural(rejected.len()));
        return Err(rejection(&heading, &rejected));
    }
    let s = plural(moving.len());
    let names = join(moving.iter().map(partition_name), ",");
    print_line(&match moving.is_empty() {
        true => "None of the specified partition reassignments are active.".to_owned(),
        false => format!("Successfully cancelled partition reassignment{s} for: {names}"),
    })?;
    let Locations { mut current, future } = Locations::query(client, plan.log_dirs.keys().cloned()).await?;
    current.retain(|replica, _| future.contains_key(replica));
    if current.is_empty() {
        // Kafka's tool prints no line break after this sentence.
        write!(std::io::stdout(), "None of the specified partition moves are active.")?;
        std::io::stdout().flush()?;
    }
    start_moves(client, current, Duration::from_millis(args.timeout)).await?;
    if args.preserve_throttles { Ok(()) } else { clear_throttles(client, plan).await }
}

async fn list(client: &mut Client) -> Result<(), CliError> {
    let moving = client.reassignments().await?;
    print_line(if moving.is_empty() {
        "No partition reassignments found."
    } else {
        "Current partition reassignments:"
    })?;
    for moving in moving {
        let lists = [("replicas", &moving.replicas), ("adding", &moving.adding), ("removing", &moving.removing)];
        let lists = lists.iter().filter(|(_, ids)| !ids.is_empty());
        let lists = lists.map(|(label, ids)| format!("{label}: {}.", join(*ids, ",")));
        print_line(&format!("{}: {}", partition_name(&moving.key()), join(lists, " ")))?;
    }
    Ok(())
}

async fn clear_throttles(client: &mut Client, plan: &ReassignmentPlan) -> Result<(), CliError> {
    let running = client.metadata(Some(&[]), false).await?.brokers.into_iter().map(|broker| broker.id);
    let brokers: BTreeSet<_> = running.chain(plan.replicas.values().flatten().copied()).collect();
    print_line(&format!("Clearing broker-level throttles on broker{} {}", plural(brokers.len()), join(&brokers, ",")))?;
    throttle::clear_nodes(client).await?;
    let topics: BTreeSet<_> = plan.replicas.keys().map(|(topic, _)| topic).collect();
    print_line(&format!("Clearing topic-level throttles on topic{} {}", plural(topics.len()), join(&topics, ",")))?;
    for topic in topics {
        throttle::clear_topic(client, topic).await?;
    }
    Ok(())
}

/// Returns the replicas of all partitions of `topics`, which must exist.
fn current_replicas<'a>(metadata: &Metadata, topics: impl Iterator<Item = &'a String>) -> Result<Replicas, CliError> {
    let mut replicas = Replicas::new();
    for name in topics.collect::<BTreeSet<_>>() {
        let topic = metadata.topic(name).map_err(|_| unknown_partition(format!("Topic {name} not found.")))?;
        replicas.extend(topic.partitions.iter().map(|p| ((name.clone(), p.index), p.replicas.clone())));
    }
    Ok(replicas)
}

/// Returns the plan that restores the given replicas, in the log directories that they are in now.
async fn with_log_dirs(client: &mut Client, replicas: Replicas) -> Result<ReassignmentPlan, ClientError> {
    let all = replicas.iter().flat_map(|(key, ids)| ids.iter().map(|id| (*id, key.clone())));
    let log_dirs = Locations::query(client, all).await?.current;
    Ok(ReassignmentPlan { replicas, log_dirs })
}

/// Returns a failure for which Kafka's tool prints `Error:` and a stack trace.
fn error(message: impl Display) -> CliError {
    CliError::Failed(format!("Error: {message}"))
}

fn unknown_partition(message: String) -> CliError {
    error(errors::exception(&ApiError::new(ErrorCode::UnknownTopicOrPartition, message)))
}

fn rejection(heading: &str, rejected: &BTreeMap<TopicPartition, ApiError>) -> CliError {
    let lines = rejected.iter().map(|(key, e)| format!("{}: {}", partition_name(key), errors::message(e)));
    CliError::Failed(format!("{heading}\n{}", join(lines, "\n")))
}

fn partition_name((topic, partition): &TopicPartition) -> String {
    format!("{topic}-{partition}")
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
