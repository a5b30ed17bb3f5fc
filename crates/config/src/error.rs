//! Why a configuration is refused, and what is said about one that is accepted.

use std::fmt;

use chronik_security::sasl::Mechanism;

use crate::layer::SetAt;

/// Why the broker's configuration was refused. The server exits with 78.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("unknown key '{key}' ({at}){}", did_you_mean(nearest))]
    UnknownKey { key: String, at: Box<SetAt>, nearest: Option<&'static str> },
    #[error("'{key}' is a topic's key ({at}); {}", broker_advice(broker_key))]
    TopicKey { key: String, at: Box<SetAt>, broker_key: Option<&'static str> },
    #[error("{key}: '{value}' is not allowed ({at}); expected {expected}")]
    InvalidValue { key: String, value: String, at: Box<SetAt>, expected: String },
    #[error("{key} and {other} contradict each other: '{value}' ({at}) and '{other_value}' ({other_at})")]
    Contradiction {
        key: String,
        value: String,
        at: Box<SetAt>,
        other: String,
        other_value: String,
        other_at: Box<SetAt>,
    },
    #[error(
        "{}: there is no such protection here, or no listener that would use it, so whoever reaches this broker might read and change \
         everything; \
         to start it all the same, take out what is named here or set it to its default",
        listed(.0)
    )]
    Unprotected(Vec<(String, SetAt)>),
    #[error(
        "{key} ({at}) protects nothing without {needs}; add that, take it out, \
         or accept it with --insecure (allow.insecure.listeners=true)"
    )]
    HalfSecured { key: String, at: Box<SetAt>, needs: &'static str },
    #[error(transparent)]
    Listener(#[from] ListenerError),
}

/// Each key with the place where it was set.
fn listed(settings: &[(String, SetAt)]) -> String {
    let listed: Vec<String> = settings.iter().map(|(key, at)| format!("{key} ({at})")).collect();
    listed.join(", ")
}

/// Why the listeners were refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListenerError {
    #[error(
        "{key}: '{value}' is not a listener ({at}); expected NAME://host:port, \
         for example PLAINTEXT://127.0.0.1:9092"
    )]
    Malformed { key: &'static str, value: String, at: Box<SetAt> },
    #[error("{key}: the name {name} occurs twice ({at}); each listener needs its own name")]
    NameTwice { key: &'static str, name: String, at: Box<SetAt> },
    #[error("{key}: port {port} is used twice ({at}); each listener needs its own port")]
    PortTwice { key: &'static str, port: u16, at: Box<SetAt> },
    #[error("listeners is empty ({at}); at least one is needed that is not a controller's")]
    None { at: Box<SetAt> },
    #[error(
        "listener {name} has no security protocol ({at}); \
         add '{name}:PLAINTEXT' or another protocol to listener.security.protocol.map"
    )]
    NoProtocol { name: String, at: Box<SetAt> },
    #[error(
        "listener.security.protocol.map: '{value}' is not allowed ({at}); \
         expected NAME:PROTOCOL pairs, the protocol one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
    )]
    MalformedMap { value: String, at: Box<SetAt> },
    #[error(
        "listener {listener} speaks TLS and has no certificate; set ssl.keystore.location with ssl.keystore.password, or \
         ssl.keystore.key with ssl.keystore.certificate.chain, for it alone as listener.name.{}.ssl.keystore.location",
        listener.to_ascii_lowercase()
    )]
    NoCertificate { listener: String },
    #[error(
        "listener {listener} asks clients for certificates ({at}), and trusts none; set ssl.truststore.location, or \
         ssl.truststore.certificates"
    )]
    NobodyTrusted { listener: String, at: Box<SetAt> },
    #[error(
        "other nodes are named, and this one cannot log in at their listener {listener}; add username and password to \
         listener.name.{}.sasl.jaas.config, the same on all nodes, for SCRAM or PLAIN",
        listener.to_ascii_lowercase()
    )]
    NoNodeLogin { listener: String },
    #[error(
        "listener {listener} offers {mechanism} ({at}), which is not known here; \
         set sasl.enabled.mechanisms to some of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER"
    )]
    Mechanism { listener: String, mechanism: String, at: Box<SetAt> },
    #[error(
        "listener {listener} offers no SASL mechanism ({at}); set sasl.enabled.mechanisms, for example to SCRAM-SHA-256"
    )]
    NoMechanism { listener: String, at: Box<SetAt> },
    #[error(
        "listener {listener} offers PLAIN, and nobody has a password; add options as user_alice=\"secret\" to \
         listener.name.{}.plain.sasl.jaas.config",
        listener.to_ascii_lowercase()
    )]
    NoPasswords { listener: String },
    #[error(
        "listener {listener} offers {mechanism} without TLS ({at}): everyone on the way could read passwords or tokens; \
         use SCRAM-SHA-256, a loopback address, or accept it with --insecure (allow.insecure.listeners=true)"
    )]
    ReadablePasswords { listener: String, mechanism: Mechanism, at: Box<SetAt> },
    #[error(
        "listener {listener} offers OAUTHBEARER, and has nothing to verify tokens by: unsigned ones are never taken; \
         set sasl.oauthbearer.jwks.endpoint.url to where the keys of the identity provider are"
    )]
    NoVerifier { listener: String },
    #[error(
        "http.listener would serve {address} to the network without TLS or without authentication ({at}); use a loopback address, \
         name a listener that has both in http.security.listener.name, or accept it with --insecure (allow.insecure.listeners=true)"
    )]
    ExposedHttp { address: String, at: Box<SetAt> },
    #[error("advertised.listeners names {name} ({at}), which is not among the listeners")]
    AdvertisedUnknown { name: String, at: Box<SetAt> },
    #[error(
        "advertised.listeners: {address} is not an address that a client could connect to ({at}); \
         name the host and port under which clients reach this broker"
    )]
    AdvertisedUnroutable { address: String, at: Box<SetAt> },
    #[error(
        "{key} would serve {address} without authentication to the network ({at}); \
         use a loopback address, SASL, TLS with ssl.client.auth=required, or accept it with --insecure (allow.insecure.listeners=true)"
    )]
    Exposed { key: &'static str, address: String, at: Box<SetAt> },
}

