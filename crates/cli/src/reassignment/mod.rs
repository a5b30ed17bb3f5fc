//! What the commands that move replicas have in common: the current assignment, throttles, and starting and waiting for
//! reassignments.

mod progress;
pub mod throttle;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_admin::assignment::controller_metadata;
use chronik_admin::replicas::partitions;
use chronik_client::{ApiError, Client, ClientError, ReassignmentTarget, Rejected, TopicPartition};
use chronik_protocol::error::ErrorCode;
use clap::Args;
use serde_json::{Value, json};

pub use self::progress::{CopyProgress, POLL_INTERVAL, wait};
use self::throttle::ThrottleArg;
use crate::common::parse_duration;
use crate::report::Report;

// The flags of a command that starts reassignments. A doc comment would replace the command's description.
#[derive(Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    throttle: ThrottleArg,
    /// Wait up to this duration for the reassignments to complete, and then remove the throttle. Exits with 1 if they
    /// do not complete in time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Show the planned reassignments without starting them
    #[arg(long, conflicts_with_all = ["throttle", "wait"])]
    dry_run: bool,
}

/// The state of a requested reassignment when the command ends.
pub enum Outcome {
    Planned,
    Started,
    Completed,
    Rejected(ApiError),
    /// The command waited, and the partition does not have its target replicas for this reason.
    Incomplete(&'static str),
}

impl Outcome {
    /// Adds a row that consists of `cells`, which start with the topic and the partition, and this outcome.
    pub fn add_to(self, report: &mut Report, mut cells: Vec<Value>) {
        let result = match &self {
            Outcome::Planned => "would be moved",
            Outcome::Started => "reassignment started",
            Outcome::Completed => "moved",
            Outcome::Rejected(e) => return report.add_api_error(cells[..2].to_vec(), e),
            Outcome::Incomplete(reason) => return report.add_failure(cells[..2].to_vec(), reason),
        };
        cells.push(json!(result));
        report.add_row(cells);
    }
}

impl StartArgs {
    /// Starts the reassignments as the flags ask for, and returns the outcome of each.
    pub async fn run(
        &self,
        client: &mut Client,
        targets: &[ReassignmentTarget],
        may_resize: bool,
    ) -> Result<Vec<Outcome>, ClientError> {
        if self.dry_run {
            return Ok(targets.iter().map(|_| Outcome::Planned).collect());
        }
        self.throttle.apply(client, targets).await?;
        let mut rejected = start(client, targets, may_resize).await?;
        let keys: Vec<_> = targets.iter().map(|(topic, partition, _)| (topic.clone(), *partition)).collect();
        // Without a plan of its own, the command resumes waiting for an earlier one.
        let awaited = (!keys.is_empty()).then(|| keys.iter().cloned().collect());
        let unfinished = wait(client, awaited, self.wait.unwrap_or_default()).await?;
        self.throttle.finish(client, self.wait.is_some()).await?;
        let unfinished: BTreeMap<_, _> = unfinished.iter().map(|moving| (moving.key(), moving.target())).collect();
        let metadata = controller_metadata(client).await?;
        let replicas: BTreeMap<_, _> =
            partitions(&metadata).map(|(topic, p)| ((topic, p.index), &p.replicas)).collect();
        let outcome = |(key, (_, _, target)): (&TopicPartition, &ReassignmentTarget)| match rejected.remove(key) {
            Some(e) => Outcome::Rejected(e),
            None if replicas.get(&(key.0.as_str(), key.1)).copied() == target.as_ref()
                && !unfinished.contains_key(key) =>
            {
                Outcome::Completed
            }
            None if unfinished.get(key) != target.as_ref() => {
                Outcome::Incomplete("the reassignment was canceled or replaced by another one")
            }
            None if self.wait.is_some() => Outcome::Incomplete(
                "the reassignment is still in progress; to keep waiting, run \
                 `chronik partition reassignments --wait 1h`",
            ),
            None => Outcome::Started,
        };
        Ok(keys.iter().zip(targets).map(outcome).collect())
    }
}

/// Starts reassignments. Unless `may_resize` is set, the controller rejects a target that was planned from an outdated
/// replica list and would change the replication factor.
pub async fn start(
    client: &mut Client,
    targets: &[ReassignmentTarget],
    may_resize: bool,
) -> Result<Rejected, ClientError> {
    match client.reassign(targets, may_resize).await {
        // Older versions of Apache Kafka lack the check.
        Err(ClientError::UnsupportedVersion { .. }) => client.reassign(targets, true).await,
        result => result,
    }
}

/// Cancels reassignments. One that has completed in the meantime is rejected with NO_REASSIGNMENT_IN_PROGRESS.
pub async fn cancel(client: &mut Client, partitions: &[TopicPartition]) -> Result<Rejected, ClientError> {
    let targets: Vec<_> = partitions.iter().map(|(topic, partition)| (topic.clone(), *partition, None)).collect();
    start(client, &targets, true).await
}

/// Returns whether a cancellation was rejected only because the partition is not being reassigned.
pub fn is_not_reassigning(error: &ApiError) -> bool {
    error.is(ErrorCode::NoReassignmentInProgress)
}

/// Returns the IDs that are not in `excluded`.
pub fn without(ids: &[i32], excluded: &[i32]) -> Vec<i32> {
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}
