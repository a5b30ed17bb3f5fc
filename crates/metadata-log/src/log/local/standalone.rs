//! The metadata log writer of a standalone node. For each proposal it appends the entries, flushes once, publishes the
//! metadata image and responds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_env::fs::is_disk_full;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::{Image, Record, entry, timeline};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::{BrokerId, LeaderEpoch};
use chronik_raft::{MemberId, RestoredState};
use chronik_storage::{AppendError, Log};
use tokio::sync::mpsc;

use super::snapshots::{self, SnapshotId};
use super::{LogCommand, Reply, batch};
use crate::log::context::{LogContext, join_job};
use crate::log::raft::disk;
use crate::log::raft::quorum_state::QuorumState;
use crate::log::{NotCommitted, Proposal, ProposeError, TransferError};

/// The maximum size in bytes of a batch with several entries. It bounds how much must be read to get a single entry.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The failure reason if an I/O job never hands the log back.
const IO_JOB_LOST: &str = "an I/O thread was shut down while it was using the log";

/// The state that is handed to the Raft driver when a standalone node becomes the first quorum member.
pub(super) struct QuorumHandoff {
    pub member_id: MemberId,
    pub cx: LogContext,
    pub log: Box<Log>,
    pub restored: RestoredState,
}

pub(super) struct StandaloneWriter {
    cx: LogContext,
    node_id: BrokerId,
    epoch: LeaderEpoch,
    /// The log, or the reason that it has failed. A disk failure is permanent until the next restart.
    log: Result<Box<Log>, String>,
}

/// The result of writing a proposal to disk.
#[derive(Default)]
struct WriteResult {
    /// The number of the proposal's entries, counted from the first, that were written and flushed.
    committed: usize,
    /// The size of the appended batches, in bytes.
    bytes: u64,
    /// The error for the proposal's entries that were not made durable, if any.
    error: Option<ProposeError>,
    is_disk_full: bool,
    /// The error message of a permanent disk failure, if one occurred.
    failure: Option<String>,
}

impl StandaloneWriter {
    pub fn new(cx: LogContext, log: Box<Log>, node_id: BrokerId, epoch: LeaderEpoch) -> Self {
        StandaloneWriter { cx, node_id, epoch, log: Ok(log) }
    }

    /// Processes commands for a single-node metadata log until the node becomes part of a Raft quorum. Then returns the
    /// state that the Raft driver takes over. Returns `None` if the log is closed first.
    pub async fn run(mut self, inbox: &mut mpsc::Receiver<LogCommand>) -> Option<QuorumHandoff> {
        let done = loop {
            let command = tokio::select! {
                biased;
                result = join_job(&mut self.cx.snapshot), if self.cx.snapshot.is_some() => {
                    self.finish_snapshot(result).await;
                    continue;
                }
                command = inbox.recv() => command,
            };
            match command {
                Some(LogCommand::Propose { proposal, reply }) => {
                    if self.adds_member_too_early(&proposal) {
                        let reason =
                            "cannot add a quorum member until this node has written its quorum-state file".to_owned();
                        let _ = reply.send(Err(ProposeError::OutOfResources { reason }.into()));
                    } else {
                        self.commit(proposal, reply).await;
                    }
                    if let Some(restored) = self.try_start_quorum().await {
                        return self.into_handoff(restored);
                    }
                    if self.log.is_ok() {
                        self.cx.maybe_start_snapshot();
                    }
                }
                // A standalone node publishes each entry before acknowledging it, so its image is always current.
                Some(LogCommand::Read(reply)) => drop(reply.send(Ok(self.cx.published.image().offset()))),
                Some(LogCommand::Transfer { to, reply }) => {
                    let transfer_result = if to == self.node_id { Ok(()) } else { Err(TransferError::NotAVoter(to)) };
                    let _ = reply.send(transfer_result);
                }
                // These commands only apply when there are other quorum members.
                Some(LogCommand::Receive(_) | LogCommand::SnapshotSent { .. } | LogCommand::Fail(_)) => {}
                Some(LogCommand::Close(done)) => break Some(done),
                None => break None,
            }
        };
        inbox.close();
        while let Ok(command) = inbox.try_recv() {
            if let LogCommand::Propose { reply, .. } = command {
                let _ = reply.send(Err(ProposeError::Closed.into()));
            }
        }
        if self.cx.snapshot.is_some() {
            let result = join_job(&mut self.cx.snapshot).await;
            self.finish_snapshot(result).await;
        }
        self.close().await;
        if let Some(done) = done {
            // A send error is ignored because the caller may have stopped waiting.
            let _ = done.send(());
        }
        None
    }

    /// Returns whether the proposed metadata change would add a second quorum member before this node has written its
    /// `quorum-state` file. The node could then not restart: a quorum member refuses to start without that file,
    /// because it could vote twice in one epoch.
    fn adds_member_too_early(&self, proposal: &Proposal) -> bool {
        self.cx.published.image().quorum().next().is_some() && proposal.image.quorum().nth(1).is_some()
    }

