//! Parses and validates listeners and their advertised addresses.

use std::collections::BTreeMap;

use crate::error::ConfigError;
use crate::host_port::HostPort;
use crate::layer::{ConfigOrigin, SettingLocation};
use crate::listener_settings::ListenerSettings;
use crate::roles::Roles;
use crate::sasl::{self, SaslConfig};
use crate::settings::Settings;
use crate::tls::{self, ClientAuth, TlsConfig};

/// The security protocol of a listener. The discriminants are Kafka's protocol IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum SecurityProtocol {
    /// No encryption and no authentication.
    Plaintext = 0,
    /// TLS, with optional client certificate authentication.
    Ssl = 1,
    /// SASL authentication without encryption.
    SaslPlaintext = 2,
    /// SASL authentication over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// Returns Kafka's name for the protocol, such as `SASL_SSL`.
    pub fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns whether clients authenticate with SASL.
    pub fn has_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }

    /// Returns whether connections use TLS.
    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// Parses a protocol name, ignoring case. Returns `None` if the name is unknown.
    pub fn parse(text: &str) -> Option<SecurityProtocol> {
        use SecurityProtocol::*;
        [Plaintext, Ssl, SaslPlaintext, SaslSsl].into_iter().find(|p| p.name().eq_ignore_ascii_case(text))
    }
}

/// The configuration of a listener that accepts connections from clients or other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Name of the listener, in upper case and unique within the broker.
    pub name: String,
    /// The address to bind. Host `0.0.0.0` binds all interfaces, and port 0 lets the operating system choose a port.
    pub address: HostPort,
    /// The protocol from `listener.security.protocol.map`.
    pub security_protocol: SecurityProtocol,
    /// SASL settings, or `None` if the listener does not use SASL.
    pub sasl: Option<SaslConfig>,
    /// TLS settings, or `None` if the listener does not use TLS.
    pub tls: Option<TlsConfig>,
    /// Whether the listener is in `controller.listener.names`. Controller listeners are not advertised to clients.
    pub controller: bool,
    /// The listener's entry in `advertised.listeners`, in which an empty host means this machine's host name. If
    /// `None`, the broker advertises the address that the client connected to.
    pub advertised: Option<HostPort>,
    /// Per-listener `max.connections`, if set. The broker-wide limit also applies.
    pub max_connections: Option<usize>,
    /// Per-listener `max.connection.creation.rate` in connections per second, if set. The broker-wide limit also
    /// applies.
    pub max_connection_creation_rate: Option<u32>,
}

/// Builds the listeners from `listeners`, `advertised.listeners`, `listener.security.protocol.map` and
/// `controller.listener.names`.
///
/// # Errors
///
/// Returns an error if a listener is malformed, duplicated or has no security protocol, if its TLS or SASL settings are
/// missing or unsupported, if an advertised listener is invalid, or if the listeners do not suit `roles`.
pub(crate) fn resolve(settings: &Settings, roles: Roles) -> Result<Vec<Listener>, ConfigError> {
    let key = listeners_key(settings);
    let at = settings.location(key);
    let advertised = parse_advertised(settings)?;
    let addresses = match key {
        "listeners" => parse_list(settings, key, HostPort::parse)?,
        _ => advertised.iter().map(|(name, address)| (name.clone(), derive_bind_address(address, settings))).collect(),
    };
    reject_duplicate_ports(key, &addresses, &at)?;
    let protocols = protocol_map(settings)?;
    let controllers = controller_listener_names(settings);
    let mut advertised: BTreeMap<String, HostPort> = advertised.into_iter().collect();
    let mut listeners = Vec::new();
    for (name, address) in addresses {
        let controller = controllers.contains(&name);
        let security_protocol = protocols.protocol_for(&name, controller, &at)?;
        let listener_settings = ListenerSettings::new(settings, &name);
        let sasl = security_protocol.has_sasl().then(|| sasl::resolve(&name, &listener_settings)).transpose()?;
        let tls =
            security_protocol.has_tls().then(|| tls::resolve(&name, sasl.is_some(), &listener_settings)).transpose()?;
        let advertised = advertised.remove(&name);
        let limit = |key| (listener_settings.effective_name(key) != key).then(|| listener_settings.long(key));
        listeners.push(Listener {
            max_connections: limit("max.connections").and_then(|max| max.try_into().ok()),
            max_connection_creation_rate: limit("max.connection.creation.rate").and_then(|max| max.try_into().ok()),
            name,
            address,
            security_protocol,
            sasl,
            tls,
            controller,
            advertised,
        });
    }
    if let Some((name, _)) = advertised.pop_first() {
        let at = settings.location("advertised.listeners");
        return Err(ConfigError(format!(
            "advertised.listeners contains listener {name} ({at}), which is not defined in listeners"
        )));
    }
    let has_client_listener = listeners.iter().any(|listener| !listener.controller);
    match roles {
        Roles::ControllerOnly if has_client_listener || listeners.is_empty() => Err(ConfigError(format!(
            "a node with process.roles=controller needs a controller listener and must have no other listener ({at}); \
             set, for example, listeners=CONTROLLER://:9093 and controller.listener.names=CONTROLLER"
        ))),
        Roles::Combined | Roles::BrokerOnly if !has_client_listener => Err(ConfigError(format!(
            "listeners has no listener for clients ({at}); add at least one listener that is not in \
             controller.listener.names, or set process.roles=controller"
        ))),
        _ => Ok(listeners),
    }
}

