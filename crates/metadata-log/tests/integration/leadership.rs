//! Tests the controller across leadership changes, using a mock log. The test decides whether each proposal commits,
//! fails partway, or is left for the next leader to commit or discard.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chronik_env::net::BoxFuture;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::image::Fingerprint;
use chronik_metadata::record::ControllerElected;
use chronik_metadata::request::{Activate, CreateTopicResult, RegisterBroker};
use chronik_metadata::timeline::Timeline;
use chronik_metadata::{Image, Record, Request, Response};
use chronik_metadata_log::{
    BarrierError, ControllerHandle, ControllerOptions, LeaderInfo, MemberProgress, MetadataLog, NotCommitted, Proposal,
    ProposeError, QuorumMetrics, StartError, SubmitError, TransferError, run_controller,
};
use chronik_protocol::rng::Rng;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_storage::LogReader;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

use crate::common::*;

type CommitResult = Result<(), NotCommitted>;

/// A metadata log that only makes progress when the test tells it to.
struct MockLog {
    state: Mutex<MockLogState>,
    leader: watch::Sender<LeaderInfo>,
    images: watch::Sender<Arc<Image>>,
    reader: LogReader,
    metrics: QuorumMetrics,
}

#[derive(Default)]
struct MockLogState {
    pending: VecDeque<(Proposal, oneshot::Sender<CommitResult>)>,
    /// The expected image, built independently by applying each committed entry.
    expected: Image,
}

