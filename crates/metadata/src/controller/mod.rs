//! The controller state machine: validates requests against the metadata image and produces the records to append and
//! the response. Each submodule handles one kind of request or one timer-driven task.

mod acls;
mod bad_disks;
mod brokers;
mod cluster;
mod compaction;
mod configs;
mod delegation_tokens;
mod disk_space;
mod duties;
mod elections;
mod features;
mod groups;
mod invariants;
mod log_comparison;
mod partitions;
mod preferred;
mod producer_ids;
mod quorum;
mod quotas;
mod reachability;
mod reassignments;
mod recovery;
mod replacements;
mod scram;
mod sessions;
mod topics;
mod transactions;
mod unclean_recovery;
mod upgrades;
mod voters;

use std::collections::BTreeMap;

use chronik_protocol::rng::Rng;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use crate::availability::WithheldMoves;
use crate::entry::RECORD_OVERHEAD;
use crate::error::{GroupError, HeartbeatError, JoinQuorumError, LimitError, TransactionError};
use crate::feature_level::LATEST_LEVEL;
use crate::image::Image;
use crate::record::{Record, TestMarker};
use crate::request::{
    Activate, BrokerHeartbeat, ConfigResource, CoordinatorWrite, HeartbeatResponse, Limits, LogTrust, Request,
    Response, WriteLimits,
};
use compaction::CompactionReports;
use duties::Duties;
use invariants::ChangedPartitions;
use reachability::Reachability;
use replacements::{Replacements, replacement_timeout_ms};
use sessions::{BrokerSessions, BrokerTransitions};
use unclean_recovery::UncleanRecovery;

pub use log_comparison::ElectionKind;
pub use sessions::{FencingCause, RaftContact};
pub use transactions::Entry;
pub use unclean_recovery::Election;

/// Topic names that clients cannot create: the metadata log, the audit log, and Apache Kafka's internal topics.
pub const RESERVED_TOPICS: &[&str] = &[
    META_TOPIC,
    AUDIT_TOPIC,
    "__cluster_metadata",
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

/// The name under which the metadata log is exposed as a read-only topic with one partition.
pub const META_TOPIC: &str = "__meta";

/// The topic to which brokers write audit events, such as configuration changes and denied requests. It cannot be
/// deleted.
pub const AUDIT_TOPIC: &str = "__audit";
/// The fixed topic ID of [`AUDIT_TOPIC`]. Only a create request with this ID may use that name, and clients cannot
/// specify topic IDs.
pub const AUDIT_TOPIC_ID: TopicId = TopicId::from_u128(0xa0d17);

/// The amount by which partition leader epochs are increased after metadata was lost. Clients reject epochs below the
/// highest one they have seen, so the amount must exceed the number of epoch bumps (from leader changes and crash
/// restarts) in the lost metadata.
pub const RECOVERY_EPOCH_BUMP: i32 = 1_000;

/// The limits and timeouts that a [`Controller`] applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerConfig {
    /// Upper bounds on the size of the metadata.
    pub limits: Limits,
    /// `broker.session.timeout.ms`: the time without a heartbeat after which a broker is fenced.
    pub broker_session_timeout_ms: u64,
    /// `broker.replacement.timeout.ms`: the time a broker may be offline before its replicas are reassigned. `None`
    /// disables replacement. A cluster-wide dynamic config overrides this value.
    pub broker_replacement_timeout_ms: Option<u64>,
    /// `unclean.leader.election.enable`. Dynamic broker and topic configs override this value.
    pub unclean_leader_election_enable: bool,
    /// `unclean.recovery.timeout.ms`: how long an election waits for offline replicas whose logs may be more complete.
    /// `None` waits indefinitely.
    pub unclean_recovery_timeout_ms: Option<u64>,
    /// The interval between preferred leader elections. `None` disables them.
    pub leader_balance_interval_ms: Option<u64>,
    /// The interval between removals of expired delegation tokens. `None` disables them.
    pub token_expiry_interval_ms: Option<u64>,
    /// The highest feature level that this node supports.
    pub supported_level: u32,
    /// The feature level of a cluster that this node creates: the highest one that all founding nodes support.
    pub initial_level: u32,
    /// The number of nodes that this node discovered when it formed or joined the cluster. The feature level is not
    /// raised while some of them are still joining.
    pub expected_nodes: usize,
}

