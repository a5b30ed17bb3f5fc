//! `chronik balance`: balances replica and preferred leader counts across nodes while minimizing the data copied.

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::balance::{PartitionReplicas, balance};
use chronik_metadata::image::BrokerLoad;
use chronik_protocol::types::BrokerId;
use clap::Args as ClapArgs;
use serde_json::{Value, json};

use crate::common::CommonArgs;
use crate::error::CliError;
use crate::replicas::{ReplicaPlanner, log_sizes, partitions, placement_candidates};
use crate::report::Report;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    /// Show the planned reassignments without starting them
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let client = &mut args.common.client()?;
    let metadata = client.metadata(None, false).await?;
    let planner = ReplicaPlanner::load(client, &metadata).await?;
    let mut nodes = placement_candidates(client, &metadata).await?;
    nodes.iter_mut().for_each(|node| node.load = BrokerLoad::default());
    // Reassignments in progress are left running. Their replicas count toward the load of the target nodes.
    for (topic, partition) in partitions(&metadata).filter(|(topic, p)| planner.is_reassigning(topic, p.index)) {
        for (index, id) in planner.target(topic, partition).into_iter().enumerate() {
            if let Some(node) = nodes.iter_mut().find(|node| node.id == id) {
                node.load.replicas += 1;
                node.load.preferred_leaders += u64::from(index == 0);
            }
        }
    }
    // A partition's size is taken from its leader.
    let mut sizes = BTreeMap::new();
    for leader in partitions(&metadata).map(|(_, partition)| partition.leader).collect::<BTreeSet<_>>() {
        let leader_sizes = log_sizes(client, leader).await.into_iter();
        sizes.extend(leader_sizes.map(|((topic, partition), bytes)| ((leader, topic, partition), bytes)));
    }
    let stable_partitions =
        || partitions(&metadata).filter(|(topic, partition)| !planner.is_reassigning(topic, partition.index));
    let to_assignment = |(topic, partition): (&str, &chronik_client::PartitionInfo)| PartitionReplicas {
        replicas: BrokerId::from_integers(&partition.replicas),
        bytes: sizes.get(&(partition.leader, topic.to_owned(), partition.index)).copied().unwrap_or(0),
    };
    let mut assignments: Vec<_> = stable_partitions().map(to_assignment).collect();
    balance(&nodes, &mut assignments);

    let mut report = Report::new(&["topic", "partition", "from", "to", "bytes", "preferred_leader", "result"]);
    let changed = stable_partitions()
        .zip(assignments)
        .filter(|((_, partition), assignment)| assignment.replicas != partition.replicas);
    let changed: Vec<_> = changed.collect();
    let targets = changed.iter().map(|((topic, p), assignment)| {
        ((*topic).to_owned(), p.index, Some(BrokerId::to_integers(&assignment.replicas)))
    });
    let failed = if args.dry_run { Vec::new() } else { client.reassign(&targets.collect::<Vec<_>>()).await? };
    for ((topic, partition), assignment) in changed {
        let difference = |ids: &[i32], excluded: &[i32]| -> Vec<i32> {
            ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
        };
        let target = BrokerId::to_integers(&assignment.replicas);
        let from = difference(&partition.replicas, &target);
        let to = difference(&target, &partition.replicas);
        if let Some((_, _, e)) = failed.iter().find(|(name, index, _)| name == topic && *index == partition.index) {
            report.add_api_error(vec![json!(topic), json!(partition.index)], e);
            continue;
        }
        let leader = target.first().filter(|first| partition.replicas.first() != Some(*first));
        let result = match (args.dry_run, to.is_empty()) {
            (true, _) => "would be moved",
            (false, true) => "moved",
            (false, false) => "reassignment started",
        };
        let bytes = assignment.bytes * to.len() as u64;
        let ids = |ids: Vec<i32>| if ids.is_empty() { Value::Null } else { json!(ids) };
        report.add_row(vec![
            json!(topic),
            json!(partition.index),
            ids(from),
            ids(to),
            json!(bytes),
            json!(leader),
            json!(result),
        ]);
    }
    report.print(args.common.output)
}
