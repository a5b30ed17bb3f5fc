//! The one sequence by which records enter a partition: check, mark unclean, write, publish, schedule durability.
//!
//! | [`AppendOrigin`] | Offsets | Leader epoch | Checks |
//! |---|---|---|---|
//! | `Client` | assigned | local | free space, ISR, write state, transaction, sequence |
//! | `Marker` | assigned | local | transaction |
//! | `Copied` | kept | local | free space, ISR, write state, expected log end |
//! | `Replicated` | kept | kept | follower epoch, offset order |

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use chronik_config::WriteState;
use chronik_metadata::Image;
use chronik_metadata::request::ReplicatedMarker;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionKey};
use chronik_protocol::validate::ValidatedBatch;
use chronik_replication::{Acks, Consequence, LeaderOffsets};
use chronik_storage::SequenceCheck;
use chronik_storage::producers::ProducerAccount;
use tokio::sync::oneshot;

use super::delayed_produces::AckResult;
use super::durable_log::{Batches, DurableLog};
use super::marker_state::{TransactionLead, awaited};
use super::role::ReplicaRole;
use super::{Partition, ProduceError, State};
use crate::limits::budget::OverBudget;

/// The records of an append, by where they come from.
#[derive(Clone, Copy)]
pub(crate) enum AppendOrigin<'a> {
    /// A produced batch. The due markers of its producer are written before it.
    Client(&'a ValidatedBatch, ProducerChecks<'a>),
    /// The markers of [`Partition::write_markers`].
    Marker { image: &'a Image, producer_ids: &'a BTreeSet<i64>, is_confirmed: bool },
    /// Valid and contiguous batches from another log. They must start at the log end offset, so that a repeated request
    /// cannot write duplicates.
    Copied(&'a [(BatchHeader, Bytes)]),
    /// The batches and the confirmed offsets of [`Partition::apply_leader_response`].
    Replicated(&'a [u8], LeaderOffsets),
}

/// The checks of a batch's producer that depend on the request. The default admits any producer and no transaction.
#[derive(Clone, Copy)]
pub(crate) struct ProducerChecks<'a> {
    /// The function that is called if the batch would add a producer ID to the partition's state.
    pub(crate) admit: &'a (dyn Fn() -> Result<ProducerAccount, OverBudget> + Sync),
    pub(crate) transaction: Option<&'a Transaction>,
    /// The earliest that the wall-clock time can be, which decides whether the producer has expired
    /// (`docs/decisions/metadata.md`). By default, no producer has expired.
    pub(crate) earliest_ms: i64,
}

impl Default for ProducerChecks<'_> {
    fn default() -> Self {
        ProducerChecks { admit: &|| Ok(ProducerAccount::default()), transaction: None, earliest_ms: i64::MIN }
    }
}

/// The result of a successful append.
pub(crate) struct Appended {
    pub(crate) base_offset: Offset,
    /// The append time in milliseconds, or -1 if the topic uses `CreateTime`.
    pub(crate) log_append_time_ms: i64,
    pub(crate) log_start_offset: Offset,
    /// Receiver that completes when the records meet the requested `acks` or the produce fails. `None` if they already
    /// meet it.
    pub(crate) ack: Option<oneshot::Receiver<AckResult>>,
}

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

/// Where the records of an append are in the log. For a duplicate, these are the values of the original.
struct Written {
    base_offset: Offset,
    end: Offset,
    log_append_time_ms: i64,
}

impl Partition {
    /// Appends the `Client` or `Copied` batches of a request without waiting for a flush or for replication. Await
    /// [`Appended::ack`] for the acknowledgment. After an error, some of the batches may have been appended.
    pub(crate) fn append(
        self: &Arc<Self>,
        origin: AppendOrigin<'_>,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, ProduceError> {
        self.log_dir.data_dir().health().check_writable()?;
        self.append_locked(&mut self.state.lock(), origin, acks, now_ms)
    }

