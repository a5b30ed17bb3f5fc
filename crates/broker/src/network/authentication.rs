//! Who a client is, where the listener asks before anything else: the frames of SASL (KIP-43, KIP-152, KIP-368). The rules are those of
//! [`Session`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::api::RequestBody;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::frame::{self, Frame, RequestHeader};
use chronik_protocol::messages::{
    ApiVersionsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use chronik_protocol::request::Request;
use chronik_security::Principal;
use chronik_security::oauth::ClientMessage;
use chronik_security::sasl::{Mechanism, Proof};
use chronik_security::scram::ClientFirst;
use chronik_security::session::{Session, SessionError};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::info;

use super::{Known, Network};
use crate::api::{self, Handled, Outgoing, Reply};
use crate::handlers::text;
use crate::origin::Origin;

/// How long a client may take until it has said who it is.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// Frames of a client before it has said who it is. None needs more than five, and each costs the broker something.
const MAX_FRAMES: u8 = 8;
/// The longest session that a client is told of: they count it in nanoseconds, and some in 32 bits of milliseconds.
const MAX_LIFETIME_MS: u64 = i32::MAX as u64;

/// Of one connection.
pub(super) struct Authentication {
    network: Arc<Network>,
    listener: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    session: Session,
    /// Whether tokens come bare and not in requests: the handshake was of version 0.
    is_bare: bool,
    /// Whether it has failed, and the audit log has that.
    is_refused: bool,
    /// Before it was let in.
    frames: u8,
}

impl Authentication {
    pub(super) fn new(network: Arc<Network>, listener: usize) -> Arc<Self> {
        Arc::new(Authentication { network, listener, state: Mutex::default() })
    }

    /// Whether the client was let in.
    pub(super) fn is_known(&self) -> bool {
        self.state.lock().session.identity().is_some()
    }

    /// Whether a frame is about who the client is, or comes too early for anything else.
    pub(super) fn takes(&self, frame: &[u8]) -> bool {
        let session = &self.state.lock().session;
        // Sooner it is answered as on a listener that does not ask.
        let begins_again = frame::api_key(frame) == Some(SaslHandshakeRequest::KEY) && session.may_begin(self.now_ms());
        begins_again || session.identity().is_none() || session.exchanging().is_some()
    }

    /// Has the origin say who asks for what comes now.
    ///
    /// # Errors
    /// The session is over.
    pub(super) fn identify(&self, origin: &mut Origin) -> Result<(), SessionError> {
        let state = self.state.lock();
        let requester = state.session.requester(&self.known(), self.now_ms())?;
        origin.principal = requester.principal.clone();
        origin.is_delegated = matches!(requester.proof, Proof::DelegationToken { .. });
        Ok(())
    }

    /// See [`Session::check_revocation`].
    pub(super) fn check_revocation(&self) -> Result<(), SessionError> {
        self.state.lock().session.check_revocation(&self.known())
    }

    /// Tells the audit log why the client is not let in, unless it knows.
    pub(super) fn refuse(&self, origin: &Origin, claimed: Option<&Principal>, reason: &str) {
        if !std::mem::replace(&mut self.state.lock().is_refused, true) {
            self.network.audit.not_authenticated(origin.peer.ip(), claimed, reason);
        }
    }

    /// Answers a frame that it [`Authentication::takes`].
    pub(super) async fn answer(self: Arc<Self>, origin: Origin, frame: Bytes) -> Handled {
        let handled = self.take(&origin, frame).await.unwrap_or_else(|reason| Reply::Close(reason).into());
        if let Reply::Last(_, reason) | Reply::Close(reason) = &handled.reply {
            self.refuse(&origin, None, reason);
            // Whoever tries passwords is slowed down.
            let delay_ms = self.known().sasl().map_or(0, |sasl| sasl.failed_authentication_delay_ms);
            sleep(Duration::from_millis(delay_ms)).await;
        }
        handled
    }

    /// # Errors
    /// The connection ends without an answer.
    async fn take(&self, origin: &Origin, frame: Bytes) -> Result<Handled, String> {
        if !self.is_known() {
            let frames = &mut self.state.lock().frames;
            *frames += 1;
            if *frames > MAX_FRAMES {
                return Err(format!("its client has not authenticated within {MAX_FRAMES} requests"));
            }
        }
        let is_exchanging = self.state.lock().session.exchanging().is_some();
        if is_exchanging && self.state.lock().is_bare {
            return Ok(self.step(origin, None, &frame).await.into());
        }
        // Of what others may ask nothing is read before.
        let key = frame::api_key(&frame).unwrap_or(-1);
        if ![ApiVersionsRequest::KEY, SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY].contains(&key) {
            return Err(format!("a request with API key {key} comes before its client has authenticated"));
        }
        let (header, body) = match frame::parse_request(frame).map_err(|error| error.to_string())? {
            Frame::NewerApiVersions { correlation_id } => return Ok(api::newer_api_versions(correlation_id).into()),
            Frame::Request(request) => *request,
        };
        match body {
            RequestBody::ApiVersions(_) if !is_exchanging => {
                Ok(self.network.api.wait().await.handle(origin.clone(), header, body).await)
            }
            RequestBody::SaslHandshake(request) => Ok(self.begin(&header, &request).into()),
            RequestBody::SaslAuthenticate(request) => {
                Ok(self.step(origin, Some(&header), &request.auth_bytes).await.into())
            }
            _ => Err(SessionError::OutOfTurn.to_string()),
        }
    }

    /// The client chooses a mechanism.
    fn begin(&self, header: &RequestHeader, request: &SaslHandshakeRequest) -> Reply {
        let offered = self.known().sasl().map(|sasl| sasl.mechanisms.clone()).unwrap_or_default();
        let names = offered.iter().map(|mechanism| text(mechanism.name())).collect();
        let answer = SaslHandshakeResponse::default().with_mechanisms(names);
        let Some(mechanism) = Mechanism::parse(&request.mechanism).filter(|wanted| offered.contains(wanted)) else {
            let answer = answer.with_error_code(ErrorCode::UnsupportedSaslMechanism.code());
            let wanted = format!("{:.50}", &*request.mechanism);
            let reason = format!("a client wants to authenticate by {wanted:?}, which is not offered");
            return api::respond(header, &answer).and_close(reason);
        };
        let mut state = self.state.lock();
        state.is_bare = header.api_version == 0;
        match state.session.begin(mechanism, self.now_ms()) {
            Ok(()) => api::respond(header, &answer),
            Err(error) => Reply::Close(error.to_string()),
        }
    }

    /// `header`: of the request in which the token came, unless it came bare.
    async fn step(&self, origin: &Origin, header: Option<&RequestHeader>, token: &[u8]) -> Reply {
        self.await_account(token).await;
        let stepped = self.state.lock().session.step(token, &self.known(), self.now_ms());
        match &stepped {
            Err(SessionError::Refused(refused)) => self.refuse(origin, refused.claimed.as_ref(), &refused.to_string()),
            Ok(_) => self.log_success(origin),
            Err(_) => {}
        }
        let response = SaslAuthenticateResponse::default().with_error_message(None);
        match (stepped, header) {
            (Ok(answer), None) => Reply::Response(Outgoing::new(frame::bare(&answer.token), Default::default())),
            (Ok(answer), Some(header)) => {
                let lifetime_ms = answer.lifetime_ms.map_or(0, |ms| ms.min(MAX_LIFETIME_MS) as i64);
                api::respond(
                    header,
                    &response.with_auth_bytes(answer.token.into()).with_session_lifetime_ms(lifetime_ms),
                )
            }
            (Err(SessionError::Refused(refused)), Some(header)) => {
                let response = response
                    .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                    .with_error_message(Some(text(refused.for_client())));
                api::respond(header, &response).and_close(refused.to_string())
            }
            (Err(error), _) => Reply::Close(error.to_string()),
        }
    }

    /// Waits until this broker can know whom a token names. Users of SCRAM are known once it has started; that of the nodes is before.
    async fn await_account(&self, token: &[u8]) {
        let is_bearer = self.state.lock().session.exchanging() == Some(Mechanism::OAuthBearer);
        if let Some(message) = ClientMessage::parse(token).filter(|_| is_bearer) {
            self.network.identity_providers.look_for_key_of(self.listener, message.token).await;
        } else if let Ok(first) = ClientFirst::parse(token)
            && self.known().node().is_none_or(|node| node.login.user != first.user)
        {
            self.network.api.wait().await;
        }
    }

    fn log_success(&self, origin: &Origin) {
        let session = &self.state.lock().session;
        if let Some(known) = session.identity().filter(|_| session.exchanging().is_none()) {
            info!(peer = %origin.peer, principal = %known.principal, mechanism = %known.mechanism, "authenticated");
        }
    }

    fn known(&self) -> Known<'_> {
        Known::now(&self.network, self.listener)
    }

    fn now_ms(&self) -> u64 {
        self.network.env.clock.monotonic_ms()
    }
}
