//! Replica fetchers, which copy records from partition leaders to this broker's follower replicas.
//!
//! There is one fetcher per leader broker. Each uses one connection and one in-flight Fetch request for all of its
//! partitions, in an incremental fetch session (KIP-227).

mod deferred;
mod session;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::{Image, Partition};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::messages::{FetchRequest, FetchResponse};
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionKey};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::LeaderProbes;
use crate::cluster::peers::{Connection, FETCH_VERSION, Peers};
use crate::context::settings::LiveSettings;
use crate::partitions::{Partitions, ReplicationThrottle, ThrottleSide};
use session::{PARTITION_BACKOFF, ReplicaFetchSession};

/// Backoff after a failed fetch.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long fetches must fail before the fetcher warns. They fail briefly when a whole cluster stops or starts.
const WARNING_DELAY: Duration = Duration::from_secs(5);
/// Initial fetch timeout, in addition to the request's maximum wait time. After a network fault, the timeout is the
/// only way to detect a lost response. It doubles after each timeout, up to `MAX_FETCH_TIMEOUT`, so that a slow leader
/// can still respond.
const INITIAL_FETCH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_FETCH_TIMEOUT: Duration = Duration::from_secs(16);

/// The state of one of this broker's follower replicas, according to the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FollowerAssignment {
    epoch: LeaderEpoch,
    /// Whether this broker is in the partition's ISR.
    in_sync: bool,
    /// Whether this broker is in the ISR or the ELR, and so can be elected leader with its current log.
    is_complete: bool,
}

/// The partitions to fetch from one leader.
type FollowedPartitions = Arc<BTreeMap<PartitionKey, FollowerAssignment>>;

/// The broker components that all replica fetchers use.
struct FetcherContext {
    env: Env,
    settings: Arc<LiveSettings>,
    controller: ControllerHandle,
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
    probes: Arc<LeaderProbes>,
    throttle: ReplicationThrottle,
}

/// Manager of the replica fetchers, one per leader broker.
pub(crate) struct ReplicaFetchers {
    context: Arc<FetcherContext>,
    by_leader: Mutex<BTreeMap<BrokerId, watch::Sender<FollowedPartitions>>>,
}

impl ReplicaFetchers {
    pub(crate) fn new(
        env: Env,
        settings: Arc<LiveSettings>,
        controller: ControllerHandle,
        partitions: Arc<Partitions>,
        peers: Arc<Peers>,
    ) -> Self {
        let throttle = ReplicationThrottle::new(ThrottleSide::Follower, settings.clone());
        let probes = LeaderProbes::new(env.clone(), controller.clone(), peers.clone());
        let context = Arc::new(FetcherContext { env, settings, controller, partitions, peers, probes, throttle });
        ReplicaFetchers { context, by_leader: Mutex::default() }
    }

    pub(crate) fn probes(&self) -> Arc<LeaderProbes> {
        self.context.probes.clone()
    }

    /// Starts, updates and stops fetchers for the partitions that differ between two images, so that each of this
    /// broker's follower replicas fetches from its leader in `new_image`.
    pub(crate) fn apply_changes(&self, old_image: &Image, new_image: &Image) {
        let node_id = self.context.settings.node_id();
        let is_followed =
            |state: &&Partition| state.leader >= 0 && state.leader != node_id && state.has_replica_on(node_id);
        let mut changes = BTreeMap::<BrokerId, BTreeMap<PartitionKey, Option<FollowerAssignment>>>::new();
        for delta in new_image.changed_partitions(old_image) {
            if let Some(old) = delta.old.filter(is_followed) {
                changes.entry(old.leader).or_default().insert(delta.key, None);
            }
            if let Some(new) = delta.new.filter(is_followed) {
                let in_sync = new.isr().contains(&node_id);
                let is_complete = new.is_in_isr_or_elr(node_id);
                let assignment = FollowerAssignment { epoch: new.leader_epoch, in_sync, is_complete };
                changes.entry(new.leader).or_default().insert(delta.key, Some(assignment));
            }
        }
        let mut by_leader = self.by_leader.lock();
        for (leader, changes) in changes {
            let sender = by_leader.remove(&leader).unwrap_or_default();
            // The in-flight fetch is interrupted only if the set of partitions or a leader epoch changes. The fetcher
            // picks up ISR changes at its next fetch.
            sender.send_if_modified(|followed| {
                let followed = Arc::make_mut(followed);
                changes.into_iter().fold(false, |has_changed, (key, new)| {
                    let old = match new {
                        Some(new) => followed.insert(key, new),
                        None => followed.remove(&key),
                    };
                    has_changed || old.map(|old| old.epoch) != new.map(|new| new.epoch)
                })
            });
            // Dropping the sender closes the channel to the leader's replica fetcher, which stops the fetcher.
            if sender.borrow().is_empty() {
                continue;
            }
            let followed = sender.is_closed().then(|| sender.subscribe());
            by_leader.insert(leader, sender);
            let Some(followed) = followed else { continue };
            let fetcher = Fetcher { context: self.context.clone(), leader, followed };
            self.context.env.tasks.spawn_on(leader.0 as usize, Box::pin(fetcher.run()));
        }
    }

    /// Stops all fetchers.
    pub(crate) fn stop(&self) {
        self.by_leader.lock().clear();
    }
}

