//! The client side of the controller task: submits requests, returns their responses and exposes the metadata image.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::transaction::TransactionSettings;
use chronik_metadata::Image;
use chronik_metadata::arrival::Arrival;
use chronik_metadata::availability::WithheldMoves;
use chronik_metadata::cluster_time::{ClockReport, ClusterTime};
use chronik_metadata::controller::ControllerConfig;
use chronik_metadata::error::{
    AclError, AllocateProducerIdsError, AlterQuotasError, AlterScramError, ChangeLogStartError, DelegationTokenError,
    HeartbeatError, JoinQuorumError, LimitError, ReassignmentError, RegisterBrokerError, UnregisterBrokerError,
    UpdateFeaturesError,
};
use chronik_metadata::image::Fingerprint;
use chronik_metadata::record::{AclRecord, DelegationTokenRecord};
use chronik_metadata::request::{
    AllocateProducerIds, AlterPartitionReassignments, AlterQuotas, AlterScramCredentials, BrokerHeartbeat,
    ChangeDelegationToken, ChangeLogStart, CreateAcls, CreateDelegationToken, CreatePartitions, CreatePartitionsResult,
    CreateTopicResult, CreateTopics, DeleteAcls, DeleteTopicResult, DeleteTopics, ElectLeaders, ElectedLeader,
    HeartbeatResponse, JoinQuorum, JoinedQuorum, ProducerIdBlock, RaiseLeaderEpochs, RegisterBroker, RegisteredBroker,
    ReportCompaction, ReportDiskSpace, ReportLogs, Request, Response, SetConfigs, SetConfigsResult, TransactionResult,
    Transactions, UnregisterBroker, UpdateFeatures,
};
use chronik_metadata::timeline::Timeline;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::LogReader;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::barriers::{Barriers, ReadMark};
use super::inbox::{Queues, Submission};
use crate::lane::Lane;
use crate::log::{BarrierError, MetadataLog, ProposeError};

/// The maximum time that an administrative request waits for an active controller. It is several times the duration of
/// an election.
const CONTROLLER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum time for which a quorum status query is retried. It covers a leadership transfer or an ordinary
/// election, but is short because tools rely on the error to diagnose an outage.
const STATUS_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between attempts to reach the controller. Polling is needed because a failed controller is not reported
/// until it times out.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum encoded size in bytes of one administrative request, and of all that a node has outstanding together.
const MAX_ADMIN_BYTES: usize = 8 << 20;
/// The size that a small administrative request counts as, which limits a node to 64 outstanding requests.
const MIN_ADMIN_BYTES: usize = MAX_ADMIN_BYTES / 64;
/// The maximum number of quorum status queries that a node has outstanding. They share a queue with the heartbeats.
const MAX_STATUS_QUERIES: usize = 16;

/// The configuration of the controller task.
#[derive(Clone, Debug)]
pub struct ControllerOptions {
    /// The capacity of each of the controller's queues. Requests that do not fit fail with [`SubmitError::Busy`]. The
    /// same limit applies separately to requests that have been processed and are waiting for a commit.
    pub queue_limit: usize,
    /// The limits and timeouts that the controller applies.
    pub rules: ControllerConfig,
    /// The limits and timeouts of the transaction coordinator.
    pub transactions: TransactionSettings,
}

impl ControllerOptions {
    /// The default of `queue_limit`. It allows one offset commit from each consumer of a large broker.
    pub const QUEUE_LIMIT: usize = 16_384;
}

impl Default for ControllerOptions {
    fn default() -> Self {
        ControllerOptions {
            queue_limit: Self::QUEUE_LIMIT,
            rules: ControllerConfig::default(),
            transactions: TransactionSettings::default(),
        }
    }
}

