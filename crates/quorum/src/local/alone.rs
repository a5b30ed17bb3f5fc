//! A node that has the log to itself: writes a proposal, syncs once, publishes the image, answers.

use std::sync::Arc;

use bytes::Bytes;
use chronik_consensus::{MemberId, Restored};
use chronik_env::Env;
use chronik_env::fs::is_full;
use chronik_env::task::blocking;
use chronik_metadata::{Image, Record, entry};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::{BrokerId, LeaderEpoch};
use chronik_storage::{AppendError, Log};
use tokio::sync::{mpsc, oneshot};

use super::snapshots::{self, SnapshotId};
use super::{Input, LocalOptions, Place, Reply, Tail, batch};
use crate::log::{NotCommitted, Proposal, ProposeError, TransferError};
use crate::published::Published;
use crate::raft::{OnDisk, disk};

/// Entries share a batch up to this size, so that reading one of them never means reading much more.
const SHARED_BATCH_BYTES: usize = 1 << 20;

/// Why the log has failed when the work on it was given up halfway, as by a panic.
const LOST: &str = "the thread that had it is gone";

/// The log, while this task has it; a failure of the disk is final.
enum State {
    Open(Box<Log>),
    Failed(String),
}

type SnapshotOutcome = std::io::Result<SnapshotId>;

/// What the first member of a quorum goes on with.
pub(super) struct Shared {
    pub own: MemberId,
    pub on_disk: OnDisk,
    pub restored: Restored,
}

pub(super) struct Alone {
    env: Env,
    place: Place,
    options: LocalOptions,
    published: Arc<Published>,
    node_id: BrokerId,
    epoch: LeaderEpoch,
    state: State,
    tail: Tail,
    /// A snapshot being written, and the tail when it was begun.
    snapshot: Option<(oneshot::Receiver<SnapshotOutcome>, Tail)>,
}

/// What became of a proposal on the disk.
#[derive(Default)]
struct Written {
    /// How many of its entries are durable, and in how many bytes.
    committed: usize,
    bytes: u64,
    /// What became of the others.
    error: Option<ProposeError>,
    met_full_disk: bool,
    /// How the disk failed, if it did.
    failure: Option<String>,
}

impl Alone {
    pub fn new(
        env: Env,
        OnDisk { place, log, tail, .. }: OnDisk,
        options: LocalOptions,
        published: Arc<Published>,
        node_id: BrokerId,
        epoch: LeaderEpoch,
    ) -> Self {
        Alone { env, place, options, published, node_id, epoch, state: State::Open(log), tail, snapshot: None }
    }

    /// Until the log says that there is a quorum, or is closed: then `None`.
    pub async fn run(mut self, inbox: &mut mpsc::Receiver<Input>) -> Option<Shared> {
        let done = loop {
            let input = tokio::select! {
                biased;
                outcome = snapshot_outcome(&mut self.snapshot), if self.snapshot.is_some() => {
                    self.finish_snapshot(outcome).await;
                    continue;
                }
                input = inbox.recv() => input,
            };
            match input {
                Some(Input::Propose { proposal, reply }) => {
                    if self.admits_too_early(&proposal) {
                        let reason = "this node's votes cannot be written down".to_owned();
                        let _ = reply.send(Err(ProposeError::NoRoom { reason }.into()));
                    } else {
                        self.commit(proposal, reply).await;
                    }
                    if let Some(restored) = self.begin_to_share().await {
                        return self.hand_on(restored);
                    }
                    self.begin_snapshot_if_due();
                }
                // A node alone acknowledges only what it has published, so its image is current at any time.
                Some(Input::Read(reply)) => drop(reply.send(Ok(self.published.image().offset()))),
                Some(Input::Transfer { to, reply }) => {
                    let leads = if to == self.node_id { Ok(()) } else { Err(TransferError::NotAVoter(to)) };
                    let _ = reply.send(leads);
                }
                // Nobody else is a member.
                Some(Input::Receive(_) | Input::SentSnapshot { .. } | Input::GiveUp(_)) => {}
                Some(Input::Close(done)) => break Some(done),
                None => break None,
            }
        };
        inbox.close();
        while let Ok(input) = inbox.try_recv() {
            if let Input::Propose { reply, .. } = input {
                let _ = reply.send(Err(ProposeError::Closed.into()));
            }
        }
        if self.snapshot.is_some() {
            let outcome = snapshot_outcome(&mut self.snapshot).await;
            self.finish_snapshot(outcome).await;
        }
        self.close().await;
        if let Some(done) = done {
            // Nobody may be waiting any more.
            let _ = done.send(());
        }
        None
    }

    /// Whether others would be in the log before this node's votes are on the disk: a start that finds no votes then takes them for lost.
    fn admits_too_early(&self, proposal: &Proposal) -> bool {
        self.published.image().quorum().next().is_some() && proposal.image.quorum().nth(1).is_some()
    }

