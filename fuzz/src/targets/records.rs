//! Fuzzes record batch handling: header parsing, both record readers (`walk` and `iterate`), markers, compression and
//! produce validation.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use chronik_protocol::batch::{self, BatchHeader, Compression, HEADER_LEN, LOG_OVERHEAD};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::compression;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::records::{self, Limits, Record, RecordMeta};
use chronik_protocol::types::LeaderEpoch;
use chronik_protocol::validate::{ProduceRules, TimestampType, TopicCompression, ValidatedBatch, validate};

use super::split_control;
use crate::budget;

const NOW_MS: i64 = 1_700_000_000_000;
/// Maximum decompressed size of a batch in this target, in bytes.
const MAX_DECOMPRESSED: usize = 64 * 1024;
/// The part of the memory budget that does not depend on the input size. It covers the buffers of the codecs and the
/// record reader, and the per-record errors that batch validation collects.
const FIXED: usize = 1536 * 1024;
/// Memory budget per input byte. The streaming record reader does not retain record data, but LZ4 can expand one byte
/// to 255 within a block.
const PER_BYTE: usize = 256;
/// The fixed part of the memory budget for decoding records with `iterate`. It allows for a batch that decompresses to
/// `MAX_DECOMPRESSED` bytes. Every two of those bytes can become a 64-byte record header, stored in a vector that
/// doubles as it grows.
const ITERATE_FIXED: usize = FIXED + 96 * MAX_DECOMPRESSED;

/// Flag in the first input byte: recompute the batch checksum. Also sets a valid length and magic byte, unless the
/// `KEEP_LENGTH` flag is set.
const FIX_HEADER: u8 = 1;
const KEEP_LENGTH: u8 = 2;
const ROUND_TRIP: u8 = 4;

/// Byte offset of the low byte of a batch's attributes field.
const ATTRIBUTES: usize = 22;

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

pub(super) fn run(input: &[u8]) {
    let ([mode, rules], rest) = split_control(input);
    if mode & ROUND_TRIP != 0 {
        return round_trip(CODECS[usize::from(rules) % CODECS.len()], rest);
    }
    let Some(header) = BatchHeader::parse(rest) else {
        assert!(rest.len() < HEADER_LEN);
        return check_validation(&Bytes::copy_from_slice(rest), &decode_rules(rules));
    };
    assert_eq!(header.to_bytes()[..], rest[..HEADER_LEN], "the header must encode to the bytes it was parsed from");
    let bytes = if mode & FIX_HEADER == 0 { Bytes::copy_from_slice(rest) } else { fix_header(rest, mode) };
    let header = BatchHeader::parse(&bytes).expect("fixing the header does not change the length");
    // These accessors must not panic for any header.
    let _ = (header.next_offset(), header.last_sequence(), header.size());
    check_readers_agree(&header, &bytes.slice(HEADER_LEN..));
    check_marker(&header, &bytes[HEADER_LEN..]);
    check_validation(&bytes, &decode_rules(rules));
}

/// Checks that a batch that parses as a marker survives an encode/parse round trip.
fn check_marker(header: &BatchHeader, body: &[u8]) {
    let Some(marker) = budget::proportional(body.len(), PER_BYTE, FIXED, || Marker::parse(header, body)) else {
        return;
    };
    let batch = marker.to_batch(header.base_offset, header.partition_leader_epoch, NOW_MS);
    let header = BatchHeader::parse(&batch).expect("a batch has a header");
    assert_eq!(Marker::parse(&header, &batch[HEADER_LEN..]), Some(marker));
}

/// Returns the batch with a valid checksum and, unless `KEEP_LENGTH` is set, a valid length and magic byte, so
/// that parsing reaches the records.
fn fix_header(bytes: &[u8], mode: u8) -> Bytes {
    let mut out = BytesMut::from(bytes);
    if mode & KEEP_LENGTH == 0 {
        let length = (out.len() - LOG_OVERHEAD) as i32;
        out[8..12].copy_from_slice(&length.to_be_bytes());
        out[16] = 2;
    }
    let crc = batch::crc_of(&out);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out.freeze()
}