impl Default for ControllerConfig {
    fn default() -> Self {
        ControllerConfig {
            limits: Limits::default(),
            broker_session_timeout_ms: 9_000,
            broker_replacement_timeout_ms: Some(900_000),
            unclean_leader_election_enable: false,
            unclean_recovery_timeout_ms: Some(30_000),
            leader_balance_interval_ms: None,
            token_expiry_interval_ms: None,
            supported_level: LATEST_LEVEL,
            initial_level: LATEST_LEVEL,
            expected_nodes: 0,
        }
    }
}

/// The result of handling one request: the records to append to the metadata log and the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The metadata records to append as one metadata log entry. Empty if the request changes nothing.
    pub records: Vec<Record>,
    /// The response. The caller must delay it until all entries produced so far are committed, even if `records` is
    /// empty, because it may depend on uncommitted state.
    pub response: Response,
}

/// The result of [`Controller::tick`]: the records produced by timers and background work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TickResult {
    /// The records of one log entry. Empty if nothing needs to change.
    pub records: Vec<Record>,
    /// The monotonic time in milliseconds by which `Controller::tick` must be called again. `None` if no tick is needed
    /// until the next broker heartbeat.
    pub next_ms: Option<u64>,
    /// The elections in `records` that compared the logs of replicas.
    pub elections: Vec<Election>,
}

/// The state machine of the active controller for one controller epoch.
///
/// It turns requests and timer ticks into metadata records and performs no I/O. It keeps the pending image: the
/// committed metadata plus all entries that it has produced but that may not be committed yet.
pub struct Controller {
    pending_image: Image,
    epoch: LeaderEpoch,
    /// The internal request that made this node the active controller. It is kept because it contains this node's IDs
    /// and address.
    activation: Activate,
    topic_ids: Rng,
    compaction_reports: CompactionReports,
    config: ControllerConfig,
    sessions: BrokerSessions,
    reachability: Reachability,
    replacements: Replacements,
    unclean_recovery: UncleanRecovery,
    duties: Duties,
    /// The monotonic time of the first timer tick, in milliseconds.
    first_tick_ms: Option<u64>,
    /// The wall-clock time for timer ticks, in milliseconds since the Unix epoch.
    wall_ms: i64,
    /// The brokers that the last timer tick decided to fence.
    to_fence: Vec<BrokerId>,
    /// The brokers that must hand over their partition leaderships because they are shutting down or low on disk space,
    /// as of the last timer tick.
    handing_over: Vec<BrokerId>,
    /// Whether some partition may need an ISR change or a new leader. If so, the controller's next timer tick scans all
    /// partitions.
    needs_partition_scan: bool,
}

impl Controller {
    /// Creates a controller for `epoch` from a committed image. `seed` seeds the generator of topic IDs.
    pub fn new(seed: u64, epoch: LeaderEpoch, image: Image, config: ControllerConfig) -> Self {
        let sessions = BrokerSessions::new(config.broker_session_timeout_ms);
        Controller {
            activation: Activate::default(),
            pending_image: image,
            epoch,
            topic_ids: Rng(seed),
            compaction_reports: CompactionReports::default(),
            config,
            sessions,
            reachability: Reachability::default(),
            replacements: Replacements::default(),
            unclean_recovery: UncleanRecovery::default(),
            duties: Duties::default(),
            first_tick_ms: None,
            wall_ms: 0,
            to_fence: Vec::new(),
            handing_over: Vec::new(),
            // The previous controller may have stopped in the middle of a change that spans several metadata log
            // entries, so the first timer tick scans all partitions.
            needs_partition_scan: true,
        }
    }

    /// Returns the metadata image that includes all log entries this controller has produced, even those that are not
    /// committed yet.
    pub fn pending_image(&self) -> &Image {
        &self.pending_image
    }

    /// Returns whether recent requests may require ISR or leader changes. If so, the caller should call
    /// [`Controller::tick`] soon.
    pub fn has_pending_work(&self) -> bool {
        self.needs_partition_scan || self.unclean_recovery.next_tick_in_ms() == Some(0)
    }

    /// Replaces the controller's uncommitted metadata image with `image`. Call this when log entries that the
    /// controller produced failed to commit.
    pub fn reset(&mut self, image: Image) {
        self.pending_image = image;
        self.needs_partition_scan = true;
    }

