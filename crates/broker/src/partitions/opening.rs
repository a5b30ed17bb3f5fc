//! Opens a replica with its topic's configuration and its role in the latest metadata.

use std::sync::Arc;

use chronik_config::{FlushMode, TopicConfig};
use chronik_env::task::is_worker_thread;
use chronik_metadata::Image;
use chronik_metadata::image::MIN_INSYNC_REPLICAS;
use chronik_metadata::request::{RaiseLeaderEpochs, Request};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId, PartitionKey, TopicName};
use chronik_storage::partition_metadata::encode_id;
use chronik_storage::{LogOptions, OpenError, ReplicaOptions};

use super::Partitions;
use super::partition::{Partition, PartitionParams};
use crate::context::log_limit::log_limited;
use crate::log_dir::LogSpec;

/// The most bytes that a log appends before a flush also writes a producer snapshot.
const MAX_SNAPSHOT_INTERVAL_BYTES: u32 = 64 << 20;

impl Partitions {
    /// Opens the log of a local replica. Fails with `NotLeaderOrFollower` if this broker has no replica or its role in
    /// the metadata does not match `as_leader`, or if a worker thread would have to read or remove files.
    pub(super) fn open_replica(&self, key: PartitionKey, as_leader: bool) -> Result<Arc<Partition>, ErrorCode> {
        // Startup recovery needs exclusive access to the logs.
        let is_recovered = self.log_dir.data_dir().unclean().is_recovery_finished();
        // The shutdown flag is checked twice. The check before taking the lock avoids blocking, because shutdown holds
        // the lock until all logs are closed. The check under the lock ensures that no log is opened after that.
        if !is_recovered || self.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        loop {
            if let Some(partition) = self.try_open_replica(key, as_leader)? {
                return Ok(partition);
            }
        }
    }

