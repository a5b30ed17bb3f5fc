//! Authentication and authorization of HTTP clients. They use the credentials that a Kafka listener accepts, and have
//! the permissions and quotas of a Kafka client with the same principal.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_env::net::Stream;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_protocol::types::BrokerId;
use chronik_security::Principal;
use chronik_security::acl::{Operation, ResourceType};
use chronik_security::sasl::{Accounts, Mechanism, SaslError, VerifiedCredential, verify_credentials};
use chronik_tls::ClientChain;
use parking_lot::Mutex;

use crate::access::authorization::Access;
use crate::cluster::peers::RelayedClient;
use crate::context::origin::Origin;
use crate::limits::quotas::{QuotaClient, QuotaType};
use crate::network::{self, ListenerAccounts, Network};

/// One HTTP connection. Every request has it as an extension.
#[derive(Clone)]
pub struct HttpConnection {
    pub(super) network: Arc<Network>,
    /// The addresses, the listener whose users apply, and the principal of the client certificate if there is one.
    pub(super) origin: Origin,
    pub(super) chain: Arc<Mutex<ClientChain>>,
    /// The lock that serializes credential checks, each of which can occupy a blocking thread for milliseconds.
    pub(super) check_lock: Arc<tokio::sync::Mutex<()>>,
}

/// The credentials of an HTTP client.
pub struct Credentials {
    /// The user name, or `None` for a bearer token.
    pub user: Option<String>,
    /// The password or the token.
    pub secret: String,
}

/// The reason that an HTTP client was not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The listener requires SASL, and the request has no credentials.
    #[error("authentication is required: send a password (Basic) or a token (Bearer), or log in")]
    Missing,
    /// The listener does not accept the credentials.
    #[error("the user name, password, token or certificate is not valid")]
    Invalid,
}

/// What an HTTP client has proved about its identity. It can outlive the connection, as in a login session.
#[derive(Clone)]
pub struct Login {
    principal: Arc<Principal>,
    /// The SASL credential, or `None` if the connection itself determines the principal.
    proof: Option<VerifiedCredential>,
    /// The monotonic time in milliseconds at which a Kafka client would have to authenticate again (KIP-368).
    expires_ms: Option<u64>,
}

/// An authenticated HTTP client on one connection.
#[derive(Clone)]
pub struct Caller {
    connection: HttpConnection,
    login: Login,
}

/// The permissions of a [`Caller`] in one metadata image.
pub struct Permissions(Option<Arc<Access>>);

impl HttpConnection {
    /// Returns whether the connection uses TLS.
    pub fn has_tls(&self) -> bool {
        let config = self.network.settings.config();
        config.http_security_listener.is_some_and(|index| config.listeners[index].tls.is_some())
    }

    /// Returns the SASL mechanisms with which clients authenticate. If there are none, they need no password or token.
    pub fn mechanisms(&self) -> Vec<Mechanism> {
        self.accounts().sasl().map(|sasl| sasl.mechanisms.clone()).unwrap_or_default()
    }

    /// Authenticates the client. `credentials` are ignored if the listener does not use SASL.
    ///
    /// # Errors
    ///
    /// Fails if the credentials are missing or invalid.
    pub async fn authenticate(&self, credentials: Option<Credentials>) -> Result<Caller, AuthError> {
        let Some(delay_ms) = self.accounts().sasl().map(|sasl| sasl.failed_authentication_delay_ms) else {
            let login = Login { principal: self.origin.principal.clone(), proof: None, expires_ms: None };
            return self.resume(login).ok_or(AuthError::Invalid);
        };
        let credentials = credentials.ok_or(AuthError::Missing)?;
        let user = credentials.user.clone();
        let verify = self.verify(credentials);
        let login = match user {
            Some(user) => {
                self.network.connections.passwords.in_turn(self.origin.peer.ip(), user.as_bytes(), verify).await
            }
            None => verify.await,
        };
        match login {
            Some(login) => self.resume(login).ok_or(AuthError::Invalid),
            None => {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                Err(AuthError::Invalid)
            }
        }
    }

    /// Continues an earlier login on this connection. Returns `None` if its credential is no longer valid.
    pub fn resume(&self, login: Login) -> Option<Caller> {
        let origin = Origin { principal: login.principal.clone(), ..self.origin.clone() };
        Some(Caller { connection: HttpConnection { origin, ..self.clone() }, login }).filter(Caller::is_valid)
    }

