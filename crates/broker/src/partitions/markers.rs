//! The marker writer: writes the markers of ended transactions to the partitions that this broker leads, and reports
//! them to the controller once they are replicated (`docs/decisions/transactions.md`).
//!
//! One task watches the metadata image and another sends the reports. A partition has a task of its own while it has
//! markers to write, so a stalled or failed partition delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::transaction::due_markers;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::request::{ReplicatedMarker, TransactionOperation, Transactions};
use chronik_metadata::{Image, Topic};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId, PartitionKey};
use chronik_storage::producers::ProducerAccount;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use super::partition::WrittenMarkers;
use super::{Partition, Partitions, ProduceError, ProducerBudget};
use crate::context::stop::Stop;

/// The backoff after a failed write or report. It doubles with each consecutive failure, up to `MAX_RETRY_BACKOFF`.
const INITIAL_RETRY_BACKOFF: Duration = Duration::from_millis(2);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The maximum time that a client's request waits for markers to be replicated or reported.
pub(super) const MARKER_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which all ended transactions are queued again, for the markers that a budget has delayed.
const RESCAN_INTERVAL: Duration = Duration::from_secs(10);
const MAX_MARKERS_PER_REPORT: usize = 1_000;

/// The writer of transaction markers. The limits on ended transactions bound the size of its queues.
pub(crate) struct MarkerWriter {
    partitions: Arc<Partitions>,
    budget: Arc<ProducerBudget>,
    stop: Stop,
    /// The partitions that have a task, each with the producer IDs that the task has yet to handle.
    queued: Mutex<BTreeMap<PartitionKey, BTreeSet<i64>>>,
    /// The replicated markers to report, by producer ID, sequence number and partition.
    replicated: Mutex<BTreeMap<(i64, i32, PartitionKey), ReplicatedMarker>>,
    has_replicated: Notify,
}

impl MarkerWriter {
    pub(crate) fn new(partitions: Arc<Partitions>, budget: Arc<ProducerBudget>, stop: Stop) -> Arc<Self> {
        Arc::new(MarkerWriter {
            partitions,
            budget,
            stop,
            queued: Mutex::default(),
            replicated: Mutex::default(),
            has_replicated: Notify::new(),
        })
    }

    /// Starts the tasks of the marker writer, which run until the broker stops.
    pub(crate) fn start(self: &Arc<Self>) {
        self.stop.spawn(&*self.partitions.env.tasks, Box::pin(self.clone().watch_ended_transactions()));
        self.stop.spawn(&*self.partitions.env.tasks, Box::pin(self.clone().report_markers()));
    }

    /// Resolves the open transactions that the image does not explain, if the partition has not been checked since it
    /// was opened or repaired, or since its leader epoch began.
    pub(super) fn check_open_transactions(self: &Arc<Self>, partition: &Partition) {
        if partition.has_unchecked_transactions() {
            self.queue_markers(partition.key, None);
        }
    }

