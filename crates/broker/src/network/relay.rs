//! Connections that carry the Kafka requests of an HTTP client. They are served like any other connection, so the same
//! ACLs, quotas and audit rules apply (`docs/decisions/tools.md`).

use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use chronik_env::block::BlockPool;
use chronik_env::net::{BoxFuture, Stream};
use chronik_protocol::peer::PeerRequest;
use chronik_protocol::types::BrokerId;
use chronik_security::Principal;
use chronik_tls::ClientChain;

use super::Network;
use super::connection::Connection;
use super::connections::ConnectionAttempt;
use super::placement::Thread;
use crate::cluster::peers::RelayedClient;
use crate::context::origin::Origin;

/// The capacity in bytes of each direction of an in-memory connection.
const PIPE_BYTES: usize = 64 << 10;

/// The response to a Relay request, or the reason to close the connection.
type RelayResponse = BoxFuture<'static, Result<Bytes, String>>;

/// Opens an in-memory connection to this broker on behalf of the authenticated `client`.
///
/// # Errors
///
/// Fails if the connection would exceed a connection limit.
pub(crate) fn connect_locally(network: &Arc<Network>, client: &Origin) -> io::Result<Box<dyn Stream>> {
    let ip = client.peer.ip().to_canonical();
    let listener = client.listener;
    let attempt = ConnectionAttempt { ip, listener, is_inter_node: false, is_unauthenticated: false };
    let guard = network.connections.admit(attempt, &network.settings.config()).map_err(io::Error::other)?;
    let id = network.connections.next_id();
    let origin = Origin {
        principal: client.principal.clone(),
        arrival: network.arrivals.latest(),
        ..Origin::new(client.peer, client.local, listener, id)
    };
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let shared = network.clone();
    let thread = Thread::Worker(network.workers.initial(id));
    let served = async move {
        let mut connection =
            Connection::new(shared, Box::new(far), origin.clone(), BlockPool::default(), guard, thread);
        connection.become_relay(origin);
        connection.serve(ClientChain::default()).await;
    };
    thread.spawn(&*network.env.tasks, Box::pin(served));
    Ok(Box::new(near))
}

/// Returns the origin of the requests that follow a Relay request on the connection `node`, and the response. None of
/// those requests may start unless the response succeeds.
pub(super) fn accept_relay(
    network: &Arc<Network>,
    node: &Origin,
    request: PeerRequest,
) -> Result<(Origin, RelayResponse), &'static str> {
    const INVALID: &str = "received an invalid relay request";
    let client = RelayedClient::decode(&request.body).ok_or(INVALID)?;
    let principal = Arc::new(Principal::parse(&client.principal).ok_or(INVALID)?);
    let config = network.settings.config();
    let for_clients = || config.listeners.iter().enumerate().filter(|(_, listener)| !listener.controller);
    let named = for_clients().find(|(_, listener)| listener.name == client.listener);
    let (listener, _) =
        named.or_else(|| for_clients().next()).ok_or("a dedicated controller does not serve relayed requests")?;
    let origin = Origin {
        principal,
        arrival: node.arrival,
        ..Origin::new(client.peer, node.local, listener, node.connection_id)
    };

    let network = network.clone();
    let node = node.clone();
    let response: RelayResponse = Box::pin(async move {
        let payload = request.body.clone();
        let response = network.peers.serve(request, Weak::new()).await?;
        if !may_name_any_principal(&network, &node)
            && let Err(e) = network.peers.confirm_relay(BrokerId(client.node), payload).await
        {
            let reason = format!("broker {} did not confirm a relay request in its name: {e}", client.node);
            return Err(network.audit.log_refusal(&node, reason));
        }
        Ok(response)
    });
    Ok((origin, response))
}

/// Returns whether the connection has proved that it has the nodes' own credential or that of a super user, who can
/// set the password of any user. An anonymous connection has proved nothing, whatever its permissions are.
fn may_name_any_principal(network: &Network, node: &Origin) -> bool {
    let config = network.settings.config();
    let principal = &*node.principal;
    let is_super_user = config.authorizer.as_ref().is_some_and(|rules| rules.super_users.contains(principal));
    *principal != Principal::anonymous()
        && (is_super_user || network.peers.principal_on(&config, node.listener).as_ref() == Some(principal))
}
