//! The final phase of a run, in which faults stop and all replicas must converge.

use chronik_protocol::types::BrokerId;

use super::*;

/// The maximum number of recovery rounds. It exceeds the slowest catch-up, which advances one record or one epoch per
/// round.
const MAX_RECOVERY_ROUNDS: usize = 600;

impl Simulation {
    /// Runs without faults until the replicas converge or the round limit is reached.
    pub(super) fn recover(&mut self) -> Result<(), String> {
        self.loss_percent = 0;
        for id in 0..self.nodes.len() {
            self.restart(id);
        }
        for _ in 0..MAX_RECOVERY_ROUNDS {
            self.now_ms += 10;
            for id in 0..self.nodes.len() {
                self.catch_up(id, true);
                self.sync(id);
                self.fetch(id);
                self.tick(id);
                self.step_controller_connection(id);
                self.acknowledge(id)?;
            }
            for sent in std::mem::take(&mut self.network) {
                self.deliver(sent)?;
            }
            self.check()?;
            if self.has_converged() {
                return Ok(());
            }
        }
        Ok(())
    }

    pub(super) fn describe(&self) -> String {
        let image = self.controller.image();
        let logs: Vec<_> = self.nodes.iter().map(|n| (n.log.start, n.log.end(), n.high_watermark)).collect();
        format!("{image:?}, (log start, log end, high watermark) of each broker: {logs:?}")
    }

    /// Returns whether there is a leader, all replicas are in sync with identical and fully visible logs, and no
    /// produce request is pending.
    pub(super) fn has_converged(&self) -> bool {
        let image = self.controller.image();
        let Some(leader) = image.leader.map(|id| &self.nodes[id.0 as usize]) else { return false };
        let matches_leader = |id: &BrokerId| {
            let node = &self.nodes[id.0 as usize];
            // Only offsets that both logs retain are compared. The leader's log can start earlier than a follower's, if
            // it was elected before it learned that the previous leader had deleted old records.
            let (start, end) = (leader.log.start.max(node.log.start), leader.log.end());
            let is_same = node.log.end() == end && node.log.between(start, end) == leader.log.between(start, end);
            is_same && node.log.start >= image.log_start && node.high_watermark == end
        };
        image.target.is_none()
            && image.isr.len() == image.replicas.len()
            && image.replicas.iter().all(matches_leader)
            && self.nodes.iter().all(|node| node.pending_produces.is_empty())
    }
}
