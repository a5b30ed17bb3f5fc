//! Applies the difference between two metadata images to the open partitions. A closed partition reads its state and
//! configuration when it is opened. The only caller is the reconciler, and all functions block the calling thread.
//!
//! They do not wait for logs that are being opened, because such a log is published only if it matches the latest
//! image.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_config::TopicConfig;
use chronik_metadata::Image;
use chronik_metadata::image::{Configs, MIN_INSYNC_REPLICAS};
use chronik_protocol::min_isr::MinIsr;

use super::{Partition, Partitions};

impl Partitions {
    /// Applies changes of leaders, ISRs and `min.insync.replicas`.
    pub(crate) fn apply_roles(&self, old_image: &Image, new_image: &Image) {
        let has_changed = |old: &Configs, new: &Configs| old.get(MIN_INSYNC_REPLICAS) != new.get(MIN_INSYNC_REPLICAS);
        let reconfigured = self.reconfigured(old_image, new_image, has_changed);
        // `min.insync.replicas` is raised before an ISR shrinks, because the ELR depends on the new value. It is
        // lowered only after the role is updated, because a former leader could otherwise acknowledge waiting produce
        // requests whose records the new leader does not have.
        for (partition, config) in &reconfigured {
            let previous = MinIsr(partition.config().min_insync_replicas);
            partition.set_min_insync_replicas(previous.stricter(MinIsr(config.min_insync_replicas)));
        }
        let node_id = self.settings.node_id();
        for (partition, metadata) in self.changed(old_image, new_image) {
            // A new leader must not append below the log start offset, so it cannot leave that change for later.
            if metadata.leader == node_id && !partition.is_leader() {
                self.apply_log_start(&partition, metadata);
            }
            if metadata.partition_epoch > partition.published().partition_epoch() {
                partition.set_removal_bound(new_image.removal_bound(partition.key));
                partition.apply_metadata(node_id, metadata, self.env.clock.monotonic_ms() as i64);
            }
        }
        for (partition, config) in &reconfigured {
            partition.set_min_insync_replicas(MinIsr(config.min_insync_replicas));
        }
    }

    /// Applies changes of topic configurations, of the broker defaults that they inherit, and of log start offsets.
    pub(crate) fn reconfigure(&self, old_image: &Image, new_image: &Image) {
        for (partition, config) in self.reconfigured(old_image, new_image, |old, new| old != new) {
            let options = self.log_options(&config);
            partition.set_config(config, options);
        }
        if self.settings.dynamic_configs(old_image) != self.settings.dynamic_configs(new_image) {
            self.retention.stop_skipping(..);
        }
        for topic_id in new_image.reconfigured_topics(old_image) {
            self.retention.stop_skipping(super::keys_of(topic_id));
        }
        for (partition, metadata) in self.changed(old_image, new_image) {
            self.apply_log_start(&partition, metadata);
        }
        self.retention.queue_segment_deletions(self.settings.node_id(), old_image, new_image);
    }

    /// Returns the open partitions whose metadata differs between the images, each with its new metadata.
    fn changed<'a>(
        &self,
        old_image: &'a Image,
        new_image: &'a Image,
    ) -> impl Iterator<Item = (Arc<Partition>, &'a chronik_metadata::Partition)> {
        let deltas = new_image.changed_partitions(old_image);
        deltas.filter_map(|delta| self.open.read().get_even_if_closing(&delta.key).cloned().zip(delta.new))
    }

    /// Returns the open partitions for which `has_changed` reports a difference in the topic's or the broker's dynamic
    /// configs, each with its new configuration.
    fn reconfigured(
        &self,
        old_image: &Image,
        new_image: &Image,
        has_changed: fn(&Configs, &Configs) -> bool,
    ) -> Vec<(Arc<Partition>, Arc<TopicConfig>)> {
        let [old_defaults, new_defaults] = [old_image, new_image].map(|image| self.settings.dynamic_configs(image));
        let affects_all = old_defaults.into_iter().zip(new_defaults).any(|(old, new)| has_changed(old, new));
        // A log that was opened with an image between the two may have a value that was set and then reverted.
        let is_stale = |partition: &&Arc<Partition>| affects_all || partition.opened_at > old_image.offset();
        let open = if new_image.shares_configs(old_image) { Vec::new() } else { self.all_open() };
        let stale: BTreeSet<_> = open.iter().filter(is_stale).map(|partition| partition.key.topic_id).collect();
        let mut topic_ids = stale.clone();
        topic_ids.extend(new_image.reconfigured_topics(old_image));
        let mut reconfigured = Vec::new();
        // A topic that is not in `new_image` was deleted, or its partitions were opened with a newer image.
        for topic in topic_ids.into_iter().filter_map(|id| new_image.topic_by_id(id)) {
            let mut open = self.open.read().of_topic(topic.id);
            let name = topic.name();
            open.retain(|partition| partition.opened_at <= new_image.offset());
            let is_affected =
                stale.contains(&topic.id) || has_changed(old_image.topic_configs(name), new_image.topic_configs(name));
            if is_affected && !open.is_empty() {
                let config = Arc::new(self.topic_config(new_image, name));
                reconfigured.extend(open.into_iter().map(|partition| (partition, config.clone())));
            }
        }
        reconfigured
    }

    fn apply_log_start(&self, partition: &Partition, metadata: &chronik_metadata::Partition) {
        let offset = metadata.log_start_offset;
        let is_new = offset > partition.offsets().log_start.min(partition.published().committed_start());
        if is_new && metadata.has_replica_on(self.settings.node_id()) {
            partition.advance_log_start(offset, self.env.clock.wall_ms());
        }
    }
}
