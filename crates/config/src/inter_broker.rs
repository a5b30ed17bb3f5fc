//! Selects the listeners and SASL credentials for connections between nodes. As in Kafka, all nodes must use the same
//! listener names for this traffic.

use chronik_security::sasl::Mechanism;

use crate::error::ConfigError;
use crate::layer::ConfigOrigin;
use crate::listener::{self, Listener, SecurityProtocol};
use crate::listener_settings::ListenerSettings;
use crate::roles::Roles;
use crate::sasl;
use crate::settings::Settings;
use crate::value::Password;

/// The listeners that nodes use to connect to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterBrokerConfig {
    /// The listener for replica fetches: the one named by `inter.broker.listener.name`, or else one that uses
    /// `security.inter.broker.protocol`, preferably the listener named after that protocol. On a dedicated controller,
    /// it equals `controllers`.
    pub brokers: NodeListener,
    /// The listener for metadata replication and requests to the controller: the first controller listener, or the
    /// inter-broker listener if there is none.
    pub controllers: NodeListener,
}

/// A listener that carries traffic between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeListener {
    /// Index of this listener in `BrokerConfig::listeners`, or `None` for the controller listener of a broker-only node
    /// that connects to the controllers but accepts no connections from them.
    pub index: Option<usize>,
    /// The listener's name and security settings.
    pub config: Listener,
    /// The SASL credentials that this node presents to other nodes. `None` if the listener does not use SASL or has no
    /// usable credentials.
    pub login: Option<NodeCredentials>,
}

/// The SASL credentials with which a node authenticates to other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCredentials {
    /// The SASL mechanism: PLAIN or SCRAM.
    pub mechanism: Mechanism,
    /// The `username` option of the JAAS login module.
    pub user: String,
    /// The `password` option of the JAAS login module.
    pub password: Password,
}

/// Selects the inter-broker listener and the controller listener.
///
/// # Errors
///
/// Returns an error if no listener matches the configured name or protocol, if the JAAS configuration is invalid, or if
/// `has_peers` is true and a selected SASL listener has no credentials for this node.
pub(crate) fn resolve(
    settings: &Settings,
    listeners: &[Listener],
    roles: Roles,
    has_peers: bool,
) -> Result<InterBrokerConfig, ConfigError> {
    let node_listener = |index: Option<usize>, config: Listener| {
        let login = node_credentials(settings, &config)?;
        if has_peers && login.is_none() && config.sasl.is_some() {
            return Err(ConfigError(format!(
                "this node has no credentials to authenticate to other nodes on SASL listener {}; add a SCRAM or PLAIN \
                 username and password to listener.name.{}.sasl.jaas.config, and use the same credentials on all nodes",
                config.name,
                config.name.to_ascii_lowercase()
            )));
        }
        Ok::<_, ConfigError>(NodeListener { index, config, login })
    };
    let own = |index: usize| node_listener(Some(index), listeners[index].clone());
    let brokers = match roles {
        Roles::ControllerOnly => own(0)?,
        Roles::Combined | Roles::BrokerOnly => own(inter_broker_listener_index(settings, listeners)?)?,
    };
    let controllers = match listeners.iter().position(|listener| listener.controller) {
        Some(index) => own(index)?,
        None if roles == Roles::BrokerOnly
            && let Some(remote) = listener::remote_controller_listener(settings)? =>
        {
            node_listener(None, remote)?
        }
        None => brokers.clone(),
    };
    Ok(InterBrokerConfig { brokers, controllers })
}

impl InterBrokerConfig {
    /// Returns this node's `listeners`, followed by the controllers' listener if this node only connects to it.
    pub(crate) fn with_remote_listener(&self, listeners: &[Listener]) -> Vec<Listener> {
        let remote = self.controllers.index.is_none().then_some(&self.controllers.config);
        listeners.iter().chain(remote).cloned().collect()
    }
}

fn inter_broker_listener_index(settings: &Settings, listeners: &[Listener]) -> Result<usize, ConfigError> {
    const NAME: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let find = |predicate: &dyn Fn(&Listener) -> bool| {
        listeners.iter().position(|candidate| !candidate.controller && predicate(candidate))
    };
    if let Some(name) = settings.text(NAME).filter(|name| !name.is_empty()) {
        let index = find(&|listener| listener.name.eq_ignore_ascii_case(&name));
        return index.ok_or_else(|| {
            settings.invalid_value(NAME, "the name of a listener that is not in controller.listener.names")
        });
    }
    let protocol = settings.text(PROTOCOL).and_then(|name| SecurityProtocol::parse(&name));
    let uses_protocol = |listener: &Listener| Some(listener.security_protocol) == protocol;
    // Kafka uses the listener that is named after the protocol. Other listeners with the same protocol may advertise
    // addresses that only clients can reach.
    let named = find(&|listener| uses_protocol(listener) && listener.name == listener.security_protocol.name());
    match named.or_else(|| find(&uses_protocol)) {
        Some(index) => Ok(index),
        // `security.inter.broker.protocol` is not set, so any non-controller listener can carry inter-broker traffic.
        None if settings.location(PROTOCOL).origin == ConfigOrigin::Default => Ok(find(&|_| true).unwrap_or(0)),
        None => Err(ConfigError::unsupported_security(&[(PROTOCOL.to_owned(), settings.location(PROTOCOL))])),
    }
}

/// Returns this node's SASL credentials for `listener`. Uses the mechanism configured for connections between nodes if
/// the listener enables it, or else the listener's first PLAIN or SCRAM mechanism.
fn node_credentials(settings: &Settings, listener: &Listener) -> Result<Option<NodeCredentials>, ConfigError> {
    let Some(sasl) = &listener.sasl else { return Ok(None) };
    let key = match listener.controller {
        true => "sasl.mechanism.controller.protocol",
        false => "sasl.mechanism.inter.broker.protocol",
    };
    let configured = settings.text(key).and_then(|name| Mechanism::parse(&name));
    // Nodes never use OAUTHBEARER, so that an identity provider outage cannot disconnect them from each other.
    let is_usable = |mechanism: &Mechanism| sasl.mechanisms.contains(mechanism) && *mechanism != Mechanism::OAuthBearer;
    let Some(mechanism) = configured.iter().chain(&sasl.mechanisms).copied().find(is_usable) else { return Ok(None) };
    let login = sasl::login_credentials(&ListenerSettings::new(settings, &listener.name), mechanism)?;
    Ok(login.map(|(user, password)| NodeCredentials { mechanism, user, password }))
}