    /// Records a broker heartbeat and builds the response from the `committed` image.
    ///
    /// The caller should call [`Controller::tick`] immediately afterwards, because fencing and unfencing happen there.
    /// `now_ms` is monotonic time in milliseconds.
    ///
    /// # Errors
    ///
    /// Returns [`HeartbeatError`] if the broker is not registered in `committed` or its broker epoch does not match.
    pub fn heartbeat(
        &mut self,
        now_ms: u64,
        committed: &Image,
        heartbeat: BrokerHeartbeat,
    ) -> Result<HeartbeatResponse, HeartbeatError> {
        let response = self.sessions.heartbeat(now_ms, committed, heartbeat, &self.reachability)?;
        Ok(HeartbeatResponse { wants_disk_report: self.wants_disk_reports(), ..response })
    }

    /// Sets the Raft leader's view of the nodes for the next tick. A node that is not listed counts as responsive.
    pub fn set_raft_contacts(&mut self, contacts: &[RaftContact]) {
        self.sessions.set_raft_contacts(contacts);
    }

    /// Sets the wall-clock time in milliseconds since the Unix epoch, by which the next tick expires delegation tokens.
    pub fn set_wall_clock(&mut self, wall_ms: i64) {
        self.wall_ms = wall_ms;
    }

    /// Returns the last heartbeat that this controller received from a broker, if any.
    pub fn last_heartbeat(&self, broker_id: BrokerId) -> Option<&BrokerHeartbeat> {
        self.sessions.last_heartbeat(broker_id)
    }

    /// Returns whether an automatic reassignment depends on the brokers' disk space.
    pub fn wants_disk_reports(&self) -> bool {
        self.replacements.wants_reports()
    }

    /// Returns the automatic reassignments that are due but have not been started.
    pub fn withheld_moves(&self) -> WithheldMoves {
        self.replacements.withheld
    }

    /// Runs timer-driven work, such as fencing brokers, and applies the resulting log entry to the controller's
    /// uncommitted metadata image. `now_ms` uses the same monotonic clock as [`Controller::heartbeat`].
    ///
    /// A broker is removed from all ISRs before it is fenced, and is unfenced before it becomes a leader. This can take
    /// many log entries. The metadata is consistent after each one, so a new controller can resume the work. In a
    /// controlled shutdown, leadership moves a short time before the broker is fenced.
    pub fn tick(&mut self, now_ms: u64) -> TickResult {
        let BrokerTransitions { to_unfence, to_fence, handing_over } =
            self.sessions.transitions(now_ms, &self.pending_image);
        self.needs_partition_scan |=
            !to_unfence.is_empty() || !to_fence.is_empty() || handing_over != self.handing_over;
        self.handing_over = handing_over;
        self.needs_partition_scan |= std::mem::take(&mut self.sessions.spared.needs_partition_scan);
        let lost = replacement_timeout_ms(&self.pending_image, &self.config)
            .map(|timeout_ms| self.sessions.lost_nodes(now_ms, &self.pending_image, timeout_ms))
            .unwrap_or_default();
        let timeout_ms = self.config.broker_session_timeout_ms;
        if self.reachability.update(now_ms, timeout_ms, &self.pending_image, &self.sessions) {
            self.needs_partition_scan = true;
            self.unclean_recovery.recheck_all();
        }
        let healthy = self.sessions.healthy_nodes(&self.pending_image, &self.reachability);
        self.unclean_recovery.update(now_ms, self.sessions.statuses(&self.pending_image));
        let mut builder = EntryBuilder::new(
            std::mem::take(&mut self.pending_image),
            self.epoch,
            &self.config,
            &self.handing_over,
            &self.reachability,
            self.wall_ms,
        );
        let mut records = builder.fencing_records(&to_unfence, false);
        if records.is_empty() {
            records.extend(builder.image.voter_change(&lost, &healthy, |id| self.sessions.silence_ms(id, now_ms)));
        }
        if records.is_empty() && self.needs_partition_scan {
            records = builder.reconcile_partitions(&to_fence, &self.sessions.spared.ids);
            self.needs_partition_scan = !records.is_empty();
        }
        if records.is_empty() {
            records = builder.fencing_records(&to_fence, true);
        }
        if records.is_empty() {
            let active_ms = now_ms.saturating_sub(*self.first_tick_ms.get_or_insert(now_ms));
            records.extend(upgrades::feature_level_record(&builder.image, &self.sessions, &self.config, active_ms));
        }
        let mut elections = Vec::new();
        if records.is_empty() {
            (records, elections) = self.unclean_recovery.elect(&builder, &self.config, self.activation.node_id);
        }
        if records.is_empty() {
            records = self.replacements.run(&builder, now_ms, &lost, &healthy);
        }
        match records.is_empty() {
            true => self.duties.run(&mut builder, &self.config, &self.unclean_recovery, &healthy, now_ms),
            false => builder.add_unchecked(records),
        }
        // An unclean election shrinks the ISR, which changes the condition for completing a reassignment.
        self.needs_partition_scan |= elections.iter().any(|election| election.kind.is_unclean());
        let EntryBuilder { image, records, .. } = builder;
        self.pending_image = image;
        self.to_fence = to_fence;
        let next_ms = match records.is_empty() {
            true => {
                let sessions_ms = self.sessions.next_ms(now_ms, &self.pending_image);
                let elections_ms = self.unclean_recovery.next_tick_in_ms().map(|ms| now_ms + ms);
                [sessions_ms, elections_ms, self.duties.next_ms()].into_iter().flatten().min()
            }
            false => Some(now_ms),
        };
        TickResult { records, next_ms, elections }
    }

