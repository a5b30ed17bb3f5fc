//! The offset map of a compaction: the latest offset of each key.

use std::collections::HashMap;
use std::hash::Hasher;

use chronik_protocol::records::Candidate;
use chronik_protocol::types::Offset;
use siphasher::sip128::{Hasher128, SipHasher24};

use super::CompactionOptions;

/// The size of one hash table slot in bytes.
const SLOT_BYTES: u64 = 25;

/// A map from each record key to its latest offset. Keys are stored as keyed 128-bit hashes.
pub(super) struct OffsetMap {
    offsets: HashMap<[u64; 2], Offset, foldhash::fast::FixedState>,
    hasher: SipHasher24,
    limit: usize,
}

impl OffsetMap {
    pub(super) fn new(options: &CompactionOptions) -> Self {
        // The hash table has a power-of-two size and a maximum load factor of 7/8.
        let slots = 1_usize << (options.dedupe_buffer_bytes / SLOT_BYTES).max(8).ilog2();
        OffsetMap {
            offsets: HashMap::default(),
            hasher: SipHasher24::new_with_key(&options.hash_key),
            limit: slots / 8 * 7,
        }
    }

    /// Returns whether `records` more keys fit in the map.
    pub(super) fn has_capacity(&self, records: i32) -> bool {
        self.offsets.len() + records.max(0) as usize <= self.limit
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        let mut hasher = self.hasher;
        hasher.write(key);
        let hash = hasher.finish128();
        [hash.h1, hash.h2]
    }

    /// Stores the record's offset as the latest for its key. Must be called in offset order.
    pub(super) fn insert(&mut self, record: Candidate<'_>) {
        if let Some(key) = record.key {
            let hash = self.hash(key);
            self.offsets.insert(hash, record.offset);
        }
    }

    /// Returns whether the map has no offset greater than `offset` for `key`.
    pub(super) fn is_latest(&self, key: &[u8], offset: Offset) -> bool {
        self.offsets.get(&self.hash(key)).is_none_or(|last| offset >= *last)
    }
}
