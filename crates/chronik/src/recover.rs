//! `chronik cluster recover`: reports what would be lost by making this stopped node the only member of the metadata
//! quorum, and does so if `--yes` is given.

use std::io::{self, Write};

use chronik_broker::{LeaderlessPartition, RecoverError, RecoveryReport, RemovedMember, recover_quorum};
use chronik_cli::{Output, Report};
use chronik_env::real;
use serde_json::{Value, json};

use crate::args::Recover;
use crate::exit::Failure;
use crate::{settings, start};

/// The maximum number of partitions listed per category in the text report. The JSON report lists all of them.
const MAX_LISTED_PARTITIONS: usize = 20;

pub fn run(args: &Recover, output: Output) -> Result<(), Failure> {
    let settings::ResolvedSettings { config, .. } = settings::resolve(&args.start, None)?;
    let (env, tasks) =
        real::env(&real::Options::default()).map_err(|e| Failure::Fatal(format!("cannot start threads: {e}")))?;
    let is_confirmed = args.yes;
    let recovered = tasks.run(async move { recover_quorum(&env, &config, is_confirmed).await });
    tasks.shutdown();
    let recovery = recovered.ok_or_else(|| {
        Failure::Fatal(
            "quorum recovery stopped unexpectedly; run the command again without --yes to check this node's state"
                .into(),
        )
    })?;
    let recovery = recovery.map_err(|error| match error {
        RecoverError::Unusable(error) => start::to_failure(error),
        error => Failure::Fatal(error.to_string()),
    })?;
    let text = match output {
        Output::Json => format!("{:#}\n", format_json(&recovery, is_confirmed)),
        Output::Table => format_text(&recovery, is_confirmed),
    };
    io::stdout()
        .write_all(text.as_bytes())
        .map_err(|e| Failure::Fatal(format!("cannot write the report to standard output: {e}")))
}

fn members(removed_members: &[RemovedMember]) -> Report {
    let mut report = Report::new(&["node", "address", "voter", "reachable"]);
    for RemovedMember { node_id, address, is_voter, is_running } in removed_members {
        report.add_row(vec![
            json!(node_id),
            json!(address),
            json!(is_voter),
            json!(address.as_ref().map(|_| is_running)),
        ]);
    }
    report
}

fn format_json(recovery: &RecoveryReport, is_recovered: bool) -> Value {
    let leaderless = recovery.leaderless.iter().map(|LeaderlessPartition { topic, partition, has_replica }| {
        json!({ "topic": topic, "partition": partition, "has_replica": has_replica })
    });
    json!({
        "cluster_id": recovery.cluster_id, "node": recovery.node_id, "epoch": recovery.log_position.epoch, "log_end": recovery.log_position.log_end,
        "committed_end": recovery.committed_end, "removed_members": members(&recovery.removed_members).json(),
        "leaderless_partitions": leaderless.collect::<Vec<_>>(), "recovered": is_recovered,
    })
}

/// Describes the partitions that have no leader after recovery and the operator's options for them.
fn format_leaderless(leaderless: &[LeaderlessPartition]) -> String {
    let summarize = |has_replica| {
        let mut all = leaderless.iter().filter(|lost| lost.has_replica == has_replica);
        let names: Vec<_> =
            all.by_ref().take(MAX_LISTED_PARTITIONS).map(|lost| format!("{}-{}", lost.topic, lost.partition)).collect();
        let more = all.count();
        let and_more = if more > 0 { format!(" and {more} more") } else { String::new() };
        (names.len() + more, names.join(", ") + &and_more)
    };
    let (stale, stale_names) = summarize(true);
    let (missing, missing_names) = summarize(false);
    if leaderless.is_empty() {
        return "Every partition has a replica with all committed records on a surviving node.\n".to_owned();
    }
    let mut text = format!(
        "Partitions without a leader after recovery: {}. No surviving node has an in-sync replica of them.\n",
        leaderless.len()
    );
    if stale > 0 {
        text += &format!(
            "  {stale} with a surviving out-of-sync replica: {stale_names}\n\
                 \x20   To make that replica the leader, run `chronik partition elect --unclean`.\n\
                 \x20   Records that the replica does not have are then permanently lost.\n"
        );
    }
    if missing > 0 {
        text += &format!(
            "  {missing} with no surviving replica: {missing_names}\n\
                 \x20   Their records are lost unless a node that has a replica rejoins the cluster.\n"
        );
    }
    text
}

