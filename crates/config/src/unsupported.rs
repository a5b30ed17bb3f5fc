//! Recognizes single settings and environment variables that enable a security feature that Chronik does not implement.

use crate::key::{Key, SupportStatus};
use crate::value::Value;

/// Kafka classes whose behavior Chronik implements, relative to the package `org.apache.kafka.common.security`.
const BUILT_IN_CLASSES: [&str; 6] = [
    "oauthbearer.BrokerJwtValidator",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
    "ssl.DefaultSslEngineFactory",
];

/// Environment variables from which some Kafka container images create SASL users. They are not broker settings.
const IMAGE_USER_VARIABLES: [&str; 2] = ["KAFKA_CLIENT_PASSWORDS", "KAFKA_CLIENT_USERS"];

/// Returns whether `variable` is one of the environment variables that define SASL users in some Kafka container
/// images. Chronik does not support these variables.
pub(crate) fn is_image_user_variable(variable: &str) -> bool {
    IMAGE_USER_VARIABLES.contains(&variable)
}

/// Returns whether `value` enables a security feature that Chronik does not implement. Returns false for the default,
/// an empty value and the classes in `BUILT_IN_CLASSES`.
pub(crate) fn is_unsupported(key: &Key, value: &Value) -> bool {
    let is_built_in = |class: &str| BUILT_IN_CLASSES.contains(&class);
    key.status == SupportStatus::UnsupportedSecurity
        && is_customized(key, value)
        && !value.to_string().strip_prefix("org.apache.kafka.common.security.").is_some_and(is_built_in)
}

pub(crate) fn is_customized(key: &Key, value: &Value) -> bool {
    is_non_empty(value) && key.default_value().as_ref() != Some(value)
}

pub(crate) fn is_non_empty(value: &Value) -> bool {
    match value {
        Value::Text(text) => !text.is_empty(),
        Value::Password(password) => !password.reveal().trim().is_empty(),
        Value::List(parts) => !parts.is_empty(),
        _ => true,
    }
}
