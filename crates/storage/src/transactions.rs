//! The part of the producer state that describes a partition's transactions (KIP-98), from which the last stable offset
//! follows.
//!
//! This module performs no I/O. A log that has never had a transaction or a corrupt range does not allocate this state.

use std::collections::{BTreeSet, VecDeque};

use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::types::Offset;

use crate::aborted::AbortedTransaction;
use crate::corruption::CorruptRange;
use crate::producers::ProducerStates;

/// The maximum length of [`Transactions::unreplicated`]. Beyond it, the oldest entries are merged, which delays the
/// last stable offset but never lowers it.
const MAX_UNREPLICATED: usize = 1 << 16;

/// The mask of a transaction sequence number, which is 31 bits wide.
const SEQUENCE_MASK: i32 = i32::MAX;

/// The transactions of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transactions {
    /// Whether the log has had a transactional batch or a marker.
    pub is_used: bool,
    /// The first offsets of the open transactions.
    pub open: BTreeSet<Offset>,
    /// The first offset and the marker offset of the ended transactions whose markers may not be replicated. Both
    /// offsets increase, because a transaction that lies within a later one cannot determine the last stable offset.
    pub unreplicated: VecDeque<(Offset, Offset)>,
    pub unread: Option<UnreadRange>,
}

/// The offsets that were corrupt or missing when the transaction state was built, and so may hide a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnreadRange {
    /// The offset from which the log must be read again. No transaction that was open at `start` begins before it.
    pub replay_from: Offset,
    /// The first unread offset. The transactions that ended before it are known.
    pub start: Offset,
    /// The offset after the last unread one. The outcome of each record from here on is known.
    pub end: Offset,
}

impl Transactions {
    /// Records an ended transaction. Must be called in the order of the markers.
    pub fn push_unreplicated(&mut self, first_offset: Offset, marker_offset: Offset) {
        while self.unreplicated.back().is_some_and(|(first, _)| *first >= first_offset) {
            self.unreplicated.pop_back();
        }
        self.unreplicated.push_back((first_offset, marker_offset));
        if self.unreplicated.len() > MAX_UNREPLICATED
            && let Some((first, _)) = self.unreplicated.pop_front()
        {
            self.unreplicated[0].0 = first;
        }
    }

    /// Ends the open transaction that began at `first_offset`, and returns it if `marker` aborts it.
    pub fn end(&mut self, first_offset: Offset, marker: Marker, last_offset: Offset) -> Option<AbortedTransaction> {
        self.open.remove(&first_offset);
        self.push_unreplicated(first_offset, last_offset);
        (marker.marker_type == MarkerType::Abort).then(|| AbortedTransaction {
            producer_id: marker.producer_id,
            first_offset,
            last_offset,
            last_stable_offset: self.open.first().copied().unwrap_or(last_offset + 1),
        })
    }
}

impl ProducerStates {
    /// Returns whether the log lacks the marker of a producer's transaction with the given sequence number, because
    /// that number is after the one in the producer's last marker. The comparison wraps around.
    pub fn is_marker_due(&self, producer_id: i64, sequence: i32) -> bool {
        let last = self.get(producer_id).map(|state| state.coordinator_epoch).filter(|last| *last >= 0);
        last.is_none_or(|last| (1..=SEQUENCE_MASK / 2).contains(&(sequence.wrapping_sub(last) & SEQUENCE_MASK)))
    }

    /// Returns whether any producer has an open transaction.
    pub fn has_open_transactions(&self) -> bool {
        self.transactions.as_ref().is_some_and(|transactions| !transactions.open.is_empty())
    }

    /// Returns whether the log has had a transactional batch or a marker.
    pub(crate) fn uses_transactions(&self) -> bool {
        self.transactions.as_ref().is_some_and(|transactions| transactions.is_used)
    }

    /// Returns the transaction state, and records that the log uses transactions.
    pub(crate) fn use_transactions(&mut self) -> &mut Transactions {
        let transactions = self.transactions.get_or_insert_default();
        transactions.is_used = true;
        transactions
    }