    /// Writes the `quorum-state` file once the metadata lists a quorum member, and returns the initial Raft state.
    ///
    /// Returns `None` if there is no quorum yet or the write fails. After a failure the node stays standalone and
    /// retries after the next metadata write, which is safe because no other node has a copy of the log.
    async fn try_start_quorum(&mut self) -> Option<RestoredState> {
        let latest_epoch = self.log.as_ref().ok()?.latest_epoch();
        let image = self.cx.published.image();
        image.quorum().next()?;
        let restored = disk::fully_committed_state(&image, latest_epoch);
        let state_file = self.cx.state_file.clone();
        let state = QuorumState::fully_committed(restored.vote);
        match blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || state_file.write(state)).await? {
            Ok(()) => Some(restored),
            Err(error) => {
                tracing::warn!(dir = %self.cx.location.dir.display(), %error,
                    "cannot write the quorum-state file; this node stays standalone and other nodes cannot join \
                     until a retry succeeds");
                None
            }
        }
    }

    fn into_handoff(self, restored: RestoredState) -> Option<QuorumHandoff> {
        let member_id = self.cx.published.image().quorum().find(|member| member.node_id() == self.node_id)?.member_id;
        Some(QuorumHandoff { member_id, cx: self.cx, log: self.log.ok()?, restored })
    }

    /// Takes the log for an I/O job, or returns the reason that it has failed. The log counts as failed until
    /// [`Self::restore_log`] is called.
    fn take_log(&mut self) -> Result<Box<Log>, String> {
        let reason = self.log.as_ref().err().map_or(IO_JOB_LOST, String::as_str).to_owned();
        std::mem::replace(&mut self.log, Err(reason))
    }

    async fn commit(&mut self, proposal: Proposal, reply: Reply) {
        let mut log = match self.take_log() {
            Ok(log) => log,
            Err(reason) => return drop(reply.send(Err(ProposeError::Failed { reason }.into()))),
        };
        let epoch = self.epoch;
        let now_ms = self.cx.env.clock.wall_ms();
        let location = self.cx.location.clone();
        let published = Arc::clone(&self.cx.published);
        let started_ms = published.metrics().flushes.start(self.cx.env.clock.monotonic_ms());
        let written = blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || {
            let write_result = write(&mut log, epoch, now_ms, &proposal);
            if write_result.is_disk_full {
                published.record_disk_full(&location);
            }
            (log, proposal, write_result)
        });
        let written = written.await;
        self.cx.published.metrics().flushes.finish(started_ms, self.cx.env.clock.monotonic_ms());
        // Returning without a reply drops the reply channel, which tells the caller that the outcome of the write is
        // unknown.
        let Some((log, proposal, write_result)) = written else { return self.fail(IO_JOB_LOST.to_owned()) };
        let WriteResult { committed, bytes, error, failure, .. } = write_result;
        self.restore_log(log, failure);
        self.publish(proposal, committed, bytes);
        // The entries stay committed even if the proposer has stopped waiting.
        let _ = reply.send(error.map_or(Ok(()), |error| Err(NotCommitted { committed, error })));
    }

    /// Stores the log that an I/O thread has handed back, or marks the log as failed if the thread reported a disk
    /// failure.
    fn restore_log(&mut self, log: Box<Log>, failure: Option<String>) {
        match failure {
            None => self.log = Ok(log),
            Some(reason) => self.fail(reason),
        }
    }

    fn fail(&mut self, reason: String) {
        tracing::error!(dir = %self.cx.location.dir.display(), %reason, "the metadata log has failed; no metadata changes are accepted until the broker is restarted");
        self.cx.published.fail();
        self.log = Err(reason);
    }

    fn publish(&mut self, proposal: Proposal, committed: usize, bytes: u64) {
        if committed == 0 {
            return;
        }
        self.cx.published.metrics().appended_entries.fetch_add(committed as u64, Ordering::Relaxed);
        self.cx.since_snapshot.entries += committed as u64;
        self.cx.since_snapshot.bytes += bytes;
        let before = self.cx.published.image();
        let now_ms = self.cx.env.clock.wall_ms();
        self.cx.published.add_events(timeline::proposal_events(&before, now_ms, &proposal.entries[..committed]));
        let image = if committed == proposal.entries.len() {
            proposal.image
        } else {
            // The precomputed metadata image includes the entries that failed, so a new image is built from the
            // committed ones.
            let mut image = Image::clone(&before);
            for (offset, records) in proposal.base_offset().onward().zip(&proposal.entries[..committed]) {
                image.apply(offset, proposal.epoch, records);
            }
            Arc::new(image)
        };
        self.cx.published.publish(image);
    }

    /// Deletes the segments and older snapshots that a completed snapshot covers. A failed snapshot is retried when the
    /// snapshot threshold is next reached.
    async fn finish_snapshot(&mut self, written: Option<io::Result<SnapshotId>>) {
        let dir = self.cx.location.dir.display();
        let id = match written.unwrap_or_else(|| Err(io::Error::other("the I/O thread was shut down"))) {
            Ok(id) => id,
            Err(error) => {
                tracing::error!(%dir, %error, "cannot write a metadata snapshot; keeping the log and retrying at the next snapshot threshold");
                return;
            }
        };
        tracing::info!(%dir, end_offset = %id.end_offset, epoch = %id.epoch, "metadata snapshot written");
        let Ok(mut log) = self.take_log() else { return };
        let location = self.cx.location.clone();
        let now_ms = self.cx.env.clock.wall_ms();
        // No metadata can be committed until this deletion finishes, so it must not queue behind background work.
        let cleanup = blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || {
            let result = snapshots::delete_covered_log(&location, &mut log, id, now_ms);
            (log, result)
        });
        let Some((log, result)) = cleanup.await else { return self.fail(IO_JOB_LOST.to_owned()) };
        if let Err(error) = &result {
            tracing::warn!(dir = %self.cx.location.dir.display(), %error, "cannot delete the metadata log segments or older snapshots that the latest snapshot covers");
        }
        let failure = result.err().filter(|_| log.is_failed()).map(|error| error.to_string());
        self.restore_log(log, failure);
    }

    async fn close(&mut self) {
        let Ok(mut log) = self.take_log() else { return };
        let closed = blocking_on(&*self.cx.env.tasks, Pool::Metadata, move || log.close().map_err(|e| e.to_string()));
        if let Err(reason) = closed.await.unwrap_or_else(|| Err(IO_JOB_LOST.to_owned())) {
            self.fail(reason);
        }
    }
}