struct Fetcher {
    context: Arc<FetcherContext>,
    leader: BrokerId,
    followed: watch::Receiver<FollowedPartitions>,
}

impl Fetcher {
    async fn run(mut self) {
        let mut session = ReplicaFetchSession::default();
        let mut connection = None;
        let mut is_disconnected = false;
        let mut fetch_timeout = INITIAL_FETCH_TIMEOUT;
        let mut failing_since = None;
        while self.followed.has_changed().is_ok() {
            let followed = self.followed.borrow_and_update().clone();
            session.set_assignment(&followed);
            session.resume_deferred();
            session = self.open_logs(session).await;
            let mut assignments = self.followed.clone();
            let fetched = tokio::select! {
                biased;
                // The wait ends only if the channel closes, which stops the fetcher.
                _ = assignments.wait_for(|_| false) => return,
                fetched = self.fetch(&mut connection, &mut session, fetch_timeout) => fetched,
            };
            match fetched {
                Ok(response) => {
                    self.context.probes.on_fetched(self.leader);
                    (fetch_timeout, failing_since) = (INITIAL_FETCH_TIMEOUT, None);
                    if std::mem::take(&mut is_disconnected) {
                        info!(leader = %self.leader, "resumed fetching from the leader");
                    }
                    session = self.process_response(session, response).await;
                }
                Err(error) => {
                    self.context.probes.on_fetch_failed(self.leader);
                    let is_lasting = failing_since.get_or_insert_with(Instant::now).elapsed() >= WARNING_DELAY;
                    if is_lasting && !std::mem::replace(&mut is_disconnected, true) {
                        warn!(leader = %self.leader, %error, "cannot fetch from the leader; retrying");
                    }
                    if error.kind() == io::ErrorKind::TimedOut {
                        fetch_timeout = MAX_FETCH_TIMEOUT.min(2 * fetch_timeout);
                    }
                    connection = None;
                    session.reset();
                    sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }

    /// Opens the logs of the partitions that are due to be fetched and are not open yet.
    async fn open_logs(&self, mut session: ReplicaFetchSession) -> ReplicaFetchSession {
        if session.has_unopened_logs() {
            let partitions = self.context.partitions.clone();
            let open = move || {
                session.open_logs(|key| partitions.get_follower(key));
                session
            };
            return blocking_on(&*self.context.env.tasks, Pool::Replication, open).await.unwrap_or_default();
        }
        session
    }

    async fn fetch(
        &self,
        connection: &mut Option<Connection>,
        session: &mut ReplicaFetchSession,
        fetch_timeout: Duration,
    ) -> io::Result<FetchResponse> {
        let config = self.context.settings.config();
        let node_id = self.context.settings.node_id();
        let broker_epoch = self.context.controller.image().broker(node_id).map_or(-1, |broker| broker.epoch);
        let request = session.build_request((node_id, broker_epoch), &config, &self.context.throttle).await;
        if session.is_empty() {
            let _ = timeout(PARTITION_BACKOFF, session.deferred.wait_for_finished()).await;
        }
        let fetch_timeout = fetch_timeout + Duration::from_millis(request.max_wait_ms.max(0) as u64);
        if connection.is_none() {
            *connection = Some(self.context.peers.connect_verified(self.leader, fetch_timeout).await?);
        }
        let Some(connection) = connection else { return Err(io::ErrorKind::NotConnected.into()) };
        let fetch_id = connection.write_request(&request, FETCH_VERSION, fetch_timeout).await?;
        let mut changes = self.followed.clone();
        tokio::select! {
            biased;
            response = connection.read_response::<FetchRequest>(fetch_id, FETCH_VERSION, fetch_timeout) => return response,
            _ = changes.changed() => {}
            () = session.deferred.wait_for_finished() => {}
        }
        // The set of partitions has changed while the leader waits for records. A leader ends that wait as soon as the
        // follower sends another request, so an empty fetch outside the session interrupts it.
        let empty = FetchRequest::default().with_replica_state(request.replica_state).with_session_epoch(-1);
        let empty_id = connection.write_request(&empty, FETCH_VERSION, INITIAL_FETCH_TIMEOUT).await?;
        let response = connection.read_response::<FetchRequest>(fetch_id, FETCH_VERSION, INITIAL_FETCH_TIMEOUT).await?;
        connection.read_response::<FetchRequest>(empty_id, FETCH_VERSION, INITIAL_FETCH_TIMEOUT).await?;
        Ok(response)
    }

    /// Appends the fetched records and waits until they are flushed as `flush.mode` requires, because the next fetch
    /// offset acknowledges them to the leader.
    async fn process_response(&self, mut session: ReplicaFetchSession, response: FetchResponse) -> ReplicaFetchSession {
        let context = self.context.clone();
        let topic_count = response.responses.len();
        let apply = move || {
            session.handle_response(response, &context);
            session
        };
        match blocking_on(&*self.context.env.tasks, Pool::Replication, apply).await {
            Some(session) => session,
            None => {
                warn!(
                    leader = %self.leader,
                    topics = topic_count,
                    "the task that appends fetched records was shut down; resetting the fetch session"
                );
                ReplicaFetchSession::default()
            }
        }
    }
}
