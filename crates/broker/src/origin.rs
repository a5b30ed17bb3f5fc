//! The connection and principal that a request came from.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use chronik_security::Principal;

/// The addresses, listener and authenticated identity of a client connection.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) peer: SocketAddr,
    /// The local address that the client connected to.
    pub(crate) local: SocketAddr,
    /// The authenticated principal, or the anonymous principal if the connection is unauthenticated.
    pub(crate) principal: Arc<Principal>,
    /// Whether the client authenticated with a delegation token.
    pub(crate) is_delegated: bool,
    /// This node's own principal on the listener. It is set only for TLS connections to an inter-node listener, and is
    /// used to recognize other nodes by their certificates.
    pub(crate) own_principal: Option<Arc<Principal>>,
    /// Index of the listener in the broker configuration.
    pub(crate) listener: usize,
    /// Connection ID, unique within this broker process.
    pub(crate) connection_id: u64,
    /// Whether the handler of this connection's most recently started request is suspended and has not applied its
    /// changes yet. The next pipelined request must not start while this is set.
    pub(crate) has_pending_effects: Arc<AtomicBool>,
}

impl Origin {
    /// Creates the client details (addresses, listener and principal) of a new connection. The principal is anonymous
    /// until the client authenticates.
    pub(crate) fn new(peer: SocketAddr, local: SocketAddr, listener: usize, connection_id: u64) -> Self {
        let principal = Arc::new(Principal::anonymous());
        Origin {
            peer,
            local,
            principal,
            is_delegated: false,
            own_principal: None,
            listener,
            connection_id,
            has_pending_effects: Arc::default(),
        }
    }
}
