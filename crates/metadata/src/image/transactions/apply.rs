//! Applies transaction records, and converts the transactional IDs back into records.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::types::{Offset, PartitionId, PartitionKey, TopicId};

use super::{EndedTransaction, OpenTransaction, PartitionSet, PendingOffsets, Producer, TransactionalId, Transactions};
use crate::image::Image;
use crate::record::{
    AbortTransactions, EndTransaction, EndedTransactionRecord, ExtendTransaction, LastTransaction, MarkersReplicated,
    Record, RemoveOffsets, StagedOffsets, TopicPartitions, TransactionalIdRecord,
};

impl Transactions {
    pub fn put(&mut self, r: &TransactionalIdRecord) {
        self.last_serial += 1;
        let old = self.by_id.get(&*r.transactional_id);
        let id = old.map_or_else(|| r.transactional_id.as_str().into(), |old| old.id.clone());
        let state = TransactionalId {
            id: Arc::clone(&id),
            serial: old.map_or(self.last_serial, |old| old.serial),
            owner: self
                .by_owner
                .get_key_value(&*r.owner)
                .map_or_else(|| r.owner.as_str().into(), |(key, _)| key.clone()),
            producer: r.producer.into(),
            previous_producer: r.previous_producer.map(Into::into),
            timeout_ms: r.timeout_ms,
            updated_ms: r.updated_ms,
            sequence: r.sequence & i32::MAX,
            last: r.last,
            open: old.and_then(|old| old.open.clone()),
            ended: old.map(|old| old.ended.clone()).unwrap_or_default(),
            system_offset: 0,
        };
        self.replace(&id, Some(state));
    }

    pub fn remove(&mut self, transactional_id: &str) {
        self.replace(&transactional_id.into(), None);
    }

    pub fn extend(&mut self, r: &ExtendTransaction) {
        self.change(&r.transactional_id, &mut |state| {
            let new = || Arc::new(OpenTransaction::new(r.started_ms));
            let open = Arc::make_mut(state.open.get_or_insert_with(new));
            open.partitions.add(&r.topics);
            for group_id in &r.group_ids {
                if open.group(group_id).is_none() {
                    open.put_group(PendingOffsets::new(group_id));
                }
            }
        });
    }

    pub fn stage_offsets(&mut self, r: &StagedOffsets) {
        self.change_group(&r.transactional_id, &r.group_id, &mut |pending| {
            pending.owner = r.owner.as_str().into();
            r.offsets.iter().for_each(|offset| pending.put(offset));
        });
    }

    pub fn drop_offsets(&mut self, r: &RemoveOffsets) {
        let keys = r.topics.iter().flat_map(TopicPartitions::keys);
        self.drop_offsets_below(&r.group_id, keys.map(|key| (key, u64::MAX)).collect());
    }

    pub fn remove_group(&mut self, group_id: &str) {
        let Some(unstable) = self.by_group.get(group_id) else { return };
        let bounds = unstable.ids.keys().map(|(key, _)| (*key, u64::MAX)).collect();
        self.drop_offsets_below(group_id, bounds);
    }

    /// Drops a group's pending offsets whose position is below the bound for their partition.
    fn drop_offsets_below(&mut self, group_id: &str, mut bounds: Vec<(PartitionKey, u64)>) {
        let Some(unstable) = self.by_group.get(group_id) else { return };
        bounds.sort_unstable();
        bounds.dedup();

        // All entries of one ID share its string, whose address is cheaper to compare than its text.
        let mut by_address = BTreeMap::<usize, (Arc<str>, Vec<PartitionKey>)>::new();
        for (key, bound) in bounds {
            for (_, id) in unstable.ids.range((key, 0u64)..).take_while(|(entry, _)| **entry < (key, bound)) {
                by_address.entry(Arc::as_ptr(id).addr()).or_insert_with(|| (id.clone(), Vec::new())).1.push(key);
            }
        }

        let mut dropped: Vec<_> = by_address.into_values().collect();
        dropped.sort_unstable();
        for (id, keys) in dropped {
            self.change_group(&id, group_id, &mut |pending| keys.iter().for_each(|key| pending.remove(*key)));
        }
    }

    pub fn put_ended(&mut self, r: &EndedTransactionRecord) {
        self.change(&r.transactional_id, &mut |state| {
            let mut partitions = PartitionSet::default();
            partitions.add(&r.topics);
            state.ended.push(Arc::new(EndedTransaction {
                producer: r.producer.into(),
                marker_epoch: r.marker_epoch as i16,
                sequence: r.sequence,
                is_committed: r.is_committed,
                ended_offset: Offset(r.ended_offset),
                partitions,
            }));
        });
    }

    pub fn complete_markers(&mut self, r: &MarkersReplicated) {
        let Some(id) = self.by_producer.get(&r.producer_id).map(|state| state.id.clone()) else { return };
        self.change(&id, &mut |state| {
            for ended in &mut state.ended {
                if (ended.producer.id, ended.sequence) == (r.producer_id, r.sequence) {
                    let partitions = &mut Arc::make_mut(ended).partitions;
                    r.topics.iter().flat_map(TopicPartitions::keys).for_each(|key| partitions.remove(key));
                }
            }
        });
    }