    /// Once the log says that there is a quorum, and this node can vote in it. Where it cannot, because there is no room to write down its
    /// votes, it goes on alone until the next proposal: nobody else has a copy yet.
    async fn begin_to_share(&mut self) -> Option<Restored> {
        let State::Open(log) = &self.state else { return None };
        let image = self.published.image();
        image.quorum().next()?;
        let restored = disk::all_committed(&image, log.latest_epoch());
        let (place, vote) = (self.place.clone(), restored.vote);
        match blocking(&*self.env.tasks, move || disk::write_vote(&place, &vote)).await? {
            Ok(()) => Some(restored),
            Err(error) => {
                tracing::warn!(dir = %self.place.dir.display(), %error, "the metadata log cannot be shared yet");
                None
            }
        }
    }

    fn hand_on(self, restored: Restored) -> Option<Shared> {
        let State::Open(log) = self.state else { return None };
        let own = self.published.image().quorum().find(|member| member.node_id == self.node_id)?.member_id;
        let snapshot = self.snapshot.map(|(outcome, _)| outcome);
        Some(Shared { own, on_disk: OnDisk { place: self.place, log, tail: self.tail, snapshot }, restored })
    }

    async fn commit(&mut self, proposal: Proposal, reply: Reply) {
        let log = match std::mem::replace(&mut self.state, State::Failed(LOST.to_owned())) {
            State::Open(log) => log,
            State::Failed(reason) => {
                let _ = reply.send(Err(ProposeError::Failed { reason: reason.clone() }.into()));
                self.state = State::Failed(reason);
                return;
            }
        };
        let (sender, written) = oneshot::channel();
        let (epoch, now_ms) = (self.epoch, self.env.clock.wall_ms());
        let (place, published) = (self.place.clone(), Arc::clone(&self.published));
        self.env.tasks.run_sync(Box::new(move || {
            let mut log = log;
            let written = write(&mut log, epoch, now_ms, &proposal);
            if written.met_full_disk {
                published.note_full_disk(&place);
            }
            // The writer waits for this as long as the control plane lives.
            let _ = sender.send((log, proposal, written));
        }));
        // Dropping the reply says that the outcome is not known.
        let Ok((log, proposal, written)) = written.await else { return self.fail(LOST.to_owned()) };
        let Written { committed, bytes, error, failure, .. } = written;
        self.take_back(log, failure);
        self.publish(proposal, committed, bytes);
        // A proposer may have gone away; its entries are committed all the same.
        let _ = reply.send(error.map_or(Ok(()), |error| Err(NotCommitted { committed, error })));
    }

    /// Goes on with the log after work on another thread, unless it has failed there.
    fn take_back(&mut self, log: Box<Log>, failure: Option<String>) {
        match failure {
            None => self.state = State::Open(log),
            Some(reason) => self.fail(reason),
        }
    }

    fn fail(&mut self, reason: String) {
        tracing::error!(dir = %self.place.dir.display(), %reason, "the metadata log has failed; nothing more is written");
        self.published.fail();
        self.state = State::Failed(reason);
    }

    fn publish(&mut self, proposal: Proposal, committed: usize, bytes: u64) {
        if committed == 0 {
            return;
        }
        self.tail.entries += committed as u64;
        self.tail.bytes += bytes;
        let image = if committed == proposal.entries.len() {
            proposal.image
        } else {
            // The proposer's image has what did not commit, too.
            let mut image = Image::clone(&self.published.image());
            for (offset, records) in (proposal.base_offset()..).zip(&proposal.entries[..committed]) {
                image.apply(offset, proposal.epoch, records);
            }
            Arc::new(image)
        };
        self.published.publish(image);
    }

    fn begin_snapshot_if_due(&mut self) {
        let due = self.tail.entries >= self.options.snapshot_entries || self.tail.bytes >= self.options.snapshot_bytes;
        if !due || self.snapshot.is_some() || matches!(self.state, State::Failed(_)) {
            return;
        }
        let (sender, outcome) = oneshot::channel();
        let (place, image) = (self.place.clone(), self.published.image());
        self.env.tasks.run_blocking(Box::new(move || {
            // The writer waits for this as long as the control plane lives.
            let _ = sender.send(snapshots::write(&place, &image));
        }));
        self.snapshot = Some((outcome, self.tail));
    }

    /// A snapshot is durable, so the log before it and older snapshots may go. A failed one is tried again after as
    /// much log.
    async fn finish_snapshot(&mut self, outcome: SnapshotOutcome) {
        let Some((_, covered)) = self.snapshot.take() else { return };
        self.tail = Tail { entries: self.tail.entries - covered.entries, bytes: self.tail.bytes - covered.bytes };
        let dir = self.place.dir.display();
        let id = match outcome {
            Ok(id) => id,
            Err(error) => {
                tracing::error!(%dir, %error, "a metadata snapshot could not be written; the log is kept");
                return;
            }
        };
        tracing::info!(%dir, end_offset = id.end_offset, epoch = id.epoch, "metadata snapshot written");
        let state = std::mem::replace(&mut self.state, State::Failed(LOST.to_owned()));
        let State::Open(log) = state else {
            self.state = state;
            return;
        };
        let (sender, cut) = oneshot::channel();
        let (place, now_ms) = (self.place.clone(), self.env.clock.wall_ms());
        // As urgent as a commit, which waits for the log.
        self.env.tasks.run_sync(Box::new(move || {
            let mut log = log;
            let outcome = snapshots::cut_log(&place, &mut log, id, now_ms);
            // The writer waits for this as long as the control plane lives.
            let _ = sender.send((log, outcome));
        }));
        let Ok((log, outcome)) = cut.await else { return self.fail(LOST.to_owned()) };
        if let Err(error) = &outcome {
            tracing::warn!(dir = %self.place.dir.display(), %error, "metadata log before the snapshot could not be removed");
        }
        let failure = outcome.err().filter(|_| log.is_failed()).map(|error| error.to_string());
        self.take_back(log, failure);
    }