    /// Opens the log of a local replica. Returns `None` if its metadata or configuration changed in the meantime, or
    /// if its directory had to be removed first.
    fn try_open_replica(&self, key: PartitionKey, as_leader: bool) -> Result<Option<Arc<Partition>>, ErrorCode> {
        let opening = self.opening.lock();
        if let Some(partition) = self.open.read().get(&key) {
            return Ok(Some(partition.clone()));
        }
        if self.is_stopping() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        // The caller's metadata image may be stale, and a deleted topic must not be reopened.
        let image = self.controller.image();
        let settings = self.settings.current();
        let topic = image.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let metadata = topic.partition(key.index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let node_id = self.settings.node_id();
        if (metadata.leader == node_id) != as_leader || !metadata.has_replica_on(node_id) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let name = TopicName::new(topic.name()).map_err(|_| ErrorCode::InvalidTopicException)?;
        // `Partitions::open` checks this too, but without the lock.
        if is_worker_thread() && self.is_occupied(&name, key.index) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let report = |e: OpenError| {
            if let OpenError::Io { error, .. } = &e {
                self.log_dir.files().close_files_after(error);
            }
            log_limited!(self.env.log_limiter, error, key, topic = %name, partition = %key.index,
                "cannot open the partition's log, so the replica is unavailable: {e}");
            ErrorCode::KafkaStorageError
        };
        let Some(partition) = self.open_log(&image, key, &name, metadata).map_err(report)? else {
            drop(opening);
            return self.log_dir.finish_removal(&self.controller, &name, key.index).map(|()| None).map_err(report);
        };
        let partition = Arc::new(partition);
        let log_epoch = partition.with_log(|log| log.latest_epoch());
        if as_leader && log_epoch > metadata.leader_epoch {
            // The log has a newer leader epoch than the metadata. The client retries and succeeds once the controller
            // has bumped the epoch above both.
            self.request_epoch_bump(key, log_epoch);
            partition.close();
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.retention.stop_skipping(key..=key);
        // The reconciler finds the partition for every image that is published after this check.
        let mut open = self.open.write();
        let latest = self.controller.image();
        let configs = [&image, &latest].map(|image| (image.topic_configs(name.as_str()), image.broker_configs(None)));
        if latest.partition(key.topic_id, key.index) == Some(metadata)
            && configs[0] == configs[1]
            && Arc::ptr_eq(&settings, &self.settings.current())
        {
            open.insert(partition.clone());
            return Ok(Some(partition));
        }
        drop(open);
        partition.close();
        Ok(None)
    }

    /// Returns whether a log of this name is open or has left anything behind.
    pub(super) fn is_occupied(&self, topic: &TopicName, index: PartitionId) -> bool {
        !self.log_dir.is_unused(topic, index) || self.open.read().topic_id_of(topic, index).is_some()
    }

    pub(super) fn epoch_bump_request(&self, keys: &[PartitionKey], above_epoch: LeaderEpoch) -> RaiseLeaderEpochs {
        let partitions = keys.iter().map(|key| (key.topic_id, key.index)).collect();
        let broker_id = self.settings.node_id();
        let broker_epoch = self.controller.image().broker(broker_id).map_or(-1, |broker| broker.epoch);
        RaiseLeaderEpochs { broker_id, broker_epoch, partitions, above_epoch, lossy_partitions: Vec::new() }
    }

    /// Requests that the controller bump a partition's leader epoch above `above_epoch`, the latest epoch in its log.
    fn request_epoch_bump(&self, key: PartitionKey, above_epoch: LeaderEpoch) {
        let request = self.epoch_bump_request(&[key], above_epoch);
        log_limited!(self.env.log_limiter, warn, key,
            topic_id = %encode_id(key.topic_id), partition = %key.index, log_epoch = %above_epoch,
            "the log has a newer leader epoch than the metadata; requesting an epoch bump from the controller before \
             serving the partition");
        // The request is already queued and takes effect even though its result is not awaited.
        drop(self.controller.queue(Request::RaiseLeaderEpochs(request)));
    }

    /// Opens a partition's log, and runs log recovery if it was not closed cleanly. The caller must hold the `opening`
    /// lock or otherwise have exclusive access to the partition.
    ///
    /// Returns `None` if the directory is queued for removal. The caller must then release the lock, call
    /// `LogDir::finish_removal` and try again.
    pub(super) fn open_log(
        &self,
        image: &Image,
        key: PartitionKey,
        topic: &TopicName,
        metadata: &chronik_metadata::Partition,
    ) -> Result<Option<Partition>, OpenError> {
        // A partition of a deleted topic with the same name may still be open because the deletion has not been applied
        // locally yet. It is removed first, even if it has no files, because it could still create them.
        let earlier_topic_id = self.open.read().topic_id_of(topic, key.index).filter(|open| *open != key.topic_id);
        if let Some(topic_id) = earlier_topic_id {
            self.close_for_removal(topic, PartitionKey { topic_id, index: key.index }, None);
        }
        let config = Arc::new(self.topic_config(image, topic.as_str()));
        let node_id = self.settings.node_id();
        let spec = LogSpec {
            key,
            topic,
            options: LogOptions { replica: replica_options(node_id, metadata, &config), ..self.log_options(&config) },
            log_start_offset: metadata.log_start_offset,
            // If the operator started the node despite lost metadata log records, the partition's log may legitimately
            // contain leader epochs newer than the one in the metadata.
            max_leader_epoch: self.settings.config().accepted_metadata_end.is_none().then_some(metadata.leader_epoch),
        };
        let opened = self.log_dir.open_log(image, &spec, |occupant| self.close_for_removal(topic, occupant, None))?;
        let Some((log, high_watermark)) = opened else { return Ok(None) };

        let params = PartitionParams {
            key,
            topic: topic.clone(),
            opened_at: image.offset(),
            log,
            config,
            metadata,
            high_watermark,
        };
        let now_ms = self.env.clock.monotonic_ms() as i64;
        let partition = Partition::new(params, node_id, now_ms, self.log_dir.clone());
        partition.set_removal_bound(image.removal_bound(key));
        Ok(Some(partition))
    }

    pub(super) fn topic_config(&self, image: &Image, topic: &str) -> TopicConfig {
        // The cluster-wide `min.insync.replicas` is read from the metadata image, because the ISRs in the image depend
        // on that value and the broker's own copy of the config may lag behind.
        let cluster_min_isr = image.broker_configs(None).get_key_value(MIN_INSYNC_REPLICAS);
        let overrides = cluster_min_isr.into_iter().chain(image.topic_configs(topic));
        let overrides = overrides.map(|(key, value)| (key.as_str(), value.as_str()));
        let mut config = TopicConfig::resolve(&self.settings.current(), overrides);
        if cluster_min_isr.is_none() && !image.topic_configs(topic).contains_key(MIN_INSYNC_REPLICAS) {
            config.min_insync_replicas = MinIsr(config.min_insync_replicas).stricter(MinIsr::DEFAULT).0;
        }
        config
    }

    pub(super) fn log_options(&self, config: &TopicConfig) -> LogOptions {
        LogOptions {
            segment_bytes: config.segment_bytes,
            segment_ms: match config.cleanup_policy.compact {
                // The active segment is never compacted, so it must roll within `max.compaction.lag.ms`.
                true => config.segment_ms.min(config.max_compaction_lag_ms),
                false => config.segment_ms,
            },
            segment_jitter_ms: config.segment_jitter_ms,
            segment_index_bytes: config.segment_index_bytes,
            index_interval_bytes: config.index_interval_bytes,
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
            delete: config.cleanup_policy.delete,
            producer_id_expiration_ms: self.settings.config().producer_id_expiration_ms,
            snapshot_interval_bytes: Some((config.segment_bytes / 4).min(MAX_SNAPSHOT_INTERVAL_BYTES)),
            uses_journal: config.flush_mode == FlushMode::Sync,
            is_acknowledged_durably: config.flush_mode == FlushMode::Sync,
            ..LogOptions::default()
        }
    }
}

/// Returns the metadata against which recovery checks the replica on broker `node_id`, or `None` if no other broker has
/// a copy of the partition. A replica that a reassignment is adding counts once it is in the ISR.
fn replica_options(
    node_id: BrokerId,
    metadata: &chronik_metadata::Partition,
    config: &TopicConfig,
) -> Option<ReplicaOptions> {
    let has_copy = |id: &BrokerId| *id != node_id && (!metadata.adding().contains(id) || metadata.isr().contains(id));
    let is_replicated = metadata.replicas().iter().any(has_copy) && !is_injected(Fault::LocalLogStartTrusted);
    let is_compacted = config.cleanup_policy.compact;
    is_replicated.then_some(ReplicaOptions { log_start_offset: metadata.log_start_offset, is_compacted })
}
