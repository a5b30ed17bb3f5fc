//! Tombstones of recently deleted topics.
//!
//! A broker deletes the directory of an unknown topic only if a tombstone exists for it. Without one, the metadata may
//! simply be older than the directory, which could then hold the only copy of the data.

use chronik_protocol::types::{Offset, TopicId};
use imbl::Vector;

/// The number of deleted topic IDs to remember. If a broker still has a directory of a topic whose ID has been
/// forgotten, it sets the directory aside as a stray partition instead of deleting it.
const MAX_TOMBSTONES: usize = 10_000;

/// The IDs of deleted topics with the offsets of their deletions, oldest first. Tombstones loaded from a snapshot have
/// the offset of the snapshot.
#[derive(Clone, Default)]
pub(super) struct Tombstones(Vector<(Offset, TopicId)>);

impl Tombstones {
    pub fn add(&mut self, offset: Offset, id: TopicId) {
        if self.0.len() == MAX_TOMBSTONES {
            self.0.pop_front();
        }
        self.0.push_back((offset, id));
    }

    pub fn contains(&self, id: TopicId) -> bool {
        // The search starts at the end because most lookups are for a recent deletion.
        self.0.iter().rev().any(|(_, deleted)| *deleted == id)
    }

    /// Returns the IDs of the topics deleted after `offset`, most recent first.
    pub fn since(&self, offset: Offset) -> impl Iterator<Item = TopicId> {
        self.0.iter().rev().take_while(move |(deleted_at, _)| *deleted_at > offset).map(|(_, id)| *id)
    }

    pub fn iter(&self) -> impl Iterator<Item = TopicId> {
        self.0.iter().map(|(_, id)| *id)
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.len() * size_of::<(Offset, TopicId)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_tombstone_is_evicted_at_the_limit() {
        let mut tombstones = Tombstones::default();
        let id = |n: usize| TopicId::from_u128(n as u128);
        (0..=MAX_TOMBSTONES).for_each(|n| tombstones.add(Offset(n as i64), id(n)));
        assert_eq!(tombstones.iter().count(), MAX_TOMBSTONES);
        assert_eq!([0, 1, MAX_TOMBSTONES].map(|n| tombstones.contains(id(n))), [false, true, true]);
        let last = Offset(MAX_TOMBSTONES as i64);
        assert!(tombstones.since(last - 2).eq([MAX_TOMBSTONES, MAX_TOMBSTONES - 1].map(id)));
        assert_eq!(tombstones.since(last).count(), 0);
    }
}