    /// Ends a producer's open transaction in one partition for an administrator, unless the metadata still has it as
    /// open. The marker aborts the transaction if the metadata has not retained its outcome.
    pub(crate) async fn abort_hanging_transaction(
        self: &Arc<Self>,
        topic: &Topic,
        index: PartitionId,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<(), ErrorCode> {
        let partition = self.partitions.open(topic, index, Partitions::get_leader).await?;
        let state_of_producer = |partition: &Partition| {
            partition.with_producers(|all| {
                all.get(producer_id)
                    .map_or((-1, Offset::UNKNOWN), |state| (state.epoch, state.current_txn_first_offset))
            })
        };
        let (epoch, first_offset) = state_of_producer(partition.unlocked().await);
        if epoch >= 0 && producer_epoch != epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        let producer_ids = BTreeSet::from([producer_id]);
        let written = timeout(MARKER_TIMEOUT, self.replicate_markers(partition.key, &producer_ids)).await;
        written.unwrap_or(Err(ErrorCode::RequestTimedOut))?;
        let is_open = first_offset >= 0 && state_of_producer(partition.unlocked().await).1 == first_offset;
        if is_open { Err(ErrorCode::ConcurrentTransactions) } else { Ok(()) }
    }

    async fn watch_ended_transactions(self: Arc<Self>) {
        let mut images = self.partitions.controller.subscribe();
        let mut seen = Offset::UNKNOWN;
        let mut rescan_at = Instant::now();
        loop {
            let image = images.borrow_and_update().clone();
            // A new leader epoch needs new reports, even from the same leader, and a new leader may lack markers.
            if image.partitions_version() > seen || Instant::now() >= rescan_at {
                (seen, rescan_at) = (Offset::UNKNOWN, Instant::now() + RESCAN_INTERVAL);
            }
            for ended in image.ended_transactions_after(seen) {
                for key in ended.partitions.iter().filter(|key| self.leads(&image, **key)) {
                    self.queue_markers(*key, Some(ended.producer.id));
                }
            }
            seen = image.offset();
            let has_ended = image.ended_transactions_after(Offset::UNKNOWN).next().is_some();
            drop(image);
            tokio::select! {
                biased;
                changed = images.changed() => if changed.is_err() { return },
                () = async { sleep_until(rescan_at).await }, if has_ended => {}
            }
        }
    }

    fn leads(&self, image: &Image, key: PartitionKey) -> bool {
        let node_id = self.partitions.settings.node_id();
        image.partition(key.topic_id, key.index).is_some_and(|metadata| metadata.leader == node_id)
    }

    /// Passes a producer ID to a partition's task, and starts that task if necessary.
    fn queue_markers(self: &Arc<Self>, key: PartitionKey, producer_id: Option<i64>) {
        let mut queued = self.queued.lock();
        if let Some(producer_ids) = queued.get_mut(&key) {
            producer_ids.extend(producer_id);
            return;
        }
        queued.insert(key, BTreeSet::new());
        drop(queued);
        let task = self.clone().run_partition(key, producer_id.into_iter().collect());
        self.stop.spawn(&*self.partitions.env.tasks, Box::pin(task));
    }

    /// Writes one partition's markers until none are queued. It retries for as long as this broker is the leader.
    async fn run_partition(self: Arc<Self>, key: PartitionKey, mut producer_ids: BTreeSet<i64>) {
        let mut backoff = INITIAL_RETRY_BACKOFF;
        loop {
            producer_ids.extend(self.queued.lock().get_mut(&key).map(std::mem::take).unwrap_or_default());
            match self.replicate_markers(key, &producer_ids).await {
                Ok(markers) => self.queue_reports(markers),
                Err(error) if self.leads(&self.partitions.controller.image(), key) => {
                    debug!(?key, ?backoff, error = error.name(), "cannot write transaction markers; retrying");
                    sleep(backoff).await;
                    backoff = MAX_RETRY_BACKOFF.min(2 * backoff);
                    continue;
                }
                Err(_) => {}
            }
            let Some(next) = self.take_queued(key) else { return };
            (producer_ids, backoff) = (next, INITIAL_RETRY_BACKOFF);
        }
    }

    /// Writes the due markers of `producer_ids` to a partition, and returns their reports once they are replicated.
    async fn replicate_markers(
        self: &Arc<Self>,
        key: PartitionKey,
        producer_ids: &BTreeSet<i64>,
    ) -> Result<Vec<ReplicatedMarker>, ErrorCode> {
        let mut confirmed_epoch: Option<LeaderEpoch> = None;
        loop {
            self.partitions.wait_for_descriptors(Instant::now() + MARKER_TIMEOUT).await.map_err(|e| e.code())?;
            let writer = self.clone();
            let mut producer_ids = producer_ids.clone();
            let write = move || -> Result<_, ErrorCode> {
                let partitions = &writer.partitions;
                let image = partitions.controller.image();
                let now_ms = partitions.env.clock.latest_wall_ms();
                let topic = image.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
                let partition = partitions.get_leader(topic, key.index)?;
                let accounts = writer.admit_markers(&partition, &image, &mut producer_ids);
                let latest_image = || partitions.controller.image();
                let written = partition.write_markers(&latest_image, &producer_ids, confirmed_epoch, now_ms);
                for (producer_id, account) in accounts {
                    partition.with_log(|log| log.charge_producer(producer_id, account));
                }
                Ok((partition, written))
            };
            // The reference to the partition prevents its eviction until the markers are replicated.
            let (partition, written) = blocking_on(&*self.partitions.env.tasks, Pool::LogIo, write)
                .await
                .ok_or(ErrorCode::KafkaStorageError)??;
            match written {
                Ok(WrittenMarkers { markers, ack }) => {
                    if let Some(ack) = ack {
                        ack.await.map_err(|_| ErrorCode::NotLeaderOrFollower)?.map_err(|e| e.code())?;
                    }
                    return Ok(markers);
                }
                Err(e @ ProduceError::UnexplainedTransaction) if confirmed_epoch.is_none() => {
                    confirmed_epoch = Some(partition.offsets().leader_epoch);
                    if !self.partitions.transactions.confirm_image().await {
                        return Err(e.code());
                    }
                }
                Err(e) => return Err(e.code()),
            }
        }
    }

    /// Keeps the `producer_ids` whose markers may be written, and returns the accounts for the state that they create.
    ///
    /// A marker for a producer without records in the partition creates producer state, so it waits while the owner's
    /// budget is used up. No consumer waits for such a marker.
    fn admit_markers(
        &self,
        partition: &Partition,
        image: &Image,
        producer_ids: &mut BTreeSet<i64>,
    ) -> Vec<(i64, ProducerAccount)> {
        let mut accounts = Vec::new();
        producer_ids.retain(|&producer_id| {
            let is_new = partition.with_producers(|producers| producers.get(producer_id).is_none())
                && due_markers(image, partition.key, producer_id, -1).next().is_some();
            let Some(state) = image.transactional_id_of(producer_id).filter(|_| is_new) else { return true };
            let Ok(account) = self.budget.admit(&state.owner().into(), partition.topic.as_str()) else {
                return false;
            };
            accounts.push((producer_id, account));
            true
        });
        accounts
    }

    /// Queues reports. Of two reports for one marker, the one with the later leader epoch is kept.
    fn queue_reports(&self, markers: Vec<ReplicatedMarker>) {
        let mut replicated = self.replicated.lock();
        for marker in markers {
            let key = PartitionKey { topic_id: marker.topic_id, index: marker.partition };
            let queued = replicated.entry((marker.producer_id, marker.sequence, key)).or_insert(marker);
            queued.leader_epoch = queued.leader_epoch.max(marker.leader_epoch);
        }
        self.has_replicated.notify_one();
    }

    fn take_reports(&self) -> Vec<ReplicatedMarker> {
        let mut replicated = self.replicated.lock();
        std::iter::from_fn(|| replicated.pop_first()).take(MAX_MARKERS_PER_REPORT).map(|(_, marker)| marker).collect()
    }

    /// Takes a partition's queued producer IDs. If there are none, returns `None`, and the partition's task must exit.
    fn take_queued(&self, key: PartitionKey) -> Option<BTreeSet<i64>> {
        let mut queued = self.queued.lock();
        let producer_ids = queued.get_mut(&key).map(std::mem::take).filter(|producer_ids| !producer_ids.is_empty());
        if producer_ids.is_none() {
            queued.remove(&key);
        }
        producer_ids
    }

    /// Sends the queued reports, and repeats each until the controller has handled it.
    async fn report_markers(self: Arc<Self>) {
        let mut backoff = INITIAL_RETRY_BACKOFF;
        loop {
            let markers = self.take_reports();
            if markers.is_empty() {
                self.has_replicated.notified().await;
                continue;
            }
            // The report shares no request with other operations, which the controller rejects if its disk is full.
            let operations = vec![TransactionOperation::ReportMarkers(markers.clone())];
            let result =
                timeout(MARKER_TIMEOUT, self.partitions.controller.transactions(Transactions::new(operations))).await;
            if matches!(&result, Ok(Ok(results)) if results.iter().all(Result::is_ok)) {
                backoff = INITIAL_RETRY_BACKOFF;
                continue;
            }
            debug!(?result, ?backoff, "cannot report replicated transaction markers to the controller; retrying");
            self.queue_reports(markers);
            sleep(backoff).await;
            backoff = MAX_RETRY_BACKOFF.min(2 * backoff);
        }
    }
}
