//! Decides whether the cluster is healthy and, if not, what to do.

use std::time::Duration;

use chronik_admin::repair_steps::repair_steps;
use chronik_metadata::Topic;
use chronik_protocol::types::BrokerId;
use serde::Serialize;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::cluster::{Node, Status};
use crate::context::{Context, View};

/// The time after which the health is reported without repair steps.
const REPAIR_STEPS_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk is reported when less than this percentage of it is free.
const LOW_DISK_PERCENT: u64 = 10;
/// A certificate is reported when it expires within this many days.
const CERTIFICATE_WARNING_DAYS: i64 = 14;
const DAY_MS: i64 = 24 * 3600 * 1000;

/// The health of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Health {
    /// The highest severity of any problem.
    severity: Severity,
    /// Whether the responding node may lack recent metadata, because it has no contact with an active controller.
    may_be_stale: bool,
    /// The problems, most severe first.
    problems: Vec<Problem>,
    /// How to restore the replicas of offline nodes. `chronik cluster status` prints the same steps.
    repair_steps: Vec<String>,
}

/// `critical` means that clients are affected or data is at risk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Severity {
    Healthy,
    Warning,
    Critical,
}

/// Something that needs the operator's attention.
#[derive(Serialize, ToSchema)]
struct Problem {
    severity: Severity,
    /// What is wrong.
    summary: String,
    /// What it means, and what to do.
    advice: &'static str,
}

/// The numbers of partitions. Each partition is in at most one of the problem categories.
#[derive(Clone, Copy, Default, Serialize, ToSchema)]
pub(super) struct PartitionCounts {
    pub(super) total: usize,
    /// The partitions without a leader.
    pub(super) offline: usize,
    /// The partitions whose ISR is smaller than `min.insync.replicas`.
    pub(super) under_min_isr: usize,
    /// The other partitions whose ISR is smaller than their number of replicas, not counting those being added.
    pub(super) under_replicated: usize,
    /// The partitions that are being reassigned, which is not a problem.
    pub(super) reassigning: usize,
}

impl PartitionCounts {
    pub(super) fn of(context: &Context, view: &View) -> Self {
        let mut counts = Self::default();
        let default_min_isr = context.state.gateway.config().min_insync_replicas;
        view.topics().for_each(|topic| counts.add(view, topic, default_min_isr));
        counts
    }

    pub(super) fn add(&mut self, view: &View, topic: &Topic, default_min_isr: Option<usize>) {
        for state in topic.partitions() {
            self.total += 1;
            self.reassigning += usize::from(state.is_reassigning());
            if state.leader < 0 {
                self.offline += 1;
            } else if state.replica_counts().is_under_replicated() {
                let min_isr = view.image.min_insync_replicas_or(topic.name(), default_min_isr);
                let is_under_min = state.replica_counts().is_under_min_isr(min_isr);
                *(if is_under_min { &mut self.under_min_isr } else { &mut self.under_replicated }) += 1;
            }
        }
    }

    pub(super) fn unhealthy(&self) -> usize {
        self.offline + self.under_min_isr + self.under_replicated
    }
}

pub(super) async fn assess(context: &Context, view: &View, nodes: &[Node], partitions: &PartitionCounts) -> Health {
    let gateway = &context.state.gateway;
    let has_controller = gateway.metadata().controller().is_some();
    let problems = diagnose((!has_controller).then(|| gateway.node_id()), nodes, partitions, context.now_ms());
    let mut steps = Vec::new();
    if has_controller && view.can_describe_cluster() && (partitions.offline > 0 || nodes.iter().any(|n| n.is_fenced)) {
        let query = async {
            let mut client = context.client().await;
            let metadata = client.metadata(None, false).await.ok()?;
            Some(repair_steps(&mut client, &metadata).await)
        };
        steps = timeout(REPAIR_STEPS_TIMEOUT, query).await.ok().flatten().unwrap_or_default();
    }
    let severity = problems.first().map_or(Severity::Healthy, |problem| problem.severity);
    Health { severity, may_be_stale: !has_controller, problems, repair_steps: steps }
}