impl MetadataLog for MockLog {
    fn propose(&self, proposal: Proposal) -> BoxFuture<'static, CommitResult> {
        let (reply, result) = oneshot::channel();
        let leader = self.leader();
        if leader.is_active_leader && leader.epoch == proposal.epoch {
            self.state().pending.push_back((proposal, reply));
        } else {
            let _ = reply.send(Err(ProposeError::NotController { epoch: proposal.epoch }.into()));
        }
        Box::pin(async move { result.await.expect("every proposal completes") })
    }

    fn read_barrier(&self) -> BoxFuture<'static, Result<Offset, BarrierError>> {
        let offset = self.image().offset();
        Box::pin(async move { Ok(offset) })
    }

    fn expedite(&self, _node: BrokerId) {}

    fn image(&self) -> Arc<Image> {
        self.images.borrow().clone()
    }

    fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.images.subscribe()
    }

    fn subscribe_leader(&self) -> watch::Receiver<LeaderInfo> {
        self.leader.subscribe()
    }

    fn transfer(&self, _to: BrokerId) -> BoxFuture<'static, Result<(), TransferError>> {
        Box::pin(async { Err(TransferError::NotLeader) })
    }

    fn cluster_image(&self) -> Arc<Image> {
        Arc::new(self.image().cluster_only())
    }

    fn subscribe_cluster(&self) -> watch::Receiver<Arc<Image>> {
        self.subscribe()
    }

    fn progress(&self) -> Vec<MemberProgress> {
        Vec::new()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }

    fn timeline(&self) -> Arc<Timeline> {
        Arc::default()
    }

    fn election_reason(&self) -> String {
        String::new()
    }

    fn mark_failed(&self, reason: String) {
        panic!("{reason}");
    }

    fn metrics(&self) -> &QuorumMetrics {
        &self.metrics
    }

    fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn take_disk_full_free_bytes(&self) -> Option<u64> {
        None
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

impl MockLog {
    fn new(reader: LogReader) -> Arc<Self> {
        let leader = LeaderInfo { controller: None, epoch: LeaderEpoch(0), is_active_leader: false };
        let (leader, images) = (watch::Sender::new(leader), watch::Sender::default());
        Arc::new(MockLog { state: Mutex::default(), leader, images, reader, metrics: QuorumMetrics::default() })
    }

    fn state(&self) -> MutexGuard<'_, MockLogState> {
        self.state.lock().expect("no task has panicked")
    }

    /// Simulates committing `entries`: applies them to the reference metadata image that the test compares published
    /// images with.
    fn append(&self, epoch: LeaderEpoch, entries: &[Vec<Record>]) {
        let expected = &mut self.state().expected;
        for records in entries {
            expected.apply(expected.offset() + 1, epoch, records);
        }
    }

    /// Publishes `image` after checking that it equals the expected image.
    fn publish(&self, image: Arc<Image>) {
        let expected = &self.state().expected;
        assert_eq!((image.offset(), image.epoch()), (expected.offset(), expected.epoch()));
        assert_eq!(image.hash(), expected.hash(), "a proposal's image must equal the result of applying its entries");
        self.images.send_replace(image);
    }

    fn publish_expected(&self) {
        let image = Arc::new(self.state().expected.clone());
        self.publish(image);
    }

    /// Commits the oldest proposal. If `reject_from` is set, the entries from that index onward fail instead.
    fn commit(&self, reject_from: Option<usize>) {
        let Some((proposal, reply)) = self.state().pending.pop_front() else { return };
        let entries = proposal.entries.len();
        match reject_from.filter(|from| *from < entries) {
            None => {
                self.append(proposal.epoch, &proposal.entries);
                self.publish(proposal.image);
                let _ = reply.send(Ok(()));
            }
            Some(committed) => {
                self.append(proposal.epoch, &proposal.entries[..committed]);
                self.publish_expected();
                let _ = reply.send(Err(NotCommitted {
                    committed,
                    error: ProposeError::OutOfResources { reason: "full".into() },
                }));
            }
        }
    }

    fn become_leader(&self) {
        self.leader.send_modify(|leader| {
            *leader = LeaderInfo { controller: Some(BrokerId(1)), epoch: leader.epoch.next(), is_active_leader: true };
        });
    }

    /// Moves leadership to another node, which commits the first `kept` entries of each pending proposal. Each pending
    /// proposal fails with `OutcomeUnknown`: after the leader change is published if `announce_first` is set, and
    /// before it otherwise.
    fn lose_leadership(&self, kept: usize, announce_first: bool) {
        let epoch = self.leader().epoch.next();
        let pending = std::mem::take(&mut self.state().pending);
        let resign = || {
            self.leader.send_modify(|leader| {
                *leader = LeaderInfo { controller: Some(BrokerId(2)), epoch, is_active_leader: false }
            })
        };
        if announce_first {
            resign();
        }
        for (proposal, reply) in pending {
            self.append(proposal.epoch, &proposal.entries[..kept.min(proposal.entries.len())]);
            let _ = reply.send(Err(ProposeError::OutcomeUnknown.into()));
        }
        if !announce_first {
            resign();
        }
        let elected = ControllerElected { controller_id: 2, elected_ms: 0, reason: String::new() };
        let number = 1_000 + epoch.0 as u64;
        self.append(epoch, &[vec![Record::ControllerElected(elected)], topic_records(number)]);
        self.publish_expected();
    }
}

/// The names of the requested topics, grouped by the outcome that the client saw: created, unknown or rejected.
#[derive(Default)]
struct CreateResults {
    created: Vec<String>,
    unknown: Vec<String>,
    rejected: Vec<String>,
}

/// Sends one CreateTopics request without retrying if there is no controller.
async fn create_once(handle: &ControllerHandle, name: &str) -> Result<Vec<CreateTopicResult>, SubmitError> {
    match handle.queue(Request::CreateTopics(create_request(name))).await? {
        Response::CreateTopics(results) => Ok(results),
        other => panic!("{other:?}"),
    }
}

async fn create_and_record(handle: ControllerHandle, name: String, outcomes: Arc<Mutex<CreateResults>>) {
    let response = create_once(&handle, &name).await;
    let is_visible = handle.image().topic(&name).is_some();
    let mut outcomes = outcomes.lock().expect("no task has panicked");
    match response {
        Ok(results) if error_code(&results) == 0 => {
            assert!(is_visible, "{name} was reported as created but is not in the image");
            outcomes.created.push(name);
        }
        // Error 38 (INVALID_REPLICATION_FACTOR) means that no broker is registered yet.
        Ok(results) if error_code(&results) == 38 => outcomes.rejected.push(name),
        Err(SubmitError::OutcomeUnknown) => outcomes.unknown.push(name),
        Err(SubmitError::NotController | SubmitError::OutOfResources { .. }) => outcomes.rejected.push(name),
        other => panic!("{name}: {other:?}"),
    }
}