    /// Returns the reason why the last tick fenced a broker. `now_ms` is monotonic time in milliseconds.
    pub fn fencing_cause(&self, broker_id: BrokerId, now_ms: u64) -> FencingCause {
        self.sessions.fencing_cause(broker_id, now_ms)
    }

    /// Handles one request and applies the resulting records to the controller's uncommitted metadata image. `now_ms`
    /// is wall-clock time in milliseconds since the Unix epoch. The request must have passed
    /// [`Image::check_feature_level`].
    pub fn handle(&mut self, now_ms: i64, request: Request) -> Decision {
        let (request, write_limits) = match request {
            Request::CoordinatorWrite(write) => {
                let CoordinatorWrite { broker_id, since_offset, .. } = write;
                let is_coordinator =
                    |group_id: &str| self.pending_image.is_coordinator_since(broker_id, group_id, since_offset);
                if !write.group_ids().into_iter().all(is_coordinator) {
                    return Decision {
                        records: Vec::new(),
                        response: Response::GroupWrite(Err(GroupError::NotCoordinator)),
                    };
                }
                (*write.request, write.limits)
            }
            request => (request, WriteLimits::default()),
        };
        if let Request::RegisterBroker(register) = &request
            && !brokers::is_stale_registration(&self.pending_image, register)
            && self
                .pending_image
                .node(register.broker_id)
                .is_some_and(|registered| registered.incarnation_id != register.incarnation_id)
            && self.pending_image.quorum().any(|member| {
                member.node_id() == register.broker_id && member.directory_id.uuid() == register.directory_id
            })
        {
            // A new process owns the data directory, so the old process has exited. Ending its session lets the
            // controller fence it and accept the registration without waiting for the session timeout.
            self.sessions.mark_exited(register.broker_id);
        }
        let image_to_restore = request.is_validate_only().then(|| self.pending_image.clone());
        // Moving the metadata image instead of cloning it avoids copies: its copy-on-write parts can be modified in
        // place if no other image shares them.
        let image = std::mem::take(&mut self.pending_image);
        self.needs_partition_scan |= match &request {
            // A partition without a leader may be able to elect the newly registered broker.
            Request::RegisterBroker(_) => true,
            // Removing a node may require promoting or demoting a voter of the metadata quorum.
            Request::UnregisterBroker(_) => true,
            // A higher `min.insync.replicas` may require a leader that more replicas can connect to.
            Request::SetConfigs(_) if self.reachability.has_broken_links() => true,
            // The config change may set `broker.drain=true` on a broker, whose partition leaderships must then move to
            // other brokers.
            Request::SetConfigs(r) => {
                r.resources.iter().any(|changes| matches!(changes.resource, ConfigResource::Broker(Some(_))))
            }
            Request::CreateTopics(_) | Request::CreatePartitions(_) => !self.handing_over.is_empty(),
            // An unclean election shrinks the ISR, which changes the condition for completing a reassignment.
            Request::ElectLeaders(r) => r.unclean,
            // The same applies to the removal of an incomplete replica.
            Request::ReportLogs(r) => r.reports.iter().any(|report| report.log.trust == LogTrust::Incomplete),
            _ => false,
        };
        // These requests can enable an unclean election or make log reports obsolete.
        if matches!(request, Request::SetConfigs(_) | Request::ElectLeaders(_) | Request::DeleteTopics(_)) {
            self.unclean_recovery.recheck_all();
        }
        let mut builder =
            EntryBuilder::new(image, self.epoch, &self.config, &self.handing_over, &self.reachability, now_ms);
        builder.max_bytes = builder.max_bytes.max(write_limits.max_entry_bytes);
        if let Request::Activate(activate) = &request {
            self.activation = activate.clone();
            self.sessions.local_incarnation_id = Some(activate.incarnation_id);
        }
        let response = match request {
            Request::Activate(r) => Response::Activate(builder.activate(r, &self.config)),
            Request::CreateTopics(r) => Response::CreateTopics(builder.create_topics(&mut self.topic_ids, r)),
            Request::DeleteTopics(r) => Response::DeleteTopics(builder.delete_topics(r)),
            Request::CreatePartitions(r) => Response::CreatePartitions(builder.create_partitions(r)),
            Request::SetConfigs(r) => Response::SetConfigs(builder.set_configs(r)),
            Request::RegisterBroker(r) => {
                Response::RegisterBroker(builder.register_broker(r, self.activation.incarnation_id))
            }
            Request::UnregisterBroker(r) => Response::UnregisterBroker(builder.unregister_broker(r)),
            Request::AllocateProducerIds(r) => Response::AllocateProducerIds(builder.allocate_producer_ids(r)),
            Request::RaiseLeaderEpochs(r) => Response::RaiseLeaderEpochs(builder.raise_leader_epochs(&r)),
            Request::ReportLogs(r) => Response::ReportLogs(builder.report_logs(r, &mut self.unclean_recovery)),
            Request::ReportDiskSpace(r) => {
                self.replacements.add_report(&builder.image, r);
                Response::ReportDiskSpace(())
            }
            Request::StoreGroup(r) => Response::GroupWrite(builder.store_group(r)),
            Request::ReportCompaction(r) => {
                Response::ReportCompaction(builder.report_compaction(&r, &mut self.compaction_reports))
            }
            Request::StoreConsumerGroup(r) => Response::GroupWrite(builder.store_consumer_group(r)),
            Request::CommitOffsets(r) => Response::GroupWrite(builder.commit_offsets(r, write_limits.budget)),
            Request::RemoveGroups(r) => Response::GroupWrite(builder.remove_groups(r)),
            Request::DeleteOffsets(r) => Response::GroupWrite(builder.delete_offsets(r)),
            Request::AlterQuotas(r) => Response::AlterQuotas(builder.alter_quotas(r)),
            Request::AlterScramCredentials(r) => Response::AlterScramCredentials(builder.alter_scram_credentials(r)),
            Request::CreateDelegationToken(r) => Response::CreateDelegationToken(builder.create_delegation_token(r)),
            Request::ChangeDelegationToken(r) => Response::ChangeDelegationToken(builder.change_delegation_token(&r)),
            Request::CreateAcls(r) => Response::CreateAcls(builder.create_acls(r)),
            Request::DeleteAcls(r) => Response::DeleteAcls(builder.delete_acls(r)),
            Request::UpdateFeatures(r) => Response::UpdateFeatures(builder.update_features(r)),
            Request::ChangeLogStart(r) => Response::ChangeLogStart(builder.change_log_start(r)),
            Request::ChangeLogStarts(all) => {
                Response::ChangeLogStarts(all.into_iter().map(|r| builder.change_log_start(r)).collect())
            }
            Request::WriteTestMarker => {
                builder.add_unchecked(vec![Record::TestMarker(TestMarker { time_ms: now_ms })]);
                Response::WriteTestMarker
            }
            Request::CoordinatorWrite(_) => Response::GroupWrite(Err(GroupError::NotCoordinator)),
            // The coordinator crate handles this request through `Controller::build_entry`.
            Request::Transactions(r) => {
                Response::Transactions(vec![Err(TransactionError::NotCoordinator); r.operations.len()])
            }
            Request::JoinQuorum(r) => {
                let joined = builder.join_quorum(r, &self.activation);
                // The node's old process is marked as exited so that its last heartbeat cannot get it unfenced. Raft
                // would not report it as unreachable once it has been removed from the quorum.
                if let Err(JoinQuorumError::Replacing(node_id)) = joined {
                    self.sessions.mark_exited(node_id);
                }
                Response::JoinQuorum(joined)
            }
            Request::ElectLeaders(r) => Response::ElectLeaders(builder.elect_leaders(&r, &self.unclean_recovery)),
            Request::AlterPartitionReassignments(r) => {
                Response::AlterPartitionReassignments(builder.alter_partition_reassignments(r))
            }
            Request::AlterPartition(r) => {
                Response::AlterPartition(builder.alter_partition(r, &self.to_fence, &self.sessions.spared.ids))
            }
        };
        let EntryBuilder { image, records, .. } = builder;
        match image_to_restore {
            Some(pending_image) => {
                self.pending_image = pending_image;
                Decision { records: Vec::new(), response }
            }
            None => {
                self.pending_image = image;
                Decision { records, response }
            }
        }
    }
}

