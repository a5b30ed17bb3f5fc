//! Decides whether a name that is not a broker setting prevents startup (`docs/decisions/operations.md`).
//!
//! Kafka ignores such names, so working configurations contain settings of clients, plugins and vendors.

use crate::error::{ConfigError, Warning, broker_advice};
use crate::layer::{EntryLocation, SettingLocation};
use crate::suggestion::misspelled_match;
use crate::table;
use crate::unsupported::is_image_user_variable;

/// Client settings that would otherwise count as misspelled or as security settings.
const CLIENT_KEYS: &str = "enable.ssl.certificate.verification fetch.min.bytes metadata.max.age.ms sasl.mechanism \
    sasl.mechanisms security.protocol socket.timeout.ms ssl.ca.location ssl.certificate.location ssl.key.location \
    transaction.timeout.ms";
/// Words in the settings of other components, such as the client inside a metrics reporter.
const COMPONENT_WORDS: &str = "admin balancer basic connect consumer env exporter jmx license metrics producer \
    registry reporter rest rlmm rsm telemetry ui zk zookeeper";
/// Last words of names that only supply a credential, which protects nothing by itself.
const CREDENTIAL_WORDS: &str = "ca cert credentials dir filename key password secret user username";
/// Words in the settings that control access, or how long and how safely records are kept.
const SAFETY_WORDS: &str = "acl acls auth authentication authorization authorizer cleanup compaction crl encryption \
    fips flush fsync insync isr jaas kerberos ldap mtls ocsp placement principal rbac reauth retention sasl security \
    ssl super superusers tls unclean voters";
/// Names of Chronik's flags, and likely guesses at settings. If they were ignored, the node would use another
/// directory, form its own cluster, keep fewer replicas or allow more than intended.
const UNSAFE_NAMES: &str = "auto.create.topics data.dir data.directory data.dirs data.path delete.topic join \
    log.directories log.directory rack replication.factor";

/// Returns an error if `name` looks like a misspelled setting or if ignoring it could be unsafe, and otherwise a
/// warning.
pub(crate) fn check(name: &str, value: &str, at: SettingLocation) -> Result<Warning, ConfigError> {
    let key = name.to_owned();
    let has_value = !value.trim().is_empty();
    if has_value && matches!(&at.location, EntryLocation::Variable(variable) if is_image_user_variable(variable)) {
        return Err(ConfigError::unsupported_security(&[(key, at)]));
    }

    let at = Box::new(at);
    let normalized = name.to_ascii_lowercase().replace(['_', '-'], ".");
    if is_listed(CLIENT_KEYS, &normalized) {
        return Ok(Warning::Unknown { key, at });
    }

    let topic_key_error = |broker_key| {
        ConfigError(format!("'{name}' is a topic setting, not a broker setting ({at}); {}", broker_advice(broker_key)))
    };
    let is_unsafe = has_value && affects_safety(&normalized);
    if is_unsafe && normalized == "replication.factor" {
        return Err(topic_key_error(Some("default.replication.factor")));
    }
    if let Some(topic_key) = table::topic_key(name) {
        return match is_unsafe {
            true => Err(topic_key_error(topic_key.synonyms.first().copied())),
            false => Ok(Warning::Unknown { key, at }),
        };
    }
    match misspelled_match(&normalized, table::broker_keys().filter(|key| key.is_public()).map(|key| key.name)) {
        Some(nearest) => Err(ConfigError(format!("unknown setting '{key}' ({at}), did you mean '{nearest}'?"))),
        None if is_unsafe => Err(ConfigError(format!(
            "unknown setting '{key}' ({at}); ignoring it could affect security or data, so correct or remove it"
        ))),
        None => Ok(Warning::Unknown { key, at }),
    }
}

fn affects_safety(name: &str) -> bool {
    // The name of a listener can be any word.
    let per_listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    let words = || per_listener.map_or(name, |(_, rest)| rest).split('.');
    // The first word that is in either list decides, so `ssl.admin.only` is unsafe and `admin.ssl.protocol` is not.
    // The settings of a listener never belong to another component.
    let is_of_listener = name.starts_with("listener") || name.starts_with("http.");
    let mut own_words = words().take_while(|word| is_of_listener || !is_listed(COMPONENT_WORDS, word));
    let is_credential = words().next_back().is_some_and(|word| is_listed(CREDENTIAL_WORDS, word));
    is_listed(UNSAFE_NAMES, name) || (!is_credential && own_words.any(|word| is_listed(SAFETY_WORDS, word)))
}

fn is_listed(list: &str, item: &str) -> bool {
    list.split(' ').any(|listed| listed == item)
}
