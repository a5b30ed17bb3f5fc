//! Codec for the subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup (Kafka's
//! `ConsumerProtocol`). The coordinator needs it to assign partitions to classic members of a consumer group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_protocol::types::PartitionId;

/// The latest known subscription version. Newer versions are parsed as this one.
const LAST_VERSION: i16 = 3;
/// The first version of `ConsumerProtocolSubscription` that includes the owned partitions.
const FIRST_WITH_OWNED: i16 = 1;
/// The first version of `ConsumerProtocolSubscription` that includes the generation ID.
const FIRST_WITH_GENERATION: i16 = 2;
/// The first version of `ConsumerProtocolSubscription` that includes the rack ID.
const FIRST_WITH_RACK: i16 = 3;

/// Partition numbers by topic name.
pub(super) type PartitionsByName = BTreeMap<String, BTreeSet<PartitionId>>;

/// A classic consumer's subscription. On the wire, integers are big-endian, arrays have a 4-byte count and strings have
/// a 2-byte length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EmbeddedSubscription {
    pub version: i16,
    pub topics: BTreeSet<String>,
    /// The partitions that the consumer owns. Always empty in version 0.
    pub owned: PartitionsByName,
    pub rack_id: Option<String>,
}

/// Parses a subscription, or returns `None` if it is malformed.
pub(super) fn parse_subscription(bytes: &[u8]) -> Option<EmbeddedSubscription> {
    let mut reader = Reader(bytes);
    let version = reader.version()?;
    let topics = (0..reader.count()?).map(|_| reader.text().map(str::to_owned)).collect::<Option<_>>()?;
    reader.user_data()?;
    let owned = if version >= FIRST_WITH_OWNED { reader.topic_partitions()? } else { PartitionsByName::new() };
    if version >= FIRST_WITH_GENERATION {
        reader.0.try_get_i32().ok()?;
    }
    let rack_id = if version >= FIRST_WITH_RACK { reader.optional_text()? } else { None };
    Some(EmbeddedSubscription { version, topics, owned, rack_id })
}

/// Parses only the topic names at the start of a subscription, or returns `None` if they are malformed.
pub(crate) fn topics(subscription: &[u8]) -> Option<Vec<&str>> {
    let mut reader = Reader(subscription);
    reader.version()?;
    (0..reader.count()?).map(|_| reader.text()).collect()
}

/// Parses an assignment. Returns `None` if it is malformed or has user data from a custom assignor, which could not be
/// preserved.
pub(super) fn parse_assignment(bytes: &[u8]) -> Option<PartitionsByName> {
    if bytes.is_empty() {
        return Some(PartitionsByName::new());
    }
    let mut reader = Reader(bytes);
    reader.version()?;
    let named = reader.topic_partitions()?;
    let user_data = if reader.0.is_empty() { &[][..] } else { reader.user_data()? };
    user_data.is_empty().then_some(named)
}

/// Encodes an assignment.
pub(super) fn encode_assignment(version: i16, named: &PartitionsByName) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(version);
    out.put_i32(named.len() as i32);
    for (name, partitions) in named {
        out.put_i16(name.len() as i16);
        out.put_slice(name.as_bytes());
        out.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|partition| out.put_i32(partition.0));
    }
    // A length of -1 encodes null user data.
    out.put_i32(-1);
    out.freeze()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    fn version(&mut self) -> Option<i16> {
        let version = self.0.try_get_i16().ok()?;
        (version >= 0).then_some(version.min(LAST_VERSION))
    }

    /// Reads an array length. Rejects a length that cannot fit in the remaining input, given that each element takes at
    /// least 2 bytes.
    fn count(&mut self) -> Option<usize> {
        usize::try_from(self.0.try_get_i32().ok()?).ok().filter(|count| *count <= self.0.len() / 2)
    }

    fn text(&mut self) -> Option<&'a str> {
        let len = usize::try_from(self.0.try_get_i16().ok()?).ok()?;
        std::str::from_utf8(self.take(len)?).ok()
    }

    fn optional_text(&mut self) -> Option<Option<String>> {
        let mut ahead = Reader(self.0);
        match ahead.0.try_get_i16().ok()? {
            -1 => {
                *self = ahead;
                Some(None)
            }
            _ => Some(Some(self.text()?.to_owned())),
        }
    }

    fn user_data(&mut self) -> Option<&'a [u8]> {
        match self.0.try_get_i32().ok()? {
            -1 => Some(&[]),
            len => self.take(usize::try_from(len).ok()?),
        }
    }

    fn topic_partitions(&mut self) -> Option<PartitionsByName> {
        let mut named = PartitionsByName::new();
        for _ in 0..self.count()? {
            let name = self.text()?;
            let partitions: BTreeSet<_> =
                (0..self.count()?).map(|_| self.0.try_get_i32().ok().map(PartitionId)).collect::<Option<_>>()?;
            named.entry(name.to_owned()).or_default().extend(partitions);
        }
        Some(named)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_v0_and_v3_subscriptions() {
        let v0 = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
        let read = parse_subscription(v0).expect("v0 subscription should parse");
        assert_eq!((read.version, read.topics.len(), read.owned.len()), (0, 1, 0));
        let v3 = b"\0\x03\0\0\0\x01\0\x01t\0\0\0\x01x\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x04\0\0\0\x07\0\x01r";
        let read = parse_subscription(v3).expect("v3 subscription should parse");
        assert_eq!(read.owned, PartitionsByName::from([("t".to_owned(), BTreeSet::from([0, 4].map(PartitionId)))]));
        assert_eq!(read.rack_id.as_deref(), Some("r"));
        for len in 0..v3.len() {
            assert_eq!(
                parse_subscription(&v3[..len]),
                None,
                "a subscription truncated to {len} bytes should be rejected"
            );
        }
    }

    #[test]
    fn assignment_round_trips() {
        let named = PartitionsByName::from([
            ("t".to_owned(), BTreeSet::from([0, 4].map(PartitionId))),
            ("u".to_owned(), BTreeSet::new()),
        ]);
        let bytes = encode_assignment(1, &named);
        assert_eq!(&bytes[..9], b"\0\x01\0\0\0\x02\0\x01t");
        assert_eq!(parse_assignment(&bytes), Some(named));
        assert_eq!(parse_assignment(b""), Some(PartitionsByName::new()));
        assert_eq!(
            parse_assignment(b"\0\0\0\0\0\0\0\0\0\x01x"),
            None,
            "an assignment with user data should be rejected"
        );
        assert_eq!(parse_assignment(b"\0\0\x7f\xff\xff\xff"), None, "a count larger than the input should be rejected");
    }
}
