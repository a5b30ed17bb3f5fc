//! The errors of controller operations on quotas, credentials, delegation tokens and ACLs.

use chronik_protocol::error::ErrorCode;
use serde::{Deserialize, Serialize};

use super::LimitError;

/// An error altering a client quota. The validation messages follow those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlterQuotasError {
    /// The quota entity is empty: it has no `user`, `client-id` or `ip` component.
    #[error("Invalid empty client quota entity")]
    EmptyEntity,
    /// The entity type is not `user`, `client-id` or `ip`.
    #[error("Unhandled client quota entity type: {0}")]
    UnknownEntityType(String),
    /// The quota entity has an empty name for this entity type.
    #[error("Empty {0} not supported")]
    EmptyName(String),
    /// An `ip` entity is combined with a `user` or `client-id` entity.
    #[error("Invalid quota entity combination, IP entity should not be combined with User or ClientId")]
    Combination,
    /// The name of an `ip` entity is not an IP address.
    #[error("{0} is not a valid IP address; host names are not supported")]
    NotAnAddress(String),
    /// The quota key is not valid for the entity type.
    #[error("Invalid configuration key {0}")]
    UnknownKey(String),
    /// The value of this quota is not a finite number greater than 0.
    #[error("Quota {0} must be greater than 0")]
    NotPositive(String),
    /// The value of this quota exceeds the range of its type.
    #[error("Proposed value for {0} is too large")]
    TooLarge(String),
    /// The value of this quota must be an integer.
    #[error("{0} cannot be a fractional value.")]
    Fractional(String),
    /// The cluster would have more than this many entities with quotas.
    #[error("the cluster has reached its limit of {0} entities with client quotas")]
    TooManyEntities(u64),
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AlterQuotasError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            AlterQuotasError::TooManyEntities(_) => ErrorCode::PolicyViolation,
            AlterQuotasError::Limit(e) => e.code(),
            _ => ErrorCode::InvalidRequest,
        }
    }
}

/// An error altering a user's SCRAM credentials. Most messages follow those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlterScramError {
    /// The user name is empty.
    #[error("Username must not be empty")]
    EmptyUser,
    /// The mechanism is neither SCRAM-SHA-256 nor SCRAM-SHA-512.
    #[error("Unknown SCRAM mechanism")]
    UnknownMechanism,
    /// The request changes the same user and mechanism more than once.
    #[error("A user credential cannot be altered twice in the same request")]
    DuplicateCredential,
    /// The credential to delete does not exist.
    #[error("Attempt to delete a user credential that does not exist")]
    NotFound,
    /// The SCRAM iteration count is below 4,096.
    #[error("Too few iterations")]
    TooFewIterations,
    /// The SCRAM iteration count is above 16,384.
    #[error("Too many iterations")]
    TooManyIterations,
    /// The salt is empty or too long, or a key has the wrong length for the mechanism.
    #[error("invalid SCRAM credential: the salt is empty or too long, or the key length does not match the mechanism")]
    Malformed,
    /// The cluster would have more than this many credentials, counting one per user and mechanism.
    #[error("the cluster has reached its limit of {0} SCRAM credentials")]
    TooManyCredentials(u64),
    /// The credential change would exceed a cap on the size of the cluster metadata, such as the bytes written per
    /// request.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AlterScramError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            AlterScramError::UnknownMechanism => ErrorCode::UnsupportedSaslMechanism,
            AlterScramError::DuplicateCredential => ErrorCode::DuplicateResource,
            AlterScramError::NotFound => ErrorCode::ResourceNotFound,
            AlterScramError::TooManyCredentials(_) => ErrorCode::PolicyViolation,
            AlterScramError::Limit(e) => e.code(),
            _ => ErrorCode::UnacceptableCredential,
        }
    }
}

/// An error creating, renewing or expiring a delegation token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum DelegationTokenError {
    /// No token has the given HMAC.
    #[error("the delegation token does not exist")]
    NotFound,
    /// The principal is not the owner, the requester or a renewer of the token.
    #[error("only the owner, the requester or a renewer of the delegation token may renew or expire it")]
    OwnerMismatch,
    /// The token has expired and cannot be renewed.
    #[error("the delegation token has expired")]
    Expired,
    /// The token has too many renewers, overlong principal names or an invalid SCRAM credential.
    #[error(
        "invalid delegation token: too many renewers, principal names that are too long, or an invalid SCRAM \
         credential"
    )]
    Malformed,
    /// The per-requester or cluster-wide limit on tokens is reached.
    #[error("the limit on delegation tokens for this requester or for the cluster has been reached")]
    TooMany,
}

impl DelegationTokenError {
    /// Returns the Kafka error code for this error.
    pub fn code(self) -> ErrorCode {
        match self {
            DelegationTokenError::NotFound => ErrorCode::DelegationTokenNotFound,
            DelegationTokenError::OwnerMismatch => ErrorCode::DelegationTokenOwnerMismatch,
            DelegationTokenError::Expired => ErrorCode::DelegationTokenExpired,
            DelegationTokenError::Malformed => ErrorCode::InvalidRequest,
            DelegationTokenError::TooMany => ErrorCode::PolicyViolation,
        }
    }
}

/// An error creating an ACL or deleting ACLs by filter. The messages follow Kafka's if it has an equivalent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AclError {
    /// A field has a value that is not allowed in an ACL, such as `ANY` or `UNKNOWN`.
    #[error("Invalid {field} {value}")]
    Invalid {
        /// The name of the field, such as `resourceType`.
        field: String,
        /// The name of the value that is not allowed in the ACL field, such as `ANY`.
        value: String,
    },
    /// The resource name is empty.
    #[error("Invalid empty resource name")]
    EmptyName,
    /// The name of a cluster resource is not `kafka-cluster`.
    #[error("The only valid name for the CLUSTER resource is kafka-cluster")]
    ClusterName,
    /// The principal has no colon between its type and its name.
    #[error(
        "Could not parse principal from `{0}` (no colon is present separating the principal type from the principal \
         name)"
    )]
    Principal(String),
    /// The type or the name of the principal is empty.
    #[error("Could not parse principal from `{0}` (its type or its name is empty)")]
    EmptyPrincipal(String),
    /// The resource name, principal or host contains a control character.
    #[error("The resource name, principal and host must not contain control characters")]
    ControlCharacter,
    /// The filter has an unknown resource type or pattern type.
    #[error("Unknown patternFilter.")]
    UnknownPattern,
    /// The filter has an unknown operation or permission type.
    #[error("Unknown entryFilter.")]
    UnknownEntry,
    /// The cluster would have more than this many ACLs.
    #[error("the cluster has reached its limit of {0} ACLs")]
    TooManyAcls(usize),
    /// The filters of the request match more than this many ACLs.
    #[error("Cannot remove more than {0} acls in a single delete operation.")]
    TooManyMatches(usize),
    /// The DeleteAcls request would be too expensive: its filters must be compared with too many ACLs.
    #[error("Unable to perform excessively large batch operation.")]
    TooManyFilters,
    /// The request would exceed a cap on the size of the cluster metadata, such as the bytes of metadata records that
    /// one request may write.
    #[error("{0}")]
    Limit(#[from] LimitError),
}

impl AclError {
    /// Returns the Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            AclError::TooManyAcls(_) | AclError::TooManyFilters => ErrorCode::PolicyViolation,
            AclError::Limit(e) => e.code(),
            _ => ErrorCode::InvalidRequest,
        }
    }
}
