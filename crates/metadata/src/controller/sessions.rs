//! Tracks broker liveness from heartbeats and determines which brokers to fence or unfence (KIP-631).
//!
//! Sessions exist only in the memory of the active controller. A new controller, or one that was stalled, gives every
//! unfenced broker a full session timeout before it treats missing heartbeats as a failure.
//!
//! A silent broker keeps its session for the whole timeout, because it may still be acknowledging `acks=1` records that
//! a failover would lose. Only evidence that its process has exited ends the session early
//! (`docs/decisions/failover.md`).

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, Offset};

use super::bad_disks::SparedBrokers;
use super::reachability::Reachability;
use crate::error::HeartbeatError;
use crate::image::{Broker, Fingerprint, Image, Partition};
use crate::request::{BrokerHeartbeat, DiskState, HeartbeatResponse, SyncLatency};

/// The maximum interval between the controller's timer ticks while any broker session could expire.
const SESSION_CHECK_INTERVAL_MS: u64 = 100;
/// The delay between moving leadership off a stopping broker and fencing it, during which clients still see the broker
/// in metadata. Some clients lose a partition for up to a second if one metadata response both names a new leader and
/// omits the old one.
const HANDOVER_DELAY_MS: u64 = 500;
/// Brokers report a hash of their metadata at a given offset, so that the controller can detect diverged metadata. This
/// is the number of offsets for which the controller keeps those hashes. Brokers report the same offset within a few
/// heartbeats of each other.
const MAX_FINGERPRINTS: usize = 64;
/// How many times as fast as a slow disk the disks of most brokers must be for the slow broker to be fenced.
const SLOW_DISK_FACTOR: u64 = 4;
/// The time in milliseconds for which a broker stays fenced after its disk last stood out as slow. It keeps a disk that
/// stalls repeatedly from rejoining ISRs in between.
const SLOW_DISK_HOLD_MS: u64 = 10_000;
/// The time in milliseconds without a Raft message after which a node counts as unreachable. Raft heartbeats are sent
/// every 100 ms.
const UNREACHABLE_TIMEOUT_MS: u64 = 1_500;

/// What the leader of the metadata log knows about a node's liveness.
#[derive(Clone, Copy, Debug)]
pub struct RaftContact {
    /// The node ID.
    pub node_id: BrokerId,
    /// The time since the node's last Raft message, in milliseconds.
    pub silent_ms: u64,
    /// Whether the node has closed its connection and its port, which shows that its process has exited.
    pub is_closed: bool,
}

/// The reason why the controller fences a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FencingCause {
    /// The broker has requested a controlled shutdown.
    Shutdown,
    /// A new process has taken over the broker's data directory or node ID.
    Restarted,
    /// The broker's disk is full, slow or failed.
    Disk,
    /// The broker's process has exited, or has not responded to the leader of the metadata log for the session timeout.
    Unreachable,
    /// The broker has sent no heartbeat for the session timeout.
    SessionExpired {
        /// The time since the last heartbeat, in milliseconds.
        silence_ms: u64,
    },
}

/// The controller's view of one broker's liveness. Times are monotonic milliseconds.
#[derive(Default)]
struct BrokerSession {
    /// The time of the last heartbeat, or the time at which this controller started waiting for one.
    last_contact_ms: u64,
    /// The last time the broker was seen unfenced or newly registered, or the time at which this controller started
    /// tracking it. The broker's offline time is measured from no earlier than this. A registration counts because a
    /// broker may need a long log recovery before it can serve.
    last_active_ms: u64,
    /// The broker epoch seen at the controller's last timer tick, or -1 before the first tick.
    broker_epoch: i64,
    /// The last heartbeat, or `None` before the first one.
    last_heartbeat: Option<BrokerHeartbeat>,
    /// The time at which the broker first requested a controlled shutdown.
    shutdown_requested_ms: Option<u64>,
    /// During a controlled shutdown, the committed metadata offset at which the broker was first seen fenced. The
    /// broker may exit only after all other unfenced brokers have applied this offset.
    shutdown_offset: Option<Offset>,
    /// Whether the broker's process is known to have exited.
    has_exited: bool,
    /// The last time at which the broker's disk was much slower than most others, if that was recently.
    slow_disk_at_ms: Option<u64>,
}

impl BrokerSession {
    fn new(last_contact_ms: u64) -> Self {
        BrokerSession { last_contact_ms, last_active_ms: last_contact_ms, broker_epoch: -1, ..Self::default() }
    }

