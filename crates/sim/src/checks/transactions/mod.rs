//! Checks transactions that transfer amounts between accounts (T1 to T3 and T6 in docs/internals/testing.md).
//!
//! A transfer writes the new balances of two accounts, and commits its own number as the offset of its producer's
//! group. Each response that reveals the outcome of a transfer must agree with all earlier ones. This also makes a
//! transfer all or nothing if its producer never learns the outcome.

use std::collections::BTreeMap;
use std::fmt;

use chronik_metadata::image::Producer;

use super::records::Position;

/// The number of accounts of each transactional ID. Every account starts with a balance of 0.
pub const ACCOUNTS: usize = 4;

/// The contents of one record: the balance of an account after the transfer with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Posting {
    pub number: usize,
    pub account: usize,
    pub balance: i64,
}

/// A fetched batch. A batch of this workload has at most one record.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The last offset of the batch.
    pub offset: i64,
    pub producer: Producer,
    pub is_transactional: bool,
    pub content: Content,
}

#[derive(Clone, Copy, Debug)]
pub enum Content {
    Record(Posting),
    Marker {
        is_commit: bool,
        sequence: i32,
    },
    /// Compaction has removed the record or marker.
    Empty,
}

/// The response to a `read_committed` fetch of one partition.
#[derive(Debug)]
pub struct Fetched {
    pub partition: i32,
    pub fetch_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    /// The producer ID and first offset of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
    pub batches: Vec<Batch>,
}

impl Fetched {
    /// Returns the offset from which the consumer fetches next.
    pub fn next_offset(&self) -> i64 {
        self.batches.last().map_or(self.fetch_offset, |batch| self.fetch_offset.max(batch.offset + 1))
    }

    /// Returns the records that a consumer passes to the application, by offset. It skips a producer's batches from the
    /// first offset of an aborted transaction to the producer's next abort marker.
    pub fn visible(&self) -> BTreeMap<i64, Posting> {
        let mut aborted = self.aborted.clone();
        let mut visible = BTreeMap::new();
        for batch in &self.batches {
            let has_begun = |(id, first): &(i64, i64)| *id == batch.producer.id && *first <= batch.offset;
            match batch.content {
                Content::Marker { is_commit: false, .. } => aborted.retain(|entry| !has_begun(entry)),
                Content::Record(_) if batch.is_transactional && aborted.iter().any(has_begun) => {}
                Content::Record(posting) if batch.offset >= self.fetch_offset => {
                    visible.insert(batch.offset, posting);
                }
                _ => {}
            }
        }
        visible
    }
}

enum State {
    /// The producer has not sent a commit.
    Open,
    /// The producer has sent a commit, and no response has revealed the outcome.
    InDoubt,
    /// `evidence` describes the response that revealed the outcome. A contradiction violates `invariant`.
    Ended { is_committed: bool, invariant: &'static str, evidence: String },
}

struct Transfer {
    transactional_id: &'static str,
    /// The balances of the ID's accounts if the transfer commits.
    balances: [i64; ACCOUNTS],
    state: State,
}

/// The transfers of one topic, and everything that clients have learned about them. Each method that returns a `Result`
/// describes the first violation in its error.
#[derive(Default)]
pub struct TransactionChecker {
    pub is_compacted: bool,
    /// The transfers, indexed by number.
    transfers: Vec<Transfer>,
    acked: BTreeMap<Position, Posting>,
    /// The fetched batches of each partition and producer ID, by offset.
    logs: BTreeMap<(i32, i64), BTreeMap<i64, Batch>>,
    /// The highest last stable offset that ListOffsets has returned for each partition.
    listed: BTreeMap<i32, i64>,
    /// The last epoch that a client received for each producer ID.
    epochs: BTreeMap<i64, i16>,
}

impl TransactionChecker {
    /// Starts a transfer from the balances of the ID's last committed transfer, and returns its number. The outcomes of
    /// the ID's earlier transfers must be known.
    pub fn begin(&mut self, transactional_id: &'static str, [from, to]: [usize; 2], amount: i64) -> usize {
        let mut own = self.transfers.iter().filter(|transfer| transfer.transactional_id == transactional_id);
        let last = own.rfind(|transfer| matches!(transfer.state, State::Ended { is_committed: true, .. }));
        let mut balances = last.map_or([0; ACCOUNTS], |transfer| transfer.balances);
        balances[from] -= amount;
        balances[to] += amount;
        self.transfers.push(Transfer { transactional_id, balances, state: State::Open });
        self.transfers.len() - 1
    }

