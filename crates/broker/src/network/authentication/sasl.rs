//! SASL authentication on a connection: handles SaslHandshake and SaslAuthenticate requests, raw SASL tokens and
//! re-authentication (KIP-43, KIP-152, KIP-368). [`SaslSession`] implements the state machine.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::api::RequestBody;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::frame::{self, Frame, RequestHeader};
use chronik_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use chronik_protocol::request::Request;
use chronik_security::Principal;
use chronik_security::oauth::ClientMessage;
use chronik_security::sasl::{Mechanism, VerifiedCredential};
use chronik_security::scram::ClientFirst;
use chronik_security::session::{SaslReply, SaslSession, SessionError};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::info;

use super::ListenerAccounts;
use crate::context::origin::Origin;
use crate::context::wire::text;
use crate::kafka::dispatch::{self, HandledRequest, Outgoing, Reply};
use crate::network::Network;

/// The maximum number of frames accepted before authentication completes. A legitimate client needs at most five.
const MAX_FRAMES: u8 = 8;
/// The longest session lifetime reported to a client. Clients convert it to nanoseconds or to 32-bit milliseconds, so a
/// larger value could overflow.
const MAX_LIFETIME_MS: u64 = i32::MAX as u64;
/// The longest wait of a rate-limited password while other connections wait for a handshake slot.
const SHORT_PASSWORD_DELAY: Duration = Duration::from_millis(500);

/// The SASL authentication state of one connection.
pub(crate) struct SaslAuthenticator {
    network: Arc<Network>,
    listener: usize,
    state: Mutex<AuthState>,
}

#[derive(Default)]
struct AuthState {
    session: SaslSession,
    /// Whether the client sent SaslHandshake v0, after which SASL tokens are sent as raw frames instead of
    /// SaslAuthenticate requests.
    uses_raw_tokens: bool,
    /// Whether an authentication failure has already been written to the audit log.
    is_failure_logged: bool,
    /// The number of frames received before authentication completed.
    frames: u8,
    /// Whether the client is waiting for the response to a frame.
    is_handling: bool,
}

impl SaslAuthenticator {
    pub(crate) fn new(network: Arc<Network>, listener: usize) -> Arc<Self> {
        Arc::new(SaslAuthenticator { network, listener, state: Mutex::default() })
    }

