//! The secret of a delegation token (KIP-48). Whoever has it logs in by SCRAM, with the token's id as the name, and is the token's owner.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::scram::Hash;

/// Kept nowhere: brokers derive it from `delegation.token.secret.key`, as Kafka's do.
pub struct TokenHmac(pub Vec<u8>);

impl TokenHmac {
    pub fn new(secret_key: &str, token_id: &str) -> Self {
        TokenHmac(Hash::Sha512.hmac(secret_key.as_bytes(), token_id.as_bytes()))
    }

    pub fn password(&self) -> String {
        BASE64.encode(&self.0)
    }

    /// By which the metadata know it. Under another secret key it is another one, and the token is void.
    pub fn digest(&self) -> Vec<u8> {
        Hash::Sha256.digest(&self.0)
    }
}