/// Why a topic's setting was refused: Kafka's INVALID_CONFIG (40).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicConfigError {
    #[error("Unknown topic config name: {key}{}", did_you_mean(nearest))]
    UnknownKey { key: String, nearest: Option<&'static str> },
    #[error("Invalid value '{value}' for configuration {key}: expected {expected}")]
    InvalidValue { key: String, value: String, expected: String },
    #[error("Invalid value '{value}' for configuration {key}: it may not exceed {limit_key}, which is {limit}")]
    Exceeds { key: &'static str, value: i64, limit_key: &'static str, limit: i64 },
    #[error("Invalid value 'true' for configuration remote.storage.enable: this broker has no tiered storage")]
    NoTieredStorage,
}

/// Why a setting of a group, or of a subscription to clients' metrics, is not allowed. The texts are those of Kafka's controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResourceConfigError {
    #[error("Unknown group config name: {0}")]
    UnknownGroupKey(String),
    #[error("Unknown client metrics configuration: {0}")]
    UnknownClientMetricsKey(String),
    #[error("Invalid value {value} for configuration {key}: expected {expected}")]
    InvalidValue { key: &'static str, value: String, expected: String },
    #[error("{key} must be greater than or equal to {than}")]
    Less { key: &'static str, than: &'static str },
    #[error("{key} must be less than or equal to {than}")]
    More { key: &'static str, than: &'static str },
    #[error("{key} must be greater than {than}")]
    NotMore { key: &'static str, than: &'static str },
    #[error("Invalid value {0} for interval.ms, interval must be between 100 and 3600000 (1 hour)")]
    Interval(i32),
    #[error("Illegal client matching pattern: {0}")]
    Pattern(String),
}

impl ResourceConfigError {
    /// Whether it is Kafka's INVALID_REQUEST; else it is INVALID_CONFIG.
    pub fn is_invalid_request(&self) -> bool {
        matches!(self, ResourceConfigError::UnknownClientMetricsKey(_) | ResourceConfigError::Interval(_))
    }
}

/// Why a broker's setting may not be changed while it runs: Kafka's INVALID_CONFIG (40) or INVALID_REQUEST (42).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DynamicConfigError {
    #[error("Unknown broker config name: {key}{}", did_you_mean(nearest))]
    UnknownKey { key: String, nearest: Option<&'static str> },
    #[error("Invalid value '{value}' for configuration {key}: expected {expected}")]
    InvalidValue { key: String, value: String, expected: String },
    #[error("{key} can only be set at start, in the configuration file, the environment or a flag")]
    ReadOnly { key: String },
    #[error("{key} can only be set for one broker at a time, not as the default of all")]
    PerBrokerOnly { key: String },
    #[error("{key} can be set for all brokers or for a topic, not for one broker")]
    AllBrokersOnly { key: String },
    #[error("{key} is a secret and can only be set at start: what is set later is kept where every client can read it")]
    Sensitive { key: String },
    #[error("{key} asks for protection that this broker does not have yet; only its default is accepted")]
    Unprotected { key: String },
}

/// Something the operator should know about a configuration that was accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// Kafka has the key; nothing here acts on it.
    NotHonoured { key: String, at: Box<SetAt> },
    /// Kafka had the key once; nothing acts on it.
    Retired { key: String, at: Box<SetAt> },
    /// A `KAFKA_` variable that names no key and resembles none. Programs other than brokers use the prefix too.
    UnknownVariable { name: String, key: String },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::NotHonoured { key, at } => write!(f, "{key} is accepted but has no effect here ({at})"),
            Warning::Retired { key, at } => write!(f, "{key} was removed from Kafka and has no effect ({at})"),
            Warning::UnknownVariable { name, key } => write!(f, "variable {name} ignored: there is no key '{key}'"),
        }
    }
}

impl Warning {
    /// The key concerned.
    pub fn key(&self) -> &str {
        match self {
            Warning::NotHonoured { key, .. } | Warning::Retired { key, .. } | Warning::UnknownVariable { key, .. } => {
                key
            }
        }
    }
}

fn did_you_mean(nearest: &Option<&'static str>) -> String {
    nearest.map(|name| format!(", did you mean '{name}'?")).unwrap_or_default()
}

fn broker_advice(broker_key: &Option<&'static str>) -> String {
    match broker_key {
        Some(name) => format!("the broker's default for all topics is '{name}'"),
        None => "it can only be set on a topic".to_owned(),
    }
}
