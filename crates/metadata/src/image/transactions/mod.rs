//! The transactional IDs in a metadata image, their indexes, and the queries on them (decision 0052).

mod apply;
mod state;

use std::sync::Arc;

use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicId};
use imbl::{OrdMap, OrdSet};

pub use self::state::{
    EndedTransaction, MAX_ENDED_TRANSACTIONS, OpenTransaction, PendingOffsets, Producer, TRANSACTION_PARTITION_BYTES,
    TransactionalId,
};
use super::Image;
use super::system_topics::SystemLog;

/// The transactional IDs and transactions of one owner, or of all owners.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionUsage {
    /// The number of IDs, each counted with its [`TransactionalId::weight_of`].
    pub ids: u64,
    /// The size in bytes of the open and ended transactions.
    pub bytes: u64,
    /// The bytes of pending offsets that are charged to the budget for groups.
    pub offset_bytes: u64,
}

/// A property by which transactional IDs are found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// The open transaction started at this time.
    Started(i64),
    /// The open transaction times out at this time.
    Deadline(i64),
    /// The ID has no open or ended transaction, and was last updated at this time.
    Finished(i64),
    /// Like `Finished`, for one owner.
    FinishedOf(Arc<str>, i64),
    /// A transaction that awaits markers ended at this metadata offset.
    Ended(Offset),
    /// An open or ended transaction has partitions or pending offsets of this topic.
    Topic(TopicId),
    /// The open transaction has a pending offset for this group and partition, at this position.
    Pending(Arc<str>, PartitionKey, u64),
}

/// All transactional IDs. Only [`Transactions::store`] modifies the maps, which keeps them consistent.
#[derive(Clone, Default)]
pub(super) struct Transactions {
    by_id: OrdMap<Arc<str>, Arc<TransactionalId>>,
    /// The IDs by their current producer ID and by those of their ended transactions.
    by_producer: OrdMap<i64, Arc<TransactionalId>>,
    index: OrdSet<(Key, Arc<str>)>,
    /// The usage of each owner that has any.
    by_owner: OrdMap<Arc<str>, TransactionUsage>,
    total: TransactionUsage,
    pub(super) system_log: SystemLog,
}

impl Transactions {
    /// Replaces the state of an ID, and appends the change to `__transaction_state`. `None` removes the ID.
    fn replace(&mut self, id: &Arc<str>, mut new: Option<TransactionalId>) {
        let is_removal = new.is_none();
        if let Some(new) = &mut new {
            new.system_offset = self.system_log.append(id, 1);
        }
        match (self.store(id, new), is_removal) {
            (false, false) => self.system_log.add_id(id),
            (true, true) => {
                self.system_log.delete_id(id);
                self.system_log.remove_id(id);
            }
            _ => {}
        }
    }

    pub fn enable_system_log(&mut self) {
        self.system_log = SystemLog::enabled(&mut self.by_id.keys());
    }

    /// Gives the next of `offsets` to each ID in a partition of `__transaction_state`.
    pub fn assign_system_offsets(&mut self, partition: usize, offsets: &mut dyn Iterator<Item = i64>) {
        let states: Vec<_> = self.system_log.ids(partition).filter_map(|id| self.by_id.get(id)).cloned().collect();
        for (state, system_offset) in states.iter().zip(offsets) {
            self.store(&state.id, Some(TransactionalId { system_offset, ..TransactionalId::clone(state) }));
        }
    }

    /// Replaces or removes the state of an ID and updates the indexes. Returns whether the ID existed.
    fn store(&mut self, id: &Arc<str>, new: Option<TransactionalId>) -> bool {
        let new = new.map(Arc::new);
        let old = match &new {
            Some(new) => self.by_id.insert(id.clone(), new.clone()),
            None => self.by_id.remove(id),
        };
        let [old_keys, new_keys] = [&old, &new].map(|state| state.as_deref().map(keys).unwrap_or_default());
        for key in old_keys.iter().filter(|key| new_keys.binary_search(key).is_err()) {
            self.index.remove(&(key.clone(), id.clone()));
        }
        for key in new_keys.iter().filter(|key| old_keys.binary_search(key).is_err()) {
            self.index.insert((key.clone(), id.clone()));
        }
        let [old_producers, new_producers] =
            [&old, &new].map(|state| state.as_deref().map(producer_ids).unwrap_or_default());
        for producer_id in old_producers.iter().filter(|producer_id| !new_producers.contains(producer_id)) {
            self.by_producer.remove(producer_id);
        }
        if let Some(new) = new {
            self.charge(&new, u64::wrapping_add);
            self.by_producer.extend(new_producers.into_iter().map(|producer_id| (producer_id, new.clone())));
        }
        if let Some(old) = &old {
            self.charge(old, u64::wrapping_sub);
        }
        old.is_some()
    }

