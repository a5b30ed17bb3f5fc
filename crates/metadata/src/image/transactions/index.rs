//! Indexes the contents of transactions by topic and by group. An update visits only what has changed, and looks up
//! a group ID or transactional ID once rather than for each partition (`docs/decisions/groups.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::types::{PartitionKey, TopicId};
use imbl::OrdMap;

use super::{PendingOffsets, TransactionUsage, TransactionalId, Transactions};
use crate::image::sorted::SortedList;
use crate::record::PendingOffset;

/// The partitions for which open transactions have offsets of one group.
#[derive(Clone, Debug, Default)]
pub struct UnstableOffsets {
    /// The transactional IDs by partition and [`PendingOffset::position`].
    pub(super) ids: OrdMap<(PartitionKey, u64), Arc<str>>,
}

/// The change in the number of partitions and pending offsets that one transactional ID has of each topic.
#[derive(Default)]
struct TopicChanges(BTreeMap<TopicId, i64>);

impl UnstableOffsets {
    /// Returns whether a partition has a pending offset, which makes its committed offset unstable (KIP-447).
    pub fn contains(&self, key: PartitionKey) -> bool {
        self.next_position(key) > 0
    }

    /// Returns the [`PendingOffset::position`] for an offset that is staged now.
    pub(crate) fn next_position(&self, key: PartitionKey) -> u64 {
        match self.ids.get_prev(&(key, u64::MAX)) {
            Some(((last, position), _)) if *last == key => position.saturating_add(1),
            _ => 0,
        }
    }
}

impl TopicChanges {
    fn count(&mut self, versions: [Option<PartitionKey>; 2]) {
        match versions {
            [Some(removed), None] => *self.0.entry(removed.topic_id).or_default() -= 1,
            [None, Some(added)] => *self.0.entry(added.topic_id).or_default() += 1,
            _ => {}
        }
    }

    fn count_partitions(&mut self, versions: [Option<&SortedList<PartitionKey>>; 2]) {
        SortedList::diff(versions, PartitionKey::cmp, |[old, new]| self.count([old.copied(), new.copied()]));
    }
}

impl Transactions {
    /// Updates the indexes and the charges for pending offsets, given the old and the new state of one ID.
    pub(super) fn index_contents(&mut self, versions: [Option<&TransactionalId>; 2]) {
        let [old, new] = versions;
        let Some(state) = new.or(old) else { return };
        let mut topics = TopicChanges::default();

        let mut unmatched: Vec<_> = old.into_iter().flat_map(partitions_by_sequence).collect();
        for (sequence, partitions) in new.into_iter().flat_map(partitions_by_sequence) {
            let at = unmatched.iter().position(|(other, _)| *other == sequence);
            topics.count_partitions([at.map(|at| unmatched.remove(at).1), Some(partitions)]);
        }
        for (_, partitions) in unmatched {
            topics.count_partitions([Some(partitions), None]);
        }

        let groups = versions.map(|state| state.and_then(TransactionalId::open).map(|open| &open.groups));
        let by_id = |a: &Arc<PendingOffsets>, b: &Arc<PendingOffsets>| a.group_id.cmp(&b.group_id);
        SortedList::diff(groups, by_id, |[old, new]| {
            if old.map(Arc::as_ptr) != new.map(Arc::as_ptr) {
                self.index_group(&state.id, [old.map(Arc::as_ref), new.map(Arc::as_ref)], &mut topics);
            }
        });

        for (topic_id, change) in topics.0 {
            let key = (topic_id, state.serial);
            let count = self.by_topic.get(&key).map_or(0, |(_, count)| *count) + change;
            if count > 0 {
                self.by_topic.insert(key, (state.id.clone(), count));
            } else {
                self.by_topic.remove(&key);
            }
        }
    }

    fn index_group(&mut self, id: &Arc<str>, versions: [Option<&PendingOffsets>; 2], topics: &mut TopicChanges) {
        let [old, new] = versions;
        let Some(PendingOffsets { group_id, .. }) = new.or(old) else { return };
        if let Some(new) = new {
            self.charge(&new.owner, usage_of(new), u64::wrapping_add);
        }
        if let Some(old) = old {
            self.charge(&old.owner, usage_of(old), u64::wrapping_sub);
        }

        let mut unstable = self.by_group.remove(&**group_id).unwrap_or_default();
        let offsets = versions.map(|pending| pending.map(|pending| &pending.sorted));
        let by_key = |a: &Arc<PendingOffset>, b: &Arc<PendingOffset>| a.key().cmp(&b.key());
        SortedList::diff(offsets, by_key, |pair| {
            let [old, new] = pair.map(|offset| offset.map(|offset| (offset.key(), offset.position)));
            if old == new {
                return;
            }
            topics.count([old, new].map(|entry| entry.map(|(key, _)| key)));
            if let Some(old) = old {
                unstable.ids.remove(&old);
            }
            if let Some(new) = new {
                unstable.ids.insert(new, id.clone());
            }
        });
        if !unstable.ids.is_empty() {
            self.by_group.insert(group_id.clone(), unstable);
        }
    }
}

/// Returns the partitions of each transaction with its sequence number, which stays the same when it ends.
fn partitions_by_sequence(state: &TransactionalId) -> impl Iterator<Item = (i32, &SortedList<PartitionKey>)> {
    let open = state.open().map(|open| (state.sequence, &open.partitions.sorted));
    state.ended().map(|ended| (ended.sequence, &ended.partitions.sorted)).chain(open)
}

fn usage_of(pending: &PendingOffsets) -> TransactionUsage {
    TransactionUsage { offset_bytes: pending.charged_bytes(), ..TransactionUsage::default() }
}