    /// Returns the state of the broker's disk. A disk that stands out as slow counts as full, because it has the same
    /// effect on leaders and on the broker's metadata.
    fn disk_state(&self) -> DiskState {
        let reported = self.last_heartbeat.as_ref().map_or(DiskState::Writable, |heartbeat| heartbeat.disk);
        if self.slow_disk_at_ms.is_some() { reported.max(DiskState::Full) } else { reported }
    }
}

#[derive(Default)]
pub(super) struct BrokerSessions {
    timeout_ms: u64,
    /// The monotonic time of the last tick.
    last_tick_ms: Option<u64>,
    by_broker: BTreeMap<BrokerId, BrokerSession>,
    /// The random ID of the controller's process, or `None` before the controller is activated.
    pub local_incarnation_id: Option<uuid::Uuid>,
    /// The brokers that the Raft leader currently cannot reach. They are not unfenced and get no new leaderships.
    pub unreachable: BTreeSet<BrokerId>,
    /// The unreachable brokers that are fenced even if their sessions have not expired.
    down: BTreeSet<BrokerId>,
    /// Hashes of the metadata image that brokers recently reported, by offset and broker. They are compared to detect
    /// diverged metadata.
    fingerprints: BTreeMap<Offset, BTreeMap<BrokerId, Fingerprint>>,
    pub spared: SparedBrokers,
}

/// The brokers whose state must change, each list ordered by ID.
#[derive(Default)]
pub(super) struct BrokerTransitions {
    /// Fenced brokers that have caught up and are ready to serve.
    pub to_unfence: Vec<BrokerId>,
    /// Unfenced brokers that are offline, have requested fencing or shutdown, or have a full, slow or failed disk.
    pub to_fence: Vec<BrokerId>,
    /// Brokers that stay unfenced but must hand over their leaderships: those that have just requested shutdown and
    /// those that are low on disk space.
    pub handing_over: Vec<BrokerId>,
}

/// What an election needs to know about a broker's session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct BrokerStatus {
    /// Whether a process of the node is running, even if the broker is still recovering its logs.
    pub is_running: bool,
    /// Whether the broker is unfenced and known to be alive.
    pub can_lead: bool,
}

impl BrokerSessions {
    pub fn new(timeout_ms: u64) -> Self {
        BrokerSessions { timeout_ms, ..Self::default() }
    }

    pub fn set_raft_contacts(&mut self, contacts: &[RaftContact]) {
        let silent_for = |limit_ms: u64| {
            let silent = contacts.iter().filter(|contact| contact.is_closed || contact.silent_ms >= limit_ms);
            silent.map(|contact| contact.node_id).collect()
        };
        self.unreachable = silent_for(UNREACHABLE_TIMEOUT_MS);
        // Heartbeats do not keep a broker in service if its metadata cannot advance.
        self.down = silent_for(self.timeout_ms.max(UNREACHABLE_TIMEOUT_MS));
    }

    /// Returns whether a registered broker runs in the process of the active controller. That broker is alive whenever
    /// the controller is, so its session never expires. A registration of the node's previous process does not count,
    /// because it must be fenced to leave its ISRs, unless there is no other broker.
    fn is_local(&self, image: &Image, broker_id: BrokerId) -> bool {
        let is_current = |broker: &Broker| self.local_incarnation_id.is_none_or(|id| id == broker.incarnation_id);
        image.controller() == Some(broker_id)
            && (image.node(broker_id).is_some_and(is_current) || image.nodes().nth(1).is_none())
    }

    /// Returns the status of every registered broker.
    pub fn statuses(&self, image: &Image) -> BTreeMap<BrokerId, BrokerStatus> {
        let status = |broker: &Broker| {
            // Raft shows whether a quorum member is running. Any other broker counts as running until it is fenced.
            let is_member = image.quorum().any(|member| member.node_id() == broker.id);
            let is_running = (is_member || !broker.fenced) && !self.unreachable.contains(&broker.id);
            (broker.id, BrokerStatus { is_running, can_lead: !broker.fenced && self.is_alive(image, broker.id) })
        };
        image.brokers().map(status).collect()
    }

