//! A deterministic, seeded simulation of brokers, a controller and a network. It records everything that was
//! acknowledged to producers or visible to consumers, and checks every log against that record after each step.

mod checks;
mod controller;
mod faults;
mod log;
mod network;
mod node;
mod recovery;

use std::collections::{BTreeMap, VecDeque};

use chronik_protocol::error::ErrorCode;
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::{BrokerId, Offset};
use chronik_replication::{
    Acks, AlterPartition, Assignment, FetchPosition, FetchReply, FollowerAction, LeaderOffsets, ReplicaFetch,
    ReplicaFetchResult,
};
use controller::Controller;
use log::Record;
use node::{MAX_LAG_MS, Node, Role};

/// A deliberate protocol bug that the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Injected bug: the high watermark waits only for the committed ISR, not for proposed members.
    IgnoresProposedIsr,
    /// Injected bug: the leader applies a proposed ISR before the controller has committed it.
    AppliesUncommittedIsr,
    /// Injected bug: an AlterPartition request that gets no response is treated as rejected.
    TreatsTimeoutAsRejection,
    /// Injected bug: an AlterPartition request from a closed connection is processed after requests from the next
    /// connection.
    AlterPartitionOutOfOrder,
    /// Injected bug: the controller does not check the partition epoch of an AlterPartition request (KIP-497), so it
    /// accepts outdated ISR changes.
    IsrChangeWithoutPartitionEpoch,
    /// Injected bug: a broker stays in the ISR when it is fenced or registers again after a restart.
    FencedStaysInSync,
    /// Injected bug: a new follower truncates to its high watermark and fetches from there, as before KIP-101.
    TruncatesToTheHighWatermark,
    /// Injected bug: a follower truncates to the leader's end offset for an epoch without considering where that epoch
    /// ends in its own log, as before KIP-279.
    IgnoresLocalEpochEnd,
    /// Injected bug: a follower omits the last fetched epoch, so the leader cannot detect that their logs diverge.
    PositionWithoutEpoch,
    /// Injected bug: the leader validates only the last fetched epoch, so it counts fetches from followers in an
    /// earlier leader epoch. This was the first published design of KIP-320 (Kip320FirstTry).
    FetchWithoutLeaderEpoch,
    FetchesBeforeFlush,
    LeaderCountsUnflushed,
    /// Injected bug: fetches that a broker sent before losing its disk count toward its new registration, as before
    /// KIP-903.
    IgnoresBrokerEpochs,
    JoinsBelowTheEpochStart,
    RestartedLeaderKeepsEpoch,
    /// Injected bug: the leader epoch is not bumped when a reassignment adds or removes replicas.
    ReassignmentKeepsTheEpoch,
    /// Injected bug: the leader epoch is not bumped when replicas are added. If a follower is removed and added back,
    /// the leader keeps that follower's old replication progress, although the follower is about to delete its log.
    AddingReplicaKeepsEpoch,
    /// Injected bug: a broker uses only its local log start offset, and so serves records that were deleted under
    /// another leader.
    LogStartRegresses,
    /// Leaders can be elected from outside the ISR. This is not a bug: records may be lost, but the replicas must still
    /// converge.
    UncleanElections,
}

impl Fault {
    pub const INJECTABLE: [Fault; 18] = [
        Fault::IgnoresProposedIsr,
        Fault::AppliesUncommittedIsr,
        Fault::TreatsTimeoutAsRejection,
        Fault::AlterPartitionOutOfOrder,
        Fault::IsrChangeWithoutPartitionEpoch,
        Fault::FencedStaysInSync,
        Fault::TruncatesToTheHighWatermark,
        Fault::IgnoresLocalEpochEnd,
        Fault::PositionWithoutEpoch,
        Fault::FetchWithoutLeaderEpoch,
        Fault::FetchesBeforeFlush,
        Fault::LeaderCountsUnflushed,
        Fault::IgnoresBrokerEpochs,
        Fault::JoinsBelowTheEpochStart,
        Fault::RestartedLeaderKeepsEpoch,
        Fault::ReassignmentKeepsTheEpoch,
        Fault::AddingReplicaKeepsEpoch,
        Fault::LogStartRegresses,
    ];
}

/// An invariant violation found in a simulation run.
pub struct Violation {
    /// `true` for a safety violation: an acknowledged or visible record was lost or changed, or could be at the next
    /// election. `false` for a liveness violation: the replicas did not converge after faults stopped.
    pub is_safety_violation: bool,
    pub description: String,
}

/// The number of occurrences of each event type, which lets a test verify its coverage.
pub type Counts = BTreeMap<&'static str, u64>;

enum Message {
    Fetch { fetch: ReplicaFetch, process: u32 },
    FetchResponse { request: FetchPosition, reply: FetchReply, records: Vec<Record>, leader: LeaderOffsets },
    ListOffsets { from: BrokerId, process: u32, request: FetchPosition },
    Offsets { request: FetchPosition, start: Offset, end: Offset },
}

