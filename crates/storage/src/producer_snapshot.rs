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
//! A snapshot is written only after the log below its offset is durable, so recovery treats its existence as proof of
//! durability.

use chronik_protocol::types::Offset;

use crate::producers::{ProducerState, ProducerStates, SequencedBatch};

const VERSION: i16 = 1;
/// The length of the version (2 bytes) and CRC (4 bytes) fields.
const CRC_END: usize = 6;
const HEAD_LEN: usize = CRC_END + 4;
const ENTRY_LEN: usize = 46;

/// Encodes the producer state in the snapshot file format.
pub(crate) fn encode(producers: &ProducerStates) -> Vec<u8> {
    let mut out = vec![0; HEAD_LEN];
    let mut count: u32 = 0;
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
            out.extend_from_slice(&producer_id.to_be_bytes());
            out.extend_from_slice(&state.epoch.to_be_bytes());
            out.extend_from_slice(&batch.last_sequence.to_be_bytes());
            out.extend_from_slice(&batch.last_offset.to_be_bytes());
            out.extend_from_slice(&batch.offset_delta.to_be_bytes());
            out.extend_from_slice(&batch.timestamp.to_be_bytes());
            out.extend_from_slice(&state.coordinator_epoch.to_be_bytes());
            out.extend_from_slice(&state.current_txn_first_offset.to_be_bytes());
            count += 1;
        }
    }
    out[CRC_END..HEAD_LEN].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c::crc32c(&out[CRC_END..]);
    out[..2].copy_from_slice(&VERSION.to_be_bytes());
    out[2..CRC_END].copy_from_slice(&crc.to_be_bytes());
    out
}

/// Decodes a snapshot. Returns `None` if it is corrupt or not version 1, in which case the caller rebuilds the state
/// from the log.
pub(crate) fn decode(bytes: &[u8], expiration_ms: i64) -> Option<ProducerStates> {
    let (head, entries) = bytes.split_at_checked(HEAD_LEN)?;
    let version = i16::from_be_bytes([head[0], head[1]]);
    let crc = u32::from_be_bytes([head[2], head[3], head[4], head[5]]);
    let count = u32::from_be_bytes([head[6], head[7], head[8], head[9]]);
    if version != VERSION
        || crc != crc32c::crc32c(&bytes[CRC_END..])
        || entries.len() as u64 != u64::from(count) * ENTRY_LEN as u64
    {
        return None;
    }
    let mut producers = ProducerStates::new(expiration_ms);
    let mut seen = None;
    for entry in entries.chunks_exact(ENTRY_LEN) {
        load_entry(&mut producers, entry, &mut seen)?;
    }
    Some(producers)
}

/// Applies one entry of a producer snapshot file to `producers`. Returns `None` if the entry is invalid.
///
/// An entry describes either one of a producer's batches or the time at which the broker last saw the producer. `seen`
/// is the producer whose last-seen time was read most recently, so that its batch entries do not overwrite that time.
fn load_entry(producers: &mut ProducerStates, entry: &[u8], seen: &mut Option<i64>) -> Option<()> {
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
    let (last_offset, offset_delta, timestamp) = (Offset(take(8)), take(4) as i32, take(8));
    let (coordinator_epoch, current_txn_first_offset) = (take(4) as i32, Offset(take(8)));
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
    };
    let state = producers.states.entry(producer_id).or_insert_with(|| fresh.clone());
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
            };
            producers.states.insert(producers.len() as i64, state);
        }
        assert_eq!(decode(&encode(&producers), 7), Some(producers));
    }
}