    /// Appends a client's batch on an async thread. Returns [`ProduceError::WouldBlock`] instead of creating or
    /// flushing a file. The markers before the batch may then have been written.
    pub(crate) async fn try_append(
        self: &Arc<Self>,
        batch: &ValidatedBatch,
        checks: ProducerChecks<'_>,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, ProduceError> {
        // The first append marks the log as unclean.
        if self.published.appended_bytes() == 0 {
            return Err(ProduceError::WouldBlock);
        }
        self.log_dir.data_dir().health().check_writable()?;
        let append = |state: &mut State| {
            // The estimate finds most rolls before a new producer is counted against its budget.
            if state.log.starts_segment(&batch.header, (HEADER_LEN + batch.body.len()) as u64, now_ms) {
                return Err(ProduceError::WouldBlock);
            }
            state.log.allow_rolls(false);
            let appended = self.append_locked(state, AppendOrigin::Client(batch, checks), acks, now_ms);
            state.log.allow_rolls(true);
            appended
        };
        self.state.with(append).await
    }

    /// Returns whether an append of `bytes` that ends with the batch `header` is likely to create files or to wait for
    /// fsyncs. Such an append must not run on a thread that other partitions wait for (`docs/decisions/partitions.md`).
    pub(crate) fn is_slow_append(&self, header: &BatchHeader, bytes: usize, now_ms: i64) -> bool {
        // The first append marks the log as unclean. It may be running and hold the lock.
        self.published.appended_bytes() == 0 || self.state.lock().log.starts_segment(header, bytes as u64, now_ms)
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
        let is_confirmed = confirmed_epoch == Some(leader_epoch);
        let origin = AppendOrigin::Marker { image: &image, producer_ids, is_confirmed };
        let ack = self.append_locked(&mut state, origin, Acks::All, now_ms)?.ack;

        let PartitionKey { topic_id, index: partition } = self.key;
        let mut markers = Vec::new();
        for &producer_id in producer_ids {
            let report = |sequence| ReplicatedMarker { topic_id, partition, leader_epoch, producer_id, sequence };
            markers.extend(awaited(&image, self.key, producer_id).map(report));
        }
        Ok(WrittenMarkers { markers, ack })
    }

    /// Returns whether this is a leader with open transactions that [`Partition::write_markers`] has not compared with
    /// the image in this leader epoch.
    pub(crate) fn has_unchecked_transactions(&self) -> bool {
        let State { log, role, markers, .. } = &*self.state.lock();
        log.producers().has_open_transactions() && role.is_leader() && !markers.is_checked_in(role.epoch())
    }

    pub(super) fn append_locked(
        self: &Arc<Self>,
        state: &mut State,
        origin: AppendOrigin<'_>,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, ProduceError> {
        let end_before = state.log.log_end_offset();
        let written = state.check_and_write(origin, acks, now_ms);

        let State { log, role, .. } = &mut *state;
        // What was written before an error stays in the log. A follower instead flushes once per Fetch response.
        let has_grown = log.log_end_offset() > end_before && !log.is_failed();
        let needs_durability = role.is_leader() && (written.is_ok() || has_grown);
        if needs_durability {
            role.on_leader_append(log);
        }
        let appended = written.map(|Written { base_offset, end, log_append_time_ms }| {
            let ack = role.await_ack(log, acks, end);
            Appended { base_offset, log_append_time_ms, log_start_offset: log.log_start_offset(), ack }
        });

        self.publish(state);
        if needs_durability {
            self.make_durable(state);
        }
        appended
    }
}

