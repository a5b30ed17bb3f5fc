//! Distinguishes a node whose process has exited from one that the network cuts off (`docs/decisions/failover.md`).
//!
//! When a process exits, the operating system closes both its port and the connections that it has opened. A firewall
//! that rejects packets imitates only the first, so both are required.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_config::HostPort;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::MetadataLog;
use chronik_protocol::Uuid;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{MAX_NODES, Peers};

/// Time without traffic after which the closing of a connection does not indicate an exit. A running node also closes
/// connections, when they are idle or a request times out, so this is shorter than every request timeout.
const MAX_SILENCE_BEFORE_CLOSE: Duration = Duration::from_secs(1);
/// Time for which an observation counts. It covers an election and a connection attempt that times out.
const MAX_EVIDENCE_AGE: Duration = Duration::from_secs(3);

/// A token that an incoming connection holds until it closes.
pub(crate) struct OpenConnection;

/// The evidence about other nodes' processes, by directory ID.
#[derive(Default)]
pub(super) struct ExitEvidence {
    /// The connection on which each node last announced itself. Every Raft connection starts with an announcement.
    announced_on: Mutex<HashMap<Uuid, Weak<OpenConnection>>>,
    /// The evidence since each node's last Poll request. A broker without a controller listener always polls all
    /// voters, so a new controller has this evidence too.
    pollers: Mutex<HashMap<Uuid, Poller>>,
}

#[derive(Clone, Default)]
struct Poller {
    /// The connection and the arrival time of the last Poll request.
    last_poll: Option<(Weak<OpenConnection>, Instant)>,
    /// The results of checking the broker's listeners. A running check holds a second reference.
    port: Arc<Mutex<PortEvidence>>,
}

/// The recent observations of a node's port.
#[derive(Default)]
pub(super) struct PortEvidence {
    /// When the node closed a busy connection. Each failed connection attempt renews this time unless it has expired.
    hung_up_at: Option<Instant>,
    /// When the last connection attempt ended, if it found the port closed.
    found_closed_at: Option<Instant>,
}

impl PortEvidence {
    pub(super) fn on_response(&mut self) {
        self.hung_up_at = None;
    }

    /// Records that the node has closed a connection on which it last sent data at `active_at`.
    pub(super) fn on_closed_by_peer(&mut self, active_at: Instant, now: Instant) {
        if now < active_at + MAX_SILENCE_BEFORE_CLOSE {
            self.hung_up_at = Some(now);
        }
    }

    /// Records the result of a connection attempt. `error` is `None` if it succeeded.
    pub(super) fn on_connect(&mut self, error: Option<ErrorKind>, now: Instant) {
        let has_hung_up = is_recent(self.hung_up_at, now);
        let is_closed = match error {
            Some(ErrorKind::ConnectionRefused) => true,
            // The address of a killed container disappears with its process.
            Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable) => has_hung_up,
            _ => false,
        };
        self.found_closed_at = is_closed.then_some(now);
        if is_closed && has_hung_up {
            self.hung_up_at = Some(now);
        }
    }

    fn is_closed(&self, now: Instant) -> bool {
        is_recent(self.found_closed_at, now)
    }
}

impl ExitEvidence {
    /// Records a Poll request, whose body is the sender's directory ID.
    pub(super) fn on_poll(&self, body: &[u8], connection: Weak<OpenConnection>) {
        let Ok(directory_id) = Uuid::from_slice(body) else { return };
        let mut pollers = self.pollers.lock();
        if pollers.len() > MAX_NODES {
            pollers.clear();
        }
        pollers.insert(directory_id, Poller { last_poll: Some((connection, Instant::now())), port: Arc::default() });
    }

    pub(super) fn on_announcement(&self, directory_id: Uuid, connection: Weak<OpenConnection>) {
        self.pollers.lock().remove(&directory_id);
        let mut announced_on = self.announced_on.lock();
        announced_on.retain(|_, other| other.strong_count() > 0 && !other.ptr_eq(&connection));
        announced_on.insert(directory_id, connection);
    }
}

impl Peers {
    /// Returns whether the process of a silent member has evidently exited.
    pub(super) fn has_exited(&self, member: &QuorumMember) -> bool {
        if self.exits.announced_on.lock().get(&member.directory_id.uuid()).is_some_and(|open| open.strong_count() > 0) {
            return false;
        }
        let address = self.address(member);
        if address.port == 0 {
            return self.check_broker_listeners(member);
        }
        self.links.lock().get(&address).is_some_and(|links| {
            // A process that restarts with an empty disk opens the port again.
            let is_replaced = links.status.connected_to.lock().is_some_and(|id| id != member.directory_id.uuid());
            is_replaced || links.status.port.lock().is_closed(Instant::now())
        })
    }

