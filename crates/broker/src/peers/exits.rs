//! Distinguishes a node whose process has exited from one that the network cuts off (decision 0067).
//!
//! When a process exits, the operating system closes both its port and the connections that it has opened. A firewall
//! that rejects packets imitates only the first, so both are required.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use chronik_config::HostPort;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::Uuid;
use chronik_quorum::MetadataLog;
use parking_lot::Mutex;

use super::Peers;

/// A token that an incoming connection holds until it closes.
pub(crate) struct OpenConnection;

/// The evidence about other nodes' processes, by directory ID.
#[derive(Default)]
pub(super) struct ExitEvidence {
    /// The connection on which each node last announced itself. Every Raft connection starts with an announcement.
    announced_on: Mutex<HashMap<Uuid, Weak<OpenConnection>>>,
    /// For silent brokers without a controller listener, whether their other listeners refuse connections. A running
    /// check holds a second reference.
    refusals: Mutex<HashMap<Uuid, Arc<AtomicBool>>>,
}

impl ExitEvidence {
    pub(super) fn on_announcement(&self, directory_id: Uuid, connection: Weak<OpenConnection>) {
        self.refusals.lock().remove(&directory_id);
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
            is_replaced || links.status.is_refused.load(Ordering::Relaxed)
        })
    }

    /// Returns whether a broker's listeners refused the last check, and starts the next check unless the broker is
    /// fenced. A check sends no data, so it needs no credentials.
    fn check_broker_listeners(&self, member: &QuorumMember) -> bool {
        let is_refused = self.exits.refusals.lock().entry(member.directory_id.uuid()).or_default().clone();
        let was_refused = is_refused.load(Ordering::Relaxed);
        let is_running = Arc::strong_count(&is_refused) > 2;
        let image = self.log.load_full().map(|log| log.image()).unwrap_or_default();
        if let Some(broker) = image.broker(member.node_id()).filter(|broker| !broker.fenced && !is_running) {
            let endpoints = broker.endpoints.clone();
            let resolver = self.resolver.clone();
            self.env.tasks.spawn_control(Box::pin(async move {
                let mut has_refusal = false;
                for endpoint in endpoints.iter() {
                    let Ok(port) = u16::try_from(endpoint.port) else { continue };
                    match resolver.connect(&HostPort { host: endpoint.host.clone(), port }).await {
                        Ok(_) => return is_refused.store(false, Ordering::Relaxed),
                        Err(error) => has_refusal |= error.kind() == io::ErrorKind::ConnectionRefused,
                    }
                }
                is_refused.store(has_refusal, Ordering::Relaxed);
            }));
        }
        was_refused
    }
}
