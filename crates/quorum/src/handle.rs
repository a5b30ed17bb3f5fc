//! The way to the controller: requests, their answers, and the image.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_metadata::Image;
use chronik_metadata::controller::Rules;
use chronik_metadata::error::{
    AclError, AllocateProducerIdsError, AlterPartitionError, AlterQuotasError, AlterScramError, ChangeLogStartError,
    DelegationTokenError, GroupError, HeartbeatError, JoinQuorumError, LimitError, ReassignmentError,
    RegisterBrokerError, UnregisterBrokerError, UpdateFeaturesError,
};
use chronik_metadata::image::Fingerprint;
use chronik_metadata::record::{AclRecord, DelegationTokenRecord};
use chronik_metadata::request::{
    AllocateProducerIds, AlterPartition, AlterPartitionReassignments, AlterQuotas, AlterScramCredentials,
    BrokerHeartbeat, ChangeDelegationToken, ChangeLogStart, CommitOffsets, CreateAcls, CreateDelegationToken,
    CreatePartitions, CreatePartitionsResult, CreateTopicResult, CreateTopics, DeleteAcls, DeleteOffsets,
    DeleteTopicResult, DeleteTopics, ElectLeaders, ElectedLeader, HeartbeatResponse, JoinQuorum, JoinedQuorum,
    ProducerIdBlock, RaiseLeaderEpochs, RegisterBroker, RegisteredBroker, RemoveGroups, Request, Response, SetConfigs,
    SetConfigsResult, StoreConsumerGroup, StoreGroup, UnregisterBroker, UpdateFeatures,
};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::LogReader;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::log::{BarrierError, MetadataLog, ProposeError};

/// How long an administrative request waits for a controller: several times what an election takes.
const ELECTION: Duration = Duration::from_secs(5);
/// Between two tries to reach it. Until a node is taken for dead, nothing tells that it does not answer.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a majority has to say what is committed.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Settings of the controller.
#[derive(Clone, Debug)]
pub struct ControllerOptions {
    /// Requests that may wait to be decided, and decisions that may wait to be committed; more are answered
    /// [`SubmitError::Busy`].
    pub queue_limit: usize,
    pub rules: Rules,
}

impl Default for ControllerOptions {
    fn default() -> Self {
        ControllerOptions { queue_limit: 4096, rules: Rules::default() }
    }
}

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SubmitError {
    /// Not decided; may be tried again.
    #[error("the controller has too many requests waiting")]
    Busy,
    /// Not committed; may be tried again, at the controller.
    #[error("this node is not the controller")]
    NotController,
    /// Committed or not; may be tried again.
    #[error("the outcome of the request is not known")]
    OutcomeUnknown,
    /// Not committed; may be tried again once there is room.
    #[error("the metadata log finds no room: {reason}")]
    NoRoom { reason: String },
    /// Not committed, and this node commits nothing more.
    #[error("the metadata log has failed: {reason}")]
    Failed { reason: String },
    /// Not committed: the node is stopping.
    #[error("the controller is stopping")]
    Stopping,
}

impl SubmitError {
    /// What becomes of a request that no controller here commits any more. Where the log has failed there is no use in
    /// looking for another one.
    pub(crate) fn not_led(log: &dyn MetadataLog) -> Self {
        if log.has_failed() {
            SubmitError::Failed { reason: "this node has logged why, and takes nothing more".to_owned() }
        } else {
            SubmitError::NotController
        }
    }

    /// Whether another try may succeed, here or at another controller.
    pub fn may_be_tried_again(&self) -> bool {
        !matches!(self, SubmitError::Failed { .. } | SubmitError::NoRoom { .. })
    }

