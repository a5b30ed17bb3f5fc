//! Error responses for SaslHandshake (17) and SaslAuthenticate (36) requests that arrive outside an authentication
//! exchange: the listener does not use SASL, or the client has already authenticated.

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};

use crate::handlers::text;

pub(crate) fn handshake() -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code())
}

pub(crate) fn authenticate() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::IllegalSaslState.code())
        .with_error_message(Some(text("SaslAuthenticate request received after successful authentication")))
}