    /// Removes the partitions and pending offsets of a deleted topic. Open transactions can still commit.
    pub fn remove_topic(&mut self, topic_id: TopicId) {
        let mut ids: Vec<_> = self.of_topic(topic_id).map(|state| state.id.clone()).collect();
        ids.sort_unstable();
        for id in ids {
            self.change(&id, &mut |state| {
                if let Some(open) = state.open.as_mut().map(Arc::make_mut) {
                    open.remove_topic(topic_id);
                }
                for ended in &mut state.ended {
                    Arc::make_mut(ended).partitions.remove_topic(topic_id);
                }
            });
        }
    }

    /// Modifies the offsets of a group if the ID's open transaction includes that group.
    fn change_group(&mut self, transactional_id: &str, group_id: &str, change: &mut dyn FnMut(&mut PendingOffsets)) {
        self.change(transactional_id, &mut |state| {
            let Some(open) = state.open.as_mut().map(Arc::make_mut) else { return };
            let Some(mut pending) = open.group(group_id).cloned() else { return };
            change(&mut pending);
            open.put_group(pending);
        });
    }

    /// Modifies an ID if it exists, and then removes its ended transactions that await no markers.
    fn change(&mut self, transactional_id: &str, change: &mut dyn FnMut(&mut TransactionalId)) {
        let Some(mut state) = self.by_id.get(transactional_id).map(|state| TransactionalId::clone(state)) else {
            return;
        };
        change(&mut state);
        state.ended.retain(|ended| !ended.partitions.is_empty());
        self.replace(&state.id.clone(), Some(state));
    }

    /// Visits the records that reproduce all IDs, in order of transactional ID.
    pub fn for_each_record(&self, visit: &mut dyn FnMut(&Record)) {
        for state in self.by_id.values() {
            visit(&Record::TransactionalId(state.record()));
            for ended in state.ended() {
                visit(&Record::EndedTransaction(EndedTransactionRecord {
                    transactional_id: state.id.to_string(),
                    producer: ended.producer.into(),
                    marker_epoch: ended.marker_epoch.into(),
                    sequence: ended.sequence,
                    is_committed: ended.is_committed,
                    ended_offset: ended.ended_offset.0,
                    topics: ended.partitions.by_topic(),
                }));
            }
            let Some(open) = state.open() else { continue };
            visit(&Record::ExtendTransaction(ExtendTransaction {
                transactional_id: state.id.to_string(),
                started_ms: open.started_ms,
                topics: open.partitions.by_topic(),
                group_ids: open.groups().map(|pending| pending.group_id.to_string()).collect(),
            }));
            for pending in open.groups() {
                visit(&Record::StagedOffsets(StagedOffsets {
                    transactional_id: state.id.to_string(),
                    group_id: pending.group_id.to_string(),
                    owner: pending.owner.to_string(),
                    offsets: pending.iter().cloned().collect(),
                }));
            }
        }
    }
}

impl Image {
    pub(in crate::image) fn end_transaction(&mut self, r: &EndTransaction) {
        let mut closed = None::<Arc<OpenTransaction>>;
        self.transactions.change(&r.transactional_id, &mut |state| {
            let producer = state.producer;
            let open = state.open.take();
            state.ended.push(Arc::new(EndedTransaction {
                producer,
                marker_epoch: producer.epoch.saturating_add(r.bumps_epoch.into()),
                sequence: state.sequence,
                is_committed: r.is_committed,
                ended_offset: self.offset,
                partitions: open.as_ref().map(|open| open.partitions.clone()).unwrap_or_default(),
            }));
            let started_ms = open.as_ref().map_or(r.ended_ms, |open| open.started_ms);
            state.last = Some(LastTransaction {
                producer: producer.into(),
                is_committed: r.is_committed,
                is_first_in_epoch: state.last.is_none_or(|last| last.producer != producer.into()),
                started_ms,
                ended_offset: self.offset.0,
            });
            state.sequence = state.sequence.wrapping_add(1) & i32::MAX;
            state.updated_ms = r.ended_ms.max(started_ms);
            if r.bumps_epoch {
                state.previous_producer = Some(producer);
                state.producer = producer.bumped().unwrap_or_else(|| {
                    let id = self.next_producer_id;
                    self.next_producer_id = id.saturating_add(1);
                    Producer { id, epoch: 0 }
                });
            }
            closed = open;
        });
        for pending in closed.iter().filter(|_| r.is_committed).flat_map(|open| open.groups()) {
            let bounds = pending.iter().map(|offset| (offset.key(), offset.position));
            self.transactions.drop_offsets_below(&pending.group_id, bounds.collect());
        }
    }

    pub(in crate::image) fn abort_transactions(&mut self, r: &AbortTransactions) {
        let key = PartitionKey { topic_id: r.topic_id.uuid(), index: PartitionId(r.partition) };
        let mut aborts: Vec<_> = self.open_transactions_on(key).map(|state| state.abort_record(r.ended_ms)).collect();
        aborts.sort_unstable_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        aborts.iter().for_each(|abort| self.end_transaction(abort));
    }
}

impl TransactionalId {
    /// Returns the record that aborts the open transaction and fences its producer.
    pub fn abort_record(&self, ended_ms: i64) -> EndTransaction {
        EndTransaction { transactional_id: self.id.to_string(), is_committed: false, bumps_epoch: true, ended_ms }
    }
}
