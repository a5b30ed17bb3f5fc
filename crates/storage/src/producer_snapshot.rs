//! Kafka's producer snapshot format (`%020d.snapshot`, version 1): the producer state as of the offset in the file
//! name.
//!
//! Kafka writes one entry per producer, and so loses four of the five cached batches on restart. Chronik writes one
//! entry per cached batch, oldest first. The file stays compatible because Kafka's reader keeps only the last entry for
//! each producer.
//!
//! If the time at which the broker last saw a producer differs from its record timestamps, an extra entry without a
//! batch comes first and stores that time. Expiring by record timestamp would drop a producer of old records on restart
//! and accept its retries as new, and would never drop a producer of future-dated records.
//!
//! The snapshot of a log with transactions or corrupt ranges ends with private entries, which have the producer ID -1.
//! Their epoch field holds one of the kinds below, and their last offset and timestamp fields hold two values. Kafka
//! reads them as a producer that expired long ago.
//!
//! A snapshot is written only after the log below its offset is durable, so recovery treats its existence as proof of
//! durability. A [`ResumePoint`] can follow the counted entries. The CRC covers it.

use std::collections::BTreeSet;

use chronik_protocol::types::Offset;

use crate::producers::{ProducerState, ProducerStates, SequencedBatch};
use crate::resume::ResumePoint;
use crate::transactions::{Transactions, UnreadRange};

const VERSION: i16 = 1;
/// The length of the version (2 bytes) and CRC (4 bytes) fields.
const CRC_END: usize = 6;
const HEAD_LEN: usize = CRC_END + 4;
const ENTRY_LEN: usize = 46;

const PRIVATE_PRODUCER_ID: i64 = -1;
/// The kind of the entry that shows that the log uses transactions. Its first value is the checksum of the aborted
/// transactions.
const ABORTED_CHECKSUM: i16 = 0;
/// The kind of an entry with the first offset and the marker offset of a transaction that may not be replicated.
const UNREPLICATED: i16 = 1;
/// The kind of the entry with the start and the end of the unread range.
const UNREAD: i16 = 2;
/// The kind of the entry that follows [`UNREAD`]. Its first value is the offset at which the replay must start.
const REPLAY_FROM: i16 = 3;

/// The contents of a producer snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub producers: ProducerStates,
    /// The checksum of the aborted transactions whose markers precede the snapshot. See [`crate::aborted`].
    pub aborted_checksum: u32,
    pub resume_point: Option<ResumePoint>,
}

/// Encodes the producer state in the snapshot file format.
pub(crate) fn encode(producers: &ProducerStates, aborted_checksum: u32, resume_point: Option<&ResumePoint>) -> Vec<u8> {
    let mut out = vec![0; HEAD_LEN];
    for (producer_id, state) in producers.iter() {
        let no_batch = SequencedBatch {
            last_sequence: -1,
            last_offset: Offset::UNKNOWN,
            offset_delta: 0,
            timestamp: state.last_timestamp,
        };
        let none = state.batches.is_empty().then_some(&no_batch);
        let seen = SequencedBatch { timestamp: state.last_seen_ms, ..no_batch };
        let seen = (state.last_seen_ms != state.last_timestamp).then_some(&seen);
        for batch in seen.into_iter().chain(&state.batches).chain(none) {
            let transaction = (state.coordinator_epoch, state.current_txn_first_offset);
            put_entry(&mut out, (producer_id, state.epoch), batch, transaction);
        }
    }
    put_private_entries(&mut out, producers, aborted_checksum);
    let count = ((out.len() - HEAD_LEN) / ENTRY_LEN) as u32;
    out[CRC_END..HEAD_LEN].copy_from_slice(&count.to_be_bytes());
    if let Some(point) = resume_point {
        point.encode(&mut out);
    }
    let crc = crc32c::crc32c(&out[CRC_END..]);
    out[..2].copy_from_slice(&VERSION.to_be_bytes());
    out[2..CRC_END].copy_from_slice(&crc.to_be_bytes());
    out
}

fn put_entry(
    out: &mut Vec<u8>,
    (producer_id, epoch): (i64, i16),
    batch: &SequencedBatch,
    (coordinator_epoch, current_txn_first_offset): (i32, Offset),
) {
    out.extend_from_slice(&producer_id.to_be_bytes());
    out.extend_from_slice(&epoch.to_be_bytes());
    out.extend_from_slice(&batch.last_sequence.to_be_bytes());
    out.extend_from_slice(&batch.last_offset.to_be_bytes());
    out.extend_from_slice(&batch.offset_delta.to_be_bytes());
    out.extend_from_slice(&batch.timestamp.to_be_bytes());
    out.extend_from_slice(&coordinator_epoch.to_be_bytes());
    out.extend_from_slice(&current_txn_first_offset.to_be_bytes());
}

fn put_private_entries(out: &mut Vec<u8>, producers: &ProducerStates, aborted_checksum: u32) {
    let mut put = |kind: i16, first: Offset, second: Offset| {
        let values = SequencedBatch { last_sequence: -1, last_offset: first, offset_delta: 0, timestamp: second.0 };
        put_entry(out, (PRIVATE_PRODUCER_ID, kind), &values, (-1, Offset::UNKNOWN));
    };
    if producers.uses_transactions() || aborted_checksum != 0 {
        put(ABORTED_CHECKSUM, Offset(aborted_checksum.into()), Offset(0));
    }
    let Some(transactions) = &producers.transactions else { return };
    transactions.unreplicated.iter().for_each(|(first, marker)| put(UNREPLICATED, *first, *marker));
    if let Some(unread) = transactions.unread {
        put(UNREAD, unread.start, unread.end);
        put(REPLAY_FROM, unread.replay_from, Offset(0));
    }
}