    /// Adds the usage of an ID to the totals, or subtracts it.
    fn charge(&mut self, state: &TransactionalId, combine: fn(u64, u64) -> u64) {
        let own =
            TransactionUsage { ids: TransactionalId::weight_of(&state.id), bytes: state.bytes(), offset_bytes: 0 };
        let offsets = state.open().into_iter().flat_map(|open| open.groups.values()).map(|pending| {
            (&pending.owner, TransactionUsage { offset_bytes: pending.charged_bytes(), ..TransactionUsage::default() })
        });
        for (owner, usage) in offsets.chain([(&state.owner, own)]) {
            let of_owner = self.by_owner.entry(owner.clone()).or_default();
            for total in [&mut *of_owner, &mut self.total] {
                total.ids = combine(total.ids, usage.ids);
                total.bytes = combine(total.bytes, usage.bytes);
                total.offset_bytes = combine(total.offset_bytes, usage.offset_bytes);
            }
            if *of_owner == TransactionUsage::default() {
                self.by_owner.remove(owner);
            }
        }
    }

    /// Returns the IDs with a key from `first` to `last`, in order of key.
    fn between(&self, first: Key, last: Key) -> impl Iterator<Item = (&Key, &TransactionalId)> + use<'_> {
        let entries = self.index.range((first, Arc::default())..).take_while(move |(key, _)| *key <= last);
        entries.filter_map(|(key, id)| Some((key, &**self.by_id.get(id)?)))
    }

    fn by_time(&self, key: fn(i64) -> Key) -> impl Iterator<Item = &TransactionalId> + use<'_> {
        self.between(key(i64::MIN), key(i64::MAX)).map(|(_, state)| state)
    }

    fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = &TransactionalId> + use<'_> {
        self.between(Key::Topic(topic_id), Key::Topic(topic_id)).map(|(_, state)| state)
    }

    /// Returns the partition, position and ID of a group's pending offsets for one partition, or for all if `key` is
    /// `None`, in ascending order.
    fn pending(
        &self,
        group_id: &str,
        key: Option<PartitionKey>,
    ) -> impl Iterator<Item = (PartitionKey, u64, &TransactionalId)> + use<'_> {
        let bound = |topic_id, index| key.unwrap_or(PartitionKey { topic_id, index: PartitionId(index) });
        let group_id = Arc::<str>::from(group_id);
        let first = Key::Pending(group_id.clone(), bound(TopicId::nil(), i32::MIN), 0);
        let last = Key::Pending(group_id, bound(TopicId::max(), i32::MAX), u64::MAX);
        self.between(first, last).filter_map(|(key, state)| match key {
            Key::Pending(_, key, position) => Some((*key, *position, state)),
            _ => None,
        })
    }

    pub fn memory_bytes(&self) -> usize {
        let ids =
            self.by_id.values().map(|state| 96 + size_of::<TransactionalId>() + state.id.len() + state.owner.len());
        ids.sum::<usize>()
            + self.index.len() * size_of::<(Key, Arc<str>)>()
            + self.total.bytes as usize
            + self.system_log.memory_bytes()
    }
}

