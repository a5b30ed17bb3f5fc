//! Applies metadata changes to this broker's partitions. The only caller is the reconciler, the task that processes
//! each new metadata image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_config::TopicConfig;
use chronik_metadata::{Image, Partition, Topic};
use chronik_protocol::types::{BrokerId, PartitionId, PartitionKey, TopicId};
use tracing::error;

use super::Partitions;

impl Partitions {
    /// Applies the changes between two metadata images: updates the role, ISR and log start offset of open partitions,
    /// and deletes the replicas of deleted topics and of partitions that moved to other brokers. A closed partition
    /// picks up its state when it is opened. Blocks the calling thread.
    pub(crate) fn apply_image(&self, old_image: &Image, new_image: &Image) {
        for topic_id in new_image.deleted_since(old_image.offset()) {
            if let Some(topic) = old_image.topic_by_id(topic_id) {
                self.delete_topic(topic_id, topic.name(), topic.partitions().len() as PartitionId);
            }
        }
        let node_id = self.settings.node_id();
        let open = {
            // Taking the lock waits for any partition that is being opened with an older metadata image, so that the
            // new metadata is applied to it too.
            let _opening = self.opening.lock();
            self.all_open()
        };
        let mut to_remove = BTreeMap::<TopicId, (String, BTreeSet<PartitionId>)>::new();
        for partition in open {
            let PartitionKey { topic_id, index } = partition.key;
            match new_image.partition(topic_id, index) {
                // The topic was both created and deleted after `old_image`.
                None if new_image.was_deleted(topic_id) => {
                    self.delete_topic(topic_id, partition.topic.as_str(), index + 1)
                }
                // The partition was opened with an image newer than `new_image`.
                None => {}
                Some(metadata) => {
                    self.apply_partition_state(&partition, metadata);
                    if metadata.partition_epoch >= partition.partition_epoch() && !metadata.has_replica_on(node_id) {
                        let topic = || (partition.topic.as_str().to_owned(), BTreeSet::new());
                        to_remove.entry(topic_id).or_insert_with(topic).1.insert(index);
                    }
                }
            }
        }
        if new_image.replicas_version() > old_image.offset() {
            for (topic, key) in moved_away(old_image, new_image, node_id) {
                to_remove
                    .entry(topic.id)
                    .or_insert_with(|| (topic.name().to_owned(), BTreeSet::new()))
                    .1
                    .insert(key.index);
            }
        }
        to_remove
            .into_iter()
            .for_each(|(topic_id, (topic, partitions))| self.remove_moved_replicas(&topic, topic_id, partitions));
    }

    /// Applies the log start offset, role and ISR from `metadata` to an open partition.
    fn apply_partition_state(&self, partition: &super::Partition, metadata: &Partition) {
        let node_id = self.settings.node_id();
        // The log start offset is applied before the leader or follower role, so that a broker that becomes the leader
        // already has the new start offset.
        if metadata.has_replica_on(node_id) && metadata.log_start_offset > partition.offsets().log_start {
            partition.advance_log_start(metadata.log_start_offset, self.env.clock.wall_ms());
        }
        if metadata.partition_epoch > partition.partition_epoch() {
            partition.apply_metadata(node_id, metadata, self.env.clock.monotonic_ms() as i64);
        }
    }

    /// Closes and deletes the local replicas of partitions that were reassigned to other brokers.
    fn remove_moved_replicas(&self, topic: &str, topic_id: TopicId, mut partitions: BTreeSet<PartitionId>) {
        let _opening = self.opening.lock();
        // A partition that was reassigned away may already be assigned to this broker again in the latest metadata. Its
        // existing log is then kept as a starting point for replication.
        let image = self.controller.image();
        let is_unassigned = |metadata: &Partition| !metadata.has_replica_on(self.settings.node_id());
        partitions.retain(|index| image.partition(topic_id, *index).is_some_and(is_unassigned));
        if let Err(e) = self.remove(topic, partitions, topic_id) {
            error!(topic, "cannot remove the local replicas of partitions that were reassigned to other brokers: {e}");
        }
    }

    /// Closes the partitions of a deleted topic and deletes their files.
    fn delete_topic(&self, topic_id: TopicId, name: &str, partitions: PartitionId) {
        let _opening = self.opening.lock();
        self.metrics.remove_topic(topic_id);
        self.remove_strays(topic_id);
        if let Err(e) = self.remove(name, 0..partitions, topic_id) {
            error!(
                topic = name,
                "cannot remove the partitions of a deleted topic; their files remain on disk for now: {e}"
            );
        }
    }

    /// Applies changed topic configurations to open partitions. Closed partitions read their configuration when they
    /// are opened. If `broker_config_changed` is set, every topic is updated because it may inherit broker defaults.
    /// Blocks the calling thread.
    pub(crate) fn reconfigure(&self, old_image: &Image, new_image: &Image, broker_config_changed: bool) {
        let changed = new_image.reconfigured_topics(old_image);
        // A partition whose topic is not in `new_image` was opened with a newer image and is skipped.
        let is_affected = |key: &PartitionKey| match broker_config_changed {
            true => new_image.topic_by_id(key.topic_id).is_some(),
            false => changed.contains(&key.topic_id),
        };
        if !broker_config_changed && changed.is_empty() {
            return;
        }
        // The lock prevents a partition from being opened concurrently with the old configuration.
        let _opening = self.opening.lock();
        self.retention_due_ms.lock().retain(|key, _| !is_affected(key));
        let mut last: Option<(TopicId, Arc<TopicConfig>)> = None;
        for partition in self.all_open().iter().filter(|partition| is_affected(&partition.key)) {
            let topic_id = partition.key.topic_id;
            let config = match last.take().filter(|(cached_id, _)| *cached_id == topic_id) {
                Some((_, config)) => config,
                None => Arc::new(self.topic_config(new_image, partition.topic.as_str())),
            };
            // The role is updated before `min.insync.replicas` is lowered. Otherwise a former leader could acknowledge
            // waiting produce requests whose records the new leader does not have.
            if config.min_insync_replicas < partition.config().min_insync_replicas
                && let Some(metadata) = new_image.partition(topic_id, partition.key.index)
            {
                self.apply_partition_state(partition, metadata);
            }
            partition.set_config(config.clone(), self.log_options(&config));
            last = Some((topic_id, config));
        }
    }
}

/// Returns the partitions that have a replica on the broker in `old_image` but not in `new_image`.
fn moved_away<'a>(
    old_image: &'a Image,
    new_image: &'a Image,
    node_id: BrokerId,
) -> impl Iterator<Item = (&'a Topic, PartitionKey)> {
    new_image.topics().flat_map(move |topic| {
        let old_partitions = old_image.topic_by_id(topic.id).map(|topic| topic.partitions()).unwrap_or_default();
        let moved = (0..).zip(old_partitions.iter().zip(topic.partitions()));
        let moved = moved.filter(move |(_, (old_state, new_state))| {
            old_state.has_replica_on(node_id) && !new_state.has_replica_on(node_id)
        });
        moved.map(move |(index, _)| (topic, PartitionKey { topic_id: topic.id, index }))
    })
}
