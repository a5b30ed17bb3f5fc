//! Fuzzes the decoder of every version of every generated message, including the record formats and the APIs that the
//! broker does not serve. Encoding a decoded message must give bytes that decode and encode to themselves.

use bytes::Bytes;
use chronik_protocol::messages::*;
use chronik_protocol::request::Message;
use chronik_protocol::{Decodable, Encodable, ProtoError, with_all_messages};

use super::frame::{FIXED, PER_BYTE};
use super::split_control;
use crate::budget;

/// The messages that Apache Kafka's classes encoded, with a value in every field.
const VECTORS: &str = include_str!("../../../crates/protocol/tests/integration/message_vectors.txt");

type Decoder = fn(&mut Bytes, i16) -> Result<Box<dyn Encodable>, ProtoError>;

macro_rules! decoders {
    ($($name:ident)*) => {
        const DECODERS: &[(&str, Decoder)] =
            &[$(($name::NAME, |bytes, version| Ok(Box::new($name::decode(bytes, version)?)))),*];
    };
}

with_all_messages!(decoders);

pub(super) fn run(input: &[u8]) {
    let ([selector, version], body) = split_control(input);
    let (name, decode) = DECODERS[usize::from(selector) % DECODERS.len()];
    let version = i16::from(version);
    let mut body = Bytes::copy_from_slice(body);
    let Ok(message) = budget::proportional(input.len(), PER_BYTE, FIXED, || decode(&mut body, version)) else { return };
    let encoded = message.to_bytes(version).expect("a decoded message can be encoded");
    let again = decode(&mut encoded.clone(), version).and_then(|message| message.to_bytes(version));
    assert_eq!(again, Ok(encoded), "{name} version {version}");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seed = |line: &str| -> Option<Vec<u8>> {
        let mut words = line.split(' ');
        let name = words.next()?;
        let version = words.next()?;
        let hex = words.nth(2).unwrap_or_default();
        let selector = DECODERS.iter().position(|(known, _)| *known == name)?;
        let body = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).ok());
        [u8::try_from(selector).ok(), version.parse().ok()].into_iter().chain(body).collect()
    };
    let lines = VECTORS.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| seed(line).unwrap_or_else(|| panic!("invalid message vector: {line}"))).collect()
}