/// Describes how to get from a recovered quorum back to full replication. `{node}` stands for the recovered node's ID.
fn next_steps(removed_members: &[RemovedMember]) -> String {
    // A running observer can look unreachable, for example if it has no controller listener.
    let lost = removed_members.iter().filter(|member| member.is_voter && !member.is_running);
    let mut lost: Vec<_> = lost.map(|member| member.node_id).collect();
    lost.sort_unstable();
    let lost = lost.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    let lost = if lost.is_empty() { "NODE..." } else { &lost };
    format!(
        "Recovery complete: node {{node}} is now the only member of the metadata quorum. The removed nodes keep their\n\
         replicas until you replace them. Next steps:\n\
         \x20 1. Stop all other nodes, and start node {{node}}. Wait until `chronik node list` shows them as fenced.\n\
         \x20 2. If a node still has its data, move __meta-0 out of its data directory, and start it with --join.\n\
         \x20 3. For each lost node, start a node with an empty data directory and --join.\n\
         \x20    With the lost node's --node-id, it copies that node's replicas. If the new nodes have new IDs, drain\n\
         \x20    the lost nodes that were brokers, and remove all lost nodes:\n\
         \x20      chronik node drain {lost}\n\
         \x20      chronik node remove {lost}\n\
         \x20 4. Run `chronik cluster status` until it exits with 0 and lists three voters. It prints the\n\
         \x20    command that repairs each remaining problem."
    )
}

fn format_text(recovery: &RecoveryReport, is_recovered: bool) -> String {
    let RecoveryReport { cluster_id, node_id, log_position, committed_end, removed_members, leaderless, .. } = recovery;
    let last = if is_recovered && recovery.is_broker_only {
        next_steps(removed_members)
            + "\nNode {node} needs a controller listener before step 1: add one to `listeners`, and name it in\n\
               controller.listener.names. The other nodes join at that listener's address."
    } else if is_recovered {
        next_steps(removed_members)
    } else {
        "Dry run: nothing was changed.\n\
             If other nodes survive, run this command on each and recover only the one with the highest (epoch, log end offset).\n\
             To recover this node, run the command again with --yes. It then becomes the only member of the metadata quorum,\n\
             and any other node that returns must discard its metadata and join again.\n\
             WARNING: Use --yes only if the missing voters are permanently lost. If they are only unreachable, they may still\n\
             form a majority, and you would have two diverging clusters with the same cluster ID."
            .to_owned()
    };
    format!(
        "cluster {cluster_id}, node {node_id}: metadata epoch {epoch}, log end offset {end}, last known high watermark {committed_end}\n\
             \n\
             Recovery removes these nodes from the metadata quorum:\n\
             {members}\n\
             {lost}\n\
             Metadata that only the removed nodes have, such as the latest topic changes and consumer offset commits, is lost\n\
             in recovery even if it was committed. This node cannot determine which changes are affected.\n\
             {last}\n",
        epoch = log_position.epoch,
        end = log_position.log_end,
        members = members(removed_members).table(),
        lost = format_leaderless(leaderless),
        last = last.replace("{node}", &node_id.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use chronik_protocol::types::PartitionId;

    use super::*;

    #[test]
    fn leaderless_partitions_are_grouped_by_remedy() {
        let lost = |(index, has_replica)| LeaderlessPartition {
            topic: "t".to_owned(),
            partition: PartitionId(index),
            has_replica,
        };
        assert!(format_leaderless(&[]).starts_with("Every partition"));
        let some: Vec<_> = [(0, true), (1, false), (2, true)].map(lost).into();
        let text = format_leaderless(&some);
        assert!(
            text.contains("after recovery: 3.") && text.contains("2 with a surviving out-of-sync replica: t-0, t-2\n"),
            "{text}"
        );
        assert!(text.contains("1 with no surviving replica: t-1\n"), "{text}");
        let many: Vec<_> = (0..50).map(|partition| lost((partition, false))).collect();
        let text = format_leaderless(&many);
        assert!(text.contains("50 with no surviving replica: t-0,") && text.contains("t-19 and 30 more\n"), "{text}");
        assert!(!text.contains("unclean"), "{text}");
    }
}