/// Returns the problems, most severe first. `isolated` is this node if it has no contact with an active controller.
fn diagnose(isolated: Option<BrokerId>, nodes: &[Node], partitions: &PartitionCounts, now_ms: i64) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(id) = isolated {
        problems.push(critical(
            format!("Node {id} has no contact with an active controller"),
            "Metadata cannot change, and this node's view of it may be outdated. Check that a majority of the voters \
             is running and that they can reach each other.",
        ));
    }
    problems.extend(partition_problems(partitions));
    problems.extend(nodes.iter().flat_map(|node| node_problems(node, now_ms)));
    problems.extend(divergence(nodes));
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    problems
}

fn critical(summary: String, advice: &'static str) -> Problem {
    Problem { severity: Severity::Critical, summary, advice }
}

fn warning(summary: String, advice: &'static str) -> Problem {
    Problem { severity: Severity::Warning, summary, advice }
}

fn partition_problems(counts: &PartitionCounts) -> impl Iterator<Item = Problem> {
    let summary = |count: usize, state: &str| match count {
        0 => None,
        1 => Some(format!("1 partition is {state}")),
        _ => Some(format!("{count} partitions are {state}")),
    };
    let offline = "Clients can neither produce to nor consume from them. Start the nodes that have their replicas.";
    let under_min_isr = "Producers with acks=all get NOT_ENOUGH_REPLICAS until another replica is in sync.";
    let under_replicated = "They are available, but tolerate fewer failures until their replicas have caught up.";
    let problems = [
        summary(counts.offline, "offline").map(|text| critical(text, offline)),
        summary(counts.under_min_isr, "below min.insync.replicas").map(|text| critical(text, under_min_isr)),
        summary(counts.under_replicated, "under-replicated").map(|text| warning(text, under_replicated)),
    ];
    problems.into_iter().flatten()
}

fn node_problems(node: &Node, now_ms: i64) -> Vec<Problem> {
    let id = node.id;
    let Some(status) = &node.status else {
        let advice = match node.is_voter == Some(true) {
            true => "Check its process and its network. The metadata quorum needs a majority of its voters.",
            false => "Check its process and its network.",
        };
        return match &node.unreachable_reason {
            Some(reason) => vec![warning(format!("Node {id} is unreachable: {reason}"), advice)],
            None => node.is_fenced.then(|| warning(format!("Node {id} is fenced"), advice)).into_iter().collect(),
        };
    };
    let mut problems = Vec::new();
    if let Some(reason) = status.unready_reason.as_deref().or(node.is_fenced.then_some("fenced by the controller")) {
        let advice = "It resumes automatically when the cause is fixed. Its log has the details.";
        problems.push(warning(format!("Node {id} is not ready: {reason}"), advice));
    }
    if status.has_slow_disk {
        let advice = "Writes to its partitions wait for fsync. Check the device, and what else uses it.";
        problems.push(warning(format!("Node {id} has a slow disk"), advice));
    }
    let free_percent =
        status.disk_free_bytes.zip(status.disk_total_bytes).and_then(|(free, all)| free.checked_div(all / 100));
    if let Some(percent) = free_percent.filter(|percent| *percent < LOW_DISK_PERCENT) {
        let advice = "Add disk space, or shorten the retention of the largest topics.";
        problems.push(warning(format!("Node {id} has only {percent}% of its disk free"), advice));
    }
    let advice = "Replace the keystore. The node loads it without a restart.";
    match status.certificate_expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(now_ms).div_euclid(DAY_MS)) {
        Some(..0) => problems.push(critical(format!("A certificate of node {id} has expired"), advice)),
        Some(days @ ..CERTIFICATE_WARNING_DAYS) => {
            problems
                .push(warning(format!("A certificate of node {id} expires in less than {} days", days + 1), advice));
        }
        _ => {}
    }
    problems
}

/// Reports two nodes whose metadata differs at the same offset.
fn divergence(nodes: &[Node]) -> Option<Problem> {
    let statuses = || nodes.iter().filter_map(|node| Some((node.id, node.status.as_ref()?)));
    let differ = |a: &Status, b: &Status| a.applied_offset == b.applied_offset && a.image_hash != b.image_hash;
    let (a, b) = statuses().find_map(|(a, first)| Some((a, statuses().find(|(_, other)| differ(first, other))?.0)))?;
    Some(critical(
        format!("Nodes {a} and {b} have different metadata at the same offset"),
        "The node that disagrees with the majority stops itself. Run `chronik debug bundle`, and report this as a bug.",
    ))
}