    /// Returns the offset below which every transaction has a marker before `limit`. It is at most `limit`.
    pub(crate) fn stable_below(&self, limit: Offset) -> Offset {
        let Some(transactions) = &self.transactions else { return limit };
        let ended = &transactions.unreplicated;
        let ended = ended.get(ended.partition_point(|(_, marker)| *marker < limit)).map(|(first, _)| first);
        ended.into_iter().chain(transactions.open.first()).fold(limit, |stable, first| stable.min(*first))
    }

    /// Forgets the transactions whose markers are below `high_watermark`.
    pub(crate) fn forget_replicated(&mut self, high_watermark: Offset) {
        let Some(transactions) = &mut self.transactions else { return };
        let ended = &mut transactions.unreplicated;
        ended.drain(..ended.partition_point(|(_, marker)| *marker < high_watermark));
        if ended.capacity() > 4 * ended.len().max(16) {
            ended.shrink_to_fit();
        }
    }

    pub(crate) fn unread(&self) -> Option<UnreadRange> {
        self.transactions.as_ref()?.unread
    }

    /// Records the parts of `ranges` that a replay of the offsets `from..to` has skipped. Call this after the replay.
    pub(crate) fn skip_ranges(&mut self, ranges: &[CorruptRange], from: Offset, to: Offset) {
        for range in ranges {
            self.skip_offsets(range.from_offset.max(from), range.to_offset.min(to));
        }
    }

    /// Records that a replay has skipped the offsets `start..end`, unless there are none. Call this after the replay.
    pub(crate) fn skip_offsets(&mut self, start: Offset, end: Offset) {
        self.add_unread(UnreadRange { replay_from: self.stable_below(start), start, end });
    }

    /// Extends the unread range to include `new`, unless that is empty.
    pub(crate) fn add_unread(&mut self, new: UnreadRange) {
        if new.start < new.end {
            let unread = self.transactions.get_or_insert_default().unread.get_or_insert(new);
            unread.replay_from = unread.replay_from.min(new.replay_from);
            (unread.start, unread.end) = (unread.start.min(new.start), unread.end.max(new.end));
        }
    }

    /// Replaces the transactions that had not ended before `start` with those in `replayed`, and clears the unread
    /// range. `replayed` must have been built from all batches of those transactions.
    pub(crate) fn adopt_transactions(&mut self, replayed: ProducerStates, start: Offset) {
        self.states.values_mut().for_each(|state| state.current_txn_first_offset = Offset::UNKNOWN);
        for (producer_id, new) in replayed.states {
            if new.coordinator_epoch < 0 && new.current_txn_first_offset < 0 {
                continue;
            }
            let state = self.states.entry(producer_id).or_insert_with(|| new.clone());
            state.current_txn_first_offset = new.current_txn_first_offset;
            if new.coordinator_epoch >= 0 {
                state.coordinator_epoch = new.coordinator_epoch;
            }
            if new.epoch > state.epoch {
                (state.epoch, state.batches) = (new.epoch, new.batches);
            }
        }
        let new = replayed.transactions.unwrap_or_default();
        let transactions = self.transactions.get_or_insert_default();
        transactions.unreplicated.retain(|(_, marker)| *marker < start);
        for (first, marker) in new.unreplicated.into_iter().filter(|(_, marker)| *marker >= start) {
            transactions.push_unreplicated(first, marker);
        }
        (transactions.open, transactions.unread) = (new.open, None);
        transactions.is_used |= new.is_used;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_of_unreplicated_markers_is_bounded_and_holds_the_last_stable_offset() {
        let mut producers = ProducerStates::new(0);
        let end = 2 * MAX_UNREPLICATED as i64 + 20;
        for first in (2..end).step_by(2) {
            producers.use_transactions().push_unreplicated(Offset(first), Offset(first + 1));
        }
        assert_eq!(producers.use_transactions().unreplicated.len(), MAX_UNREPLICATED);
        assert_eq!([3, 5, end - 1, end].map(|limit| producers.stable_below(Offset(limit)).0), [2, 2, end - 2, end]);
    }
}