/// Appends a proposal and flushes the log. Blocks on disk I/O.
fn write(log: &mut Log, epoch: LeaderEpoch, now_ms: i64, proposal: &Proposal) -> WriteResult {
    let mut write_result = WriteResult::default();
    write_result.error = append(log, epoch, now_ms, proposal, &mut write_result).err();
    log.checkpoint_epochs();
    // A failed append may have left partial data behind, so nothing is flushed, not even the proposal's earlier
    // batches.
    if write_result.failure.is_none()
        && let Some(ticket) = log.sync_ticket()
    {
        match ticket.run() {
            Ok(()) => log.complete_sync(&ticket),
            Err(error) => write_result.failure = Some(error.to_string()),
        }
    }
    if write_result.failure.is_some() {
        log.mark_failed();
        write_result.committed = 0;
        write_result.error = Some(ProposeError::OutcomeUnknown);
    }
    write_result
}

/// Appends the proposal's entries in atomic batches, stopping at the first error.
fn append(
    log: &mut Log,
    epoch: LeaderEpoch,
    now_ms: i64,
    proposal: &Proposal,
    write_result: &mut WriteResult,
) -> Result<(), ProposeError> {
    validate_proposal(log, epoch, proposal)?;
    let synced_offset = log.synced_offset();
    while write_result.committed < proposal.entries.len() {
        let remaining = &proposal.entries[write_result.committed..];
        let entries = &remaining[..batch_len(log, remaining)];
        let values = entries.iter().map(|records| batch::encode_entry(records));
        let bytes = batch::encode(values, log.log_end_offset(), epoch, synced_offset, now_ms)
            .map_err(|error| ProposeError::TooLarge { bytes: error.bytes })?;
        append_batch(log, &bytes, now_ms, write_result)?;
        write_result.committed += entries.len();
        write_result.bytes += bytes.len() as u64;
    }
    Ok(())
}

/// Checks that the proposal belongs to the current controller epoch and starts at the log end offset.
fn validate_proposal(log: &Log, epoch: LeaderEpoch, proposal: &Proposal) -> Result<(), ProposeError> {
    let offset = proposal.base_offset();
    let log_end_offset = log.log_end_offset();
    if proposal.epoch != epoch {
        return Err(ProposeError::NotController { epoch: proposal.epoch });
    }
    if offset != log_end_offset {
        return Err(ProposeError::Stale { offset, log_end_offset });
    }
    Ok(())
}

/// Returns how many of `entries`, counted from the first, fit in one record batch. The result is at least 1.
fn batch_len(log: &Log, entries: &[Vec<Record>]) -> usize {
    let limit = MAX_BATCH_BYTES.min(log.options().segment_bytes as usize);
    let mut bytes = batch::BATCH_OVERHEAD;
    let fits = |records: &&Vec<Record>| {
        bytes += batch::ENTRY_OVERHEAD + entry::encoded_len(records);
        bytes <= limit
    };
    entries.iter().take_while(fits).count().max(1)
}

fn append_batch(log: &mut Log, bytes: &Bytes, now_ms: i64, write_result: &mut WriteResult) -> Result<(), ProposeError> {
    let header = BatchHeader::parse(bytes).expect("an encoded batch has a complete header");
    log.append(&header, &bytes[HEADER_LEN..], now_ms).map_err(|error| match error {
        AppendError::LargerThanSegment { .. } => ProposeError::TooLarge { bytes: bytes.len() },
        AppendError::ResourceExhausted(error) => {
            write_result.is_disk_full = is_disk_full(&error);
            ProposeError::OutOfResources { reason: error.to_string() }
        }
        error => {
            write_result.failure = Some(error.to_string());
            ProposeError::OutcomeUnknown
        }
    })
}
