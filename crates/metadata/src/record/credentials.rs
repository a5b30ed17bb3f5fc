//! Records of what clients log in by.

use std::fmt;

use prost::Message;
use serde::{Deserialize, Serialize};

/// What is kept of a user's password for one SCRAM mechanism; replaces what was (KIP-554). People who look into the log see no secrets.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
#[prost(skip_debug)]
pub struct ScramCredentialRecord {
    #[prost(string, tag = "1")]
    pub user: String,
    /// Kafka's number: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "3")]
    pub salt: Vec<u8>,
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "4")]
    pub stored_key: Vec<u8>,
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "5")]
    pub server_key: Vec<u8>,
    #[prost(uint32, tag = "6")]
    pub iterations: u32,
}

impl fmt::Debug for ScramCredentialRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ScramCredentialRecord { user, mechanism, iterations, .. } = self;
        write!(f, "ScramCredentialRecord {{ user: {user:?}, mechanism: {mechanism}, iterations: {iterations} }}")
    }
}

/// What the salts are made of by which those are asked who are no users, so that nobody learns who is one. Random, and never changed.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
#[prost(skip_debug)]
pub struct SaltSecret {
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "1")]
    pub secret: Vec<u8>,
}

impl fmt::Debug for SaltSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaltSecret")
    }
}

/// A user has no password any more for one SCRAM mechanism.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveScramCredential {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
}

/// A delegation token (KIP-48); replaces what was. Principals are written as `User:alice`, times are milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
pub struct DelegationTokenRecord {
    #[prost(string, tag = "1")]
    pub token_id: String,
    /// Who its holder is taken for.
    #[prost(string, tag = "2")]
    pub owner: String,
    /// Who had it made (KIP-373).
    #[prost(string, tag = "3")]
    pub requester: String,
    #[prost(string, repeated, tag = "4")]
    pub renewers: Vec<String>,
    #[prost(int64, tag = "5")]
    pub issue_ms: i64,
    #[prost(int64, tag = "6")]
    pub expiry_ms: i64,
    /// It is not renewed beyond this.
    #[prost(int64, tag = "7")]
    pub max_ms: i64,
    /// See [`chronik_security::delegation::TokenHmac::digest`].
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "8")]
    pub hmac_digest: Vec<u8>,
    /// One for each mechanism, without a user. Kept, since to derive one would cost milliseconds for each stranger who names the token.
    #[serde(skip)]
    #[prost(message, repeated, tag = "9")]
    pub credentials: Vec<ScramCredentialRecord>,
}

impl DelegationTokenRecord {
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expiry_ms <= now_ms
    }

    /// Who may see, renew and expire it without any ACL.
    pub fn managers(&self) -> impl Iterator<Item = &String> {
        self.renewers.iter().chain([&self.owner, &self.requester])
    }
}

impl fmt::Debug for DelegationTokenRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DelegationTokenRecord { token_id, owner, expiry_ms, .. } = self;
        write!(f, "DelegationTokenRecord {{ token_id: {token_id:?}, owner: {owner:?}, expiry_ms: {expiry_ms} }}")
    }
}

/// A delegation token is gone.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveDelegationToken {
    #[prost(string, tag = "1")]
    pub token_id: String,
}
