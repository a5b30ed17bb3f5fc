//! Opens authenticated connections to other nodes. The TLS and SASL settings come from this node's inter-node listener,
//! and the other nodes are assumed to use the same settings.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_config::{BrokerConfig, ClientAuth, HostPort, Listener, NodeCredentials, NodeListener};
use chronik_env::Env;
use chronik_env::net::Stream;
use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use chronik_security::Principal;
use chronik_security::sasl::ClientExchange;
use chronik_tls::{Connector, TlsError, TlsServer};
use tokio::time::timeout;

use super::connection::Connection;
use super::resolver::Resolver;
use crate::error::StartError;

/// Timeout for the TLS handshake and SASL authentication together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// SaslHandshake API version. Every Chronik node supports this version and `AUTHENTICATE_VERSION`, so neither is
/// negotiated.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 1;

/// Factory for outgoing connections to one inter-node listener.
pub(crate) struct Dialer {
    env: Env,
    resolver: Arc<Resolver>,
    listener: NodeListener,
    /// TLS connector, or `None` if the listener does not use TLS.
    tls: Option<Arc<ArcSwap<Connector>>>,
}

impl Dialer {
    /// Creates a dialer, which opens connections to other nodes on an inter-node listener.
    ///
    /// # Errors
    ///
    /// Fails if the keystore or truststore cannot be loaded, or if other nodes would treat this node's principal as a
    /// client instead of a cluster node.
    pub(super) fn new(
        env: &Env,
        config: &BrokerConfig,
        resolver: &Arc<Resolver>,
        node_listener: &NodeListener,
    ) -> Result<Arc<Self>, StartError> {
        let listener = &node_listener.config;
        let tls = listener.tls.as_ref().map(|tls| TlsServer::load(tls, &*env.disk)?.node_connector()).transpose();
        let tls = tls.map_err(|source| StartError::Tls { listener: listener.name.clone(), source })?;
        let dialer = Dialer {
            env: env.clone(),
            resolver: resolver.clone(),
            listener: node_listener.clone(),
            tls: tls.map(|tls| Arc::new(ArcSwap::from_pointee(tls))),
        };
        dialer.check_node_is_authorized(config, listener)?;
        Ok(Arc::new(dialer))
    }

    /// Returns the principal that other nodes authenticate this node as.
    ///
    /// # Errors
    ///
    /// Fails if no rule in `ssl.principal.mapping.rules` matches the subject of this node's certificate.
    pub(super) fn principal(&self, listener: &Listener) -> Result<Principal, StartError> {
        let tls = listener.tls.as_ref().filter(|tls| tls.client_auth != ClientAuth::None).zip(self.tls.as_ref());
        match (&self.listener.login, tls) {
            (Some(login), _) => Ok(Principal::user(login.user.clone())),
            (None, Some((tls, connector))) => {
                let subject = connector.load().subject().to_owned();
                tls.principals
                    .map_subject(&subject)
                    .map(Principal::user)
                    .ok_or(StartError::UnmappedNodeCertificate { subject })
            }
            (None, None) => Ok(Principal::anonymous()),
        }
    }

    /// Checks that other nodes will authorize this node for inter-node requests. If an authorizer denies access by
    /// default, this node's principal must be in `super.users`.
    fn check_node_is_authorized(&self, config: &BrokerConfig, listener: &Listener) -> Result<(), StartError> {
        let rules = config.authorizer.as_ref().filter(|_| !config.quorum.peers.is_empty());
        let Some(rules) = rules.filter(|rules| !rules.allow_everyone_if_no_acl_found) else { return Ok(()) };
        let principal = self.principal(listener)?;
        let name = listener.name.clone();
        match rules.super_users.contains(&principal) {
            true => Ok(()),
            false if principal == Principal::anonymous() => {
                Err(StartError::UnauthenticatedNodeListener { listener: name })
            }
            false => Err(StartError::NodeNotSuperUser { listener: name, principal: principal.to_string() }),
        }
    }

    /// Switches to the stores of `server` if this dialer connects to the listener with that name.
    pub(super) fn use_stores_of(&self, listener: &str, server: &TlsServer) -> Result<(), TlsError> {
        if let Some(current) = self.tls.as_ref().filter(|_| self.listener.config.name == listener) {
            current.store(Arc::new(server.node_connector()?));
        }
        Ok(())
    }

    /// Connects to a node and authenticates.
    ///
    /// # Errors
    ///
    /// Returns an error of kind `ConnectionRefused` if the port is closed, and other I/O errors for timeouts and for
    /// TLS or SASL failures.
    pub(super) async fn connect(&self, address: &HostPort) -> io::Result<Box<dyn Stream>> {
        let stream = self.resolver.connect(address).await?;
        timeout(HANDSHAKE_TIMEOUT, self.establish_session(stream, &address.host)).await?
    }

    async fn establish_session(&self, stream: Box<dyn Stream>, host: &str) -> io::Result<Box<dyn Stream>> {
        let stream = match self.tls.clone() {
            Some(tls) => {
                let clock = self.env.clock.clone();
                Connector::connect_while_trusted(stream, host, move || (tls.load_full(), clock.wall_ms())).await?
            }
            None => stream,
        };
        match &self.listener.login {
            Some(login) => self.authenticate(Connection::new(stream), login).await,
            None => Ok(stream),
        }
    }

    async fn authenticate(&self, mut connection: Connection, login: &NodeCredentials) -> io::Result<Box<dyn Stream>> {
        let NodeCredentials { mechanism, user, password } = login;
        let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.name()));
        let response = connection.send_request(&handshake, HANDSHAKE_VERSION, HANDSHAKE_TIMEOUT).await?;
        if response.error_code != ErrorCode::None.code() {
            return Err(io::Error::other(format!("the remote node does not accept SASL mechanism {mechanism}")));
        }
        let nonce = self.env.random.uuid().simple().to_string();
        let (mut token, mut exchange) = ClientExchange::begin(*mechanism, user, password.reveal(), &nonce);
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
            let response = connection.send_request(&request, AUTHENTICATE_VERSION, HANDSHAKE_TIMEOUT).await?;
            if response.error_code != ErrorCode::None.code() {
                let reason = response.error_message.as_deref().unwrap_or("no reason given");
                return Err(io::Error::other(format!(
                    "the remote node rejected SASL authentication as user {user}: {reason}"
                )));
            }
            match exchange.respond(&response.auth_bytes).map_err(io::Error::other)? {
                Some(next) => token = next,
                None => return Ok(connection.into_stream()),
            }
        }
    }
}
