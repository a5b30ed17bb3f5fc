//! The controller's periodic duties: unclean leader elections, preferred leader elections and the removal of expired
//! delegation tokens.

use std::collections::BTreeSet;

use chronik_protocol::types::BrokerId;

use super::{ControllerConfig, EntryBuilder};
use crate::error::ElectLeaderError;
use crate::image::{Image, Partition};
use crate::request::{ElectLeaders, ElectedLeader};

const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";
/// The shortest interval in milliseconds between two runs of a duty, and the interval of unclean elections.
const MIN_INTERVAL_MS: u64 = 1_000;

/// The monotonic times in milliseconds at which the duties are next due. Each is `None` until it is first scheduled.
#[derive(Default)]
pub(super) struct Duties {
    unclean_elections_ms: Option<u64>,
    preferred_elections_ms: Option<u64>,
    token_expiry_ms: Option<u64>,
}

/// Returns whether a duty is due, and if so, schedules its next run. Without an interval, the duty is disabled.
fn is_due(due_ms: &mut Option<u64>, interval_ms: Option<u64>, now_ms: u64) -> bool {
    let is_due = interval_ms.is_some() && due_ms.is_some_and(|due_ms| due_ms <= now_ms);
    *due_ms = interval_ms.map(|interval_ms| {
        due_ms.filter(|_| !is_due).unwrap_or(now_ms.saturating_add(interval_ms.max(MIN_INTERVAL_MS)))
    });
    is_due
}

impl Duties {
    /// Runs the duties that are due, until one of them adds records to the entry. `node_id` is the controller's node.
    /// Returns the results of unclean elections.
    pub fn run(
        &mut self,
        builder: &mut EntryBuilder<'_>,
        config: &ControllerConfig,
        node_id: BrokerId,
        now_ms: u64,
    ) -> Vec<ElectedLeader> {
        let image = &builder.image;
        let leaders = image.brokers().map(|broker| image.load(broker.id).leaders).sum::<u64>();
        let has_replicas = image.brokers().nth(1).is_some();
        let interval_ms = (has_replicas && leaders < image.partition_count()).then_some(MIN_INTERVAL_MS);
        if is_due(&mut self.unclean_elections_ms, interval_ms, now_ms) {
            let elected = builder.elect_unclean_leaders(config, node_id);
            if !builder.records.is_empty() {
                return elected;
            }
        }
        let interval_ms = config.leader_balance_interval_ms.filter(|_| has_replicas);
        if is_due(&mut self.preferred_elections_ms, interval_ms, now_ms) {
            let elected = builder.elect_leaders(&ElectLeaders { unclean: false, partitions: None });
            if elected.iter().any(|elected| elected.result == Err(ElectLeaderError::TooMany)) {
                self.preferred_elections_ms = Some(now_ms);
            }
        }
        if builder.records.is_empty() && is_due(&mut self.token_expiry_ms, config.token_expiry_interval_ms, now_ms) {
            builder.remove_expired_delegation_tokens();
        }
        Vec::new()
    }

    /// Returns the time at which the next duty is due.
    pub fn next_ms(&self) -> Option<u64> {
        [self.unclean_elections_ms, self.preferred_elections_ms, self.token_expiry_ms].into_iter().flatten().min()
    }
}

impl EntryBuilder<'_> {
    /// Elects a leader for each leaderless partition whose topic allows an unclean election.
    fn elect_unclean_leaders(&mut self, config: &ControllerConfig, node_id: BrokerId) -> Vec<ElectedLeader> {
        let is_up = |id: &BrokerId| self.is_serving(*id);
        // A partition with an unfenced ELR member is skipped, because that member is about to be elected cleanly.
        let needs_election = |partition: &Partition| {
            partition.leader < 0 && partition.replicas().iter().any(is_up) && !partition.elr().iter().any(is_up)
        };
        let mut partitions = BTreeSet::new();
        for topic in self.image.topics() {
            let mut due = (0..).zip(topic.partitions()).filter(|(_, partition)| needs_election(partition)).peekable();
            if due.peek().is_some()
                && dynamic_setting(&self.image, topic.name(), node_id).unwrap_or(config.unclean_leader_election_enable)
            {
                partitions.extend(due.map(|(index, _)| (topic.id, index)));
            }
        }
        match partitions.is_empty() {
            true => Vec::new(),
            false => self.elect_leaders(&ElectLeaders { unclean: true, partitions: Some(partitions) }),
        }
    }
}

/// Returns `unclean.leader.election.enable` from the configs of the topic, the controller's broker or the cluster.
fn dynamic_setting(image: &Image, topic: &str, node_id: BrokerId) -> Option<bool> {
    let all = [image.topic_configs(topic), image.broker_configs(Some(node_id)), image.broker_configs(None)];
    let value = all.into_iter().find_map(|configs| configs.get(UNCLEAN_LEADER_ELECTION))?;
    Some(value.trim().eq_ignore_ascii_case("true"))
}