    /// Returns the record that a transfer writes for one of its accounts.
    pub fn posting(&self, number: usize, account: usize) -> Posting {
        Posting { number, account, balance: self.transfers[number].balances[account] }
    }

    pub fn record_ack(&mut self, position: Position, posting: Posting) -> Result<(), String> {
        match self.acked.insert(position, posting) {
            Some(earlier) => Err(format!("D1: both {earlier:?} and {posting:?} were acknowledged at {position:?}")),
            None => Ok(()),
        }
    }

    /// Returns the offset after the last acknowledged record of a partition.
    pub fn end(&self, partition: i32) -> i64 {
        let last = self.acked.range((partition, 0)..(partition, i64::MAX)).next_back();
        last.map_or(0, |((_, offset), _)| offset + 1)
    }

    /// Records that the producer is about to send a commit.
    pub fn begin_commit(&mut self, number: usize) {
        let state = &mut self.transfers[number].state;
        if matches!(state, State::Open) {
            *state = State::InDoubt;
        }
    }

    /// Records the outcome of a transfer. `evidence` is a clause that describes the response that revealed it.
    pub fn record_outcome(
        &mut self,
        number: usize,
        is_committed: bool,
        evidence: fmt::Arguments<'_>,
    ) -> Result<(), String> {
        let Some(Transfer { transactional_id: id, state, .. }) = self.transfers.get_mut(number) else {
            return Err(format!("T1: transfer {number} was never started, but {evidence}"));
        };
        match state {
            State::Open if is_committed => {
                Err(format!("T1: {id} has not sent a commit for transfer {number}, but {evidence}"))
            }
            State::Open | State::InDoubt => {
                *state = State::Ended { is_committed, invariant: "T1", evidence: evidence.to_string() };
                Ok(())
            }
            State::Ended { is_committed: known, .. } if *known == is_committed => Ok(()),
            State::Ended { invariant, evidence: earlier, .. } => {
                let known = if is_committed { "aborted" } else { "committed" };
                Err(format!("{invariant}: transfer {number} of {id} must be {known} because {earlier}, but {evidence}"))
            }
        }
    }

    /// Records the committed offset of an ID's group, or -1 for none. The request must have been sent after
    /// InitProducerId had ended all transfers of the ID.
    pub fn record_committed_offset(&mut self, transactional_id: &str, offset: i64) -> Result<(), String> {
        let is_own = |number: &usize| self.transfers[*number].transactional_id == transactional_id;
        let numbers: Vec<_> = (offset.max(0) as usize..self.transfers.len()).filter(is_own).collect();
        if offset != -1 && numbers.first().map(|number| *number as i64) != Some(offset) {
            return Err(format!("T1: group {transactional_id} has offset {offset}, which it has never committed"));
        }
        for number in numbers {
            self.record_outcome(number, number as i64 == offset, format_args!("its group has offset {offset}"))?;
        }
        Ok(())
    }

    /// Records the producer that InitProducerId or a version 2 EndTxn returned.
    pub fn record_producer(&mut self, Producer { id, epoch }: Producer) -> Result<(), String> {
        let earlier = self.epochs.insert(id, epoch).unwrap_or(-1);
        if id < 0 || epoch <= earlier {
            return Err(format!("T3: producer ID {id} must get an epoch above {earlier}, but got epoch {epoch}"));
        }
        Ok(())
    }

    /// Returns the highest last stable offset that ListOffsets has returned for a partition.
    pub fn listed(&self, partition: i32) -> i64 {
        self.listed.get(&partition).copied().unwrap_or(0)
    }

    /// Records the last stable offset that ListOffsets returned. `known` is the value of [`Self::listed`] when the
    /// request was sent.
    pub fn record_listed(&mut self, known: i64, (partition, offset): Position) -> Result<(), String> {
        self.listed.insert(partition, offset.max(self.listed(partition)));
        self.record_stable_offset(partition, offset);
        if offset < known {
            return Err(format!("T2: the last stable offset of partition {partition} fell from {known} to {offset}"));
        }
        Ok(())
    }

