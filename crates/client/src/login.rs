//! How a client says who it is (SASL).

use chronik_config::Password;
use chronik_env::random::Random;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use chronik_security::sasl::{ClientExchange, Mechanism};
use chronik_security::scram::ScramError;

use crate::connection::{CallError, Connection};
use crate::error::{ApiError, check};
use crate::metadata::text;

/// Both brokers and clients have known these for long.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 1;

#[derive(Clone, Debug)]
pub struct Login {
    pub mechanism: Mechanism,
    pub user: String,
    /// Of OAUTHBEARER the token.
    pub password: Password,
    /// Whether user and password are the id and the HMAC of a delegation token.
    pub is_delegated: bool,
}

/// Why a broker does not let a client in, or is not to be trusted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("the broker's answer: {0}")]
    Scram(#[from] ScramError),
}

impl Login {
    pub(crate) async fn perform(&self, connection: &mut Connection) -> Result<(), LoginError> {
        let handshake = SaslHandshakeRequest::default().with_mechanism(text(self.mechanism.name()));
        let answer = connection.call(&handshake, HANDSHAKE_VERSION).await?;
        if answer.error_code == ErrorCode::UnsupportedSaslMechanism.code() {
            let offered: Vec<&str> = answer.mechanisms.iter().map(|name| &**name).collect();
            let message = format!("the broker takes {}, not {}", offered.join(", "), self.mechanism);
            return Err(ApiError { code: answer.error_code, message: Some(message) }.into());
        }
        check(answer.error_code, None)?;
        let nonce = Random::from_os().uuid().simple().to_string();
        let (mut token, mut exchange) = match self.mechanism.hash().filter(|_| self.is_delegated) {
            Some(hash) => ClientExchange::begin_delegated(hash, &self.user, self.password.reveal(), &nonce),
            None => ClientExchange::begin(self.mechanism, &self.user, self.password.reveal(), &nonce),
        };
        while let Some(next) = exchange.answer(&say(connection, token).await?)? {
            token = next;
        }
        Ok(())
    }
}

async fn say(connection: &mut Connection, token: Vec<u8>) -> Result<Vec<u8>, LoginError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
    let answer = connection.call(&request, AUTHENTICATE_VERSION).await?;
    check(answer.error_code, answer.error_message.as_ref())?;
    Ok(answer.auth_bytes.to_vec())
}