    /// Returns whether the last check found a broker's listeners closed, and starts the next check unless the broker is
    /// fenced. A check sends no data, so it needs no credentials.
    fn check_broker_listeners(&self, member: &QuorumMember) -> bool {
        let poller = self.exits.pollers.lock().entry(member.directory_id.uuid()).or_default().clone();
        let evidence = poller.port;
        if let Some((connection, polled_at)) = poller.last_poll {
            if connection.strong_count() > 0 {
                return false;
            }
            evidence.lock().on_closed_by_peer(polled_at, Instant::now());
        }

        let image = self.log.load_full().map(|log| log.image()).unwrap_or_default();
        let Some(broker) = image.broker(member.node_id()).filter(|broker| !broker.fenced) else {
            // A fenced broker has no session to lose, so the last result stands until the broker makes contact.
            return evidence.lock().found_closed_at.is_some();
        };
        let is_closed = evidence.lock().is_closed(Instant::now());
        let is_running = Arc::strong_count(&evidence) > 2;
        if !is_running {
            let endpoints = broker.endpoints.clone();
            let resolver = self.resolver.clone();
            self.env.tasks.spawn_control(Box::pin(async move {
                let mut errors = Vec::new();
                for endpoint in endpoints.iter() {
                    let Ok(port) = u16::try_from(endpoint.port) else { continue };
                    match resolver.connect(&HostPort { host: endpoint.host.clone(), port }).await {
                        Ok(_) => return evidence.lock().on_connect(None, Instant::now()),
                        Err(error) => errors.push(error.kind()),
                    }
                }
                evidence.lock().on_connect(combine_errors(&errors), Instant::now());
            }));
        }
        is_closed
    }
}

/// Combines the connection errors of a broker's listeners. One refusal is not enough, because an address for clients,
/// such as `localhost`, may lead elsewhere from this node. Any other error counts as a missing host, because the DNS
/// name of a killed container disappears too.
fn combine_errors(errors: &[ErrorKind]) -> Option<ErrorKind> {
    match errors.iter().all(|kind| *kind == ErrorKind::ConnectionRefused) {
        true => errors.first().copied(),
        false => Some(ErrorKind::HostUnreachable),
    }
}

fn is_recent(observed_at: Option<Instant>, now: Instant) -> bool {
    observed_at.is_some_and(|at| now < at + MAX_EVIDENCE_AGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a port counts as closed after these events, in seconds since the node's last response.
    fn is_closed_after(hang_up: u64, timeouts: &[u64]) -> bool {
        let start = Instant::now();
        let mut now = start + Duration::from_secs(hang_up);
        let mut port = PortEvidence::default();
        port.on_closed_by_peer(start, now);
        for seconds in timeouts {
            now = start + Duration::from_secs(*seconds);
            port.on_connect(Some(ErrorKind::TimedOut), now);
        }
        port.is_closed(now)
    }

    #[test]
    fn timeouts_indicate_an_exit_only_right_after_a_busy_connection_closes() {
        assert!(is_closed_after(0, &[2]));
        assert!(is_closed_after(0, &[2, 3, 4, 5, 6]));
        assert!(!is_closed_after(0, &[10, 11]), "the node may have restarted");
        assert!(!is_closed_after(0, &[1, 10]), "the node may have restarted");
        assert!(!is_closed_after(4, &[5]), "the connection was idle");
    }

    #[test]
    fn refusal_expires() {
        let now = Instant::now();
        let mut port = PortEvidence::default();
        port.on_connect(Some(ErrorKind::ConnectionRefused), now);
        assert!(port.is_closed(now));
        assert!(!port.is_closed(now + MAX_EVIDENCE_AGE));
    }

    #[test]
    fn refusal_counts_only_if_all_listeners_refuse() {
        let now = Instant::now();
        for other in [ErrorKind::ConnectionRefused, ErrorKind::TimedOut, ErrorKind::AddrNotAvailable] {
            let mut port = PortEvidence::default();
            port.on_connect(combine_errors(&[ErrorKind::ConnectionRefused, other]), now);
            assert_eq!(port.is_closed(now), other == ErrorKind::ConnectionRefused);
        }
    }
}
