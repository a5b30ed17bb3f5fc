//! Tests for reading records from batches written by Apache Kafka, random batches and malformed batches.

use std::ops::ControlFlow;

use bytes::{BufMut, Bytes};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::records::{self, Limits, Record, RecordFault, RecordHeader, RecordMeta, RecordsError};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::records_support;
use crate::records_support::{CODECS, Rng, batch_of, long_value, read, vector};

const LIMITS: Limits = Limits { max_output_bytes: 4 << 20 };

fn record(offset: i64, timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Record {
    let bytes = |b: &[u8]| Bytes::copy_from_slice(b);
    Record {
        offset: Offset(offset),
        timestamp,
        attributes: 0,
        key: key.map(bytes),
        value: value.map(bytes),
        headers: vec![],
    }
}

fn small() -> Vec<Record> {
    let mut first = record(0, 1000, Some(b"k0"), Some(b"v0"));
    first.headers = vec![
        RecordHeader { key: Bytes::from_static(b"h"), value: Some(Bytes::from_static(b"x")) },
        RecordHeader { key: Bytes::from_static(b"n"), value: None },
    ];
    vec![first, record(1, 1005, None, Some(b"")), record(2, 999, Some(b""), None)]
}

fn walk_metadata(batch: &Bytes) -> Result<Vec<RecordMeta>, RecordsError> {
    let header = BatchHeader::parse(batch).expect("the batch header should be complete");
    let mut seen = Vec::new();
    records::walk(&header, &batch[HEADER_LEN..], LIMITS, |meta| {
        seen.push(meta);
        ControlFlow::Continue(())
    })?;
    Ok(seen)
}

/// Returns the metadata that `walk` is expected to report for `record`.
fn expected_metadata(record: &Record, header: &BatchHeader) -> RecordMeta {
    RecordMeta {
        offset_delta: (record.offset - header.base_offset) as i32,
        timestamp_delta: record.timestamp - header.base_timestamp,
        attributes: record.attributes,
        key_len: record.key.as_ref().map(Bytes::len),
        value_len: record.value.as_ref().map(Bytes::len),
        headers: record.headers.len(),
    }
}

#[test]
fn batches_written_by_apache_kafka_are_decoded() {
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        assert_eq!(read(&vector(&format!("small.{codec}")), LIMITS), Ok(small()), "{codec}");
    }
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let batch = vector(&format!("big.{codec}"));
        let expected = vec![record(0, 77, None, Some(&long_value())), record(1, 78, Some(b"t"), Some(b"tail"))];
        assert_eq!(read(&batch, LIMITS), Ok(expected.clone()), "{codec}");
        let header = BatchHeader::parse(&batch).expect("the batch header should be complete");
        let expected: Vec<_> = expected.iter().map(|r| expected_metadata(r, &header)).collect();
        assert_eq!(walk_metadata(&batch), Ok(expected), "{codec}");
    }
}

#[test]
fn records_use_the_batch_append_time_and_base_offset() {
    let records = read(&vector("append-time.transactional"), LIMITS).expect("the records should be readable");
    let seen: Vec<_> = records.iter().map(|r| (r.offset, r.timestamp)).collect();
    assert_eq!(seen, [(Offset(500), 123_456_789), (Offset(501), 123_456_789), (Offset(502), 123_456_789)]);
}

#[test]
fn builder_output_matches_apache_kafka() {
    assert_eq!(records_support::small_batch(Compression::None), vector("small.none"));

    let mut builder = BatchBuilder::new()
        .base_offset(Offset(500))
        .leader_epoch(LeaderEpoch(7))
        .producer(9, 1, 0)
        .transactional()
        .log_append_time(123_456_789);
    for r in small() {
        let headers: Vec<_> = r
            .headers
            .iter()
            .map(|h| (std::str::from_utf8(&h.key).expect("header keys should be UTF-8"), h.value.as_deref()))
            .collect();
        builder.push(r.timestamp, r.key.as_deref(), r.value.as_deref(), &headers);
    }
    assert_eq!(builder.build().expect("the batch should build"), vector("append-time.transactional"));

    let mut marker = BatchBuilder::new()
        .base_offset(Offset(42))
        .leader_epoch(LeaderEpoch(5))
        .producer(9, 1, -1)
        .transactional()
        .control();
    marker.push(1234, Some(&[0, 0, 0, 1]), Some(&[0, 0, 0, 0, 0, 3]), &[]);
    assert_eq!(marker.build().expect("the batch should build"), vector("marker.commit"));
}

fn random_records(rng: &mut Rng) -> Vec<Record> {
    let mut offset = 0;
    (0..1 + rng.below(40))
        .map(|i| {
            let field = |rng: &mut Rng| -> Option<Bytes> {
                let longest = if rng.below(200) == 0 { 100_000 } else { 200 };
                let len = rng.below(longest);
                (rng.below(5) > 0).then(|| rng.bytes(len).into())
            };
            offset += if i == 0 { 0 } else { 1 + rng.below(3) as i64 };
            let headers = (0..rng.below(4))
                .map(|h| RecordHeader { key: format!("h{}", h / 2).into(), value: field(rng) })
                .collect();
            let timestamp = 1_700_000_000_000 + rng.below(1 << 30) as i64 - (1 << 29);
            let (key, value) = (field(rng), field(rng));
            Record { offset: Offset(offset), timestamp, attributes: 0, key, value, headers }
        })
        .collect()
}