    /// Records a heartbeat and builds the response from the `committed` image.
    pub fn heartbeat(
        &mut self,
        now_ms: u64,
        committed: &Image,
        heartbeat: BrokerHeartbeat,
        reachability: &Reachability,
    ) -> Result<HeartbeatResponse, HeartbeatError> {
        let BrokerHeartbeat { broker_id, broker_epoch, metadata_offset, want_shut_down, fingerprint, .. } = heartbeat;
        let broker = committed.node(broker_id).ok_or(HeartbeatError::UnknownBroker(broker_id))?;
        if broker.epoch != broker_epoch {
            return Err(HeartbeatError::StaleBrokerEpoch {
                broker: broker_id,
                current: broker.epoch,
                requested: broker_epoch,
            });
        }
        let session = self.by_broker.entry(broker_id).or_insert(BrokerSession::new(now_ms));
        (session.last_contact_ms, session.has_exited) = (now_ms, false);
        session.last_heartbeat = Some(heartbeat.clone());
        session.shutdown_requested_ms = want_shut_down.then(|| session.shutdown_requested_ms.unwrap_or(now_ms));
        let is_fenced_for_shutdown = want_shut_down && broker.fenced;
        session.shutdown_offset = is_fenced_for_shutdown.then(|| session.shutdown_offset.unwrap_or(committed.offset()));
        let shutdown_offset = session.shutdown_offset;
        self.compare_disks(now_ms, committed);
        let bad_disks = self.brokers_with_disk_state(committed, DiskState::Full);
        self.spared.update(now_ms, committed, &bad_disks, &heartbeat);
        let is_spared = self.spared.ids.contains(&broker_id);
        let must_resign = is_spared && self.is_local(committed, broker_id);
        let majority_fingerprint =
            fingerprint.and_then(|fingerprint| self.check_fingerprint(committed, broker_id, fingerprint));
        Ok(HeartbeatResponse {
            majority_fingerprint,
            is_fenced_for_disk: bad_disks.contains(&broker_id) && !is_spared,
            next_controller: must_resign.then(|| self.healthy_voter(committed, reachability)).flatten(),
            wants_disk_report: false,
            is_caught_up: metadata_offset >= broker_epoch,
            is_fenced: broker.fenced,
            is_unreachable: reachability.is_unreachable(broker_id),
            should_shut_down: shutdown_offset.is_some_and(|offset| self.all_have_applied(committed, offset)),
        })
    }

    /// Marks the brokers whose disks are much slower than those of a majority of the serving brokers. A disk that is
    /// slow only because all disks are slow is not marked.
    fn compare_disks(&mut self, now_ms: u64, image: &Image) {
        let latency = |broker: &Broker| Some(self.current_heartbeat(broker)?.sync_latency);
        let stands_out = |slow: &&Broker| {
            let Some(slow_latency) = latency(slow).filter(|latency| latency.sustained_ms > 0) else { return false };
            let is_serving = |other: &&Broker| other.id != slow.id && !other.fenced && self.is_alive(image, other.id);
            let others: Vec<SyncLatency> =
                nodes_like(image, slow.is_controller_only).filter(is_serving).filter_map(latency).collect();
            let is_faster =
                |other: &&SyncLatency| other.peak_ms.saturating_mul(SLOW_DISK_FACTOR) <= slow_latency.sustained_ms;
            2 * others.iter().filter(is_faster).count() > others.len() + 1
        };
        let slow: Vec<BrokerId> = image.nodes().filter(stands_out).map(|broker| broker.id).collect();
        for (id, session) in &mut self.by_broker {
            let recent = session.slow_disk_at_ms.filter(|at_ms| now_ms < at_ms + SLOW_DISK_HOLD_MS);
            session.slow_disk_at_ms = if slow.contains(id) { Some(now_ms) } else { recent };
        }
    }

    /// Records the hash of the metadata image that a broker reported for one offset. If a majority of quorum members
    /// reported a different hash for that offset, the broker's metadata has diverged and the majority's hash is
    /// returned.
    fn check_fingerprint(
        &mut self,
        committed: &Image,
        broker_id: BrokerId,
        fingerprint: Fingerprint,
    ) -> Option<Fingerprint> {
        let at_offset = self.fingerprints.entry(fingerprint.offset).or_default();
        at_offset.insert(broker_id, fingerprint);
        let majority = committed.quorum().count() / 2 + 1;
        let has_majority =
            |other: &&Fingerprint| at_offset.values().filter(|reported| reported == other).count() >= majority;
        let majority_fingerprint =
            at_offset.values().find(has_majority).filter(|agreed| **agreed != fingerprint).copied();
        if self.fingerprints.len() > MAX_FINGERPRINTS {
            self.fingerprints.pop_first();
        }
        majority_fingerprint
    }

