//! Chooses the thread that serves a connection, so that Raft messages and heartbeats never wait behind clients
//! (`docs/decisions/quorum.md`).

use std::sync::Arc;
use std::time::Duration;

use chronik_config::Listener;
use chronik_env::net::{BoxFuture, Incoming};
use chronik_env::task::Tasks;
use chronik_protocol::{frame, peer};
use chronik_tls::NODE_ALPN;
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

/// A thread that serves connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Thread {
    /// The low-priority thread for the TLS and SASL handshakes of clients.
    Handshake,
    /// The connection's worker, which handles Kafka requests.
    Worker,
    /// The thread that runs Raft and the controller, which handles inter-node requests.
    Control,
    /// A low-priority thread, which reads a very large request and writes its response.
    Bulk,
}

impl Thread {
    pub(super) fn spawn(self, tasks: &dyn Tasks, connection_id: u64, future: BoxFuture<'static, ()>) {
        match self {
            Thread::Handshake => tasks.spawn_handshake(future),
            Thread::Worker => tasks.spawn_on(connection_id as usize, future),
            Thread::Control => tasks.spawn_control(future),
            Thread::Bulk => tasks.spawn_bulk(future),
        }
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