/// Returns the keys of an ID in ascending order.
fn keys(state: &TransactionalId) -> Vec<Key> {
    let mut keys = Vec::new();
    if let Some(open) = state.open() {
        let deadline_ms = open.started_ms.saturating_add(state.timeout_ms.into());
        keys.extend([Key::Started(open.started_ms), Key::Deadline(deadline_ms)]);
        push_topics(&open.partitions, &mut keys);
        for (group_id, pending) in &open.groups {
            for (key, offset) in &pending.offsets {
                keys.extend([Key::Topic(key.topic_id), Key::Pending(group_id.clone(), *key, offset.position)]);
            }
        }
    }
    for ended in state.ended() {
        keys.push(Key::Ended(ended.ended_offset));
        push_topics(&ended.partitions, &mut keys);
    }
    if keys.is_empty() {
        keys.extend([Key::Finished(state.updated_ms), Key::FinishedOf(state.owner.clone(), state.updated_ms)]);
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

fn push_topics(mut sorted: &[PartitionKey], keys: &mut Vec<Key>) {
    while let Some(first) = sorted.first() {
        keys.push(Key::Topic(first.topic_id));
        sorted = &sorted[sorted.partition_point(|key| key.topic_id == first.topic_id)..];
    }
}

fn producer_ids(state: &TransactionalId) -> Vec<i64> {
    let mut ids: Vec<_> = state.ended().map(|ended| ended.producer.id).chain([state.producer.id]).collect();
    ids.dedup();
    ids
}

impl Image {
    /// Returns whether the cluster's feature level includes transactions.
    pub fn supports_transactions(&self) -> bool {
        self.supports(crate::feature_level::Feature::Transactions)
    }

    /// Returns the state of a transactional ID.
    pub fn transactional_id(&self, transactional_id: &str) -> Option<&TransactionalId> {
        self.transactions.by_id.get(transactional_id).map(Arc::as_ref)
    }

    /// Returns the transactional ID that has this producer ID now, or had it in a transaction that awaits markers.
    pub fn transactional_id_of(&self, producer_id: i64) -> Option<&TransactionalId> {
        self.transactions.by_producer.get(&producer_id).map(Arc::as_ref)
    }

    /// Returns all transactional IDs in ascending order.
    pub fn transactional_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.transactions.by_id.values().map(Arc::as_ref)
    }

    /// Returns the number of transactional IDs.
    pub fn transactional_id_count(&self) -> u64 {
        self.transactions.by_id.len() as u64
    }

    /// Returns the usage of one owner, or of all owners if `owner` is `None`.
    pub fn transaction_usage(&self, owner: Option<&str>) -> TransactionUsage {
        let Transactions { by_owner, total, .. } = &self.transactions;
        owner.map_or(*total, |owner| by_owner.get(owner).copied().unwrap_or_default())
    }

    /// Returns whether `producer` has an open transaction that includes a partition. It does not allocate.
    pub fn is_in_transaction(&self, producer: Producer, key: PartitionKey) -> bool {
        let state = self.transactional_id_of(producer.id).filter(|state| state.producer == producer);
        state.and_then(TransactionalId::open).is_some_and(|open| open.includes(key))
    }

    /// Returns a producer's ended transactions that await markers, oldest first. It does not allocate.
    pub fn ended_transactions_of(&self, producer_id: i64) -> impl Iterator<Item = &EndedTransaction> {
        let ended = self.transactional_id_of(producer_id).into_iter().flat_map(TransactionalId::ended);
        ended.filter(move |ended| ended.producer.id == producer_id)
    }

    /// Returns the transactions that await markers and ended after the metadata offset `offset`, in order of
    /// [`EndedTransaction::ended_offset`]. [`Offset::UNKNOWN`] selects all of them.
    pub fn ended_transactions_after(&self, offset: Offset) -> impl Iterator<Item = &EndedTransaction> {
        let ids = self.transactions.between(Key::Ended(offset + 1), Key::Ended(Offset(i64::MAX)));
        ids.flat_map(|(key, state)| state.ended().filter(move |ended| *key == Key::Ended(ended.ended_offset)))
    }

    /// Returns whether an open transaction has an offset for a group's partition, which makes the committed offset
    /// unstable (KIP-447).
    pub fn has_pending_offset(&self, group_id: &str, key: PartitionKey) -> bool {
        self.transactions.total.offset_bytes > 0 && self.transactions.pending(group_id, Some(key)).next().is_some()
    }

    /// Returns whether an open transaction has an offset for any partition of a group. Such a group need not be stored.
    pub fn has_pending_offsets(&self, group_id: &str) -> bool {
        self.transactions.total.offset_bytes > 0 && self.transactions.pending(group_id, None).next().is_some()
    }

    /// Returns the position for an offset that is staged now; see [`crate::record::PendingOffset::position`].
    pub(crate) fn next_pending_position(&self, group_id: &str, key: PartitionKey) -> u64 {
        self.transactions.pending(group_id, Some(key)).last().map_or(0, |(_, position, _)| position.saturating_add(1))
    }

    /// Returns the start time of the oldest open transaction in milliseconds since the Unix epoch.
    pub fn oldest_transaction_start_ms(&self) -> Option<i64> {
        self.transactions.by_time(Key::Started).next()?.started_ms()
    }

    /// Returns the IDs that have an open transaction, each with the time at which it times out, earliest first.
    pub fn transaction_deadlines(&self) -> impl Iterator<Item = (i64, &TransactionalId)> {
        let ids = self.transactions.by_time(Key::Deadline);
        ids.filter_map(|state| Some((state.open()?.started_ms.saturating_add(state.timeout_ms.into()), state)))
    }

    /// Returns the IDs that have no open or ended transaction, least recently updated first.
    pub fn finished_transactional_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.transactions.by_time(Key::Finished)
    }

    /// Returns the first of the [`Image::finished_transactional_ids`] that belongs to `owner`.
    pub fn oldest_finished_transactional_id(&self, owner: &str) -> Option<&TransactionalId> {
        let [first, last] = [i64::MIN, i64::MAX].map(|time_ms| Key::FinishedOf(owner.into(), time_ms));
        self.transactions.between(first, last).next().map(|(_, state)| state)
    }

    /// Returns the IDs whose open transaction includes a partition.
    pub(crate) fn open_transactions_on(&self, key: PartitionKey) -> impl Iterator<Item = &TransactionalId> {
        self.transactions
            .of_topic(key.topic_id)
            .filter(move |state| state.open().is_some_and(|open| open.includes(key)))
    }
}