    /// Kafka's error code, retriable for clients.
    pub fn code(&self) -> ErrorCode {
        match self {
            SubmitError::Busy | SubmitError::OutcomeUnknown => ErrorCode::RequestTimedOut,
            SubmitError::NotController | SubmitError::Stopping => ErrorCode::NotController,
            SubmitError::NoRoom { .. } | SubmitError::Failed { .. } => ErrorCode::KafkaStorageError,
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
            ProposeError::NoRoom { reason } => SubmitError::NoRoom { reason },
            ProposeError::Failed { reason } => SubmitError::Failed { reason },
            ProposeError::TooLarge { .. } => SubmitError::Failed { reason: error.to_string() },
        }
    }
}

/// How far a member of the quorum is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    pub member_id: u64,
    pub node_id: BrokerId,
    /// One past the last entry that it is known to have on its disk.
    pub log_end: Offset,
    /// See [`crate::MemberProgress::caught_up_ms`]; -1 = not known.
    pub caught_up_ms: i64,
    /// Up to where it has acted upon the metadata, where it has said so to this controller.
    pub applied: Option<Offset>,
    pub fingerprint: Option<Fingerprint>,
}

pub(crate) type Reply = oneshot::Sender<Result<Response, SubmitError>>;
type HeartbeatResult = Result<Result<HeartbeatResponse, HeartbeatError>, SubmitError>;
pub(crate) type HeartbeatReply = oneshot::Sender<HeartbeatResult>;

pub(crate) struct Heartbeat {
    pub heartbeat: BrokerHeartbeat,
    pub reply: HeartbeatReply,
    /// Another node has asked.
    pub is_forwarded: bool,
}

/// Whose request it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// This node's: it is decided by whoever is the controller by then.
    Own,
    /// That of another node, which takes this one for the controller of `epoch`. No other one decides it: whoever asked has given up by
    /// then, and may have asked for something else since.
    Other { epoch: Option<LeaderEpoch> },
}

impl Asker {
    /// Whether the controller of `epoch` is the one that was asked.
    pub fn means(self, epoch: LeaderEpoch) -> bool {
        match self {
            Asker::Own | Asker::Other { epoch: None } => true,
            Asker::Other { epoch: Some(asked) } => asked == epoch,
        }
    }
}

pub(crate) enum Message {
    Submit { request: Request, reply: Reply, asker: Asker },
    Members { reply: oneshot::Sender<Result<Vec<MemberState>, SubmitError>>, is_forwarded: bool },
    Shutdown { done: oneshot::Sender<()> },
}

/// The way to the controller, and the image. Cheap to clone.
#[derive(Clone)]
pub struct ControllerHandle {
    messages: mpsc::Sender<Message>,
    /// A way of their own: they are answered while requests wait for the log.
    heartbeats: mpsc::Sender<Heartbeat>,
    log: Arc<dyn MetadataLog>,
}

impl ControllerHandle {
    pub(crate) fn new(
        messages: mpsc::Sender<Message>,
        heartbeats: mpsc::Sender<Heartbeat>,
        log: Arc<dyn MetadataLog>,
    ) -> Self {
        ControllerHandle { messages, heartbeats, log }
    }

    /// How far each member of the quorum is, as the controller knows it. Nobody, where a node is alone.
    pub async fn members(&self) -> Result<Vec<MemberState>, SubmitError> {
        self.ask_members(false).await
    }

    /// As [`ControllerHandle::members`], for a node that takes this one for the controller.
    pub(crate) async fn members_here(&self) -> Result<Vec<MemberState>, SubmitError> {
        self.ask_members(true).await
    }

    async fn ask_members(&self, is_forwarded: bool) -> Result<Vec<MemberState>, SubmitError> {
        let (reply, answer) = oneshot::channel();
        self.messages.try_send(Message::Members { reply, is_forwarded }).map_err(refused)?;
        answer.await.unwrap_or(Err(SubmitError::Stopping))
    }

