//! Where a request came from.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use chronik_security::Principal;

#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) peer: SocketAddr,
    /// The address of ours that the client reached.
    pub(crate) local: SocketAddr,
    /// Who the client is, as far as the listener asks.
    pub(crate) principal: Arc<Principal>,
    /// Whether it is that by a delegation token.
    pub(crate) is_delegated: bool,
    /// Who this node is itself, where the client is known by its certificate as nodes are.
    pub(crate) own_principal: Option<Arc<Principal>>,
    /// The index of the listener in the configuration.
    pub(crate) listener: usize,
    /// Unique among the connections of this broker's life.
    pub(crate) connection_id: u64,
    /// Whether the request begun last has yet to take effect: it let others have their turn.
    pub(crate) is_beginning: Arc<AtomicBool>,
}

impl Origin {
    /// Of a connection whose client has said nothing yet.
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
            is_beginning: Arc::default(),
        }
    }
}
