//! The interface through which the transaction coordinator writes to the metadata log, and the effects of other
//! operations on transactions (`docs/decisions/transactions.md`). The coordinator's rules are in
//! `chronik_coordinator::transaction`.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, PartitionKey};

use super::{Controller, EntryBuilder};
use crate::error::{GroupError, LimitError};
use crate::image::{Image, OpenTransaction, PendingOffsets, offset_bytes};
use crate::record::{
    AbortTransactions, OffsetCommit, PartitionOffset, PendingOffset, Record, RemoveOffsets, StagedOffsets,
    TopicOffsets, TopicPartitions,
};
use crate::request::StageOffsets;

/// A metadata log entry that the transaction coordinator is building.
pub struct Entry<'a>(EntryBuilder<'a>);

impl Controller {
    /// Lets `build` add records to a new entry, and returns them. They are applied to the pending image, so the caller
    /// must append them to the log. `now_ms` is wall-clock time in milliseconds since the Unix epoch.
    pub fn build_entry(&mut self, now_ms: i64, build: &mut dyn FnMut(&mut Entry<'_>)) -> Vec<Record> {
        let image = std::mem::take(&mut self.pending_image);
        let mut entry =
            Entry(EntryBuilder::new(image, self.epoch, &self.config, &self.handing_over, &self.reachability, now_ms));
        build(&mut entry);
        let EntryBuilder { image, records, .. } = entry.0;
        self.pending_image = image;
        records
    }
}

impl Entry<'_> {
    /// Returns the pending image, which includes the records added so far.
    pub fn image(&self) -> &Image {
        &self.0.image
    }

    /// Returns the time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        self.0.now_ms
    }

    /// Returns the maximum size of the entry in bytes.
    pub fn max_bytes(&self) -> usize {
        self.0.max_bytes
    }

    /// Adds all of `records` or none.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError::EntryBytes`] if the entry would exceed its size limit.
    pub fn add(&mut self, records: Vec<Record>) -> Result<(), LimitError> {
        self.0.try_add(records)
    }

    /// Returns the record that stages the offsets of `request`, after the checks that apply to any offset commit.
    /// `staged` are the offsets that the transaction already has for the group.
    ///
    /// # Errors
    ///
    /// Returns [`GroupError`] if the sender is not the group's coordinator, or if a limit or budget would be exceeded.
    pub fn stage(&self, request: &StageOffsets, staged: Option<&PendingOffsets>) -> Result<StagedOffsets, GroupError> {
        let image = self.image();
        let group_id = &request.group_id;
        if !image.is_coordinator_since(request.broker_id, group_id, request.since_offset) {
            return Err(GroupError::NotCoordinator);
        }
        let unstable = image.unstable_offsets(group_id);
        let mut added = BTreeMap::new();
        for (topic_id, offsets) in
            request.topics.iter().filter(|(topic_id, _)| image.consumable_by_id(*topic_id).is_some())
        {
            for new in offsets {
                let key = PartitionKey { topic_id: *topic_id, index: new.partition };
                let offset = new.clone().into();
                let position = unstable.map_or(0, |unstable| unstable.next_position(key));
                added.insert(key, PendingOffset { topic_id: key.topic_id.into(), offset, position });
            }
        }
        let offsets: Vec<_> = added.into_values().collect();
        let owner = self.charge_staged(request, staged, &offsets)?;
        Ok(StagedOffsets {
            transactional_id: request.transactional_id.clone(),
            group_id: group_id.clone(),
            owner,
            offsets,
        })
    }

    /// Checks what a commit of the `added` offsets would store, because the commit itself cannot fail. Returns the
    /// owner of the transaction's offsets for the group. As in a plain commit, overwriting needs no budget.
    fn charge_staged(
        &self,
        request: &StageOffsets,
        staged: Option<&PendingOffsets>,
        added: &[PendingOffset],
    ) -> Result<String, GroupError> {
        let group_id = &request.group_id;
        let stored = self.image().group(group_id);
        let mut all = staged.cloned().unwrap_or_else(|| PendingOffsets::new(group_id));
        let mut grows = false;
        for new in added {
            let old = stored.and_then(|group| group.offset(new.key().topic_id, new.key().index));
            grows |= old.is_none_or(|old| offset_bytes(old.metadata()) < offset_bytes(&new.offset.metadata));
            all.put(new);
        }

        let Some((principal, max_bytes)) = &request.budget else { return Ok(all.owner.to_string()) };
        let charged = staged.map_or(0, PendingOffsets::charged_bytes);
        let released = if *all.owner == **principal { charged } else { 0 };
        let changes_owner = released < charged;
        let taken_over = match stored.and_then(|group| group.offsets_charge(group_id)) {
            Some((owner, bytes)) if owner != principal.as_str() => bytes,
            _ => 0,
        };
        let growth = (all.charged_bytes() + taken_over).saturating_sub(released);
        let needed = self.image().group_bytes_of(principal) + growth;
        if (grows || changes_owner) && growth > 0 && needed > *max_bytes {
            return Err(GroupError::OverBudget(needed));
        }
        Ok(principal.clone())
    }

    /// Returns the records that commit the pending offsets of a transaction.
    pub fn offset_commits(&self, open: &OpenTransaction) -> Vec<Record> {
        let groups = open.groups().filter(|pending| !pending.is_empty());
        let commit = |pending: &PendingOffsets| {
            let mut commit = self.commit_record(pending);
            if !pending.owner.is_empty() {
                // Without a limit, this only sets the owner.
                let _ = self.0.charge(&mut commit, pending.owner.to_string(), u64::MAX);
            }
            Record::OffsetCommit(commit)
        };
        groups.map(commit).collect()
    }

    fn commit_record(&self, pending: &PendingOffsets) -> OffsetCommit {
        let offsets: Vec<_> = pending.iter().collect();
        let committed =
            |pending: &&PendingOffset| PartitionOffset { committed_ms: self.now_ms(), ..pending.offset.clone() };
        let topics = offsets.chunk_by(|a, b| a.topic_id == b.topic_id).map(|offsets| TopicOffsets {
            topic_id: offsets[0].topic_id,
            partitions: offsets.iter().map(committed).collect(),
        });
        OffsetCommit { group_id: pending.group_id.to_string(), topics: topics.collect(), owner: String::new() }
    }
}