/// A message in transit to a broker. It is dropped if the broker stops or restarts before it arrives.
struct Envelope {
    to: BrokerId,
    process: u32,
    due_ms: i64,
    message: Message,
}

/// A broker's connection to the controller. Messages stay in order, and are lost when the connection closes.
#[derive(Default)]
struct ControllerConnection {
    requests: VecDeque<(i64, AlterPartition)>,
    responses: VecDeque<(AlterPartition, ErrorCode)>,
}

impl ControllerConnection {
    fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.responses.is_empty()
    }
}

pub struct Simulation {
    rng: Rng,
    now_ms: i64,
    fault: Option<Fault>,
    min_insync_replicas: MinIsr,
    controller: Controller,
    nodes: Vec<Node>,
    connections: Vec<ControllerConnection>,
    /// Requests from closed connections that the controller processes late. Used only with
    /// [`Fault::AlterPartitionOutOfOrder`].
    delayed_requests: Vec<(BrokerId, i64, AlterPartition)>,
    network: Vec<Envelope>,
    next_value: u32,
    /// Whether producing is paused, which lets delayed messages arrive while the high watermark is unchanged.
    is_quiet: bool,
    /// Every record that has ever been below a high watermark, indexed by offset. These records must never change or be
    /// lost.
    committed: Vec<Record>,
    /// The offset below which records may have been deleted deliberately.
    deleted_below: Offset,
    /// The last high watermark that each broker exposed.
    last_high_watermarks: Vec<Offset>,
    /// The percentage of messages that are dropped.
    loss_percent: u64,
    /// The percentage of messages that are delivered a second time after a long delay.
    duplicate_percent: u64,
    /// The odds of a fault: one in this many steps is a fault or an administrative action.
    fault_one_in: u64,
    pub counts: Counts,
}

impl Simulation {
    pub fn new(seed: u64, fault: Option<Fault>) -> Self {
        let mut rng = Rng(seed);
        let brokers = 3 + rng.below(2) as i32;
        let replicas = 2 + rng.below(brokers as u64 - 1) as i32;
        Simulation {
            now_ms: 0,
            fault,
            min_insync_replicas: MinIsr(Some(1 + rng.below(2) as usize)),
            controller: Controller::new(brokers, replicas, fault),
            nodes: (0..brokers).map(|id| Node::new(BrokerId(id), fault)).collect(),
            connections: (0..brokers).map(|_| ControllerConnection::default()).collect(),
            delayed_requests: Vec::new(),
            network: Vec::new(),
            next_value: 0,
            is_quiet: false,
            committed: Vec::new(),
            deleted_below: Offset(0),
            last_high_watermarks: vec![Offset(0); brokers as usize],
            loss_percent: rng.below(4) * rng.below(10),
            duplicate_percent: rng.below(4) * rng.below(12),
            fault_one_in: [10, 30, 100][rng.below(3) as usize],
            counts: Counts::default(),
            rng,
        }
    }

