//! Fuzzes the request frame parser with arbitrary bytes.

use bytes::Bytes;
use chronik_protocol::frame;

use super::request;
use crate::budget;

/// Memory budget per input byte. An empty array element takes 1 or 2 bytes on the wire but a full struct in memory, and
/// a vector briefly holds its elements twice while it grows.
pub(super) const PER_BYTE: usize = 256;
pub(super) const FIXED: usize = 16 * 1024;

pub(super) fn run(input: &[u8]) {
    let frame = Bytes::copy_from_slice(input);
    budget::proportional(input.len(), PER_BYTE, FIXED, || {
        if let Err(error) = frame::parse_request(frame) {
            // The broker logs this error, so its length must be bounded for any frame.
            assert!(
                error.to_string().len() < 4096,
                "the error message is long enough for a client to flood the log: {error}"
            );
        }
    });
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<_> =
        request::samples().map(|(key, version, body)| request::frame(key, version, &body)).collect();
    // Add three more seed inputs: an ApiVersions request with a future version, a request with an unknown API key, and
    // a truncated header.
    seeds.push(request::frame(18, 99, &[]));
    seeds.push(request::frame(9999, 0, &[]));
    seeds.push(vec![0, 3, 0]);
    seeds
}
