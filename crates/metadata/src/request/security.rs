//! Controller requests for quotas, credentials, delegation tokens and ACLs.

use std::fmt;

use chronik_security::scram::Credential;
use serde::{Deserialize, Serialize};

use crate::image::QuotaEntity;
use crate::record::AclRecord;

/// A request to set or remove client quotas (KIP-546).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlterQuotas {
    /// The changes for each entity.
    pub entries: Vec<QuotaChanges>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The quota changes for one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaChanges {
    /// The entity to which the quotas apply.
    pub entity: QuotaEntity,
    /// The quota keys with their new values. `None` removes a quota.
    pub changes: Vec<(String, Option<f64>)>,
}

/// A request to set or delete SCRAM credentials (KIP-554). If one change for a user is rejected, all changes for that
/// user are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterScramCredentials {
    /// The credential changes.
    pub changes: Vec<ScramChange>,
    /// Random bytes that become the cluster's [`SaltSecret`](crate::record::SaltSecret), the source of fake SCRAM salts
    /// for unknown users, if the cluster has none yet.
    pub salt_secret: Vec<u8>,
    /// Whether to ignore the request if the cluster has ever had a credential. Every node of a new cluster submits the
    /// initial users, and only the first such request may take effect.
    pub bootstrap_only: bool,
}

/// A change to one user's credential for one SCRAM mechanism.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    /// The user name.
    pub user: String,
    /// Kafka's mechanism ID: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i32,
    /// The new credential, or `None` to delete the credential.
    pub credential: Option<NewCredential>,
}

/// A SCRAM credential to store. The sender derives it, so the password never reaches the controller.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The `StoredKey` of RFC 5802.
    pub stored_key: Vec<u8>,
    /// The `ServerKey` of RFC 5802.
    pub server_key: Vec<u8>,
    /// The iteration count, from 4,096 to 16,384.
    pub iterations: i32,
}

impl From<Credential> for NewCredential {
    fn from(Credential { salt, stored_key, server_key, iterations }: Credential) -> Self {
        NewCredential { salt, stored_key, server_key, iterations: i32::try_from(iterations).unwrap_or(i32::MAX) }
    }
}

impl fmt::Debug for NewCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewCredential({} iterations)", self.iterations)
    }
}

/// A request to create a `DelegationTokenRecord`. The token's HMAC is never sent to the controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateDelegationToken {
    /// The randomly generated token ID.
    pub token_id: String,
    /// The principal that owns the token.
    pub owner: String,
    /// The principal that requested the token.
    pub requester: String,
    /// Additional principals that may renew or expire the token.
    pub renewers: Vec<String>,
    /// The time in milliseconds until the token expires unless it is renewed.
    pub period_ms: i64,
    /// The maximum lifetime in milliseconds, including renewals.
    pub max_lifetime_ms: i64,
    /// The digest of the token's HMAC.
    pub hmac_digest: Vec<u8>,
    /// The token's SCRAM credentials, each with Kafka's mechanism ID.
    pub credentials: Vec<(i32, NewCredential)>,
    /// Random bytes that become the cluster's [`SaltSecret`](crate::record::SaltSecret), the source of fake SCRAM salts
    /// for unknown users, if the cluster has none yet.
    pub salt_secret: Vec<u8>,
}

/// A request to renew or expire a delegation token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeDelegationToken {
    /// The digest of the token's HMAC.
    pub hmac_digest: Vec<u8>,
    /// The principal that sent the request.
    pub principal: String,
    /// The time in milliseconds from now until the token expires, or `None` to remove it immediately.
    pub period_ms: Option<i64>,
}

/// A request to create ACLs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateAcls {
    /// The ACLs as the client sent them. The controller validates them.
    pub acls: Vec<AclRecord>,
}

/// A request to delete all ACLs that match any of the filters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteAcls {
    /// The filters that select the ACLs to delete.
    pub filters: Vec<AclFilter>,
}

/// An ACL filter with Kafka's numeric IDs, as the client sent it. A field that is `None` or 1 (`ANY`) matches all ACLs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// Kafka's resource type ID.
    pub resource_type: i8,
    /// Kafka's pattern type ID.
    pub pattern_type: i8,
    /// The resource name.
    pub resource_name: Option<String>,
    /// The principal, such as `User:alice`.
    pub principal: Option<String>,
    /// The client's IP address, or `*`.
    pub host: Option<String>,
    /// Kafka's ACL operation ID.
    pub operation: i8,
    /// Kafka's permission type ID.
    pub permission: i8,
}
