//! The rules of a read: which positions are valid, where it ends, and what accompanies its records.

use bytes::Bytes;
use chronik_protocol::batch::batch_headers;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_replication::Consequence;
use chronik_storage::{AbortedError, AbortedTransaction, BatchSlice, ReadError};

use super::PartitionReader;
use crate::context::log_limit::log_limited;
use crate::limits::time_slice::TimeSlice;
use crate::partitions::Offsets;

/// The number of times that a read of stable records is attempted if the log changes during it.
const MAX_READ_ATTEMPTS: usize = 3;
/// Number of bytes read per step while searching for the next non-empty batch.
const SCAN_BYTES: usize = 16 * 1024;

/// The offset at which a partition ends for a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    LogEnd,
    HighWatermark,
    LastStable,
}

/// The kind of client for which records are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    Consumer,
    Follower,
    /// A client that inspects the local log with the debugging replica ID (-2).
    Debug,
    /// A node that repairs corrupt records in its own log.
    Repair,
}

pub(crate) struct ReadRequest {
    pub(crate) requester: Requester,
    pub(crate) isolation: Isolation,
    pub(crate) offset: Offset,
    /// The client's current leader epoch, or -1.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The leader epoch of the client's record before `offset`, or -1.
    pub(crate) last_fetched_epoch: LeaderEpoch,
    pub(crate) max_bytes: usize,
    /// Whether the first batch is returned even if it exceeds `max_bytes` (KIP-74).
    pub(crate) at_least_one: bool,
    /// The maximum size of a [`Batches::File`], or `None` if the caller needs the batches in memory.
    pub(crate) max_file_bytes: Option<usize>,
}

pub(crate) struct ReadResult {
    /// The offsets against which the read was checked.
    pub(crate) offsets: Offsets,
    pub(crate) outcome: ReadOutcome,
}

pub(crate) enum ReadOutcome {
    Records {
        batches: Batches,
        /// For [`Isolation::LastStable`], the aborted transactions that overlap the batches (KIP-98).
        aborted: Vec<AbortedTransaction>,
        /// For a follower that may have missed removed tombstones, the leader's clean offset
        /// (`docs/decisions/compaction.md`).
        clean_offset: Option<Offset>,
    },
    /// The client's log is not a prefix of the local log, in which `epoch` ends at `end_offset` (KIP-595).
    Diverged {
        epoch: LeaderEpoch,
        end_offset: Offset,
    },
    OutOfRange,
}

/// Whole record batches, in memory or still in their segment file.
pub(crate) enum Batches {
    Memory(Bytes),
    File(BatchSlice),
}

impl Batches {
    pub(crate) fn none() -> Self {
        Batches::Memory(Bytes::new())
    }

    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Batches::Memory(bytes) => bytes.len(),
            Batches::File(slice) => slice.bytes.len,
        }
    }

    /// Returns the offset after the last batch, or `None` if there are no batches.
    pub(crate) fn next_offset(&self) -> Option<Offset> {
        match self {
            Batches::Memory(bytes) => batch_headers(bytes).last().map(|last| last.next_offset()),
            Batches::File(slice) => Some(slice.next_offset),
        }
    }
}

