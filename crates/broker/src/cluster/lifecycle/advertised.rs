//! Resolves the broker addresses that are advertised to clients.

use std::sync::Arc;

use chronik_config::HostPort;
use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::image::Broker;
use chronik_protocol::types::BrokerId;

use crate::context::origin::Origin;
use crate::context::settings::LiveSettings;

/// A broker's address, rack and fencing state, as returned to a client.
#[derive(Clone)]
pub(crate) struct NodeEndpoint {
    pub(crate) id: BrokerId,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) rack: Option<String>,
    pub(crate) is_fenced: bool,
}

/// Resolver of the broker addresses for the listener that a client is connected to.
pub(crate) struct AdvertisedEndpoints {
    env: Env,
    settings: Arc<LiveSettings>,
}

impl AdvertisedEndpoints {
    pub(crate) fn new(env: Env, settings: Arc<LiveSettings>) -> Self {
        AdvertisedEndpoints { env, settings }
    }

    /// Returns the brokers from [`AdvertisedEndpoints::registered_brokers`] that are not fenced.
    pub(crate) fn unfenced_brokers(&self, image: &Image, origin: &Origin) -> Vec<NodeEndpoint> {
        let mut brokers = self.registered_brokers(image, origin);
        brokers.retain(|broker| !broker.is_fenced);
        brokers
    }

    /// Returns the rack of a broker, or `None` if the broker has no rack, is unknown or fenced, or has no endpoint on
    /// the client's listener.
    pub(crate) fn rack<'a>(&self, image: &'a Image, origin: &Origin, id: BrokerId) -> Option<&'a str> {
        let config = self.settings.config();
        let listener = &config.listeners[origin.listener].name;
        let broker = image.broker(id).filter(|broker| !broker.fenced)?;
        let is_reachable = id == config.node_id || broker.endpoints.iter().any(|e| e.listener == *listener);
        broker.rack.as_deref().filter(|_| is_reachable)
    }

    /// Returns all registered brokers that have an endpoint on the client's listener, including fenced ones. On a
    /// controller listener, it returns the nodes with the controller role instead (KIP-919).
    ///
    /// This broker is reported at its advertised address or, if it has none, at its bound address. If the bound address
    /// is a wildcard, the local address of the client's connection is used.
    pub(crate) fn registered_brokers(&self, image: &Image, origin: &Origin) -> Vec<NodeEndpoint> {
        let config = self.settings.config();
        let listener = &config.listeners[origin.listener];
        let own_address = match &listener.advertised {
            Some(advertised) => with_default_host(&self.env, advertised),
            None if listener.address.is_unspecified() => {
                HostPort { host: origin.local.ip().to_canonical().to_string(), port: origin.local.port() }
            }
            None => HostPort { host: listener.address.host.clone(), port: origin.local.port() },
        };
        let is_listed = |node: &&Broker| match listener.controller {
            true => !image.quorum().any(|member| member.node_id() == node.id && member.is_broker_only),
            false => !node.is_controller_only,
        };
        let nodes = image.nodes().filter(is_listed).filter_map(|b| {
            let to_endpoint =
                |host, port| NodeEndpoint { id: b.id, host, port, rack: b.rack.clone(), is_fenced: b.fenced };
            if b.id == config.node_id {
                return Some(to_endpoint(own_address.host.clone(), own_address.port));
            }
            let endpoint = b.endpoints.iter().find(|e| e.listener == listener.name)?;
            Some(to_endpoint(endpoint.host.clone(), u16::try_from(endpoint.port).ok()?))
        });
        nodes.collect()
    }
}

/// Returns the advertised address, with an empty host replaced by this machine's host name.
pub(super) fn with_default_host(env: &Env, advertised: &HostPort) -> HostPort {
    let host = if advertised.host.is_empty() { env.net.host_name() } else { advertised.host.clone() };
    HostPort { host, port: advertised.port }
}