fn build(records: &[Record], codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new().compression(codec, None);
    for r in records {
        let headers: Vec<_> = r
            .headers
            .iter()
            .map(|h| (std::str::from_utf8(&h.key).expect("header keys should be UTF-8"), h.value.as_deref()))
            .collect();
        builder.push_at(r.offset.0 as i32, r.timestamp, r.key.as_deref(), r.value.as_deref(), &headers);
    }
    builder.build().expect("the batch should build")
}

#[test]
fn random_batches_round_trip() {
    let mut rng = Rng::new(11);
    for _ in 0..300 {
        let records = random_records(&mut rng);
        for codec in CODECS {
            let batch = build(&records, codec);
            let header = BatchHeader::parse(&batch).expect("the batch header should be complete");
            assert_eq!(header.size(), Some(batch.len()));
            assert_eq!(header.crc, chronik_protocol::batch::crc_of(&batch));
            assert_eq!(header.last_offset(), records.last().expect("there should be at least one record").offset);
            assert_eq!(Some(header.max_timestamp), records.iter().map(|r| r.timestamp).max());
            assert_eq!(read(&batch, LIMITS), Ok(records.clone()), "{codec:?}");
            let expected: Vec<_> = records.iter().map(|r| expected_metadata(r, &header)).collect();
            assert_eq!(walk_metadata(&batch), Ok(expected), "{codec:?}");
        }
    }
}

fn put_zigzag(to: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        to.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    to.push(rest as u8);
}

fn put_field(to: &mut Vec<u8>, field: Option<&[u8]>) {
    put_zigzag(to, field.map_or(-1, |bytes| bytes.len() as i64));
    to.put_slice(field.unwrap_or_default());
}

/// Encodes the records of an uncompressed batch with the base offset 0, without using the code under test.
fn encode_independently(records: &[Record]) -> Vec<u8> {
    let mut body = Vec::new();
    for record in records {
        let mut fields = vec![0];
        put_zigzag(&mut fields, record.timestamp - records[0].timestamp);
        put_zigzag(&mut fields, record.offset.0);
        put_field(&mut fields, record.key.as_deref());
        put_field(&mut fields, record.value.as_deref());
        put_zigzag(&mut fields, record.headers.len() as i64);
        for header in &record.headers {
            put_field(&mut fields, Some(&header.key));
            put_field(&mut fields, header.value.as_deref());
        }
        put_field(&mut body, Some(&fields));
    }
    body
}

#[test]
fn random_batches_match_an_independent_encoder() {
    let mut rng = Rng::new(12);
    for _ in 0..300 {
        let records = random_records(&mut rng);
        let batch = build(&records, Compression::None);
        assert!(batch[HEADER_LEN..] == encode_independently(&records));
        assert_eq!(read(&batch, LIMITS), Ok(records));
    }
}

