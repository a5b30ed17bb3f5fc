//! Listeners and the addresses they advertise.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use crate::error::{ConfigError, ListenerError};
use crate::layer::{Origin, SetAt};
use crate::of_listener::OfListener;
use crate::sasl::{self, SaslConfig};
use crate::settings::Settings;
use crate::tls::{self, ClientAuth, TlsConfig};

/// Host and port. Displayed so that it can be dialed: an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl HostPort {
    /// Reads `host:port`, `[ipv6]:port` or `:port`; no host means all interfaces, given as `0.0.0.0`.
    pub fn parse(text: &str) -> Option<HostPort> {
        let HostPort { host, port } = HostPort::as_written(text)?;
        let host = if host.is_empty() { "0.0.0.0".to_owned() } else { host };
        Some(HostPort { host, port })
    }

    /// As [`HostPort::parse`]; no host stays empty.
    pub fn as_written(text: &str) -> Option<HostPort> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(bracketed) => {
                // A link-local address may name its interface: `[fe80::1%eth0]`.
                let address = |inner: &&str| inner.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
                bracketed.strip_suffix(']').filter(address)?
            }
            None if host.contains(':') => return None,
            None => host,
        };
        if host.contains(|c: char| c.is_whitespace() || c.is_control() || "/[]@".contains(c)) || host.len() > 253 {
            return None;
        }
        if !port.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        Some(HostPort { host: host.to_owned(), port: port.parse().ok()? })
    }

    /// Whether only this machine can reach it: `localhost` or an address in the loopback range.
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost") || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Whether it stands for all interfaces.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }
}

/// How clients speak to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum SecurityProtocol {
    Plaintext = 0,
    Ssl = 1,
    SaslPlaintext = 2,
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }

    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// By Kafka's name, in any case.
    pub fn parse(text: &str) -> Option<SecurityProtocol> {
        use SecurityProtocol::*;
        [Plaintext, Ssl, SaslPlaintext, SaslSsl].into_iter().find(|p| p.name().eq_ignore_ascii_case(text))
    }
}

/// A socket that clients or other brokers connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Upper case, unique within the broker.
    pub name: String,
    /// Host name or address to bind; `0.0.0.0` for all interfaces. Port 0 lets the system choose.
    pub address: HostPort,
    pub security_protocol: SecurityProtocol,
    /// There where clients have to say who they are.
    pub sasl: Option<SaslConfig>,
    /// There where nobody on the way can read or change what is said.
    pub tls: Option<TlsConfig>,
    /// Whether it is named in `controller.listener.names`: not for clients.
    pub controller: bool,
    /// What `advertised.listeners` says of it, an empty host standing for this machine's name. `None`: nothing, so a client is told
    /// the address that it dialed.
    pub advertised: Option<HostPort>,
    /// Its own limits, beside those of the broker: connections, and new ones a second.
    pub max_connections: Option<usize>,
    pub max_connection_creation_rate: Option<u32>,
}

