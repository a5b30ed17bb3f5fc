//! The inter-node requests that the HTTP API needs: relaying a client's Kafka requests, and collecting activity reports
//! (`docs/decisions/tools.md`). Both use connections of their own, so they never delay Raft or replication.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::net::{BoxFuture, Stream};
use chronik_metadata_log::msgpack;
use chronik_protocol::peer::{PeerRequest, PeerRequestType};
use chronik_protocol::types::BrokerId;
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
    /// The ID of the relaying broker.
    pub(crate) node: i32,
    /// A random number, without which the relaying broker does not confirm the request (`docs/decisions/security.md`).
    pub(crate) nonce: u64,
}

impl RelayedClient {
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        msgpack::decode(payload).ok()
    }
}

impl Peers {
    /// Opens a connection to `node` for Report requests. It uses the node's controller listener or, if there
    /// is none, its inter-broker listener.
    pub(crate) async fn connect_for_http(&self, node: BrokerId) -> io::Result<Connection> {
        match self.address_of(node).filter(|address| address.port != 0) {
            Some(address) => self.controller_dialer.connect(&address).await.map(Connection::new),
            None => self.connect(node).await,
        }
    }

    /// Opens a connection on which `node` serves Kafka requests as if `client` had sent them.
    pub(crate) async fn relay(&self, node: BrokerId, client: &RelayedClient) -> io::Result<Box<dyn Stream>> {
        let mut connection = self.connect(node).await?;
        let payload = Arc::new(msgpack::encode(client));
        {
            let mut unconfirmed = self.unconfirmed_relays.lock();
            unconfirmed.retain(|sent| sent.strong_count() > 0);
            unconfirmed.push(Arc::downgrade(&payload));
        }
        self.call(&mut connection, PeerRequestType::Relay, Bytes::clone(&payload)).await?;
        Ok(connection.into_stream())
    }

    /// Fails unless the broker `node`, at its registered address, confirms that it has sent this Relay request.
    pub(crate) async fn confirm_relay(&self, node: BrokerId, payload: Bytes) -> io::Result<()> {
        let mut connection = self.connect(node).await?;
        let response = self.call(&mut connection, PeerRequestType::ConfirmRelay, payload).await?;
        if response.is_empty() { Err(io::Error::other("it has not sent the request")) } else { Ok(()) }
    }

    /// Confirms a Relay request once, and only while this node waits for its response.
    pub(super) fn serve_confirm_relay(&self, payload: &Bytes) -> Bytes {
        let mut unconfirmed = self.unconfirmed_relays.lock();
        let index = unconfirmed.iter().position(|sent| sent.upgrade().is_some_and(|sent| *sent == *payload));
        let Some(index) = index else { return Bytes::new() };
        unconfirmed.swap_remove(index);
        Bytes::from_static(&[1])
    }

    /// Sends an inter-node request on a connection of its own, and waits for the response.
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
        let client =
            RelayedClient { principal: "User:a".to_owned(), peer, listener: "SSL".to_owned(), node: 1, nonce: 2 };
        let bytes = b"\x85\xa9principal\xa6User:a\xa4peer\x81\xa2V4\x92\x94\x0a\0\0\x01\x50\xa8listener\xa3SSL\
            \xa4node\x01\xa5nonce\x02";
        assert_eq!(&msgpack::encode(&client)[..], bytes);
        assert_eq!(RelayedClient::decode(bytes), Some(client));
        assert!((0..bytes.len()).all(|len| RelayedClient::decode(&bytes[..len]).is_none()));
    }
}
