//! Fuzzes the decoding of inter-node messages: request and response frames, discovery messages, message fragments, join
//! responses and activity reports.

use bytes::{Bytes, BytesMut};
use chronik_broker::{Report, ReportQuery};
use chronik_metadata_log::membership::{self, DiscoveryInfo, QuorumView};
use chronik_protocol::peer::{self, Chunk, PeerRequest, PeerRequestType};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use super::split_control;
use crate::budget;

const PER_BYTE: usize = 256;
const FIXED: usize = 16 * 1024;
/// serde reserves up to 1 MiB for an array before it reads the elements.
const FIXED_FOR_REPORT: usize = FIXED + (1 << 20);

pub(super) fn run(input: &[u8]) {
    let ([mode], rest) = split_control(input);
    let mode = mode % 7;
    budget::proportional(rest.len(), PER_BYTE, if mode == 6 { FIXED_FOR_REPORT } else { FIXED }, || match mode {
        0 => request(rest),
        1 => responses(rest),
        2 => discovery(rest),
        3 => drop(Chunk::decode(Bytes::copy_from_slice(rest))),
        4 => drop(membership::decode_join_response(rest)),
        5 => drop(ReportQuery::decode(rest)),
        _ => drop(Report::decode(rest)),
    });
}

/// Checks that a decodable request survives an encode/decode round trip.
fn request(bytes: &[u8]) {
    let frame = Bytes::copy_from_slice(bytes);
    match PeerRequest::decode(&frame) {
        Some(Ok(request)) => {
            let encoded = request.encode();
            assert_eq!(PeerRequest::decode(&encoded.slice(4..)), Some(Ok(request)));
        }
        Some(Err(error)) => assert!(error.to_string().len() < 200),
        None => {}
    }
}

fn responses(bytes: &[u8]) {
    let mut received = BytesMut::from(bytes);
    while let Ok(Some((_, mut body))) = peer::take_response(&mut received) {
        assert!(body.len() < bytes.len());
        while peer::take_polled(&mut body).is_some() {}
    }
}

fn discovery(bytes: &[u8]) {
    if let Some(info) = DiscoveryInfo::decode(bytes) {
        assert_eq!(DiscoveryInfo::decode(&info.encode()), Some(info));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let request = |kind| PeerRequest {
        correlation_id: 7,
        cluster_id: "MkU3OEVBNTcwNTJENDM2Qk".to_owned(),
        request_type: kind,
        link: 5,
        connection: 1,
        body: Bytes::from_static(b"body"),
    };
    let requests = [PeerRequestType::Discovery, PeerRequestType::Raft, PeerRequestType::Controller]
        .map(|kind| [b"\0", &request(kind).encode()[4..]].concat());
    let info = DiscoveryInfo {
        node_id: BrokerId(1),
        directory_id: chronik_protocol::Uuid::from_u128(5),
        incarnation_id: chronik_protocol::Uuid::from_u128(6),
        address: ("host".to_owned(), 9092),
        cluster_id: Some("c".to_owned()),
        controller: Some(("host".to_owned(), 9092)),
        visible_nodes: [chronik_protocol::Uuid::from_u128(5)].into(),
        quorum: Some(QuorumView {
            epoch: LeaderEpoch(3),
            offset: Offset(42),
            members: [1, 7].into(),
            own_id: Some(7),
            voter_addresses: vec![("host".to_owned(), 9092)],
            min_log_ends: vec![(chronik_protocol::Uuid::from_u128(5), Offset(7))],
            rejoining_nodes: vec![BrokerId(3)],
        }),
        is_copy: false,
        supported_level: 6,
        cluster_level: 0,
        cluster_created_ms: None,
        is_broker_only: false,
    };
    let other_seeds =
        [b"\x01\0\0\0\x07\0\0\0\x07yes\0\0\0\x04\0\0\0\x08".to_vec(), [b"\x02", &info.encode()[..]].concat(), vec![3]];
    let query = b"\x05\x81\xa5Group\xa1g".to_vec();
    let report = b"\x06\x82\xa6status\x81\xa7version\xa11\
        \xa3lag\x91\x94\xa1g\xc4\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02\x92\x03\xc0";
    requests.into_iter().chain(other_seeds).chain([query, report.to_vec()]).collect()
}
