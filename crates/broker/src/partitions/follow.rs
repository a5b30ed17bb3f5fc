//! What becomes of partitions as the metadata moves on. Called by the reconciler alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_config::TopicConfig;
use chronik_metadata::{Image, Partition, Topic};
use chronik_protocol::types::{BrokerId, PartitionId, PartitionKey, TopicId};
use tracing::error;

use super::Partitions;

impl Partitions {
    /// Deletes partitions, begins to lead or to follow others, and moves log starts, as the metadata has it `now`. What is not open
    /// is as the metadata has it when it is opened, but for the files of deleted topics and of partitions that others hold instead. Blocks.
    pub(crate) fn follow(&self, before: &Image, now: &Image) {
        for topic_id in now.deleted_since(before.offset()) {
            if let Some(topic) = before.topic_by_id(topic_id) {
                self.delete(topic_id, topic.name(), topic.partitions().len() as PartitionId);
            }
        }
        let node_id = self.settings.node_id();
        let open = {
            // None is missed that is being opened under an earlier image.
            let _opening = self.opening.lock();
            self.all_open()
        };
        let mut gone = BTreeMap::<TopicId, (String, BTreeSet<PartitionId>)>::new();
        for partition in open {
            let PartitionKey { topic_id, index } = partition.key;
            match now.partition(topic_id, index) {
                // It came and went since `before`.
                None if now.was_deleted(topic_id) => self.delete(topic_id, partition.topic.as_str(), index + 1),
                // It was opened under a later image than this one.
                None => {}
                Some(known) => {
                    self.bring_up(&partition, known);
                    if known.partition_epoch >= partition.partition_epoch() && !known.is_held_by(node_id) {
                        let topic = || (partition.topic.as_str().to_owned(), BTreeSet::new());
                        gone.entry(topic_id).or_insert_with(topic).1.insert(index);
                    }
                }
            }
        }
        if now.replicas_version() > before.offset() {
            for (topic, key) in moved_away(before, now, node_id) {
                gone.entry(topic.id).or_insert_with(|| (topic.name().to_owned(), BTreeSet::new())).1.insert(key.index);
            }
        }
        gone.into_iter().for_each(|(topic_id, (topic, partitions))| self.give_up(&topic, topic_id, partitions));
    }

    /// Gives an open partition the log start, the role and the ISR that are `known`.
    fn bring_up(&self, partition: &super::Partition, known: &Partition) {
        let node_id = self.settings.node_id();
        // First: it may be the leader from now on.
        if known.is_held_by(node_id) && known.log_start_offset > partition.offsets().log_start {
            partition.advance_log_start(known.log_start_offset, self.env.clock.wall_ms());
        }
        if known.partition_epoch > partition.partition_epoch() {
            partition.apply(node_id, known, self.env.clock.monotonic_ms() as i64);
        }
    }

    /// Takes partitions of a topic out of service of which others have all records, and their files off the disk.
    fn give_up(&self, topic: &str, topic_id: TopicId, mut partitions: BTreeSet<PartitionId>) {
        let _opening = self.opening.lock();
        // Some may have come back since: then what is here is a start.
        let image = self.controller.image();
        let is_elsewhere = |known: &Partition| !known.is_held_by(self.settings.node_id());
        partitions.retain(|index| image.partition(topic_id, *index).is_some_and(is_elsewhere));
        if let Err(e) = self.remove(topic, partitions, topic_id) {
            error!(topic, "cannot remove partitions now that moved to other brokers: {e}");
        }
    }

    /// Takes the partitions of a deleted topic out of service, and its files off the disk.
    fn delete(&self, topic_id: TopicId, name: &str, partitions: PartitionId) {
        let _opening = self.opening.lock();
        self.metrics.forget(topic_id);
        self.remove_strays(topic_id);
        if let Err(e) = self.remove(name, 0..partitions, topic_id) {
            error!(topic = name, "cannot remove the partitions of a deleted topic now: {e}");
        }
    }

    /// Brings open partitions up to the settings of now; the others have them when they are opened. `of_all` says that those of the
    /// broker changed, which any topic may go by. Blocks.
    pub(crate) fn reconfigure(&self, before: &Image, now: &Image, of_all: bool) {
        let changed = now.reconfigured_topics(before);
        // A topic that this image does not know yet was opened under a later one.
        let is_due = |key: &PartitionKey| match of_all {
            true => now.topic_by_id(key.topic_id).is_some(),
            false => changed.contains(&key.topic_id),
        };
        if !of_all && changed.is_empty() {
            return;
        }
        // Held so that no partition is opened with what was read before.
        let _opening = self.opening.lock();
        self.resting.lock().retain(|key, _| !is_due(key));
        let mut last: Option<(TopicId, Arc<TopicConfig>)> = None;
        for partition in self.all_open().iter().filter(|partition| is_due(&partition.key)) {
            let topic_id = partition.key.topic_id;
            let config = match last.take().filter(|(of, _)| *of == topic_id) {
                Some((_, config)) => config,
                None => Arc::new(self.topic_config(now, partition.topic.as_str())),
            };
            // Or a leader that is none any more would acknowledge what waits, and what its successor lacks.
            if config.min_insync_replicas < partition.config().min_insync_replicas
                && let Some(known) = now.partition(topic_id, partition.key.index)
            {
                self.bring_up(partition, known);
            }
            partition.set_config(config.clone(), self.options(&config));
            last = Some((topic_id, config));
        }
    }
}

/// The partitions that a broker held `before`, and others hold `now`.
fn moved_away<'a>(
    before: &'a Image,
    now: &'a Image,
    node_id: BrokerId,
) -> impl Iterator<Item = (&'a Topic, PartitionKey)> {
    now.topics().flat_map(move |topic| {
        let was_held = before.topic_by_id(topic.id).map(|topic| topic.partitions()).unwrap_or_default();
        let moved = (0..).zip(was_held.iter().zip(topic.partitions()));
        let moved = moved.filter(move |(_, (before, now))| before.is_held_by(node_id) && !now.is_held_by(node_id));
        moved.map(move |(index, _)| (topic, PartitionKey { topic_id: topic.id, index }))
    })
}
