//! The transaction markers of one partition: which are due, and which must not be deleted yet
//! (`docs/decisions/transactions.md`).
//!
//! Every decision uses the latest metadata image, read under the state lock. A transaction therefore cannot end and get
//! its marker between the verification of a batch and its append.

use std::collections::{BTreeMap, BTreeSet};

use chronik_coordinator::transaction::{Marker, Resolution, due_markers, resolve_unexplained, verify};
use chronik_metadata::Image;
use chronik_metadata::image::Producer;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::marker::{self, MarkerType};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionKey};
use tracing::{error, warn};

use super::durable_log::{Batches, DurableLog};
use super::role::ReplicaRole;
use super::{ProduceError, ProducerChecks};

/// What a replica remembers about its markers while its log is open.
#[derive(Default)]
pub(super) struct MarkerState {
    /// The leader epoch in which every open transaction in the log was explained by the image or resolved.
    checked_epoch: Option<LeaderEpoch>,
    /// The offsets of the markers that this replica wrote and that may be unreported, by producer ID and sequence
    /// number.
    offsets: BTreeMap<(i64, i32), Offset>,
    /// The last result of [`MarkerState::limit_deletion`].
    deletion_limit: Option<Offset>,
}

/// Proof that a replica may append transactional batches and markers according to an image.
pub(super) struct TransactionLead<'a> {
    image: &'a Image,
    epoch: LeaderEpoch,
}

impl<'a> TransactionLead<'a> {
    pub(super) fn check(image: &'a Image, log: &DurableLog, role: &ReplicaRole) -> Result<Self, ProduceError> {
        if log.log_dir().has_failed() {
            return Err(ProduceError::DirectoryFailed);
        }
        // An image of a later leader epoch omits the markers that another leader has reported, which this log may lack.
        let metadata = image.partition(log.key().topic_id, log.key().index).ok_or(ProduceError::Deleted)?;
        if !role.is_leader() || metadata.leader_epoch != role.epoch() {
            return Err(ProduceError::NotLeader);
        }
        if log.has_unreliable_transactions() {
            return Err(ProduceError::Repairing);
        }
        Ok(TransactionLead { image, epoch: role.epoch() })
    }
}

impl MarkerState {
    /// Checks that a transactional batch belongs to an open transaction that includes this partition, and writes the
    /// markers of the producer's earlier transactions.
    pub(super) fn prepare_batch(
        &mut self,
        log: &mut DurableLog,
        role: &ReplicaRole,
        header: &BatchHeader,
        checks: &ProducerChecks<'_>,
        now_ms: i64,
    ) -> Result<(), ProduceError> {
        let transaction = checks.transaction.ok_or(ProduceError::NoTransactionalId)?;
        let image = (transaction.latest_image)();
        let lead = TransactionLead::check(&image, log, role)?;
        let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
        verify(&image, &transaction.transactional_id, producer, log.key()).map_err(ProduceError::Transaction)?;

        // A marker creates the producer's state, after which the batch is not charged for it.
        let is_new = log.producers().get(producer.id).is_none()
            && due_markers(&image, log.key(), producer.id, -1).next().is_some();
        let account = is_new.then(checks.admit).transpose().map_err(ProduceError::TooManyProducers)?;
        self.write_for(log, &lead, producer.id, false, now_ms)?;
        if let Some(account) = account {
            log.charge_producer(producer.id, account);
        }
        Ok(())
    }

    /// Writes the due markers of `producer_ids`, and once per leader epoch those of all open transactions.
    pub(super) fn write_due(
        &mut self,
        log: &mut DurableLog,
        lead: &TransactionLead<'_>,
        producer_ids: &BTreeSet<i64>,
        is_confirmed: bool,
        now_ms: i64,
    ) -> Result<(), ProduceError> {
        assert!(self.checked_epoch <= Some(lead.epoch), "the leader epoch of {:?} has decreased", log.name());
        self.offsets.retain(|(id, sequence), _| awaited(lead.image, log.key(), *id).any(|next| next == *sequence));
        let mut to_check = producer_ids.clone();
        if !self.is_checked_in(lead.epoch) {
            let open = log.producers().iter().filter(|(_, producer)| producer.current_txn_first_offset >= 0);
            to_check.extend(open.map(|(producer_id, _)| producer_id));
        }

        let mut result = Ok(());
        for producer_id in to_check {
            match self.write_for(log, lead, producer_id, is_confirmed, now_ms) {
                // This concerns one producer, so the markers of the remaining ones are still written.
                Err(ProduceError::UnexplainedTransaction) => result = Err(ProduceError::UnexplainedTransaction),
                written => written?,
            }
        }
        if result.is_ok() {
            self.checked_epoch = Some(lead.epoch);
        }
        result
    }

