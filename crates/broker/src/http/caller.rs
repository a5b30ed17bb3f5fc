//! Authentication and authorization of HTTP clients. If `http.security.listener.name` is set, clients authenticate with
//! the credentials that the named Kafka listener accepts.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_security::Principal;
use chronik_security::acl::Operation;
use chronik_security::sasl::{Mechanism, SaslError, verify_credentials};
use tokio::sync::Mutex;

use crate::authorization::Access;
use crate::network::{ListenerAccounts, Network};
use crate::origin::Origin;

/// The client of one HTTP connection that requires authentication. The connection carries a single request, so a
/// revoked credential cannot keep working on it.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) network: Arc<Network>,
    pub(super) origin: Origin,
    /// The lock that serializes credential checks, each of which can occupy a blocking thread for milliseconds.
    pub(super) auth_lock: Arc<Mutex<()>>,
}

/// The credentials in an HTTP `Authorization` header.
struct Credentials {
    /// The user name for Basic authentication, or `None` for a bearer token.
    user: Option<String>,
    secret: String,
}

impl Caller {
    /// Authenticates the client and checks that it has Describe permission on the cluster. `request` names the endpoint
    /// in the audit log.
    ///
    /// # Errors
    ///
    /// Returns 401 if the credentials are missing or invalid, and 403 if the permission is denied.
    pub(super) async fn authorize(
        mut self,
        headers: &HeaderMap,
        image: Arc<Image>,
        request: &'static str,
    ) -> Result<(), StatusCode> {
        let config = self.network.settings.config();
        if let Some(sasl) = config.listeners.get(self.origin.listener).and_then(|listener| listener.sasl.as_ref()) {
            let credentials = Credentials::from_headers(headers).ok_or(StatusCode::UNAUTHORIZED)?;
            let Some(principal) = self.authenticate(sasl.mechanisms.clone(), credentials).await else {
                tokio::time::sleep(Duration::from_millis(sasl.failed_authentication_delay_ms)).await;
                return Err(StatusCode::UNAUTHORIZED);
            };
            self.origin.principal = Arc::new(principal);
        }
        let access = Access::new(&self.origin, config, image, &self.network.audit, (request, 0));
        match access.is_none_or(|access| access.authorize_cluster(Operation::Describe)) {
            true => Ok(()),
            false => Err(StatusCode::FORBIDDEN),
        }
    }

    /// Checks the HTTP client's credentials against the SASL mechanisms of the listener named in
    /// `http.security.listener.name`, and returns the principal from the first mechanism that accepts them.
    async fn authenticate(&self, mut mechanisms: Vec<Mechanism>, credentials: Credentials) -> Option<Principal> {
        let (Credentials { user, secret }, Origin { listener, peer, .. }) = (credentials, self.origin.clone());
        mechanisms.retain(|mechanism| (*mechanism == Mechanism::OAuthBearer) == user.is_none());
        if user.is_none() {
            self.network.identity_providers.refresh_if_key_unknown(listener, &secret).await;
        }
        let (network, lock) = (self.network.clone(), self.auth_lock.clone().lock_owned().await);
        let check = move || {
            let (_lock, accounts, user) =
                (lock, ListenerAccounts::current(&network, listener), user.unwrap_or_default());
            let attempts =
                mechanisms.into_iter().map(|mechanism| verify_credentials(mechanism, &user, &secret, &accounts));
            let audit_failure = |error: &SaslError| {
                network.audit.log_authentication_failure(
                    peer.ip(),
                    error.claimed.as_ref(),
                    &format!("HTTP authentication failed: {error}"),
                );
            };
            attempts.reduce(Result::or)?.inspect_err(audit_failure).ok()
        };
        Some(blocking(&*self.network.env.tasks, check).await??.principal)
    }
}

impl Credentials {
    /// Parses a Basic (RFC 7617) or Bearer (RFC 6750) `Authorization` header. Returns `None` if it is missing or
    /// malformed.
    fn from_headers(headers: &HeaderMap) -> Option<Self> {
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
