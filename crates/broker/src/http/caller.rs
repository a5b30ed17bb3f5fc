//! Who asks by HTTP, where `http.security.listener.name` has that asked: known as that listener would know them.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_env::task::blocking;
use chronik_metadata::Image;
use chronik_security::Principal;
use chronik_security::acl::Operation;
use chronik_security::sasl::{Mechanism, Refused, log_in};
use tokio::sync::Mutex;

use crate::access::Access;
use crate::network::{Known, Network};
use crate::origin::Origin;

/// Of one connection, which carries one request: no session outlives its credential.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) network: Arc<Network>,
    pub(super) origin: Origin,
    /// Held while a password is checked, which takes one of the threads that may block for milliseconds.
    pub(super) checking: Arc<Mutex<()>>,
}

/// What the header `Authorization` says.
struct Credentials {
    /// `None` of a token.
    user: Option<String>,
    secret: String,
}

impl Caller {
    /// # Errors
    /// It is not known, or may not describe the cluster.
    pub(super) async fn authorize(mut self, headers: &HeaderMap, image: Arc<Image>) -> Result<(), StatusCode> {
        let config = self.network.settings.config();
        if let Some(sasl) = config.listeners.get(self.origin.listener).and_then(|listener| listener.sasl.as_ref()) {
            let credentials = Credentials::of(headers).ok_or(StatusCode::UNAUTHORIZED)?;
            let Some(principal) = self.authenticate(sasl.mechanisms.clone(), credentials).await else {
                tokio::time::sleep(Duration::from_millis(sasl.failed_authentication_delay_ms)).await;
                return Err(StatusCode::UNAUTHORIZED);
            };
            self.origin.principal = Arc::new(principal);
        }
        let access = Access::new(&self.origin, config, image, &self.network.audit, ("GET /metrics", 0));
        match access.is_none_or(|access| access.on_cluster(Operation::Describe)) {
            true => Ok(()),
            false => Err(StatusCode::FORBIDDEN),
        }
    }

    /// By the first of the mechanisms that knows the caller.
    async fn authenticate(&self, mut mechanisms: Vec<Mechanism>, credentials: Credentials) -> Option<Principal> {
        let (Credentials { user, secret }, Origin { listener, peer, .. }) = (credentials, self.origin.clone());
        mechanisms.retain(|mechanism| (*mechanism == Mechanism::OAuthBearer) == user.is_none());
        if user.is_none() {
            self.network.identity_providers.look_for_key_of(listener, &secret).await;
        }
        let (network, turn) = (self.network.clone(), self.checking.clone().lock_owned().await);
        let check = move || {
            let (_turn, known, user) = (turn, Known::now(&network, listener), user.unwrap_or_default());
            let tries = mechanisms.into_iter().map(|mechanism| log_in(mechanism, &user, &secret, &known));
            let tell = |refused: &Refused| {
                network.audit.not_authenticated(peer.ip(), refused.claimed.as_ref(), &format!("HTTP, {refused}"));
            };
            tries.reduce(Result::or)?.inspect_err(tell).ok()
        };
        Some(blocking(&*self.network.env.tasks, check).await??.principal)
    }
}

impl Credentials {
    /// RFC 7617 and RFC 6750.
    fn of(headers: &HeaderMap) -> Option<Self> {
        let (scheme, said) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        match scheme.to_ascii_lowercase().as_str() {
            "bearer" => Some(Credentials { user: None, secret: said.trim().to_owned() }),
            "basic" => {
                let pair = String::from_utf8(BASE64.decode(said.trim()).ok()?).ok()?;
                let (user, password) = pair.split_once(':')?;
                Some(Credentials { user: Some(user.to_owned()), secret: password.to_owned() })
            }
            _ => None,
        }
    }
}