    /// Returns the login from the first mechanism of the listener that accepts the credentials.
    async fn verify(&self, Credentials { user, secret }: Credentials) -> Option<Login> {
        let mut mechanisms = self.mechanisms();
        mechanisms.retain(|mechanism| (*mechanism == Mechanism::OAuthBearer) == user.is_none());
        if user.is_none() {
            self.network.identity_providers.refresh_if_key_unknown(self.origin.listener, &secret).await;
        }
        let connection = self.clone();
        let lock = self.check_lock.clone().lock_owned().await;
        // The job also charges and audits a failure, because the client can cancel this future by disconnecting.
        let check = move || {
            let _lock = lock;
            let accounts = connection.accounts();
            let user = user.unwrap_or_default();
            let HttpConnection { network, origin, .. } = &connection;
            let attempt = |mechanism| {
                let verified = verify_credentials(mechanism, &user, &secret, &accounts)?;
                let lifetime_ms = accounts.lifetime_ms(mechanism, &verified.proof);
                let expires_ms = lifetime_ms.map(|ms| network.env.clock.monotonic_ms().saturating_add(ms));
                Ok(Login { principal: Arc::new(verified.principal), proof: Some(verified.proof), expires_ms })
            };
            let record_failure = |error: &SaslError| {
                network.connections.passwords.charge(origin.peer.ip());
                let reason = format!("HTTP authentication failed: {error}");
                network.audit.log_authentication_failure(origin.peer.ip(), error.claimed.as_ref(), &reason);
            };
            mechanisms.into_iter().map(attempt).reduce(Result::or)?.inspect_err(record_failure).ok()
        };
        blocking(&*self.network.env.tasks, check).await?
    }

    fn accounts(&self) -> ListenerAccounts<'_> {
        ListenerAccounts::current(&self.network, self.origin.listener)
    }
}

impl Login {
    /// Returns the authenticated principal.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }
}

impl Caller {
    /// Returns the caller's identity.
    pub fn login(&self) -> &Login {
        &self.login
    }

    /// Returns the caller's IP address, to which the hosts of ACLs apply.
    pub fn ip(&self) -> IpAddr {
        self.connection.origin.peer.ip().to_canonical()
    }

    /// Returns false once the caller's password, token or certificate has expired or been revoked
    /// (`docs/decisions/security.md`).
    pub fn is_valid(&self) -> bool {
        let HttpConnection { network, origin, chain, .. } = &self.connection;
        let clock = &network.env.clock;
        self.login.expires_ms.is_none_or(|expires_ms| clock.monotonic_ms() < expires_ms)
            && self.login.proof.as_ref().is_none_or(|proof| self.connection.accounts().is_still_valid(proof))
            && network.tls.recheck(origin.listener, &mut chain.lock(), clock.wall_ms()).is_ok()
    }

    /// Returns the caller's permissions under the ACLs in `image`. `request` names the endpoint in the audit log.
    pub fn permissions(&self, image: Arc<Image>, request: &'static str) -> Permissions {
        let HttpConnection { network, origin, .. } = &self.connection;
        Permissions(Access::new(origin, network.settings.config(), image, &network.audit, (request, 0)))
    }

    /// Charges thread time to the caller's `request_percentage` quota, and returns for how long it is throttled.
    pub fn charge_time(&self, image: &Image, client_id: &str, time: Duration) -> Duration {
        let network = &self.connection.network;
        let client = QuotaClient { user: &self.login.principal.name, client_id };
        let now_ms = network.env.clock.monotonic_ms() as i64;
        let percent = 100.0 * time.as_secs_f64();
        let throttle_ms = network.quotas.charge(image.quotas(), QuotaType::Request, client, now_ms, percent);
        Duration::from_millis(throttle_ms.max(0) as u64)
    }

    /// Opens a connection on which the broker `node` serves Kafka requests as if the caller had sent them. The
    /// connection needs no TLS or SASL, and it does not end with the caller's credential.
    ///
    /// # Errors
    ///
    /// Fails if the broker cannot be reached, or if a connection limit is exceeded.
    pub async fn connect(&self, node: BrokerId) -> io::Result<Box<dyn Stream>> {
        let HttpConnection { network, origin, .. } = &self.connection;
        if node == network.settings.node_id() {
            return network::connect_locally(network, origin);
        }
        let listener = network.settings.config().listeners[origin.listener].name.clone();
        let client = RelayedClient {
            principal: origin.principal.to_string(),
            peer: origin.peer,
            listener,
            node: network.settings.node_id().0,
            nonce: network.env.random.next_u64(),
        };
        network.peers.relay(node, &client).await
    }
}

impl Permissions {
    /// Returns whether the operation is allowed, without auditing a denial. Use it to filter listings.
    pub fn allows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.0.as_ref().is_none_or(|access| access.is_allowed(operation, resource_type, name))
    }

    /// Returns whether the operation is allowed, and writes an audit event if it is denied.
    pub fn authorize(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.0.as_ref().is_none_or(|access| access.authorize(operation, resource_type, name))
    }
}

impl Credentials {
    /// Parses a Basic (RFC 7617) or Bearer (RFC 6750) `Authorization` header. Returns `None` if it is missing or
    /// malformed.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let (scheme, value) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        match scheme.to_ascii_lowercase().as_str() {
            "bearer" => Some(Credentials { user: None, secret: value.trim().to_owned() }),
            "basic" => {
                let pair = String::from_utf8(BASE64.decode(value.trim()).ok()?).ok()?;
                let (user, password) = pair.split_once(':')?;
                Some(Credentials { user: Some(user.to_owned()), secret: password.to_owned() })
            }
            _ => None,
        }
    }
}
