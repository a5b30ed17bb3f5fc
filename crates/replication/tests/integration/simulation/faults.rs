//! The random faults and administrative actions of the simulation.

use chronik_protocol::types::{BrokerId, Offset};

use super::*;

impl Simulation {
    pub(super) fn apply_random_fault(&mut self) -> Result<(), String> {
        let id = self.rng.below(self.nodes.len() as u64) as usize;
        match self.rng.below(14) {
            0..3 if self.nodes[id].up => self.crash(id),
            0..5 => self.restart(id),
            5 => self.controller.set_fenced(BrokerId(id as i32), true),
            6..9 => self.controller.elect(BrokerId(id as i32)),
            9 => {
                let busy = (0..self.connections.len()).find(|&id| !self.connections[id].is_idle());
                self.drop_connection(busy.unwrap_or(id));
            }
            10 => self.delete_records(id),
            11 => self.lose_disk(id),
            _ => {
                self.reassign(id);
                if self.rng.one_in(2) {
                    // The reassignment is reverted as soon as the broker has applied it.
                    self.catch_up(id, true);
                    self.reassign(id);
                }
            }
        }
        Ok(())
    }

    /// Closes a broker's connection to the controller, dropping all requests and responses in transit.
    fn drop_connection(&mut self, id: usize) {
        let connection = std::mem::take(&mut self.connections[id]);
        let in_transit = connection
            .requests
            .iter()
            .map(|(_, request)| request)
            .chain(connection.responses.iter().map(|(request, _)| request));
        let error_code = match self.fault {
            Some(Fault::TreatsTimeoutAsRejection) => ErrorCode::OperationNotAttempted,
            _ => ErrorCode::RequestTimedOut,
        };
        for request in in_transit {
            self.count("ISR change response lost");
            if let Role::Leading(leader) = &mut self.nodes[id].role {
                leader.on_alter_isr_response(request, error_code);
            }
        }
        if self.fault == Some(Fault::AlterPartitionOutOfOrder) {
            self.delayed_requests
                .extend(connection.requests.into_iter().map(|(epoch, request)| (BrokerId(id as i32), epoch, request)));
        }
        self.nodes[id].update_high_watermark();
    }

    fn crash(&mut self, id: usize) {
        let kept = self.rng.below(4) as i64;
        self.nodes[id].crash(kept);
        self.connections[id] = ControllerConnection::default();
        self.last_high_watermarks[id] = self.nodes[id].high_watermark;
    }

    /// Restarts a crashed broker. It registers with the controller, and uses an old metadata image until it has applied
    /// that registration.
    pub(super) fn restart(&mut self, id: usize) {
        if self.nodes[id].up {
            return;
        }
        let skips_registration = self.fault == Some(Fault::RestartedLeaderKeepsEpoch) && self.rng.one_in(2);
        let node = &mut self.nodes[id];
        node.up = true;
        node.process += 1;
        if !skips_registration {
            node.broker_epoch = self.controller.register(BrokerId(id as i32));
            node.registered_at = self.controller.images.len() - 1;
            node.image_index = node.image_index.saturating_sub(self.rng.below(4) as usize);
        }
        node.apply_image(&self.controller.images[node.image_index], self.min_insync_replicas, self.now_ms);
    }

    pub(super) fn unfence(&mut self, id: usize) {
        let node = &self.nodes[id];
        if node.up && node.image_index >= node.registered_at {
            self.controller.set_fenced(BrokerId(id as i32), false);
        }
    }

    /// Wipes a broker's disk, but only if the ISR has another member, because no protocol survives the loss of the last
    /// copy.
    fn lose_disk(&mut self, id: usize) {
        if self.controller.image().isr.iter().any(|&member| member != BrokerId(id as i32)) {
            self.count("disk lost");
            self.crash(id);
            self.nodes[id].lose_disk();
            self.last_high_watermarks[id] = Offset(0);
            self.controller.set_fenced(BrokerId(id as i32), true);
            if self.rng.one_in(2) {
                self.restart(id);
            }
        }
    }

    /// Adds a broker to the partition's replicas, or removes it if it is already one.
    fn reassign(&mut self, id: usize) {
        let id = BrokerId(id as i32);
        let mut target = self.controller.image().replicas.clone();
        match target.iter().position(|&replica| replica == id) {
            Some(index) if target.len() > 2 => _ = target.remove(index),
            Some(_) => return,
            None => target.push(id),
        }
        self.count("reassigned");
        self.controller.reassign(target);
    }

    /// Deletes a prefix of the leader's log, either locally as retention does or through the controller as
    /// DeleteRecords does.
    fn delete_records(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        if !matches!(node.role, Role::Leading(_)) {
            return;
        }
        let to = node.log.start + self.rng.below((node.high_watermark - node.log.start).max(0) as u64 + 1) as i64;
        // After an unclean leader election, the controller ignores DeleteRecords from the former leader, because those
        // offsets may hold different records on the new leader.
        let is_accepted =
            self.fault != Some(Fault::UncleanElections) || self.controller.image().leader == Some(node.id);
        if self.rng.one_in(2) {
            node.log.advance_start(to);
        } else if is_accepted {
            self.controller.delete_records(to);
        }
        self.deleted_below = self.deleted_below.max(to);
    }
}
