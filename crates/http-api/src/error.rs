//! The API's error type, and the mapping from Kafka's errors to HTTP statuses.

use std::time::Duration;

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use chronik_broker::AuthError;
use chronik_client::{ApiError, CallError, ClientError};
use chronik_protocol::error::ErrorCode;
use serde::Serialize;
use utoipa::ToSchema;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A failed request.
#[derive(Debug)]
pub(crate) struct Error {
    status: StatusCode,
    pub(crate) body: ErrorBody,
    retry_after: Option<Duration>,
}

/// The body of every error response.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct ErrorBody {
    /// Kafka's name for the error, such as `TOPIC_ALREADY_EXISTS`, or else the name of the HTTP status.
    error: String,
    /// What went wrong.
    message: String,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let error = status.canonical_reason().unwrap_or_default().to_uppercase().replace(' ', "_");
        Error { status, body: ErrorBody { error, message: message.into() }, retry_after: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Error::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Error::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Error::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn too_many(message: impl Into<String>, retry_after: Duration) -> Self {
        Error { retry_after: Some(retry_after), ..Error::new(StatusCode::TOO_MANY_REQUESTS, message) }
    }

    pub(crate) fn throttled(time: Duration) -> Self {
        Error::too_many(
            format!("you have exceeded a client quota, and are throttled for {} ms", time.as_millis()),
            time,
        )
    }

    /// Creates the error that a Kafka request would have returned.
    pub(crate) fn kafka(code: ErrorCode, message: impl Into<String>) -> Self {
        ApiError::new(code, message).into()
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.body)).into_response();
        if let Some(delay) = self.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(delay.as_secs() + 1));
        }
        response
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        use ErrorCode::{
            ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, GroupIdNotFound,
            KafkaStorageError, MessageTooLarge, NonEmptyGroup, NotController, NotCoordinator,
            NotEnoughReplicasAfterAppend, RebalanceInProgress, RecordListTooLarge, ResourceNotFound, SecurityDisabled,
            ThrottlingQuotaExceeded, TopicAlreadyExists, TopicDeletionDisabled, TransactionalIdNotFound,
            UnknownMemberId, UnknownServerError, UnknownTopicId, UnknownTopicOrPartition,
        };
        let name = error.name();
        let status = match ErrorCode::from_code(error.code) {
            _ if name.ends_with("_AUTHORIZATION_FAILED") => StatusCode::FORBIDDEN,
            Some(UnknownTopicOrPartition | UnknownTopicId | GroupIdNotFound | TransactionalIdNotFound) => {
                StatusCode::NOT_FOUND
            }
            Some(ResourceNotFound) => StatusCode::NOT_FOUND,
            Some(TopicAlreadyExists | NonEmptyGroup | UnknownMemberId | RebalanceInProgress) => StatusCode::CONFLICT,
            Some(SecurityDisabled | TopicDeletionDisabled) => StatusCode::CONFLICT,
            Some(MessageTooLarge | RecordListTooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
            Some(ThrottlingQuotaExceeded) => StatusCode::TOO_MANY_REQUESTS,
            Some(NotController | NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Some(KafkaStorageError | NotEnoughReplicasAfterAppend | ConcurrentTransactions) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ if error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
            Some(UnknownServerError) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        let message = error.message.filter(|message| !message.is_empty());
        let message = message.unwrap_or_else(|| name.to_lowercase().replace('_', " "));
        Error { status, body: ErrorBody { error: name, message }, retry_after: None }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Api(error) => error.into(),
            // A name that is too long for Kafka's protocol cannot be encoded.
            ClientError::Call { source: CallError::Encode(reason), .. } => Error::invalid(reason),
            ClientError::Records(reason) => Error::new(StatusCode::UNPROCESSABLE_ENTITY, reason),
            error => Error::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        }
    }
}

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Self {
        Error::new(StatusCode::UNAUTHORIZED, error.to_string())
    }
}
