//! A transactional producer that commits, aborts, times out, restarts and acts as a zombie.
//!
//! After a failure, the producer calls InitProducerId, which ends its transaction, and learns the outcome from its
//! group's committed offset. In version 1 it retries only Produce and EndTxn, because a delayed copy of another request
//! could extend the next transaction. In version 2 it retries every request, and also sends earlier requests again.

use std::time::Duration;

use chronik_metadata::image::Producer;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use tokio::time::sleep;

use super::requests::{Call, Reply, Sender, Step};
use super::{IDS, PARTITIONS, newest_image};
use crate::checks::transactions::{ACCOUNTS, Posting};
use crate::clients::{RETRY_BACKOFF, RunContext};
use crate::sim_env::wall_ms;
use crate::simulation::TICK_MS;

/// This many request timeouts outlast the default session timeout of a paused coordinator.
const MAX_ATTEMPTS: usize = 8;
/// The number of recent requests that a version 2 producer may send again.
const MAX_RECENT_CALLS: usize = 6;
/// A transaction timeout in milliseconds that a stalled producer exceeds.
const SHORT_TIMEOUT_MS: i32 = 1_000;
const LONG_TIMEOUT_MS: i32 = 60_000;
/// The errors after which a producer cannot continue with its epoch.
const FATAL_ERRORS: [ErrorCode; 5] = [
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
];

pub(super) struct TransferProducer {
    run: RunContext,
    sender: Sender,
    timeout_ms: i32,
    producer: Producer,
    /// The next sequence number of each partition.
    sequences: [i32; PARTITIONS as usize],
    recent: Vec<Call>,
}

fn is_fatal(reply: Reply) -> bool {
    FATAL_ERRORS.iter().any(|error| error.code() == reply.error_code)
}

fn partition_of(account: usize) -> i32 {
    account as i32 % PARTITIONS
}

impl TransferProducer {
    pub(super) fn new(run: &RunContext, id: &'static str, is_v2: bool) -> Self {
        let run = run.named(id);
        TransferProducer {
            sender: Sender::new(&run, id, is_v2),
            run,
            timeout_ms: LONG_TIMEOUT_MS,
            producer: Producer::NONE,
            sequences: Default::default(),
            recent: Vec::new(),
        }
    }

    /// Makes transfers until the run ends. Afterward, the outcome of each is known.
    pub(super) async fn run_until_over(mut self) {
        loop {
            self.timeout_ms = if self.run.below(2) == 0 { SHORT_TIMEOUT_MS } else { LONG_TIMEOUT_MS };
            self.initialize(self.run.below(2) == 0).await;
            if self.run.is_over() {
                return;
            }
            while !self.run.is_over() && self.transfer().await.is_some() {
                self.run.pause(400).await;
            }
        }
    }

    /// Makes transfers until the commit of one is acknowledged.
    pub(super) async fn commit_one(&mut self) {
        loop {
            self.initialize(false).await;
            let (number, accounts) = self.begin();
            if self.write_all(number, accounts).await.is_some() && self.end(number, true).await.is_some() {
                return;
            }
        }
    }

    /// Leaves a transaction with a short timeout open.
    pub(super) async fn abandon_one(&mut self) {
        self.timeout_ms = SHORT_TIMEOUT_MS;
        self.initialize(false).await;
        let (number, [account, _]) = self.begin();
        self.write(number, account).await;
    }

    /// Gets a new epoch and learns the outcome of the last transfer. A producer that `resumes` sends its current epoch
    /// (KIP-360).
    pub(super) async fn initialize(&mut self, resumes: bool) {
        self.set_coordinator_paused(false).await;
        let mut expected = if resumes { self.producer } else { Producer::NONE };
        let producer = loop {
            let step = Step::Init { timeout_ms: self.timeout_ms };
            let reply = self.sender.send(&Call { step, number: None, producer: expected, batch: None }).await;
            match reply {
                Some(Reply { error_code: 0, producer, .. }) => break producer,
                Some(reply) if is_fatal(reply) => expected = Producer::NONE,
                _ => {}
            }
            sleep(RETRY_BACKOFF * 2).await;
        };
        self.adopt(producer);
        self.fetch_committed_offset().await;
    }

