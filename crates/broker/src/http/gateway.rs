//! What the broker offers to the HTTP API, which is in a crate of its own (`docs/decisions/tools.md`).

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use chronik_config::{BrokerConfig, Roles};
use chronik_env::Env;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::peer::PeerRequestType;
use chronik_protocol::types::BrokerId;
use parking_lot::Mutex;

use super::activity::{Activity, Report, ReportQuery};
use super::caller::HttpConnection;
use crate::cluster::peers::Connection;
use crate::metrics::Limit;
use crate::network::Network;

/// The HTTP API's access to one node's metadata and to the activity reports of all nodes. It applies no ACLs, so the
/// API must check each result against the permissions of its [`Caller`](super::Caller).
pub struct Gateway {
    network: Arc<Network>,
    activity: Arc<Activity>,
    /// The bound addresses, in the order of the configured listeners.
    addresses: Vec<SocketAddr>,
    /// At most one idle connection for reports to each node.
    idle: Mutex<HashMap<BrokerId, Connection>>,
}

impl Gateway {
    pub(super) fn new(activity: Arc<Activity>, addresses: Vec<SocketAddr>) -> Self {
        Gateway { network: activity.broker.network.clone(), activity, addresses, idle: Mutex::default() }
    }

    /// Returns the node's clock, RNG and threads.
    pub fn env(&self) -> &Env {
        &self.network.env
    }

    /// Returns the node's effective configuration.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.network.settings.config()
    }

    /// Returns the ID of this node.
    pub fn node_id(&self) -> BrokerId {
        self.network.settings.node_id()
    }

    /// Returns the handle to this node's metadata.
    pub fn metadata(&self) -> &ControllerHandle {
        &self.activity.broker.controller
    }

    /// Counts that a limit took effect.
    pub fn record_limit_hit(&self, limit: Limit) {
        self.network.metrics.limit_hits.record(limit);
    }

    /// Returns whether Kafka clients may use this node.
    pub fn is_serving(&self) -> bool {
        self.network.state.get().unready_reason().is_none()
    }

    /// Returns the reason why the API must not serve `connection`, because that would give the client more access than
    /// the Kafka listeners do.
    pub fn refusal(&self, connection: &HttpConnection) -> Option<&'static str> {
        let config = self.config();
        let listener = &config.listeners[connection.origin.listener];
        if !config.is_http_api_enabled {
            Some("the HTTP API and the console are disabled on this node (http.api.enable=false)")
        } else if config.roles == Roles::ControllerOnly {
            Some("a dedicated controller serves no clients; use the HTTP port of a broker, which shows all nodes")
        } else if config.http_security_listener.is_some() {
            None
        } else if listener.tls.as_ref().is_some_and(|tls| tls.client_auth == chronik_config::ClientAuth::Required) {
            Some("clients of this cluster need certificates; set http.security.listener.name to use the HTTP API")
        } else {
            let [peer, local] = [connection.origin.peer, connection.origin.local].map(|a| a.ip().to_canonical());
            address_refusal(
                self.addresses[connection.origin.listener].ip().to_canonical(),
                listener.tls.is_some(),
                peer,
                local,
            )
        }
    }

    /// Asks `node`, which may be this node, for a report. The caller must apply a timeout.
    ///
    /// # Errors
    ///
    /// Fails if the node cannot be reached or is still starting.
    pub async fn report(&self, node: BrokerId, query: ReportQuery) -> io::Result<Report> {
        if node == self.node_id() {
            return self.activity.clone().report(query).await.ok_or_else(|| io::Error::other("the node is stopping"));
        }
        let peers = &self.network.peers;
        let payload = query.encode();
        let idle = self.idle.lock().remove(&node);
        // An idle connection fails if the node has restarted since it was used.
        if let Some(connection) = idle
            && let Ok(report) = self.request_report(node, connection, payload.clone()).await
        {
            return Ok(report);
        }
        self.request_report(node, peers.connect_for_http(node).await?, payload).await
    }

    /// Waits until the responses that clients have not read leave enough memory to build another one.
    pub async fn wait_for_response_memory(&self) {
        self.activity.broker.unsent.wait_for_memory().await;
    }

    /// Like [`Gateway::wait_for_response_memory`], but for a response with records, which has a lower limit.
    pub async fn wait_for_record_memory(&self) {
        self.activity.broker.unsent.wait_for_record_memory().await;
    }

    /// Closes the connections that [`Gateway::report`] keeps open.
    pub fn close_idle_connections(&self) {
        self.idle.lock().clear();
    }

    async fn request_report(&self, node: BrokerId, mut connection: Connection, payload: Bytes) -> io::Result<Report> {
        let response = self.network.peers.call(&mut connection, PeerRequestType::Report, payload).await?;
        self.idle.lock().insert(node, connection);
        if response.is_empty() {
            return Err(io::Error::other("the node is starting"));
        }
        Report::decode(&response).ok_or_else(|| io::Error::other("the node sent an invalid report"))
    }
}

/// Returns the reason why a client at `peer`, which has reached this node's address `local` without TLS, must not act
/// as a client of the Kafka listener at `listener`.
fn address_refusal(listener: IpAddr, has_tls: bool, peer: IpAddr, local: IpAddr) -> Option<&'static str> {
    if peer.is_loopback() {
        None
    } else if listener.is_loopback() {
        Some("the Kafka listener of this node accepts only local clients, so the HTTP API does too")
    } else if has_tls {
        Some("this cluster uses TLS, so remote clients need HTTPS; set http.security.listener.name or forward the port")
    } else if !listener.is_unspecified() && listener != local {
        Some("the Kafka listener of this node does not listen on this address, so the HTTP API does not serve it")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_client_is_served_only_if_the_kafka_listener_would_accept_its_connection() {
        let is_served = |host: &str, has_tls, peer: [u8; 4]| {
            let listener = host.parse().expect("the host should be an IP address");
            address_refusal(listener, has_tls, peer.into(), [10, 0, 0, 1].into()).is_none()
        };
        let cases = [
            ("0.0.0.0", false, true),
            ("10.0.0.1", false, true),
            ("0.0.0.0", true, false),
            ("127.0.1.1", false, false),
            ("192.168.0.1", false, false),
        ];
        for (host, has_tls, expected) in cases {
            assert_eq!(is_served(host, has_tls, [10, 0, 0, 2]), expected, "{host}, TLS: {has_tls}");
            assert!(is_served(host, has_tls, [127, 0, 0, 1]));
        }
    }
}
