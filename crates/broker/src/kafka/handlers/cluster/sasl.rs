//! Error responses for SaslHandshake (17) and SaslAuthenticate (36) requests that arrive outside an authentication
//! exchange: the listener does not use SASL, or the client has already authenticated.

use chronik_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use super::Context;
use crate::kafka::handlers::prelude::*;

define_api! {
    SaslHandshakeRequest => handshake;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Local, throttling: Never,
    permission: "", guard: allow_all,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn handshake(_: &Context<'_>, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code())
}

define_api! {
    SaslAuthenticateRequest => authenticate;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Local, throttling: Never,
    permission: "", guard: allow_all,
    cost: |_, _| cost::PROPORTIONAL, audit: None,
}

fn authenticate(_: &Context<'_>, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::IllegalSaslState.code())
        .with_error_message(Some(text("SaslAuthenticate request received after successful authentication")))
}
