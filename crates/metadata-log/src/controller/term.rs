//! The active controller for one epoch. It batches its metadata changes into proposals to the metadata log and keeps
//! one proposal in flight while the next accumulates. It responds to each request when the entries that the request
//! depends on have committed.
//!
//! The controller applies its changes to a private metadata image and attaches that image to each proposal. When the
//! proposal commits, the image is published to the rest of the node, so no record is applied twice and uncommitted
//! state is never visible.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_coordinator::transaction::{self, Now, Timers, TransactionSettings};
use chronik_env::Env;
use chronik_env::net::BoxFuture;
use chronik_metadata::cluster_time::{ClockReport, ClockReports, ClusterTime};
use chronik_metadata::controller::{Controller, Decision, RaftContact, TickResult};
use chronik_metadata::feature_level::FeatureLevelError;
use chronik_metadata::record::{QuorumMember, Timestamp};
use chronik_metadata::request::{Activate, BrokerHeartbeat};
use chronik_metadata::request::{InitProducer, TransactionOperation, Transactions};
use chronik_metadata::{Image, Record, Request, Response, entry, timeline};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionKey};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::handle::{ControllerOptions, HeartbeatReply, MemberState, Reply, SubmitError};
use super::{brokers, partition_changes};
use crate::StartError;
use crate::lane::Lane;
use crate::log::{MetadataLog, NotCommitted, Proposal, ProposeError};

/// The approximate maximum size of the entries in one proposal, in bytes.
const MAX_PROPOSAL_BYTES: usize = 8 << 20;
/// The delay before the controller retries its own writes after a failed proposal. On an active controller, a request
/// or heartbeat can end the delay early.
pub(crate) const PROPOSAL_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The maximum time in milliseconds between two checks of the transaction timers, which follow the wall clock and can
/// therefore become due early.
const MAX_TRANSACTION_TICK_DELAY_MS: u64 = 10_000;

type CommitResult = Result<(), NotCommitted>;

/// A response that is delayed until the request's own entry, if any, and all earlier entries have committed.
struct PendingResponse {
    /// The number of the proposal's entries, counted from the first, that must commit before the response is sent.
    required_entries: usize,
    response: Response,
    reply: Reply,
}

/// The proposal that the log is currently committing.
struct InFlightProposal {
    result: BoxFuture<'static, CommitResult>,
    proposed_at: Instant,
    /// The metadata images without and with the proposal.
    images: [Arc<Image>; 2],
    isr_requests: BTreeSet<PartitionKey>,
    entries: usize,
    responses: Vec<PendingResponse>,
}

/// The state of this node's controller during one leader epoch.
pub(crate) struct ActiveController {
    env: Env,
    log: Arc<dyn MetadataLog>,
    epoch: LeaderEpoch,
    controller: Controller,
    transactions: TransactionSettings,
    transaction_timers: Timers,
    clocks: ClockReports,
    in_flight: Option<InFlightProposal>,
    /// The metadata log entries collected for the next write to the log.
    entries: Vec<Vec<Record>>,
    /// The responses that cannot be sent until the entries of the next proposal have committed.
    responses: Vec<PendingResponse>,
    /// The partitions whose leaders have requested an ISR change in the next proposal.
    isr_requests: BTreeSet<PartitionKey>,
    bytes: usize,
    /// The maximum number of pending responses.
    limit: usize,
    /// The monotonic time in milliseconds at which the controller's timer-driven work, such as fencing brokers, is next
    /// due.
    next_tick_ms: Option<u64>,
    /// Whether the next proposal already contains an entry from the controller's timer-driven work, such as fencing a
    /// broker. Only one is allowed, so that client requests do not queue behind many of them.
    has_tick_entry: bool,
    /// Whether the next proposal contains a quorum membership change. The log accepts one change at a time, so no
    /// further requests are processed until this one has been proposed.
    has_membership_change: bool,
}

