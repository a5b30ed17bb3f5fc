//! The metadata log writer of a standalone node. For each proposal it appends the entries, flushes once, publishes the
//! metadata image and responds.

use std::sync::Arc;

use bytes::Bytes;
use chronik_consensus::{MemberId, RestoredState};
use chronik_env::Env;
use chronik_env::fs::is_disk_full;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::{Image, Record, entry};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::{BrokerId, LeaderEpoch};
use chronik_storage::{AppendError, Log};
use tokio::sync::{mpsc, oneshot};

use super::snapshots::{self, SnapshotId};
use super::{LocalOptions, LogCommand, LogLocation, Reply, SinceSnapshot, batch};
use crate::log::published::PublishedState;
use crate::log::raft::{LogStorage, disk};
use crate::log::{NotCommitted, Proposal, ProposeError, TransferError};

/// The maximum size in bytes of a batch with several entries. It bounds how much must be read to get a single entry.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The failure reason if an I/O job never hands the log back, for example because it panicked.
const IO_JOB_LOST: &str = "an I/O thread panicked or was shut down while it was using the log";

/// The state of the log. A disk failure is permanent until the next restart.
enum WriterState {
    Open(Box<Log>),
    Failed(String),
}

type SnapshotResult = std::io::Result<SnapshotId>;

/// The state that is handed to the Raft driver when a standalone node becomes the first quorum member.
pub(super) struct QuorumHandoff {
    pub member_id: MemberId,
    pub on_disk: LogStorage,
    pub restored: RestoredState,
}

pub(super) struct StandaloneWriter {
    env: Env,
    location: LogLocation,
    options: LocalOptions,
    published: Arc<PublishedState>,
    node_id: BrokerId,
    epoch: LeaderEpoch,
    state: WriterState,
    since_snapshot: SinceSnapshot,
    /// The snapshot being written, if any, and the amount of log that it covers.
    snapshot: Option<(oneshot::Receiver<SnapshotResult>, SinceSnapshot)>,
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
    pub fn new(
        env: Env,
        LogStorage { location, log, since_snapshot, .. }: LogStorage,
        options: LocalOptions,
        published: Arc<PublishedState>,
        node_id: BrokerId,
        epoch: LeaderEpoch,
    ) -> Self {
        StandaloneWriter {
            env,
            location,
            options,
            published,
            node_id,
            epoch,
            state: WriterState::Open(log),
            since_snapshot,
            snapshot: None,
        }
    }

