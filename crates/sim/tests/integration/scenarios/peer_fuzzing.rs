//! Sends seeded random messages of the node-to-node protocol to a running cluster, and checks that no node panics.
//! Set `CHRONIK_FUZZ_SEED` to run one particular seed.

mod arbitrary;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::net::Stream;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::request::BrokerHeartbeat;
use chronik_metadata::{Image, Request};
use chronik_metadata_log::membership::DiscoveryInfo;
use chronik_protocol::Uuid;
use chronik_protocol::peer::{Chunk, PeerRequest, PeerRequestType};
use chronik_protocol::rng::Rng;
use chronik_sim::cluster::PORT;
use chronik_sim::script::Brokers;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use self::arbitrary::Arbitrary;
use crate::scenarios::client::Client;
use crate::scenarios::three_nodes::{create_replicated_topic, run_cluster, wait_for};
use crate::seeds::{bounded, env_number};

const SEEDS: u64 = 10;
const MESSAGES: usize = 1_000;

struct Peer {
    brokers: Brokers,
    cluster_id: String,
    streams: [Option<Box<dyn Stream>>; 3],
    values: Arbitrary,
}

impl Peer {
    async fn image(&self) -> Arc<Image> {
        self.brokers.with_cluster(|cluster| cluster.controllers()()[0].image()).await
    }

    /// Sends a request, and returns whether the node responded to it.
    async fn send(&mut self, node: usize, request_type: PeerRequestType, body: Bytes) -> bool {
        let mut stream = match self.streams[node].take() {
            Some(stream) => stream,
            // A node exits if a request has removed it from the cluster.
            None => match timeout(Duration::from_secs(5), self.brokers.dial(node, PORT)).await {
                Ok(stream) => stream,
                Err(_) => return false,
            },
        };
        let cluster_id = self.cluster_id.clone();
        let request = PeerRequest { correlation_id: 1, cluster_id, request_type, link: 1, connection: 1, body };
        let exchange = async {
            stream.write_all(&request.encode()).await?;
            let length = stream.read_u32().await?;
            stream.read_exact(&mut vec![0; length as usize]).await
        };
        let has_responded = matches!(timeout(Duration::from_millis(100), exchange).await, Ok(Ok(_)));
        self.streams[node] = has_responded.then_some(stream);
        has_responded
    }
}

/// Runs `script` once for each seed against a cluster that has the topic `t`. The script receives the index of the
/// active controller.
fn fuzz(script: impl AsyncFn(&mut Peer, usize) + Copy + 'static) {
    for seed in env_number("CHRONIK_FUZZ_SEED").map_or(0..bounded(SEEDS), |seed| seed..seed + 1) {
        println!("seed {seed}");
        let trace = run_cluster(async move |brokers, [controller, ..]| {
            create_replicated_topic(&brokers, &[0, 1, 2]).await;
            let image = brokers.with_cluster(move |cluster| cluster.controllers()()[controller].image()).await;
            let topic_id = image.topic("t").expect("the topic should exist").id;
            let ids = vec![topic_id, topic_id, topic_id, Uuid::nil(), Uuid::from_u128(7)];
            let numbers = image.brokers().map(|broker| broker.epoch).chain([image.offset().0]).collect();
            let cluster_id = image.cluster_id().expect("the cluster should have an ID").to_owned();
            let values = Arbitrary { rng: Rng(seed), ids, numbers };
            let mut peer = Peer { brokers, cluster_id, streams: Default::default(), values };
            script(&mut peer, controller).await;
            sleep(Duration::from_secs(3)).await;
            let logs = peer.brokers.with_cluster(|cluster| cluster.controllers()()).await;
            assert!(logs.iter().all(|node| !node.log().has_failed()), "a metadata log failed with seed {seed}");
        });
        let exit =
            trace.iter().find(|line| line.contains(" exits: ") && !line.contains("was removed from the cluster"));
        assert_eq!(exit, None, "a node exited with seed {seed}");
    }
}