    /// Returns the brokers whose disk state is `state` or worse, for example low on space or full. Returns none unless
    /// they are outnumbered by live, unfenced brokers with healthier disks: if most disks fill up together, all brokers
    /// keep serving so that clients can still fetch records and delete topics.
    fn brokers_with_disk_state(&self, image: &Image, state: DiskState) -> Vec<BrokerId> {
        let is_affected = |broker: &&Broker| {
            self.current_heartbeat(broker).is_some() && self.by_broker[&broker.id].disk_state() >= state
        };
        // Only brokers with healthy disks are checked for liveness, because a broker that cannot write to its disk
        // appears unreachable to the Raft leader even though it is running.
        let outnumbered = |is_controller_only| {
            let (affected, healthy): (Vec<_>, Vec<_>) = nodes_like(image, is_controller_only).partition(is_affected);
            let serving = healthy.iter().filter(|broker| !broker.fenced && self.is_alive(image, broker.id));
            let are_enough = serving.count() > affected.len();
            affected.into_iter().filter(move |_| are_enough).map(|broker| broker.id)
        };
        outnumbered(false).chain(outnumbered(true)).collect()
    }

    /// Returns the nodes that can take on more work: they are unfenced, alive, reachable for other brokers, not
    /// stopping, and have a good disk.
    pub fn healthy_nodes(&self, image: &Image, reachability: &Reachability) -> BTreeSet<BrokerId> {
        let is_fit = |session: &BrokerSession| {
            session.disk_state() == DiskState::Writable && session.shutdown_requested_ms.is_none()
        };
        let unfenced = image.nodes().filter(|node| !node.fenced).map(|node| node.id);
        let reachable = unfenced.filter(|id| !reachability.is_unreachable(*id));
        reachable.filter(|id| self.is_alive(image, *id) && self.by_broker.get(id).is_none_or(is_fit)).collect()
    }

    /// Returns the time in milliseconds since a broker's last heartbeat.
    pub fn silence_ms(&self, broker_id: BrokerId, now_ms: u64) -> u64 {
        self.by_broker.get(&broker_id).map_or(u64::MAX, |session| now_ms.saturating_sub(session.last_contact_ms))
    }

    fn healthy_voter(&self, image: &Image, reachability: &Reachability) -> Option<BrokerId> {
        let healthy = self.healthy_nodes(image, reachability);
        image
            .voters()
            .filter(|voter| image.may_vote(voter))
            .map(|voter| voter.node_id())
            .find(|id| healthy.contains(id))
    }

    /// Returns the last heartbeat received from a broker.
    pub fn last_heartbeat(&self, broker_id: BrokerId) -> Option<&BrokerHeartbeat> {
        self.by_broker.get(&broker_id)?.last_heartbeat.as_ref()
    }

    /// Returns the last heartbeat of `broker`, unless an earlier process sent it.
    fn current_heartbeat(&self, broker: &Broker) -> Option<&BrokerHeartbeat> {
        self.last_heartbeat(broker.id).filter(|heartbeat| heartbeat.broker_epoch == broker.epoch)
    }

    /// Returns whether a broker is known to be alive: it runs in the controller's process, or it has sent a heartbeat
    /// with its current epoch and is neither unreachable nor known to have exited.
    pub fn is_alive(&self, image: &Image, broker_id: BrokerId) -> bool {
        let heartbeat = image.node(broker_id).and_then(|broker| self.current_heartbeat(broker));
        let has_exited = self.by_broker.get(&broker_id).is_some_and(|session| session.has_exited);
        let has_heartbeat = heartbeat.is_some() && !has_exited && !self.unreachable.contains(&broker_id);
        self.is_local(image, broker_id) || has_heartbeat
    }

    /// Returns whether all unfenced, reachable brokers other than the controller's own have applied the metadata up to
    /// `offset`. In a controlled shutdown, this means that the new partition leaders have taken over.
    fn all_have_applied(&self, committed: &Image, offset: Offset) -> bool {
        let has_applied =
            |broker: &Broker| self.current_heartbeat(broker).is_some_and(|last| last.metadata_offset >= offset);
        let others = committed.brokers().filter(|broker| !broker.fenced && !self.is_local(committed, broker.id));
        others.filter(|broker| !self.unreachable.contains(&broker.id)).all(has_applied)
    }

