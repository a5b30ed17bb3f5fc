//! Replica fetchers: one for each broker that leads partitions of which this one has replicas. Whatever their number, there is one
//! connection, and one fetch at a time on it, which names only what changed (KIP-227).

mod session;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_protocol::messages::FetchResponse;
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionKey};
use chronik_quorum::ControllerHandle;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::connection::{Connection, FETCH_VERSION};
use super::peers::Peers;
use crate::partitions::{Partitions, Side, Throttle};
use crate::settings::LiveSettings;
use session::{REST, Session};

/// Between two tries to reach a leader.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a leader may be silent beyond the time for which it may hold a fetch. After a fault of the network nothing else tells that its
/// answer is lost. One that is only slow is given more each time.
const PATIENCE: Duration = Duration::from_secs(2);
const MOST_PATIENCE: Duration = Duration::from_secs(16);

/// What the metadata says of a partition that is followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    epoch: LeaderEpoch,
    /// Whether this broker is in its ISR.
    in_sync: bool,
    /// Whether it is in sync or eligible: then it may lead with what it has.
    is_complete: bool,
}

/// What is to be fetched from one broker.
type Followed = Arc<BTreeMap<PartitionKey, Place>>;

pub(crate) struct ReplicaFetchers {
    env: Env,
    settings: Arc<LiveSettings>,
    controller: ControllerHandle,
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
    throttle: Arc<Throttle>,
    by_leader: Mutex<BTreeMap<BrokerId, watch::Sender<Followed>>>,
}

impl ReplicaFetchers {
    pub(crate) fn new(
        env: Env,
        settings: Arc<LiveSettings>,
        controller: ControllerHandle,
        partitions: Arc<Partitions>,
        peers: Arc<Peers>,
    ) -> Self {
        let throttle = Arc::new(Throttle::new(Side::Follower, settings.clone()));
        ReplicaFetchers { env, settings, controller, partitions, peers, throttle, by_leader: Mutex::default() }
    }

    /// Follows whom this image has lead the partitions of which this broker has replicas.
    pub(crate) fn follow(&self, image: &Image) {
        let own = self.settings.node_id();
        let mut wanted = BTreeMap::<BrokerId, BTreeMap<PartitionKey, Place>>::new();
        for topic in image.topics() {
            for (index, known) in (0..).zip(topic.partitions()) {
                if known.leader >= 0 && known.leader != own && known.is_held_by(own) {
                    let key = PartitionKey { topic_id: topic.id, index };
                    let (in_sync, is_complete) = (known.isr().contains(&own), known.is_complete_on(own));
                    let place = Place { epoch: known.leader_epoch, in_sync, is_complete };
                    wanted.entry(known.leader).or_default().insert(key, place);
                }
            }
        }
        let mut by_leader = self.by_leader.lock();
        by_leader.retain(|leader, followed| {
            // Without a sender a fetcher ends.
            let goes_on = wanted.contains_key(leader);
            let now = wanted.remove(leader).unwrap_or_default();
            followed.send_if_modified(|before| {
                // Who is in sync is known at the next fetch.
                let epochs = |all: &BTreeMap<PartitionKey, Place>| {
                    all.iter().map(|(key, at)| (*key, at.epoch)).collect::<Vec<_>>()
                };
                let is_new = epochs(before) != epochs(&now);
                *before = Arc::new(now);
                is_new
            });
            goes_on
        });
        for (leader, followed) in wanted {
            let (sender, followed) = watch::channel(Arc::new(followed));
            by_leader.insert(leader, sender);
            let fetcher = Fetcher {
                env: self.env.clone(),
                settings: self.settings.clone(),
                controller: self.controller.clone(),
                partitions: self.partitions.clone(),
                peers: self.peers.clone(),
                throttle: self.throttle.clone(),
                leader,
                followed,
            };
            self.env.tasks.spawn_on(leader as usize, Box::pin(fetcher.run()));
        }
    }

    /// Follows nobody any more.
    pub(crate) fn stop(&self) {
        self.by_leader.lock().clear();
    }
}

struct Fetcher {
    env: Env,
    settings: Arc<LiveSettings>,
    controller: ControllerHandle,
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
    throttle: Arc<Throttle>,
    leader: BrokerId,
    followed: watch::Receiver<Followed>,
}

impl Fetcher {
    async fn run(mut self) {
        let (mut session, mut connection) = (Session::default(), None);
        let (mut is_known_lost, mut patience) = (false, PATIENCE);
        while self.followed.has_changed().is_ok() {
            let followed = self.followed.borrow_and_update().clone();
            session.go_by(&followed);
            session = self.open(session).await;
            let mut changes = self.followed.clone();
            let fetched = tokio::select! {
                biased;
                // A leader may hold a fetch for long. What is new is asked for at once, in a session of its own.
                changed = changes.changed() => {
                    connection = None;
                    session.begin_anew();
                    if changed.is_err() { return } else { continue }
                }
                fetched = self.fetch(&mut connection, &mut session, patience) => fetched,
            };
            match fetched {
                Ok(response) => {
                    patience = PATIENCE;
                    if std::mem::take(&mut is_known_lost) {
                        info!(leader = self.leader, "following the leader again");
                    }
                    session = self.apply(session, response).await;
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_known_lost, true) {
                        warn!(leader = self.leader, %error, "cannot fetch from the leader");
                    }
                    if error.kind() == io::ErrorKind::TimedOut {
                        patience = MOST_PATIENCE.min(2 * patience);
                    }
                    connection = None;
                    session.begin_anew();
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Opens the logs that are to be asked for and are not open yet.
    async fn open(&self, mut session: Session) -> Session {
        if session.has_closed() {
            let partitions = self.partitions.clone();
            let open = move || {
                session.open(|key| partitions.followed(key));
                session
            };
            return blocking(&*self.env.tasks, open).await.unwrap_or_default();
        }
        session
    }

    async fn fetch(
        &self,
        connection: &mut Option<Connection>,
        session: &mut Session,
        patience: Duration,
    ) -> io::Result<FetchResponse> {
        let config = self.settings.config();
        let own = self.settings.node_id();
        let broker_epoch = self.controller.image().broker(own).map_or(-1, |broker| broker.epoch);
        let request = session.request((own, broker_epoch), &config, &self.throttle);
        if session.asks_for_nothing() {
            sleep(REST).await;
        }
        let patience = patience + Duration::from_millis(request.max_wait_ms.max(0) as u64);
        if connection.is_none() {
            *connection = Some(self.peers.connect(self.leader).await?);
        }
        let Some(connection) = connection else { return Err(io::ErrorKind::NotConnected.into()) };
        connection.ask(&request, FETCH_VERSION, patience).await
    }

    /// Appends what came, and waits until it is held: the next fetch tells the leader that it is.
    async fn apply(&self, mut session: Session, response: FetchResponse) -> Session {
        let (clock, sizes) = (self.env.clock.clone(), response.responses.len());
        let throttle = self.throttle.clone();
        let apply = move || {
            session.take(response, clock.wall_ms(), &throttle);
            session
        };
        match blocking(&*self.env.tasks, apply).await {
            Some(session) => session,
            None => {
                warn!(
                    leader = self.leader,
                    topics = sizes,
                    "what the leader sent was not appended: the threads are gone"
                );
                Session::default()
            }
        }
    }
}
