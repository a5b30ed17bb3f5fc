//! A Chronik extension to the DescribeQuorum response that reports each node's applied metadata offset and metadata
//! image hash. It is sent in a private tagged field, which Kafka's tools ignore.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::RawBytes;
use crate::messages::describe_quorum_response::ReplicaState;
use crate::types::Offset;

/// A node's progress in applying the metadata log, and the hash of one of its recent metadata images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaImage {
    /// The metadata log offset up to which the node has applied changes.
    pub applied: Offset,
    /// The offset and 128-bit hash of a recent metadata image, if available. Two nodes have diverged if they report
    /// different hashes for the same offset.
    pub image: Option<(Offset, [u64; 2])>,
    /// Whether the node is fenced. No Kafka API reports this for a dedicated controller.
    pub is_fenced: bool,
}

impl ReplicaImage {
    /// Adds this node's applied metadata offset and image hash to `state`, its entry in a DescribeQuorum response, and
    /// returns the entry. They are stored in a Chronik-specific tagged field.
    pub fn attach_to(&self, state: ReplicaState) -> ReplicaState {
        let mut field = BytesMut::new();
        field.put_i64(self.applied.0);
        if let Some((offset, [high, low])) = self.image {
            field.put_i64(offset.0);
            field.put_u64(high);
            field.put_u64(low);
        }
        if self.is_fenced {
            field.put_u8(1);
        }
        state.with_replica_image(RawBytes(field.freeze()))
    }

    /// Decodes a node's applied metadata offset and metadata hash from the Chronik-specific tagged field of `state`.
    /// Returns `None` if the field is absent, as in a response from Apache Kafka.
    pub fn from_state(state: &ReplicaState) -> Option<Self> {
        let mut field: Bytes = state.replica_image.0.clone();
        let applied = Offset(field.try_get_i64().ok()?);
        let image = (field.len() >= 24).then(|| (Offset(field.get_i64()), [field.get_u64(), field.get_u64()]));
        Some(ReplicaImage { applied, image, is_fenced: field.try_get_u8() == Ok(1) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::DescribeQuorumResponse;
    use crate::messages::describe_quorum_response::{PartitionData, TopicData};
    use crate::{Decodable, Encodable};

    #[test]
    fn tagged_field_has_pinned_bytes() {
        let state =
            ReplicaImage { applied: Offset(258), image: None, is_fenced: false }.attach_to(ReplicaState::default());
        let partition = PartitionData::default().with_observers(vec![state]);
        let topic = TopicData::default().with_partitions(vec![partition]);
        let response = DescribeQuorumResponse::default().with_topics(vec![topic]);
        let mut bytes = response.to_bytes(1).unwrap();
        // One field with the tag 0x4348 and 8 bytes, and then the ends of the partition, the topic and the response.
        assert!(bytes.ends_with(&[1, 0xc8, 0x86, 1, 8, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0]), "{bytes:?}");
        assert_eq!(DescribeQuorumResponse::decode(&mut bytes, 1), Ok(response));
    }

    #[test]
    fn tagged_field_round_trips() {
        let hashed = Some((Offset(7), [1, u64::MAX]));
        for (image, is_fenced) in [(None, false), (None, true), (hashed, false), (hashed, true)] {
            let expected = ReplicaImage { applied: Offset(9), image, is_fenced };
            assert_eq!(ReplicaImage::from_state(&expected.attach_to(ReplicaState::default())), Some(expected));
        }
        assert_eq!(
            ReplicaImage::from_state(&ReplicaState::default()),
            None,
            "a replica state from Apache Kafka has no such field"
        );
    }
}
