//! Chooses the thread that serves a connection, so that Raft messages and heartbeats never wait behind clients
//! (`docs/decisions/quorum.md`), and so that all workers share the load (`docs/decisions/protocol.md`).

use std::sync::Arc;
use std::time::Duration;

use chronik_config::Listener;
use chronik_env::net::{BoxFuture, Incoming};
use chronik_env::task::Tasks;
use chronik_protocol::messages::{FetchRequest, OffsetCommitRequest, ProduceRequest};
use chronik_protocol::request::Request;
use chronik_protocol::{frame, peer};
use chronik_tls::NODE_ALPN;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::cluster::peers::NODE_CLIENT_ID;

/// Maximum time to wait for a connection's first bytes. A node sends them as soon as it has connected.
pub(super) const PEEK_TIMEOUT: Duration = Duration::from_millis(250);
/// Number of leading bytes that are inspected, which is enough for a node's TLS ClientHello.
const PEEK_BYTES: usize = 2048;
/// Maximum number of connections per second that start on the control thread, per listener. Any client can imitate the
/// first bytes of a node, so this limits the handshakes that it can add to that thread.
const MAX_NODE_CONNECTIONS_PER_SECOND: usize = 32;
/// The APIs that cause most of a worker's load.
const FREQUENT_APIS: [i16; 3] = [ProduceRequest::KEY, FetchRequest::KEY, OffsetCommitRequest::KEY];

/// A thread that serves connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Thread {
    /// The low-priority thread for the TLS and SASL handshakes of clients.
    Handshake,
    /// The worker with this index, which handles Kafka requests.
    Worker(usize),
    /// The thread that runs Raft and the controller, which handles inter-node requests.
    Control,
    /// A low-priority thread, which reads a very large request and writes its response.
    Bulk,
}

impl Thread {
    pub(super) fn spawn(self, tasks: &dyn Tasks, future: BoxFuture<'static, ()>) {
        match self {
            Thread::Handshake => tasks.spawn_handshake(future),
            Thread::Worker(index) => tasks.spawn_on(index, future),
            Thread::Control => tasks.spawn_control(future),
            Thread::Bulk => tasks.spawn_bulk(future),
        }
    }
}

/// For each worker, the number of its connections that were assigned for each of [`FREQUENT_APIS`].
///
/// The order of arrival alone would be unfair. A Java producer opens an idle connection before its busy one, so the
/// busy connections of producers that start one after another would use only every second worker.
pub(crate) struct Workers(Mutex<Vec<[usize; FREQUENT_APIS.len()]>>);

/// A connection's share in the load of a worker. Dropping this value releases it.
pub(super) struct WorkerAssignment {
    workers: Arc<Workers>,
    pub(super) index: usize,
    /// The index of the API in [`FREQUENT_APIS`].
    api: usize,
}

impl Workers {
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Arc::new(Workers(Mutex::new(vec![Default::default(); count])))
    }

    /// Returns the index of the worker that serves a connection until it has a [`WorkerAssignment`].
    pub(super) fn initial(&self, connection_id: u64) -> usize {
        connection_id as usize % self.0.lock().len()
    }

    /// Assigns a connection to the worker with the fewest connections for `api_key`, and then with the fewest in total.
    /// It stays on the worker `current` in a tie. Returns `None` if the API is not one of [`FREQUENT_APIS`].
    pub(super) fn assign(self: &Arc<Self>, api_key: i16, current: usize) -> Option<WorkerAssignment> {
        let api = FREQUENT_APIS.iter().position(|key| *key == api_key)?;
        let mut counts = self.0.lock();
        let load = |index: &usize| (counts[*index][api], counts[*index].iter().sum::<usize>(), *index != current);
        let index = (0..counts.len()).min_by_key(load)?;
        counts[index][api] += 1;
        Some(WorkerAssignment { workers: self.clone(), index, api })
    }
}

impl Drop for WorkerAssignment {
    fn drop(&mut self) {
        self.workers.0.lock()[self.index][self.api] -= 1;
    }
}

/// Returns whether a connection with these first bytes may carry inter-node requests.
fn has_node_marker(listener: &Listener, bytes: &[u8]) -> bool {
    match (&listener.tls, &listener.sasl) {
        (Some(_), _) => contains(bytes, NODE_ALPN),
        (None, Some(_)) => contains(bytes, NODE_CLIENT_ID.as_bytes()),
        (None, None) => bytes.get(4..).and_then(frame::api_key) == Some(peer::API_KEY),
    }
}

fn contains(bytes: &[u8], marker: &[u8]) -> bool {
    bytes.windows(marker.len()).any(|window| window == marker)
}

/// Waits for the first bytes, and returns whether they look like any connection of a node, including a follower's.
pub(super) async fn starts_like_node(listener: &Listener, incoming: &mut dyn Incoming) -> bool {
    let mut buffer = [0; PEEK_BYTES];
    let Ok(len) = incoming.peek(&mut buffer).await else { return false };
    has_node_marker(listener, &buffer[..len]) || contains(&buffer[..len], NODE_CLIENT_ID.as_bytes())
}

/// The detector of new connections from other nodes on one listener. A match selects only the first thread of the
/// connection, and grants no permission.
#[derive(Clone)]
pub(super) struct NodeDetector(Arc<Semaphore>);

impl NodeDetector {
    pub(super) fn new() -> Self {
        NodeDetector(Arc::new(Semaphore::new(MAX_NODE_CONNECTIONS_PER_SECOND)))
    }

    /// Returns whether `incoming` starts like a connection from a node and is within the rate limit.
    pub(super) async fn matches(&self, tasks: &dyn Tasks, listener: &Listener, incoming: &mut dyn Incoming) -> bool {
        let mut buffer = [0; PEEK_BYTES];
        let Ok(Ok(len)) = timeout(PEEK_TIMEOUT, incoming.peek(&mut buffer)).await else { return false };
        let is_node = has_node_marker(listener, &buffer[..len]);
        let Some(permit) = is_node.then(|| self.0.clone().try_acquire_owned().ok()).flatten() else { return false };
        tasks.spawn_control(Box::pin(async move {
            sleep(Duration::from_secs(1)).await;
            drop(permit);
        }));
        true
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::messages::MetadataRequest;

    use super::*;

    #[test]
    fn producers_and_consumers_each_use_all_workers_in_any_order_of_arrival() {
        let workers = Workers::new(4);
        let mut producers = Vec::new();
        let mut consumers = Vec::new();
        for _ in 0..4 {
            assert!(workers.assign(MetadataRequest::KEY, 1).is_none());
            producers.extend(workers.assign(ProduceRequest::KEY, 1));
            consumers.extend(workers.assign(FetchRequest::KEY, 1));
        }
        let indexes = |assignments: &[WorkerAssignment]| Vec::from_iter(assignments.iter().map(|each| each.index));
        assert_eq!(indexes(&producers), [1, 2, 0, 3]);
        assert_eq!(indexes(&consumers), [0, 3, 1, 2]);

        producers.remove(1);
        assert_eq!(workers.assign(ProduceRequest::KEY, 1).map(|assignment| assignment.index), Some(2));
    }
}
