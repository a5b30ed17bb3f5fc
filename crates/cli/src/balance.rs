//! `chronik balance`: spreads replicas, bytes, preferred leaders and failover evenly over the nodes.

use chronik_admin::assignment::Assignment;
use chronik_metadata::balance::balance;
use chronik_protocol::types::BrokerId;
use clap::Args as ClapArgs;
use serde_json::{Value, json};

use crate::common::CommonArgs;
use crate::error::CliError;
use crate::reassignment::{StartArgs, without};
use crate::report::Report;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    #[command(flatten)]
    start: StartArgs,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let client = &mut args.common.client()?;
    let mut assignment = Assignment::load(client).await?;
    if let Some((node, e)) = assignment.load_sizes(client).await.pop() {
        return Err(CliError::Failed(format!(
            "cannot balance without the sizes of the partitions on node {node}: {e}"
        )));
    }
    let plan = balance(&assignment.nodes, &assignment.partitions);
    let outcomes = args.start.run(client, &assignment.targets(&plan), false).await?;

    let mut report = Report::new(&["topic", "partition", "from", "to", "bytes", "preferred_leader", "result"]);
    for ((index, target), outcome) in plan.targets.iter().zip(outcomes) {
        let (topic, partition) = &assignment.names[*index];
        let current = &assignment.partitions[*index];
        let [before, after] = [&current.replicas, target].map(|ids| BrokerId::to_integers(ids));
        let from = without(&before, &after);
        let to = without(&after, &before);
        let bytes = current.bytes.saturating_mul(to.len() as u64);
        let leader = after.first().filter(|first| before.first() != Some(*first));
        let ids = |ids: Vec<i32>| if ids.is_empty() { Value::Null } else { json!(ids) };
        let cells = vec![json!(topic), json!(partition), ids(from), ids(to), json!(bytes), json!(leader)];
        outcome.add_to(&mut report, cells);
    }
    if !plan.obstacles.is_empty() {
        let reason = format!(
            "{} partitions were not balanced because they have an offline or out-of-sync replica; `chronik cluster \
             status` shows how to repair them",
            plan.obstacles.len()
        );
        report.add_failure(vec![json!("all topics")], &reason);
    }
    report.print(args.common.output)
}
