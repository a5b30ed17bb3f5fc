//! The MessagePack encoding of the messages that nodes exchange, other than Raft's.
//!
//! Structs are maps with field names and enums use variant names, so that nodes running adjacent versions are
//! compatible.

use std::io;

use bytes::Bytes;
use rmp_serde::decode::Error;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

/// The maximum nesting depth of a message, which prevents stack overflow during decoding. Valid requests use less than
/// half of it.
const MAX_DEPTH: usize = 64;

/// Encodes a message.
pub fn encode(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(value).expect("messages are always serializable").into()
}

/// Decodes an untrusted message. Unknown fields are skipped.
///
/// # Errors
///
/// Returns an error if the input is nested too deeply, or is not exactly one value of type `T`.
pub fn decode<T: DeserializeOwned>(input: &[u8]) -> Result<T, Error> {
    // The first pass ignores the type, because the depth limit of `rmp-serde` does not count enum variants. It also
    // proves that every declared element exists, before a collection reserves memory for it.
    let mut untyped = rmp_serde::Deserializer::from_read_ref(input);
    untyped.set_max_depth(MAX_DEPTH + 1);
    IgnoredAny::deserialize(&mut untyped)?;
    // The deserializer does not expose its position, but it fails to read a marker only at the end of the input.
    if !matches!(bool::deserialize(&mut untyped), Err(Error::InvalidMarkerRead(_))) {
        return Err(Error::Syntax("the message has trailing bytes".to_owned()));
    }
    rmp_serde::from_slice(input)
}

/// Returns the encoded size of `value` in bytes, or `None` if that exceeds `max_bytes`.
pub(crate) fn encoded_len(value: &impl Serialize, max_bytes: usize) -> Option<usize> {
    let mut sink = LimitedSink { remaining_bytes: max_bytes };
    rmp_serde::encode::write_named(&mut sink, value).ok()?;
    Some(max_bytes - sink.remaining_bytes)
}

/// A writer that discards its input, and fails beyond a limit.
struct LimitedSink {
    remaining_bytes: usize,
}

impl io::Write for LimitedSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.remaining_bytes = self.remaining_bytes.checked_sub(bytes.len()).ok_or(io::ErrorKind::WriteZero)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chronik_protocol::types::BrokerId;
    use uuid::Uuid;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Empty;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Node {
        Leaf,
        Parent(Box<Node>),
        Pair(i8, u64),
        Fields {
            id: Uuid,
            ratio: f64,
            result: Result<(), String>,
            by_id: BTreeMap<BrokerId, Option<bool>>,
            empty: Empty,
        },
    }

    fn every_kind_of_value() -> Vec<Node> {
        let by_id = BTreeMap::from([(BrokerId::MIN, None), (BrokerId(300), Some(true))]);
        let fields = Node::Fields { id: Uuid::from_u128(7), ratio: 0.5, result: Ok(()), by_id, empty: Empty };
        vec![Node::Parent(Box::new(Node::Leaf)), Node::Pair(-100, u64::MAX), fields]
    }

    #[test]
    fn every_kind_of_value_is_decoded_and_no_prefix_of_it_is() {
        let bytes = encode(&every_kind_of_value());
        assert_eq!(decode(&bytes).ok(), Some(every_kind_of_value()));
        assert!((0..bytes.len()).all(|len| decode::<Vec<Node>>(&bytes[..len]).is_err()));
        assert_eq!(encoded_len(&every_kind_of_value(), bytes.len()), Some(bytes.len()));
        assert_eq!(encoded_len(&every_kind_of_value(), bytes.len() - 1), None);
    }

    #[test]
    fn variants_have_a_pinned_encoding() {
        let nodes = vec![Node::Leaf, Node::Pair(-1, 256)];
        let bytes = b"\x92\xa4Leaf\x81\xa4Pair\x92\xff\xcd\x01\x00";
        assert_eq!((&encode(&nodes)[..], decode(bytes).ok()), (&bytes[..], Some(nodes)));
    }

    #[test]
    fn fields_of_a_newer_version_are_skipped() {
        #[derive(Serialize)]
        struct Newer {
            added: Vec<Node>,
            kept: u8,
        }
        #[derive(Debug, PartialEq, Deserialize)]
        struct Older {
            kept: u8,
        }
        assert_eq!(decode(&encode(&Newer { added: every_kind_of_value(), kept: 9 })).ok(), Some(Older { kept: 9 }));
    }

    #[test]
    fn values_of_another_size_or_shape_are_rejected() {
        assert!(decode::<u8>(&encode(&256)).is_err());
        assert!(decode::<u64>(&encode(&-1)).is_err());
        assert!(decode::<(u8, u8)>(&encode(&[1, 2, 3])).is_err());
        assert!(decode::<Vec<Node>>(&encode(&["Parent", "Leaf"])).is_err());
    }

    #[test]
    fn trailing_bytes_and_lengths_beyond_the_input_are_rejected() {
        assert!((0..=u8::MAX).all(|byte| decode::<u8>(&[7, byte]).is_err()));
        assert!(decode::<Node>(b"\xa4Leaf\x00").is_err());
        assert!(decode::<Vec<Node>>(b"\xdd\xff\xff\xff\xff\xa4Leaf").is_err());
        assert!(decode::<String>(b"\xdb\xff\xff\xff\xffLeaf").is_err());
    }

    #[test]
    fn deep_nesting_is_rejected_without_stack_overflow() {
        let nested = |depth| [&b"\x81\xa6Parent".repeat(depth)[..], b"\xa4Leaf"].concat();
        assert!(decode::<Node>(&nested(MAX_DEPTH)).is_ok());
        assert!(decode::<Node>(&nested(MAX_DEPTH + 1)).is_err());
        assert!(decode::<Node>(&nested(1_000_000)).is_err());
        assert!(decode::<IgnoredAny>(&[0x91; 1_000_000]).is_err());
    }
}