impl State {
    fn check_and_write(&mut self, origin: AppendOrigin<'_>, acks: Acks, now_ms: i64) -> Result<Written, ProduceError> {
        let health = self.health();
        let State { log, role, markers, .. } = self;
        log.check_open()?;
        let base_offset = log.log_end_offset();
        match origin {
            AppendOrigin::Client(batch, checks) => {
                role.check_leads(acks)?;
                if log.config().write_state != WriteState::Writable {
                    return Err(ProduceError::Restoring);
                }
                if batch.header.has_producer_id() && health.requires(Consequence::RejectProducerIds) {
                    return Err(ProduceError::Repairing);
                }
                if batch.header.is_transactional() {
                    // As in Kafka, a retry is recognized as a duplicate only if it passes the verification.
                    markers.prepare_batch(log, role, &batch.header, &checks, now_ms)?;
                }
                return write_in_sequence(log, batch, &checks, role.epoch(), now_ms);
            }
            AppendOrigin::Marker { image, producer_ids, is_confirmed } => {
                let lead = TransactionLead::check(image, log, role)?;
                if health.requires(Consequence::RejectProducerIds) {
                    return Err(ProduceError::Repairing);
                }
                markers.write_due(log, &lead, producer_ids, is_confirmed, now_ms)?;
            }
            AppendOrigin::Copied(batches) => {
                role.check_leads(acks)?;
                if log.config().write_state != WriteState::Restoring {
                    return Err(ProduceError::NotRestoring);
                }
                if batches.first().is_none_or(|(first, _)| first.base_offset != base_offset) {
                    return Err(ProduceError::NotAtLogEnd(base_offset));
                }
                for (header, body) in batches {
                    log.append(Batches::Copied(header, body), role.epoch(), now_ms)?;
                }
            }
            AppendOrigin::Replicated(records, leader) => {
                role.check_epochs(records)?;
                write_replicated(log, role, records, leader, now_ms)?;
            }
        }
        // The log end offset also covers the markers that an earlier leader or a produce request has written.
        Ok(Written { base_offset, end: log.log_end_offset(), log_append_time_ms: -1 })
    }
}

/// Writes a client's batch if it is the next one of its producer, or finds the batch that it repeats.
fn write_in_sequence(
    log: &mut DurableLog,
    batch: &ValidatedBatch,
    checks: &ProducerChecks<'_>,
    epoch: LeaderEpoch,
    now_ms: i64,
) -> Result<Written, ProduceError> {
    let header = &batch.header;
    let sequence = match header.is_transactional() && checks.transaction.is_some_and(|claimed| claimed.is_version_2) {
        true => log.producers().check_version_2(header, checks.earliest_ms),
        false => log.producers().check(header, checks.earliest_ms),
    };
    let checks_sequence = !is_injected(Fault::ProducersUnknownToNewLeader) || log.latest_epoch() == epoch;
    if checks_sequence
        && let SequenceCheck::Duplicate { base_offset, timestamp } = sequence.map_err(ProduceError::Sequence)?
    {
        let end = base_offset + i64::from(header.last_offset_delta) + 1;
        let log_append_time_ms = if batch.log_append_time_ms < 0 { -1 } else { timestamp };
        return Ok(Written { base_offset, end, log_append_time_ms });
    }

    let is_new = header.has_producer_id() && log.producers().get(header.producer_id).is_none();
    let account = is_new.then(checks.admit).transpose().map_err(ProduceError::TooManyProducers)?;
    let base_offset = log.append(Batches::Client(header, &batch.body), epoch, now_ms)?;
    if let Some(account) = account {
        log.charge_producer(header.producer_id, account);
    }
    Ok(Written { base_offset, end: log.log_end_offset(), log_append_time_ms: batch.log_append_time_ms })
}

/// Writes fetched batches, if there are any, and adopts the leader's offsets.
fn write_replicated(
    log: &mut DurableLog,
    role: &mut ReplicaRole,
    records: &[u8],
    leader: LeaderOffsets,
    now_ms: i64,
) -> Result<(), ProduceError> {
    if !records.is_empty() {
        let was_behind = log.log_end_offset() < leader.high_watermark;
        let appended = log.append(Batches::Replicated(records), role.epoch(), now_ms);
        // Recovery mistakes a compaction gap for a torn tail unless a producer snapshot follows it. The snapshot is
        // flushed with the records that let this replica join the ISR.
        if log.config().cleanup_policy.compact && was_behind && leader.high_watermark <= log.log_end_offset() {
            log.snapshot_producers();
        }
        appended?;
    }
    if let Some(log_start) = role.on_follower_append(log, leader) {
        log.advance_log_start(log_start);
    }
    Ok(())
}
