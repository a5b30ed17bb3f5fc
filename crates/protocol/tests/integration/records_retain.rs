//! Tests for removing records from a batch during compaction.

use bytes::Bytes;
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN, crc_of};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::records::{self, Limits, Record};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::records_support;
use crate::records_support::CODECS;

const DELETE_HORIZON_MS: i64 = 90_000_000;

fn header_of(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).expect("the batch header should be complete")
}

fn read(batch: &[u8]) -> Vec<Record> {
    let header = header_of(batch);
    assert_eq!((header.size(), header.crc), (Some(batch.len()), crc_of(batch)));
    records_support::read(&Bytes::copy_from_slice(batch), Limits::NONE).expect("the records should be readable")
}

/// Returns a batch with the keys `k0` to `k8` at offsets 100 to 108. Every third record is a tombstone.
fn batch(codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new()
        .base_offset(Offset(100))
        .leader_epoch(LeaderEpoch(3))
        .producer(7, 1, 40)
        .compression(codec, None);
    for i in 0..9_i64 {
        let value = (i % 3 != 0).then_some(&b"a value"[..]);
        builder.push(5000 - 10 * i, Some(format!("k{i}").as_bytes()), value, &[("h", Some(b"1")), ("h", None)]);
    }
    builder.build().expect("the batch should build")
}

fn retain(batch: &[u8], keep: impl FnMut(records::Candidate<'_>) -> bool) -> Option<Vec<u8>> {
    records::retain(&header_of(batch), &batch[HEADER_LEN..], DELETE_HORIZON_MS, keep)
        .expect("the batch should be valid")
}

#[test]
fn retained_records_and_offset_range_are_preserved() {
    for codec in CODECS {
        let before = batch(codec);
        let after = retain(&before, |record| record.offset.0 % 2 == 1).expect("the batch should be rewritten");
        let kept: Vec<_> = read(&before).into_iter().filter(|record| record.offset.0 % 2 == 1).collect();
        assert_eq!(read(&after), kept, "{codec:?}");
        let (old, new) = (header_of(&before), header_of(&after));
        assert_eq!((new.base_offset, new.last_offset(), new.last_sequence()), (Offset(100), Offset(108), 48));
        assert_eq!((new.producer_id, new.partition_leader_epoch), (7, LeaderEpoch(3)));
        assert_eq!((new.compression(), new.max_timestamp), (old.compression(), 4990));
    }
}

#[test]
fn delete_horizon_is_set_once_if_tombstones_remain() {
    let first =
        retain(&batch(Compression::None), |_| true).expect("the batch should be rewritten with a delete horizon");
    assert_eq!(header_of(&first).delete_horizon_ms(), Some(DELETE_HORIZON_MS));
    assert_eq!(
        read(&first),
        read(&batch(Compression::None)),
        "setting the delete horizon must not change the records or their timestamps"
    );
    assert_eq!(retain(&first, |_| true), None);
    let without =
        retain(&batch(Compression::None), |record| !record.is_tombstone).expect("the batch should be rewritten");
    assert_eq!(header_of(&without).delete_horizon_ms(), None);
}

#[test]
fn empty_batch_keeps_its_offset_range() {
    for codec in CODECS {
        let empty = retain(&batch(codec), |_| false).expect("the batch should be rewritten");
        assert_eq!((empty.len(), read(&empty)), (HEADER_LEN, vec![]));
        assert_eq!((header_of(&empty).next_offset(), header_of(&empty).max_timestamp), (Offset(109), 5000));
        assert_eq!(retain(&empty, |_| false), None, "an empty batch should not be rewritten again");
    }
}

#[test]
fn candidates_match_the_records() {
    let batch = batch(Compression::Lz4);
    let mut seen = Vec::new();
    retain(&batch, |record| {
        seen.push((record.offset, record.key.map(<[u8]>::to_vec), record.is_tombstone));
        true
    });
    let records = read(&batch).into_iter();
    assert_eq!(seen, records.map(|r| (r.offset, r.key.map(|k| k.to_vec()), r.value.is_none())).collect::<Vec<_>>());
}