/// The reason that a request to the controller produced no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SubmitError {
    /// The request was not processed because a queue is full, or because a new controller does not know the time yet.
    /// It can be retried.
    #[error("the controller's request queue is full")]
    Busy,
    /// The request was not committed. It can be retried on the active controller.
    #[error("this node is not the active controller")]
    NotController,
    /// The request may or may not have been committed. It can be retried.
    #[error("the outcome of the request is unknown: it may or may not have been committed")]
    OutcomeUnknown,
    /// The request was not committed because disk space or file descriptors ran out. It can be retried once they are
    /// available.
    #[error("the metadata log is out of disk space or file descriptors: {reason}")]
    OutOfResources {
        /// The underlying error message.
        reason: String,
    },
    /// The request was not committed, because the metadata log has failed permanently, the entry is too large, or the
    /// cluster's feature level does not allow the request.
    #[error("cannot write to the metadata log: {reason}")]
    Failed {
        /// A description of the failure.
        reason: String,
    },
    /// The request was not committed because the node is shutting down.
    #[error("the controller is shutting down")]
    Stopping,
    /// The request was not processed because it would occupy the controller for too long.
    #[error("the request is too large for the controller to process at once; split it into smaller requests")]
    TooLarge,
    /// The request was not processed, and only its client may retry it. See [`Arrival::may_forward`].
    #[error("the node was fenced or replaced as the controller after it received the request; send it again")]
    Stale,
}

impl SubmitError {
    /// Returns the error for a request that this node cannot commit because it is not the active controller. If the
    /// local log has failed, the error is not retriable, since this node can no longer follow any controller.
    pub(crate) fn not_active(log: &dyn MetadataLog) -> Self {
        if log.has_failed() {
            SubmitError::Failed {
                reason: "the metadata log has failed and accepts no more writes; see this node's earlier log messages \
                     for the cause"
                    .to_owned(),
            }
        } else {
            SubmitError::NotController
        }
    }

    /// Returns the outcome label under which the metrics count a forwarded request that failed with this error.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            SubmitError::Busy => "busy",
            SubmitError::NotController | SubmitError::Stale => "not_controller",
            SubmitError::OutcomeUnknown => "unknown",
            SubmitError::OutOfResources { .. } => "out_of_resources",
            SubmitError::Failed { .. } | SubmitError::TooLarge => "failed",
            SubmitError::Stopping => "stopping",
        }
    }

    /// Returns whether an immediate retry may succeed, on this node or on another controller.
    pub fn is_retriable(&self) -> bool {
        !matches!(self, SubmitError::Failed { .. } | SubmitError::OutOfResources { .. } | SubmitError::TooLarge)
    }

    /// Returns the corresponding Kafka error code. Clients treat all but `POLICY_VIOLATION` as retriable.
    pub fn code(&self) -> ErrorCode {
        match self {
            SubmitError::Busy | SubmitError::OutcomeUnknown => ErrorCode::RequestTimedOut,
            SubmitError::NotController | SubmitError::Stopping | SubmitError::Stale => ErrorCode::NotController,
            SubmitError::OutOfResources { .. } | SubmitError::Failed { .. } => ErrorCode::KafkaStorageError,
            SubmitError::TooLarge => ErrorCode::PolicyViolation,
        }
    }
}

impl From<ProposeError> for SubmitError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotController { .. } | ProposeError::Stale { .. } => SubmitError::NotController,
            ProposeError::Busy => SubmitError::Busy,
            ProposeError::OutcomeUnknown => SubmitError::OutcomeUnknown,
            ProposeError::Closed => SubmitError::Stopping,
            ProposeError::OutOfResources { reason } => SubmitError::OutOfResources { reason },
            ProposeError::Failed { reason } => SubmitError::Failed { reason },
            ProposeError::TooLarge { .. } => SubmitError::Failed { reason: error.to_string() },
        }
    }
}

/// The replication status of a quorum member, as seen by the active controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    /// The member's ID in the quorum.
    pub member_id: u64,
    /// The member's broker ID.
    pub node_id: BrokerId,
    /// The log end offset that the member is known to have flushed.
    pub log_end: Offset,
    /// The time at which the member was last caught up, in milliseconds since the Unix epoch, or -1 if unknown. See
    /// [`crate::MemberProgress::caught_up_ms`].
    pub caught_up_ms: i64,
    /// The metadata offset that the member's broker reported as applied in its last heartbeat. `None` if this
    /// controller has received no heartbeat from it.
    pub applied: Option<Offset>,
    /// The offset and hash of the metadata image that the broker reported in its last heartbeat, if any.
    pub fingerprint: Option<Fingerprint>,
    /// The automatic reassignments that the member is withholding, if it is the active controller.
    pub withheld: Option<WithheldMoves>,
    /// See [`crate::MemberProgress::silent_ms`]. `None` if unknown, or if the member is the active controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
}

