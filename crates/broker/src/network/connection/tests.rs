//! Tests of clients that do not read their responses, run against a broker with a simulated disk.

use std::net::{Ipv4Addr, SocketAddr};

use chronik_env::sim_disk::DiskCall;
use chronik_protocol::messages::{ApiVersionsRequest, InitProducerIdRequest};
use chronik_protocol::request::{self, Request};
use tokio::io::AsyncWriteExt;
use tokio::runtime::Builder;

use super::super::connections::ConnectionAttempt;
use super::super::output::MAX_UNSENT_BYTES;
use super::*;
use crate::testing::TestBroker;

/// The time limit for each expected event.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn origin() -> Origin {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9092));
    Origin::new(address, address, 0, 1)
}

async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let happened = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, happened).await.expect(description);
}

async fn send<R: Request>(client: &mut (impl AsyncWriteExt + Unpin), request: &R, version: i16) {
    let frame = request::encode(request, version, 1, "deaf").expect("request should encode");
    client.write_all(&frame).await.expect("request should be written");
}

#[test]
fn started_request_completes_even_if_client_does_not_read() {
    /// The capacity of the in-memory socket in bytes, which is smaller than any response.
    const SOCKET_BUFFER_BYTES: usize = 16;
    let running = TestBroker::start();
    let network = running.network();
    let disk = running.disk.clone();
    Builder::new_current_thread().enable_all().build().expect("runtime should start").block_on(async {
        let (ours, mut client) = tokio::io::duplex(SOCKET_BUFFER_BYTES);
        let attempt =
            ConnectionAttempt { ip: origin().peer.ip(), listener: 0, is_inter_node: false, is_unauthenticated: false };
        let guard =
            network.connections.admit(attempt, &network.settings.config()).expect("connection should be admitted");
        let connection =
            Connection::new(network.clone(), Box::new(ours), origin(), BlockPool::default(), guard, Thread::Worker(0));
        let serving = tokio::spawn(connection.serve(ClientChain::default()));
        send(&mut client, &ApiVersionsRequest::default(), 0).await;
        wait_until("a response should be buffered for the client", || network.responses.bytes() > 0).await;
        let commit = disk.block_calls(DiskCall::SyncData, "/data/__meta-0/");
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_producer_id(-1);
        send(&mut client, &request.with_producer_epoch(-1), 3).await;
        wait_until("producer ID allocation should block on the metadata fsync", || commit.blocked_calls() > 0).await;
        // Push the broker's total of unsent response bytes above its soft limit, at which a connection with unsent
        // responses cannot start new requests.
        while !network.responses.exceeds_soft_limit() {
            network.responses.add(MAX_UNSENT_BYTES);
        }
        drop(commit);
        let next = tokio::time::timeout(TEST_TIMEOUT, running.broker.api.data.producer_ids.next()).await;
        assert!(next.expect("other clients should still get producer IDs").is_ok());
        serving.abort();
    });
    running.stop();
}