    async fn close(&mut self) {
        let State::Open(log) = std::mem::replace(&mut self.state, State::Failed("the log is closed".to_owned())) else {
            return;
        };
        let (sender, closed) = oneshot::channel();
        self.env.tasks.run_blocking(Box::new(move || {
            let mut log = log;
            // The writer waits for this as long as the control plane lives.
            let _ = sender.send(log.close().map_err(|error| error.to_string()));
        }));
        if let Err(reason) = closed.await.unwrap_or_else(|_| Err(LOST.to_owned())) {
            self.fail(reason);
        }
    }
}

async fn snapshot_outcome(snapshot: &mut Option<(oneshot::Receiver<SnapshotOutcome>, Tail)>) -> SnapshotOutcome {
    match snapshot {
        Some((outcome, _)) => {
            outcome.await.unwrap_or_else(|_| Err(std::io::Error::other("the blocking threads are gone")))
        }
        None => std::future::pending().await,
    }
}

/// Appends a proposal and syncs it. Blocks on the disk.
fn write(log: &mut Log, epoch: LeaderEpoch, now_ms: i64, proposal: &Proposal) -> Written {
    let mut written = Written::default();
    written.error = append(log, epoch, now_ms, proposal, &mut written).err();
    log.checkpoint_epochs();
    // A failed append may have left bytes behind, so even what was appended before it is in doubt: it is not synced.
    if written.failure.is_none()
        && let Some(ticket) = log.unsynced()
    {
        match ticket.run() {
            Ok(()) => log.synced(&ticket),
            Err(error) => written.failure = Some(error.to_string()),
        }
    }
    if written.failure.is_some() {
        log.fail();
        written.committed = 0;
        written.error = Some(ProposeError::OutcomeUnknown);
    }
    written
}

/// Appends a proposal as far as it can be, in batches that are there whole or not at all.
fn append(
    log: &mut Log,
    epoch: LeaderEpoch,
    now_ms: i64,
    proposal: &Proposal,
    written: &mut Written,
) -> Result<(), ProposeError> {
    check(log, epoch, proposal)?;
    let synced_offset = log.synced_offset();
    while written.committed < proposal.entries.len() {
        let waiting = &proposal.entries[written.committed..];
        let entries = &waiting[..batch_len(log, waiting)];
        let bytes = batch::encode(
            entries.iter().map(|records| &records[..]),
            log.log_end_offset(),
            epoch,
            synced_offset,
            now_ms,
        )
        .map_err(|error| ProposeError::TooLarge { bytes: error.bytes })?;
        append_batch(log, &bytes, now_ms, written)?;
        written.committed += entries.len();
        written.bytes += bytes.len() as u64;
    }
    Ok(())
}

/// Whether a proposal was decided by this controller, upon all that the log has.
fn check(log: &Log, epoch: LeaderEpoch, proposal: &Proposal) -> Result<(), ProposeError> {
    let (offset, log_end_offset) = (proposal.base_offset(), log.log_end_offset());
    if proposal.epoch != epoch {
        return Err(ProposeError::NotController { epoch: proposal.epoch });
    }
    if offset != log_end_offset {
        return Err(ProposeError::Stale { offset, log_end_offset });
    }
    Ok(())
}

/// How many of the first entries share a batch; at least one.
fn batch_len(log: &Log, entries: &[Vec<Record>]) -> usize {
    let limit = SHARED_BATCH_BYTES.min(log.options().segment_bytes as usize);
    let mut bytes = batch::BATCH_OVERHEAD;
    let fits = |records: &&Vec<Record>| {
        bytes += batch::ENTRY_OVERHEAD + entry::encoded_len(records);
        bytes <= limit
    };
    entries.iter().take_while(fits).count().max(1)
}

fn append_batch(log: &mut Log, bytes: &Bytes, now_ms: i64, written: &mut Written) -> Result<(), ProposeError> {
    let header = BatchHeader::parse(bytes).expect("a built batch has a whole header");
    log.append(&header, &bytes[HEADER_LEN..], now_ms).map_err(|error| match error {
        AppendError::LargerThanSegment { .. } => ProposeError::TooLarge { bytes: bytes.len() },
        AppendError::NoRoom(error) => {
            written.met_full_disk = is_full(&error);
            ProposeError::NoRoom { reason: error.to_string() }
        }
        error => {
            written.failure = Some(error.to_string());
            ProposeError::OutcomeUnknown
        }
    })
}