impl ActiveController {
    /// Creates a controller from the log's current image. The image is complete, because the log reports leadership
    /// only after applying all earlier entries.
    pub fn new(env: Env, log: Arc<dyn MetadataLog>, epoch: LeaderEpoch, options: &ControllerOptions) -> Self {
        let image = Image::clone(&log.image());
        ActiveController {
            controller: Controller::new(env.random.next_u64(), epoch, image, options.rules.clone()),
            transactions: options.transactions.clone(),
            transaction_timers: Timers::default(),
            clocks: ClockReports::new(env.clock.monotonic_ms()),
            next_tick_ms: Some(env.clock.monotonic_ms()),
            env,
            log,
            epoch,
            in_flight: None,
            entries: Vec::new(),
            responses: Vec::new(),
            isr_requests: BTreeSet::new(),
            bytes: 0,
            limit: options.queue_limit.max(1),
            has_tick_entry: false,
            has_membership_change: false,
        }
    }

    /// Commits the first metadata log entry of this controller's epoch, which durably records the epoch. On failure the
    /// controller must not process requests.
    pub async fn activate(&mut self, activate: Activate) -> Result<(), StartError> {
        let (reply, pending) = oneshot::channel();
        self.handle_request(Request::Activate(activate), reply);
        self.finish().await;
        match pending.await.unwrap_or(Err(SubmitError::OutcomeUnknown))? {
            Response::Activate(activated) => Ok(activated?),
            other => unreachable!("the response type does not match the request: {other:?}"),
        }
    }

    /// Returns whether another request of `lane` can be processed without first waiting for a commit. Clients cannot
    /// use up the capacity for ISR changes, because [`Lane::Cluster`] has twice the limits.
    pub fn has_capacity(&self, lane: Lane) -> bool {
        let factor = if lane == Lane::Cluster { 2 } else { 1 };
        let pending = self.responses.len() + self.in_flight.as_ref().map_or(0, |in_flight| in_flight.responses.len());
        pending < self.limit * factor && self.bytes < MAX_PROPOSAL_BYTES * factor && !self.has_membership_change
    }

    /// Returns the metadata image with all changes so far, including those that are not committed.
    pub fn pending_image(&self) -> &Image {
        self.controller.pending_image()
    }

    /// Returns an error if `request` must not be processed now.
    fn admit(&self, request: &Request) -> Result<(), SubmitError> {
        if let Err(error) = self.controller.pending_image().check_feature_level(request) {
            return Err(reject(error));
        }
        // Records cannot be deleted above a marker that is not reported, so a full disk must not prevent reports.
        let is_report = matches!(request, Request::Transactions(batch) if batch.has_only_reports());
        let is_group_change = Lane::of(request) == Lane::Groups && !is_report;
        // Offset commits would use up the disk space that is reserved for deletions (`docs/decisions/storage.md`).
        if is_group_change && (self.env.disk.is_using_reserve() || self.controller.needs_full_disk()) {
            let reason = "the remaining disk space is reserved for deleting topics and records".to_owned();
            return Err(SubmitError::OutOfResources { reason });
        }
        // Groups, offsets, transactions and tokens expire by the time that the controller stores in them.
        let is_token_change = matches!(request, Request::CreateDelegationToken(_) | Request::ChangeDelegationToken(_));
        if (is_group_change || is_token_change) && !self.env.clock.is_synchronized() {
            return Err(SubmitError::Busy);
        }
        Ok(())
    }

    pub fn handle_request(&mut self, request: Request, reply: Reply) {
        if let Err(error) = self.admit(&request) {
            return drop(reply.send(Err(error)));
        }
        let responds_before_commit = request.responds_before_commit();
        let is_unclean = matches!(&request, Request::ElectLeaders(election) if election.unclean);
        let altered = match &request {
            Request::AlterPartition(alter) => Some(PartitionKey { topic_id: alter.topic_id, index: alter.partition }),
            _ => None,
        };
        let Decision { records, response } = match request {
            Request::Transactions(batch) => {
                let now_ms = self.env.clock.latest_wall_ms();
                let decision = transaction::handle(&mut self.controller, &self.transactions, now_ms, &batch);
                self.log_forced_aborts(&batch, &decision.records);
                self.schedule_transaction_timers();
                decision
            }
            request => self.controller.handle(self.env.clock.latest_wall_ms(), request),
        };
        if let (true, Response::ElectLeaders(elected)) = (is_unclean, &response) {
            brokers::report_unclean_elections(elected, self.controller.pending_image(), self.log.metrics());
        }
        brokers::report_missing_replicas(&self.env, &records, self.controller.pending_image());
        if self.controller.has_pending_work() {
            self.next_tick_ms = Some(self.env.clock.monotonic_ms());
        }
        self.isr_requests.extend(altered.filter(|_| !records.is_empty()));
        self.push(records);
        if responds_before_commit {
            return drop(reply.send(Ok(response)));
        }
        match &mut self.in_flight {
            _ if !self.entries.is_empty() => {
                self.responses.push(PendingResponse { required_entries: self.entries.len(), response, reply });
            }
            Some(in_flight) => {
                in_flight.responses.push(PendingResponse { required_entries: in_flight.entries, response, reply })
            }
            None => drop(reply.send(Ok(response))),
        }
    }

