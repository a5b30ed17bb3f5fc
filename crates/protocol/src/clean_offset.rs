//! A Chronik extension to the Fetch response, which warns a follower that the leader may have removed tombstones at or
//! after the fetch offset (decision 0046). It is sent in a private tagged field, and only to followers.
//!
//! The field contains the leader's *clean offset*. The leader's log is compacted below that offset, and the leader
//! removes no tombstone at or above it.

use bytes::Bytes;

use crate::messages::fetch_response::PartitionData;
use crate::types::Offset;

/// The tag of the private field: "CH" in ASCII, far above Kafka's tags.
const TAG: i32 = 0x4348;

/// Adds the leader's clean offset to a partition of a Fetch response.
pub fn attach(data: &mut PartitionData, clean_offset: Offset) {
    data.unknown_tagged_fields.insert(TAG, Bytes::copy_from_slice(&clean_offset.to_be_bytes()));
}

/// Returns the leader's clean offset, or `None` if the leader has removed no tombstones that the follower lacks.
pub fn read(data: &PartitionData) -> Option<Offset> {
    data.unknown_tagged_fields.get(&TAG)?.first_chunk().copied().map(Offset::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tagged_field_has_pinned_bytes() {
        let mut data = PartitionData::default();
        assert_eq!(read(&data), None);
        attach(&mut data, Offset(258));
        assert_eq!(data.unknown_tagged_fields[&0x4348], Bytes::from_static(&[0, 0, 0, 0, 0, 0, 1, 2]));
        assert_eq!(read(&data), Some(Offset(258)));
    }
}