    /// Queues a request to be decided, after all that were queued before it when this returns. The future waits until
    /// its records are committed and published; dropping it does not undo anything.
    pub fn queue(&self, request: Request) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        self.send(request, Asker::Own)
    }

    pub(crate) fn send(
        &self,
        request: Request,
        asker: Asker,
    ) -> impl Future<Output = Result<Response, SubmitError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        let queued = self.messages.try_send(Message::Submit { request, reply, asker }).map_err(refused);
        async move {
            queued?;
            answer.await.unwrap_or(Err(SubmitError::OutcomeUnknown))
        }
    }

    /// Decides a request and waits until its records are committed and published. Dropping the future does not undo it. An
    /// [administrative](Request::is_administrative) one waits for a controller where there is none.
    pub async fn submit(&self, request: Request) -> Result<Response, SubmitError> {
        if !request.is_administrative() {
            return self.queue(request).await;
        }
        let give_up_at = Instant::now() + ELECTION;
        loop {
            match self.queue(request.clone()).await {
                // It was certainly not committed.
                Err(SubmitError::NotController) if Instant::now() < give_up_at => sleep(PAUSE).await,
                answer => return answer,
            }
        }
    }

    /// Tells the controller that a broker lives; see [`BrokerHeartbeat`]. The answer waits for the log only while a
    /// controller begins or ends.
    pub async fn heartbeat(&self, heartbeat: BrokerHeartbeat) -> HeartbeatResult {
        self.beat(heartbeat, false).await
    }

    /// As [`ControllerHandle::heartbeat`], for a node that takes this one for the controller.
    pub(crate) async fn heartbeat_here(&self, heartbeat: BrokerHeartbeat) -> HeartbeatResult {
        self.beat(heartbeat, true).await
    }

    async fn beat(&self, heartbeat: BrokerHeartbeat, is_forwarded: bool) -> HeartbeatResult {
        let (reply, answer) = oneshot::channel();
        self.heartbeats.try_send(Heartbeat { heartbeat, reply, is_forwarded }).map_err(refused)?;
        answer.await.unwrap_or(Err(SubmitError::Stopping))
    }

    /// The committed image. Neither locks nor waits.
    pub fn image(&self) -> Arc<Image> {
        self.log.image()
    }

    /// The committed image as it changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.log.subscribe()
    }

    /// The controller, as far as this node knows.
    pub fn controller(&self) -> Option<BrokerId> {
        self.log.leader().controller
    }

    /// Waits until the image here holds all that was acknowledged anywhere before this call.
    pub async fn catch_up(&self) -> Result<(), BarrierError> {
        timeout(CATCH_UP, self.log.read_barrier()).await.unwrap_or(Err(BarrierError::TimedOut)).map(drop)
    }

    /// The log behind the controller.
    pub fn log(&self) -> &Arc<dyn MetadataLog> {
        &self.log
    }

    /// The log's bytes, to be served as the read-only topic `__meta`, below [`ControllerHandle::end_offset`].
    pub fn reader(&self) -> LogReader {
        self.log.reader()
    }

    /// One past the last committed entry: the high watermark of `__meta`. All below is durable.
    pub fn end_offset(&self) -> Offset {
        self.log.image().offset() + 1
    }

    /// Answers what is waiting, closes the log, and stops. Returns when that is done.
    pub async fn shutdown(&self) {
        let (done, finished) = oneshot::channel();
        if self.messages.send(Message::Shutdown { done }).await.is_ok() {
            // An error means that the loop is gone already.
            let _ = finished.await;
        }
    }
}

fn refused<T>(error: mpsc::error::TrySendError<T>) -> SubmitError {
    match error {
        mpsc::error::TrySendError::Full(_) => SubmitError::Busy,
        mpsc::error::TrySendError::Closed(_) => SubmitError::Stopping,
    }
}

