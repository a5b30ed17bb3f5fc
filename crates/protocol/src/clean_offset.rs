//! A Chronik extension to the Fetch response, which warns a follower that the leader may have removed tombstones at or
//! after the fetch offset (`docs/decisions/compaction.md`). It is sent in a private tagged field, and only to
//! followers.
//!
//! The field contains the leader's *clean offset*. The leader's log is compacted below that offset, and the leader
//! removes no tombstone at or above it.

use crate::messages::fetch_response::PartitionData;
use crate::types::Offset;

/// Adds the leader's clean offset to a partition of a Fetch response.
pub fn attach(data: &mut PartitionData, clean_offset: Offset) {
    data.clean_offset = clean_offset.0;
}

/// Returns the leader's clean offset, or `None` if the leader has removed no tombstones that the follower lacks.
pub fn read(data: &PartitionData) -> Option<Offset> {
    (data.clean_offset >= 0).then_some(Offset(data.clean_offset))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::FetchResponse;
    use crate::messages::fetch_response::FetchableTopicResponse;
    use crate::{Decodable, Encodable};

    #[test]
    fn tagged_field_has_pinned_bytes() {
        let mut data = PartitionData::default();
        assert_eq!(read(&data), None);
        attach(&mut data, Offset(258));
        let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
        let mut bytes = FetchResponse::default().with_responses(vec![topic]).to_bytes(18).unwrap();
        // One field with the tag 0x4348 and 8 bytes, and then the ends of the topic and the response.
        assert!(bytes.ends_with(&[1, 0xc8, 0x86, 1, 8, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0]), "{bytes:?}");
        let decoded = FetchResponse::decode(&mut bytes, 18).unwrap();
        assert_eq!(read(&decoded.responses[0].partitions[0]), Some(Offset(258)));
    }
}