    /// Marks the uncommitted transfers below a last stable offset as aborted, because they cannot be open.
    fn record_stable_offset(&mut self, partition: i32, stable: i64) {
        for (position, posting) in self.acked.range((partition, 0)..(partition, stable.max(0))) {
            let state = &mut self.transfers[posting.number].state;
            if matches!(state, State::Open) {
                let evidence =
                    format!("the last stable offset {stable} passed its record at {position:?} before any commit");
                *state = State::Ended { is_committed: false, invariant: "T2", evidence };
            }
        }
    }

    /// Checks that a fetch returned exactly the records of committed transfers in the range of offsets that it covers.
    pub fn record_fetch(&mut self, fetched: &Fetched) -> Result<(), String> {
        let Fetched { partition, fetch_offset, last_stable_offset, high_watermark, .. } = *fetched;
        let next = fetched.next_offset();
        let visible = fetched.visible();
        if last_stable_offset > high_watermark || next > last_stable_offset.max(fetch_offset) {
            return Err(format!(
                "T2: a fetch of partition {partition} must end at or below the last stable offset \
                 {last_stable_offset}, and that at or below the high watermark {high_watermark}, but it ends at {next}"
            ));
        }
        for batch in &fetched.batches {
            self.record_batch(partition, *batch)?;
        }
        for (offset, posting) in &visible {
            let position = (partition, *offset);
            self.record_outcome(posting.number, true, format_args!("a consumer received its record at {position:?}"))?;
            let acked = self.acked.get(&position);
            if acked != Some(posting) {
                return Err(format!("T1: a consumer received {posting:?} at {position:?} instead of {acked:?}"));
            }
        }
        let covered = self.acked.range((partition, fetch_offset)..(partition, next));
        let skipped: Vec<_> = covered
            .filter(|(position, posting)| !visible.contains_key(&position.1) && !self.is_replaced(**position, posting))
            .map(|(position, posting)| (*position, posting.number))
            .collect();
        for (position, number) in skipped {
            self.record_outcome(number, false, format_args!("a consumer skipped its record at {position:?}"))?;
        }
        self.record_stable_offset(partition, last_stable_offset);
        Ok(())
    }

    /// Returns whether compaction may have removed a record, because a later one with its key may be committed.
    fn is_replaced(&self, (partition, offset): Position, posting: &Posting) -> bool {
        let mut later = self.acked.range((partition, offset + 1)..(partition, i64::MAX));
        self.is_compacted
            && later.any(|(_, other)| {
                let state = &self.transfers[other.number].state;
                self.key(other) == self.key(posting)
                    && matches!(state, State::InDoubt | State::Ended { is_committed: true, .. })
            })
    }

    fn key(&self, posting: &Posting) -> (Option<&'static str>, usize) {
        (self.transfers.get(posting.number).map(|transfer| transfer.transactional_id), posting.account)
    }

    /// Checks that the epochs of a producer's batches never decrease, and that its markers have increasing sequence
    /// numbers.
    fn record_batch(&mut self, partition: i32, batch: Batch) -> Result<(), String> {
        let log = self.logs.entry((partition, batch.producer.id)).or_default();
        if matches!(batch.content, Content::Empty) || log.insert(batch.offset, batch).is_some() {
            return Ok(());
        }
        for other in log.values().filter(|other| other.offset != batch.offset) {
            let (first, second) = if other.offset < batch.offset { (other, &batch) } else { (&batch, other) };
            let fault = match (first.content, second.content) {
                _ if second.producer.epoch < first.producer.epoch => "a batch of a fenced epoch",
                (Content::Marker { sequence: a, .. }, Content::Marker { sequence: b, .. }) if b <= a => {
                    "a repeated or stale marker"
                }
                _ => continue,
            };
            return Err(format!("T3: partition {partition} has {fault}: {second:?} follows {first:?}"));
        }
        Ok(())
    }

    /// Checks that the last balances of all accounts add up to 0. `postings` are the visible records of all partitions,
    /// in the order of each partition.
    pub fn check_total(&self, postings: &[Posting]) -> Result<(), String> {
        let mut balances = BTreeMap::new();
        balances.extend(postings.iter().map(|posting| (self.key(posting), posting.balance)));
        match balances.values().sum::<i64>() {
            0 => Ok(()),
            total => Err(format!("T6: the balances add up to {total} instead of 0: {balances:?}")),
        }
    }
}

#[cfg(test)]
mod tests;
