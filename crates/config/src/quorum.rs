//! Resolves the addresses of the metadata quorum's nodes from Kafka's `controller.quorum.*` settings.

use crate::error::ConfigError;
use crate::host_port::HostPort;
use crate::listener::Listener;
use crate::settings::Settings;

const VOTERS_KEY: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS_KEY: &str = "controller.quorum.bootstrap.servers";

/// The configured addresses of the cluster's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumConfig {
    /// Addresses of the other nodes, or empty for a standalone node. The list may also contain this node's own address,
    /// if the configuration does not identify it as such.
    pub peers: Vec<HostPort>,
    /// The address at which other nodes reach this node, if `controller.quorum.voters` has an entry with this node's
    /// ID.
    pub own_address: Option<HostPort>,
}

/// Parses `controller.quorum.voters` and `controller.quorum.bootstrap.servers`.
///
/// # Errors
///
/// Returns an error if an entry in either list is malformed.
pub(crate) fn resolve(
    settings: &Settings,
    node_id: Option<i32>,
    listeners: &[Listener],
) -> Result<QuorumConfig, ConfigError> {
    let mut quorum = QuorumConfig::default();
    for text in settings.list(VOTERS_KEY).unwrap_or_default() {
        let voter = text
            .split_once('@')
            .and_then(|(id, address)| Some((id.trim().parse::<i32>().ok()?, parse_peer_address(address)?)));
        let Some((id, address)) = voter else {
            return Err(settings.invalid_value(VOTERS_KEY, "ID@HOST:PORT for each node, separated by commas"));
        };
        if Some(id) == node_id { quorum.own_address = Some(address) } else { quorum.peers.push(address) }
    }
    let servers =
        settings.list(BOOTSTRAP_SERVERS_KEY).unwrap_or_default().into_iter().map(|text| parse_peer_address(&text));
    let Some(servers) = servers.collect::<Option<Vec<_>>>() else {
        return Err(settings.invalid_value(BOOTSTRAP_SERVERS_KEY, "HOST:PORT for each node, separated by commas"));
    };
    // A single-node Kafka configuration lists the node's own controller listener as the only bootstrap server. Such a
    // node is standalone.
    let is_own = |server: &HostPort| {
        let is_same_host = |listener: &Listener| {
            let advertised = listener.advertised.as_ref().map(|advertised| &advertised.host);
            server.is_loopback() || server.host == listener.address.host || Some(&server.host) == advertised
        };
        listeners
            .iter()
            .any(|listener| listener.controller && listener.address.port == server.port && is_same_host(listener))
    };
    if !quorum.peers.is_empty() || !matches!(&servers[..], [one] if is_own(one)) {
        quorum.peers.extend(servers.into_iter().filter(|server| Some(server) != quorum.own_address.as_ref()));
        quorum.peers.sort();
        quorum.peers.dedup();
    }
    Ok(quorum)
}

/// Rejects a configuration that has ZooKeeper's address and no quorum settings. `listener` is the listener on which
/// nodes would reach each other.
pub(crate) fn reject_zookeeper(settings: &Settings, listener: &Listener) -> Result<(), ConfigError> {
    const KEY: &str = "zookeeper.connect";
    let has_quorum =
        [VOTERS_KEY, BOOTSTRAP_SERVERS_KEY].iter().any(|key| settings.list(key).is_some_and(|list| !list.is_empty()));
    if has_quorum || settings.text(KEY).is_none_or(|address| address.trim().is_empty()) {
        return Ok(());
    }
    let address = listener.advertised.as_ref().unwrap_or(&listener.address);
    let is_wildcard = address.host.is_empty() || address.is_unspecified();
    let address = if is_wildcard { format!("HOST:{}", address.port) } else { address.to_string() };
    let at = settings.location(KEY);
    Err(ConfigError(format!(
        "zookeeper.connect is set ({at}), but Chronik does not use ZooKeeper, so each broker would form a separate \
         cluster. Remove it. If the cluster has several brokers, also list the address of every broker's {} listener \
         on all of them: controller.quorum.bootstrap.servers={address},HOST:PORT,... (environment variable \
         KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS)",
        listener.name
    )))
}

fn parse_peer_address(text: &str) -> Option<HostPort> {
    HostPort::parse_verbatim(text).filter(|address| !address.host.is_empty() && address.port != 0)
}
