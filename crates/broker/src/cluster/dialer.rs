//! The way to other nodes, by a listener that they have for each other, as it is set here. They are taken to have the same.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_config::{BrokerConfig, ClientAuth, HostPort, Listener, NodeListener, NodeLogin};
use chronik_env::Env;
use chronik_env::net::Stream;
use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use chronik_security::Principal;
use chronik_security::sasl::ClientExchange;
use chronik_tls::{Connector, TlsError};
use tokio::time::timeout;

use super::connection::Connection;
use crate::error::StartError;

/// How long a connection may take to be made.
const CONNECT: Duration = Duration::from_secs(1);
/// How long it may take after that until both sides know each other.
const INTRODUCE: Duration = Duration::from_secs(5);
/// All nodes know these.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 1;

pub(crate) struct Dialer {
    env: Env,
    listener: NodeListener,
    /// There where that speaks TLS.
    tls: Option<Arc<ArcSwap<Connector>>>,
}

impl Dialer {
    /// # Errors
    /// The keystore or truststore cannot be used, or the other nodes would have this one for a client.
    pub(super) fn new(env: &Env, config: &BrokerConfig, by: &NodeListener) -> Result<Arc<Self>, StartError> {
        let listener = &config.listeners[by.index];
        let tls = connector(env, listener);
        let tls = tls.map_err(|source| StartError::Tls { listener: listener.name.clone(), source })?;
        let dialer =
            Dialer { env: env.clone(), listener: by.clone(), tls: tls.map(|tls| Arc::new(ArcSwap::from_pointee(tls))) };
        dialer.check_rights(config, listener)?;
        Ok(Arc::new(dialer))
    }

    /// Whom other nodes take this one for.
    ///
    /// # Errors
    /// No rule makes a name of its certificate.
    pub(super) fn principal(&self, listener: &Listener) -> Result<Principal, StartError> {
        let tls = listener.tls.as_ref().filter(|tls| tls.client_auth != ClientAuth::None).zip(self.tls.as_ref());
        match (&self.listener.login, tls) {
            (Some(login), _) => Ok(Principal::user(login.user.clone())),
            (None, Some((tls, connector))) => {
                let subject = connector.load().subject().to_owned();
                tls.principals.user(&subject).map(Principal::user).ok_or(StartError::UnmappedNode { subject })
            }
            (None, None) => Ok(Principal::anonymous()),
        }
    }

    /// Refuses settings with which other nodes would have this one for a client.
    fn check_rights(&self, config: &BrokerConfig, listener: &Listener) -> Result<(), StartError> {
        let rules = config.authorizer.as_ref().filter(|_| !config.quorum.peers.is_empty());
        let Some(rules) = rules.filter(|rules| !rules.allow_everyone_if_no_acl_found) else { return Ok(()) };
        let principal = self.principal(listener)?;
        let name = listener.name.clone();
        match rules.super_users.contains(&principal) {
            true => Ok(()),
            false if principal == Principal::anonymous() => Err(StartError::AnonymousNodes { listener: name }),
            false => Err(StartError::OrdinaryNode { listener: name, principal: principal.to_string() }),
        }
    }

    /// Shows the certificate that `config` has now on connections to come, and ends those to nodes that it trusts no more.
    ///
    /// # Errors
    /// It cannot be used; the one before stays in use.
    pub(super) fn renew(&self, config: &BrokerConfig) -> Result<(), TlsError> {
        let tls = connector(&self.env, &config.listeners[self.listener.index])?;
        if let Some((current, renewed)) = self.tls.as_ref().zip(tls) {
            current.store(Arc::new(renewed));
        }
        Ok(())
    }

    /// Looks the address up at each time: a host may have moved.
    ///
    /// # Errors
    /// Of the kind `ConnectionRefused` where the port is closed.
    pub(super) async fn connect(&self, address: &HostPort) -> io::Result<Box<dyn Stream>> {
        let stream = within(CONNECT, reach(&self.env, address)).await?;
        within(INTRODUCE, self.introduce(stream, &address.host)).await
    }

    async fn introduce(&self, stream: Box<dyn Stream>, host: &str) -> io::Result<Box<dyn Stream>> {
        let stream = match self.tls.clone() {
            Some(tls) => {
                let clock = self.env.clock.clone();
                Connector::connect_while_trusted(stream, host, move || (tls.load_full(), clock.wall_ms())).await?
            }
            None => stream,
        };
        match &self.listener.login {
            Some(login) => self.log_in(Connection::new(stream), login).await,
            None => Ok(stream),
        }
    }

    async fn log_in(&self, mut connection: Connection, login: &NodeLogin) -> io::Result<Box<dyn Stream>> {
        let NodeLogin { mechanism, user, password } = login;
        let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.name()));
        let answer = connection.ask(&handshake, HANDSHAKE_VERSION, INTRODUCE).await?;
        if answer.error_code != ErrorCode::None.code() {
            return Err(io::Error::other(format!("another node does not take {mechanism}")));
        }
        let nonce = self.env.random.uuid().simple().to_string();
        let (mut token, mut exchange) = ClientExchange::begin(*mechanism, user, password.reveal(), &nonce);
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
            let answer = connection.ask(&request, AUTHENTICATE_VERSION, INTRODUCE).await?;
            if answer.error_code != ErrorCode::None.code() {
                let reason = answer.error_message.as_deref().unwrap_or("no reason given");
                return Err(io::Error::other(format!("another node does not let {user} in: {reason}")));
            }
            match exchange.answer(&answer.auth_bytes).map_err(io::Error::other)? {
                Some(next) => token = next,
                None => return Ok(connection.into_stream()),
            }
        }
    }
}

/// A connection to the first address of a host that takes one.
pub(crate) async fn reach(env: &Env, address: &HostPort) -> io::Result<Box<dyn Stream>> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in env.net.resolve(&address.host, address.port).await? {
        match env.net.connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn connector(env: &Env, listener: &Listener) -> Result<Option<Connector>, TlsError> {
    listener.tls.as_ref().map(|tls| Connector::for_nodes(tls, &*env.disk)).transpose()
}

pub(super) async fn within<T>(patience: Duration, done: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(patience, done).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
