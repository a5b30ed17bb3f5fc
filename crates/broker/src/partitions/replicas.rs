//! Gives access to this broker's follower replicas and maintains the ISRs of the partitions that it leads.

use std::sync::Arc;

use chronik_metadata::Topic;
use chronik_metadata::request::{AlterPartition, Request, Response};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, PartitionId, PartitionKey};
use chronik_replication::{Consequence, Registration, ReplicaFetch};

use super::partition::Partition;
use super::{MarkerWriter, Partitions};

impl Partitions {
    /// Returns the partition if it is open, and otherwise opens it as a follower. Returns `None` if this broker is not
    /// a follower of the closed partition or the log cannot be opened. Blocks the calling thread.
    pub(crate) fn get_follower(&self, key: PartitionKey) -> Option<Arc<Partition>> {
        let open = self.open.read().get(&key).cloned();
        open.or_else(|| self.open_replica(key, false).ok())
    }

    /// Returns the local replica of a partition, whether this broker is its leader or a follower.
    pub(crate) fn get_replica(&self, topic: &Topic, index: PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        match self.get_leader(topic, index) {
            Err(ErrorCode::NotLeaderOrFollower) => {
                let follower = self.get_follower(PartitionKey { topic_id: topic.id, index });
                follower
                    .filter(|replica| {
                        !replica.is_leader() || !self.health(replica).requires(Consequence::RejectRequests)
                    })
                    .ok_or(ErrorCode::NotLeaderOrFollower)
            }
            found => found,
        }
    }

    /// Returns the local replica like [`Partitions::get_replica`], unless it is a follower that could mislead clients
    /// because it has lost records or may have missed tombstones.
    pub(crate) fn get_serving_replica(&self, topic: &Topic, index: PartitionId) -> Result<Arc<Partition>, ErrorCode> {
        let replica = self.get_replica(topic, index)?;
        let can_serve = !self.health(&replica).requires(Consequence::ServeNoConsumers);
        if can_serve { Ok(replica) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Records a follower's fetch from a partition that this broker leads, and requests an ISR change if one is due.
    pub(crate) fn record_follower_fetch(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        fetch: &ReplicaFetch,
    ) -> Result<(), ErrorCode> {
        let image = self.controller.image();
        let registered = match image.broker(fetch.replica) {
            Some(broker) => Registration { broker_epoch: broker.epoch, is_active: !broker.fenced },
            None => Registration { broker_epoch: -1, is_active: false },
        };
        let now_ms = self.env.clock.monotonic_ms() as i64;
        partition.with_role(|role, log| role.record_follower_fetch(log, fetch, registered, now_ms))?;
        self.maybe_alter_isr(partition);
        Ok(())
    }

    /// Requests any due ISR changes for the open partitions that this broker leads, which removes lagging followers.
    /// Also starts the check of their open transactions. Call this periodically.
    pub(crate) fn maybe_alter_isrs(self: &Arc<Self>, markers: &Arc<MarkerWriter>) {
        for partition in self
            .all_open()
            .iter()
            .filter(|partition| partition.is_leader() && !self.health(partition).requires(Consequence::RejectRequests))
        {
            self.maybe_alter_isr(partition);
            markers.check_open_transactions(partition);
            // A leader may have deleted records on its own, for example while it was the only replica. No follower can
            // join the ISR until the metadata has that log start offset.
            if partition.offsets().log_start > partition.published().committed_start() {
                self.retention.propose_log_start(partition);
            }
        }
    }

    fn maybe_alter_isr(self: &Arc<Self>, partition: &Arc<Partition>) {
        let image = self.controller.image();
        let max_lag_ms = self.settings.config().replica_lag_time_max_ms;
        let is_fenced = |id: BrokerId| image.broker(id).is_none_or(|broker| broker.fenced);
        let now_ms = self.env.clock.monotonic_ms() as i64;
        let Some(change) = partition.with_role(|role, _| role.propose_isr_change(is_fenced, now_ms, max_lag_ms)) else {
            return;
        };
        let broker_id = self.settings.node_id();
        let request = AlterPartition {
            broker_id,
            broker_epoch: image.broker(broker_id).map_or(-1, |broker| broker.epoch),
            topic_id: partition.key.topic_id,
            partition: partition.key.index,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            isr: change.isr.iter().map(|member| (member.broker, member.broker_epoch)).collect(),
        };
        // The request is queued before the task is spawned, so that the controller receives ISR changes in the order in
        // which they were proposed.
        let queued = self.controller.queue(Request::AlterPartition(request));
        let partition = partition.clone();
        // The response is handled on a worker, so that the control thread does not contend for the partition lock.
        self.env.tasks.spawn_on(
            partition.key.index.0 as usize,
            Box::pin(async move {
                let error_code = match queued.await {
                    Ok(Response::AlterPartition(altered)) => altered.map_or_else(|e| e.code(), |()| ErrorCode::None),
                    Ok(_) => ErrorCode::RequestTimedOut,
                    Err(e) => e.code(),
                };
                partition.unlocked().await.with_role(|role, _| role.handle_alter_isr_response(&change, error_code));
            }),
        );
    }
}