pub(crate) type Reply = oneshot::Sender<Result<Response, SubmitError>>;
pub(crate) type HeartbeatResult = Result<Result<HeartbeatResponse, HeartbeatError>, SubmitError>;
pub(crate) type HeartbeatReply = oneshot::Sender<HeartbeatResult>;
pub(crate) type TimeResult = Result<Option<ClusterTime>, SubmitError>;

/// The node that a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestOrigin {
    /// The request came from this node. The controller of any epoch may process it.
    Local,
    /// The request came from another node and is addressed to the controller of `epoch`. A later controller must not
    /// process it, because the sender has abandoned it by then and may have sent newer requests.
    Remote { epoch: Option<LeaderEpoch> },
}

impl RequestOrigin {
    /// Returns whether the controller of `epoch` may process the request.
    pub fn accepts_epoch(self, epoch: LeaderEpoch) -> bool {
        match self {
            RequestOrigin::Local | RequestOrigin::Remote { epoch: None } => true,
            RequestOrigin::Remote { epoch: Some(target_epoch) } => target_epoch == epoch,
        }
    }
}

/// A message that the controller task handles ahead of all queued requests, without waiting for the log.
/// `is_forwarded` is true if the message came from another node, in which case it is not forwarded again.
pub(crate) enum UrgentMessage {
    Heartbeat { heartbeat: BrokerHeartbeat, reply: HeartbeatReply, is_forwarded: bool },
    Members { reply: oneshot::Sender<Result<Vec<MemberState>, SubmitError>>, is_forwarded: bool },
    Time { report: ClockReport, reply: oneshot::Sender<TimeResult>, is_forwarded: bool },
    Shutdown,
}

/// A handle for submitting requests to the controller and reading the metadata image. It is cheap to clone.
#[derive(Clone)]
pub struct ControllerHandle {
    queues: Arc<Queues>,
    urgent: mpsc::Sender<UrgentMessage>,
    /// The bytes of administrative requests that this node may still submit before it has to wait.
    admin_bytes: Arc<Semaphore>,
    status_queries: Arc<Semaphore>,
    barriers: Barriers,
    log: Arc<dyn MetadataLog>,
    /// The time of the first heartbeat or status query since a controller last responded. The Raft state cannot replace
    /// this, because an observer never forgets a failed leader.
    unanswered_since: Arc<Mutex<Option<Instant>>>,
    /// The arrival of the client request on whose behalf this handle submits requests, if any.
    arrival: Option<Arrival>,
}

impl ControllerHandle {
    pub(crate) fn new(
        queues: Queues,
        urgent: mpsc::Sender<UrgentMessage>,
        barriers: Barriers,
        log: Arc<dyn MetadataLog>,
    ) -> Self {
        let [admin_bytes, status_queries] = [MAX_ADMIN_BYTES, MAX_STATUS_QUERIES].map(Semaphore::new).map(Arc::new);
        ControllerHandle {
            queues: Arc::new(queues),
            urgent,
            admin_bytes,
            status_queries,
            barriers,
            log,
            unanswered_since: Arc::default(),
            arrival: None,
        }
    }

    /// Returns a handle for a client's administrative request. The controller rejects what the handle submits with
    /// [`SubmitError::Stale`] unless [`Arrival::may_forward`] holds.
    pub fn for_client(&self, arrival: Arrival) -> Self {
        ControllerHandle { arrival: Some(arrival), ..self.clone() }
    }

    /// Returns the replication status of each quorum member from the active controller. The list is empty on a
    /// standalone node.
    ///
    /// During a change of controller, the query is retried for up to 2 seconds. It is not retried if this node has
    /// failed to reach a controller for longer than that.
    ///
    /// # Errors
    ///
    /// Returns [`SubmitError`] if the queue is full, the node is shutting down, or no active controller responds.
    pub async fn members(&self) -> Result<Vec<MemberState>, SubmitError> {
        let waiting_since = self.unanswered_since.lock().unwrap_or_else(Instant::now);
        let attempt = || async move {
            let _permit = self.status_queries.acquire().await;
            let members = self.send_tracked(|reply| UrgentMessage::Members { reply, is_forwarded: false }).await?;
            // The controller may have resigned since it responded.
            self.controller().map(|_| members).ok_or(SubmitError::NotController)
        };
        // A query changes nothing, so it is also retried if its outcome is unknown.
        retry_until(waiting_since + STATUS_WAIT_TIMEOUT, SubmitError::is_retriable, attempt).await
    }

