//! Client-side SASL authentication.

use chronik_config::Password;
use chronik_env::random::Random;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest, SaslHandshakeResponse};
use chronik_security::sasl::{ClientExchange, Mechanism};
use chronik_security::scram::ScramError;

use crate::connection::{CallError, Connection};
use crate::error::{ApiError, check_error};
use crate::metadata::str_bytes;

/// The SaslHandshake version to send. With version 1, SASL tokens are exchanged in SaslAuthenticate requests (KIP-152).
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 1;

/// The SASL mechanism and credentials that a client authenticates with.
#[derive(Clone, Debug)]
pub struct SaslCredentials {
    /// The SASL mechanism.
    pub mechanism: Mechanism,
    /// The user name. Empty for OAUTHBEARER.
    pub user: String,
    /// The password, or the bearer token for OAUTHBEARER.
    pub password: Password,
    /// Whether `user` and `password` are the ID and the HMAC of a delegation token (KIP-48).
    pub is_delegation_token: bool,
}

/// A SASL authentication failure: a request failed, the broker rejected the client, or the broker's SCRAM message was
/// invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaslAuthError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("invalid SCRAM message from the broker: {0}")]
    Scram(#[from] ScramError),
}

impl SaslCredentials {
    pub(crate) async fn authenticate(&self, connection: &mut Connection) -> Result<(), SaslAuthError> {
        let handshake = SaslHandshakeRequest::default().with_mechanism(str_bytes(self.mechanism.name()));
        let response = connection.call(&handshake, HANDSHAKE_VERSION).await?;
        if response.error_code == ErrorCode::UnsupportedSaslMechanism.code() {
            let enabled = mechanism_list(&response);
            let message = format!("the broker supports only the SASL mechanisms {enabled}, not {}", self.mechanism);
            return Err(ApiError { code: response.error_code, message: Some(message) }.into());
        }
        if response.error_code == ErrorCode::IllegalSaslState.code() {
            let message = "this port does not use SASL: set security.protocol to PLAINTEXT or SSL".to_owned();
            return Err(ApiError { code: response.error_code, message: Some(message) }.into());
        }
        check_error(response.error_code, None)?;
        let nonce = Random::from_os().uuid().simple().to_string();
        let (mut token, mut exchange) = match self.mechanism.hash().filter(|_| self.is_delegation_token) {
            Some(hash) => ClientExchange::begin_delegated(hash, &self.user, self.password.reveal(), &nonce),
            None => ClientExchange::begin(self.mechanism, &self.user, self.password.reveal(), &nonce),
        };
        while let Some(next) = exchange.respond(&exchange_token(connection, token).await?)? {
            token = next;
        }
        Ok(())
    }
}

/// Returns the mechanisms that the listener accepts, or `None` if it does not use SASL or does not respond. The broker
/// then closes the connection.
pub(crate) async fn enabled_mechanisms(connection: &mut Connection) -> Option<String> {
    let response = connection.call(&SaslHandshakeRequest::default(), HANDSHAKE_VERSION).await.ok()?;
    (response.error_code == ErrorCode::UnsupportedSaslMechanism.code()).then(|| mechanism_list(&response))
}

fn mechanism_list(response: &SaslHandshakeResponse) -> String {
    response.mechanisms.iter().map(|name| &**name).collect::<Vec<_>>().join(", ")
}

async fn exchange_token(connection: &mut Connection, token: Vec<u8>) -> Result<Vec<u8>, SaslAuthError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
    let response = connection.call(&request, AUTHENTICATE_VERSION).await?;
    check_error(response.error_code, response.error_message.as_ref())?;
    Ok(response.auth_bytes.to_vec())
}
