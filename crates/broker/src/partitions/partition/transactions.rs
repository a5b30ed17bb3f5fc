//! The transactions of one partition: verifies transactional batches, writes markers and publishes the last stable
//! offset (decision 0052).
//!
//! Every decision uses the latest metadata image, read under the state lock. A transaction therefore cannot end and get
//! its marker between the verification of a batch and its append.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_coordinator::transaction::{Marker, Resolution, due_markers, resolve_unexplained, verify};
use chronik_metadata::Image;
use chronik_metadata::image::Producer;
use chronik_metadata::request::ReplicatedMarker;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::marker::{self, MarkerType};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_replication::Acks;
use chronik_storage::Log;
use tokio::sync::oneshot;
use tracing::{error, warn};

use super::delayed_produces::AckResult;
use super::{Partition, ProduceError, ProducerChecks, State};

/// The size in bytes of the record in a marker.
const MARKER_RECORD_BYTES: usize = 17;

/// The transaction that a Produce request claims for its transactional batches.
#[derive(Clone)]
pub(crate) struct Transaction {
    pub(crate) transactional_id: Arc<str>,
    /// Whether the producer uses transaction version 2 (KIP-890 part 2).
    pub(crate) is_version_2: bool,
    pub(crate) latest_image: Arc<dyn Fn() -> Arc<Image> + Send + Sync>,
}

/// The markers in a leader's log that the controller is waiting for.
pub(crate) struct WrittenMarkers {
    pub(crate) markers: Vec<ReplicatedMarker>,
    /// Receiver that completes when the markers are below the high watermark. `None` if they already are.
    pub(crate) ack: Option<oneshot::Receiver<AckResult>>,
}

/// What a replica remembers about its markers while its log is open.
#[derive(Default)]
pub(super) struct MarkerState {
    /// The leader epoch in which every open transaction in the log was explained by the image or resolved.
    pub(super) checked_epoch: Option<LeaderEpoch>,
    /// The offsets of the markers that this replica wrote and that may be unreported, by producer ID and sequence
    /// number.
    offsets: BTreeMap<(i64, i32), Offset>,
    /// The last result of [`Partition::limit_deletion`].
    pub(super) deletion_limit: Option<Offset>,
}

/// Returns the value of `Partition::first_unstable` for a log.
pub(super) fn first_unstable(log: &Log, high_watermark: Offset) -> Offset {
    let last_stable = log.last_stable_offset(high_watermark);
    let is_held = last_stable < high_watermark && !is_injected(Fault::StableOffsetPassesOpenTransaction);
    if is_held { last_stable } else { Offset::MAX }
}

impl State {
    /// Returns the sequence number of a producer's last marker in the log, or -1.
    fn last_marker(&self, producer_id: i64) -> i32 {
        self.log.producers().get(producer_id).map_or(-1, |producer| producer.coordinator_epoch)
    }
}

impl Partition {
    /// Checks that a transactional batch belongs to an open transaction that includes this partition, and writes the
    /// markers of the producer's earlier transactions.
    pub(super) fn prepare_transactional_append(
        &self,
        state: &mut State,
        header: &BatchHeader,
        checks: &ProducerChecks<'_>,
        now_ms: i64,
    ) -> Result<(), ProduceError> {
        let transaction = checks.transaction.ok_or(ProduceError::NoTransactionalId)?;
        let image = (transaction.latest_image)();
        self.check_leads_transactions(state, &image)?;
        let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
        verify(&image, &transaction.transactional_id, producer, self.key).map_err(ProduceError::Transaction)?;
        // A marker creates the producer's state, after which the batch is not charged for it.
        let is_new = state.log.producers().get(producer.id).is_none()
            && due_markers(&image, self.key, producer.id, -1).next().is_some();
        let account = is_new.then(checks.admit).transpose().map_err(ProduceError::TooManyProducers)?;
        self.write_markers_of(state, &image, producer.id, false, now_ms)?;
        if let Some(account) = account {
            state.log.charge_producer(producer.id, account);
        }
        Ok(())
    }