fn node() -> Activate {
    Activate {
        node_id: BrokerId(1),
        cluster_id: "cluster".to_owned(),
        incarnation_id: uuid::Uuid::from_u128(5),
        ..Activate::default()
    }
}

fn broker() -> RegisterBroker {
    RegisterBroker {
        broker_id: BrokerId(1),
        incarnation_id: Uuid::from_u128(5),
        directory_id: Uuid::nil(),
        endpoints: vec![],
        rack: None,
        previous_epoch: None,
        supported_level: LATEST_LEVEL,
        is_controller_only: false,
    }
}

/// Yields to the runtime `count` times, so that the controller and the clients can make progress.
async fn yield_times(count: u64) {
    for _ in 0..count {
        tokio::task::yield_now().await;
    }
}

async fn run_history(seed: u64, reader: LogReader) -> CreateResults {
    let mut rng = Rng(seed);
    let log = MockLog::new(reader);
    let (handle, _) = run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    let outcomes = Arc::new(Mutex::new(CreateResults::default()));
    let mut clients = tokio::task::JoinSet::new();
    let mut topics = 0;
    for _ in 0..60 {
        match rng.below(12) {
            0..=4 => {
                for _ in 0..1 + rng.below(4) {
                    clients.spawn(create_and_record(handle.clone(), format!("t{topics}"), outcomes.clone()));
                    topics += 1;
                }
            }
            5 => {
                let handle = handle.clone();
                clients.spawn(async move { drop(handle.register_broker(broker()).await) });
            }
            6..=8 => log.commit(None),
            9 => log.commit(Some(rng.below(3) as usize)),
            _ if log.leader().is_active_leader => log.lose_leadership(rng.below(4) as usize, rng.below(2) == 0),
            _ => log.become_leader(),
        }
        yield_times(rng.below(12)).await;
    }
    // Every request must complete, regardless of which node ends up as the leader.
    while !clients.is_empty() {
        log.commit(None);
        yield_times(1).await;
        while clients.try_join_next().map(|done| done.expect("no task has panicked")).is_some() {}
    }
    let image = handle.image();
    let outcomes = std::mem::take(&mut *outcomes.lock().expect("no task has panicked"));
    assert!(outcomes.created.iter().all(|name| image.topic(name).is_some()), "an acknowledged topic was lost");
    assert!(outcomes.rejected.iter().all(|name| image.topic(name).is_none()), "a rejected topic was created");
    assert_eq!(outcomes.created.len() + outcomes.unknown.len() + outcomes.rejected.len(), topics);
    outcomes
}

#[tokio::test]
async fn responses_are_accurate_across_leadership_changes() {
    let reader = open_unclean(&new_disk(1)).await.expect("the log opens").reader();
    let (mut created, mut unknown, mut rejected) = (0, 0, 0);
    for seed in 1..=3_000 {
        let outcomes = with_timeout(run_history(seed, reader.clone())).await;
        created += outcomes.created.len();
        unknown += outcomes.unknown.len();
        rejected += outcomes.rejected.len();
    }
    assert!(created.min(unknown).min(rejected) > 3_000, "{created} created, {unknown} unknown, {rejected} rejected");
}

