//! Tests a replicated metadata log on several nodes under crashes, network partitions and restarts. Each node has its
//! own simulated disk, and time is simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_env::Env;
use chronik_env::fs::Disk;
use chronik_env::net::BoxFuture;
use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_env::task::{Job, Tasks};
use chronik_metadata::Record;
use chronik_metadata::error::GroupError;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::{GroupMember, GroupRecord, QuorumMember};
use chronik_metadata::request::{Activate, JoinQuorum, JoinedQuorum, StoreGroup};
use chronik_metadata::{Request, Response};
use chronik_metadata_log::log::raft::{LogPosition, Peers, SurvivingLog};
use chronik_metadata_log::{
    ControllerHandle, ControllerOptions, ElectionCounts, Forward, Lane, LocalLog, LocalOptions, MetadataLog, OpenedLog,
    SubmitError, run_controller,
};
use chronik_protocol::types::BrokerId;
use chronik_raft::{MemberId, OutgoingMessage};
use chronik_storage::LastShutdown;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::common;
use crate::common::{env_on, new_disk, next_proposal, open_unclean, options, with_timeout};

const MEMBERS: [MemberId; 3] = [1, 2, 3];
/// A retention limit low enough that a node that has been offline for long needs a snapshot.
const RETAINED_BYTES: usize = 20_000;

/// The tasks of one node, which are aborted when the node crashes.
#[derive(Default)]
struct NodeTasks(Mutex<Vec<JoinHandle<()>>>);

impl Tasks for NodeTasks {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, future: BoxFuture<'static, ()>) {
        self.0.lock().push(tokio::spawn(future));
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        self.spawn_on(0, future);
    }

    fn run_blocking(&self, job: Job) {
        self.spawn_on(0, Box::pin(async move { job() }));
    }
}

struct Node {
    log: Arc<LocalLog>,
    controller: ControllerHandle,
    tasks: Arc<NodeTasks>,
}

/// A simulated cluster of nodes and the network between them.
struct TestCluster {
    random: Random,
    disks: Vec<SimDisk>,
    running: Mutex<BTreeMap<MemberId, Node>>,
    /// The nodes that can neither send nor receive messages.
    isolated: Mutex<BTreeSet<MemberId>>,
    /// Whether the test network reports every node as refusing connections, even a reachable one. This simulates the
    /// outdated result of an earlier connection attempt.
    has_stale_refusals: AtomicBool,
}

struct Network {
    cluster: Arc<TestCluster>,
    from: MemberId,
}

impl Peers for Network {
    fn send(&self, to: Option<&QuorumMember>, message: OutgoingMessage) {
        let Some(to) = to else { return };
        let (cluster, from, member, to) = (Arc::clone(&self.cluster), self.from, to.member_id, to.node_id as MemberId);
        let latency = Duration::from_micros(200 + cluster.random.next_u64() % 3_000);
        let is_lost = cluster.random.next_u64().is_multiple_of(100);
        tokio::spawn(async move {
            sleep(latency).await;
            let is_isolated = {
                let isolated_nodes = cluster.isolated.lock();
                isolated_nodes.contains(&from) || isolated_nodes.contains(&to)
            };
            let running = cluster.running.lock();
            let receiver = running.get(&to).filter(|_| !is_isolated && !is_lost);
            if let Some(node) = receiver {
                node.log.receive(message.bytes.clone());
            }
            if message.is_snapshot
                && let Some(sender) = running.get(&from)
            {
                sender.log.on_snapshot_sent(member, receiver.is_some());
            }
        });
    }

    fn is_connection_refused(&self, member: &QuorumMember) -> bool {
        let is_up = self.cluster.running.lock().contains_key(&(member.node_id as MemberId));
        !is_up || self.cluster.has_stale_refusals.load(Ordering::Relaxed)
    }
}