    /// Runs `steps` random steps, then stops the faults and checks that the replicas converge.
    pub fn run(&mut self, steps: usize) -> Result<(), Violation> {
        let result = self.run_steps(steps).and_then(|()| self.recover());
        result.map_err(|description| Violation { is_safety_violation: true, description })?;
        *self.counts.entry("elected").or_default() += self.controller.image().leader_epoch.0 as u64;
        match self.has_converged() {
            true => Ok(()),
            false => Err(Violation { is_safety_violation: false, description: self.describe() }),
        }
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn run_steps(&mut self, steps: usize) -> Result<(), String> {
        for _ in 0..steps {
            self.now_ms += self.rng.below(20) as i64;
            match self.rng.one_in(self.fault_one_in) {
                true => self.apply_random_fault()?,
                false => self.run_normal_step()?,
            }
            self.check()?;
        }
        Ok(())
    }

    fn run_normal_step(&mut self) -> Result<(), String> {
        let id = self.rng.below(self.nodes.len() as u64) as usize;
        match self.rng.below(24) {
            0..8 => self.deliver_any()?,
            8..12 => {
                if self.rng.one_in(2) {
                    self.sync(id);
                }
                self.fetch(id);
            }
            12..14 if self.is_quiet => self.is_quiet = !self.rng.one_in(8),
            12..14 => self.produce(),
            14..18 => self.sync(id),
            18..21 => {
                let fully = self.rng.one_in(2);
                self.catch_up(id, fully);
                self.tick(id);
            }
            21 | 22 => self.step_controller_connection(id),
            _ => self.nodes[id].checkpoint = self.nodes[id].high_watermark,
        }
        self.acknowledge(id)
    }

    /// Produces a record to a broker that considers itself the leader.
    fn produce(&mut self) {
        self.is_quiet = self.rng.one_in(20);
        let first = self.rng.below(self.nodes.len() as u64) as usize;
        let acks = if self.rng.one_in(4) { Acks::Leader } else { Acks::All };
        let mut ids = (first..self.nodes.len()).chain(0..first);
        if let Some(id) = ids.find(|&id| matches!(self.nodes[id].role, Role::Leading(_))) {
            self.next_value += 1;
            self.nodes[id].produce(self.next_value, acks);
        }
    }

    fn sync(&mut self, id: usize) {
        if self.nodes[id].up {
            self.nodes[id].sync();
        }
    }

    fn acknowledge(&mut self, id: usize) -> Result<(), String> {
        for waiting in self.nodes[id].take_acknowledged() {
            self.count("acknowledged");
            let offset = waiting.offset.0 as usize;
            self.nodes[id].update_high_watermark();
            self.check_visible_records(id)?;
            if self.fault != Some(Fault::UncleanElections) && self.committed.get(offset) != Some(&waiting.record) {
                return Err(format!(
                    "broker {id} acknowledged {:?} at offset {offset}, but that record is not committed",
                    waiting.record
                ));
            }
        }
        Ok(())
    }

    /// Advances a broker by a few metadata images, or to the latest one if `fully` is set.
    fn catch_up(&mut self, id: usize, fully: bool) {
        let newest = self.controller.images.len() - 1;
        let node = &mut self.nodes[id];
        if !node.up {
            return;
        }
        node.image_index = if fully { newest } else { newest.min(node.image_index + 1 + self.rng.below(3) as usize) };
        let image = &self.controller.images[node.image_index];
        node.apply_image(image, self.min_insync_replicas, self.now_ms);
        if !image.replicas.contains(&node.id) {
            // A removed replica may fetch once more before its log is deleted.
            if self.rng.one_in(2) {
                self.fetch(id);
            }
            self.nodes[id].remove_replica();
            self.last_high_watermarks[id] = Offset(0);
        }
    }

    /// Runs a broker's periodic tasks, including its heartbeat.
    fn tick(&mut self, id: usize) {
        let now_ms = self.now_ms;
        if !self.nodes[id].up {
            // The broker's session expires unless the broker restarts first.
            match self.rng.one_in(2) {
                true => self.controller.set_fenced(BrokerId(id as i32), true),
                false => self.restart(id),
            }
        }
        if let Role::Leading(leader) = &mut self.nodes[id].role {
            leader.expire_idle_followers(now_ms, MAX_LAG_MS);
        }
        self.alter_isr(id);
        self.nodes[id].update_high_watermark();
        if !self.controller.image().registration(BrokerId(id as i32)).is_active {
            self.unfence(id);
        }
    }

    fn alter_isr(&mut self, id: usize) {
        let (now_ms, node) = (self.now_ms, &mut self.nodes[id]);
        let Role::Leading(leader) = &mut node.role else { return };
        let before = leader.clone();
        let Some(request) = leader.maybe_alter_isr(now_ms, MAX_LAG_MS) else { return };
        match self.fault {
            Some(Fault::IgnoresProposedIsr) => *leader = before,
            Some(Fault::AppliesUncommittedIsr) => {
                let isr: Vec<_> = request.isr.iter().map(|member| member.broker).collect();
                let partition_epoch = request.partition_epoch + 1;
                let seen = self.controller.images[node.image_index].assignment();
                let believed = Assignment { leader_epoch: request.leader_epoch, partition_epoch, isr: &isr, ..seen };
                leader.apply(&believed, now_ms);
            }
            _ => {}
        }
        if self.fault == Some(Fault::IgnoresProposedIsr) && !self.connections[id].is_idle() {
            return;
        }
        self.connections[id].requests.push_back((node.broker_epoch, request));
    }

    /// Lets the controller process one AlterPartition request from the broker, or the broker process one response.
    fn step_controller_connection(&mut self, id: usize) {
        if self.rng.one_in(15)
            && let Some((sender, sender_epoch, request)) = self.delayed_requests.pop()
        {
            self.controller.alter_partition(sender, sender_epoch, &request);
        }
        if self.rng.one_in(2)
            && let Some((sender_epoch, request)) = self.connections[id].requests.pop_front()
        {
            let error_code = self.controller.alter_partition(BrokerId(id as i32), sender_epoch, &request);
            match error_code {
                ErrorCode::None => self.count("ISR changed"),
                ErrorCode::IneligibleReplica => self.count("ISR change rejected"),
                _ => {}
            }
            self.connections[id].responses.push_back((request, error_code));
        } else if let Some((request, error_code)) = self.connections[id].responses.pop_front()
            && let Role::Leading(leader) = &mut self.nodes[id].role
        {
            leader.on_alter_isr_response(&request, error_code);
            self.nodes[id].update_high_watermark();
        }
    }
}