/// Checks that the two record readers, `walk` (metadata only) and `iterate` (complete records), accept the same batches
/// and report the same records.
fn check_readers_agree(header: &BatchHeader, body: &Bytes) {
    let limits = Limits { max_output_bytes: MAX_DECOMPRESSED };
    let mut walked: Vec<RecordMeta> = Vec::with_capacity(MAX_DECOMPRESSED / 7);
    let walk = budget::proportional(body.len(), PER_BYTE, FIXED, || {
        records::walk(header, body, limits, |meta| {
            walked.push(meta);
            ControlFlow::Continue(())
        })
    });
    // Each record occupies a length prefix and at least six more bytes.
    assert!(walked.len() <= MAX_DECOMPRESSED / 7 + 1, "{} records", walked.len());
    budget::proportional(body.len(), PER_BYTE, ITERATE_FIXED, || {
        let mut seen = 0;
        let iterated = records::iterate(header, body, limits).and_then(|mut records| {
            records.try_for_each(|record| {
                // The streaming reader `walk` must have reported every record that the reader `iterate` returns. The
                // reverse does not hold for a corrupt body, because `iterate` decompresses the whole body first.
                let record = record?;
                let meta = walked.get(seen);
                assert!(
                    meta.is_some_and(|meta| matches_meta(header, &record, meta)),
                    "iterate returned {record:?}, but walk reported {meta:?}"
                );
                seen += 1;
                Ok(())
            })
        });
        assert_eq!(iterated.is_ok(), walk.is_ok(), "iterate returned {iterated:?}, but walk returned {walk:?}");
        assert!(iterated.is_err() || seen == walked.len());
    });
}

fn matches_meta(header: &BatchHeader, record: &Record, meta: &RecordMeta) -> bool {
    let timestamp = match header.is_log_append_time() {
        true => header.max_timestamp,
        false => header.base_timestamp.wrapping_add(meta.timestamp_delta),
    };
    record.offset == header.base_offset.wrapping_add(i64::from(meta.offset_delta))
        && record.timestamp == timestamp
        && record.attributes == meta.attributes
        && record.key.as_ref().map(Bytes::len) == meta.key_len
        && record.value.as_ref().map(Bytes::len) == meta.value_len
        && record.headers.len() == meta.headers
}

fn decode_rules(byte: u8) -> ProduceRules {
    let mut rules = ProduceRules { max_decompressed_bytes: MAX_DECOMPRESSED, ..ProduceRules::default() };
    if byte & 1 != 0 {
        rules.timestamp_type = TimestampType::LogAppendTime;
    }
    rules.compacted = byte & 2 != 0;
    if byte & 4 != 0 {
        rules.timestamp_before_max_ms = 1000;
        rules.timestamp_after_max_ms = 1000;
    }
    if byte & 8 != 0 {
        rules.request_version = 3;
    }
    if byte & 16 != 0 {
        rules.max_message_bytes = 200;
        rules.segment_bytes = 150;
    }
    if let Some(&codec) = CODECS.get(usize::from(byte >> 5)) {
        rules.compression = TopicCompression::Codec { codec, level: None };
    }
    rules
}

/// Validates the batch as the produce path does. An accepted batch must be complete, have a valid checksum, be readable
/// to its end, and pass validation again.
fn check_validation(bytes: &Bytes, rules: &ProduceRules) {
    // Recompression needs memory for the codec's tables and for all decompressed records.
    let recompresses = matches!(rules.compression, TopicCompression::Codec { .. });
    let fixed = FIXED + if recompresses { 4 * MAX_DECOMPRESSED + 1024 * 1024 } else { 0 };
    let result = budget::proportional(bytes.len(), PER_BYTE, fixed, || validate(bytes, rules, NOW_MS));
    let ValidatedBatch { header, body, .. } = match result {
        Ok(validated) => validated,
        Err(error) => return drop(error.to_string()),
    };
    assert_eq!(header.size(), Some(HEADER_LEN + body.len()));
    assert_eq!(header.crc, batch::crc_of_parts(&header.to_bytes(), &body));
    let mut count = 0;
    let walk = records::walk(&header, &body, Limits { max_output_bytes: MAX_DECOMPRESSED }, |meta| {
        assert_eq!(meta.offset_delta, count);
        count += 1;
        ControlFlow::Continue(())
    });
    assert_eq!((walk, count), (Ok(()), header.records_count));
    if !header.is_log_append_time() {
        let stored = Bytes::from([&header.to_bytes()[..], &body[..]].concat());
        let accepted = validate(&stored, rules, NOW_MS).expect("a validated batch passes validation again");
        assert_eq!((accepted.header, accepted.body), (header, body));
    }
}

