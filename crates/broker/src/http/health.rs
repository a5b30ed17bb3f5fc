//! The endpoints that an orchestrator uses for rolling restarts: `/readyz` and `/safe-to-stop`
//! (`docs/decisions/operations.md`).

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use axum::http::StatusCode;
use chronik_metadata::availability::{MAJORITY_LOST, MAX_SILENCE_MS, keeps_majority};
use chronik_metadata::record::QuorumMember;
use chronik_protocol::types::BrokerId;

use super::MonitoredBroker;

/// The maximum number of partitions that a response of `/safe-to-stop` names.
const MAX_NAMED_PARTITIONS: usize = 100;

/// Returns the reason why `/readyz` fails: the broker rejects writes, is starting or stopping, is fenced or isolated,
/// or has not caught up since it started.
pub(super) fn unready_reason(broker: &MonitoredBroker) -> Option<String> {
    let reason = broker.dir.health().unready_reason().or(broker.network.state.get().unready_reason());
    reason.map(str::to_owned).or_else(|| catching_up_reason(broker))
}

/// Returns what the broker is waiting for, unless it has caught up once. A replica that falls behind later must not
/// take the node out of service, because the node still leads other partitions.
fn catching_up_reason(broker: &MonitoredBroker) -> Option<String> {
    if broker.has_caught_up.load(Ordering::Relaxed) {
        return None;
    }
    let image = broker.controller.image();
    let node_id = broker.settings.node_id();
    if image.node(node_id).is_none_or(|registered| registered.fenced) {
        return Some("catching up: waiting for the controller to unfence this node".to_owned());
    }
    if image.quorum().any(|member| member.node_id() == node_id && image.should_promote(member)) {
        return Some("catching up: waiting to become a voter of the metadata quorum".to_owned());
    }
    let (online, offline): (Vec<_>, Vec<_>) =
        image.lagging_replicas(node_id).partition(|partition| partition.leader >= 0);
    if !online.is_empty() {
        return Some(format!("catching up: {} replicas are not in sync", online.len()));
    }
    // A replica cannot catch up without a leader, so it is checked again when it has one.
    broker.has_caught_up.fetch_or(offline.is_empty(), Ordering::Relaxed);
    None
}

/// Returns 200 if the metadata quorum and all partitions stay available without this node. Otherwise returns 503 with
/// one line for each consequence.
pub(super) async fn stop_safety(broker: &MonitoredBroker) -> (StatusCode, String) {
    let is_standalone = broker.controller.image().quorum().next().is_none();
    if !is_standalone && let Err(error) = broker.controller.catch_up().await {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("cannot confirm that the metadata is current: {error}\n"));
    }
    let members = if is_standalone { Ok(Vec::new()) } else { broker.controller.members().await };
    let members = match members {
        Ok(members) => members,
        Err(error) => return (StatusCode::SERVICE_UNAVAILABLE, format!("cannot tell which nodes are up: {error}\n")),
    };
    let silent = members.iter().filter(|member| member.silent_ms.is_some_and(|ms| ms > MAX_SILENCE_MS));
    let silent: Vec<_> = silent.map(|member| member.node_id).collect();

    let image = broker.controller.image();
    let node_id = broker.settings.node_id();
    let voters = image.quorum().filter(|member| member.role == QuorumMember::VOTER).map(QuorumMember::node_id);
    let is_running = |id: BrokerId| !silent.contains(&id) && image.node(id).is_some_and(|voter| !voter.fenced);
    let voters: Vec<_> = voters.map(|id| (id, is_running(id))).collect();
    let mut body = String::new();
    // Writing to a `String` cannot fail.
    if !keeps_majority(&voters, node_id) {
        let _ = writeln!(body, "the cluster {MAJORITY_LOST}");
    }
    let effects = image.stop_effects(node_id, &silent, broker.settings.config().min_insync_replicas);
    for (topic, index, effect) in effects.iter().take(MAX_NAMED_PARTITIONS) {
        let _ = writeln!(body, "{}-{index} {effect}", topic.name());
    }
    if effects.len() > MAX_NAMED_PARTITIONS {
        let _ = writeln!(body, "{} more partitions would be affected", effects.len() - MAX_NAMED_PARTITIONS);
    }
    if body.is_empty() {
        (StatusCode::OK, "safe to stop\n".to_owned())
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, body)
    }
}
