//! Detects security settings that would have no effect. A broker that silently accepted them would appear to be secured
//! when it is not.

use crate::error::ConfigError;
use crate::layer::SettingLocation;
use crate::listener::{self, Listener};
use crate::roles::Roles;
use crate::settings::{Setting, Settings};
use crate::table;
use crate::tls::ClientAuth;
use crate::unsupported::{is_customized, is_non_empty, is_unsupported};
use crate::value::Value;

/// A predicate that returns whether a listener uses a particular setting.
type ListenerPredicate = fn(&Listener) -> bool;

const HAS_SASL: ListenerPredicate = |listener| listener.sasl.is_some();
const HAS_TLS: ListenerPredicate = |listener| listener.tls.is_some();
const HAS_OAUTH: ListenerPredicate = |listener| listener.sasl.as_ref().is_some_and(|sasl| sasl.oauth.is_some());

/// Security settings that only a SASL, TLS or OAUTHBEARER listener uses. Configuring one is an error if the broker has
/// no listener of that kind.
const LISTENER_DEPENDENT_KEYS: [(&str, ListenerPredicate); 6] = [
    ("delegation.token.secret.key", HAS_SASL),
    ("sasl.jaas.config", HAS_SASL),
    ("sasl.oauthbearer.expected.audience", HAS_OAUTH),
    ("sasl.oauthbearer.expected.issuer", HAS_OAUTH),
    ("sasl.oauthbearer.jwks.endpoint.url", HAS_OAUTH),
    ("ssl.client.auth", HAS_TLS),
];

/// Rejects security settings that Chronik does not implement or that no listener uses. The error lists all of them.
pub(crate) fn reject_unsupported(settings: &Settings, listeners: &[Listener], roles: Roles) -> Result<(), ConfigError> {
    let ineffective = settings.iter_configured().filter(|(name, setting)| {
        let Some(key) = table::broker_key(name) else { return false };
        let uses_setting = LISTENER_DEPENDENT_KEYS
            .iter()
            .find(|(setting_name, _)| *setting_name == key.name)
            .map(|(_, uses_setting)| uses_setting);
        let is_unused = !is_for_brokers(settings, name, listeners, roles)
            && uses_setting.is_some_and(|uses_setting| !affected_listeners(name, listeners).any(uses_setting));
        (is_unused && is_customized(key, &setting.value)) || is_unsupported(key, &setting.value)
    });
    let rejected: Vec<_> = ineffective.map(|(name, setting)| (name.to_owned(), setting.at.clone())).collect();
    if rejected.is_empty() { Ok(()) } else { Err(ConfigError::unsupported_security(&rejected)) }
}

/// A security setting that has no effect, in Chronik or in Kafka, because a setting that it depends on is missing.
pub(crate) struct IncompleteSetting {
    pub(crate) key: String,
    pub(crate) at: Box<SettingLocation>,
    /// The missing setting or listener that this security setting depends on, worded for the error message.
    pub(crate) needs: &'static str,
}

/// Returns the security settings that have no effect because the authorizer or listener they need is missing. They
/// prevent startup, but only cause a warning with `allow.insecure.listeners`, because working Kafka configurations
/// often contain such leftovers.
pub(crate) fn find_incomplete(
    settings: &Settings,
    listeners: &[Listener],
    roles: Roles,
    has_authorizer: bool,
) -> Vec<IncompleteSetting> {
    let check = |(name, setting): (&str, &Setting)| {
        let key = table::broker_key(name).filter(|_| !is_for_brokers(settings, name, listeners, roles))?;
        let is_unused = |uses_setting: ListenerPredicate| {
            is_customized(key, &setting.value) && !affected_listeners(name, listeners).any(uses_setting)
        };
        let needs = match key.name {
            "super.users" if !has_authorizer && is_non_empty(&setting.value) => "authorizer.class.name",
            "allow.everyone.if.no.acl.found" if !has_authorizer && setting.value == Value::Boolean(false) => {
                "authorizer.class.name"
            }
            "sasl.enabled.mechanisms" if is_unused(HAS_SASL) => "a SASL_SSL or SASL_PLAINTEXT listener",
            "ssl.keystore.location"
            | "ssl.keystore.key"
            | "ssl.truststore.location"
            | "ssl.truststore.certificates"
                if is_unused(HAS_TLS) =>
            {
                "an SSL or SASL_SSL listener"
            }
            // A SASL_SSL listener uses only the listener-prefixed form of `ssl.client.auth` (KIP-684).
            "ssl.client.auth"
                if is_unused(|listener| {
                    listener.tls.as_ref().is_some_and(|tls| tls.client_auth != ClientAuth::None)
                }) =>
            {
                "an SSL listener (a SASL_SSL listener needs listener.name.NAME.ssl.client.auth instead)"
            }
            _ => return None,
        };
        Some(IncompleteSetting { key: name.to_owned(), at: setting.at.clone().into(), needs })
    };
    settings.iter_configured().filter_map(check).collect()
}

/// Returns whether this node is a dedicated controller and `key` names a listener of the brokers: one that it does not
/// have, but that is in `listener.security.protocol.map`. Controllers often share a template with the brokers.
fn is_for_brokers(settings: &Settings, key: &str, listeners: &[Listener], roles: Roles) -> bool {
    roles == Roles::ControllerOnly
        && affected_listeners(key, listeners).next().is_none()
        && listener_name(key).is_some_and(|name| listener::has_protocol(settings, name))
}

fn listener_name(key: &str) -> Option<&str> {
    key.strip_prefix("listener.name.")?.split_once('.').map(|(listener, _)| listener)
}

/// Returns the listener named in the `listener.name.` prefix of `key`, or all listeners if `key` has no such prefix.
fn affected_listeners<'a>(key: &'a str, listeners: &'a [Listener]) -> impl Iterator<Item = &'a Listener> {
    let only = listener_name(key);
    listeners.iter().filter(move |listener| only.is_none_or(|only| listener.name.eq_ignore_ascii_case(only)))
}
