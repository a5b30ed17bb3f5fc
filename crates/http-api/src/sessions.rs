//! Login sessions for browsers. A session exists only in the memory of one node, and ends with the credential that
//! started it (`docs/decisions/security.md`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_broker::{Caller, Gateway, HttpConnection, Limit, Login};
use chronik_env::random::Random;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::BASE_PATH;
use crate::error::{Error, Result};

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The maximum number of sessions on a node. A further login ends the oldest one of the principal that has the most.
const MAX_SESSIONS: usize = 4096;
/// The header in which a browser repeats [`Session::csrf_token`].
const CSRF_HEADER: &str = "x-csrf-token";

/// One login.
pub(crate) struct Session {
    login: Login,
    /// The token that every change must carry. Another website cannot read it, unlike the cookie, which it can send.
    pub(crate) csrf_token: String,
    started: Instant,
    has_ended: AtomicBool,
}

/// The sessions by the SHA-256 hash of their cookie, so that the time of a lookup reveals nothing about a cookie.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<[u8; 32], Arc<Session>>>);

impl Session {
    pub(crate) fn is_active(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed) && self.started.elapsed() < SESSION_LIFETIME
    }

    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    pub(crate) fn check_csrf_token(&self, headers: &HeaderMap) -> Result<()> {
        let sent = headers.get(CSRF_HEADER).map(|value| value.as_bytes()).unwrap_or_default();
        let message = "a change within a session needs the session's csrf_token in the X-CSRF-Token header";
        bool::from(sent.ct_eq(self.csrf_token.as_bytes())).then_some(()).ok_or_else(|| Error::forbidden(message))
    }
}

impl Sessions {
    /// Starts a session, and returns it with the value of its cookie.
    pub(crate) fn start(&self, gateway: &Gateway, login: Login) -> (Arc<Session>, String) {
        // The node's own RNG can be seeded for a simulation, and its outputs are visible in topic IDs.
        let [cookie, csrf_token] = [(); 2].map(|()| URL_SAFE_NO_PAD.encode(Random::from_os().bytes(24)));
        self.remove_expired();
        let mut sessions = self.0.lock();
        if sessions.len() >= MAX_SESSIONS {
            let mut by_principal = BTreeMap::<String, Vec<&Arc<Session>>>::new();
            for session in sessions.values() {
                by_principal.entry(session.login.principal().to_string()).or_default().push(session);
            }
            let most = by_principal.into_values().max_by_key(Vec::len).unwrap_or_default();
            if let Some(oldest) = most.into_iter().min_by_key(|session| session.started) {
                oldest.end();
                gateway.record_limit_hit(Limit::ConsoleSessions);
            }
        }
        let session = Arc::new(Session { login, csrf_token, started: Instant::now(), has_ended: false.into() });
        sessions.insert(Sha256::digest(&cookie).into(), session.clone());
        (session, cookie)
    }

    /// Returns the session that a cookie of the request names, if both it and its credential are still valid.
    pub(crate) fn resume(&self, connection: &HttpConnection, headers: &HeaderMap) -> Option<(Arc<Session>, Caller)> {
        let lists = headers.get_all(header::COOKIE).iter().filter_map(|list| list.to_str().ok());
        let name = cookie_name(headers);
        let mut values = lists.flat_map(|list| list.split(';')).filter_map(|pair| pair.trim().split_once('='));
        let lookup = |value| self.0.lock().get::<[u8; 32]>(&Sha256::digest(value).into()).cloned();
        let session = values.find_map(|(key, value)| lookup(value).filter(|found| key == name && found.is_active()))?;
        let caller = connection.resume(session.login.clone());
        if caller.is_none() {
            session.end();
        }
        Some((session, caller?))
    }

    pub(crate) fn remove_expired(&self) {
        self.0.lock().retain(|_, session| session.is_active());
    }
}

/// Returns the `Set-Cookie` header that stores `value`, or that removes the cookie if `value` is empty.
pub(crate) fn set_cookie(
    connection: &HttpConnection,
    headers: &HeaderMap,
    value: &str,
) -> [(header::HeaderName, String); 1] {
    let is_https = headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    let secure = if connection.has_tls() || is_https { "; Secure" } else { "" };
    let expiry = if value.is_empty() { "; Max-Age=0" } else { "" };
    let name = cookie_name(headers);
    [(header::SET_COOKIE, format!("{name}={value}; Path={BASE_PATH}; HttpOnly; SameSite=Strict{secure}{expiry}"))]
}

/// Returns a name that contains the port, because browsers share cookies between the nodes on one host.
fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let port = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    port.map_or_else(|| "chronik_session".to_owned(), |port| format!("chronik_session_{port}"))
}
