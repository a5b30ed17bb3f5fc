//! The interface through which the transaction coordinator writes to the metadata log, and the effects of other
//! operations on transactions (decision 0052). The coordinator's rules are in `chronik_coordinator::transaction`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_protocol::types::{BrokerId, PartitionKey};

use super::{Controller, EntryBuilder};
use crate::error::{GroupError, LimitError};
use crate::image::{Image, OpenTransaction, PendingOffsets};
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
        let (image, group_id) = (self.image(), &request.group_id);
        if !image.is_coordinator_since(request.broker_id, group_id, request.since_offset) {
            return Err(GroupError::NotCoordinator);
        }
        let mut added = BTreeMap::new();
        for (topic_id, offsets) in
            request.topics.iter().filter(|(topic_id, _)| image.consumable_by_id(*topic_id).is_some())
        {
            for new in offsets {
                let key = PartitionKey { topic_id: *topic_id, index: new.partition };
                let offset = PartitionOffset {
                    partition: new.partition.0,
                    offset: new.offset.0,
                    leader_epoch: (new.leader_epoch >= 0).then_some(new.leader_epoch.0),
                    metadata: new.metadata.clone(),
                    ..PartitionOffset::default()
                };
                let position = image.next_pending_position(group_id, key);
                added.insert(key, PendingOffset { topic_id: key.topic_id.into(), offset, position });
            }
        }
        let mut all = staged.cloned().unwrap_or_default();
        all.offsets.extend(added.clone());
        let is_new =
            |key: &&PartitionKey| image.group(group_id).and_then(|g| g.offset(key.topic_id, key.index)).is_none();
        self.0.check_group_limits(group_id, all.offsets.keys().filter(is_new).count() as u64)?;
        let mut owner = all.owner.to_string();
        if let Some((principal, max_bytes)) = &request.budget {
            let replaced = staged.filter(|_| owner == *principal).map_or(0, PendingOffsets::charged_bytes);
            let needed = image.group_bytes_of(principal) + all.charged_bytes() - replaced;
            if needed > *max_bytes && all.charged_bytes() > replaced {
                return Err(GroupError::OverBudget(needed));
            }
            // A commit cannot fail, so its effect on the budget is checked now.
            self.0.charge(
                &mut self.commit_record(group_id, &all),
                principal.clone(),
                max_bytes.saturating_add(replaced),
            )?;
            owner.clone_from(principal);
        }
        let (transactional_id, group_id) = (request.transactional_id.clone(), group_id.clone());
        Ok(StagedOffsets { transactional_id, group_id, owner, offsets: added.into_values().collect() })
    }

    /// Returns the records that commit the pending offsets of a transaction.
    pub fn offset_commits(&self, open: &OpenTransaction) -> Vec<Record> {
        let groups = open.groups.iter().filter(|(_, pending)| !pending.offsets.is_empty());
        let commit = |(group_id, pending): (&Arc<str>, &PendingOffsets)| {
            let mut commit = self.commit_record(group_id, pending);
            if !pending.owner.is_empty() {
                // Without a limit, this only sets the owner.
                let _ = self.0.charge(&mut commit, pending.owner.to_string(), u64::MAX);
            }
            Record::OffsetCommit(commit)
        };
        groups.map(commit).collect()
    }

    fn commit_record(&self, group_id: &str, pending: &PendingOffsets) -> OffsetCommit {
        let offsets: Vec<_> = pending.offsets.values().collect();
        let committed =
            |pending: &&PendingOffset| PartitionOffset { committed_ms: self.now_ms(), ..pending.offset.clone() };
        let topics = offsets.chunk_by(|a, b| a.topic_id == b.topic_id).map(|offsets| TopicOffsets {
            topic_id: offsets[0].topic_id,
            partitions: offsets.iter().map(committed).collect(),
        });
        OffsetCommit { group_id: group_id.to_owned(), topics: topics.collect(), owner: String::new() }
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
        if !self.image.has_pending_offsets(group_id) {
            return None;
        }
        let keys: Vec<_> = keys.filter(|key| self.image.has_pending_offset(group_id, *key)).collect();
        let record = RemoveOffsets { group_id: group_id.to_owned(), topics: TopicPartitions::from_keys(&keys) };
        (!keys.is_empty()).then_some(Record::DropPendingOffsets(record))
    }
}
