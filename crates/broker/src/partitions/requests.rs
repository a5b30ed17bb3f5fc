//! Gives request handlers access to logs without blocking their worker thread. Work that waits for the disk runs on
//! [`Pool::LogIo`] or [`Pool::NewSegments`]. Other appends and reads from the page cache run on the worker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::Topic;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{PartitionId, TopicName};
use chronik_protocol::validate::ValidatedBatch;
use chronik_replication::{Acks, Consequence};
use tokio::time::{Instant, sleep};

use super::partition::{AppendOrigin, Appended};
use super::{Partition, Partitions, ProduceError, ProducerChecks};

/// The function by which [`Partitions::open`] looks up a partition, such as `get_leader` or `get_replica`.
type Lookup = fn(&Partitions, &Topic, PartitionId) -> Result<Arc<Partition>, ErrorCode>;

/// The first interval between two checks of the budget. It doubles up to `MAX_POLL_INTERVAL`. A waiter polls instead of
/// queuing, because a pipelined request is not polled while earlier ones are in flight, and would block the queue.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(64);

impl Partitions {
    /// Returns a partition as `lookup` does, but opens an existing log on another thread.
    pub(crate) async fn open(
        self: &Arc<Self>,
        topic: &Topic,
        index: PartitionId,
        lookup: Lookup,
    ) -> Result<Arc<Partition>, ErrorCode> {
        match self.get_if_open(topic.id, index) {
            Some(partition)
                if partition.is_leader() && !self.health(&partition).requires(Consequence::RejectRequests) =>
            {
                partition.mark_used();
                Ok(partition)
            }
            Some(_) => lookup(self, topic, index),
            None => {
                if !self.is_slow_to_open(topic, index) {
                    match lookup(self, topic, index) {
                        // The log has become slow to open since the check, so this thread was not allowed to open it.
                        Err(ErrorCode::NotLeaderOrFollower) if self.is_slow_to_open(topic, index) => {}
                        found => return found,
                    }
                }
                // Waiting for a long batch of removals must not occupy a thread that other partitions need.
                while TopicName::new(topic.name()).is_ok_and(|name| self.log_dir.is_removal_in_progress(&name, index)) {
                    sleep(INITIAL_POLL_INTERVAL * 5).await;
                }
                let partitions = self.clone();
                let topic = topic.clone();
                let opened = blocking_on(&*self.env.tasks, Pool::LogIo, move || lookup(&partitions, &topic, index));
                opened.await.unwrap_or(Err(ErrorCode::KafkaStorageError))
            }
        }
    }

    /// Returns whether opening a log is likely to wait for the disk or for another thread. A log that has never been
    /// written has no files to read.
    fn is_slow_to_open(&self, topic: &Topic, index: PartitionId) -> bool {
        TopicName::new(topic.name()).is_ok_and(|name| self.is_occupied(&name, index)) || self.opening.is_locked()
    }

    /// Appends a batch like [`Partition::append`]. Waits until `deadline` if the logs are out of file descriptors.
    pub(crate) async fn append(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        batch: ValidatedBatch,
        acks: Acks,
        now_ms: i64,
        deadline: Instant,
        checks: ProducerChecks<'_>,
    ) -> Result<Appended, ProduceError> {
        if self.log_dir.files().is_exhausted() {
            self.wait_for_descriptors(deadline).await?;
        }
        match partition.try_append(&batch, checks, acks, now_ms).await {
            Err(ProduceError::WouldBlock) => {}
            appended => return appended,
        }
        // The first append may be running and hold the lock, so about one producer ID is not charged each time that the
        // log is opened. A roll is not exempt, because a client can cause one with the timestamp of each batch.
        let is_charged = partition.published().appended_bytes() > 0
            && batch.header.has_producer_id()
            && partition.unlocked().await.with_producers(|producers| producers.get(batch.header.producer_id).is_none());
        let admitted = is_charged.then(checks.admit).transpose().map(Option::unwrap_or_default);
        let partition = partition.clone();
        let transaction = checks.transaction.cloned();
        let earliest_ms = checks.earliest_ms;
        let append = move || {
            let admit = || admitted.clone();
            let checks = ProducerChecks { admit: &admit, transaction: transaction.as_ref(), earliest_ms };
            partition.append(AppendOrigin::Client(&batch, checks), acks, now_ms)
        };
        blocking_on(&*self.env.tasks, Pool::NewSegments, append).await.unwrap_or(Err(ProduceError::Closed))
    }

    /// Appends restored batches on another thread, because they can create several segments. Waits until
    /// `deadline` if the logs are out of file descriptors.
    pub(crate) async fn append_restored(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        batches: Vec<(BatchHeader, Bytes)>,
        acks: Acks,
        deadline: Instant,
    ) -> Result<Appended, ProduceError> {
        self.wait_for_descriptors(deadline).await?;
        let partition = partition.clone();
        let now_ms = self.env.clock.latest_wall_ms();
        let append = move || partition.append(AppendOrigin::Copied(&batches), acks, now_ms);
        blocking_on(&*self.env.tasks, Pool::LogIo, append).await.unwrap_or(Err(ProduceError::Closed))
    }

    /// Waits until enough logs are flushed that another one can be written. Fails at `deadline`.
    pub(super) async fn wait_for_descriptors(self: &Arc<Self>, deadline: Instant) -> Result<(), ProduceError> {
        let mut interval = INITIAL_POLL_INTERVAL;
        while self.log_dir.files().is_exhausted() {
            self.log_dir.data_dir().health().check_writable()?;
            if Instant::now() >= deadline {
                return Err(ProduceError::FlushBacklog);
            }
            if interval == MAX_POLL_INTERVAL / 2 {
                // Appends schedule their own flushes, but other writes, such as segment rolls by retention, do not.
                let partitions = self.clone();
                let flush = move || partitions.all_open().iter().for_each(Partition::start_flush);
                self.env.tasks.run_on(Pool::LogIo, Box::new(flush));
            }
            sleep(interval).await;
            interval = MAX_POLL_INTERVAL.min(2 * interval);
        }
        Ok(())
    }
}
