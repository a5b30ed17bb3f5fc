//! `chronik partition elect`: runs preferred and unclean leader elections (KIP-460).

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_admin::replicas::partitions;
use chronik_client::{ApiError, Client, ClientError, ElectionType, PartitionInfo, TopicPartition};
use chronik_protocol::error::ErrorCode;
use clap::Args;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cluster::no_controller;
use crate::error::CliError;
use crate::report::{Output, Report, print_line};
use crate::topic::select_partitions;

/// The time for which the command retries elections, and then waits for the metadata to list the new leaders.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct Elect {
    /// Topics or partitions for which to elect leaders [default: all that need an election]
    #[arg(value_name = "TOPIC[:PARTITION]")]
    partitions: Vec<String>,
    /// Elect an out-of-sync replica for partitions that have no leader. Records that the new leader lacks are
    /// permanently lost, so this also requires --yes
    #[arg(long)]
    unclean: bool,
    /// Confirm an unclean election
    #[arg(long, requires = "unclean", conflicts_with = "dry_run")]
    yes: bool,
    /// List the partitions that need an election without running it
    #[arg(long)]
    dry_run: bool,
}

type Partitions = BTreeMap<TopicPartition, PartitionInfo>;
type Results = BTreeMap<TopicPartition, Result<(), ApiError>>;

impl Elect {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut report = Report::new(&["topic", "partition", "old_leader", "new_leader", "result"]);
        let mut selected = None;
        if !self.partitions.is_empty() {
            selected = Some(select_partitions(client, &self.partitions, &mut report).await?);
        }
        let before = current_state(client).await?;
        let is_preview = self.dry_run || (self.unclean && !self.yes);
        let (results, after) = match is_preview {
            true => (self.preview(&before, selected), Partitions::new()),
            false => {
                let results = match self.elect(client, selected).await {
                    Ok(results) => results,
                    Err(error) => return Err(explain_election_error(client, error).await),
                };
                let after = self.wait_for_leaders(client, &results).await;
                (results, after)
            }
        };
        for (tp, result) in &results {
            let old_leader = leader(before.get(tp));
            let cells = match result {
                Ok(()) if is_preview => {
                    // The controller chooses the leader of an unclean election by comparing the replicas' logs.
                    let preferred = before.get(tp).and_then(|p| p.replicas.first()).filter(|_| !self.unclean);
                    Ok([old_leader, json!(preferred), json!("would be elected")])
                }
                Ok(()) => Ok([old_leader, leader(after.get(tp).filter(|p| !self.is_needed(p))), json!("elected")]),
                Err(e) if e.is(ErrorCode::ElectionNotNeeded) => {
                    Ok([old_leader.clone(), old_leader, json!("not needed")])
                }
                Err(e) => Err(e.clone()),
            };
            report.add_result(vec![json!(tp.0), json!(tp.1)], cells);
        }
        if is_preview && !self.dry_run && results.values().any(Result::is_ok) {
            let reason = "no leader was elected: an unclean election permanently loses the records that the new leader \
                          lacks; start an in-sync replica if you can, or else repeat the command with --yes";
            report.add_failure(vec![json!("unclean election")], reason);
        }
        if report.is_empty() && output == Output::Table {
            return print_line("no partition needs an election");
        }
        report.print(output)
    }

    fn is_needed(&self, partition: &PartitionInfo) -> bool {
        if self.unclean { partition.leader < 0 } else { partition.replicas.first() != Some(&partition.leader) }
    }

    /// Returns the results that the controller would return for partitions in this state.
    fn preview(&self, state: &Partitions, selected: Option<Vec<TopicPartition>>) -> Results {
        let needed = || state.iter().filter(|(_, p)| self.is_needed(p)).map(|(tp, _)| tp.clone()).collect();
        let predict = |tp: &TopicPartition| match state.get(tp) {
            None => Err(ErrorCode::UnknownTopicOrPartition),
            Some(p) if !self.is_needed(p) => Err(ErrorCode::ElectionNotNeeded),
            Some(p) if self.unclean && p.replicas.iter().all(|id| p.offline.contains(id)) => {
                Err(ErrorCode::EligibleLeadersNotAvailable)
            }
            Some(p) if !self.unclean && p.replicas.first().is_none_or(|id| !p.isr.contains(id)) => {
                Err(ErrorCode::PreferredLeaderNotAvailable)
            }
            Some(_) => Ok(()),
        };
        selected
            .unwrap_or_else(needed)
            .into_iter()
            .map(|tp| (tp.clone(), predict(&tp).map_err(ApiError::from)))
            .collect()
    }

    /// Runs the elections. Repeats those that exceeded the controller's limit for one request, and those whose replicas
    /// have not reported their logs yet.
    async fn elect(
        &self,
        client: &mut Client,
        mut pending: Option<Vec<TopicPartition>>,
    ) -> Result<Results, ClientError> {
        let election = if self.unclean { ElectionType::Unclean } else { ElectionType::Preferred };
        let is_transient =
            |e: &ApiError| e.is(ErrorCode::RequestTimedOut) || e.is(ErrorCode::EligibleLeadersNotAvailable);
        let mut results = Results::new();
        let mut deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let mut remaining = Vec::new();
            for (topic, partition, result) in client.elect_leaders(election, pending.as_deref()).await? {
                match &result {
                    Ok(()) => deadline = Instant::now() + SETTLE_TIMEOUT,
                    Err(e) if is_transient(e) => remaining.push((topic.clone(), partition)),
                    Err(_) => {}
                }
                results.insert((topic, partition), result);
            }
            if remaining.is_empty() || Instant::now() > deadline {
                return Ok(results);
            }
            pending = Some(remaining);
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns the state of all partitions as soon as it includes the elections. A failed lookup returns an empty
    /// state, because the caller must still report the elections.
    async fn wait_for_leaders(&self, client: &mut Client, results: &Results) -> Partitions {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let state = current_state(client).await.unwrap_or_default();
            let mut elected = results.iter().filter(|(_, result)| result.is_ok()).filter_map(|(tp, _)| state.get(tp));
            if !elected.any(|p| self.is_needed(p)) || Instant::now() > deadline {
                return state;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Converts the error of an ElectLeaders request. Without an active controller, the request can be rejected, time out
/// or lose its connection, so a second request checks for that cause.
pub async fn explain_election_error(client: &mut Client, error: ClientError) -> CliError {
    let is_unanswered = matches!(error, ClientError::Call { .. } | ClientError::Timeout { .. });
    let lacks_controller = match error.code() {
        Some(ErrorCode::NotController) => true,
        code if is_unanswered || code == Some(ErrorCode::RequestTimedOut) => {
            client.quorum().await.is_err_and(|e| e.code() == Some(ErrorCode::NotLeaderOrFollower))
        }
        _ => false,
    };
    if lacks_controller { CliError::Failed(no_controller(&error)) } else { error.into() }
}

async fn current_state(client: &mut Client) -> Result<Partitions, ClientError> {
    let metadata = client.metadata(None, false).await?;
    Ok(partitions(&metadata).map(|(topic, p)| ((topic.to_owned(), p.index), p.clone())).collect())
}

fn leader(partition: Option<&PartitionInfo>) -> Value {
    json!(partition.map(|p| p.leader).filter(|id| *id >= 0))
}
