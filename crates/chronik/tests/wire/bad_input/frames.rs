//! Invalid frame sizes, incomplete frames, and data of other protocols.

use std::time::Duration;

use crate::support::conn::{frame, request};
use crate::support::enc::Enc;
use crate::support::requests::{API_VERSIONS, METADATA, api_versions, metadata};
use crate::support::responses;

use crate::bad_input::case::{Case, Mismatch, closed, connect, expect_eq, hang_up, script};

/// The default of `socket.request.max.bytes`.
const MAX_REQUEST_BYTES: i32 = 100 << 20;

fn length(n: i32) -> Vec<u8> {
    n.to_be_bytes().to_vec()
}

pub fn cases() -> Vec<Case> {
    let mut cases = vec![
        closed("frame length 2 GiB - 1", length(i32::MAX)),
        closed("frame length -1", length(-1)),
        closed("frame length -2 GiB", length(i32::MIN)),
        closed("frame length one above socket.request.max.bytes", length(MAX_REQUEST_BYTES + 1)),
        closed(
            "frame length above the limit, followed by a request",
            [length(i32::MAX), request(API_VERSIONS, 0, 77, &[])].concat(),
        ),
        closed("frame length 0", length(0)),
        closed("TLS client hello", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 and so on".to_vec()),
        closed("HTTP request", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec()),
        closed("frame of 0xff", frame(&[0xff; 64])),
        closed("frame of zeros shorter than its header says", frame(&[0; 9])),
        hang_up("two bytes of a frame length, then disconnect", vec![0, 0]),
        hang_up("a frame length only, then disconnect", length(MAX_REQUEST_BYTES)),
        hang_up("half a request, then disconnect", request(METADATA, 1, 77, &metadata(1, None, false))[..9].to_vec()),
        hang_up("connect and disconnect without sending", Vec::new()),
        script("a request one byte at a time", byte_by_byte),
        script("a valid request followed by an invalid frame length", valid_then_invalid),
        script("two requests in three packets", split_across_packets),
    ];
    // A request header needs at least 10 bytes: API key, version, correlation ID and client ID length.
    cases.extend((1..8).map(|n| closed(format!("frame of {n} bytes"), frame(&vec![0; n]))));
    cases
}

fn byte_by_byte(broker: &crate::support::broker::Broker) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    for byte in request(API_VERSIONS, 3, 77, &api_versions(3, "wire", "1")) {
        conn.send(&[byte])?;
        // The delay makes each byte travel in its own TCP packet.
        std::thread::sleep(Duration::from_millis(5));
    }
    let body = conn.recv_response(API_VERSIONS, 3, 77)?;
    expect_eq("error", responses::api_versions(3, &body)?.error, 0)
}

fn valid_then_invalid(broker: &crate::support::broker::Broker) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    conn.send(&Enc::new(false).raw(&request(API_VERSIONS, 0, 1, &[])).i32(-5).done())?;
    conn.recv_response(API_VERSIONS, 0, 1)?;
    match conn.recv() {
        Err(crate::support::conn::WireError::Closed) => Ok(()),
        other => Err(Mismatch::Unexpected { expected: "a closed connection".into(), actual: format!("{other:?}") }),
    }
}

fn split_across_packets(broker: &crate::support::broker::Broker) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    let both = [request(API_VERSIONS, 0, 1, &[]), request(API_VERSIONS, 0, 2, &[])].concat();
    for part in [&both[..7], &both[7..both.len() - 3], &both[both.len() - 3..]] {
        conn.send(part)?;
        std::thread::sleep(Duration::from_millis(20));
    }
    conn.recv_response(API_VERSIONS, 0, 1)?;
    conn.recv_response(API_VERSIONS, 0, 2)?;
    Ok(())
}