impl Forward for Network {
    /// Delivers requests in order, as a TCP connection does.
    fn forward(&self, to: BrokerId, _: Lane, request: Bytes) -> BoxFuture<'static, Result<Bytes, SubmitError>> {
        let (cluster, from, to) = (Arc::clone(&self.cluster), self.from, to.0 as u64);
        let is_isolated = move |cluster: &TestCluster| {
            let isolated_nodes = cluster.isolated.lock();
            isolated_nodes.contains(&from) || isolated_nodes.contains(&to)
        };
        let controller = cluster.running.lock().get(&to).map(|node| node.controller.clone());
        let response = controller.filter(|_| !is_isolated(&cluster)).and_then(|controller| controller.serve(&request));
        Box::pin(async move {
            let response = response.ok_or(SubmitError::NotController)?.await;
            if is_isolated(&cluster) { Err(SubmitError::OutcomeUnknown) } else { Ok(response) }
        })
    }
}

impl TestCluster {
    /// Starts three voters whose logs all contain the entry that added them.
    async fn new(seed: u64) -> Arc<Self> {
        let disk = new_disk(seed);
        let log = open_unclean(&disk).await.expect("the log opens");
        let member = |member_id| {
            let node_id = member_id as i32;
            Record::QuorumMember(QuorumMember { member_id, node_id, role: 2, ..QuorumMember::default() })
        };
        with_timeout(log.propose(next_proposal(&*log, MEMBERS.map(member).to_vec())))
            .await
            .expect("the proposal commits");
        with_timeout(log.close()).await;
        let cluster =
            TestCluster::with_disks(seed, MEMBERS.iter().map(|id| disk.image(CrashMode::Process, *id)).collect());
        for id in MEMBERS {
            cluster.start(id).await;
        }
        cluster
    }

    fn with_disks(seed: u64, disks: Vec<SimDisk>) -> Arc<Self> {
        let (running, isolated, has_stale_refusals) = Default::default();
        Arc::new(TestCluster { random: Random::from_seed(seed), disks, running, isolated, has_stale_refusals })
    }

    async fn start(self: &Arc<Self>, id: MemberId) {
        self.start_as(id, None).await;
    }

    /// Starts a node with the quorum membership recorded in its metadata log. If the log records none, the node uses
    /// the membership in `admitted`. If that is `None` too, the node runs standalone.
    async fn start_as(self: &Arc<Self>, id: MemberId, admitted: Option<JoinedQuorum>) {
        let disk = &self.disks[id as usize - 1];
        let tasks = Arc::new(NodeTasks::default());
        let env = Env { random: Random::from_seed(self.random.next_u64()), tasks: tasks.clone(), ..env_on(disk) };
        let options =
            LocalOptions { snapshot_entries: 200, retained_bytes: RETAINED_BYTES, ..options(LastShutdown::Unclean) };
        let peers = Arc::new(Network { cluster: Arc::clone(self), from: id });
        let opened = OpenedLog::open(&env, PathBuf::from(common::DATA_DIR), options).await.expect("the log opens");
        let member = opened.image().quorum().find(|member| member.node_id == id as i32).map(|member| member.member_id);
        let log = match (member, admitted) {
            (Some(member), _) => {
                opened.run(member, Vec::new(), peers.clone()).await.expect("no disk fault is injected")
            }
            (None, Some(JoinedQuorum { member_id, members, .. })) => {
                opened.run(member_id, members, peers.clone()).await.expect("no disk fault is injected")
            }
            (None, None) => opened.run_standalone(BrokerId(id as i32), peers.clone()),
        };
        let activate = Activate {
            node_id: BrokerId(id as i32),
            cluster_id: "c".to_owned(),
            incarnation_id: uuid::Uuid::from_u128(5),
            ..Activate::default()
        };
        let (controller, _) =
            run_controller(&env, log.clone(), activate, ControllerOptions::default(), Some(peers.clone()));
        self.running.lock().insert(id, Node { log, controller, tasks });
    }