fn controller_listener_names(settings: &Settings) -> Vec<String> {
    settings.list("controller.listener.names").unwrap_or_default().iter().map(|n| n.to_ascii_uppercase()).collect()
}

/// Returns the client-side settings of the first listener in `controller.listener.names`, for a broker that connects to
/// that listener without having it. Returns `None` if the setting is empty.
///
/// # Errors
///
/// Returns an error if the listener has no security protocol, or if its TLS or SASL settings are missing or
/// unsupported.
pub(crate) fn remote_controller_listener(settings: &Settings) -> Result<Option<Listener>, ConfigError> {
    let Some(name) = controller_listener_names(settings).into_iter().next() else { return Ok(None) };
    let at = settings.location("controller.listener.names");
    let security_protocol = protocol_map(settings)?.protocol_for(&name, true, &at)?;
    let listener_settings = ListenerSettings::new(settings, &name);
    let sasl = security_protocol.has_sasl().then(|| sasl::resolve_client(&listener_settings));
    let tls = security_protocol.has_tls().then(|| tls::resolve(&name, sasl.is_some(), &listener_settings));
    Ok(Some(Listener {
        address: HostPort { host: String::new(), port: 0 },
        security_protocol,
        sasl,
        tls: tls.transpose()?,
        controller: true,
        advertised: None,
        max_connections: None,
        max_connection_creation_rate: None,
        name,
    }))
}

/// Returns the name of the setting that determines the bind addresses, normally `listeners`. As in Kafka container
/// images, it is `advertised.listeners` if that comes from an environment variable and `listeners` is not set.
pub(crate) fn listeners_key(settings: &Settings) -> &'static str {
    let advertised = "advertised.listeners";
    let is_derived =
        settings.setting("listeners").is_none() && settings.location(advertised).origin == ConfigOrigin::Environment;
    if is_derived { advertised } else { "listeners" }
}

/// Derives a bind address from an advertised address: the same port on all interfaces. An advertised loopback address
/// binds only loopback, unless `allow.insecure.listeners` is true.
fn derive_bind_address(advertised: &HostPort, settings: &Settings) -> HostPort {
    let is_loopback_only = advertised.is_loopback() && !settings.bool("allow.insecure.listeners");
    let host = if is_loopback_only { &advertised.host } else { "0.0.0.0" };
    HostPort { host: host.to_owned(), port: advertised.port }
}

fn parse_advertised(settings: &Settings) -> Result<Vec<(String, HostPort)>, ConfigError> {
    let list = parse_list(settings, "advertised.listeners", HostPort::parse_verbatim)?;
    match list.iter().find(|(_, address)| address.is_unspecified() || address.port == 0) {
        None => Ok(list),
        Some((_, address)) => {
            let at = settings.location("advertised.listeners");
            Err(ConfigError(format!(
                "advertised.listeners: clients cannot connect to {address} ({at}); replace the wildcard address or \
                 port 0 with the host and port that clients use to reach this broker"
            )))
        }
    }
}

fn parse_list(
    settings: &Settings,
    key: &'static str,
    read: fn(&str) -> Option<HostPort>,
) -> Result<Vec<(String, HostPort)>, ConfigError> {
    let at = settings.location(key);
    let mut list: Vec<(String, HostPort)> = Vec::new();
    for text in settings.list(key).unwrap_or_default() {
        let Some((name, address)) = parse_listener(&text, read) else {
            return Err(ConfigError(format!(
                "{key}: invalid listener '{text}' ({at}); expected NAME://host:port, for example \
                 PLAINTEXT://127.0.0.1:9092"
            )));
        };
        if list.iter().any(|(other, _)| *other == name) {
            return Err(ConfigError(format!(
                "{key}: duplicate listener name {name} ({at}); each listener needs a unique name"
            )));
        }
        list.push((name, address));
    }
    Ok(list)
}

