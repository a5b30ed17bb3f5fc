//! Delegation token secrets (KIP-48). A client authenticates as the token's owner by using SCRAM with the token ID as
//! the user name and the token's HMAC as the password.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::scram::Hash;

/// The HMAC of a delegation token. It is never stored: as in Kafka, brokers derive it from the token ID and
/// `delegation.token.secret.key`.
pub struct TokenHmac(pub Vec<u8>);

impl TokenHmac {
    /// Computes the HMAC-SHA-512 of `token_id` under `secret_key`.
    pub fn new(secret_key: &str, token_id: &str) -> Self {
        TokenHmac(Hash::Sha512.hmac(secret_key.as_bytes(), token_id.as_bytes()))
    }

    /// Returns the Base64 encoding of the HMAC, which is the token's SCRAM password.
    pub fn password(&self) -> String {
        BASE64.encode(&self.0)
    }

    /// Returns the SHA-256 digest of the HMAC, which the cluster metadata stores to identify the token. Changing the
    /// secret key changes the digest and invalidates the token.
    pub fn digest(&self) -> Vec<u8> {
        Hash::Sha256.digest(&self.0)
    }
}
