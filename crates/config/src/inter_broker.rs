//! How the nodes of a cluster reach each other: each of them by the same listeners, as Kafka's brokers and controllers do.

use chronik_security::sasl::Mechanism;

use crate::error::{ConfigError, ListenerError};
use crate::layer::Origin;
use crate::listener::{Listener, SecurityProtocol};
use crate::of_listener::OfListener;
use crate::sasl;
use crate::settings::Settings;
use crate::value::Password;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterBrokerConfig {
    /// By which replicas are fetched: `inter.broker.listener.name`, else one that speaks `security.inter.broker.protocol`, first of all one
    /// of that name.
    pub brokers: NodeListener,
    /// By which the metadata are shared and the controller is asked: the first of `controller.listener.names`, else that of brokers.
    pub controllers: NodeListener,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeListener {
    /// Which of the listeners it is.
    pub index: usize,
    /// Whether it knows who speaks there.
    pub authenticates: bool,
    /// As whom this node logs in at others; `None` where that listener does not ask.
    pub login: Option<NodeLogin>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLogin {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: Password,
}

/// # Errors
/// A setting asks for a listener that is not there; `has_peers`, and there is nothing to log in by.
pub(crate) fn resolve(
    settings: &Settings,
    listeners: &[Listener],
    has_peers: bool,
) -> Result<InterBrokerConfig, ConfigError> {
    let node_listener = |index: usize| {
        let listener: &Listener = &listeners[index];
        let login = login(settings, listener)?;
        if has_peers && login.is_none() && listener.sasl.is_some() {
            return Err(ListenerError::NoNodeLogin { listener: listener.name.clone() }.into());
        }
        Ok::<_, ConfigError>(NodeListener { index, authenticates: listener.authenticates(), login })
    };
    let brokers = of_brokers(settings, listeners)?;
    let controllers = listeners.iter().position(|listener| listener.controller).unwrap_or(brokers);
    Ok(InterBrokerConfig { brokers: node_listener(brokers)?, controllers: node_listener(controllers)? })
}

fn of_brokers(settings: &Settings, listeners: &[Listener]) -> Result<usize, ConfigError> {
    const NAME: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let find = |wanted: &dyn Fn(&Listener) -> bool| listeners.iter().position(|own| !own.controller && wanted(own));
    if let Some(name) = settings.text(NAME).filter(|name| !name.is_empty()) {
        let found = find(&|listener| listener.name.eq_ignore_ascii_case(&name));
        return found.ok_or_else(|| settings.invalid(NAME, "one of the listeners that are no controller's"));
    }
    let protocol = settings.text(PROTOCOL).and_then(|name| SecurityProtocol::parse(&name));
    let speaks_it = |listener: &Listener| Some(listener.security_protocol) == protocol;
    // Kafka takes the one that is named after the protocol. Others that speak it may be for clients elsewhere.
    let named = find(&|listener| speaks_it(listener) && listener.name == listener.security_protocol.name());
    match named.or_else(|| find(&speaks_it)) {
        Some(found) => Ok(found),
        // Nobody asked for it.
        None if settings.set_at(PROTOCOL).origin == Origin::Default => Ok(find(&|_| true).unwrap_or(0)),
        None => Err(ConfigError::Unprotected(vec![(PROTOCOL.to_owned(), settings.set_at(PROTOCOL))])),
    }
}

/// By the mechanism that is set for nodes, or the first of the listener where that is none of its own.
fn login(settings: &Settings, listener: &Listener) -> Result<Option<NodeLogin>, ConfigError> {
    let Some(sasl) = &listener.sasl else { return Ok(None) };
    let key = match listener.controller {
        true => "sasl.mechanism.controller.protocol",
        false => "sasl.mechanism.inter.broker.protocol",
    };
    let wanted = settings.text(key).and_then(|name| Mechanism::parse(&name));
    // Nodes have passwords, not tokens: no identity provider is to keep them apart.
    let is_usable = |mechanism: &Mechanism| sasl.mechanisms.contains(mechanism) && *mechanism != Mechanism::OAuthBearer;
    let Some(mechanism) = wanted.iter().chain(&sasl.mechanisms).copied().find(is_usable) else { return Ok(None) };
    let login = sasl::login(&OfListener::new(settings, &listener.name), mechanism)?;
    Ok(login.map(|(user, password)| NodeLogin { mechanism, user, password }))
}