    fn push(&mut self, mut records: Vec<Record>) {
        // The entry that creates the cluster has its time in `ClusterCreated`.
        if timeline::needs_timestamp(&records) && self.log.image().cluster_id().is_some() {
            records.push(Record::Timestamp(Timestamp { time_ms: self.env.clock.wall_ms() }));
        }
        for record in &records {
            if let Record::EndTransaction(end) = record {
                let metrics = self.log.metrics();
                let count = if end.is_committed { &metrics.transaction_commits } else { &metrics.transaction_aborts };
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
        if records.iter().any(|record| matches!(record, Record::AbortTransactions(_))) {
            self.report_data_loss_aborts();
        }
        if !records.is_empty() {
            self.has_membership_change |= matches!(records[0], Record::QuorumMember(_));
            self.bytes += entry::encoded_len(&records);
            self.entries.push(records);
        }
    }

    /// Handles a broker heartbeat without waiting for the log. Heartbeats are queued instead while the controller is
    /// activating or resigning.
    pub fn heartbeat(&mut self, heartbeat: BrokerHeartbeat, reply: HeartbeatReply) {
        let now_ms = self.env.clock.monotonic_ms();
        let _ = reply.send(Ok(self.controller.heartbeat(now_ms, &self.log.image(), heartbeat)));
        self.next_tick_ms = Some(now_ms);
    }

    /// Records a node's clock report, and returns the time that the node should adopt.
    pub fn exchange_time(&mut self, report: ClockReport) -> Option<ClusterTime> {
        self.clocks.exchange(self.env.clock.monotonic_ms(), &self.log.image(), report)
    }

    /// Returns the replication status of each quorum member.
    pub fn members(&self) -> Vec<MemberState> {
        let image = self.log.image();
        let progress = self.log.progress();
        let state = |member: &QuorumMember| {
            let member_id = member.member_id;
            let node_id = member.node_id();
            let heartbeat = self.controller.last_heartbeat(node_id);
            let progress = progress.iter().find(|status| status.member_id == member_id);
            let applied = heartbeat.map(|heartbeat| heartbeat.metadata_offset);
            MemberState {
                member_id,
                node_id,
                log_end: progress.map_or(Offset(0), |status| status.log_end),
                caught_up_ms: progress.map_or(-1, |status| status.caught_up_ms),
                applied,
                fingerprint: heartbeat.and_then(|heartbeat| heartbeat.fingerprint),
                withheld: (image.controller() == Some(node_id)).then(|| self.controller.withheld_moves()),
                silent_ms: progress.filter(|_| image.controller() != Some(node_id)).map(|status| status.silent_ms),
            }
        };
        image.quorum().map(state).collect()
    }

    /// Returns the time until the controller's timer-driven work is next due. Returns `None` if none is scheduled, or
    /// if it must wait until the accumulated log entries have been proposed.
    pub fn next_tick_in(&self) -> Option<Duration> {
        let next_ms = self.next_tick_ms.filter(|_| !self.has_tick_entry && !self.has_membership_change)?;
        Some(Duration::from_millis(next_ms.saturating_sub(self.env.clock.monotonic_ms())))
    }

    pub fn tick(&mut self) {
        let now_ms = self.env.clock.monotonic_ms();
        let image = self.log.image();
        let progress = self.log.progress();
        let contact = |member: &QuorumMember| {
            let status = progress.iter().find(|status| status.member_id == member.member_id)?;
            Some(RaftContact { node_id: member.node_id(), silent_ms: status.silent_ms, is_closed: status.is_down })
        };
        self.controller.set_raft_contacts(&Vec::from_iter(image.quorum().filter_map(contact)));
        // No delegation token expires at time 0.
        self.controller.set_wall_clock(if self.env.clock.is_synchronized() { self.env.clock.wall_ms() } else { 0 });
        let TickResult { records, next_ms, elections } = self.controller.tick(now_ms);
        brokers::report_elections(&elections, self.controller.pending_image(), self.log.metrics());
        brokers::report_withheld_moves(self.controller.withheld_moves(), self.log.metrics());
        let cause = |broker| self.controller.fencing_cause(broker, now_ms);
        brokers::report_changes(&records, &image, cause, self.log.metrics());
        let records = if records.is_empty() { self.run_transaction_timers() } else { records };
        self.has_tick_entry = !records.is_empty();
        self.next_tick_ms = next_ms;
        self.schedule_transaction_timers();
        self.push(records);
    }

    /// Logs the transactions that `batch` has aborted without a request of their producer.
    fn log_forced_aborts(&self, batch: &Transactions, records: &[Record]) {
        for (operation, _) in &batch.operations {
            let (TransactionOperation::Init(InitProducer { transactional_id, .. })
            | TransactionOperation::Abort { transactional_id, .. }) = operation
            else {
                continue;
            };
            let is_abort = |record: &Record| matches!(record, Record::EndTransaction(end) if !end.is_committed && end.transactional_id == *transactional_id);
            if records.iter().any(is_abort) && self.env.log_limiter.admit(transactional_id).is_some() {
                tracing::info!(?transactional_id, "aborting a transaction for an administrator or a new producer");
            }
        }
    }

    /// Logs and counts the transactions that the last entry has aborted because a partition may have lost records.
    fn report_data_loss_aborts(&self) {
        let image = self.pending_image();
        for ended in image.ended_transactions_after(image.offset() - 1) {
            self.log.metrics().transaction_data_loss_aborts.fetch_add(1, Ordering::Relaxed);
            let Some(suppressed) = self.env.log_limiter.admit((ended.producer.id, ended.sequence)) else { continue };
            tracing::warn!(
                transactional_id = image.transactional_id_of(ended.producer.id).map(|state| state.id()),
                suppressed = (suppressed > 0).then_some(suppressed),
                "aborting a transaction, because one of its partitions may have lost records"
            );
        }
    }

    /// Returns the records that abort timed-out transactions and remove expired transactional IDs.
    fn run_transaction_timers(&mut self) -> Vec<Record> {
        if !self.env.clock.is_synchronized() {
            return Vec::new();
        }
        let now = self.now();
        let records = self.transaction_timers.tick(&mut self.controller, &self.transactions, now);
        for record in &records {
            if let Record::EndTransaction(end) = record {
                tracing::info!(transactional_id = ?end.transactional_id, "aborting a transaction that has exceeded its timeout");
            }
        }
        records
    }

    fn now(&self) -> Now {
        Now { wall_ms: self.env.clock.wall_ms(), monotonic_ms: self.env.clock.monotonic_ms() }
    }

    /// Moves the next tick forward to the first transaction timer.
    fn schedule_transaction_timers(&mut self) {
        let image = self.controller.pending_image();
        let now = self.now();
        let Some(delay_ms) = self.transaction_timers.next_delay_ms(image, &self.transactions, now) else {
            return;
        };
        let delay_ms = match self.env.clock.is_synchronized() {
            true => delay_ms.min(MAX_TRANSACTION_TICK_DELAY_MS),
            false => MAX_TRANSACTION_TICK_DELAY_MS,
        };
        let tick_ms = now.monotonic_ms + delay_ms;
        self.next_tick_ms = Some(self.next_tick_ms.map_or(tick_ms, |next_ms| next_ms.min(tick_ms)));
    }

    /// Submits the collected metadata entries to the log as one proposal, unless an earlier proposal is still in
    /// flight.
    pub fn propose(&mut self) {
        if self.in_flight.is_some() || self.entries.is_empty() {
            return;
        }
        let image = Arc::new(Image::clone(self.controller.pending_image()));
        let entries = std::mem::take(&mut self.entries);
        self.bytes = 0;
        (self.has_tick_entry, self.has_membership_change) = (false, false);
        self.in_flight = Some(InFlightProposal {
            proposed_at: Instant::now(),
            images: [self.log.image(), image.clone()],
            isr_requests: std::mem::take(&mut self.isr_requests),
            entries: entries.len(),
            responses: std::mem::take(&mut self.responses),
            result: self.log.propose(Proposal { epoch: self.epoch, entries, image }),
        });
    }

    /// Waits for the result of the in-flight proposal. Returns `None` immediately if there is none. This method is
    /// cancel safe.
    pub async fn wait_for_commit(&mut self) -> Option<CommitResult> {
        Some((&mut self.in_flight.as_mut()?.result).await)
    }

    /// Sends the responses that waited for the in-flight proposal. If any of its entries failed, the entries collected
    /// for the next proposal are discarded too, because they depend on the failed ones.
    pub fn complete_proposal(&mut self, result: CommitResult) {
        let Some(InFlightProposal { proposed_at, images, isr_requests, entries, responses, .. }) =
            self.in_flight.take()
        else {
            return;
        };
        let (committed, error) = match result {
            Ok(()) => {
                self.log.metrics().commit_latency.observe(proposed_at.elapsed());
                partition_changes::report(&self.env, &images[0], &images[1], &isr_requests);
                (entries, None)
            }
            Err(NotCommitted { committed, error }) => (committed, Some(error)),
        };
        for PendingResponse { required_entries, response, reply } in responses {
            let failed = error.as_ref().filter(|_| required_entries > committed);
            // A send error is ignored because the caller may have stopped waiting.
            let _ = reply.send(failed.map_or(Ok(response), |error| Err(error.clone().into())));
        }
        if let Some(error) = error {
            let entries = entries - committed;
            let message = "metadata entries were not confirmed as committed; failing the requests that depend on them";
            match error {
                ProposeError::OutOfResources { .. } | ProposeError::TooLarge { .. } => {
                    tracing::warn!(%error, entries, message)
                }
                // These errors accompany a change of the controller or the quorum, or a failure that is logged
                // elsewhere.
                _ => tracing::info!(%error, entries, message),
            }
            self.reject_unproposed();
            self.controller.reset(Image::clone(&self.log.image()));
            self.next_tick_ms = Some(self.env.clock.monotonic_ms() + PROPOSAL_RETRY_BACKOFF.as_millis() as u64);
        }
    }

    /// Discards the metadata changes that have not yet been proposed to the metadata log, and fails the requests that
    /// made them. These changes are certain not to be committed.
    fn reject_unproposed(&mut self) {
        self.entries.clear();
        self.isr_requests.clear();
        self.bytes = 0;
        (self.has_tick_entry, self.has_membership_change) = (false, false);
        for pending in self.responses.drain(..) {
            let _ = pending.reply.send(Err(SubmitError::not_active(&*self.log)));
        }
    }

    /// Proposes all remaining entries and waits until every pending response has been sent.
    pub async fn finish(&mut self) {
        self.propose();
        while let Some(result) = self.wait_for_commit().await {
            self.complete_proposal(result);
            self.propose();
        }
    }

    /// Ends this controller after it has lost leadership. Requests that were not proposed are rejected, and the
    /// in-flight proposal completes with the result that the log reports.
    pub async fn resign(&mut self) {
        self.reject_unproposed();
        if let Some(result) = self.wait_for_commit().await {
            self.complete_proposal(result);
        }
    }
}

/// Returns the error for a request that the feature level does not allow, and logs it if the sender has a bug.
fn reject(error: FeatureLevelError) -> SubmitError {
    if matches!(error, FeatureLevelError::RequestTooNew { .. }) {
        tracing::error!("rejected a request that was sent too early: {error}");
    }
    SubmitError::Failed { reason: error.to_string() }
}
