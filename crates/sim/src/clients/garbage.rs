//! A peer that sends inter-node requests with malformed bodies. They must have no effect.

use std::io;

use chronik_env::net::Net;
use chronik_protocol::peer::{PeerRequest, PeerRequestType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{REQUEST_TIMEOUT, RunContext};
use crate::cluster::PORT;
use crate::sim_env::{SimNet, address_of};

/// Sends requests to random nodes until the run ends.
pub async fn send(run: RunContext) {
    use PeerRequestType::{Controller, Discovery, Poll, Raft, Relay, Report};
    while !run.is_over() {
        let image = run.checker.lock().newest_image().unwrap_or_default();
        let request = PeerRequest {
            correlation_id: 1,
            cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
            request_type: [Controller, Discovery, Poll, Raft, Relay, Report][run.below(6) as usize],
            link: run.random.next_u64(),
            connection: 1,
            // No Raft message, controller request, relayed client or report query can start with this byte.
            body: [0xff].into_iter().chain((0..run.below(40)).map(|_| run.below(256) as u8)).collect(),
        };
        let host = &run.peers[run.below(run.peers.len() as u64) as usize];
        // The node may be down, and it may close the connection instead of responding.
        let _ = timeout(REQUEST_TIMEOUT, exchange(host, request)).await;
        run.pause(1_500).await;
    }
}

async fn exchange(host: &str, request: PeerRequest) -> io::Result<u32> {
    let mut stream = SimNet.connect(address_of(host, PORT)).await?;
    stream.write_all(&request.encode()).await?;
    stream.read_u32().await
}