/// A method for each request of one kind: the response is unwrapped.
macro_rules! typed {
    ($($(#[$doc:meta])* $method:ident($kind:ident) -> $response:ty;)*) => {
        impl ControllerHandle {
            $($(#[$doc])*
            pub async fn $method(&self, request: $kind) -> Result<$response, SubmitError> {
                match self.submit(Request::$kind(request)).await? {
                    Response::$kind(response) => Ok(response),
                    other => unreachable!("a request is answered in kind, not by {other:?}"),
                }
            })*
        }
    };
}

typed! {
    /// Creates topics; see [`CreateTopics`].
    create_topics(CreateTopics) -> Vec<CreateTopicResult>;
    /// Deletes topics with all that hangs on them; see [`DeleteTopics`].
    delete_topics(DeleteTopics) -> Vec<DeleteTopicResult>;
    /// Adds partitions; see [`CreatePartitions`].
    create_partitions(CreatePartitions) -> Vec<CreatePartitionsResult>;
    /// Sets and unsets configs; see [`SetConfigs`].
    set_configs(SetConfigs) -> Vec<SetConfigsResult>;
    /// Registers a broker; see [`RegisterBroker`].
    register_broker(RegisterBroker) -> Result<RegisteredBroker, RegisterBrokerError>;
    /// Removes a broker; see [`UnregisterBroker`].
    unregister_broker(UnregisterBroker) -> Result<(), UnregisterBrokerError>;
    /// Gives out producer ids; see [`AllocateProducerIds`].
    allocate_producer_ids(AllocateProducerIds) -> Result<ProducerIdBlock, AllocateProducerIdsError>;
    /// Moves a log start offset up; see [`ChangeLogStart`].
    change_log_start(ChangeLogStart) -> Result<Offset, ChangeLogStartError>;
    /// Raises leader epochs after a crash; see [`RaiseLeaderEpochs`].
    raise_leader_epochs(RaiseLeaderEpochs) -> Result<u32, LimitError>;
    /// Stores a generation of a group; see [`StoreGroup`].
    store_group(StoreGroup) -> Result<(), GroupError>;
    /// Stores what has changed of a consumer group; see [`StoreConsumerGroup`].
    store_consumer_group(StoreConsumerGroup) -> Result<(), GroupError>;
    /// Commits offsets of a group; see [`CommitOffsets`].
    commit_offsets(CommitOffsets) -> Result<(), GroupError>;
    /// Removes groups with their offsets; see [`RemoveGroups`].
    remove_groups(RemoveGroups) -> Result<(), GroupError>;
    /// Removes offsets of a group; see [`DeleteOffsets`].
    delete_offsets(DeleteOffsets) -> Result<(), GroupError>;
    /// Sets client quotas and takes them away; see [`AlterQuotas`].
    alter_quotas(AlterQuotas) -> Vec<Result<(), AlterQuotasError>>;
    /// Sets users' passwords and takes them away; see [`AlterScramCredentials`].
    alter_scram_credentials(AlterScramCredentials) -> BTreeMap<String, Result<(), AlterScramError>>;
    /// Makes a delegation token; see [`CreateDelegationToken`].
    create_delegation_token(CreateDelegationToken) -> Result<DelegationTokenRecord, DelegationTokenError>;
    /// Renews or expires a delegation token; see [`ChangeDelegationToken`].
    change_delegation_token(ChangeDelegationToken) -> Result<i64, DelegationTokenError>;
    /// Makes ACLs; see [`CreateAcls`].
    create_acls(CreateAcls) -> Vec<Result<(), AclError>>;
    /// Deletes ACLs; see [`DeleteAcls`].
    delete_acls(DeleteAcls) -> Vec<Result<Vec<AclRecord>, AclError>>;
    /// Changes the levels of features; see [`UpdateFeatures`].
    update_features(UpdateFeatures) -> Result<(), UpdateFeaturesError>;
    /// Has a node keep the metadata log with others; see [`JoinQuorum`].
    join_quorum(JoinQuorum) -> Result<JoinedQuorum, JoinQuorumError>;
    /// Has partitions led by others; see [`ElectLeaders`].
    elect_leaders(ElectLeaders) -> Vec<ElectedLeader>;
    /// Has other brokers hold partitions; see [`AlterPartitionReassignments`].
    alter_partition_reassignments(AlterPartitionReassignments) -> Vec<Result<(), ReassignmentError>>;
    /// Changes the ISR of a partition; see [`AlterPartition`].
    alter_partition(AlterPartition) -> Result<(), AlterPartitionError>;
}
