//! The transactional IDs in a metadata image, their indexes, and the queries on them
//! (`docs/decisions/transactions.md`).

mod apply;
mod contents;
mod index;
mod state;

use std::sync::Arc;

use chronik_protocol::types::{Offset, PartitionKey, TopicId};
use imbl::{OrdMap, OrdSet};

pub use self::contents::{OpenTransaction, PartitionSet, PendingOffsets, TRANSACTION_PARTITION_BYTES};
pub use self::index::UnstableOffsets;
pub use self::state::{EndedTransaction, MAX_ENDED_TRANSACTIONS, Producer, TransactionalId};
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
}

/// All transactional IDs. Only [`Transactions::store`] modifies the maps, which keeps them consistent.
#[derive(Clone, Default)]
pub(super) struct Transactions {
    by_id: OrdMap<Arc<str>, Arc<TransactionalId>>,
    /// The IDs by their current producer ID and by those of their ended transactions.
    by_producer: OrdMap<i64, Arc<TransactionalId>>,
    index: OrdSet<(Key, Arc<str>)>,
    /// For a topic and the serial number of an ID: the ID, and how many partitions and pending offsets of that topic
    /// its transactions have.
    by_topic: OrdMap<(TopicId, u64), (Arc<str>, i64)>,
    /// The groups that have pending offsets.
    by_group: OrdMap<Arc<str>, UnstableOffsets>,
    last_serial: u64,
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
        self.index_contents([old.as_deref(), new.as_deref()]);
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
            self.charge(&new.owner, usage_of(&new), u64::wrapping_add);
            self.by_producer.extend(new_producers.into_iter().map(|producer_id| (producer_id, new.clone())));
        }
        if let Some(old) = &old {
            self.charge(&old.owner, usage_of(old), u64::wrapping_sub);
        }
        old.is_some()
    }

    /// Adds `usage` to the totals, or subtracts it.
    fn charge(&mut self, owner: &Arc<str>, usage: TransactionUsage, combine: fn(u64, u64) -> u64) {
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

    /// Returns the IDs with a key from `first` to `last`, in order of key.
    fn between(&self, first: Key, last: Key) -> impl Iterator<Item = (&Key, &TransactionalId)> + use<'_> {
        let entries = self.index.range((first, Arc::default())..).take_while(move |(key, _)| *key <= last);
        entries.filter_map(|(key, id)| Some((key, &**self.by_id.get(id)?)))
    }

    fn by_time(&self, key: fn(i64) -> Key) -> impl Iterator<Item = &TransactionalId> + use<'_> {
        self.between(key(i64::MIN), key(i64::MAX)).map(|(_, state)| state)
    }

    /// Returns the IDs that have partitions or pending offsets of a topic, in an order that differs between nodes.
    fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = &TransactionalId> + use<'_> {
        let entries = self.by_topic.range((topic_id, 0u64)..).take_while(move |((id, _), _)| *id == topic_id);
        entries.filter_map(|(_, (id, _))| self.by_id.get(id).map(Arc::as_ref))
    }

    pub fn memory_bytes(&self) -> usize {
        let ids =
            self.by_id.values().map(|state| 96 + size_of::<TransactionalId>() + state.id.len() + state.owner.len());
        ids.sum::<usize>()
            + self.index.len() * size_of::<(Key, Arc<str>)>()
            + self.by_topic.len() * size_of::<(TopicId, u64, Arc<str>, i64)>()
            + (self.total.bytes + self.total.offset_bytes) as usize
            + self.system_log.memory_bytes()
    }
}

/// Returns the keys of an ID in ascending order.
fn keys(state: &TransactionalId) -> Vec<Key> {
    let mut keys = Vec::new();
    if let Some(open) = state.open() {
        let deadline_ms = open.started_ms.saturating_add(state.timeout_ms.into());
        keys.extend([Key::Started(open.started_ms), Key::Deadline(deadline_ms)]);
    }
    keys.extend(state.ended().map(|ended| Key::Ended(ended.ended_offset)));
    if keys.is_empty() {
        keys.extend([Key::Finished(state.updated_ms), Key::FinishedOf(state.owner.clone(), state.updated_ms)]);
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

fn usage_of(state: &TransactionalId) -> TransactionUsage {
    TransactionUsage { ids: TransactionalId::weight_of(&state.id), bytes: state.bytes(), offset_bytes: 0 }
}

fn producer_ids(state: &TransactionalId) -> Vec<i64> {
    let mut ids: Vec<_> = state.ended().map(|ended| ended.producer.id).chain([state.producer.id]).collect();
    ids.dedup();
    ids
}

impl Image {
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

    /// Returns the owners that have transactional IDs or pending offsets, in ascending order.
    pub fn transaction_owners(&self) -> impl Iterator<Item = &str> {
        self.transactions.by_owner.keys().map(|owner| &**owner)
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

    /// Returns the partitions for which open transactions have offsets of a group, or `None` if there are none.
    pub fn unstable_offsets(&self, group_id: &str) -> Option<&UnstableOffsets> {
        self.transactions.by_group.get(group_id)
    }

    /// Returns whether an open transaction has an offset for any partition of a group. Such a group need not be stored.
    pub fn has_pending_offsets(&self, group_id: &str) -> bool {
        self.unstable_offsets(group_id).is_some()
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

    /// Returns the IDs whose open transaction includes a partition, in an order that differs between nodes.
    pub(crate) fn open_transactions_on(&self, key: PartitionKey) -> impl Iterator<Item = &TransactionalId> {
        self.transactions
            .of_topic(key.topic_id)
            .filter(move |state| state.open().is_some_and(|open| open.includes(key)))
    }
}