/// A metadata log entry under construction: its records so far and the metadata image with those records applied.
struct EntryBuilder<'a> {
    image: Image,
    /// The log offset that the entry will have.
    offset: Offset,
    epoch: LeaderEpoch,
    limits: &'a Limits,
    /// See [`ControllerConfig::expected_nodes`].
    expected_nodes: usize,
    /// The brokers that should not be elected leader because they are shutting down or low on disk space.
    handing_over: &'a [BrokerId],
    reachability: &'a Reachability,
    now_ms: i64,
    records: Vec<Record>,
    bytes: usize,
    /// The limit for `bytes`: [`Limits::max_entry_bytes`], unless a group coordinator has raised it for its write.
    max_bytes: usize,
}

impl<'a> EntryBuilder<'a> {
    fn new(
        image: Image,
        epoch: LeaderEpoch,
        config: &'a ControllerConfig,
        handing_over: &'a [BrokerId],
        reachability: &'a Reachability,
        now_ms: i64,
    ) -> Self {
        let offset = image.offset() + 1;
        let limits = &config.limits;
        EntryBuilder {
            image,
            offset,
            epoch,
            limits,
            expected_nodes: config.expected_nodes,
            handing_over,
            reachability,
            now_ms,
            records: Vec::new(),
            bytes: 0,
            max_bytes: limits.max_entry_bytes,
        }
    }

