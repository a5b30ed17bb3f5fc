//! Compares the standalone metadata log writer with a Raft quorum of one voter (`docs/decisions/metadata.md`). Run it
//! with `cargo run --release --example commits [DIR]`. The default directory is `/dev/shm`, which removes the cost of
//! the disk.
//!
//! The benchmark measures the time to restart the controller, and its offset commit throughput for different numbers of
//! commits in flight. The control plane is a single thread, so its CPU time per commit bounds the throughput.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use chronik_env::Env;
use chronik_env::real::{self, Options};
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{
    Activate, CommitOffsets, CreateTopics, JoinQuorum, NewOffset, NewTopic, RegisterBroker, TopicDefaults,
};
use chronik_metadata::{Request, Response};
use chronik_metadata_log::log::raft::{OutgoingMessage, Peers};
use chronik_metadata_log::{ControllerHandle, ControllerOptions, LocalOptions, OpenedLog, SubmitError};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use chronik_storage::LastShutdown;
use uuid::Uuid;

const GROUPS: usize = 1_000;
const PARTITIONS: i32 = 100;
const COMMITS: usize = 300_000;

struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Option<&QuorumMember>, _: OutgoingMessage) {}

    fn is_connection_refused(&self, _: &QuorumMember) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    Standalone,
    Raft,
}

fn main() {
    let parent = PathBuf::from(std::env::args().nth(1).unwrap_or("/dev/shm".to_owned()));
    let dir = parent.join(format!("chronik-commits-{}", std::process::id()));
    let (env, tasks) = real::env(&Options::default()).expect("cannot start the runtime threads");
    for in_flight in [1, 16, 256, 2_048] {
        for writer in [Writer::Standalone, Writer::Raft] {
            std::fs::create_dir_all(&dir).expect("cannot create the data directory");
            let env = env.clone();
            let data_dir = dir.clone();
            let benchmark =
                async move { (restart_ms(&env, &data_dir, writer).await, measure(&env, &data_dir, in_flight).await) };
            let (restart_ms, (seconds, control_us)) = tasks.run(benchmark).expect("the benchmark panicked");
            std::fs::remove_dir_all(&dir).expect("cannot remove the data directory");
            let commits = commit_count(in_flight) as f64;
            println!(
                "{in_flight:>5} in flight {:>9.0} commits/s, control plane {:>6.2} us/commit, restart {restart_ms:.2} \
                 ms, {writer:?}",
                commits / seconds,
                control_us / commits
            );
        }
    }
    tasks.shutdown();
}

fn commit_count(in_flight: usize) -> usize {
    COMMITS.min(in_flight * 5_000)
}

/// Starts the controller with the writer that the log in `dir` requires.
async fn start(env: &Env, dir: &Path) -> ControllerHandle {
    let options = LocalOptions::new(LastShutdown::Unclean);
    let opened = OpenedLog::open(env, dir.to_owned(), options).await.expect("cannot open the metadata log");
    let member_id = opened.image().quorum().next().map(|member| member.member_id);
    let log = match member_id {
        Some(id) => opened.run(id, Vec::new(), Arc::new(NoPeers)).await.expect("cannot start Raft"),
        None => opened.run_standalone(BrokerId(1), Arc::new(NoPeers)),
    };
    let activate = Activate {
        node_id: BrokerId(1),
        cluster_id: "c".to_owned(),
        incarnation_id: Uuid::from_u128(5),
        ..Activate::default()
    };
    let started = chronik_metadata_log::start(env, log, activate, ControllerOptions::default(), None).await;
    started.expect("cannot start the controller")
}

/// Creates a log for `writer`, and returns the median time in milliseconds that the controller takes to start on it.
async fn restart_ms(env: &Env, dir: &Path, writer: Writer) -> f64 {
    let controller = start(env, dir).await;
    if writer == Writer::Raft {
        // The first request to join only makes this node the single voter.
        let node_id = 2;
        let directory_id = Uuid::from_u128(2);
        let host = String::new();
        let join = JoinQuorum {
            node_id: BrokerId(node_id),
            directory_id,
            host,
            port: 0,
            has_log: false,
            is_empty: true,
            supported_level: LATEST_LEVEL,
            is_broker_only: false,
        };
        wait(Some(controller.queue(Request::JoinQuorum(join)))).await;
    }
    controller.shutdown().await;
    let mut times = Vec::new();
    for _ in 0..21 {
        let started_at = Instant::now();
        let controller = start(env, dir).await;
        times.push(started_at.elapsed());
        controller.shutdown().await;
    }
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1_000.0
}