    /// Returns whether the open transactions were compared with the image in `epoch`.
    pub(super) fn is_checked_in(&self, epoch: LeaderEpoch) -> bool {
        self.checked_epoch == Some(epoch)
    }

    /// Requires a new comparison with the image, because the log's transactions may have changed.
    pub(super) fn forget_check(&mut self) {
        self.checked_epoch = None;
    }

    pub(super) fn deletion_limit(&self) -> Offset {
        self.deletion_limit.unwrap_or(Offset::MAX)
    }

    /// Sets the deletion limit to the first unreported marker, or else to `high_watermark`, and returns it.
    pub(super) fn limit_deletion(&mut self, log: &DurableLog, image: &Image, high_watermark: Offset) -> Offset {
        let mut limit = high_watermark;
        // A log with an unreliable state reports no markers, and only deletion removes a range that cannot be repaired.
        if image.ended_transactions_after(Offset::UNKNOWN).next().is_some() && !log.has_unreliable_transactions() {
            let producers = log.producers();
            for (id, _) in producers.iter().filter(|(_, producer)| producer.coordinator_epoch >= 0) {
                for sequence in awaited(image, log.key(), id).filter(|next| !producers.is_marker_due(id, *next)) {
                    // The offset is unknown if another leader wrote the marker or the log was reopened.
                    limit = limit.min(self.offsets.get(&(id, sequence)).copied().unwrap_or(Offset(0)));
                }
            }
        }
        self.deletion_limit = Some(limit);
        limit
    }

    /// Resolves a producer's open transaction if the image does not explain it, and then writes its due markers.
    fn write_for(
        &mut self,
        log: &mut DurableLog,
        lead: &TransactionLead<'_>,
        id: i64,
        is_confirmed: bool,
        now_ms: i64,
    ) -> Result<(), ProduceError> {
        let key = log.key();
        let open = log.producers().get(id).filter(|producer| producer.current_txn_first_offset >= 0);
        if let Some((epoch, first_offset)) = open.map(|open| (open.epoch, open.current_txn_first_offset))
            && let Some(resolution) = resolve_unexplained(lead.image, key, Producer { id, epoch }, last_marker(log, id))
        {
            if !is_confirmed {
                return Err(ProduceError::UnexplainedTransaction);
            }
            let (Resolution::Retained(marker) | Resolution::Unknown(marker)) = resolution;
            log.append(to_batch(marker), lead.epoch, now_ms)?;
            report_resolution(log, resolution, first_offset);
        }

        let last = if is_injected(Fault::StaleMarkerAccepted) { -1 } else { last_marker(log, id) };
        for marker in due_markers(lead.image, key, id, last) {
            let offset = log.append(to_batch(marker), lead.epoch, now_ms)?;
            self.offsets.insert((id, marker.sequence), offset);
        }
        Ok(())
    }
}

/// Returns the sequence numbers of a producer's markers that the controller is waiting for.
pub(super) fn awaited(image: &Image, key: PartitionKey, producer_id: i64) -> impl Iterator<Item = i32> {
    image.ended_transactions_of(producer_id).filter(move |ended| ended.awaits_marker(key)).map(|ended| ended.sequence)
}

/// Returns the sequence number of a producer's last marker in the log, or -1.
fn last_marker(log: &DurableLog, producer_id: i64) -> i32 {
    log.producers().get(producer_id).map_or(-1, |producer| producer.coordinator_epoch)
}

fn to_batch(marker: Marker) -> Batches<'static> {
    Batches::Marker(marker::Marker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        marker_type: if marker.is_commit { MarkerType::Commit } else { MarkerType::Abort },
        coordinator_epoch: marker.sequence,
    })
}

fn report_resolution(log: &DurableLog, resolution: Resolution, first_offset: Offset) {
    let (topic, partition) = log.name();
    match resolution {
        Resolution::Retained(Marker { producer, is_commit, .. }) => {
            warn!(%topic, %partition, producer_id = producer.id, %first_offset, is_commit,
                "wrote the marker of a transaction again, because this replica's log had lost it");
        }
        Resolution::Unknown(Marker { producer, .. }) => {
            log.log_dir().metrics().unexplained_transactions.inc();
            error!(%topic, %partition, producer_id = producer.id, %first_offset,
                "aborted an open transaction whose outcome the metadata does not have, because a marker or metadata \
                 was lost; if it was committed, its records in this partition are lost");
        }
    }
}