/// Encodes protobuf fields: integers, followed by nested messages or bytes.
fn protobuf(integers: &[(u64, u64)], nested: &[(u64, Vec<u8>)]) -> Vec<u8> {
    let varint = |mut value: u64| {
        let mut bytes = Vec::new();
        while value >= 0x80 {
            bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        bytes.push(value as u8);
        bytes
    };
    let integers = integers.iter().flat_map(|(tag, value)| [varint(tag << 3), varint(*value)]);
    let nested =
        nested.iter().flat_map(|(tag, bytes)| [varint(tag << 3 | 2), varint(bytes.len() as u64), bytes.clone()]);
    integers.chain(nested).flatten().collect()
}

/// Returns a Raft message for `node` whose fields are close to the cluster's state. Its entries and snapshot cannot be
/// decoded, because Raft cannot detect well-formed entries from a false leader.
fn raft_message(rng: &mut Rng, image: &Image, node: usize) -> Vec<u8> {
    let members: Vec<_> = image.quorum().collect();
    let to = members.iter().find(|member| member.node_id == node as i32 + 1).expect("the node is a member").member_id;
    let (kind, from, entries) = (rng.below(19), rng.pick(&members).member_id, rng.below(3));
    let (term, index) = (image.epoch().0 as u64 + 1, image.offset().0 as u64 + 1);
    let mut near = |typical: u64| match rng.below(10) {
        0 => 0,
        1 => *rng.pick(&[1, 1_000_000, i32::MAX as u64, 1 << 32, 1 << 63, u64::MAX]),
        _ => typical,
    };
    let mut nested: Vec<_> = (1..=entries)
        .map(|n| (7, protobuf(&[(1, near(index + n)), (2, near(term))], &[(3, b"junk".into())])))
        .collect();
    let snapshot = [(1, near(index + 9)), (2, near(term)), (3, near(to)), (3, near(from))];
    nested.push((14, protobuf(&snapshot, &[(5, b"junk".into())])));
    let fields = [(3, from), (4, term), (5, term), (6, index), (8, index), (9, term), (10, 0), (11, index), (12, 0)];
    protobuf(&[&[(1, kind), (2, to)], &fields.map(|(tag, typical)| (tag, near(typical)))[..]].concat(), &nested)
}

#[test]
fn cluster_survives_crafted_raft_messages() {
    fuzz(async |peer, controller| {
        const READ_INDEX: u64 = 15;
        for to in peer.image().await.quorum().map(|member| member.member_id) {
            let without_entries = protobuf(&[(1, READ_INDEX), (2, to)], &[]);
            assert!(peer.send(controller, PeerRequestType::Raft, without_entries.into()).await);
        }
        for _ in 0..MESSAGES {
            let (image, rng) = (peer.image().await, &mut peer.values.rng);
            let node = rng.below(3) as usize;
            let bytes = Bytes::from(raft_message(rng, &image, node));
            if rng.one_in(10) {
                let [position, total] = [(); 2].map(|()| *rng.pick(&[0, bytes.len() as u64, u64::MAX]));
                peer.send(node, PeerRequestType::Chunk, Chunk { message: 1, position, total, bytes }.encode()).await;
            } else {
                peer.send(node, PeerRequestType::Raft, bytes).await;
            }
        }
        let is_writable = async || Client::new(peer.brokers.connect(0).await).try_create("after", &[]).await == 0;
        wait_for(&peer.brokers, "the controller accepts a change", async { while !is_writable().await {} }).await;
    });
}

#[test]
fn cluster_survives_crafted_polls() {
    fuzz(async |peer, _| {
        let mut ids: Vec<_> = peer.image().await.quorum().map(|member| member.directory_id.uuid()).collect();
        ids.extend([Uuid::nil(), Uuid::from_u128(7)]);
        // A valid Poll request waits for a message, so fewer of them are sent.
        for _ in 0..MESSAGES / 10 {
            let rng = &mut peer.values.rng;
            let (node, mut body) = (rng.below(3) as usize, rng.pick(&ids).as_bytes().to_vec());
            body.resize(*rng.pick(&[0, 15, 16, 16, 16, 17, 1_000]), 0xff);
            let is_valid = body.len() == 16;
            let has_responded = peer.send(node, PeerRequestType::Poll, body.into()).await;
            assert!(is_valid || !has_responded, "a malformed Poll request should close the connection");
        }
        let is_writable = async || Client::new(peer.brokers.connect(0).await).try_create("after", &[]).await == 0;
        wait_for(&peer.brokers, "the controller accepts a change", async { while !is_writable().await {} }).await;
    });
}

/// The wire format of the requests that nodes forward to the controller.
#[derive(Serialize)]
enum ForwardedRequest {
    Submit { epoch: Option<i32>, request: Box<Request> },
    Heartbeat(BrokerHeartbeat),
}

#[test]
fn nodes_survive_arbitrary_controller_requests() {
    fuzz(async |peer, controller| {
        // The requests may legitimately remove nodes and change leaders in ways that the invariant checks reject.
        peer.brokers.with_cluster(|cluster| (0..3).for_each(|node| cluster.set_checked(node, false))).await;
        let mut responses = 0;
        for _ in 0..MESSAGES {
            let values = &mut peer.values;
            let request = match values.rng.one_in(20) {
                true => BrokerHeartbeat::deserialize(values).map(ForwardedRequest::Heartbeat),
                false => Box::deserialize(values).map(|request| ForwardedRequest::Submit { epoch: None, request }),
            };
            let Ok(request) = request else { continue };
            // The simulation reports a request above the cluster's level as a violation of M14.
            if matches!(&request, ForwardedRequest::Submit { request, .. } if request.required_level() > LATEST_LEVEL) {
                continue;
            }
            let body = rmp_serde::to_vec_named(&request).expect("the request should encode");
            responses += usize::from(peer.send(controller, PeerRequestType::Controller, body.into()).await);
        }
        assert!(responses > MESSAGES / 2, "only {responses} requests were handled");
        for node in (0..3).cycle().take(60) {
            let info = DiscoveryInfo::deserialize(&mut peer.values).expect("all fields should be supported");
            peer.send(node, PeerRequestType::Discovery, info.encode()).await;
        }
    });
}