    /// Sends a join request to node 1 until it succeeds, then starts the new node.
    async fn join(self: &Arc<Self>, id: MemberId) -> JoinedQuorum {
        let request = JoinQuorum {
            node_id: BrokerId::NONE,
            directory_id: uuid::Uuid::from_u128(id.into()),
            host: format!("h{id}"),
            port: 9092,
            has_log: false,
            is_empty: true,
            supported_level: LATEST_LEVEL,
            is_broker_only: false,
        };
        let first = self.running.lock()[&1].controller.clone();
        let joined = async {
            loop {
                if let Ok(Ok(joined)) = first.join_quorum(request.clone()).await {
                    return joined;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        let joined = with_timeout(joined).await;
        self.start_as(id, Some(joined.clone())).await;
        joined
    }

    fn crash(&self, id: MemberId, crash_mode: CrashMode) {
        let Some(node) = self.running.lock().remove(&id) else { return };
        node.tasks.0.lock().iter().for_each(JoinHandle::abort);
        self.disks[id as usize - 1].crash(crash_mode);
    }

    fn controllers(&self) -> Vec<(MemberId, ControllerHandle)> {
        self.running.lock().iter().map(|(id, node)| (*id, node.controller.clone())).collect()
    }

    /// Writes a consumer group called `name` to the metadata log through any node, and returns that node's ID. Returns
    /// `None` if the write failed or its outcome is unknown.
    async fn store(&self, name: &str) -> Option<MemberId> {
        let attempts = async {
            loop {
                let mut controllers = self.controllers();
                let first = self.random.next_u64() as usize % controllers.len();
                controllers.rotate_left(first);
                for (id, controller) in controllers {
                    match timeout(Duration::from_secs(3), store_group(&controller, group(name))).await {
                        Ok(Ok(stored)) => return stored.is_ok().then_some(id),
                        Ok(Err(SubmitError::NotController)) => {}
                        Ok(Err(_)) | Err(_) => return None,
                    }
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(30), attempts).await.ok().flatten()
    }

    /// Waits until all running nodes have the same metadata image and the image contains all of the named groups.
    async fn wait_for_convergence(&self, names: &BTreeSet<String>) {
        let has_converged = || {
            let images: Vec<_> = self.running.lock().values().map(|node| node.log.image()).collect();
            let (first, rest) = images.split_first().expect("at least one node is running");
            rest.iter().all(|image| image.offset() == first.offset())
                && names.iter().all(|name| first.group(name).is_some())
        };
        let converged = async {
            while !has_converged() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(60), converged).await.unwrap_or_else(|_| {
            let running = self.running.lock();
            let describe = |(id, node): (&MemberId, &Node)| {
                (*id, node.log.image().offset(), node.log.leader(), node.log.has_failed())
            };
            panic!("the nodes did not converge: {:?}", running.iter().map(describe).collect::<Vec<_>>())
        });
        let images: Vec<_> = self.running.lock().values().map(|node| node.log.image()).collect();
        assert!(
            images.iter().all(|image| image.hash() == images[0].hash()),
            "the metadata images differ at offset {}",
            images[0].offset()
        );
    }
}

fn group(name: &str) -> StoreGroup {
    let members = vec![GroupMember { member_id: "m".to_owned(), ..GroupMember::default() }];
    StoreGroup {
        group: GroupRecord { group_id: name.to_owned(), generation: 1, members, ..GroupRecord::default() },
        reason: String::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn committed_entries_replicate_to_all_nodes() {
    let cluster = TestCluster::new(1).await;
    let mut names = BTreeSet::new();
    for n in 0..20 {
        let name = format!("t{n}");
        assert!(cluster.store(&name).await.is_some());
        names.insert(name);
    }
    cluster.wait_for_convergence(&names).await;
    let barriers: Vec<_> = cluster.running.lock().values().map(|node| node.log.read_barrier()).collect();
    let offset = cluster.running.lock()[&1].log.image().offset();
    for barrier in barriers {
        assert_eq!(with_timeout(barrier).await, Ok(offset), "the read barrier must succeed on every node");
    }
}

#[tokio::test(start_paused = true)]
async fn forwarded_write_is_visible_locally_on_response() {
    let cluster = TestCluster::new(3).await;
    cluster.store("first").await.expect("a leader commits the write");
    for n in 0..30 {
        let name = format!("g{n}");
        let (id, controller) = cluster.controllers().remove(n % 3);
        let stored = with_timeout(store_group(&controller, group(&name))).await;
        assert_eq!(stored, Ok(Ok(())), "write through node {id}");
        assert!(controller.image().group(&name).is_some(), "the group must be visible on node {id} immediately");
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_is_elected_soon_after_leader_crashes() {
    let cluster = TestCluster::new(2).await;
    cluster.store("before").await.expect("a leader commits the write");
    let leader = cluster.running.lock()[&1].log.leader().controller.expect("the leader is known").0 as u64;
    let crashed_at = tokio::time::Instant::now();
    cluster.crash(leader, CrashMode::KeepNone);
    cluster.store("after").await.expect("a new leader commits the write");
    assert!(crashed_at.elapsed() < Duration::from_secs(3), "{:?}", crashed_at.elapsed());
    cluster.start(leader).await;
    cluster.wait_for_convergence(&BTreeSet::from(["before".to_owned(), "after".to_owned()])).await;
}

/// The transport reports the result of its last connection attempt, which can be outdated when a node becomes leader
/// again. An old "connection refused" must not mark a responsive member as down.
#[tokio::test(start_paused = true)]
async fn responsive_member_is_not_down_despite_stale_refusal() {
    let cluster = TestCluster::new(2).await;
    cluster.store("before").await.expect("a leader commits the write");
    let leader = cluster.running.lock()[&1].log.leader().controller.expect("the leader is known").0 as u64;
    let log = cluster.running.lock()[&leader].log.clone();
    cluster.has_stale_refusals.store(true, Ordering::Relaxed);
    for _ in 0..100 {
        sleep(Duration::from_millis(20)).await;
        assert!(log.progress().iter().all(|member| !member.is_down));
    }
    let follower = MEMBERS.into_iter().find(|id| *id != leader).expect("there are two followers");
    cluster.crash(follower, CrashMode::KeepNone);
    sleep(Duration::from_millis(600)).await;
    let down: Vec<_> = log.progress().iter().filter(|member| member.is_down).map(|member| member.member_id).collect();
    assert_eq!(down, [follower]);
}

#[tokio::test(start_paused = true)]
async fn lagging_node_catches_up_from_snapshot() {
    let cluster = TestCluster::new(4).await;
    cluster.store("first").await.expect("a leader commits the write");
    let offline =
        MEMBERS.into_iter().find(|id| cluster.running.lock()[id].log.leader().controller != Some(BrokerId(*id as i32)));
    let offline = offline.expect("there are two followers");
    cluster.crash(offline, CrashMode::KeepNone);
    let mut names = BTreeSet::new();
    for n in 0..300 {
        let name = format!("g{n}");
        assert!(cluster.store(&name).await.is_some());
        names.insert(name);
    }
    cluster.start(offline).await;
    cluster.wait_for_convergence(&names).await;
    assert!(
        cluster.running.lock()[&offline].log.reader().log_start_offset() > 100,
        "the node must have received a snapshot, not the whole log"
    );
    // The node that caught up from a snapshot must still be a quorum member after a power loss.
    cluster.crash(offline, CrashMode::KeepNone);
    cluster.start(offline).await;
    cluster.store("last").await.expect("a leader commits the write");
    names.insert("last".to_owned());
    cluster.wait_for_convergence(&names).await;
}

/// The standalone node keeps accepting writes while the other nodes join, and they receive all of its metadata.
#[tokio::test(start_paused = true)]
async fn nodes_join_a_standalone_node() {
    let cluster = TestCluster::with_disks(5, (20..23).map(new_disk).collect());
    cluster.start(1).await;
    let mut names = BTreeSet::from(["before".to_owned()]);
    assert_eq!(cluster.store("before").await, Some(1));
    for id in [2, 3] {
        let joined = cluster.join(id).await;
        assert_eq!((joined.node_id, joined.members.len()), (BrokerId(id as i32), id as usize));
        let name = format!("with {id}");
        cluster.store(&name).await.expect("writes succeed after a node joins");
        names.insert(name);
    }
    cluster.wait_for_convergence(&names).await;
    // Node 1 restarts as a quorum member, not in standalone mode.
    cluster.crash(1, CrashMode::KeepNone);
    cluster.start(1).await;
    cluster.store("after").await.expect("writes succeed after the restart");
    names.insert("after".to_owned());
    cluster.wait_for_convergence(&names).await;
}

async fn wait_until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    with_timeout(wait).await;
}

#[tokio::test(start_paused = true)]
async fn elections_are_counted_by_cause() {
    let cluster = TestCluster::new(5).await;
    let log = |id: MemberId| Arc::clone(&cluster.running.lock()[&id].log);
    let count =
        |id, counter: fn(&ElectionCounts) -> &AtomicU64| counter(&log(id).metrics().elections).load(Ordering::Relaxed);
    cluster.store("first").await.expect("a leader commits the write");
    let first = log(1).leader().controller.expect("the leader is known").0 as u64;
    assert!(count(first, |elections| &elections.leader_timeout) > 0, "the first election follows an election timeout");

    let second = first % 3 + 1;
    with_timeout(log(first).transfer(BrokerId(second as i32))).await.expect("the leader accepts a transfer to a voter");
    wait_until(|| log(second).leader().is_active_leader).await;
    assert_eq!(count(second, |elections| &elections.leadership_transfer), 1);

    let followers = MEMBERS.into_iter().filter(|id| *id != second);
    let timeouts = || followers.clone().map(|id| count(id, |elections| &elections.leader_timeout)).sum::<u64>();
    let before = timeouts();
    cluster.isolated.lock().insert(second);
    wait_until(|| followers.clone().any(|id| log(id).leader().is_active_leader)).await;
    assert!(timeouts() > before);
    wait_until(|| count(second, |elections| &elections.lost_majority) == 1).await;
}

/// After a forced recovery makes one surviving node the only voter, the removed members restart with their old view of
/// the quorum. They must not disrupt it.
#[tokio::test(start_paused = true)]
async fn forced_recovery_makes_survivor_the_only_voter() {
    let cluster = TestCluster::new(6).await;
    let mut names = BTreeSet::from(["before".to_owned()]);
    cluster.store("before").await.expect("a leader commits the write");
    cluster.wait_for_convergence(&names).await;
    MEMBERS.into_iter().for_each(|id| cluster.crash(id, CrashMode::KeepNone));

    let open = || async {
        let (env, dir) = (env_on(&cluster.disks[0]), PathBuf::from(common::DATA_DIR));
        let opened = OpenedLog::open(&env, dir, options(LastShutdown::Unclean)).await.expect("the log opens");
        SurvivingLog::new(opened).expect("all entries can be applied")
    };
    let survivor = open().await;
    let (position, old) = (survivor.log_position(), survivor.image().clone());
    let survivor_member = old.quorum().find(|member| member.node_id == 1).expect("node 1 is a member");
    survivor.recover(survivor_member).await.expect("no disk fault is injected");
    let survivor = open().await;
    assert!(
        survivor.log_position() > LogPosition { epoch: position.epoch.saturating_add(500), ..position },
        "the new epoch must exceed any that the other nodes have seen"
    );
    let members: Vec<_> = survivor.image().quorum().map(|member| (member.node_id, member.role)).collect();
    assert_eq!(members, [(1, QuorumMember::VOTER)]);
    survivor.close().await.expect("no disk fault is injected");

    cluster.start(1).await;
    assert_eq!(cluster.store("alone").await, Some(1));
    names.insert("alone".to_owned());
    for id in [2, 3] {
        cluster.start(id).await;
    }
    let old_quorum_elects = async {
        while cluster.running.lock()[&2].log.leader().controller.is_none() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    with_timeout(old_quorum_elects).await;
    let first = cluster.running.lock()[&1].controller.clone();
    assert_eq!(with_timeout(store_group(&first, group("beside"))).await, Ok(Ok(())));
    assert_eq!(first.controller(), Some(BrokerId(1)));
    let reason = first.image().controller_election().map(|election| election.reason.clone());
    assert_eq!(reason.as_deref(), Some("An operator recovered the metadata quorum by force from this node."));
    names.insert("beside".to_owned());

    [2, 3].into_iter().for_each(|id| cluster.crash(id, CrashMode::KeepNone));
    cluster.disks[1].remove_dir_all(&Path::new(common::DATA_DIR).join("__meta-0")).expect("no disk fault is injected");
    let joined = cluster.join(2).await;
    assert_eq!((joined.node_id, joined.members.len()), (BrokerId(2), 2));
    cluster.wait_for_convergence(&names).await;
}

/// A node that rejoins replays entries that list its directory under its old member ID. If it restarts at that point,
/// it must not take that ID.
#[tokio::test(start_paused = true)]
async fn member_is_joining_until_it_has_applied_its_own_admission() {
    let cluster = TestCluster::new(7).await;
    MEMBERS.into_iter().for_each(|id| cluster.crash(id, CrashMode::KeepNone));
    let env = env_on(&cluster.disks[0]);
    let open = || OpenedLog::open(&env, PathBuf::from(common::DATA_DIR), options(LastShutdown::Unclean));
    let opened = open().await.expect("the log opens");
    let log = opened.run(50, Vec::new(), Arc::new(common::NoPeers)).await.expect("no disk fault is injected");
    with_timeout(log.close()).await;
    assert!(open().await.expect("the log opens").is_joining());
}

/// Nodes lose power, become isolated and restart while consumer groups are written to the metadata log. In the end,
/// every node must have every group whose write was acknowledged.
#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_crashes_and_partitions() {
    for seed in 0..12 {
        let cluster = TestCluster::new(100 + seed).await;
        let mut acknowledged = BTreeSet::new();
        for n in 0..60 {
            let id = MEMBERS[(cluster.random.next_u64() % 3) as usize];
            match cluster.random.next_u64() % 12 {
                0 => {
                    let crash_modes = [
                        CrashMode::Process,
                        CrashMode::KeepNone,
                        CrashMode::KeepAll,
                        CrashMode::KeepPrefix,
                        CrashMode::Mixed,
                    ];
                    cluster.crash(id, crash_modes[(cluster.random.next_u64() % 5) as usize]);
                }
                1 => drop(cluster.isolated.lock().insert(id)),
                2 | 3 => cluster.isolated.lock().clear(),
                _ => {}
            }
            if cluster.running.lock().len() < 2 {
                for id in MEMBERS {
                    if !cluster.running.lock().contains_key(&id) {
                        cluster.start(id).await;
                    }
                }
                cluster.isolated.lock().clear();
            }
            let name = format!("t{n}");
            if cluster.store(&name).await.is_some() {
                acknowledged.insert(name);
            }
        }
        cluster.isolated.lock().clear();
        for id in MEMBERS {
            if !cluster.running.lock().contains_key(&id) {
                cluster.start(id).await;
            }
        }
        cluster.store("last").await.expect("writes succeed once all nodes are running");
        acknowledged.insert("last".to_owned());
        cluster.wait_for_convergence(&acknowledged).await;
        assert!(acknowledged.len() > 20, "seed {seed}: {}", acknowledged.len());
        for id in MEMBERS {
            cluster.crash(id, CrashMode::KeepNone);
        }
    }
}

async fn store_group(
    controller: &ControllerHandle,
    request: StoreGroup,
) -> Result<Result<(), GroupError>, SubmitError> {
    match controller.submit(Request::StoreGroup(request)).await? {
        Response::GroupWrite(result) => Ok(result),
        other => panic!("{other:?}"),
    }
}

/// The Raft driver handles up to 257 commands in one round.
#[tokio::test(start_paused = true)]
async fn close_is_handled_as_the_last_command_of_a_round() {
    for earlier_commands in 255..=257 {
        let cluster = TestCluster::new(1).await;
        // The node receives no more messages, and the completed request shows that its queue has been drained.
        cluster.isolated.lock().insert(1);
        let log = Arc::clone(&cluster.running.lock()[&1].log);
        assert!(with_timeout(log.transfer(BrokerId::NONE)).await.is_err());

        // Each call queues a command, and the driver cannot run until this task waits.
        for _ in 0..earlier_commands {
            drop(log.transfer(BrokerId::NONE));
        }
        assert!(log.is_running());
        with_timeout(log.close()).await;
        assert!(!log.is_running(), "the log ignored a close after {earlier_commands} commands");
    }
}