fn parse_listener(text: &str, read: fn(&str) -> Option<HostPort>) -> Option<(String, HostPort)> {
    let (name, address) = text.split_once("://")?;
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    if name.is_empty() || !name.bytes().all(allowed) {
        return None;
    }
    Some((name.to_ascii_uppercase(), read(address)?))
}

/// Rejects two listeners that would bind the same nonzero port on the same host or on a wildcard address.
fn reject_duplicate_ports(
    key: &'static str,
    addresses: &[(String, HostPort)],
    at: &SettingLocation,
) -> Result<(), ConfigError> {
    for (index, (_, address)) in addresses.iter().enumerate() {
        let clash = |other: &HostPort| {
            let has_wildcard = other.is_unspecified() || address.is_unspecified();
            other.port == address.port && address.port != 0 && (other.host == address.host || has_wildcard)
        };
        if addresses[..index].iter().any(|(_, other)| clash(other)) {
            return Err(ConfigError(format!(
                "{key}: duplicate port {} ({at}); each listener needs its own port",
                address.port
            )));
        }
    }
    Ok(())
}

struct ProtocolMap {
    by_name: BTreeMap<String, SecurityProtocol>,
    is_configured: bool,
}

impl ProtocolMap {
    /// Returns the security protocol of the listener `name`. As in Kafka, a controller listener defaults to PLAINTEXT
    /// if `listener.security.protocol.map` is not set.
    fn protocol_for(
        &self,
        name: &str,
        controller: bool,
        at: &SettingLocation,
    ) -> Result<SecurityProtocol, ConfigError> {
        let assumed = (controller && !self.is_configured).then_some(SecurityProtocol::Plaintext);
        self.by_name.get(name).copied().or(assumed).ok_or_else(|| {
            ConfigError(format!(
                "listener {name} has no security protocol ({at}); add '{name}:PLAINTEXT' or another protocol to \
                 listener.security.protocol.map"
            ))
        })
    }
}

/// Returns whether `listener.security.protocol.map` has an entry for the listener `name`.
pub(crate) fn has_protocol(settings: &Settings, name: &str) -> bool {
    protocol_map(settings).is_ok_and(|map| map.by_name.contains_key(&name.to_ascii_uppercase()))
}

fn protocol_map(settings: &Settings) -> Result<ProtocolMap, ConfigError> {
    const KEY: &str = "listener.security.protocol.map";
    let text = settings.text(KEY).unwrap_or_default();
    let pair = |pair: &str| {
        let (name, protocol) = pair.trim().rsplit_once(':')?;
        Some((name.trim().to_ascii_uppercase(), SecurityProtocol::parse(protocol.trim())?))
    };
    let pairs = text.split(',').filter(|part| !part.trim().is_empty()).map(pair);
    let at = settings.location(KEY);
    let is_configured = at.origin != ConfigOrigin::Default;
    match pairs.collect::<Option<BTreeMap<_, _>>>() {
        Some(by_name) => Ok(ProtocolMap { by_name, is_configured }),
        None => Err(ConfigError(format!(
            "listener.security.protocol.map: invalid value '{text}' ({at}); expected NAME:PROTOCOL pairs, with \
             PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL as the protocol"
        ))),
    }
}

impl Listener {
    /// Returns whether every client must authenticate, with SASL or a client certificate.
    pub fn authenticates(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }

    /// Rejects a non-loopback listener that allows unauthenticated clients, or that enables PLAIN or OAUTHBEARER
    /// without TLS.
    pub(crate) fn reject_if_exposed(&self, settings: &Settings) -> Result<(), ConfigError> {
        if self.address.is_loopback() {
            return Ok(());
        }
        if !self.authenticates() {
            let key = listeners_key(settings);
            let address = &self.address;
            let at = settings.location(key);
            return Err(ConfigError(format!(
                "{key} would expose {address} to the network without authentication ({at}); use a loopback address, \
                 SASL, or TLS with ssl.client.auth=required, or override this check with --insecure \
                 (allow.insecure.listeners=true)"
            )));
        }
        let mut mechanisms = self.sasl.iter().flat_map(|sasl| sasl.mechanisms.iter().copied());
        match mechanisms.find(|mechanism| self.tls.is_none() && mechanism.hash().is_none()) {
            None => Ok(()),
            Some(mechanism) => {
                let at = ListenerSettings::new(settings, &self.name).location("sasl.enabled.mechanisms");
                Err(ConfigError(format!(
                    "listener {} enables {mechanism} without TLS ({at}), so passwords or tokens would cross the \
                     network in cleartext; use SASL_SSL, SCRAM-SHA-256 or a loopback address, or override this check \
                     with --insecure (allow.insecure.listeners=true)",
                    self.name
                )))
            }
        }
    }
}