impl EntryBuilder<'_> {
    /// Returns the record that aborts the open transactions on a partition that may have lost committed records, or
    /// `None` if there are none. Such a transaction could otherwise commit without some of its records.
    pub(super) fn abort_record(&self, key: PartitionKey) -> Option<Record> {
        let record = AbortTransactions { topic_id: key.topic_id.into(), partition: key.index.0, ended_ms: self.now_ms };
        self.image.open_transactions_on(key).next().map(|_| Record::AbortTransactions(record))
    }

    /// Returns the records that abort the open transactions on the partitions whose only replica is on a lost disk.
    pub(super) fn lost_disk_abort_records(&self, node_id: BrokerId) -> Vec<Record> {
        let is_lost = |key: &&PartitionKey| {
            self.image.partition(key.topic_id, key.index).is_some_and(|partition| partition.replicas() == [node_id])
        };
        let open = self.image.transaction_deadlines().filter_map(|(_, state)| state.open());
        // One lost partition of each transaction is enough to abort it.
        let keys: BTreeSet<_> = open.filter_map(|open| open.partitions.iter().find(is_lost)).collect();
        keys.into_iter().filter_map(|key| self.abort_record(*key)).collect()
    }

    /// Returns the record that drops a group's pending offsets for `keys`, or `None` if there are none. A later commit
    /// or deletion of an offset takes precedence over a pending one, as in Kafka.
    pub(super) fn drop_pending_record(
        &self,
        group_id: &str,
        keys: impl Iterator<Item = PartitionKey>,
    ) -> Option<Record> {
        let unstable = self.image.unstable_offsets(group_id)?;
        let keys: Vec<_> = keys.filter(|key| unstable.contains(*key)).collect();
        let record = RemoveOffsets { group_id: group_id.to_owned(), topics: TopicPartitions::from_keys(&keys) };
        (!keys.is_empty()).then_some(Record::DropPendingOffsets(record))
    }
}