    /// Enqueues a request at the time of the call, behind all earlier requests of its [`Lane`]. The future resolves
    /// when the request's records are committed and published. Dropping the future does not cancel the request.
    pub fn queue(&self, request: Request) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        self.send(request, RequestOrigin::Local, self.arrival, None)
    }

    pub(crate) fn send(
        &self,
        request: Request,
        origin: RequestOrigin,
        arrival: Option<Arrival>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        let (reply, response) = oneshot::channel();
        let submission = Submission { request, reply, origin, arrival, queued_at: Instant::now(), permit };
        let queued = self.queues.of(&submission.request).try_send(submission).map_err(queue_error);
        async move {
            queued?;
            response.await.unwrap_or(Err(SubmitError::OutcomeUnknown))
        }
    }

    /// Submits a request and waits until its records are committed and published. Dropping the future does not cancel
    /// a request that has been queued.
    ///
    /// If there is no active controller, an [administrative](Request::is_administrative) request is retried for up to 5
    /// seconds.
    ///
    /// # Errors
    ///
    /// Returns [`SubmitError`] if the request was not committed or its outcome is unknown.
    pub async fn submit(&self, request: Request) -> Result<Response, SubmitError> {
        if Lane::of(&request) != Lane::Admin {
            return self.queue(request).await;
        }
        let bytes = crate::msgpack::encoded_len(&request, MAX_ADMIN_BYTES).filter(|_| !request.has_too_many_changes());
        let bytes = bytes.ok_or(SubmitError::TooLarge)?.max(MIN_ADMIN_BYTES) as u32;
        let timeout = if request.is_administrative() { CONTROLLER_WAIT_TIMEOUT } else { Duration::ZERO };
        let request = &request;
        let attempt = || async move {
            // A request must not run long after its client has timed out and retried it on another node.
            let acquire = Arc::clone(&self.admin_bytes).acquire_many_owned(bytes);
            let permit =
                tokio::time::timeout(CONTROLLER_WAIT_TIMEOUT, acquire).await.map_err(|_| SubmitError::Busy)?.ok();
            self.send(request.clone(), RequestOrigin::Local, self.arrival, permit).await
        };
        // Retrying is safe because the request was definitely not committed.
        retry_until(Instant::now() + timeout, |error| *error == SubmitError::NotController, attempt).await
    }

    /// Sends a [`BrokerHeartbeat`] to the active controller. The response does not wait for a commit, except while the
    /// controller is activating or resigning.
    ///
    /// # Errors
    ///
    /// Returns [`SubmitError`] if the queue is full, the node is shutting down, or no active controller responds. The
    /// inner error means that the controller rejected the heartbeat.
    pub async fn heartbeat(&self, heartbeat: BrokerHeartbeat) -> HeartbeatResult {
        self.send_tracked(|reply| UrgentMessage::Heartbeat { heartbeat, reply, is_forwarded: false }).await
    }

    /// Reports this node's clock to the active controller, and returns the cluster's time if this node should adopt it.
    ///
    /// # Errors
    ///
    /// Returns [`SubmitError`] if the queue is full, the node is shutting down, or no active controller responds.
    pub async fn exchange_time(&self, report: ClockReport) -> Result<Option<ClusterTime>, SubmitError> {
        self.send_urgent(|reply| UrgentMessage::Time { report, reply, is_forwarded: false }).await
    }

    /// Sends a message like [`ControllerHandle::send_urgent`], and records whether a controller responded.
    async fn send_tracked<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<Result<T, SubmitError>>) -> UrgentMessage,
    ) -> Result<T, SubmitError> {
        // The time is recorded first, because the caller may cancel a message that gets no response.
        self.unanswered_since.lock().get_or_insert_with(Instant::now);
        self.send_urgent(message).await.inspect(|_| *self.unanswered_since.lock() = None)
    }

    /// Sends the message that `message` builds around a reply channel, and waits for the reply.
    pub(crate) async fn send_urgent<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<Result<T, SubmitError>>) -> UrgentMessage,
    ) -> Result<T, SubmitError> {
        let (reply, response) = oneshot::channel();
        self.urgent.try_send(message(reply)).map_err(queue_error)?;
        response.await.unwrap_or(Err(SubmitError::Stopping))
    }

    /// Returns the latest committed metadata image without locking or waiting.
    pub fn image(&self) -> Arc<Image> {
        self.log.image()
    }

    /// Returns the latest image in the form that may be kept during a long wait; see [`Image::cluster_only`].
    pub fn cluster_image(&self) -> Arc<Image> {
        self.log.cluster_image()
    }

    /// Returns the recent metadata changes. Holding the result does not delay later changes.
    pub fn timeline(&self) -> Arc<Timeline> {
        self.log.timeline()
    }

    /// Returns a receiver that is updated whenever a new metadata image is published.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.log.subscribe()
    }

    /// Returns the node ID of the active controller, or `None` if this node knows of none.
    pub fn controller(&self) -> Option<BrokerId> {
        self.log.leader().controller
    }

    /// Returns the latest controller epoch that this node knows.
    pub fn epoch(&self) -> LeaderEpoch {
        self.log.leader().epoch
    }

    /// Returns whether a request that was submitted in `epoch` failed only because the controller was busy or was
    /// replaced. Its client should then retry on this node. A client that must find its coordinator again
    /// disconnects, which a change of controller does not cause in Kafka.
    pub fn is_transient(&self, error: &SubmitError, epoch: LeaderEpoch) -> bool {
        match error {
            SubmitError::Busy => true,
            SubmitError::NotController | SubmitError::OutcomeUnknown => self.epoch() != epoch,
            _ => false,
        }
    }

    /// Waits until the local metadata image contains every change that was acknowledged on any node before this call.
    /// Concurrent calls share one round trip to the voters.
    ///
    /// # Errors
    ///
    /// Returns [`BarrierError::NoController`] if no controller is known, and [`BarrierError::TimedOut`] after 5
    /// seconds.
    pub async fn catch_up(&self) -> Result<(), BarrierError> {
        self.catch_up_to(ReadMark::NOW).await
    }

    /// Returns the present moment, for a later call of [`ControllerHandle::catch_up_to`].
    pub fn read_mark(&self) -> ReadMark {
        self.barriers.mark()
    }

    /// Waits until the local metadata image contains every change that was acknowledged on any node before `mark`.
    /// This takes no round trip if one that started after `mark` has succeeded.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`ControllerHandle::catch_up`].
    pub async fn catch_up_to(&self, mark: ReadMark) -> Result<(), BarrierError> {
        self.barriers.wait(mark).await
    }

    /// Returns the metadata log.
    pub fn log(&self) -> &Arc<dyn MetadataLog> {
        &self.log
    }

    /// Returns a reader that serves the metadata log as the read-only topic `__meta`. Only offsets below
    /// [`ControllerHandle::end_offset`] may be read.
    pub fn reader(&self) -> LogReader {
        self.log.reader()
    }

    /// Returns the high watermark of the metadata log, which is the last committed offset plus one. All entries below
    /// it are durable.
    pub fn end_offset(&self) -> Offset {
        self.log.image().offset() + 1
    }

    /// Completes the pending requests, closes the metadata log and waits for the controller task to stop.
    pub async fn shutdown(&self) {
        // An error is ignored because it means that the controller task has already stopped.
        let _ = self.urgent.send(UrgentMessage::Shutdown).await;
        self.urgent.closed().await;
    }
}

