//! Clients that do not read, on a broker with a simulated disk.

use std::net::{Ipv4Addr, SocketAddr};

use chronik_env::sim_disk::Call;
use chronik_protocol::messages::{ApiVersionsRequest, InitProducerIdRequest, ProducerId};
use chronik_protocol::request::{self, Request};
use tokio::io::AsyncWriteExt;
use tokio::runtime::Builder;

use super::super::connections::Arrival;
use super::super::output::MAX_UNREAD_BYTES;
use super::*;
use crate::testing::TestBroker;

/// How long what must happen may take.
const PATIENCE: Duration = Duration::from_secs(60);

fn origin() -> Origin {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9092));
    Origin::new(address, address, 0, 1)
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let happened = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(PATIENCE, happened).await.expect(what);
}

async fn send<R: Request>(client: &mut (impl AsyncWriteExt + Unpin), request: &R, version: i16) {
    let frame = request::encode(request, version, 1, "deaf").expect("a request");
    client.write_all(&frame).await.expect("a connection");
}

#[test]
fn a_request_goes_on_though_its_client_does_not_read() {
    /// Less than any answer.
    const HELD_BY_THE_NETWORK: usize = 16;
    let running = TestBroker::start();
    let (network, disk) = (running.broker.network.clone(), running.disk.clone());
    Builder::new_current_thread().enable_all().build().expect("a thread to run on").block_on(async {
        let (ours, mut deaf) = tokio::io::duplex(HELD_BY_THE_NETWORK);
        let arrival = Arrival { ip: origin().peer.ip(), listener: 0, is_of_nodes: false, is_stranger: false };
        let guard = network.connections.admit(arrival, &network.settings.config()).expect("room");
        let connection = Connection::new(network.clone(), Box::new(ours), origin(), BlockPool::default(), guard);
        let serving = tokio::spawn(connection.serve(ClientChain::default()));
        send(&mut deaf, &ApiVersionsRequest::default(), 0).await;
        until("an answer waits for the client", || network.responses.bytes() > 0).await;
        let commit = disk.hold_up(Call::SyncData, "/data/__meta-0/");
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_producer_id(ProducerId(-1));
        send(&mut deaf, &request.with_producer_epoch(-1), 3).await;
        until("ids are being allocated", || commit.held_up() > 0).await;
        // From now on nobody is served who has not read all.
        while !network.responses.is_much() {
            network.responses.add(MAX_UNREAD_BYTES);
        }
        drop(commit);
        let next = tokio::time::timeout(PATIENCE, running.broker.api.data.producer_ids.next()).await;
        assert!(next.expect("others get theirs").is_ok());
        serving.abort();
    });
    running.stop();
}