#[test]
fn visitor_can_stop_the_walk_early() {
    let mut batch = vector("small.gzip").to_vec();
    for codec in ["none", "zstd"] {
        let whole = vector(&format!("small.{codec}"));
        let header = BatchHeader::parse(&whole).expect("the batch header should be complete");
        let mut seen = 0;
        let result = records::walk(&header, &whole[HEADER_LEN..], LIMITS, |_| {
            seen += 1;
            if seen == 2 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        assert_eq!((result, seen), (Ok(()), 2));
    }
    batch.truncate(HEADER_LEN);
    let header = BatchHeader::parse(&batch).expect("the batch header should be complete");
    assert!(records::walk(&header, &batch[HEADER_LEN..], LIMITS, |_| ControlFlow::Continue(())).is_err());
}

/// Returns the encoded record `fields` with a length prefix.
fn framed(fields: &[u8]) -> Vec<u8> {
    [&[(fields.len() as u8) << 1][..], fields].concat()
}

#[test]
fn each_malformed_record_reports_its_specific_error() {
    use RecordFault::*;
    const GOOD: [u8; 6] = [0, 0, 0, 1, 1, 0];
    let malformed = |fault| RecordsError::Malformed { index: 0, fault };
    let cases: Vec<(&str, Vec<u8>, RecordsError)> = vec![
        ("negative length", vec![1], malformed(NegativeLength)),
        ("overlong length", vec![0x80, 0x80, 0x80, 0x80, 0x80, 0], malformed(Varint)),
        ("length of 33 bits", vec![0xff, 0xff, 0xff, 0xff, 0x10], malformed(Varint)),
        ("length past the batch", vec![20, 0, 0, 0, 1, 1, 0], RecordsError::Truncated { index: 0, count: 1 }),
        ("empty body", vec![], RecordsError::Truncated { index: 0, count: 1 }),
        ("truncated length", vec![0x80], RecordsError::Truncated { index: 0, count: 1 }),
        ("no fields", framed(&[]), malformed(FieldPastEnd)),
        ("headers missing", framed(&GOOD[..5]), malformed(FieldPastEnd)),
        ("bytes after the last field", framed(&[0, 0, 0, 1, 1, 0, 0]), malformed(TrailingBytes)),
        (
            "overlong timestamp",
            framed(&[0, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2, 0, 1, 1, 0]),
            malformed(Varint),
        ),
        ("overlong offset", framed(&[0, 0, 255, 255, 255, 255, 255, 0, 1, 1, 0]), malformed(Varint)),
        ("key past end", framed(&[0, 0, 0, 20, 1, 0]), malformed(FieldPastEnd)),
        ("key length -2", framed(&[0, 0, 0, 3, 1, 0]), malformed(FieldLength)),
        ("value past end", framed(&[0, 0, 0, 1, 20, 0]), malformed(FieldPastEnd)),
        ("value of 2 GiB", framed(&[0, 0, 0, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f, 0]), malformed(FieldPastEnd)),
        ("value length -2", framed(&[0, 0, 0, 1, 3, 0]), malformed(FieldLength)),
        ("header count negative", framed(&[0, 0, 0, 1, 1, 1]), malformed(HeaderCount)),
        ("header count of 2 billion", framed(&[0, 0, 0, 1, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f]), malformed(HeaderCount)),
        ("one header too few", framed(&[0, 0, 0, 1, 1, 4, 0, 1]), malformed(HeaderCount)),
        ("null header key", framed(&[0, 0, 0, 1, 1, 2, 1, 1]), malformed(HeaderKey)),
        ("header key past end", framed(&[0, 0, 0, 1, 1, 2, 8, 1]), malformed(FieldPastEnd)),
        ("trailing record", [framed(&GOOD), framed(&GOOD)].concat(), RecordsError::Trailing { count: 1 }),
        ("trailing byte", [framed(&GOOD), vec![0]].concat(), RecordsError::Trailing { count: 1 }),
    ];
    for codec in CODECS {
        for (case, body, expected) in &cases {
            let compressed_body = chronik_protocol::compression::compress(codec, None, body);
            let batch = batch_of(codec, 1, &compressed_body);
            assert_eq!(walk_metadata(&batch).as_ref(), Err(expected), "{case} in {codec:?}");
            assert_eq!(read(&batch, LIMITS).as_ref(), Err(expected), "{case} in {codec:?}");
        }
    }
    assert!(walk_metadata(&batch_of(Compression::None, 1, &framed(&GOOD))).is_ok());
}

#[test]
fn record_declaring_2_gib_is_rejected() {
    let body = [0xfe, 0xff, 0xff, 0xff, 0x0f, 0, 0, 0, 1, 1, 0];
    assert_eq!(
        walk_metadata(&batch_of(Compression::None, 1, &body)),
        Err(RecordsError::Truncated { index: 0, count: 1 })
    );
    // The record claims to be 2 GiB long but has only a few bytes. In a compressed batch, the parser cannot know in
    // advance how much data remains. It notices only that the record's fields end too early, so it reports
    // `TrailingBytes` instead of `Truncated`.
    let compressed_body = chronik_protocol::compression::compress(Compression::Zstd, None, &body);
    assert_eq!(
        walk_metadata(&batch_of(Compression::Zstd, 1, &compressed_body)),
        Err(RecordsError::Malformed { index: 0, fault: RecordFault::TrailingBytes })
    );
}

/// A compressed record that is larger than the streaming buffer uses a separate code path, which must report the same
/// errors.
#[test]
fn large_malformed_records_are_rejected() {
    let value = vec![7; 200_000];
    let mut builder = BatchBuilder::new();
    builder.push(1000, Some(b"key"), Some(&value), &[("a", Some(&value)), ("b", None)]);
    let good = builder.build().expect("the batch should build").slice(HEADER_LEN..);
    let fault = |body: &[u8]| {
        let compressed_body = chronik_protocol::compression::compress(Compression::Zstd, None, body);
        let compressed = walk_metadata(&batch_of(Compression::Zstd, 1, &compressed_body));
        assert_eq!(compressed, walk_metadata(&batch_of(Compression::None, 1, body)));
        compressed
    };
    assert!(fault(&good).is_ok());
    assert_eq!(fault(&good[..good.len() - 1]), Err(RecordsError::Truncated { index: 0, count: 1 }));
    assert_eq!(fault(&[&good, &[0u8][..]].concat()), Err(RecordsError::Trailing { count: 1 }));
    let mut short = good.to_vec();
    short[0] -= 2;
    assert_eq!(fault(&short), Err(RecordsError::Malformed { index: 0, fault: RecordFault::FieldPastEnd }));
    let mut long = good.to_vec();
    long[0] += 2;
    long.push(0);
    assert_eq!(fault(&long), Err(RecordsError::Malformed { index: 0, fault: RecordFault::TrailingBytes }));
}