impl PartitionReader<'_> {
    /// Reads batches, starting with the one that contains the requested offset. Call [`Self::prepare`] first.
    pub(crate) async fn read(
        &self,
        request: &ReadRequest,
        time_slice: &mut TimeSlice,
    ) -> Result<ReadResult, ErrorCode> {
        let result = self.read_isolated(request, request.offset)?;
        // Compaction keeps empty batches to preserve producer sequence numbers. A consumer that repeatedly gets only
        // those may fail: librdkafka reports `MSG_SIZE_TOO_LARGE` after ten attempts.
        if request.requester == Requester::Consumer
            && let ReadOutcome::Records { batches: Batches::Memory(bytes), .. } = &result.outcome
            && !bytes.is_empty()
            && batch_headers(bytes).all(|header| header.records_count == 0)
            && let Some(offset) = self.next_record(request.offset, time_slice).await
            && (request.isolation != Isolation::LastStable || offset < result.offsets.last_stable)
        {
            return self.read_isolated(request, offset);
        }
        Ok(result)
    }

    /// Returns the base offset of the first non-empty batch at or after `from`, or `None` if there is none yet or the
    /// log cannot be read.
    async fn next_record(&self, mut from: Offset, time_slice: &mut TimeSlice) -> Option<Offset> {
        loop {
            let batches = self.source.read(from, SCAN_BYTES, true, self.offsets().high_watermark).ok()?;
            if let Some(found) = batch_headers(&batches).find(|header| header.records_count > 0) {
                return Some(found.base_offset);
            }
            from = batch_headers(&batches).last()?.next_offset();
            time_slice.yield_if_expired(&*self.partitions.env.clock).await;
        }
    }

    /// Reads like [`Self::read_once`], and adds the aborted transactions if the isolation requires them.
    fn read_isolated(&self, request: &ReadRequest, from: Offset) -> Result<ReadResult, ErrorCode> {
        let Some(replica) = self.replica().filter(|_| request.isolation == Isolation::LastStable) else {
            return self.read_once(request, from);
        };
        for _ in 0..MAX_READ_ATTEMPTS {
            let version = replica.reader().aborted_version();
            let mut result = self.read_once(request, from)?;
            let ReadOutcome::Records { batches, aborted, .. } = &mut result.outcome else { return Ok(result) };
            let Some(next) = batches.next_offset() else { return Ok(result) };
            match replica.reader().aborted_transactions(version, from..next) {
                Ok(overlapping) => {
                    *aborted = overlapping;
                    if is_injected(Fault::AbortedReadAfterLeaderChange) {
                        aborted.retain(|entry| self.read_epoch(entry.first_offset) == self.offsets().leader_epoch);
                    }
                    return Ok(result);
                }
                Err(AbortedError::Changed) => {}
                // As for corrupt records, the error is retriable unless no replica can supply the range.
                Err(AbortedError::Unreliable(_)) if !self.is_repairable(Offset(0)) && replica.has_corruption() => {
                    return Err(ErrorCode::CorruptMessage);
                }
                Err(AbortedError::Unreliable(_)) => {
                    self.partitions.notify_corruption();
                    break;
                }
            }
        }
        Err(ErrorCode::KafkaStorageError)
    }

    /// Reads starting at `from`, which is the requested offset, or a later one if only empty batches lie in between.
    fn read_once(&self, request: &ReadRequest, from: Offset) -> Result<ReadResult, ErrorCode> {
        self.check_epoch(request.leader_epoch)?;
        let offsets = self.offsets();
        if let Some(rejection) = self.check_position(request, offsets) {
            // Only the leader knows whether a position that a follower cannot serve is valid. The follower may be
            // behind, or may have deleted records on its own because its disk was full.
            if matches!(request.requester, Requester::Consumer | Requester::Follower)
                && let Some(follower) = self.replica().filter(|replica| !replica.is_leader())
                && request.offset >= offsets.log_start.min(follower.published().committed_start())
            {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            return rejection.map(|outcome| ReadResult { offsets, outcome });
        }

        let end = match request.isolation {
            Isolation::LogEnd => offsets.log_end,
            Isolation::HighWatermark => offsets.high_watermark,
            Isolation::LastStable => offsets.last_stable,
        };
        let mut batches = Batches::none();
        let mut clean_offset = None;
        if request.offset < end && (request.max_bytes > 0 || request.at_least_one) {
            let leader = self.replica().filter(|_| request.requester == Requester::Follower);
            let load_clean_offset = || leader.and_then(|leader| leader.published().clean_offset_for(from));
            clean_offset = load_clean_offset();
            batches = self.read_batches(request, from, end).map_err(|e| self.error_code(request, &e))?;
            // The clean offset must describe the log from which the records were read, so the follower has to retry.
            if load_clean_offset() != clean_offset {
                return Err(ErrorCode::KafkaStorageError);
            }
        }
        Ok(ReadResult { offsets, outcome: ReadOutcome::Records { batches, aborted: Vec::new(), clean_offset } })
    }

    /// Returns the reason why the client's position is not in this log, or `None` if it is.
    fn check_position(&self, request: &ReadRequest, offsets: Offsets) -> Option<Result<ReadOutcome, ErrorCode>> {
        if request.last_fetched_epoch >= 0 && !self.may_lag() {
            let (epoch, end_offset) = self.end_offset_for_epoch(request.last_fetched_epoch);
            if epoch < 0 {
                // A follower has records from an epoch that this replica does not know yet, and must keep them.
                let is_follower = request.requester == Requester::Follower;
                return Some(if is_follower {
                    Err(ErrorCode::UnknownLeaderEpoch)
                } else {
                    Ok(ReadOutcome::OutOfRange)
                });
            }
            if epoch < request.last_fetched_epoch || end_offset < request.offset {
                return Some(Ok(ReadOutcome::Diverged { epoch, end_offset }));
            }
        }
        // A repair needs an error at the log end offset, because an empty response does not show that this replica
        // lacks the records.
        let last_valid = offsets.log_end - i64::from(request.requester == Requester::Repair);
        (!(offsets.log_start..=last_valid).contains(&request.offset)).then_some(Ok(ReadOutcome::OutOfRange))
    }

    fn read_batches(&self, request: &ReadRequest, from: Offset, end: Offset) -> Result<Batches, ReadError> {
        match request.max_file_bytes.and_then(|limit| self.log()?.slice(from, request.max_bytes.min(limit), end)) {
            Some(slice) => Ok(Batches::File(slice)),
            None => self.source.read(from, request.max_bytes, request.at_least_one, end).map(Batches::Memory),
        }
    }

    fn is_repairable(&self, from: Offset) -> bool {
        self.replica().is_some_and(|replica| replica.health_at(from).requires(Consequence::RetryRead))
    }

    fn error_code(&self, request: &ReadRequest, error: &ReadError) -> ErrorCode {
        let offset = request.offset;
        let limiter = &self.partitions.env.log_limiter;
        match error {
            ReadError::Removed => ErrorCode::UnknownTopicOrPartition,
            ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            // With a retriable error, replicas that lack the same records would wait for each other.
            ReadError::Corrupt { .. } if matches!(request.requester, Requester::Debug | Requester::Repair) => {
                ErrorCode::CorruptMessage
            }
            // The records can be repaired from another replica, so the client gets a retriable error.
            ReadError::Corrupt { .. } if self.is_repairable(offset) => {
                self.partitions.notify_corruption();
                ErrorCode::KafkaStorageError
            }
            ReadError::Corrupt { .. } => {
                log_limited!(limiter, warn, self.key, partition = %self.key.index, %offset,
                    "fetch failed because it reached corrupt records: {error}");
                ErrorCode::CorruptMessage
            }
            _ => {
                log_limited!(limiter, warn, self.key, partition = %self.key.index, %offset,
                    "fetch failed to read the log: {error}");
                ErrorCode::KafkaStorageError
            }
        }
    }
}