    /// Writes the due markers of `producer_ids`, even if the disk is low on space or the ISR is too small, and starts
    /// to flush them. Also resolves the open transactions that the image does not explain, if the image was confirmed
    /// as current while this broker led the partition in `confirmed_epoch`. Blocks the calling thread.
    pub(crate) fn write_markers(
        self: &Arc<Self>,
        latest_image: &dyn Fn() -> Arc<Image>,
        producer_ids: &BTreeSet<i64>,
        confirmed_epoch: Option<LeaderEpoch>,
        now_ms: i64,
    ) -> Result<WrittenMarkers, ProduceError> {
        let mut state = self.state.lock();
        let image = latest_image();
        let leader_epoch = state.role.epoch();
        self.check_leads_transactions(&state, &image)?;
        let awaited = |producer_id: i64| {
            let ended = image.ended_transactions_of(producer_id);
            ended.filter(|ended| ended.awaits_marker(self.key)).map(|ended| ended.sequence)
        };
        state.markers.offsets.retain(|(producer_id, sequence), _| awaited(*producer_id).any(|next| next == *sequence));
        let mut to_check = producer_ids.clone();
        if state.markers.checked_epoch != Some(leader_epoch) {
            let open = state.log.producers().iter().filter(|(_, producer)| producer.current_txn_first_offset >= 0);
            to_check.extend(open.map(|(producer_id, _)| producer_id));
        }
        let is_confirmed = confirmed_epoch == Some(leader_epoch);
        let mut failure = None;
        for producer_id in to_check {
            match self.write_markers_of(&mut state, &image, producer_id, is_confirmed, now_ms) {
                Ok(()) => {}
                // This concerns one producer, so the markers of the remaining ones are still written.
                Err(ProduceError::UnexplainedTransaction) => failure = Some(ProduceError::UnexplainedTransaction),
                Err(e) => {
                    failure = Some(e);
                    break;
                }
            }
        }
        // The log end offset also covers the markers that an earlier leader or a produce request has written.
        let end = state.log.log_end_offset();
        if let Some(e) = failure {
            self.schedule_ack(&mut state, end, Acks::None);
            return Err(e);
        }
        state.markers.checked_epoch = Some(leader_epoch);
        let topic_id = self.key.topic_id;
        let partition = self.key.index;
        let mut markers = Vec::new();
        for &producer_id in producer_ids {
            let report = |sequence| ReplicatedMarker { topic_id, partition, leader_epoch, producer_id, sequence };
            markers.extend(awaited(producer_id).map(report));
        }
        Ok(WrittenMarkers { markers, ack: self.schedule_ack(&mut state, end, Acks::All) })
    }

    /// Returns whether this is a leader with open transactions that [`Partition::write_markers`] has not compared with
    /// the image in this leader epoch.
    pub(crate) fn has_unchecked_transactions(&self) -> bool {
        let state = self.state.lock();
        state.log.producers().has_open_transactions()
            && state.role.is_leader()
            && state.markers.checked_epoch != Some(state.role.epoch())
    }

    /// Checks that this replica may append transactional batches and markers according to `image`.
    fn check_leads_transactions(&self, state: &State, image: &Image) -> Result<(), ProduceError> {
        if let Some(rejection) = &state.rejection {
            return Err(rejection.clone());
        }
        if self.dir.has_failed() {
            return Err(ProduceError::DirectoryFailed);
        }
        // An image of a later leader epoch omits the markers that another leader has reported, which this log may lack.
        let metadata = image.partition(self.key.topic_id, self.key.index).ok_or(ProduceError::Deleted)?;
        if !state.role.is_leader() || metadata.leader_epoch != state.role.epoch() {
            return Err(ProduceError::NotLeader);
        }
        if state.log.has_unreliable_transactions() || state.repair.lacks_producer_state(&state.log) {
            return Err(ProduceError::Repairing);
        }
        Ok(())
    }