    /// Processes commands for a single-node metadata log until the node becomes part of a Raft quorum. Then returns the
    /// state that the Raft driver takes over. Returns `None` if the log is closed first.
    pub async fn run(mut self, inbox: &mut mpsc::Receiver<LogCommand>) -> Option<QuorumHandoff> {
        let done = loop {
            let command = tokio::select! {
                biased;
                result = wait_for_snapshot(&mut self.snapshot), if self.snapshot.is_some() => {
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
                    self.maybe_start_snapshot();
                }
                // A standalone node publishes each entry before acknowledging it, so its image is always current.
                Some(LogCommand::Read(reply)) => drop(reply.send(Ok(self.published.image().offset()))),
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
        if self.snapshot.is_some() {
            let result = wait_for_snapshot(&mut self.snapshot).await;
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
        self.published.image().quorum().next().is_some() && proposal.image.quorum().nth(1).is_some()
    }

    /// Writes the `quorum-state` file once the metadata lists a quorum member, and returns the initial Raft state.
    ///
    /// Returns `None` if there is no quorum yet or the write fails. After a failure the node stays standalone and
    /// retries after the next metadata write, which is safe because no other node has a copy of the log.
    async fn try_start_quorum(&mut self) -> Option<RestoredState> {
        let WriterState::Open(log) = &self.state else { return None };
        let image = self.published.image();
        image.quorum().next()?;
        let restored = disk::fully_committed_state(&image, log.latest_epoch());
        let (location, vote) = (self.location.clone(), restored.vote);
        match blocking_on(&*self.env.tasks, Pool::Metadata, move || disk::write_vote(&location, &vote)).await? {
            Ok(()) => Some(restored),
            Err(error) => {
                tracing::warn!(dir = %self.location.dir.display(), %error,
                    "cannot write the quorum-state file; this node stays standalone and other nodes cannot join \
                     until a retry succeeds");
                None
            }
        }
    }

    fn into_handoff(self, restored: RestoredState) -> Option<QuorumHandoff> {
        let WriterState::Open(log) = self.state else { return None };
        let member_id = self.published.image().quorum().find(|member| member.node_id == self.node_id)?.member_id;
        let snapshot = self.snapshot.map(|(result, _)| result);
        Some(QuorumHandoff {
            member_id,
            on_disk: LogStorage { location: self.location, log, since_snapshot: self.since_snapshot, snapshot },
            restored,
        })
    }

    async fn commit(&mut self, proposal: Proposal, reply: Reply) {
        let log = match std::mem::replace(&mut self.state, WriterState::Failed(IO_JOB_LOST.to_owned())) {
            WriterState::Open(log) => log,
            WriterState::Failed(reason) => {
                let _ = reply.send(Err(ProposeError::Failed { reason: reason.clone() }.into()));
                self.state = WriterState::Failed(reason);
                return;
            }
        };
        let (sender, write_result) = oneshot::channel();
        let (epoch, now_ms) = (self.epoch, self.env.clock.wall_ms());
        let (location, published) = (self.location.clone(), Arc::clone(&self.published));
        let started_ms = published.metrics().flushes.start(self.env.clock.monotonic_ms());
        self.env.tasks.run_on(
            Pool::Metadata,
            Box::new(move || {
                let mut log = log;
                let write_result = write(&mut log, epoch, now_ms, &proposal);
                if write_result.is_disk_full {
                    published.record_disk_full(&location);
                }
                // The result is ignored because the receiver is only dropped when the control plane shuts down.
                let _ = sender.send((log, proposal, write_result));
            }),
        );
        let write_result = write_result.await;
        self.published.metrics().flushes.finish(started_ms, self.env.clock.monotonic_ms());
        // Returning without a reply drops the reply channel, which tells the caller that the outcome of the write is
        // unknown.
        let Ok((log, proposal, write_result)) = write_result else { return self.fail(IO_JOB_LOST.to_owned()) };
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
            None => self.state = WriterState::Open(log),
            Some(reason) => self.fail(reason),
        }
    }

    fn fail(&mut self, reason: String) {
        tracing::error!(dir = %self.location.dir.display(), %reason, "the metadata log has failed; no metadata changes are accepted until the broker is restarted");
        self.published.fail();
        self.state = WriterState::Failed(reason);
    }

    fn publish(&mut self, proposal: Proposal, committed: usize, bytes: u64) {
        if committed == 0 {
            return;
        }
        self.since_snapshot.entries += committed as u64;
        self.since_snapshot.bytes += bytes;
        let image = if committed == proposal.entries.len() {
            proposal.image
        } else {
            // The precomputed metadata image includes the entries that failed, so a new image is built from the
            // committed ones.
            let mut image = Image::clone(&self.published.image());
            for (offset, records) in (proposal.base_offset()..).zip(&proposal.entries[..committed]) {
                image.apply(offset, proposal.epoch, records);
            }
            Arc::new(image)
        };
        self.published.publish(image);
    }

    fn maybe_start_snapshot(&mut self) {
        let due = self.since_snapshot.entries >= self.options.snapshot_entries
            || self.since_snapshot.bytes >= self.options.snapshot_bytes;
        if !due || self.snapshot.is_some() || matches!(self.state, WriterState::Failed(_)) {
            return;
        }
        let (sender, result) = oneshot::channel();
        let (location, image) = (self.location.clone(), self.published.image());
        self.env.tasks.run_on(
            Pool::Background,
            Box::new(move || {
                // The receiver is only dropped when the control plane shuts down.
                let _ = sender.send(snapshots::write(&location, &image));
            }),
        );
        self.snapshot = Some((result, self.since_snapshot));
    }

    /// Deletes the segments and older snapshots that a completed snapshot covers. A failed snapshot is retried when the
    /// snapshot threshold is next reached.
    async fn finish_snapshot(&mut self, result: SnapshotResult) {
        let Some((_, covered)) = self.snapshot.take() else { return };
        self.since_snapshot = SinceSnapshot {
            entries: self.since_snapshot.entries - covered.entries,
            bytes: self.since_snapshot.bytes - covered.bytes,
        };
        let dir = self.location.dir.display();
        let id = match result {
            Ok(id) => id,
            Err(error) => {
                tracing::error!(%dir, %error, "cannot write a metadata snapshot; keeping the log and retrying at the next snapshot threshold");
                return;
            }
        };
        tracing::info!(%dir, end_offset = id.end_offset, epoch = id.epoch, "metadata snapshot written");
        let state = std::mem::replace(&mut self.state, WriterState::Failed(IO_JOB_LOST.to_owned()));
        let WriterState::Open(log) = state else {
            self.state = state;
            return;
        };
        let (sender, cleanup) = oneshot::channel();
        let (location, now_ms) = (self.location.clone(), self.env.clock.wall_ms());
        // No metadata can be committed until this deletion finishes, so it must not queue behind background work.
        self.env.tasks.run_on(
            Pool::Metadata,
            Box::new(move || {
                let mut log = log;
                let result = snapshots::delete_covered_log(&location, &mut log, id, now_ms);
                // A send error is ignored, because it only means that the task waiting for the result has shut down.
                let _ = sender.send((log, result));
            }),
        );
        let Ok((log, result)) = cleanup.await else { return self.fail(IO_JOB_LOST.to_owned()) };
        if let Err(error) = &result {
            tracing::warn!(dir = %self.location.dir.display(), %error, "cannot delete the metadata log segments or older snapshots that the latest snapshot covers");
        }
        let failure = result.err().filter(|_| log.is_failed()).map(|error| error.to_string());
        self.restore_log(log, failure);
    }

    async fn close(&mut self) {
        let WriterState::Open(log) =
            std::mem::replace(&mut self.state, WriterState::Failed("the log is closed".to_owned()))
        else {
            return;
        };
        let (sender, closed) = oneshot::channel();
        self.env.tasks.run_on(
            Pool::Metadata,
            Box::new(move || {
                let mut log = log;
                // The receiver is only dropped when the control plane shuts down.
                let _ = sender.send(log.close().map_err(|error| error.to_string()));
            }),
        );
        if let Err(reason) = closed.await.unwrap_or_else(|_| Err(IO_JOB_LOST.to_owned())) {
            self.fail(reason);
        }
    }
}

async fn wait_for_snapshot(
    snapshot: &mut Option<(oneshot::Receiver<SnapshotResult>, SinceSnapshot)>,
) -> SnapshotResult {
    match snapshot {
        Some((result, _)) => {
            result.await.unwrap_or_else(|_| Err(std::io::Error::other("the I/O thread panicked or was shut down")))
        }
        None => std::future::pending().await,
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
        let bytes = batch::encode(
            entries.iter().map(|records| &records[..]),
            log.log_end_offset(),
            epoch,
            synced_offset,
            now_ms,
        )
        .map_err(|error| ProposeError::TooLarge { bytes: error.bytes })?;
        append_batch(log, &bytes, now_ms, write_result)?;
        write_result.committed += entries.len();
        write_result.bytes += bytes.len() as u64;
    }
    Ok(())
}

/// Checks that the proposal belongs to the current controller epoch and starts at the log end offset.
fn validate_proposal(log: &Log, epoch: LeaderEpoch, proposal: &Proposal) -> Result<(), ProposeError> {
    let (offset, log_end_offset) = (proposal.base_offset(), log.log_end_offset());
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