    /// Returns whether the client has authenticated at least once on this connection.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.state.lock().session.identity().is_some()
    }

    /// Completes with the reason if the client takes too long to authenticate for the first time.
    pub(crate) async fn timeout(&self) -> String {
        let idle_ms = self.network.settings.config().connections_max_idle_ms;
        let is_clients_turn = || !self.state.lock().is_handling;
        let mut timeout = std::pin::pin!(self.network.connections.handshake_timeout(idle_ms, is_clients_turn));
        let mut is_done = false;
        poll_fn(|cx| {
            is_done = is_done || self.is_authenticated();
            if is_done { Poll::Pending } else { timeout.as_mut().poll(cx) }
        })
        .await
    }

    /// Returns whether the authenticator must handle this frame, because authentication is incomplete or the frame
    /// starts a re-authentication.
    pub(crate) fn intercepts(&self, frame: &[u8]) -> bool {
        let session = &self.state.lock().session;
        // A SaslHandshake that comes too soon after the last authentication does not start a re-authentication. It goes
        // to the normal request handler, which responds as it would on a listener without SASL.
        let is_reauthentication =
            frame::api_key(frame) == Some(SaslHandshakeRequest::KEY) && session.may_begin(self.now_ms());
        is_reauthentication || session.identity().is_none() || session.pending_mechanism().is_some()
    }

    /// Sets the principal in `origin` for the next request.
    ///
    /// # Errors
    ///
    /// Fails if the session has expired, its credential was revoked, or authentication is incomplete.
    pub(crate) fn set_principal(&self, origin: &mut Origin) -> Result<(), SessionError> {
        let state = self.state.lock();
        let requester = state.session.requester(&self.accounts(), self.now_ms())?;
        origin.principal = requester.principal.clone();
        origin.is_delegated = matches!(requester.proof, VerifiedCredential::DelegationToken { .. });
        Ok(())
    }

    /// Fails if the credential that the client authenticated with is no longer valid. See
    /// [`SaslSession::check_revocation`].
    pub(crate) fn check_revocation(&self) -> Result<(), SessionError> {
        self.state.lock().session.check_revocation(&self.accounts())
    }

    /// Writes an authentication failure to the audit log, at most once per connection.
    pub(crate) fn log_failure(&self, origin: &Origin, claimed: Option<&Principal>, reason: &str) {
        if !std::mem::replace(&mut self.state.lock().is_failure_logged, true) {
            self.network.audit.log_authentication_failure(origin.peer.ip(), claimed, reason);
        }
    }

    /// Handles a frame for which [`SaslAuthenticator::intercepts`] returned true.
    pub(crate) async fn handle_frame(self: Arc<Self>, origin: Origin, frame: Bytes) -> HandledRequest {
        self.state.lock().is_handling = true;
        let handled = self.dispatch(&origin, frame).await.unwrap_or_else(|reason| Reply::Close(reason).into());
        if let Reply::RespondAndClose(_, reason) | Reply::Close(reason) = &handled.reply {
            self.log_failure(&origin, None, reason);
            // Delay the response to a failed attempt to slow down password guessing.
            let delay_ms = self.accounts().sasl().map_or(0, |sasl| sasl.failed_authentication_delay_ms);
            sleep(Duration::from_millis(delay_ms)).await;
        }
        self.state.lock().is_handling = false;
        handled
    }

    /// Dispatches an ApiVersions, SaslHandshake or SaslAuthenticate request, or a raw SASL token.
    ///
    /// # Errors
    ///
    /// Returns the reason for closing the connection without a response, such as any other request type.
    async fn dispatch(&self, origin: &Origin, frame: Bytes) -> Result<HandledRequest, String> {
        if !self.is_authenticated() {
            let frames = &mut self.state.lock().frames;
            *frames += 1;
            if *frames > MAX_FRAMES {
                return Err(format!("the client did not complete SASL authentication within {MAX_FRAMES} requests"));
            }
        }
        let is_exchanging = self.state.lock().session.pending_mechanism().is_some();
        if is_exchanging && self.state.lock().uses_raw_tokens {
            return Ok(self.handle_token(origin, None, &frame).await.into());
        }
        // Check the API key first, so that no other request type is parsed for an unauthenticated client.
        let key = frame::api_key(&frame).unwrap_or(-1);
        if ![ApiVersionsRequest::KEY, SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY].contains(&key) {
            return Err(format!("the client sent a request with API key {key} before completing SASL authentication"));
        }
        let (header, body) = match frame::parse_request(frame).map_err(|error| error.to_string())? {
            Frame::NewerApiVersions { correlation_id } if is_exchanging => {
                let header = RequestHeader { api_key: key, api_version: 0, correlation_id, client_id: None };
                return Ok(reject_during_exchange(&header).into());
            }
            Frame::NewerApiVersions { correlation_id } => {
                return Ok(dispatch::unsupported_api_versions(correlation_id).into());
            }
            Frame::Request(request) => *request,
        };
        match body {
            RequestBody::ApiVersions(_) | RequestBody::SaslHandshake(_) if is_exchanging => {
                Ok(reject_during_exchange(&header).into())
            }
            RequestBody::ApiVersions(_) => Ok(self.network.api.wait().await.handle(origin.clone(), header, body).await),
            RequestBody::SaslHandshake(request) => Ok(self.handle_handshake(&header, &request).into()),
            RequestBody::SaslAuthenticate(request) => {
                Ok(self.handle_token(origin, Some(&header), &request.auth_bytes).await.into())
            }
            _ => Err(SessionError::IllegalState.to_string()),
        }
    }

    /// Handles a SaslHandshake request, in which the client selects a mechanism.
    fn handle_handshake(&self, header: &RequestHeader, request: &SaslHandshakeRequest) -> Reply {
        let enabled = self.accounts().sasl().map(|sasl| sasl.mechanisms.clone()).unwrap_or_default();
        let names = enabled.iter().map(|mechanism| text(mechanism.name())).collect();
        let response = SaslHandshakeResponse::default().with_mechanisms(names);
        let Some(mechanism) = Mechanism::parse(&request.mechanism).filter(|requested| enabled.contains(requested))
        else {
            let response = response.with_error_code(ErrorCode::UnsupportedSaslMechanism.code());
            let requested = format!("{:.50}", &*request.mechanism);
            let reason =
                format!("the client requested SASL mechanism {requested:?}, which is not enabled on this listener");
            return dispatch::respond(header, &response).and_close(reason);
        };
        let mut state = self.state.lock();
        state.uses_raw_tokens = header.api_version == 0;
        match state.session.begin(mechanism, self.now_ms()) {
            Ok(()) => dispatch::respond(header, &response),
            Err(error) => Reply::Close(error.to_string()),
        }
    }

    /// Processes one SASL token. `header` belongs to the enclosing SaslAuthenticate request and is `None` for a raw
    /// token.
    async fn handle_token(&self, origin: &Origin, header: Option<&RequestHeader>, token: &[u8]) -> Reply {
        self.wait_for_credentials(token).await;
        let result = self.step(origin, token).await;
        match &result {
            Err(SessionError::AuthenticationFailed(failure)) => {
                self.log_failure(origin, failure.claimed.as_ref(), &failure.to_string())
            }
            Ok(_) => self.log_success(origin),
            Err(_) => {}
        }
        let response = SaslAuthenticateResponse::default().with_error_message(None);
        match (result, header) {
            (Ok(reply), None) => Reply::Response(Outgoing::new(frame::headerless(&reply.token), Default::default())),
            (Ok(reply), Some(header)) => {
                let lifetime_ms = reply.lifetime_ms.map_or(0, |ms| ms.min(MAX_LIFETIME_MS) as i64);
                dispatch::respond(
                    header,
                    &response.with_auth_bytes(reply.token.into()).with_session_lifetime_ms(lifetime_ms),
                )
            }
            (Err(SessionError::AuthenticationFailed(failure)), Some(header)) => {
                let response = response
                    .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                    .with_error_message(Some(text(failure.client_message())));
                dispatch::respond(header, &response).and_close(failure.to_string())
            }
            (Err(error), _) => Reply::Close(error.to_string()),
        }
    }

    /// Passes a token to the session. A token that could be a password guess is subject to the rate limit.
    async fn step(&self, origin: &Origin, token: &[u8]) -> Result<SaslReply, SessionError> {
        let step = || self.state.lock().session.step(token, &self.accounts(), self.now_ms());
        let user = self.state.lock().session.password_owner(token).map(<[u8]>::to_vec);
        let Some(user) = user else { return step() };

        let limiter = &self.network.connections.passwords;
        let ip = origin.peer.ip();
        let check = || step().inspect_err(|_| limiter.charge(ip));
        tokio::select! {
            biased;
            result = limiter.in_turn(ip, &user, async { check() }) => result,
            () = self.wait_until_slot_is_needed() => check(),
        }
    }

    /// Completes when other connections wait for a handshake slot. Delayed passwords keep their slots, and would
    /// otherwise make those connections time out.
    async fn wait_until_slot_is_needed(&self) {
        loop {
            sleep(SHORT_PASSWORD_DELAY).await;
            if self.network.connections.queued_handshakes() > 0 {
                return;
            }
        }
    }

    /// Waits until the broker can verify this SASL token. OAUTHBEARER may need a JWKS refresh. SCRAM users other than
    /// the inter-node user are available only after startup.
    async fn wait_for_credentials(&self, token: &[u8]) {
        let is_bearer = self.state.lock().session.pending_mechanism() == Some(Mechanism::OAuthBearer);
        if let Some(message) = ClientMessage::parse(token).filter(|_| is_bearer) {
            self.network.identity_providers.refresh_if_key_unknown(self.listener, message.token).await;
        } else if let Ok(first) = ClientFirst::parse(token)
            && self.accounts().node_account().is_none_or(|node| node.login.user != first.user)
        {
            self.network.api.wait().await;
        }
    }

    fn log_success(&self, origin: &Origin) {
        let session = &self.state.lock().session;
        if let Some(identity) = session.identity().filter(|_| session.pending_mechanism().is_none()) {
            info!(peer = %origin.peer, principal = %identity.principal, mechanism = %identity.mechanism, "client authenticated with SASL");
        }
    }

    fn accounts(&self) -> ListenerAccounts<'_> {
        ListenerAccounts::current(&self.network, self.listener)
    }

    fn now_ms(&self) -> u64 {
        self.network.env.clock.monotonic_ms()
    }
}

/// Responds with `ILLEGAL_SASL_STATE` to an ApiVersions or SaslHandshake request that arrives in place of a
/// SaslAuthenticate request, and closes the connection.
fn reject_during_exchange(header: &RequestHeader) -> Reply {
    let error = ErrorCode::IllegalSaslState.code();
    let reply = match header.api_key == ApiVersionsRequest::KEY {
        true => dispatch::respond(header, &ApiVersionsResponse::default().with_error_code(error)),
        false => dispatch::respond(header, &SaslHandshakeResponse::default().with_error_code(error)),
    };
    reply.and_close(SessionError::IllegalState.to_string())
}
