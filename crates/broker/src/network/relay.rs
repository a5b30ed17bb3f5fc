//! Connections that carry the Kafka requests of an HTTP client. They are served like any other connection, so the same
//! ACLs, quotas and audit rules apply (decision 0062).

use std::io;
use std::sync::Arc;

use chronik_env::block::BlockPool;
use chronik_env::net::Stream;
use chronik_security::Principal;
use chronik_tls::ClientChain;

use super::Network;
use super::connection::Connection;
use super::connections::ConnectionAttempt;
use super::placement::Thread;
use crate::origin::Origin;
use crate::peers::RelayedClient;

/// The capacity in bytes of each direction of an in-memory connection.
const PIPE_BYTES: usize = 64 << 10;

/// Opens an in-memory connection to this broker on behalf of the authenticated `client`.
///
/// # Errors
///
/// Fails if the connection would exceed a connection limit.
pub(crate) fn connect_locally(network: &Arc<Network>, client: &Origin) -> io::Result<Box<dyn Stream>> {
    let (ip, listener) = (client.peer.ip().to_canonical(), client.listener);
    let attempt = ConnectionAttempt { ip, listener, is_inter_node: false, is_unauthenticated: false };
    let guard = network.connections.admit(attempt, &network.settings.config()).map_err(io::Error::other)?;
    let id = network.connections.next_id();
    let origin = Origin {
        principal: client.principal.clone(),
        arrival: network.arrivals.latest(),
        ..Origin::new(client.peer, client.local, listener, id)
    };
    let ((near, far), shared) = (tokio::io::duplex(PIPE_BYTES), network.clone());
    let served = async move {
        let mut connection =
            Connection::new(shared, Box::new(far), origin.clone(), BlockPool::default(), guard, Thread::Worker);
        connection.become_relay(origin);
        connection.serve(ClientChain::default()).await;
    };
    Thread::Worker.spawn(&*network.env.tasks, id, Box::pin(served));
    Ok(Box::new(near))
}

/// Returns the origin of the requests that follow a Relay request on the connection `node`.
pub(super) fn relayed_origin(network: &Network, node: &Origin, payload: &[u8]) -> Result<Origin, &'static str> {
    const INVALID: &str = "received an invalid relay request";
    let client = RelayedClient::decode(payload).ok_or(INVALID)?;
    let principal = Arc::new(Principal::parse(&client.principal).ok_or(INVALID)?);
    let config = network.settings.config();
    let for_clients = || config.listeners.iter().enumerate().filter(|(_, listener)| !listener.controller);
    let named = for_clients().find(|(_, listener)| listener.name == client.listener);
    let (listener, _) =
        named.or_else(|| for_clients().next()).ok_or("a dedicated controller does not serve relayed requests")?;
    Ok(Origin {
        principal,
        arrival: node.arrival,
        ..Origin::new(client.peer, node.local, listener, node.connection_id)
    })
}