/// Checks that compressed data decompresses to the original with an exact size limit, and fails with a smaller limit.
fn round_trip(codec: Compression, bytes: &[u8]) {
    let compressed = compression::compress(codec, None, bytes);
    let exact_limit = Limits { max_output_bytes: bytes.len() };
    assert_eq!(compression::decompress(codec, &compressed, exact_limit).as_deref(), Ok(bytes));
    if let Some(less) = bytes.len().checked_sub(1) {
        assert!(compression::decompress(codec, &compressed, Limits { max_output_bytes: less }).is_err());
    }
}

/// Returns small valid batches: one per codec, one from an idempotent producer, and one with `LogAppendTime`
/// timestamps.
pub(super) fn batches() -> Vec<Vec<u8>> {
    let mut batches: Vec<Vec<u8>> =
        CODECS.iter().map(|&codec| batch_of(BatchBuilder::new().compression(codec, None))).collect();
    batches.push(batch_of(BatchBuilder::new().producer(4000, 1, i32::MAX - 1)));
    batches.push(batch_of(BatchBuilder::new().log_append_time(NOW_MS).leader_epoch(LeaderEpoch(5))));
    batches
}

fn batch_of(mut builder: BatchBuilder) -> Vec<u8> {
    builder.push(NOW_MS, Some(b"key"), Some(b"value value value value"), &[]);
    builder.push(NOW_MS + 5, None, Some(&[b'x'; 100]), &[("h", Some(b"1")), ("null", None)]);
    builder.push(NOW_MS - 5, Some(b""), None, &[]);
    builder.build().expect("three small records fit in a batch").to_vec()
}

/// Returns a batch compressed as a raw Snappy block with every element type. Chronik's own encoder writes only the
/// xerial stream format.
fn raw_snappy() -> Vec<u8> {
    let mut batch = batch_of(BatchBuilder::new());
    let body = batch.split_off(HEADER_LEN);
    let run = body.iter().position(|&byte| byte == b'x').expect("one value is a run of x bytes");
    let start = &body[..=run];
    let rest = &body[run + 100..];
    batch[ATTRIBUTES] |= Compression::Snappy as u8;
    batch.extend_from_slice(&[body.len() as u8 | 0x80, (body.len() >> 7) as u8]);
    batch.extend_from_slice(&[60 << 2, run as u8]);
    batch.extend_from_slice(start);
    // Repeat the previous byte 99 times, using copies of 11, 64 and 24 bytes with one-, two- and four-byte offsets.
    batch.extend_from_slice(&[7 << 2 | 0b01, 1, 63 << 2 | 0b10, 1, 0, 23 << 2 | 0b11, 1, 0, 0, 0]);
    batch.extend_from_slice(&[60 << 2, rest.len() as u8 - 1]);
    batch.extend_from_slice(rest);
    batch
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let marker = Marker { producer_id: 7, producer_epoch: 1, marker_type: MarkerType::Abort, coordinator_epoch: 3 };
    let marker = marker.to_batch(Default::default(), Default::default(), NOW_MS).to_vec();
    for batch in batches().into_iter().chain([raw_snappy(), marker]) {
        // Each byte encodes the topic settings to validate against: keep the producer's codec, recompress with each
        // codec, limit timestamps, or compact the topic.
        for rules in [0xe0, 0x00, 0x20, 0x40, 0x60, 0x80, 0xe5, 0xe2] {
            seeds.push([&[FIX_HEADER, rules], &batch[..]].concat());
        }
        seeds.push([&[0, 0xe0], &batch[..]].concat());
    }
    seeds.extend(
        (0..CODECS.len() as u8).map(|codec| [&[ROUND_TRIP, codec], &b"over and over and over and over"[..]].concat()),
    );
    seeds
}
