//! The inter-node requests that the HTTP API needs: relaying a client's Kafka requests, and collecting activity reports
//! (decision 0062). Both use connections of their own, so they never delay Raft or replication.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::net::{BoxFuture, Stream};
use chronik_metadata::feature_level::Feature;
use chronik_protocol::peer::{PeerRequest, PeerRequestType};
use chronik_protocol::types::BrokerId;
use chronik_quorum::MetadataLog;
use serde::{Deserialize, Serialize};

use super::{Connection, Peers};

/// The timeout for each read and write of a request.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

/// The function that turns the payload of a Report request into the response. It yields `None` for an invalid payload.
pub(crate) type Reporter = Box<dyn Fn(Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// The payload of a Relay request: the HTTP client whose Kafka requests follow on the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RelayedClient {
    /// The principal that the relaying node has authenticated, such as `User:alice`.
    pub(crate) principal: String,
    /// The client's IP address and port.
    pub(crate) peer: SocketAddr,
    /// The name of the listener whose users and addresses apply to the client.
    pub(crate) listener: String,
}

impl RelayedClient {
    fn encode(&self) -> io::Result<Bytes> {
        rmp_serde::to_vec_named(self).map(Bytes::from).map_err(io::Error::other)
    }

    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        rmp_serde::from_slice(payload).ok()
    }
}

impl Peers {
    /// Opens a connection to `node` for Relay and Report requests. It uses the node's controller listener or, if there
    /// is none, its inter-broker listener.
    pub(crate) async fn connect_for_http(&self, node: BrokerId) -> io::Result<Connection> {
        if !self.log.load_full().is_some_and(|log| log.image().supports(Feature::HttpApi)) {
            let level = Feature::HttpApi.level();
            return Err(io::Error::other(format!("the HTTP API reaches other nodes only from feature level {level}")));
        }
        match self.address_of(node).filter(|address| address.port != 0) {
            Some(address) => self.controller_dialer.connect(&address).await.map(Connection::new),
            None => self.connect(node).await,
        }
    }

    /// Opens a connection on which `node` serves Kafka requests as if `client` had sent them.
    pub(crate) async fn relay(&self, node: BrokerId, client: &RelayedClient) -> io::Result<Box<dyn Stream>> {
        let mut connection = self.connect_for_http(node).await?;
        self.call(&mut connection, PeerRequestType::Relay, client.encode()?).await?;
        Ok(connection.into_stream())
    }

    /// Sends an inter-node request on a connection from [`Peers::connect_for_http`], and waits for the response.
    pub(crate) async fn call(
        &self,
        connection: &mut Connection,
        kind: PeerRequestType,
        body: Bytes,
    ) -> io::Result<Bytes> {
        let cluster_id = self.cluster_id();
        let request = PeerRequest { correlation_id: 0, cluster_id, request_type: kind, link: 0, connection: 0, body };
        connection.send_peer_request(&request, IO_TIMEOUT).await
    }

    /// Starts to answer Report requests. Only the first call has an effect.
    pub(crate) fn set_reporter(&self, reporter: Reporter) {
        let _ = self.reporter.set(reporter);
    }

    pub(super) fn serve_report(&self, payload: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let report = self.reporter.get().map(|reporter| reporter(payload));
        Box::pin(async move {
            // An empty response means that this node is still starting.
            let Some(report) = report else { return Ok(Bytes::new()) };
            report.await.ok_or_else(|| "received an invalid request for an activity report".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_payload_has_pinned_bytes() {
        let peer = SocketAddr::from(([10, 0, 0, 1], 80));
        let client = RelayedClient { principal: "User:a".to_owned(), peer, listener: "SSL".to_owned() };
        let bytes = b"\x83\xa9principal\xa6User:a\xa4peer\x81\xa2V4\x92\x94\x0a\0\0\x01\x50\xa8listener\xa3SSL";
        assert_eq!(&client.encode().expect("the payload should encode")[..], bytes);
        assert_eq!(RelayedClient::decode(bytes), Some(client));
        assert!((0..bytes.len()).all(|len| RelayedClient::decode(&bytes[..len]).is_none()));
    }
}
