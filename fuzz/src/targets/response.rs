//! Fuzzes the client's response decoder for every supported API version. A response that decodes must survive an
//! encode/decode round trip.

use bytes::{Buf, Bytes};
use chronik_protocol::messages::*;
use chronik_protocol::request::{Request, decode_response};
use chronik_protocol::{Decodable, Encodable};

use super::frame::{FIXED, PER_BYTE};
use super::{request, split_control};
use crate::budget;

fn check<R: Request>(frame: Bytes, version: i16)
where
    R::Response: Clone + PartialEq + std::fmt::Debug,
{
    let length = frame.len();
    let decoded = budget::proportional(length, PER_BYTE, FIXED, || decode_response::<R>(frame, version));
    let Ok((_, response)) = decoded else { return };
    let mut reencoded = response
        .to_bytes(version)
        .unwrap_or_else(|e| panic!("{response:?} was decoded from version {version} but cannot be encoded in it: {e}"));
    let decoded = R::Response::decode(&mut reencoded, version).expect("an encoded response can be decoded");
    assert_eq!(decoded, response, "api key {} version {version}", R::KEY);
}

/// Returns the encoded default response with correlation ID 7 and no tagged fields.
fn sample<R: Request>(version: i16) -> Option<Vec<u8>>
where
    R::Response: Default,
{
    let mut frame = chronik_protocol::frame::encode_response(R::KEY, version, 7, &R::Response::default()).ok()?;
    // The decoder expects a frame without its length prefix.
    frame.advance(4);
    Some(frame.copy_to_bytes(frame.remaining()).to_vec())
}

macro_rules! responses {
    ($($name:ident($request:ident) $versions:expr,)*) => {
        pub(super) fn run(input: &[u8]) {
            let ([selector], frame) = split_control(input);
            let versions = request::versions();
            let (key, version) = versions[usize::from(selector) % versions.len()];
            let frame = Bytes::copy_from_slice(frame);
            match key {
                $(<$request as Request>::KEY => check::<$request>(frame, version),)*
                _ => unreachable!("API key {key} is not supported"),
            }
        }

        fn sample_of(key: i16, version: i16) -> Option<Vec<u8>> {
            match key { $(<$request as Request>::KEY => sample::<$request>(version),)* _ => None }
        }
    };
}

chronik_protocol::with_apis!(responses);

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let versions = request::versions().into_iter().enumerate();
    versions.filter_map(|(at, (key, version))| Some([&[at as u8], &sample_of(key, version)?[..]].concat())).collect()
}