    /// Adds all of `records` to the log entry being built and applies them to its image. Adds none of them if the entry
    /// would exceed its size limit.
    fn try_add(&mut self, records: Vec<Record>) -> Result<(), LimitError> {
        let bytes = self.bytes + records.iter().map(|record| record.encoded_len() + RECORD_OVERHEAD).sum::<usize>();
        if bytes > self.max_bytes {
            return Err(LimitError::EntryBytes(self.max_bytes));
        }
        self.bytes = bytes;
        if records.is_empty() {
            // An empty record list produces no metadata log entry, so the offset of the metadata image must not
            // advance.
            return Ok(());
        }
        self.add_unchecked(records);
        Ok(())
    }

    /// Adds `records` to the log entry being built and applies them to its image, without checking the entry size
    /// limit. The caller must ensure that their size is bounded.
    fn add_unchecked(&mut self, records: Vec<Record>) {
        for record in &records {
            let required = record.required_level();
            let level = self.image.feature_level();
            assert!(self.image.supports(required), "a record needs feature level {required}, but the level is {level}");
        }
        let changed = ChangedPartitions::before(&self.image, &records);
        self.image.apply(self.offset, self.epoch, &records);
        changed.assert_valid_in(&self.image);
        self.records.extend(records);
    }

    /// Returns whether `name` is a system topic or the metadata log.
    fn is_derived(&self, name: &str) -> bool {
        name == META_TOPIC || self.image.system_topic(name).is_some()
    }

    fn check_partition_limits(&self, topic_partitions: usize, added: usize) -> Result<(), LimitError> {
        let limits = self.limits;
        if topic_partitions > limits.max_partitions_per_topic as usize {
            return Err(LimitError::PartitionsPerTopic(limits.max_partitions_per_topic));
        }
        if added > limits.max_new_partitions as usize {
            return Err(LimitError::NewPartitions(limits.max_new_partitions));
        }
        if self.image.partition_count() + added as u64 > limits.max_partitions {
            return Err(LimitError::Partitions(limits.max_partitions));
        }
        Ok(())
    }
}

/// Returns each distinct key in order of first occurrence, with its item, or with `None` if several items have it.
fn distinct<T, K: Ord>(items: Vec<T>, key_of: fn(&T) -> K) -> impl Iterator<Item = (K, Option<T>)> {
    let mut occurrences = BTreeMap::<K, usize>::new();
    for item in &items {
        *occurrences.entry(key_of(item)).or_default() += 1;
    }
    items.into_iter().filter_map(move |item| {
        let (key, count) = occurrences.remove_entry(&key_of(&item))?;
        Some((key, (count == 1).then_some(item)))
    })
}