    /// Returns the reason why a broker is being fenced at `now_ms`.
    pub fn fencing_cause(&self, broker_id: BrokerId, now_ms: u64) -> FencingCause {
        let Some(session) = self.by_broker.get(&broker_id) else { return FencingCause::Restarted };
        let silence_ms = now_ms.saturating_sub(session.last_contact_ms);
        match &session.last_heartbeat {
            _ if session.has_exited => FencingCause::Restarted,
            Some(heartbeat) if heartbeat.want_shut_down => FencingCause::Shutdown,
            Some(heartbeat) if heartbeat.want_fence || session.disk_state() >= DiskState::Full => FencingCause::Disk,
            _ if silence_ms < self.timeout_ms => FencingCause::Unreachable,
            _ => FencingCause::SessionExpired { silence_ms },
        }
    }

    /// Records that a broker's process has exited, which is known when a new process takes over its data directory or
    /// node ID.
    pub fn mark_exited(&mut self, broker_id: BrokerId) {
        self.by_broker.entry(broker_id).or_insert(BrokerSession::new(0)).has_exited = true;
    }

    /// Updates the sessions of the brokers registered in `image` and returns the state changes that are due at
    /// `now_ms`.
    pub fn transitions(&mut self, now_ms: u64, image: &Image) -> BrokerTransitions {
        // If the controller stalled between two timer ticks, broker heartbeats may be queued but unread, so the stall
        // must not count toward session timeouts.
        let was_stalled =
            self.last_tick_ms.is_none_or(|last_tick_ms| now_ms.saturating_sub(last_tick_ms) > self.timeout_ms / 2);
        self.last_tick_ms = Some(now_ms);
        self.by_broker.retain(|id, _| image.node(*id).is_some());
        let mut transitions = BrokerTransitions::default();
        let mut unexpired = BTreeSet::new();
        let is_staying = |id| self.by_broker.get(&id).is_none_or(|session| session.shutdown_requested_ms.is_none());
        let has_successors = image.brokers().any(|broker| !broker.fenced && is_staying(broker.id));
        let [low, full] = [DiskState::Low, DiskState::Full].map(|state| self.brokers_with_disk_state(image, state));
        for broker in image.nodes() {
            let is_local = self.is_local(image, broker.id);
            let session = self.by_broker.entry(broker.id);
            let session = session.or_insert(BrokerSession::new(now_ms));
            if was_stalled && !broker.fenced {
                session.last_contact_ms = now_ms;
            }
            if was_stalled || !broker.fenced || session.broker_epoch != broker.epoch {
                (session.last_active_ms, session.broker_epoch) = (now_ms, broker.epoch);
            }
            let heartbeat = session.last_heartbeat.as_ref().filter(|heartbeat| heartbeat.broker_epoch == broker.epoch);
            let is_expired = now_ms.saturating_sub(session.last_contact_ms) >= self.timeout_ms;
            let is_down = self.down.contains(&broker.id) || session.has_exited;
            let is_offline = (is_expired || is_down) && !is_local;
            let needs_fencing = heartbeat.is_some_and(|heartbeat| heartbeat.want_fence || heartbeat.want_shut_down)
                || full.contains(&broker.id) && !self.spared.ids.contains(&broker.id);
            let is_in_handover =
                session.shutdown_requested_ms.is_some_and(|since_ms| now_ms < since_ms + HANDOVER_DELAY_MS);
            let is_caught_up = heartbeat.is_some_and(|heartbeat| heartbeat.metadata_offset >= broker.epoch);
            if !is_expired && !needs_fencing {
                unexpired.insert(broker.id);
            }
            let is_reachable = !is_offline && !self.unreachable.contains(&broker.id);
            match broker.fenced {
                true if is_caught_up && is_reachable && !needs_fencing => transitions.to_unfence.push(broker.id),
                false if needs_fencing && !is_offline && is_in_handover && has_successors => {
                    transitions.handing_over.push(broker.id)
                }
                false if is_offline || needs_fencing => transitions.to_fence.push(broker.id),
                false if low.contains(&broker.id) || full.contains(&broker.id) => {
                    transitions.handing_over.push(broker.id)
                }
                _ => {}
            }
        }
        if transitions.to_fence.iter().any(|id| unexpired.contains(id))
            && !self.may_fence_early(image, &transitions.to_fence)
        {
            transitions.to_fence.retain(|id| !unexpired.contains(id));
        }
        self.postpone_shutdowns(now_ms, image, &mut transitions);
        // A bad disk can be compared with the others only after they have been reported, so until then a new controller
        // leaves its broker fenced.
        if image.nodes().any(|broker| !broker.fenced && self.last_heartbeat(broker.id).is_none()) {
            let has_bad_disk =
                |last: &BrokerHeartbeat| last.disk >= DiskState::Full || last.sync_latency.sustained_ms > 0;
            transitions.to_unfence.retain(|id| !self.last_heartbeat(*id).is_some_and(has_bad_disk));
        }
        transitions
    }

