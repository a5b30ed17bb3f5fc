//! Compares every version of every message with the vectors that `cargo xtask messages` records with Apache Kafka's
//! classes.
//!
//! A vector has the encoded message and a checksum of its field values, all of which are distinct. The checksum reveals
//! mistakes that a round trip cannot, such as two swapped fields of one type or a wrong default value.

use std::collections::BTreeSet;
use std::fmt::Debug;

use bytes::Bytes;
use chronik_protocol::api::TABLE;
use chronik_protocol::messages::*;
use chronik_protocol::request::{Message, VersionRange};
use chronik_protocol::{Decodable, Encodable, ProtoError, with_all_messages};

use crate::records_support::from_hex;

/// The fields that Kafka 4 lacks: Chronik's tagged fields, and those of ListOffsets v0.
const PRIVATE_FIELDS: [&str; 12] = [
    ".includeresponderid",
    ".responderid",
    ".cleanoffset",
    ".replicaimage",
    ".includeredundancy",
    ".redundancy",
    ".restoredbatches",
    ".includekeys",
    ".exportedsalt",
    ".scramkeys",
    ".maxnumoffsets",
    ".oldstyleoffsets",
];

/// A message type, with a decoder that does not depend on the type.
struct MessageType {
    name: &'static str,
    versions: VersionRange,
    decode: Decoder,
}

type Decoder = fn(&mut Bytes, i16) -> Result<Box<dyn AnyMessage>, ProtoError>;

trait AnyMessage: Debug + Encodable {}

impl<M: Debug + Encodable> AnyMessage for M {}

macro_rules! message_types {
    ($($name:ident)*) => {
        const TYPES: &[MessageType] = &[$(MessageType {
            name: $name::NAME,
            versions: $name::VERSIONS,
            decode: |bytes, version| Ok(Box::new($name::decode(bytes, version)?)),
        }),*];
    };
}

with_all_messages!(message_types);

/// A line of `message_vectors.txt`.
struct Vector {
    label: String,
    message_type: &'static MessageType,
    version: i16,
    checksum: u32,
    bytes: Bytes,
}

fn message_type(name: &str) -> &'static MessageType {
    TYPES.iter().find(|known| known.name == name).unwrap_or_else(|| panic!("there is no message named {name}"))
}

fn vectors() -> impl Iterator<Item = Vector> {
    include_str!("message_vectors.txt").lines().filter(|line| !line.starts_with('#')).map(|line| {
        let words: Vec<_> = line.split(' ').collect();
        Vector {
            label: words[..3].join(" "),
            message_type: message_type(words[0]),
            version: words[1].parse().expect("the version should be a number"),
            checksum: u32::from_str_radix(words[3], 16).expect("the checksum should be hexadecimal"),
            // An empty message has no last word.
            bytes: from_hex(words.get(4).unwrap_or(&"")),
        }
    })
}

/// Returns a line `path=value` for each value in the message, sorted by path, as `MessageVectors.java` does.
fn field_listing(message: &dyn AnyMessage) -> String {
    let debug = format!("{message:#?}");
    let (mut enclosing, mut values) = (Vec::new(), Vec::new());
    for line in debug.lines().map(|line| line.trim().trim_end_matches(',')) {
        let (name, value) = match line.split_once(": ") {
            Some((name, value)) => (format!(".{}", name.replace('_', "")), value),
            None => (String::new(), line),
        };
        if value.ends_with(['{', '[', '(']) {
            enclosing.push(name);
        } else if ["}", "]", ")"].contains(&value) {
            enclosing.pop();
        } else {
            values.push((enclosing.concat() + &name, value));
        }
    }
    values.retain(|(path, _)| !PRIVATE_FIELDS.iter().any(|name| path.ends_with(name)));
    values.sort_by(|a, b| a.0.cmp(&b.0));
    values.iter().map(|(path, value)| format!("{path}={value}\n")).collect()
}

#[test]
fn field_values_and_encodings_match_kafka() {
    for Vector { label, message_type, version, checksum, bytes } in vectors() {
        let mut rest = bytes.clone();
        let message = (message_type.decode)(&mut rest, version).unwrap_or_else(|e| panic!("{label}: {e}"));
        assert!(rest.is_empty(), "{label}: {} bytes remain", rest.len());
        let listing = field_listing(&*message);
        assert!(
            crc32c::crc32c(listing.as_bytes()) == checksum,
            "{label}: these values differ from Kafka's, which `cargo xtask messages` lists in \
             target/messages/fields.txt:\n{listing}"
        );
        assert_eq!(message.to_bytes(version), Ok(bytes), "{label}");
    }
}

#[test]
fn messages_have_the_same_versions_as_in_kafka() {
    let versions = |known: &MessageType| {
        let name = known.name;
        (known.versions.min..=known.versions.max).map(move |version| (name, version))
    };
    let mut recorded: BTreeSet<_> = vectors().map(|vector| (vector.message_type.name, vector.version)).collect();
    recorded.extend([("ListOffsetsRequest", 0), ("ListOffsetsResponse", 0)]);
    assert_eq!(TYPES.iter().flat_map(versions).collect::<BTreeSet<_>>(), recorded);
}

#[test]
fn list_offsets_version_0_has_the_layout_of_kafka_3() {
    for (name, hex, field) in [
        ("ListOffsetsRequest", "ffffffff000000010001740000000100000002fffffffffffffffe00000005", "max_num_offsets: 5"),
        ("ListOffsetsResponse", "0000000100017400000001000000020000000000010000000000000007", "old_style_offsets: [7]"),
    ] {
        let message = (message_type(name).decode)(&mut from_hex(hex), 0).expect("the message should decode");
        assert!(format!("{message:?}").contains(field), "{message:?}");
        assert_eq!(message.to_bytes(0), Ok(from_hex(hex)));
    }
}

#[test]
fn every_served_version_has_a_message() {
    for api in TABLE {
        let VersionRange { min, max } = message_type(&format!("{}Request", api.name)).versions;
        assert!(min <= api.min && api.max <= max, "{api:?}");
    }
}

#[test]
fn truncated_messages_are_rejected() {
    for Vector { label, message_type, version, bytes, .. } in vectors() {
        for end in 0..bytes.len() {
            let error = (message_type.decode)(&mut bytes.slice(..end), version).err();
            assert_eq!(error, Some(ProtoError::Truncated), "{label} truncated to {end} bytes");
        }
    }
}
