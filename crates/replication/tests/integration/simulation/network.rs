//! The simulated network between brokers, which drops, delays, duplicates and reorders messages.

use chronik_protocol::types::BrokerId;

use super::*;

/// The maximum delay of a duplicated message, in milliseconds.
const MAX_DELAY_MS: u64 = 5_000;

impl Simulation {
    pub(super) fn fetch(&mut self, id: usize) {
        let node = &self.nodes[id];
        if let Some((leader, position)) = node.next_fetch() {
            let fetch = ReplicaFetch { replica: node.id, broker_epoch: node.broker_epoch, position };
            let process = node.process;
            self.send(leader, None, Message::Fetch { fetch, process });
        }
    }

    /// Sends a message to the given process of broker `to`, or to its current process if `process` is `None`.
    fn send(&mut self, to: BrokerId, process: Option<u32>, message: Message) {
        let process = process.unwrap_or(self.nodes[to.0 as usize].process);
        if self.rng.below(100) < self.duplicate_percent {
            let due_ms = self.now_ms + self.rng.below(MAX_DELAY_MS) as i64;
            self.network.push(Envelope { to, process, due_ms, message: message.copy() });
        }
        if self.rng.below(100) >= self.loss_percent {
            self.network.push(Envelope { to, process, due_ms: self.now_ms, message });
        }
    }

    pub(super) fn deliver_any(&mut self) -> Result<(), String> {
        let due: Vec<_> = (0..self.network.len()).filter(|&i| self.network[i].due_ms <= self.now_ms).collect();
        if due.is_empty() {
            return Ok(());
        }
        let index = due[self.rng.below(due.len() as u64) as usize];
        let envelope = self.network.swap_remove(index);
        self.deliver(envelope)
    }

    pub(super) fn deliver(&mut self, envelope: Envelope) -> Result<(), String> {
        let id = envelope.to.0 as usize;
        if !self.nodes[id].up || self.nodes[id].process != envelope.process {
            return Ok(());
        }
        match envelope.message {
            Message::Fetch { fetch, process } => {
                let reply = self.handle_fetch(id, fetch);
                self.send(fetch.replica, Some(process), reply);
                self.alter_isr(id);
                self.acknowledge(id)?;
            }
            Message::FetchResponse { request, reply, records, leader } => {
                let action = self.nodes[id].on_fetch_reply(&request, reply, &records, leader);
                self.handle_action(id, request, &action)?;
            }
            Message::ListOffsets { from, process, request } => {
                if let Role::Leading(leader) = &self.nodes[id].role
                    && leader.epoch() == request.leader_epoch
                {
                    let (start, end) = (self.nodes[id].log.start, self.nodes[id].log.end());
                    self.send(from, Some(process), Message::Offsets { request, start, end });
                }
            }
            Message::Offsets { request, start, end } => {
                let action = self.nodes[id].on_out_of_range(&request, start, end);
                self.handle_action(id, request, &action)?;
            }
        }
        Ok(())
    }

    fn handle_action(&mut self, id: usize, request: FetchPosition, action: &FollowerAction) -> Result<(), String> {
        match action {
            FollowerAction::Truncate { lost: Some(lost), .. } | FollowerAction::Reset { lost: Some(lost), .. } => {
                self.count("data loss reported");
                if self.fault != Some(Fault::UncleanElections) {
                    return Err(format!(
                        "broker {id} truncated the committed offsets {lost:?} without an unclean election"
                    ));
                }
            }
            FollowerAction::Truncate { .. } => self.count("truncated"),
            FollowerAction::Reset { .. } => self.count("log reset"),
            FollowerAction::ListOffsets => {
                let node = &self.nodes[id];
                if let Role::Following { leader, .. } = node.role {
                    let message = Message::ListOffsets { from: node.id, process: node.process, request };
                    self.send(leader, None, message);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a fetch request on broker `id` and returns the response.
    fn handle_fetch(&mut self, id: usize, mut fetch: ReplicaFetch) -> Message {
        let count = self.rng.below(6) as i64;
        let node = &mut self.nodes[id];
        let registered = self.controller.images[node.image_index].registration(fetch.replica);
        if self.fault == Some(Fault::IgnoresBrokerEpochs) {
            fetch.broker_epoch = registered.broker_epoch;
        }
        let (request, log) = (fetch.position, &node.log);
        if let Role::Leading(leader) = &node.role
            && self.fault == Some(Fault::FetchWithoutLeaderEpoch)
        {
            fetch.position.leader_epoch = leader.epoch();
        }
        let fail = |code| (FetchReply::Failed(code), Vec::new());
        let (reply, records) = match &mut node.role {
            Role::Leading(leader) => {
                let epoch = leader.epoch();
                let epoch_end = |requested_epoch| log.epoch_end(requested_epoch, epoch);
                match leader.on_fetch(&fetch, registered, log.start, epoch_end, self.now_ms) {
                    Ok(ReplicaFetchResult::Accepted { .. }) => {
                        let records = log.between(request.offset, (request.offset + count).min(log.end())).to_vec();
                        (FetchReply::Records { first: (!records.is_empty()).then_some(request.offset) }, records)
                    }
                    Ok(ReplicaFetchResult::Diverges(end)) => (FetchReply::Diverges(end), Vec::new()),
                    Err(error) => fail(error.code()),
                }
            }
            _ => fail(ErrorCode::NotLeaderOrFollower),
        };
        node.update_high_watermark();
        let leader = LeaderOffsets { log_start: node.log.start, high_watermark: node.high_watermark };
        Message::FetchResponse { request, reply, records, leader }
    }
}

impl Message {
    fn copy(&self) -> Message {
        match self {
            Message::Fetch { fetch, process } => Message::Fetch { fetch: *fetch, process: *process },
            Message::FetchResponse { request, reply, records, leader } => {
                Message::FetchResponse { request: *request, reply: *reply, records: records.clone(), leader: *leader }
            }
            Message::ListOffsets { from, process, request } => {
                Message::ListOffsets { from: *from, process: *process, request: *request }
            }
            Message::Offsets { request, start, end } => {
                Message::Offsets { request: *request, start: *start, end: *end }
            }
        }
    }
}