    /// Keeps a stopping follower unfenced, for at most a session timeout, if it would leave a silent leader's ISR to
    /// silent brokers without entering the ELR. The partition would stay offline if those brokers are dead.
    fn postpone_shutdowns(&self, now_ms: u64, image: &Image, transitions: &mut BrokerTransitions) {
        let to_fence = &transitions.to_fence;
        let is_silent = |id: BrokerId| self.unreachable.contains(&id) && !to_fence.contains(&id);
        let is_needed = |follower: &BrokerId| {
            image.topics().any(|topic| {
                topic.partitions().iter().any(|partition| {
                    is_silent(partition.leader)
                        && partition.isr().contains(follower)
                        && partition.isr().iter().all(|id| is_silent(*id) || to_fence.contains(id))
                        && image.is_writable_without(topic, partition, to_fence)
                })
            })
        };
        let may_wait = |id: &BrokerId| {
            let requested_ms = self.by_broker.get(id).and_then(|session| session.shutdown_requested_ms);
            !self.unreachable.is_empty() && requested_ms.is_some_and(|since_ms| now_ms < since_ms + self.timeout_ms)
        };
        let postponed: Vec<BrokerId> = to_fence.iter().copied().filter(may_wait).filter(is_needed).collect();
        transitions.to_fence.retain(|id| !postponed.contains(id));
        transitions.handing_over.extend(postponed);
        transitions.handing_over.sort();
    }

    /// Returns whether the brokers in `to_fence` can leave their ISRs before their sessions expire. After a full
    /// power loss, the first broker to restart must not be removed from an ISR whose other members may all be dead.
    fn may_fence_early(&self, image: &Image, to_fence: &[BrokerId]) -> bool {
        let staying = image.brokers().filter(|broker| !broker.fenced && !to_fence.contains(&broker.id));
        let unknown: BTreeSet<_> = staying.map(|broker| broker.id).filter(|id| !self.is_alive(image, *id)).collect();
        let is_left_to_unknown = |partition: &Partition| {
            let leaving = partition.isr().iter().filter(|id| to_fence.contains(id)).count();
            let uncertain = partition.isr().iter().filter(|id| unknown.contains(id)).count();
            leaving > 0 && uncertain > 0 && leaving + uncertain == partition.isr().len()
        };
        // A broker that is not unreachable is about to send its first heartbeat or to register again.
        unknown.is_subset(&self.unreachable)
            && (unknown.is_empty() || !image.topics().flat_map(|topic| topic.partitions()).any(is_left_to_unknown))
    }

    /// Returns the fenced nodes that this controller has observed to be offline for at least `timeout_ms`. Brokers
    /// with `broker.drain=true` are excluded, because they are offline on purpose.
    pub fn lost_nodes(&self, now_ms: u64, image: &Image, timeout_ms: u64) -> BTreeSet<BrokerId> {
        let is_lost = |broker: &&Broker| {
            let session = self.by_broker.get(&broker.id).filter(|_| broker.fenced && !broker.is_drained);
            session.is_some_and(|session| {
                now_ms.saturating_sub(session.last_active_ms.max(session.last_contact_ms)) >= timeout_ms
            })
        };
        image.nodes().filter(is_lost).map(|broker| broker.id).collect()
    }

    /// Returns the time by which the next tick is due, or `None` if no session can expire.
    pub fn next_ms(&self, now_ms: u64, image: &Image) -> Option<u64> {
        let at_risk = image.nodes().filter(|broker| !broker.fenced && !self.is_local(image, broker.id));
        let deadlines =
            at_risk.filter_map(|broker| Some(self.by_broker.get(&broker.id)?.last_contact_ms + self.timeout_ms));
        // The controller's timer ticks must be frequent enough to quickly detect both its own stalls and an unreachable
        // broker.
        deadlines
            .min()
            .map(|deadline_ms| deadline_ms.min(now_ms + (self.timeout_ms / 4).min(SESSION_CHECK_INTERVAL_MS)))
    }
}

/// Returns either the dedicated controllers or the brokers. A node's disk is compared only within its own group,
/// because only a node of the same group can take over its work.
fn nodes_like(image: &Image, is_controller_only: bool) -> impl Iterator<Item = &Broker> {
    image.nodes().filter(move |node| node.is_controller_only == is_controller_only)
}
