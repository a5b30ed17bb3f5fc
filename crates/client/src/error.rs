//! The client's error types: connection and protocol failures, and Kafka error codes returned by brokers.

use std::fmt;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_protocol::StrBytes;
use chronik_protocol::error::{ErrorCode, name_of};

use crate::connection::CallError;

/// An error from a client operation.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A connection to a broker could not be established.
    #[error("cannot reach {address}: {reason}")]
    Unreachable {
        /// The broker's address.
        address: HostPort,
        /// A description of why the connection attempt failed.
        reason: String,
    },
    /// No bootstrap server or known broker could be reached. Contains one error message for each address tried.
    #[error("no broker can be reached: {}", .0.join("; "))]
    NoBroker(Vec<String>),
    /// A request timed out.
    #[error("{api} request to {address} timed out after {} ms", .within.as_millis())]
    Timeout {
        /// The broker's address.
        address: HostPort,
        /// The name of the request's API.
        api: &'static str,
        /// The timeout that expired.
        within: Duration,
    },
    /// A request could not be sent, or its response could not be read.
    #[error("{api} request to {address} failed: {source}")]
    Call {
        /// The broker's address.
        address: HostPort,
        /// The name of the request's API.
        api: &'static str,
        /// The underlying connection error.
        source: CallError,
    },
    /// The client and the broker have no version of an API in common.
    #[error("the broker at {address} supports no version of {api} that this client can send")]
    UnsupportedVersion {
        /// The broker's address.
        address: HostPort,
        /// The name of the API.
        api: &'static str,
    },
    /// The cluster metadata does not list a broker with this ID.
    #[error("broker {0} is not in the cluster metadata")]
    UnknownBroker(i32),
    /// A response lacks the result for an item in the request. Contains the name of the API.
    #[error("the {0} response is missing a requested result")]
    IncompleteResponse(&'static str),
    /// The caller tried to store a password for a SASL mechanism other than SCRAM.
    #[error("passwords can be stored only for SCRAM mechanisms")]
    NotScram,
    /// A response contains an ACL with a malformed principal or an unknown resource type, pattern type, operation or
    /// permission type.
    #[error("the broker returned an ACL that this client cannot parse; the broker may be newer than this client")]
    UnknownAcl,
    /// A record batch or a group assignment could not be encoded or decoded.
    #[error("{0}")]
    Records(String),
    /// The producer's delivery timeout expired.
    #[error("delivery timed out after {} ms: {reason}", .after.as_millis())]
    DeliveryTimeout {
        /// The delivery timeout that expired.
        after: Duration,
        /// The error from the last attempt to send the batch.
        reason: ApiError,
    },
    /// The broker responded with an error code.
    #[error(transparent)]
    Api(#[from] ApiError),
}

impl ClientError {
    /// Returns the Kafka error code if the broker responded with one that this client knows.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Api(error) => ErrorCode::from_code(error.code),
            _ => None,
        }
    }

    /// Returns whether the error is a connection failure: the broker was unreachable, or a request timed out or failed
    /// in transit.
    pub fn is_disconnect(&self) -> bool {
        use ClientError::{Call, NoBroker, Timeout, Unreachable};
        matches!(self, Unreachable { .. } | NoBroker(_) | Timeout { .. } | Call { .. })
    }
}

/// A Kafka error code with an optional message, usually taken from a broker's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The numeric Kafka error code.
    pub code: i16,
    /// The detail message, if there is one.
    pub message: Option<String>,
}

impl ApiError {
    /// Creates an error with a detail message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        ApiError { code: code.code(), message: Some(message.into()) }
    }

    /// Returns the name of the error code, such as `UNKNOWN_TOPIC_OR_PARTITION`.
    pub fn name(&self) -> String {
        name_of(self.code)
    }

    /// Returns whether this error has the given code.
    pub fn is(&self, code: ErrorCode) -> bool {
        self.code == code.code()
    }

    /// Returns whether the error is transient, such as a leader change or a network failure, so that a retry may
    /// succeed.
    pub fn is_retriable(&self) -> bool {
        const RETRIABLE: [ErrorCode; 11] = [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
            ErrorCode::LeaderNotAvailable,
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::OffsetNotAvailable,
            ErrorCode::FencedLeaderEpoch,
            ErrorCode::UnknownLeaderEpoch,
            ErrorCode::InconsistentTopicId,
            ErrorCode::NotEnoughReplicas,
            ErrorCode::RequestTimedOut,
            ErrorCode::NetworkException,
        ];
        RETRIABLE.iter().any(|code| self.is(*code))
    }

    /// Returns the LEADER_NOT_AVAILABLE error for a partition that exists but has no leader.
    pub(crate) fn no_leader() -> Self {
        ApiError::new(ErrorCode::LeaderNotAvailable, "the partition has no leader")
    }
}

/// Converts the failure of a whole request into the error to report for each partition in that request.
impl From<&ClientError> for ApiError {
    fn from(error: &ClientError) -> Self {
        let code = match error {
            ClientError::Api(error) => return error.clone(),
            ClientError::UnknownBroker(_) => ErrorCode::NetworkException,
            error if error.is_disconnect() => ErrorCode::NetworkException,
            _ => ErrorCode::UnknownServerError,
        };
        ApiError::new(code, error.to_string())
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        ApiError { code: code.code(), message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())?;
        match &self.message {
            Some(message) if !message.is_empty() => write!(f, ": {message}"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for ApiError {}

/// Converts an error code and message from a response into a `Result`. Code 0 means success.
pub(crate) fn check_error(code: i16, message: Option<&StrBytes>) -> Result<(), ApiError> {
    match code {
        0 => Ok(()),
        code => Err(ApiError { code, message: message.map(|m| m.to_string()) }),
    }
}
