//! Test fixtures for a single node: a simulated disk, tasks that run on the test's own runtime, and a fixed clock.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_env::fs::Disk;
use chronik_env::net::{BoxFuture, ListenOptions, Listener, Net, Stream};
use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;
use chronik_env::task::{Job, Tasks};
use chronik_metadata::Image;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::{Id, PartitionRecord, QuorumMember, Record, TopicRecord};
use chronik_metadata::request::{Activate, CreateTopicResult, CreateTopics, NewTopic, RegisterBroker, TopicDefaults};
use chronik_metadata_log::log::raft::{OutgoingMessage, Peers};
use chronik_metadata_log::{
    ControllerHandle, ControllerOptions, LocalLog, LocalOptions, MetadataLog, OpenError, OpenedLog, Proposal,
    StartError,
};
use chronik_protocol::types::{BrokerId, LeaderEpoch};
use chronik_storage::LastShutdown;
use uuid::Uuid;

pub const DATA_DIR: &str = "/data";

struct FixedClock;

impl Clock for FixedClock {
    fn wall_ms(&self) -> i64 {
        1_700_000_000_000
    }

    fn monotonic_ms(&self) -> u64 {
        0
    }
}

/// A task spawner that runs every task and blocking job on the test's runtime.
struct TestRuntimeTasks;

impl Tasks for TestRuntimeTasks {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, future: BoxFuture<'static, ()>) {
        tokio::spawn(future);
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        tokio::spawn(future);
    }

    fn run_blocking(&self, job: Job) {
        tokio::spawn(async move { job() });
    }
}

struct NoNet;

impl Net for NoNet {
    fn bind(&self, _addr: SocketAddr, _options: ListenOptions) -> BoxFuture<'_, std::io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }

    fn connect(&self, _addr: SocketAddr) -> BoxFuture<'_, std::io::Result<Box<dyn Stream>>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }
}

/// Returns a simulated disk that contains only an empty data directory.
pub fn new_disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.create_dir_all(Path::new(DATA_DIR))
        .and_then(|()| disk.sync_dir(Path::new("/")))
        .expect("a new disk accepts writes");
    disk
}

pub fn env_on(disk: &SimDisk) -> Env {
    Env {
        clock: Arc::new(FixedClock),
        random: Random::from_seed(1),
        disk: Arc::new(disk.clone()),
        net: Arc::new(NoNet),
        tasks: Arc::new(TestRuntimeTasks),
        log_limiter: Default::default(),
    }
}

/// Returns log options with small segments and the default snapshot thresholds.
pub fn options(start: LastShutdown) -> LocalOptions {
    LocalOptions { segment_bytes: 4096, max_batch_bytes: 4096, ..LocalOptions::new(start) }
}

/// The transport of a standalone node, which drops all messages.
pub struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Option<&QuorumMember>, _: OutgoingMessage) {}

    fn is_connection_refused(&self, _: &QuorumMember) -> bool {
        false
    }
}

/// Opens the log and starts it in standalone mode as node 1.
pub async fn open_on(env: &Env, options: LocalOptions) -> Result<Arc<LocalLog>, OpenError> {
    let opened = with_timeout(OpenedLog::open(env, PathBuf::from(DATA_DIR), options)).await?;
    Ok(opened.run_standalone(BrokerId(1), Arc::new(NoPeers)))
}

pub async fn open(disk: &SimDisk, options: LocalOptions) -> Result<Arc<LocalLog>, OpenError> {
    open_on(&env_on(disk), options).await
}

pub async fn open_unclean(disk: &SimDisk) -> Result<Arc<LocalLog>, OpenError> {
    open(disk, options(LastShutdown::Unclean)).await
}

/// Awaits `future` and panics if it takes longer than 60 seconds.
pub async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("timed out after 60 seconds")
}

/// Returns the two metadata records that create a topic with one partition.
pub fn topic_records(number: u64) -> Vec<Record> {
    let topic_id = Id { high: 7, low: number };
    let (leader, log_start_offset) = (1, 0);
    let partition =
        PartitionRecord { topic_id, replicas: vec![1], isr: vec![1], leader, log_start_offset, ..Default::default() };
    let topic = TopicRecord { topic_id, name: format!("topic-{number}"), created_ms: number as i64 };
    vec![Record::Topic(topic), Record::Partition(partition)]
}

/// Returns a proposal with one entry at the log's next offset.
pub fn next_proposal(log: &dyn MetadataLog, records: Vec<Record>) -> Proposal {
    proposal_after(&log.image(), log.leader().epoch, vec![records])
}

/// Returns a proposal whose entries directly follow `image`.
pub fn proposal_after(image: &Image, epoch: LeaderEpoch, entries: Vec<Vec<Record>>) -> Proposal {
    let mut image = image.clone();
    for records in &entries {
        image.apply(image.offset() + 1, epoch, records);
    }
    Proposal { epoch, entries, image: Arc::new(image) }
}

pub async fn commit_topic(log: &dyn MetadataLog, number: u64) {
    with_timeout(log.propose(next_proposal(log, topic_records(number)))).await.expect("the commit succeeds");
}

/// Starts the controller of node 1 in the cluster `cluster_id`.
pub async fn start_in_cluster(
    disk: &SimDisk,
    cluster_id: &str,
    controller: ControllerOptions,
) -> Result<ControllerHandle, StartError> {
    start_on(&env_on(disk), cluster_id, controller).await
}

pub async fn start_on(
    env: &Env,
    cluster_id: &str,
    controller: ControllerOptions,
) -> Result<ControllerHandle, StartError> {
    let log = open_on(env, options(LastShutdown::Unclean)).await.expect("the log opens");
    let activate = Activate {
        node_id: BrokerId(1),
        cluster_id: cluster_id.to_owned(),
        incarnation_id: uuid::Uuid::from_u128(5),
        ..Activate::default()
    };
    with_timeout(chronik_metadata_log::start(env, log, activate, controller, None)).await
}

/// Starts a controller and registers broker 1.
pub async fn start(disk: &SimDisk) -> ControllerHandle {
    let handle = start_in_cluster(disk, "cluster", ControllerOptions::default()).await.expect("the controller starts");
    register(&handle, 1).await;
    handle
}

/// Registers a broker and returns its broker epoch.
pub async fn register(handle: &ControllerHandle, broker_id: impl Into<BrokerId>) -> i64 {
    let broker_id = broker_id.into();
    let broker = RegisterBroker {
        broker_id,
        incarnation_id: Uuid::from_u128(5),
        directory_id: Uuid::nil(),
        endpoints: vec![],
        rack: None,
        previous_epoch: None,
        supported_level: LATEST_LEVEL,
        is_controller_only: false,
    };
    with_timeout(handle.register_broker(broker))
        .await
        .expect("the controller responds")
        .expect("the broker is registered")
        .broker_epoch
}

pub fn create_request(name: &str) -> CreateTopics {
    let topic = NewTopic { name: name.to_owned(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
    CreateTopics {
        topics: vec![topic],
        validate_only: false,
        defaults: TopicDefaults { num_partitions: 1, replication_factor: 1 },
    }
}

/// Returns the Kafka error code for the first topic, or 0 if it was created.
pub fn error_code(results: &[CreateTopicResult]) -> i16 {
    results[0].result.as_ref().map_or_else(|e| e.code().code(), |_| 0)
}