#[tokio::test]
async fn controller_is_active_only_during_its_epoch() {
    let log = MockLog::new(open_unclean(&new_disk(1)).await.expect("the log opens").reader());
    let (handle, mut activation) =
        run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    assert_eq!(with_timeout(handle.register_broker(broker())).await, Err(SubmitError::NotController));
    log.become_leader();
    yield_times(10).await;
    assert!(activation.try_recv().is_err(), "the controller's first entry is not committed yet");
    log.commit(None);
    with_timeout(activation).await.expect("activation completes").expect("the controller is active");
    assert_eq!((log.image().controller(), log.image().epoch()), (Some(BrokerId(1)), LeaderEpoch(1)));

    // The first request has been proposed and may still commit. The second has not been proposed, so it definitely
    // fails.
    let first = handle.queue(chronik_metadata::Request::RegisterBroker(broker()));
    yield_times(10).await;
    let second = handle.queue(chronik_metadata::Request::CreateTopics(create_request("t")));
    yield_times(10).await;
    log.lose_leadership(0, true);
    assert_eq!(with_timeout(first).await, Err(SubmitError::OutcomeUnknown));
    assert_eq!(with_timeout(second).await, Err(SubmitError::NotController));
    assert_eq!(with_timeout(create_once(&handle, "t")).await, Err(SubmitError::NotController));
    assert_eq!(log.image().brokers().count(), 0);
}

#[tokio::test]
async fn create_topics_waits_for_an_active_controller() {
    let log = MockLog::new(open_unclean(&new_disk(1)).await.expect("the log opens").reader());
    let (handle, _) = run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    assert_eq!(with_timeout(create_once(&handle, "t")).await, Err(SubmitError::NotController));
    let create_task = tokio::spawn(async move { handle.create_topics(create_request("t")).await });
    yield_times(100).await;
    assert!(!create_task.is_finished());
    log.become_leader();
    while !create_task.is_finished() {
        log.commit(None);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The request fails with INVALID_REPLICATION_FACTOR (38) because no broker is registered.
    assert_eq!(create_task.await.expect("no task has panicked").map(|results| error_code(&results)), Ok(38));
}

/// If the leader of the metadata log fails to become the active controller because its disk is full, no other node
/// takes over. It must therefore try again.
#[tokio::test]
async fn activation_is_retried_after_disk_full() {
    let log = MockLog::new(open_unclean(&new_disk(1)).await.expect("the log opens").reader());
    let (handle, activation) =
        run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    log.become_leader();
    yield_times(10).await;
    log.commit(Some(0));
    let activation = with_timeout(activation).await.expect("activation completes");
    assert!(matches!(activation, Err(StartError::FirstEntry(SubmitError::OutOfResources { .. }))), "{activation:?}");
    assert_eq!(with_timeout(handle.register_broker(broker())).await, Err(SubmitError::NotController));
    with_timeout(async {
        while log.image().controller().is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
            log.commit(None);
        }
    })
    .await;
    assert_eq!((log.image().controller(), log.image().epoch()), (Some(BrokerId(1)), LeaderEpoch(1)));
}

/// A copy of the wire format that [`ControllerHandle::serve`] accepts from another node.
#[derive(serde::Serialize)]
enum ForwardedRequest {
    Submit { epoch: Option<LeaderEpoch>, request: chronik_metadata::Request },
}

/// A forwarded request can stay queued through an election, and the new epoch's controller must not process it. Its
/// sender has already reported an unknown outcome and may have sent newer requests.
#[tokio::test]
async fn request_forwarded_to_earlier_epoch_is_not_processed() {
    let log = MockLog::new(open_unclean(&new_disk(1)).await.expect("the log opens").reader());
    let (handle, _) = run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    let forward = |name, epoch| {
        let request = chronik_metadata::Request::CreateTopics(create_request(name));
        let bytes =
            rmp_serde::to_vec_named(&ForwardedRequest::Submit { epoch, request }).expect("the request is serializable");
        handle.serve(&bytes).expect("the request is valid")
    };
    log.become_leader();
    yield_times(10).await;
    log.commit(None);
    let registered = handle.queue(chronik_metadata::Request::RegisterBroker(broker()));
    yield_times(10).await;
    log.commit(None);
    with_timeout(registered).await.expect("the broker is registered");
    let responses = [("of-before", Some(0)), ("of-now", Some(1)), ("of-any", None)]
        .map(|(name, epoch)| forward(name, epoch.map(LeaderEpoch)));
    yield_times(10).await;
    log.commit(None);
    for response in responses {
        with_timeout(response).await;
    }
    let image = log.image();
    assert_eq!(["of-before", "of-now", "of-any"].map(|name| image.topic(name).is_some()), [false, true, true]);
}