/// Reads `listeners`, `advertised.listeners`, `listener.security.protocol.map` and `controller.listener.names`.
///
/// # Errors
/// As Kafka at start, and for what a protocol asks for and is not set or not known here.
pub(crate) fn resolve(settings: &Settings) -> Result<Vec<Listener>, ConfigError> {
    let key = source(settings);
    let at = Box::new(settings.set_at(key));
    let advertised = advertised(settings)?;
    let named = match key {
        "listeners" => parse_list(settings, key, HostPort::parse)?,
        _ => advertised.iter().map(|(name, address)| (name.clone(), beneath(address, settings))).collect(),
    };
    refuse_clash(key, &named, &at)?;
    let protocols = protocol_map(settings)?;
    let controllers: Vec<String> =
        settings.list("controller.listener.names").unwrap_or_default().iter().map(|n| n.to_ascii_uppercase()).collect();
    let mut advertised: BTreeMap<String, HostPort> = advertised.into_iter().collect();
    let mut listeners = Vec::new();
    for (name, address) in named {
        let controller = controllers.contains(&name);
        let security_protocol = protocols.of(&name, controller).ok_or_else(|| {
            let at = at.clone();
            ListenerError::NoProtocol { name: name.clone(), at }
        })?;
        let own = OfListener::new(settings, &name);
        let sasl = security_protocol.has_sasl().then(|| sasl::resolve(&name, &own)).transpose()?;
        let tls = security_protocol.has_tls().then(|| tls::resolve(&name, sasl.is_some(), &own)).transpose()?;
        let advertised = advertised.remove(&name);
        let limit = |key| (own.name(key) != key).then(|| own.long(key));
        listeners.push(Listener {
            max_connections: limit("max.connections").and_then(|most| most.try_into().ok()),
            max_connection_creation_rate: limit("max.connection.creation.rate").and_then(|most| most.try_into().ok()),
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
        let at = settings.set_at("advertised.listeners").into();
        return Err(ListenerError::AdvertisedUnknown { name, at }.into());
    }
    if listeners.iter().all(|listener| listener.controller) {
        return Err(ListenerError::None { at }.into());
    }
    Ok(listeners)
}

/// The key that says where to listen. As in images of Kafka, the listeners follow from the advertised ones where the environment
/// sets no others.
pub(crate) fn source(settings: &Settings) -> &'static str {
    let advertised = "advertised.listeners";
    let follow = settings.setting("listeners").is_none() && settings.set_at(advertised).origin == Origin::Environment;
    if follow { advertised } else { "listeners" }
}

/// Where to listen for those who connect to this address: on all interfaces, unless it is for this machine only, and the broker
/// too.
fn beneath(advertised: &HostPort, settings: &Settings) -> HostPort {
    let is_private = advertised.is_loopback() && !settings.bool("allow.insecure.listeners");
    let host = if is_private { &advertised.host } else { "0.0.0.0" };
    HostPort { host: host.to_owned(), port: advertised.port }
}

fn advertised(settings: &Settings) -> Result<Vec<(String, HostPort)>, ListenerError> {
    let list = parse_list(settings, "advertised.listeners", HostPort::as_written)?;
    match list.iter().find(|(_, address)| address.is_unspecified() || address.port == 0) {
        None => Ok(list),
        Some((_, address)) => {
            let at = settings.set_at("advertised.listeners").into();
            Err(ListenerError::AdvertisedUnroutable { address: address.to_string(), at })
        }
    }
}

fn parse_list(
    settings: &Settings,
    key: &'static str,
    read: fn(&str) -> Option<HostPort>,
) -> Result<Vec<(String, HostPort)>, ListenerError> {
    let at = || Box::new(settings.set_at(key));
    let mut list: Vec<(String, HostPort)> = Vec::new();
    for text in settings.list(key).unwrap_or_default() {
        let Some((name, address)) = parse_one(&text, read) else {
            return Err(ListenerError::Malformed { key, value: text, at: at() });
        };
        if list.iter().any(|(other, _)| *other == name) {
            return Err(ListenerError::NameTwice { key, name, at: at() });
        }
        list.push((name, address));
    }
    Ok(list)
}

fn parse_one(text: &str, read: fn(&str) -> Option<HostPort>) -> Option<(String, HostPort)> {
    let (name, address) = text.split_once("://")?;
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    if name.is_empty() || !name.bytes().all(allowed) {
        return None;
    }
    Some((name.to_ascii_uppercase(), read(address)?))
}

/// Refuses two sockets that cannot both be opened.
fn refuse_clash(key: &'static str, named: &[(String, HostPort)], at: &SetAt) -> Result<(), ListenerError> {
    for (index, (_, address)) in named.iter().enumerate() {
        let clash = |other: &HostPort| {
            let one_is_wide = other.is_unspecified() || address.is_unspecified();
            other.port == address.port && address.port != 0 && (other.host == address.host || one_is_wide)
        };
        if named[..index].iter().any(|(_, other)| clash(other)) {
            return Err(ListenerError::PortTwice { key, port: address.port, at: Box::new(at.clone()) });
        }
    }
    Ok(())
}

struct ProtocolMap {
    by_name: BTreeMap<String, SecurityProtocol>,
    given: bool,
}

impl ProtocolMap {
    /// A controller's listener is PLAINTEXT where no map was given, as in Kafka.
    fn of(&self, name: &str, controller: bool) -> Option<SecurityProtocol> {
        let assumed = (controller && !self.given).then_some(SecurityProtocol::Plaintext);
        self.by_name.get(name).copied().or(assumed)
    }
}

fn protocol_map(settings: &Settings) -> Result<ProtocolMap, ListenerError> {
    const KEY: &str = "listener.security.protocol.map";
    let text = settings.text(KEY).unwrap_or_default();
    let pair = |pair: &str| {
        let (name, protocol) = pair.trim().rsplit_once(':')?;
        Some((name.trim().to_ascii_uppercase(), SecurityProtocol::parse(protocol.trim())?))
    };
    let pairs = text.split(',').filter(|part| !part.trim().is_empty()).map(pair);
    let at = Box::new(settings.set_at(KEY));
    let given = at.origin != Origin::Default;
    match pairs.collect::<Option<BTreeMap<_, _>>>() {
        Some(by_name) => Ok(ProtocolMap { by_name, given }),
        None => Err(ListenerError::MalformedMap { value: text, at }),
    }
}

impl Listener {
    /// Whether it knows of everybody who they are.
    pub fn authenticates(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }

    /// Refuses a listener that would serve anyone on the network, or would have passwords read by anyone.
    pub(crate) fn refuse_exposed(&self, settings: &Settings) -> Result<(), ListenerError> {
        if self.address.is_loopback() {
            return Ok(());
        }
        if !self.authenticates() {
            let (key, address) = (source(settings), self.address.to_string());
            return Err(ListenerError::Exposed { key, address, at: settings.set_at(key).into() });
        }
        let mut mechanisms = self.sasl.iter().flat_map(|sasl| sasl.mechanisms.iter().copied());
        match mechanisms.find(|mechanism| self.tls.is_none() && mechanism.hash().is_none()) {
            None => Ok(()),
            Some(mechanism) => {
                let at = OfListener::new(settings, &self.name).set_at("sasl.enabled.mechanisms").into();
                Err(ListenerError::ReadablePasswords { listener: self.name.clone(), mechanism, at })
            }
        }
    }
}