/// Decodes a snapshot. Returns `None` if it is corrupt or not version 1, in which case the caller rebuilds the state
/// from the log.
pub(crate) fn decode(bytes: &[u8], expiration_ms: i64) -> Option<Snapshot> {
    let (head, body) = bytes.split_at_checked(HEAD_LEN)?;
    let version = i16::from_be_bytes([head[0], head[1]]);
    let crc = u32::from_be_bytes([head[2], head[3], head[4], head[5]]);
    let count = u32::from_be_bytes([head[6], head[7], head[8], head[9]]);
    if version != VERSION || crc != crc32c::crc32c(&bytes[CRC_END..]) {
        return None;
    }
    let (entries, rest) = body.split_at_checked((count as usize).checked_mul(ENTRY_LEN)?)?;
    let resume_point = if rest.is_empty() { None } else { Some(ResumePoint::decode(rest)?) };
    let mut snapshot = Snapshot { producers: ProducerStates::new(expiration_ms), aborted_checksum: 0, resume_point };
    let mut seen = None;
    for entry in entries.chunks_exact(ENTRY_LEN) {
        load_entry(&mut snapshot, entry, &mut seen)?;
    }
    let first_offsets = snapshot.producers.iter().map(|(_, state)| state.current_txn_first_offset);
    let open: BTreeSet<Offset> = first_offsets.filter(|offset| *offset >= 0).collect();
    if !open.is_empty() {
        snapshot.producers.use_transactions().open = open;
    }
    Some(snapshot)
}

/// Applies a private entry to `snapshot`. Returns `None` if the entry is invalid.
fn load_private_entry(snapshot: &mut Snapshot, kind: i16, first: Offset, second: Offset) -> Option<()> {
    let transactions: &mut Transactions = snapshot.producers.transactions.get_or_insert_default();
    match kind {
        ABORTED_CHECKSUM => (transactions.is_used, snapshot.aborted_checksum) = (true, first.0.try_into().ok()?),
        UNREPLICATED if first < second => transactions.push_unreplicated(first, second),
        UNREAD if first < second => {
            transactions.unread = Some(UnreadRange { replay_from: Offset(0), start: first, end: second });
        }
        REPLAY_FROM => transactions.unread.as_mut()?.replay_from = first,
        _ => return None,
    }
    Some(())
}

/// Applies one entry of a producer snapshot file to `snapshot`. Returns `None` if the entry is invalid.
///
/// An entry describes either one of a producer's batches or the time at which the broker last saw the producer. `seen`
/// is the producer whose last-seen time was read most recently, so that its batch entries do not overwrite that time.
fn load_entry(snapshot: &mut Snapshot, entry: &[u8], seen: &mut Option<i64>) -> Option<()> {
    let mut at = 0;
    let mut take = |len: usize| -> i64 {
        let mut value = i64::from(entry[at] as i8);
        for &byte in &entry[at + 1..at + len] {
            value = value << 8 | i64::from(byte);
        }
        at += len;
        value
    };
    let producer_id = take(8);
    let epoch = take(2) as i16;
    let last_sequence = take(4) as i32;
    let last_offset = Offset(take(8));
    let offset_delta = take(4) as i32;
    let timestamp = take(8);
    let coordinator_epoch = take(4) as i32;
    let current_txn_first_offset = Offset(take(8));
    if producer_id == PRIVATE_PRODUCER_ID {
        return load_private_entry(snapshot, epoch, last_offset, Offset(timestamp));
    }
    if producer_id < 0 || offset_delta < 0 || (last_sequence >= 0 && last_offset < i64::from(offset_delta)) {
        return None;
    }
    let fresh = ProducerState {
        epoch,
        batches: Default::default(),
        last_timestamp: timestamp,
        coordinator_epoch,
        current_txn_first_offset,
        last_seen_ms: timestamp,
        account: None,
    };
    let state = snapshot.producers.states.entry(producer_id).or_insert_with(|| fresh.clone());
    if state.epoch != epoch {
        *state = fresh;
    }
    state.last_timestamp = timestamp;
    if *seen != Some(producer_id) {
        state.last_seen_ms = timestamp;
        *seen = (last_sequence < 0).then_some(producer_id);
    }
    if last_sequence >= 0 {
        state.push(SequencedBatch { last_sequence, last_offset, offset_delta, timestamp });
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_round_trips() {
        let batch = |n: i32| SequencedBatch {
            last_sequence: n,
            last_offset: Offset(i64::from(n) + 40),
            offset_delta: 0,
            timestamp: 1000 + i64::from(n),
        };
        let mut producers = ProducerStates::new(7);
        for (batches, seen_ms) in
            (0..=2).flat_map(|batches| [900, 1000 + i64::from(batches), 2000].map(|ms| (batches, ms)))
        {
            let state = ProducerState {
                epoch: 3,
                batches: (1..=batches).map(batch).collect(),
                last_timestamp: 1000 + i64::from(batches),
                coordinator_epoch: 4,
                current_txn_first_offset: Offset(41),
                last_seen_ms: seen_ms,
                account: None,
            };
            producers.states.insert(producers.len() as i64, state);
        }
        let transactions = producers.use_transactions();
        transactions.open.insert(Offset(41));
        transactions.push_unreplicated(Offset(30), Offset(35));
        transactions.unread = Some(UnreadRange { replay_from: Offset(3), start: Offset(5), end: Offset(8) });
        let aborted_checksum = u32::MAX;
        assert_eq!(
            decode(&encode(&producers, aborted_checksum, None), 7),
            Some(Snapshot { producers, aborted_checksum, resume_point: None })
        );
    }
}