    /// Resolves a producer's open transaction if the image does not explain it, and then writes its due markers.
    fn write_markers_of(
        &self,
        state: &mut State,
        image: &Image,
        producer_id: i64,
        is_confirmed: bool,
        now_ms: i64,
    ) -> Result<(), ProduceError> {
        let open = state.log.producers().get(producer_id).filter(|producer| producer.current_txn_first_offset >= 0);
        if let Some((epoch, first_offset)) = open.map(|open| (open.epoch, open.current_txn_first_offset))
            && let Some(resolution) = resolve_unexplained(
                image,
                self.key,
                Producer { id: producer_id, epoch },
                state.last_marker(producer_id),
            )
        {
            if !is_confirmed {
                return Err(ProduceError::UnexplainedTransaction);
            }
            let (Resolution::Retained(marker) | Resolution::Unknown(marker)) = resolution;
            self.append_marker(state, marker, now_ms)?;
            self.report_resolution(resolution, first_offset);
        }
        let last_marker = if is_injected(Fault::StaleMarkerAccepted) { -1 } else { state.last_marker(producer_id) };
        for marker in due_markers(image, self.key, producer_id, last_marker) {
            let offset = self.append_marker(state, marker, now_ms)?;
            state.markers.offsets.insert((producer_id, marker.sequence), offset);
        }
        Ok(())
    }

    fn report_resolution(&self, resolution: Resolution, first_offset: Offset) {
        let topic = &self.topic;
        let partition = self.key.index;
        match resolution {
            Resolution::Retained(Marker { producer, is_commit, .. }) => {
                warn!(%topic, %partition, producer_id = producer.id, %first_offset, is_commit,
                    "wrote the marker of a transaction again, because this replica's log had lost it");
            }
            Resolution::Unknown(Marker { producer, .. }) => {
                self.metrics.unexplained_transactions.inc();
                error!(%topic, %partition, producer_id = producer.id, %first_offset,
                    "aborted an open transaction whose outcome the metadata does not have, because a marker or \
                     metadata was lost; if it was committed, its records in this partition are lost");
            }
        }
    }

    fn append_marker(&self, state: &mut State, marker: Marker, now_ms: i64) -> Result<Offset, ProduceError> {
        self.mark_unclean(state)?;
        let marker = marker::Marker {
            producer_id: marker.producer.id,
            producer_epoch: marker.producer.epoch,
            marker_type: if marker.is_commit { MarkerType::Commit } else { MarkerType::Abort },
            coordinator_epoch: marker.sequence,
        };
        let appended = state.log.append_marker(marker, state.role.epoch(), now_ms);
        let offset = appended.map_err(|e| self.handle_append_error(state, e))?;
        self.on_leader_append(state, offset, HEADER_LEN + MARKER_RECORD_BYTES, now_ms);
        Ok(offset)
    }

    /// Returns the committed offset below which the log has no unreported marker, and limits retention to it.
    ///
    /// A replica that started its log after such a marker would write it again as the leader, and so end the producer's
    /// next transaction.
    pub(crate) fn limit_deletion(&self, latest_image: &dyn Fn() -> Arc<Image>) -> Offset {
        let mut state = self.state.lock();
        let image = latest_image();
        let mut limit = state.role.high_watermark();
        // A log with an unreliable state reports no markers, and only deletion removes a range that cannot be repaired.
        if image.ended_transactions_after(Offset::UNKNOWN).next().is_some() && !state.log.has_unreliable_transactions()
        {
            let producers = state.log.producers();
            for (producer_id, _) in producers.iter().filter(|(_, producer)| producer.coordinator_epoch >= 0) {
                for ended in image.ended_transactions_of(producer_id) {
                    if ended.awaits_marker(self.key) && !producers.is_marker_due(producer_id, ended.sequence) {
                        // The offset is unknown if another leader wrote the marker or the log was reopened.
                        let offset = state.markers.offsets.get(&(producer_id, ended.sequence));
                        limit = limit.min(offset.copied().unwrap_or(Offset(0)));
                    }
                }
            }
        }
        state.markers.deletion_limit = Some(limit);
        limit
    }

    /// Publishes the last stable offset after a change of the log other than an append, and wakes the waiting fetches
    /// if it has changed.
    pub(super) fn publish_last_stable(&self, state: &State) {
        let first_unstable = first_unstable(&state.log, state.role.high_watermark());
        if self.first_unstable.swap(first_unstable, Ordering::AcqRel) != first_unstable {
            self.watches.notify();
        }
    }

    /// Reports the last stable offset as unknown until [`Partition::publish_last_stable`]. Call this before a change
    /// that can reopen a transaction below the high watermark.
    pub(super) fn withdraw_last_stable(&self) {
        self.first_unstable.store(Offset::UNKNOWN, Ordering::Release);
    }
}
