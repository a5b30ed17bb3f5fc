//! Settings that ask for protection which is not there. A broker that took them would pass for a secured one.

use crate::error::ConfigError;
use crate::key::{Key, Status};
use crate::layer::SetAt;
use crate::listener::Listener;
use crate::settings::{Setting, Settings};
use crate::table;
use crate::tls::ClientAuth;
use crate::value::Value;

/// Whether a listener heeds a key.
type Heeds = fn(&Listener) -> bool;

const HAS_SASL: Heeds = |listener| listener.sasl.is_some();
const HAS_TLS: Heeds = |listener| listener.tls.is_some();
const HAS_OAUTH: Heeds = |listener| listener.sasl.as_ref().is_some_and(|sasl| sasl.oauth.is_some());

/// Keys that only some listeners heed. Where there is none of those, whoever sets one takes the broker for protected.
const HEEDED: [(&str, Heeds); 6] = [
    ("delegation.token.secret.key", HAS_SASL),
    ("sasl.jaas.config", HAS_SASL),
    ("sasl.oauthbearer.expected.audience", HAS_OAUTH),
    ("sasl.oauthbearer.expected.issuer", HAS_OAUTH),
    ("sasl.oauthbearer.jwks.endpoint.url", HAS_OAUTH),
    ("ssl.client.auth", HAS_TLS),
];

/// Classes of Kafka's own, below `org.apache.kafka.common.security.`, that do what is done here.
const BUILT_IN: [&str; 6] = [
    "oauthbearer.BrokerJwtValidator",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
    "ssl.DefaultSslEngineFactory",
];

/// Variables that images of Kafka make users of. They are no keys.
const OF_IMAGES: [&str; 2] = ["KAFKA_CLIENT_PASSWORDS", "KAFKA_CLIENT_USERS"];

/// Whether an image of Kafka would protect the broker by this variable.
pub(crate) fn is_asked_by(variable: &str) -> bool {
    OF_IMAGES.contains(&variable)
}

/// Refuses settings that ask for protection and would not give it, all of them at once.
pub(crate) fn refuse(settings: &Settings, listeners: &[Listener]) -> Result<(), ConfigError> {
    let set = settings.set_keys().filter(|(name, setting)| {
        let Some(key) = table::broker_key(name) else { return false };
        let heeds = HEEDED.iter().find(|(heeded, _)| *heeded == key.name).map(|(_, heeds)| heeds);
        let is_idle = heeds.is_some_and(|heeds| !concerned(name, listeners).any(heeds));
        (is_idle && changes(key, &setting.value)) || asks(key, &setting.value)
    });
    let asking: Vec<_> = set.map(|(name, setting)| (name.to_owned(), setting.at.clone())).collect();
    if asking.is_empty() { Ok(()) } else { Err(ConfigError::Unprotected(asking)) }
}

/// A setting that reads as protection and gives none as all else is set, in Kafka neither.
pub(crate) struct Half {
    pub(crate) key: String,
    pub(crate) at: Box<SetAt>,
    /// The other half.
    pub(crate) needs: &'static str,
}

/// Files that work with Kafka have many of them left over: they start where `allow.insecure.listeners` says so.
pub(crate) fn halves(settings: &Settings, listeners: &[Listener], has_authorizer: bool) -> Vec<Half> {
    let half = |(name, set): (&str, &Setting)| {
        let key = table::broker_key(name)?;
        let lacks = |heeds: Heeds| changes(key, &set.value) && !concerned(name, listeners).any(heeds);
        let needs = match key.name {
            "super.users" if !has_authorizer && says_something(&set.value) => "authorizer.class.name",
            "allow.everyone.if.no.acl.found" if !has_authorizer && set.value == Value::Boolean(false) => {
                "authorizer.class.name"
            }
            "sasl.enabled.mechanisms" if lacks(HAS_SASL) => "a listener of SASL_SSL or SASL_PLAINTEXT",
            "ssl.keystore.location"
            | "ssl.keystore.key"
            | "ssl.truststore.location"
            | "ssl.truststore.certificates"
                if lacks(HAS_TLS) =>
            {
                "a listener of SSL or SASL_SSL"
            }
            // KIP-684
            "ssl.client.auth"
                if lacks(|own| own.tls.as_ref().is_some_and(|tls| tls.client_auth != ClientAuth::None)) =>
            {
                "a listener of SSL, or listener.name.NAME.ssl.client.auth for one of SASL_SSL"
            }
            _ => return None,
        };
        Some(Half { key: name.to_owned(), at: set.at.clone().into(), needs })
    };
    settings.set_keys().filter_map(half).collect()
}

/// The listener that a key is for, or all.
fn concerned<'a>(key: &'a str, listeners: &'a [Listener]) -> impl Iterator<Item = &'a Listener> {
    let only = key.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.')).map(|(listener, _)| listener);
    listeners.iter().filter(move |listener| only.is_none_or(|only| listener.name.eq_ignore_ascii_case(only)))
}

/// Whether this value of a key asks for protection that there is not: its default does not, nor does nothing.
pub(crate) fn asks(key: &Key, value: &Value) -> bool {
    let is_built_in = |class: &str| BUILT_IN.contains(&class);
    key.status == Status::Protecting
        && changes(key, value)
        && !value.to_string().strip_prefix("org.apache.kafka.common.security.").is_some_and(is_built_in)
}

fn changes(key: &Key, value: &Value) -> bool {
    says_something(value) && key.default_value().as_ref() != Some(value)
}

fn says_something(value: &Value) -> bool {
    match value {
        Value::Text(text) => !text.is_empty(),
        Value::Password(password) => !password.reveal().trim().is_empty(),
        Value::List(parts) => !parts.is_empty(),
        _ => true,
    }
}