/// Commits offsets and returns the elapsed time in seconds and the control plane's CPU time in microseconds.
async fn measure(env: &Env, dir: &Path, in_flight: usize) -> (f64, f64) {
    let controller = start(env, dir).await;
    let topic_id = prepare(&controller).await;
    let (sender, done) = tokio::sync::oneshot::channel();
    let handle = controller.clone();
    let commits = commit_count(in_flight);
    // A real broker submits controller requests from its worker threads, so the benchmark does the same.
    env.tasks.spawn_on(
        0,
        Box::pin(async move {
            let started_at = Instant::now();
            let cpu_before_us = control_plane_cpu_us();
            let mut pending = VecDeque::with_capacity(in_flight);
            for number in 0..commits {
                if pending.len() == in_flight {
                    wait(pending.pop_front()).await;
                }
                pending.push_back(handle.queue(commit(topic_id, number)));
            }
            while !pending.is_empty() {
                wait(pending.pop_front()).await;
            }
            let _ = sender.send((started_at.elapsed().as_secs_f64(), control_plane_cpu_us() - cpu_before_us));
        }),
    );
    let measured = done.await.expect("the worker task panicked");
    controller.shutdown().await;
    measured
}

/// Creates the topic and commits an initial offset for every group and partition.
async fn prepare(controller: &ControllerHandle) -> TopicId {
    let broker = RegisterBroker {
        broker_id: BrokerId(1),
        incarnation_id: Uuid::from_u128(5),
        directory_id: Uuid::nil(),
        endpoints: vec![],
        rack: None,
        previous_epoch: None,
        supported_level: LATEST_LEVEL,
        is_controller_only: false,
    };
    controller.register_broker(broker).await.expect("the controller responds").expect("the broker is registered");
    let topic =
        NewTopic { name: "t".to_owned(), num_partitions: PARTITIONS, replication_factor: 1, ..NewTopic::default() };
    let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
    let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
    let topic_id = controller
        .create_topics(request)
        .await
        .expect("the controller responds")
        .remove(0)
        .result
        .expect("the topic is created")
        .topic_id;
    for group in 0..GROUPS {
        let offsets = (0..PARTITIONS).map(|partition| offset(partition, 0)).collect();
        let request =
            CommitOffsets { group_id: group_id(group), topics: vec![(topic_id, offsets)], retention_ms: None };
        assert_eq!(controller.submit(Request::CommitOffsets(request)).await, Ok(Response::GroupWrite(Ok(()))));
    }
    topic_id
}

fn group_id(group: usize) -> String {
    format!("group-{group}")
}

fn offset(partition: i32, offset: i64) -> NewOffset {
    NewOffset {
        partition: PartitionId(partition),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
    }
}

fn commit(topic_id: TopicId, number: usize) -> Request {
    let offsets = vec![offset((number / GROUPS) as i32 % PARTITIONS, number as i64)];
    // Multiplying by a prime visits the groups in a scattered order, as real traffic does.
    let group_id = group_id(number * 7_919 % GROUPS);
    Request::CommitOffsets(CommitOffsets { group_id, topics: vec![(topic_id, offsets)], retention_ms: None })
}

/// Waits for the response to a request.
async fn wait(response: Option<impl Future<Output = Result<Response, SubmitError>>>) {
    if let Some(response) = response {
        response.await.expect("the controller responds");
    }
}

/// Returns the CPU time consumed by the `control` thread, in microseconds.
fn control_plane_cpu_us() -> f64 {
    let threads = std::fs::read_dir("/proc/self/task")
        .expect("this benchmark requires Linux procfs")
        .map(|thread| thread.expect("cannot read a thread's procfs entry").path());
    let is_control =
        |thread: &PathBuf| std::fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "control\n");
    let time =
        |thread: &Path| std::fs::read_to_string(thread.join("schedstat")).expect("cannot read schedstat from procfs");
    let control = threads.into_iter().find(is_control).expect("the control thread exists");
    time(&control)
        .split(' ')
        .next()
        .and_then(|ns| ns.parse::<f64>().ok())
        .expect("schedstat starts with the CPU time in nanoseconds")
        / 1_000.0
}
