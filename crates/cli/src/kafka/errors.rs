//! Formats errors as the exceptions of Kafka's Java client.

use chronik_client::{ApiError, ClientError};
use chronik_protocol::error::ErrorCode;

use crate::error::CliError;

/// Returns the exception message for an error: the broker's message if there is one, otherwise the Java client's
/// default text for common codes, otherwise the name of the error code.
pub fn message(error: &ApiError) -> String {
    if let Some(message) = error.message.as_ref().filter(|message| !message.is_empty()) {
        return message.clone();
    }
    let default_message = match ErrorCode::from_code(error.code) {
        Some(ErrorCode::UnknownTopicOrPartition) => "This server does not host this topic-partition.",
        Some(ErrorCode::GroupIdNotFound) => "The group id does not exist.",
        Some(ErrorCode::NonEmptyGroup) => "The group is not empty.",
        Some(ErrorCode::OffsetOutOfRange) => {
            "The requested offset is not within the range of offsets maintained by the server."
        }
        Some(ErrorCode::GroupSubscribedToTopic) => {
            "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it."
        }
        Some(ErrorCode::UnknownMemberId) => "The coordinator is not aware of this member.",
        _ => return error.name(),
    };
    default_message.to_owned()
}

/// Formats an error as a Java exception, such as `org.apache.kafka.common.errors.GroupIdNotFoundException: The group id
/// does not exist.`
pub fn exception(error: &ApiError) -> String {
    format!("{}: {}", class_name(error), message(error))
}

/// Returns the qualified name of the Java exception class for an error.
pub fn class_name(error: &ApiError) -> String {
    format!("org.apache.kafka.common.errors.{}", class(error))
}

fn class(error: &ApiError) -> String {
    match ErrorCode::from_code(error.code) {
        Some(ErrorCode::TopicAlreadyExists) => "TopicExistsException".into(),
        Some(ErrorCode::InvalidConfig) => "InvalidConfigurationException".into(),
        Some(ErrorCode::NonEmptyGroup) => "GroupNotEmptyException".into(),
        Some(ErrorCode::RequestTimedOut) => "TimeoutException".into(),
        Some(ErrorCode::InvalidTopicException) => "InvalidTopicException".into(),
        Some(ErrorCode::KafkaStorageError) => "KafkaStorageException".into(),
        Some(ErrorCode::ClusterAuthorizationFailed) => "ClusterAuthorizationException".into(),
        Some(ErrorCode::TopicAuthorizationFailed) => "TopicAuthorizationException".into(),
        Some(ErrorCode::GroupAuthorizationFailed) => "GroupAuthorizationException".into(),
        _ => {
            let mut class: String = error.name().split('_').map(capitalize).collect();
            class.push_str("Exception");
            class
        }
    }
}

pub fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_uppercase().to_string() + &chars.as_str().to_lowercase()).unwrap_or_default()
}

/// Returns the message for a command error, using the Java client's wording if it is a Kafka error code.
pub fn text(failure: &CliError) -> String {
    match failure {
        CliError::Client(ClientError::Api(e)) => message(e),
        other => other.to_string(),
    }
}

/// Returns the same message as [`text`], prefixed with the Java exception class if the error is a Kafka error code.
pub fn text_with_class(failure: &CliError) -> String {
    match failure {
        CliError::Client(ClientError::Api(e)) => exception(e),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exception_names_match_java_client() {
        let formatted = |code: ErrorCode| exception(&code.into());
        assert_eq!(
            formatted(ErrorCode::GroupIdNotFound),
            "org.apache.kafka.common.errors.GroupIdNotFoundException: The group id does not exist."
        );
        assert_eq!(
            formatted(ErrorCode::UnknownTopicOrPartition),
            "org.apache.kafka.common.errors.UnknownTopicOrPartitionException: This server does not host this \
             topic-partition."
        );
        let exists = ApiError { code: 36, message: Some("Topic 't' already exists.".into()) };
        assert_eq!(
            exception(&exists),
            "org.apache.kafka.common.errors.TopicExistsException: Topic 't' already exists."
        );
    }
}