    /// Passes the group's committed offset to the checker. No transfer of the ID may be open.
    pub(super) async fn fetch_committed_offset(&mut self) {
        let call = Call { step: Step::FetchOffset, number: None, producer: self.producer, batch: None };
        loop {
            if let Some(Reply { error_code: 0, offset, .. }) = self.sender.send(&call).await {
                let result = self.run.history.lock().transactions.record_committed_offset(self.sender.id, offset);
                return self.run.report(result);
            }
            sleep(2 * RETRY_BACKOFF).await;
        }
    }

    fn adopt(&mut self, producer: Producer) {
        self.run.report(self.run.history.lock().transactions.record_producer(producer));
        (self.producer, self.sequences) = (producer, Default::default());
    }

    /// Makes one transfer with a random ending. Returns `None` if the producer must be initialized again.
    async fn transfer(&mut self) -> Option<()> {
        let (number, accounts) = self.begin();
        let ending = self.run.below(16);
        if ending == 0 {
            return self.continue_as_zombie(number, accounts).await;
        }
        if self.write_all(number, accounts).await.is_none() {
            // A version 2 abort raises the epoch, which fences the requests that are still in flight.
            return if self.sender.is_v2 { self.end(number, false).await } else { None };
        }
        let pause_ms = if ending < 3 { 3 * SHORT_TIMEOUT_MS as u64 / 2 } else { self.run.below(100) };
        sleep(Duration::from_millis(pause_ms)).await;
        if self.timeout_ms == LONG_TIMEOUT_MS && self.run.below(2) == 0 {
            self.set_coordinator_paused(true).await;
        }
        match ending {
            3 => None,
            4..8 => self.end(number, false).await,
            _ => self.end(number, true).await,
        }
    }

    /// Pauses or resumes the coordinator of the first producer, if the plan allows it. An EndTxn then stays in the
    /// coordinator's socket until the middle of the next transfer.
    async fn set_coordinator_paused(&self, is_paused: bool) {
        if self.sender.id != IDS[0] || !self.run.plan.pauses_coordinators {
            return;
        }
        let coordinator = newest_image(&self.run).coordinator_of(self.sender.id);
        let target = coordinator.filter(|_| is_paused).map(|id| id.0 as usize - 1);
        let previous = std::mem::replace(&mut self.run.history.lock().paused_coordinator, target);
        if previous != target {
            sleep(Duration::from_millis(TICK_MS + self.run.below(300))).await;
        }
    }

    /// Writes half of a transfer, restarts, and then tries to complete the transfer with the fenced epoch.
    async fn continue_as_zombie(&mut self, number: usize, [from, to]: [usize; 2]) -> Option<()> {
        self.write(number, from).await?;
        let (produce, _) = self.produce_call(number, to);
        let commit = self.call(number, Step::End { commit: true });
        self.initialize(false).await;
        if let Some(Reply { error_code: 0, offset, .. }) = self.send(&produce).await {
            self.run.report(Err(format!(
                "T3: {:?} of {:?} must be rejected because InitProducerId returned {:?}, but it got offset {offset}",
                produce.step, produce.producer, self.producer
            )));
        }
        self.send(&commit).await;
        Some(())
    }

    fn begin(&self) -> (usize, [usize; 2]) {
        let from = self.run.below(ACCOUNTS as u64) as usize;
        let accounts = [from, (from + 1 + self.run.below(ACCOUNTS as u64 - 1) as usize) % ACCOUNTS];
        let id = self.sender.id;
        let amount = 1 + self.run.below(100) as i64;
        let number = self.run.history.lock().transactions.begin(id, accounts, amount);
        self.run.trace.note(format_args!("{id} begins transfer {number} of {amount} between accounts {accounts:?}"));
        (number, accounts)
    }

