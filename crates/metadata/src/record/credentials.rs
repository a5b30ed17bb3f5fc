//! Metadata records for authentication: SCRAM credentials and delegation tokens.

use std::fmt;

use prost::Message;
use serde::{Deserialize, Serialize};

/// A record that sets a user's credential for one SCRAM mechanism (KIP-554). The salt and keys are omitted from JSON
/// and debug output.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
#[prost(skip_debug)]
pub struct ScramCredentialRecord {
    /// The user name. Empty in the credentials of a delegation token.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Kafka's mechanism ID: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
    /// The salt.
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "3")]
    pub salt: Vec<u8>,
    /// The `StoredKey` of RFC 5802.
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "4")]
    pub stored_key: Vec<u8>,
    /// The `ServerKey` of RFC 5802.
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "5")]
    pub server_key: Vec<u8>,
    /// The iteration count.
    #[prost(uint32, tag = "6")]
    pub iterations: u32,
}

impl fmt::Debug for ScramCredentialRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ScramCredentialRecord { user, mechanism, iterations, .. } = self;
        write!(f, "ScramCredentialRecord {{ user: {user:?}, mechanism: {mechanism}, iterations: {iterations} }}")
    }
}

/// A record with the random, permanent secret from which brokers derive fake SCRAM salts for unknown users. This
/// prevents clients from discovering which user names exist.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
#[prost(skip_debug)]
pub struct SaltSecret {
    /// The secret bytes.
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "1")]
    pub secret: Vec<u8>,
}

impl fmt::Debug for SaltSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaltSecret")
    }
}

/// A record that deletes a user's credential for one SCRAM mechanism.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveScramCredential {
    /// The user name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Kafka's mechanism ID: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
}

/// A record that creates or updates a delegation token (KIP-48). Principals have the form `User:alice`.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
pub struct DelegationTokenRecord {
    /// The token ID.
    #[prost(string, tag = "1")]
    pub token_id: String,
    /// The principal as which clients that use the token are authenticated.
    #[prost(string, tag = "2")]
    pub owner: String,
    /// The principal that requested the token (KIP-373).
    #[prost(string, tag = "3")]
    pub requester: String,
    /// Additional principals that may renew or expire the token.
    #[prost(string, repeated, tag = "4")]
    pub renewers: Vec<String>,
    /// The issue time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "5")]
    pub issue_ms: i64,
    /// The expiry time in milliseconds since the Unix epoch.
    #[prost(int64, tag = "6")]
    pub expiry_ms: i64,
    /// The latest expiry time that a renewal can set, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "7")]
    pub max_ms: i64,
    /// The digest by which the token is looked up; see [`chronik_security::delegation::TokenHmac::digest`].
    #[serde(skip)]
    #[prost(bytes = "vec", tag = "8")]
    pub hmac_digest: Vec<u8>,
    /// The SCRAM credentials that authenticate this delegation token, one per mechanism, each with an empty user name.
    /// They are stored because deriving one takes milliseconds of CPU time, which unauthenticated clients could
    /// otherwise make the broker spend.
    #[serde(skip)]
    #[prost(message, repeated, tag = "9")]
    pub credentials: Vec<ScramCredentialRecord>,
}

impl DelegationTokenRecord {
    /// Returns whether the token has expired at `now_ms`, in milliseconds since the Unix epoch.
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expiry_ms <= now_ms
    }

    /// Returns the principals that may describe, renew and expire the token without an ACL: the renewers, the owner and
    /// the requester.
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

/// A record that deletes a delegation token.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct RemoveDelegationToken {
    /// The token ID.
    #[prost(string, tag = "1")]
    pub token_id: String,
}