/// Repeats `attempt` while it fails before `deadline` with an error that `should_retry` accepts.
async fn retry_until<T, F: Future<Output = Result<T, SubmitError>>>(
    deadline: Instant,
    should_retry: fn(&SubmitError) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, SubmitError> {
    loop {
        match attempt().await {
            Err(error) if should_retry(&error) && Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
            response => return response,
        }
    }
}

fn queue_error<T>(error: mpsc::error::TrySendError<T>) -> SubmitError {
    match error {
        mpsc::error::TrySendError::Full(_) => SubmitError::Busy,
        mpsc::error::TrySendError::Closed(_) => SubmitError::Stopping,
    }
}

/// Generates one method per request type, which submits the request and returns the matching response type.
macro_rules! typed {
    ($($(#[$doc:meta])* $method:ident($kind:ident) -> $response:ty;)*) => {
        impl ControllerHandle {
            $($(#[$doc])*
            ///
            /// # Errors
            ///
            /// Returns [`SubmitError`] if the request was not committed or its outcome is unknown.
            pub async fn $method(&self, request: $kind) -> Result<$response, SubmitError> {
                match self.submit(Request::$kind(request)).await? {
                    Response::$kind(response) => Ok(response),
                    _ => Err(SubmitError::OutcomeUnknown),
                }
            })*
        }
    };
}

typed! {
    /// Creates topics; see [`CreateTopics`].
    create_topics(CreateTopics) -> Vec<CreateTopicResult>;
    /// Deletes topics and their associated metadata; see [`DeleteTopics`].
    delete_topics(DeleteTopics) -> Vec<DeleteTopicResult>;
    /// Adds partitions; see [`CreatePartitions`].
    create_partitions(CreatePartitions) -> Vec<CreatePartitionsResult>;
    /// Sets or deletes dynamic configs; see [`SetConfigs`].
    set_configs(SetConfigs) -> Vec<SetConfigsResult>;
    /// Registers a broker; see [`RegisterBroker`].
    register_broker(RegisterBroker) -> Result<RegisteredBroker, RegisterBrokerError>;
    /// Unregisters a broker; see [`UnregisterBroker`].
    unregister_broker(UnregisterBroker) -> Result<(), UnregisterBrokerError>;
    /// Allocates a block of producer IDs; see [`AllocateProducerIds`].
    allocate_producer_ids(AllocateProducerIds) -> Result<ProducerIdBlock, AllocateProducerIdsError>;
    /// Advances a partition's log start offset; see [`ChangeLogStart`].
    change_log_start(ChangeLogStart) -> Result<Offset, ChangeLogStartError>;
    /// Bumps partition leader epochs after a crash; see [`RaiseLeaderEpochs`].
    raise_leader_epochs(RaiseLeaderEpochs) -> Result<u32, LimitError>;
    /// Describes partition logs for leader elections; see [`ReportLogs`].
    report_logs(ReportLogs) -> Result<(), LimitError>;
    /// Reports the compaction progress of a broker's replicas; see [`ReportCompaction`].
    report_compaction(ReportCompaction) -> Result<(), LimitError>;
    /// Reports the disk usage of a broker; see [`ReportDiskSpace`].
    report_disk_space(ReportDiskSpace) -> ();
    /// Runs operations of the transaction coordinator; see [`Transactions`].
    transactions(Transactions) -> Vec<TransactionResult>;
    /// Sets or removes client quotas; see [`AlterQuotas`].
    alter_quotas(AlterQuotas) -> Vec<Result<(), AlterQuotasError>>;
    /// Sets or deletes SCRAM credentials; see [`AlterScramCredentials`].
    alter_scram_credentials(AlterScramCredentials) -> BTreeMap<String, Result<(), AlterScramError>>;
    /// Creates a delegation token; see [`CreateDelegationToken`].
    create_delegation_token(CreateDelegationToken) -> Result<DelegationTokenRecord, DelegationTokenError>;
    /// Renews or expires a delegation token; see [`ChangeDelegationToken`].
    change_delegation_token(ChangeDelegationToken) -> Result<i64, DelegationTokenError>;
    /// Creates ACLs; see [`CreateAcls`].
    create_acls(CreateAcls) -> Vec<Result<(), AclError>>;
    /// Deletes ACLs; see [`DeleteAcls`].
    delete_acls(DeleteAcls) -> Vec<Result<Vec<AclRecord>, AclError>>;
    /// Updates feature levels; see [`UpdateFeatures`].
    update_features(UpdateFeatures) -> Result<(), UpdateFeaturesError>;
    /// Adds a node to the metadata quorum or updates its membership; see [`JoinQuorum`].
    join_quorum(JoinQuorum) -> Result<JoinedQuorum, JoinQuorumError>;
    /// Elects partition leaders; see [`ElectLeaders`].
    elect_leaders(ElectLeaders) -> Vec<ElectedLeader>;
    /// Starts or cancels partition reassignments; see [`AlterPartitionReassignments`].
    alter_partition_reassignments(AlterPartitionReassignments) -> Vec<Result<(), ReassignmentError>>;
}