    /// Writes the records and the offset of a transfer. Returns `None` if a request fails.
    async fn write_all(&mut self, number: usize, accounts: [usize; 2]) -> Option<()> {
        for account in accounts {
            self.write(number, account).await?;
            self.set_coordinator_paused(false).await;
        }
        if !self.sender.is_v2 {
            self.request(self.call(number, Step::AddGroup)).await?;
        }
        self.request(self.call(number, Step::CommitOffset)).await.map(drop)
    }

    async fn write(&mut self, number: usize, account: usize) -> Option<()> {
        let partition = partition_of(account);
        if !self.sender.is_v2 {
            self.request(self.call(number, Step::AddPartition(partition))).await?;
        }
        let (call, posting) = self.produce_call(number, account);
        let offset = self.request(call).await?.offset;
        self.sequences[partition as usize] += 1;
        self.run.report(self.run.history.lock().transactions.record_ack((partition, offset), posting));
        Some(())
    }

    async fn end(&mut self, number: usize, commit: bool) -> Option<()> {
        if commit {
            self.run.history.lock().transactions.begin_commit(number);
        }
        let reply = self.request(self.call(number, Step::End { commit })).await?;
        if self.sender.is_v2 {
            self.adopt(reply.producer);
        }
        Some(())
    }

    fn call(&self, number: usize, step: Step) -> Call {
        Call { step, number: Some(number), producer: self.producer, batch: None }
    }

    fn produce_call(&self, number: usize, account: usize) -> (Call, Posting) {
        let posting = self.run.history.lock().transactions.posting(number, account);
        let partition = partition_of(account);
        let key = format!("{}:{account}", self.sender.id);
        let value = format!("{number}:{account}:{}", posting.balance);
        let sequence = self.sequences[partition as usize];
        let mut builder = BatchBuilder::new().producer(self.producer.id, self.producer.epoch, sequence).transactional();
        builder.push(wall_ms(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        let batch = Some(builder.build().expect("a batch of one record should fit"));
        (Call { batch, ..self.call(number, Step::Produce(partition)) }, posting)
    }

    /// Sends a request with retries, and returns the response if it succeeds. A version 2 producer sometimes first
    /// repeats a recent request, as if the network had delayed a copy of it.
    async fn request(&mut self, call: Call) -> Option<Reply> {
        if self.sender.is_v2 {
            if !self.recent.is_empty() && self.run.below(4) == 0 {
                let earlier = self.recent[self.run.below(self.recent.len() as u64) as usize].clone();
                self.run.trace.note(format_args!("{} repeats an earlier request", self.sender.id));
                self.send(&earlier).await;
            }
            self.recent.insert(0, call.clone());
            self.recent.truncate(MAX_RECENT_CALLS);
        }
        let may_retry = self.sender.is_v2 || matches!(call.step, Step::Produce(_) | Step::End { .. });
        let attempts = if may_retry { MAX_ATTEMPTS } else { 1 };
        for _ in 0..attempts {
            match self.send(&call).await {
                Some(reply) if reply.error_code == 0 => return Some(reply),
                Some(reply) if is_fatal(reply) => break,
                _ => sleep(2 * RETRY_BACKOFF).await,
            }
        }
        None
    }

    /// Sends a request once. If it is an EndTxn that succeeds, passes the outcome to the checker.
    async fn send(&mut self, call: &Call) -> Option<Reply> {
        let reply = self.sender.send(call).await?;
        if let (0, Step::End { commit }, Some(number)) = (reply.error_code, call.step, call.number) {
            let checker = &mut self.run.history.lock().transactions;
            self.run.report(checker.record_outcome(number, commit, format_args!("{:?} succeeded", call.step)));
        }
        Some(reply)
    }
}
