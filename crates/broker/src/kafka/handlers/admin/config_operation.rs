//! An operation on one config key, and the errors that reject it.

use chronik_protocol::error::ErrorCode;

/// The error code and message for a resource whose config changes were rejected.
pub(super) type AlterConfigError = (ErrorCode, String);

/// An operation on one config key (KIP-339).
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

pub(super) fn invalid_request(message: String) -> AlterConfigError {
    (ErrorCode::InvalidRequest, message)
}

pub(super) fn invalid_config(message: impl Into<String>) -> AlterConfigError {
    (ErrorCode::InvalidConfig, message.into())
}
